//! The locks of POSIX threads, of C11 and of C's streams.

use std::ffi::c_void;

use libc::{CLOCK_MONOTONIC, CLOCK_REALTIME, FILE, c_int, clockid_t, timespec};
use libc::{pthread_cond_t, pthread_mutex_t, pthread_rwlock_t, pthread_spinlock_t};

use super::kinds::Lock;
use super::real::{self, Routine};
use super::{Parks, let_the_holder_go_on, release, take, try_take};
use crate::engine::fiber::held_locks;
use crate::engine::scheduler::worker::Worker;
use crate::hook::symbols::Symbol;
use crate::hook::time;

/// Defines libc functions, and [`SYMBOLS`] with all of them.
macro_rules! define {
    ($(extern $abi:literal fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)? $body:block)*) => {
        /// The libc functions that this file defines.
        pub(crate) const SYMBOLS: &[Symbol] = &[$(Symbol::new(stringify!($name), $name as *const ())),*];

        $(
            /// # Safety
            /// The conditions of libc's function of this name apply.
            #[unsafe(no_mangle)]
            unsafe extern $abi fn $name($($argument: $type),*) $(-> $result)? {
                // SAFETY: the caller meets this function's conditions, which are those of the calls
                // in its body.
                unsafe { $body }
            }
        )*
    };
}

define! {
    extern "C" fn pthread_mutex_lock(mutex: *mut pthread_mutex_t) -> c_int {
        lock(Lock::mutex(mutex))
    }
    extern "C" fn pthread_mutex_trylock(mutex: *mut pthread_mutex_t) -> c_int {
        try_lock(Lock::mutex(mutex))
    }
    extern "C" fn pthread_mutex_timedlock(mutex: *mut pthread_mutex_t, end: *const timespec) -> c_int {
        lock_until(Lock::mutex(mutex), CLOCK_REALTIME, end)
            .unwrap_or_else(|| real::mutex_timedlock(mutex.cast(), end))
    }
    extern "C" fn pthread_mutex_clocklock(mutex: *mut pthread_mutex_t, clock: clockid_t, end: *const timespec) -> c_int {
        lock_until(Lock::mutex(mutex), clock, end)
            .unwrap_or_else(|| real::mutex_clocklock(mutex.cast(), clock, end))
    }
    extern "C" fn pthread_mutex_unlock(mutex: *mut pthread_mutex_t) -> c_int {
        release(Lock::mutex(mutex))
    }

    extern "C" fn pthread_rwlock_rdlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        lock(Lock::read(rwlock))
    }
    extern "C" fn pthread_rwlock_tryrdlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        try_lock(Lock::read(rwlock))
    }
    extern "C" fn pthread_rwlock_timedrdlock(rwlock: *mut pthread_rwlock_t, end: *const timespec) -> c_int {
        lock_until(Lock::read(rwlock), CLOCK_REALTIME, end)
            .unwrap_or_else(|| real::rwlock_timedrdlock(rwlock.cast(), end))
    }
    extern "C" fn pthread_rwlock_clockrdlock(rwlock: *mut pthread_rwlock_t, clock: clockid_t, end: *const timespec) -> c_int {
        lock_until(Lock::read(rwlock), clock, end)
            .unwrap_or_else(|| real::rwlock_clockrdlock(rwlock.cast(), clock, end))
    }
    extern "C" fn pthread_rwlock_wrlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        lock(Lock::write(rwlock))
    }
    extern "C" fn pthread_rwlock_trywrlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        try_lock(Lock::write(rwlock))
    }
    extern "C" fn pthread_rwlock_timedwrlock(rwlock: *mut pthread_rwlock_t, end: *const timespec) -> c_int {
        lock_until(Lock::write(rwlock), CLOCK_REALTIME, end)
            .unwrap_or_else(|| real::rwlock_timedwrlock(rwlock.cast(), end))
    }
    extern "C" fn pthread_rwlock_clockwrlock(rwlock: *mut pthread_rwlock_t, clock: clockid_t, end: *const timespec) -> c_int {
        lock_until(Lock::write(rwlock), clock, end)
            .unwrap_or_else(|| real::rwlock_clockwrlock(rwlock.cast(), clock, end))
    }
    extern "C" fn pthread_rwlock_unlock(rwlock: *mut pthread_rwlock_t) -> c_int {
        release(Lock::write(rwlock))
    }

    extern "C" fn pthread_spin_lock(spin: *mut pthread_spinlock_t) -> c_int {
        lock(Lock::spin(spin))
    }
    extern "C" fn pthread_spin_trylock(spin: *mut pthread_spinlock_t) -> c_int {
        try_lock(Lock::spin(spin))
    }
    extern "C" fn pthread_spin_unlock(spin: *mut pthread_spinlock_t) -> c_int {
        release(Lock::spin(spin))
    }

    extern "C-unwind" fn pthread_once(control: *mut c_int, routine: Routine) -> c_int {
        let once = Lock::once(control);
        if once.is_done() {
            return 0;
        }
        lock(once);
        let _running = Running(once);
        real::once(control.cast(), routine)
    }

    // libc's functions of C11 call those of POSIX directly, where no hook can intercept them.
    extern "C" fn mtx_lock(mutex: *mut pthread_mutex_t) -> c_int {
        of_c11(pthread_mutex_lock(mutex))
    }
    extern "C" fn mtx_trylock(mutex: *mut pthread_mutex_t) -> c_int {
        of_c11(pthread_mutex_trylock(mutex))
    }
    extern "C" fn mtx_timedlock(mutex: *mut pthread_mutex_t, end: *const timespec) -> c_int {
        of_c11(pthread_mutex_timedlock(mutex, end))
    }
    extern "C" fn mtx_unlock(mutex: *mut pthread_mutex_t) -> c_int {
        of_c11(pthread_mutex_unlock(mutex))
    }
    extern "C" fn cnd_wait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t) -> c_int {
        of_c11(libc::pthread_cond_wait(condition, mutex))
    }
    extern "C" fn cnd_timedwait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t, end: *const timespec) -> c_int {
        of_c11(libc::pthread_cond_timedwait(condition, mutex, end))
    }
    extern "C" fn cnd_signal(condition: *mut pthread_cond_t) -> c_int {
        of_c11(libc::pthread_cond_signal(condition))
    }
    extern "C" fn cnd_broadcast(condition: *mut pthread_cond_t) -> c_int {
        of_c11(libc::pthread_cond_broadcast(condition))
    }
    extern "C-unwind" fn call_once(control: *mut c_int, routine: Routine) {
        pthread_once(control, routine);
    }

    // `fprintf` and its relatives take the lock of a stream inside libc, which would let a second
    // fiber of the thread in. So the owner of a stream keeps its worker.
    extern "C" fn flockfile(stream: *mut FILE) {
        real::lock_stream(stream.cast::<c_void>());
        Worker::with_current_fiber(|_, fiber| held_locks::add_unlisted(fiber));
    }
    extern "C" fn ftrylockfile(stream: *mut FILE) -> c_int {
        let result = real::try_lock_stream(stream.cast());
        if result == 0 {
            Worker::with_current_fiber(|_, fiber| held_locks::add_unlisted(fiber));
        }
        result
    }
    extern "C" fn funlockfile(stream: *mut FILE) {
        real::unlock_stream(stream.cast());
        Worker::with_current_fiber(|_, fiber| held_locks::remove_unlisted(fiber));
    }
}

#[inline(always)]
fn lock(lock: Lock) -> c_int {
    // SAFETY: the references end with this function.
    let Some((_, fiber)) = (unsafe { Worker::current_fiber() }) else { return lock.lock() };
    take(fiber, lock, Parks::IfTheHolderWaits, || Ok(None))
}

#[inline(always)]
fn try_lock(lock: Lock) -> c_int {
    // SAFETY: the references end with this function.
    let Some((_, fiber)) = (unsafe { Worker::current_fiber() }) else { return lock.try_lock() };
    let result = try_take(fiber, lock);
    if result == libc::EBUSY {
        let_the_holder_go_on(fiber, lock);
    }
    result
}

/// Takes `lock` before the time `end` of `clock`. Returns `None` outside a fiber.
///
/// # Safety
/// `end` is null or points to a timespec.
unsafe fn lock_until(lock: Lock, clock: clockid_t, end: *const timespec) -> Option<c_int> {
    let deadline = || {
        // SAFETY: the caller meets this function's conditions.
        let Some(end) = (unsafe { end.as_ref() }) else { return Ok(None) };
        // A time before 1970 is valid, and has passed.
        let end = timespec { tv_sec: end.tv_sec.max(0), ..*end };
        // SAFETY: the timespec lives through the call.
        unsafe { time::deadline(clock, libc::TIMER_ABSTIME, &raw const end) }.map(Some).ok_or(libc::EINVAL)
    };
    Worker::with_current_fiber(|_, fiber| match clock {
        CLOCK_REALTIME | CLOCK_MONOTONIC => take(fiber, lock, Parks::IfTheHolderWaits, deadline),
        _ => libc::EINVAL,
    })
}

/// Wakes the waiters for a `pthread_once_t` when its routine has ended or has thrown.
struct Running(Lock);

impl Drop for Running {
    fn drop(&mut self) {
        release(self.0);
    }
}

/// Converts an error number into `thrd_success`, `thrd_busy`, `thrd_nomem`, `thrd_timedout` or
/// `thrd_error`.
fn of_c11(error: c_int) -> c_int {
    match error {
        0 => 0,
        libc::EBUSY => 1,
        libc::ENOMEM => 3,
        libc::ETIMEDOUT => 4,
        _ => 2,
    }
}
