//! Reads the frames of the calling fiber.
//!
//! The caller need not be on the fiber's stack: libraries such as `stacker` run code on a stack of
//! their own, and that code may wait. Its frames then come before those on the fiber's stack.

use super::registers;
use crate::engine::scheduler::worker::Worker;

/// Calls `look` with the frames of the functions that the calling fiber is in, innermost first,
/// until it returns false. Neither locks nor allocates.
pub(crate) fn walk(mut look: impl FnMut(&backtrace::Frame) -> bool) {
    let Some(own) = Worker::with_current_fiber(|_, fiber| registers::frames_of(fiber)) else { return };
    let mut was_on_own = false;
    let until_the_worker = |frame: &backtrace::Frame| {
        let is_on_own = own.contains(&(frame.sp() as u64));
        // After the fiber's first frame come those of its worker.
        let is_past = was_on_own && !is_on_own;
        was_on_own |= is_on_own;
        !is_past && look(frame)
    };
    // SAFETY: unwinding by the tables of the program is safe beside other threads on Linux. The
    // safe `trace` cannot be used: it takes a lock, for which a fiber might park, and records in a
    // thread-local that it holds that lock.
    unsafe { backtrace::trace_unsynchronized(until_the_worker) };
}

/// Whether the calling fiber is in one of the functions with these addresses.
#[cfg(feature = "hook")]
#[inline]
pub(crate) fn is_inside(functions: &[std::ops::Range<usize>]) -> bool {
    let is_inside = |address: u64| functions.iter().any(|function| function.contains(&(address as usize)));
    !functions.is_empty() && is_called_by(is_inside)
}

/// Whether the calling fiber is in a function whose addresses are `wanted`.
#[cold]
pub(crate) fn is_called_by(wanted: impl Fn(u64) -> bool) -> bool {
    let Some(own) = Worker::with_current_fiber(|_, fiber| registers::frames_of(fiber)) else { return false };
    let here = 0_u64;
    let from = (&raw const here).addr() as u64;
    // A search for the address is far quicker than unwinding, but the end of a foreign stack is
    // unknown.
    // SAFETY: the part of the calling fiber's stack that is in use.
    if own.contains(&from) && !unsafe { registers::any_word(from..own.end, &wanted) } {
        return false;
    }
    // The address on the stack may be left from an earlier call, so unwinding decides.
    let mut is_called = false;
    walk(|frame| {
        is_called = wanted(frame.ip() as u64);
        !is_called
    });
    is_called
}
