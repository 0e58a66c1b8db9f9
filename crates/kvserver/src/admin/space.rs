//! Measures the free [`Space`], and makes room on a full disk by snapshots or another leader.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{offload, time};
use kv_store::machine::KvMachine;
use raft_core::core::{Member, Role};
use raft_core::replica::Replica;

use crate::background::Job;
use crate::conf::Config;
use crate::group::Group;
use crate::peers::view::MemberView;
use crate::runtime::spawn_for;
use crate::storage::directory;
use crate::storage::space::{Space, measure, needed_bytes};
use crate::telemetry::dashboard::journal::Journal;

/// Interval between two checks of the free space.
const PERIOD: Duration = Duration::from_millis(200);

/// The interval while more is free than can be written in it, so that an idle node seldom wakes up.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// More than a disk can write in [`IDLE_PERIOD`].
const PLENTY: u64 = 16 << 30;

/// Interval in which a node with a full disk takes a snapshot, and a leader looks for a successor.
const RELIEF_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct SpaceWatch {
    config: Arc<Config>,
    space: Arc<Space>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    journal: Arc<Journal>,
}

impl SpaceWatch {
    pub(crate) fn new(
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

    pub(crate) fn start(self: &Arc<Self>) {
        spawn_for(self, "watch-space", |it| it.watch_space());
    }

    /// Watches the disk from the start of the replica until the node stops.
    fn watch_space(&self) {
        let replica = self.group.replica();
        let mut relieved = time::now();
        let mut growth = LogGrowth::default();
        while !self.group.is_stopping() {
            let path = directory::path(&self.config.settings.data, self.group.id());
            let space = Arc::clone(&self.space);
            let live_bytes = self.group.store.summary().live_bytes;
            // Without an answer the log finds out by itself, and waits.
            let mut has_plenty = false;
            let measured = offload(move || measure(&space, &path, live_bytes));
            self.group.failures.note(Job::DiskSpace, &measured);
            if let Ok((free, total)) = measured {
                self.look(free, total);
                let status = replica.status();
                let grown = growth.since_snapshot(status.snapshot_index, status.wal_bytes);
                if is_snapshot_urgent(
                    free,
                    needed_bytes(live_bytes, total),
                    grown,
                    replica.config().snapshot_log_bytes,
                ) {
                    replica.trigger_snapshot();
                    growth.wal_bytes = status.wal_bytes;
                }
                has_plenty = free >= needed_bytes(live_bytes, total) + PLENTY;
            }
            if self.space.is_full() && time::now() >= relieved + RELIEF_PERIOD {
                self.relieve(replica);
                relieved = time::now();
            }
            self.group.stop.tick(if has_plenty { IDLE_PERIOD } else { PERIOD });
        }
    }

    pub(crate) fn look(&self, free: u64, total: u64) {
        let needed = needed_bytes(self.group.store.summary().live_bytes, total);

        if !self.space.note(free, needed) {
            return;
        }
        if self.space.is_full() {
            tracing::error!(
                free_bytes = free,
                needed_bytes = needed,
                "the disk is full: writes that add data are refused until there is room; delete keys or free space"
            );
            self.journal.note_warning(format!("The disk of node {} is full.", self.group.id()));
        } else {
            tracing::info!(free_bytes = free, "the disk has room again: all writes are taken");
            self.journal.note_event(format!("The disk of node {} has free space again.", self.group.id()));
        }
    }

    /// Removes what can be removed, and lets another node lead if it has room.
    fn relieve(&self, replica: &Replica<KvMachine>) {
        let status = replica.status();
        let fits = self.space.free_bytes() > self.group.store.summary().live_bytes;
        if fits && status.applied_index > status.snapshot_index {
            replica.trigger_snapshot();
        }
        if status.role != Role::Leader {
            return;
        }
        let members = replica.members();
        let votes = |id| members.get(id).is_some_and(Member::votes);
        let alive = status.peers.iter().filter(|peer| peer.recent_active && votes(peer.id));
        let transferee =
            alive.filter(|peer| self.members.has_room(peer.id)).max_by_key(|peer| peer.match_index);
        if let Some(transferee) = transferee {
            tracing::info!(to = %transferee.id, "transferring the leadership to a node whose disk has room");
            replica.transfer_leadership(transferee.id);
        }
    }
}

/// The newest snapshot, and how much the log had written then.
#[derive(Default)]
struct LogGrowth {
    snapshot_index: u64,
    wal_bytes: u64,
}

impl LogGrowth {
    fn since_snapshot(&mut self, snapshot_index: u64, wal_bytes: u64) -> u64 {
        if snapshot_index != self.snapshot_index {
            *self = LogGrowth { snapshot_index, wal_bytes };
        }
        wal_bytes.saturating_sub(self.wal_bytes)
    }
}

/// The log may grow as large as the data before a snapshot is due. A disk without room for that
/// gets one after each `snapshot_log_bytes`, and not only when it is full.
fn is_snapshot_urgent(free: u64, needed: u64, grown: u64, snapshot_log_bytes: u64) -> bool {
    (needed..needed + needed / 2).contains(&free) && grown >= snapshot_log_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_without_room_for_a_long_log_gets_snapshots_before_it_is_full() {
        let is_urgent = |free, grown| is_snapshot_urgent(free, 1000, grown, 64);
        assert!(is_urgent(1400, 64) && !is_urgent(1400, 63) && !is_urgent(1500, 900));
        let mut growth = LogGrowth::default();
        let grown =
            [(0, 10), (7, 50), (7, 80)].map(|(snapshot, written)| growth.since_snapshot(snapshot, written));
        assert_eq!(grown, [10, 0, 30]);
    }
}
