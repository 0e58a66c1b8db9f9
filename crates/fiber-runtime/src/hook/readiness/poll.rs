//! `poll` of a fiber: asks the kernel, and waits in the reactor in between.

use std::ptr;
use std::time::Instant;

use libc::{pollfd, sigset_t, timespec};

use crate::engine::fiber::{self, deadline as scope, park};
use crate::engine::reactor::several;
use crate::hook::readiness::mask;
use crate::net::op::{self, Stop};
use crate::{sys, time};

/// `ppoll` as a plain system call (aarch64 has no `poll`). The kernel writes what is left of the
/// time to `timeout`.
///
/// # Safety
/// The conditions of libc's `ppoll` apply.
pub(crate) unsafe fn plain(
    (fds, count): (*mut pollfd, usize),
    timeout: Option<&mut timespec>,
    signals: *const sigset_t,
) -> isize {
    let timeout = timeout.map_or(ptr::null_mut(), ptr::from_mut);
    // SAFETY: the caller meets this function's conditions; the timespec lives through the call.
    unsafe {
        sys::syscall6(libc::SYS_ppoll, fds as usize, count, timeout as usize, signals as usize, mask::SIZE, 0)
    }
}

/// A `poll` or `select` without descriptors, which is how C often sleeps.
pub(super) fn sleep(until: Instant) -> Result<usize, Stop> {
    match fiber::sleep::sleep_until(until, false) {
        Ok(()) | Err(Stop::TimedOut) => Ok(0),
        Err(stop) => Err(stop),
    }
}

/// Waits for the descriptors. Reports none as ready if `deadline`, or the deadline of a scope,
/// passes first.
///
/// # Safety
/// The conditions of libc's `poll` apply.
pub(crate) unsafe fn poll(fds: (*mut pollfd, usize), deadline: Option<Instant>) -> Result<usize, Stop> {
    if let ((_, 0), Some(until)) = (fds, deadline) {
        return sleep(until);
    }
    let (deadline, _) = scope::bound(deadline);
    let mut wanted = None;
    loop {
        let mut at_once = timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the caller meets this function's conditions.
        match op::check(unsafe { plain(fds, Some(&mut at_once), ptr::null()) }) {
            Ok(0) if deadline.is_none_or(|deadline| deadline > time::now()) => {}
            Ok(ready) => {
                park::operation_budget(|| true);
                return Ok(ready);
            }
            // A signal came to the thread just then: its handler has run.
            Err(Stop::Errno(libc::EINTR)) => continue,
            stop => return stop,
        }
        let wanted = wanted.get_or_insert_with(|| match fds {
            (_, 0) => Vec::new(),
            // SAFETY: the kernel has just accepted the array.
            (fds, count) => several::wanted(unsafe { std::slice::from_raw_parts(fds, count) }),
        });
        match several::wait(wanted, deadline) {
            Ok(()) | Err(Stop::TimedOut) => {}
            Err(stop) => return Err(stop),
        }
    }
}
