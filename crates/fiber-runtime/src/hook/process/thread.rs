//! Waiting for the end of a thread. The kernel wakes only the thread that waits in `pthread_join`,
//! so a fiber asks and polls with back-off ([`crate::hook::backoff`]).
//!
//! `pthread_join` has no system call of its own. So the hook calls `pthread_timedjoin_np` of glibc
//! or musl. Without a time, that function is `pthread_join`. With a time that has passed, it makes
//! all its checks without waiting.

use std::ptr;

use libc::{c_int, c_void, pthread_t, timespec};

use crate::engine::fiber::cancel::Shield;
use crate::hook::backoff;

unsafe extern "C" {
    fn pthread_timedjoin_np(thread: pthread_t, result: *mut *mut c_void, until: *const timespec) -> c_int;
}

/// Joins a thread, and blocks the calling thread meanwhile.
///
/// # Safety
/// The conditions of libc's `pthread_join` apply.
pub(crate) unsafe fn join_plainly(thread: pthread_t, result: *mut *mut c_void) -> c_int {
    // SAFETY: the caller meets this function's conditions; without a time it waits for ever.
    unsafe { pthread_timedjoin_np(thread, result, ptr::null()) }
}

/// Joins a thread from a fiber. A cancellation does not end the wait, because the joined thread may
/// use data that the caller owns.
///
/// # Safety
/// The conditions of libc's `pthread_join` apply.
pub(crate) unsafe fn join(thread: pthread_t, result: *mut *mut c_void) -> c_int {
    static PAST: timespec = timespec { tv_sec: 1, tv_nsec: 0 };

    if !backoff::may_yield() {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { join_plainly(thread, result) };
    }
    let _shield = Shield::raise();
    let ended = backoff::until(|| {
        // SAFETY: the caller meets this function's conditions. The worker's own thread is an error
        // (`EDEADLK`) at once.
        match unsafe { pthread_timedjoin_np(thread, result, &raw const PAST) } {
            libc::ETIMEDOUT => None,
            outcome => Some(outcome),
        }
    });
    // SAFETY: the caller meets this function's conditions. Nothing ends the polling early behind
    // the shield.
    ended.unwrap_or_else(|_| unsafe { join_plainly(thread, result) })
}
