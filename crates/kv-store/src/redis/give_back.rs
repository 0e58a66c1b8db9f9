//! Giving back what a [blocking](super::blocking) command has taken for a client that has left.
//!
//! ```text
//!   BLPOP, BRPOP, BLMPOP          the elements return to their end of the list
//!   BZPOPMIN, BZPOPMAX, BZMPOP    the members return with their scores, unless they were added again
//!   BLMOVE, BRPOPLPUSH            the element moves back, if the destination still has it
//!   XREADGROUP                    the group returns to the first entry, unless it has read further
//! ```

use bytes::Bytes;
use kv_protocol::command::stop::READ_ONLY;

use super::blocking::find;
use super::collections::several;
use super::{Reply, SYNTAX, Words, WriteBatch, streams};

/// Gives back the `reply` to the command with these `words`. Returns an error if it cannot.
pub fn execute(batch: &mut WriteBatch<'_>, words: &[&[u8]], reply: &Reply) -> Reply {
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
        ("blmove" | "brpoplpush", Reply::Bulk(element)) => move_back(batch, Words(words), element),
        _ => push_command(words, reply)
            .map_or(SYNTAX.into(), |push| super::execute(batch, &super::borrow(&push))),
    };
    if matches!(result, Reply::Error(_)) {
        batch.undo();
    }
    result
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
