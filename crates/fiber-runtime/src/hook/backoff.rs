//! Polling with back-off, for events that have no descriptor: the call is tried without blocking,
//! and again after a pause.
//!
//! Examples are file locks, the end of a thread, and `waitpid` for any child: the kernel wakes only
//! the thread that blocks in the call. A thread of the blocking pool could block instead of the
//! worker, but the pool has few threads. If all of them waited for a fiber that needs the pool
//! itself, the program would hang. Polling avoids this deadlock. A pause is an eighth of the wait
//! so far, at least 50 microseconds and at most ten milliseconds. So a wait is at most that much
//! too long, and a hundred attempts a second are no load.

use std::os::fd::RawFd;
use std::time::Duration;

use libc::c_int;

use crate::engine::fiber::{cancel, unwinding};
use crate::engine::reactor::Interest;
use crate::engine::scheduler::worker::Worker;
use crate::net::op::{self, Stop};
use crate::time;

const SHORTEST: Duration = Duration::from_micros(50);
const LONGEST: Duration = Duration::from_millis(10);
/// The longest pause between two attempts, if a descriptor signals the event, too.
const LONGEST_NOTIFIED: Duration = Duration::from_millis(100);

/// Whether the calling fiber may yield in the middle of a call. In a simulation it blocks instead,
/// because files and processes do not follow virtual time.
pub(crate) fn may_yield() -> bool {
    let free = |worker: &Worker, held: bool| worker.sim().is_none() && !held;
    Worker::with_current_fiber(|worker, fiber| free(worker, fiber.flags.is_held())) == Some(true)
        && !unwinding::keeps_worker()
}

/// Repeats `attempt` until it returns a value.
///
/// # Errors
/// Fails with `ECANCELED` if the fiber is cancelled, `ETIMEDOUT` past the deadline of a scope.
pub(crate) fn until<T>(attempt: impl FnMut() -> Option<T>) -> Result<T, Stop> {
    until_notified(None, attempt)
}

/// Works as [`until`], looking sooner when `notifier` becomes readable.
pub(crate) fn until_notified<T>(
    notifier: Option<RawFd>,
    mut attempt: impl FnMut() -> Option<T>,
) -> Result<T, Stop> {
    if let Some(stop) = cancel::stop_of_call() {
        return Err(in_time(stop));
    }
    let began = time::now();
    let mut notifier = notifier;
    loop {
        if let Some(outcome) = attempt() {
            return Ok(outcome);
        }
        let now = time::now();
        let longest = if notifier.is_some() { LONGEST_NOTIFIED } else { LONGEST };
        let until = now + (now.saturating_duration_since(began) / 8).clamp(SHORTEST, longest);
        let waited = match notifier {
            Some(fd) => match op::wait(fd, Interest::Read, Some(until)) {
                Err(Stop::TimedOut) => cancel::stop_of_call().map_or(Ok(()), Err),
                Err(Stop::Errno(errno)) if errno != libc::ECANCELED => {
                    // The notifier cannot be waited for, so polling goes on without it.
                    notifier = None;
                    Ok(())
                }
                waited => waited,
            },
            None => op::sleep_until(until),
        };
        waited.map_err(in_time)?;
    }
}

/// Converts an expired deadline of a scope into `ETIMEDOUT`. These calls have no timeout of their
/// own that it could be reported as.
fn in_time(stop: Stop) -> Stop {
    match stop {
        Stop::TimedOut => Stop::Errno(libc::ETIMEDOUT),
        stop => stop,
    }
}

/// Converts the result of a raw call. Returns `None` if the error is `again`, which means that the
/// call should be retried.
pub(crate) fn unless(again: c_int, result: isize) -> Option<Result<usize, Stop>> {
    match op::check(result) {
        Err(Stop::Errno(errno)) if errno == again => None,
        outcome => Some(outcome),
    }
}
