//! Unions, intersections and differences, which sets and sorted sets share.
//!
//! | operation | steps |
//! |---|---|
//! | union | the sum of all lengths |
//! | intersection | the shortest length, for each set |
//! | difference | for each set, about the shorter of its length and that of the first |
//!
//! A result is incomplete if the write batch is stopped.

use std::iter::Peekable;

use kv_protocol::turn;
use kv_values::value::Collection;
use kv_values::value::record::Record;

use super::WriteBatch;
use super::collections::{change, metered};
use super::extent::{Extent, Output};
use crate::hash::SplitMap;
use crate::keyspace::write_batch::{CHANGE_WORK, ELEMENT_WORK};

/// The work of looking for a member in a hash table.
const MEMBER_WORK: usize = CHANGE_WORK;

/// The least work of a [`walk`] for each record.
const WALK_WORK: usize = CHANGE_WORK + MEMBER_WORK;

/// The memory for a member in a vector or a hash table, with their spare places.
const MEMBER_BYTES: usize = 40;

/// A difference walks a set if the first one is `WALKED_RATIO` times as long. In the other sets it
/// looks up the members of the first, which takes no memory.
const WALKED_RATIO: usize = 4;

/// An intersection merges its shortest set with those of the first [`MAX_MERGED`] sets that are at
/// most `MERGED_RATIO` times as long. In the others it looks up the members.
const MERGED_RATIO: usize = 6;
const MAX_MERGED: usize = 16;

/// How sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What the members of a result carry, such as scores.
pub(super) trait Scoring {
    type Score: Copy;

    /// The score of a record with this value in the set at `index`.
    fn score(&self, index: usize, value: &[u8]) -> Self::Score;

    fn aggregate(&self, one: Self::Score, other: Self::Score) -> Self::Score;
}

/// Members without scores.
impl Scoring for () {
    type Score = ();

    fn score(&self, _: usize, _: &[u8]) {}

    fn aggregate(&self, (): (), (): ()) {}
}

impl Operation {
    /// Returns each member of the result once. Scores are aggregated in the order of `sets`.
    pub(super) fn members<'a, S: Scoring>(
        self,
        batch: &WriteBatch<'_>,
        sets: &'a [Collection],
        scoring: &S,
        output: Output,
    ) -> Vec<(&'a [u8], S::Score)> {
        let extent = self.extent(sets);
        let member_bytes = if self == Operation::Union { 2 * MEMBER_BYTES } else { MEMBER_BYTES };
        if !batch.affords(self.least_work(sets))
            || !extent.fits(batch, output, extent.elements * member_bytes)
        {
            return Vec::new();
        }
        match self {
            Operation::Union => union(batch, sets, scoring),
            Operation::Intersection => {
                intersection(batch, sets, scoring).take_while(|_| batch.hold(MEMBER_BYTES)).collect()
            }
            Operation::Difference => difference(batch, sets)
                .take_while(|_| batch.hold(MEMBER_BYTES))
                .map(|(member, value)| (member, scoring.score(0, value)))
                .collect(),
        }
    }

    /// What the result has at least, whatever the members are.
    fn extent(self, sets: &[Collection]) -> Extent {
        let first = Extent::of(&sets[0]);
        sets[1..].iter().fold(first, |Extent { elements, bytes }, set| match self {
            Operation::Union => {
                Extent { elements: elements.max(set.len()), bytes: bytes.max(set.least_element_bytes()) }
            }
            Operation::Intersection => Extent::default(),
            Operation::Difference => Extent {
                elements: elements.saturating_sub(set.len()),
                bytes: bytes.saturating_sub(set.bytes()),
            },
        })
    }

    /// The work that is certain, whatever the members are.
    fn least_work(self, sets: &[Collection]) -> usize {
        let lengths = sets.iter().map(Collection::len);
        let first = sets[0].len();
        match self {
            Operation::Union => lengths.sum::<usize>().saturating_mul(WALK_WORK),
            Operation::Intersection => {
                let lookup_work = if sets.len() > 1 { ELEMENT_WORK } else { 0 };
                lengths.min().unwrap_or(0) * (CHANGE_WORK + lookup_work)
            }
            Operation::Difference => {
                let walked = lengths.skip(1).filter(|length| is_walked(*length, first));
                (first + walked.sum::<usize>()).saturating_mul(WALK_WORK)
            }
        }
    }
}

fn union<'a, S: Scoring>(
    batch: &WriteBatch<'_>,
    sets: &'a [Collection],
    scoring: &S,
) -> Vec<(&'a [u8], S::Score)> {
    let mut members: Vec<(&[u8], S::Score)> = Vec::new();
    let mut ranks = SplitMap::for_at_most(sets.iter().map(Collection::len).sum());
    for (index, set) in sets.iter().enumerate() {
        for (member, value) in walk(batch, set) {
            let score = scoring.score(index, value);
            let rank = *ranks.part(&member).entry(member).or_insert(members.len());
            match members.get_mut(rank) {
                Some((_, sum)) => *sum = scoring.aggregate(*sum, score),
                None if batch.hold(2 * MEMBER_BYTES) => turn::push(&mut members, (member, score)),
                None => return members,
            }
        }
    }
    members
}

/// It is lazy, for commands with a `LIMIT`.
pub(super) fn intersection<'a, S: Scoring>(
    batch: &WriteBatch<'_>,
    sets: &'a [Collection],
    scoring: &S,
) -> impl Iterator<Item = (&'a [u8], S::Score)> {
    let shortest = (0..sets.len()).min_by_key(|index| sets[*index].len()).unwrap_or(0);
    let mut positions = sets[shortest].sorted_members();
    let most_merged = if positions.is_some() { MERGED_RATIO * sets[shortest].len() } else { 0 };
    let merged = |set: &'a Collection| (set.len() <= most_merged).then(|| set.sorted_members()).flatten();
    let mut cursors =
        Vec::from_iter(sets.iter().take(MAX_MERGED).map(|set| merged(set).map(Iterator::peekable)));
    metered(batch, sets[shortest].iter()).filter_map(move |(member, own)| {
        let position = positions.as_mut().and_then(Iterator::next);
        let mut scores = sets.iter().enumerate().map(|(index, set)| {
            let value = match (cursors.get_mut(index), position) {
                _ if index == shortest => own,
                (Some(Some(cursor)), Some(position)) => advance(batch, cursor, position).then_some(own)?,
                _ => look_up(batch, set, member)?,
            };
            Some(scoring.score(index, value))
        });
        let first = scores.next()??;
        Some((member, scores.try_fold(first, |sum, score| Some(scoring.aggregate(sum, score?)))?))
    })
}

/// Moves through the members of a set up to `position`. Returns whether the set has that one.
fn advance<'a>(
    batch: &WriteBatch<'_>,
    cursor: &mut Peekable<impl Iterator<Item = (u32, &'a [u8])>>,
    position: (u32, &'a [u8]),
) -> bool {
    while cursor.next_if(|other| *other < position).is_some() {
        batch.take_turn(CHANGE_WORK);
    }
    batch.count_work(position.1.len());
    change(batch) && cursor.next_if_eq(&position).is_some()
}

fn difference<'a>(batch: &WriteBatch<'_>, sets: &'a [Collection]) -> impl Iterator<Item = Record<'a>> {
    let first = &sets[0];
    let (walked, probed): (Vec<&Collection>, Vec<&Collection>) =
        sets[1..].iter().partition(|set| is_walked(set.len(), first.len()));
    let mut removed = SplitMap::for_at_most(first.len());
    for (member, _) in walked.into_iter().flat_map(|set| walk(batch, set)) {
        let part = removed.part(&member);
        if !part.contains_key(member) && look_up(batch, first, member).is_some() {
            batch.hold(MEMBER_BYTES);
            part.insert(member, ());
        }
    }
    walk(batch, first).filter(move |(member, _)| {
        !removed.part(member).contains_key(member)
            && probed.iter().all(|set| look_up(batch, set, member).is_none())
    })
}

/// See [`WALKED_RATIO`].
fn is_walked(length: usize, first_length: usize) -> bool {
    length * WALKED_RATIO < first_length
}

/// The records of a set, each of which is looked for in a hash table.
fn walk<'a>(batch: &WriteBatch<'_>, set: &'a Collection) -> impl Iterator<Item = Record<'a>> {
    metered(batch, set.iter()).inspect(move |_| batch.count_work(MEMBER_WORK))
}

fn look_up<'a>(batch: &WriteBatch<'_>, set: &'a Collection, member: &[u8]) -> Option<&'a [u8]> {
    batch.count_work(member.len());
    if change(batch) { set.get(member) } else { None }
}
