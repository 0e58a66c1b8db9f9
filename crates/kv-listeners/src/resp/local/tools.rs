//! `SLOWLOG`: the commands that took long.

use kv_store::redis::{Slowlog, too_many_arguments};

use super::Context;
use crate::resp::decode::Arguments;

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
            let entries = slow.newest(usize::try_from(count).unwrap_or(usize::MAX), Clone::clone);
            context.out.array(entries.len());
            for entry in entries {
                context.out.array(6);
                context.out.count(entry.id);
                context.out.count(entry.time());
                context.out.count(entry.took_us);
                entry.words.encode(context.out);
                context.out.bulk(entry.peer.to_string().as_bytes());
                context.out.bulk(&entry.name);
            }
        }
    }
}
