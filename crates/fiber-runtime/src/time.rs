//! Time as fibers see it: the system's monotonic clock, or a simulation's virtual one.
//!
//! Deadlines are [`Instant`]s of [`now`]. In a simulation `now` starts at a fixed base and jumps to
//! the next timer when nothing is ready, so code that asks this clock runs years in milliseconds
//! and the same way each time.

mod interval;

use std::time::{Duration, Instant};

use crate::engine::fiber::wake::Signals;
use crate::engine::fiber::{cancel, deadline as limit, park};
use crate::engine::scheduler::worker::Worker;
use crate::engine::waiter::Woken;

pub use crate::engine::clock::{date, now, recent, since_boot};
pub use interval::{Interval, interval, interval_at};

/// Waits for `duration`. In a plain thread the thread sleeps.
pub fn sleep(duration: Duration) {
    // A duration that is too long for the clock never ends.
    match now().checked_add(duration) {
        Some(deadline) => sleep_until(deadline),
        None => sleep_for_ever(),
    }
}

/// Waits until `deadline` of [`now`]'s clock; for a deadline in the past it yields once.
/// In a plain thread, the thread sleeps.
pub fn sleep_until(deadline: Instant) {
    let slept = Worker::with_current_fiber(|worker, fiber| {
        let deadline = worker.clock().nanos(deadline);
        if deadline <= worker.now_nanos() {
            return park::yield_now();
        }
        loop {
            match park::wait_nanos(worker, fiber, Signals::NONE, "sleep", Some(deadline)) {
                Woken::TimedOut => break,
                Woken::Signal => {}
                Woken::Cancelled => cancel::unwind(),
            }
        }
    });
    if slept.is_none() {
        sleep_thread_until(Some(deadline));
    }
}

fn sleep_for_ever() {
    Worker::with_current_fiber(|worker, fiber| {
        loop {
            if park::wait_nanos(worker, fiber, Signals::NONE, "sleep", None) == Woken::Cancelled {
                cancel::unwind();
            }
        }
    });
    loop {
        sleep_thread_until(None);
    }
}

/// Lets a plain thread sleep, at most until the deadline of the scope it is in.
fn sleep_thread_until(deadline: Option<Instant>) {
    /// std has no sleep without an end, so a very long one stands in for it.
    const LONG: Duration = Duration::from_secs(1 << 30);

    let (deadline, is_limit) = limit::bound(deadline);
    let left = deadline.map_or(LONG, |deadline| deadline.saturating_duration_since(Instant::now()));
    std::thread::sleep(left);
    if is_limit {
        cancel::unwind();
    }
}

#[cfg(test)]
mod tests;
