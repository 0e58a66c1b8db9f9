//! Commands on whole strings and parts of them.

use bytes::Bytes;
use kv_protocol::command::CommandError;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::since::INCREX_SINCE;
use kv_values::value::Value;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::collections::at_least;
use super::counters::{add, decrby, incrby, incrbyfloat, increx};
use super::expiry::Deadline;
use super::spec::*;
use super::{
    OptionName, Options, Reply, Result, SYNTAX, Words, WriteBatch, count, delete, expire_at, flag,
    long_string, look_up_all, note_new, optional, put_as, string, wrong_arguments,
};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const CHANGES: u8 = RW | ACCESS | UPDATE;
    family("string", "string", [
        read("get key", get).key(1, RO | ACCESS).flags(FAST | LOOKUP).doc("Returns the value of a key."),
        write("set key value [NX|XX|IFEQ expected|IFNE other|IFDEQ digest|IFDNE other-digest] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]", set)
            .key(1, CHANGES).narrowed(Narrowing::Set).flags(DENYOOM)
            .doc("Sets the value of a key, with optional conditions and TTL.").differs("`IFEQ` as in Valkey 8.1, `IFNE`, `IFDEQ` and `IFDNE` as in Redis 8.4."),
        write("setnx key value", setnx).key(1, OW | INSERT).flags(DENYOOM | FAST)
            .doc("Sets the value of a key that does not exist."),
        write("setex key seconds value", |batch, words| set_until(batch, words, 1000, "setex"))
            .key(1, OW | UPDATE).flags(DENYOOM).doc("Sets the value of a key, and its TTL."),
        write("psetex key milliseconds value", |batch, words| set_until(batch, words, 1, "psetex"))
            .key(1, OW | UPDATE).flags(DENYOOM).doc("Sets the value of a key, and its TTL."),
        write("getset key value", getset).key(1, CHANGES).flags(DENYOOM | FAST)
            .doc("Sets the value of a key and returns the one before."),
        write("getdel key", getdel).key(1, RW | ACCESS | DELETE).flags(FAST).doc("Removes a key and returns its value."),
        write("getex key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]", getex)
            .key(1, CHANGES).flags(FAST).doc("Returns the value of a key and sets its expiry."),
        write("append key value", append).key(1, RW | INSERT).flags(DENYOOM | FAST).doc("Appends to the value of a key."),
        read("strlen key", strlen).key(1, RO).flags(FAST).doc("Returns the length of a key's value."),
        read("digest key", |batch, words| Ok(optional(string(batch, words.get(1))?.map(|(value, _)| digest(batch, &value).into()))))
            .key(1, RO | ACCESS).flags(FAST).doc("Returns a hash of a key's value, for IFDEQ and IFDNE.").differs("As in Redis 8.4."),
        read("getrange key start end", getrange).key(1, RO | ACCESS).doc("Returns a part of a key's value."),
        read("substr key start end", getrange).key(1, RO | ACCESS).doc("Returns a part of a key's value."),
        write("setrange key offset value", setrange).key(1, RW | UPDATE).flags(DENYOOM).doc("Replaces a part of a key's value."),
        read("mget key...", mget).keys(1, -1, 1, RO | ACCESS).flags(FAST | LOOKUP | MULTI_SHARD)
            .doc("Returns the values of several keys, all of one moment."),
        write("mset (key value)...", mset).keys(1, -1, 2, OW | UPDATE).flags(DENYOOM | MULTI_SHARD).doc("Sets several keys at once."),
        write("msetnx (key value)...", msetnx).keys(1, -1, 2, OW | INSERT).flags(DENYOOM)
            .doc("Sets several keys at once if none of them exists."),
        write("msetex numkeys (key value)... [NX|XX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]", msetex)
            .counted_pairs(1, OW | UPDATE).flags(DENYOOM)
            .doc("Sets several keys and their TTL at once, with an optional condition.").differs("As in Redis 8.4."),
        write("incr key", |batch, words| add(batch, words, 1)).key(1, CHANGES).flags(DENYOOM | FAST)
            .doc("Adds one to the integer in a key."),
        write("decr key", |batch, words| add(batch, words, -1)).key(1, CHANGES).flags(DENYOOM | FAST)
            .doc("Subtracts one from the integer in a key."),
        write("incrby key increment", incrby).key(1, CHANGES).flags(DENYOOM | FAST).doc("Adds to the integer in a key."),
        write("decrby key decrement", decrby).key(1, CHANGES).flags(DENYOOM | FAST).doc("Subtracts from the integer in a key."),
        write("incrbyfloat key increment", incrbyfloat).key(1, CHANGES).flags(DENYOOM | FAST).doc("Adds to the number in a key."),
        write("increx key [BYFLOAT float|BYINT integer] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] [ENX]", increx)
            .key(1, CHANGES).flags(DENYOOM | FAST).since(INCREX_SINCE)
            .doc("Adds to the number in a key within bounds, and sets its TTL.").differs("As in Redis 8.8."),
        write("cas key expected value", cas).key(1, CHANGES).flags(DENYOOM)
            .doc("Sets the value of a key if it has the expected one.").differs("Not in Redis."),
        write("delifeq key expected", delifeq).key(1, RW | ACCESS | DELETE)
            .doc("Removes a key if it has the expected value.").differs("As in Valkey 9."),
        write("delex key [IFEQ expected|IFNE other|IFDEQ digest|IFDNE other-digest]", delex)
            .key(1, RW | ACCESS | DELETE).narrowed(Narrowing::Delex)
            .doc("Removes a key, with an optional condition.").differs("As in Redis 8.4."),
    ])
}

/// What must hold for a key before it is set or removed.
enum Condition {
    Always,
    Absent,
    Present,
    /// The value must pass this comparison with the word at this index.
    Compared(Comparison, usize),
}

/// `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`. A key that does not exist differs from every word.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Comparison {
    is_equal: bool,
    of_digest: bool,
}

impl Comparison {
    const EQUAL: Comparison = Comparison { is_equal: true, of_digest: false };

    /// Reads an option in lower case.
    fn of(option: &str) -> Result<Comparison> {
        match option {
            "ifeq" | "ifne" => Ok(Comparison { is_equal: option == "ifeq", of_digest: false }),
            "ifdeq" | "ifdne" => Ok(Comparison { is_equal: option == "ifdeq", of_digest: true }),
            _ => Err(SYNTAX),
        }
    }

    fn holds(self, batch: &WriteBatch<'_>, word: &[u8], current: Option<&[u8]>) -> Result<bool> {
        let is_equal = match current {
            None => false,
            Some(value) if !self.of_digest => value == word,
            Some(_) if word.len() != 16 => return Err("ERR must be exactly 16 hexadecimal characters".into()),
            Some(value) => word.eq_ignore_ascii_case(digest(batch, value).as_bytes()),
        };
        Ok(is_equal == self.is_equal)
    }
}

fn digest(batch: &WriteBatch<'_>, value: &[u8]) -> String {
    batch.count_work(value.len());
    format!("{:016x}", xxh3_64(value))
}

impl Condition {
    #[inline(always)]
    fn holds(&self, batch: &WriteBatch<'_>, words: Words<'_>, current: Option<&[u8]>) -> Result<bool> {
        match self {
            Condition::Always => Ok(true),
            Condition::Absent => Ok(current.is_none()),
            Condition::Present => Ok(current.is_some()),
            Condition::Compared(comparison, index) => comparison.holds(batch, words.get(*index), current),
        }
    }
}

/// The words of `SET` after its value.
struct SetOptions {
    condition: Condition,
    deadline: Deadline,
    returns_old: bool,
}

impl SetOptions {
    fn read(words: Words<'_>) -> Result<SetOptions> {
        const NAMES: &[&str] =
            &["ex", "px", "nx", "xx", "get", "keepttl", "exat", "pxat", "ifeq", "ifne", "ifdeq", "ifdne"];
        let mut condition = Condition::Always;
        let mut deadline = Deadline::Unsaid;
        let mut returns_old = false;
        let mut options = Options::new(words, 3);
        while let Some(option) = options.next_of(NAMES)? {
            match (option, &condition) {
                ("nx", Condition::Always | Condition::Absent) => condition = Condition::Absent,
                ("xx", Condition::Always | Condition::Present) => condition = Condition::Present,
                ("ifeq" | "ifne" | "ifdeq" | "ifdne", before) => {
                    let comparison = Comparison::of(option)?;
                    match before {
                        Condition::Always => {}
                        // As in Redis, the same option may come twice.
                        Condition::Compared(same, _) if *same == comparison => {}
                        _ => return Err(SYNTAX),
                    }
                    condition = Condition::Compared(comparison, options.value()?);
                }
                ("get", _) => returns_old = true,
                ("keepttl", _) if matches!(deadline, Deadline::Unsaid | Deadline::Kept) => {
                    deadline = Deadline::Kept;
                }
                _ => deadline = deadline.take(option, &mut options)?.ok_or(SYNTAX)?,
            }
        }
        Ok(SetOptions { condition, deadline, returns_old })
    }
}

fn get(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let reply = |found: Option<(Bytes, u64)>| optional(found.map(|(value, _)| value));
    // `string` would merge these two branches, and copy the value to do so.
    match batch.plain_string(words.get(1)) {
        Some(found) => Ok(reply(found)),
        None => super::any_string(batch, words.get(1)).map(reply),
    }
}

fn set(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let SetOptions { condition, deadline, returns_old } = SetOptions::read(words)?;
    let named = deadline.resolve(words, batch.now(), 0, "set")?;
    let current = if returns_old || matches!(condition, Condition::Compared(..)) {
        string(batch, key)?
    } else if !matches!(condition, Condition::Always) || deadline == Deadline::Kept {
        // The value may have any type, and nothing looks at it.
        batch.get(key).map(|item| (Bytes::new(), item.deadline))
    } else {
        None
    };
    let until = match &current {
        Some((_, kept)) if deadline == Deadline::Kept => *kept,
        _ => named,
    };
    let before = current.map(|(value, _)| value);
    let is_set = condition.holds(batch, words, before.as_deref())?;
    if is_set {
        let has_time = matches!(deadline, Deadline::At { .. });
        if has_time && until <= batch.time() {
            delete(batch, key);
        } else {
            put_as(batch, "set", key, words.get(2), until)?;
            if has_time {
                batch.notify(b'g', "expire", key);
            }
        }
    }
    Ok(match (returns_old, is_set) {
        (true, _) => optional(before),
        (false, true) => Reply::OK,
        (false, false) => Reply::Null,
    })
}

fn setnx(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let is_set = batch.get(words.get(1)).is_none();
    if is_set {
        put_as(batch, "set", words.get(1), words.get(2), 0)?;
    }
    Ok(flag(is_set))
}

fn set_until(batch: &mut WriteBatch<'_>, words: Words<'_>, unit: i64, command: &str) -> Result {
    let deadline = Deadline::At { index: 2, unit, is_absolute: false };
    let deadline = deadline.resolve(words, batch.now(), 0, command)?;
    put_as(batch, "set", words.get(1), words.get(3), deadline)?;
    batch.notify(b'g', "expire", words.get(1));
    Ok(Reply::OK)
}

fn getset(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let before = string(batch, words.get(1))?;
    put_as(batch, "set", words.get(1), words.get(2), 0)?;
    Ok(optional(before.map(|(value, _)| value)))
}

fn getdel(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let before = string(batch, words.get(1))?;
    delete(batch, words.get(1));
    Ok(optional(before.map(|(value, _)| value)))
}

/// Reads the options of `GETEX`.
pub(crate) fn getex_deadline(words: Words<'_>) -> Result<Deadline> {
    let mut deadline = Deadline::Unsaid;
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next_of(&["ex", "px", "exat", "pxat", "persist"])? {
        deadline = match option {
            "persist" if matches!(deadline, Deadline::Unsaid | Deadline::Never) => Deadline::Never,
            _ => deadline.take(option, &mut options)?.ok_or(SYNTAX)?,
        };
    }
    Ok(deadline)
}

fn getex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let deadline = getex_deadline(words)?;
    let Some((value, current)) = string(batch, words.get(1))? else { return Ok(Reply::Null) };
    let until = deadline.resolve(words, batch.now(), current, "getex")?;
    let is_renewed = matches!(deadline, Deadline::At { .. });
    if is_renewed || (deadline != Deadline::Unsaid && until != current) {
        let mut stored = Value::String(value.clone());
        if stored.is_worth_pieces() {
            // The stored string may already count as pieces, so it is looked up in its stored form.
            stored = long_string(batch, words.get(1))?.0;
        }
        expire_at(batch, words.get(1), &stored, until);
    }
    Ok(Reply::Bulk(value))
}

fn append(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let bytes = words.get(2);
    let (value, offset) = long_string(batch, key)?;
    let length = offset + bytes.len();
    batch.count_work(value.patch_cost(offset, length));
    drop(value);
    batch.check(key, length)?;
    note_new(batch, key);
    batch.apply(Effect::Patch { database: batch.database(), key, offset, bytes });
    batch.notify(b'$', "append", key);
    Ok(count(length))
}

fn strlen(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    Ok(count(long_string(batch, words.get(1))?.1))
}

fn getrange(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let start = words.integer(2)?;
    let end = words.integer(3)?;
    let (value, length) = long_string(batch, words.get(1))?;
    let range = range(length, start, end);
    batch.take_turn(range.len());
    Ok(Reply::Bulk(value.part(range)))
}

/// Converts offsets as Redis does. Both ends are inclusive, negative offsets count from the end,
/// and offsets outside the string are clamped.
pub fn range(length: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let length = length as i64;
    let absolute = |offset: i64| if offset < 0 { (length.saturating_add(offset)).max(0) } else { offset };
    let first = absolute(start);
    let last = absolute(end).min(length - 1);
    if first > last || (start < 0 && end < 0 && start > end) {
        return 0..0;
    }
    first as usize..last as usize + 1
}

fn setrange(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let offset = usize::try_from(words.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let (value, length) = long_string(batch, words.get(1))?;
    let part = words.get(3);
    if part.is_empty() {
        return Ok(count(length));
    }
    let end = offset.saturating_add(part.len());
    if end > batch.bounds().value_bytes {
        // Beyond the limit of Redis itself, raising Moon's setting would not help.
        let setting = if end > 512 << 20 { "proto-max-bulk-len" } else { "max_value_bytes" };
        return Err(format!("ERR string exceeds maximum allowed size ({setting})").into());
    }
    let length = patch(batch, words.get(1), (value, length), offset, part)?;
    batch.notify(b'$', "setrange", words.get(1));
    Ok(count(length))
}

/// Overwrites a part of a string, if it stays within the limits. Returns its length.
///
/// The caller passes the [present value](long_string) by value, because a remaining clone would
/// force a copy of the string.
pub(crate) fn patch(
    batch: &mut WriteBatch<'_>,
    key: &[u8],
    (value, before): (Value, usize),
    offset: usize,
    bytes: &[u8],
) -> Result<usize> {
    let length = before.max(offset + bytes.len());
    if length > batch.bounds().value_bytes {
        return Err(CommandError::ValueTooLarge.into());
    }
    batch.count_patch(key, &value, before, length);
    drop(value);
    batch.check(key, length)?;
    note_new(batch, key);
    batch.apply(Effect::Patch { database: batch.database(), key, offset, bytes });
    Ok(length)
}

/// The bytes of a bit field.
pub(super) type Window = SmallVec<u8, 16>;

/// Returns a copy of a part of a string. Bytes after its end are 0.
pub(super) fn window(string: &Value, part: std::ops::Range<usize>) -> Window {
    let mut window = Window::new();
    string.slices(part.clone()).for_each(|slice| window.extend_from_slice_copy(slice));
    window.resize(part.len(), 0);
    window
}

fn mget(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let value = |key: &[u8]| Ok(optional(string(batch, key).ok().flatten().map(|(value, _)| value)));
    look_up_all(batch, words.tail(1), value, Reply::bytes).map(Reply::Array)
}

fn mset(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    if words.len().is_multiple_of(2) {
        return Err(wrong_arguments("mset"));
    }
    put_pairs(batch, words)?;
    Ok(Reply::OK)
}

fn msetnx(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    if words.len().is_multiple_of(2) {
        return Err(wrong_arguments("msetnx"));
    }
    let exists = (1..words.len()).step_by(2).any(|index| batch.get(words.get(index)).is_some());
    if !exists {
        put_pairs(batch, words)?;
    }
    Ok(flag(!exists))
}

fn msetex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let count = at_least(words.get(1), 1, "ERR invalid numkeys value")?;
    let mut options = Options::new(words, 2);
    let pairs = options.values(count.saturating_mul(2)).ok_or("ERR wrong number of key-value pairs")?;
    let (pairs, _) = pairs.as_chunks();
    let mut needs_keys = None;
    let mut deadline = Deadline::Unsaid;
    while let Some(option) = options.next_of(&["ex", "px", "nx", "xx", "keepttl", "exat", "pxat"])? {
        match option {
            "nx" | "xx" if needs_keys != Some(option == "nx") => needs_keys = Some(option == "xx"),
            "keepttl" if matches!(deadline, Deadline::Unsaid | Deadline::Kept) => deadline = Deadline::Kept,
            // Of a repeated option, a master replaces only the last one by `PXAT`.
            "pxat" if batch.has_source() => {
                deadline = Deadline::Unsaid.take(option, &mut options)?.ok_or(SYNTAX)?
            }
            _ => deadline = deadline.take(option, &mut options)?.ok_or(SYNTAX)?,
        }
    }
    let named = deadline.resolve(words, batch.now(), 0, "msetex")?;
    for [key, value] in pairs {
        batch.pass_key();
        batch.check(key, value.len())?;
        if needs_keys.is_some_and(|exists| exists != batch.get(key).is_some()) {
            return Ok(flag(false));
        }
    }
    for [key, value] in pairs {
        batch.pass_key();
        let kept = || batch.get(key).map_or(0, |item| item.deadline);
        let until = if deadline == Deadline::Kept { kept() } else { named };
        put_as(batch, "set", key, value, until)?;
        if named != 0 {
            batch.notify(b'g', "expire", key);
        }
    }
    Ok(flag(true))
}

/// Sets all keys of the pairs, or none of them.
fn put_pairs(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result<()> {
    for index in (1..words.len()).step_by(2) {
        batch.check(words.get(index), words.get(index + 1).len())?;
    }
    for index in (1..words.len()).step_by(2) {
        batch.pass_key();
        put_as(batch, "set", words.get(index), words.get(index + 1), 0)?;
    }
    Ok(())
}

fn cas(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let is_set = string(batch, words.get(1))?.is_some_and(|(value, _)| value == words.get(2));
    if is_set {
        put_as(batch, "set", words.get(1), words.get(3), 0)?;
    }
    Ok(flag(is_set))
}

fn delifeq(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    remove_if(batch, words, &Condition::Compared(Comparison::EQUAL, 2))
}

pub(crate) fn delex(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let condition = match words.len() {
        2 => Condition::Always,
        4 => Condition::Compared(Comparison::of(OptionName::of(words.get(2)).as_str())?, 3),
        _ => return Err(SYNTAX),
    };
    remove_if(batch, words, &condition)
}

fn remove_if(batch: &mut WriteBatch<'_>, words: Words<'_>, condition: &Condition) -> Result {
    if matches!(condition, Condition::Always) {
        return Ok(flag(delete(batch, words.get(1))));
    }
    let current = string(batch, words.get(1))?.map(|(value, _)| value);
    let is_removed = current.is_some() && condition.holds(batch, words, current.as_deref())?;
    if is_removed {
        delete(batch, words.get(1));
    }
    Ok(flag(is_removed))
}
