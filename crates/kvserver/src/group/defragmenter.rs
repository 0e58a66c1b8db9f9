//! `Defragmenter`: the switch and the figures of defragmentation, for `CONFIG`, `INFO` and the
//! metrics. `daemon/resident/defragmenter.rs` does the work.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_store::value::Moves;

/// See the module's documentation. The atomics are relaxed: no other data depends on them.
#[derive(Default)]
pub(crate) struct Defragmenter {
    is_enabled: AtomicBool,
    resident_bytes: AtomicU64,
    figures: Spin<Figures>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Figures {
    pub(crate) moves: Moves,
    /// When the present passes began.
    since: Option<Instant>,
    /// The duration of all earlier passes.
    earlier: Duration,
}

impl Figures {
    pub(crate) fn is_running(&self) -> bool {
        self.since.is_some()
    }

    pub(crate) fn current_time(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| time::now().saturating_duration_since(since))
    }

    pub(crate) fn total_time(&self) -> Duration {
        self.earlier + self.current_time()
    }
}

impl Defragmenter {
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// The last sample of the resident size, without the pages of files.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.resident_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_resident(&self, bytes: u64) {
        self.resident_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn figures(&self) -> Figures {
        self.figures.lock(|figures| *figures)
    }

    /// Notes that a pass begins, which may follow another one.
    pub(crate) fn begin(&self) {
        let now = time::now();
        self.figures.lock(|figures| figures.since = figures.since.or(Some(now)));
    }

    pub(crate) fn count(&self, moves: Moves) {
        self.figures.lock(|figures| figures.moves.add(moves));
    }

    /// Notes that no pass follows.
    pub(crate) fn end(&self) {
        let earlier = self.figures().total_time();
        self.figures.lock(|figures| *figures = Figures { since: None, earlier, ..*figures });
    }
}
