//! `Survey`: what an upkeep reports to the fiber of the archiver.

use std::time::Duration;

use kv_archive::catalog::Stored;
use kv_archive::format::{Name, Timeline};
use raft_core::core::Index;

/// What a listing has shown.
pub(super) struct Survey {
    /// The timeline of the writer, and what its end needs, if that is whole.
    pub(super) timeline: Timeline,
    pub(super) chain: Option<Chain>,
    pub(super) is_forked: bool,
    pub(super) rivals: Option<[Timeline; 2]>,
    /// The damaged objects that are gone.
    pub(super) removed: Vec<Name>,
    /// The last entry of the base that this upkeep has uploaded.
    pub(super) uploaded: Option<Index>,
    /// The first and the last moment of all ranges, and the gaps between and in them.
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
    pub(super) gaps: u64,
    /// The pause before the next upkeep, and the bytes of log objects that end it. `None` after a
    /// new base, which becomes a part of a range with the next log object.
    pub(super) next: Option<(Duration, u64)>,
}

/// Where the objects begin that the latest moment needs, and which other timelines are known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain {
    pub(super) base: Stored,
    /// The entry before the first log object that continues the base.
    pub(super) first_after: Index,
    pub(super) newest: Timeline,
    pub(super) rivals: Option<[Timeline; 2]>,
}
