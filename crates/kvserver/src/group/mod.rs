//! One Raft group at one node: its replica, store, executor and clock. The leader executes each
//! write once, and answers reads.
//!
//! ```text
//!   batch with a write ──► queue ──► executor ──► entries ──► log ──► apply
//!                                        └── answers ──► replier ◄── committed ──► client
//!   batch of reads ──► read barrier ──► pinned revision ──► client
//! ```
//!
//! - `executor`: one order for all writes, over the changes that are not applied yet.
//! - `job`: a batch on its way through the executor, and the fiber that answers it.
//! - `operation`: what programs and the requests of clerks have in common; `requests`: the latter
//!   as commands.
//! - `reads`: batches without a write. `scripts`: what runs Lua, and stops it.
//! - `clock`: the time by which keys expire. `expiry`: their removal.
//! - `versions`: what all members understand. `memory`: `max_memory`; `eviction`; `budget`.
//! - `presence`: the blocked clients of all nodes. `load`: the slots that are written most.

mod budget;

mod clock;

mod eviction;

mod executor;

mod expiry;

mod job;

mod load;

mod memory;

mod operation;

mod permits;

mod presence;

mod reads;

pub(crate) mod requests;

mod scripts;

mod versions;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Spin, channel};
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{KvError, Origin, ReadMode, Refusal};
use kv_store::budget::{Charge, Part};
use kv_store::keyspace::{Bounds, Store, Usage};
use kv_store::machine::KvMachine;
use kv_store::redis::{Needs, Route};
use raft_core::core::{Membership, NodeId, Role, Term};
use raft_core::replica::{ProposeError, ReadError, Replica};

use crate::background::Failures;
use crate::date::CLOCK;
use crate::runtime;
use crate::stop::Stop;
use clock::Clock;
pub(crate) use eviction::{POLICIES, POLICY_SETTING};
use job::{Failure, Job, Task};
use load::Load;
pub(crate) use memory::MEMORY_SETTING;
use operation::Chore;
pub(crate) use operation::{Answer, Operation};
pub(crate) use presence::Sockets;
pub(crate) use scripts::Scripts;

/// Batches that wait for the executor. Beyond it clients wait for room.
const MAX_WAITING: usize = 4096;

/// What a group needs of its node.
pub(crate) trait Host: Send + Sync + 'static {
    /// The date of the system, in milliseconds since 1970.
    fn date(&self) -> u64;

    /// Tells the other `members` the leader's clock, or 0, and returns their dates as they come
    /// until `deadline`. A member whose release does not know the question gives `None`.
    fn dates(&self, members: &Membership, clock_ms: u64, deadline: Instant) -> Dates;

    /// The error for writes that add data, if the disk is full.
    fn full_disk(&self) -> Option<String>;

    /// Whether the connection to another node is known to be broken.
    fn has_lost(&self, node: NodeId) -> bool;

    /// Where background jobs report their failures.
    fn failures(&self) -> Failures {
        Failures::default()
    }
}

/// See [`Host::dates`].
pub(crate) type Dates = Box<dyn Iterator<Item = (NodeId, Option<u64>)>>;

/// The settings of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Config {
    pub(crate) id: NodeId,
    /// The version of the application that this node understands.
    pub(crate) application: u16,
    /// The limits of one operation, with the `max_memory` of the conf file.
    pub(crate) bounds: Bounds,
    /// Whether reads use the lease unless they ask for a quorum.
    pub(crate) prefers_lease: bool,
    pub(crate) election_timeout: Duration,
    /// How long a command or a transaction without scripts may hold the executor.
    pub(crate) write_time: Duration,
}

/// How a batch is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) deadline: Instant,
    /// About how many bytes of answers are wanted. The operations after them are not started.
    pub(crate) reply_bytes: usize,
    pub(crate) read_mode: ReadMode,
    pub(crate) origin: Origin,
}

/// See the module's documentation.
pub(crate) struct Group {
    pub(crate) config: Config,
    /// The state that this node has applied.
    pub(crate) store: Store,
    /// Set once the replica has recovered.
    pub(crate) replica: OnceLock<Replica<KvMachine>>,
    pub(crate) clock: Clock,
    /// Begins when the node stops.
    pub(crate) stop: Stop,
    /// The background jobs of the node that fail.
    pub(crate) failures: Failures,
    host: Box<dyn Host>,
    jobs: channel::Sender<Box<dyn Task>>,
    queue: channel::Receiver<Box<dyn Task>>,
    scripts: Scripts,
    /// See [`Group::memory_limit`].
    own_memory_limit: AtomicU64,
    log_charge: Spin<Charge>,
    /// See [`Group::understands`].
    known_version: AtomicU16,
    /// Made when a policy of eviction first needs it.
    usage: OnceLock<Usage>,
    /// Keys that this node has evicted as the leader.
    pub(crate) evicted: AtomicU64,
    pub(crate) load: Load,
    pub(crate) permits: permits::Permits,
    pub(crate) sockets: Arc<Sockets>,
    /// See [`Group::round_trip`], in microseconds.
    round_trip_us: AtomicU64,
    /// A round has failed, so the clients that it has served are not served.
    has_failed: Arc<AtomicBool>,
    /// As of the last round.
    presence: Spin<presence::Counts>,
}

impl Group {
    /// Starts a group on an empty store. It refuses all work until it has a replica, and its
    /// fibers end after [`Group::close`].
    pub(crate) fn start(config: Config, host: impl Host, scripts: Scripts) -> Arc<Group> {
        let (jobs, queue) = channel::bounded(MAX_WAITING);
        let store = KvMachine::with_clock(CLOCK).store();
        let group = Arc::new(Group {
            config,
            log_charge: Spin::new(store.budget.charge(Part::Log)),
            store,
            replica: OnceLock::new(),
            clock: Clock::new(),
            stop: Stop::default(),
            failures: host.failures(),
            host: Box::new(host),
            jobs,
            queue,
            scripts,
            own_memory_limit: AtomicU64::new(config.bounds.memory_bytes),
            known_version: AtomicU16::new(0),
            usage: OnceLock::new(),
            evicted: AtomicU64::new(0),
            load: Load::new(),
            permits: Default::default(),
            sockets: Arc::default(),
            round_trip_us: AtomicU64::new(0),
            has_failed: Arc::default(),
            presence: Spin::default(),
        });
        crate::panics::fail_simulation_on_panic();
        runtime::start_reclaimer();
        let fibers: [(_, fn(&Group)); 5] = [
            (runtime::beside_executor().name("executor"), executor::run),
            (FiberBuilder::new().name("keep-time"), clock::keep_time),
            (FiberBuilder::new().name("budget"), budget::keep_current),
            (FiberBuilder::new().name("expiry"), expiry::remove_keys),
            (FiberBuilder::new().name("lease-ticks"), presence::count_ticks),
        ];
        for (builder, run) in fibers {
            let group = Arc::clone(&group);
            builder.spawn(move || run(&group)).detach();
        }
        group
    }

    /// Takes no further batch, and stops the scripts that run.
    pub(crate) fn close(&self) {
        self.stop.begin();
        self.queue.close();
        self.scripts.kill(Duration::ZERO);
        self.store.changes().tell();
    }

    /// # Panics
    /// Before recovery.
    pub(crate) fn replica(&self) -> &Replica<KvMachine> {
        self.replica.get().expect("a batch is routed here after recovery")
    }

    /// Whether this node leads.
    pub(crate) fn leads(&self) -> bool {
        self.leading_term().is_ok()
    }

    /// The leases and the blocked clients that this node holds as the leader.
    pub(crate) fn presence(&self) -> presence::Counts {
        if self.leads() { self.presence.lock(|counts| *counts) } else { presence::Counts::default() }
    }

    fn leading_term(&self) -> Result<Term, KvError> {
        match self.replica.get().ok_or(KvError::refused(Refusal::Starting))?.standing() {
            (Role::Leader, term, _) => Ok(term),
            (_, _, leader) => Err(KvError::NotAppended { reason: Refusal::NotLeader, leader }),
        }
    }

    /// How long a request may wait for a leader to appear: time for two elections in a row, the
    /// second after a split vote.
    pub(crate) fn leader_patience(&self) -> Duration {
        self.config.election_timeout * 4 + self.round_trip() * 12
    }

    /// The longest round trip from this node to a member.
    pub(crate) fn round_trip(&self) -> Duration {
        // Relaxed: no other data depends on it.
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    pub(crate) fn set_round_trip(&self, longest: Duration) {
        self.round_trip_us.store(longest.as_micros() as u64, Ordering::Relaxed);
    }

    /// The deadline of a call to a member that needs at most `near` in one data centre. It may have
    /// to connect and log in first.
    pub(crate) fn call_deadline(&self, near: Duration) -> Instant {
        time::now() + near + self.round_trip() * 6
    }

    /// Waits until the store has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// This node does not lead, or no majority confirms it until `deadline`.
    pub(crate) fn confirm(&self, deadline: Instant, mode: ReadMode) -> Result<(), KvError> {
        let barrier = if self.may_use_lease(mode) { Replica::lease_barrier } else { Replica::read_barrier };
        barrier(self.replica(), deadline).map(drop).map_err(from_read)
    }

    pub(crate) fn may_use_lease(&self, mode: ReadMode) -> bool {
        #[deny(clippy::wildcard_enum_match_arm)]
        match mode {
            ReadMode::Configured => self.config.prefers_lease,
            ReadMode::Quorum => false,
            ReadMode::Lease => true,
            _ => kv_protocol::unknown_variant(),
        }
    }

    /// Executes the first operations of a batch, at least one, and returns their answers.
    ///
    /// # Errors
    /// [`KvError::OutcomeUnknown`] if any of the batch may take effect, otherwise why none does.
    pub(crate) fn execute<T: Operation>(&self, batch: &[T], terms: Terms) -> Result<Vec<Answer<T>>, KvError> {
        if let Some(answer) = batch[0].answer_at_once(&self.scripts) {
            return Ok(vec![Ok(answer)]);
        }
        let batch = &batch[..T::together(batch)];
        let Needs { writes, lua } = batch.iter().map(T::needs).fold(Needs::default(), Needs::with);
        if !writes && let Some(answers) = T::read(self, batch, lua, terms)? {
            return Ok(answers);
        }
        if let Some((slots, pause)) = self.store.tap.brake()
            && batch.iter().any(|it| matches!(it.route(), Route::Slot(slot) if slots.contains(slot)))
        {
            time::sleep(pause);
        }
        self.write(batch, lua, terms)
    }

    /// Gives the log the leader's time, in `entries` entries. Each removes some expired keys.
    ///
    /// # Errors
    /// Never [`KvError::OutcomeUnknown`]: it may be repeated.
    fn log_time(&self, entries: usize, deadline: Instant) -> Result<(), KvError> {
        match self.write(&vec![Chore::Time; entries], false, Chore::terms(deadline)) {
            Err(KvError::OutcomeUnknown { .. }) => Err(KvError::refused(Refusal::DeadlineExceeded)),
            result => result.map(drop),
        }
    }

    /// Sends a batch through the executor.
    fn write<T: Operation>(
        &self,
        batch: &[T],
        needs_lua: bool,
        terms: Terms,
    ) -> Result<Vec<Answer<T>>, KvError> {
        loop {
            let (job, ticket) = Job::new(batch.to_vec(), needs_lua, terms);
            match self.jobs.send_until(job, terms.deadline) {
                Ok(()) => {}
                Err(channel::SendTimeoutError::Timeout(_)) => {
                    return Err(KvError::refused(Refusal::Overloaded));
                }
                Err(channel::SendTimeoutError::Closed(_)) => return Err(KvError::refused(Refusal::Stopping)),
            }
            match ticket.wait(terms.deadline) {
                Ok((answers, None)) => return Ok(answers),
                // No entry shows that this node still led when it executed the batch.
                Ok((answers, Some(term))) => {
                    self.confirm(terms.deadline, terms.read_mode)?;
                    if self.leading_term()? == term {
                        return Ok(answers);
                    }
                }
                Err(Failure::Again) => {}
                Err(Failure::Final(error)) => return Err(error),
            }
            if time::now() >= terms.deadline {
                return Err(KvError::refused(Refusal::Overloaded));
            }
        }
    }
}

/// Converts the error of a proposal into that of the client.
fn from_propose(error: &ProposeError) -> KvError {
    match *error {
        ProposeError::NotLeader { leader } => KvError::NotAppended { reason: Refusal::NotLeader, leader },
        ProposeError::Overloaded => KvError::refused(Refusal::Overloaded),
        ProposeError::Transferring { to } => {
            KvError::NotAppended { reason: Refusal::Transferring, leader: Some(to) }
        }
        ProposeError::TooLarge { .. } => KvError::Invalid { message: error.to_string() },
        ProposeError::Stopped => KvError::refused(Refusal::Stopping),
        ProposeError::OutcomeUnknown { .. } => KvError::OutcomeUnknown { reason: error.to_string() },
    }
}

/// What a failed barrier means for the client. Reading has no effect: trying again is always safe.
fn from_read(error: ReadError) -> KvError {
    match error {
        ReadError::NotLeader { leader } => KvError::NotAppended { reason: Refusal::NotLeader, leader },
        ReadError::Stopped => KvError::refused(Refusal::Stopping),
        ReadError::Overloaded => KvError::refused(Refusal::Overloaded),
        ReadError::TimedOut => KvError::refused(Refusal::DeadlineExceeded),
    }
}
