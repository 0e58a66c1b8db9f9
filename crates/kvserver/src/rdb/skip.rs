//! The layouts of values that the store cannot hold. The reader skips them and names their type.

use std::io::BufRead;

use super::read::{Dialect, Reader, Result};

/// Bytes of the id of a stream entry, and of a time.
const ID_BYTES: u64 = 16;
const TIME_BYTES: u64 = 8;

/// Skips one value.
type Skip<R> = fn(&mut Reader<R>) -> Result<()>;

/// Returns the name of the type with the number `kind`, and the function that skips its values.
/// `None` if the number is unknown.
pub(super) fn layout<R: BufRead>(dialect: Dialect, kind: u8) -> Option<(&'static str, Skip<R>)> {
    // Small values are packed into one string.
    let packed: Skip<R> = |value| value.skip_strings(1);
    let elements: Skip<R> = |value| value.each(|element| element.skip_strings(1));
    Some(match (kind, dialect) {
        (1 | 14, _) => ("list", elements),
        (10, _) => ("list", packed),
        (18, _) => {
            ("list", |list| list.each(|node| node.skip_lengths(1).and_then(|()| node.skip_strings(1))))
        }
        (2, _) => ("set", elements),
        (11 | 20, _) => ("set", packed),
        (3, _) => ("sorted set", |set| set.each(member_with_text_score)),
        (5, _) => {
            ("sorted set", |set| set.each(|member| member.skip_strings(1).and_then(|()| member.skip(8))))
        }
        (12 | 17, _) => ("sorted set", packed),
        (4, _) => ("hash", |hash| hash.each(|field| field.skip_strings(2))),
        (9 | 13 | 16, _) => ("hash", packed),
        (7, _) => ("value of a module", |value| value.skip_lengths(1).and_then(|()| module_data(value))),
        (15, _) => ("stream", |value| stream(value, 1)),
        (19, _) => ("stream", |value| stream(value, 2)),
        (21, _) => ("stream", |value| stream(value, 3)),
        // Hashes whose fields have TTLs. 24 and 25 begin with the earliest expiry.
        (22, Dialect::Valkey) => {
            ("hash", |hash| hash.each(|field| field.skip_strings(2).and_then(|()| field.skip(TIME_BYTES))))
        }
        (22, Dialect::Redis) => ("hash", fields_with_ttl),
        (23, Dialect::Redis) => ("hash", packed),
        (24, Dialect::Redis) => ("hash", |hash| hash.skip(TIME_BYTES).and_then(|()| fields_with_ttl(hash))),
        (25, Dialect::Redis) => ("hash", |hash| hash.skip(TIME_BYTES).and_then(|()| hash.skip_strings(1))),
        (26, Dialect::Redis) => ("stream", |value| stream(value, 4)),
        (27, Dialect::Redis) => ("stream", |value| stream(value, 5)),
        (28, Dialect::Redis) => ("array", array),
        _ => return None,
    })
}

/// Skips what a module has written. Each item begins with its kind, and 0 ends them.
pub(super) fn module_data<R: BufRead>(data: &mut Reader<R>) -> Result<()> {
    loop {
        match data.length()? {
            0 => return Ok(()),
            1 | 2 => data.skip_lengths(1)?,
            3 => data.skip(4)?,
            4 => data.skip(8)?,
            5 => data.skip_strings(1)?,
            kind => return Err(data.unknown(format!("data of a module of the kind {kind}"))),
        }
    }
}

fn member_with_text_score<R: BufRead>(member: &mut Reader<R>) -> Result<()> {
    member.skip_strings(1)?;
    match member.byte()? {
        // NaN and the infinities have no text.
        253.. => Ok(()),
        length => member.skip(u64::from(length)),
    }
}

fn fields_with_ttl<R: BufRead>(hash: &mut Reader<R>) -> Result<()> {
    hash.each(|field| field.skip_lengths(1).and_then(|()| field.skip_strings(2)))
}

/// Each `generation` of streams adds to the one before: 2 counters, 3 the time when a consumer was
/// active, 4 idempotent producers, 5 entries that a group has released.
fn stream<R: BufRead>(stream: &mut Reader<R>, generation: u8) -> Result<()> {
    let ids: Skip<R> = |list| list.each(|id| id.skip(ID_BYTES));
    stream.each(|node| node.skip_strings(2))?;
    // The length and the last id; then the first id, the last deleted id, and the entries added.
    stream.skip_lengths(if generation >= 2 { 8 } else { 3 })?;
    stream.each(|group| {
        group.skip_strings(1)?;
        group.skip_lengths(if generation >= 2 { 3 } else { 2 })?;
        group.each(|pending| pending.skip(ID_BYTES + TIME_BYTES).and_then(|()| pending.skip_lengths(1)))?;
        group.each(|consumer| {
            consumer.skip_strings(1)?;
            consumer.skip(if generation >= 3 { 2 * TIME_BYTES } else { TIME_BYTES })?;
            ids(consumer)
        })?;
        if generation >= 5 { ids(group) } else { Ok(()) }
    })?;
    if generation >= 4 {
        // Two settings, the producers with their messages, and two counters.
        stream.skip_lengths(2)?;
        stream.each(|producer| {
            producer.skip_strings(1)?;
            producer.each(|message| message.skip_strings(1).and_then(|()| message.skip_lengths(2)))
        })?;
        stream.skip_lengths(2)?;
    }
    Ok(())
}

fn array<R: BufRead>(array: &mut Reader<R>) -> Result<()> {
    let elements = array.length()?;
    let has_insert_index = array.length()? != 0;
    array.skip_lengths(usize::from(has_insert_index))?;
    (0..elements).try_for_each(|_| {
        array.skip_lengths(1)?; // the index
        match array.length()? {
            0 | 3 => array.skip_strings(1),
            1 | 2 => array.skip(8),
            kind => Err(array.unknown(format!("an array element of the kind {kind}"))),
        }
    })
}
