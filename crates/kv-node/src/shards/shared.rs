//! What all shards share: users, functions, scripts, settings and the map. Shard 0 has the
//! original. Each other shard has a copy in its own log, so it goes on without shard 0.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_process::runtime::at_once;
use kv_protocol::command::{Call, Error, Program, Reply};
use kv_protocol::slots::{FIRST_SHARD, ShardId};
use kv_store::redis;

use super::router::Mode;
use super::spread::in_part;
use super::{Shards, command, unexpected, word, words};
use crate::group::{Answer, Operation, RequestOptions};

/// The capacity of [`KnownScripts`]. Beyond it, all are forgotten.
const MAX_KNOWN: usize = 16 << 10;

/// The scripts that shards are known to have, by their digests.
#[derive(Default)]
pub(crate) struct KnownScripts(Spin<BTreeSet<(ShardId, [u8; 40])>>);

impl KnownScripts {
    /// Forgets those of a shard that has answered `NOSCRIPT`.
    pub(super) fn note_misses(&self, shard: ShardId, answers: &[Answer<Program>]) {
        let is_miss = |reply: &Reply| matches!(reply, Reply::Error(error) if error.starts_with("NOSCRIPT"));
        let has_miss =
            |reply: &Reply| is_miss(reply) || matches!(reply, Reply::Array(all) if all.iter().any(is_miss));
        if answers.iter().flatten().any(has_miss) {
            self.0.lock(|known| known.retain(|(other, _)| *other != shard));
        }
    }
}

/// The second word of a command with one of these names.
fn argument<'a>(call: &'a Call, names: [&str; 2]) -> Option<&'a Bytes> {
    let [name, argument, ..] = &call.words[..] else { return None };
    names.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes())).then_some(argument)
}

impl Shards {
    /// Executes a program in shard 0, and answers when all shards have what it has changed.
    pub(super) fn change_shared(
        &self,
        program: &Program,
        options: RequestOptions,
        mode: Mode,
    ) -> Answer<Program> {
        let batch = std::slice::from_ref(program);
        let name = |call: &Call| redis::find(&&call.words[..]).map_or("", |spec| spec.name);
        // A shard that lacks a script gets it when it is needed, from any other one.
        if !program.calls().is_empty() && program.calls().iter().all(|it| name(it) == "script|load") {
            return match self.try_in(FIRST_SHARD, program, options) {
                Err(Error::NotExecuted { .. }) if !self.is_own(FIRST_SHARD) => {
                    self.leaders.run_here(batch, &options).remove(0)
                }
                answer => answer,
            };
        }
        let mut reply = self.run_in(FIRST_SHARD, batch, options).remove(0)?;
        let first = program.calls().first().map_or("", name);
        // Cluster clients send it to each shard, and the first one has deleted it for all.
        if mode == Mode::Cluster
            && first == "function|delete"
            && reply == Reply::Error(redis::NO_LIBRARY.into())
        {
            reply = Reply::OK;
        }
        let has_failed = matches!(reply, Reply::Error(_));
        if has_failed || !program.needs().writes {
            return Ok(reply);
        }
        let flushes = program.calls().iter().find(|call| name(call) == "script|flush");
        let copy = |shard| {
            self.await_leader(shard, options.deadline).map_err(|error| format!("shard {shard}: {error}"))?;
            // Each shard has its own texts of `EVAL`.
            flushes.map_or(Ok(Reply::OK), |call| {
                self.call(shard, Program::Single(call.clone()), options.deadline)
            })?;
            self.copy_shared(shard, options.deadline)
        };
        // The own map may lack a shard, above all while this node replays its log.
        let map = self.original_map(options.deadline).map_err(in_part)?;
        let others = map.shards.into_keys().filter(|shard| *shard != FIRST_SHARD);
        at_once(others, copy).into_iter().collect::<Result<(), _>>().map_err(in_part)?;
        Ok(reply)
    }

    /// Brings the copy of a shard up to date.
    pub fn copy_shared(&self, shard: ShardId, deadline: Instant) -> Result<(), String> {
        if shard == FIRST_SHARD {
            return Ok(());
        }
        copy_between(|it| self.call(FIRST_SHARD, it, deadline), |it| self.call(shard, it, deadline))
    }

    /// Gives a shard the texts for the `EVALSHA` at some indices of a batch. A client sends a text
    /// once, whatever the slots of its keys are.
    pub(super) fn bring_scripts(
        &self,
        shard: ShardId,
        batch: &[Program],
        indices: &[usize],
        options: RequestOptions,
    ) {
        let known = &self.known_scripts.0;
        for call in indices.iter().flat_map(|index| batch[*index].calls()) {
            let digest =
                argument(call, ["evalsha", "evalsha_ro"]).and_then(|it| <[u8; 40]>::try_from(&it[..]).ok());
            let Some(mut digest) = digest else { continue };
            digest.make_ascii_lowercase();
            if !known.lock(|known| known.contains(&(shard, digest)))
                && self.bring_script(shard, &digest, batch, options)
            {
                known.lock(|known| {
                    if known.len() >= MAX_KNOWN {
                        known.clear();
                    }
                    known.insert((shard, digest));
                });
            }
        }
    }

    /// Returns whether the shard has the text now. If not, the client gets `NOSCRIPT`.
    fn bring_script(
        &self,
        shard: ShardId,
        digest: &[u8],
        batch: &[Program],
        options: RequestOptions,
    ) -> bool {
        let name = Bytes::copy_from_slice(digest);
        let question = [command("shardscript", [name.clone()])];
        match self.run_in(shard, &question, options).remove(0) {
            Ok(Reply::Null) => {}
            answer => return matches!(answer, Ok(Reply::Bulk(_))),
        }
        let ask = |other| match self.try_in(other, &question[0], options) {
            Ok(Reply::Bulk(text)) => Some(text),
            _ => None,
        };
        let others = self.ids(false).into_iter().filter(|other| *other != shard);
        let mut texts =
            batch.iter().flat_map(Program::calls).filter_map(|call| argument(call, ["eval", "eval_ro"]));
        let text = texts.find(|text| kv_script::digest(text).as_bytes() == digest).cloned();
        let text = text.or_else(|| at_once(others, ask).into_iter().flatten().next());
        text.is_some_and(|text| {
            self.call(shard, command("shardscript", [name.clone(), text]), options.deadline).is_ok()
        })
    }
}

/// Gives one shard the shared keys of another. Each function has its shard execute a command.
pub(crate) fn copy_between(
    original: impl Fn(Program) -> Result<Reply, String>,
    copy: impl Fn(Program) -> Result<Reply, String>,
) -> Result<(), String> {
    loop {
        let (former, reply) = match recent_changes(&original, &copy) {
            Some(changes) => changes,
            None => all_differences(&original, &copy)?,
        };
        let Reply::Array(parts) = &reply else { return Err(unexpected(&reply)) };
        let [Reply::Integer(revision), Reply::Bulk(effects), Reply::Integer(is_all)] = &parts[..] else {
            return Err(unexpected(&reply));
        };
        let arguments =
            [word(former as u64), word(*revision as u64)].into_iter().chain(words(effects.clone()));
        if copy(command("shardcopy", arguments))? == Reply::Integer(1) && *is_all == 1 {
            return Ok(());
        }
    }
}

/// Returns the revision of a copy, and the reply of the original with what has changed since. That
/// takes no longer if there are many shared keys. Returns `None` if the copy is far behind, or if a
/// shard fails.
fn recent_changes(
    original: impl Fn(Program) -> Result<Reply, String>,
    copy: impl Fn(Program) -> Result<Reply, String>,
) -> Option<(i64, Reply)> {
    let Ok(Reply::Array(parts)) = copy(command("shardsum", [])) else { return None };
    let [Reply::Integer(former), Reply::Integer(checksum)] = parts[..] else { return None };
    let reply = original(command("shardsince", [checksum.to_string().into()])).ok()?;
    (reply != Reply::Null).then_some((former, reply))
}

/// Returns the revision of a copy, and the reply of the original to a comparison of all keys.
fn all_differences(
    original: impl Fn(Program) -> Result<Reply, String>,
    copy: impl Fn(Program) -> Result<Reply, String>,
) -> Result<(i64, Reply), String> {
    let listed = copy(command("shardlist", []))?;
    let Reply::Array(parts) = &listed else { return Err(unexpected(&listed)) };
    let [Reply::Integer(former), pairs @ ..] = &parts[..] else { return Err(unexpected(&listed)) };
    tracing::debug!(target: "kvserver::shards::shared", "all shared keys are compared");
    let pairs = pairs.iter().filter_map(|it| if let Reply::Bulk(it) = it { Some(it.clone()) } else { None });
    Ok((*former, original(command("sharddiff", pairs))?))
}
