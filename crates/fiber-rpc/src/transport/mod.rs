//! The byte stream of a connection, plain or encrypted, for the readers and writers of both ends.
//!
//! One fiber reads and another writes at the same time, so all methods take `&self`. A read waits
//! at most until the read deadline, a write at most for the write timeout.

#[cfg(feature = "tls")]
mod encrypted;

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::time::{Duration, Instant};

use fiber_runtime::net::TcpStream;

use crate::frame::Source;
use crate::tls::{ClientTls, ServerTls};

/// Most unsent bytes in the kernel: a small call beside a large one waits for these. Ten small
/// calls beside one of 100 MB take 1.8 ms (median) with this limit and 5.1 ms without it. The large
/// call takes the same time.
const MAX_UNSENT: u32 = 128 << 10;

/// A connected stream of bytes.
pub(crate) enum Transport {
    /// Unencrypted TCP.
    Plain(TcpStream),
    /// TLS over TCP.
    #[cfg(feature = "tls")]
    Tls(Box<crate::tls::TlsStream>),
}

impl Transport {
    /// Connects to the first of `addresses` that answers, and makes the TLS session if TLS is
    /// configured, all before `deadline`. `host` is their name. Also returns the address.
    #[cfg_attr(
        not(feature = "tls"),
        expect(unused_variables, reason = "only TLS needs `host` and `is_grpc`")
    )]
    pub(crate) fn connect(
        addresses: &[SocketAddr],
        host: Option<&str>,
        tls: Option<&ClientTls>,
        is_grpc: bool,
        deadline: Instant,
    ) -> io::Result<(Transport, SocketAddr)> {
        let stream = TcpStream::connect_until(addresses, Some(deadline))?;
        let peer = if let [only] = addresses { *only } else { stream.peer_addr()? };
        send_soon(&stream)?;
        match tls {
            None => Ok((Transport::Plain(stream), peer)),
            #[cfg(feature = "tls")]
            Some(tls) => Ok((encrypted::connect(stream, tls, is_grpc, host, peer.ip(), deadline)?, peer)),
            #[cfg(not(feature = "tls"))]
            Some(tls) => match *tls {},
        }
    }

    /// Makes the server's end of a connection. With TLS, a handshake comes first.
    pub(crate) fn accepted(stream: TcpStream, tls: Option<&ServerTls>) -> io::Result<Transport> {
        match tls {
            None => Ok(Transport::Plain(stream)),
            #[cfg(feature = "tls")]
            Some(tls) => Ok(Transport::Tls(Box::new(crate::tls::TlsStream::server(stream, tls.session())?))),
            #[cfg(not(feature = "tls"))]
            Some(tls) => match *tls {},
        }
    }

    /// The TCP connection below.
    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Transport::Plain(stream) => stream,
            #[cfg(feature = "tls")]
            Transport::Tls(tls) => tls.tcp(),
        }
    }

    /// Reads fail with [`io::ErrorKind::TimedOut`] once `deadline` has passed.
    pub(crate) fn set_read_deadline(&self, deadline: Option<Instant>) {
        self.tcp().set_read_deadline(deadline);
    }

    /// A write that makes no progress for `timeout` fails with [`io::ErrorKind::TimedOut`].
    pub(crate) fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.tcp().set_write_timeout(timeout)
    }

    /// Ends one or both directions; fibers that wait for them wake up.
    pub(crate) fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match self {
            Transport::Plain(stream) => stream.shutdown(how),
            #[cfg(feature = "tls")]
            Transport::Tls(tls) => tls.shutdown(how),
        }
    }
}

/// Sets socket options so that small frames are sent at once, and do not wait behind many unsent
/// bytes.
pub(crate) fn send_soon(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_unsent_limit(MAX_UNSENT)
}

impl Transport {
    /// Writes as much as fits at once, without waiting. An encrypted transport writes nothing here:
    /// a fiber that may wait sends the bytes.
    pub(crate) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Transport::Plain(stream) => stream.try_write_vectored(slices),
            #[cfg(feature = "tls")]
            Transport::Tls(_) => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl Source for &Transport {
    fn append(&mut self, buffer: &mut Vec<u8>, max: usize, rest: &mut [u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(stream) => stream.read_append_and(buffer, max, rest),
            #[cfg(feature = "tls")]
            Transport::Tls(_) => crate::frame::Zeroed(self).append(buffer, max, rest),
        }
    }
}

impl Read for &Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(stream) => (&mut &*stream).read(buffer),
            #[cfg(feature = "tls")]
            Transport::Tls(tls) => tls.read(buffer),
        }
    }
}

impl Write for &Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Transport::Plain(stream) => (&mut &*stream).write(bytes),
            #[cfg(feature = "tls")]
            Transport::Tls(tls) => tls.write_vectored(&[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Transport::Plain(stream) => (&mut &*stream).write_vectored(slices),
            #[cfg(feature = "tls")]
            Transport::Tls(tls) => tls.write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
