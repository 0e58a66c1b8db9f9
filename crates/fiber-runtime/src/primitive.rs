//! The types that lock-free code uses: atomics, the cells they guard, the deques of new fibers.
//!
//! The files that are checked by models (`models/` beside this folder) import these names from here
//! and nowhere else. The models compile the same files with another version of this module, which
//! tries every interleaving and every outcome that the memory model allows. This version only
//! re-exports the usual types.

pub(crate) use std::cell::UnsafeCell;
pub(crate) use std::hint::spin_loop;
pub(crate) use std::os::fd::{AsRawFd, OwnedFd};
pub(crate) use std::sync::atomic::{
    AtomicBool, AtomicPtr, AtomicU8, AtomicU64, AtomicUsize, Ordering, fence,
};

#[cfg(feature = "hook")]
pub(crate) use std::sync::atomic::AtomicU32;

/// The deques of un-started fibers, which threads steal from.
pub(crate) mod deque {
    pub(crate) use crossbeam_deque::{Injector, Steal, Stealer, Worker};
}
