//! Commands on lists. The functions of the [blocking](super::blocking) ones do not wait.

use bytes::Bytes;
use kv_values::value::{Collection, Kind};

use super::blocking::timeout;
use super::collections::{
    at_least, change, end, fields, find, metered, open, open_existing, positive, ranks, remove_ranks,
    replies, several, side, signed,
};
use super::extent::admitted;
use super::listed::listed;
use super::spec::*;
use super::{Options, Reply, Result, SYNTAX, Shape, Words, WriteBatch, count};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const TAKES: u8 = RW | ACCESS | DELETE;
    let pushes = |line, run| write(line, run).key(1, RW | INSERT).flags(DENYOOM | FAST);
    let moves = |line, run| write(line, run).key(1, TAKES).key(2, RW | INSERT).flags(DENYOOM);
    family("list", "list", [
        pushes("lpush key element...", |batch, words| push(batch, words, LEFT, true)).doc("Adds elements at the head."),
        pushes("rpush key element...", |batch, words| push(batch, words, RIGHT, true)).doc("Adds elements at the tail."),
        pushes("lpushx key element...", |batch, words| push(batch, words, LEFT, false)).doc("Adds elements at the head of a list that exists."),
        pushes("rpushx key element...", |batch, words| push(batch, words, RIGHT, false)).doc("Adds elements at the tail of a list that exists."),
        write("lpop key [count]", |batch, words| pop(batch, words, LEFT)).key(1, TAKES).flags(FAST).doc("Removes and returns the first elements."),
        write("rpop key [count]", |batch, words| pop(batch, words, RIGHT)).key(1, TAKES).flags(FAST).doc("Removes and returns the last elements."),
        write("lmpop numkeys key... (LEFT|RIGHT) [COUNT count]", |batch, words| mpop(batch, words, 1)).counted_keys(1, TAKES)
            .doc("Pops elements of the first list that has any."),
        moves("lmove source destination (LEFT|RIGHT) (LEFT|RIGHT)", lmove).doc("Moves an element from one list to another."),
        moves("rpoplpush source destination", |batch, words| transfer(batch, words, RIGHT, LEFT))
            .doc("Moves the last element of a list to the head of another."),
        write("blpop key... timeout", |batch, words| bpop(batch, words, LEFT)).keys(1, -2, 1, TAKES).flags(BLOCKING)
            .doc("Pops the first element of one of several lists, or waits for one."),
        write("brpop key... timeout", |batch, words| bpop(batch, words, RIGHT)).keys(1, -2, 1, TAKES).flags(BLOCKING)
            .doc("Pops the last element of one of several lists, or waits for one."),
        write("blmpop timeout numkeys key... (LEFT|RIGHT) [COUNT count]", |batch, words| mpop(batch, words, 2))
            .counted_keys(2, TAKES).flags(BLOCKING).doc("As LMPOP, or waits for an element."),
        moves("blmove source destination (LEFT|RIGHT) (LEFT|RIGHT) timeout", lmove).flags(BLOCKING).doc("As LMOVE, or waits for an element."),
        moves("brpoplpush source destination timeout", |batch, words| transfer(batch, words, RIGHT, LEFT)).flags(BLOCKING)
            .doc("As RPOPLPUSH, or waits for an element."),
        read("llen key", |batch, words| Ok(count(list(batch, words)?.len()))).key(1, RO).flags(FAST).doc("Counts the elements."),
        read("lindex key index", index).key(1, RO | ACCESS).doc("Returns an element."),
        read("lrange key start stop", range).key(1, RO | ACCESS).doc("Returns a range of elements."),
        read("lpos key element [RANK rank] [COUNT num-matches] [MAXLEN len]", pos).key(1, RO | ACCESS)
            .doc("Returns the indices of equal elements."),
        write("lset key index element", set).key(1, RW | UPDATE).flags(DENYOOM).doc("Replaces an element."),
        write("linsert key (BEFORE|AFTER) pivot element", insert).key(1, RW | INSERT).flags(DENYOOM).doc("Inserts an element beside another."),
        write("lrem key count element", rem).key(1, RW | DELETE).doc("Removes equal elements."),
        write("ltrim key start stop", trim).key(1, RW | DELETE).doc("Keeps a range of elements."),
    ])
}

const LEFT: bool = false;
const RIGHT: bool = true;
const SIDES: [&str; 2] = ["left", "right"];

fn list(batch: &WriteBatch<'_>, words: Words<'_>) -> Result<Collection> {
    find(batch, words.get(1), Kind::List)
}

fn push_event(side: bool) -> &'static str {
    if side == LEFT { "lpush" } else { "rpush" }
}

fn pop_event(side: bool) -> &'static str {
    if side == LEFT { "lpop" } else { "rpop" }
}

fn push(batch: &mut WriteBatch<'_>, words: Words<'_>, side: bool, creates: bool) -> Result {
    let mut list = open(batch, words.get(1), Kind::List)?;
    let mut length = list.len();
    if creates || length > 0 {
        for element in words.tail(2).iter().take_while(|_| change(batch)) {
            list.insert(if side == LEFT { 0 } else { length }, element);
            length += 1;
        }
    }
    list.save(batch, &[push_event(side)]).map(|()| count(length))
}

/// Pops up to `count` elements. `None` if there is no list.
fn take(batch: &mut WriteBatch<'_>, key: &[u8], side: bool, count: usize) -> Result<Option<Vec<Reply>>> {
    let Some(mut list) = open_existing(batch, key, Kind::List)? else { return Ok(None) };
    let ranks = admitted(batch, &list, end(list.len(), count, side));
    let elements = fields(batch, list.walk(ranks.clone(), side));
    remove_ranks(batch, &mut list, ranks);
    list.save(batch, &[pop_event(side)]).map(|()| Some(elements))
}

fn pop(batch: &mut WriteBatch<'_>, words: Words<'_>, side: bool) -> Result {
    match words.tail(2) {
        [] => Ok(take(batch, words.get(1), side, 1)?.and_then(|mut one| one.pop()).unwrap_or(Reply::Null)),
        [count] => {
            Ok(take(batch, words.get(1), side, positive(count)?)?.map_or(Reply::NullArray, Reply::Array))
        }
        _ => Err(super::wrong_arguments(pop_event(side))),
    }
}

fn bpop(batch: &mut WriteBatch<'_>, words: Words<'_>, side: bool) -> Result {
    timeout(words.get(words.len() - 1))?;
    for key in &words.0[1..words.len() - 1] {
        if let Some(mut elements) = take(batch, key, side, 1)? {
            elements.insert(0, Reply::text(key));
            return Ok(Reply::Array(elements));
        }
    }
    Ok(Reply::NullArray)
}

/// `index` is that of the number of keys.
fn mpop(batch: &mut WriteBatch<'_>, words: Words<'_>, index: usize) -> Result {
    let (keys, side, count) = several(words, index, SIDES)?;
    words.0[1..index].iter().try_for_each(|word| timeout(word).map(drop))?;
    for key in keys {
        if let Some(elements) = take(batch, key, side, count)? {
            return Ok(Reply::Array(vec![Reply::text(key), Reply::Array(elements)]));
        }
    }
    Ok(Reply::NullArray)
}

fn lmove(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    transfer(batch, words, side(words.get(3), SIDES)?, side(words.get(4), SIDES)?)
}

fn transfer(batch: &mut WriteBatch<'_>, words: Words<'_>, from: bool, to: bool) -> Result {
    // The blocking forms have one more word.
    if words.len().is_multiple_of(2) {
        timeout(words.get(words.len() - 1))?;
    }
    let source = list(batch, words)?;
    let Some((element, _)) = source.at(end(source.len(), 1, from).start) else { return Ok(Reply::Null) };
    let element = Bytes::copy_from_slice(element);
    // A list that is shared cannot be edited in place.
    drop(source);
    let mut destination = open(batch, words.get(2), Kind::List)?;
    let rank = if to == LEFT { 0 } else { destination.len() };
    destination.insert(rank, &element);
    if words.get(1) == words.get(2) {
        // The list never becomes empty, so it keeps its deadline.
        let ranks = end(destination.len(), 1, from);
        destination.remove(ranks);
        destination.save(batch, &[push_event(to), pop_event(from)])?;
    } else {
        destination.save(batch, &[push_event(to)])?;
        take(batch, words.get(1), from, 1)?;
    }
    Ok(Reply::Bulk(element))
}

/// The rank of the element with an index, which counts from the end if it is negative.
fn rank(list: &Collection, index: i64) -> Option<usize> {
    let length = list.len();
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok().filter(|rank| *rank < length)
}

fn index(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let list = list(batch, words)?;
    let rank = if list.is_empty() { None } else { rank(&list, words.integer(2)?) };
    Ok(rank.and_then(|rank| list.at(rank)).map_or(Reply::Null, |(element, _)| Reply::text(element)))
}

fn range(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let start = words.integer(2)?;
    let stop = words.integer(3)?;
    let list = list(batch, words)?;
    let ranks = admitted(batch, &list, ranks(list.len(), start, stop));
    Ok(listed(batch, Shape::Array, || list.range(ranks.clone())))
}

/// The ranks of the elements that equal `element`, among the first `most` from one side.
fn equal(
    batch: &WriteBatch<'_>,
    list: &Collection,
    element: &[u8],
    side: bool,
    most: usize,
) -> impl Iterator<Item = usize> {
    let length = list.len();
    let steps = 0..most.min(length);
    let ranks = if side == LEFT { steps.clone() } else { length - steps.end..length };
    steps
        .zip(metered(batch, list.walk(ranks, side)))
        .filter(move |(_, (own, _))| *own == element)
        .map(move |(step, _)| if side == LEFT { step } else { length - 1 - step })
}

fn pos(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut rank = 1;
    let mut wanted = None;
    let mut most = 0;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        let index = options.value()?;
        match option.as_str() {
            "rank" => rank = signed(words, index)?,
            "count" => wanted = Some(at_least(words.get(index), 0, "ERR COUNT can't be negative")?),
            "maxlen" => most = at_least(words.get(index), 0, "ERR MAXLEN can't be negative")?,
            _ => return Err(SYNTAX),
        }
        if rank == 0 {
            return Err("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list".into());
        }
    }
    let list = list(batch, words)?;
    let unlimited = |limit| if limit == 0 { usize::MAX } else { limit };
    let found = equal(batch, &list, words.get(2), rank < 0, unlimited(most));
    let mut found = found.skip(rank.unsigned_abs() as usize - 1).map(count);
    Ok(match wanted {
        None => found.next().unwrap_or(Reply::Null),
        Some(wanted) => Reply::Array(replies(batch, found.take(unlimited(wanted)))),
    })
}

fn set(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut list = open(batch, words.get(1), Kind::List)?;
    if list.is_empty() {
        return Err("ERR no such key".into());
    }
    let rank = rank(&list, words.integer(2)?).ok_or("ERR index out of range")?;
    list.remove(rank..rank + 1);
    list.insert(rank, words.get(3));
    list.save(batch, &["lset"]).map(|()| Reply::OK)
}

fn insert(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let is_after = side(words.get(2), ["before", "after"])?;
    let mut list = open(batch, words.get(1), Kind::List)?;
    let Some(pivot) = equal(batch, &list, words.get(3), LEFT, usize::MAX).next() else {
        return Ok(Reply::Integer(if list.is_empty() { 0 } else { -1 }));
    };
    list.insert(pivot + usize::from(is_after), words.get(4));
    let length = list.len();
    list.save(batch, &["linsert"])?;
    let side: &[u8] = if is_after { b"AFTER" } else { b"BEFORE" };
    batch.report_edits_as(words.get(1), &[b"LINSERT", words.get(1), side, words.get(3), words.get(4)]);
    Ok(count(length))
}

fn rem(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let wanted = words.integer(2)?;
    let mut list = open(batch, words.get(1), Kind::List)?;
    let most = if wanted == 0 { usize::MAX } else { wanted.unsigned_abs() as usize };
    let removed = batch.clean_up(|| {
        let mut found: Vec<usize> =
            equal(batch, &list, words.get(3), wanted < 0, usize::MAX).take(most).collect();
        found.sort_unstable();
        for run in found.chunk_by(|one, next| one + 1 == *next).rev().take_while(|_| change(batch)) {
            remove_ranks(batch, &mut list, run[0]..run[0] + run.len());
        }
        found.len()
    });
    list.save(batch, &["lrem"])?;
    if removed > 0 {
        batch.report_edits_as(words.get(1), &[b"LREM", words.get(1), words.get(2), words.get(3)]);
    }
    Ok(count(removed))
}

fn trim(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let start = words.integer(2)?;
    let stop = words.integer(3)?;
    let mut list = open(batch, words.get(1), Kind::List)?;
    let length = list.len();
    let kept = ranks(list.len(), start, stop);
    batch.clean_up(|| {
        remove_ranks(batch, &mut list, kept.end..length);
        remove_ranks(batch, &mut list, 0..kept.start);
    });
    if length > 0 && !list.has_changed() {
        batch.notify(b'l', "ltrim", words.get(1));
    }
    list.save(batch, &["ltrim"]).map(|()| Reply::OK)
}
