//! Waits of simulated fibers inside a libc call.
//!
//! Nothing may unwind through such a call, and its caller may ignore an error. So a cancellation
//! cannot end the fiber. When its host crashes or the run ends, the fiber is leaked instead.
#![cfg_attr(not(feature = "hook"), allow(dead_code, reason = "only hooks wait in libc calls"))]

use std::cell::Cell;

use super::header::Header;
use super::{park, unwinding};
use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;

/// The most libc calls in which a fiber may wait after its host has crashed. At the next call the
/// fiber is leaked, so that a destructor cannot poll for ever.
const LATE_WAITS: u16 = 1000;

/// The waits of one fiber.
#[derive(Default)]
pub(super) struct Waits {
    current: Cell<Option<Wait>>,
    /// The number of waits that have begun after the crash.
    late: Cell<u16>,
}

/// A wait inside a libc call.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    /// What the fiber waits for, in the list of a failed run.
    pub(crate) label: &'static str,
    kind: Kind,
    /// Whether the fiber unwinds or is shielded.
    is_protected: bool,
    pub(crate) queue: Option<Queue>,
}

/// What ends a wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The release of a lock, or the signal of a condition variable.
    Lock,
    /// A deadline, at the latest.
    Timer,
    /// A message, a packet, or the end of a thread.
    Event,
}

impl Wait {
    /// Whether the wait may return after a crash. Destructors finish, unless they need time.
    pub(crate) fn survives_crash(self) -> bool {
        self.is_protected && self.kind != Kind::Timer
    }

    /// Whether the wait may return after the end of the run. Other waits would report a timeout or
    /// an error that a real program never sees, and their callers might exit the process.
    pub(crate) fn survives_run(self) -> bool {
        self.is_protected || self.kind == Kind::Lock
    }
}

/// A queue of futex waiters. All of them are woken when one is leaked: that removes the leaked one,
/// and passes on a wake-up that it has taken.
#[derive(Clone, Copy)]
pub(crate) struct Queue {
    pub(crate) address: usize,
    pub(crate) wake_all: fn(usize),
}

/// Runs `body`, which may suspend and does not unwind. In a simulation this function does not
/// return if a crash or the end of the run leaks the caller.
#[inline(always)]
pub(crate) fn wait<T>(label: &'static str, kind: Kind, queue: Option<Queue>, body: impl FnOnce() -> T) -> T {
    let is_noted = Worker::with_current_fiber(|worker, fiber| {
        worker.sim().is_some_and(|sim| begin(sim, fiber, label, kind, queue))
    });
    let result = body();
    if is_noted == Some(true) {
        Worker::with_current_fiber(|_, fiber| waits_of(fiber).current.set(None));
    }
    result
}

/// Records the beginning of a wait. Returns false if the wait is nested in another one.
#[cold]
fn begin(sim: &SimState, fiber: &Header, label: &'static str, kind: Kind, queue: Option<Queue>) -> bool {
    let waits = waits_of(fiber);
    if waits.current.get().is_some() {
        return false;
    }
    let is_protected = fiber.flags.is_protected() || std::thread::panicking();
    let wait = Wait { label, kind, is_protected, queue };
    if fiber.has_crashed() {
        waits.late.update(|late| late + 1);
        if !wait.survives_crash() || waits.late.get() > LATE_WAITS {
            halt();
        }
    }
    if sim.is_clearing() && !sim.awaits_first_fiber.get() && !wait.survives_run() {
        halt();
    }
    waits.current.set(Some(wait));
    true
}

#[cold]
fn waits_of(fiber: &Header) -> &Waits {
    fiber.extras().foreign.get_or_init(Box::default)
}

/// Returns the libc call in which a simulated fiber waits.
pub(crate) fn wait_of(fiber: &Header) -> Option<Wait> {
    fiber.extras.get()?.foreign.get()?.current.get()
}

/// Leaks the calling fiber of a simulation.
#[cold]
pub(crate) fn halt() -> ! {
    SimState::with_current(|_, sim| sim.leak_soon(super::current())).expect("only a simulation leaks fibers");
    unwinding::forget_panics();
    Worker::with_current_fiber(|_, fiber| park::suspend_for_ever(fiber));
    unreachable!("a leaked fiber is resumed")
}
