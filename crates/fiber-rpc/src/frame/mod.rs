//! Frames: the units on the wire, between the bytes of a connection and its calls.
//!
//! ```text
//!  +------------------------+------------------------------+--------------------------+
//!  | header length          | header                       | payload                  |
//!  | varint, 1 to 5 bytes   | protobuf message [`Header`]  | `args_size` bytes, any   |
//!  +------------------------+------------------------------+--------------------------+
//! ```
//!
//! The crate's `docs/rpc-protocol.md` describes the whole protocol, for authors of other clients.
//!
//! The frame is that of KVstorageBaseRaft-cpp, with its fields 1 to 3 unchanged. There a reply is a
//! bare message, without length or number. Here a reply is a frame as well, and the call id lets
//! many calls share a connection.
//!
//! A long message (of 1.5 MiB and more) is sent in parts of [`MAX_PART`], so that it does not hold
//! up others. The first frame carries the flag `MORE` and the size of the whole message. The rest
//! follows in [`Kind::Data`] frames of the same call, all but the last with `MORE`. Frames of other
//! calls may come between. The decoder joins the parts.
//!
//! A size is checked against [`FrameLimits`] before memory is taken for it. Memory grows with the
//! bytes that have arrived, never to the size that a header announces.

pub(crate) mod credit;
mod decode;
mod encode;
mod header;
mod placement;
mod send_queue;
mod spare;

#[cfg(feature = "grpc")]
pub(crate) use decode::LARGE_PAYLOAD;
pub(crate) use decode::Source;
#[cfg(feature = "tls")]
pub(crate) use decode::Zeroed;
pub use decode::{Decoded, Decoder};
pub(crate) use encode::Batch;
pub use encode::encode;
pub use header::{Header, HeaderRef, Kind, flags};
pub(crate) use send_queue::SendQueue;

use bytes::Bytes;

/// Bytes of payload in one frame of a message that is sent in parts: the most that a small frame of
/// another call waits for. Smaller parts cost more: a message of 1 MiB in parts of 128 KiB takes
/// half as much processor time again as in one piece. A receiver accepts any size.
pub const MAX_PART: usize = 512 << 10;

/// From this size on a message is sent in parts. A shorter one is sent in one piece, within about a
/// millisecond.
pub(crate) const LONG: usize = 1536 << 10;

/// Largest message that is accepted and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLimits {
    /// Bytes of an encoded header. Longer ones are refused and end the connection. Default 8 KiB.
    pub max_header: usize,
    /// Bytes of a message, in however many frames. Longer ones are refused with an error and
    /// skipped. Default 128 MiB.
    pub max_payload: usize,
}

impl Default for FrameLimits {
    fn default() -> FrameLimits {
        FrameLimits { max_header: 8 << 10, max_payload: 128 << 20 }
    }
}

/// One decoded frame. The payload shares the read buffer: copy it before keeping a small part for
/// long.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The purpose of the frame, and the call that it belongs to.
    pub header: Header,
    /// The bytes after the header.
    pub payload: Bytes,
}

/// Bytes that are not a frame. After any of these errors the frame boundary is lost, and the
/// connection must end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The varint before the header does not end within five bytes.
    #[error("malformed frame: the header length is not a varint of at most five bytes")]
    BadHeaderLength,
    /// A header of zero bytes.
    #[error("malformed frame: the header is empty")]
    EmptyHeader,
    /// The header is longer than allowed.
    #[error("malformed frame: a header of {size} bytes exceeds the limit of {limit}")]
    HeaderTooLarge {
        /// Announced bytes.
        size: u64,
        /// [`FrameLimits::max_header`].
        limit: usize,
    },
    /// A payload exceeds the limit by more than can be skipped in reasonable time.
    #[error("malformed frame: a payload of {size} bytes exceeds the limit of {limit}")]
    PayloadTooLarge {
        /// Announced bytes.
        size: u64,
        /// [`FrameLimits::max_payload`].
        limit: usize,
    },
    /// The sizes of the parts do not add up to the announced size, or a second message of the same
    /// call begins before the first is complete.
    #[error("malformed frame: the parts of a message of call {call_id} are not {announced} bytes together")]
    BadParts {
        /// The call.
        call_id: u64,
        /// Bytes of the whole message.
        announced: u64,
    },
    /// More messages in parts than are accepted at once.
    #[error("malformed frame: more than {limit} messages arrive in parts at the same time")]
    TooManyPartialMessages {
        /// The most that are accepted.
        limit: usize,
    },
    /// The header is not the protobuf message it must be.
    #[error("malformed frame: the header cannot be decoded: {0}")]
    BadHeader(#[from] prost::DecodeError),
}

#[cfg(test)]
mod tests;
