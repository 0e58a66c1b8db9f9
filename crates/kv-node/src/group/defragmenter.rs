//! `Defragmenter`: the switch and the figures of defragmentation, for `CONFIG`, `INFO` and the
//! metrics, and its hold on the executor. `daemon/resident/defragmenter.rs` does the work.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_values::value::Moves;

use super::Group;

/// How long the executor is held for its pending writes, and the pause between two looks at them.
const MAX_HOLD: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_micros(200);

/// See the module's documentation. The atomics are relaxed: no other data depends on them.
#[derive(Default)]
pub struct Defragmenter {
    is_enabled: AtomicBool,
    holds_executor: AtomicBool,
    resident_bytes: AtomicU64,
    figures: Spin<Figures>,
}

#[derive(Clone, Copy, Default)]
pub struct Figures {
    pub moves: Moves,
    /// When the present passes began.
    since: Option<Instant>,
    /// The duration of all earlier passes.
    earlier: Duration,
}

impl Figures {
    pub fn is_running(&self) -> bool {
        self.since.is_some()
    }

    pub fn current_time(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| time::now().saturating_duration_since(since))
    }

    pub fn total_time(&self) -> Duration {
        self.earlier + self.current_time()
    }
}

impl Defragmenter {
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Whether the executor is to wait, see [`Group::without_pending_writes`].
    #[inline]
    pub(super) fn holds_executor(&self) -> bool {
        self.holds_executor.load(Ordering::Relaxed)
    }

    /// The last sample of the resident size, without the pages of files.
    pub fn resident_bytes(&self) -> u64 {
        self.resident_bytes.load(Ordering::Relaxed)
    }

    pub fn note_resident(&self, bytes: u64) {
        self.resident_bytes.store(bytes, Ordering::Relaxed);
    }

    pub fn figures(&self) -> Figures {
        self.figures.lock(|figures| *figures)
    }

    /// Notes that a pass begins, which may follow another one.
    pub fn begin(&self) {
        let now = time::now();
        self.figures.lock(|figures| figures.since = figures.since.or(Some(now)));
    }

    pub fn count(&self, moves: Moves) {
        self.figures.lock(|figures| figures.moves.add(moves));
    }

    /// Notes that no pass follows.
    pub fn end(&self) {
        let earlier = self.figures().total_time();
        self.figures.lock(|figures| *figures = Figures { since: None, earlier, ..*figures });
    }
}

impl Group {
    /// Holds the executor, and calls `work` when all writes are applied, or after [`MAX_HOLD`].
    pub fn without_pending_writes(&self, work: impl FnOnce()) {
        let holds_executor = &self.memory.defragmenter.holds_executor;
        holds_executor.store(true, Ordering::Relaxed);
        let latest = time::now() + MAX_HOLD;
        // The last batch may be on its way to the log.
        time::sleep(PAUSE);
        while self.store.view().published() < self.replica().last_entry().index && time::now() < latest {
            time::sleep(PAUSE);
        }
        work();
        holds_executor.store(false, Ordering::Relaxed);
    }
}
