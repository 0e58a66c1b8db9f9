//! Unions, intersections and differences, which sets and sorted sets share.
//!
//! | operation | steps |
//! |---|---|
//! | union | the sum of all lengths |
//! | intersection | the shortest length, for each set |
//! | difference | for each set, about the shorter of its length and that of the first |
//!
//! A result is incomplete if the write batch is stopped.

use super::WriteBatch;
use super::collections::{change, metered};
use crate::hash::{HashMap, HashSet};
use crate::keyspace::write_batch::CHANGE_WORK;
use crate::value::Collection;
use crate::value::record::Record;

/// The work of looking for a member in a hash table.
const MEMBER_WORK: usize = CHANGE_WORK;

/// The memory for a member in a vector or a hash table, with their spare places.
const MEMBER_BYTES: usize = 40;

/// A difference walks a set if the first one is so many times as long. In the other sets it looks
/// up the members of the first, which takes no memory.
const WALKED_RATIO: usize = 4;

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
    ) -> Vec<(&'a [u8], S::Score)> {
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
}

fn union<'a, S: Scoring>(
    batch: &WriteBatch<'_>,
    sets: &'a [Collection],
    scoring: &S,
) -> Vec<(&'a [u8], S::Score)> {
    let mut members: Vec<(&[u8], S::Score)> = Vec::new();
    if !affords(batch, sets.iter().map(Collection::len).sum()) {
        return members;
    }
    let mut ranks = HashMap::default();
    for (index, set) in sets.iter().enumerate() {
        for (member, value) in walk(batch, set) {
            let score = scoring.score(index, value);
            let rank = *ranks.entry(member).or_insert(members.len());
            match members.get_mut(rank) {
                Some((_, sum)) => *sum = scoring.aggregate(*sum, score),
                None if batch.hold(2 * MEMBER_BYTES) => members.push((member, score)),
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
    metered(batch, sets[shortest].iter()).filter_map(move |(member, own)| {
        let mut scores = sets.iter().enumerate().map(|(index, set)| {
            let value = if index == shortest { own } else { look_up(batch, set, member)? };
            Some(scoring.score(index, value))
        });
        let first = scores.next()??;
        Some((member, scores.try_fold(first, |sum, score| Some(scoring.aggregate(sum, score?)))?))
    })
}

fn difference<'a>(batch: &WriteBatch<'_>, sets: &'a [Collection]) -> impl Iterator<Item = Record<'a>> {
    let first = &sets[0];
    let (walked, probed): (Vec<&Collection>, Vec<&Collection>) =
        sets[1..].iter().partition(|set| set.len() * WALKED_RATIO < first.len());
    let mut removed = HashSet::default();
    if affords(batch, first.len() + walked.iter().map(|set| set.len()).sum::<usize>()) {
        for (member, _) in walked.into_iter().flat_map(|set| walk(batch, set)) {
            if !removed.contains(member) && look_up(batch, first, member).is_some() {
                batch.hold(MEMBER_BYTES);
                removed.insert(member);
            }
        }
    }
    walk(batch, first).filter(move |(member, _)| {
        !removed.contains(member) && probed.iter().all(|set| look_up(batch, set, member).is_none())
    })
}

/// Whether a [`walk`] over so many records is within the limit. Stops the write batch if it is not.
fn affords(batch: &WriteBatch<'_>, records: usize) -> bool {
    batch.affords(records.saturating_mul(CHANGE_WORK + MEMBER_WORK))
}

/// The records of a set, each of which is looked for in a hash table.
fn walk<'a>(batch: &WriteBatch<'_>, set: &'a Collection) -> impl Iterator<Item = Record<'a>> {
    metered(batch, set.iter()).inspect(move |_| batch.count_work(MEMBER_WORK))
}

fn look_up<'a>(batch: &WriteBatch<'_>, set: &'a Collection, member: &[u8]) -> Option<&'a [u8]> {
    batch.count_work(member.len());
    if change(batch) { set.get(member) } else { None }
}
