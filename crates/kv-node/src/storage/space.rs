//! Room on the disk: a node refuses writes that need more of it while it can still make room.
//!
//! ```text
//!   free space ──► less than a snapshot of the data and some log ──► "full": writes that add data
//! are refused,                                                                     snapshots
//! remove the log before them              ──► more than that, and a margin ──────────────────►
//! writes are taken again ```
//!
//! [`forecast`](super::forecast) has the rule, which also slows writers before it comes to that.
//! Reads, and writes that remove data, go on. A leader with a full disk transfers its leadership to
//! a follower that has room.
//!
//! Free bytes do not show everything: a quota does not show in them, and on a copy-on-write disk
//! even an overwrite needs room. So a node keeps a file `ballast`. When the file system refuses a
//! write, the node removes that file, and counts as full until it can make the file again.
//!
//! Only a snapshot makes room. The log reserves space for a batch before it touches durable data,
//! so it can wait and retry. It leaves the last quarter of the ballast's room to a snapshot.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use raft_core::core::NodeId;
use raft_core::wal::{self, Disk as _, DiskFile as _};

use super::forecast::needed_bytes;
use super::volume::Volume;

/// Name of the file in the directory of a node that keeps room for removals.
const BALLAST: &str = "ballast";

/// How long after a snapshot the log may take a part of the last room, to record that snapshot.
const RECORDING_TIME: Duration = Duration::from_secs(2);

/// The free space of a node's disk at the last check.
pub struct Space {
    volume: Volume,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
    is_full: AtomicBool,
    is_scarce: AtomicBool,
    /// The file system has refused a write, and the ballast is not back.
    is_refused: AtomicBool,
    /// See [`Space::asked_rate`]; 0 is no limit.
    asked_rate: AtomicU64,
    /// When the file of a snapshot was last completed, and the bytes that were free then.
    last_snapshot: Spin<Option<(Instant, u64)>>,
}

impl Space {
    pub fn new(volume: Volume) -> Space {
        Space {
            volume,
            free_bytes: AtomicU64::new(0),
            total_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            is_scarce: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
            asked_rate: AtomicU64::new(0),
            last_snapshot: Spin::new(None),
        }
    }

    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    /// Bytes that this process may still write.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    pub fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// The bytes a second by which this node asks its leader to let the log grow at most.
    pub(crate) fn asked_rate(&self) -> Option<u64> {
        Some(self.asked_rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    pub fn set_asked_rate(&self, rate: Option<u64>) {
        self.asked_rate.store(rate.unwrap_or(0), Ordering::Relaxed);
    }

    /// The error of node `id` for writes that add data, if the disk is full.
    pub fn refusal(&self, id: NodeId) -> Option<String> {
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

    /// Notes what is free, and what the next snapshot and its reserve need.
    pub fn note_scarcity(&self, free: u64, needed: u64) {
        self.is_scarce.store(free / 2 < needed, Ordering::Relaxed);
    }

    /// Notes that a write in the directory of the node found no room, and gives up the ballast.
    pub(crate) fn note_refusal(&self, dir: &Path) {
        self.is_refused.store(true, Ordering::Relaxed);
        self.volume.release(&dir.join(BALLAST));
    }

    /// Notes that the snapshot at `path` is complete. Blocks the thread.
    pub(super) fn note_snapshot(&self, path: &Path) {
        let room = path.parent().and_then(|dir| self.volume.free_and_total(dir).ok());
        let noted = (time::now(), room.map_or(0, |(free, _)| free));
        self.last_snapshot.lock(|last| *last = Some(noted));
    }

    /// Whether the log must ask [`Space::has_room_for_log`] before a file grows.
    pub(super) fn is_rationed(&self) -> bool {
        self.is_full() || self.is_refused.load(Ordering::Relaxed)
    }

    /// Whether the log in `dir` may grow by `bytes`. Blocks the thread.
    pub(super) fn has_room_for_log(&self, dir: &Path, bytes: u64) -> bool {
        let recent =
            self.last_snapshot.lock(|last| *last).filter(|(at, _)| time::now() < *at + RECORDING_TIME);
        let is_short = |(free, total)| free < bytes + last_room(total, recent.map(|(_, left)| left));
        !self.volume.free_and_total(dir).is_ok_and(is_short)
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
    pub fn note(&self, free: u64, needed: u64) -> bool {
        self.free_bytes.store(free, Ordering::Relaxed);
        let was_full = self.is_full();
        // A margin keeps the answer from changing with every write.
        let margin = if was_full { needed / 8 } else { 0 };
        let is_full = free < needed + margin || self.is_refused.load(Ordering::Relaxed);
        self.is_full.store(is_full, Ordering::Relaxed);
        is_full != was_full
    }
}

/// Returns the bytes that the log leaves free on a full disk of `total` bytes. Without them, not
/// even the snapshot of an empty store could free the log. While the log records a snapshot that
/// has `left` some room, it may take half of them: that snapshot may free nothing.
fn last_room(total: u64, left: Option<u64>) -> u64 {
    let room = needed_bytes(0, total) / 16;
    left.map_or(room, |left| room.min(left) / 2)
}

/// Returns [`Volume::free_and_total`] for the directory of a node, and keeps its ballast. Blocks
/// the thread.
pub fn measure(space: &Space, dir: &Path, snapshot_bytes: u64) -> io::Result<(u64, u64)> {
    let (free, total) = space.volume.free_and_total(dir)?;
    space.total_bytes.store(total, Ordering::Relaxed);
    if free >= needed_bytes(snapshot_bytes, total) {
        space.keep_ballast(dir, needed_bytes(0, total) / 4);
    }
    Ok((free, total))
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
    fn the_log_can_record_a_snapshot_but_never_takes_all_room() {
        let total = 16 << 20;
        assert_eq!(last_room(total, None), 128 << 10);
        assert_eq!(last_room(total, Some(3 << 20)), 64 << 10);
        assert_eq!(last_room(total, Some(60 << 10)), 30 << 10);
    }

    #[test]
    fn after_a_refused_write_a_disk_is_full_until_the_ballast_is_back() {
        let folder = tempfile::tempdir().unwrap();
        let space = Space::new(Volume::REAL);
        let ballast = || folder.path().join(BALLAST).metadata().ok().map(|file| file.len());
        space.keep_ballast(folder.path(), 4096);
        assert_eq!(ballast(), Some(4096));
        space.note_refusal(folder.path());
        assert!(ballast().is_none() && space.note(1 << 40, 1) && space.is_full());
        space.keep_ballast(folder.path(), 4096);
        assert!(ballast().is_some() && space.note(1 << 40, 1) && !space.is_full());
    }
}
