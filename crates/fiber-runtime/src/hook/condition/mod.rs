//! Condition variables and semaphores of POSIX threads, by which libraries in C and C++ wait for
//! threads of their own.
//!
//! A fiber that waits for a condition variable is in a queue like those of the futexes
//! ([`crate::hook::futex`]). `pthread_cond_signal` wakes one thread, by libc, and one fiber. So it
//! may wake one waiter too many, which checks its condition again, as POSIX demands. Calls from
//! libraries that were loaded later do not arrive here. Therefore the fiber checks its condition
//! every [`LOOK`], too.
//!
//! A semaphore may be posted by a signal handler, which must not use such a queue. So a fiber polls
//! the semaphore with back-off.

pub(super) mod symbols;

use std::time::{Duration, Instant};

use libc::{c_int, clockid_t, pthread_cond_t, pthread_mutex_t, sem_t, timespec};

use super::futex::{self, Ended};
use crate::engine::fiber::{foreign, shielded};
use crate::hook::backoff;
use crate::hook::{mutex, time};
use crate::net::op::Stop;
use crate::sys::errno;

/// How long a fiber waits for a signal before it looks at its condition again.
const LOOK: Duration = Duration::from_secs(1);

/// Waits for a signal. `mutex` is unlocked during the wait. Returns libc's error number. A
/// cancellation does not end the wait, because callers do not expect that.
///
/// # Safety
/// The conditions of libc's `pthread_cond_wait` hold, and the calling fiber may yield.
unsafe fn wait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    deadline: Option<Instant>,
) -> c_int {
    let look = Instant::now() + LOOK;
    let end = deadline.map_or(look, |deadline| deadline.min(look));
    let mut released = 0;
    let release = || {
        // SAFETY: the caller meets this function's conditions.
        released = unsafe { mutex::unlock_for_wait(mutex) };
        released == 0
    };
    let ended = foreign::wait(
        "pthread_cond_wait",
        foreign::Kind::Event,
        Some(futex::queue_of(condition.addr())),
        || futex::wait_for_signal(condition.addr(), release, Some(end)),
    );
    if released != 0 {
        return released;
    }
    // SAFETY: the caller meets this function's conditions.
    match unsafe { mutex::lock_after_wait(mutex) } {
        0 if ended == Ended::TimedOut && deadline == Some(end) => libc::ETIMEDOUT,
        error => error,
    }
}

/// Returns the time at which a wait ends. `time` is on the clock of the condition variable, and
/// there is no way to ask which clock that is. So its size decides, because the monotonic clock
/// counts from the start of the machine.
///
/// # Safety
/// `time` points to a timespec.
unsafe fn deadline(time: *const timespec) -> Option<Instant> {
    /// Times from here on are taken as dates. As a date this is in 2001, and the monotonic clock
    /// would need 31 years without a restart to reach it.
    const FIRST_REAL_TIME: libc::time_t = 1_000_000_000;

    // SAFETY: the caller meets this function's conditions.
    let is_real_time = unsafe { (*time).tv_sec } >= FIRST_REAL_TIME;
    let clock = if is_real_time { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };
    // SAFETY: the caller meets this function's conditions.
    unsafe { deadline_by(clock, time) }
}

/// # Safety
/// `time` points to a timespec.
unsafe fn deadline_by(clock: clockid_t, limit: *const timespec) -> Option<Instant> {
    // SAFETY: the caller meets this function's conditions.
    unsafe { time::deadline(clock, libc::TIMER_ABSTIME, limit) }
}

/// Takes one from a semaphore, as soon as there is one. Returns 0, or -1 and sets `errno`.
///
/// # Safety
/// The conditions of libc's `sem_wait` apply; the calling fiber may yield.
unsafe fn take(semaphore: *mut sem_t, deadline: Option<Instant>) -> c_int {
    let before = errno::get();
    let taken = poll("sem_wait", || {
        // SAFETY: the caller meets this function's conditions.
        if unsafe { libc::sem_trywait(semaphore) } == 0 {
            return Some(0);
        }
        match errno::get() {
            libc::EAGAIN if deadline.is_none_or(|deadline| Instant::now() < deadline) => None,
            libc::EAGAIN => Some(libc::ETIMEDOUT),
            error => Some(error),
        }
    });
    match taken.unwrap_or(libc::EINTR) {
        0 => {
            errno::set(before);
            0
        }
        error => {
            errno::set(error);
            -1
        }
    }
}

/// Repeats `attempt` until it returns an error number or zero. The fiber is shielded from
/// cancellation meanwhile.
fn poll(label: &'static str, attempt: impl FnMut() -> Option<c_int>) -> Result<c_int, Stop> {
    foreign::wait(label, foreign::Kind::Event, None, || shielded(|| backoff::until(attempt)))
}
