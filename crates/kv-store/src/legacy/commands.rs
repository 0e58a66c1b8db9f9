//! The commands of an old entry. Their replies, effects and work never change.
//!
//! ```text
//!   words ──► today's row: name, arity ──► the function in `old_row`, otherwise today's function
//! ```
//!
//! An old entry has no shards, notifications or limit on memory. `machine/tests/old_commands.rs`
//! has a test for each row.

use kv_protocol::command::program::Reply;
use kv_protocol::command::reply::Types;

use super::{bits, keys, strings};
use crate::keyspace::write_batch::{KEY_WORK, WriteBatch};
use crate::redis::{self, ErrorReply, Result, Spec, Words};

const NO_SCRIPTS: &str = "ERR scripts cannot run here";

/// The rows that an old entry can execute, in ascending order.
#[rustfmt::skip]
const OLD_ROWS: &[&str] = &[
    "append", "bitcount", "bitfield", "bitfield_ro", "bitop", "bitpos", "cas", "copy", "dbsize", "decr",
    "decrby", "del", "delex", "delifeq", "eval", "eval_ro", "evalsha", "evalsha_ro", "exists", "expire",
    "expireat", "expiretime", "fcall", "fcall_ro", "flushall", "flushdb", "function", "function|delete",
    "function|dump", "function|flush", "function|help", "function|kill", "function|list", "function|load",
    "function|restore", "function|stats", "get", "getbit", "getdel", "getex", "getrange", "getset", "incr",
    "incrby", "incrbyfloat", "keys", "lcs", "memory", "memory|doctor", "memory|help", "memory|malloc-stats",
    "memory|purge", "memory|usage", "mget", "move", "mset", "msetnx", "object", "object|encoding",
    "object|freq", "object|help", "object|idletime", "object|refcount", "once", "persist", "pexpire",
    "pexpireat", "pexpiretime", "psetex", "pttl", "randomkey", "rename", "renamenx", "revision", "scan",
    "script", "script|debug", "script|exists", "script|flush", "script|help", "script|kill", "script|load",
    "script|show", "set", "setbit", "setex", "setnx", "setrange", "strlen", "substr", "touch", "ttl", "type",
    "unlink", "watch",
];

type Function = fn(&mut WriteBatch<'_>, Words<'_>) -> Result;

/// Returns the function of a command that differs from today's command.
fn old_row(name: &str) -> Option<Function> {
    Some(match name {
        "set" => strings::set,
        "getex" => strings::getex,
        "setrange" => strings::setrange,
        "incrbyfloat" => strings::incrbyfloat,
        "delex" => strings::delex,
        "bitcount" => bits::bitcount,
        "bitpos" => bits::bitpos,
        "bitop" => bits::bitop,
        // The lookups of fields count no work.
        "bitfield" => |batch, words| redis::bitfield::bitfield(batch, words, 0),
        "bitfield_ro" => |batch, words| redis::bitfield::bitfield_ro(batch, words, 0),
        "rename" => |batch, words| batch.without_work(|batch| redis::keys::rename(batch, words)),
        "renamenx" => |batch, words| batch.without_work(|batch| redis::keys::renamenx(batch, words)),
        "move" => |batch, words| batch.without_work(|batch| redis::keys::move_to(batch, words)),
        "copy" => keys::copy,
        "keys" => |batch, words| redis::keys::keys(batch, words, keys::matches),
        "scan" => |batch, words| redis::keys::scan(batch, words, keys::matches),
        "randomkey" => keys::randomkey,
        "memory|usage" => keys::memory_usage,
        "once" => |batch, words| redis::once::once_with(batch, words, Types::Flat, None, execute),
        "function|flush" => |_, words| redis::functions::check_flush(words).and(Err(NO_SCRIPTS.into())),
        "eval" | "eval_ro" | "evalsha" | "evalsha_ro" | "fcall" | "fcall_ro" | "script|load"
        | "script|exists" | "script|flush" | "function|load" | "function|delete" | "function|list"
        | "function|restore" => |_, _| Err(NO_SCRIPTS.into()),
        _ => return None,
    })
}

/// Executes one command. A panic is not contained: the entry is committed, and a node that cannot
/// apply it must not go on without it.
pub(super) fn execute(batch: &mut WriteBatch<'_>, words: &[&[u8]]) -> Reply {
    let spec = match find(words) {
        Ok(spec) => spec,
        Err(error) => return error.into(),
    };
    let key = words.get(1).unwrap_or(&words[0]);
    let result = batch.with_first_key(key, None, |batch| match old_row(spec.name) {
        Some(function) => function(batch, Words(words)),
        None => spec.call(batch, words),
    });
    batch.take_turn(words.len() * KEY_WORK);
    result.unwrap_or_else(|error| without_setting(error).into())
}

/// Returns the row of a request, if the old releases had the command and the arity fits.
fn find(words: &[&[u8]]) -> Result<&'static Spec> {
    let is_old = |name: &str| OLD_ROWS.binary_search(&name).is_ok();
    let spec = redis::find(&words).filter(|spec| is_old(spec.command().name));
    let spec = spec.ok_or_else(|| redis::unknown_command(words))?;
    if !is_old(spec.name) || spec.lacks_subcommand(&words) {
        return Err(spec.unknown_subcommand(&words, usize::MAX));
    }
    spec.check(&words).map(|()| spec)
}

/// Removes the name of a setting from an error. Old entries count its bytes, and sessions keep it.
fn without_setting(error: ErrorReply) -> ErrorReply {
    let shorter =
        [" (max_key_bytes)", " (max_value_bytes)"].iter().find_map(|name| error.0.strip_suffix(name));
    shorter.map(str::to_owned).map_or(error, ErrorReply::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_rows_are_sorted_and_all_exist() {
        assert!(OLD_ROWS.is_sorted());
        for name in OLD_ROWS {
            let words: Vec<&[u8]> = name.split('|').map(str::as_bytes).collect();
            assert_eq!(redis::find(&&words[..]).map(|row| row.name), Some(*name));
        }
    }
}
