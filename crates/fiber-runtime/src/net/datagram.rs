//! `UnixDatagram` sends and receives datagrams within the machine.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use socket2::{Domain, SockAddr, Socket, Type};

use super::endpoint::Endpoint;
use super::macros::{impl_fd, impl_nonblocking, impl_read_limit, impl_write_limit};

/// A socket for datagrams within the machine: none is lost, and a sender waits while the receiver's
/// queue is full. See [`crate::net`] for how its calls wait.
#[derive(Debug)]
pub struct UnixDatagram {
    endpoint: Arc<Endpoint>,
}

impl UnixDatagram {
    /// A socket at `path`, which must not exist.
    ///
    /// # Errors
    /// Fails if the path exists, is too long, or cannot be created.
    pub fn bind(path: impl AsRef<Path>) -> io::Result<Self> {
        let socket = Self::unbound()?;
        socket.endpoint.socket().bind(&SockAddr::unix(path)?)?;
        Ok(socket)
    }

    /// A socket without a path, to send with.
    ///
    /// # Errors
    /// Fails if the process has too many descriptors open.
    pub fn unbound() -> io::Result<Self> {
        super::simulated::refuse("Unix")?;
        Socket::new(Domain::UNIX, Type::DGRAM, None).map(|socket| Self::new(Endpoint::new(socket)))
    }

    /// Two connected sockets.
    ///
    /// # Errors
    /// Fails if the process has too many descriptors open.
    pub fn pair() -> io::Result<(Self, Self)> {
        let (one, other) = Socket::pair(Domain::UNIX, Type::DGRAM, None)?;
        Ok((Self::new(Endpoint::new(one)), Self::new(Endpoint::new(other))))
    }

    /// Takes over a socket of `std`. Timeouts that were set on it have no effect here.
    pub fn from_std(socket: std::os::unix::net::UnixDatagram) -> Self {
        Self::new(Endpoint::new(OwnedFd::from(socket)))
    }

    fn new(endpoint: Endpoint) -> Self {
        Self { endpoint: Arc::new(endpoint) }
    }

    /// Fixes the peer: `send` goes to it, and only its datagrams are received.
    ///
    /// # Errors
    /// Fails if there is no receiver.
    pub fn connect(&self, path: impl AsRef<Path>) -> io::Result<()> {
        // Connecting a datagram socket only writes down the address; it does not wait.
        self.endpoint.socket().connect(&SockAddr::unix(path)?)
    }

    /// Sends one datagram to the socket at `path`.
    ///
    /// # Errors
    /// Fails if there is no receiver, or the datagram is too long; `ErrorKind::TimedOut` at the
    /// deadline.
    pub fn send_to(&self, datagram: &[u8], path: impl AsRef<Path>) -> io::Result<usize> {
        self.endpoint.send_to(datagram, &SockAddr::unix(path)?)
    }

    /// Sends one datagram to the connected peer.
    ///
    /// # Errors
    /// Fails as [`UnixDatagram::send_to`] does, or if the socket is not connected.
    pub fn send(&self, datagram: &[u8]) -> io::Result<usize> {
        self.endpoint.send(datagram)
    }

    /// Receives one datagram, and its sender's path if that has one; what does not fit in the
    /// buffer is lost.
    ///
    /// # Errors
    /// Fails with `ErrorKind::TimedOut` at the deadline.
    pub fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, Option<PathBuf>)> {
        let (length, address) = self.endpoint.recv_from(buffer, 0)?;
        Ok((length, address.as_pathname().map(Path::to_path_buf)))
    }

    /// Receives one datagram; what does not fit in the buffer is lost.
    ///
    /// # Errors
    /// Fails as [`UnixDatagram::recv_from`] does.
    pub fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.endpoint.recv(buffer, 0)
    }

    /// Works as [`UnixDatagram::recv`], without taking the datagram.
    ///
    /// # Errors
    /// Fails as [`UnixDatagram::recv_from`] does.
    pub fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.endpoint.recv(buffer, libc::MSG_PEEK)
    }

    /// The path, if the socket has one.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn local_path(&self) -> io::Result<Option<PathBuf>> {
        Ok(self.endpoint.socket().local_addr()?.as_pathname().map(Path::to_path_buf))
    }

    /// Another handle on the same socket, with the same limits.
    ///
    /// # Errors
    /// Never fails. It returns a `Result` only to match `std`.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { endpoint: Arc::clone(&self.endpoint) })
    }

    /// Ends one direction or both, for all handles. Fibers that wait in that direction wake.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.endpoint.shutdown(how)
    }

    impl_nonblocking!();
    impl_read_limit!();
    impl_write_limit!();
}

impl_fd!(UnixDatagram);
