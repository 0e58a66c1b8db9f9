//! The parts of gRPC that both ends of a connection share.
//!
//! gRPC is a second wire below the same calls. A *session* takes the place of the reader and the
//! writer of a native connection (`server/session/grpc`, `channel/grpc`). It turns HTTP/2 streams
//! into the calls and messages that the rest of the crate knows, and sends the items of the outbox.
//!
//! ```text
//!  socket ─► reader fiber ─► Pipe ─► h2 ─► Inbox ─► dispatch, or the table of calls
//!                                    ▲
//!                              session fiber: owns h2, and handles one Event at a time
//!                                    ▼
//!  socket ◄───────────────── Pipe ◄─ h2 ◄─ Chunk ◄─ outbox
//! ```
//!
//! The crate `h2` is a state machine with the interface of futures. Here it reads from and writes
//! to memory, and its wakers queue [`Event`]s, so it needs no executor.
//!
//! Streams keep their native credit inside the process. A sender gets its credit back when h2 has
//! written its message. The peer gets its HTTP/2 window back when the receiver has room.
//!
//! Specification: "gRPC over HTTP2" (`doc/PROTOCOL-HTTP2.md` of the gRPC project), and RFC 9113.

mod chunk;
mod events;
pub(crate) mod headers;
mod inbox;
mod link;
mod spare;
pub(crate) mod status;

pub(crate) use self::chunk::Chunk;
pub(crate) use self::events::{Event, Events};
pub(crate) use self::inbox::{BadMessage, Inbox};
pub(crate) use self::link::{Link, Pipe};

/// The largest window that HTTP/2 allows.
const MAX_WINDOW: u32 = (1 << 31) - 1;

/// Bytes before each message: whether it is compressed, and its length.
const PREFIX: usize = 5;

/// h2 ends a connection whose short DATA frames take more memory than this before they are read. A
/// session reads them after each read of the socket, so the limit only has to exceed one read of
/// the shortest frames, which h2 counts as 256 bytes for each 10.
pub(crate) const DATA_FRAME_BUDGET: usize = 32 * link::MAX_READ;

/// Converts a configured window. The peer may use HTTP/2's initial window before it has read any
/// setting, so a smaller one is raised to that.
pub(crate) fn window(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(MAX_WINDOW).clamp(65_535, MAX_WINDOW)
}

/// Converts a configured limit to a setting of HTTP/2.
pub(crate) fn setting(limit: usize) -> u32 {
    u32::try_from(limit).unwrap_or(u32::MAX)
}
