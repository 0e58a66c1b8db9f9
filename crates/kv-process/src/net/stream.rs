//! The bytes of a client's connection, plain or encrypted.

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::tls::{ClientTls, ServerTls, TlsStream};
use fiber_runtime::net::TcpStream;
use fiber_runtime::sync::select;
use fiber_runtime::time;

use crate::metrics::Counter;

/// How long a client may take to agree on keys.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Most bytes of one read with TLS. Their room is filled with zeros first.
const TLS_READ_BYTES: usize = 64 * 1024;

/// A shorter read with TLS counts as all that has arrived, which saves a system call.
const SHORT_TLS_BYTES: usize = 1024;

/// One fiber may read it while another writes.
#[derive(Debug)]
pub struct Stream {
    socket: Socket,
    traffic: Option<Arc<Traffic>>,
}

/// Counts the bytes of all connections of a listener, before encryption.
#[derive(Debug)]
pub struct Traffic {
    pub received: Arc<Counter>,
    pub sent: Arc<Counter>,
}

#[derive(Debug)]
enum Socket {
    Plain(TcpStream),
    Tls(Arc<TlsStream>),
}

impl Stream {
    /// The server's end of a connection. With TLS, a handshake comes first.
    ///
    /// # Errors
    /// The handshake failed.
    #[inline]
    pub fn accept(stream: TcpStream, tls: Option<&ServerTls>, traffic: Arc<Traffic>) -> io::Result<Stream> {
        let socket = match tls {
            None => Socket::Plain(stream),
            Some(tls) => Socket::Tls(Arc::new(tls.accept(stream, Some(time::now() + HANDSHAKE))?)),
        };
        Ok(Stream { socket, traffic: Some(traffic) })
    }

    /// The client's end of a connection, before `deadline`. The time of the name's lookup is added
    /// to the deadline.
    ///
    /// # Errors
    /// The server cannot be reached, or the handshake failed.
    pub fn connect(host: &str, port: u16, tls: Option<&ClientTls>, deadline: Instant) -> io::Result<Stream> {
        let (addresses, took) = look_up(host, port)?;
        Stream::connect_to(&addresses, tls, deadline + took)
    }

    pub(super) fn connect_to(
        addresses: &[SocketAddr],
        tls: Option<&ClientTls>,
        deadline: Instant,
    ) -> io::Result<Stream> {
        let stream = TcpStream::connect_until(addresses, Some(deadline))?;
        stream.set_nodelay(true)?;
        let socket = match tls {
            None => Socket::Plain(stream),
            Some(tls) => Socket::Tls(Arc::new(tls.connect(stream, Some(deadline))?)),
        };
        Ok(Stream { socket, traffic: None })
    }

    /// Another handle to the same connection.
    #[inline]
    pub fn share(&self) -> Stream {
        let socket = match &self.socket {
            Socket::Plain(stream) => {
                Socket::Plain(stream.try_clone().expect("cloning a stream only counts it"))
            }
            Socket::Tls(stream) => Socket::Tls(Arc::clone(stream)),
        };
        Stream { socket, traffic: self.traffic.clone() }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self.socket, Socket::Tls(_))
    }

    /// Whether the other side has closed the connection, or its sending half. Input may be left.
    #[inline]
    pub fn is_peer_closed(&self) -> bool {
        self.tcp().is_peer_closed()
    }

    /// See [`TcpStream::is_any_peer_closed`].
    pub fn is_any_peer_closed(streams: &[Arc<Stream>]) -> bool {
        TcpStream::is_any_peer_closed(streams.iter().map(|stream| stream.tcp()))
    }

    /// Whether the kernel has input that is not read yet, or its end.
    pub fn has_input(&self) -> bool {
        fiber_runtime::select! {
            _ = on(select::readable(self.tcp())) => true,
            default => false,
        }
    }

    /// An arm of `select!` that is ready when the socket has input, or its end.
    pub fn new_input(&self) -> impl select::Operation {
        select::new_input(self.tcp())
    }

    /// See [`TcpStream::deregister`].
    pub fn deregister(&self) {
        self.tcp().deregister();
    }

    #[inline]
    fn received(&self, result: io::Result<usize>) -> io::Result<usize> {
        result.inspect(|bytes| self.traffic.iter().for_each(|it| it.received.add(*bytes as u64)))
    }

    #[inline]
    fn sent(&self, result: io::Result<usize>) -> io::Result<usize> {
        result.inspect(|bytes| self.traffic.iter().for_each(|it| it.sent.add(*bytes as u64)))
    }

    #[inline]
    fn tcp(&self) -> &TcpStream {
        match &self.socket {
            Socket::Plain(stream) => stream,
            Socket::Tls(stream) => stream.tcp(),
        }
    }

    /// Reads fail once `deadline` has passed.
    #[inline]
    pub fn set_read_deadline(&self, deadline: Option<Instant>) {
        self.tcp().set_read_deadline(deadline);
    }

    /// Writes fail once `deadline` has passed.
    #[inline]
    pub fn set_write_deadline(&self, deadline: Option<Instant>) {
        self.tcp().set_write_deadline(deadline);
    }

    #[inline]
    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match &self.socket {
            Socket::Plain(stream) => stream.shutdown(how),
            Socket::Tls(stream) => stream.shutdown(how),
        }
    }

    /// Waits for input, and reads at most `max` bytes to the end of `buffer`. Reads fewer only if
    /// no more have arrived.
    #[inline]
    pub fn read_append(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        match &self.socket {
            Socket::Plain(stream) => self.received(stream.read_append(buffer, max)),
            Socket::Tls(_) => self.decrypt_arrived(buffer, max),
        }
    }

    fn decrypt_arrived(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        let before = buffer.len();
        // A read with TLS returns what one read of the socket has brought, however little that is.
        let read = self.decrypt(buffer, max)?;
        if read >= SHORT_TLS_BYTES {
            self.append_arrived(buffer, max - read);
        }
        Ok(buffer.len() - before)
    }

    /// As [`Stream::read_append`], without waiting. The next read reports the end of the stream.
    #[inline]
    pub fn append_arrived(&self, buffer: &mut Vec<u8>, max: usize) {
        let deadline = self.tcp().read_deadline();
        let end = buffer.len() + max;
        self.set_read_deadline(Some(time::now()));
        match &self.socket {
            Socket::Plain(stream) => drop(self.received(stream.read_append(buffer, max))),
            Socket::Tls(_) => while self.decrypt(buffer, end - buffer.len()).is_ok_and(|read| read > 0) {},
        }
        self.set_read_deadline(deadline);
    }

    /// Reads once with TLS.
    #[inline]
    fn decrypt(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        let before = buffer.len();
        buffer.resize(before + max.min(TLS_READ_BYTES), 0);
        let read = (&mut &*self).read(&mut buffer[before..]);
        buffer.truncate(before + *read.as_ref().unwrap_or(&0));
        read
    }

    /// Writes without waiting, and returns how much was taken.
    #[inline]
    pub fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.sent(match &self.socket {
            Socket::Plain(stream) => stream.try_write_vectored(slices),
            Socket::Tls(stream) => stream.try_write_vectored(slices),
        })
    }

    /// Whether bytes that `try_write_vectored` has taken have not left yet. A flush waits for them.
    #[inline]
    pub fn has_unsent(&self) -> bool {
        match &self.socket {
            Socket::Plain(_) => false,
            Socket::Tls(stream) => stream.has_unsent(),
        }
    }
}

impl Read for &Stream {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.received(match &self.socket {
            Socket::Plain(stream) => (&mut &*stream).read(buffer),
            Socket::Tls(stream) => (&mut &**stream).read(buffer),
        })
    }
}

impl Write for &Stream {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.sent(match &self.socket {
            Socket::Plain(stream) => (&mut &*stream).write_vectored(slices),
            Socket::Tls(stream) => (&mut &**stream).write_vectored(slices),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        match &self.socket {
            Socket::Plain(_) => Ok(()),
            Socket::Tls(stream) => (&mut &**stream).flush(),
        }
    }
}

/// Returns the addresses of `host`, and how long the resolver has taken. A slow name server says
/// nothing about the server, so that time counts against no timeout.
pub(super) fn look_up(host: &str, port: u16) -> io::Result<(Vec<SocketAddr>, Duration)> {
    let began = time::now();
    let addresses = fiber_runtime::net::lookup(host, port)?;
    Ok((addresses, time::now().saturating_duration_since(began)))
}
