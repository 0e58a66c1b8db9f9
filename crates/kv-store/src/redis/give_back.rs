//! Giving back what a [blocking](super::blocking) command has taken for a client that has left.
//!
//! ```text
//!   BLPOP, BRPOP, BLMPOP          the elements return to their end of the list
//!   BZPOPMIN, BZPOPMAX, BZMPOP    the members return with their scores, unless they were added again
//!   BLMOVE, BRPOPLPUSH            the element moves back, if the destination still has it
//!   XREADGROUP                    the group returns to the first entry, unless it has read further
//! ```
//!
//! A pop removes a key that it empties, and with it the TTL. So the reply travels with the
//! [`Source`] of its elements, from which the key is made again.

use bytes::Bytes;
use kv_protocol::command::stop::READ_ONLY;
use kv_protocol::turn;
use kv_values::value::Value;

use super::blocking::find;
use super::collections::several;
use super::{Reply, SYNTAX, Words, WriteBatch, expire_at, streams};

/// The list or sorted set from which a blocking command takes elements, as it is at that moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    /// The deadline of the key, or 0.
    deadline: u64,
    /// The number of its elements before the command.
    length: u64,
    /// The revision that the command has seen, with the number of its shard.
    revision: u64,
}

impl Source {
    /// Returns the source of a command that is about to be executed: its first key that exists.
    pub fn of(batch: &WriteBatch<'_>, words: &[&[u8]]) -> Option<Source> {
        let spec = find(words).filter(|spec| spec.group != "stream")?;
        let item = turn::paced(spec.keys_of(&words)).find_map(|(index, _)| batch.get(words[index]))?;
        let Value::Collection(collection) = &item.value else { return None };
        Some(Source {
            deadline: item.deadline,
            length: collection.len() as u64,
            revision: batch.shown_revision(batch.seen_revision()),
        })
    }

    /// Returns the form that it has in the log and between nodes.
    pub fn to_reply(self) -> Reply {
        let numbers = [self.deadline, self.length, self.revision];
        Reply::Array(numbers.map(|number| Reply::Integer(number.cast_signed())).into())
    }

    pub fn from_reply(reply: &Reply) -> Option<Source> {
        let Reply::Array(numbers) = reply else { return None };
        let [Reply::Integer(deadline), Reply::Integer(length), Reply::Integer(revision)] = numbers[..] else {
            return None;
        };
        Some(Source {
            deadline: deadline.cast_unsigned(),
            length: length.cast_unsigned(),
            revision: revision.cast_unsigned(),
        })
    }
}

/// Gives back the `reply` to the command with these `words`. Returns an error if it cannot. A
/// leader before `POP_SOURCE_SINCE` has noted no `source`.
pub fn execute(batch: &mut WriteBatch<'_>, words: &[&[u8]], reply: &Reply, source: Option<Source>) -> Reply {
    let Some(spec) = find(words) else { return SYNTAX.into() };
    if !spec.is_admitted(batch, words) {
        return Reply::Null;
    }
    if batch.is_read_only() {
        return Reply::Error(READ_ONLY.into());
    }
    // The elements were within `max_memory` when they were accepted.
    batch.allow_memory(true);
    let result = match (spec.name, reply) {
        ("xreadgroup", Reply::Table(found)) => {
            streams::unread(batch, Words(words), found).unwrap_or_else(Reply::from)
        }
        ("blmove" | "brpoplpush", Reply::Bulk(element)) => {
            put_back(batch, words[1], source, 1, |batch| move_back(batch, Words(words), element))
        }
        _ => push_command(words, reply).map_or(SYNTAX.into(), |push| {
            let count = if spec.group == "list" { push.len() - 2 } else { (push.len() - 3) / 2 };
            put_back(batch, &push[1], source, count, |batch| super::execute(batch, &super::borrow(&push)))
        }),
    };
    if matches!(result, Reply::Error(_)) {
        batch.undo();
    }
    result
}

/// Has `push` return `count` elements to `key`, unless they would be gone by now if they had
/// stayed. A key that exists keeps its deadline, and one that is made again gets that of the
/// source.
fn put_back(
    batch: &mut WriteBatch<'_>,
    key: &[u8],
    source: Option<Source>,
    count: usize,
    push: impl FnOnce(&mut WriteBatch<'_>) -> Reply,
) -> Reply {
    let present = batch.get(key).map(|item| item.deadline);
    if let Some(source) = source {
        if batch.was_flushed_after(source.revision) {
            return Reply::Error("ERR the database has been flushed or swapped since".into());
        }
        // Only a key that the pop has left behind can have got a later deadline.
        let may_be_renewed = present.is_some() && source.length > count as u64;
        if (1..=batch.time()).contains(&source.deadline) && !may_be_renewed {
            return Reply::Error("ERR the key has expired since".into());
        }
    }
    let deadline = present.or(source.map(|source| source.deadline)).unwrap_or(0);
    let reply = push(batch);
    if let Some(item) = batch.get(key).filter(|item| item.deadline != deadline) {
        expire_at(batch, key, &item.value, deadline);
    }
    reply
}

/// Returns the command that reverses a pop. `None` for the other blocking commands.
fn push_command(words: &[&[u8]], reply: &Reply) -> Option<Vec<Bytes>> {
    let spec = find(words)?;
    let mut strings = Vec::new();
    flatten(reply, &mut strings);
    let (key, taken) = strings.split_first()?;
    spec.keys_of(&words).find(|(index, _)| words[*index] == key)?;
    let mut push = match spec.name {
        "brpop" => vec!["rpush".into(), key.clone()],
        "blmpop" if several(Words(words), 2, ["left", "right"]).ok()?.1 => vec!["rpush".into(), key.clone()],
        "blpop" | "blmpop" => vec!["lpush".into(), key.clone()],
        "bzpopmin" | "bzpopmax" | "bzmpop" => vec!["zadd".into(), key.clone(), "nx".into()],
        _ => return None,
    };
    // The first element is pushed last, and a score comes before its member.
    push.extend(taken.iter().rev().cloned());
    Some(push)
}

fn move_back(batch: &mut WriteBatch<'_>, words: Words<'_>, element: &[u8]) -> Reply {
    let has_sides = words.is(0, "blmove");
    let push = if has_sides && words.is(3, "left") { "lpush" } else { "rpush" };
    let count = if has_sides && words.is(4, "right") { "-1" } else { "1" };
    match super::execute(batch, &[b"lrem", words.get(2), count.as_bytes(), element]) {
        Reply::Integer(1) => super::execute(batch, &[push.as_bytes(), words.get(1), element]),
        _ => Reply::Error("ERR the element has left the destination".into()),
    }
}

fn flatten(reply: &Reply, strings: &mut Vec<Bytes>) {
    match reply {
        Reply::Bulk(string) | Reply::Double(string) => strings.push(string.clone()),
        Reply::Array(parts) => parts.iter().for_each(|part| flatten(part, strings)),
        _ => {}
    }
}
