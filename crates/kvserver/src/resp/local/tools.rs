//! `SLOWLOG` and `LASTSAVE`: what tools ask of a server beside its data.

use kv_store::redis::{Slowlog, too_many_arguments};

use super::Context;
use crate::date::unix_time;
use crate::resp::decode::Arguments;

pub(super) const NO_SHUTDOWN: &str =
    "ERR SHUTDOWN is not supported: stop the node with its service manager or with SIGTERM";

pub(super) fn bgsave(context: &mut Context<'_>, words: Arguments<'_>) {
    match words.len() == 1 || (words.len() == 2 && super::lower(words, 1) == "schedule") {
        true => context.out.simple("Background saving started"),
        false => context.out.error("ERR syntax error"),
    }
}

pub(super) fn slowlog(context: &mut Context<'_>, subcommand: Slowlog, words: Arguments<'_>) {
    let slow = &context.server.statistics.slow;
    match subcommand {
        Slowlog::Len => context.out.count(slow.len() as u64),
        Slowlog::Reset => {
            slow.clear();
            context.out.ok();
        }
        Slowlog::Get if words.len() > 3 => context.fail(too_many_arguments(&words)),
        Slowlog::Get => {
            let count = if words.len() == 2 { Ok(10) } else { super::integer(words.get(2)) };
            let Ok(count @ -1..) = count else {
                return context.out.error("ERR count should be greater than or equal to -1");
            };
            let entries = slow.newest(usize::try_from(count).unwrap_or(usize::MAX));
            context.out.array(entries.len());
            for entry in entries {
                context.out.array(6);
                context.out.count(entry.id);
                context.out.count(entry.time);
                context.out.count(entry.took.as_micros() as u64);
                context.out.append(entry.words);
                context.out.bulk(entry.peer.to_string().as_bytes());
                context.out.bulk(&entry.name);
            }
        }
    }
}

/// `LASTSAVE`: now, because the log has every acknowledged write on disk.
pub(super) fn lastsave(context: &mut Context<'_>) {
    context.out.count(unix_time().as_secs());
}
