//! Deadlines: EXPIRE, TTL, PERSIST and their like, and the options EX, PX, EXAT, PXAT of other
//! commands.
//!
//! Times are milliseconds since 1970 by the clock of the log. A relative time counts from there.

use super::spec::*;
use super::{ErrorReply, Options, Reply, Result, Words, WriteBatch, expire_at, flag};
use crate::keyspace::item::Item;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let sets = |line, run| write(line, run).key(1, RW | UPDATE).flags(FAST);
    let gets = |line, run| read(line, run).key(1, RO | ACCESS).flags(FAST | NO_TOUCH);
    family("generic", "keyspace", [
        sets("expire key seconds [NX|XX|GT|LT]", |batch, words| expire(batch, words, 1000, false)).doc("Sets the TTL of a key."),
        sets("pexpire key milliseconds [NX|XX|GT|LT]", |batch, words| expire(batch, words, 1, false)).doc("Sets the TTL of a key."),
        sets("expireat key unix-time-seconds [NX|XX|GT|LT]", |batch, words| expire(batch, words, 1000, true))
            .doc("Sets the expiry of a key, as a Unix time."),
        sets("pexpireat key unix-time-milliseconds [NX|XX|GT|LT]", |batch, words| expire(batch, words, 1, true))
            .doc("Sets the expiry of a key, as a Unix time."),
        sets("persist key", persist).doc("Removes the expiry of a key."),
        gets("ttl key", |batch, words| ttl(batch, words, 1000))
            .doc("Returns the TTL of a key in seconds: -1 without expiry, -2 if there is no key."),
        gets("pttl key", |batch, words| ttl(batch, words, 1))
            .doc("Returns the TTL of a key in milliseconds: -1 without expiry, -2 if there is no key."),
        gets("expiretime key", |batch, words| expiretime(batch, words, 1000))
            .doc("Returns the expiry of a key, as a Unix time in seconds."),
        gets("pexpiretime key", |batch, words| expiretime(batch, words, 1))
            .doc("Returns the expiry of a key, as a Unix time in milliseconds."),
    ])
}

/// What the options of a command say about the deadline of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deadline {
    /// Nothing.
    Unsaid,
    /// The key does not end (PERSIST).
    Never,
    /// It stays as it is (KEEPTTL).
    Kept,
    /// EX, PX, EXAT, PXAT: the index of the number and what it means.
    At { index: usize, unit: i64, is_absolute: bool },
}

impl Deadline {
    /// Takes an option if it is one of these four, and fits those before.
    pub(crate) fn take(self, option: &str, options: &mut Options<'_>) -> Result<Option<Deadline>> {
        let (unit, is_absolute) = match option {
            "ex" => (1000, false),
            "px" => (1, false),
            "exat" => (1000, true),
            "pxat" => (1, true),
            _ => return Ok(None),
        };
        // As in Redis, the same option may come twice.
        let fits = match self {
            Deadline::Unsaid => true,
            Deadline::At { unit: other, is_absolute: was_absolute, .. } => {
                (other, was_absolute) == (unit, is_absolute)
            }
            Deadline::Never | Deadline::Kept => false,
        };
        if !fits {
            return Err(super::SYNTAX);
        }
        Ok(Some(Deadline::At { index: options.value()?, unit, is_absolute }))
    }

    /// The deadline of a key that had `current`, 0 for none. `command` is named in errors.
    #[inline]
    pub(crate) fn resolve(self, words: Words<'_>, time: u64, current: u64, command: &str) -> Result<u64> {
        match self {
            Deadline::Unsaid | Deadline::Never => Ok(0),
            Deadline::Kept => Ok(current),
            Deadline::At { index, unit, is_absolute } => {
                let number = words.integer(index)?;
                if number <= 0 {
                    return Err(invalid(command));
                }
                let when = number.checked_mul(unit);
                let when = when.and_then(|when| when.checked_add(if is_absolute { 0 } else { time as i64 }));
                when.map(|when| when as u64).ok_or_else(|| invalid(command))
            }
        }
    }
}

#[cold]
fn invalid(command: &str) -> ErrorReply {
    format!("ERR invalid expire time in '{command}' command").into()
}

/// `EXPIRE key time [NX | XX | GT | LT]` and its like; `unit` is that of the time in milliseconds.
fn expire(batch: &mut WriteBatch<'_>, words: Words<'_>, unit: i64, is_absolute: bool) -> Result {
    let mut nx = false;
    let mut xx = false;
    let mut gt = false;
    let mut lt = false;
    for option in words.tail(3) {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                return Err(format!("ERR Unsupported option {}", String::from_utf8_lossy(option)).into());
            }
        }
    }
    if nx && (xx || gt || lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if gt && lt {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    let number = words.integer(2)?;
    let base = if is_absolute { 0 } else { batch.now() as i64 };
    let when = number.checked_mul(unit).and_then(|when| when.checked_add(base));
    let when = when.ok_or_else(|| {
        let name = String::from_utf8_lossy(words.get(0)).to_ascii_lowercase();
        invalid(&name)
    })?;
    let Some(item) = batch.get(words.get(1)) else { return Ok(flag(false)) };
    let current = (item.deadline != 0).then_some(item.deadline as i64);
    let is_refused = (nx && current.is_some())
        || (xx && current.is_none())
        || (gt && current.is_none_or(|current| when <= current))
        || (lt && current.is_some_and(|current| when >= current));
    if is_refused {
        return Ok(flag(false));
    }
    // One that has passed removes the key.
    let deadline = u64::try_from(when).unwrap_or(0).max(1);
    expire_at(batch, words.get(1), &item.value, deadline);
    Ok(flag(true))
}

/// How long a key lasts, in units of `unit` milliseconds: -1 for ever, -2 if there is none.
fn ttl(batch: &WriteBatch<'_>, words: Words<'_>, unit: u64) -> Result {
    let now = batch.now();
    Ok(expiry_reply(batch.get(words.get(1)), unit, |deadline| deadline.saturating_sub(now)))
}

/// The deadline of a key, in units of `unit` milliseconds: -1 for none, -2 if there is no key.
fn expiretime(batch: &WriteBatch<'_>, words: Words<'_>, unit: u64) -> Result {
    Ok(expiry_reply(batch.get(words.get(1)), unit, |deadline| deadline))
}

fn expiry_reply(item: Option<Item>, unit: u64, time: impl Fn(u64) -> u64) -> Reply {
    Reply::Integer(match item {
        None => -2,
        Some(Item { deadline: 0, .. }) => -1,
        Some(Item { deadline, .. }) => ((time(deadline) + unit / 2) / unit) as i64,
    })
}

fn persist(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    match batch.get(words.get(1)) {
        Some(item) if item.deadline != 0 => {
            expire_at(batch, words.get(1), &item.value, 0);
            Ok(flag(true))
        }
        _ => Ok(flag(false)),
    }
}
