//! Streams in RDB: nodes of entries, the counters, and the groups.
//!
//! ```text
//!   node     ID of the node | listpack: entries, deleted ones, count of fields, field..., 0, entry...
//!   entry    flags | ID as two differences | (count of fields) | (field) value... | count of its parts
//! ```
//!
//! Each encoding adds to the one before: 19 counters, 21 the time when a consumer was active, 26
//! idempotent producers, 27 entries that a group has released. Producers are read, and not written.

use std::collections::BTreeMap;
use std::io::BufRead;

use super::Target;
use super::compact::{self, Listpack, listpack};
use super::sink::{put_length, put_string};
use super::source::{Pass, Reader, Result, number};
use crate::value::record::Records;
use crate::value::stream::{
    Consumer, DEFAULT_MEMORY_SECONDS, Facts, Group, Id, Pending, Stream, StreamEditor, message_digest,
};
use crate::value::{Collection, Editor, Kind, Value};

/// Flags of an entry. With the second it has the fields of its node.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// A node that is written ends at `NODE_ENTRIES` entries, or at [`NODE_BYTES`].
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

fn id<R: BufRead>(source: &mut Reader<R>) -> Result<Id> {
    Ok(Id::new(source.length()?, source.length()?))
}

fn raw_id<R: BufRead>(source: &mut Reader<R>) -> Result<Id> {
    source.array().map(u128::from_be_bytes).map(Id)
}

fn time<R: BufRead>(source: &mut Reader<R>) -> Result<u64> {
    Ok(i64::from_le_bytes(source.array()?).max(0) as u64)
}

pub(super) fn read<R: BufRead>(source: &mut Reader<R>, encoding: u8, pass: Pass<'_>) -> Result<Collection> {
    let mut editor = Editor::new(Collection::new(Kind::Stream));
    let mut stream = StreamEditor(&mut editor);
    source.each(|source| {
        let first = source.string()?;
        let packed = source.string()?;
        node(&mut stream, &first, &packed, pass).ok_or_else(|| source.malformed())
    })?;
    let mut facts = Facts { added: source.length()?, last: id(source)?, last_deleted: Id::ZERO };
    if encoding >= 19 {
        id(source)?;
        facts.last_deleted = id(source)?;
        facts.added = source.length()?;
    }
    stream.set_facts(facts);
    source.each(|source| group(source, &mut stream, encoding, pass))?;
    if encoding >= 26 {
        producers(source, &mut stream, pass)?;
    }
    Ok(editor.collection)
}

/// Reads two settings, the producers with their messages, and two counters.
fn producers<R: BufRead>(
    source: &mut Reader<R>,
    stream: &mut StreamEditor<'_>,
    pass: Pass<'_>,
) -> Result<()> {
    let seconds = source.length()?;
    if seconds != DEFAULT_MEMORY_SECONDS {
        stream.set_memory_seconds(seconds);
    }
    source.skip_lengths(1)?;
    source.each(|source| {
        let producer = source.string()?;
        source.each(|source| {
            let message = source.string()?;
            let id = id(source)?;
            // For `IDMPAUTO`, Redis names a message by its own hash, of 16 bytes.
            let entry = stream.read().entry(id).filter(|_| message.len() == 16);
            let hashed_bytes = entry.as_ref().map_or(0, |pairs| pairs.0.len());
            let digest = entry.map(message_digest);
            if !pass(2 * (producer.len() + message.len()) + hashed_bytes) {
                return Err(source.malformed());
            }
            stream.remember(&producer, &message, id);
            digest.into_iter().for_each(|digest| stream.remember(&producer, &digest, id));
            stream.0.edits.clear();
            Ok(())
        })
    })?;
    source.skip_lengths(2)
}

fn node(stream: &mut StreamEditor<'_>, first: &[u8], packed: &[u8], pass: Pass<'_>) -> Option<()> {
    let first = Id(u128::from_be_bytes(first.try_into().ok()?));
    let parts = listpack(packed)?;
    let [_, _, count, rest @ ..] = &parts[..] else { return None };
    let (shared, rest) = rest.split_at_checked(number(count)?)?;
    let mut rest = rest.get(1..)?;
    while let [flags, milliseconds, sequence, after @ ..] = rest {
        rest = after;
        let flags = number::<i64>(flags)?;
        let plus = |base: u64, text| Some(base.wrapping_add_signed(number(text)?));
        let id = Id::new(plus(first.milliseconds(), milliseconds)?, plus(first.sequence(), sequence)?);
        let pairs: Vec<(&[u8], &[u8])> = if flags & SAME_FIELDS != 0 {
            shared
                .iter()
                .zip(rest.split_off(..shared.len())?)
                .map(|(field, value)| (&field[..], &value[..]))
                .collect()
        } else {
            let count = number::<usize>(rest.split_off_first()?)?.checked_mul(2)?;
            rest.split_off(..count)?.chunks(2).map(|pair| (&pair[0][..], &pair[1][..])).collect()
        };
        let bytes = pairs.iter().map(|(field, value)| field.len() + value.len()).sum();
        rest = rest.get(1..).filter(|_| pass(bytes))?;
        if flags & DELETED == 0 {
            stream.add(id, pairs);
            stream.0.edits.clear();
        }
    }
    rest.is_empty().then_some(())
}

fn group<R: BufRead>(
    source: &mut Reader<R>,
    stream: &mut StreamEditor<'_>,
    encoding: u8,
    pass: Pass<'_>,
) -> Result<()> {
    let name = source.string()?;
    let last_delivered = id(source)?;
    let read = if encoding >= 19 {
        Some(source.length()?).filter(|read| *read != u64::MAX)
    } else {
        stream.read().added_until(last_delivered)
    };
    stream.set_group(&name, Group { last_delivered, read });
    let mut all = BTreeMap::new();
    source.each(|it| {
        all.insert(
            raw_id(it)?,
            Pending { consumer: Vec::new(), delivered: time(it)?, deliveries: it.length()? },
        );
        Ok(())
    })?;
    source.each(|it| {
        let consumer = it.string()?;
        let seen = time(it)?;
        if !pass(name.len() + consumer.len()) {
            return Err(it.malformed());
        }
        stream.set_consumer(
            &name,
            &consumer,
            Consumer { seen, active: if encoding >= 21 { time(it)? } else { seen } },
        );
        it.each(|it| {
            let own = all.get_mut(&raw_id(it)?).filter(|_| pass(consumer.len()));
            own.map(|pending| pending.consumer.clone_from(&consumer)).ok_or_else(|| it.malformed())
        })
    })?;
    all.iter().take_while(|_| pass(name.len())).for_each(|(id, pending)| stream.assign(&name, *id, pending));
    if encoding >= 27 { source.each(|it| raw_id(it).map(drop)) } else { Ok(()) }
}

/// Whether a value is a stream that no one file brings to all servers, because they differ in how
/// they pack one of its fields or values.
pub fn is_disputed(value: &Value) -> bool {
    let Value::Collection(own) = value else { return false };
    let mut is_disputed = false;
    if own.kind() == Kind::Stream {
        Stream(own).in_steps(NODE_ENTRIES, |entries| {
            let pairs = entries.iter().flat_map(|(_, pairs)| pairs.clone());
            is_disputed |= pairs.flat_map(<[&[u8]; 2]>::from).any(compact::is_disputed);
        });
    }
    is_disputed
}

/// Writes a node of the first entries, and returns their number.
fn put_node(out: &mut Vec<u8>, entries: &[(Id, Records<'_>)], target: Target, pass: &dyn Fn()) -> usize {
    let mut count = 0;
    let mut bytes = 0;
    while count < entries.len() && bytes < NODE_BYTES {
        bytes += entries[count].1.0.len();
        count += 1;
    }
    let (first, pairs) = entries[0].clone();
    let names = Vec::from_iter(pairs.map(|(name, _)| name));
    let mut node = Listpack::new(target.pads_listpacks());
    [count, 0, names.len()].into_iter().for_each(|number| node.integer(number as u64));
    names.iter().for_each(|name| node.text(name));
    node.integer(0);
    for (id, pairs) in entries[..count].iter().cloned() {
        let has_names = pairs.clone().map(|(name, _)| name).eq(names.iter().copied());
        node.integer(if has_names { SAME_FIELDS as u64 } else { 0 });
        node.integer(id.milliseconds() - first.milliseconds());
        node.integer(id.sequence().wrapping_sub(first.sequence()));
        if has_names {
            pairs.for_each(|(_, value)| node.text(value));
            node.integer(names.len() as u64 + 3);
        } else {
            let fields = pairs.clone().count() as u64;
            node.integer(fields);
            pairs.flat_map(<[&[u8]; 2]>::from).for_each(|text| node.text(text));
            node.integer(2 * fields + 4);
        }
        pass();
    }
    put_string(out, &first.0.to_be_bytes());
    put_string(out, &node.finish());
    count
}

pub(super) fn write(out: &mut Vec<u8>, stream: Stream<'_>, target: Target, pass: &dyn Fn()) {
    let mut nodes = Vec::new();
    let mut count = 0;
    stream.in_steps(NODE_ENTRIES, |mut entries| {
        while !entries.is_empty() {
            entries = &entries[put_node(&mut nodes, entries, target, pass)..];
            count += 1;
        }
    });
    let put_id = |out: &mut Vec<u8>, id: Id| {
        [id.milliseconds(), id.sequence()].into_iter().for_each(|it| put_length(out, it))
    };
    let facts = stream.facts();
    put_length(out, count);
    out.append(&mut nodes);
    put_length(out, stream.len() as u64);
    put_id(out, facts.last);
    if target.has_functions() {
        [stream.first(), facts.last_deleted].into_iter().for_each(|id| put_id(out, id));
        put_length(out, facts.added);
    }
    put_length(out, stream.groups().count() as u64);
    for (name, group) in stream.groups() {
        put_string(out, name);
        put_id(out, group.last_delivered);
        if target.has_functions() {
            put_length(out, group.read.unwrap_or(u64::MAX));
        }
        // Redis refuses a pending entry without a consumer, so those that are released get one.
        let own = |consumer| stream.pending_ranks(name, Some(consumer), Id::ZERO, Id::MAX);
        let mut consumers: Vec<_> = stream.consumers(name).collect();
        if stream.consumer(name, b"").is_none() && !own(b"").is_empty() {
            consumers.push((b"", Consumer { seen: 0, active: 0 }));
        }
        put_length(out, consumers.iter().map(|(consumer, _)| own(consumer).len() as u64).sum());
        for id in consumers.iter().flat_map(|(consumer, _)| stream.ids(own(consumer))) {
            let (delivered, deliveries) =
                stream.pending(name, id).map_or((0, 1), |it| (it.delivered, it.deliveries));
            out.extend(id.0.to_be_bytes().into_iter().chain(delivered.to_le_bytes()));
            put_length(out, deliveries);
            pass();
        }
        put_length(out, consumers.len() as u64);
        for (consumer, times) in consumers {
            put_string(out, consumer);
            out.extend(times.seen.to_le_bytes());
            put_length(out, own(consumer).len() as u64);
            out.extend(stream.ids(own(consumer)).flat_map(|id| id.0.to_be_bytes()));
        }
    }
}
