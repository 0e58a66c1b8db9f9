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

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::core::{Body, Entry, EntryId, EntryKind, Index, Message};
use crate::wal;

use super::event::ReplicaEvent;
use super::handle::Replica;
use super::state_machine::StateMachine;

/// A paused follower drops all entries for [`TRIAL`] in each [`TRIAL_PERIOD`]. If the others commit
/// them meanwhile, it is not needed, and stays behind.
const TRIAL: Duration = Duration::from_millis(100);
const TRIAL_PERIOD: Duration = Duration::from_secs(1);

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

    /// While `is_paused`, this node takes only the entries that a majority cannot commit without
    /// it, and the leader sends the others again. It keeps a follower from filling the room that
    /// its own snapshot needs. If the majority needs it once it is behind, later entries wait.
    pub fn pause_catch_up(&self, is_paused: bool) {
        self.shared.disk.pauses_catch_up.store(is_paused, Ordering::Relaxed);
    }

    /// Makes this follower take no further command once [`Replica::log_position`] has reached
    /// `position`, even if the majority needs it. Commands then wait for its snapshot. Without the
    /// room for that snapshot, they would wait for ever.
    pub fn pause_catch_up_at(&self, position: Option<u64>) {
        self.shared.disk.pauses_at.store(position.map_or(0, |it| it.max(1)), Ordering::Relaxed);
    }

    /// Reports the bytes that the disk has for a snapshot of the leader. A larger one is refused
    /// before any of it is written. With `None`, which is the default, each one is tried.
    pub fn set_snapshot_room(&self, bytes: Option<u64>) {
        self.shared.disk.marks.lock(|marks| marks.snapshot_room = bytes);
    }

    /// Lets a follower whose log waits for room ask its leader for a snapshot that includes the
    /// entry `index` and the whole log, and so free that log. Call it if the leader's state at
    /// `index` fits on the disk, and again while the log still waits.
    pub fn replace_log(&self, index: Index) {
        let _ = self.events.send(ReplicaEvent::ReplaceLog(index));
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
    /// See [`Replica::pause_catch_up_at`]; 0 is never. Relaxed, too.
    pauses_at: AtomicU64,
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
    /// See [`Replica::set_snapshot_room`].
    snapshot_room: Option<u64>,
    /// When the last [`TRIAL`] began.
    trial: Option<Instant>,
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

    /// Returns the room for a snapshot of the leader, if that is less than `bytes`.
    pub(super) fn lacking_room(&self, bytes: u64) -> Option<u64> {
        self.marks.lock(|marks| marks.snapshot_room).filter(|room| *room < bytes)
    }

    /// Whether [`DiskState::drop_paused`] may drop anything. `position` returns that of the log.
    #[inline]
    pub(super) fn is_paused(&self, position: impl FnOnce() -> u64) -> bool {
        self.pauses_catch_up.load(Ordering::Relaxed) || self.is_at_limit(position)
    }

    #[inline]
    fn is_at_limit(&self, position: impl FnOnce() -> u64) -> bool {
        let limit = self.pauses_at.load(Ordering::Relaxed);
        limit > 0 && position() >= limit
    }

    /// Drops the messages that [`Replica::pause_catch_up`] and [`Replica::pause_catch_up_at`]
    /// describe. The own log ends with the entry `last`, at `position`.
    #[cold]
    pub(super) fn drop_paused(&self, messages: &mut Vec<Message>, last: Index, position: u64) {
        let is_at_limit = self.is_at_limit(|| position);
        messages.retain(|message| self.is_needed(message, last, is_at_limit));
    }

    fn is_needed(&self, message: &Message, last: Index, is_at_limit: bool) -> bool {
        let Body::AppendEntries(append) = &message.body else { return true };
        if last < append.commit_index {
            // Even an append without entries gets no answer, because a rejection would make the
            // leader send its whole window again and again.
            return false;
        }
        let Some(first) = append.entries.first().filter(|_| !append.is_trial()) else { return true };
        // A new leader may be unable to take a snapshot until its first entry is committed.
        let is_new_command =
            |entry: &Entry| entry.kind == EntryKind::Command && entry.id.term == message.term;
        if first.id.index <= append.commit_index || is_at_limit && is_new_command(first) {
            return false;
        }
        let now = time::now();
        let trial = self.marks.lock(|marks| {
            marks.trial.take_if(|began| now >= *began + TRIAL_PERIOD);
            *marks.trial.get_or_insert(now)
        });
        now >= trial + TRIAL
    }
}
