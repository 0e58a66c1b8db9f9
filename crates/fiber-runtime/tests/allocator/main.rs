//! Fibers in a program that has its own global allocator.

#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

mod mutex;
mod no_yield;
mod steady_state;

use std::alloc::{GlobalAlloc, Layout, System};

/// The system's allocator, which notifies the modules of each allocation first.
struct Observed;

#[global_allocator]
static ALLOCATOR: Observed = Observed;

// SAFETY: the system's allocator does the work. What happens beside it does not unwind, and does
// not call itself again.
unsafe impl GlobalAlloc for Observed {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        steady_state::count_allocation();
        no_yield::wait_in_allocation();
        mutex::lock_in_allocation();
        // SAFETY: the caller's promise is `System`'s.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}
