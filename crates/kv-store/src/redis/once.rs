//! `ONCE`: a command that a client may send again when it does not know whether it was executed.
//!
//! ```text
//!   value of the token   mark | replies: digest of the command, reply
//! ```
//!
//! Until 0.7.0 the list has only the reply. Those releases read its last element.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::{decode_replies_with, encode_replies_with};
use kv_protocol::command::reply::Types;
use xxhash_rust::xxh3::Xxh3Default;

use super::spec::*;
use super::{ErrorReply, Reply, Result, Words, WriteBatch, execute, find, string};
use crate::keyspace::usage::TOKEN_MARK;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("transactions", "transaction", [
        write("once key seconds command [arg...]", once).key(1, RW | ACCESS | UPDATE).executes(3)
            .flags(DENYOOM | NOSCRIPT | OTHER_DATABASE)
            .doc("Executes a command if the key does not exist, and keeps the reply in the key. Otherwise returns that reply.")
            .differs("Not in Redis. A reply of more than 1 MiB is not kept: a retry gets an error that says so."),
    ])
}

/// A longer reply is not kept.
const MAX_REPLY_BYTES: usize = 1 << 20;

/// Longest time that a reply is kept: a year.
const MAX_SECONDS: i64 = 366 * 24 * 3600;

fn once(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    once_with(batch, words, Types::All, Some(digest(words.tail(3))), execute)
}

/// Identifies a command. The case of its name does not matter.
fn digest(command: &[&[u8]]) -> Reply {
    let mut hasher = Xxh3Default::new();
    let name = command[0].to_ascii_lowercase();
    for word in std::iter::once(&name[..]).chain(command[1..].iter().copied()) {
        hasher.update(&(word.len() as u64).to_le_bytes());
        hasher.update(word);
    }
    Reply::Bulk(Bytes::copy_from_slice(&hasher.digest128().to_le_bytes()))
}

/// Runs `ONCE`. A kept reply may have `types`, and `execute` runs the inner command. The entries of
/// older releases have no `digest`.
pub(crate) fn once_with(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    types: Types,
    digest: Option<Reply>,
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
        let (first, reply) = unmarked(&kept, types)
            .ok_or_else(|| ErrorReply::from("ERR the key holds something else than a reply of ONCE"))?;
        if first.zip(digest).is_some_and(|(first, own)| first != own) {
            return Err("ERR the key holds the reply of ONCE to another command".into());
        }
        return Ok(reply);
    }
    batch.check(key, 0)?;
    let reply = execute(batch, command);
    // A command that fails has changed nothing: it may be tried again.
    if !matches!(reply, Reply::Error(_)) {
        let deadline = batch.time() + seconds as u64 * 1000;
        let value = kept(digest.as_ref(), &reply, batch.bounds().value_bytes);
        batch.apply(Effect::Set { database: batch.database(), key, value: &value, deadline });
    }
    Ok(reply)
}

/// The value that holds a reply. It has at most `value_bytes`, unless the error for long replies
/// has more.
fn kept(digest: Option<&Reply>, reply: &Reply, value_bytes: usize) -> Bytes {
    let most = MAX_REPLY_BYTES.min(value_bytes);
    if reply.bytes() <= most {
        let value = marked(digest, reply);
        if value.len() <= most {
            return value;
        }
    }
    marked(
        digest,
        &Reply::Error("ERR the command was executed before. Its reply was too long to be kept.".into()),
    )
}

fn marked(digest: Option<&Reply>, reply: &Reply) -> Bytes {
    let replies = Vec::from_iter(digest.into_iter().chain([reply]).cloned());
    [TOKEN_MARK, &encode_replies_with(&replies, Types::All)].concat().into()
}

/// Returns the digest of the command, if it was kept, and the reply.
fn unmarked(kept: &[u8], types: Types) -> Option<(Option<Reply>, Reply)> {
    let replies = kept.strip_prefix(TOKEN_MARK)?;
    let mut replies = decode_replies_with(Bytes::copy_from_slice(replies), types).ok()?;
    let reply = replies.pop().filter(is_sendable)?;
    Some((replies.pop(), reply))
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
