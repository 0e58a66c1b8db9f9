//! Commands on keys of any type, and on whole databases.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::position::POSITION_BITS;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::read::MAX_SCAN_KEYS;
use kv_protocol::command::{cursor, glob, random};
use kv_values::value::{Kind, Value};

use super::shards::prepare_flush;
use super::spec::*;
use super::{
    Local, NOT_AN_INTEGER, Options, Reply, Result, SYNTAX, Words, WriteBatch, count, delete, flag, number,
    ok, remove,
};
use crate::keyspace::is_hidden;
use crate::keyspace::item::Item;
use crate::keyspace::page::MAX_PACKED_BYTES;
use crate::keyspace::write_batch::KEY_WORK;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let generic = family("generic", "keyspace", [
        write("del key...", del).keys(1, -1, 1, RM | DELETE).flags(MULTI_SHARD).doc("Removes keys and counts those that were there."),
        write("unlink key...", del).keys(1, -1, 1, RM | DELETE).flags(FAST | MULTI_SHARD).doc("Removes keys and counts those that were there."),
        read("exists key...", exists).keys(1, -1, 1, RO).flags(FAST | NO_TOUCH | MULTI_SHARD).doc("Counts the keys that exist."),
        read("touch key...", exists).keys(1, -1, 1, RO).flags(FAST | MULTI_SHARD).doc("Counts the keys that exist."),
        read("type key", type_of).key(1, RO).flags(FAST | NO_TOUCH).doc("Returns the type of a key's value."),
        write("rename key newkey", rename).key(1, RW | ACCESS | DELETE).key(2, OW | UPDATE).doc("Renames a key."),
        write("renamenx key newkey", renamenx).key(1, RW | ACCESS | DELETE).key(2, OW | INSERT).flags(FAST)
            .doc("Renames a key if the new name is free."),
        write("copy source destination [DB destination-db] [REPLACE]", copy)
            .key(1, RO | ACCESS).key(2, OW | UPDATE).flags(DENYOOM | OTHER_DATABASE).doc("Copies a key."),
        write("move key db", move_to).key(1, RW | ACCESS | UPDATE).flags(FAST | OTHER_DATABASE)
            .doc("Moves a key to another database."),
        read("randomkey", randomkey).flags(ALL_SHARDS).doc("Returns any key.").differs("Prefers some keys to others."),
        read("keys pattern", |batch, words| keys(batch, words, matches)).flags(ALL_SHARDS).categories("dangerous").doc("Returns the keys that match a pattern.")
            .differs("The reply has at most 64 MiB. A pattern that takes too long is refused."),
        read("scan cursor [MATCH pattern] [COUNT count] [TYPE type]", |batch, words| scan(batch, words, matches)).flags(ALL_SHARDS).doc("Iterates over the keys page by page.")
            .differs("A cursor works at every node, and after a restart. Other numbers than cursors are refused."),

        container("object").doc("Describes how a value is stored."),
        read("object|encoding key", encoding).key(2, RO).flags(NO_TOUCH).doc("Returns the encoding of a value, by its name in Redis.")
            .differs("The limits of the packed encodings are fixed."),
        read("object|freq key", |batch, words| object(batch, words, usage(batch, words).map(|it| it.1).ok_or(NO_FREQUENCY.into())))
            .key(2, RO).flags(NO_TOUCH).doc("Returns the logarithmic count of a key's uses.").differs("Needs an LRU or LFU policy."),
        read("object|idletime key", |batch, words| object(batch, words, Ok(usage(batch, words).map_or(0, |it| it.0 / 1000))))
            .key(2, RO).flags(NO_TOUCH).doc("Returns the seconds since a key was used.").differs("0 without an LRU or LFU policy."),
        read("object|refcount key", |batch, words| object(batch, words, Ok(1))).key(2, RO).doc("Returns 1."),
        plain("object|help", |_| lines(OBJECT_HELP)).flags(ALWAYS).doc("Lists the subcommands."),
    ]);
    let databases = family("server", "keyspace", [
        read("dbsize", dbsize).flags(FAST | ALL_SHARDS).doc("Counts the keys."),
        write("swapdb index1 index2", swapdb).flags(FAST).categories("dangerous").doc("Exchanges two databases.")
            .differs("Takes time and memory for each key. It is refused beyond a million keys, or if `max_memory` leaves no room for the copies."),
        write("flushdb [ASYNC|SYNC]", flushdb).flags(ALL_SHARDS).categories("dangerous").doc("Removes all keys of the database."),
        write("flushall [ASYNC|SYNC]", flushall).flags(ALL_SHARDS).categories("dangerous").doc("Removes all keys of all databases."),
    ]);
    let memory = family("server", "", [
        container("memory").doc("Reports the use of memory."),
        read("memory|usage key [SAMPLES count]", memory_usage).key(2, RO).doc("Returns about how many bytes a key takes."),
        plain("memory|doctor", |_| Ok(Reply::Verbatim { format: *b"txt", text: DIAGNOSIS.into() })).doc("Refers to INFO memory."),
        local("memory|stats", Local::MemoryStats).doc("Returns the memory of this node, and the parts of its budget.")
            .differs("It has no figures of the allocator or of single databases."),
        plain("memory|purge", ok).doc("Accepted: it has nothing to do."),
        plain("memory|help", |_| lines(MEMORY_HELP)).flags(ALWAYS).doc("Lists the subcommands."),
    ]);
    [generic, databases, memory].concat()
}

const SAME_OBJECT: &str = "ERR source and destination objects are the same";
pub const NO_SUCH_DATABASE: &str = "ERR DB index is out of range";
const NO_ROOM_TO_SWAP: &str =
    "OOM SWAPDB copies the keys of both databases: remove keys, or raise max_memory";
const NO_SUCH_KEY: &str = "ERR no such key";

/// Longest string that Redis keeps in the same piece of memory as its header.
const EMBEDDED_BYTES: usize = 44;

const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const DIAGNOSIS: &str = "INFO memory has the figures of this node.";

/// These two replies are fixed: old entries count their bytes, and sessions keep them.
const OBJECT_HELP: &[&str] = &[
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the kind of internal representation used in order to store the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the access frequency index of the <key>. The returned integer is",
    "    proportional to the logarithm of the recent access frequency of the key.",
    "IDLETIME <key>",
    "    Return the idle time of the <key>, that is the approximated number of",
    "    seconds elapsed since the last access to the key.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
    "HELP",
    "    Print this help.",
];
const MEMORY_HELP: &[&str] = &[
    "MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DOCTOR",
    "PURGE",
    "STATS",
    "USAGE key [SAMPLES count]",
    "HELP",
];

/// The work of one step of matching a pattern, in copied bytes.
pub(crate) const STEP_WORK: usize = 8;

fn del(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut removed = 0;
    for key in words.tail(1) {
        batch.pass_key();
        removed += usize::from(delete(batch, key));
    }
    Ok(count(removed))
}

fn exists(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let exists = |key: &&&[u8]| {
        batch.pass_key();
        batch.get(key).is_some()
    };
    Ok(count(words.tail(1).iter().filter(exists).count()))
}

fn type_of(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let name = batch.get(words.get(1)).map_or("none", |item| item.value.type_name());
    Ok(Reply::Status(name.into()))
}

pub(crate) fn keys(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    matches: impl Fn(&WriteBatch<'_>, &[u8], &[u8]) -> bool,
) -> Result {
    let pattern = words.get(1);
    let prefix = Bytes::from(glob::literal_prefix(pattern));
    let found = batch.keys(&prefix, |key| matches(batch, pattern, key) && !is_hidden(batch.database(), key));
    let found = found.ok_or("ERR KEYS would look at too many keys, use SCAN")?;
    Ok(Reply::Array(found.into_iter().map(Reply::Bulk).collect()))
}

/// Matching may take as long as the product of both lengths. So the steps beyond a few for each
/// byte of the key count as work.
pub(super) fn matches(batch: &WriteBatch<'_>, pattern: &[u8], key: &[u8]) -> bool {
    let mut free_steps = 4 * key.len() + 64;
    if pattern == b"*" {
        batch.take_turn(KEY_WORK);
        return true;
    }
    glob::matches_within(pattern, key, |steps| {
        let free = steps.min(free_steps);
        free_steps -= free;
        batch.take_turn(free * STEP_WORK);
        batch.count_work((steps - free) * STEP_WORK);
        batch.affords(0)
    })
}

pub(crate) fn scan(
    batch: &WriteBatch<'_>,
    words: Words<'_>,
    matches: impl Fn(&WriteBatch<'_>, &[u8], &[u8]) -> bool,
) -> Result {
    let position = std::str::from_utf8(words.get(1)).ok().and_then(|text| text.parse().ok());
    let position = position.and_then(cursor::position).ok_or("ERR invalid cursor")?;
    let mut limit = 10;
    let mut pattern = None;
    let mut kind = None;
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next_of(&["match", "count", "type"])? {
        let index = options.value()?;
        match option {
            "match" => pattern = Some(words.get(index)),
            "count" => match words.integer(index)? {
                ..=0 => return Err(SYNTAX),
                count => limit = u32::try_from(count).unwrap_or(u32::MAX).min(MAX_SCAN_KEYS),
            },
            "type" => kind = Some(index),
            _ => return Err(SYNTAX),
        }
    }
    let page = batch.scan(position, limit);
    let chosen = page.keys.into_iter();
    let is_wanted = |key: &[u8]| {
        kind.is_none_or(|kind| batch.get(key).is_some_and(|item| words.is(kind, item.value.type_name())))
    };
    let chosen =
        chosen.filter(|key| is_wanted(key) && pattern.is_none_or(|pattern| matches(batch, pattern, key)));
    let next = page.next.map_or(0, cursor::from_position);
    Ok(Reply::Array(vec![
        Reply::Bulk(next.to_string().into()),
        Reply::Array(chosen.map(Reply::Bulk).collect()),
    ]))
}

/// If a draw fails, it returns a key of the page at a random position.
fn randomkey(batch: &WriteBatch<'_>, _: Words<'_>) -> Result {
    if let Some(key) = batch.draw_key() {
        return Ok(Reply::Bulk(key));
    }
    let index = random::any() >> (64 - POSITION_BITS);
    // In a small database the first key would seldom be chosen among the few after the position.
    let enough = 16;
    let mut position = index;
    let mut has_wrapped = false;
    let mut keys = Vec::new();
    while keys.len() < enough {
        let page = batch.scan(position, 100);
        keys.extend(page.keys);
        match page.next {
            Some(next) => position = next,
            None if has_wrapped || index == 0 => break,
            None => {
                position = 0;
                has_wrapped = true;
            }
        }
    }
    if has_wrapped {
        // The second pass may have met the keys of the first.
        keys.sort_unstable();
        keys.dedup();
    }
    Ok((index as usize)
        .checked_rem(keys.len())
        .map_or(Reply::Null, |chosen| Reply::Bulk(keys.swap_remove(chosen))))
}

pub(crate) fn rename(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let item = batch.get(words.get(1)).ok_or(NO_SUCH_KEY)?;
    if words.get(1) != words.get(2) {
        super::spare_hashing(batch, words.get(1), &item.value);
        copy_to(batch, words.get(1), batch.database(), words.get(2))?;
        remove(batch, words.get(1));
        batch.notify(b'g', "rename_from", words.get(1));
        batch.notify(b'g', "rename_to", words.get(2));
    }
    Ok(Reply::OK)
}

pub(crate) fn renamenx(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    batch.get(words.get(1)).ok_or(NO_SUCH_KEY)?;
    if batch.get(words.get(2)).is_some() {
        return Ok(flag(false));
    }
    rename(batch, words).map(|_| flag(true))
}

/// Sets a key to what `from` holds. The value may be longer than new values may be now.
pub(crate) fn copy_to(batch: &mut WriteBatch<'_>, from: &[u8], database: u8, key: &[u8]) -> Result<()> {
    batch.check(key, 0)?;
    // The copy counts as work, as it does in the entries of 0.2.0.
    batch.count_work(batch.get(from).map_or(0, |item| item.value.string_len().unwrap_or(0)));
    batch.within(database, |batch| batch.notify(b'n', "new", key));
    batch.apply(Effect::Copy { database, key, from_database: batch.database(), from });
    Ok(())
}

fn copy(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let Some(database) = copy_database(batch, words)? else { return Ok(flag(false)) };
    copy_to(batch, words.get(1), database, words.get(2))?;
    batch.within(database, |batch| batch.notify(b'g', "copy_to", words.get(2)));
    Ok(flag(true))
}

/// Returns the database that `COPY` writes to; `None` if the command copies nothing.
pub(crate) fn copy_database(batch: &WriteBatch<'_>, words: Words<'_>) -> Result<Option<u8>> {
    let source = words.get(1);
    let destination = words.get(2);
    let mut database = batch.database();
    let mut replaces = false;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next_of(&["replace", "db"])? {
        match option {
            "replace" => replaces = true,
            "db" => database = database_of(batch, words, options.value()?)?,
            _ => return Err(SYNTAX),
        }
    }
    if database == batch.database() && source == destination {
        return Err(SAME_OBJECT.into());
    }
    let copies = batch.get(source).is_some() && (replaces || batch.get_from(database, destination).is_none());
    Ok(copies.then_some(database))
}

pub(crate) fn move_to(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let database = database_of(batch, words, 2)?;
    if database == batch.database() {
        return Err(SAME_OBJECT.into());
    }
    let moved = batch.get(key).filter(|_| batch.get_from(database, key).is_none());
    if let Some(item) = &moved {
        super::spare_hashing(batch, key, &item.value);
        copy_to(batch, key, database, key)?;
        remove(batch, key);
        batch.notify(b'g', "move_from", key);
        batch.within(database, |batch| batch.notify(b'g', "move_to", key));
    }
    Ok(flag(moved.is_some()))
}

fn swapdb(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    if batch.ownership().is_some() {
        return Err("ERR SWAPDB is not allowed in cluster mode".into());
    }
    words.integer(1).map_err(|_| "ERR invalid first DB index")?;
    words.integer(2).map_err(|_| "ERR invalid second DB index")?;
    let one = database_of(batch, words, 1)?;
    let other = database_of(batch, words, 2)?;
    let keys: u64 = [one, other].map(|database| batch.within(database, |batch| batch.len())).iter().sum();
    if one != other && batch.affords(keys as usize * 2 * KEY_WORK) {
        let bytes: u64 = [one, other].iter().map(|it| batch.stored_counts()[usize::from(*it)].bytes).sum();
        // Longer values are shared, and not copied.
        if !batch.has_room_for_changes(keys, bytes.min(keys * MAX_PACKED_BYTES as u64)) {
            return Err(NO_ROOM_TO_SWAP.into());
        }
        if batch.would_hide(one, other) || batch.would_hide(other, one) {
            return Err("ERR a key has a name that the last database keeps for the server".into());
        }
        batch.count_work(keys as usize * KEY_WORK);
        batch.apply(Effect::Swap { one, other });
    }
    Ok(Reply::OK)
}

fn database_of(batch: &WriteBatch<'_>, words: Words<'_>, index: usize) -> Result<u8> {
    let number = number::parse_integer(words.get(index)).ok_or(NOT_AN_INTEGER)?;
    let database = u8::try_from(number).ok().filter(|database| *database < batch.bounds().databases);
    database.ok_or_else(|| NO_SUCH_DATABASE.into())
}

fn encoding(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let Some(item) = batch.get(words.get(2)) else { return Ok(Reply::Null) };
    Ok(Reply::text(match item.value {
        Value::String(value) if number::parse_integer(&value).is_some() => "int",
        Value::String(value) => {
            if value.len() <= EMBEDDED_BYTES {
                "embstr"
            } else {
                "raw"
            }
        }
        Value::Collection(own) if own.has_only_integers() => "intset",
        Value::Collection(own) if own.packed().is_some() => {
            if own.next_expiry() == 0 {
                "listpack"
            } else {
                "listpackex"
            }
        }
        Value::Collection(own) => match own.kind() {
            Kind::Hash | Kind::Set => "hashtable",
            Kind::List => "quicklist",
            Kind::SortedSet => "skiplist",
            Kind::Stream => "stream",
            Kind::Pieces => "raw",
        },
    }))
}

/// See [`WriteBatch::usage_of`].
fn usage(batch: &WriteBatch<'_>, words: Words<'_>) -> Option<(i64, i64)> {
    batch.usage_of(words.get(2)).map(|(idle, count)| (idle as i64, count.into()))
}

/// Answers a question of `OBJECT`, if the key exists.
fn object(batch: &WriteBatch<'_>, words: Words<'_>, answer: Result<i64>) -> Result {
    batch.get(words.get(2)).map_or(Ok(Reply::Null), |_| answer.map(Reply::Integer))
}

/// Checks the words of `MEMORY USAGE`, and returns its key.
pub(crate) fn measured_key(words: Words<'_>) -> Result<&[u8]> {
    if words.len() > 3 && !(words.len() == 5 && words.is(3, "samples") && words.integer(4)? >= 0) {
        return Err(SYNTAX);
    }
    Ok(words.get(2))
}

fn memory_usage(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = measured_key(words)?;
    let bytes = |item: Item| item.memory_bytes(batch.database(), key) as usize;
    Ok(batch.get(key).map(bytes).map_or(Reply::Null, count))
}

fn lines(lines: &[&'static str]) -> Result {
    Ok(Reply::Array(lines.iter().map(|line| Reply::Status((*line).into())).collect()))
}

fn dbsize(batch: &WriteBatch<'_>, _: Words<'_>) -> Result {
    Ok(Reply::Integer(i64::try_from(batch.len()).unwrap_or(i64::MAX)))
}

fn flushdb(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    check_flush(words)?;
    prepare_flush(batch, batch.database()..batch.database() + 1);
    batch.apply(Effect::Flush { database: batch.database() });
    Ok(Reply::OK)
}

fn flushall(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    check_flush(words)?;
    prepare_flush(batch, 0..DATABASES);
    (0..DATABASES).for_each(|database| batch.apply(Effect::Flush { database }));
    Ok(Reply::OK)
}

/// ASYNC and SYNC mean the same here.
fn check_flush(words: Words<'_>) -> Result<()> {
    match words.len() {
        1 => Ok(()),
        2 if words.is(1, "async") || words.is(1, "sync") => Ok(()),
        _ => Err(SYNTAX),
    }
}
