//! What tools ask of a server beside its data: MODULE, SLOWLOG, LATENCY and SAVE.
//!
//! There are no modules: the answers are those of a Redis without them.

use std::time::{SystemTime, UNIX_EPOCH};

use super::{Context, lower, unknown_subcommand, wrong_arguments};
use crate::resp::decode::Arguments;

/// `MODULE subcommand ...`
pub(in crate::resp) fn module(context: &mut Context<'_>, words: Arguments<'_>) {
    let subcommand = lower(words, 1);
    context.connection.data.note_subcommand(&subcommand);
    match (subcommand.as_str(), words.len()) {
        ("list", 2) => context.out.array(0),
        ("list", _) => wrong_arguments(context, "module", &subcommand),
        ("load" | "loadex" | "unload", _) => context.out.error("ERR modules are not supported"),
        _ => unknown_subcommand(context, words),
    }
}

/// `SLOWLOG subcommand ...`
pub(in crate::resp) fn slowlog(context: &mut Context<'_>, words: Arguments<'_>) {
    let subcommand = lower(words, 1);
    context.connection.data.note_subcommand(&subcommand);
    let slow = &context.door.slow;
    match (subcommand.as_str(), words.len()) {
        ("len", 2) => context.out.count(slow.len() as u64),
        ("reset", 2) => {
            slow.clear();
            context.out.ok();
        }
        ("get", 2 | 3) => {
            let count = if words.len() == 2 { Ok(10) } else { super::super::data::integer(words.get(2)) };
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
                context.out.array(entry.words.len());
                entry.words.iter().for_each(|word| context.out.bulk(word));
                context.out.bulk(entry.peer.to_string().as_bytes());
                context.out.bulk(&entry.name);
            }
        }
        _ => unknown_subcommand(context, words),
    }
}

/// `LATENCY subcommand ...`: as in a Redis whose latency monitor is off. `/metrics` has the
/// latencies.
pub(in crate::resp) fn latency(context: &mut Context<'_>, words: Arguments<'_>) {
    let subcommand = lower(words, 1);
    context.connection.data.note_subcommand(&subcommand);
    let version = context.session.version;
    match (subcommand.as_str(), words.len()) {
        ("latest", 2) | ("history", 3) => context.out.array(0),
        ("reset", _) => context.out.integer(0),
        ("histogram", _) => context.out.map(0, version),
        ("doctor", 2) => {
            let text =
                "Events are not sampled here. SLOWLOG GET shows slow commands, /metrics shows latencies.\n";
            context.out.verbatim(text, version);
        }
        ("graph", 3) => {
            let event = String::from_utf8_lossy(words.get(2)).into_owned();
            context.out.error(&format!("ERR No samples available for event '{event}'"));
        }
        ("latest" | "history" | "doctor" | "graph", _) => wrong_arguments(context, "latency", &subcommand),
        _ => unknown_subcommand(context, words),
    }
}

/// `BGSAVE [SCHEDULE]`: the log has every acknowledged write on disk.
pub(in crate::resp) fn bgsave(context: &mut Context<'_>, words: Arguments<'_>) {
    match words.len() {
        1 => context.out.simple("Background saving started"),
        2 if lower(words, 1) == "schedule" => context.out.simple("Background saving started"),
        _ => context.out.error("ERR syntax error"),
    }
}

/// `LASTSAVE`: now, for the same reason.
pub(in crate::resp) fn lastsave(context: &mut Context<'_>, _: Arguments<'_>) {
    context.out.count(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
}

/// `SHUTDOWN`: clients of the data do not stop nodes.
pub(in crate::resp) fn shutdown(context: &mut Context<'_>, _: Arguments<'_>) {
    context
        .out
        .error("ERR SHUTDOWN is not supported: stop the node with its service manager or with SIGTERM");
}
