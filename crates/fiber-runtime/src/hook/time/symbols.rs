//! Defines the hooks that sleep and yield.

use std::ptr;

use libc::{c_int, c_uint, clockid_t, timespec, useconds_t};

use crate::engine::fiber::{self, park};
use crate::hook::futex::{rayon, waits_for_a_queue};
use crate::hook::outcome::{Errno, plain};
use crate::hook::self_test::Probe;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;
use crate::hook::time as sleeping;
use crate::sys;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("clock_nanosleep", clock_nanosleep as *const ()),
    Symbol::new("nanosleep", nanosleep as *const ()),
    Symbol::new("usleep", usleep as *const ()),
    Symbol::new("sleep", sleep as *const ()),
    Symbol::new("sched_yield", sched_yield as *const ()),
];

/// # Safety
/// The conditions of libc's `clock_nanosleep` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    request: *const timespec,
    remain: *mut timespec,
) -> c_int {
    if in_fiber(Probe::Sleep) {
        // SAFETY: the caller meets this function's conditions.
        if let Some(deadline) = unsafe { sleeping::deadline(clock, flags, request) } {
            let errno = Errno::save();
            // std splits a sleep that one call cannot express, such as that of `Duration::MAX`.
            // SAFETY: the request has just been read.
            let is_continued = unsafe { (*request).tv_sec } == libc::time_t::MAX;
            // A sleep that ends early reports success, because callers expect no error except that
            // of a signal.
            let _ = fiber::sleep::sleep_until(deadline, is_continued);
            return errno.finish(Ok(0), 0);
        }
    }
    // SAFETY: the caller meets this function's conditions. This call alone reports its error as the
    // value.
    -(unsafe { sys::clock_nanosleep_raw(clock, flags, request, remain) }) as c_int
}

/// # Safety
/// The conditions of libc's `nanosleep` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(request: *const timespec, remain: *mut timespec) -> c_int {
    // SAFETY: the caller meets this function's conditions. Linux measures nanosleep by the
    // monotonic clock.
    match unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, request, remain) } {
        0 => 0,
        error => plain(-(error as isize)) as c_int,
    }
}

#[unsafe(no_mangle)]
extern "C" fn usleep(micros: useconds_t) -> c_int {
    let request =
        timespec { tv_sec: (micros / 1_000_000).into(), tv_nsec: (micros % 1_000_000 * 1_000).into() };
    // SAFETY: the request lives through the call, and what remains is not asked for.
    unsafe { nanosleep(&raw const request, ptr::null_mut()) }
}

#[unsafe(no_mangle)]
extern "C" fn sleep(seconds: c_uint) -> c_uint {
    let request = timespec { tv_sec: seconds.into(), tv_nsec: 0 };
    let mut remain = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: both live through the call.
    match unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, &raw const request, &raw mut remain) } {
        0 => 0,
        // Interrupted by a signal: the whole seconds that are left, as glibc counts them.
        _ => remain.tv_sec as c_uint,
    }
}

#[unsafe(no_mangle)]
extern "C" fn sched_yield() -> c_int {
    if in_fiber(Probe::Yield) && !rayon::yields(sched_yield as *const ()) && !waits_for_a_queue() {
        let errno = Errno::save();
        fiber::foreign::wait("sched_yield", fiber::foreign::Kind::Event, None, park::yield_uncancelled);
        return errno.finish(Ok(0), 0);
    }
    sys::sched_yield();
    0
}
