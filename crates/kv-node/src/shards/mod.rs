//! Several Raft groups as one store. Each shard is a [`Group`] in processes of its own, and
//! [`slots`](kv_protocol::slots) has the rules.
//!
//! ```text
//!   client ──► router ──► the shard that the map names ──► reply
//!                 ▲                 └── Elsewhere: another shard, or this one a moment later
//!                 └─────────────────────────┘
//!
//!   kvctl ──► goal in the map ──► driver (leader of shard 0) ──► export (source) ──► target
//! ```
//!
//! - `router`: sends each program to the owner of its slot. `spread`: commands that need several.
//! - `shared`: users, functions, scripts, settings and the map, of which each shard has a copy.
//! - `driver`: moves slots until the goal is reached. `admission`: whether a move may start.
//! - `export`: the source's part of one move. Its `mirror` turns keys into effects, and its
//!   `outbox` sends them at the target's `pace`.
//!
//! # A move of slots
//! With shards, the router (`router.rs`) chooses a shard by the map. The map is only a hint: the
//! write batch checks each key against the shard's own record
//! (`kv-store/src/keyspace/write_batch/slots.rs`), and a command for another slot changes nothing.
//! Each step of a slot migration (a *move* in the code) is a log entry that changes such a record,
//! by the pure rules of `kv-protocol/src/slots/ownership.rs`.
//!
//! 1. The leader of shard 0 checks memory and clocks (`admission.rs`), and records the move and its
//!    number in the map (`driver.rs`).
//! 2. The source commits `Offer`, the target `Begin`. Clients cannot yet see the keys that the
//!    target imports.
//! 3. The source sends the keys of a pinned revision in numbered parts, and then those that have
//!    changed (`export.rs`).
//! 4. When few changes remain (`pace.rs`), the source commits `Freeze`. Commands for the slots are
//!    not executed, and their routers retry. A single slot is frozen even if many changes remain.
//! 5. The target gets the rest, compares the number and checksum of the parts, and commits `Own`.
//!    **This entry transfers the ownership.**
//! 6. The source commits `End`, and redirects to the target from then on. The driver updates the
//!    map, and the source removes the keys.
//!
//! After any failure, the target is asked to commit `Abort`. Whichever of `Own` and `Abort` comes
//! first in the target's log decides the outcome, and the source follows it. If the target does not
//! answer, a source that is not frozen commits `Withdraw`. The time of `Own` also decides which
//! shard reports the expiry of a key (`kv-store/src/machine/handover.rs`).
//!
//! These steps assume that no shard loses committed entries. The leader of shard 0 checks that
//! every second, by the pure rules of `kv-protocol/src/slots/audit.rs`. After a disaster it decides
//! the open move, revises the map, and aligns the records of the shards with the map. Before it
//! aligns them, it waits until all permits have expired. A *permit* lets a node serve for four
//! seconds after it has asked other shards for a newer map (`kv-protocol/src/slots/permit.rs`).
//!
//! # Sizes of a move
//!
//! A move has up to 2,048 slots, and up to 256 MiB or a sixteenth of the source, whichever is more.
//! It has at most an eighth of the target's `max_memory`, but always at least one slot. One round
//! trip carries up to 5 MiB or 20,000 keys and elements, and less if the link or the target is
//! slow. A large value is sent once, followed only by its edits and renames. The bound on the
//! freeze is derived from the measured speed of the target.
//!
//! # The map of a node
//!
//! A node answers `CLUSTER SLOTS`, `CLUSTER NODES` and `MOVED` from its own copy of the slot map,
//! in which each new leader records itself. It asks another shard only if that shard has no leader
//! or is the target of a migration, or if shard 0 is down. `CLUSTER SHARDS` asks all shards for
//! their offsets.

mod admission;
pub mod clerks;
mod driver;
mod export;
mod mirror;
mod outbox;
mod pace;
mod router;
mod shared;
mod spread;

#[cfg(test)]
mod tests;

pub(crate) use driver::record;
pub(crate) use router::Backoff;
pub use router::Port;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_process::net::attempts::Attempts;
use kv_process::runtime::spawn_for;
use kv_protocol::command::{Call, Error, Program, Reply};
use kv_protocol::slots::{Move, Routes, ShardId};
use kv_store::keyspace::{RESERVED_DATABASE, reserved};
use serde::{Deserialize, Serialize};

use crate::forward::forwarder::Destination;
use crate::forward::gatherer::Gatherer;
use crate::group::{Answer, Answers, Group, RequestOptions};
use shared::KnownScripts;

pub(crate) use shared::copy_between;

/// Time for one command between shards, with its retries. It covers an election.
const CALL_TIME: Duration = Duration::from_secs(5);

/// The pause before a command between shards is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How long a request waits for a shard whose answer is optional.
const OPTIONAL_TIME: Duration = Duration::from_millis(500);

/// Effects travel between shards as arguments of a command. Each has at most this many bytes.
const WORD_BYTES: usize = 1 << 20;

/// The connection to the leaders of all shards. It is a trait so that tests can lose and repeat
/// calls.
pub trait Leaders: Send + Sync {
    /// Has the node's own shard execute the first programs of a batch, at least one.
    fn run_here(&self, batch: &[Program], options: &RequestOptions) -> Answers;

    /// Has another shard execute the first programs of a batch, at least one.
    fn run_there(&self, shard: ShardId, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>>;

    /// Waits until the leader of another shard answers.
    ///
    /// # Errors
    /// None has answered until `deadline`, or the shard has already been silent for that long.
    fn await_leader(&self, _shard: ShardId, _deadline: Instant) -> Result<(), Error> {
        Ok(())
    }

    /// Whether a client of this node has closed its connection during a wait that began at `since`.
    fn has_client_left(&self, _client: u64, _since: Instant) -> bool {
        false
    }

    /// Has the leader of another shard [perform](Shards::perform) a task, once.
    fn perform_there(&self, shard: ShardId, task: &ShardTask) -> Result<Option<BusySlot>, String>;
}

/// Work that passes over all keys of a shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ShardTask {
    /// Copies the keys of a move to its target, and ends the move.
    Export(Move),
    /// Removes the foreign keys that the move with this number has left.
    Clean(u64),
}

/// A slot whose changes alone outrun the target. It has aborted a move of several slots, and is to
/// move alone.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct BusySlot(u16);

/// All shards, as one node reaches them.
pub struct Shards {
    group: Arc<Group>,
    leaders: Arc<dyn Leaders>,
    known_scripts: KnownScripts,
    /// The setting `split_requests`.
    splits_requests: bool,
}

impl Shards {
    pub fn new(group: &Arc<Group>, leaders: Arc<dyn Leaders>, splits_requests: bool) -> Arc<Shards> {
        Arc::new(Shards {
            group: Arc::clone(group),
            leaders,
            known_scripts: KnownScripts::default(),
            splits_requests,
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "move-slots", |shards| shards.drive());
        spawn_for(self, "keep-copies", |shards| shards.keep_copies());
        spawn_for(self, "watch-freezes", |shards| shards.watch_freezes());
    }

    /// Has the node's own shard execute one program, whatever its keys are.
    #[inline]
    pub fn run_here(&self, program: Program, options: RequestOptions) -> Answer<Program> {
        self.leaders.run_here(&[program], &options).remove(0)
    }

    #[inline]
    fn routes(&self) -> Option<Arc<Routes>> {
        self.group.store.routes()
    }

    fn is_own(&self, shard: ShardId) -> bool {
        self.routes().is_none_or(|routes| routes.own.shard == shard)
    }

    /// Has a shard execute the first programs of a batch, at least one.
    #[inline]
    pub fn run_in(&self, shard: ShardId, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        if self.is_own(shard) {
            self.leaders.run_here(batch, &options).into_vec()
        } else {
            self.leaders.run_there(shard, batch, options)
        }
    }

    /// Has `shard` execute one program whose answer is optional. The call does not wait for an
    /// election.
    fn try_in(&self, shard: ShardId, program: &Program, options: RequestOptions) -> Answer<Program> {
        self.await_leader(shard, options.deadline.min(self.group.call_deadline(OPTIONAL_TIME)))?;
        self.run_in(shard, std::slice::from_ref(program), options).remove(0)
    }

    fn await_leader(&self, shard: ShardId, deadline: Instant) -> Result<(), Error> {
        if self.is_own(shard) { Ok(()) } else { self.leaders.await_leader(shard, deadline) }
    }

    /// Has a shard execute [commands that may be repeated](kv_store::redis::is_between_shards),
    /// until all are answered. Returns the last reply.
    ///
    /// # Errors
    /// One of them has failed, or there is no answer until `deadline`.
    fn call_all(&self, shard: ShardId, mut batch: &[Program], deadline: Instant) -> Result<Reply, String> {
        let mut attempts = Attempts::until(deadline, RETRY_PAUSE);
        let explained = |error| format!("shard {shard}: {error}");
        loop {
            for answer in self.run_in(shard, batch, RequestOptions::until(deadline)) {
                match answer {
                    Ok(Reply::Error(error)) => return Err(error.trim_start_matches("ERR ").to_owned()),
                    Ok(reply) if batch.len() == 1 => return Ok(reply),
                    Ok(_) => batch = &batch[1..],
                    Err(error) if !error.is_transient() || self.group.stop.has_begun() => {
                        return Err(explained(error));
                    }
                    Err(error) => {
                        attempts.pause(error).map_err(explained)?;
                        break;
                    }
                }
            }
        }
    }

    /// Has `shard` execute one command, and returns its reply.
    fn call(&self, shard: ShardId, command: Program, deadline: Instant) -> Result<Reply, String> {
        self.call_all(shard, &[command], deadline)
    }

    fn deadline(&self) -> Instant {
        self.group.call_deadline(CALL_TIME)
    }
}

/// Returns a program with one of the commands of `redis/shards.rs`.
pub fn command(name: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Program {
    let words = [Bytes::from(name)].into_iter().chain(arguments).collect();
    Program::Single(Call { database: RESERVED_DATABASE, words })
}

/// Returns a write that removes a key which never exists. The leader answers it only after all
/// writes that it has executed before.
pub fn write_without_effect() -> Program {
    command("DEL", [reserved::key(reserved::SETTING, b"")])
}

pub fn word(number: impl Into<u64>) -> Bytes {
    number.into().cast_signed().to_string().into()
}

/// Splits encoded effects into the words of a command.
fn words(effects: Bytes) -> impl Iterator<Item = Bytes> {
    (0..effects.len())
        .step_by(WORD_BYTES)
        .map(move |at| effects.slice(at..effects.len().min(at + WORD_BYTES)))
}

fn unexpected(reply: &Reply) -> String {
    format!("a shard has given an unexpected reply of {} bytes", reply.bytes())
}

impl Leaders for Gatherer {
    fn run_here(&self, batch: &[Program], options: &RequestOptions) -> Answers {
        self.run(Destination::Own, batch, options)
    }

    fn run_there(&self, shard: ShardId, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        self.run(Destination::Shard(shard), batch, &options).into_vec()
    }

    fn await_leader(&self, shard: ShardId, deadline: Instant) -> Result<(), Error> {
        self.dispatcher.await_leader_of(shard, deadline)
    }

    fn has_client_left(&self, client: u64, since: Instant) -> bool {
        self.dispatcher.clients().has_left(client, since)
    }

    fn perform_there(&self, shard: ShardId, task: &ShardTask) -> Result<Option<BusySlot>, String> {
        kv_protocol::slots::decode(&self.dispatcher.perform_in(shard, kv_protocol::slots::encode(task))?)
    }
}
