//! Locks on files, of `flock`, `lockf` and `fcntl`: tried, and tried again with back-off
//! ([`crate::hook::backoff`]), because the kernel does not report when one is released. Waiting
//! fibers do not get a lock in their order of arrival.
//!
//! Locks of `lockf` and `F_SETLK` belong to the process: two fibers of one process never exclude
//! each other by them, just as two threads do not.

pub(super) mod deadlock;
pub(super) mod symbols;

use std::os::fd::RawFd;
use std::time::Duration;

use libc::{c_int, off_t};

use crate::engine::scheduler::simulated::files::locks;
use crate::hook::backoff;
use crate::hook::lock::deadlock::is_deadlock;
use crate::net::op::{self, Stop};
use crate::{sys, time};

/// How often a fiber that waits for a record lock looks for a deadlock.
const LOOK_FOR_DEADLOCK: Duration = Duration::from_millis(250);

/// `flock` as the kernel does it, for the process or for the caller's simulated host.
pub(crate) fn flock_raw(fd: RawFd, operation: c_int) -> isize {
    locks::flock(fd, operation).unwrap_or_else(|| sys::flock_raw(fd, operation))
}

/// `fcntl` as the kernel does it, for the process or for the caller's simulated host.
///
/// # Safety
/// The conditions of libc's `fcntl` apply.
pub(crate) unsafe fn fcntl_raw(fd: RawFd, command: c_int, argument: usize) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe { locks::fcntl(fd, command, argument).unwrap_or_else(|| sys::fcntl_raw(fd, command, argument)) }
}

pub(crate) fn flock(fd: RawFd, operation: c_int) -> Result<usize, Stop> {
    let now = |operation| flock_raw(fd, operation);
    let waits = matches!(operation, libc::LOCK_SH | libc::LOCK_EX) && backoff::may_yield();
    if !waits {
        return op::check(now(operation));
    }
    backoff::until(|| backoff::unless(libc::EWOULDBLOCK, now(operation | libc::LOCK_NB)))?
}

/// `fcntl` with `F_SETLKW` or `F_OFD_SETLKW`, in a fiber.
///
/// # Safety
/// `lock` is what the kernel expects of these commands.
pub(crate) unsafe fn set_and_wait(fd: RawFd, command: c_int, lock: usize) -> Result<usize, Stop> {
    // SAFETY: the caller meets this function's conditions.
    let call = |command| unsafe { fcntl_raw(fd, command, lock) };
    if !backoff::may_yield() {
        return op::check(call(command));
    }
    let at_once = if command == libc::F_SETLKW { libc::F_SETLK } else { libc::F_OFD_SETLK };
    let mut next_look = time::now() + LOOK_FOR_DEADLOCK;
    backoff::until(|| match op::check(call(at_once)) {
        // POSIX allows either error for a lock that another process holds.
        Err(Stop::Errno(libc::EAGAIN | libc::EACCES)) => {
            // Only the locks of a process can deadlock. A lock of an open file has no owner that
            // could wait.
            if command != libc::F_SETLKW || time::now() < next_look {
                return None;
            }
            next_look = time::now() + LOOK_FOR_DEADLOCK;
            // SAFETY: the caller meets this function's conditions; the kernel has just read the
            // lock from there.
            let wanted = unsafe { std::ptr::with_exposed_provenance::<libc::flock>(lock).read_unaligned() };
            is_deadlock(fd, &wanted).then_some(Err(Stop::Errno(libc::EDEADLK)))
        }
        outcome => Some(outcome),
    })?
}

/// `lockf`, which libc makes of `fcntl`.
pub(crate) fn lockf(fd: RawFd, command: c_int, length: off_t, in_fiber: bool) -> Result<usize, Stop> {
    // SAFETY: a flock of zeros is valid.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_whence = libc::SEEK_CUR as _;
    lock.l_len = length;
    lock.l_type = libc::F_WRLCK as _;
    let argument = |lock: &mut libc::flock| std::ptr::from_mut(lock) as usize;
    let call = |command, lock: &mut libc::flock| {
        // SAFETY: the lock lives through the call.
        op::check(unsafe { fcntl_raw(fd, command, argument(lock)) })
    };
    match command {
        libc::F_TEST => {
            lock.l_type = libc::F_RDLCK as _;
            call(libc::F_GETLK, &mut lock)?;
            let mine = lock.l_pid.cast_unsigned() == std::process::id();
            if i32::from(lock.l_type) == i32::from(libc::F_UNLCK as i16) || mine {
                Ok(0)
            } else {
                Err(Stop::Errno(libc::EACCES))
            }
        }
        libc::F_ULOCK => {
            lock.l_type = libc::F_UNLCK as _;
            call(libc::F_SETLK, &mut lock)
        }
        libc::F_TLOCK => call(libc::F_SETLK, &mut lock),
        // SAFETY: the lock lives through the call.
        libc::F_LOCK if in_fiber => unsafe { set_and_wait(fd, libc::F_SETLKW, argument(&mut lock)) },
        libc::F_LOCK => call(libc::F_SETLKW, &mut lock),
        _ => Err(Stop::Errno(libc::EINVAL)),
    }
}
