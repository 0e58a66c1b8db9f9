//! `XINFO`.

use kv_values::value::Collection;
use kv_values::value::stream::{Group, Id, Stream};

use super::groups::no_group;
use super::{NODE_ENTRIES, entry, text};
use crate::redis::collections::replies;
use crate::redis::{Reply, Result, Words, WriteBatch, count, too_many_arguments};

fn existing(batch: &WriteBatch<'_>, words: Words<'_>) -> Result<Collection> {
    Some(super::stream(batch, words.get(2))?)
        .filter(|stream| !stream.is_empty())
        .ok_or("ERR no such key".into())
}

fn number(number: u64) -> Reply {
    count(number as usize)
}

fn pending(stream: Stream<'_>, group: &[u8], consumer: Option<&[u8]>) -> Reply {
    count(stream.pending_ranks(group, consumer, Id::ZERO, Id::MAX).len())
}

/// Where a group stands.
fn progress(stream: Stream<'_>, Group { last_delivered: id, read }: Group) -> [(&'static str, Reply); 3] {
    let facts = stream.facts();
    let passed = match read {
        _ if id == facts.last || stream.len() == 0 => Some(facts.added),
        Some(read) if !stream.has_gaps(&facts, id) => Some(read),
        _ => stream.added_until(id),
    };
    let lag = passed.map(|passed| facts.added.saturating_sub(passed));
    let optional = |known: Option<u64>| known.map_or(Reply::Null, number);
    [("last-delivered-id", text(id)), ("entries-read", optional(read)), ("lag", optional(lag))]
}

pub(super) fn stream(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let collection = existing(batch, words)?;
    let most = match words.len() {
        3 => None,
        4 if words.is(3, "full") => Some(10),
        6 if words.is(3, "full") && words.is(4, "count") => Some(match words.integer(5)? {
            0 => usize::MAX,
            most => usize::try_from(most).unwrap_or(10),
        }),
        _ => return Err(too_many_arguments(&words.0)),
    };
    let stream = Stream(&collection);
    let facts = stream.facts();
    let nodes = stream.len().div_ceil(NODE_ENTRIES);
    let mut fields = vec![
        ("length", count(stream.len())),
        ("radix-tree-keys", count(nodes)),
        ("radix-tree-nodes", count(nodes + 1)),
        ("last-generated-id", text(facts.last)),
        ("max-deleted-entry-id", text(facts.last_deleted)),
        ("entries-added", number(facts.added)),
        ("recorded-first-entry-id", text(stream.first())),
    ];
    let entries = |descends| stream.entries(Id::ZERO, Id::MAX, descends).map(entry);
    if let Some(most) = most {
        let groups = stream.groups().map(|(name, group)| full_group(batch, stream, (name, group), most));
        fields.push(("entries", Reply::Array(replies(batch, entries(false).take(most)))));
        fields.push(("groups", Reply::Array(replies(batch, groups))));
    } else {
        fields.push(("groups", count(stream.group_count())));
        fields.extend(
            [("first-entry", false), ("last-entry", true)]
                .map(|(name, end)| (name, entries(end).next().unwrap_or(Reply::Null))),
        );
    }
    Ok(Reply::fields(fields))
}

fn full_group(
    batch: &WriteBatch<'_>,
    stream: Stream<'_>,
    (name, group): (&[u8], Group),
    most: usize,
) -> Reply {
    let entries = |consumer: Option<&[u8]>| {
        let described =
            stream.ids(stream.pending_ranks(name, consumer, Id::ZERO, Id::MAX)).take(most).filter_map(|id| {
                let own = stream.pending(name, id)?;
                let owner = consumer.is_none().then(|| Reply::text(&own.consumer));
                Some(Reply::Array(
                    [text(id)]
                        .into_iter()
                        .chain(owner)
                        .chain([own.delivered, own.deliveries].map(number))
                        .collect(),
                ))
            });
        [("pel-count", pending(stream, name, consumer)), ("pending", Reply::Array(replies(batch, described)))]
    };
    let consumers = stream.consumers(name).map(|(consumer, times)| {
        let active = if times.active == 0 { Reply::Integer(-1) } else { number(times.active) };
        let own =
            [("name", Reply::text(consumer)), ("seen-time", number(times.seen)), ("active-time", active)];
        Reply::fields(own.into_iter().chain(entries(Some(consumer))))
    });
    let fields =
        [("name", Reply::text(name))].into_iter().chain(progress(stream, group)).chain(entries(None));
    Reply::fields(fields.chain([("consumers", Reply::Array(replies(batch, consumers)))]))
}

pub(super) fn groups(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let collection = existing(batch, words)?;
    let stream = Stream(&collection);
    let described = stream.groups().map(|(name, group)| {
        let own = [
            ("name", Reply::text(name)),
            ("consumers", count(stream.consumer_count(name))),
            ("pending", pending(stream, name, None)),
        ];
        Reply::fields(own.into_iter().chain(progress(stream, group)))
    });
    Ok(Reply::Array(replies(batch, described)))
}

pub(super) fn consumers(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let collection = existing(batch, words)?;
    let group = words.get(3);
    let stream = Stream(&collection);
    let since = |time| number(batch.now().saturating_sub(time));
    stream.group(group).ok_or_else(|| no_group(words))?;
    let described = stream.consumers(group).map(|(name, times)| {
        let inactive = if times.active == 0 { Reply::Integer(-1) } else { since(times.active) };
        Reply::fields([
            ("name", Reply::text(name)),
            ("pending", pending(stream, group, Some(name))),
            ("idle", since(times.seen)),
            ("inactive", inactive),
        ])
    });
    Ok(Reply::Array(replies(batch, described)))
}
