//! Unions, intersections and differences of sorted sets. A member of a plain set has the score 1.

use kv_values::value::{Collection, Kind, record};

use crate::redis::algebra::{Operation, Scoring, intersection};
use crate::redis::collections::{find, pairs, replies, sorted, store};
use crate::redis::extent::Output;
use crate::redis::number::{self, parse_double};
use crate::redis::{Options, Reply, Result, SYNTAX, Words, WriteBatch, count, look_up_all, sets};

/// Reads `numkeys key...` from `index` on.
fn sources(batch: &WriteBatch<'_>, words: Words<'_>, index: usize) -> Result<Vec<Collection>> {
    let Ok(keys @ 1..) = usize::try_from(words.integer(index)?) else {
        return Err(format!(
            "ERR at least 1 input key is needed for '{}' command",
            words.text(0).to_ascii_lowercase()
        )
        .into());
    };
    let source = |key: &[u8]| find(batch, key, Kind::SortedSet).or_else(|_| find(batch, key, Kind::Set));
    look_up_all(batch, words.tail(index + 1).get(..keys).ok_or(SYNTAX)?, source, Collection::bytes)
}

/// The sources of a command, with its options.
struct Combination {
    sets: Vec<Collection>,
    weights: Vec<f64>,
    aggregate: fn(f64, f64) -> f64,
    /// `AGGREGATE COUNT`: each member has the score 1.
    counts: bool,
    with_scores: bool,
}

impl Scoring for Combination {
    type Score = f64;

    fn score(&self, index: usize, value: &[u8]) -> f64 {
        let score =
            if self.counts || self.sets[index].kind() == Kind::Set { 1.0 } else { record::score(value) };
        zero_if_nan(self.weights[index] * score)
    }

    fn aggregate(&self, one: f64, other: f64) -> f64 {
        zero_if_nan((self.aggregate)(one, other))
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// Reads `numkeys key... option...` from `index` on.
fn parse(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    index: usize,
    operation: Operation,
) -> Result<Combination> {
    let sets = sources(batch, words, index)?;
    let mut weights = vec![1.0; sets.len()];
    let mut with_scores = false;
    let mut counts = false;
    let mut aggregate: fn(f64, f64) -> f64 = |one, other| one + other;
    let mut options = Options::new(words, index + 1 + sets.len());
    while let Some(option) = options.next() {
        match option.as_str() {
            "withscores" if index == 1 => with_scores = true,
            _ if operation == Operation::Difference => return Err(SYNTAX),
            "weights" if options.left() >= sets.len() => {
                for weight in &mut weights {
                    *weight =
                        parse_double(words.get(options.value()?)).ok_or("ERR weight value is not a float")?;
                }
            }
            "aggregate" => {
                let name = options.next_of(&["sum", "min", "max", "count"])?.ok_or(SYNTAX)?;
                counts = name == "count";
                aggregate = match name {
                    "min" => f64::min,
                    "max" => f64::max,
                    _ => |one, other| one + other,
                };
            }
            _ => return Err(SYNTAX),
        }
    }
    // Sums depend on their order, which in Redis is that of the lengths.
    let mut weighted: Vec<_> = sets.into_iter().zip(weights).collect();
    if operation != Operation::Difference {
        weighted.sort_by_key(|(set, _)| set.len());
    }
    let (sets, weights) = weighted.into_iter().unzip();
    Ok(Combination { sets, weights, aggregate, counts, with_scores })
}

pub(super) fn show(batch: &WriteBatch<'_>, words: Words<'_>, operation: Operation) -> Result {
    let combination = parse(batch, words, 1, operation)?;
    let members = operation.members(batch, &combination.sets, &combination, Output::Reply);
    let members = sorted(batch, members, |one, other| {
        (record::ordinal(one.1), one.0).cmp(&(record::ordinal(other.1), other.0))
    });
    let members = members.into_iter();
    Ok(match combination.with_scores {
        true => Reply::Pairs(pairs(
            batch,
            members.map(|(member, score)| (Reply::text(member), number::double(score))),
        )),
        false => Reply::Array(replies(batch, members.map(|(member, _)| Reply::text(member)))),
    })
}

pub(super) fn keep(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    operation: Operation,
    event: &'static str,
) -> Result {
    let combination = parse(batch, words, 2, operation)?;
    let members = operation.members(batch, &combination.sets, &combination, Output::Key(Kind::SortedSet));
    let records = members.into_iter().map(|(member, score)| (member, record::from_score(score)));
    store(batch, (words.get(1), Kind::SortedSet), records, event).map(count)
}

pub(super) fn length(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let sets = sources(batch, words, 1)?;
    let limit = sets::limit(words.tail(2 + sets.len()))?;
    Ok(count(intersection(batch, &sets, &()).take(limit).count()))
}
