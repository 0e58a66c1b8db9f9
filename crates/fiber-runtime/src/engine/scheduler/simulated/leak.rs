//! Ends simulated fibers that cannot unwind, by never resuming them.
//!
//! A leaked fiber keeps its stack and its header for ever, so wait queues may still point to them.
//! Its destructors do not run. Its handle reports a cancellation. A scope that has lent to it never
//! ends, and is leaked in turn. "Simulations" in [`soundness`](crate::soundness) has the argument.

use std::fmt;

use super::{FIRST_FIBER, SimState};
use crate::engine::fiber::group::GroupCore;
use crate::engine::fiber::header::{Phase, handle};
use crate::engine::fiber::{Completed, Fiber, content, foreign};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack;
use crate::spin::Spin;
use crate::sys;

static LOCK_NOTE: Spin<Option<LockNote>> = Spin::new(None);

/// Names leaked fibers as the possible cause of a wait for a lock.
#[derive(Clone, Copy)]
pub(crate) struct LockNote {
    first_seed: u64,
    last_seed: u64,
}

impl LockNote {
    /// Returns the note if any simulation of the process has leaked a fiber.
    pub(crate) fn get() -> Option<Self> {
        LOCK_NOTE.lock(|note| *note)
    }
}

impl fmt::Display for LockNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "note: a leaked fiber may hold the lock. Simulations have leaked fibers that waited in std at a \
             crash or at the end of a run, first with seed {} and last with seed {}. Do not hold a static \
             or shared lock during such a wait",
            self.first_seed, self.last_seed
        )
    }
}

/// Writes a line to standard error. Bypasses the stream's lock, which may be leaked, and the test
/// harness, which loses captured output at an abort.
pub(crate) fn print(line: fmt::Arguments<'_>) {
    struct Unlocked;

    impl fmt::Write for Unlocked {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            // SAFETY: the text has this length.
            let written = unsafe { sys::write_raw(libc::STDERR_FILENO, text.as_ptr().cast(), text.len()) };
            if written < 0 { Err(fmt::Error) } else { Ok(()) }
        }
    }

    // No other stream could report the error.
    let _ = fmt::write(&mut Unlocked, format_args!("{line}\n"));
}

impl SimState {
    /// Leaks a started fiber before the next step.
    pub(crate) fn leak_soon(&self, fiber: Fiber) {
        if let Some(group) = &fiber.header().group {
            group.note_leak();
        }
        self.to_leak.borrow_mut().push_back(fiber);
    }

    /// Leaks the fibers of a cancelled group that are inside a libc call.
    pub(crate) fn leak_foreign_waiters(&self, group: &GroupCore) {
        let is_lost =
            |fiber: &Fiber| foreign::wait_of(fiber.header()).is_some_and(|wait| !wait.survives_crash());
        group.fibers().into_iter().filter(is_lost).for_each(|fiber| self.leak_soon(fiber));
    }

    /// Leaks the rest of a cancelled group, if all of it waits without a deadline, and either for
    /// `std` or beside a leaked fiber. Returns whether it has done so. The caller does not count.
    pub(crate) fn leak_if_stuck(&self, group: &GroupCore) -> bool {
        let mut rest = group.fibers();
        rest.retain(|fiber| fiber.header().phase.get() != Phase::Running);
        let is_stuck = rest.iter().map(Fiber::header).all(|fiber| {
            let is_hopeless = group.has_leaked() || foreign::wait_of(fiber).is_some();
            is_hopeless && fiber.phase.get() == Phase::Parked && !fiber.timer.is_armed()
        });
        if is_stuck {
            rest.into_iter().for_each(|fiber| self.leak_soon(fiber));
        }
        is_stuck
    }

    /// Carries out [`SimState::leak_soon`]. Called between two steps.
    pub(super) fn leak_pending(&self, worker: &Worker) {
        while let Some(fiber) = { self.to_leak.borrow_mut().pop_front() } {
            worker.leak(&fiber);
        }
    }
}

impl Worker {
    /// Returns the fibers that have started and not ended.
    pub(crate) fn started_fibers(&self) -> Vec<Fiber> {
        // SAFETY: the runtime's reference keeps a fiber of the table alive.
        self.alive.borrow().iter().map(|(_, it)| unsafe { handle(*it) }).collect()
    }

    /// Leaks the started fibers of a simulation that `is_lost` selects. Called between two steps.
    pub(crate) fn leak_where(&self, is_lost: impl Fn(&Fiber) -> bool) {
        self.started_fibers().into_iter().filter(is_lost).for_each(|fiber| self.leak(&fiber));
    }

    /// The runtime's reference is never given up, so the fiber may remain in the ready queue.
    fn leak(&self, fiber: &Fiber) {
        let header = fiber.header();
        let sim = self.sim().expect("only a simulation leaks fibers");
        #[cfg(feature = "hook")]
        sim.keep_borrowed(self, header);
        match header.phase.replace(Phase::Done) {
            Phase::Done => return,
            Phase::Parked | Phase::Ready => {}
            phase => unreachable!("fiber {fiber} is leaked in the phase {phase:?}"),
        }
        sim.leaked.borrow_mut().push(header.id);
        if header.id == FIRST_FIBER {
            sim.has_leaked_first_fiber.set(true);
        }
        LOCK_NOTE.lock(|note| {
            let first_seed = note.map_or(sim.seed, |note| note.first_seed);
            *note = Some(LockNote { first_seed, last_seed: sim.seed });
        });
        self.disarm(header);
        self.alive.borrow_mut().remove(header.slot.get() as usize);
        self.counters().ended.add(1);
        let (low, limit) = header.stack_guard.get();
        // SAFETY: nothing runs on this stack again, because `choose` skips a fiber that is done.
        unsafe { stack::remove_guard(low, limit - low) };
        if let Some(queue) = foreign::wait_of(header).and_then(|wait| wait.queue) {
            (queue.wake_all)(queue.address);
        }
        if !header.join.is_complete() {
            // SAFETY: until completion only the fiber touches its content, and it never runs again.
            unsafe { content::cancel_leaked(fiber.pointer()) };
            if let Completed::Wake(waiter) = header.join.complete() {
                waiter.wake();
            }
        }
        if let Some(extras) = header.extras.get() {
            extras.leak(header.id);
        }
        if let Some(group) = &header.group {
            group.leave(header.id);
        }
    }
}
