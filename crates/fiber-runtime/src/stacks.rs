//! The size of stacks, and how many fibers can have one.
//!
//! A fiber has 1 MiB of stack by default. That is address space: a parked fiber takes the pages
//! that it has touched, usually one, and 2 KiB of page tables. A program with a million fibers
//! saves the page tables with [`FiberBuilder::stack_size`](crate::FiberBuilder::stack_size).
//!
//! Before Linux 6.13, each stack takes two memory mappings, and the default of `vm.max_map_count`
//! has room for about 30,000 stacks of any size. A fiber that gets no stack never runs. Its closure
//! is dropped, its `join` returns an error, and the runtime logs an error with a value for the
//! setting. Stacks leave a sixteenth of the mappings to the rest of the program.
//!
//! The functions of this module let a program refuse work before that happens. On Linux 6.13 and
//! later they always succeed. They do not look at memory or address space.

use std::io;

use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::shortage::Reporter;
use crate::engine::stack::{self, guards};

/// Checks that `fibers` more fibers can get a stack. It reserves none of them.
///
/// ```
/// fiber_runtime::stacks::check_room(1000)?;
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// # Errors
/// Fails if `vm.max_map_count` is too low. The message names a value that is enough.
pub fn check_room(fibers: usize) -> io::Result<()> {
    guards::check(idle(), |_| fibers)
}

/// Checks that `percent` of the stacks that the process can have are still free.
///
/// A server calls this before it takes on work for a client, so that its own fibers always get a
/// stack. [`Acceptor`](crate::net::Acceptor) leaves 4 percent. With enough stacks, the call costs
/// one atomic load.
///
/// ```
/// let reply = if fiber_runtime::stacks::check_reserve(10).is_ok() { "welcome" } else { "busy" };
/// assert_eq!(reply, "welcome");
/// ```
///
/// # Errors
/// Fails if fewer stacks are free. The runtime logs the error, at most once in ten seconds.
#[inline]
pub fn check_reserve(percent: u8) -> io::Result<()> {
    if guards::is_unused(percent) { Ok(()) } else { check_caches(percent) }
}

/// The part of [`check_reserve`] that also counts the stacks of fibers that have ended.
#[cold]
fn check_caches(percent: u8) -> io::Result<()> {
    static REFUSALS: Reporter = Reporter::new();
    guards::check(idle(), |capacity| capacity * usize::from(percent) / 100).inspect_err(|error| {
        REFUSALS.report(format_args!("few stacks are left, so new work is refused: {error}"));
    })
}

/// Returns the number of unused stacks that the calling worker can take.
fn idle() -> usize {
    stack::in_depot() + Worker::with_current(Worker::cached_stacks).unwrap_or(0)
}
