//! Locks on files.

use libc::{c_int, off_t};

use crate::hook::lock;
use crate::hook::outcome::{Errno, plain};
use crate::hook::self_test::Probe;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("flock", flock as *const ()),
    Symbol::new("lockf", lockf as *const ()),
    Symbol::new("lockf64", lockf64 as *const ()),
];

/// # Safety
/// The conditions of libc's `flock` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn flock(fd: c_int, operation: c_int) -> c_int {
    if !in_fiber(Probe::Other) {
        return plain(lock::flock_raw(fd, operation)) as c_int;
    }
    let errno = Errno::save();
    errno.finish(lock::flock(fd, operation), libc::ETIMEDOUT)
}

/// # Safety
/// The conditions of libc's `lockf` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn lockf(fd: c_int, command: c_int, length: off_t) -> c_int {
    let errno = Errno::save();
    let outcome = lock::lockf(fd, command, length, in_fiber(Probe::Other));
    errno.finish(outcome, libc::ETIMEDOUT)
}

/// # Safety
/// The conditions of libc's `lockf64` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn lockf64(fd: c_int, command: c_int, length: off_t) -> c_int {
    // SAFETY: the caller meets this function's conditions. Offsets have 64 bits either way.
    unsafe { lockf(fd, command, length) }
}
