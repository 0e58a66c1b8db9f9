//! Commands on sets.

use bytes::Bytes;
use kv_protocol::command::since::TYPES_SINCE;

use super::algebra::{Operation, intersection};
use super::collections::{
    self, at_least, change, fields, find, open, positive, replies, sample, sorted, store,
};
use super::spec::*;
use super::{Draft, Reply, Result, SYNTAX, Words, count, flag, look_up_all};
use crate::value::{Collection, Kind, parse_integer};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let combines = |line, run| read(line, run).keys(1, -1, 1, RO | ACCESS);
    let stores = |line, run| write(line, run).key(1, OW | UPDATE).keys(2, -1, 1, RO | ACCESS).flags(DENYOOM);
    family("set", "set", TYPES_SINCE, [
        write("sadd key member...", add).key(1, RW | INSERT).flags(DENYOOM | FAST).doc("Adds members, and counts the new ones."),
        write("srem key member...", rem).key(1, RW | DELETE).flags(FAST).doc("Removes members and counts those that were there."),
        write("spop key [count]", pop).key(1, RW | ACCESS | DELETE).flags(FAST).doc("Removes and returns random members."),
        write("smove source destination member", transfer).key(1, RW | ACCESS | DELETE).key(2, RW | INSERT).flags(FAST)
            .doc("Moves a member from one set to another."),
        read("scard key", |draft, words| Ok(count(set(draft, words)?.len()))).key(1, RO).flags(FAST).doc("Counts the members."),
        read("sismember key member", |draft, words| Ok(flag(set(draft, words)?.get(words.get(2)).is_some())))
            .key(1, RO).flags(FAST).doc("Returns whether a member exists."),
        read("smismember key member...", are_members).key(1, RO | ACCESS).flags(FAST).doc("Returns which members exist."),
        read("smembers key", |draft, words| Ok(Reply::Set(fields(draft, set(draft, words)?.iter())))).key(1, RO | ACCESS)
            .doc("Returns all members."),
        read("srandmember key [count]", randmember).key(1, RO | ACCESS).doc("Returns random members."),
        read("sscan key cursor [MATCH pattern] [COUNT count]", |draft, words| collections::scan(draft, words, Kind::Set, None))
            .key(1, RO | ACCESS).doc("Iterates over the members page by page."),
        combines("sinter key...", |draft, words| show(draft, words, Operation::Intersection)).doc("Returns the intersection of sets."),
        combines("sunion key...", |draft, words| show(draft, words, Operation::Union)).doc("Returns the union of sets."),
        combines("sdiff key...", |draft, words| show(draft, words, Operation::Difference))
            .doc("Returns the difference: the members that only the first set has."),
        stores("sinterstore destination key...", |draft, words| keep(draft, words, Operation::Intersection, "sinterstore"))
            .doc("Stores the result of SINTER."),
        stores("sunionstore destination key...", |draft, words| keep(draft, words, Operation::Union, "sunionstore"))
            .doc("Stores the result of SUNION."),
        stores("sdiffstore destination key...", |draft, words| keep(draft, words, Operation::Difference, "sdiffstore"))
            .doc("Stores the result of SDIFF."),
        read("sintercard numkeys key... [LIMIT limit]", intercard).counted_keys(1, RO | ACCESS).doc("Counts the members of the intersection."),
    ])
}

fn set(draft: &Draft<'_>, words: Words<'_>) -> Result<Collection> {
    find(draft, words.get(1), Kind::Set)
}

fn sets(draft: &Draft<'_>, keys: &[Bytes]) -> Result<Vec<Collection>> {
    look_up_all(draft, keys, |key| find(draft, key, Kind::Set), Collection::bytes)
}

fn add(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let mut set = open(draft, words.get(1), Kind::Set)?;
    let mut added = 0;
    for member in words.tail(2).iter().take_while(|_| change(draft)) {
        let member = set.field(member);
        if member.value().is_none() {
            member.put(&[]);
            added += 1;
        }
    }
    set.save(draft, &["sadd"]).map(|()| count(added))
}

fn rem(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let mut set = open(draft, words.get(1), Kind::Set)?;
    let removed = collections::delete_fields(draft, &mut set, words.tail(2));
    set.save(draft, &["srem"]).map(|()| count(removed))
}

fn pop(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let wanted = match words.tail(2) {
        [] => None,
        [count] => Some(positive(count)?),
        _ => return Err(SYNTAX),
    };
    let mut set = open(draft, words.get(1), Kind::Set)?;
    let before = set.collection.clone();
    let chosen =
        sample(&before, wanted.unwrap_or(1) as i64).filter(|(member, _)| change(draft) && set.delete(member));
    let mut members = fields(draft, chosen);
    set.save(draft, &["spop"])?;
    Ok(if wanted.is_some() { Reply::Set(members) } else { members.pop().unwrap_or(Reply::Null) })
}

fn transfer(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let mut source = open(draft, words.get(1), Kind::Set)?;
    let member = words.get(3);
    if source.is_empty() {
        return Ok(flag(false));
    }
    let mut destination = open(draft, words.get(2), Kind::Set)?;
    let exists = source.delete(member);
    if exists && words.get(1) != words.get(2) {
        let member = destination.field(member);
        if member.value().is_none() {
            member.put(&[]);
        }
        destination.check(draft)?;
        source.save(draft, &["srem"])?;
        destination.save(draft, &["sadd"])?;
    }
    Ok(flag(exists))
}

fn are_members(draft: &Draft<'_>, words: Words<'_>) -> Result {
    let set = set(draft, words)?;
    Ok(Reply::Array(replies(draft, words.tail(2).iter().map(|member| flag(set.get(member).is_some())))))
}

fn randmember(draft: &Draft<'_>, words: Words<'_>) -> Result {
    if words.len() > 3 {
        Err(SYNTAX)
    } else {
        collections::random_fields(draft, words, (Kind::Set, ""), |_| Reply::Null)
    }
}

fn show(draft: &Draft<'_>, words: Words<'_>, operation: Operation) -> Result {
    let sets = sets(draft, words.tail(1))?;
    let mut members = operation.members(draft, &sets, &());
    // As in Redis, small sets of integers give ascending ones.
    if sets.iter().all(Collection::has_only_integers) {
        members = sorted(draft, members, |one, other| parse_integer(one.0).cmp(&parse_integer(other.0)));
    }
    Ok(Reply::Set(replies(draft, members.into_iter().map(|(member, ())| Reply::text(member)))))
}

fn keep(draft: &mut Draft<'_>, words: Words<'_>, operation: Operation, event: &'static str) -> Result {
    let sets = sets(draft, words.tail(2))?;
    let members = operation.members(draft, &sets, &()).into_iter().map(|(member, ())| (member, []));
    store(draft, (words.get(1), Kind::Set), members, event).map(count)
}

fn intercard(draft: &Draft<'_>, words: Words<'_>) -> Result {
    let keys = at_least(words.get(1), 1, "ERR numkeys should be greater than 0")?;
    let (keys, options) = words
        .tail(2)
        .split_at_checked(keys)
        .ok_or("ERR Number of keys can't be greater than number of args")?;
    let limit = limit(options)?;
    Ok(count(intersection(draft, &sets(draft, keys)?, &()).take(limit).count()))
}

/// Reads `[LIMIT limit]`.
pub(super) fn limit(options: &[Bytes]) -> Result<usize> {
    let mut limit = 0;
    for option in options.chunks(2) {
        match option {
            [name, value] if name.eq_ignore_ascii_case(b"limit") => {
                limit = at_least(value, 0, "ERR LIMIT can't be negative")?
            }
            _ => return Err(SYNTAX),
        }
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}
