//! Commands on keys of any type, and on whole databases.

use std::hash::{BuildHasher as _, RandomState};

use bytes::Bytes;

use super::{
    Draft, NOT_AN_INTEGER, Options, Reply, Result, SYNTAX, Words, count, flag, number, remove, string,
    wrong_arguments,
};
use crate::command::effect::Effect;
use crate::command::position::{POSITION_BITS, hash};
use crate::command::program::DATABASES;
use crate::command::read::MAX_SCAN_KEYS;
use crate::command::{cursor, glob};
use crate::keyspace::contents::Item;
use crate::keyspace::is_hidden;

const SAME_OBJECT: &str = "ERR source and destination objects are the same";
const NO_SUCH_DATABASE: &str = "ERR DB index is out of range";
const NO_SUCH_KEY: &str = "ERR no such key";

/// Longest string that Redis keeps in the same piece of memory as its header.
const EMBEDDED_BYTES: usize = 44;

/// A step of matching a pattern counts as work like so many bytes that are copied.
const STEP_WORK: usize = 8;

pub(super) fn del(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let was_there = |key: &&Bytes| {
        draft.pass_key();
        remove(draft, key)
    };
    Ok(count(words.tail(1).iter().filter(was_there).count()))
}

pub(super) fn exists(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let exists = |key: &&Bytes| {
        draft.pass_key();
        draft.get(key).is_some()
    };
    Ok(count(words.tail(1).iter().filter(exists).count()))
}

pub(super) fn type_of(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let name = if draft.get(words.get(1)).is_some() { "string" } else { "none" };
    Ok(Reply::Status(name.into()))
}

pub(super) fn keys(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let pattern = words.get(1);
    let prefix = Bytes::from(glob::literal_prefix(pattern));
    let found = draft.keys(&prefix, |key| matches(draft, pattern, key) && !is_hidden(draft.database(), key));
    let found = found.ok_or("ERR KEYS would look at too many keys, use SCAN")?;
    Ok(Reply::Array(found.into_iter().map(Reply::Bulk).collect()))
}

/// Matching may take as long as the product of both lengths, so it counts as work.
pub(super) fn matches(draft: &Draft<'_>, pattern: &[u8], key: &[u8]) -> bool {
    glob::matches_within(pattern, key, |steps| {
        draft.count_work(if draft.is_old() { 0 } else { steps * STEP_WORK });
        draft.affords(0)
    })
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub(super) fn scan(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let position = std::str::from_utf8(words.get(1)).ok().and_then(|text| text.parse().ok());
    let position = position.and_then(cursor::position).ok_or("ERR invalid cursor")?;
    let (mut limit, mut pattern, mut is_wanted) = (10, None, true);
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next() {
        let place = options.value()?;
        match option.as_str() {
            "match" => pattern = Some(words.get(place)),
            "count" => match words.integer(place)? {
                ..=0 => return Err(SYNTAX),
                count => limit = u32::try_from(count).unwrap_or(u32::MAX).min(MAX_SCAN_KEYS),
            },
            "type" => is_wanted = words.is(place, "string"),
            _ => return Err(SYNTAX),
        }
    }
    let page = draft.scan(position, limit);
    let chosen = page.keys.into_iter();
    let chosen = chosen.filter(|key| is_wanted && pattern.is_none_or(|pattern| matches(draft, pattern, key)));
    let next = page.next.map_or(0, cursor::from_position);
    Ok(Reply::Array(vec![
        Reply::Bulk(next.to_string().into()),
        Reply::Array(chosen.map(Reply::Bulk).collect()),
    ]))
}

/// `RANDOMKEY`: a key of the page at a random position. In an old entry the time chooses it.
pub(super) fn randomkey(draft: &mut Draft<'_>, _: Words<'_>) -> Result {
    let random =
        if draft.is_old() { hash(&draft.now().to_be_bytes()) } else { RandomState::new().hash_one(()) };
    let place = random >> (64 - POSITION_BITS);
    // In a small database the first key would seldom be chosen among the few after the position.
    let enough = if draft.is_old() { 1 } else { 16 };
    let (mut position, mut has_wrapped, mut keys) = (place, false, Vec::new());
    while keys.len() < enough {
        let page = draft.scan(position, 100);
        keys.extend(page.keys);
        match page.next {
            Some(next) => position = next,
            None if has_wrapped || place == 0 => break,
            None => (position, has_wrapped) = (0, true),
        }
    }
    Ok((place as usize)
        .checked_rem(keys.len())
        .map_or(Reply::Null, |chosen| Reply::Bulk(keys.swap_remove(chosen))))
}

pub(super) fn rename(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    draft.get(words.get(1)).ok_or(NO_SUCH_KEY)?;
    if words.get(1) != words.get(2) {
        copy_to(draft, words.get(1), draft.database(), words.get(2))?;
        remove(draft, words.get(1));
    }
    Ok(Reply::OK)
}

pub(super) fn renamenx(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    draft.get(words.get(1)).ok_or(NO_SUCH_KEY)?;
    if draft.get(words.get(2)).is_some() {
        return Ok(flag(false));
    }
    rename(draft, words).map(|_| flag(true))
}

/// Sets a key to what `from` holds. The value may be longer than new values may be now.
fn copy_to(draft: &mut Draft<'_>, from: &Bytes, database: u8, key: &Bytes) -> Result<()> {
    draft.check(key, 0)?;
    if !draft.is_old() {
        // Members of 0.2.0 get a COPY, which counts this.
        draft.count_work(draft.get(from).map_or(0, |item| item.value.len()));
    }
    draft.apply(Effect::Copy {
        database,
        key: key.clone(),
        from_database: draft.database(),
        from: from.clone(),
    });
    Ok(())
}

/// `COPY source destination [DB database] [REPLACE]`
pub(super) fn copy(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let (source, destination) = (words.get(1), words.get(2));
    let (mut database, mut replaces) = (draft.database(), false);
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        match option.as_str() {
            "replace" => replaces = true,
            "db" => database = database_of(words, options.value()?)?,
            _ => return Err(SYNTAX),
        }
    }
    if database == draft.database() && source == destination {
        return Err(SAME_OBJECT.into());
    }
    let Some(item) = draft.get(source) else { return Ok(flag(false)) };
    if !replaces && draft.get_from(database, destination).is_some() {
        return Ok(flag(false));
    }
    draft.count_work(if draft.is_old() { item.value.len() } else { 0 });
    copy_to(draft, source, database, destination)?;
    Ok(flag(true))
}

pub(super) fn move_to(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let (key, database) = (words.get(1), database_of(words, 2)?);
    if database == draft.database() {
        return Err(SAME_OBJECT.into());
    }
    let moves = draft.get(key).is_some() && draft.get_from(database, key).is_none();
    if moves {
        copy_to(draft, key, database, key)?;
        remove(draft, key);
    }
    Ok(flag(moves))
}

fn database_of(words: Words<'_>, place: usize) -> Result<u8> {
    let number = number::parse_integer(words.get(place)).ok_or(NOT_AN_INTEGER)?;
    let database = u8::try_from(number).ok().filter(|database| *database < DATABASES);
    database.ok_or_else(|| NO_SUCH_DATABASE.into())
}

/// `OBJECT ENCODING | FREQ | IDLETIME | REFCOUNT key`: what Redis would say of a string that was
/// set as a whole.
pub(super) fn object(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let subcommand = String::from_utf8_lossy(words.get(1)).to_ascii_lowercase();
    match (subcommand.as_str(), words.len()) {
        ("help", 2) => {
            let lines = [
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
            return Ok(Reply::Array(lines.map(|line| Reply::Status(line.into())).to_vec()));
        }
        ("encoding" | "freq" | "idletime" | "refcount", 3) => {}
        ("help" | "encoding" | "freq" | "idletime" | "refcount", _) => {
            return Err(wrong_arguments(&format!("object|{subcommand}")));
        }
        _ => {
            let subcommand = String::from_utf8_lossy(words.get(1));
            return Err(format!("ERR unknown subcommand '{subcommand}'. Try OBJECT HELP.").into());
        }
    }
    let Some((value, _)) = string(draft, words.get(2))? else { return Ok(Reply::Null) };
    Ok(match subcommand.as_str() {
        "encoding" => {
            let is_integer = number::parse_integer(&value).is_some();
            let encoding = match value.len() {
                _ if is_integer => "int",
                ..=EMBEDDED_BYTES => "embstr",
                _ => "raw",
            };
            Reply::Bulk(Bytes::from_static(encoding.as_bytes()))
        }
        "refcount" => Reply::Integer(1),
        "idletime" => Reply::Integer(0),
        _ => {
            return Err("ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.".into());
        }
    })
}

/// About how many bytes a key takes beside its name and its value.
const KEY_OVERHEAD: usize = 32;

/// `MEMORY USAGE key [SAMPLES count] | DOCTOR | PURGE | HELP`
pub(super) fn memory(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let subcommand = String::from_utf8_lossy(words.get(1)).to_ascii_lowercase();
    match (subcommand.as_str(), words.len()) {
        ("usage", 3 | 5) => {
            if words.len() == 5 && !(words.is(3, "samples") && words.integer(4)? >= 0) {
                return Err(SYNTAX);
            }
            let item = draft.get(words.get(2));
            let bytes = |item: Item| count(words.get(2).len() + item.value.len() + KEY_OVERHEAD);
            Ok(item.map_or(Reply::Null, bytes))
        }
        ("doctor", 2) => {
            Ok(Reply::Verbatim { format: *b"txt", text: "INFO memory has the figures of this node.".into() })
        }
        ("purge", 2) => Ok(Reply::OK),
        ("help", 2) => {
            let lines = [
                "MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
                "DOCTOR",
                "PURGE",
                "USAGE key [SAMPLES count]",
                "HELP",
            ];
            Ok(Reply::Array(lines.map(|line| Reply::Status(line.into())).to_vec()))
        }
        ("usage", 4) | ("usage", 6..) => Err(SYNTAX),
        ("usage" | "doctor" | "purge" | "help", _) => Err(wrong_arguments(&format!("memory|{subcommand}"))),
        _ => {
            let subcommand = String::from_utf8_lossy(words.get(1));
            Err(format!("ERR unknown subcommand '{subcommand}'. Try MEMORY HELP.").into())
        }
    }
}

pub(super) fn dbsize(draft: &mut Draft<'_>, _: Words<'_>) -> Result {
    Ok(Reply::Integer(i64::try_from(draft.len()).unwrap_or(i64::MAX)))
}

pub(super) fn flushdb(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    check_flush(words)?;
    draft.apply(Effect::Flush { database: draft.database() });
    Ok(Reply::OK)
}

pub(super) fn flushall(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    check_flush(words)?;
    (0..DATABASES).for_each(|database| draft.apply(Effect::Flush { database }));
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

/// `REVISION key`: the entry of the log that has set it last, 0 if it does not exist. Only for
/// transactions of clerks.
pub(super) fn revision(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    Ok(Reply::Integer(draft.set_at(words.get(1)) as i64))
}

/// The revisions of keys, which a transaction compares later.
pub(super) fn watch(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let revisions = words.tail(1).iter().map(|key| {
        // EXEC could not name a longer one.
        draft.check(key, 0)?;
        Ok(Reply::Integer(draft.revision(draft.database(), key) as i64))
    });
    Ok(Reply::Array(revisions.collect::<Result<_>>()?))
}
