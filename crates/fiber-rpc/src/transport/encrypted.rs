//! The client's TLS handshake.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use fiber_runtime::net::TcpStream;
use fiber_runtime::time;

use super::Transport;
use crate::frame::{Decoded, Decoder, FrameLimits, Kind};
use crate::status::Status;
use crate::tls::{ClientTls, HTTP2, HandshakeError, TlsStream};

/// How long a client reads from a peer that does not speak TLS, to get its message.
const FOREIGN_TIMEOUT: Duration = Duration::from_millis(200);

/// Makes the TLS session with `peer`, which is an address of `host`, before `deadline`.
pub(super) fn connect(
    stream: TcpStream,
    tls: &ClientTls,
    is_grpc: bool,
    host: Option<&str>,
    peer: IpAddr,
    deadline: Instant,
) -> io::Result<Transport> {
    let (config, name) = tls.session(host, peer);
    // Each copy of the session in this frame would take a kilobyte from the stack of the handshake.
    let tls = TlsStream::client(stream, config, name, is_grpc.then_some(HTTP2)).map(Box::new)?;
    match tls.handshake(Some(deadline)) {
        Ok(()) => Ok(Transport::Tls(tls)),
        Err(HandshakeError::NotTls { first }) => {
            let said = tls.read_foreign(first, time::now() + FOREIGN_TIMEOUT);
            Err(not_tls(&said))
        }
        Err(error) => Err(error.into()),
    }
}

/// Makes the error for a peer that answered without TLS. A server of this crate that has no room
/// sends its reason in a plain frame, to save the cost of a handshake. This text is not
/// authenticated, but it only explains a failure.
fn not_tls(said: &[u8]) -> io::Error {
    let mut decoder = Decoder::new(FrameLimits::default());
    decoder.extend(said);
    let text = match decoder.next_frame() {
        Ok(Some(Decoded::Frame(frame))) if frame.header.kind() == Some(Kind::GoAway) => {
            match Status::from_wire(&frame.header) {
                Some(status) => format!("the peer refused it, unencrypted: {status}"),
                None => "the peer refused it, unencrypted".to_owned(),
            }
        }
        Ok(Some(_)) => "the peer speaks this protocol, but without TLS".to_owned(),
        _ => "the peer does not speak TLS".to_owned(),
    };
    io::Error::new(ErrorKind::InvalidData, format!("TLS handshake failed: {text}"))
}
