//! The [commands](kv_protocol::command::load) with which `kvctl` loads keys beside clients. A key
//! gets its whole value and its TTL in one entry.
//!
//! ```text
//!   LOADPART ... NEW ──► LOADPART ──► ... ──► LOAD: Copy, Expire and Remove, without the value
//!   └──── a reserved key with a TTL: clients, backups, replicas and eviction pass it over ────┘
//! ```

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::load::{
    Content, EVICT, Entry, Expiry, Fate, Likeness, NO_ROOM, REPLACE, STAGE_TTL_MS,
};
use kv_protocol::slots::slot;
use kv_values::value::record::Records;
use kv_values::value::{Kind, Value};

use super::collections::{change, open, store};
use super::reserved_keys::names;
use super::spec::*;
use super::{Reply, Result, SYNTAX, Words, WriteBatch, flag, note_new, put_as, remove, set_deadline};
use crate::keyspace::reserved::{self, RESERVED_DATABASE, STAGED, is_hidden};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let own = |row: Spec| row.flags(INTERNAL | NOSCRIPT | NO_TOUCH);
    family("generic", "", [
        own(write("load mode key entries", load)).key(2, OW),
        own(write("loadpart key stage type records [NEW] [EVICT]", part)).key(1, OW),
        own(write("loaddrop key stage", drop_stage)).key(1, OW),
        own(read("loadcheck key length rank entry", check)).key(1, RO),
    ])
}

fn entries(word: &[u8]) -> Result<Vec<Entry<'_>>> {
    let entries = Entry::take_all(word).map_err(|error| format!("ERR {error}"))?;
    let is_valid = |entry: &Entry<'_>| {
        !is_hidden(entry.database, entry.key) && !matches!(entry.content, Content::Records(Kind::Pieces, _))
    };
    if entries.iter().all(is_valid) { Ok(entries) } else { Err(SYNTAX) }
}

fn stage_key(stage: u64) -> Bytes {
    reserved::key(STAGED, &stage.to_be_bytes())
}

fn load(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mode = words.integer(1)? as u8;
    let mut fates = Vec::new();
    for entry in entries(words.get(3))? {
        let fate = batch.within(entry.database, |batch| write_entry(batch, entry, mode & REPLACE != 0));
        fates.push(fate.inspect_err(|_| batch.undo())? as u8);
        batch.pass_key();
        if !batch.affords(0) {
            return Ok(Reply::Null);
        }
    }
    check_room(batch, mode & EVICT != 0)?;
    Ok(Reply::Bulk(fates.into()))
}

fn write_entry(batch: &mut WriteBatch<'_>, entry: Entry<'_>, replaces: bool) -> Result<Fate> {
    let Entry { database, key, expiry, content } = entry;
    if batch.ownership().is_some() && batch.redirect(slot(key)).is_some() {
        return Ok(Fate::Redirected);
    }
    let deadline = match expiry {
        Expiry::Never => None,
        Expiry::At(time) => Some(time),
        Expiry::After(time) => Some(batch.now().saturating_add(time)),
    };
    let deadline = deadline.map(|time| time.min(i64::MAX as u64));
    let fate = match content {
        _ if deadline.is_some_and(|time| time <= batch.time()) => Fate::Expired,
        _ if !replaces && batch.get(key).is_some() => Fate::Present,
        Content::String(value) => {
            put_as(batch, "set", key, value, deadline.unwrap_or(0)).map(|()| Fate::Written)?
        }
        Content::Records(kind, records) => {
            store(batch, (key, kind), Records(records), "")?;
            finish_collection(batch, key, deadline)
        }
        Content::Staged(stage) if batch.get_from(RESERVED_DATABASE, &stage_key(stage)).is_none() => {
            Fate::Lost
        }
        Content::Staged(stage) => {
            batch.check(key, 0)?;
            note_new(batch, key);
            batch.apply(Effect::Copy {
                database,
                key,
                from_database: RESERVED_DATABASE,
                from: &stage_key(stage),
            });
            finish_collection(batch, key, deadline)
        }
    };
    if let Content::Staged(stage) = content {
        remove_stage(batch, stage);
    }
    if fate == Fate::Written {
        deadline.into_iter().for_each(|_| batch.notify(b'g', "expire", key));
    }
    Ok(fate)
}

/// Gives a collection that was just written its deadline.
fn finish_collection(batch: &mut WriteBatch<'_>, key: &[u8], deadline: Option<u64>) -> Fate {
    // All fields of a hash may have expired.
    let Some(item) = batch.get(key) else { return Fate::Expired };
    if item.deadline != deadline.unwrap_or(0) {
        set_deadline(batch, key, deadline.unwrap_or(0));
    }
    batch.notify(b'g', "restore", key);
    Fate::Written
}

/// Refuses an entry that passes `max_memory`. Only with `evicts` does the executor make room.
fn check_room(batch: &mut WriteBatch<'_>, evicts: bool) -> Result<()> {
    if batch.growth_bytes() <= 0 {
        return Ok(());
    }
    if evicts {
        batch.check_memory();
    } else if batch.excess_bytes(0) > 0 {
        batch.note_no_room();
        batch.undo();
        return Err(NO_ROOM.into());
    }
    Ok(())
}

fn part(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = stage_key(words.integer(2)? as u64);
    let kind = u8::try_from(words.integer(3)?).ok().and_then(|tag| Kind::of(tag).ok());
    let kind = kind.filter(|kind| *kind != Kind::Pieces).ok_or(SYNTAX)?;
    let records = Records(words.get(4));
    let has = |option| (5..words.len()).any(|index| words.is(index, option));
    if !has("new") && batch.get_from(RESERVED_DATABASE, &key).is_none() {
        return Ok(flag(false));
    }
    batch.within(RESERVED_DATABASE, |batch| {
        if has("new") {
            store(batch, (&key, kind), records, "")?;
        } else {
            let mut opened = open(batch, &key, kind)?;
            for record in records.take_while(|_| change(batch)) {
                let edit = opened.addition(record);
                opened.apply(&edit);
            }
            opened.save(batch, &[])?;
        }
        set_deadline(batch, &key, batch.now() + STAGE_TTL_MS);
        Result::<()>::Ok(())
    })?;
    if has("new") && batch.has_source() {
        remove_abandoned(batch);
    }
    check_room(batch, has("evict")).map(|()| flag(true))
}

/// Removes the staged collections that would have expired if the time of the log did not stand
/// still for a source.
fn remove_abandoned(batch: &mut WriteBatch<'_>) {
    for key in names(batch, STAGED).iter().map(|name| reserved::key(STAGED, name)) {
        if batch.get_from(RESERVED_DATABASE, &key).is_some_and(|item| item.deadline <= batch.now()) {
            batch.apply(Effect::Remove { database: RESERVED_DATABASE, key: &key });
        }
    }
}

fn drop_stage(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    Ok(flag(remove_stage(batch, words.integer(2)? as u64)))
}

fn remove_stage(batch: &mut WriteBatch<'_>, stage: u64) -> bool {
    batch.within(RESERVED_DATABASE, |batch| remove(batch, &stage_key(stage)))
}

/// Compares a key with a string, or with the records from `rank` on of a collection of `length`
/// records.
fn check(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let length = words.integer(2)? as usize;
    let rank = words.integer(3)? as usize;
    let [Entry { database, expiry, content, .. }] = entries(words.get(4))?[..] else { return Err(SYNTAX) };
    let Some(item) = batch.get_from(database, key).filter(|_| !is_hidden(database, key)) else {
        return Ok(Reply::Integer(Likeness::Missing as i64));
    };
    let has_ttl = item.deadline != 0;
    let is_equal = match (content, item.value) {
        (Content::String(other), own) => {
            own.string_len() == Some(other.len()) && own.string().is_some_and(|own| own == other)
        }
        (Content::Records(kind, records), Value::Collection(own))
            if own.kind() == kind && own.len() == length =>
        {
            let own = own.for_reading();
            let mut elements = own.range(rank.min(length)..length);
            Records(records).all(|(field, value)| {
                let is_there = match kind {
                    Kind::List => elements.next() == Some((field, value)),
                    _ => own.get(field) == Some(value),
                };
                is_there && change(batch)
            })
        }
        _ => false,
    };
    let is_same = is_equal && has_ttl == (expiry != Expiry::Never);
    Ok(Reply::Integer(if is_same { Likeness::Same } else { Likeness::Different } as i64))
}
