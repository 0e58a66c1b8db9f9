//! The worker's loop takes a ready fiber, resumes it, and then queues, parks or ends it.
//!
//! After a *budget* of resumes, the worker takes a *look*: it reads the clock, fires timers and
//! empties its inbox. When [`PollPace`](super::poll_pace::PollPace) says so, it also asks the
//! kernel for events. So a worker that is never idle still learns of sockets and deadlines. A
//! budget has at most [`MAX_INTERVAL`] resumes, and fewer when resumes are long, so that a look
//! comes about every [`LOOK_NANOS`]. The fibers that a look wakes join the end of the ready queue,
//! so the worker may run that queue first: see [`next_interval`].
//!
//! The number of resumes follows from earlier ones, so it is too high when long runs begin. A yield
//! therefore ends the budget when a look is overdue: see [`Worker::note_yield`].

use std::mem::ManuallyDrop;
use std::ptr::{NonNull, null};

use corosensei::CoroutineResult;

use super::port::Control;
use super::worker::Worker;
use crate::engine::cache::fetch;
use crate::engine::fiber::header::{FiberCoroutine, Header, Phase, Suspend};
use crate::engine::fiber::{Completed, content};
use crate::engine::stack::shortage::Reporter;

/// The most resumes between two looks at timers, the inbox and sockets.
pub(super) const MAX_INTERVAL: u32 = 61;
/// How long resumes between two looks should take together, at most.
const LOOK_NANOS: u64 = 100_000;
/// How long resumes between two looks should take together, at most, while the queue is long.
const QUEUED_LOOK_NANOS: u64 = 4_000_000;
/// Fibers that are fetched into the cache together. Each stack is on another page, and the CPU
/// translates the addresses of a group at the same time.
const FETCH_GROUP: usize = 4;

impl Worker {
    /// Runs fibers until `until` returns true. The worker calls `until` between resumes, and before
    /// and after it sleeps. Code that makes it true must notify the worker's port.
    pub(crate) fn run_until(&self, until: &dyn Fn(&Worker) -> bool) {
        // The loop is compiled three times, so that no switch has to test for a simulation or for
        // other workers.
        match (self.sim(), self.alone) {
            (Some(sim), _) => self.run_loop(until, || sim.choose(self), |fiber| sim.trace(fiber)),
            (None, true) => self.run_loop(until, || self.next_alone(), |_| {}),
            (None, false) => self.run_loop(until, || self.next_of_many(), |_| {}),
        }
    }

    #[inline(always)]
    fn run_loop(
        &self,
        until: &dyn Fn(&Worker) -> bool,
        next: impl Fn() -> Option<NonNull<Header>>,
        trace: impl Fn(&Header),
    ) {
        loop {
            let budget = self.budget.get();
            if budget == 0 {
                let sample = self.look_around();
                if until(self) {
                    return;
                }
                if sample && let Some(fiber) = next() {
                    self.resume_timed(fiber, &trace);
                }
                self.start_overdue();
                continue;
            }
            match next() {
                Some(fiber) => {
                    self.budget.set(budget - 1);
                    self.resume(fiber, &trace);
                }
                None => {
                    if until(self) {
                        return;
                    }
                    if !self.serve_late() && (!self.has_low() || !self.serve_low()) {
                        self.idle(until);
                    }
                }
            }
        }
    }

    /// Runs a fiber until it suspends or ends.
    #[inline(always)]
    fn resume(&self, fiber: NonNull<Header>, trace: impl Fn(&Header)) {
        // SAFETY: the caller hands over the runtime's reference.
        let header = unsafe { fiber.as_ref() };
        if header.phase.get() == Phase::Unstarted && !self.start(fiber) {
            return;
        }
        self.prefetch();
        header.phase.set(Phase::Running);
        self.current.set(fiber.as_ptr());
        self.port().running.set(fiber);
        self.counters().switches.add(1);
        trace(header);
        // SAFETY: the coroutine is this worker's, and no other code touches the cell: `start`
        // filled it and `end` empties it. While the fiber runs it does not look at its own
        // coroutine.
        let coroutine = unsafe {
            let coroutine = (*header.coroutine.get()).as_mut();
            debug_assert!(coroutine.is_some(), "a started fiber has a coroutine");
            coroutine.unwrap_unchecked()
        };
        let result = coroutine.resume(());
        self.current.set(null());
        match result {
            CoroutineResult::Yield(Suspend::Yield) => {
                header.phase.set(Phase::Ready);
                if self.queues.unstarted.is_empty() {
                    self.push_started(fiber);
                } else {
                    self.queues.unstarted.push_yielded(fiber);
                }
                self.note_yield();
            }
            // The fiber is off its stack: from here on it can be woken.
            CoroutineResult::Yield(Suspend::Park) => header.phase.set(Phase::Parked),
            CoroutineResult::Return(()) => self.end(fiber),
        }
    }

    /// Called at each yield. Makes the worker look around before its next resume, if the kernel has
    /// ticked since the last yield and a look is overdue. The exact clock costs more than a whole
    /// yield, so it is read only once a tick.
    #[inline(always)]
    pub(crate) fn note_yield(&self) {
        if self.yield_clock.has_ticked() {
            self.end_overdue_budget();
        }
    }

    #[cold]
    #[inline(never)]
    fn end_overdue_budget(&self) {
        // The order of a simulation must not depend on a real clock.
        if self.sim().is_some() || self.now_nanos().saturating_sub(self.last_look.get()) <= LOOK_NANOS {
            return;
        }
        // The next interval follows from the resumes that were made.
        let resumes = self.interval.get().saturating_sub(self.budget.get());
        self.interval.set(resumes.max(1));
        self.budget.set(0);
    }

    /// Fetches what the next fibers will touch, once for each group.
    #[inline(always)]
    fn prefetch(&self) {
        let started = &self.queues.started;
        if started.len() >= 2 * FETCH_GROUP {
            // A switch among few fibers is so short that one more jump is measurable.
            std::hint::cold_path();
            if started.taken().is_multiple_of(FETCH_GROUP) {
                self.prefetch_groups();
            }
        }
    }

    /// Fetches the stacks of the next group, and the headers of the group after it.
    #[inline(never)]
    fn prefetch_groups(&self) {
        let started = &self.queues.started;
        let peek = |ahead| started.peek(ahead).expect("the queue has two groups");
        for ahead in 0..FETCH_GROUP {
            // SAFETY: the queue owns a reference to each of its fibers.
            let sooner = unsafe { peek(ahead).as_ref() };
            let stack = sooner.resume_at.get();
            fetch(stack);
            fetch(stack.wrapping_add(64));
            fetch(sooner.yielder.get().cast());
            fetch(peek(FETCH_GROUP + ahead).as_ptr().cast_const().cast());
        }
    }

    /// Binds an unstarted fiber to this worker, and gives it a stack. Returns false if the fiber
    /// must not be resumed now: it has got no stack and has ended, or its turn comes later.
    #[cold]
    #[inline(never)]
    fn start(&self, fiber: NonNull<Header>) -> bool {
        // SAFETY: as in `resume`.
        let header = unsafe { fiber.as_ref() };
        if let Some(extras) = header.extras.get() {
            if self.defer_start(fiber) {
                return false;
            }
            extras.arrive();
        }
        if self.shared().is_cancelling() || self.ending.get() {
            header.flags.set_cancelled();
        }
        self.counters().started.add(1);
        let stack = self.stacks.borrow_mut().take(header.class);
        let stack = match stack {
            Ok(stack) => stack,
            Err(error) => {
                self.end_without_stack(fiber, &error);
                return false;
            }
        };
        let guard = stack.guard();
        header.stack_guard.set((guard.start, guard.end));
        let entry = EntryPoint(fiber);
        let coroutine = FiberCoroutine::with_stack(stack, move |yielder, ()| {
            // Bind the whole value: the closure must own the wrapper, whose safety note says why it
            // may.
            let EntryPoint(fiber) = entry;
            // SAFETY: the runtime's reference keeps the block alive until `end`.
            let header = unsafe { fiber.as_ref() };
            header.yielder.set(yielder);
            // SAFETY: a fiber runs once; this is its stack.
            unsafe { content::run(fiber) };
            Worker::with_current(|worker| worker.complete(fiber))
                .expect("a fiber ends on the worker it runs on");
        });
        // SAFETY: as in `resume`; the cell is empty.
        unsafe { *header.coroutine.get() = Some(ManuallyDrop::new(coroutine)) };
        header.slot.set(self.alive.borrow_mut().insert(fiber) as u32);
        // Relaxed: published by `start` below, read by posters after they have seen it.
        header.home.store(std::ptr::from_ref(self.port()).cast_mut(), std::sync::atomic::Ordering::Relaxed);
        header.tokens.set(header.tokens.get().union(header.wake.start()));
        true
    }

    /// Reports an un-started fiber that has got no stack, and ends it with that error.
    #[cold]
    #[inline(never)]
    fn end_without_stack(&self, fiber: NonNull<Header>, error: &std::io::Error) {
        static FAILURES: Reporter = Reporter::new();
        // SAFETY: as in `resume`.
        let header = unsafe { fiber.as_ref() };
        let message = format!("no stack for fiber {}: {error}", header.describe());
        FAILURES.report(&message);
        // SAFETY: the fiber has not started and is ours alone.
        unsafe { content::abandon(fiber, Some(Box::new(message))) };
        self.complete(fiber);
        self.forget(fiber);
    }

    /// Finishes a fiber whose result is stored. It drops the fiber's locals, and wakes the joiner,
    /// or drops the result if there will be no joiner. It runs on the fiber's own stack, so that
    /// destructors may wait as any fiber does.
    fn complete(&self, fiber: NonNull<Header>) {
        // SAFETY: as in `resume`.
        let header = unsafe { fiber.as_ref() };
        header.flags.shield_for_good();
        if let Some(extras) = header.extras.get() {
            extras.finish();
        }
        match header.join.complete() {
            Completed::Wake(waiter) => waiter.wake(),
            Completed::Kept => {}
            Completed::Unwanted => {
                // SAFETY: the handle is gone, so the result is ours.
                unsafe {
                    if let Some(sim) = self.sim()
                        && content::panicked(fiber)
                    {
                        sim.detached_panic(header);
                    }
                    content::discard(fiber);
                }
            }
        }
        if let Some(extras) = header.extras.get() {
            extras.end(header.id);
        }
    }

    /// Recycles the stack of a fiber that has returned, and releases the runtime's reference.
    fn end(&self, fiber: NonNull<Header>) {
        // SAFETY: as in `resume`.
        let header = unsafe { fiber.as_ref() };
        // SAFETY: the coroutine is this worker's and does not run.
        let coroutine = unsafe { (*header.coroutine.get()).take() };
        let coroutine = coroutine.expect("a fiber ends once");
        let stack = ManuallyDrop::into_inner(coroutine).into_stack();
        if let Some(probe) = &self.shared().probe {
            // The fibers of a dedicated thread count for the runtime that the program has built.
            let outer = self.shared().outer.as_ref().and_then(|outer| outer.probe.as_ref());
            outer.unwrap_or(probe).note_end(header, &stack);
        }
        self.stacks.borrow_mut().give(stack);
        self.alive.borrow_mut().remove(header.slot.get() as usize);
        self.forget(fiber);
    }

    fn forget(&self, fiber: NonNull<Header>) {
        // SAFETY: as in `resume`.
        let header = unsafe { fiber.as_ref() };
        self.port().running.clear();
        header.phase.set(Phase::Done);
        if let Some(group) = &header.group {
            group.leave(header.id);
        }
        self.counters().ended.add(1);
        if self.shared().is_stopping() {
            self.shared().notify_stopper();
        }
        // SAFETY: the runtime's reference, given up once, here.
        unsafe { Header::release(fiber) };
    }

    /// Does the regular work of a worker, which must happen also while fibers are ready. Returns
    /// whether the next run is to be timed.
    #[cold]
    fn look_around(&self) -> bool {
        self.port().running.clear();
        let now = self.now_nanos();
        let spent = now.saturating_sub(self.last_look.replace(now));
        self.fire_timers(now);
        self.read_inbox();
        if self.poll_pace.is_due(now.saturating_sub(self.last_poll.get()), self.queues.started.len()) {
            self.last_poll.set(now);
            self.poll(false, now, None);
        }
        self.release_late(now);
        self.serve_low_sometimes();
        if self.shared().is_cancelling() {
            self.cancel_once();
        }
        // Batching saves nothing in a simulation, and a fiber of high priority must not wait for
        // the queue.
        let is_in_order = self.sim().is_none() && !self.has_had_high_priority();
        let queued = if is_in_order { self.queues.started.len() } else { 0 };
        self.yield_clock.note_runs(self.interval.get(), spent);
        self.interval.set(next_interval(self.interval.get(), spent, queued));
        self.budget.set(self.interval.get());
        self.publish();
        self.is_sample_due()
    }

    /// Starts a new fiber of each queue, if short budgets have left them no share.
    #[cold]
    #[inline(never)]
    fn start_overdue(&self) {
        if !self.note_budget() {
            return;
        }
        for pop in [Worker::pop_unstarted, Worker::pop_oldest_stealable] {
            if let Some(fiber) = pop(self) {
                self.resume(fiber, |_| {});
            }
        }
    }

    /// Works as [`Worker::resume`], and notes how long the fiber ran.
    #[cold]
    #[inline(never)]
    fn resume_timed(&self, fiber: NonNull<Header>, trace: impl Fn(&Header)) {
        let began = self.now_nanos();
        self.resume(fiber, trace);
        self.counters().runs.add(self.now_nanos().saturating_sub(began));
    }

    /// Delivers what other threads have posted.
    pub(crate) fn read_inbox(&self) {
        let mut posts = 0;
        self.port().take_fibers(|fiber| {
            posts += 1;
            self.receive(fiber);
        });
        if posts > 0 {
            self.counters().posts.add(posts);
        }
        self.take_injected();
        self.port().take_control(|message| match message {
            Control::Closing(fd) => self.close_descriptor(fd),
            Control::Visit(visit) => visit(self),
        });
    }

    /// Moves the fibers that other threads have injected into the queues of this worker, where
    /// other workers can steal them. They stay unstealable if the worker is alone in its runtime,
    /// and in a simulation, which chooses among the ready fibers.
    fn take_injected(&self) {
        let injector = self.shared().injector(self.index());
        while !injector.is_empty() {
            let taken = if self.alone {
                injector.steal().success().map(|fiber| self.push_unstarted(fiber.0))
            } else {
                injector.steal_batch(&self.queues.stealable).success()
            };
            // The injector is empty, or another worker is stealing from it. The next call takes
            // what is left.
            if taken.is_none() {
                return;
            }
        }
    }

    fn receive(&self, fiber: NonNull<Header>) {
        // SAFETY: the inbox hands over a reference.
        let header = unsafe { fiber.as_ref() };
        if header.phase.get() == Phase::Unstarted {
            // The fiber is new and was spawned for this worker. The reference is the runtime's.
            self.push_unstarted(fiber);
        } else {
            let signals = header.wake.collect();
            self.deliver(fiber, signals);
            // SAFETY: the reference the poster made for the inbox.
            unsafe { Header::release(fiber) };
        }
    }

    /// Cancels every fiber of this worker, once.
    pub(super) fn cancel_once(&self) {
        if self.has_cancelled.replace(true) {
            return;
        }
        self.cancel_all();
    }

    /// Cancels every started fiber of this worker.
    pub(crate) fn cancel_all(&self) {
        let fibers: Vec<NonNull<Header>> = self.alive.borrow().iter().map(|(_, fiber)| *fiber).collect();
        for fiber in fibers {
            // SAFETY: in the table, so not ended; nothing ends while this loop runs no fiber.
            unsafe { crate::engine::fiber::header::handle(fiber) }.cancel();
        }
    }
}

/// Returns the resumes until the next look, if the last `interval` ones have taken `spent_nanos`.
/// A fiber that a look wakes would have to wait for `queued` others.
fn next_interval(interval: u32, spent_nanos: u64, queued: usize) -> u32 {
    let interval = u64::from(interval);
    let timely = if spent_nanos > LOOK_NANOS { interval * LOOK_NANOS / spent_nanos } else { interval * 2 };
    let behind_queue = (queued as u64).min(interval * QUEUED_LOOK_NANOS / spent_nanos.max(1));
    timely.max(behind_queue).clamp(1, MAX_INTERVAL.into()) as u32
}

/// The pointer through which a coroutine finds its fiber.
struct EntryPoint(NonNull<Header>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_follow_the_length_of_resumes_and_of_the_queue() {
        let next = |resume_micros: u64, queued| next_interval(10, 10 * resume_micros * 1000, queued);
        assert_eq!([next(1, 0), next(20, 0), next(500, 0)], [20, 5, 1]);
        assert_eq!([next(20, 8), next(20, 50), next(20, 1000)], [8, 50, MAX_INTERVAL]);
        assert_eq!([next(500, 1000), next(10_000, 1000)], [8, 1]);
    }
}
