//! The bytes of a client's connection, plain or encrypted.

use std::io::{self, IoSlice, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::tls::{ClientTls, ServerTls, TlsStream};
use fiber_runtime::net::TcpStream;
use fiber_runtime::time;

/// How long a client may take to agree on keys.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Most bytes of one read with TLS. Their room is filled with zeros first.
const TLS_READ_BYTES: usize = 64 * 1024;

/// A shorter read with TLS counts as all that has arrived, which saves a system call.
const SHORT_TLS_BYTES: usize = 1024;

/// One fiber may read it while another writes.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Arc<TlsStream>),
}

impl Stream {
    /// The server's end of a connection. With TLS, a handshake comes first.
    ///
    /// # Errors
    /// The handshake failed.
    pub(crate) fn accept(stream: TcpStream, tls: Option<&ServerTls>) -> io::Result<Stream> {
        match tls {
            None => Ok(Stream::Plain(stream)),
            Some(tls) => Ok(Stream::Tls(Arc::new(tls.accept(stream, Some(time::now() + HANDSHAKE))?))),
        }
    }

    /// The client's end of a connection, before `deadline`.
    ///
    /// # Errors
    /// The server cannot be reached, or the handshake failed.
    pub(crate) fn connect(
        host: &str,
        port: u16,
        tls: Option<&ClientTls>,
        deadline: Instant,
    ) -> io::Result<Stream> {
        let stream = TcpStream::connect_until((host, port), Some(deadline))?;
        stream.set_nodelay(true)?;
        match tls {
            None => Ok(Stream::Plain(stream)),
            Some(tls) => Ok(Stream::Tls(Arc::new(tls.connect(stream, Some(deadline))?))),
        }
    }

    /// Another handle to the same connection.
    pub(crate) fn share(&self) -> Stream {
        match self {
            Stream::Plain(stream) => {
                Stream::Plain(stream.try_clone().expect("cloning a stream only counts it"))
            }
            Stream::Tls(stream) => Stream::Tls(Arc::clone(stream)),
        }
    }

    fn tcp(&self) -> &TcpStream {
        match self {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.tcp(),
        }
    }

    /// Reads fail once `deadline` has passed.
    pub(crate) fn set_read_deadline(&self, deadline: Option<Instant>) {
        self.tcp().set_read_deadline(deadline);
    }

    /// Writes fail once `deadline` has passed.
    pub(crate) fn set_write_deadline(&self, deadline: Option<Instant>) {
        self.tcp().set_write_deadline(deadline);
    }

    pub(crate) fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match self {
            Stream::Plain(stream) => stream.shutdown(how),
            Stream::Tls(stream) => stream.shutdown(how),
        }
    }

    /// Waits for input, and reads at most `max` bytes to the end of `buffer`. Reads fewer only if
    /// no more have arrived.
    pub(crate) fn read_append(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        if let Stream::Plain(stream) = self {
            return stream.read_append(buffer, max);
        }
        let before = buffer.len();
        // A read with TLS returns what one read of the socket has brought, however little that is.
        let read = self.decrypt(buffer, max)?;
        if read >= SHORT_TLS_BYTES {
            self.append_arrived(buffer, max - read);
        }
        Ok(buffer.len() - before)
    }

    /// As [`Stream::read_append`], without waiting. The next read reports the end of the stream.
    pub(crate) fn append_arrived(&self, buffer: &mut Vec<u8>, max: usize) {
        let (deadline, end) = (self.tcp().read_deadline(), buffer.len() + max);
        self.set_read_deadline(Some(time::now()));
        match self {
            Stream::Plain(stream) => drop(stream.read_append(buffer, max)),
            Stream::Tls(_) => while self.decrypt(buffer, end - buffer.len()).is_ok_and(|read| read > 0) {},
        }
        self.set_read_deadline(deadline);
    }

    /// Reads once with TLS.
    fn decrypt(&self, buffer: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        let before = buffer.len();
        buffer.resize(before + max.min(TLS_READ_BYTES), 0);
        let read = (&mut &*self).read(&mut buffer[before..]);
        buffer.truncate(before + *read.as_ref().unwrap_or(&0));
        read
    }

    /// Writes without waiting, and returns how much was taken.
    pub(crate) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Plain(stream) => stream.try_write_vectored(slices),
            Stream::Tls(stream) => stream.try_write_vectored(slices),
        }
    }

    /// Whether bytes that `try_write_vectored` has taken have not left yet. A flush waits for them.
    pub(crate) fn has_unsent(&self) -> bool {
        match self {
            Stream::Plain(_) => false,
            Stream::Tls(stream) => stream.has_unsent(),
        }
    }
}

impl Read for &Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(stream) => (&mut &*stream).read(buffer),
            Stream::Tls(stream) => (&mut &**stream).read(buffer),
        }
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Plain(stream) => (&mut &*stream).write_vectored(slices),
            Stream::Tls(stream) => (&mut &**stream).write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(_) => Ok(()),
            Stream::Tls(stream) => (&mut &**stream).flush(),
        }
    }
}
