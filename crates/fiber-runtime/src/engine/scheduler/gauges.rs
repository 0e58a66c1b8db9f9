//! Figures that a worker publishes from time to time: how many fibers are ready or wait, and how
//! long a run takes.
//!
//! A switch only increments counters. All other figures are computed when the worker reads its
//! clock and its inbox, and only a few runs are timed. So these figures cost a switch nothing.

use super::random::thread_random;
use super::worker::Worker;

/// One look around or sleep in `SAMPLE_SHARE`, on average, is followed by a run that is timed.
/// Which one is left to chance: a worker may do the same thing every sixteen looks.
const SAMPLE_SHARE: u32 = 16;

impl Worker {
    /// Publishes what waits, what is ready and what is kept. Called between two resumes.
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

    /// How many resumes the worker makes after a sleep before it looks around. One that sleeps
    /// often does not get to a look for long; so that its runs are timed as well, some sleeps are
    /// followed by one at once.
    pub(super) fn budget_after_sleep(&self) -> u32 {
        if self.count_down() > 0 { self.interval.get() } else { 0 }
    }

    /// Looks and sleeps left, this one included.
    fn count_down(&self) -> u32 {
        let left = self.sample_in.get();
        self.sample_in.set(left.saturating_sub(1));
        left
    }
}
