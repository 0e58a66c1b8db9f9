//! `SAVE`, `BGSAVE`, `BGREWRITEAOF`, `LASTSAVE` and `SHUTDOWN`. A backup script copies a file after
//! a save, so a save that would write none is refused.

use std::sync::atomic::Ordering;

use kv_node::shards::Port;

use super::{Context, lower};
use crate::resp::decode::Arguments;
use crate::resp::rdb_file::{Occasion, Save, Saving};

const IN_PROGRESS: &str = "ERR Background save already in progress";
const NO_FILE: &str =
    "ERR this node has no RDB file: set rdb_file, or run kvctl backup. Its log has every acknowledged write";

/// Takes the right to write the file, or returns the error for the client.
fn begin(context: &Context<'_>) -> Result<Save, &'static str> {
    let server = context.server;
    let file = server.rdb_file.as_ref().ok_or(NO_FILE)?;
    // A client of the plain port sees the keys of all shards, and the file would have those of one.
    if server.node.routes().is_some() && server.port_of(context.connection.local.port()) != Port::Cluster {
        return Err("ERR the store has shards: save at the cluster port of each one, or run kvctl export");
    }
    file.try_begin().ok_or(IN_PROGRESS)
}

pub(super) fn save(context: &mut Context<'_>) {
    match begin(context).map(Save::run) {
        Err(error) => context.out.error(error),
        Ok(Ok(())) => context.out.ok(),
        Ok(Err(problem)) => context.out.error(&format!("ERR cannot write the RDB file: {problem}")),
    }
    // The requests after it get their full time.
    context.session.pipeline.renew();
}

/// `BGSAVE [SCHEDULE]`
pub(super) fn bgsave(context: &mut Context<'_>, words: Arguments<'_>) {
    if words.len() > 2 || (words.len() == 2 && lower(words, 1) != "schedule") {
        return context.out.error("ERR syntax error");
    }
    let save = match begin(context) {
        Ok(save) => save,
        Err(error) => return context.out.error(error),
    };
    if context.session.is_in_exec {
        context.session.scheduled_save = Some(save);
        return context.out.simple("Background saving scheduled");
    }
    save.spawn();
    context.out.simple("Background saving started");
}

/// `BGREWRITEAOF`. New append-only files would be of no use: they stay guarded while the node runs.
pub(super) fn rewrite_append_only(context: &mut Context<'_>) {
    match context.server.lifecycle.is_redis_server {
        true => context
            .out
            .error("ERR only a shutdown writes the append-only files: use BGSAVE, and copy the RDB file"),
        false => context.out.error("ERR this node has no append-only files, and compacts its log by itself"),
    }
}

pub(super) fn lastsave(context: &mut Context<'_>) {
    context.out.count(context.server.last_save());
}

/// `SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]`. As in Redis, success has no reply, and the
/// connection ends with the process.
pub(super) fn shutdown(context: &mut Context<'_>, words: Arguments<'_>) {
    let lifecycle = &context.server.lifecycle;
    if !lifecycle.is_redis_server {
        return context
            .out
            .error("ERR SHUTDOWN is not supported: stop the node with its service manager or with SIGTERM");
    }
    let options: Vec<String> = (1..words.len()).map(|index| lower(words, index)).collect();
    let has = |name: &str| options.iter().any(|option| option == name);
    let is_known = |option: &String| ["nosave", "save", "now", "force", "abort"].contains(&option.as_str());
    if !options.iter().all(is_known) || (has("save") && has("nosave")) || (has("abort") && options.len() > 1)
    {
        return context.out.error("ERR syntax error");
    }
    if has("abort") {
        return context.out.error("ERR No shutdown in progress.");
    }
    let saving = match (has("save"), has("nosave")) {
        (true, _) => Saving::Always,
        (_, true) => Saving::Never,
        _ => Saving::IfUsed,
    };
    let occasion = if has("force") { Occasion::ForcedCommand } else { Occasion::Command };
    // `CLIENT KILL` must not leave the node with its writes held.
    let saved = fiber_runtime::shielded(|| {
        context.server.rdb_file.as_ref().map_or(Ok(()), |file| file.save_for_stop(saving, occasion))
    });
    if saved.is_err() && !has("force") {
        context.session.pipeline.renew();
        return context.out.error("ERR Errors trying to SHUTDOWN. Check logs.");
    }
    // A node with other members saves again at its end.
    lifecycle.demands_save.store(has("save"), Ordering::SeqCst);
    lifecycle.skips_save.store(has("nosave"), Ordering::SeqCst);
    lifecycle.shutdown.begin();
    context.session.quit = true;
    context.session.has_shut_down = true;
}
