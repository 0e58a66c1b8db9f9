//! A TCP connection.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use socket2::SockAddr;

use super::split::{ReadHalf, WriteHalf};
use crate::net::addr::ToSocketAddrs;
use crate::net::connect::first_to_answer;
use crate::net::dns::bounded;
use crate::net::endpoint::Endpoint;
use crate::net::macros::{
    impl_fd, impl_nonblocking, impl_read, impl_read_limit, impl_socket_options, impl_write, impl_write_limit,
};
use crate::time;

/// A TCP connection. See [`crate::net`] for how its calls wait.
#[derive(Debug)]
pub struct TcpStream {
    pub(super) endpoint: Arc<Endpoint>,
}

impl TcpStream {
    /// Connects to the first of the addresses that answers. Several are tried a quarter of a second
    /// apart, or as soon as the one before has failed, IPv6 and IPv4 in turns (RFC 8305): one that
    /// leads nowhere does not hold up the others.
    ///
    /// # Errors
    /// If none accepts: the error of the only one, or [`crate::net::ConnectError`] with those of
    /// all, of the last one's kind. The kernel gives up on an address that does not answer after
    /// some minutes.
    pub fn connect(addresses: impl ToSocketAddrs) -> io::Result<Self> {
        Self::connect_until(addresses, None)
    }

    /// As [`TcpStream::connect`], name lookup and all, before `deadline`; `None` is for ever.
    ///
    /// # Errors
    /// As [`TcpStream::connect`], and `ErrorKind::TimedOut` at the deadline.
    pub fn connect_until(addresses: impl ToSocketAddrs, deadline: Option<Instant>) -> io::Result<Self> {
        let addresses = bounded(deadline, || addresses.to_socket_addrs())?;
        first_to_answer(addresses, deadline).map(Self::new)
    }

    /// Connects to `address` within `timeout`.
    ///
    /// # Errors
    /// `ErrorKind::TimedOut`, or why the connection was refused.
    pub fn connect_timeout(address: &SocketAddr, timeout: Duration) -> io::Result<Self> {
        Self::connect_deadline(address, time::now().checked_add(timeout))
    }

    /// Connects to `address` before `deadline`; `None` is for ever.
    ///
    /// # Errors
    /// As [`TcpStream::connect_timeout`].
    pub fn connect_deadline(address: &SocketAddr, deadline: Option<Instant>) -> io::Result<Self> {
        Endpoint::connect(&SockAddr::from(*address), deadline).map(Self::new)
    }

    /// Takes over a connection of `std::net`. Its own timeouts do not count here.
    pub fn from_std(stream: std::net::TcpStream) -> Self {
        Self::from(OwnedFd::from(stream))
    }

    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint: Arc::new(endpoint) }
    }

    /// Another handle on the same connection, with the same limits.
    ///
    /// # Errors
    /// None; the signature is that of `std::net`.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { endpoint: Arc::clone(&self.endpoint) })
    }

    /// One handle for a fiber that reads, one for a fiber that writes.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        (ReadHalf { endpoint: Arc::clone(&self.endpoint) }, WriteHalf { endpoint: self.endpoint })
    }

    /// Appends what has arrived to `buffer`, up to `max` bytes, and waits for it like a read. The
    /// memory is not written before: a large buffer that is read into costs no more than what
    /// arrives. `Ok(0)` is the end of the stream.
    ///
    /// ```
    /// # use fiber_runtime::net::{TcpListener, TcpStream};
    /// # use std::io::Write;
    /// # unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap().block_on(|| {
    /// let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    /// let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    /// let (server, _) = listener.accept().unwrap();
    /// client.write_all(b"hello").unwrap();
    /// let mut received = b"> ".to_vec();
    /// assert_eq!(server.read_append(&mut received, 4096).unwrap(), 5);
    /// assert_eq!(received, b"> hello");
    /// # });
    /// ```
    ///
    /// # Errors
    /// As a read.
    #[inline]
    pub fn read_append(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        // The kernel would wait for a byte to put nowhere.
        if max == 0 {
            return Ok(0);
        }
        self.endpoint.recv_append(buffer, max, &mut [])
    }

    /// As [`read_append`](Self::read_append); what comes after the `max` bytes goes into `rest`, in
    /// the same system call. The result counts both: what exceeds `max` is in `rest`.
    ///
    /// # Errors
    /// As a read.
    pub fn read_append_and(&self, buffer: &mut Vec<u8>, max: usize, rest: &mut [u8]) -> io::Result<usize> {
        // The kernel would wait for a byte to put nowhere.
        if max == 0 && rest.is_empty() {
            return Ok(0);
        }
        self.endpoint.recv_append(buffer, max, rest)
    }

    /// Writes what the socket takes now, of several buffers in order, and never waits for it.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if it takes nothing now; else as a write.
    pub fn try_write_vectored(&self, buffers: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.endpoint.try_send_vectored(buffers)
    }

    /// The address of the other side.
    ///
    /// # Errors
    /// The connection is gone.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.peer_addr()
    }

    /// The address of this side.
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Ends one direction or both, for all handles. Fibers that wait in that direction wake.
    ///
    /// # Errors
    /// `ErrorKind::NotConnected` if the connection is gone.
    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.endpoint.shutdown(how)
    }

    /// Receives without taking: the next read sees the same bytes.
    ///
    /// # Errors
    /// As for reading.
    pub fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.endpoint.recv(buffer, libc::MSG_PEEK)
    }

    /// Returns whether the peer has closed the connection or ended its writing, also while input is
    /// unread (`POLLRDHUP`). It is true after a reset, too, and after this side has shut down its
    /// reading. It never waits or yields.
    pub fn is_peer_closed(&self) -> bool {
        self.endpoint.is_peer_closed()
    }

    /// Returns whether [`TcpStream::is_peer_closed`] is true for one of `streams`, with one system
    /// call for all.
    pub fn is_any_peer_closed<'a>(streams: impl IntoIterator<Item = &'a TcpStream>) -> bool {
        Endpoint::is_any_peer_closed(streams.into_iter().map(|stream| &*stream.endpoint))
    }

    /// Removes the socket from the epoll instances of all workers, until a fiber waits for it
    /// again. Call it before another worker takes the connection over, or each input wakes both.
    /// A call that waits for the socket at this moment fails with `ECANCELED`.
    pub fn deregister(&self) {
        self.endpoint.deregister();
    }

    /// Sends small writes at once (true) or lets the kernel gather them (`TCP_NODELAY`).
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.endpoint.set_tcp_nodelay(nodelay)
    }

    /// Whether small writes are sent at once.
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn nodelay(&self) -> io::Result<bool> {
        self.endpoint.tcp_nodelay()
    }

    /// How many bytes the kernel takes before it has sent them (`TCP_NOTSENT_LOWAT`); a write waits
    /// while there are more. What is written later waits behind these, so a connection that carries
    /// urgent bytes beside many others keeps them few. Without a limit it is the send buffer's, up
    /// to megabytes.
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn set_unsent_limit(&self, bytes: u32) -> io::Result<()> {
        self.endpoint.set_tcp_notsent_lowat(bytes)
    }

    /// Asks a silent peer for a sign of life after `idle`, and again every `interval`; after nine
    /// without an answer the connection fails (`SO_KEEPALIVE`). `None` does not ask. Whole seconds
    /// count.
    ///
    /// # Errors
    /// Less than a second, or more than the kernel takes (32767 seconds).
    pub fn set_keepalive(&self, idle_and_interval: Option<(Duration, Duration)>) -> io::Result<()> {
        self.endpoint.set_keepalive(idle_and_interval)
    }

    /// Whether a silent peer is asked for a sign of life.
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn keepalive(&self) -> io::Result<bool> {
        self.endpoint.keepalive()
    }

    /// Sets how long the end of the stream waits until its bytes are sent (`SO_LINGER`). With
    /// `None`, the default, they are sent in the background. With zero they are thrown away, and
    /// the peer sees a reset. A fiber that waits parks; without the feature `hook` it blocks its
    /// worker.
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn set_linger(&self, linger: Option<Duration>) -> io::Result<()> {
        self.endpoint.set_linger(linger)
    }

    /// Returns how long the end of the stream waits until its bytes are sent.
    ///
    /// # Errors
    /// The kernel's, which a living socket does not have.
    pub fn linger(&self) -> io::Result<Option<Duration>> {
        self.endpoint.linger()
    }

    impl_socket_options!();
    impl_nonblocking!();
    impl_read_limit!();
    impl_write_limit!();
}

impl From<OwnedFd> for TcpStream {
    fn from(fd: OwnedFd) -> Self {
        Self::new(Endpoint::new(fd))
    }
}

impl_read!(TcpStream);
impl_write!(TcpStream);
impl_fd!(TcpStream);
