//! Condition variables and semaphores of POSIX threads.

use std::ffi::c_void;

use libc::{c_int, clockid_t, pthread_cond_t, pthread_mutex_t, sem_t, timespec};

use crate::hook::backoff;
use crate::hook::condition;
use crate::hook::futex;
use crate::hook::libc_symbol::LibcSymbol;
use crate::hook::self_test::Probe;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;
use crate::sys::errno;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("pthread_cond_wait", pthread_cond_wait as *const ()),
    Symbol::new("pthread_cond_timedwait", pthread_cond_timedwait as *const ()),
    Symbol::new("pthread_cond_clockwait", pthread_cond_clockwait as *const ()),
    Symbol::new("pthread_cond_signal", pthread_cond_signal as *const ()),
    Symbol::new("pthread_cond_broadcast", pthread_cond_broadcast as *const ()),
    Symbol::new("sem_wait", sem_wait as *const ()),
    Symbol::new("sem_timedwait", sem_timedwait as *const ()),
    Symbol::new("sem_clockwait", sem_clockwait as *const ()),
];

/// The version of glibc whose condition variables programs use today.
#[cfg(target_arch = "x86_64")]
const VERSION: &std::ffi::CStr = c"GLIBC_2.3.2";
#[cfg(not(target_arch = "x86_64"))]
const VERSION: &std::ffi::CStr = c"GLIBC_2.17";

/// Calls libc's own function of this name and type. It does not call back into a hook. `missing` is
/// the result if this libc has none.
macro_rules! libc_call {
    ($symbol:expr, $type:ty, ($($argument:expr),*), $missing:expr) => {{
        static SYMBOL: LibcSymbol = $symbol;

        match SYMBOL.address() {
            // SAFETY: libc's function of that name has this type, and the caller meets its
            // conditions.
            Some(address) => unsafe { std::mem::transmute::<*const c_void, $type>(address)($($argument),*) },
            None => $missing,
        }
    }};
}

/// Returns the result for a semaphore function that this libc lacks.
fn no_semaphore() -> c_int {
    errno::set(libc::ENOSYS);
    -1
}

/// Whether the caller is a fiber that may yield.
fn may_yield() -> bool {
    #[cfg(feature = "sim-std")]
    if crate::hook::simulated::is_active() {
        return true;
    }
    in_fiber(Probe::Other) && backoff::may_yield()
}

/// # Safety
/// The conditions of libc's `pthread_cond_wait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_wait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t) -> c_int {
    type Wait = unsafe extern "C" fn(*mut pthread_cond_t, *mut pthread_mutex_t) -> c_int;

    if may_yield() {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { condition::wait(condition, mutex, None) };
    }
    libc_call!(LibcSymbol::versioned(c"pthread_cond_wait", VERSION), Wait, (condition, mutex), libc::ENOSYS)
}

/// # Safety
/// The conditions of libc's `pthread_cond_timedwait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_timedwait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    until: *const timespec,
) -> c_int {
    type Wait = unsafe extern "C" fn(*mut pthread_cond_t, *mut pthread_mutex_t, *const timespec) -> c_int;

    if may_yield()
        // SAFETY: the caller meets this function's conditions.
        && let Some(deadline) = unsafe { condition::deadline(until) }
    {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { condition::wait(condition, mutex, Some(deadline)) };
    }
    libc_call!(
        LibcSymbol::versioned(c"pthread_cond_timedwait", VERSION),
        Wait,
        (condition, mutex, until),
        libc::ENOSYS
    )
}

/// # Safety
/// The conditions of libc's `pthread_cond_clockwait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_clockwait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    clock: clockid_t,
    until: *const timespec,
) -> c_int {
    type Wait =
        unsafe extern "C" fn(*mut pthread_cond_t, *mut pthread_mutex_t, clockid_t, *const timespec) -> c_int;

    if may_yield()
        // SAFETY: the caller meets this function's conditions.
        && let Some(deadline) = unsafe { condition::deadline_by(clock, until) }
    {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { condition::wait(condition, mutex, Some(deadline)) };
    }
    libc_call!(
        LibcSymbol::new(c"pthread_cond_clockwait"),
        Wait,
        (condition, mutex, clock, until),
        libc::ENOSYS
    )
}

/// # Safety
/// The conditions of libc's `pthread_cond_signal` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_signal(condition: *mut pthread_cond_t) -> c_int {
    type Signal = unsafe extern "C" fn(*mut pthread_cond_t) -> c_int;

    futex::signal(condition.addr(), 1);
    libc_call!(LibcSymbol::versioned(c"pthread_cond_signal", VERSION), Signal, (condition), libc::ENOSYS)
}

/// # Safety
/// The conditions of libc's `pthread_cond_broadcast` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_broadcast(condition: *mut pthread_cond_t) -> c_int {
    type Signal = unsafe extern "C" fn(*mut pthread_cond_t) -> c_int;

    futex::signal(condition.addr(), u32::MAX);
    libc_call!(LibcSymbol::versioned(c"pthread_cond_broadcast", VERSION), Signal, (condition), libc::ENOSYS)
}

/// # Safety
/// The conditions of libc's `sem_wait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn sem_wait(semaphore: *mut sem_t) -> c_int {
    type Wait = unsafe extern "C" fn(*mut sem_t) -> c_int;

    if may_yield() {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { condition::take(semaphore, None) };
    }
    libc_call!(LibcSymbol::new(c"sem_wait"), Wait, (semaphore), no_semaphore())
}

/// # Safety
/// The conditions of libc's `sem_timedwait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn sem_timedwait(semaphore: *mut sem_t, until: *const timespec) -> c_int {
    type Wait = unsafe extern "C" fn(*mut sem_t, *const timespec) -> c_int;

    if may_yield()
        // SAFETY: the caller meets this function's conditions.
        && let Some(deadline) = unsafe { condition::deadline_by(libc::CLOCK_REALTIME, until) }
    {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { condition::take(semaphore, Some(deadline)) };
    }
    libc_call!(LibcSymbol::new(c"sem_timedwait"), Wait, (semaphore, until), no_semaphore())
}

/// # Safety
/// The conditions of libc's `sem_clockwait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn sem_clockwait(semaphore: *mut sem_t, clock: clockid_t, until: *const timespec) -> c_int {
    type Wait = unsafe extern "C" fn(*mut sem_t, clockid_t, *const timespec) -> c_int;

    if may_yield()
        // SAFETY: the caller meets this function's conditions.
        && let Some(deadline) = unsafe { condition::deadline_by(clock, until) }
    {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { condition::take(semaphore, Some(deadline)) };
    }
    libc_call!(LibcSymbol::new(c"sem_clockwait"), Wait, (semaphore, clock, until), no_semaphore())
}
