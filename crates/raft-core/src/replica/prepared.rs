//! `Prepared`: a node whose directory is read. It starts the threads and fibers of a replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fiber_rpc::trace::SpanSink;
use fiber_runtime::sync::channel::{self, Receiver, Sender};
use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::{FiberBuilder, Handle, sim};

use crate::core::{Effect, EntryId, Restored};
use crate::members::{Inquirer, notes, random_number};
use crate::snapshot::Spool;
use crate::wal::{self, Disk, Recovered, Wal, WalError, WalEvent};

use super::apply::Apply;
use super::config::ReplicaConfig;
use super::error::ReplicaError;
use super::event::ReplicaEvent;
use super::evicted::{Backlog, LOG_MEMORY_BYTES};
use super::handle::{Opened, Replica};
use super::history::OnDisk;
use super::loading::{LoadProgress, LoadStage};
use super::observer::Observer;
use super::origin::Origin;
use super::owner::{Owner, Parts};
use super::pending::{Readers, Waiting};
use super::results::Results;
use super::roster::Roster;
use super::schedule::Sizes;
use super::shared::Shared;
use super::snapshots::Receiving;
use super::state_machine::StateMachine;
use super::storage::{self, Storage};
use super::{APPLY_WORKER, MANY_WORKERS, STACK_BYTES, WORKER};

/// Most writes in the queue of the log thread, and most jobs in that of the apply fiber; more wait
/// with the owner.
const MAX_QUEUED_JOBS: usize = 1024;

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

/// A node whose directory is read, and that does not take part in the cluster yet.
pub struct Prepared<S: StateMachine, D: Disk> {
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) origin: Origin,
    pub(super) disk: Arc<D>,
    machine: S,
    pub(super) is_witness: bool,
    /// `None` if the directory is empty or damaged.
    pub(super) storage: Option<Storage<D>>,
    /// Why the directory cannot be used.
    pub(super) damage: Option<ReplicaError>,
    pub(super) progress: LoadProgress,
    log_memory: u64,
    unapplied_memory: u64,
    asks_for_lease: bool,
    applies_on: ApplyThread,
    stall_timeout: Duration,
    pub(super) spans: Option<Arc<dyn SpanSink>>,
    pub(super) guard: Option<(Arc<Roster>, Arc<dyn Inquirer>)>,
    on_open: Option<OnOpen<S>>,
}

/// See [`Prepared::on_open`].
type OnOpen<S> = Box<dyn FnOnce(&Replica<S>) + Send>;

impl<S: StateMachine, D: Disk> Prepared<S, D> {
    /// Reads the directory. Simulations set the memory of applied entries, so that short logs are
    /// read from disk.
    pub(crate) fn new(
        mut origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        progress: LoadProgress,
        log_memory: Option<u64>,
    ) -> Result<Prepared<S, D>, ReplicaError> {
        config.validate().map_err(ReplicaError::Config)?;
        let is_witness = machine.is_witness();
        if origin.incarnation == 0 {
            origin.incarnation = random_number();
        }
        let prepared = Prepared {
            config: Arc::new(config),
            origin,
            disk,
            machine,
            is_witness,
            storage: None,
            damage: None,
            progress,
            log_memory: log_memory.unwrap_or(if is_witness {
                LOG_MEMORY_BYTES / 4
            } else {
                LOG_MEMORY_BYTES
            }),
            unapplied_memory: u64::MAX,
            asks_for_lease: false,
            applies_on: ApplyThread::Own,
            stall_timeout: STALL_TIMEOUT,
            spans: None,
            guard: None,
            on_open: None,
        };
        prepared.load(Prepared::read)
    }

    /// Runs `work` on a thread, and shows its progress.
    fn load(mut self, work: fn(&mut Self) -> Result<(), ReplicaError>) -> Result<Self, ReplicaError> {
        let progress = self.progress.clone();
        progress.note_read(LoadStage::Open, 0, 0);
        let loaded = super::snapshots::load_aside(move || work(&mut self).map(|()| self));
        progress.end_read(0);
        loaded
    }

    /// Opens the log if there is one. Blocks the thread.
    fn read(&mut self) -> Result<(), ReplicaError> {
        let dir = &self.config.dir;
        if storage::has_data(&*self.disk, dir).map_err(WalError::io("list", dir))? {
            let path = dir.join(notes::REFUSED);
            if let Some(reason) = notes::read(&*self.disk, &path).map_err(WalError::io("read", &path))? {
                return Err(ReplicaError::Refused(format!(
                    "{}. An earlier start has found that; to check again, remove {}",
                    reason.trim(),
                    path.display()
                )));
            }
            match self.open() {
                Err(error) if error.is_damage() => self.damage = Some(error),
                opened => return opened,
            }
        } else {
            self.disk.create_dir(dir).map_err(WalError::io("create", dir))?;
        }
        // A new log needs a state machine in its initial state.
        let durable = if self.is_witness { 0 } else { self.machine.durable_index() };
        let has_restored = self.progress.get().is_some_and(|loading| loading.stage == LoadStage::Restore);
        if durable > 0 || has_restored && !self.is_witness {
            return Err(self.damage.take().unwrap_or_else(|| storage::state_ahead(durable, 0)));
        }
        Ok(())
    }

    /// Opens the log, or makes one. Blocks the thread.
    fn open(&mut self) -> Result<(), ReplicaError> {
        let Prepared { config, origin, machine, disk, log_memory, progress, .. } = self;
        self.storage = Some(storage::open(config, origin, machine, disk.clone(), *log_memory, progress)?);
        Ok(())
    }

    /// Lets the node ask for a lease when it leads, see [`Replica::has_lease`]. The other nodes
    /// need not do so.
    pub fn with_lease(mut self) -> Prepared<S, D> {
        self.asks_for_lease = true;
        self
    }

    /// Runs the state machine on a worker of the caller's runtime, and not on a thread of its own.
    /// With four or more workers, that is worker 1. While batches are large, the state machine
    /// [borrows a spare worker](fiber_runtime::run_stage).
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
        self.storage.as_ref().map_or(self.origin.incarnation, |storage| storage.wal.incarnation())
    }

    /// Gives the node a roster of the application, with its own [`Conf`](crate::members::Conf), and
    /// its own way to ask the other nodes.
    pub fn with_roster(mut self, roster: Arc<Roster>, inquirer: Arc<dyn Inquirer>) -> Prepared<S, D> {
        self.guard = Some((roster, inquirer));
        self
    }

    /// Calls `callback` as soon as [`Replica::is_open`]. Clones of the handle that it gets do not
    /// keep the node running.
    pub fn on_open(mut self, callback: impl FnOnce(&Replica<S>) + Send + 'static) -> Prepared<S, D> {
        self.on_open = Some(Box::new(callback));
        self
    }

    /// Gives the spans of the log to an exporter, for commands and reads whose fiber works in a
    /// recorded [`TraceContext`](fiber_rpc::trace::TraceContext).
    pub fn with_spans(mut self, sink: Arc<dyn SpanSink>) -> Prepared<S, D> {
        self.spans = Some(sink);
        self
    }

    /// Makes the log from the origin if there is none, and starts the parts behind `replica`. See
    /// [`Parts::incarnations`].
    pub(super) fn launch(
        self,
        replica: &Replica<S>,
        inbox: Receiver<ReplicaEvent<S::Output>>,
        incarnations: Option<(Vec<u64>, u16)>,
    ) -> Result<(), ReplicaError> {
        let Prepared {
            config,
            machine,
            storage,
            log_memory,
            unapplied_memory,
            asks_for_lease,
            applies_on,
            stall_timeout,
            spans,
            on_open,
            ..
        } = if self.storage.is_some() { self } else { self.load(Prepared::open)? };
        let Storage { wal, recovered, evicted, store, durable, members, snapshot_bytes } =
            storage.expect("the log is open");
        let Replica { shared, events, transport, .. } = replica;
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

        let (wal_jobs, wal_inbox) = channel::bounded(MAX_QUEUED_JOBS);
        let (apply_jobs, apply_inbox) = channel::bounded(MAX_QUEUED_JOBS);
        shared.begin_at(last, &members);
        shared.set_wal_stats(wal.stats());

        transport.identify(&identity, incarnation);
        let backlog = Backlog { reader: Arc::new(wal.reader()), marks: evicted.marks.clone() };
        let files = Box::new(OnDisk { log: backlog.reader.clone(), snapshots: store.clone() });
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
            incarnations,
        };
        let restored = Restored { hard_state, snapshot, entries, applied: last.index };
        if let Some(observer) = &config.observer {
            show_start(&**observer, restored.clone(), &backlog)?;
        }
        // A snapshot of the leader may replace the log before any entry is applied.
        shared.wants_history.store(machine.wants_history(), Ordering::Relaxed);
        let owner = Owner::new(parts, restored)?;

        start_log(wal, wal_inbox, events.clone(), shared)?;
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
            has_spare_worker: false,
        };
        let work = part(shared, "apply", move || apply.run(machine, backlog, &apply_inbox));
        start_apply(work, applies_on)?;
        let snapshots = Box::new(Receiving {
            shared: shared.clone(),
            store: store.clone(),
            events: events.clone(),
            id,
            spool: Mutex::new(Some(Spool::new(store))),
        });
        if let Some(roster) = replica.roster() {
            roster.open(shared.clone(), identity.clone(), incarnation);
        }
        let opened = Opened { identity, incarnation, snapshots, files };
        assert!(replica.opened.set(opened).is_ok(), "a replica opens one log");
        let builder = FiberBuilder::new().name("raft-owner").worker(WORKER).stack_size(STACK_BYTES);
        drop(builder.spawn(part(shared, "owner", move || owner.run())));
        if let Some(callback) = on_open {
            callback(replica);
        }
        Ok(())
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
pub(super) fn part<F: FnOnce()>(shared: &Arc<Shared>, name: &'static str, work: F) -> impl FnOnce() + use<F> {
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
    let builder = super::apply::fiber();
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
