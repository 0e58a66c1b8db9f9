//! The commands on strings that differ in an old entry.

use bytes::Bytes;
use kv_protocol::command::program::Reply;

use crate::keyspace::WriteBatch;
use crate::redis::counters::counter;
use crate::redis::expiry::Deadline;
use crate::redis::number::{self, NOT_A_FLOAT};
use crate::redis::{
    Options, Result, SYNTAX, Words, count, long_string, optional, put, set_deadline, string, strings,
};

/// The longest text of a number for `INCRBYFLOAT`.
const MAX_FLOAT_BYTES: usize = 255;

/// What must hold for a key before `SET` changes it.
#[derive(Clone, Copy)]
enum Condition<'a> {
    Always,
    Absent,
    Present,
    Equal(&'a [u8]),
    Unequal(&'a [u8]),
}

/// `SET` takes one comparison and no digest. It also writes a key whose deadline has passed.
pub(super) fn set(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut condition = Condition::Always;
    let mut deadline = Deadline::Unsaid;
    let mut returns_old = false;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        match (option.as_str(), condition) {
            ("nx", Condition::Always | Condition::Absent) => condition = Condition::Absent,
            ("xx", Condition::Always | Condition::Present) => condition = Condition::Present,
            ("ifeq", Condition::Always) => condition = Condition::Equal(words.get(options.value()?)),
            ("ifne", Condition::Always) => condition = Condition::Unequal(words.get(options.value()?)),
            ("get", _) => returns_old = true,
            ("keepttl", _) if matches!(deadline, Deadline::Unsaid | Deadline::Kept) => {
                deadline = Deadline::Kept;
            }
            (option, _) => deadline = deadline.take(option, &mut options)?.ok_or(SYNTAX)?,
        }
    }
    let key = words.get(1);
    let kept = if deadline == Deadline::Kept { batch.get(key).map_or(0, |item| item.deadline) } else { 0 };
    let until = deadline.resolve(words, batch.now(), kept, "set")?;
    let reads_value = returns_old || matches!(condition, Condition::Equal(_) | Condition::Unequal(_));
    let before = if reads_value { string(batch, key)?.map(|(value, _)| value) } else { None };
    let is_set = match condition {
        Condition::Always => true,
        Condition::Absent => batch.get(key).is_none(),
        Condition::Present => batch.get(key).is_some(),
        Condition::Equal(word) => before.as_deref() == Some(word),
        Condition::Unequal(word) => before.as_deref() != Some(word),
    };
    if is_set {
        put(batch, key, words.get(2), until)?;
    }
    Ok(match (returns_old, is_set) {
        (true, _) => optional(before),
        (false, true) => Reply::OK,
        (false, false) => Reply::Null,
    })
}

/// `GETEX` does not write a key whose deadline stays the same.
pub(super) fn getex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let deadline = strings::getex_deadline(words)?;
    let Some((value, current)) = string(batch, words.get(1))? else { return Ok(Reply::Null) };
    let until = deadline.resolve(words, batch.now(), current, "getex")?;
    if deadline != Deadline::Unsaid && until != current {
        set_deadline(batch, words.get(1), until);
    }
    Ok(Reply::Bulk(value))
}

/// `SETRANGE` names the setting of Redis for any string that is too long.
pub(super) fn setrange(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let offset = usize::try_from(words.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let (value, length) = long_string(batch, words.get(1))?;
    let part = words.get(3);
    if part.is_empty() {
        return Ok(count(length));
    }
    if offset.saturating_add(part.len()) > batch.bounds().value_bytes {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    strings::patch(batch, words.get(1), (value, length), offset, part).map(count)
}

/// `INCRBYFLOAT` takes only short decimal numbers.
pub(super) fn incrbyfloat(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (value, deadline) = counter(batch, words.get(1), NOT_A_FLOAT.into())?;
    if value.len().max(words.get(2).len()) > MAX_FLOAT_BYTES {
        return Err(NOT_A_FLOAT.into());
    }
    let sum = Bytes::from(number::add(&value, words.get(2))?);
    put(batch, words.get(1), &sum, deadline)?;
    Ok(Reply::Bulk(sum))
}

/// `DELEX` takes no digest.
pub(super) fn delex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    if words.len() > 2 && !words.is(2, "ifeq") && !words.is(2, "ifne") {
        return Err(SYNTAX);
    }
    strings::delex(batch, words)
}
