//! Whole values of any type: `DUMP` and `RESTORE` in Redis' form, and the parts of a backup.

use std::cell::Cell;

use kv_protocol::command::stop::Stop;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_values::rdb;
use kv_values::value::record::{RECORD_BYTES, Records};
use kv_values::value::{Kind, Value};

use super::collections::{change, open, store, within};
use super::spec::*;
use super::{Options, Reply, Result, SYNTAX, Words, WriteBatch, delete, put, set_deadline};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("generic", "keyspace", [
        read("dump key", dump).key(1, RO | ACCESS).doc("Serializes a value for RESTORE, here or in Redis.")
            .differs("The payload is not compressed, and has at most 64 MiB. It has the form of Redis 7.4, so [other servers refuse some values](import-export.md#single-keys)."),
        write("restore key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]", restore)
            .key(1, OW | UPDATE).flags(DENYOOM).categories("dangerous").doc("Sets a key to what DUMP has returned, here or in Redis.")
            .differs("Takes any version whose encoding it knows. The payload may have four times `max_command_bytes`, if `memory_budget` has eight times its length. The value must fit into `max_frame_bytes`. `IDLETIME` and `FREQ` have no effect."),
        write("records key type rank records", records).key(1, RW | UPDATE).flags(DENYOOM | NOSCRIPT | INTERNAL),
    ])
}

fn dump(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let Some(item) = batch.get(words.get(1)) else { return Ok(Reply::Null) };
    batch.count_work(item.value.len());
    let payload = (item.value.len() <= 2 * MAX_VALUE_BYTES && batch.hold(item.value.len()))
        .then(|| rdb::payload::write(&item.value, &|| batch.take_turn(256)));
    let payload = payload.filter(|payload| payload.len() <= MAX_VALUE_BYTES);
    if payload.is_none() {
        batch.stop(Stop::Replies);
    }
    Ok(Reply::Bulk(payload.unwrap_or_default().into()))
}

fn restore(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let mut replaces = false;
    let mut is_absolute = false;
    let mut has_usage = false;
    let mut options = Options::new(words, 4);
    while let Some(option) = options.next() {
        match option.as_str() {
            "replace" => replaces = true,
            "absttl" => is_absolute = true,
            "idletime" | "freq" if !std::mem::replace(&mut has_usage, true) => {
                match (words.integer(options.value()?)?, option.as_str() == "freq") {
                    (..0, false) => return Err("ERR Invalid IDLETIME value, must be >= 0".into()),
                    (..0 | 256.., true) => {
                        return Err("ERR Invalid FREQ value, must be >= 0 and <= 255".into());
                    }
                    _ => {}
                }
            }
            _ => return Err(SYNTAX),
        }
    }
    if !replaces && batch.get(key).is_some() {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let ttl = u64::try_from(words.integer(2)?).map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let deadline = if ttl == 0 || is_absolute { ttl } else { (ttl + batch.now()).min(i64::MAX as u64) };
    batch.allow_payload(words.get(3).len());
    if !batch.affords(0) {
        return Ok(Reply::Null);
    }
    let held = batch.held();
    let total = Cell::new(0);
    let pass = |bytes| {
        total.set(total.get() + bytes);
        batch.hold(2 * bytes + RECORD_BYTES) && within(batch, total.get(), 0)
    };
    match rdb::payload::read(words.get(3), batch.bounds().effect_bytes, &pass)? {
        _ if (1..=batch.time()).contains(&deadline) => {
            delete(batch, key);
            return Ok(Reply::OK);
        }
        Value::String(value) => put(batch, key, &value, deadline)?,
        Value::Collection(collection) => {
            // The edits of the reader are freed by now.
            batch.set_held(held + collection.bytes());
            store(batch, (key, collection.kind()), collection.iter(), "")?;
            if deadline != 0 {
                set_deadline(batch, key, deadline);
            }
        }
    }
    batch.notify(b'g', "restore", key);
    Ok(Reply::OK)
}

/// Adds a [part](kv_values::value::Collection::part) of a collection. The part with the rank 0
/// replaces what the key held. Parts may be sent again, in their order.
fn records(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let kind = u8::try_from(words.integer(2)?).ok().and_then(|tag| Kind::of(tag).ok());
    let kind = kind.filter(|kind| *kind != Kind::Pieces).ok_or(SYNTAX)?;
    let key: &[u8] = words.get(1);
    let rank = words.integer(3)? as usize;
    let records = Records(words.get(4));
    if rank == 0 {
        return store(batch, (key, kind), records, "").map(|_| Reply::OK);
    }
    let mut opened = open(batch, key, kind)?;
    if kind == Kind::List {
        let length = opened.len();
        opened.remove(rank..length);
    }
    for record in records.take_while(|_| change(batch)) {
        let edit = opened.addition(record);
        opened.apply(&edit);
    }
    opened.save(batch, &[]).map(|()| Reply::OK)
}
