//! The commands of a strict Sentinel port, and what `COMMAND` reports there.

use kv_protocol::command::Reply;
use kv_store::redis::Spec;

use crate::resp::decode::Arguments;

/// The commands of a Sentinel, apart from `PUBLISH`, which it takes only from other Sentinels.
const NAMES: &str = "acl auth client command hello info ping psubscribe punsubscribe quit reset \
    role sentinel shutdown subscribe unsubscribe";

/// Whether the port has a command, such as `ping` or `client|list`.
pub(in crate::resp) fn has(name: &[u8]) -> bool {
    let command = name.split(|byte| *byte == b'|').next().unwrap_or_default();
    NAMES.split(' ').any(|own| command.eq_ignore_ascii_case(own.as_bytes()))
}

/// Removes the commands of other ports from a reply to `COMMAND`. Other replies stay as they are.
pub(in crate::resp) fn narrow(spec: &Spec, words: Arguments<'_>, reply: &mut Reply) {
    match (spec.name, reply) {
        ("command|info", Reply::Array(rows)) if words.len() > 2 => {
            rows.iter_mut().filter(|row| !is_own(row)).for_each(|row| *row = Reply::Null);
        }
        ("command" | "command|info" | "command|list", Reply::Array(rows)) => rows.retain(is_own),
        ("command|docs", Reply::Map(rows)) => rows.retain(|(name, _)| is_own(name)),
        ("command|count", Reply::Integer(count)) => *count = NAMES.split(' ').count() as i64,
        ("command|getkeys" | "command|getkeysandflags", reply) if !has(words.get(2)) => {
            *reply = Reply::Error("ERR Invalid command specified".into());
        }
        _ => {}
    }
}

/// Whether `row` is the name or the description of a command that the port has.
fn is_own(row: &Reply) -> bool {
    match row {
        Reply::Bulk(name) => has(name),
        Reply::Array(fields) => fields.first().is_some_and(is_own),
        _ => false,
    }
}
