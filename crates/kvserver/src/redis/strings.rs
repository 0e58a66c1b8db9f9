//! Commands on whole strings and parts of them.

use bytes::{Bytes, BytesMut};

use super::expiry::Deadline;
use super::{
    Keyspace, NOT_AN_INTEGER, Options, Reply, Result, SYNTAX, Words, count, flag, number, optional, string,
    wrong_arguments,
};
use crate::command::CommandError;
use crate::keyspace::contents::{Item, Value};

/// What must hold for a key before it is set or removed.
enum Condition {
    Always,
    Absent,
    Present,
    /// It is a string and equal to this word.
    Equal(usize),
    /// There is no key, or it is a string that differs from this word.
    Different(usize),
}

impl Condition {
    fn holds(&self, words: Words<'_>, current: Option<&Bytes>) -> bool {
        match self {
            Condition::Always => true,
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Equal(place) => current == Some(words.get(*place)),
            Condition::Different(place) => current != Some(words.get(*place)),
        }
    }
}

fn put(space: &mut Keyspace<'_>, key: &Bytes, value: Bytes, deadline: u64) -> Result<()> {
    space.set(key, Item { value: Value::String(value), deadline })
}

pub(super) fn get(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    Ok(optional(string(space, words.get(1))?.map(|(value, _)| value)))
}

/// `SET key value [NX | XX | IFEQ value | IFNE value] [GET] [EX seconds | PX ... | EXAT ... | PXAT
/// ... | KEEPTTL]`
pub(super) fn set(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let mut condition = Condition::Always;
    let mut deadline = Deadline::Unsaid;
    let mut returns_old = false;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        match (option.as_str(), &condition) {
            ("nx", Condition::Always | Condition::Absent) => condition = Condition::Absent,
            ("xx", Condition::Always | Condition::Present) => condition = Condition::Present,
            ("ifeq", Condition::Always) => condition = Condition::Equal(options.value()?),
            ("ifne", Condition::Always) => condition = Condition::Different(options.value()?),
            ("get", _) => returns_old = true,
            ("keepttl", _) if matches!(deadline, Deadline::Unsaid | Deadline::Kept) => {
                deadline = Deadline::Kept;
            }
            _ => deadline = deadline.take(&option, &mut options)?.ok_or(SYNTAX)?,
        }
    }
    let deadline_of = |current| deadline.resolve(words, space.time(), current, "set");
    deadline_of(0)?;
    let needs_string = returns_old || matches!(condition, Condition::Equal(_) | Condition::Different(_));
    let before = if needs_string { string(space, key)?.map(|(value, _)| value) } else { None };
    // The lookup makes a script watch the key. It may have found the key by `KEYS` or `SCAN`.
    let needs_current =
        !matches!(condition, Condition::Always) || deadline == Deadline::Kept || space.trace.is_some();
    let current = if needs_current { space.get(key) } else { None };
    let exists = current.as_ref().and_then(|item| item.value.string());
    let is_set = condition.holds(words, exists);
    if is_set {
        let deadline = deadline_of(current.as_ref().map_or(0, |item| item.deadline))?;
        put(space, key, words.value(2), deadline)?;
    }
    Ok(match (returns_old, is_set) {
        (true, _) => optional(before),
        (false, true) => Reply::OK,
        (false, false) => Reply::Null,
    })
}

pub(super) fn setnx(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let is_set = space.get(words.get(1)).is_none();
    if is_set {
        put(space, words.get(1), words.value(2), 0)?;
    }
    Ok(flag(is_set))
}

pub(super) fn setex(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    set_until(space, words, 1000, "setex")
}

pub(super) fn psetex(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    set_until(space, words, 1, "psetex")
}

fn set_until(space: &mut Keyspace<'_>, words: Words<'_>, unit: i64, command: &str) -> Result {
    let deadline = Deadline::At { place: 2, unit, is_absolute: false };
    let deadline = deadline.resolve(words, space.time(), 0, command)?;
    put(space, words.get(1), words.value(3), deadline)?;
    Ok(Reply::OK)
}

pub(super) fn getset(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let before = string(space, words.get(1))?;
    put(space, words.get(1), words.value(2), 0)?;
    Ok(optional(before.map(|(value, _)| value)))
}

pub(super) fn getdel(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let before = string(space, words.get(1))?;
    space.remove(words.get(1));
    Ok(optional(before.map(|(value, _)| value)))
}

/// `GETEX key [EX seconds | PX ... | EXAT ... | PXAT ... | PERSIST]`
pub(super) fn getex(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let mut deadline = Deadline::Unsaid;
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next() {
        deadline = match option.as_str() {
            "persist" if matches!(deadline, Deadline::Unsaid | Deadline::Never) => Deadline::Never,
            _ => deadline.take(&option, &mut options)?.ok_or(SYNTAX)?,
        };
    }
    let Some((value, current)) = string(space, words.get(1))? else { return Ok(Reply::Null) };
    let until = deadline.resolve(words, space.time(), current, "getex")?;
    if deadline != Deadline::Unsaid && until != current {
        let item = Item { value: Value::String(value.clone()), deadline: until };
        space.set_stored(words.get(1), item)?;
    }
    Ok(Reply::Bulk(value))
}

pub(super) fn append(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let (value, deadline) = string(space, words.get(1))?.unwrap_or_default();
    let whole = Bytes::from([&value[..], words.get(2)].concat());
    let length = whole.len();
    space.count_work(length);
    put(space, words.get(1), whole, deadline)?;
    Ok(count(length))
}

pub(super) fn strlen(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    Ok(count(string(space, words.get(1))?.map_or(0, |(value, _)| value.len())))
}

pub(super) fn getrange(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let (start, end) = (words.integer(2)?, words.integer(3)?);
    let value = string(space, words.get(1))?.unwrap_or_default().0;
    Ok(Reply::Bulk(value.slice(range(value.len(), start, end))))
}

/// Offsets as Redis reads them: both ends count, negative ones from the end, beyond is cut.
pub(crate) fn range(length: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let length = length as i64;
    let absolute = |offset: i64| if offset < 0 { (length.saturating_add(offset)).max(0) } else { offset };
    let (first, last) = (absolute(start), absolute(end).min(length - 1));
    if first > last || (start < 0 && end < 0 && start > end) {
        return 0..0;
    }
    first as usize..last as usize + 1
}

pub(super) fn setrange(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let offset = usize::try_from(words.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let (value, deadline) = string(space, words.get(1))?.unwrap_or_default();
    let part = words.get(3);
    if part.is_empty() {
        return Ok(count(value.len()));
    }
    let end = offset.saturating_add(part.len());
    if end > space.value_bytes() {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    let mut value = grown(space, words.get(1), value, end)?;
    value[offset..end].copy_from_slice(part);
    let length = value.len();
    put(space, words.get(1), value.freeze(), deadline)?;
    Ok(count(length))
}

/// The value of a key with at least `length` bytes, to be changed and set; new bytes are 0.
pub(super) fn grown(space: &mut Keyspace<'_>, key: &Bytes, value: Bytes, length: usize) -> Result<BytesMut> {
    let length = length.max(value.len());
    if length > space.value_bytes() {
        return Err(CommandError::ValueTooLarge.into());
    }
    // The commands of a pipeline that change the same long value copy it once.
    if length == value.len() && space.let_go(key) {
        return Ok(value.try_into_mut().unwrap_or_else(|value| BytesMut::from(&value[..])));
    }
    copied(space, &value, length)
}

/// A copy of a value with `length` bytes, which are not fewer; new ones are 0.
pub(super) fn copied(space: &Keyspace<'_>, value: &[u8], length: usize) -> Result<BytesMut> {
    if length > space.value_bytes() {
        return Err(CommandError::ValueTooLarge.into());
    }
    space.count_work(length);
    let mut copied = BytesMut::with_capacity(length);
    copied.extend_from_slice(value);
    copied.resize(length, 0);
    Ok(copied)
}

pub(super) fn mget(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let value = |key| {
        space.pass_key();
        optional(string(space, key).ok().flatten().map(|(value, _)| value))
    };
    Ok(Reply::Array(words.tail(1).iter().map(value).collect()))
}

pub(super) fn mset(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    if words.len().is_multiple_of(2) {
        return Err(wrong_arguments("mset"));
    }
    put_pairs(space, words)?;
    Ok(Reply::OK)
}

pub(super) fn msetnx(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    if words.len().is_multiple_of(2) {
        return Err(wrong_arguments("msetnx"));
    }
    let exists = (1..words.len()).step_by(2).any(|place| space.get(words.get(place)).is_some());
    if !exists {
        put_pairs(space, words)?;
    }
    Ok(flag(!exists))
}

/// All of them or none.
fn put_pairs(space: &mut Keyspace<'_>, words: Words<'_>) -> Result<()> {
    for place in (1..words.len()).step_by(2) {
        space.check(words.get(place), words.get(place + 1).len())?;
    }
    for place in (1..words.len()).step_by(2) {
        space.pass_key();
        put(space, words.get(place), words.value(place + 1), 0)?;
    }
    Ok(())
}

pub(super) fn incrby(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    add(space, words, words.integer(2)?)
}

pub(super) fn decrby(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let delta = words.integer(2)?.checked_neg().ok_or("ERR decrement would overflow")?;
    add(space, words, delta)
}

pub(super) fn add(space: &mut Keyspace<'_>, words: Words<'_>, delta: i64) -> Result {
    let (value, deadline) = string(space, words.get(1))?.unwrap_or((Bytes::from_static(b"0"), 0));
    let current = number::parse_integer(&value).ok_or(NOT_AN_INTEGER)?;
    let sum = current.checked_add(delta).ok_or(CommandError::Overflow)?;
    put(space, words.get(1), sum.to_string().into(), deadline)?;
    Ok(Reply::Integer(sum))
}

pub(super) fn incrbyfloat(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let (value, deadline) = string(space, words.get(1))?.unwrap_or((Bytes::from_static(b"0"), 0));
    let sum = Bytes::from(number::add(&value, words.get(2))?);
    put(space, words.get(1), sum.clone(), deadline)?;
    Ok(Reply::Bulk(sum))
}

/// `CAS key expected value`
pub(super) fn cas(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let is_set =
        Condition::Equal(2).holds(words, string(space, words.get(1))?.as_ref().map(|(value, _)| value));
    if is_set {
        put(space, words.get(1), words.value(3), 0)?;
    }
    Ok(flag(is_set))
}

/// `DELIFEQ key value`, as in Valkey.
pub(super) fn delifeq(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    remove_if(space, words, &Condition::Equal(2))
}

/// `DELEX key [IFEQ value | IFNE value]`, as in Redis.
pub(super) fn delex(space: &mut Keyspace<'_>, words: Words<'_>) -> Result {
    let condition = match words.len() {
        2 => Condition::Always,
        4 if words.is(2, "ifeq") => Condition::Equal(3),
        4 if words.is(2, "ifne") => Condition::Different(3),
        _ => return Err(SYNTAX),
    };
    remove_if(space, words, &condition)
}

fn remove_if(space: &mut Keyspace<'_>, words: Words<'_>, condition: &Condition) -> Result {
    if matches!(condition, Condition::Always) {
        return Ok(flag(space.remove(words.get(1)).is_some()));
    }
    let current = string(space, words.get(1))?.map(|(value, _)| value);
    let is_removed = current.is_some() && condition.holds(words, current.as_ref());
    if is_removed {
        space.remove(words.get(1));
    }
    Ok(flag(is_removed))
}
