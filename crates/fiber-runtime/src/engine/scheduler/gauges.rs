//! Figures that a worker publishes from time to time: how many fibers are ready or wait, and how
//! long a run takes.
//!
//! A switch only increments counters. All other figures are computed when the worker reads its
//! clock and its inbox, and only a few runs are timed. So these figures cost a switch nothing.

use super::random::thread_random;
use super::worker::Worker;

/// On average, one in `SAMPLE_SHARE` of a worker's looks and sleeps is followed by a timed run. The
/// choice is random, because a worker's work may repeat with just that period.
const SAMPLE_SHARE: u32 = 16;

impl Worker {
    /// Publishes the worker's gauges, such as its numbers of waiting and of ready fibers. Called
    /// between two resumes.
    pub(super) fn publish(&self) {
        let counters = self.counters();
        let behind = self.queues.last.len() + self.queues.low_priority.waiting();
        counters.ready.set(
            (self.queues.started.len() + self.queues.unstarted.len() + self.queues.stealable.len() + behind)
                as u64,
        );
        let runnable = self.queues.started.len() + self.queues.unstarted.waiting() + behind;
        counters.runnable.set(runnable as u64);
        counters.parked.set(self.alive.borrow().len().saturating_sub(runnable) as u64);
        counters.pending_timers.set(self.timers.borrow().armed() as u64);
        counters.stacks.set(self.cached_stacks() as u64);
    }

    /// Whether the next run is to be timed. Asked after each look around.
    pub(super) fn is_sample_due(&self) -> bool {
        if self.count_down() > 0 {
            return false;
        }
        self.sample_in.set(thread_random() as u32 % (2 * SAMPLE_SHARE));
        // Virtual time stands still during a run.
        self.sim().is_none()
    }

    /// Returns how many resumes the worker makes after a sleep before its next look at timers and
    /// events. A worker that sleeps often rarely uses up its budget. So that its runs are timed,
    /// too, some sleeps are followed by a look at once.
    pub(super) fn budget_after_sleep(&self) -> u32 {
        if self.count_down() > 0 { self.interval.get() } else { 0 }
    }

    /// Counts a look or a sleep. Returns how many were left until the next timed run, including
    /// this one.
    fn count_down(&self) -> u32 {
        let left = self.sample_in.get();
        self.sample_in.set(left.saturating_sub(1));
        left
    }
}
