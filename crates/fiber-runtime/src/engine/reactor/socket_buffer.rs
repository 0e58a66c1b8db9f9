//! A short receive shows that the socket is empty, so the next receive may wait without asking the
//! kernel first.
//!
//! A receive that finds nothing costs a system call to learn what the one before it has shown
//! already. When a receive from a TCP socket returns fewer bytes than it had room for, the socket's
//! queue was empty at some moment *during* that call. The flag set here remembers it, and the next
//! receive goes straight to the wait.
//!
//! # Why nothing is lost
//! The flag is set only for a descriptor that is registered with this worker's epoll for reading,
//! edge-triggered, so every arrival after that moment puts the registration on the kernel's list.
//! All of this happens on one thread:
//!
//! ```text
//!   receive returns short          the queue was empty at a moment t within the call
//!   flag = true                    no events are taken between the two lines: the fiber does not yield here
//!     ...                          bytes that arrive after t: on the kernel's list from then on
//!   events are taken               the edge clears the flag, and wakes the waiters or is remembered
//!   next receive, flag set         no edge since t: no byte since t. Waits, and the next edge ends the wait
//! ```
//! - An edge that was taken *before* the receive may have been for the bytes that the receive took.
//!   It clears the flag, and the receive sets it again.
//! - Another fiber of this worker that reads the same socket and leaves bytes was woken by an edge,
//!   which cleared the flag; one on another worker has flags and edges of its own, and can only
//!   take bytes away.
//! - The end of the stream and errors make one edge. It may have been taken together with that of
//!   the last bytes, before they were received; so an event that says so (`EPOLLRDHUP`, `EPOLLHUP`,
//!   `EPOLLERR`) switches this off permanently for the socket. Such an event that has not been
//!   taken yet ends the wait.
//! - A receive stops short at urgent data although more follows. Its event says `EPOLLPRI`, which
//!   also switches the flag off permanently.
//!
//! Only plain TCP qualifies. A Unix stream also stops where file descriptors were attached to the
//! bytes, a datagram socket after each datagram, kernel TLS between records (the hook of
//! `setsockopt` notes that one is made; code that installs it past libc must not read such a socket
//! through this crate's types).
//!
//! A wait that ends by its deadline is followed by one more try, so that bytes whose edge has not
//! been taken yet are still received.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use libc::c_int;

use super::source::Source;
use crate::engine::scheduler::worker::Worker;
use crate::sys;

/// A receive with one of these flags does not take bytes off the front of the stream, or does not
/// say how many there were.
const OTHER: c_int = libc::MSG_PEEK | libc::MSG_OOB | libc::MSG_ERRQUEUE | libc::MSG_TRUNC;

/// Whether some socket of the process has been given an upper layer protocol (kernel TLS).
static LAYERED: AtomicBool = AtomicBool::new(false);

/// Whether the buffer of a descriptor is known to be empty. Part of its [`Source`], and forgotten
/// with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SocketBuffer {
    /// The kernel has not been asked yet what kind of descriptor this is.
    #[default]
    Unknown,
    /// A TCP socket that may have bytes.
    Open,
    /// A TCP socket that was empty, with no edge since.
    Drained,
    /// The descriptor is not a TCP socket, or its end, an error or urgent data has been seen. Each
    /// receive is tried.
    Unfit,
}

impl SocketBuffer {
    /// Records an edge for reading. `last` says that no further edge may follow.
    pub(super) fn edge(&mut self, last: bool) {
        match self {
            _ if last => *self = SocketBuffer::Unfit,
            SocketBuffer::Drained => *self = SocketBuffer::Open,
            SocketBuffer::Unknown | SocketBuffer::Open | SocketBuffer::Unfit => {}
        }
    }
}

/// Some socket of the process gets an upper layer protocol: from now on no receive is skipped.
#[cfg(feature = "hook")]
pub(crate) fn layered() {
    // Relaxed: a program that installs the protocol on one thread and reads on another has already
    // ordered those two steps.
    LAYERED.store(true, Ordering::Relaxed);
}

/// Whether a receive from `fd` by the calling fiber would find nothing, as far as its worker knows.
#[inline]
pub(crate) fn is_drained(fd: RawFd, flags: c_int) -> bool {
    flags & (libc::MSG_OOB | libc::MSG_ERRQUEUE) == 0
        && with_source(fd, |source| source.socket_buffer == SocketBuffer::Drained) == Some(true)
        && !LAYERED.load(Ordering::Relaxed)
}

/// Records that the calling fiber has just received `count` bytes from `fd`, at least one, into a
/// buffer of `room` bytes. Call it before anything that may poll for events.
#[inline]
pub(crate) fn received(fd: RawFd, flags: c_int, count: usize, room: usize) {
    if count >= room || flags & OTHER != 0 {
        return;
    }
    with_source(fd, |source| match source.socket_buffer {
        SocketBuffer::Open => source.socket_buffer = SocketBuffer::Drained,
        SocketBuffer::Unknown => {
            source.socket_buffer = if is_tcp(fd) { SocketBuffer::Drained } else { SocketBuffer::Unfit }
        }
        SocketBuffer::Drained | SocketBuffer::Unfit => {}
    });
}

/// Calls `body` with what the calling fiber's worker knows of `fd`, if the descriptor is registered
/// there for reading.
#[inline]
fn with_source<T>(fd: RawFd, body: impl FnOnce(&mut Source) -> T) -> Option<T> {
    Worker::with_current_fiber(|worker, _| worker.with_readable_source(fd, body)).flatten()
}

#[cold]
fn is_tcp(fd: RawFd) -> bool {
    sys::socket_option(fd, libc::SO_PROTOCOL).is_ok_and(|protocol| protocol == libc::IPPROTO_TCP)
}
