//! A socket that accepts TCP connections.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Instant;

use socket2::SockAddr;

use super::TcpStream;
use crate::net::addr::{ToSocketAddrs, first_that_works};
use crate::net::endpoint::Endpoint;
use crate::net::macros::{impl_fd, impl_nonblocking};
use crate::net::options::inet;

/// The most connections that the kernel completes before they are accepted. It refuses or delays
/// further ones.
const BACKLOG: libc::c_int = 1024;

/// A socket that accepts TCP connections. See [`crate::net`] for how its calls wait.
#[derive(Debug)]
pub struct TcpListener {
    pub(super) endpoint: Arc<Endpoint>,
}

impl TcpListener {
    /// Listens on the first of the addresses that can be bound. Port 0 is any free port.
    ///
    /// # Errors
    /// Returns the error of the last address if none can be bound.
    pub fn bind(addresses: impl ToSocketAddrs) -> io::Result<Self> {
        let endpoint =
            first_that_works(addresses, |address| Endpoint::listen(&SockAddr::from(*address), BACKLOG))?;
        Ok(Self { endpoint: Arc::new(endpoint) })
    }

    /// Takes over a listener of `std::net`, and makes it non-blocking.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn from_std(listener: std::net::TcpListener) -> io::Result<Self> {
        let endpoint = Endpoint::new(OwnedFd::from(listener));
        endpoint.set_nonblocking(true)?;
        Ok(Self { endpoint: Arc::new(endpoint) })
    }

    /// Waits for a connection.
    ///
    /// # Errors
    /// Fails if the new connection has failed, or if this process is short of resources. `EMFILE`
    /// is reported only after a millisecond, so that a loop does not spin. A server should go on
    /// accepting after these errors, as [`crate::net::Acceptor`] does. Fails with
    /// `ErrorKind::TimedOut` at the deadline, and with `ErrorKind::InvalidInput` after
    /// [`TcpListener::shutdown`].
    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (endpoint, address) = self.endpoint.accept()?;
        Ok((TcpStream::new(endpoint), inet(&address)?))
    }

    /// Accepts one connection after the other, for ever: as [`accept`](Self::accept) in a loop. An
    /// error is an item, and the next call goes on.
    ///
    /// ```
    /// use std::io::{Read, Write};
    /// # unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap().block_on(|| {
    /// use fiber_runtime::net::{TcpListener, TcpStream};
    ///
    /// let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    /// let address = listener.local_addr().unwrap();
    /// let client = fiber_runtime::spawn(move || {
    ///     let mut word = String::new();
    ///     TcpStream::connect(address).unwrap().read_to_string(&mut word).unwrap();
    ///     word
    /// });
    /// for stream in listener.incoming().take(1) {
    ///     stream.unwrap().write_all(b"welcome").unwrap();
    /// }
    /// assert_eq!(client.join().unwrap(), "welcome");
    /// # });
    /// ```
    pub fn incoming(&self) -> impl Iterator<Item = io::Result<TcpStream>> + '_ {
        std::iter::repeat_with(|| self.accept().map(|(stream, _)| stream))
    }

    /// Sets until when `accept` may wait. `None` is for ever.
    pub fn set_deadline(&self, deadline: Option<Instant>) {
        self.endpoint.read_limit.set_deadline(deadline);
    }

    /// The address of this socket, with the port that was found for port 0.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Another handle on the same socket.
    ///
    /// # Errors
    /// Never fails. It returns a `Result` only to match `std::net`.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { endpoint: Arc::clone(&self.endpoint) })
    }

    /// Stops listening, for all handles: `accept` fails from now on, also where it waits already.
    ///
    /// # Errors
    /// Fails with `ErrorKind::NotConnected` if it has been shut down before.
    pub fn shutdown(&self) -> io::Result<()> {
        self.endpoint.shutdown(Shutdown::Both)
    }

    impl_nonblocking!();
}

impl_fd!(TcpListener);
