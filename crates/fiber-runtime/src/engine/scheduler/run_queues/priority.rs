//! Fibers with a hint of priority: where they queue when they become ready.
//!
//! The queue of ready fibers is first come, first served. A fiber without extras has no hint, so
//! the hints cost other fibers one comparison of a pointer, in a cache line that they use anyway.
//!
//! - A fiber of high priority goes to the *front* of the queue when it is spawned and when it is
//!   woken, at most [`FRONT_SHARE`] times in [`WINDOW`] resumes of the worker; beyond that, and
//!   when it yields, it goes to the end like all others.
//! - A fiber of low priority waits in a queue of its own, which is served when the worker finds
//!   nothing else, neither of its own nor to steal; and once in [`WINDOW`] resumes however busy the
//!   worker is.
//!
//! Priorities apply only when a fiber is spawned, started or woken, or yields at low priority. Even
//! one more function call in an ordinary switch is expensive. A new priority does not reorder
//! fibers that are already queued.

use std::cell::Cell;
use std::ptr::NonNull;

use super::ring::FiberRing;
use crate::engine::fiber::Priority;
use crate::engine::fiber::header::{Header, Phase};
use crate::engine::scheduler::worker::Worker;

/// The number of resumes in a window. In each window, fibers of high priority have their share, and
/// one fiber of low priority gets a turn.
const WINDOW: u64 = 64;
/// The most resumes of a window that go to fibers which were put at the front of the queue.
const FRONT_SHARE: u32 = 16;

/// The queues and counters of a worker for fibers with hints.
pub(crate) struct LowPriority {
    /// Owns the runtime's reference to each of its fibers, as the ready queue does. They may be
    /// un-started.
    low: FiberRing,
    /// The count of resumes when the current window began, and how many were put in front in it.
    /// That is at least 1 from the first fiber of high priority on.
    window: Cell<u64>,
    in_front: Cell<u32>,
    /// The count of resumes when a fiber of low priority last had its turn.
    low_turn: Cell<u64>,
}

impl LowPriority {
    pub(crate) fn new() -> Self {
        LowPriority {
            low: FiberRing::new(),
            window: Cell::new(0),
            in_front: Cell::new(0),
            low_turn: Cell::new(0),
        }
    }

    /// Fibers of low priority that wait for their turn.
    pub(crate) fn waiting(&self) -> usize {
        self.low.len()
    }

    /// The fiber of low priority `ahead` places from the front.
    pub(crate) fn peek(&self, ahead: usize) -> Option<NonNull<Header>> {
        self.low.peek(ahead)
    }

    /// Whether one more fiber may be put in front.
    fn may_go_first(&self, resumes: u64) -> bool {
        if resumes.wrapping_sub(self.window.get()) >= WINDOW {
            self.window.set(resumes);
            self.in_front.set(0);
        }
        let count = self.in_front.get();
        self.in_front.set(count.saturating_add(1));
        count < FRONT_SHARE
    }
}

impl Worker {
    /// Queues a fiber that has become ready or is about to start, by its priority. A simulation
    /// ignores priorities, because its seed decides the order.
    #[cold]
    pub(crate) fn push_by_priority(&self, fiber: NonNull<Header>) {
        // SAFETY: the caller hands over the runtime's reference.
        let header = unsafe { fiber.as_ref() };
        match header.priority() {
            Priority::Low if self.sim().is_none() => self.queues.low_priority.low.push(fiber),
            Priority::High
                if self.sim().is_none() && self.queues.low_priority.may_go_first(self.resumes()) =>
            {
                self.queues.started.push_front(fiber);
            }
            _ if header.phase.get() == Phase::Unstarted && self.sim().is_none() => {
                self.queues.unstarted.push(fiber, header.level.get());
            }
            Priority::High | Priority::Normal | Priority::Low => self.push_started(fiber),
        }
    }

    /// Puts the running fiber into the queue of low priority before it yields. The caller then
    /// parks it, with no signal that could wake it. Returns false if the fiber should yield like
    /// other fibers.
    #[cold]
    pub(crate) fn queue_low(&self, fiber: &Header) -> bool {
        debug_assert!(std::ptr::eq(self.current.get(), fiber), "a fiber yields for itself");
        let low = fiber.priority() == Priority::Low && self.sim().is_none();
        if low && let Some(fiber) = NonNull::new(self.current.get().cast_mut()) {
            self.queues.low_priority.low.push(fiber);
        }
        low
    }

    /// Puts off the start of a fiber of low priority while other fibers are ready. Returns false if
    /// the fiber may start now.
    #[cold]
    pub(crate) fn defer_start(&self, fiber: NonNull<Header>) -> bool {
        // SAFETY: as in `push_by_priority`.
        let header = unsafe { fiber.as_ref() };
        let others = !self.ready_is_empty() || !self.queues.stealable.is_empty();
        let deferred = others && self.sim().is_none() && header.defer_once();
        if deferred {
            self.queues.low_priority.low.push(fiber);
        }
        deferred
    }

    /// Called when the worker has no other fibers. It tries to steal some, and otherwise gives a
    /// fiber of low priority its turn. Returns false if it has found no fiber at all.
    #[cold]
    pub(crate) fn serve_low(&self) -> bool {
        self.read_inbox();
        if !self.ready_is_empty() || !self.queues.stealable.is_empty() {
            return true;
        }
        if !self.alone && self.shared().has_stealable() && self.shared().begin_search() && self.search() {
            return true;
        }
        self.take_low()
    }

    /// Whether a fiber of high priority has ever been queued here.
    pub(crate) fn has_had_high_priority(&self) -> bool {
        self.queues.low_priority.in_front.get() > 0
    }

    /// Whether a fiber of low priority is ready.
    pub(crate) fn has_low(&self) -> bool {
        self.queues.low_priority.waiting() > 0
    }

    /// The worker is busy: gives a fiber of low priority its turn if none had one for long.
    pub(crate) fn serve_low_sometimes(&self) {
        if self.has_low() && self.resumes().wrapping_sub(self.queues.low_priority.low_turn.get()) >= WINDOW {
            self.take_low();
        }
    }

    fn take_low(&self) -> bool {
        let Some(fiber) = self.queues.low_priority.low.pop() else { return false };
        self.queues.low_priority.low_turn.set(self.resumes());
        // SAFETY: as in `push_by_priority`.
        unsafe { fiber.as_ref() }.defer_once();
        self.push_started(fiber);
        true
    }

    fn resumes(&self) -> u64 {
        self.counters().switches.get()
    }
}
