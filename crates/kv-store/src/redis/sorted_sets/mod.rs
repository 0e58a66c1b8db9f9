//! Commands on sorted sets: single members here, then `ranges` and `combinations`. The functions of
//! the [blocking](super::blocking) ones do not wait.

mod combinations;
mod ranges;

use kv_values::value::{Collection, Kind, record};
use smallvec::SmallVec;

use super::algebra::Operation::{Difference, Intersection, Union};
use super::blocking::timeout;
use super::collections::{self, change, end, find, open, pairs, positive, replies, several};
use super::extent::admitted;
use super::listed::scored;
use super::number::{self, parse_double};
use super::spec::*;
use super::{Reply, Result, SYNTAX, Words, WriteBatch, count};
use ranges::By;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const TAKES: u8 = RW | ACCESS | DELETE;
    let gets = |line, run| read(line, run).key(1, RO | ACCESS);
    let removes = |line, run| write(line, run).key(1, RW | DELETE);
    let combines = |line, run| read(line, run).counted_keys(1, RO | ACCESS);
    let stores = |line, run| write(line, run).key(1, OW | UPDATE).counted_keys(2, RO | ACCESS).flags(DENYOOM);
    family("sorted-set", "sortedset", [
        write("zadd key [NX|XX] [GT|LT] [CH] [INCR] (score member)...", zadd).key(1, RW | UPDATE).flags(DENYOOM | FAST)
            .doc("Adds members or changes their scores, with optional conditions."),
        write("zincrby key increment member", incrby).key(1, RW | ACCESS | UPDATE).flags(DENYOOM | FAST).doc("Adds to the score of a member."),
        removes("zrem key member...", rem).flags(FAST).doc("Removes members and counts those that were there."),
        read("zcard key", |batch, words| Ok(count(set(batch, words.get(1))?.len()))).key(1, RO).flags(FAST).doc("Counts the members."),
        gets("zscore key member", |batch, words| Ok(set(batch, words.get(1))?.get(words.get(2)).map_or(Reply::Null, score)))
            .flags(FAST).doc("Returns the score of a member."),
        gets("zmscore key member...", mscore).flags(FAST).doc("Returns the scores of several members."),
        gets("zrank key member [WITHSCORE]", |batch, words| rank(batch, words, false)).flags(FAST).doc("Returns the rank of a member."),
        gets("zrevrank key member [WITHSCORE]", |batch, words| rank(batch, words, true)).flags(FAST)
            .doc("Returns the rank of a member, from the highest score."),
        gets("zrandmember key [count [WITHSCORES]]", |batch, words| collections::random_fields(batch, words, (Kind::SortedSet, "withscores"), score))
            .doc("Returns random members."),
        gets("zscan key cursor [MATCH pattern] [COUNT count]", scan).doc("Iterates over the members page by page."),

        write("zpopmin key [count]", |batch, words| pop(batch, words, false)).key(1, TAKES).flags(FAST)
            .doc("Removes and returns the members with the lowest scores."),
        write("zpopmax key [count]", |batch, words| pop(batch, words, true)).key(1, TAKES).flags(FAST)
            .doc("Removes and returns the members with the highest scores."),
        write("zmpop numkeys key... (MIN|MAX) [COUNT count]", |batch, words| mpop(batch, words, 1)).counted_keys(1, TAKES)
            .doc("Pops members of the first sorted set that has any."),
        write("bzpopmin key... timeout", |batch, words| bpop(batch, words, false)).keys(1, -2, 1, TAKES).flags(FAST | BLOCKING)
            .doc("Pops the member with the lowest score, or waits for one."),
        write("bzpopmax key... timeout", |batch, words| bpop(batch, words, true)).keys(1, -2, 1, TAKES).flags(FAST | BLOCKING)
            .doc("Pops the member with the highest score, or waits for one."),
        write("bzmpop timeout numkeys key... (MIN|MAX) [COUNT count]", |batch, words| mpop(batch, words, 2))
            .counted_keys(2, TAKES).flags(BLOCKING).doc("As ZMPOP, or waits for a member."),

        gets("zrange key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", |batch, words| ranges::show(batch, words, None))
            .doc("Returns a range of members."),
        write("zrangestore destination key min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]", ranges::keep)
            .key(1, OW | UPDATE).key(2, RO | ACCESS).flags(DENYOOM).doc("Stores the result of ZRANGE."),
        gets("zrevrange key start stop [WITHSCORES]", |batch, words| ranges::show(batch, words, Some((By::Rank, true))))
            .doc("As ZRANGE with REV."),
        gets("zrangebyscore key min max [WITHSCORES] [LIMIT offset count]", |batch, words| ranges::show(batch, words, Some((By::Score, false))))
            .doc("As ZRANGE with BYSCORE."),
        gets("zrevrangebyscore key max min [WITHSCORES] [LIMIT offset count]", |batch, words| ranges::show(batch, words, Some((By::Score, true))))
            .doc("As ZRANGE with BYSCORE and REV."),
        gets("zrangebylex key min max [LIMIT offset count]", |batch, words| ranges::show(batch, words, Some((By::Member, false))))
            .doc("As ZRANGE with BYLEX."),
        gets("zrevrangebylex key max min [LIMIT offset count]", |batch, words| ranges::show(batch, words, Some((By::Member, true))))
            .doc("As ZRANGE with BYLEX and REV."),
        gets("zcount key min max", |batch, words| ranges::length(batch, words, By::Score)).flags(FAST).doc("Counts the members in a range of scores."),
        gets("zlexcount key min max", |batch, words| ranges::length(batch, words, By::Member)).flags(FAST)
            .doc("Counts the members in a range of names."),
        removes("zremrangebyrank key start stop", |batch, words| ranges::remove(batch, words, By::Rank, "zremrangebyrank"))
            .doc("Removes a range of ranks."),
        removes("zremrangebyscore key min max", |batch, words| ranges::remove(batch, words, By::Score, "zremrangebyscore"))
            .doc("Removes a range of scores."),
        removes("zremrangebylex key min max", |batch, words| ranges::remove(batch, words, By::Member, "zremrangebylex"))
            .doc("Removes a range of names."),

        combines("zunion numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)] [WITHSCORES]", |batch, words| combinations::show(batch, words, Union))
            .doc("Returns the union of sets."),
        combines("zinter numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)] [WITHSCORES]", |batch, words| combinations::show(batch, words, Intersection))
            .doc("Returns the intersection of sets."),
        combines("zdiff numkeys key... [WITHSCORES]", |batch, words| combinations::show(batch, words, Difference))
            .doc("Returns the difference: the members that only the first set has."),
        combines("zintercard numkeys key... [LIMIT limit]", combinations::length).doc("Counts the members of the intersection."),
        stores("zunionstore destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)]", |batch, words| combinations::keep(batch, words, Union, "zunionstore"))
            .doc("Stores the result of ZUNION."),
        stores("zinterstore destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)]", |batch, words| combinations::keep(batch, words, Intersection, "zinterstore"))
            .doc("Stores the result of ZINTER."),
        stores("zdiffstore destination numkeys key...", |batch, words| combinations::keep(batch, words, Difference, "zdiffstore"))
            .doc("Stores the result of ZDIFF."),
    ])
}

pub(super) fn set(batch: &WriteBatch<'_>, key: &[u8]) -> Result<Collection> {
    find(batch, key, Kind::SortedSet)
}

fn score(record: &[u8]) -> Reply {
    number::double(record::score(record))
}

/// The options of `ZADD`.
#[derive(Clone, Copy, Default)]
pub(super) struct Addition {
    pub(super) only_new: bool,
    pub(super) only_old: bool,
    pub(super) counts_changes: bool,
    only_greater: bool,
    only_less: bool,
    increments: bool,
}

impl Addition {
    pub(super) fn apply(self, batch: &mut WriteBatch<'_>, key: &[u8], members: &[(f64, &[u8])]) -> Result {
        let mut set = open(batch, key, Kind::SortedSet)?;
        let mut counted = 0;
        let mut last = None;
        for &(given, member) in members.iter().take_while(|_| change(batch)) {
            let member = set.field(member);
            let old = member.value().map(record::score);
            let is_excluded = if old.is_some() { self.only_new } else { self.only_old };
            if is_excluded {
                continue;
            }
            let new = if self.increments { given + old.unwrap_or(0.0) } else { given };
            if new.is_nan() {
                return Err("ERR resulting score is not a number (NaN)".into());
            }
            if old.is_some_and(|old| (self.only_greater && new <= old) || (self.only_less && new >= old)) {
                continue;
            }
            last = Some(new);
            if old != last {
                member.put(&record::from_score(new));
                counted += usize::from(old.is_none() || self.counts_changes);
            }
        }
        set.save(batch, &[if self.increments { "zincr" } else { "zadd" }])?;
        Ok(if self.increments { last.map_or(Reply::Null, number::double) } else { count(counted) })
    }
}

fn zadd(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut how = Addition::default();
    let mut rest = words.tail(2);
    while let [option, after @ ..] = rest {
        let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
        *match option.len() {
            2 if is(b"nx") => &mut how.only_new,
            2 if is(b"xx") => &mut how.only_old,
            2 if is(b"gt") => &mut how.only_greater,
            2 if is(b"lt") => &mut how.only_less,
            2 if is(b"ch") => &mut how.counts_changes,
            4 if is(b"incr") => &mut how.increments,
            _ => break,
        } = true;
        rest = after;
    }
    let (pairs @ [_, ..], []) = rest.as_chunks() else { return Err(SYNTAX) };
    if how.only_new && how.only_old {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if [how.only_new, how.only_greater, how.only_less].into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    if how.increments && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let members =
        pairs.iter().map(|[score, member]| Ok((parse_double(score).ok_or(number::NOT_A_FLOAT)?, *member)));
    how.apply(batch, words.get(1), &members.collect::<Result<SmallVec<_, 4>>>()?)
}

fn incrby(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let delta = parse_double(words.get(2)).ok_or(number::NOT_A_FLOAT)?;
    Addition { increments: true, ..Addition::default() }.apply(batch, words.get(1), &[(delta, words.get(3))])
}

fn rem(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut set = open(batch, words.get(1), Kind::SortedSet)?;
    let removed = collections::delete_fields(batch, &mut set, words.tail(2));
    set.save(batch, &["zrem"]).map(|()| count(removed))
}

fn mscore(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let set = set(batch, words.get(1))?;
    Ok(Reply::Array(replies(
        batch,
        words.tail(2).iter().map(|member| set.get(member).map_or(Reply::Null, score)),
    )))
}

fn rank(batch: &WriteBatch<'_>, words: Words<'_>, descends: bool) -> Result {
    let with_score = match words.len() {
        3 => false,
        4 if words.is(3, "withscore") => true,
        4 => return Err(SYNTAX),
        _ => return Err(super::wrong_arguments(if descends { "zrevrank" } else { "zrank" })),
    };
    let set = set(batch, words.get(1))?;
    let Some(own) = set.get(words.get(2)) else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = set.rank(record::ordinal_of(own), words.get(2));
    let rank = count(if descends { set.len() - 1 - rank } else { rank });
    Ok(if with_score { Reply::Array(vec![rank, score(own)]) } else { rank })
}

fn scan(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    collections::scan(
        batch,
        words,
        Kind::SortedSet,
        Some(|own| number::with_text(record::score(own), |text| Reply::text(text))),
    )
}

/// Pops up to `count` members, with their scores.
fn take(batch: &mut WriteBatch<'_>, key: &[u8], is_max: bool, count: usize) -> Result<Vec<(Reply, Reply)>> {
    let mut set = open(batch, key, Kind::SortedSet)?;
    let ranks = admitted(batch, &set, end(set.len(), count, is_max));
    let members = pairs(batch, set.walk(ranks.clone(), is_max).map(scored));
    collections::remove_ranks(batch, &mut set, ranks);
    set.save(batch, &[if is_max { "zpopmax" } else { "zpopmin" }]).map(|()| members)
}

fn pop(batch: &mut WriteBatch<'_>, words: Words<'_>, is_max: bool) -> Result {
    match words.tail(2) {
        [] => Ok(Reply::Array(
            take(batch, words.get(1), is_max, 1)?.into_iter().flat_map(<[Reply; 2]>::from).collect(),
        )),
        [count] => take(batch, words.get(1), is_max, positive(count)?).map(Reply::Pairs),
        _ => Err(SYNTAX),
    }
}

fn bpop(batch: &mut WriteBatch<'_>, words: Words<'_>, is_max: bool) -> Result {
    timeout(words.get(words.len() - 1))?;
    for key in &words.0[1..words.len() - 1] {
        if let Some((member, score)) = take(batch, key, is_max, 1)?.pop() {
            return Ok(Reply::Array(vec![Reply::text(key), member, score]));
        }
    }
    Ok(Reply::NullArray)
}

/// `index` is that of the number of keys.
fn mpop(batch: &mut WriteBatch<'_>, words: Words<'_>, index: usize) -> Result {
    let (keys, is_max, count) = several(words, index, ["min", "max"])?;
    words.0[1..index].iter().try_for_each(|word| timeout(word).map(drop))?;
    for key in keys {
        let members = take(batch, key, is_max, count)?;
        if !members.is_empty() {
            let members = members.into_iter().map(|(member, score)| Reply::Array(vec![member, score]));
            return Ok(Reply::Array(vec![Reply::text(key), Reply::Array(members.collect())]));
        }
    }
    Ok(Reply::NullArray)
}
