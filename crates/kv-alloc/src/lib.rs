//! The allocator of `kvserver`, and a safe view of how full its memory is.
//!
//! mimalloc keeps blocks of one size in an *area* of 64 or 512 KiB, which belongs to one thread. An
//! area goes back to the system only when all its blocks are free. Defragmentation empties areas:
//!
//! ```text
//!   areas of all threads ──► Plan ──► the store copies the chosen blocks into a Heap ──► release
//! ```
//!
//! In a program with another global allocator there are no areas, and nothing here has an effect.

mod mimalloc;
mod plan;

#[cfg(test)]
mod tests;

pub use mimalloc::{Allocator, Area, Heap, adopt, areas, prepare, release};
pub use plan::Plan;
