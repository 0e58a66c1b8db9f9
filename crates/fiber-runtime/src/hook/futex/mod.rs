//! Waiting for a word in memory: what the locks of `std::sync` and `parking_lot` do, and
//! `std::thread::park`.
//!
//! They wait by `FUTEX_WAIT_BITSET` or `FUTEX_WAIT` and wake by `FUTEX_WAKE`, for a word of this
//! process. A fiber that waits so parks in a queue of this module ([`bucket`]). A wake, by a fiber
//! or a thread, looks there and in the kernel, where threads wait. So fibers and threads may share
//! a lock, and a fiber may hold one while it waits for something else. A fiber polls a word
//! that other processes may share: see [`shared`].
//!
//! # Fibers that must not park
//! - `std::thread::park` waits for a word of its thread. So each fiber that calls it gets its own
//!   handle of the thread: see [`thread_locals`]. If that is not possible, the wait blocks the
//!   thread: see [`parker`].
//! - A word in a thread-local of the calling thread. A library that waits for one assumes that the
//!   thread does nothing else meanwhile: see [`rayon`].
//! - The lock of one of `parking_lot`'s queues, which it also takes while it makes a thread-local.
//! - A fiber that must not yield: its hooks are off, it unwinds, it is held, or a library has
//!   noted in a thread-local that the thread has a lock. And the worker itself, between two fibers.
//!   Their waits block the thread, in [slices](slices).
//!
//! # Rules
//! - Neither cancellation nor the deadline of a scope ends a wait: `std` would repeat the call
//!   immediately, and spin.
//! - Nothing allocates, nothing unwinds. A waker holds the lock of one bucket, a
//!   [`Spin`](crate::sync::Spin), for some list operations; under it a fiber of its own worker gets
//!   ready, and none is woken by system call.

mod bucket;
mod leaked;
mod parker;
pub(super) mod rayon;
mod shared;
mod simulated;
mod slices;
pub(super) mod symbols;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use crossbeam_utils::CachePadded;
use libc::{c_int, timespec};

use bucket::Bucket;
pub(super) use bucket::Ended;
use parker::Reason;
#[cfg(not(target_feature = "crt-static"))]
pub(super) use simulated::queue_of;
use slices::Futex;
#[cfg(not(target_feature = "crt-static"))]
pub(super) use slices::after;

use crate::engine::fiber::thread_locals::Parking;
use crate::engine::fiber::{park, thread_locals, unwinding};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::frames;
use crate::hook::outcome::{Errno, plain};
use crate::hook::report::{self, By};
use crate::hook::self_test::Probe;
use crate::hook::time;
use crate::net::op::Stop;
use crate::sys;

/// The number of buckets. Words whose addresses fall into the same bucket share its lock. More
/// buckets make that rarer, and each takes a cache line or two.
const BUCKETS: usize = 256;

static TABLE: [CachePadded<Bucket>; BUCKETS] = [const { CachePadded::new(Bucket::new()) }; BUCKETS];

/// The bucket of a word.
#[inline]
fn bucket_of(word: usize) -> &'static Bucket {
    // Fibonacci hashing: the upper bits of the product depend on all bits of the address.
    const RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let product = (word as u64).wrapping_mul(RATIO);
    &TABLE[(product >> (u64::BITS - BUCKETS.ilog2())) as usize]
}

/// Drops all waiters in a forked child. They are copies of fibers that the child does not have, and
/// must not use up a wake.
///
/// # Safety
/// There is no other thread yet.
pub(crate) unsafe fn forget() {
    for bucket in &TABLE {
        // SAFETY: the caller meets this function's conditions.
        unsafe { bucket.forget() };
    }
}

/// The system call `futex`, and its return value as libc's callers expect it.
///
/// # Safety
/// The arguments are as the system call wants them.
#[inline(always)]
pub(crate) unsafe fn call(word: usize, op: usize, value: usize, d: usize, e: usize, f: usize) -> isize {
    const WAIT: c_int = libc::FUTEX_WAIT_BITSET | libc::FUTEX_PRIVATE_FLAG;
    const WAIT_REALTIME: c_int = WAIT | libc::FUTEX_CLOCK_REALTIME;
    const WAIT_FOR: c_int = libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG;
    const WAIT_SHARED: c_int = libc::FUTEX_WAIT;
    const WAIT_SHARED_UNTIL: c_int = libc::FUTEX_WAIT_BITSET;
    const WAIT_SHARED_REALTIME: c_int = WAIT_SHARED_UNTIL | libc::FUTEX_CLOCK_REALTIME;
    const WAKE: c_int = libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG;
    const ANY: u32 = libc::FUTEX_BITSET_MATCH_ANY as u32;

    // The caller passes a 32-bit value, so the upper half of the register is undefined and is cut
    // off.
    let op = op as c_int;
    match op {
        WAKE => {
            let kernel = |count: u32| {
                // SAFETY: the caller meets this function's conditions: a wake touches no memory.
                unsafe { sys::syscall6(libc::SYS_futex, word, op as usize, count as usize, 0, 0, 0) }
            };
            // The kernel wakes one waiter even for a count of zero, so this does, too.
            wake(word, (value as c_int).max(1) as u32, kernel)
        }
        WAIT | WAIT_REALTIME if f as u32 == ANY && is_word(word) => {
            let clock = if op == WAIT { libc::CLOCK_MONOTONIC } else { libc::CLOCK_REALTIME };
            let deadline = d as *const timespec;
            // SAFETY: the caller meets this function's conditions.
            unsafe { wait(Futex { word, op, expected: value as u32, clock, deadline }) }
        }
        WAIT_FOR
            if is_word(word)
                && Worker::with_current(|worker| worker.sim().is_none_or(simulated::parks_threads))
                    == Some(true) =>
        {
            let clock = libc::CLOCK_MONOTONIC;
            // SAFETY: the caller meets this function's conditions.
            let end = unsafe { (d as *const timespec).as_ref() }.map(|limit| end_of(limit, clock));
            let deadline = end.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
            let futex = Futex { word, op: WAIT, expected: value as u32, clock, deadline };
            // SAFETY: the caller meets this function's conditions, and the deadline lives through
            // the call.
            unsafe { if waits_for_a_queue() { plain(futex.wait_in_slices()) } else { wait(futex) } }
        }
        WAIT_SHARED | WAIT_SHARED_UNTIL | WAIT_SHARED_REALTIME
            if (op == WAIT_SHARED || f as u32 == ANY) && shared::may_poll(word) =>
        {
            let clock = if op == WAIT_SHARED_REALTIME { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };
            // SAFETY: the caller meets this function's conditions.
            let limit = unsafe { (d as *const timespec).as_ref() };
            let end = limit.map(|limit| if op == WAIT_SHARED { end_of(limit, clock) } else { *limit });
            let deadline = end.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
            // SAFETY: the caller meets this function's conditions, and the deadline lives through
            // the call.
            unsafe { shared::wait(&Futex { word, op, expected: value as u32, clock, deadline }) }
        }
        WAIT_FOR | WAIT_SHARED | WAIT | WAIT_REALTIME => {
            report::note(By::Futex);
            // SAFETY: the caller meets this function's conditions.
            plain(unsafe { sys::syscall6(libc::SYS_futex, word, op as usize, value, d, e, f) })
        }
        _ => {
            // SAFETY: the caller meets this function's conditions.
            let result = unsafe { sys::syscall6(libc::SYS_futex, word, op as usize, value, d, e, f) };
            let fibers = if result < 0 { 0 } else { wake_as_well(word, op, value as u32, d as u32, e) };
            plain(result + fibers)
        }
    }
}

/// Wakes all fibers that `op` may have meant, and returns their number. The kernel has already
/// carried `op` out for threads, by waking them or by moving them to another word. The woken fibers
/// check their conditions again.
fn wake_as_well(word: usize, op: c_int, count: u32, more: u32, other: usize) -> isize {
    const PRIVATE: c_int = libc::FUTEX_PRIVATE_FLAG;
    const WAKE_BITSET: c_int = libc::FUTEX_WAKE_BITSET | PRIVATE;
    const REQUEUE: c_int = libc::FUTEX_REQUEUE | PRIVATE;
    const CMP_REQUEUE: c_int = libc::FUTEX_CMP_REQUEUE | PRIVATE;
    const WAKE_OP: c_int = libc::FUTEX_WAKE_OP | PRIVATE;

    let fibers = |word, count| bucket_of(word).wake(word, count, |_| 0).result;
    match op {
        WAKE_BITSET => fibers(word, count),
        REQUEUE | CMP_REQUEUE => fibers(word, count.saturating_add(more)),
        WAKE_OP => fibers(word, count) + fibers(other, more),
        _ => 0,
    }
}

/// Whether `address` can be that of a futex word. For other addresses, the kernel returns the
/// error.
fn is_word(address: usize) -> bool {
    address != 0 && address.is_multiple_of(align_of::<u32>())
}

/// Returns when a duration that begins now ends. An invalid duration gives an invalid time, which
/// the kernel refuses.
fn end_of(limit: &timespec, clock: libc::clockid_t) -> timespec {
    const NANOS_PER_SECOND: i64 = 1_000_000_000;

    if limit.tv_sec < 0 || !(0..NANOS_PER_SECOND).contains(&limit.tv_nsec) {
        return *limit;
    }
    slices::after(limit.tv_sec.saturating_mul(NANOS_PER_SECOND).saturating_add(limit.tv_nsec), clock)
}

/// # Safety
/// The conditions of the system call apply.
#[inline(always)]
unsafe fn wait(futex: Futex) -> isize {
    Probe::Futex.arrived();
    match Worker::with_current(|worker| worker.sim().is_some()) {
        // SAFETY: the caller meets this function's conditions.
        None => return plain(unsafe { leaked::watch(&futex, |futex| futex.wait_until(futex.deadline)) }),
        // SAFETY: the caller meets this function's conditions.
        Some(true) => return unsafe { simulated::wait(&futex) },
        Some(false) => {}
    }
    let reason = if futex.expected == parker::PARKED { parker::reason(futex.word) } else { Reason::Lock };
    if reason != Reason::Lock {
        if reason == Reason::Parks {
            if may_park()
                && let Some(parking) = Parking::begin()
            {
                // SAFETY: the caller meets this function's conditions.
                return unsafe { wait_as_parked_thread(&futex, parking) };
            }
            report::note(By::Park);
        }
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { futex.wait_until(futex.deadline) });
    }
    if !may_park() {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { futex.wait_in_slices() });
    }
    if sys::is_thread_local(futex.word) && !thread_locals::is_queue_node(futex.word) {
        report::note(By::Futex);
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { futex.wait_until(futex.deadline) });
    }
    if rayon::is_waiting() {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { futex.wait_in_slices() });
    }
    // SAFETY: the caller meets this function's conditions.
    unsafe { wait_in_bucket(&futex) }
}

/// Parks the calling fiber, which may park.
///
/// # Safety
/// The conditions of the system call apply.
#[inline(always)]
unsafe fn wait_in_bucket(futex: &Futex) -> isize {
    // SAFETY: the caller meets this function's conditions.
    let deadline = match unsafe { deadline_of(futex) } {
        Ok(deadline) => deadline,
        // The time is invalid, so the kernel returns the error.
        // SAFETY: the caller meets this function's conditions.
        Err(()) => return plain(unsafe { futex.wait_until(futex.deadline) }),
    };
    let errno = Errno::save();
    thread_locals::keep_copied_handle();
    // SAFETY: the caller waits for an aligned word of its own, which others change atomically.
    let word = unsafe { AtomicU32::from_ptr(futex.word as *mut u32) };
    let outcome = match bucket_of(futex.word).wait(word, futex.expected, deadline) {
        Ended::Woken => Ok(0),
        Ended::Changed => Err(Stop::Errno(libc::EAGAIN)),
        Ended::TimedOut => {
            // A caller that asks again and again without waiting would keep the worker.
            park::operation_budget(may_park);
            Err(Stop::TimedOut)
        }
    };
    errno.finish(outcome, libc::ETIMEDOUT)
}

/// When the wait ends at the latest.
///
/// # Safety
/// The conditions of the system call apply.
#[inline(always)]
unsafe fn deadline_of(futex: &Futex) -> Result<Option<Instant>, ()> {
    if futex.deadline.is_null() {
        return Ok(None);
    }
    // SAFETY: the caller meets this function's conditions.
    let deadline = unsafe { time::deadline(futex.clock, libc::TIMER_ABSTIME, futex.deadline) };
    deadline.map(Some).ok_or(())
}

/// Waits as `std::thread::park` does, in a fiber that has its own handle of the thread. Returns
/// without a wake-up when it is time to check the condition again, which `park` is allowed to do.
///
/// # Safety
/// The conditions of the system call apply.
unsafe fn wait_as_parked_thread(futex: &Futex, parking: Parking) -> isize {
    const NOTIFIED: u32 = 1;

    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let deadline = unsafe { deadline_of(futex) }.ok().flatten();
    // SAFETY: the word is in the fiber's handle, and `park` changes it atomically.
    let word = unsafe { AtomicU32::from_ptr(futex.word as *mut u32) };
    let is_last = deadline.is_some_and(|deadline| deadline <= parking.look);
    let end = if is_last { deadline } else { Some(parking.look) };
    let outcome = match bucket_of(futex.word).wait(word, futex.expected, end) {
        Ended::Woken => Ok(0),
        Ended::Changed => Err(Stop::Errno(libc::EAGAIN)),
        Ended::TimedOut => {
            park::operation_budget(may_park);
            if is_last {
                Err(Stop::TimedOut)
            } else {
                // The word is marked as notified, because `park` would otherwise wait again. The
                // orderings are those of `unpark`.
                let _ = word.compare_exchange(parker::PARKED, NOTIFIED, Ordering::AcqRel, Ordering::Relaxed);
                parking.end_without_wake();
                Ok(0)
            }
        }
    };
    errno.finish(outcome, libc::ETIMEDOUT)
}

/// Whether the calling fiber waits for the lock of one of `parking_lot`'s queues.
pub(super) fn waits_for_a_queue() -> bool {
    frames::is_inside(thread_locals::queue_lock_functions())
}

/// Whether the caller is in a fiber that may give its worker back.
pub(super) fn may_park() -> bool {
    crate::hook::is_cooperative()
        && Worker::with_current_fiber(|_, fiber| !(fiber.flags.is_held() || unwinding::keeps_worker()))
            == Some(true)
        && !thread_locals::thread_owns_a_lock()
}

/// Waits for a [`signal`] to `address`, if `must_wait` returns true. That function is called once
/// no signal can be missed. Only a fiber that may yield calls this.
#[cfg(not(target_feature = "crt-static"))]
pub(super) fn wait_for_signal(
    address: usize,
    must_wait: impl FnOnce() -> bool,
    deadline: Option<Instant>,
) -> Ended {
    bucket_of(address).wait_after(address, must_wait, deadline)
}

/// Wakes up to `count` fibers that wait for a signal to `address`.
#[cfg(not(target_feature = "crt-static"))]
pub(super) fn signal(address: usize, count: u32) {
    bucket_of(address).wake(address, count, |_| 0);
}

#[inline]
fn wake(word: usize, count: u32, kernel: impl Fn(u32) -> isize) -> isize {
    let found = bucket_of(word).wake(word, count, kernel);
    if found.neighbour {
        after_waking_a_neighbour();
    }
    plain(found.result)
}

/// Called after a wake of a fiber of the same worker. A woken thread runs at the same time as the
/// one that woke it, and gets the lock at some time. A fiber of the same worker does not: if the
/// caller unlocks and locks again without waiting, its neighbour would never get the lock. So the
/// caller sometimes yields here.
#[cold]
fn after_waking_a_neighbour() {
    // A simulated crash at this point would leak the locks that the caller holds.
    let may_crash =
        Worker::with_current_fiber(|worker, fiber| worker.sim().is_some() && fiber.group.is_some());
    if crate::hook::is_cooperative() && may_crash != Some(true) {
        let errno = Errno::save();
        park::operation_budget(may_park);
        let _: isize = errno.finish(Ok(0), 0);
    }
}
