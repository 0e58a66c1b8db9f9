//! The first frame of each side of a connection: software, versions, limits and features.
//!
//! ```text
//!  client ── Hello { versions, limits, windows, features } ──► server
//!  client ◄── Hello { ... } or GoAway { why not } ──────────── server        then calls
//! ```
//!
//! A client sends no call before the server's greeting has arrived. So a call to anything else (an
//! older peer, another protocol, a stopped process) is certainly not sent. The payload of a
//! [`Kind::Hello`] is
//!
//! ```proto
//! message Hello {
//!   fixed32 magic             = 1;  // 0x4e4f4f4d: "MOON" in the order of the bytes on the wire
//!   uint32  version           = 2;  // newest version that the sender speaks
//!   uint32  min_version       = 3;  // oldest one
//!   uint64  max_header        = 4;  // bytes of a header that the sender takes
//!   uint64  max_message       = 5;  // bytes of a message that the sender takes
//!   uint64  stream_window     = 6;  // bytes that may be in flight to the sender in one stream
//!   uint64  connection_window = 7;  // bytes that may be in flight to the sender in all streams
//!   uint32  compressions      = 8;  // bit n: the sender can undo the compression of number n
//!   string  software          = 9;  // for logs
//! }
//! ```
//!
//! A side ignores fields and compressions that it does not know.
//!
//! The greetings cost each connection one round trip.

use bytes::Bytes;
use prost::Message;

use crate::compress::Compression;
use crate::frame::{Frame, FrameLimits, HeaderRef, Kind};
use crate::status::{Code, Status};

/// The newest version of the protocol.
pub const VERSION: u32 = 1;
/// The oldest version that this side speaks.
pub const MIN_VERSION: u32 = 1;

const MAGIC: u32 = 0x4e4f_4f4d;
const SOFTWARE: &str = concat!("moon fiber-rpc/", env!("CARGO_PKG_VERSION"));
/// Longest software name that is kept.
const MAX_SOFTWARE: usize = 64;

/// The payload of a greeting.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Hello {
    #[prost(fixed32, tag = "1")]
    magic: u32,
    #[prost(uint32, tag = "2")]
    version: u32,
    #[prost(uint32, tag = "3")]
    min_version: u32,
    #[prost(uint64, tag = "4")]
    max_header: u64,
    #[prost(uint64, tag = "5")]
    max_message: u64,
    #[prost(uint64, tag = "6")]
    stream_window: u64,
    #[prost(uint64, tag = "7")]
    connection_window: u64,
    #[prost(uint32, tag = "8")]
    compressions: u32,
    #[prost(bytes = "bytes", tag = "9")]
    software: Bytes,
}

/// How many bytes of messages may be in flight to a side before it has taken any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// In one stream. A message may begin while there is any credit, so one message may exceed the
    /// window. Default 256 KiB.
    pub stream: u64,
    /// The bytes in flight in all streams of a connection together. Default 4 MiB.
    pub connection: u64,
}

impl Default for Windows {
    fn default() -> Windows {
        Windows { stream: 256 << 10, connection: 4 << 20 }
    }
}

/// The content of the other side's greeting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) max_header: usize,
    pub(crate) max_message: usize,
    pub(crate) windows: Windows,
    compressions: u32,
    /// Whether a gRPC session serves the connection.
    pub(crate) is_grpc: bool,
}

impl Peer {
    /// Makes the stand-in for the greeting of a gRPC peer, which states no limits of messages. So
    /// those of this side apply, and `windows` bound the messages that wait for the peer.
    #[cfg(feature = "grpc")]
    pub(crate) fn grpc(limits: FrameLimits, windows: Windows) -> Peer {
        Peer {
            max_header: limits.max_header,
            // h2 takes less than 2 GiB at once, and a message has a prefix of 5 bytes.
            max_message: limits.max_payload.min(i32::MAX as usize - 5),
            windows,
            compressions: 1 << Compression::Gzip.to_wire(),
            is_grpc: true,
        }
    }

    /// Whether both sides can decompress this format.
    pub(crate) fn can_undo(&self, compression: Compression) -> bool {
        compression == Compression::None || self.compressions & (1 << compression.to_wire()) != 0
    }
}

/// Why a greeting was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(
        "the peer does not begin with the greeting of this protocol: is it an older version, or something else?"
    )]
    NoGreeting,
    #[error("the peer's greeting cannot be decoded")]
    Malformed,
    #[error(
        "the peer speaks versions {oldest} to {newest} of the protocol, this side {MIN_VERSION} to {VERSION}"
    )]
    Version { oldest: u32, newest: u32 },
}

impl Rejection {
    /// Returns the status that is sent to the peer.
    pub(crate) fn status(&self) -> Status {
        Status::refusal(Code::Incompatible, self.to_string())
    }
}

/// The greeting of this side, encoded.
pub fn greeting(limits: FrameLimits, windows: Windows) -> Bytes {
    let hello = Hello {
        magic: MAGIC,
        version: VERSION,
        min_version: MIN_VERSION,
        max_header: limits.max_header as u64,
        max_message: limits.max_payload as u64,
        stream_window: windows.stream,
        connection_window: windows.connection,
        compressions: own_compressions(),
        software: Bytes::from_static(SOFTWARE.as_bytes()),
    };
    hello.encode_to_vec().into()
}

/// The header of a greeting.
pub(crate) const fn header() -> HeaderRef<'static> {
    HeaderRef::new(Kind::Hello, 0)
}

/// Decodes the first frame of the other side.
pub(crate) fn accept(frame: &Frame) -> Result<Peer, Rejection> {
    if frame.header.kind() != Some(Kind::Hello) {
        return Err(Rejection::NoGreeting);
    }
    let hello = Hello::decode(&frame.payload[..]).map_err(|_| Rejection::Malformed)?;
    if hello.magic != MAGIC {
        return Err(Rejection::NoGreeting);
    }
    if hello.min_version > VERSION || hello.version < MIN_VERSION {
        return Err(Rejection::Version { oldest: hello.min_version, newest: hello.version });
    }
    let software = &hello.software[..hello.software.len().min(MAX_SOFTWARE)];
    tracing::trace!(version = hello.version, software = %String::from_utf8_lossy(software), "peer says hello");
    Ok(Peer {
        max_header: size(hello.max_header),
        max_message: size(hello.max_message),
        windows: Windows { stream: hello.stream_window, connection: hello.connection_window },
        // A request that names a compression also asks for it in the replies.
        compressions: hello.compressions & own_compressions(),
        is_grpc: false,
    })
}

/// Returns a bit for each compression that this program was built with.
fn own_compressions() -> u32 {
    Compression::ALL.iter().filter(|way| way.is_native()).fold(0, |bits, way| bits | 1 << way.to_wire())
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Header;

    fn frame(payload: Bytes) -> Frame {
        let header = Header { kind_number: Kind::Hello.to_wire(), ..Header::default() };
        Frame { header, payload }
    }

    fn hello(change: impl FnOnce(&mut Hello)) -> Frame {
        let mut hello = Hello::decode(greeting(FrameLimits::default(), Windows::default())).unwrap();
        change(&mut hello);
        frame(hello.encode_to_vec().into())
    }

    #[test]
    fn greeting_states_the_limits_of_its_side() {
        let limits = FrameLimits { max_header: 1234, max_payload: 56_789 };
        let windows = Windows { stream: 11, connection: 22 };
        let peer = accept(&frame(greeting(limits, windows))).unwrap();
        assert_eq!((peer.max_header, peer.max_message, peer.windows), (1234, 56_789, windows));
        assert!(peer.can_undo(Compression::None));
    }

    #[test]
    fn greeting_begins_with_the_letters_moon() {
        assert_eq!(greeting(FrameLimits::default(), Windows::default())[..5], *b"\x0dMOON");
    }

    #[test]
    fn newer_and_older_versions_are_refused_with_both_numbers() {
        let newer = accept(&hello(|hello| (hello.min_version, hello.version) = (7, 9))).unwrap_err();
        assert_eq!(newer, Rejection::Version { oldest: 7, newest: 9 });
        assert!(newer.to_string().contains("versions 7 to 9"), "{newer}");
        assert!(accept(&hello(|hello| (hello.min_version, hello.version) = (0, 0))).is_err());
        assert!(accept(&hello(|hello| (hello.min_version, hello.version) = (1, 9))).is_ok(), "both speak 1");
    }

    #[test]
    fn other_first_frames_are_refused() {
        assert_eq!(accept(&hello(|hello| hello.magic = 1)), Err(Rejection::NoGreeting));
        assert_eq!(accept(&frame(Bytes::from_static(b"\xff"))), Err(Rejection::Malformed));
        let request = Frame { header: Header::default(), payload: Bytes::new() };
        assert_eq!(accept(&request), Err(Rejection::NoGreeting));
    }
}
