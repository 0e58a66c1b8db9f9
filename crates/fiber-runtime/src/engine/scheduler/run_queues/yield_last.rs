//! Queue of fibers that called `yield_last`: they run after all others, also after those that
//! become ready meanwhile.
//!
//! ```text
//!   ready and un-started fibers run ──► none is left ──► look for events ──► the woken fibers run ─────► none is left
//!                                                                                                              │
//!                       [`LIMIT_NANOS`] have passed ──► the fibers of this queue go on ◄───────────────────────┘
//! ```
//!
//! Without this queue, a busy worker would send a frame for each caller as soon as that caller has
//! made its call, and look for replies afterwards. Unlike a fiber of low priority, a fiber that
//! goes last gets its turn soon. Its work is just as urgent, but is cheaper in one batch.
//!
//! On a busy worker, such a fiber waits up to 0.1 ms.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ptr::NonNull;

use crate::engine::fiber::header::Header;
use crate::engine::scheduler::worker::Worker;

/// How long the fibers wait for a worker that always has others to run.
const LIMIT_NANOS: u64 = 100_000;
/// A worker that has nothing else to run polls for events before it resumes these fibers, unless it
/// has polled within this time.
const LOOKED_NANOS: u64 = 20_000;

/// The fibers, in order of arrival. Owns the runtime's reference to each of them.
#[derive(Default)]
pub(crate) struct YieldLast(RefCell<VecDeque<Waiting>>);

struct Waiting {
    fiber: NonNull<Header>,
    since: u64,
}

impl YieldLast {
    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }
}

impl Worker {
    /// Puts the running fiber into this queue. The caller then parks it, with no signal that could
    /// wake it. Returns false in a simulation, where the fiber yields like others, because the seed
    /// decides the order.
    pub(crate) fn queue_late(&self, fiber: &Header) -> bool {
        debug_assert!(std::ptr::eq(self.current.get(), fiber), "a fiber yields for itself");
        let Some(fiber) = NonNull::new(self.current.get().cast_mut()).filter(|_| self.sim().is_none()) else {
            return false;
        };
        self.queues.last.0.borrow_mut().push_back(Waiting { fiber, since: self.now_nanos() });
        true
    }

    /// Called when the worker has no other fibers. Returns whether it has ready fibers again.
    #[inline]
    pub(crate) fn serve_late(&self) -> bool {
        self.queues.last.len() > 0 && self.end_late()
    }

    #[cold]
    fn end_late(&self) -> bool {
        let now = self.now_nanos();
        if now.saturating_sub(self.last_poll.get()) >= LOOKED_NANOS {
            self.last_look.set(now);
            self.last_poll.set(now);
            self.fire_timers(now);
            self.read_inbox();
            self.poll(false, now, None);
        }
        let others = !self.ready_is_empty() || !self.queues.stealable.is_empty();
        self.release_late(if others { now } else { u64::MAX });
        true
    }

    /// Moves the fibers that have waited long enough at `now` to `started`.
    pub(crate) fn release_late(&self, now: u64) {
        let is_due = |waiting: &mut Waiting| now.saturating_sub(waiting.since) >= LIMIT_NANOS;
        while let Some(waiting) = self.queues.last.0.borrow_mut().pop_front_if(is_due) {
            self.push_started(waiting.fiber);
        }
    }
}
