//! Mutexes, read-write locks, spin locks and `pthread_once` of POSIX threads, for fibers.
//!
//! The lock stays libc's, so threads and fibers share it. The hooks add two things.
//!
//! **The owner is a fiber.** libc lets a second fiber of the thread into a recursive mutex. The
//! hook sees that the caller is not the owner ([`held_locks`]), releases the mutex again, and
//! waits.
//!
//! **A waiter parks only if the holder waits, too.** Allocators and other libraries take locks
//! while the state of their thread is half changed, and no other fiber may run then. But they do
//! not wait under such a lock. So a waiter blocks its worker for one [`SLICE`] at a time, and
//! decides anew:
//!
//! | the holder is | the waiter |
//! |---|---|
//! | a suspended fiber ([`lock_marks`]), or other fibers have parked for the lock | parks |
//! | a thread that runs, or that waits for a CPU or for memory ([`holder`]) | blocks for another slice |
//! | a thread that sleeps in another system call | parks |
//! | unknown, as the readers of a read-write lock are | parks after [`UNKNOWN_TIMEOUT`] |
//! | outside the waiter's simulation | blocks, so that the seed still decides the run |
//!
//! A release wakes the parked fibers. A waiter and a releaser do not miss each other:
//!
//! ```text
//!   waiter                            releaser
//!   marks the lock, enters its queue  unlocks
//!   fence                             fence
//!   tries the lock, parks             the lock is marked?  wakes the queue
//! ```
//!
//! Some releases bypass the hooks: that in a thread's `pthread_cond_wait`, and those of other
//! processes. So a parked fiber also tries again after a pause that grows with its wait.
//!
//! The functions of a lock without contention are inlined into each symbol, which fixes the kind
//! of the lock.
//!
//! Neither a cancellation nor the deadline of a scope ends a wait, because callers expect no error.

mod holder;
mod kinds;
mod real;
pub(super) mod symbols;

use std::cell::Cell;
use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

use libc::{EBUSY, EDEADLK, EOWNERDEAD, ETIMEDOUT, c_int};

use holder::Holder;
use kinds::Lock;

use crate::engine::fiber::header::Header;
use crate::engine::fiber::lock_marks::{self, Mark};
use crate::engine::fiber::plain_calls::disabled;
use crate::engine::fiber::{foreign, held_locks, park};
use crate::engine::scheduler::worker::Worker;
use crate::hook::futex::{self, Ended};
use crate::sys::errno;
use crate::time;

/// How long a waiter blocks its worker before it looks at the holder.
const SLICE: Duration = Duration::from_millis(1);
/// How long a waiter blocks its worker for a holder of which nothing is known.
const UNKNOWN_TIMEOUT: Duration = Duration::from_millis(100);
/// The longest pause of a parked fiber between two tries.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

thread_local! {
    /// The lock for which this thread has last woken a fiber.
    static PROMISED: Cell<usize> = const { Cell::new(0) };
}

/// When a waiter parks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parks {
    IfTheHolderWaits,
    /// The caller is in the middle of another wait, so other fibers may run.
    AtOnce,
}

/// Takes `lock` for the running `fiber` if that needs no wait. Returns libc's error number.
#[inline(always)]
fn try_take(fiber: &Header, lock: Lock) -> c_int {
    if stands_back(lock) { EBUSY } else { admit(fiber, lock, lock.try_lock()) }
}

/// Yields now and then for a caller that has failed to take `lock`. Otherwise a loop of tries would
/// never let a holder on the same worker go on.
#[cold]
fn let_the_holder_go_on(fiber: &Header, lock: Lock) {
    // A simulated crash at this point would leak the locks that the caller holds.
    if is_of_another_fiber(fiber, lock) && fiber.group.is_none() {
        keeping_errno(|| park::operation_budget(futex::may_park));
    }
}

/// Whether a reader must let a parked writer go first, of which libc does not know.
#[inline(always)]
fn stands_back(lock: Lock) -> bool {
    lock.is_shared() && lock.prefers_writers() && lock_marks::has(lock.address(), Mark::writer())
}

/// Turns libc's answer to the thread into the answer to `fiber`, and lists a lock that it has got.
#[inline(always)]
fn admit(fiber: &Header, lock: Lock, result: c_int) -> c_int {
    match result {
        0 if lock.is_taken_again() && is_of_another_fiber(fiber, lock) => {
            lock.unlock();
            EBUSY
        }
        0 | EOWNERDEAD => {
            held_locks::add(fiber, lock.address());
            result
        }
        EDEADLK if !held_locks::contains(fiber, lock.address()) => EBUSY,
        _ => result,
    }
}

/// Whether a suspended fiber holds `lock`, and the running `fiber` does not.
#[cold]
fn is_of_another_fiber(fiber: &Header, lock: Lock) -> bool {
    lock_marks::has(lock.address(), Mark::holder()) && !held_locks::contains(fiber, lock.address())
}

/// Takes `lock` for the running `fiber`. Returns libc's error number. `deadline` is called only if
/// the fiber must wait.
#[inline(always)]
fn take(
    fiber: &Header,
    lock: Lock,
    parks: Parks,
    deadline: impl FnOnce() -> Result<Option<Instant>, c_int>,
) -> c_int {
    if PROMISED.get() == lock.address() {
        let_the_woken_go_first(fiber, lock);
    }
    match try_take(fiber, lock) {
        EBUSY => keeping_errno(|| deadline().map_or_else(|error| error, |end| wait(fiber, lock, parks, end))),
        result => result,
    }
}

/// Yields before a lock is taken again. Otherwise a fiber that waits only while it holds the lock
/// would keep it from the other fibers of its worker for ever.
#[cold]
fn let_the_woken_go_first(fiber: &Header, lock: Lock) {
    PROMISED.set(0);
    // A simulated crash at this point would leak the locks that the caller holds.
    if lock_marks::has(lock.address(), Mark::Waiter) && futex::may_park() && fiber.group.is_none() {
        keeping_errno(park::yield_uncancelled);
    }
}

#[cold]
fn wait(fiber: &Header, lock: Lock, parks: Parks, deadline: Option<Instant>) -> c_int {
    let is_simulated = Worker::with_current(|worker| worker.sim().is_some()) == Some(true);
    let may_park = futex::may_park();
    // The clock of a simulation stands still while its thread is blocked.
    let left = deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(time::now()));
    let mut blocked = Duration::ZERO;
    loop {
        let is_worth_parking = if lock_marks::has(lock.address(), Mark::holder()) {
            true
        } else if is_simulated {
            stands_back(lock) || !blocked.is_zero() && lock.owner() == Some(crate::sys::thread_id())
        } else {
            parks == Parks::AtOnce
                || lock_marks::has(lock.address(), Mark::Waiter)
                || has_waited(lock, blocked)
        };
        // Only libc knows whether a fiber may wait for a lock that it holds itself.
        let must_ask_libc = blocked.is_zero() && held_locks::contains(fiber, lock.address());
        let result = if may_park && is_worth_parking && !must_ask_libc {
            park_for(fiber, lock, deadline, is_simulated)
        } else {
            blocked += SLICE;
            block_for(fiber, lock, SLICE.min(left))
        };
        if result != EBUSY {
            return result;
        }
        if blocked >= left || deadline.is_some_and(|deadline| deadline <= time::now()) {
            return ETIMEDOUT;
        }
    }
}

/// Whether a fiber that has `blocked` its worker for `lock` finds that the holder waits, too.
fn has_waited(lock: Lock, blocked: Duration) -> bool {
    !blocked.is_zero()
        && match lock.holder() {
            Holder::Runs => false,
            Holder::Waits => true,
            Holder::Unknown => blocked >= UNKNOWN_TIMEOUT,
        }
}

/// Blocks the thread until `fiber` has `lock`, or returns `EBUSY` after `time`.
fn block_for(fiber: &Header, lock: Lock, time: Duration) -> c_int {
    let result = if stands_back(lock) { EBUSY } else { admit(fiber, lock, lock.lock_within(time)) };
    match result {
        ETIMEDOUT => EBUSY,
        EBUSY => {
            disabled(|| std::thread::sleep(time));
            try_take(fiber, lock)
        }
        result => result,
    }
}

/// Parks `fiber` until it has `lock`. Returns `EBUSY` at the deadline. In a simulation it also does
/// so after each wake, because the next holder may be outside.
fn park_for(fiber: &Header, lock: Lock, deadline: Option<Instant>, is_simulated: bool) -> c_int {
    let address = lock.address();
    let is_preferred = lock.prefers_writers() && !lock.is_shared();
    let marks = [Some(Mark::Waiter), is_preferred.then(Mark::writer)];
    let is_over = || deadline.is_some_and(|deadline| deadline <= time::now());
    let kind = if deadline.is_some() { foreign::Kind::Timer } else { foreign::Kind::Lock };
    let mut result = EBUSY;
    foreign::wait(lock.label(), kind, Some(futex::queue_of(address)), || {
        marks.iter().flatten().for_each(|&mark| lock_marks::add(address, mark));
        let mut since = time::now();
        loop {
            let now = time::now();
            let look = (!is_simulated).then(|| now + ((now - since) / 2).clamp(SLICE, LONGEST_PAUSE));
            let must_wait = || {
                result = try_take(fiber, lock);
                result == EBUSY
            };
            let ended = futex::wait_for_signal(address, must_wait, look.into_iter().chain(deadline).min());
            if ended != Ended::Changed {
                result = try_take(fiber, lock);
            }
            if result != EBUSY || is_simulated || is_over() {
                break;
            }
            if ended == Ended::Woken {
                since = time::now();
            }
        }
        marks.iter().flatten().for_each(|&mark| lock_marks::remove(address, mark));
    });
    if result == EBUSY && is_preferred && is_over() {
        // Readers may have waited only for this writer.
        wake(lock);
    }
    result
}

/// Releases `lock`, in a fiber or a thread. Returns libc's error number.
#[inline(always)]
fn release(lock: Lock) -> c_int {
    // SAFETY: the references end with this function.
    if let Some((_, fiber)) = unsafe { Worker::current_fiber() }
        && !held_locks::remove(fiber, lock.address())
    {
        if lock.checks_owner() && is_of_another_fiber(fiber, lock) {
            return libc::EPERM;
        }
        held_locks::remove_unlisted(fiber);
    }
    let result = lock.unlock();
    wake(lock);
    result
}

/// Wakes the fibers that may take `lock` now. Its memory may have been freed, and is not read.
#[inline(always)]
fn wake(lock: Lock) {
    // Pairs with the fence with which a waiter enters its queue.
    fence(Ordering::SeqCst);
    if lock_marks::may_have(lock.address()) {
        wake_if_marked(lock);
    }
}

#[cold]
fn wake_if_marked(lock: Lock) {
    if lock_marks::has(lock.address(), Mark::Waiter) {
        PROMISED.set(lock.address());
        keeping_errno(|| futex::signal(lock.address(), lock.most_holders()));
    }
}

/// Unlocks the mutex of a condition variable for a wait. Returns libc's error number.
///
/// # Safety
/// The conditions of libc's `pthread_mutex_unlock` apply.
pub(super) unsafe fn unlock_for_wait(mutex: *mut libc::pthread_mutex_t) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    release(unsafe { Lock::mutex(mutex) })
}

/// Locks the mutex of a condition variable after the wait of a fiber. Returns libc's error number.
///
/// # Safety
/// The conditions of libc's `pthread_mutex_lock` apply.
pub(super) unsafe fn lock_after_wait(mutex: *mut libc::pthread_mutex_t) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    let lock = unsafe { Lock::mutex(mutex) };
    Worker::with_current_fiber(|_, fiber| take(fiber, lock, Parks::AtOnce, || Ok(None)))
        .unwrap_or_else(|| lock.lock())
}

/// Runs `body`, and restores the caller's `errno`.
fn keeping_errno<T>(body: impl FnOnce() -> T) -> T {
    let before = errno::get();
    let result = body();
    errno::set(before);
    result
}
