//! Waits that block the thread of a worker.
//!
//! `FUTEX_WAKE` for one waiter wakes one waiter. Suppose that this is a parked fiber, and that its
//! worker is blocked by another fiber, which waits for the same lock. Then the woken fiber cannot
//! run, the worker does not wake up, and the lock stays free and unused for ever:
//!
//! ```text
//!   fiber A, holds its worker      fiber B, same worker      holder of the lock
//!                                  waits: parked
//!   waits: blocks the thread
//!                                  <--------- wake one ----- unlocks
//!   sleeps on                      ready, but not running
//! ```
//!
//! So a worker's thread waits for the word in short slices, and at the start of each slice the
//! kernel compares the word again. The word has changed if a wake was due: a lock that was released
//! is free, or is held by another thread that will release it; a condition variable counts its
//! notifications. The caller does not notice the slices.

use libc::{c_int, clockid_t, timespec};

use crate::engine::fiber::plain_calls::disabled;
use crate::sys;

/// The first slice. It is the delay of a wake that reached the wrong waiter. That happens only if
/// two fibers of a worker wait for the same lock, and one of them must not yield.
const FIRST_SLICE_NANOS: i64 = 1_000_000;
/// The longest slice. A worker in a long wait checks the word a hundred times a second.
const LAST_SLICE_NANOS: i64 = 10_000_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A wait for a word, as the system call has it.
#[derive(Clone, Copy)]
pub(super) struct Futex {
    pub(super) word: usize,
    pub(super) op: c_int,
    pub(super) expected: u32,
    /// The clock of the deadline.
    pub(super) clock: clockid_t,
    /// When it ends at the latest, or null.
    pub(super) deadline: *const timespec,
}

impl Futex {
    /// Waits with a single system call.
    ///
    /// # Safety
    /// The word may be read, and the deadline is null or points to one.
    pub(super) unsafe fn wait_until(&self, deadline: *const timespec) -> isize {
        let (op, expected) = (self.op as usize, self.expected as usize);
        let any = libc::FUTEX_BITSET_MATCH_ANY as usize;
        // SAFETY: the caller meets this function's conditions.
        unsafe { sys::syscall6(libc::SYS_futex, self.word, op, expected, deadline.addr(), 0, any) }
    }

    /// Waits as the system call does, but in slices.
    ///
    /// # Safety
    /// The conditions of [`Futex::wait_until`] apply.
    #[cold]
    pub(super) unsafe fn wait_in_slices(&self) -> isize {
        let mut slice = FIRST_SLICE_NANOS;
        loop {
            let end = disabled(|| after(slice, self.clock));
            // SAFETY: the caller meets this function's conditions.
            let is_last = unsafe { self.deadline.as_ref() }
                .is_some_and(|deadline| (deadline.tv_sec, deadline.tv_nsec) <= (end.tv_sec, end.tv_nsec));
            let until = if is_last { self.deadline } else { &raw const end };
            // SAFETY: the caller meets this function's conditions, and the end of the slice
            // outlives the call.
            let result = unsafe { self.wait_until(until) };
            if is_last || result != -(libc::ETIMEDOUT as isize) {
                return result;
            }
            slice = (slice * 2).min(LAST_SLICE_NANOS);
        }
    }
}

/// The time of `clock` in `nanos` from now.
pub(crate) fn after(nanos: i64, clock: clockid_t) -> timespec {
    let mut time = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the timespec lives through the call, which does not block. These clocks exist.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    let nanos = time.tv_nsec.saturating_add(nanos);
    timespec { tv_sec: time.tv_sec + nanos / NANOS_PER_SECOND, tv_nsec: nanos % NANOS_PER_SECOND }
}
