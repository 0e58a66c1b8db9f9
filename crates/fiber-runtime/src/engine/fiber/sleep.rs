//! Sleeps for code that knows nothing of fibers, and so cannot learn that it is cancelled.
//!
//! A cancellation or the deadline of a scope ends one such sleep early, so that the fiber reaches
//! a call that can fail. Later sleeps take their time: otherwise a loop that polls between sleeps
//! would spin.

use std::cell::Cell;
use std::time::Instant;

use super::cancel::Shield;
use super::deadline::{self, Saved};
use super::foreign::{self, Kind};
use crate::engine::reactor::block::{self, Stop};
use crate::engine::scheduler::worker::Worker;

/// Sleeps in a fiber, without unwinding. If `is_continued`, this is not the last part of the
/// caller's sleep, and the next part may end early, too.
///
/// # Errors
/// Fails if the sleep has ended early. A cancelled fiber gets `ECANCELED` once, and the scope of a
/// deadline gets `TimedOut` once.
pub(crate) fn sleep_until(until: Instant, is_continued: bool) -> Result<(), Stop> {
    foreign::wait("sleep (libc)", Kind::Timer, None, || sleep(until, is_continued))
}

#[inline]
fn sleep(until: Instant, is_continued: bool) -> Result<(), Stop> {
    let Err(stop) = block::sleep_until(until) else { return Ok(()) };
    let scope = deadline::scope().filter(|_| stop == Stop::TimedOut);
    let is_first = Worker::with_current_fiber(|_, fiber| {
        let extras = fiber.extras();
        match scope {
            Some(scope) => is_new(&extras.scope_cut_sleep, scope, is_continued),
            None => is_new(&extras.cancel_cut_sleep, true, is_continued),
        }
    });
    if is_first != Some(false) {
        Err(stop)
    } else if scope.is_some() {
        // The sleep goes on without the deadline, but a cancellation may still end it.
        let _limits = Saved::lift();
        sleep(until, is_continued)
    } else {
        let _shield = Shield::raise();
        block::sleep_until(until)
    }
}

/// Whether `reason` has not ended a sleep yet. Notes that it has, unless the sleep is continued.
fn is_new<T: Copy + PartialEq>(last: &Cell<T>, reason: T, is_continued: bool) -> bool {
    reason != if is_continued { last.get() } else { last.replace(reason) }
}
