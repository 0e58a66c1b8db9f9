//! Arms that become ready with a descriptor. `poll(2)` decides whether it is ready, and the reactor
//! says when to ask again.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

use super::arm::Caller;
use super::{Operation, Selectable};
use crate::engine::fiber;
use crate::engine::network::socket::Socket;
use crate::engine::reactor::block::{self, Stop};
use crate::engine::reactor::poller::{IoWaiter, Outcome};
use crate::engine::reactor::{Interest, socket_buffer};
use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;

/// Ready when reading from `socket` would not wait: bytes, a connection, the end of the stream, or
/// an error to collect. If another reader is faster, the read may still have to wait.
///
/// In a simulation this works for TCP. Any other descriptor that is not ready at once is an error.
pub fn readable(socket: &impl AsFd) -> impl Operation<Outcome = io::Result<()>> {
    Readiness::new(socket.as_fd(), Interest::Read)
}

/// Works as [`readable`], but without a system call if the last read of this worker has emptied the
/// socket. Input then counts only once the worker has polled for events.
#[doc(hidden)]
pub fn new_input(socket: &impl AsFd) -> impl Operation<Outcome = io::Result<()>> {
    Readiness { trusts_reactor: true, ..Readiness::new(socket.as_fd(), Interest::Read) }
}

/// Ready when writing to `socket` would not wait for room, or when there is an error to collect.
/// See [`readable`].
pub fn writable(socket: &impl AsFd) -> impl Operation<Outcome = io::Result<()>> {
    Readiness::new(socket.as_fd(), Interest::Write)
}

pub(super) struct Readiness<'a> {
    fd: BorrowedFd<'a>,
    interest: Interest,
    /// Whether the arm skips `poll` for a socket that is known to be empty. See [`new_input`].
    trusts_reactor: bool,
    /// The place of the fiber in the reactor, between `enter` and `leave`.
    waiter: Cell<Option<IoWaiter>>,
    outcome: Cell<Option<io::Result<()>>>,
}

impl<'a> Readiness<'a> {
    pub(super) fn new(fd: BorrowedFd<'a>, interest: Interest) -> Self {
        Self { fd, interest, trusts_reactor: false, waiter: Cell::new(None), outcome: Cell::new(None) }
    }

    fn events(&self) -> libc::c_short {
        match self.interest {
            Interest::Read => libc::POLLIN,
            Interest::Write => libc::POLLOUT,
        }
    }

    /// The outcome, if there is one.
    pub(super) fn take_outcome(&self) -> Option<io::Result<()>> {
        self.outcome.take()
    }

    /// Only simulated sockets have negative numbers.
    fn is_simulated(&self) -> bool {
        cfg!(feature = "sim") && self.fd.as_raw_fd() < 0
    }

    /// Calls `body` with the simulated socket, unless that is gone.
    #[cold]
    fn with_simulated<T>(&self, body: impl FnOnce(&mut Socket) -> T) -> Option<T> {
        SimState::with_current(|_, sim| {
            sim.with_network(|it| it.socket_of_fd(self.fd.as_raw_fd()).map(body))
        })?
    }

    fn is_ready(&self) -> Result<bool, Stop> {
        if self.is_simulated() {
            return self
                .with_simulated(|socket| socket.is_ready(self.interest))
                .ok_or(Stop::Errno(libc::EBADF));
        }
        if self.trusts_reactor && socket_buffer::is_drained(self.fd.as_raw_fd(), 0) {
            return Ok(false);
        }
        block::is_ready(self.fd.as_raw_fd(), self.events())
    }

    fn fail(&self, error: io::Error) -> bool {
        self.outcome.set(Some(Err(error)));
        true
    }
}

impl super::Arm for Readiness<'_> {
    fn attempt(&self) -> bool {
        match self.is_ready() {
            Ok(false) => false,
            Ok(true) => {
                self.outcome.set(Some(Ok(())));
                true
            }
            Err(Stop::Errno(libc::EINTR)) => false,
            Err(Stop::Errno(errno)) => self.fail(io::Error::from_raw_os_error(errno)),
            Err(Stop::TimedOut) => self.fail(io::ErrorKind::TimedOut.into()),
        }
    }

    unsafe fn enter(&self, _who: &Caller) -> bool {
        // Each round consumes a remembered edge, so there are few.
        loop {
            if self.attempt() {
                return true;
            }
            if self.is_simulated() {
                self.with_simulated(|socket| socket.add_waiter(self.interest, fiber::current()));
                return false;
            }
            let enlisted = Worker::with_current_fiber(|worker, fiber| {
                let Some(poller) = worker.poller() else {
                    return Err(io::Error::new(
                        io::ErrorKind::Unsupported,
                        "a simulation has no descriptors",
                    ));
                };
                // SAFETY: the fiber is the calling one, which promises to call `leave`.
                unsafe { worker.add_waiter(poller, fiber, self.fd.as_raw_fd(), self.interest) }
            });
            match enlisted {
                // A plain thread polls the descriptor itself.
                None => return false,
                Some(Ok(Some(waiter))) => {
                    self.waiter.set(Some(waiter));
                    return false;
                }
                Some(Ok(None)) => {}
                Some(Err(error)) => return self.fail(error),
            }
        }
    }

    fn is_woken(&self) -> bool {
        // Without a waiter a plain thread has polled, or the socket is simulated.
        let Some(waiter) = self.waiter.get() else { return true };
        let outcome = Worker::with_current(|worker| worker.poller().map(|poller| poller.outcome(&waiter)));
        outcome.flatten() != Some(Outcome::Waiting)
    }

    fn leave(&self) {
        if self.is_simulated() {
            self.with_simulated(|socket| socket.remove_waiter(&fiber::current()));
        }
        if let Some(waiter) = self.waiter.take() {
            Worker::with_current(|worker| worker.poller().map(|poller| poller.remove_waiter(&waiter)));
        }
    }

    fn descriptor(&self) -> Option<(RawFd, libc::c_short)> {
        Some((self.fd.as_raw_fd(), self.events()))
    }
}

impl Selectable for Readiness<'_> {}

impl Operation for Readiness<'_> {
    type Outcome = io::Result<()>;

    fn into_outcome(self) -> io::Result<()> {
        self.outcome.into_inner().expect("only an operation that was chosen has an outcome")
    }
}
