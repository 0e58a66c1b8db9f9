//! What a replica takes of its disk, and how an application that watches the free space restrains
//! it.
//!
//! The log is shortened only by a snapshot, and a snapshot needs room beside the previous one:
//!
//! ```text
//!   | newest snapshot | log | next snapshot | log written meanwhile |   while one is saved
//!   |  freed          |freed| newest        | log                   |   some time later
//! ```
//!
//! The replica does not know the size of its disk. It reports its part as [`DiskUse`], and obeys a
//! [`DiskPressure`]. Only the application can slow its writers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::core::{Body, EntryId, Index, Message};
use crate::wal;

use super::event::ReplicaEvent;
use super::handle::Replica;
use super::state_machine::StateMachine;

/// The log and the snapshot in progress at one moment. See [`Replica::disk_use`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUse {
    /// The index of the snapshot that the log names; 0 without one. A newer snapshot replaces it
    /// here only when the segments that it covers count as obsolete.
    pub named_snapshot: Index,
    /// Bytes of the segments that stay until the next snapshot is complete.
    pub log_bytes: u64,
    /// Bytes that were written to the log since the newest durable snapshot began.
    pub uncovered_bytes: u64,
    /// Bytes that the disk gets back without a further snapshot: covered segments, spare files,
    /// and the files that this process has removed and is still freeing.
    pub obsolete_bytes: u64,
    /// For a snapshot in progress: the bytes written so far, and the time since it began.
    pub saving: Option<(u64, Duration)>,
}

/// How many further snapshots fit on the disk. See [`Replica::set_disk_pressure`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskPressure {
    /// The replica need not care.
    #[default]
    None,
    /// One fits. The leader's snapshot is received only when no own one is in progress.
    OneSnapshot,
    /// None fits until files are freed. In addition, a snapshot in progress pauses less, and the
    /// next one is postponed, unless it replaces a lost or failed one.
    NoSnapshot,
}

/// What [`Replica::release_files`] gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Release {
    /// Old snapshots that are kept for interrupted transfers. These transfers start over.
    Unused,
    /// All old snapshots, even those that are being sent, and the entries before the newest
    /// snapshot. A follower that lags then needs the newest snapshot.
    All,
}

impl<S: StateMachine> Replica<S> {
    /// Returns what the log and the snapshot in progress take of the disk. Does not block.
    pub fn disk_use(&self) -> DiskUse {
        let marks = self.shared.disk.marks.lock(|marks| *marks);
        let obsolete = self.opened.get().map_or(0, |opened| opened.files.obsolete_log_bytes());
        let progress = |began: Began| {
            let bytes = self.shared.saved_bytes.load(Ordering::Relaxed).saturating_sub(began.saved_bytes);
            (bytes, time::now().saturating_duration_since(began.at))
        };
        DiskUse {
            named_snapshot: marks.named.index,
            log_bytes: self.shared.wal_stats().disk_bytes.saturating_sub(obsolete),
            uncovered_bytes: self.shared.wal_written().saturating_sub(marks.covered),
            obsolete_bytes: obsolete + wal::unfreed_bytes(),
            saving: marks.saving.map(progress),
        }
    }

    /// Returns the bytes that the log had at the start or has written since. The number only grows.
    pub fn log_position(&self) -> u64 {
        self.shared.wal_written()
    }

    /// Reports how many snapshots fit on the disk. A postponed snapshot begins when one fits again.
    pub fn set_disk_pressure(&self, pressure: DiskPressure) {
        let is_due = self.shared.disk.marks.lock(|marks| {
            marks.pressure = pressure;
            pressure != DiskPressure::NoSnapshot && std::mem::take(&mut marks.is_postponed)
        });
        if is_due {
            self.trigger_snapshot();
        }
    }

    /// While `is_hurried`, a snapshot in progress pauses less. Requests may then wait longer.
    pub fn hurry_snapshot(&self, is_hurried: bool) {
        self.shared.disk.marks.lock(|marks| marks.is_hurried = is_hurried);
    }

    /// While `is_paused`, this node drops appends whose entries are all committed already, and
    /// the leader sends them again. It keeps a follower that catches up from filling the room that
    /// its own snapshot needs. If the majority needs this node meanwhile, later entries wait.
    pub fn pause_catch_up(&self, is_paused: bool) {
        self.shared.disk.pauses_catch_up.store(is_paused, Ordering::Relaxed);
    }

    /// Removes files that are kept only for followers, soon.
    pub fn release_files(&self, release: Release) {
        self.send(ReplicaEvent::ReleaseFiles(release));
    }
}

/// The state behind [`DiskUse`] and [`DiskPressure`].
#[derive(Default)]
pub(super) struct DiskState {
    marks: Spin<Marks>,
    /// Relaxed: it publishes nothing.
    pauses_catch_up: AtomicBool,
}

#[derive(Clone, Copy, Default)]
struct Marks {
    /// The position of the log when the newest durable snapshot began.
    covered: u64,
    /// The snapshot that the log names.
    named: EntryId,
    saving: Option<Began>,
    pressure: DiskPressure,
    /// A snapshot was due while none fitted.
    is_postponed: bool,
    /// See [`Replica::hurry_snapshot`].
    is_hurried: bool,
}

/// The beginning of the snapshot in progress.
#[derive(Clone, Copy)]
struct Began {
    at: Instant,
    log_position: u64,
    /// The bytes of all earlier snapshots.
    saved_bytes: u64,
}

impl DiskState {
    /// Returns whether a snapshot that is due must wait for room, and remembers it then. While a
    /// snapshot is in progress there is nothing to remember: no second one would begin.
    pub(super) fn postpones_snapshot(&self) -> bool {
        self.marks.lock(|marks| {
            let postpones = marks.pressure == DiskPressure::NoSnapshot;
            marks.is_postponed |= postpones && marks.saving.is_none();
            postpones
        })
    }

    pub(super) fn begin_save(&self, log_position: u64, saved_bytes: u64) {
        let began = Began { at: time::now(), log_position, saved_bytes };
        self.marks.lock(|marks| {
            marks.saving = Some(began);
            marks.is_postponed = false;
        });
    }

    pub(super) fn end_save(&self, is_durable: bool) {
        self.marks.lock(|marks| {
            if let Some(began) = marks.saving.take().filter(|_| is_durable) {
                marks.covered = marks.covered.max(began.log_position);
            }
        });
    }

    /// Notes that a snapshot of the leader covers the log up to `log_position`.
    pub(super) fn note_received(&self, log_position: u64) {
        self.marks.lock(|marks| marks.covered = log_position);
    }

    pub(super) fn note_named(&self, named: EntryId) {
        self.marks.lock(|marks| marks.named = std::cmp::max_by_key(marks.named, named, |id| id.index));
    }

    pub(super) fn named(&self) -> EntryId {
        self.marks.lock(|marks| marks.named)
    }

    /// Whether the snapshot in progress should pause less.
    pub(super) fn is_urgent(&self) -> bool {
        self.marks.lock(|marks| marks.is_hurried || marks.pressure == DiskPressure::NoSnapshot)
    }

    /// Whether a snapshot of the leader may be written now.
    pub(super) fn may_receive(&self) -> bool {
        self.marks.lock(|marks| marks.pressure == DiskPressure::None || marks.saving.is_none())
    }

    /// Drops the messages that [`Replica::pause_catch_up`] describes.
    #[inline]
    pub(super) fn drop_paused(&self, messages: &mut Vec<Message>) {
        if self.pauses_catch_up.load(Ordering::Relaxed) {
            messages.retain(|message| !is_catch_up(message));
        }
    }
}

fn is_catch_up(message: &Message) -> bool {
    let Body::AppendEntries(append) = &message.body else { return false };
    append.entries.last().is_some_and(|last| last.id.index <= append.commit_index)
}
