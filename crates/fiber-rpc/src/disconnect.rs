//! The reasons for which a connection ends, on either side.

use std::io;
use std::time::Duration;

use crate::frame::FrameError;
use crate::handshake::Rejection;
use crate::status::Status;

/// The first bytes of HTTP/2. As a native frame they would announce a header of 80 bytes, which is
/// longer than that of any greeting.
pub(crate) const HTTP2_PREFACE: &[u8] = b"PRI ";

/// Why a connection ended; part of the errors of calls as text, and of the logs.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Disconnect {
    #[error("connect failed: {0}")]
    Connect(io::Error),
    #[error("the peer closed the connection")]
    Eof,
    #[error("the peer closed the connection inside a frame")]
    EofInFrame,
    #[error("read failed: {0}")]
    Read(io::Error),
    #[error("write failed: {0}")]
    Write(io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[cfg(feature = "grpc")]
    #[error("HTTP/2: {0}")]
    Http2(h2::Error),
    #[cfg(feature = "grpc")]
    #[error("its answer is not HTTP/2: does it speak gRPC, and does it expect TLS?")]
    NotHttp2,
    #[cfg(feature = "grpc")]
    #[error("the peer has reset too many streams before their calls began")]
    Resets,
    #[error("the peer speaks {0}, not this protocol")]
    OtherProtocol(&'static str),
    #[error("{0}")]
    Rejected(#[from] Rejection),
    #[error("the peer sent more than the window of call {call_id} allows")]
    Window { call_id: u64 },
    #[error("the peer gave a new call the number {call_id}, which is that of a running one")]
    NumberInUse { call_id: u64 },
    #[error("{0} pings in a row were not answered")]
    Unanswered(u32),
    #[error("a frame was not complete after {0:?}")]
    SlowFrame(Duration),
    #[error("nothing was received for {0:?}")]
    Idle(Duration),
    #[error("the peer went away: {0}")]
    WentAway(Status),
    #[error("the peer has another address now")]
    Moved,
    #[error("the peer went away, and {0} newer connections of the channel drain, too")]
    Displaced(usize),
    #[error("closed by this side")]
    Closed,
    #[error("its fiber has ended, as all do when their runtime stops")]
    FiberEnded,
}

/// Guesses which protocol a peer speaks whose first bytes are not a frame; `None` without a guess.
fn guess(first: &[u8]) -> Option<&'static str> {
    const METHODS: [&[u8]; 6] = [b"GET ", b"POST", b"PUT ", b"HEAD", b"HTTP", b"OPTI"];
    if first.starts_with(&[0x16, 3]) || first.starts_with(&[0x15, 3]) {
        Some("TLS")
    } else if METHODS.iter().any(|method| first.starts_with(method)) {
        Some("HTTP")
    } else if first.starts_with(b"*") && first.get(1).is_some_and(u8::is_ascii_digit) {
        Some("RESP (a Redis client)")
    } else {
        None
    }
}

/// Returns why a connection ended whose first bytes were not a frame.
pub(crate) fn not_a_frame(error: FrameError, first: &[u8]) -> Disconnect {
    match guess(first) {
        Some(protocol) => Disconnect::OtherProtocol(protocol),
        None => Disconnect::Frame(error),
    }
}

/// Converts the lack of a greeting into an error of connecting.
pub(crate) fn no_answer(cause: &Disconnect) -> io::Error {
    let kind = match cause {
        Disconnect::Idle(_) | Disconnect::SlowFrame(_) => io::ErrorKind::TimedOut,
        _ => io::ErrorKind::ConnectionAborted,
    };
    io::Error::new(kind, format!("the peer accepted the connection but did not greet: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_are_recognised_by_their_first_bytes() {
        assert_eq!(guess(&[0x16, 3, 1, 0, 200]), Some("TLS"));
        assert_eq!(guess(b"GET / HTTP/1.1\r\n"), Some("HTTP"));
        assert_eq!(guess(b"*1\r\n$4\r\nPING\r\n"), Some("RESP (a Redis client)"));
        assert_eq!(guess(b"\x04\x18\x02\x40\x02"), None);
    }
}
