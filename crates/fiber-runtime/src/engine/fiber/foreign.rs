//! Waits of simulated fibers inside a libc call.
//!
//! Nothing may unwind through such a call, and its caller may ignore an error. So a cancellation
//! cannot end the fiber. When its host crashes, the simulation leaks the fiber instead.
#![cfg_attr(not(feature = "hook"), allow(dead_code, reason = "only hooks wait in libc calls"))]

use std::cell::Cell;

use super::header::Header;
use super::{park, unwinding};
use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;

/// The calls in which a fiber may wait after the end of the run, to return and free what it has.
/// At the next call it is leaked.
const LATE_WAITS: u8 = 16;

/// The waits of one fiber.
#[derive(Default)]
pub(super) struct Waits {
    current: Cell<Option<Wait>>,
    /// How many have begun after the end of the run.
    late: Cell<u8>,
}

/// A wait inside a libc call.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    /// What the fiber waits for, in the list of a failed run.
    pub(crate) label: &'static str,
    /// Whether the fiber unwinds or is shielded. A crash lets such code finish.
    pub(crate) is_protected: bool,
    pub(crate) queue: Option<Queue>,
}

/// A queue of futex waiters. All of them are woken when one is leaked: that removes the leaked one,
/// and passes on a wake-up that it has taken.
#[derive(Clone, Copy)]
pub(crate) struct Queue {
    pub(crate) address: usize,
    pub(crate) wake_all: fn(usize),
}

/// Runs `body`, which may suspend and does not unwind. In a simulation this function does not
/// return if the caller's host has crashed, or crashes meanwhile.
#[inline(always)]
pub(crate) fn wait<T>(label: &'static str, queue: Option<Queue>, body: impl FnOnce() -> T) -> T {
    let is_noted = Worker::with_current_fiber(|worker, fiber| {
        worker.sim().is_some_and(|sim| begin(sim, fiber, label, queue))
    });
    let result = body();
    if is_noted == Some(true) {
        Worker::with_current_fiber(|_, fiber| waits_of(fiber).current.set(None));
    }
    result
}

/// Notes a wait. Returns false if it is a part of another one.
#[cold]
fn begin(sim: &SimState, fiber: &Header, label: &'static str, queue: Option<Queue>) -> bool {
    let waits = waits_of(fiber);
    if waits.current.get().is_some() {
        return false;
    }
    let is_protected = fiber.flags.is_protected() || std::thread::panicking();
    if sim.is_clearing() && !is_protected {
        waits.late.update(|late| late + 1);
    }
    if !is_protected && (fiber.has_crashed() || waits.late.get() > LATE_WAITS) {
        halt();
    }
    waits.current.set(Some(Wait { label, is_protected, queue }));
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
