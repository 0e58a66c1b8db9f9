//! Fiber stacks: where they live, how they are guarded, and how they are used again.
//!
//! ```text
//!   slot: an odd number of pages and a power of two
//!   low                                                          high
//!   +---------+-------------------------------------------+------+
//!   | guard   |  <----------------------- stack grows     |colour|
//!   |         |                                           |      |
//!   +---------+-------------------------------------------+------+
//!             ^ limit of what may be touched               ^ base
//! ```
//!
//! The guard comes on top of the power of two, so that slots are an odd number of pages apart: at a
//! power of two, the hot pages of all stacks would share a sixteenth of the sets of the processor's
//! address translation buffers (measured with 10,000 fibers taking turns).
//!
//! rustc touches every page of a large frame in turn, so for Rust one page is enough. C compilers
//! do so only on request, and a frame that is larger than the guard reaches over it, into the
//! neighbour's stack. A fiber that calls C should have a large stack, and a large stack has a guard
//! of 68 KiB or more, which C frames rarely exceed. Small stacks are for millions of fibers, and
//! keep one page: each page of a guard costs eight bytes of page table. The kernel sets the size of
//! a page, and no stack is smaller than one.
//!
//! Slots are cut from large reserved mappings ([`arena`]); nothing is committed until it is
//! touched. [`guards`] installs the guard, within the kernel's [`limits`], and [`shortage`] reports
//! a fiber that gets no stack. The *colour* moves the top of each stack by a few cache lines:
//! without it the hot ends of all stacks would compete for the same cache sets.
//!
//! A finished fiber's stack goes to its worker's cache and from there to a shared depot
//! ([`cache`]); beyond a budget of resident memory workers with nothing else to do give the pages
//! back to the kernel and keep the guarded range.

mod arena;
mod cache;
#[cfg(feature = "hook")]
pub(crate) mod frames;
pub(crate) mod guards;
mod limits;
pub(crate) mod marks;
pub(crate) mod overflow;
#[cfg(any(feature = "diagnostics", feature = "hook"))]
pub(crate) mod registers;
pub(crate) mod shortage;

use std::num::NonZeroUsize;

pub(crate) use cache::{StackCache, Trimmed, in_depot, trim};
pub(crate) use guards::remove_guard;

use crate::sys::page_size;

/// The smallest stack.
pub(crate) const MIN_STACK: usize = 16 * 1024;
/// Stacks double from one class to the next: 16 KiB to 64 MiB.
pub(crate) const CLASSES: usize = 13;
/// The largest stack a fiber can ask for.
pub(crate) const MAX_STACK: usize = MIN_STACK << (CLASSES - 1);
/// The fewest bytes of the guard of a large stack.
const LARGE_GUARD: usize = 68 * 1024;
/// The smallest stack with a large guard.
const LARGE_STACK: usize = 256 * 1024;
/// Tops of stacks start on one of this many cache lines of their first page.
const COLOURS: usize = 16;

/// The size class that holds `bytes`, at most the largest.
#[inline]
pub(crate) fn class_of(bytes: usize) -> u8 {
    let size = bytes.clamp(MIN_STACK, MAX_STACK).next_power_of_two();
    (size.trailing_zeros() - MIN_STACK.trailing_zeros()) as u8
}

/// Bytes of a stack of `class`: whole pages.
#[inline]
pub(crate) fn stack_size(class: u8) -> usize {
    sizes(class, page_size()).0
}

/// Bytes of the guard below a stack of `class`: an odd number of pages.
#[inline]
pub(crate) fn guard_size(class: u8) -> usize {
    sizes(class, page_size()).1
}

/// Bytes of the slot of a stack of `class`, guard included.
#[inline]
pub(crate) fn slot_size(class: u8) -> usize {
    let (stack, guard) = sizes(class, page_size());
    stack + guard
}

/// Returns the bytes of a stack of `class` and of its guard, for pages of `page` bytes.
#[inline]
fn sizes(class: u8, page: usize) -> (usize, usize) {
    let stack = (MIN_STACK << class).max(page);
    let large_guard = ((LARGE_GUARD + page - 1) & !(page - 1)) | page;
    (stack, if stack < LARGE_STACK { page } else { large_guard })
}

/// Checks that a fiber can get a stack of `class`. The stack is kept for the first one.
pub(crate) fn check(class: u8) -> std::io::Result<()> {
    let mut cache = StackCache::new(false);
    cache.take(class).map(|stack| cache.give(stack))
}

/// One guarded stack. It is a value without a destructor: it comes from a [`StackCache`] and goes
/// back to one.
///
/// The value is one word, so that all that a switch reads of a fiber fits into one cache line. The
/// word is the address of the stack's top, which is aligned to a cache line, with the class in its
/// low bits. The slot ends at the next page boundary.
///
/// # Invariants
/// `[low, low + slot_size(class))` is a slot of the arena with its guard (`guard_size(class)`
/// bytes) installed, and belongs to this value alone.
#[derive(Debug)]
pub(crate) struct FiberStack(NonZeroUsize);

/// Every page size is a multiple of this.
const MIN_PAGE: usize = 4096;
const LINE: usize = 64;
const _: () = assert!(CLASSES <= LINE && COLOURS * LINE < MIN_PAGE);

impl FiberStack {
    fn new(low: NonZeroUsize, class: u8, colour: usize) -> Self {
        assert!(low.get().is_multiple_of(MIN_PAGE), "the slot at {low:#x} does not begin on a page");
        let top = low.get() + slot_size(class) - colour % COLOURS * LINE;
        FiberStack(NonZeroUsize::new(top | usize::from(class)).expect("a slot lies above address zero"))
    }

    /// Where the slot begins.
    #[inline]
    fn low(&self) -> usize {
        self.top().next_multiple_of(MIN_PAGE) - self.size()
    }

    /// The slot's size class.
    #[inline]
    fn class(&self) -> u8 {
        (self.0.get() % LINE) as u8
    }

    /// The addresses that fault: below the usable part.
    pub(crate) fn guard(&self) -> std::ops::Range<usize> {
        self.low()..self.low() + guard_size(self.class())
    }

    /// Bytes of the slot, guard included.
    #[inline]
    pub(crate) fn size(&self) -> usize {
        slot_size(self.class())
    }

    #[inline]
    fn top(&self) -> usize {
        self.0.get() & !(LINE - 1)
    }
}

// SAFETY: the invariant of the type: a guard of a page or more at the low end, more than
// `MIN_STACK_SIZE` usable bytes above it (the smallest slot less guard and largest colour is 15
// KiB), and both ends are multiples of 16.
unsafe impl corosensei::stack::Stack for FiberStack {
    #[inline]
    fn base(&self) -> NonZeroUsize {
        // SAFETY: the top of a slot of `MIN_STACK` bytes or more is not zero.
        unsafe { NonZeroUsize::new_unchecked(self.top()) }
    }

    #[inline]
    fn limit(&self) -> NonZeroUsize {
        NonZeroUsize::new(self.low()).expect("a slot lies above address zero")
    }
}

#[cfg(test)]
mod tests;
