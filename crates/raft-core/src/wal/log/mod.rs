//! The open log: one write and one sync per batch, rotation, and removal of entries that snapshots
//! cover.
//!
//! Synchronous and single-threaded; the [writer](super::writer) loop owns it on a thread of its
//! own.
//!
//! | file | mechanism |
//! |---|---|
//! | `opening` | makes a log, or continues one that recovery has read |
//! | `append` | checks writes, and makes them durable as one batch |
//! | `rotation` | starts the next segment |
//! | `compaction` | removes the segments that a snapshot covers |
//! | `ending` | records how far the log is durable |

mod append;
mod compaction;
mod ending;
mod opening;
mod rotation;

use std::path::PathBuf;
use std::sync::Arc;

use crate::core::{Entry, EntryId, HardState, Index, Run, SnapshotMeta};
use crate::wal::config::WalConfig;
use crate::wal::disk::Disk;
use crate::wal::end::EndFile;
use crate::wal::filler::Filler;
use crate::wal::identity::Identity;
use crate::wal::open_segment::OpenSegment;
use crate::wal::reader::{Catalog, LogReader};
use crate::wal::recorder::Recorder;
use crate::wal::remains::Remains;
use crate::wal::segment::{BatchPlace, SegmentHeader};
use crate::wal::spares::Spares;
use crate::wal::stats::WalStats;
use crate::wal::terms::TermRuns;

/// A write to make durable, in the order of [`Effect::Persist`](crate::core::Effect::Persist).
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The new hard state.
    pub hard_state: Option<HardState>,
    /// A snapshot that replaces the log up to its last entry. If the log does not hold that entry,
    /// it replaces the whole log.
    pub snapshot: Option<SnapshotMeta>,
    /// Entries to append; the log is cut first where they overlap it.
    pub entries: Vec<Entry>,
}

/// A [`Write`] as the log handles it.
#[derive(Debug)]
pub(crate) struct PackedWrite {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) snapshot: Option<SnapshotMeta>,
    pub(crate) runs: Vec<Run>,
}

impl From<&Write> for PackedWrite {
    fn from(Write { hard_state, snapshot, entries }: &Write) -> PackedWrite {
        PackedWrite { hard_state: *hard_state, snapshot: snapshot.clone(), runs: Run::pack(entries) }
    }
}

/// A full segment.
struct Sealed {
    path: PathBuf,
    bytes: u64,
    max_index: Index,
    /// `None` if the file is not to be reused.
    remains: Option<Remains>,
}

/// An open log. Dropping it records its end, so that the next start detects a shorter log.
///
/// # Invariants
/// The snapshot never goes back, and a segment is removed only if the snapshot covers its entries.
/// A segment gets batches and a successor only after the segment before it is sealed. After a
/// failure no batch is written.
pub struct Wal<D: Disk> {
    disk: Arc<D>,
    dir: PathBuf,
    config: WalConfig,
    identity: Option<Identity>,
    sealed: Vec<Sealed>,
    /// How many of the first sealed segments are no longer needed.
    covered: usize,
    spares: Spares,
    /// The most bytes of segments and spares whose files may be reused.
    reusable_bytes: u64,
    /// `None` unless the writer loop runs the log.
    filler: Option<Filler>,
    end_file: EndFile<D>,
    /// `None` unless the writer loop runs the log.
    recorder: Option<Recorder<D>>,
    catalog: Arc<Catalog>,
    current: OpenSegment<D::File>,
    /// The segment before `current`, until there is room for its seal.
    unsealed: Option<(D::File, PathBuf, SegmentHeader)>,
    place: BatchPlace,
    hard_state: HardState,
    /// Whether `hard_state` is newer than what is on disk.
    deferred: bool,
    snapshot: Option<SnapshotMeta>,
    terms: TermRuns,
    buffer: Vec<u8>,
    failed: bool,
    stats: WalStats,
    _lock: D::Lock,
}

impl<D: Disk> Wal<D> {
    /// Reuses the files of at most `bytes` of segments at a time. Their marks take 0.8 % of that in
    /// memory.
    #[cfg(feature = "replica")]
    pub(crate) fn limit_reuse(&mut self, bytes: u64) {
        self.reusable_bytes = bytes;
    }

    /// The owner of the log. `None` if it was not recorded, as in a log of format version 1.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The random number that was drawn when the log was made.
    pub fn incarnation(&self) -> u64 {
        self.current.header.store
    }

    /// Whether the log accepts no more writes because of an earlier error.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Whether this entry is durable in the log.
    pub(super) fn holds(&self, id: EntryId) -> bool {
        self.terms.term(id.index) == Some(id.term)
    }

    /// Returns a reader of the durable entries, for other threads.
    pub(crate) fn reader(&self) -> LogReader<D> {
        LogReader { disk: Arc::clone(&self.disk), dir: self.dir.clone(), catalog: Arc::clone(&self.catalog) }
    }

    /// Position of the last entry, in the log or in the snapshot.
    pub fn last(&self) -> EntryId {
        let snapshot = self.snapshot.as_ref().map_or_else(EntryId::default, |meta| meta.last);
        self.terms.last().unwrap_or(snapshot)
    }

    /// The newest snapshot the log names.
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// Counters since the log was opened.
    pub fn stats(&self) -> WalStats {
        WalStats {
            segments: self.sealed.len() as u64 + 1,
            disk_bytes: self.sealed.iter().map(|segment| segment.bytes).sum::<u64>()
                + self.current.length
                + self.spares.bytes(),
            ..self.stats
        }
    }

    fn snapshot_index(&self) -> Index {
        self.snapshot.as_ref().map_or(0, |meta| meta.last.index)
    }
}
