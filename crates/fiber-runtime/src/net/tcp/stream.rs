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
    /// apart, or as soon as the one before has failed, IPv6 and IPv4 in turns (RFC 8305): an
    /// address that does not answer does not hold up the others.
    ///
    /// # Errors
    /// Fails if no address accepts. With one address, the error is that of its attempt. With
    /// several, it is a [`crate::net::ConnectError`] with all their errors, and has the kind of the
    /// last one. The kernel gives up on an address that does not answer after some minutes.
    pub fn connect(addresses: impl ToSocketAddrs) -> io::Result<Self> {
        Self::connect_until(addresses, None)
    }

    /// Works as [`TcpStream::connect`], but ends at `deadline`, also during the name lookup. `None`
    /// is for ever.
    ///
    /// # Errors
    /// Fails as [`TcpStream::connect`] does, and with `ErrorKind::TimedOut` at the deadline.
    pub fn connect_until(addresses: impl ToSocketAddrs, deadline: Option<Instant>) -> io::Result<Self> {
        let addresses = bounded(deadline, || addresses.to_socket_addrs())?;
        first_to_answer(addresses, deadline).map(Self::new)
    }

    /// Connects to `address` within `timeout`.
    ///
    /// # Errors
    /// Fails with `ErrorKind::TimedOut`, or with the reason why the connection was refused.
    pub fn connect_timeout(address: &SocketAddr, timeout: Duration) -> io::Result<Self> {
        Self::connect_deadline(address, time::now().checked_add(timeout))
    }

    /// Connects to `address` before `deadline`; `None` is for ever.
    ///
    /// # Errors
    /// Fails as [`TcpStream::connect_timeout`] does.
    pub fn connect_deadline(address: &SocketAddr, deadline: Option<Instant>) -> io::Result<Self> {
        Endpoint::connect(&SockAddr::from(*address), deadline).map(Self::new)
    }

    /// Takes over a connection of `std::net`. Timeouts that were set on it have no effect here.
    pub fn from_std(stream: std::net::TcpStream) -> Self {
        Self::from(OwnedFd::from(stream))
    }

    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint: Arc::new(endpoint) }
    }

    /// Another handle on the same connection, with the same limits.
    ///
    /// # Errors
    /// Never fails. It returns a `Result` only to match `std::net`.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { endpoint: Arc::clone(&self.endpoint) })
    }

    /// Splits the stream into a handle for a fiber that reads, and one for a fiber that writes.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        (ReadHalf { endpoint: Arc::clone(&self.endpoint) }, WriteHalf { endpoint: self.endpoint })
    }

    /// Appends what has arrived to `buffer`, up to `max` bytes, and waits for it like a read. The
    /// spare memory is not zeroed first, so a large buffer costs no more than the bytes that
    /// arrive. `Ok(0)` is the end of the stream.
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
    /// Fails as a read does.
    #[inline]
    pub fn read_append(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        // A read without room returns at once. The kernel would wait for a byte first.
        if max == 0 {
            return Ok(0);
        }
        self.endpoint.recv_append(buffer, max, &mut [])
    }

    /// Works as [`read_append`](Self::read_append); what comes after the `max` bytes goes into
    /// `rest`, in the same system call. The result counts both: what exceeds `max` is in `rest`.
    ///
    /// # Errors
    /// Fails as a read does.
    pub fn read_append_and(&self, buffer: &mut Vec<u8>, max: usize, rest: &mut [u8]) -> io::Result<usize> {
        // A read without room returns at once. The kernel would wait for a byte first.
        if max == 0 && rest.is_empty() {
            return Ok(0);
        }
        self.endpoint.recv_append(buffer, max, rest)
    }

    /// Writes what the socket takes now, of several buffers in order, and never waits for it.
    ///
    /// # Errors
    /// Fails with [`io::ErrorKind::WouldBlock`] if the socket takes nothing now, and otherwise as a
    /// write does.
    pub fn try_write_vectored(&self, buffers: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.endpoint.try_send_vectored(buffers)
    }

    /// The address of the other side.
    ///
    /// # Errors
    /// Fails if the connection is gone.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.peer_addr()
    }

    /// The address of this side.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Ends one direction or both, for all handles. Fibers that wait in that direction wake.
    ///
    /// # Errors
    /// Fails with `ErrorKind::NotConnected` if the connection is gone.
    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.endpoint.shutdown(how)
    }

    /// Receives without taking: the next read sees the same bytes.
    ///
    /// # Errors
    /// Fails as a read does.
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
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.endpoint.set_tcp_nodelay(nodelay)
    }

    /// Whether small writes are sent at once.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn nodelay(&self) -> io::Result<bool> {
        self.endpoint.tcp_nodelay()
    }

    /// Sets how many unsent bytes the kernel takes (`TCP_NOTSENT_LOWAT`). A write waits while there
    /// are more. Later bytes queue after the unsent ones, so a connection that mixes urgent bytes
    /// with bulk data should set a low limit. Without a limit, the whole send buffer may fill,
    /// which has up to megabytes.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn set_unsent_limit(&self, bytes: u32) -> io::Result<()> {
        self.endpoint.set_tcp_notsent_lowat(bytes)
    }

    /// Turns TCP keepalive on (`SO_KEEPALIVE`), or off with `None`. A silent peer is probed after
    /// `idle`, and again every `interval`. After nine probes without an answer, the connection
    /// fails. Only whole seconds count.
    ///
    /// # Errors
    /// Fails for a time of less than a second, or of more than the kernel takes (32767 seconds).
    pub fn set_keepalive(&self, idle_and_interval: Option<(Duration, Duration)>) -> io::Result<()> {
        self.endpoint.set_keepalive(idle_and_interval)
    }

    /// Returns whether TCP keepalive is on.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn keepalive(&self) -> io::Result<bool> {
        self.endpoint.keepalive()
    }

    /// Sets how long the end of the stream waits until its bytes are sent (`SO_LINGER`). With
    /// `None`, the default, they are sent in the background. With zero they are thrown away, and
    /// the peer sees a reset. A fiber that waits parks; without the feature `hook` it blocks its
    /// worker.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
    pub fn set_linger(&self, linger: Option<Duration>) -> io::Result<()> {
        self.endpoint.set_linger(linger)
    }

    /// Returns how long the end of the stream waits until its bytes are sent.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected for an open socket.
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
