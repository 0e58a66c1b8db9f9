//! Starts a replica: opens its storage, then starts its threads and fibers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use fiber_rpc::trace::SpanSink;
use fiber_runtime::sync::channel::{self, Receiver, Sender};
use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::{FiberBuilder, Handle, sim};

use crate::core::{Effect, EntryId, Index, Membership, Restored};
use crate::snapshot::Spool;
use crate::wal::{self, Disk, Recovered, Wal, WalEvent};

use super::apply::Apply;
use super::config::ReplicaConfig;
use super::error::ReplicaError;
use super::event::ReplicaEvent;
use super::evicted::{Backlog, LOG_MEMORY_BYTES};
use super::handle::{Replica, StopWhenDropped};
use super::history::OnDisk;
use super::loading::{LoadProgress, LoadStage};
use super::observer::Observer;
use super::origin::{self, Origin};
use super::owner::{Owner, Parts};
use super::pending::{Gauge, Readers, Waiting};
use super::results::Results;
use super::schedule::Sizes;
use super::shared::Shared;
use super::snapshots::Receiving;
use super::state_machine::StateMachine;
use super::storage::{self, Storage};
use super::transport::Transport;
use super::{APPLY_WORKER, MANY_WORKERS, WORKER};

/// Most writes in the queue of the log thread, and most jobs in that of the apply fiber; more wait
/// with the owner.
const MAX_QUEUED_JOBS: usize = 1024;

/// Stack size of the fibers that run the core and the application's state machine. They are few, so
/// they have as much as a thread, whatever the runtime gives to others.
const STACK_BYTES: usize = 2 << 20;

/// Where the apply fiber runs.
#[derive(Clone, Copy)]
enum ApplyThread {
    /// Only this keeps a slow state machine from heartbeats: their connections are on any worker.
    Own,
    AnyWorker,
    Worker(usize),
}

/// See [`Prepared::with_stall_timeout`].
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A node whose storage is open, and that does not take part in the cluster yet.
pub struct Prepared<S: StateMachine, D: Disk> {
    config: Arc<ReplicaConfig>,
    storage: Storage<S, D>,
    progress: LoadProgress,
    log_memory: u64,
    unapplied_memory: u64,
    asks_for_lease: bool,
    is_guarded: bool,
    applies_on: ApplyThread,
    stall_timeout: Duration,
    incarnations: (Vec<u64>, u16),
    spans: Option<Arc<dyn SpanSink>>,
}

impl<S: StateMachine> Replica<S> {
    /// Opens the log and the newest snapshot in `config.dir`, or makes them, and starts the node.
    /// Must be called in a fiber. The state machine must be in its initial state: the snapshot is
    /// loaded and all entries after it are applied again. See [`StateMachine::durable_index`] for a
    /// state on a disk.
    ///
    /// A new log begins with the voters of `config`. An existing log has its own list of members,
    /// and a warning in the log output says if `config` names others: see
    /// [`Replica::change_members`].
    ///
    /// # Errors
    /// If the settings are invalid, the directory is in use, or its data is damaged.
    pub fn start<D: Disk>(
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        let origin = Origin::new(Membership::of_voters(&config.core.voters));
        let replica = Replica::start_from(origin, config, machine, disk, transport)?;
        let voters = &replica.config.core.voters;
        if let Some(members) = origin::other_members(voters, &replica.identity, &replica.members()) {
            let voters = origin::list(voters);
            tracing::warn!(id = %replica.id(), voters, members, "the log has other members than the configuration, and they count");
        }
        Ok(replica)
    }

    /// As [`Replica::start`], for a node that is to become a member of an existing cluster. It
    /// waits until a leader sends it the log, and the voters of the configuration are ignored. Use
    /// it for later starts of the node, too.
    ///
    /// # Errors
    /// As [`Replica::start`].
    pub fn join<D: Disk>(
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        Replica::start_from(Origin::new(Membership::default()), config, machine, disk, transport)
    }

    /// As [`Replica::start`]. A new directory begins with `origin`; an existing one must not
    /// contradict it.
    ///
    /// # Errors
    /// As [`Replica::start`], and if the directory belongs to another cluster or has other members.
    pub fn start_from<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        Replica::prepare(origin, config, machine, disk)?.start(transport)
    }

    /// Opens the storage as [`Replica::start_from`] does. The node does not take part before
    /// [`Prepared::start`].
    ///
    /// # Errors
    /// As [`Replica::start_from`]. A refused directory does not change.
    pub fn prepare<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
    ) -> Result<Prepared<S, D>, ReplicaError> {
        Replica::prepare_showing(origin, config, machine, disk, LoadProgress::default())
    }

    /// As [`Replica::prepare`]. `progress` shows what the node loads, during this call and as long
    /// as the replica runs.
    ///
    /// # Errors
    /// As [`Replica::prepare`].
    pub fn prepare_showing<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        progress: LoadProgress,
    ) -> Result<Prepared<S, D>, ReplicaError> {
        Replica::prepare_within(origin, config, machine, disk, progress, None)
    }

    /// As [`Replica::prepare_showing`]. Simulations set the memory of applied entries, so that
    /// short logs are read from disk.
    pub(crate) fn prepare_within<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        progress: LoadProgress,
        log_memory: Option<u64>,
    ) -> Result<Prepared<S, D>, ReplicaError> {
        let log_memory =
            log_memory.unwrap_or(if machine.is_witness() { LOG_MEMORY_BYTES / 4 } else { LOG_MEMORY_BYTES });
        config.validate().map_err(ReplicaError::Config)?;
        let config = Arc::new(config);
        let opened = config.clone();
        let shown = progress.clone();
        progress.note_read(LoadStage::Open, 0, 0);
        let open = move || storage::open(&opened, &origin, machine, disk, log_memory, &shown);
        let storage = super::snapshots::load_aside(open);
        progress.end_read(0);
        Ok(Prepared {
            config,
            storage: storage?,
            progress,
            log_memory,
            unapplied_memory: u64::MAX,
            asks_for_lease: false,
            is_guarded: false,
            applies_on: ApplyThread::Own,
            stall_timeout: STALL_TIMEOUT,
            incarnations: (Vec::new(), 0),
            spans: None,
        })
    }
}

impl<S: StateMachine, D: Disk> Prepared<S, D> {
    /// Lets the node ask for a lease when it leads, see [`Replica::has_lease`]. The other nodes
    /// need not do so.
    pub fn with_lease(mut self) -> Prepared<S, D> {
        self.asks_for_lease = true;
        self
    }

    /// Runs the state machine on a worker of the caller's runtime, and not on a thread of its own.
    /// With four or more workers, that is worker 1.
    ///
    /// That can save two thread switches for each batch. But a method that holds its worker for an
    /// election timeout can delay heartbeats and cause an election.
    pub fn applies_on_workers(mut self) -> Prepared<S, D> {
        self.applies_on = ApplyThread::AnyWorker;
        self
    }

    /// As [`Prepared::applies_on_workers`], on the worker with this index. Worker 0 runs the Raft
    /// core, so a commit wakes no other thread there.
    pub fn applies_on_worker(mut self, worker: usize) -> Prepared<S, D> {
        self.applies_on = ApplyThread::Worker(worker);
        self
    }

    /// Sets how long a job may make no progress before [`Replica::failures`] reports that it hangs.
    /// A leader whose state machine hangs transfers the leadership to a voter that has been ahead
    /// for this time. The default is 5 seconds. The timeout is at least ten election timeouts.
    ///
    /// The leader counts the stall timeout from the moment at which another voter has applied the
    /// entries. It adds twice the time that the voter took, or during `freeze` twice the time of
    /// its last `freeze`, but at most ten timeouts. So a command that is slow on all nodes causes
    /// no election. If no voter reports that it is ahead, the leader stays.
    ///
    /// After a fifth of the timeout, a node accepts no transfer of the leadership.
    pub fn with_stall_timeout(mut self, timeout: Duration) -> Prepared<S, D> {
        self.stall_timeout = timeout;
        self
    }

    /// See [`Core::limit_unapplied_memory`](crate::core::Core::limit_unapplied_memory).
    pub fn with_unapplied_memory(mut self, bytes: u64) -> Prepared<S, D> {
        self.unapplied_memory = bytes;
        self
    }

    /// The random number of the data directory.
    pub fn incarnation(&self) -> u64 {
        self.storage.wal.incarnation()
    }

    /// Lets the node campaign only while the list of members has one of these incarnations for it,
    /// or none. For applications that record each new data directory in the list, from their
    /// version `since` on.
    pub fn campaigns_only_as(mut self, incarnations: Vec<u64>, since: u16) -> Prepared<S, D> {
        self.incarnations = (incarnations, since);
        self
    }

    /// See [`Core::guard_against_forced_leaders`](crate::core::Core::guard_against_forced_leaders).
    pub fn guarded_against_forced_leaders(mut self) -> Prepared<S, D> {
        self.is_guarded = true;
        self
    }

    /// Gives the spans of the log to an exporter, for commands and reads whose fiber works in a
    /// recorded [`TraceContext`](fiber_rpc::trace::TraceContext).
    pub fn with_spans(mut self, sink: Arc<dyn SpanSink>) -> Prepared<S, D> {
        self.spans = Some(sink);
        self
    }

    /// Starts the node. Must be called in a fiber.
    ///
    /// # Errors
    /// As [`Replica::start`].
    pub fn start(self, transport: Arc<dyn Transport>) -> Result<Replica<S>, ReplicaError> {
        let Prepared {
            config,
            storage,
            progress,
            log_memory,
            unapplied_memory,
            asks_for_lease,
            is_guarded,
            applies_on,
            stall_timeout,
            incarnations,
            spans,
        } = self;
        let Storage { wal, recovered, evicted, store, machine, durable, members, snapshot_bytes } = storage;
        let (mut identity, incarnation) = (wal.identity().cloned().unwrap_or_default(), wal.incarnation());
        let latest = storage::members_after(&evicted, &members)?;
        if identity.members.cluster() == 0 {
            identity.members.set_cluster(storage::committed_cluster(&latest.1, &recovered));
        }
        let identity = Arc::new(identity);
        let Recovered { hard_state, snapshot, entries, torn } = recovered;
        let id = config.core.id;
        if let Some(torn) = torn {
            tracing::info!(%id, segment = %torn.path.display(), offset = torn.offset, "cut a torn batch off the log");
        }
        let last = snapshot.as_ref().map_or_else(EntryId::default, |meta| meta.last);
        let count = evicted.marks.edge().index - last.index + entries.len() as u64;
        tracing::info!(%id, term = hard_state.term, snapshot = last.index, entries = count, "storage is open");

        let (events, inbox) = channel::bounded(config.max_queued_events);
        let (wal_jobs, wal_inbox) = channel::bounded(MAX_QUEUED_JOBS);
        let (apply_jobs, apply_inbox) = channel::bounded(MAX_QUEUED_JOBS);
        let nudger = events.clone();
        let nudge = Box::new(move || {
            // If the queue is full, the owner will check the marks anyway.
            let _ = nudger.try_send(ReplicaEvent::Nudge);
        });
        let gauge = Gauge::new(config.max_pending_commands, config.max_pending_bytes);
        let is_witness = durable == Index::MAX;
        let shared = Arc::new(Shared::new(id, is_witness, gauge, last.index, &members, progress, nudge));
        shared.set_wal_stats(wal.stats());
        shared.newest_snapshot.lock(|newest| *newest = last);

        transport.identify(&identity, incarnation);
        transport.advertise(id, None);
        let backlog = Backlog { reader: Arc::new(wal.reader()), marks: evicted.marks.clone() };
        let files = Arc::new(OnDisk { log: backlog.reader.clone(), snapshots: store.clone() });
        let parts = Parts {
            config: config.clone(),
            shared: shared.clone(),
            store: store.clone(),
            transport: transport.clone(),
            events: inbox,
            sender: events.clone(),
            wal: wal_jobs,
            apply: apply_jobs,
            newest: snapshot.clone(),
            members: latest,
            evicted: evicted.marks,
            reader: backlog.reader.clone(),
            log_memory,
            unapplied_memory,
            identity: identity.clone(),
            incarnation,
            stall_timeout,
            asks_for_lease,
            is_guarded,
            incarnations,
        };
        let restored = Restored { hard_state, snapshot, entries, applied: last.index };
        if let Some(observer) = &config.observer {
            show_start(&**observer, restored.clone(), &backlog)?;
        }
        let owner = Owner::new(parts, restored)?;

        start_log(wal, wal_inbox, events.clone(), &shared)?;
        let apply = Apply {
            config: config.clone(),
            shared: shared.clone(),
            store: store.clone(),
            events: events.clone(),
            waiting: Waiting::new(),
            results: Results::new(config.max_pending_commands),
            outputs: Vec::new(),
            durable,
            has_traces: spans.is_some(),
            readers: Readers::default(),
            last,
            members,
            entries_since: 0,
            bytes_since: 0,
            wal_mark: 0,
            sizes: Arc::new(Spin::new(Sizes::new(snapshot_bytes))),
            freeze_took: Duration::ZERO,
            is_late: Arc::new(AtomicBool::new(false)),
            is_missing: Arc::new(AtomicBool::new(false)),
        };
        let work = part(&shared, "apply", move || apply.run(machine, backlog, &apply_inbox));
        start_apply(work, applies_on)?;
        let builder = FiberBuilder::new().name("raft-owner").worker(WORKER).stack_size(STACK_BYTES);
        drop(builder.spawn(part(&shared, "owner", move || owner.run())));
        let snapshots = Arc::new(Receiving {
            shared: shared.clone(),
            store: store.clone(),
            events: events.clone(),
            id,
            spool: Mutex::new(Some(Spool::new(store))),
        });
        let last = Arc::new(StopWhenDropped(shared.clone()));
        Ok(Replica {
            shared,
            config,
            identity,
            incarnation,
            events,
            snapshots,
            files,
            transport,
            spans,
            forwards: false,
            _last: last,
        })
    }
}

/// Shows an observer the whole log, and that the backlog is applied.
fn show_start<D: Disk>(
    observer: &dyn Observer,
    mut restored: Restored,
    backlog: &Backlog<D>,
) -> Result<(), ReplicaError> {
    let mut entries = Vec::new();
    while let Some(next) =
        backlog.after(restored.applied + entries.len() as u64)?.filter(|next| !next.is_empty())
    {
        entries.extend(next);
    }
    restored.entries.splice(..0, entries.iter().cloned());
    observer.started(&restored);
    if !entries.is_empty() {
        observer.stepped(&[Effect::Apply { entries }]);
    }
    Ok(())
}

/// Returns the body of a part that runs as long as the replica. A stop waits for it.
fn part<F: FnOnce()>(shared: &Arc<Shared>, name: &'static str, work: F) -> impl FnOnce() + use<F> {
    let shared = shared.clone();
    let token = shared.running.enter();
    move || {
        let _token = token;
        shared.run_part(name, work);
    }
}

/// Runs the log on a thread of its own, because a sync blocks its caller. In a simulation, runs it
/// on a fiber.
fn start_log<D: Disk, O: Send + 'static>(
    wal: Wal<D>,
    jobs: Receiver<wal::Job>,
    events: Sender<ReplicaEvent<O>>,
    shared: &Arc<Shared>,
) -> Result<(), ReplicaError> {
    let reported = shared.clone();
    let work = part(shared, "log", move || {
        let shared = reported;
        wal::serve(wal, &jobs, |event| match event {
            WalEvent::Persisted { ticket, stats } => {
                shared.set_wal_stats(stats);
                shared.set_persisted(ticket);
            }
            WalEvent::Compacted { named, stats } => {
                shared.set_wal_stats(stats);
                shared.disk.note_named(named);
                // If the queue is full, the next snapshot removes as much.
                let _ = events.try_send(ReplicaEvent::SnapshotNamed(named));
            }
            WalEvent::Failed(error) => shared.fail(ReplicaError::Wal(error)),
        });
    });
    if sim::is_simulated() {
        drop(FiberBuilder::new().name("raft-log").stack_size(STACK_BYTES).spawn(work));
        return Ok(());
    }
    std::thread::Builder::new()
        .name("raft-log".to_owned())
        .spawn(work)
        .map(drop)
        .map_err(ReplicaError::Thread)
}

fn start_apply(work: impl FnOnce() + Send + 'static, thread: ApplyThread) -> Result<(), ReplicaError> {
    let builder = FiberBuilder::new().name("raft-apply").stack_size(STACK_BYTES);
    let builder = match thread {
        ApplyThread::Own => {
            return builder.spawn_dedicated("raft-apply", work).map(drop).map_err(ReplicaError::Thread);
        }
        ApplyThread::AnyWorker if Handle::current().workers() < MANY_WORKERS => builder,
        ApplyThread::AnyWorker => builder.worker(APPLY_WORKER),
        ApplyThread::Worker(worker) => builder.worker(worker),
    };
    drop(builder.spawn(work));
    Ok(())
}
