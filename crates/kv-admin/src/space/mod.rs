//! Measures the free [`Space`] and carries out the [rule for the disk](kv_node::storage::forecast):
//! starts snapshots, slows writers, and trims the history for readers of changes. On a full disk it
//! makes room, or lets another node lead.

mod files;
mod followers;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{offload, time};
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::view::MemberView;
use kv_node::storage::directory;
use kv_node::storage::forecast::{self, Facts, Plan, Stage, needed_bytes};
use kv_node::storage::space::{Space, measure};
use kv_process::background::Job;
use kv_process::runtime::spawn_for;
use kv_store::machine::KvMachine;
use raft_core::core::{Index, Role};
use raft_core::replica::{DiskPressure, Replica};

use crate::dashboard::journal::Journal;
use files::SnapshotFiles;
use followers::Followers;

/// Interval between two checks of the free space.
const PERIOD: Duration = Duration::from_millis(200);

/// The interval while the log grows and its rate is limited.
const BUSY_PERIOD: Duration = Duration::from_millis(50);

/// The interval while more is free than can be written in it and the log hardly grows, so that an
/// idle node seldom wakes up.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// More than a disk can write in [`IDLE_PERIOD`].
const PLENTY: u64 = 16 << 30;

/// The growth between two checks at which a log counts as busy.
const BUSY_BYTES: u64 = 128 << 10;

/// Interval in which a node with a full disk takes a snapshot, and a leader looks for a successor.
/// Files are released no more often, except after a snapshot.
const RELIEF_PERIOD: Duration = Duration::from_secs(2);

/// An urgent snapshot that has failed is retried after this time.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// Time after which a snapshot that is neither written nor received counts as stalled.
const STALL_TIME: Duration = Duration::from_secs(10);

/// A witness gets no byte of its snapshot until the leader has saved it, which may take this long.
const LEADERS_SAVE_TIME: Duration = Duration::from_secs(600);

pub struct SpaceWatch {
    config: Arc<Config>,
    space: Arc<Space>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    journal: Arc<Journal>,
}

impl SpaceWatch {
    pub fn new(
        config: &Arc<Config>,
        space: &Arc<Space>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        journal: &Arc<Journal>,
    ) -> Arc<SpaceWatch> {
        Arc::new(SpaceWatch {
            config: Arc::clone(config),
            space: Arc::clone(space),
            group: Arc::clone(group),
            members: Arc::clone(members),
            journal: Arc::clone(journal),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "watch-space", |it| it.watch_space());
    }

    /// Watches the disk from the start of the replica until the node stops.
    fn watch_space(&self) {
        let replica = self.group.replica();
        let mut history = History::new(time::now());
        let mut followers = Followers::default();
        while !self.group.is_stopping() {
            let facts = self.gather(replica, &mut history);
            self.group.failures.note(Job::DiskSpace, &facts);
            let status = replica.status();
            let mut own_rate = None;
            let mut has_plenty = false;
            match facts {
                Ok(facts) => {
                    let plan = forecast::plan(&facts);
                    self.carry_out(replica, &facts, &plan, &mut history);
                    own_rate = plan.own_rate.map(|rate| (rate, self.group.id()));
                    has_plenty = facts.free >= plan.min_free + PLENTY && history.saving.is_none();
                }
                // Without an answer the log finds out by itself, and waits.
                Err(_) => self.end_restraints(replica),
            }
            let rate =
                own_rate.into_iter().chain(followers.rate(&status, replica.members(), &self.members)).min();
            // A full disk refuses what adds data, and removals are what it needs.
            self.group.throttle.set_rate(rate.filter(|_| !self.space.is_full()));
            if self.space.is_full() && time::now() >= history.relieved + RELIEF_PERIOD {
                self.relieve(replica, &mut history);
                history.relieved = time::now();
            }
            let is_busy = status.wal_bytes >= history.wal_bytes + BUSY_BYTES;
            history.wal_bytes = status.wal_bytes;
            self.group.stop.tick(match (is_busy, has_plenty) {
                (true, _) if rate.is_some() => BUSY_PERIOD,
                (false, true) => IDLE_PERIOD,
                _ => PERIOD,
            });
        }
        self.end_restraints(replica);
        self.group.throttle.set_rate(None);
    }

    /// Measures the disk, and what the node has on it.
    fn gather(&self, replica: &Replica<KvMachine>, history: &mut History) -> io::Result<Facts> {
        let path = directory::path(&self.config.settings.data, self.group.id());
        let store = &self.group.store;
        let leaders = self.group.config.is_witness.then(|| self.leaders_snapshot_bytes(history));
        let snapshot = leaders.unwrap_or_else(|| forecast::snapshot_bytes(&store.summary()));
        let (files, obsolete, (free, total)) = offload(|| {
            // Bytes move between files and the free space meanwhile. One of the two sums has them.
            let reclaimable = || {
                let files =
                    SnapshotFiles::measure(self.space.volume(), &path, replica.disk_use().named_snapshot);
                (files, replica.disk_use().obsolete_bytes)
            };
            let before = reclaimable();
            let space = measure(&self.space, &path, snapshot)?;
            let sum =
                |(files, obsolete): &(SnapshotFiles, u64)| files.own + files.newer + files.part + obsolete;
            let (files, obsolete) = std::cmp::max_by_key(before, reclaimable(), sum);
            io::Result::Ok((files, obsolete, space))
        })?;
        let now = time::now();
        let used = replica.disk_use();
        history.named_bytes = files.named;
        history.part.note(Some(files.part), now);
        history.newer.note(Some(files.newer), now);
        history.saved.note(used.saving.map(|(bytes, _)| bytes), now);
        // A snapshot in progress keeps its size when keys are removed.
        let (frozen_snapshot, frozen_data) = history.saving.unwrap_or_default();
        let snapshot = snapshot.max(frozen_snapshot);
        let data = leaders.unwrap_or_else(|| store.view().memory_bytes()).max(frozen_data);
        history.saving = used.saving.map(|_| (snapshot, data));
        // The next snapshot first removes the part of a transfer that has stopped.
        let abandoned = if history.part.has_stalled(now) { files.part } else { 0 };
        // Only a later snapshot removes one that a crash has kept the log from naming.
        let newer = if history.newer.has_stalled(now) { 0 } else { files.newer };
        let restart = store.view().restart_time(used.uncovered_bytes);
        let replay_limit =
            forecast::replay_limit(used.uncovered_bytes, restart, self.config.settings.snapshot_replay_ms);
        Ok(Facts {
            free: free + abandoned,
            total,
            reclaimable: files.own + newer + files.part - abandoned + obsolete,
            snapshot,
            log: used.log_bytes,
            uncovered: used.uncovered_bytes,
            log_limit: forecast::log_limit(data, replica.config().snapshot_log_bytes).min(replay_limit),
            stage: match used.saving {
                Some((bytes, elapsed)) => Stage::Saving { bytes, elapsed },
                None => Stage::Idle { blocked: history.blocked_since.map_or(Duration::ZERO, |at| now - at) },
            },
        })
    }

    /// A witness has no data by which to estimate its next snapshot, so it asks the leader.
    fn leaders_snapshot_bytes(&self, history: &mut History) -> u64 {
        let (bytes, ask_at) = &mut history.leaders_snapshot;
        if time::now() >= *ask_at {
            let leader = self.members.status_of_leader();
            *bytes = leader.map_or(*bytes, |it| forecast::snapshot_bytes_of(it.keys, it.live_bytes));
            *ask_at = time::now() + IDLE_PERIOD;
        }
        *bytes
    }

    fn carry_out(&self, replica: &Replica<KvMachine>, facts: &Facts, plan: &Plan, history: &mut History) {
        let now = time::now();
        self.space.note_scarcity(facts.free, needed_bytes(facts.snapshot, facts.total));
        self.look(facts.free, plan.min_free);
        replica.set_disk_pressure(plan.pressure);
        let kept = replica.history().bytes;
        replica.set_snapshot_room(Some(facts.free + facts.reclaimable + kept));
        let settings = &self.config.settings;
        // A quota does not show in the free bytes.
        let percent = if self.space.is_full() { 0 } else { settings.changes_disk_percent as u64 };
        self.group.trim_history(settings.changes_retention, forecast::history_limit(facts, kept, percent));
        replica.hurry_snapshot(plan.hurries_snapshot);
        let is_saving = history.saving.is_some();
        let is_blocked = plan.pressure == DiskPressure::NoSnapshot && !is_saving;
        history.blocked_since = is_blocked.then(|| history.blocked_since.unwrap_or(now));

        let has_failed = replica.snapshot_failures().save.is_some();
        if plan.starts_snapshot && (!has_failed || now >= history.triggered + RETRY_PERIOD) {
            replica.trigger_snapshot();
            history.triggered = now;
        }
        let named = replica.disk_use().named_snapshot;
        let may_release = now >= history.released.0 + RELIEF_PERIOD || named > history.released.1;
        if let Some(release) = plan.release.filter(|_| may_release) {
            replica.release_files(release);
            history.released = (now, named);
        }
        // A follower whose snapshots do not end must not slow the cluster.
        let awaits_leader = self.group.config.is_witness
            && history.saved.bytes == Some(0)
            && replica.snapshot_failures().receive.is_none()
            && now < history.saved.since + LEADERS_SAVE_TIME;
        let is_stuck = has_failed || is_saving && history.saved.has_stalled(now) && !awaits_leader;
        self.space.set_asked_rate(plan.asked_rate.filter(|_| !is_stuck));
        // Without new entries no snapshot begins, so nothing would end the pause.
        let status = replica.status();
        let can_save = is_saving || status.applied_index > status.snapshot_index;
        let may_pause = !is_stuck && (can_save || !plan.pauses_catch_up);
        replica.pause_catch_up(plan.pauses_catch_up && may_pause);
        let limit = plan.pauses_after.filter(|_| may_pause);
        replica.pause_catch_up_at(limit.map(|bytes| replica.log_position() + bytes));
    }

    fn end_restraints(&self, replica: &Replica<KvMachine>) {
        replica.set_disk_pressure(DiskPressure::None);
        replica.set_snapshot_room(None);
        replica.hurry_snapshot(false);
        replica.pause_catch_up(false);
        replica.pause_catch_up_at(None);
        self.space.set_asked_rate(None);
    }

    /// Notes whether the disk is full, and reports a change.
    fn look(&self, free: u64, needed: u64) {
        if !self.space.note(free, needed) {
            return;
        }
        if self.space.is_full() {
            tracing::error!(
                target: "kvserver::admin::space",
                free_bytes = free,
                needed_bytes = needed,
                "the disk is full: writes that add data are refused until there is room; delete keys or free space"
            );
            self.journal.note_warning(format!("The disk of node {} is full.", self.group.id()));
        } else {
            tracing::info!(
                target: "kvserver::admin::space",
                free_bytes = free,
                "the disk has room again: all writes are taken"
            );
            self.journal.note_event(format!("The disk of node {} has free space again.", self.group.id()));
        }
    }

    /// Removes what can be removed, and lets another node lead if it has room.
    fn relieve(&self, replica: &Replica<KvMachine>, history: &mut History) {
        let status = replica.status();
        let free = self.space.free_bytes();
        let is_useful = if self.group.config.is_witness {
            let (next, _) = history.leaders_snapshot;
            let replaced = replica.disk_use().uncovered_bytes + history.named_bytes;
            free > next && forecast::is_worth_fetching(next, replaced)
        } else {
            free > self.group.store.summary().live_bytes
        };
        if is_useful && status.applied_index > status.snapshot_index {
            replica.trigger_snapshot();
        }
        let unwritten = (status.persisted_index < status.last_log_index).then_some(status.persisted_index);
        let log_waits = unwritten.is_some() && unwritten == history.unwritten_after;
        history.unwritten_after = unwritten;
        if status.role != Role::Leader {
            // The node cannot store the entries that have removed data, so its own state stays
            // large.
            if log_waits
                && let Some(leader) = self.members.status_of_leader()
                && free > forecast::snapshot_bytes_of(leader.keys, leader.live_bytes)
            {
                replica.replace_log(leader.applied_index);
            }
            return;
        }
        let peers = status.peers.iter().map(|peer| peer.id);
        let without_room = Vec::from_iter(peers.filter(|id| !self.members.has_room(*id)));
        if without_room.len() < status.peers.len() {
            tracing::info!(
                target: "kvserver::admin::space",
                "transferring the leadership to a node whose disk has room"
            );
            self.group.transfer_leadership(&without_room);
        }
    }
}

/// What the watch remembers from one check to the next.
struct History {
    /// While a snapshot is in progress: the most that a snapshot and the data have taken since.
    saving: Option<(u64, u64)>,
    /// On a witness: the size of a snapshot of the leader, and when to ask for it again.
    leaders_snapshot: (u64, Instant),
    /// The bytes of the snapshot in progress, and of the one that is being received.
    saved: Progress,
    part: Progress,
    /// See [`SnapshotFiles::newer`].
    newer: Progress,
    /// See [`SnapshotFiles::named`].
    named_bytes: u64,
    /// The last durable entry when a full disk was last relieved, if later ones were not written
    /// yet.
    unwritten_after: Option<Index>,
    /// Since when files that will be freed take the room of the next snapshot.
    blocked_since: Option<Instant>,
    /// What the log had written at the last check.
    wal_bytes: u64,
    /// When the watch has last started a snapshot, and relieved a full disk.
    triggered: Instant,
    relieved: Instant,
    /// When it has last released files, and the snapshot that the log named then.
    released: (Instant, Index),
}

impl History {
    fn new(now: Instant) -> History {
        History {
            saving: None,
            leaders_snapshot: (0, now),
            saved: Progress { bytes: None, since: now },
            part: Progress { bytes: None, since: now },
            newer: Progress { bytes: None, since: now },
            named_bytes: 0,
            unwritten_after: None,
            blocked_since: None,
            wal_bytes: 0,
            triggered: now,
            relieved: now,
            released: (now, 0),
        }
    }
}

/// The size of a file that should grow, and since when it has that size.
struct Progress {
    bytes: Option<u64>,
    since: Instant,
}

impl Progress {
    fn note(&mut self, bytes: Option<u64>, now: Instant) {
        if bytes != self.bytes {
            *self = Progress { bytes, since: now };
        }
    }

    fn has_stalled(&self, now: Instant) -> bool {
        now >= self.since + STALL_TIME
    }
}
