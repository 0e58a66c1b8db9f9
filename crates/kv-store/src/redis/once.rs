//! `ONCE`: a command that a client may send again when it does not know whether it was executed.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::{decode_replies_with, encode_replies_with};
use kv_protocol::command::reply::Types;

use super::spec::*;
use super::{ErrorReply, Reply, Result, Words, WriteBatch, execute, find, string};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("transactions", "transaction", [
        write("once key seconds command [arg...]", once).key(1, RW | ACCESS | UPDATE).executes(3)
            .flags(DENYOOM | NOSCRIPT | OTHER_DATABASE)
            .doc("Executes a command if the key does not exist, and keeps the reply in the key. Otherwise returns that reply.")
            .differs("Not in Redis. A reply of more than 1 MiB is not kept: a retry gets an error that says so."),
    ])
}

/// Begins the value of a key that holds a reply.
const MARK: &[u8] = b"\xffonce\x01";

/// A longer reply is not kept.
const MAX_REPLY_BYTES: usize = 1 << 20;

/// Longest time that a reply is kept: a year.
const MAX_SECONDS: i64 = 366 * 24 * 3600;

fn once(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    once_with(batch, words, Types::All, execute)
}

/// Runs `ONCE`. A kept reply may have `types`, and `execute` runs the inner command.
pub(crate) fn once_with(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    types: Types,
    execute: fn(&mut WriteBatch<'_>, &[&[u8]]) -> Reply,
) -> Result {
    let key = words.get(1);
    let seconds = words.integer(2)?;
    let command = words.tail(3);
    if !(1..=MAX_SECONDS).contains(&seconds) {
        return Err("ERR invalid expire time in 'once' command".into());
    }
    if !find(&command).is_some_and(|spec| spec.writes() && !spec.has(NOSCRIPT)) {
        return Err("ERR ONCE takes one command that changes keys, and no script".into());
    }
    if command.contains(&key) {
        return Err("ERR the command of ONCE must not name the key that holds its reply".into());
    }
    if let Some((kept, _)) = string(batch, key)? {
        return unmarked(&kept, types)
            .ok_or_else(|| ErrorReply::from("ERR the key holds something else than a reply of ONCE"));
    }
    batch.check(key, 0)?;
    let reply = execute(batch, command);
    // A command that fails has changed nothing: it may be tried again.
    if !matches!(reply, Reply::Error(_)) {
        let deadline = batch.time() + seconds as u64 * 1000;
        let value = kept(&reply, batch.bounds().value_bytes);
        batch.apply(Effect::Set { database: batch.database(), key, value: &value, deadline });
    }
    Ok(reply)
}

/// The value that holds a reply. It has at most `value_bytes`, unless the error for long replies
/// has more.
fn kept(reply: &Reply, value_bytes: usize) -> Bytes {
    let most = MAX_REPLY_BYTES.min(value_bytes);
    if reply.bytes() <= most {
        let value = marked(reply);
        if value.len() <= most {
            return value;
        }
    }
    marked(&Reply::Error("ERR the command was executed before. Its reply was too long to be kept.".into()))
}

fn marked(reply: &Reply) -> Bytes {
    [MARK, &encode_replies_with(std::slice::from_ref(reply), Types::All)].concat().into()
}

fn unmarked(kept: &[u8], types: Types) -> Option<Reply> {
    let replies = kept.strip_prefix(MARK)?;
    let reply = decode_replies_with(Bytes::copy_from_slice(replies), types).ok()?.pop()?;
    is_sendable(&reply).then_some(reply)
}

/// Whether a reply has the form of one that a command gives: a client may have written the value.
fn is_sendable(reply: &Reply) -> bool {
    match reply {
        Reply::Status(text) | Reply::Error(text) => !text.contains(['\r', '\n']),
        Reply::Double(text) | Reply::BigNumber(text) | Reply::Line { text, .. } => {
            !text.contains(&b'\r') && !text.contains(&b'\n')
        }
        Reply::Array(replies) | Reply::Set(replies) => replies.iter().all(is_sendable),
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
            pairs.iter().all(|(a, b)| is_sendable(a) && is_sendable(b))
        }
        _ => true,
    }
}
