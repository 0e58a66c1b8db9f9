//! A worker without ready fibers: it reads its inbox, steals new fibers from others, and sleeps.

use super::port::State;
use super::random::thread_random;
use super::worker::Worker;
use crate::engine::fiber::header::{Header, Phase};
use crate::primitive::deque::Steal;

/// The number of passes over the other workers after which a worker stops trying to steal.
const STEAL_ROUNDS: usize = 2;

impl Worker {
    /// Finds work, or sleeps until there may be some. The worker checks `until` again before it
    /// sleeps.
    pub(super) fn idle(&self, until: &dyn Fn(&Worker) -> bool) {
        if let Some(sim) = self.sim() {
            if self.shared().is_cancelling() {
                self.cancel_once();
            }
            self.idle_simulated(sim);
            return;
        }
        self.port().running.clear();
        self.read_inbox();
        if self.shared().is_cancelling() {
            self.cancel_once();
        }
        self.publish();
        if !self.ready_is_empty() || !self.queues.stealable.is_empty() || self.has_low() {
            return;
        }
        if !self.alone && self.shared().begin_search() && self.search() {
            return;
        }
        // Unused memory goes back to the kernel, a few stacks at a time.
        if self.trim_stacks() {
            return;
        }
        self.sleep(until);
    }

    /// Steals unstarted fibers, and returns whether it has found any. The worker counts as a
    /// searcher when it calls this, and no longer when the call returns.
    pub(super) fn search(&self) -> bool {
        self.port().set_state(State::Searching);
        let found = self.steal();
        self.port().set_state(State::Running);
        // If the last searcher finds work, it wakes another worker, because there may be more.
        if self.shared().end_search() && found {
            self.shared().wake_searcher();
        }
        found
    }

    fn steal(&self) -> bool {
        let count = self.shared().ports().len();
        for _ in 0..STEAL_ROUNDS {
            let start = thread_random() as usize % count;
            let mut again = false;
            for at in 0..count {
                let victim = (start + at) % count;
                if victim == self.index() {
                    continue;
                }
                let before = self.queues.stealable.len();
                match self.shared().steal(victim, &self.queues.stealable) {
                    Steal::Success(fiber) => {
                        // Other workers may steal from this queue meanwhile, so it may have shrunk.
                        let moved = self.queues.stealable.len().saturating_sub(before);
                        self.counters().stolen.add(moved as u64 + 1);
                        self.push_started(fiber.0);
                        return true;
                    }
                    Steal::Retry => again = true,
                    Steal::Empty => {}
                }
            }
            if !again {
                break;
            }
        }
        false
    }

    /// Sleeps in the kernel until an event, a timer or a wake.
    fn sleep(&self, until: &dyn Fn(&Worker) -> bool) {
        let shared = self.shared();
        #[cfg(all(test, not(fiber_model)))]
        tests::before_park();
        shared.add_idle();
        self.port().park();
        let work = self.port().has_messages()
            || until(self)
            || (shared.is_cancelling() && !self.has_cancelled.get())
            || shared.has_stealable();
        let mut now = self.now_nanos();
        let deadline = self.next_timer.get().min(self.alarm.replace(u64::MAX));
        if !work && deadline > now {
            self.counters().sleeps.add(1);
            self.poll(true, now, Some(deadline).filter(|&deadline| deadline != u64::MAX));
            now = self.now_nanos();
        }
        let how = self.port().unpark();
        shared.remove_idle();
        self.last_poll.set(now);
        self.last_look.set(now);
        self.budget.set(self.budget_after_sleep());
        self.fire_timers(now);
        self.read_inbox();
        if how == State::NotifiedToSearch {
            // The waker has already counted this worker as a searcher.
            self.search();
        } else if work && !self.alone && self.ready_is_empty() && shared.begin_search() {
            self.search();
        }
    }

    /// Blocks the whole thread until a signal of the fiber's mask is delivered or the fiber's timer
    /// fires. The worker handles events, timers and its inbox meanwhile, but runs no other fiber.
    pub(crate) fn block_thread(&self, fiber: &Header) {
        debug_assert_eq!(fiber.phase.get(), Phase::Running);
        if let Some(sim) = self.sim() {
            sim.blocked_while_panicking(self, fiber);
            return;
        }
        loop {
            let wanted = fiber.mask.get();
            let tokens = fiber.tokens.get();
            if tokens.intersects(wanted) {
                fiber.tokens.set(tokens.without(wanted));
                return;
            }
            if fiber.timed_out.get() {
                return;
            }
            self.port().park();
            let now = self.now_nanos();
            if !self.port().has_messages() && self.next_timer.get() > now {
                let deadline = Some(self.next_timer.get()).filter(|&deadline| deadline != u64::MAX);
                self.poll(true, now, deadline);
            }
            // A blocked worker cannot search for work, so it passes that task to another worker.
            if self.port().unpark() == State::NotifiedToSearch && self.shared().end_search() {
                self.shared().wake_searcher();
            }
            self.fire_timers(self.now_nanos());
            self.read_inbox();
        }
    }
}

#[cfg(test)]
#[cfg(not(fiber_model))]
#[path = "idle/tests.rs"]
mod tests;
