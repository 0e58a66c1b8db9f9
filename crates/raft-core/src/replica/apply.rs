//! The apply fiber: owns the state machine, applies committed entries, and wakes the clients that
//! wait for them.
//!
//! The state machine has its own thread. A worker would not be enough, because a server puts peer
//! connections on any worker. The thread costs two switches for each batch, so kvserver, whose
//! store is in memory, uses a worker. Entries are applied in groups of 32, or of 32 KiB, with a
//! yield in between, so that heartbeats continue while a node replays its log. While batches are
//! large, the fiber [borrows a spare worker](run_stage).

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::sync::channel::{Receiver, RecvTimeoutError, Sender};
use fiber_runtime::{Batch, FiberBuilder, offload, run_stage, time};

use crate::core::{EntryId, EntryKind, Index, Marks, Membership, NodeId, Run, SnapshotMeta};
use crate::snapshot::SnapshotStore;
use crate::wal::{Disk, WalError};

use super::config::ReplicaConfig;
use super::error::ReplicaError;
use super::event::ReplicaEvent;
use super::evicted::Backlog;
use super::failures::Activity;
use super::pending::{Admission, Expectation, Readers, Waiting};
use super::reads::Reply;
use super::results::{Claim, Results};
use super::schedule::{Allowance, Since, Sizes};
use super::shared::Shared;
use super::snapshots;
use super::state_machine::{FrozenState, StateMachine};
use super::witness;

/// A job of the apply fiber, in the order of the core's effects.
pub(super) enum ApplyJob<O> {
    /// The fiber applies these committed entries.
    Entries(Vec<Run>),
    /// These commands were appended by this node; their clients wait for the results.
    Expect(Vec<Expectation<O>>),
    /// A client forwards commands to the leader, so the fiber keeps the results for that client.
    KeepResults(Weak<Admission>),
    /// The leader has committed the commands that a client has forwarded.
    Claim(Claim<O>),
    /// These readers wait until `index` is applied.
    Read { index: Index, reply: Reply<Index> },
    /// The fiber replaces the state by this snapshot.
    Restore(SnapshotMeta),
    /// The fiber takes a snapshot now. With `is_needed`, it does so even if nothing was applied
    /// since the last snapshot.
    Snapshot { is_needed: bool },
    /// A peer asks for a snapshot that includes this entry. The fiber takes one if the
    /// [`Allowance`] permits it.
    SnapshotForPeer(Index),
    /// A snapshot is saved. The next one may have become due meanwhile.
    Saved,
}

impl<O> ApplyJob<O> {
    /// Whether the job only serves clients that have given up.
    pub(super) fn is_abandoned(&self) -> bool {
        match self {
            ApplyJob::KeepResults(client) => client.strong_count() == 0,
            ApplyJob::Claim(claim) => claim.reply.is_closed(),
            ApplyJob::Read { reply, .. } => reply.is_closed(),
            _ => false,
        }
    }
}

/// Entries applied before other fibers of the worker may run.
const ENTRIES_PER_SLICE: usize = 32;

/// The bytes of entries in a slice. It ends with the run that exceeds them.
const BYTES_PER_SLICE: u64 = 32 << 10;

/// Bytes of entries that are applied before readers see them, rounded up to whole slices. Until
/// then a state machine may have to keep the old state beside the new one.
const BYTES_PER_SHOW: u64 = 64 << 10;

/// The time between two yields on a spare worker. A yield after each slice would leave most of
/// that worker to its other fibers.
const TURN: Duration = Duration::from_millis(1);

/// The entries, or their bytes, that make a [large batch](Batch::Large).
const LARGE_ENTRIES: usize = 256;
const LARGE_BYTES: usize = 128 << 10;

/// Jobs taken from the queue at once.
const MAX_GATHERED_JOBS: usize = 256;

pub(super) struct Apply<S: StateMachine, D: Disk> {
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) shared: Arc<Shared>,
    pub(super) store: Arc<SnapshotStore<D>>,
    pub(super) events: Sender<ReplicaEvent<S::Output>>,
    pub(super) waiting: Waiting<S::Output>,
    pub(super) results: Results<S::Output>,
    /// Memory for the results of a run.
    pub(super) outputs: Vec<S::Output>,
    /// See [`StateMachine::durable_index`]. Until `last` reaches it the state is ahead of the log,
    /// and the state machine neither applies nor freezes.
    pub(super) durable: Index,
    /// Whether some commands may be traced.
    pub(super) has_traces: bool,
    pub(super) readers: Readers,
    /// The last applied entry. `members` are the members as of that entry.
    pub(super) last: EntryId,
    pub(super) members: Membership,
    /// Entries since the last snapshot.
    pub(super) entries_since: u64,
    pub(super) bytes_since: u64,
    /// The value of [`Shared::wal_written`] at the last snapshot.
    pub(super) wal_mark: u64,
    pub(super) sizes: Arc<Spin<Sizes>>,
    /// How long the last freeze took.
    pub(super) freeze_took: Duration,
    /// Whether the log has grown much since the snapshot in progress began.
    pub(super) is_late: Arc<AtomicBool>,
    /// Whether the last snapshot could not be written.
    pub(super) is_missing: Arc<AtomicBool>,
    /// Whether the fiber runs on a spare worker now.
    pub(super) has_spare_worker: bool,
}

/// `Outputs` collects the results of a run, and reports that progress to the watchdog.
struct Outputs<'a, O> {
    list: &'a mut Vec<O>,
    /// The entry before the run.
    applied: Index,
    shared: &'a Shared,
}

impl<O> Extend<O> for Outputs<'_, O> {
    #[inline]
    fn extend<I: IntoIterator<Item = O>>(&mut self, outputs: I) {
        self.list.extend(outputs);
        self.shared.apply_position.store(self.applied + self.list.len() as Index, Ordering::Relaxed);
    }
}

impl<S: StateMachine, D: Disk> Apply<S, D> {
    /// Applies the backlog, and then works until the owner has ended.
    pub(super) fn run(mut self, mut machine: S, backlog: Backlog<D>, jobs: &Receiver<ApplyJob<S::Output>>) {
        // If a snapshot of the leader has replaced the backlog, its job is in the queue.
        let backlog_end = backlog.marks.edge().index;
        if let Err(error) = self.apply_backlog(&mut machine, backlog) {
            return self.shared.fail(error);
        }
        // A restore takes the state machine to another thread.
        let mut held = Some(machine);
        let mut gathered = Vec::new();
        let mut upkeep_at = None;
        let mut allowance = Allowance::default();
        run_stage(fiber, |has_spare_worker| {
            if !receive(jobs, &mut gathered, upkeep_at) {
                return Break(());
            }
            self.has_spare_worker = has_spare_worker;
            let batch = size_of_batch(&gathered);
            for job in gathered.drain(..) {
                // Remaining entries are applied after the next start.
                if self.shared.is_stopping() {
                    return Break(());
                }
                if matches!(job, ApplyJob::Entries(_)) && self.last.index < backlog_end {
                    continue;
                }
                if let Err(error) = self.carry_out(job, &mut held, &mut allowance) {
                    self.shared.fail(error);
                    return Break(());
                }
            }
            self.results.answer(self.last.index);
            self.readers.wake(self.last.index);
            if upkeep_at.is_none_or(|at| at <= time::now()) {
                let pause = held.as_mut().and_then(S::upkeep);
                upkeep_at = pause.and_then(|pause| time::now().checked_add(pause));
            }
            fiber_runtime::yield_now();
            if self.shared.apply_is_full.swap(false, Ordering::SeqCst) {
                self.shared.nudge();
            }
            Continue(batch)
        });
    }

    fn carry_out(
        &mut self,
        job: ApplyJob<S::Output>,
        held: &mut Option<S>,
        allowance: &mut Allowance,
    ) -> Result<(), ReplicaError> {
        let machine = held.as_mut().expect("only a failed restore loses the state machine");
        match job {
            ApplyJob::Entries(entries) => {
                self.apply(machine, entries)?;
                self.snapshot_if_due(machine);
            }
            ApplyJob::Expect(batches) => batches.into_iter().for_each(|batch| self.waiting.expect(batch)),
            ApplyJob::KeepResults(client) => self.results.keep_for(client, self.last.index),
            ApplyJob::Claim(claim) => self.results.claim(claim),
            ApplyJob::Read { index, reply } => self.readers.add(index, reply),
            ApplyJob::Restore(meta) => *held = held.take().map(|it| self.restore(it, meta)).transpose()?,
            ApplyJob::Snapshot { is_needed } => {
                self.is_missing.fetch_or(is_needed, Ordering::SeqCst);
                self.snapshot(machine);
            }
            ApplyJob::SnapshotForPeer(wanted) => self.snapshot_for_peer(machine, wanted, allowance),
            ApplyJob::Saved => {
                if self.shared.is_witness {
                    self.note_fetched();
                }
                self.snapshot_if_due(machine);
            }
        }
        Ok(())
    }

    fn apply_backlog(&mut self, machine: &mut S, backlog: Backlog<D>) -> Result<(), ReplicaError> {
        if self.shared.is_witness {
            self.pass_backlog(machine, &backlog.marks);
            return Ok(());
        }
        let spans = backlog.read_ahead(self.last.index, &self.shared);
        while !self.shared.is_stopping()
            && let Ok(entries) = spans.recv()
        {
            self.apply(machine, Run::pack(&entries?))?;
        }
        Ok(())
    }

    /// Lets a witness count its backlog as applied. It needs none of these entries, and reading
    /// them would take several times the memory of the largest one.
    fn pass_backlog(&mut self, machine: &mut S, marks: &Marks) {
        let edge = marks.edge();
        if edge.index > self.last.index {
            self.entries_since += edge.index - self.last.index;
            self.bytes_since += marks.bytes();
            self.last = edge;
            self.shared.apply_position.store(edge.index, Ordering::Relaxed);
            self.show(machine);
        }
    }

    /// # Errors
    /// If the state machine does not know a command. The entries before it are applied.
    fn apply(&mut self, machine: &mut S, runs: Vec<Run>) -> Result<(), ReplicaError> {
        let leader = self.shared.leader();
        if self.has_traces {
            self.waiting.begin(time::now());
        }
        let mut runs = VecDeque::from(runs);
        let mut shown_bytes = self.bytes_since;
        let mut turn_end = self.has_spare_worker.then(|| time::now() + TURN);
        loop {
            let result = self.apply_slice(machine, &mut runs, leader);
            if result.is_err() || runs.is_empty() {
                self.show(machine);
                return result;
            }
            if self.bytes_since - shown_bytes >= BYTES_PER_SHOW && machine.rest_of_group() == 0 {
                shown_bytes = self.bytes_since;
                self.show(machine);
            }
            // The owner may run on this worker. Thousands of entries at once, as after a restart,
            // would keep it from its ticks, and the cluster could lose its leader.
            if turn_end.is_none_or(|end| end <= time::now()) {
                fiber_runtime::yield_now();
                turn_end = turn_end.map(|_| time::now() + TURN);
            }
        }
    }

    /// Applies the first entries of `runs`, up to [`ENTRIES_PER_SLICE`] and [`BYTES_PER_SLICE`].
    fn apply_slice(
        &mut self,
        machine: &mut S,
        runs: &mut VecDeque<Run>,
        leader: Option<NodeId>,
    ) -> Result<(), ReplicaError> {
        let count = match machine.rest_of_group() {
            0 => ENTRIES_PER_SLICE,
            rest => rest.min(ENTRIES_PER_SLICE),
        };
        let mut last = self.last.index + count as Index;
        if self.last.index < self.durable {
            last = last.min(self.durable);
        }
        let last_byte = self.bytes_since + BYTES_PER_SLICE;
        while self.last.index < last
            && self.bytes_since < last_byte
            && let Some(mut run) = runs.pop_front()
        {
            if run.last().index > last {
                runs.push_front_mut(run.clone()).narrow(last + 1, Index::MAX);
                run.narrow(0, last);
            }
            self.apply_run(machine, run, leader)?;
        }
        Ok(())
    }

    /// Applies a run that does not pass [`Apply::durable`].
    fn apply_run(
        &mut self,
        machine: &mut S,
        mut run: Run,
        leader: Option<NodeId>,
    ) -> Result<(), ReplicaError> {
        let first = run.first();
        assert_eq!(first.index, self.last.index + 1, "entries are applied in order");
        let id = |position: usize| EntryId { index: first.index + position as Index, ..first };
        if run.kind() != EntryKind::Command || first.index <= self.durable {
            for (position, payload) in run.payloads().enumerate() {
                if run.kind() == EntryKind::ConfChange {
                    self.members = Membership::decode(payload).expect("the core has read it");
                    self.shared.set_cluster(self.members.cluster());
                }
                self.waiting.applied(id(position), None, leader);
            }
            self.note_applied(&run);
            return Ok(());
        }
        let result = machine.apply_run(
            &run,
            &mut Outputs { list: &mut self.outputs, applied: self.last.index, shared: &self.shared },
        );
        let count = self.outputs.len();
        assert_eq!(count < run.len(), result.is_err(), "{count} results of {} commands", run.len());
        if count > 0 {
            run.narrow(0, id(count - 1).index);
            self.note_applied(&run);
        }
        let is_awaited = !self.waiting.is_empty() || self.results.has_clients();
        if is_awaited && !self.waiting.take_all(first, &mut self.outputs) {
            for (position, output) in self.outputs.drain(..).enumerate() {
                if let Some(output) = self.waiting.applied(id(position), Some(output), leader) {
                    self.results.applied(id(position).index, output);
                }
            }
        }
        self.outputs.clear();
        result.map_err(|source| self.unknown_command(id(count), source))
    }

    fn note_applied(&mut self, run: &Run) {
        self.last = run.last();
        self.shared.apply_position.store(self.last.index, Ordering::Relaxed);
        self.entries_since += run.len() as u64;
        self.bytes_since += run.size();
    }

    #[cold]
    fn unknown_command(&self, id: EntryId, source: io::Error) -> ReplicaError {
        let reason =
            format!("entry {} (term {}) is no command that this program knows: {source}", id.index, id.term);
        let source = io::Error::new(source.kind(), reason);
        ReplicaError::Wal(WalError::Io {
            action: "apply the log in",
            path: self.config.dir.join("wal"),
            source,
        })
    }

    /// Publishes the new state to readers first, then answers clients, then notifies the core.
    fn show(&mut self, machine: &mut S) {
        if self.last.index >= self.durable {
            machine.applied(self.last.index);
        }
        self.shared.wants_history.store(machine.wants_history(), Ordering::Relaxed);
        self.shared.set_applied(self.last.index);
        self.waiting.answer();
    }

    fn restore(&mut self, mut machine: S, meta: SnapshotMeta) -> Result<S, ReplicaError> {
        if meta.last.index <= self.last.index {
            return Ok(machine);
        }
        let (store, id, sizes) = (self.store.clone(), meta.last, self.sizes.clone());
        let durable = self.durable;
        let progress = self.shared.progress.clone();
        if self.shared.is_witness {
            self.shared.disk.end_save(false);
        }
        self.shared.disk.note_received(self.shared.wal_written());
        self.set_activity(Activity::Restore);
        let (restored, result) = snapshots::load_aside(move || {
            let result = snapshots::restore(&store, id, &mut machine, durable, &progress);
            progress.end_read(id.index);
            let bytes = store.file(id).map_or(0, |file| file.bytes());
            sizes.lock(|sizes| *sizes = Sizes::new(bytes));
            (machine, result)
        });
        self.set_activity(Activity::Apply);
        machine = restored;
        self.members = result?;
        self.shared.set_cluster(self.members.cluster());
        tracing::info!(index = meta.last.index, term = meta.last.term, "installed a snapshot");
        self.last = meta.last;
        self.shared.restored.store(meta.last.index, Ordering::SeqCst);
        self.entries_since = 0;
        self.bytes_since = 0;
        self.wal_mark = self.shared.wal_written();
        self.waiting.restored(self.last, self.shared.leader());
        self.shared.snapshots_installed.fetch_add(1, Ordering::Relaxed);
        self.show(&mut machine);
        Ok(machine)
    }

    fn snapshot_if_due(&mut self, machine: &mut S) {
        let wal_bytes = self.shared.wal_written() - self.wal_mark;
        let since = Since { entries: self.entries_since, command_bytes: self.bytes_since, wal_bytes };
        let sizes = self.sizes.lock(|sizes| *sizes);
        // The log cannot be shortened until the snapshot in progress is complete.
        let is_late = self.shared.is_saving.load(Ordering::SeqCst)
            && (sizes.is_late(&self.config, since) || self.shared.disk.is_urgent());
        self.is_late.store(is_late, Ordering::Relaxed);
        if sizes.is_due(&self.config, since) || sizes.is_quicker_than_replay(machine.replay_bytes()) {
            self.snapshot(machine);
        }
    }

    fn snapshot_for_peer(&mut self, machine: &mut S, wanted: Index, allowance: &mut Allowance) {
        let begun = self.last.index - self.entries_since;
        let is_begun = begun >= wanted && !self.is_missing.load(Ordering::SeqCst);
        if is_begun || self.shared.is_saving.load(Ordering::SeqCst) {
            return;
        }
        let sizes = self.sizes.lock(|sizes| *sizes);
        if allowance.permits(sizes, self.shared.wal_written() - self.wal_mark, time::now()) {
            self.snapshot(machine);
        }
    }

    /// Freezes the state and starts to write it in the background, one snapshot at a time.
    fn snapshot(&mut self, machine: &mut S) {
        let is_new = self.is_missing.load(Ordering::SeqCst)
            || self.entries_since > 0 && !self.shared.disk.postpones_snapshot();
        if is_new && self.shared.is_witness {
            return self.fetch();
        }
        // The file names the members and the last entry of its state.
        let is_described = !self.members.is_empty() && self.last.index >= self.durable;
        if !is_new || !is_described || self.shared.is_saving.swap(true, Ordering::SeqCst) {
            return;
        }
        self.begin_snapshot();
        let frozen = snapshots::counting_bytes(self.freeze(machine), self.shared.clone());
        let members = self.members.clone();
        let meta = SnapshotMeta { last: self.last, conf: members.conf_state() };
        let (store, events) = (self.store.clone(), self.events.clone());
        let is_missing = self.is_missing.clone();
        let (sizes, is_late) = (self.sizes.clone(), self.is_late.clone());
        let shared = self.shared.clone();
        self.shared.spawn("snapshot-save", move || {
            let written = {
                let meta = meta.clone();
                offload(move || snapshots::save_aside(store, meta, members, frozen, is_late))
            };
            // The size is recorded before the next snapshot may begin, because it decides when that
            // snapshot is due.
            written.iter().for_each(|bytes| sizes.lock(|sizes| sizes.saved(*bytes)));
            let reason = written.as_ref().err().map(io::Error::to_string);
            shared.snapshot_failures.lock(|failures| {
                failures.failed_saves += u64::from(reason.is_some());
                failures.save = reason;
            });
            is_missing.store(written.is_err(), Ordering::SeqCst);
            shared.disk.end_save(written.is_ok());
            shared.is_saving.store(false, Ordering::SeqCst);
            match written {
                Ok(bytes) => {
                    tracing::info!(index = meta.last.index, bytes, "saved a snapshot");
                    // The owner may have ended; then the event is not needed.
                    let _ = events.send(ReplicaEvent::SnapshotSaved(meta));
                }
                // The error is not fatal, because the log still has all entries. The next snapshot
                // may succeed.
                Err(error) => tracing::warn!(%error, index = meta.last.index, "cannot save a snapshot"),
            }
        });
    }

    fn begin_snapshot(&mut self) {
        self.entries_since = 0;
        self.bytes_since = 0;
        self.wal_mark = self.shared.wal_written();
        self.shared.disk.begin_save(self.wal_mark, self.shared.saved_bytes.load(Ordering::Relaxed));
    }

    /// Lets a witness ask its leader for a snapshot, one at a time.
    fn fetch(&mut self) {
        let newest = self.shared.newest_snapshot.lock(|newest| newest.index);
        if self.shared.wanted_snapshot.load(Ordering::Relaxed) <= newest {
            self.is_missing.store(false, Ordering::SeqCst);
            self.begin_snapshot();
            self.shared
                .wanted_snapshot
                .store(witness::wanted_entry(newest, self.last.index), Ordering::Relaxed);
        }
    }

    /// Called when a witness has got a snapshot.
    fn note_fetched(&mut self) {
        let (store, newest) = (self.store.clone(), self.shared.newest_snapshot.lock(|newest| *newest));
        if let Ok(file) = offload(move || store.file(newest)) {
            self.sizes.lock(|sizes| sizes.saved(file.bytes()));
        }
        if self.shared.wanted_snapshot.load(Ordering::Relaxed) <= newest.index {
            self.is_missing.store(false, Ordering::SeqCst);
            self.shared.disk.end_save(true);
        }
    }

    fn freeze(&mut self, machine: &mut S) -> Box<dyn FrozenState> {
        self.set_activity(Activity::Freeze { last_took: self.freeze_took });
        let began = time::now();
        let frozen = machine.freeze();
        self.freeze_took = time::now().saturating_duration_since(began);
        self.set_activity(Activity::Apply);
        frozen
    }

    fn set_activity(&self, next: Activity) {
        self.shared.activity.lock(|activity| *activity = next);
    }
}

pub(super) fn fiber() -> FiberBuilder {
    FiberBuilder::new().name("raft-apply").stack_size(super::STACK_BYTES)
}

fn size_of_batch<O>(jobs: &[ApplyJob<O>]) -> Batch {
    let runs = jobs.iter().flat_map(|job| if let ApplyJob::Entries(runs) = job { &runs[..] } else { &[] });
    let add = |(entries, bytes), run: &Run| (entries + run.len(), bytes + run.payload_bytes());
    let (entries, bytes) = runs.fold((0, 0), add);
    if entries >= LARGE_ENTRIES || bytes >= LARGE_BYTES { Batch::Large } else { Batch::Small }
}

/// Waits for jobs, but not beyond `deadline`. Returns false when the owner has ended.
fn receive<O>(
    jobs: &Receiver<ApplyJob<O>>,
    gathered: &mut Vec<ApplyJob<O>>,
    deadline: Option<Instant>,
) -> bool {
    match deadline {
        None => jobs.recv_many(gathered, MAX_GATHERED_JOBS).is_ok(),
        Some(at) => jobs.recv_many_until(gathered, MAX_GATHERED_JOBS, at) != Err(RecvTimeoutError::Closed),
    }
}
