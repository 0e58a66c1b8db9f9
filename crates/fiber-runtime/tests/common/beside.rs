//! A fiber beside those that a test looks at: how often it ran says whether their worker was free.

#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use fiber_runtime::{JoinHandle, scope, spawn_local, time, yield_now};

/// A fiber of the calling worker that wakes every millisecond, until this value is dropped.
pub(crate) struct Ticker {
    ticks: Rc<Cell<u64>>,
    over: Rc<Cell<bool>>,
    fiber: Option<JoinHandle<()>>,
}

impl Ticker {
    pub(crate) fn start() -> Self {
        let (ticks, over) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let (counted, shared_flag) = (ticks.clone(), over.clone());
        let fiber = spawn_local(move || {
            // The first tick needs no timer, which could be due after that of the caller.
            yield_now();
            while !shared_flag.get() {
                counted.set(counted.get() + 1);
                time::sleep(Duration::from_millis(1));
            }
        });
        yield_now();
        ticks.set(0);
        Ticker { ticks, over, fiber: Some(fiber) }
    }

    /// How often it has woken.
    pub(crate) fn ticks(&self) -> u64 {
        self.ticks.get()
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.over.set(true);
        // A test that has failed does not wait: no other fiber runs while it unwinds.
        if let Some(fiber) = self.fiber.take().filter(|_| !std::thread::panicking()) {
            fiber.join().unwrap();
        }
    }
}

/// Asserts that the hooked call `wait` parks its fiber, and cancels it. Its timeout must be long: a
/// short one can expire before the call parks.
pub(crate) fn assert_parks<T>(wait: impl FnOnce() -> T) {
    scope(|scope| {
        let waiter = scope.spawn_local(|| drop(wait()));
        // More than once: a call may yield before it waits.
        (0..3).for_each(|_| yield_now());
        assert!(!waiter.is_finished(), "the worker was blocked");
        waiter.cancel();
    });
}

/// Runs `body` beside such a fiber, and returns its result and how often the other ran meanwhile.
pub(crate) fn beside_a_ticker<T>(body: impl FnOnce() -> T) -> (T, u64) {
    let ticker = Ticker::start();
    let result = body();
    (result, ticker.ticks())
}
