//! Room on the disk: a node refuses writes that need more of it while it can still make room.
//!
//! ```text
//!   free space ──► less than a snapshot of the data and some log ──► "full": writes that add data are refused,
//!                                                                     snapshots remove the log before them
//!              ──► more than that, and a margin ──────────────────► writes are taken again
//! ```
//!
//! Reads, and writes that remove data, go on. A leader with a full disk hands over to a follower
//! that has room.
//!
//! Free bytes do not tell all: a quota does not show in them, and on a copy-on-write disk even an
//! overwrite needs room. So a node keeps a file `ballast`. When the file system refuses a write,
//! the node removes that file, and counts as full until it can make the file again.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fiber_runtime::{FiberBuilder, offload, time};
use kv_store::machine::KvMachine;
use kv_store::tunable::Tunable;
use raft_core::core::NodeId;
use raft_core::core::{Member, Role};
use raft_core::replica::Replica;
use raft_core::wal::{self, Disk as _, DiskFile as _};

use super::volume::Volume;
use super::{Node, directory};
use crate::background::Job;

/// Interval between two checks of the free space.
const PERIOD: Duration = Duration::from_millis(200);

/// The interval while more is free than can be written in it, so that an idle node seldom wakes up.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// More than a disk can write in [`IDLE_PERIOD`].
const PLENTY: u64 = 16 << 30;

/// Interval in which a node with a full disk takes a snapshot, and a leader looks for a successor.
const RELIEF_PERIOD: Duration = Duration::from_secs(2);

/// Room for the log: the bytes that may be written between two checks, and the next segments.
const LOG_ROOM: Tunable = Tunable::new(32 << 20, &[64 << 10]);

/// Name of the file in the directory of a node that keeps room for removals.
const BALLAST: &str = "ballast";

/// The free space of a node's disk at the last check.
pub(super) struct Space {
    volume: Volume,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
    is_full: AtomicBool,
    is_scarce: AtomicBool,
    /// The file system has refused a write, and the ballast is not back.
    is_refused: AtomicBool,
}

impl Space {
    pub(super) fn new(volume: Volume) -> Space {
        Space {
            volume,
            free_bytes: AtomicU64::new(0),
            total_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            is_scarce: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
        }
    }

    pub(super) fn volume(&self) -> &Volume {
        &self.volume
    }

    /// Bytes that this process may still write.
    pub(super) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// The error of node `id` for writes that add data, if the disk is full.
    pub(super) fn refusal(&self, id: NodeId) -> Option<String> {
        self.is_full().then(|| {
            let cause = match self.free_bytes() >> 20 {
                free @ 1.. if self.is_refused.load(Ordering::Relaxed) => {
                    format!("{free} MiB free, but writes are refused, as by a quota")
                }
                free => format!("{free} MiB free"),
            };
            format!("the disk of node {id} is full ({cause}): delete keys or free space, reads go on")
        })
    }

    /// Whether the disk may be full soon. The log then keeps no spare files.
    pub(super) fn is_scarce(&self) -> bool {
        self.is_scarce.load(Ordering::Relaxed)
    }

    /// Notes that a write in the directory of the node found no room, and gives up the ballast.
    pub(super) fn note_refusal(&self, dir: &Path) {
        self.is_refused.store(true, Ordering::Relaxed);
        self.volume.release(&dir.join(BALLAST));
    }

    /// Makes the ballast if it is missing, and notes whether there is room for it. Blocks the
    /// thread.
    fn keep_ballast(&self, dir: &Path, bytes: u64) {
        let path = dir.join(BALLAST);
        let size = self.volume.open(&path).and_then(|file| file.size());
        if size.is_ok_and(|size| size == bytes) && !self.is_refused.load(Ordering::Relaxed) {
            return;
        }
        // Twice its size must fit, or it would take back the very room that it has given.
        match self.volume.reserve(&path, bytes) {
            Err(error) if wal::is_full(&error) => self.note_refusal(dir),
            _ => self.is_refused.store(false, Ordering::Relaxed),
        }
    }

    /// Notes what is free and needed. Returns whether the disk has become full or has room again.
    pub(super) fn note(&self, free: u64, needed: u64) -> bool {
        self.free_bytes.store(free, Ordering::Relaxed);
        self.is_scarce.store(free / 2 < needed, Ordering::Relaxed);
        let was_full = self.is_full();
        // A margin keeps the answer from changing with every write.
        let margin = if was_full { needed / 8 } else { 0 };
        let is_full = free < needed + margin || self.is_refused.load(Ordering::Relaxed);
        self.is_full.store(is_full, Ordering::Relaxed);
        is_full != was_full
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

/// Watches the disk that `dir` is on, for as long as the node runs. Called in a fiber.
pub(super) fn watch(node: &Arc<Node>, replica: &Replica<KvMachine>, dir: &Path) {
    let (node, replica, dir) = (Arc::clone(node), replica.clone(), dir.to_owned());
    let body = move || {
        let (mut relieved, mut growth) = (time::now(), LogGrowth::default());
        while !node.is_stopping() {
            let (path, space) = (directory::path(&dir, node.id), Arc::clone(&node.space));
            let live_bytes = node.group.store.summary().live_bytes;
            // Without an answer the log finds out by itself, and waits.
            let mut has_plenty = false;
            let measured = offload(move || measure(&space, &path, live_bytes));
            node.group.failures.note(Job::DiskSpace, &measured);
            if let Ok((free, total)) = measured {
                look(&node, free, total);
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
            if node.space.is_full() && time::now() >= relieved + RELIEF_PERIOD {
                relieve(&node, &replica);
                relieved = time::now();
            }
            node.group.stop.tick(if has_plenty { IDLE_PERIOD } else { PERIOD });
        }
    };
    FiberBuilder::new().name("space").spawn(body).detach();
}

/// Returns [`Volume::free_and_total`] for the directory of a node, and keeps its ballast. Blocks
/// the thread.
fn measure(space: &Space, dir: &Path, live_bytes: u64) -> io::Result<(u64, u64)> {
    let (free, total) = space.volume.free_and_total(dir)?;
    if free >= needed_bytes(live_bytes, total) {
        space.keep_ballast(dir, needed_bytes(0, total) / 4);
    }
    Ok((free, total))
}

fn look(node: &Node, free: u64, total: u64) {
    let needed = needed_bytes(node.group.store.summary().live_bytes, total);
    node.space.total_bytes.store(total, Ordering::Relaxed);
    if !node.space.note(free, needed) {
        return;
    }
    if node.space.is_full() {
        tracing::error!(
            free_bytes = free,
            needed_bytes = needed,
            "the disk is full: writes that add data are refused until there is room; delete keys or free space"
        );
        node.note_warning(format!("The disk of node {} is full.", node.id));
    } else {
        tracing::info!(free_bytes = free, "the disk has room again: all writes are taken");
        node.note_event(format!("The disk of node {} has free space again.", node.id));
    }
}

/// What a node must be able to write to make room: a snapshot of its data, and its log meanwhile.
pub(super) fn needed_bytes(live_bytes: u64, total: u64) -> u64 {
    live_bytes + live_bytes / 8 + (LOG_ROOM.get() as u64).min(total / 8)
}

/// Removes what can be removed, and lets another node lead if it has room.
fn relieve(node: &Node, replica: &Replica<KvMachine>) {
    let status = replica.status();
    let fits = node.space.free_bytes() > node.group.store.summary().live_bytes;
    if fits && status.applied_index > status.snapshot_index {
        replica.trigger_snapshot();
    }
    if status.role != Role::Leader {
        return;
    }
    let members = replica.members();
    let votes = |id| members.get(id).is_some_and(Member::votes);
    let alive = status.peers.iter().filter(|peer| peer.recent_active && votes(peer.id));
    let heir = alive.filter(|peer| node.has_room(peer.id)).max_by_key(|peer| peer.match_index);
    if let Some(heir) = heir {
        tracing::info!(to = %heir.id, "transferring the leadership to a node whose disk has room");
        replica.transfer_leadership(heir.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_until_there_is_room_and_a_margin() {
        let space = Space::new(Volume::REAL);
        assert!(!space.note(100 << 20, 80 << 20) && !space.is_full());
        assert!(space.note(79 << 20, 80 << 20) && space.is_full());
        assert!(
            !space.note(81 << 20, 80 << 20) && space.is_full(),
            "the answer would change with every write"
        );
        assert!(space.note(100 << 20, 80 << 20) && !space.is_full());
    }

    #[test]
    fn after_a_refused_write_a_disk_is_full_until_the_ballast_is_back() {
        let (folder, space) = (tempfile::tempdir().unwrap(), Space::new(Volume::REAL));
        let ballast = || folder.path().join(BALLAST).metadata().ok().map(|file| file.len());
        space.keep_ballast(folder.path(), 4096);
        assert_eq!(ballast(), Some(4096));
        space.note_refusal(folder.path());
        assert!(ballast().is_none() && space.note(1 << 40, 1) && space.is_full());
        space.keep_ballast(folder.path(), 4096);
        assert!(ballast().is_some() && space.note(1 << 40, 1) && !space.is_full());
    }

    #[test]
    fn a_disk_without_room_for_a_long_log_gets_snapshots_before_it_is_full() {
        let is_urgent = |free, grown| is_snapshot_urgent(free, 1000, grown, 64);
        assert!(is_urgent(1400, 64) && !is_urgent(1400, 63) && !is_urgent(1500, 900));
        let mut growth = LogGrowth::default();
        let grown =
            [(0, 10), (7, 50), (7, 80)].map(|(snapshot, written)| growth.since_snapshot(snapshot, written));
        assert_eq!(grown, [10, 0, 30]);
    }

    #[test]
    fn a_small_disk_keeps_less_for_the_log() {
        assert_eq!(needed_bytes(0, 1 << 40), 32 << 20);
        assert_eq!(needed_bytes(8 << 20, 64 << 20), 17 << 20);
    }
}
