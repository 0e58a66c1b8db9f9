//! A TLS session over a fiber stream that is read by one fiber and written by another at the same
//! time.
//!
//! ```text
//!  reader fiber ── incoming ──┐                        ┌── outgoing ── writer fiber
//!   waits for the socket      ├──► session (no waits) ◄┤    waits for the socket
//!   with `incoming` held      ┘                        └    with `outgoing` held
//! ```
//!
//! There are three locks, always taken from the outside in. `incoming` and `outgoing` belong to one
//! direction each, and are held while the fiber of that direction waits for the socket. `session`
//! is the state that both directions share. It is held only while bytes are encrypted or decrypted.
//! So a reader that waits for bytes does not hold up the writer, nor the other way round.
//!
//! The reader never waits for the writer. If a received record requires an answer (a key update),
//! the answer leaves with the next write, as the protocol requires. An alert is sent once, without
//! waiting.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::net::TcpStream;
use fiber_runtime::sync::Mutex;
use fiber_runtime::time;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use super::PeerIdentity;
use super::explain::explain;

/// Bytes that a read asks for: at first the memory of an idle connection, later a few records of
/// 16 KiB.
const MIN_READ: usize = 4 << 10;
const MAX_READ: usize = 64 << 10;
/// Room for ciphertext that is kept between writes.
const KEEP_CAPACITY: usize = 8 << 10;
/// How long a shutdown waits for its last record to be sent.
const PARTING: Duration = Duration::from_millis(50);
/// Most bytes that are read from a peer that does not speak TLS.
const MAX_FOREIGN: usize = 1 << 10;

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The peer does not speak TLS. `first` are its first bytes.
    #[error("the peer does not speak TLS")]
    NotTls { first: Vec<u8> },
    #[error("{}", explain(.0))]
    Tls(#[from] rustls::Error),
    #[error("the peer closed the connection during the handshake")]
    Closed,
    #[error("the handshake was not complete in time")]
    TimedOut,
    #[error("{0}")]
    Io(io::Error),
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> io::Error {
        let kind = match &error {
            HandshakeError::TimedOut => ErrorKind::TimedOut,
            HandshakeError::Closed => ErrorKind::UnexpectedEof,
            HandshakeError::Io(error) => error.kind(),
            HandshakeError::NotTls { .. } | HandshakeError::Tls(_) => ErrorKind::InvalidData,
        };
        io::Error::new(kind, format!("TLS handshake failed: {error}"))
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        match error.kind() {
            ErrorKind::TimedOut => HandshakeError::TimedOut,
            _ => HandshakeError::Io(error),
        }
    }
}

/// A TLS connection that one fiber reads while another writes.
/// [`ServerTls::accept`](super::ServerTls::accept) makes one for servers of other protocols.
///
/// Deadlines are those of the TCP stream below, [`TlsStream::tcp`].
//
// Invariants:
// - `session` is never held across a wait.
// - Ciphertext leaves the session only with `outgoing` held, and in order: records carry numbers.
pub struct TlsStream {
    stream: TcpStream,
    session: Mutex<Connection>,
    incoming: Mutex<Incoming>,
    outgoing: Mutex<Outgoing>,
}

/// Ciphertext from the socket that the session has not taken yet.
#[derive(Default)]
struct Incoming {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// The error of the next read: bytes that came before the fault are returned first.
    failure: Option<io::Error>,
}

impl Incoming {
    fn waiting(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Reads once from the socket into the empty buffer, whose size adapts to the amount that the
    /// socket returns.
    fn fill(&mut self, mut stream: &TcpStream) -> io::Result<usize> {
        if self.buffer.len() < MIN_READ {
            self.buffer = vec![0; MIN_READ];
        }
        (self.start, self.end) = (0, 0);
        let read = stream.read(&mut self.buffer)?;
        self.end = read;
        Ok(read)
    }

    /// Called when everything was taken: sets the size of the next read.
    fn adapt(&mut self) {
        let room = self.buffer.len();
        let next = match self.end {
            full if full == room => (room * 2).min(MAX_READ),
            // At once, so that a connection that is idle except for pings frees the memory of a
            // large message.
            few if few < room / 4 => (2 * few).next_power_of_two().max(MIN_READ),
            _ => room,
        };
        if next != room {
            self.buffer = vec![0; next];
        }
        (self.start, self.end) = (0, 0);
    }
}

/// Ciphertext that waits to be sent.
#[derive(Default)]
struct Outgoing {
    buffer: Vec<u8>,
    sent: usize,
}

impl Outgoing {
    /// Takes the records that the session wants to send.
    fn collect(&mut self, session: &mut Connection) -> io::Result<()> {
        while session.wants_write() {
            session.write_tls(&mut self.buffer)?;
        }
        Ok(())
    }

    /// Sends everything. After an error the rest stays, so that a later attempt continues there.
    fn send(&mut self, mut stream: &TcpStream) -> io::Result<()> {
        while self.sent < self.buffer.len() {
            match stream.write(&self.buffer[self.sent..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => self.sent += written,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.forget();
        Ok(())
    }

    /// Sends as much as the socket takes at once.
    fn try_send(&mut self, stream: &TcpStream) -> io::Result<()> {
        while self.sent < self.buffer.len() {
            match stream.try_write_vectored(&[IoSlice::new(&self.buffer[self.sent..])]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => self.sent += written,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.forget();
        Ok(())
    }

    /// Called when everything is sent.
    fn forget(&mut self) {
        self.sent = 0;
        self.buffer.clear();
        self.buffer.shrink_to(KEEP_CAPACITY);
    }
}

impl TlsStream {
    /// Makes the client's end. Nothing is sent before [`handshake`](Self::handshake).
    /// `protocol` replaces the application protocols of `config`.
    pub(crate) fn client(
        stream: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        protocol: Option<&[u8]>,
    ) -> Result<TlsStream, HandshakeError> {
        let protocols = protocol.map_or_else(|| config.alpn_protocols.clone(), |it| vec![it.to_vec()]);
        Ok(TlsStream::new(stream, ClientConnection::new_with_alpn(config, name, protocols)?.into()))
    }

    /// Makes the server's end, as above.
    pub(crate) fn server(stream: TcpStream, config: Arc<ServerConfig>) -> Result<TlsStream, HandshakeError> {
        Ok(TlsStream::new(stream, ServerConnection::new(config)?.into()))
    }

    fn new(stream: TcpStream, session: Connection) -> TlsStream {
        TlsStream {
            stream,
            session: Mutex::new(session),
            incoming: Mutex::new(Incoming::default()),
            outgoing: Mutex::new(Outgoing::default()),
        }
    }

    /// The TCP stream of the session. Reading or writing there breaks the session.
    pub fn tcp(&self) -> &TcpStream {
        &self.stream
    }

    /// Negotiates keys with the peer and checks its certificate, before `deadline`.
    pub(crate) fn handshake(&self, deadline: Option<Instant>) -> Result<(), HandshakeError> {
        self.stream.set_read_deadline(deadline);
        self.stream.set_write_deadline(deadline);
        let outcome = self.shake_hands();
        self.stream.set_write_deadline(None);
        self.stream.set_read_deadline(None);
        outcome
    }

    fn shake_hands(&self) -> Result<(), HandshakeError> {
        let mut incoming = self.incoming.lock();
        let mut outgoing = self.outgoing.lock();
        let mut is_tls = false;
        loop {
            let is_done = {
                let mut session = self.session.lock();
                outgoing.collect(&mut session)?;
                !session.is_handshaking()
            };
            outgoing.send(&self.stream)?;
            if is_done {
                return Ok(());
            }
            if incoming.waiting().is_empty() {
                if !is_tls {
                    self.first_bytes(&mut incoming)?;
                    is_tls = true;
                } else if incoming.fill(&self.stream)? == 0 {
                    return Err(HandshakeError::Closed);
                }
            }
            let mut session = self.session.lock();
            if let Err(error) = feed(&mut session, &mut incoming) {
                // The peer gets the reason, if the socket takes it at once.
                let _ = outgoing.collect(&mut session);
                drop(session);
                self.try_send(&mut outgoing);
                return Err(error);
            }
        }
    }

    /// Reads until it is clear whether the peer speaks TLS.
    fn first_bytes(&self, incoming: &mut Incoming) -> Result<(), HandshakeError> {
        let mut first = Vec::new();
        while first.len() < 2 {
            if incoming.fill(&self.stream)? == 0 {
                return Err(HandshakeError::Closed);
            }
            first.extend_from_slice(incoming.waiting());
        }
        // Handshake or alert, and the version that every record of TLS 1.0 to 1.3 carries. A frame
        // of our own cannot look like that: its second byte would be the key of a field numbered
        // zero.
        if !matches!(first[..2], [0x15 | 0x16, 0x03]) {
            return Err(HandshakeError::NotTls { first });
        }
        (incoming.start, incoming.end) = (0, first.len());
        incoming.buffer = first;
        Ok(())
    }

    /// Reads further bytes of a peer that does not speak TLS, as far as they arrive before
    /// `deadline`.
    pub(crate) fn read_foreign(&self, mut first: Vec<u8>, deadline: Instant) -> Vec<u8> {
        self.stream.set_read_deadline(Some(deadline));
        let mut more = [0; MAX_FOREIGN];
        while first.len() < MAX_FOREIGN {
            match (&self.stream).read(&mut more) {
                Ok(0) | Err(_) => break,
                Ok(read) => first.extend_from_slice(&more[..read]),
            }
        }
        first
    }

    /// The certificate that the peer sent, after the handshake.
    pub fn peer_identity(&self) -> Option<PeerIdentity> {
        PeerIdentity::new(self.session.lock().peer_certificates()?)
    }

    /// Whether the handshake has chosen this application protocol.
    #[cfg(feature = "grpc")]
    pub(crate) fn has_negotiated(&self, protocol: &[u8]) -> bool {
        self.session.lock().alpn_protocol() == Some(protocol)
    }

    /// Ends one or both directions, and notifies the peer that no more is written.
    ///
    /// # Errors
    /// The errors of the socket.
    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match how {
            Shutdown::Read => {}
            Shutdown::Write => {
                let mut outgoing = self.outgoing.lock();
                self.say_goodbye(&mut outgoing)?;
                outgoing.send(&self.stream)?;
            }
            // Closing a connection does not wait, not even for a writer that is blocked.
            Shutdown::Both => {
                if let Some(mut outgoing) = self.outgoing.try_lock()
                    && self.say_goodbye(&mut outgoing).is_ok()
                {
                    self.stream.set_write_deadline(Some(time::now()));
                    let _ = outgoing.send(&self.stream);
                }
            }
        }
        self.stream.shutdown(how)
    }

    fn say_goodbye(&self, outgoing: &mut Outgoing) -> io::Result<()> {
        let mut session = self.session.lock();
        session.send_close_notify();
        outgoing.collect(&mut session)
    }

    /// Sends as much as is possible soon; the connection is about to end.
    fn try_send(&self, outgoing: &mut Outgoing) {
        self.stream.set_write_deadline(Some(time::now() + PARTING));
        let _ = outgoing.send(&self.stream);
        self.stream.set_write_deadline(None);
    }

    /// Reports the peer's error to it, unless another fiber is writing.
    fn send_alert(&self) {
        if let Some(mut outgoing) = self.outgoing.try_lock() {
            let collected = outgoing.collect(&mut self.session.lock());
            if collected.is_ok() {
                // Without waiting: the deadline belongs to the writer.
                let _ = outgoing.try_send(&self.stream);
            }
        }
    }

    pub(crate) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        let mut incoming = self.incoming.lock();
        loop {
            let outcome = decrypt(&mut self.session.lock(), &mut incoming, buffer);
            match outcome {
                Ok(None) => {}
                Ok(Some(read)) => return Ok(read),
                Err(error) => {
                    self.send_alert();
                    return Err(error);
                }
            }
            if incoming.fill(&self.stream)? == 0 {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "the peer closed the connection without ending its TLS session",
                ));
            }
        }
    }

    pub(crate) fn write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut outgoing = self.outgoing.lock();
        // Records that an earlier write left behind are sent first.
        outgoing.send(&self.stream)?;
        let written = {
            let mut session = self.session.lock();
            // As much as the session takes at once: whole records, each over as many slices as it
            // needs.
            let written = session.writer().write_vectored(slices)?;
            outgoing.collect(&mut session)?;
            written
        };
        outgoing.send(&self.stream)?;
        Ok(written)
    }

    /// Writes without waiting, and returns how many bytes were taken. The last of them may not have
    /// been sent yet: [`TlsStream::has_unsent`].
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if the socket has no room; those of the socket.
    pub fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(mut outgoing) = self.outgoing.try_lock() else { return Err(ErrorKind::WouldBlock.into()) };
        outgoing.try_send(&self.stream)?;
        let written = {
            let mut session = self.session.lock();
            let written = session.writer().write_vectored(slices)?;
            outgoing.collect(&mut session)?;
            written
        };
        match outgoing.try_send(&self.stream) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(written),
        }
    }

    /// Whether bytes that [`TlsStream::try_write_vectored`] has taken still wait for room in the
    /// socket. The next write sends them first, and so does a flush.
    pub fn has_unsent(&self) -> bool {
        self.outgoing.try_lock().is_none_or(|outgoing| outgoing.sent < outgoing.buffer.len())
    }
}

impl Read for &TlsStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        TlsStream::read(self, buffer)
    }
}

impl Write for &TlsStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        TlsStream::write_vectored(self, &[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        TlsStream::write_vectored(self, slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.outgoing.lock().send(&self.stream)
    }
}

impl fmt::Debug for TlsStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsStream").field("peer", &self.stream.peer_addr().ok()).finish_non_exhaustive()
    }
}

/// Passes the waiting ciphertext to the session, as much as it takes at once.
fn feed(session: &mut Connection, incoming: &mut Incoming) -> Result<(), HandshakeError> {
    let mut waiting = incoming.waiting();
    let taken = session.read_tls(&mut waiting)?;
    incoming.start += taken;
    session.process_new_packets()?;
    Ok(())
}

/// Decrypts waiting ciphertext into `buffer`, as far as there is room. `None` if that gives no
/// byte: more must be read from the socket.
fn decrypt(
    session: &mut Connection,
    incoming: &mut Incoming,
    buffer: &mut [u8],
) -> io::Result<Option<usize>> {
    if let Some(failure) = incoming.failure.take() {
        return Err(failure);
    }
    let mut filled = 0;
    while filled < buffer.len() {
        let failure = match session.reader().read(&mut buffer[filled..]) {
            // The peer ended its session. The reader sees the end after the bytes that came before.
            Ok(0) => return Ok(Some(filled)),
            Ok(read) => {
                filled += read;
                continue;
            }
            Err(error) if error.kind() != ErrorKind::WouldBlock => error,
            Err(_) if incoming.waiting().is_empty() => {
                incoming.adapt();
                return Ok((filled > 0).then_some(filled));
            }
            Err(_) => match feed(session, incoming) {
                Ok(()) => continue,
                Err(HandshakeError::Io(error)) => error,
                Err(error) => io::Error::new(ErrorKind::InvalidData, error),
            },
        };
        if filled == 0 {
            return Err(failure);
        }
        incoming.failure = Some(failure);
        break;
    }
    Ok(Some(filled))
}
