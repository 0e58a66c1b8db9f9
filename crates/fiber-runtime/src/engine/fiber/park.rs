//! Suspension: how a fiber waits, and how it is woken.
//!
//! The fiber's side is [`wait`] and [`yield_now`]; the worker's side is `Worker::deliver` and
//! `Worker::expire`.

use std::ptr::NonNull;
use std::time::Instant;

use super::header::{Header, Phase, Suspend};
use super::unwinding::SetAside;
use super::wake::Signals;
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::{self, overflow};
use crate::engine::waiter::Woken;

/// Suspends the calling fiber, and returns when the worker resumes it.
///
/// `fiber` is the calling one; it and its worker stay valid, for a fiber does not change its worker
/// and the worker outlives its fibers. Nothing else may be held across the call: no borrow of
/// worker state, no `errno`.
///
/// This function and its callers are inlined. The CPU predicts returns from the calls that it has
/// seen, and a switch spoils that prediction for every frame between here and the resumed caller.
#[inline(always)]
fn switch(fiber: &Header, reason: Suspend) {
    let yielder = fiber.yielder.get();
    debug_assert!(!yielder.is_null());
    let here = 0u8;
    fiber.resume_at.set(&raw const here);
    debug_assert!(!is_in_signal_handler(fiber, &raw const here), "rule R3: a signal handler does not switch");
    // SAFETY: the yielder was stored when this fiber started and lives at the bottom of its stack
    // while it runs; only the fiber itself calls this, for `fiber` is the worker's current one.
    unsafe { (*yielder).suspend(reason) };
}

/// Switches as [`switch`] does, for a fiber that may have to leave its tracing spans meanwhile.
fn switch_with_extras(fiber: &Header, reason: Suspend) {
    leave_extras(fiber);
    let runs = Worker::with_current(Worker::pause_timing).flatten();
    switch(fiber, reason);
    if runs.is_some() {
        Worker::with_current(|worker| worker.resume_timing(runs));
    }
    enter_extras(fiber);
}

/// Sets aside what the fiber must not leave to the next one.
#[inline(always)]
fn leave_extras(fiber: &Header) {
    if let Some(extras) = fiber.extras.get() {
        extras.leave();
    }
    #[cfg(feature = "hook")]
    if fiber.flags.has_locks() {
        super::held_locks::leave(fiber);
    }
}

/// A function that a simulation calls on the stack of a suspended fiber.
pub(crate) struct Visitor<'a>(pub(crate) &'a mut dyn FnMut());

/// Restores what the fiber has left behind at a switch. If the fiber was resumed for a visitor, it
/// first calls that and suspends again.
#[inline(always)]
fn enter_extras(fiber: &Header) {
    let Some(extras) = fiber.extras.get() else { return };
    while let Some(mut visitor) = extras.visitor.take() {
        // SAFETY: the visitor lives until this fiber suspends. The yielder is valid as in `switch`.
        unsafe {
            (visitor.as_mut().0)();
            (*fiber.yielder.get()).suspend(Suspend::Park);
        }
    }
    #[cfg(feature = "hook")]
    if fiber.flags.has_locks() {
        super::held_locks::enter(fiber);
    }
    extras.enter();
}

/// Suspends the calling fiber so that no signal wakes it.
pub(super) fn suspend_for_ever(fiber: &Header) {
    fiber.mask.set(Signals::NONE);
    switch_with_extras(fiber, Suspend::Park);
}

/// Whether `here`, an address in the caller's frame, is on the thread's alternate signal stack. A
/// fiber may still wait on a stack that belongs to another library.
fn is_in_signal_handler(fiber: &Header, here: *const u8) -> bool {
    let (low, limit) = fiber.stack_guard.get();
    !(limit..low + stack::slot_size(fiber.class)).contains(&here.addr()) && overflow::is_on_alternate_stack()
}

/// Waits for one of `mask`, for cancellation, or until `deadline`.
#[inline(always)]
pub(crate) fn wait(
    worker: &Worker,
    fiber: &Header,
    mask: Signals,
    label: &'static str,
    deadline: Option<Instant>,
) -> Woken {
    let deadline = deadline.map(|deadline| worker.clock().nanos(deadline));
    wait_nanos(worker, fiber, mask, label, deadline)
}

/// Works as [`wait`], with the deadline on the worker's clock.
#[inline(always)]
pub(crate) fn wait_nanos(
    worker: &Worker,
    fiber: &Header,
    mask: Signals,
    label: &'static str,
    deadline: Option<u64>,
) -> Woken {
    if fiber.flags.is_needed() {
        return wait_within_limit(worker, fiber, mask, label, deadline);
    }
    wait_unlimited::<false, true>(worker, fiber, mask, label, deadline)
}

/// Works as [`wait`], for a wait that neither cancellation nor the deadline of a scope ends. Either
/// is noticed by the next wait.
#[cfg(feature = "hook")]
#[inline(always)]
pub(crate) fn wait_uncancelled(
    worker: &Worker,
    fiber: &Header,
    mask: Signals,
    label: &'static str,
    deadline: Option<Instant>,
) -> Woken {
    let deadline = deadline.map(|deadline| worker.clock().nanos(deadline));
    if fiber.flags.is_needed() {
        return wait_unlimited::<true, false>(worker, fiber, mask, label, deadline);
    }
    wait_unlimited::<false, false>(worker, fiber, mask, label, deadline)
}

/// Works as [`wait_nanos`], for a fiber that is cancelled, in the scope of a deadline, held, or in
/// a span. A deadline that has passed ends the wait as a cancellation does, and
/// [`super::cancel::unwind`] distinguishes the two.
#[cold]
fn wait_within_limit(
    worker: &Worker,
    fiber: &Header,
    mask: Signals,
    label: &'static str,
    deadline: Option<u64>,
) -> Woken {
    if fiber.must_end() {
        return Woken::Cancelled;
    }
    let held = fiber.flags.is_held();
    // Destructors that wait while a panic unwinds are not cut short: a second unwinding would
    // abort.
    let limit =
        fiber.extras.get().and_then(|extras| extras.limit()).filter(|_| !held && !std::thread::panicking());
    let Some(limit) = limit.filter(|&limit| deadline.is_none_or(|deadline| limit < deadline)) else {
        return wait_unlimited::<true, true>(worker, fiber, mask, label, deadline);
    };
    match wait_unlimited::<true, true>(worker, fiber, mask, label, Some(limit)) {
        Woken::TimedOut => Woken::Cancelled,
        woken => woken,
    }
}

/// Performs the wait. `ATTENTIVE` says that the fiber's [`Flags`](super::cancel::Flags) need
/// attention. `CANCELLABLE` says that a cancellation ends the wait.
#[inline(always)]
fn wait_unlimited<const ATTENTIVE: bool, const CANCELLABLE: bool>(
    worker: &Worker,
    fiber: &Header,
    mask: Signals,
    label: &'static str,
    deadline: Option<u64>,
) -> Woken {
    let is_held = ATTENTIVE && fiber.flags.is_held();
    let wanted = if CANCELLABLE { mask.union(Signals::CANCEL) } else { mask };
    let tokens = fiber.tokens.get();
    if tokens.intersects(wanted) {
        fiber.tokens.set(tokens.without(wanted));
        return Woken::Signal;
    }
    fiber.mask.set(wanted);
    fiber.label.set(label);
    fiber.since.set(worker.last_look());
    if let Some(deadline) = deadline
        && !worker.arm(fiber, deadline)
    {
        return Woken::TimedOut;
    }
    if is_held || std::thread::panicking() {
        park_while_unwinding(worker, fiber, is_held);
    } else if ATTENTIVE {
        switch_with_extras(fiber, Suspend::Park);
    } else {
        switch(fiber, Suspend::Park);
    }
    if deadline.is_some() {
        if fiber.timed_out.replace(false) {
            return Woken::TimedOut;
        }
        worker.disarm(fiber);
    }
    if CANCELLABLE && fiber.must_end() { Woken::Cancelled } else { Woken::Signal }
}

/// Parks a fiber that unwinds. std counts panics per thread, so other fibers run only if that count
/// can be set aside (rule R3 of the soundness rules).
#[cold]
#[inline(never)]
fn park_while_unwinding(worker: &Worker, fiber: &Header, is_held: bool) {
    match SetAside::begin().filter(|_| !is_held) {
        Some(_panics) => switch_with_extras(fiber, Suspend::Park),
        None => worker.block_thread(fiber),
    }
}

/// Lets every other ready fiber of the worker run once.
#[inline(always)]
pub(crate) fn yield_now() {
    // SAFETY: the references end with this function.
    let Some((worker, fiber)) = (unsafe { Worker::current_fiber() }) else {
        return std::thread::yield_now();
    };
    if std::thread::panicking() {
        return yield_while_unwinding(worker, fiber);
    }
    if fiber.flags.is_needed() {
        return yield_attentively(worker, fiber);
    }
    switch(fiber, Suspend::Yield);
    if fiber.flags.is_needed() {
        may_yield(worker, fiber);
    }
}

/// Lets all other fibers run first: see [`crate::yield_last`].
pub(crate) fn yield_last() {
    // SAFETY: the references end with this function.
    let Some((worker, fiber)) = (unsafe { Worker::current_fiber() }) else {
        return std::thread::yield_now();
    };
    if std::thread::panicking() {
        return yield_while_unwinding(worker, fiber);
    }
    if fiber.flags.is_needed() && !may_yield(worker, fiber) {
        return;
    }
    yield_in(worker, fiber, Worker::queue_late, "all other fibers");
    if fiber.flags.is_needed() {
        may_yield(worker, fiber);
    }
}

/// Yields by waiting in a certain queue. If `queue` returns false, the fiber yields like others.
fn yield_in(
    worker: &Worker,
    fiber: &Header,
    queue: impl FnOnce(&Worker, &Header) -> bool,
    label: &'static str,
) {
    // The spans are left first. A subscriber that learns of this may wait, and a fiber that is
    // already in a queue must not be woken.
    leave_extras(fiber);
    let runs = worker.pause_timing();
    if queue(worker, fiber) {
        fiber.label.set(label);
        fiber.since.set(worker.last_look());
        // No signal may put the fiber into a second queue.
        fiber.mask.set(Signals::NONE);
        worker.note_yield();
        switch(fiber, Suspend::Park);
    } else {
        switch(fiber, Suspend::Yield);
    }
    worker.resume_timing(runs);
    enter_extras(fiber);
}

/// Works as [`yield_now`], in a destructor: neither cancellation nor a deadline cuts it short.
#[cold]
fn yield_while_unwinding(worker: &Worker, fiber: &Header) {
    if !fiber.flags.is_held()
        && let Some(_panics) = SetAside::begin()
    {
        yield_by_priority(worker, fiber);
    }
}

/// Works as [`yield_now`], for a fiber that is cancelled, in the scope of a deadline, held, in a
/// span, or of low priority.
#[cold]
fn yield_attentively(worker: &Worker, fiber: &Header) {
    if may_yield(worker, fiber) {
        yield_by_priority(worker, fiber);
        may_yield(worker, fiber);
    }
}

/// Yields to all ready fibers. At low priority, also to those that become ready meanwhile.
fn yield_by_priority(worker: &Worker, fiber: &Header) {
    if fiber.flags.is_low() {
        yield_in(worker, fiber, Worker::queue_low, "its turn, at low priority");
    } else {
        switch_with_extras(fiber, Suspend::Yield);
    }
}

/// Unwinds a fiber that must end. Returns false if the fiber must keep its worker instead of
/// yielding.
#[cold]
fn may_yield(worker: &Worker, fiber: &Header) -> bool {
    if fiber.flags.is_held() {
        return false;
    }
    let is_over = || {
        fiber.extras.get().and_then(|extras| extras.limit()).is_some_and(|limit| limit <= worker.now_nanos())
    };
    if fiber.must_end() || is_over() {
        super::cancel::unwind();
    }
    true
}

impl Worker {
    /// Delivers signals to a fiber of this worker: wakes it if it waits for one of them, else keeps
    /// them as tokens.
    #[inline(always)]
    pub(crate) fn deliver(&self, fiber: NonNull<Header>, signals: Signals) {
        // SAFETY: the caller holds a reference, and the fiber is of this worker and this thread.
        let header = unsafe { fiber.as_ref() };
        match header.phase.get() {
            Phase::Parked if signals.intersects(header.mask.get()) => {
                let rest = signals.without(header.mask.get());
                header.tokens.set(header.tokens.get().union(rest));
                header.phase.set(Phase::Ready);
                self.counters().wakes.add(1);
                self.push_woken(fiber);
            }
            Phase::Done => {}
            Phase::Parked | Phase::Ready | Phase::Running | Phase::Unstarted => {
                header.tokens.set(header.tokens.get().union(signals));
            }
        }
    }

    /// The fiber's timer has fired.
    pub(crate) fn expire(&self, fiber: NonNull<Header>) {
        // SAFETY: an armed timer belongs to a live fiber of this worker.
        let header = unsafe { fiber.as_ref() };
        match header.phase.get() {
            Phase::Parked => {
                header.timed_out.set(true);
                header.phase.set(Phase::Ready);
                self.push_woken(fiber);
            }
            // The fiber waits in `block_thread`, so it still counts as running.
            Phase::Running => header.timed_out.set(true),
            // A signal has woken the fiber before the timer fired, and it has not been resumed yet.
            Phase::Ready | Phase::Unstarted | Phase::Done => {}
        }
    }
}

/// Operations that a fiber may complete without waiting before it yields: a connection that
/// always has data must not keep others from being served.
pub(crate) const OPERATION_BUDGET: u32 = 64;

/// Counts an operation that has completed without waiting. After every [`OPERATION_BUDGET`] such
/// operations, the fiber yields if `willing` returns true. The function does not unwind, so a hook
/// may call it.
#[inline]
pub(crate) fn operation_budget(willing: impl FnOnce() -> bool) {
    let due = Worker::with_current_fiber(|worker, _| worker.spend_operation());
    if due == Some(true) && willing() {
        yield_uncancelled();
    }
}

/// Works as [`yield_now`], for a fiber that must not end yet although it is cancelled.
pub(crate) fn yield_uncancelled() {
    #[cfg(feature = "hook")]
    super::thread_locals::keep_copied_handle();
    let in_fiber = Worker::with_current_fiber(|worker, fiber| {
        if std::thread::panicking() {
            yield_while_unwinding(worker, fiber);
        } else if !fiber.flags.is_held() {
            yield_by_priority(worker, fiber);
        }
    });
    if in_fiber.is_none() {
        std::thread::yield_now();
    }
}
