//! Ranges of a sorted set: by rank, by score, or by member. Each becomes a range of ranks.

use std::ops::Range;

use kv_values::value::{Collection, Kind, record};

use super::set;
use crate::redis::collections::{self, open, store};
use crate::redis::extent::{Extent, Output, admitted};
use crate::redis::listed::listed;
use crate::redis::number::parse_bound;
use crate::redis::{
    NOT_AN_INTEGER, Options, Reply, Result, SYNTAX, Shape, Words, WriteBatch, count, parse_integer,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

/// A position between two members.
enum Bound<'a> {
    Rank(i64),
    /// Before the members whose score has this ordinal.
    Score(u64),
    /// Before or after this member. As in Redis, the members must ascend with their scores.
    Member(&'a [u8], bool),
    First,
    Last,
}

impl Bound<'_> {
    fn parse(word: &[u8], by: By, is_upper: bool) -> Result<Bound<'_>> {
        Ok(match (by, word) {
            (By::Rank, _) => Bound::Rank(parse_integer(word).ok_or(NOT_AN_INTEGER)?),
            (By::Score, _) => {
                let (text, is_open) = word.strip_prefix(b"(").map_or((word, false), |text| (text, true));
                let score = parse_bound(text).ok_or("ERR min or max is not a float")?;
                Bound::Score(record::ordinal(score) + u64::from(is_open != is_upper))
            }
            (By::Member, b"-") => Bound::First,
            (By::Member, b"+") => Bound::Last,
            (By::Member, [mark @ (b'(' | b'['), member @ ..]) => {
                Bound::Member(member, (*mark == b'(') != is_upper)
            }
            (By::Member, _) => return Err("ERR min or max not valid string range item".into()),
        })
    }

    fn rank(&self, set: &Collection) -> usize {
        match *self {
            Bound::Score(ordinal) => set.rank(ordinal, &[]),
            Bound::Member(member, is_after) => {
                let score = |rank| set.at(rank).map_or(0, |(_, score)| record::ordinal_of(score));
                if score(0) == score(set.len().saturating_sub(1)) {
                    return set.rank(score(0), &[member, &[0][..usize::from(is_after)]].concat());
                }
                let mut ranks = 0..set.len();
                while let Some((own, _)) =
                    set.at(ranks.start.midpoint(ranks.end)).filter(|_| !ranks.is_empty())
                {
                    let middle = ranks.start.midpoint(ranks.end);
                    let is_before = own < member || (is_after && own == member);
                    ranks = if is_before { middle + 1..ranks.end } else { ranks.start..middle };
                }
                ranks.start
            }
            Bound::Rank(_) | Bound::First => 0,
            Bound::Last => set.len(),
        }
    }
}

struct Bounds<'a>(Bound<'a>, Bound<'a>);

impl<'a> Bounds<'a> {
    fn parse(lower: &'a [u8], upper: &'a [u8], by: By) -> Result<Bounds<'a>> {
        Ok(Bounds(Bound::parse(lower, by, false)?, Bound::parse(upper, by, true)?))
    }

    /// With `descends`, ranks count from the highest score.
    fn ranks(&self, set: &Collection, descends: bool) -> Range<usize> {
        if let Bounds(Bound::Rank(start), Bound::Rank(stop)) = *self {
            let length = set.len();
            let ranks = collections::ranks(set.len(), start, stop);
            return if descends { length - ranks.end..length - ranks.start } else { ranks };
        }
        let start = self.0.rank(set);
        start..self.1.rank(set).max(start)
    }
}

/// What a command such as `ZRANGE` has chosen.
struct Chosen {
    set: Collection,
    ranks: Range<usize>,
    descends: bool,
    with_scores: bool,
}

/// Reads `key start stop option...` from `index` on. `fixed` is what the name of the command says.
fn choose(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    index: usize,
    fixed: Option<(By, bool)>,
) -> Result<Chosen> {
    let (mut by, mut descends) = fixed.unzip();
    let mut with_scores = false;
    let mut limit = (0, -1);
    let mut options = Options::new(words, index + 3);
    while let Some(option) = options.next() {
        match option.as_str() {
            "withscores" if index == 1 => with_scores = true,
            "limit" if options.left() >= 2 => {
                limit = (words.integer(options.value()?)?, words.integer(options.value()?)?)
            }
            "rev" if descends.is_none() => descends = Some(true),
            "byscore" if by.is_none() => by = Some(By::Score),
            "bylex" if by.is_none() => by = Some(By::Member),
            _ => return Err(SYNTAX),
        }
    }
    let by = by.unwrap_or(By::Rank);
    let descends = descends.unwrap_or(false);
    if by == By::Rank && limit.1 != -1 {
        return Err(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX".into()
        );
    }
    if by == By::Member && with_scores {
        return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
    }
    let swaps = usize::from(descends && by != By::Rank);
    let bounds = Bounds::parse(words.get(index + 1 + swaps), words.get(index + 2 - swaps), by)?;
    let set = set(batch, words.get(index))?;
    let mut ranks = bounds.ranks(&set, descends);
    if by != By::Rank {
        let within =
            |number: i64, most: usize| usize::try_from(number).map_or(most, |number| number.min(most));
        let skipped = within(limit.0, ranks.len());
        let taken = within(limit.1, ranks.len() - skipped);
        let start = if descends { ranks.end - skipped - taken } else { ranks.start + skipped };
        ranks = start..start + taken;
    }
    Ok(Chosen { set, ranks, descends, with_scores })
}

pub(super) fn show(batch: &WriteBatch<'_>, words: Words<'_>, fixed: Option<(By, bool)>) -> Result {
    let Chosen { set, ranks, descends, with_scores } = choose(batch, words, 1, fixed)?;
    let ranks = admitted(batch, &set, ranks);
    let shape = if with_scores { Shape::Scores } else { Shape::Array };
    // A walk costs a further call for each record.
    Ok(if descends {
        listed(batch, shape, || set.walk(ranks.clone(), true))
    } else {
        listed(batch, shape, || set.range(ranks.clone()))
    })
}

pub(super) fn keep(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let Chosen { set, ranks, .. } = choose(batch, words, 2, None)?;
    if !Extent::of_some(&set, ranks.len()).fits(batch, Output::Key(Kind::SortedSet), 0) {
        return Ok(Reply::Null);
    }
    store(batch, (words.get(1), Kind::SortedSet), set.range(ranks), "zrangestore").map(count)
}

pub(super) fn length(batch: &WriteBatch<'_>, words: Words<'_>, by: By) -> Result {
    let bounds = Bounds::parse(words.get(2), words.get(3), by)?;
    Ok(count(bounds.ranks(&set(batch, words.get(1))?, false).len()))
}

pub(super) fn remove(batch: &mut WriteBatch<'_>, words: Words<'_>, by: By, event: &'static str) -> Result {
    let bounds = Bounds::parse(words.get(2), words.get(3), by)?;
    let mut set = open(batch, words.get(1), Kind::SortedSet)?;
    let ranks = bounds.ranks(&set, false);
    batch.clean_up(|| collections::remove_ranks(batch, &mut set, ranks.clone()));
    set.save(batch, &[event]).map(|()| count(ranks.len()))
}
