//! `LoadProgress`: how far a node has come with its stored data, or with that of its leader.
//!
//! ```text
//!   start ──► Open ──► Check ──► Restore ──► Replay ──► the node serves
//!   a leader's snapshot ──► Receive ──┘
//! ```

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::core::Index;

/// Shows what a node loads, also before it has started: see
/// [`Replica::prepare_showing`](super::Replica::prepare_showing). Clones show the same node.
#[derive(Clone, Default)]
pub struct LoadProgress(Arc<Inner>);

/// The progress of a node that cannot serve from its own state yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loading {
    /// What the node does.
    pub stage: LoadStage,
    /// The part of `total` that is done.
    pub done: u64,
    /// The work of this stage, in its unit; 0 if that is not known.
    pub total: u64,
    /// When the first stage began.
    pub since: Instant,
}

/// A stage of [`Loading`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadStage {
    /// The node reads the files of its log.
    Open,
    /// The node receives a snapshot of its leader. The unit is bytes.
    Receive,
    /// The node verifies the checksum of a snapshot. The unit is bytes.
    Check,
    /// The state machine restores a snapshot. The unit is bytes.
    Restore,
    /// The state machine applies the log. The unit is entries, and the total may grow.
    Replay,
}

#[derive(Default)]
struct Inner {
    /// Whether `stages` has one. Relaxed: it publishes nothing.
    is_loading: AtomicBool,
    stages: Spin<Stages>,
}

/// Stages can overlap, and each has its own writer. The first one that is set is shown.
#[derive(Default)]
struct Stages {
    /// The stage that reads files, with the work that is done and the total.
    reading: Option<(LoadStage, u64, u64)>,
    /// The last entry of the snapshot, the bytes that have arrived, and the total.
    receiving: Option<(Index, u64, u64)>,
    /// The applied entry when the replay began, the applied entry now, and the last one.
    replaying: Option<(Index, Index, Index)>,
    since: Option<Instant>,
}

impl LoadProgress {
    /// Whether [`LoadProgress::get`] has a result. It takes no lock.
    #[inline]
    pub fn is_loading(&self) -> bool {
        self.0.is_loading.load(Ordering::Relaxed)
    }

    /// Returns the progress, or `None` if the node loads nothing.
    pub fn get(&self) -> Option<Loading> {
        self.0.stages.lock(|stages| {
            let receiving = stages.receiving.map(|(_, done, total)| (LoadStage::Receive, done, total));
            let replaying = stages
                .replaying
                .map(|(first, applied, last)| (LoadStage::Replay, applied - first, last - first));
            let (stage, done, total) = stages.reading.or(receiving).or(replaying)?;
            Some(Loading { stage, done, total, since: stages.since? })
        })
    }

    pub(super) fn note_read(&self, stage: LoadStage, done: u64, total: u64) {
        self.change(|stages| stages.reading = Some((stage, done, total)));
    }

    /// Ends the stage of [`LoadProgress::note_read`]. The state is that of entry `applied` now.
    pub(super) fn end_read(&self, applied: Index) {
        self.change(|stages| {
            stages.reading = None;
            stages.replaying = stages.replaying.map(|(_, _, last)| (applied, applied, last.max(applied)));
        });
    }

    pub(super) fn note_received(&self, snapshot: Index, done: u64, total: u64) {
        self.change(|stages| stages.receiving = Some((snapshot, done, total)));
    }

    /// Notes the state of the core: the entry up to which it loads, and the last snapshot that it
    /// does not need.
    pub(super) fn note_core(&self, applied: Index, loads_until: Option<Index>, needless: Index) {
        self.change(|stages| {
            stages.receiving.take_if(|(snapshot, ..)| *snapshot <= needless);
            let first = stages.replaying.map_or(applied, |(first, ..)| first);
            let applied = applied.max(first);
            stages.replaying = loads_until.map(|last| (first, applied, last.max(applied)));
        });
    }

    fn change(&self, change: impl FnOnce(&mut Stages)) {
        let now = time::now();
        self.0.stages.lock(|stages| {
            change(stages);
            let is_loading =
                stages.reading.is_some() || stages.receiving.is_some() || stages.replaying.is_some();
            stages.since = is_loading.then(|| stages.since.unwrap_or(now));
            self.0.is_loading.store(is_loading, Ordering::Relaxed);
        });
    }
}

/// Reports the bytes that a state machine reads as the stage [`LoadStage::Restore`].
pub(super) struct Reported<'a, R> {
    source: R,
    progress: &'a LoadProgress,
    done: u64,
    total: u64,
    /// The value of `done` at which the next report is due.
    next_report: u64,
}

/// The number of steps in which a restore reports its progress.
const REPORTS: u64 = 10_000;

impl<'a, R> Reported<'a, R> {
    pub(super) fn new(source: R, total: u64, progress: &'a LoadProgress) -> Reported<'a, R> {
        progress.note_read(LoadStage::Restore, 0, total);
        Reported { source, progress, done: 0, total, next_report: 0 }
    }
}

impl<R: Read> Read for Reported<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.done += read as u64;
        if self.done >= self.next_report {
            self.next_report = self.done + self.total / REPORTS;
            self.progress.note_read(LoadStage::Restore, self.done, self.total);
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stages_of_a_leaders_snapshot_follow_each_other_without_a_gap() {
        let progress = LoadProgress::default();
        let shown = || progress.get().map(|it| (it.stage, it.done, it.total));
        progress.note_received(50, 10, 40);
        let since = progress.get().unwrap().since;
        progress.note_core(7, None, 7);
        assert_eq!(shown(), Some((LoadStage::Receive, 10, 40)));
        progress.note_core(7, Some(60), 60);
        Reported::new(&[0; 30][..], 30, &progress).read_exact(&mut [0; 12]).unwrap();
        assert_eq!(shown(), Some((LoadStage::Restore, 12, 30)));
        progress.end_read(50);
        progress.note_core(7, Some(60), 60);
        assert_eq!(shown(), Some((LoadStage::Replay, 0, 10)));
        progress.note_core(55, Some(70), 70);
        assert_eq!(shown(), Some((LoadStage::Replay, 5, 20)));
        assert_eq!(progress.get().unwrap().since, since);
        progress.note_core(70, None, 70);
        assert!(shown().is_none() && !progress.is_loading());
    }
}
