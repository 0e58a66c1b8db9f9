//! Futex waits in a simulation.
//!
//! A lock that simulated fibers share must park them: its owner is suspended, and time is virtual.
//! But a simulated program also meets locks of the process around it: that of standard output, of a
//! `tracing` subscriber, of a `LazyLock` that another test initialises. If the fiber parked for
//! those, what runs next would depend on what other threads do, and a seed would no longer decide a
//! run. So for those locks the fiber blocks its thread, and the simulation stands still without
//! noticing the wait.
//!
//! The owner of a lock cannot be seen. But a thread outside the simulation releases its lock soon,
//! and a suspended fiber does not. So the first wait for a word blocks briefly, to give other
//! threads time. If that does not help, the word belongs to the simulation, and later waits for it
//! park at once.

use std::cell::Cell;

use super::parker::{self, Reason};
use super::slices::{Futex, after};
use crate::engine::fiber::foreign::{self, Kind, Queue};
use crate::engine::fiber::no_yield;
use crate::engine::fiber::plain_calls::{disabled, is_cooperative};
use crate::engine::fiber::thread_locals::{Function, Parking};
use crate::engine::reactor::block;
use crate::engine::scheduler::simulated::{SimState, StdLevel};
use crate::engine::stack::frames;
use crate::engine::waiter::{STD_LOCK, STD_PARK, STD_SCOPE};
use crate::hook::outcome::plain;
use crate::hook::report::{self, By};
use crate::sys;

/// The longest time for which threads outside the simulation are assumed to hold a lock. If they
/// hold it for longer, the run of a seed may change.
const TIMEOUT_NANOS: i64 = 20_000_000;
/// The number of words that are remembered as belonging to the simulation. A wait for any other
/// word costs the timeout again.
const REMEMBERED: usize = 32;

thread_local! {
    static INSIDE: Cell<[usize; REMEMBERED]> = const { Cell::new([0; REMEMBERED]) };
    static NEXT: Cell<usize> = const { Cell::new(0) };
}

/// Whether `std::thread::park` and `parking_lot` park the calling fiber, and not its thread.
#[cold]
pub(super) fn parks_threads(sim: &SimState) -> bool {
    match sim.std_level {
        StdLevel::Locks => false,
        // The threads of a scope are real, and virtual time must not pass while they work.
        StdLevel::Waits => super::may_park() && !frames::is_inside(Function::ThreadScope.addresses()),
        StdLevel::System | StdLevel::Threads => true,
    }
}

/// Waits for a futex on the thread of a simulation. Returns what libc's callers expect.
///
/// # Safety
/// The conditions of the system call apply.
#[cold]
#[inline(never)]
pub(super) unsafe fn wait(futex: &Futex) -> isize {
    let reason = if futex.expected == parker::PARKED { parker::reason(futex.word) } else { Reason::Lock };
    if reason == Reason::Sought {
        return plain(-(libc::ETIMEDOUT as isize));
    }
    // SAFETY: the caller meets the conditions of each call.
    unsafe {
        if !may_suspend(futex, reason) {
            return plain(block_thread(futex));
        }
        if reason == Reason::Lock
            && let Some(result) = wait_for_outsiders(futex)
        {
            return plain(result);
        }
        let (label, kind) = match reason {
            Reason::Lock => (STD_LOCK, Kind::Lock),
            _ if is_in_simulated_scope() => (STD_SCOPE, Kind::Event),
            _ => (STD_PARK, Kind::Event),
        };
        let kind = if futex.deadline.is_null() { kind } else { Kind::Timer };
        foreign::wait(label, kind, Some(queue_of(futex.word)), || super::wait_in_bucket(futex))
    }
}

fn is_in_simulated_scope() -> bool {
    SimState::with_current(|_, sim| sim.std_level) == Some(StdLevel::Threads)
        && frames::is_inside(Function::ThreadScope.addresses())
}

/// Whether other fibers may run during the wait. Reports a wait that blocks them unexpectedly.
fn may_suspend(futex: &Futex, reason: Reason) -> bool {
    let has_handle =
        || SimState::with_current(|_, sim| parks_threads(sim)) == Some(true) && Parking::begin().is_some();
    match reason {
        Reason::Parks if super::may_park() && has_handle() => return true,
        Reason::Parks => report::note(By::Park),
        Reason::Lock if sys::is_thread_local(futex.word) => report::note(By::Futex),
        Reason::Lock => return super::may_park() && !super::rayon::is_waiting(),
        Reason::Sought => {}
    }
    false
}

/// Waits while no other fiber runs.
///
/// # Safety
/// The conditions of the system call apply.
unsafe fn block_thread(futex: &Futex) -> isize {
    let is_virtual = SimState::with_current(|_, sim| sim.std_level >= StdLevel::System) == Some(true);
    // SAFETY: the caller meets this function's conditions.
    match unsafe { super::deadline_of(futex) } {
        // The kernel does not know the clock of this deadline.
        Ok(Some(deadline)) if is_virtual && is_cooperative() => {
            // Nothing ends the sleep of a held fiber early.
            let _ = no_yield(|| block::sleep_until(deadline));
            -(libc::ETIMEDOUT as isize)
        }
        // SAFETY: the caller meets this function's conditions.
        _ => unsafe { super::leaked::watch(futex, |futex| futex.wait_in_slices()) },
    }
}

/// Returns the queue of those that wait for `address`.
pub(crate) fn queue_of(address: usize) -> Queue {
    let wake_all = |address| {
        let wake = (libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG) as usize;
        // SAFETY: a wake touches no memory.
        unsafe { super::call(address, wake, i32::MAX as usize, 0, 0, 0) };
    };
    Queue { address, wake_all }
}

/// Waits a little for a word that may be a lock of other threads. `None`: the fiber is to park.
///
/// # Safety
/// The conditions of the system call apply.
unsafe fn wait_for_outsiders(futex: &Futex) -> Option<isize> {
    if !is_lock(futex.expected) || INSIDE.get().contains(&futex.word) {
        return None;
    }
    let end = disabled(|| after(TIMEOUT_NANOS, futex.clock));
    // SAFETY: the caller meets this function's conditions, and the deadline lives through the call.
    let result = unsafe { futex.wait_until(&raw const end) };
    if result != -(libc::ETIMEDOUT as isize) {
        return Some(result);
    }
    let mut inside = INSIDE.get();
    let at = NEXT.get();
    inside[at] = futex.word;
    INSIDE.set(inside);
    NEXT.set((at + 1) % REMEMBERED);
    None
}

/// Whether the value is one for which locks of `std` wait: a `Mutex` that others wait for, a `Once`
/// that runs, an `RwLock` with its bits for waiters. Condition variables count from 0, and are not
/// treated as locks.
pub(super) fn is_lock(expected: u32) -> bool {
    const MUTEX: u32 = 2;
    const ONCE: u32 = 1 | 4;
    const RWLOCK: u32 = 1 << 30 | 1 << 31;
    expected == MUTEX || expected == ONCE || expected & RWLOCK != 0
}
