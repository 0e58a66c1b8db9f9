//! The fibers that can run on a worker, and the order in which they do.
//!
//! | queue | its fibers | when they run |
//! |---|---|---|
//! | `started` | were woken, or have yielded | in order, before all others |
//! | `unstarted` | are new, and only this worker may start them | when `started` is empty, and once in [`START_SHARE`] resumes |
//! | `stealable` | are new, and any worker may start them | as above; the newest first |
//! | `last` | have called `yield_last` | when the queues above are empty and there are no events, or at the first look after 0.1 ms |
//! | `low_priority` | have [`Priority::Low`](crate::Priority::Low) | when there is nothing else, here or to steal, and once in 64 resumes |
//!
//! A fiber of high priority goes to the front of `started`. Fibers that other threads have woken or
//! spawned come from the worker's inbox ([`super::inbox`]) and injector ([`super::shared`]).
//! A simulation keeps all fibers in `started` and chooses among them by its seed.

pub(super) mod priority;
pub(super) mod ring;
pub(crate) mod unstarted;
mod yield_last;

use std::cell::Cell;
use std::ptr::NonNull;

use crossbeam_deque::Worker as Deque;

use self::priority::LowPriority;
use self::ring::FiberRing;
use self::unstarted::UnstartedQueue;
use self::yield_last::YieldLast;
use super::worker::Worker;
use crate::engine::fiber::Priority;
use crate::engine::fiber::header::{Header, Unstarted};

/// One fiber in `START_SHARE` is a new one even when started ones are ready, so that neither kind
/// starves.
const START_SHARE: u32 = 8;

/// Long runs make each budget shorter than [`START_SHARE`]. Then new fibers start after
/// `OVERDUE_RESUMES` resumes. The short budgets that follow a single long run have fewer.
const OVERDUE_RESUMES: u32 = 2 * START_SHARE;

/// The ready queues of a worker. Each queue owns the runtime's reference to its fibers.
pub(super) struct RunQueues {
    pub(super) started: FiberRing,
    pub(super) unstarted: UnstartedQueue,
    pub(super) stealable: Deque<Unstarted>,
    pub(super) last: YieldLast,
    pub(super) low_priority: LowPriority,
    /// The sum of the resumes in consecutive short budgets, since new fibers were last overdue.
    short_resumes: Cell<u32>,
}

impl RunQueues {
    pub(super) fn new(stealable: Deque<Unstarted>) -> Self {
        RunQueues {
            started: FiberRing::new(),
            unstarted: UnstartedQueue::new(),
            stealable,
            last: YieldLast::default(),
            low_priority: LowPriority::new(),
            short_resumes: Cell::new(0),
        }
    }
}

impl Worker {
    /// Takes the next fiber of a worker that is alone in its runtime. The caller gets the runtime's
    /// reference.
    #[inline(always)]
    pub(super) fn next_alone(&self) -> Option<NonNull<Header>> {
        if self.queues.unstarted.is_empty() { self.queues.started.pop() } else { self.next_or_unstarted(0) }
    }

    /// Takes the next fiber of a worker with others beside it. The caller gets the runtime's
    /// reference.
    #[inline(always)]
    pub(super) fn next_of_many(&self) -> Option<NonNull<Header>> {
        let budget = self.budget.get();
        if budget.is_multiple_of(START_SHARE)
            && let Some(fiber) = self.pop_stealable(budget)
        {
            return Some(fiber);
        }
        let next = if self.queues.unstarted.is_empty() {
            self.queues.started.pop()
        } else {
            // Turn 0 belongs to `stealable`, which may never become empty, so `unstarted` gets the
            // last turn.
            self.next_or_unstarted(START_SHARE - 1)
        };
        next.or_else(|| self.queues.stealable.pop().map(|fiber| fiber.0))
    }

    /// Takes a new fiber that other workers could steal: the newest, which keeps trees of fibers
    /// small (see [`unstarted`]), and sometimes the oldest.
    fn pop_stealable(&self, budget: u32) -> Option<NonNull<Header>> {
        if self.queues.stealable.is_empty() {
            return None;
        }
        let oldest = if budget == START_SHARE { self.shared().steal_own(self.index()) } else { None };
        oldest.or_else(|| self.queues.stealable.pop()).map(|fiber| fiber.0)
    }

    /// Takes a started fiber, or a new one if there is none or if its share is due: at `turn` of
    /// each [`START_SHARE`] resumes.
    #[cold]
    fn next_or_unstarted(&self, turn: u32) -> Option<NonNull<Header>> {
        if self.budget.get() % START_SHARE == turn {
            return self.pop_unstarted();
        }
        self.queues.started.pop().or_else(|| self.pop_unstarted())
    }

    #[inline(always)]
    pub(super) fn pop_unstarted(&self) -> Option<NonNull<Header>> {
        self.queues.unstarted.pop(|yielded| self.push_started(yielded))
    }

    pub(super) fn pop_oldest_stealable(&self) -> Option<NonNull<Header>> {
        self.pop_stealable(START_SHARE)
    }

    /// Counts a new budget, and returns whether new fibers are [overdue](OVERDUE_RESUMES).
    pub(super) fn note_budget(&self) -> bool {
        let budget = self.interval.get();
        let resumes = if budget < START_SHARE { self.queues.short_resumes.get() + budget } else { 0 };
        self.queues.short_resumes.set(resumes % OVERDUE_RESUMES);
        resumes >= OVERDUE_RESUMES
    }

    /// Returns the number that [`ready_fibers`](crate::ready_fibers) reports.
    #[inline]
    pub(crate) fn ready_fibers(&self) -> usize {
        self.queues.started.len()
    }

    /// Appends a fiber to `started`, with the runtime's reference to it.
    #[inline(always)]
    pub(crate) fn push_started(&self, fiber: NonNull<Header>) {
        self.queues.started.push(fiber);
    }

    /// Queues a fiber that was woken, by its priority.
    #[inline(always)]
    pub(crate) fn push_woken(&self, fiber: NonNull<Header>) {
        // SAFETY: the caller hands over the runtime's reference.
        match unsafe { fiber.as_ref() }.priority() {
            Priority::Normal => self.push_started(fiber),
            Priority::High | Priority::Low => self.push_by_priority(fiber),
        }
    }

    /// Queues a new fiber that only this worker may start. A simulation chooses among all that can
    /// run.
    #[inline]
    pub(super) fn push_unstarted(&self, fiber: NonNull<Header>) {
        // SAFETY: the caller hands over the runtime's reference.
        let header = unsafe { fiber.as_ref() };
        match (self.sim(), header.extras.get()) {
            (None, None) => self.queues.unstarted.push(fiber, header.level.get()),
            (None, Some(_)) => self.push_by_priority(fiber),
            (Some(_), _) => self.push_started(fiber),
        }
    }

    /// Returns whether `started` and `unstarted` are empty.
    pub(crate) fn ready_is_empty(&self) -> bool {
        self.queues.started.is_empty() && self.queues.unstarted.is_empty()
    }

    /// Returns whether the worker has no fiber, started or not, nor one on its way here.
    pub(crate) fn is_empty(&self) -> bool {
        self.alive.borrow().is_empty()
            && self.ready_is_empty()
            && self.queues.stealable.is_empty()
            && self.queues.last.len() == 0
            && self.queues.low_priority.waiting() == 0
            && !self.port().has_messages()
    }
}
