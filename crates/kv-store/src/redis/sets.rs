//! Commands on sets.

use kv_values::value::{Collection, Kind, parse_integer};

use super::algebra::{Operation, intersection};
use super::collections::{
    self, at_least, change, fields, find, open, positive, replies, sample, sorted, store,
};
use super::extent::{Output, admitted};
use super::listed::listed;
use super::spec::*;
use super::{Reply, Result, SYNTAX, Shape, Words, WriteBatch, count, flag, look_up_all};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let combines = |line, run| read(line, run).keys(1, -1, 1, RO | ACCESS);
    let stores = |line, run| write(line, run).key(1, OW | UPDATE).keys(2, -1, 1, RO | ACCESS).flags(DENYOOM);
    family("set", "set", [
        write("sadd key member...", add).key(1, RW | INSERT).flags(DENYOOM | FAST).doc("Adds members, and counts the new ones."),
        write("srem key member...", rem).key(1, RW | DELETE).flags(FAST).doc("Removes members and counts those that were there."),
        write("spop key [count]", pop).key(1, RW | ACCESS | DELETE).flags(FAST).doc("Removes and returns random members."),
        write("smove source destination member", transfer).key(1, RW | ACCESS | DELETE).key(2, RW | INSERT).flags(FAST)
            .doc("Moves a member from one set to another."),
        read("scard key", |batch, words| Ok(count(set(batch, words)?.len()))).key(1, RO).flags(FAST).doc("Counts the members."),
        read("sismember key member", |batch, words| Ok(flag(set(batch, words)?.get(words.get(2)).is_some())))
            .key(1, RO).flags(FAST).doc("Returns whether a member exists."),
        read("smismember key member...", are_members).key(1, RO | ACCESS).flags(FAST).doc("Returns which members exist."),
        read("smembers key", members).key(1, RO | ACCESS).doc("Returns all members."),
        read("srandmember key [count]", randmember).key(1, RO | ACCESS).doc("Returns random members."),
        read("sscan key cursor [MATCH pattern] [COUNT count]", |batch, words| collections::scan(batch, words, Kind::Set, None))
            .key(1, RO | ACCESS).doc("Iterates over the members page by page."),
        combines("sinter key...", |batch, words| show(batch, words, Operation::Intersection)).doc("Returns the intersection of sets."),
        combines("sunion key...", |batch, words| show(batch, words, Operation::Union)).doc("Returns the union of sets."),
        combines("sdiff key...", |batch, words| show(batch, words, Operation::Difference))
            .doc("Returns the difference: the members that only the first set has."),
        stores("sinterstore destination key...", |batch, words| keep(batch, words, Operation::Intersection, "sinterstore"))
            .doc("Stores the result of SINTER."),
        stores("sunionstore destination key...", |batch, words| keep(batch, words, Operation::Union, "sunionstore"))
            .doc("Stores the result of SUNION."),
        stores("sdiffstore destination key...", |batch, words| keep(batch, words, Operation::Difference, "sdiffstore"))
            .doc("Stores the result of SDIFF."),
        read("sintercard numkeys key... [LIMIT limit]", intercard).counted_keys(1, RO | ACCESS).doc("Counts the members of the intersection."),
    ])
}

fn set(batch: &WriteBatch<'_>, words: Words<'_>) -> Result<Collection> {
    find(batch, words.get(1), Kind::Set)
}

fn sets(batch: &WriteBatch<'_>, keys: &[&[u8]]) -> Result<Vec<Collection>> {
    look_up_all(batch, keys, |key| find(batch, key, Kind::Set), Collection::bytes)
}

fn add(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut set = open(batch, words.get(1), Kind::Set)?;
    let mut added = 0;
    for member in words.tail(2).iter().take_while(|_| change(batch)) {
        added += usize::from(set.add(member, &[]));
    }
    set.save(batch, &["sadd"]).map(|()| count(added))
}

fn rem(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut set = open(batch, words.get(1), Kind::Set)?;
    let removed = collections::delete_fields(batch, &mut set, words.tail(2));
    set.save(batch, &["srem"]).map(|()| count(removed))
}

fn pop(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let wanted = match words.tail(2) {
        [] => None,
        [count] => Some(positive(count)?),
        _ => return Err(SYNTAX),
    };
    let mut set = open(batch, words.get(1), Kind::Set)?;
    // The members are chosen first, because a set that is shared cannot be edited in place.
    let mut members = fields(batch, sample(&set, wanted.unwrap_or(1) as i64));
    for member in members.iter().take_while(|_| change(batch)) {
        let Reply::Bulk(member) = member else { unreachable!("{member:?} is no member") };
        set.delete(member);
    }
    set.save(batch, &["spop"])?;
    Ok(if wanted.is_some() { Reply::Set(members) } else { members.pop().unwrap_or(Reply::Null) })
}

fn transfer(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let member = words.get(3);
    if words.get(1) == words.get(2) {
        return Ok(flag(set(batch, words)?.get(member).is_some()));
    }
    let mut source = open(batch, words.get(1), Kind::Set)?;
    if source.is_empty() {
        return Ok(flag(false));
    }
    let mut destination = open(batch, words.get(2), Kind::Set)?;
    let exists = source.delete(member);
    if exists {
        destination.add(member, &[]);
        destination.check(batch)?;
    }
    source.save(batch, &["srem"])?;
    destination.save(batch, &["sadd"]).map(|()| flag(exists))
}

fn members(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let set = set(batch, words)?;
    let ranks = admitted(batch, &set, 0..set.len());
    Ok(listed(batch, Shape::Set, || set.range(ranks.clone())))
}

fn are_members(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let set = set(batch, words)?;
    Ok(Reply::Array(replies(batch, words.tail(2).iter().map(|member| flag(set.get(member).is_some())))))
}

fn randmember(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    if words.len() > 3 {
        Err(SYNTAX)
    } else {
        collections::random_fields(batch, words, (Kind::Set, ""), |_| Reply::Null)
    }
}

fn show(batch: &WriteBatch<'_>, words: Words<'_>, operation: Operation) -> Result {
    let sets = sets(batch, words.tail(1))?;
    let mut members = operation.members(batch, &sets, &(), Output::Reply);
    // As in Redis, small sets of integers give ascending ones.
    if sets.iter().all(Collection::has_only_integers) {
        members = sorted(batch, members, |one, other| parse_integer(one.0).cmp(&parse_integer(other.0)));
    }
    Ok(listed(batch, Shape::Set, || members.iter().map(|(member, ())| (*member, &[][..]))))
}

fn keep(batch: &mut WriteBatch<'_>, words: Words<'_>, operation: Operation, event: &'static str) -> Result {
    let sets = sets(batch, words.tail(2))?;
    let members = operation.members(batch, &sets, &(), Output::Key(Kind::Set));
    let members = members.into_iter().map(|(member, ())| (member, []));
    store(batch, (words.get(1), Kind::Set), members, event).map(count)
}

fn intercard(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let keys = at_least(words.get(1), 1, "ERR numkeys should be greater than 0")?;
    let (keys, options) = words
        .tail(2)
        .split_at_checked(keys)
        .ok_or("ERR Number of keys can't be greater than number of args")?;
    let limit = limit(options)?;
    Ok(count(intersection(batch, &sets(batch, keys)?, &()).take(limit).count()))
}

/// Reads `[LIMIT limit]`.
pub(super) fn limit(options: &[&[u8]]) -> Result<usize> {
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
