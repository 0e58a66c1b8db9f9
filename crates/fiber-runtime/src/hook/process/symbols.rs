//! Defines the hooks that wait for the end of a process or a thread.

use std::ptr;

use libc::{c_int, c_void, id_t, idtype_t, pid_t, pthread_t, rusage, siginfo_t};

use crate::hook::outcome::{Errno, plain};
use crate::hook::process;
use crate::hook::process::thread;
use crate::hook::self_test::Probe;
#[cfg(all(feature = "sim-std", not(target_feature = "crt-static")))]
use crate::hook::simulated;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("wait", wait as *const ()),
    Symbol::new("waitpid", waitpid as *const ()),
    Symbol::new("wait3", wait3 as *const ()),
    Symbol::new("wait4", wait4 as *const ()),
    Symbol::new("waitid", waitid as *const ()),
    Symbol::new("pthread_join", pthread_join as *const ()),
];

/// # Safety
/// The conditions of libc's `wait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn wait(status: *mut c_int) -> pid_t {
    // SAFETY: the caller meets this function's conditions.
    unsafe { wait4(-1, status, 0, ptr::null_mut()) }
}

/// # Safety
/// The conditions of libc's `waitpid` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn waitpid(pid: pid_t, status: *mut c_int, options: c_int) -> pid_t {
    // SAFETY: the caller meets this function's conditions.
    unsafe { wait4(pid, status, options, ptr::null_mut()) }
}

/// # Safety
/// The conditions of libc's `wait3` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn wait3(status: *mut c_int, options: c_int, usage: *mut rusage) -> pid_t {
    // SAFETY: the caller meets this function's conditions.
    unsafe { wait4(-1, status, options, usage) }
}

/// # Safety
/// The conditions of libc's `wait4` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn wait4(pid: pid_t, status: *mut c_int, options: c_int, usage: *mut rusage) -> pid_t {
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { process::wait4_raw(pid, status, options, usage) }) as pid_t;
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { process::wait4(pid, status, options, usage) };
    errno.finish(outcome, libc::ETIMEDOUT)
}

/// # Safety
/// The conditions of libc's `waitid` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn waitid(kind: idtype_t, id: id_t, info: *mut siginfo_t, options: c_int) -> c_int {
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { process::waitid_raw(kind, id, info, options) }) as c_int;
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { process::waitid(kind, id, info, options) };
    errno.finish(outcome, libc::ETIMEDOUT)
}

/// # Safety
/// The conditions of libc's `pthread_join` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(thread: pthread_t, result: *mut *mut c_void) -> c_int {
    #[cfg(all(feature = "sim-std", not(target_feature = "crt-static")))]
    if simulated::thread::is_fiber(thread) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::thread::join(thread, result) };
    }
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { thread::join_plainly(thread, result) };
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions. This call reports its error as the
    // value.
    let error = unsafe { thread::join(thread, result) };
    errno.finish(Ok(error as usize), 0)
}
