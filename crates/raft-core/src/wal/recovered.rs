//! The results of recovery: the contents of a log, and its segments.

use std::path::PathBuf;

use crate::core::{Entry, HardState, Index, SnapshotMeta};

use super::segment::SegmentHeader;

/// The contents of a log when it was opened.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The newest snapshot in the log.
    pub snapshot: Option<SnapshotMeta>,
    /// All entries after the snapshot, without gaps.
    pub entries: Vec<Entry>,
    /// The batch that was being written when the node stopped, if it had to be cut.
    pub torn: Option<TornTail>,
}

impl Recovered {
    /// Index of the last entry, in the log or in the snapshot.
    pub fn last_index(&self) -> Index {
        let snapshot = self.snapshot.as_ref().map_or(0, |meta| meta.last.index);
        self.entries.last().map_or(snapshot, |entry| entry.id.index)
    }
}

/// A torn batch: it was never durable, so no promise depends on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment.
    pub path: PathBuf,
    /// Where the batch started.
    pub offset: u64,
    /// The first sector of it that was not written.
    pub missing_at: u64,
}

/// A segment that was read.
#[derive(Clone, Debug)]
pub(super) struct SegmentInfo {
    pub(super) path: PathBuf,
    pub(super) header: SegmentHeader,
    pub(super) bytes: u64,
    /// Highest index of any entry in it; 0 if there is none.
    pub(super) max_index: Index,
}
