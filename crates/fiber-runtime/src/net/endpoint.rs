//! The socket behind every type of [`super`]: an owned descriptor or a simulated socket, and how
//! long its operations may wait.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::Shutdown;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use libc::{c_int, iovec};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::op::{self, Stop};
use super::options::inet;
use super::simulated::SimSocket;
use crate::engine::{cache, reactor};
use crate::spin::Spin;
use crate::{sys, time};

/// The kernel takes no more buffers than this in one call (`UIO_MAXIOV`).
pub(crate) const MAX_BUFFERS: usize = 1024;

#[derive(Debug)]
pub(crate) struct Endpoint {
    socket: Backing,
    /// Set when the socket's receiving direction was shut down. The kernel does not report that for
    /// a Unix listener, whose `accept` still says "would block".
    shut_down: AtomicBool,
    /// Set if calls should fail instead of waiting.
    never_waits: AtomicBool,
    pub(crate) read_limit: Limit,
    pub(crate) write_limit: Limit,
}

#[derive(Debug)]
enum Backing {
    Kernel(OwnedFd),
    Simulated(Box<SimSocket>),
}

/// How long the operations of one direction may wait.
#[derive(Debug, Default)]
pub(crate) struct Limit {
    times: Spin<(Option<Duration>, Option<Instant>)>,
    /// Whether a timeout or a deadline is set. A socket with neither need not take the lock.
    /// Relaxed: the flag changes only under the lock.
    is_set: AtomicBool,
}

impl Limit {
    pub(crate) fn set_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        if timeout.is_some_and(|timeout| timeout.is_zero()) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "a timeout of zero would never let a call wait",
            ));
        }
        self.change(|limit| limit.0 = timeout);
        Ok(())
    }

    #[inline]
    pub(crate) fn set_deadline(&self, deadline: Option<Instant>) {
        if deadline.is_some() || self.is_set.load(Ordering::Relaxed) {
            self.change(|limit| limit.1 = deadline);
        }
    }

    fn change(&self, change: impl FnOnce(&mut (Option<Duration>, Option<Instant>))) {
        self.times.lock(|limit| {
            change(limit);
            self.is_set.store(*limit != (None, None), Ordering::Relaxed);
        });
    }

    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.times.lock(|limit| limit.0)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.times.lock(|limit| limit.1)
    }

    /// Returns the deadline of a call that begins now. A timeout that is too long for the clock
    /// never expires.
    #[inline]
    pub(crate) fn of_this_call(&self) -> Option<Instant> {
        if self.is_set.load(Ordering::Relaxed) { self.earliest() } else { None }
    }

    #[inline(never)]
    fn earliest(&self) -> Option<Instant> {
        let (timeout, deadline) = self.times.lock(|limit| *limit);
        let timeout = timeout.and_then(|timeout| time::now().checked_add(timeout));
        match (timeout, deadline) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        }
    }
}

impl Endpoint {
    pub(crate) fn new(socket: impl Into<OwnedFd>) -> Self {
        Self::backed_by(Backing::Kernel(socket.into()))
    }

    fn backed_by(socket: Backing) -> Self {
        Self {
            socket,
            shut_down: AtomicBool::new(false),
            never_waits: AtomicBool::new(false),
            read_limit: Limit::default(),
            write_limit: Limit::default(),
        }
    }

    /// A new stream socket, non-blocking. In a simulation it is a simulated one.
    pub(crate) fn stream(domain: Domain) -> io::Result<Self> {
        match SimSocket::open(domain) {
            Some(socket) => Ok(Self::backed_by(Backing::Simulated(Box::new(socket?)))),
            None => Ok(Self::new(Socket::new(domain, Type::STREAM.nonblocking(), None)?)),
        }
    }

    /// A new stream socket, connected to `address`.
    pub(crate) fn connect(address: &SockAddr, deadline: Option<Instant>) -> io::Result<Self> {
        let endpoint = Self::stream(address.domain())?;
        endpoint.connect_to(address, deadline)?;
        Ok(endpoint)
    }

    /// Connects a non-blocking stream socket, which is blocking afterwards.
    pub(crate) fn connect_to(&self, address: &SockAddr, deadline: Option<Instant>) -> io::Result<()> {
        if let Some(socket) = self.simulated() {
            return socket.connect(inet(address)?, deadline);
        }
        // SAFETY: the address lives through the call and its length is its own.
        let attempt = || unsafe { sys::connect_raw(self.fd(), address.as_ptr().cast(), address.len()) };
        native(op::connect(self.fd(), || Ok(deadline), attempt, || op::take_error(self.fd())))?;
        self.set_nonblocking(false)
    }

    /// Returns a new stream socket that listens on `address`. The socket is non-blocking, because
    /// `accept4` has no flag for not waiting.
    pub(crate) fn listen(address: &SockAddr, backlog: c_int) -> io::Result<Self> {
        let endpoint = Self::stream(address.domain())?;
        if address.domain() != Domain::UNIX {
            // A restarted server gets its port back while old connections linger.
            endpoint.set_reuse_address(true)?;
        }
        endpoint.bind(address)?;
        endpoint.start_listening(backlog)?;
        Ok(endpoint)
    }

    pub(super) fn bind(&self, address: &SockAddr) -> io::Result<()> {
        let Some(socket) = self.simulated() else { return self.socket().bind(address) };
        let address = inet(address)?;
        socket.call(|network, id| network.bind(id, address))
    }

    pub(super) fn start_listening(&self, backlog: c_int) -> io::Result<()> {
        let Some(socket) = self.simulated() else { return self.socket().listen(backlog) };
        socket.call(|network, id| network.listen(id, backlog as usize))
    }

    #[inline(always)]
    pub(super) fn simulated(&self) -> Option<&SimSocket> {
        match &self.socket {
            Backing::Kernel(_) => None,
            Backing::Simulated(socket) => Some(socket),
        }
    }

    #[inline]
    pub(crate) fn fd(&self) -> RawFd {
        match &self.socket {
            Backing::Kernel(fd) => fd.as_raw_fd(),
            Backing::Simulated(_) => panic!("a simulated socket has no file descriptor"),
        }
    }

    pub(crate) fn socket(&self) -> SockRef<'_> {
        SockRef::from(self)
    }

    pub(crate) fn set_nonblocking(&self, nonblocking: bool) -> io::Result<()> {
        let argument: c_int = nonblocking.into();
        // SAFETY: FIONBIO reads one int, which lives through the call.
        native(op::check(unsafe {
            sys::ioctl_raw(self.fd(), libc::FIONBIO as usize, &raw const argument as usize)
        }))?;
        if nonblocking {
            reactor::blocking_mode::changed();
        }
        Ok(())
    }

    pub(crate) fn deregister(&self) {
        if let Backing::Kernel(fd) = &self.socket {
            reactor::closing(fd.as_raw_fd());
        }
    }

    pub(crate) fn set_never_waits(&self, never: bool) {
        // Relaxed: the flag applies to later calls, and the program itself must order the calls of
        // other threads.
        self.never_waits.store(never, Ordering::Relaxed);
    }

    /// Until when a call that begins now may wait.
    fn find_deadline(&self, limit: &Limit) -> Result<Option<Instant>, Stop> {
        if self.never_waits.load(Ordering::Relaxed) {
            return Err(Stop::Errno(libc::EAGAIN));
        }
        Ok(limit.of_this_call())
    }

    pub(crate) fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        if let Some(socket) = self.simulated() {
            return socket.call(|network, id| network.shutdown(id, how));
        }
        if how != Shutdown::Write {
            // Release: a thread that the shutdown wakes sees it.
            self.shut_down.store(true, Ordering::Release);
        }
        self.socket().shutdown(how)
    }

    #[inline]
    pub(crate) fn recv(&self, buffer: &mut [u8], flags: c_int) -> io::Result<usize> {
        if let Some(socket) = self.simulated() {
            return socket.recv(buffer, flags, || self.find_deadline(&self.read_limit));
        }
        let raw = (buffer.as_mut_ptr().cast(), buffer.len());
        let find_deadline = || self.find_deadline(&self.read_limit);
        // SAFETY: the kernel writes to at most the length of the buffer, which is borrowed through
        // the call.
        let received =
            unsafe { op::recvfrom(self.fd(), raw, flags, (ptr::null_mut(), ptr::null_mut()), find_deadline) };
        // The socket's state is prefetched, because after a wait, the reply and the next receive
        // would each miss the cache.
        cache::prefetch(self);
        native(received)
    }

    /// Appends up to `max` received bytes to `buffer`, whose spare memory need not be initialised.
    /// Further bytes go into `rest`.
    pub(crate) fn recv_append(&self, buffer: &mut Vec<u8>, max: usize, rest: &mut [u8]) -> io::Result<usize> {
        buffer.reserve(max);
        if let Some(socket) = self.simulated() {
            return socket.recv_append(buffer, max, rest, || self.find_deadline(&self.read_limit));
        }
        let spare = buffer.spare_capacity_mut();
        let mut parts = [
            iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: max },
            iovec { iov_base: rest.as_mut_ptr().cast(), iov_len: rest.len() },
        ];
        let find_deadline = || self.find_deadline(&self.read_limit);
        // SAFETY: `max` bytes are reserved behind the vector's end; it and `rest` are borrowed
        // through the call, in which the kernel only writes to them.
        let received = native(unsafe {
            if rest.is_empty() {
                // With a single buffer, `recvfrom` saves the kernel copying a header and a list of
                // buffers.
                let no_address = (ptr::null_mut(), ptr::null_mut());
                op::recvfrom(self.fd(), (parts[0].iov_base, max), 0, no_address, find_deadline)
            } else {
                let mut message = op::plain_message(parts.as_mut_ptr(), parts.len());
                op::recvmsg(self.fd(), &raw mut message, 0, find_deadline)
            }
        })?;
        let appended = received.min(max);
        // SAFETY: the kernel has filled the first part first, so it has written that many bytes
        // behind the end, and they are within the capacity.
        unsafe { buffer.set_len(buffer.len() + appended) };
        Ok(received)
    }

    pub(crate) fn recv_from(&self, buffer: &mut [u8], flags: c_int) -> io::Result<(usize, SockAddr)> {
        let raw = (buffer.as_mut_ptr().cast(), buffer.len());
        let find_deadline = || self.find_deadline(&self.read_limit);
        // SAFETY: the buffer as in `recv`; the address storage is as long as `length` says, and the
        // kernel fills in what it sets the length to.
        unsafe {
            SockAddr::try_init(|storage, length| {
                native(op::recvfrom(self.fd(), raw, flags, (storage.cast(), length), find_deadline))
            })
        }
    }

    #[inline]
    pub(crate) fn send(&self, buffer: &[u8]) -> io::Result<usize> {
        if let Some(socket) = self.simulated() {
            return socket.send(buffer, || self.find_deadline(&self.write_limit));
        }
        let raw = (buffer.as_ptr().cast(), buffer.len());
        let find_deadline = || self.find_deadline(&self.write_limit);
        // SAFETY: the kernel reads at most the length of the buffer, which is borrowed through the
        // call.
        native(unsafe { op::sendto(self.fd(), raw, libc::MSG_NOSIGNAL, (ptr::null(), 0), find_deadline) })
    }

    pub(crate) fn send_to(&self, buffer: &[u8], address: &SockAddr) -> io::Result<usize> {
        let raw = (buffer.as_ptr().cast(), buffer.len());
        let raw_address = (address.as_ptr().cast(), address.len());
        let find_deadline = || self.find_deadline(&self.write_limit);
        // SAFETY: as in `send`; the address lives through the call and its length is its own.
        native(unsafe { op::sendto(self.fd(), raw, libc::MSG_NOSIGNAL, raw_address, find_deadline) })
    }

    pub(crate) fn recv_vectored(&self, buffers: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        if let Some(socket) = self.simulated() {
            return socket.recv_vectored(buffers, || self.find_deadline(&self.read_limit));
        }
        let count = buffers.len().min(MAX_BUFFERS);
        let mut message = op::plain_message(buffers.as_mut_ptr().cast::<iovec>(), count);
        let find_deadline = || self.find_deadline(&self.read_limit);
        // SAFETY: an IoSliceMut is laid out as an iovec, and the buffers are borrowed through the
        // call.
        native(unsafe { op::recvmsg(self.fd(), &raw mut message, 0, find_deadline) })
    }

    pub(crate) fn send_vectored(&self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send_buffers(buffers, || self.find_deadline(&self.write_limit))
    }

    /// Works as [`send_vectored`](Self::send_vectored), without waiting.
    pub(crate) fn try_send_vectored(&self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send_buffers(buffers, || Err(Stop::Errno(libc::EAGAIN)))
    }

    fn send_buffers(
        &self,
        buffers: &[IoSlice<'_>],
        find_deadline: impl op::FindDeadline,
    ) -> io::Result<usize> {
        if let Some(socket) = self.simulated() {
            return socket.send_vectored(buffers, find_deadline);
        }
        // `sendto` saves the kernel two copies: of the message header, and of the list of buffers.
        if let [only] = buffers {
            let raw = (only.as_ptr().cast(), only.len());
            // SAFETY: as in `send`.
            return native(unsafe {
                op::sendto(self.fd(), raw, libc::MSG_NOSIGNAL, (ptr::null(), 0), find_deadline)
            });
        }
        let count = buffers.len().min(MAX_BUFFERS);
        let message = op::plain_message(buffers.as_ptr().cast::<iovec>().cast_mut(), count);
        // SAFETY: an IoSlice is laid out as an iovec, the kernel only reads, the buffers are
        // borrowed through the call.
        native(unsafe { op::sendmsg(self.fd(), &raw const message, libc::MSG_NOSIGNAL, find_deadline) })
    }

    /// Accepts a connection on a non-blocking listener.
    pub(crate) fn accept(&self) -> io::Result<(Self, SockAddr)> {
        if let Some(socket) = self.simulated() {
            let (accepted, address) = socket.accept(|| self.find_deadline(&self.read_limit))?;
            return Ok((Self::backed_by(Backing::Simulated(Box::new(accepted))), address.into()));
        }
        let find_deadline = || self.find_deadline(&self.read_limit);
        // SAFETY: the address storage is as long as `length` says, and the kernel fills in what it
        // sets the length to; the descriptor it returns is new and has no other owner.
        let (fd, address) = unsafe {
            SockAddr::try_init(|storage, length| {
                let accepted = op::accept(self.fd(), find_deadline, || {
                    match sys::accept4_raw(self.fd(), storage.cast(), length, libc::SOCK_CLOEXEC) {
                        empty
                            if empty == -(libc::EAGAIN as isize)
                                && self.shut_down.load(Ordering::Acquire) =>
                        {
                            -(libc::EINVAL as isize)
                        }
                        result => result,
                    }
                });
                native(accepted)
            })?
        };
        // SAFETY: as above.
        let socket = unsafe { <OwnedFd as std::os::fd::FromRawFd>::from_raw_fd(fd as RawFd) };
        Ok((Self::new(socket), address))
    }
}

impl AsFd for Endpoint {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.socket {
            Backing::Kernel(fd) => fd.as_fd(),
            Backing::Simulated(socket) => socket.as_fd(),
        }
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        // The reactor is notified before the descriptor is closed, because afterwards its number
        // may belong to another file.
        if let Backing::Kernel(fd) = &self.socket {
            reactor::closing(fd.as_raw_fd());
        }
    }
}

/// Converts an outcome into the result of the native API. Unwinds a cancelled fiber that has
/// already got [`crate::Cancelled`] once.
pub(crate) fn native<T>(outcome: Result<T, Stop>) -> io::Result<T> {
    outcome.map_err(io::Error::from)
}
