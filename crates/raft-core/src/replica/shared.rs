//! State that the owner fiber, the apply fiber, the log thread and the handles share: marks that
//! only grow, counters, the published status, and the end of the replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Notify, Spin, WaitGroup, oneshot};
use fiber_runtime::{Handle, time};

use crate::core::{Body, EntryId, Index, Membership, Message, NodeId, Role, Term, Ticket, is_about_apply};
use crate::wal::WalStats;

use super::disk_use::DiskState;
use super::error::ReplicaError;
use super::failures::{Activity, Hangs};
use super::loading::LoadProgress;
use super::pending::Gauge;
use super::published::{Apart, Copies, Numbers};
use super::reads::{Freshness, NextRounds, Stamp};
use super::snapshot_health::SnapshotFailures;
use super::status::{ReplicaCounters, ReplicaStatus};

/// Most answers to heartbeats that are set aside. More go to the queue of the owner and wake it.
const MAX_WAITING_ANSWERS: usize = 256;

const ROLES: [Role; 4] = [Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader];

/// State shared by the parts of one replica.
pub(super) struct Shared {
    pub(super) is_witness: bool,
    /// On a witness: the entry that its next snapshot must include. Written by the apply fiber.
    /// Relaxed: it publishes nothing.
    pub(super) wanted_snapshot: AtomicU64,
    /// Highest ticket that is durable. Written by the log thread.
    persisted: AtomicU64,
    /// Highest index that is applied and shown to readers. Written by the apply fiber.
    applied: AtomicU64,
    /// Whether the owner must be notified of applied entries. Written by the owner.
    awaits_applied: AtomicBool,
    /// Until when the state may be read without asking the others, in nanoseconds since the machine
    /// has booted; 0 if not. Written by the owner.
    lease_until: Numbers<1>,
    /// Written by the owner, before it informs any other node.
    commit_index: Numbers<1>,
    /// 1 if this node leads as the only voter. Written by the owner, after `commit_index`.
    leads_alone: Numbers<1>,
    /// Confirmed reads. Relaxed: it publishes nothing.
    reads: Apart<AtomicU64>,
    /// The role's place in [`ROLES`], the term, whether a leader is known, and the leader. Written
    /// by the owner, as is `last_entry`.
    standing: Numbers<4>,
    last_entry: Numbers<2>,
    pub(super) freshness: Freshness,
    pub(super) next_rounds: NextRounds,
    /// See [`Replica::set_read_stamp`](super::Replica::set_read_stamp).
    pub(super) stamp: Stamp,
    /// Written by the owner.
    pub(super) log_memory_bytes: AtomicU64,
    /// Whether a nudge is queued and not handled yet.
    nudged: AtomicBool,
    stopping: AtomicBool,
    /// See [`Replica::caught_up`](super::Replica::caught_up). Written by the owner.
    caught_up: AtomicBool,
    /// See [`Replica::remembers`](super::Replica::remembers). Written by the owner.
    remembers: AtomicBool,
    /// The queue of the apply fiber was full: the owner must be notified when there is room.
    pub(super) apply_is_full: AtomicBool,
    pub(super) refused: AtomicU64,
    /// Answers to heartbeats may wait for the next round of the owner. Written by the owner, before
    /// it sends anything.
    answers_may_wait: AtomicBool,
    /// The answers that wait.
    answers: Spin<Vec<Message>>,
    /// Bytes of messages that wait for the owner.
    pub(super) queued_bytes: AtomicUsize,
    pub(super) snapshots_sent: AtomicU64,
    pub(super) snapshots_installed: AtomicU64,
    pub(super) snapshot_failures: Spin<SnapshotFailures>,
    /// Written by the owner, as is `log_read_failure`.
    pub(super) hangs: Spin<Hangs>,
    pub(super) log_read_failure: Spin<Option<String>>,
    /// Written by the apply fiber.
    pub(super) activity: Spin<Activity>,
    pub(super) progress: LoadProgress,
    /// See [`Replica::decline_leadership`](super::Replica::decline_leadership). Relaxed: it
    /// publishes nothing.
    pub(super) declines: AtomicBool,
    /// See [`Replica::distrust_state`](super::Replica::distrust_state). Relaxed, as above.
    pub(super) is_distrusted: AtomicBool,
    /// A snapshot is being frozen or written.
    pub(super) is_saving: AtomicBool,
    /// The bytes that all frozen states have written, or that a witness has received. Relaxed: it
    /// publishes nothing.
    pub(super) saved_bytes: AtomicU64,
    pub(super) disk: DiskState,
    /// The last entry that the state machine has taken, also within a batch. Relaxed, too.
    pub(super) apply_position: AtomicU64,
    /// The snapshot that the next start needs; zero if there is none. Written by the owner.
    pub(super) newest_snapshot: Spin<EntryId>,
    /// The last snapshot that the state machine has restored. The files of the log may have
    /// uncommitted entries up to here. Written by the apply fiber, before `applied`.
    pub(super) restored: AtomicU64,
    /// See `StateMachine::wants_history`. Relaxed: the event of a snapshot orders it.
    pub(super) wants_history: AtomicBool,
    pub(super) gauge: Arc<Gauge>,
    pub(super) runtime: Handle,
    /// The parts that still run.
    pub(super) running: WaitGroup,
    status: Spin<ReplicaStatus>,
    /// Notified when another leader becomes known, and when the replica is asked to stop.
    leader_changed: Notify,
    /// The members in effect. Written by the owner.
    members: Copies<Membership>,
    /// See [`Replica::cluster`](super::Replica::cluster). Written by the apply fiber.
    cluster: AtomicU64,
    wal: Spin<WalStats>,
    ending: Spin<Ending>,
    /// Queues [`ReplicaEvent::Nudge`](super::event::ReplicaEvent::Nudge) if there is room. If there
    /// is none, the owner has other events to handle anyway.
    nudge: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct Ending {
    error: Option<Arc<ReplicaError>>,
    /// The text of `error`, with the message of a panic.
    reason: Option<String>,
    waiters: Vec<oneshot::Sender<()>>,
    is_over: bool,
}

impl Shared {
    pub(super) fn new(
        id: NodeId,
        is_witness: bool,
        gauge: Gauge,
        progress: LoadProgress,
        nudge: Box<dyn Fn() + Send + Sync>,
    ) -> Shared {
        let status = ReplicaStatus {
            id,
            role: Role::Follower,
            term: 0,
            leader: None,
            commit_index: 0,
            applied_index: 0,
            last_log_index: 0,
            persisted_index: 0,
            snapshot_index: 0,
            backlog_bytes: 0,
            waiting_reads: 0,
            fsyncs: 0,
            wal_bytes: 0,
            wal: WalStats::default(),
            counters: ReplicaCounters::default(),
            pending_commands: 0,
            stopped: None,
            situation: None,
            peers: Vec::new(),
        };
        Shared {
            is_witness,
            wanted_snapshot: AtomicU64::new(0),
            persisted: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            awaits_applied: AtomicBool::new(true),
            lease_until: Numbers::new(),
            commit_index: Numbers::new(),
            leads_alone: Numbers::new(),
            reads: Apart::default(),
            standing: Numbers::new(),
            last_entry: Numbers::new(),
            freshness: Freshness::new(),
            next_rounds: NextRounds::new(),
            stamp: Stamp::new(),
            log_memory_bytes: AtomicU64::new(0),
            nudged: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            caught_up: AtomicBool::new(false),
            remembers: AtomicBool::new(false),
            apply_is_full: AtomicBool::new(false),
            refused: AtomicU64::new(0),
            answers_may_wait: AtomicBool::new(false),
            answers: Spin::new(Vec::new()),
            queued_bytes: AtomicUsize::new(0),
            snapshots_sent: AtomicU64::new(0),
            snapshots_installed: AtomicU64::new(0),
            snapshot_failures: Spin::default(),
            hangs: Spin::default(),
            log_read_failure: Spin::default(),
            activity: Spin::default(),
            progress,
            declines: AtomicBool::new(false),
            is_distrusted: AtomicBool::new(false),
            is_saving: AtomicBool::new(false),
            saved_bytes: AtomicU64::new(0),
            disk: DiskState::default(),
            apply_position: AtomicU64::new(0),
            newest_snapshot: Spin::default(),
            restored: AtomicU64::new(0),
            wants_history: AtomicBool::new(false),
            gauge: Arc::new(gauge),
            runtime: Handle::current(),
            running: WaitGroup::new(),
            status: Spin::new(status),
            leader_changed: Notify::new(),
            cluster: AtomicU64::new(0),
            members: Copies::new(&Membership::default()),
            wal: Spin::new(WalStats::default()),
            ending: Spin::new(Ending::default()),
            nudge,
        }
    }

    /// Sets the snapshot with which the log begins, and the members there.
    pub(super) fn begin_at(&self, snapshot: EntryId, members: &Membership) {
        self.applied.store(snapshot.index, Ordering::SeqCst);
        self.restored.store(snapshot.index, Ordering::SeqCst);
        self.newest_snapshot.lock(|newest| *newest = snapshot);
        self.set_cluster(members.cluster());
        self.set_members(members);
    }

    /// Makes the owner check the marks. Cheap if a nudge is queued already.
    ///
    /// A change of a mark stores the mark first and then nudges. The owner takes the nudge first
    /// and then reads the marks. So the owner either reads the new mark or is nudged again.
    pub(super) fn nudge(&self) {
        if !self.nudged.swap(true, Ordering::SeqCst) {
            (self.nudge)();
        }
    }

    pub(super) fn let_answers_wait(&self, may_wait: bool) {
        self.answers_may_wait.store(may_wait, Ordering::SeqCst);
        // The answers that wait are urgent now.
        if !may_wait && self.answers.lock(|answers| !answers.is_empty()) {
            self.nudge();
        }
    }

    /// Keeps answers to heartbeats for the next round of the owner, so that an idle leader is not
    /// woken by each of them. Returns the messages if they are of another kind, or urgent, or too
    /// many.
    pub(super) fn set_aside(&self, messages: Vec<Message>) -> Result<(), Vec<Message>> {
        let term = self.term();
        // Reports of stalls must keep their order.
        let can_wait = |message: &Message| {
            matches!(message.body, Body::HeartbeatResponse(it) if !is_about_apply(it.read_token))
                && message.term == term
        };
        if !self.answers_may_wait.load(Ordering::SeqCst) || !messages.iter().all(can_wait) {
            return Err(messages);
        }
        self.answers.lock(|answers| {
            if answers.len() + messages.len() > MAX_WAITING_ANSWERS {
                return Err(messages);
            }
            answers.extend(messages);
            Ok(())
        })
    }

    pub(super) fn take_answers(&self) -> Vec<Message> {
        self.answers.lock(std::mem::take)
    }

    /// Called before the owner reads the marks.
    pub(super) fn take_nudge(&self) {
        self.nudged.store(false, Ordering::SeqCst);
    }

    pub(super) fn persisted(&self) -> Ticket {
        self.persisted.load(Ordering::SeqCst)
    }

    pub(super) fn set_persisted(&self, ticket: Ticket) {
        self.persisted.store(ticket, Ordering::SeqCst);
        self.nudge();
    }

    pub(super) fn applied(&self) -> Index {
        self.applied.load(Ordering::SeqCst)
    }

    pub(super) fn set_applied(&self, index: Index) {
        self.applied.store(index, Ordering::SeqCst);
        if self.awaits_applied.load(Ordering::SeqCst) {
            self.nudge();
        }
    }

    /// Sets whether the owner must be notified of applied entries. After setting it to true, the
    /// owner must check the mark.
    pub(super) fn await_applied(&self, awaits: bool) {
        self.awaits_applied.store(awaits, Ordering::SeqCst);
    }

    pub(super) fn set_lease(&self, until: Option<Duration>) {
        let until = until.map_or(0, |until| u64::try_from(until.as_nanos()).unwrap_or(u64::MAX));
        self.lease_until.set([until]);
    }

    pub(super) fn commit_index(&self) -> Index {
        self.commit_index.get()[0]
    }

    pub(super) fn set_commit_index(&self, index: Index) {
        self.commit_index.set([index]);
    }

    pub(super) fn set_leads_alone(&self, leads_alone: bool) {
        self.leads_alone.set([leads_alone.into()]);
    }

    /// Returns the index of a read that has nothing to wait for: this node leads as the only voter,
    /// and has applied what is committed. A learner may have shown that much.
    pub(super) fn immediate_read_index(&self) -> Option<Index> {
        if self.leads_alone.get() == [0] || self.is_stopping() {
            return None;
        }
        Some(self.commit_index()).filter(|index| *index <= self.applied())
    }

    pub(super) fn count_reads(&self, count: u64) {
        self.reads.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Whether this node leads, and no other leader could have acknowledged anything before this
    /// call.
    pub(super) fn has_lease(&self) -> bool {
        // Most nodes have no lease, and reading the clock takes longer. A lease that ends after
        // this check was valid at the time that the clock showed.
        if self.lease_until.get() == [0] {
            return false;
        }
        let now = time::since_boot().as_nanos();
        now < u128::from(self.lease_until.get()[0])
    }

    pub(super) fn term(&self) -> Term {
        self.standing().1
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.standing().2
    }

    /// Waits until a leader is known. `None` at `deadline`, or if the replica ends before.
    pub(super) fn wait_leader(&self, deadline: Instant) -> Option<NodeId> {
        loop {
            let change = self.leader_changed.notified();
            let leader = self.leader();
            if leader.is_some() || self.is_stopping() || !change.wait_until(deadline) {
                return leader;
            }
        }
    }

    #[inline]
    pub(super) fn standing(&self) -> (Role, Term, Option<NodeId>) {
        let [role, term, has_leader, leader] = self.standing.get();
        (ROLES[role as usize], term, (has_leader != 0).then_some(NodeId(leader)))
    }

    pub(super) fn last_entry(&self) -> EntryId {
        let [term, index] = self.last_entry.get();
        EntryId { term, index }
    }

    pub(super) fn set_last_entry(&self, last: EntryId) {
        self.last_entry.set([last.term, last.index]);
    }

    pub(super) fn members(&self) -> Arc<Membership> {
        self.members.get()
    }

    pub(super) fn set_members(&self, next: &Membership) {
        self.members.set(next);
    }

    pub(super) fn cluster(&self) -> u64 {
        self.cluster.load(Ordering::Relaxed)
    }

    pub(super) fn set_cluster(&self, cluster: u64) {
        self.cluster.store(cluster, Ordering::Relaxed);
    }

    /// Updates the published status.
    pub(super) fn publish(&self, update: impl FnOnce(&mut ReplicaStatus)) {
        let has_new_leader = self.status.lock(|status| {
            let before = status.leader;
            update(status);
            let role = ROLES.iter().position(|role| *role == status.role).expect("all roles are listed");
            let leader = status.leader.unwrap_or_default().0;
            self.standing.set([role as u64, status.term, status.leader.is_some().into(), leader]);
            status.leader != before
        });
        if has_new_leader {
            self.leader_changed.notify_all();
        }
    }

    /// Bytes written to the log since the start, and those that it had then. Only grows.
    pub(super) fn wal_written(&self) -> u64 {
        self.wal.lock(|wal| wal.bytes + wal.opened_bytes)
    }

    pub(super) fn wal_stats(&self) -> WalStats {
        self.wal.lock(|wal| *wal)
    }

    pub(super) fn set_wal_stats(&self, stats: WalStats) {
        self.wal.lock(|wal| *wal = stats);
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        let mut status = self.status.lock(|status| status.clone());
        let wal = self.wal.lock(|wal| *wal);
        status.applied_index = self.applied();
        status.fsyncs = wal.syncs;
        status.wal_bytes = wal.bytes;
        status.wal = wal;
        status.pending_commands = self.gauge.commands();
        status.counters.reads = self.reads.0.load(Ordering::Relaxed);
        status.counters.refused = self.refused.load(Ordering::Relaxed);
        status.counters.snapshots_sent = self.snapshots_sent.load(Ordering::Relaxed);
        status.counters.snapshots_installed = self.snapshots_installed.load(Ordering::Relaxed);
        status.stopped = self.ending.lock(|ending| ending.reason.clone());
        if status.stopped.is_none() && self.is_stopping() {
            status.stopped = Some("it was asked to".to_owned());
        }
        status
    }

    pub(super) fn set_caught_up(&self, caught_up: bool) {
        self.caught_up.store(caught_up, Ordering::Relaxed);
    }

    pub(super) fn set_remembers(&self, remembers: bool) {
        self.remembers.store(remembers, Ordering::Relaxed);
    }

    pub(super) fn remembers(&self) -> bool {
        self.remembers.load(Ordering::Relaxed)
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed) && !self.is_stopping()
    }

    pub(super) fn apply_hangs(&self) -> bool {
        self.hangs.lock(|hangs| hangs.apply.is_some())
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Asks the owner to end.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.leader_changed.notify_all();
        self.nudge();
    }

    /// Ends the replica because of an error. The first one counts.
    pub(super) fn fail(&self, error: ReplicaError) {
        let reason = error.to_string();
        self.fail_with_reason(error, &reason);
    }

    pub(super) fn fail_by_panic(&self, part: &'static str, message: Option<&str>) {
        let error = ReplicaError::Panicked(part);
        let reason = message.map_or_else(|| error.to_string(), |message| format!("{error}: {message}"));
        self.fail_with_reason(error, &reason);
    }

    fn fail_with_reason(&self, error: ReplicaError, reason: &str) {
        let error = Arc::new(error);
        let is_first = self.ending.lock(|ending| {
            let is_first = ending.error.is_none();
            ending.error.get_or_insert_with(|| error.clone());
            ending.reason.get_or_insert_with(|| reason.to_owned());
            is_first
        });
        if is_first {
            tracing::error!(error = %reason, "the replica stops");
        }
        self.stop();
        self.end();
    }

    /// Wakes all threads and fibers that wait for the end.
    pub(super) fn end(&self) {
        let waiters = self.ending.lock(|ending| {
            ending.is_over = true;
            std::mem::take(&mut ending.waiters)
        });
        for waiter in waiters {
            let _ = waiter.send(());
        }
    }

    pub(super) fn error(&self) -> Option<Arc<ReplicaError>> {
        self.ending.lock(|ending| ending.error.clone())
    }

    /// Waits until the replica has ended. Returns the error if it was not asked to stop.
    pub(super) fn wait_end(&self) -> Option<Arc<ReplicaError>> {
        let (waiter, woken) = oneshot::channel();
        let is_over = self.ending.lock(|ending| {
            if !ending.is_over {
                ending.waiters.push(waiter);
            }
            ending.is_over
        });
        if !is_over {
            // An error means that the replica was dropped, too.
            let _ = woken.recv();
        }
        self.error()
    }
}
