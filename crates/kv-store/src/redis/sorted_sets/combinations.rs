//! Unions, intersections and differences of sorted sets. A member of a plain set has the score 1.

use bytes::Bytes;

use crate::redis::algebra::{Operation, Scoring, intersection};
use crate::redis::collections::{find, pairs, replies, sorted, store};
use crate::redis::number::{self, parse_double};
use crate::redis::sets;
use crate::redis::{Draft, Options, Reply, Result, SYNTAX, Words, count, look_up_all};
use crate::value::{Collection, Kind, record};

/// Reads `numkeys key...` from `place` on.
fn sources(draft: &Draft<'_>, words: Words<'_>, place: usize) -> Result<Vec<Collection>> {
    let Ok(keys @ 1..) = usize::try_from(words.integer(place)?) else {
        return Err(format!(
            "ERR at least 1 input key is needed for '{}' command",
            words.text(0).to_ascii_lowercase()
        )
        .into());
    };
    let source = |key: &Bytes| find(draft, key, Kind::SortedSet).or_else(|_| find(draft, key, Kind::Set));
    look_up_all(draft, words.tail(place + 1).get(..keys).ok_or(SYNTAX)?, source, Collection::bytes)
}

/// The sources of a command, with its options.
struct Combination {
    sets: Vec<Collection>,
    weights: Vec<f64>,
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
}

impl Scoring for Combination {
    type Score = f64;

    fn score(&self, place: usize, value: &[u8]) -> f64 {
        let score = if self.sets[place].kind() == Kind::Set { 1.0 } else { record::score(value) };
        zero_if_nan(self.weights[place] * score)
    }

    fn aggregate(&self, one: f64, other: f64) -> f64 {
        zero_if_nan((self.aggregate)(one, other))
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// Reads `numkeys key... option...` from `place` on.
fn parse(draft: &Draft<'_>, words: Words<'_>, place: usize, operation: Operation) -> Result<Combination> {
    let sets = sources(draft, words, place)?;
    let mut weights = vec![1.0; sets.len()];
    let mut with_scores = false;
    let mut aggregate: fn(f64, f64) -> f64 = |one, other| one + other;
    let mut options = Options::new(words, place + 1 + sets.len());
    while let Some(option) = options.next() {
        match option.as_str() {
            "withscores" if place == 1 => with_scores = true,
            _ if operation == Operation::Difference => return Err(SYNTAX),
            "weights" if options.left() >= sets.len() => {
                for weight in &mut weights {
                    *weight =
                        parse_double(words.get(options.value()?)).ok_or("ERR weight value is not a float")?;
                }
            }
            "aggregate" => match options.next().as_deref() {
                Some("sum") => aggregate = |one, other| one + other,
                Some("min") => aggregate = f64::min,
                Some("max") => aggregate = f64::max,
                _ => return Err(SYNTAX),
            },
            _ => return Err(SYNTAX),
        }
    }
    // Sums depend on their order, which in Redis is that of the lengths.
    let mut weighted: Vec<_> = sets.into_iter().zip(weights).collect();
    if operation != Operation::Difference {
        weighted.sort_by_key(|(set, _)| set.len());
    }
    let (sets, weights) = weighted.into_iter().unzip();
    Ok(Combination { sets, weights, aggregate, with_scores })
}

pub(super) fn show(draft: &Draft<'_>, words: Words<'_>, operation: Operation) -> Result {
    let combination = parse(draft, words, 1, operation)?;
    let members = operation.members(draft, &combination.sets, &combination);
    let members = sorted(draft, members, |one, other| {
        (record::ordinal(one.1), one.0).cmp(&(record::ordinal(other.1), other.0))
    });
    let members = members.into_iter();
    Ok(match combination.with_scores {
        true => Reply::Pairs(pairs(
            draft,
            members.map(|(member, score)| (Reply::text(member), number::double(score))),
        )),
        false => Reply::Array(replies(draft, members.map(|(member, _)| Reply::text(member)))),
    })
}

pub(super) fn keep(
    draft: &mut Draft<'_>,
    words: Words<'_>,
    operation: Operation,
    event: &'static str,
) -> Result {
    let combination = parse(draft, words, 2, operation)?;
    let members = operation.members(draft, &combination.sets, &combination);
    let records = members.into_iter().map(|(member, score)| (member, record::from_score(score)));
    store(draft, (words.get(1), Kind::SortedSet), records, event).map(count)
}

pub(super) fn length(draft: &Draft<'_>, words: Words<'_>) -> Result {
    let sets = sources(draft, words, 1)?;
    let limit = sets::limit(words.tail(2 + sets.len()))?;
    Ok(count(intersection(draft, &sets, &()).take(limit).count()))
}
