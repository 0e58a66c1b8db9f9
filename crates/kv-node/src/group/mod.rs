//! One Raft group at one node: its replica, store, executor and clock. The leader executes each
//! write once, and answers reads.
//!
//! ```text
//!   batch with a write ──► queue ──► executor ──► entries ──► log ──► apply ──► client
//!                                        └────────── answers ───────────┘
//!   batch of reads ──► read barrier ──► pinned revision ──► client
//! ```
//!
//! - `executor`: one order for all writes, over the changes that are not applied yet.
//! - `job`: a batch on its way through the executor.
//! - `operation`: what programs and the requests of clerks have in common; `requests`: the latter
//!   as commands.
//! - `reads`: batches without a write. `scripts`: what runs Lua, and stops it.
//! - `early_reads`: the reads of a batch with writes, which the executor only validates.
//! - `clock`: the time by which keys expire. `expiry`: their removal.
//! - `versions`: what all members understand.
//! - `memory`: `max_memory`; `eviction`; `budget`.
//! - `presence`: the blocked clients of all nodes. `roll_calls`: the wait for subscribers.
//! - `load`: the slots that are written most. `freshness`: whether its users are current.
//! - `loading`, `watchdog`: whether this node can serve. `transfer`: a leader that cannot.
//! - `change_log`: the entries on disk that readers of changes get.
//! - `gate`: holds writes during the last save of a node.
//! - `throttle`: delays writes while a snapshot is late. `defragmenter`: its switch and figures.

mod budget;
mod change_log;
mod clock;
mod defragmenter;
mod early_reads;
mod eviction;
mod executor;
mod expiry;
mod gate;
mod job;
mod load;
mod loading;
mod memory;
pub mod memory_throttle;
mod names;
mod operation;
mod options;
mod permits;
mod presence;
mod reads;
mod roll_calls;

pub mod cross_slot;
mod freezes;
mod freshness;
mod requests;
mod scripts;
mod summary;
mod throttle;
mod ticks;
mod transfer;
mod versions;
mod watchdog;
mod watches;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Spin, channel};
use fiber_runtime::time;
use kv_config::stored::Declared;
use kv_process::background::Failures;
use kv_process::runtime;
use kv_process::runtime::date::CLOCK;
use kv_process::runtime::stop::Stop;
use kv_protocol::command::{Error, ReadMode, Refusal};
use kv_protocol::slots::FIRST_SHARD;
use kv_store::keyspace::{Bounds, Store, View};
use kv_store::machine::KvMachine;
use kv_store::redis::{Needs, Route};
use kv_values::budget::Charge;
use raft_core::core::{Membership, NodeId, Role, Term};
use raft_core::replica::{LoadProgress, ProposeError, ReadError, Replica};

use clock::Clock;
use executor::task::{JobError, Task};
use job::Job;
use load::Load;
use operation::BackgroundTask;

pub(crate) use change_log::LogPoint;
pub use expiry::PERIOD as EXPIRY_PERIOD;
pub use memory::MemoryLimit;
pub use operation::{Answer, Answers, is_refused_by_shards};
pub(crate) use operation::{NOT_LOCAL, Operation, Operations};
pub use options::{Forwarding, RequestOptions};
pub use presence::{RequestIds, Sockets};
pub use roll_calls::{RollCall, RollCalls};
pub use scripts::Scripts;

/// The most batches that wait for the executor. Further clients wait for room.
const MAX_WAITING: usize = 4096;

/// The part of a member's allowed lag that comes on top of the time for a failover.
const ALLOWED_LAG: Duration = Duration::from_secs(4);

/// The services that a group needs from its node.
pub trait Host: Send + Sync + 'static {
    /// The date of the system, in milliseconds since 1970.
    fn date(&self) -> u64;

    /// Sends the other `members` the leader's clock, or 0, and returns their dates as they come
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
pub type Dates = Box<dyn Iterator<Item = (NodeId, u64)>>;

/// The settings of a group.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub id: NodeId,
    /// The version of the application that this node understands.
    pub application: u16,
    /// The limits of one operation, with the `max_memory` of the conf file.
    pub bounds: Bounds,
    /// Whether reads use the lease unless they ask for a quorum.
    pub prefers_lease: bool,
    pub election_timeout: Duration,
    /// How long a command or a transaction without scripts may hold the executor.
    pub write_time: Duration,
    pub declared: Declared,
    /// Whether the store stays empty, and the group serves no request.
    pub is_witness: bool,
}

/// One Raft group at this node, with its replica, store, executor and clock.
pub struct Group {
    pub config: Config,
    /// The state that this node has applied.
    pub store: Store,
    /// Set once the replica has recovered.
    pub replica: Arc<OnceLock<Replica<KvMachine>>>,
    /// The progress of the replica's load. It is available before `replica` is set.
    pub loading: LoadProgress,
    pub clock: Clock,
    pub change_log: change_log::ChangeLog,
    /// The signal that the node is stopping.
    pub stop: Stop,
    /// The signal that the node is draining its clients before it stops.
    drain: Stop,
    pub freezes: freezes::Freezes,
    freshness: freshness::Freshness,
    gate: gate::Gate,
    /// The background jobs of the node that fail.
    pub failures: Failures,
    host: Box<dyn Host>,
    jobs: channel::Sender<Box<dyn Task>>,
    queue: channel::Receiver<Box<dyn Task>>,
    pub scripts: Scripts,
    pub memory: MemoryLimit,
    pub versions: versions::Versions,
    measured: Spin<[Charge; 3]>,
    has_caught_up: AtomicBool,
    has_shared_keys: AtomicBool,
    pub roll_calls: RollCalls,
    pub(crate) load: Load,
    pub throttle: throttle::Throttle,
    pub permits: permits::Permits,
    pub sockets: Arc<Sockets>,
    /// See [`Group::round_trip`], in microseconds.
    round_trip_us: AtomicU64,
    liveness: Arc<watchdog::Liveness>,
    /// The counts of blocked clients, as of the executor's last batch.
    blocked_clients: Spin<presence::Counts>,
}

impl Group {
    /// Starts a group on an empty store. It refuses all work until it has a replica, and its
    /// fibers end after [`Group::close`].
    pub fn start(config: Config, host: impl Host, scripts: Scripts) -> Arc<Group> {
        let (jobs, queue) = channel::bounded(MAX_WAITING);
        let store = KvMachine::with_clock(CLOCK).store();
        let replica = Arc::default();
        let group = Arc::new(Group {
            config,
            measured: Spin::new(budget::MEASURED.map(|part| store.budget.charge(part))),
            memory: MemoryLimit::new(store.clone(), config.bounds.memory_bytes, &config.declared),
            versions: versions::Versions::new(config.id, config.application, &replica),
            change_log: change_log::ChangeLog::new(&store.budget),
            store,
            replica,
            loading: LoadProgress::default(),
            clock: Clock::new(),
            stop: Stop::default(),
            drain: Stop::default(),
            freezes: freezes::Freezes::default(),
            freshness: freshness::Freshness::default(),
            gate: gate::Gate::default(),
            failures: host.failures(),
            host: Box::new(host),
            jobs,
            queue,
            scripts,
            has_caught_up: AtomicBool::new(false),
            has_shared_keys: AtomicBool::new(false),
            roll_calls: RollCalls::default(),
            load: Load::new(),
            throttle: Default::default(),
            permits: Default::default(),
            sockets: Arc::default(),
            round_trip_us: AtomicU64::new(0),
            liveness: Arc::default(),
            blocked_clients: Spin::default(),
        });
        kv_process::runtime::panics::fail_simulation_on_panic();
        runtime::start_reclaimer();
        let fibers: [(_, fn(&Group)); 8] = [
            (executor::fiber().worker(runtime::HOME), executor::run),
            (runtime::in_background("keep-time"), clock::keep_time),
            (runtime::in_background("budget"), budget::keep_current),
            (runtime::in_background("expiry"), expiry::remove_keys),
            (runtime::in_background("index-names"), names::index_names),
            (runtime::in_background("lease-ticks"), ticks::count_ticks),
            (runtime::in_background("tell-watches"), watches::notify_watches),
            (runtime::in_background("watchdog"), watchdog::watch),
        ];
        for (builder, run) in fibers {
            let group = Arc::clone(&group);
            builder.spawn(move || run(&group)).detach();
        }
        group
    }

    /// Refuses all further batches, and stops the running scripts.
    pub fn close(&self) {
        self.stop.begin();
        self.queue.close();
        self.gate.changed.notify_all();
        self.scripts.kill(Duration::ZERO);
        self.store.changes().notify();
    }

    /// Returns the replica.
    ///
    /// # Panics
    /// If the replica has not recovered yet.
    pub fn replica(&self) -> &Replica<KvMachine> {
        self.replica.get().expect("a batch is routed here after recovery")
    }

    /// Returns the applied state, for a read of the keys of clients.
    ///
    /// # Errors
    /// Fails while the node installs a snapshot.
    pub(crate) fn keys(&self) -> Result<View, Error> {
        self.store.keys().ok_or(Error::refused(Refusal::Starting))
    }

    #[inline]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// The value that `CONFIG SET` has given a setting, or else that of the configuration file.
    #[inline]
    pub fn setting(&self, name: &str) -> Option<i64> {
        self.store.view().setting(name).or_else(|| self.config.declared.get(name))
    }

    #[inline]
    pub fn is_stopping(&self) -> bool {
        self.stop.has_begun()
    }

    /// Whether the replica has applied what the cluster had committed.
    #[inline]
    pub fn is_caught_up(&self) -> bool {
        self.replica.get().is_some_and(Replica::caught_up)
    }

    /// Whether any call since the node's start has found the replica caught up. The result stays
    /// true without a leader.
    pub(crate) fn has_caught_up_once(&self) -> bool {
        let is_caught_up = self.is_caught_up();
        // Relaxed: the store has its own synchronization.
        self.has_caught_up.fetch_or(is_caught_up, Ordering::Relaxed) || is_caught_up
    }

    /// Whether this is a new shard that has not received the users, functions and settings yet.
    #[inline]
    pub fn lacks_shared_keys(&self) -> bool {
        // Relaxed: the store has its own synchronization.
        if self.has_shared_keys.load(Ordering::Relaxed) {
            return false;
        }
        let Some(routes) = self.store.routes() else { return false };
        let has_them = routes.own.shard == FIRST_SHARD || routes.own.copied > 0;
        self.has_shared_keys.store(has_them, Ordering::Relaxed);
        !has_them
    }

    /// Whether the node knows which shard it belongs to, if any. Until it has loaded its state, a
    /// node of a shard has no slot map, just as one of a cluster without shards.
    pub fn knows_shard(&self) -> bool {
        self.has_caught_up_once() || self.store.routes().is_some()
    }

    /// The last entry that the store shows, or that a witness has passed.
    pub fn applied_index(&self) -> u64 {
        match self.replica.get() {
            Some(replica) if self.config.is_witness => replica.applied_index(),
            _ => self.store.summary().applied_index,
        }
    }

    /// Whether this node leads, and is no witness.
    #[inline]
    pub fn leads(&self) -> bool {
        self.leading_term().is_ok()
    }

    /// The registrations and the blocked clients that this node holds as the leader.
    pub(crate) fn blocked_clients(&self) -> presence::Counts {
        if self.leads() { self.blocked_clients.lock(|counts| *counts) } else { presence::Counts::default() }
    }

    fn leading_term(&self) -> Result<Term, Error> {
        match self.replica.get().ok_or(Error::refused(Refusal::Starting))?.standing() {
            (Role::Leader, ..) if self.config.is_witness => Err(Error::refused(Refusal::NoLeader)),
            (Role::Leader, term, _) => Ok(term),
            (_, _, leader) => Err(Error::NotExecuted { reason: Refusal::NotLeader, leader }),
        }
    }

    /// How long a request may wait for a leader to appear: time for two elections in a row, the
    /// second after a split vote.
    #[inline]
    pub fn leader_timeout(&self) -> Duration {
        self.config.election_timeout * 4 + self.round_trip() * 12
    }

    /// Returns how far a log may lag behind the leader's and still count as current.
    #[inline]
    pub fn max_lag(&self) -> Duration {
        ALLOWED_LAG + self.leader_timeout()
    }

    /// The round trip that timeouts allow for, see [`Replica::longest_round_trip`].
    #[inline]
    pub fn round_trip(&self) -> Duration {
        // Relaxed: no other data depends on it.
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    pub(crate) fn set_round_trip(&self, longest: Duration) {
        self.round_trip_us.store(longest.as_micros() as u64, Ordering::Relaxed);
    }

    /// Returns the deadline for a call to a member. `near` is the time that the call needs within
    /// one data centre. The deadline leaves time to connect and log in first.
    #[inline]
    pub fn call_deadline(&self, near: Duration) -> Instant {
        time::now() + near + self.round_trip() * 6
    }

    /// Waits until the store has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// This node loads or does not lead, or no majority confirms it until `deadline`.
    pub fn confirm(&self, deadline: Instant, mode: ReadMode) -> Result<(), Error> {
        self.await_load(deadline)?;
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
    /// [`Error::OutcomeUnknown`] if any operation of the batch may take effect. Any other error
    /// says why none does.
    pub(crate) fn execute<'a, T: Operation>(
        &self,
        batch: impl Into<Operations<'a, T>>,
        options: RequestOptions,
    ) -> Result<Vec<Answer<T>>, Error> {
        let needs_of = |batch: &[T]| batch.iter().map(T::needs).fold(Needs::default(), Needs::with);
        let mut batch = batch.into();
        let mut needs = needs_of(&batch);
        if needs.lua
            && let Some(answer) = batch[0].answer_at_once(&self.scripts)
        {
            return Ok(vec![Ok(answer)]);
        }
        let together = T::together(&batch, needs);
        if together < batch.len() {
            batch = batch.prefix(together);
            needs = needs_of(&batch);
        }
        let Needs { writes, lua } = needs;
        if !writes && let Some(answers) = T::read(self, &batch, lua, options)? {
            return Ok(answers);
        }
        if let Some((slots, pause)) = self.store.capture.throttle()
            && batch.iter().any(|it| matches!(it.route(), Route::Slot(slot) if slots.contains(slot)))
        {
            time::sleep(pause);
        }
        self.write(&batch, lua, options)
    }

    /// Appends `entries` entries with the leader's time. Each of them removes some expired keys.
    ///
    /// # Errors
    /// The error is never [`Error::OutcomeUnknown`], because the call is safe to repeat.
    pub(crate) fn log_time(&self, entries: usize, deadline: Instant) -> Result<(), Error> {
        self.remove_expired(entries, expiry::FIRST_KEYS, deadline)
    }

    /// As [`Group::log_time`]. Each entry removes about `keys` at most.
    fn remove_expired(&self, entries: usize, keys: usize, deadline: Instant) -> Result<(), Error> {
        match self.execute(&vec![BackgroundTask::Time { keys }; entries], RequestOptions::until(deadline)) {
            Err(Error::OutcomeUnknown { .. }) => Err(Error::refused(Refusal::DeadlineExceeded)),
            result => result.map(drop),
        }
    }

    /// Sends a batch through the executor.
    fn write<T: Operation>(
        &self,
        batch: &Operations<'_, T>,
        needs_lua: bool,
        options: RequestOptions,
    ) -> Result<Vec<Answer<T>>, Error> {
        loop {
            if let Some(answers) = self.write_once(batch, needs_lua, options)? {
                return Ok(answers);
            }
            if T::IS_THROTTLED {
                self.wait_at_gate::<T>(batch, options.deadline);
            }
            if time::now() >= options.deadline {
                return Err(Error::refused(Refusal::Overloaded));
            }
        }
    }

    /// Makes one attempt of [`Group::write`]. Returns `None` if the attempt has no effect and may
    /// be repeated.
    #[inline(always)]
    fn write_once<T: Operation>(
        &self,
        operations: &Operations<'_, T>,
        needs_lua: bool,
        options: RequestOptions,
    ) -> Result<Option<Vec<Answer<T>>>, Error> {
        if T::IS_THROTTLED {
            self.throttle_write(&options);
        }
        let early_reads = if needs_lua { None } else { T::read_early(self, operations, &options) };
        let (job, handle) = Job::new(operations, needs_lua, early_reads, options);
        match self.jobs.send_until(job, options.deadline) {
            Ok(()) => {}
            Err(channel::SendTimeoutError::Timeout(_)) => return Err(Error::refused(Refusal::Overloaded)),
            Err(channel::SendTimeoutError::Closed(_)) => return Err(Error::refused(Refusal::Stopping)),
        }
        let mut finished = handle.wait(options.deadline);
        if let Ok((answers, _)) = &mut finished
            && answers.pop_if(roll_calls::is_postponed).is_some()
            && answers.is_empty()
        {
            self.roll_calls.wait(options.deadline);
            return Ok(None);
        }
        match finished {
            Ok((answers, None)) => Ok(Some(answers)),
            // The batch has no entry whose commit would prove that this node still led. So a read
            // barrier must confirm that.
            Ok((answers, Some(term))) => {
                self.confirm(options.deadline, options.read_mode)?;
                Ok((self.leading_term()? == term).then_some(answers))
            }
            Err(JobError::Again) => Ok(None),
            Err(JobError::Final(error)) => Err(error),
        }
    }

    /// Queues a background task unless the queue is full, and does not wait for it.
    fn try_queue(&self, task: BackgroundTask, options: RequestOptions) {
        let (job, _) = Job::new(&Operations::from(&[task]), false, None, options);
        let _ = self.jobs.try_send(job);
    }
}

/// Converts the error of a proposal into that of the client.
fn from_propose(error: &ProposeError) -> Error {
    match *error {
        ProposeError::NotLeader { leader } => Error::NotExecuted { reason: Refusal::NotLeader, leader },
        ProposeError::Overloaded => Error::refused(Refusal::Overloaded),
        ProposeError::Transferring { to } => {
            Error::NotExecuted { reason: Refusal::Transferring, leader: Some(to) }
        }
        ProposeError::TooLarge { .. } => Error::Rejected { message: error.to_string() },
        ProposeError::Stopped => Error::refused(Refusal::Stopping),
        ProposeError::OutcomeUnknown { reason } => Error::OutcomeUnknown { reason: reason.to_owned() },
    }
}

/// Converts the error of a read barrier into that of the client. A read is always safe to retry.
fn from_read(error: ReadError) -> Error {
    match error {
        ReadError::NotLeader { leader } => Error::NotExecuted { reason: Refusal::NotLeader, leader },
        ReadError::Stopped => Error::refused(Refusal::Stopping),
        ReadError::Overloaded => Error::refused(Refusal::Overloaded),
        ReadError::TimedOut => Error::refused(Refusal::DeadlineExceeded),
    }
}
