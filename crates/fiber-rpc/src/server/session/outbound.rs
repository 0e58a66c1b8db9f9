//! The frames that a server sends, and their way from the outbox to the socket.

use bytes::Bytes;

use super::Connection;
use crate::compress::Compression;
use crate::frame::{HeaderRef, Kind, SendQueue};
use crate::handshake;
use crate::message::Message;
use crate::metadata::Metadata;
use crate::service::CallContext;
use crate::status::{Code, Status};

/// A frame to be sent.
pub(in crate::server) enum Outbound {
    Response {
        call_id: u64,
        message: Message,
        metadata: Metadata,
    },
    Failure {
        call_id: u64,
        status: Status,
        /// Only gRPC sends it.
        #[cfg_attr(not(feature = "grpc"), expect(dead_code))]
        metadata: Metadata,
    },
    /// A message of a stream; its credit is spent.
    Message {
        call_id: u64,
        message: Message,
    },
    /// Metadata for the headers of a gRPC response.
    #[cfg(feature = "grpc")]
    Header {
        call_id: u64,
        entry: crate::metadata::MetadataEntry,
    },
    /// More credit for a stream, or with 0 for all of them together.
    Window {
        call_id: u64,
        credit: u64,
    },
    /// The caller cancelled the call: the unsent rest of it is dropped.
    Stop {
        call_id: u64,
    },
    Pong {
        call_id: u64,
    },
    /// Empty padding. It reports `bytes` of progress, and a closed socket answers it with a reset.
    Probe {
        bytes: u64,
    },
    /// Padding of one byte, which is only a sign of life.
    Keepalive,
    Hello,
    GoAway(Status),
}

impl Outbound {
    pub(in crate::server) fn failure(call_id: u64, status: Status) -> Outbound {
        Outbound::Failure { call_id, status, metadata: Metadata::new() }
    }

    /// Makes the answer to a call, compressed as wanted if that makes it smaller.
    #[inline]
    pub(in crate::server) fn result(
        call_id: u64,
        result: Result<Bytes, Status>,
        wanted: Compression,
        cx: &mut CallContext,
    ) -> Outbound {
        let metadata = std::mem::take(cx.reply.get_mut());
        match result {
            Ok(payload) => {
                Outbound::Response { call_id, message: Message::packed(payload, wanted), metadata }
            }
            Err(status) => Outbound::Failure { call_id, status, metadata },
        }
    }

    fn size(&self) -> usize {
        32 + match self {
            Outbound::Response { message, .. } | Outbound::Message { message, .. } => message.payload.len(),
            Outbound::Failure { status, .. } | Outbound::GoAway(status) => status.message().len(),
            #[cfg(feature = "grpc")]
            Outbound::Header { entry, .. } => entry.name.len() + entry.value.len(),
            Outbound::Window { .. }
            | Outbound::Stop { .. }
            | Outbound::Pong { .. }
            | Outbound::Probe { .. }
            | Outbound::Keepalive
            | Outbound::Hello => 0,
        }
    }
}

impl Connection {
    /// Queues a reply regardless of the bound; the reader stops at the bound itself.
    pub(in crate::server) fn push(&self, reply: Outbound) {
        let size = reply.size();
        self.outbox().push_over(reply, size);
    }

    pub(super) fn write(&self) {
        let write = self.sending.writer(&self.stream, |reply, queue, _| self.encode(reply, queue));
        if let Some(Err(cause)) = std::iter::repeat_with(write).find_map(|flow| flow.break_value()) {
            tracing::debug!(peer = %self.peer, %cause, "connection cannot be written");
            self.close_now();
        }
    }

    pub(super) fn encode(&self, reply: Outbound, queue: &mut SendQueue) {
        let header = HeaderRef::new;
        match reply {
            Outbound::Response { call_id, message, metadata } => {
                let header = HeaderRef { metadata: metadata.entries(), ..header(Kind::Response, call_id) };
                let room = self.client().max_header.saturating_sub(64);
                if !metadata.is_empty() && header.encoded_len() > room {
                    let text = format!("the metadata of the reply does not fit into {room} bytes");
                    let status = Status::new(Code::Internal, text);
                    return push_status(queue, HeaderRef::new(Kind::Response, call_id), &status);
                }
                push_message(queue, header, message);
            }
            Outbound::Failure { call_id, status, .. } => {
                push_status(queue, header(Kind::Response, call_id), &status)
            }
            Outbound::Message { call_id, message } => {
                push_message(queue, header(Kind::Data, call_id), message)
            }
            #[cfg(feature = "grpc")]
            Outbound::Header { .. } => unreachable!("only a gRPC connection queues headers"),
            Outbound::Window { call_id, credit } => {
                queue.push(HeaderRef { credit, ..header(Kind::Window, call_id) }, Bytes::new());
            }
            Outbound::Stop { call_id } => {
                if let Some(credit) = queue.cancel(call_id) {
                    self.flow().grant(credit);
                    queue.push(header(Kind::Cancel, call_id), Bytes::new());
                }
            }
            Outbound::Pong { call_id } => queue.push(header(Kind::Pong, call_id), Bytes::new()),
            Outbound::Probe { bytes } => queue.push(header(Kind::Padding, bytes), Bytes::new()),
            Outbound::Keepalive => queue.push(header(Kind::Padding, 0), Bytes::from_static(&[0])),
            Outbound::Hello => {
                queue.push(handshake::header(), handshake::greeting(self.frame_limits, self.windows));
            }
            Outbound::GoAway(status) => push_status(queue, header(Kind::GoAway, 0), &status),
        }
    }
}

fn push_message(queue: &mut SendQueue, header: HeaderRef<'_>, message: Message) {
    let Message { payload, compression, original_size } = message;
    // A compression without an original size has a meaning in requests only.
    let compression = if original_size == 0 { 0 } else { compression };
    queue.push(HeaderRef { compression, original_size, ..header }, payload);
}

#[cold]
fn push_status(queue: &mut SendQueue, header: HeaderRef<'_>, status: &Status) {
    let leader = status.wire_leader();
    let header = HeaderRef {
        metadata: leader.as_slice(),
        status_code: status.code().to_wire(),
        status_message: status.wire_message(),
        not_started: status.is_not_started(),
        ..header
    };
    queue.push(header, Bytes::new());
}
