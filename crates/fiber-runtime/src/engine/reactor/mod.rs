//! Readiness of descriptors: one epoll instance per worker, edge-triggered, each descriptor
//! registered once.
//!
//! An operation is tried first; only when the kernel says "would block" does the fiber come here.
//! The first wait for a direction registers the descriptor with this worker's epoll, later ones
//! cost no system call. Waiters are fibers of this worker, so registration, events and waiting all
//! happen on one thread.
//!
//! An edge that finds no waiter is remembered: the next wait returns at once and the caller tries
//! again. So the order of "try", "wait" and "edge" does not matter.
//!
//! - [`table`] has the process-wide generations that distinguish a reused descriptor number from
//!   the closed one.
//! - [`poller`] is the worker's epoll instance, and [`source`] the worker's state of each
//!   descriptor.
//! - [`socket_buffer`] knows which receives need not be tried. [`blocking_mode`] caches whether and
//!   how long calls on a descriptor wait.
//! - [`several`] waits for several descriptors at once. [`block`] has the waits of fibers and
//!   threads that do not unwind.
//! - [`deferral`]: sleeps that descriptors do not end.

pub(crate) mod block;
#[cfg_attr(
    not(feature = "hook"),
    allow(dead_code, reason = "hooks only heed O_NONBLOCK and socket timeouts")
)]
pub(crate) mod blocking_mode;
pub(crate) mod deferral;
pub(crate) mod poller;
pub(crate) mod several;
pub(crate) mod socket_buffer;
mod source;
pub(crate) mod table;

use std::io;
use std::os::fd::RawFd;
use std::time::Instant;

use crate::engine::scheduler::port::{Control, Port};
use crate::engine::scheduler::worker::Worker;
#[cfg(feature = "hook")]
use crate::sys;

/// The readiness that a fiber waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// The descriptor has bytes, a new connection, the end of its stream, or an error.
    Read,
    /// The descriptor has room for bytes, has finished connecting, or has an error.
    Write,
}

/// Waits until `fd` may be ready for `interest`. The caller tries its operation again and comes
/// back if it still would block. Called in a fiber.
///
/// # Errors
/// - `TimedOut` when `deadline` passes first.
/// - `ECANCELED` when the descriptor is being closed ([`closing`]) or the fiber was cancelled.
/// - `Unsupported` outside a fiber and in a simulation, which has no descriptors.
/// - The errors of `epoll_ctl`, such as `EBADF`, or `EPERM` for files that are always ready.
#[inline]
pub(crate) fn wait(fd: RawFd, interest: Interest, deadline: Option<Instant>) -> io::Result<()> {
    Worker::with_current_fiber(|worker, fiber| worker.wait_for_descriptor(fiber, fd, interest, deadline))
        .unwrap_or_else(|| {
            Err(io::Error::new(io::ErrorKind::Unsupported, "a readiness wait outside a fiber"))
        })
}

/// Lets the next wait for `fd` to become readable return at once, if the calling fiber's worker
/// watches it.
#[cold]
pub(crate) fn remember_edge(fd: RawFd) {
    Worker::with_current_fiber(|worker, _| worker.with_readable_source(fd, source::Source::remember_edge));
}

/// Says that `fd` is about to be closed: fibers that wait for it, on any worker, end with
/// `ECANCELED`, and the number registers anew when it is used again. Called before `close`, from
/// any thread.
pub(crate) fn closing(fd: RawFd) {
    let Some(entry) = table::existing(fd) else {
        return;
    };
    let mask = entry.retire();
    if mask == 0 {
        return;
    }
    let own = Worker::with_current(|worker| {
        if mask & worker.port().mask_bit() != 0 {
            worker.close_descriptor(fd);
        }
        worker.port()
    });
    Port::for_each_in_mask(mask, |port| {
        if !own.is_some_and(|own| std::ptr::eq(own, port)) {
            port.send(Control::Closing(fd));
        }
    });
}

/// Says that `fd` may be closed from now on without a call of [`closing`]. Each worker registers
/// the number again at its next wait for it, because it may belong to another file by then. Waits
/// in progress go on.
pub(crate) fn renew(fd: RawFd) {
    if let Some(entry) = table::existing(fd) {
        entry.renew();
    }
}

/// Says that all descriptors from `first` to `last` are about to be closed, as [`closing`] does for
/// one. It has no effect in a child of `vfork`, which closes only its own descriptors.
#[cfg(feature = "hook")]
pub(crate) fn closing_range(first: u32, last: u32) {
    if !sys::is_child_in_our_memory() {
        table::existing_in(first, last).for_each(closing);
    }
}

#[cfg(test)]
mod tests;
