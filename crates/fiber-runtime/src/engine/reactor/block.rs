//! Waits that end without unwinding: a fiber parks, a plain thread blocks.

use std::os::fd::RawFd;
use std::ptr;
use std::time::{Duration, Instant};

use libc::{c_int, pollfd};

use super::Interest;
use crate::engine::clock;
#[cfg(feature = "hook")]
use crate::engine::fiber::thread_locals;
use crate::engine::fiber::{cancel, deadline as scope, in_fiber, park, unwinding};
use crate::engine::scheduler::simulated::SimState;
use crate::engine::waiter::{self, Woken};
use crate::sys;

/// Why an operation ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The kernel's error number.
    Errno(c_int),
    /// The deadline passed.
    TimedOut,
}

/// Turns a raw result (a value, or `-errno`) into a `Result`.
pub(crate) fn check(result: isize) -> Result<usize, Stop> {
    if (-4095..0).contains(&result) { Err(Stop::Errno(-result as c_int)) } else { Ok(result as usize) }
}

/// Waits until `fd` may be ready: parks the fiber; on a plain thread, or where a fiber must not
/// yield, blocks the thread.
pub(crate) fn wait(fd: RawFd, interest: Interest, deadline: Option<Instant>) -> Result<(), Stop> {
    if !in_fiber() || unwinding::keeps_worker() {
        return wait_on_thread(fd, interest, deadline);
    }
    #[cfg(feature = "hook")]
    thread_locals::keep_copied_handle();
    super::wait(fd, interest, deadline).map_err(stop_of)
}

/// Converts the error of a wait in the reactor into the reason why the operation stops.
pub(crate) fn stop_of(error: std::io::Error) -> Stop {
    match error.raw_os_error() {
        Some(errno) => Stop::Errno(errno),
        None if error.kind() == std::io::ErrorKind::TimedOut => Stop::TimedOut,
        // A simulation has no descriptors.
        None => {
            SimState::with_current(|_, sim| sim.has_refused_descriptor.set(true));
            Stop::Errno(libc::EOPNOTSUPP)
        }
    }
}

#[cold]
fn wait_on_thread(fd: RawFd, interest: Interest, deadline: Option<Instant>) -> Result<(), Stop> {
    let (deadline, _) = scope::bound(deadline);
    let events = match interest {
        Interest::Read => libc::POLLIN,
        Interest::Write => libc::POLLOUT,
    };
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(clock::now()));
        let mut asked = [pollfd { fd, events, revents: 0 }];
        match poll(&mut asked, left) {
            Ok(0) if left.is_some_and(|left| left.is_zero()) => return Err(Stop::TimedOut),
            Ok(0) | Err(Stop::Errno(libc::EINTR)) => {}
            Ok(_) if asked[0].revents & libc::POLLNVAL != 0 => return Err(Stop::Errno(libc::EBADF)),
            Ok(_) => return Ok(()),
            Err(stop) => return Err(stop),
        }
    }
}

/// `poll(2)` on the thread. `None` waits for ever.
pub(crate) fn poll(fds: &mut [pollfd], timeout: Option<Duration>) -> Result<usize, Stop> {
    let timeout = timeout.map(|timeout| libc::timespec {
        tv_sec: libc::time_t::try_from(timeout.as_secs()).unwrap_or(libc::time_t::MAX),
        tv_nsec: libc::c_long::from(timeout.subsec_nanos()),
    });
    let timeout = timeout.as_ref().map_or(ptr::null(), ptr::from_ref);
    // SAFETY: the slice is valid for its length, the timespec lives through the call.
    check(unsafe { sys::ppoll_raw(fds.as_mut_ptr(), fds.len(), timeout) })
}

/// Asks without waiting whether `fd` has one of `events` (or an error).
pub(crate) fn is_ready(fd: RawFd, events: libc::c_short) -> Result<bool, Stop> {
    poll(&mut [pollfd { fd, events, revents: 0 }], Some(Duration::ZERO)).map(|ready| ready > 0)
}

/// Waits until `poll(2)` says that `fd` is ready for `interest`, has failed or has ended. It asks
/// `poll` each time, because a wake may be spurious, and because data that was left unread causes
/// no new edge event.
pub(crate) fn until_ready(fd: RawFd, interest: Interest, deadline: Option<Instant>) -> Result<(), Stop> {
    let events = match interest {
        Interest::Read => libc::POLLIN | libc::POLLPRI | libc::POLLRDHUP,
        Interest::Write => libc::POLLOUT,
    };
    if let Some(stop) = cancel::stop_of_call() {
        return Err(stop);
    }
    loop {
        let mut asked = [pollfd { fd, events, revents: 0 }];
        match poll(&mut asked, Some(Duration::ZERO)) {
            Ok(0) => wait(fd, interest, deadline)?,
            Ok(_) if asked[0].revents & libc::POLLNVAL != 0 => return Err(Stop::Errno(libc::EBADF)),
            Ok(_) => return Ok(()),
            Err(Stop::Errno(libc::EINTR)) => {}
            Err(stop) => return Err(stop),
        }
    }
}

/// Waits until an instant, without unwinding.
///
/// # Errors
/// Fails early with `ECANCELED` if the fiber is cancelled, and with `TimedOut` if the deadline of a
/// scope passes first. In both cases the fiber yields.
pub(crate) fn sleep_until(until: Instant) -> Result<(), Stop> {
    #[cfg(feature = "hook")]
    thread_locals::keep_copied_handle();
    loop {
        match waiter::wait("sleep (libc)", Some(until)) {
            Woken::Signal => {}
            Woken::TimedOut => return Ok(()),
            Woken::Cancelled => {
                park::yield_uncancelled();
                return Err(cancel::stop_of_call().unwrap_or(Stop::TimedOut));
            }
        }
    }
}
