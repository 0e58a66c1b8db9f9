//! The atomic word that synchronises the end of a fiber with the handle that waits for it.
//!
//! ```text
//!   fiber, at its end                         joiner (any thread)
//!   -----------------                         -------------------
//!   result -> block
//!   join |= COMPLETE (AcqRel)                 waiter -> block
//!      WAITER was set: take and wake it       join |= WAITER (AcqRel)
//!      GONE was set: drop the result             COMPLETE was set: take the waiter back, read the result
//!                                                else wait
//! ```
//! Whichever of the fiber and the handle comes second sees the other's bit. So the wake is not
//! lost, and the result has one owner.

use crate::engine::waiter::Waiter;
use crate::primitive::{AtomicU8, Ordering, UnsafeCell};

const COMPLETE: u8 = 1;
const WAITER: u8 = 2;
const GONE: u8 = 4;

/// The meeting point of a fiber's end and its one joiner.
pub(crate) struct JoinWord {
    bits: AtomicU8,
    /// Written by the joiner before it sets `WAITER`; taken by the fiber that finds `WAITER`, or by
    /// the joiner after it has withdrawn the bit.
    waiter: UnsafeCell<Option<Waiter>>,
}

/// The state that the ending fiber found.
#[must_use]
pub(crate) enum Completed {
    /// There is a waiter to wake.
    Wake(Waiter),
    /// The handle still exists, and will take the result.
    Kept,
    /// The handle is gone, so the fiber must drop the result.
    Unwanted,
}

impl JoinWord {
    pub(crate) fn new() -> Self {
        JoinWord { bits: AtomicU8::new(0), waiter: UnsafeCell::new(None) }
    }

    /// Acquire pairs with the Release in `complete`: a thread that sees true may read the result.
    #[inline]
    pub(crate) fn is_complete(&self) -> bool {
        self.bits.load(Ordering::Acquire) & COMPLETE != 0
    }

    /// Whether a joiner waits. Relaxed: a hint, which orders nothing.
    #[cfg(not(fiber_model))]
    pub(crate) fn has_waiter(&self) -> bool {
        self.bits.load(Ordering::Relaxed) & WAITER != 0
    }

    /// Announces that the result is stored. The fiber calls this once, or the code that ends it
    /// unstarted.
    #[inline]
    pub(crate) fn complete(&self) -> Completed {
        // Release publishes the result to `is_complete`, `add_waiter`, `withdraw` and `abandon`;
        // Acquire pairs with the Release in `add_waiter`, so the waiter is readable.
        let before = self.bits.fetch_or(COMPLETE, Ordering::AcqRel);
        if before & WAITER != 0 {
            // SAFETY: WAITER was set and COMPLETE was not: `withdraw` leaves the cell to us from
            // now on.
            let waiter = unsafe { (*self.waiter.get()).take() };
            Completed::Wake(waiter.expect("WAITER is set after the waiter is stored"))
        } else if before & GONE != 0 {
            Completed::Unwanted
        } else {
            Completed::Kept
        }
    }

    /// Stores a waiter to be woken. Returns false if the fiber is complete already.
    pub(crate) fn add_waiter(&self, waiter: Waiter) -> bool {
        // SAFETY: WAITER is not set (one joiner, which withdraws before it enrols again), so the
        // fiber stays away.
        unsafe { *self.waiter.get() = Some(waiter) };
        // Release pairs with the Acquire in `complete`; Acquire with its Release.
        let before = self.bits.fetch_or(WAITER, Ordering::AcqRel);
        if before & COMPLETE != 0 {
            // SAFETY: the fiber completed before WAITER was set, so it did not and will not look at
            // the cell.
            unsafe { *self.waiter.get() = None };
            return false;
        }
        true
    }

    /// Takes the waiter back, unless the fiber has it already.
    pub(crate) fn withdraw(&self) {
        let before = self.bits.fetch_and(!WAITER, Ordering::AcqRel);
        if before & COMPLETE == 0 {
            // SAFETY: WAITER is clear and the fiber was not complete: it will find no WAITER and
            // stay away.
            unsafe { *self.waiter.get() = None };
        }
    }

    /// Records that the handle is dropped. Returns true if the fiber is complete, in which case the
    /// handle must drop the result.
    #[inline]
    pub(crate) fn abandon(&self) -> bool {
        self.bits.fetch_or(GONE, Ordering::AcqRel) & COMPLETE != 0
    }
}
