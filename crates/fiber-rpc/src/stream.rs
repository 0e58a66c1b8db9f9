//! Streams: calls with many messages, in one direction or both.
//!
//! ```text
//!  client                                                              server
//!  Request (flag STREAM) ────────────────────────────────────────────► Service::stream in a fiber
//!  StreamSender::send   ── Data ──────────────────────────────────────► Incoming::recv
//!                       ◄── Window, as messages are taken ────────────
//!  StreamSender::finish ── End ───────────────────────────────────────► Incoming::recv says None
//!  StreamReceiver::recv ◄── Data ────────────────────────────────────── Outgoing::send
//!                       ── Window, as messages are taken ────────────►
//!                       ◄── Response, with or without a status ──────── the method returns
//! ```
//!
//! The greeting of each side says how many bytes may be in flight to it, in one stream and in all
//! of them ([`Windows`]). A sender that has used up its window waits in `send`. So a slow reader
//! bounds the memory of both sides, and slows down its own stream only. A stream that is not read
//! holds at most its window and one message.

pub use crate::channel::{ClientStream, StreamEnd, StreamReceiver, StreamSender};
pub use crate::handshake::Windows;
pub use crate::service::{Incoming, Outgoing};
