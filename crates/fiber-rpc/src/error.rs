//! The errors of calls.
//!
//! The three variants of [`CallError`] answer the one question that matters before a retry: may the
//! server have executed the call? *Not sent*: no. *Remote*: the server answered, and its [`Status`]
//! shows. *Outcome unknown*: perhaps; only an operation that may be executed twice may be sent
//! again.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::status::{Code, Status};

/// The peer of a call that was sent to no peer: 0.0.0.0:0.
pub(crate) const NO_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A failed call. The [module documentation](self) says which variant allows a retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No byte of the call left this process, so it was not executed: safe to retry.
    #[error("call to {peer} was not sent: {reason}")]
    NotSent {
        /// The peer that was to be called.
        peer: SocketAddr,
        /// Why the call was not sent.
        reason: NotSent,
    },
    /// The call may or may not have been executed.
    #[error("outcome of a call to {peer} is unknown: {reason}")]
    OutcomeUnknown {
        /// The peer that was called.
        peer: SocketAddr,
        /// Why there is no answer.
        reason: Unknown,
    },
    /// The server answered with a failure.
    #[error("{0}")]
    Remote(#[from] Status),
}

impl CallError {
    /// Whether the call certainly never reached the server. Only these calls are safe to retry in
    /// any case.
    pub fn is_not_sent(&self) -> bool {
        matches!(self, CallError::NotSent { .. })
    }

    /// Whether the call was certainly not executed: it was not sent, the server refused it before
    /// its service saw it, or the service answered with [`Status::not_executed`]. Any such call may
    /// be sent again, to this server or another, even if it is not idempotent.
    pub fn is_not_executed(&self) -> bool {
        match self {
            CallError::NotSent { .. } => true,
            CallError::OutcomeUnknown { .. } => false,
            CallError::Remote(status) => status.is_not_started(),
        }
    }

    /// The server's answer, when there was one.
    pub fn status(&self) -> Option<&Status> {
        match self {
            CallError::Remote(status) => Some(status),
            _ => None,
        }
    }

    /// Whether the caller's deadline ended the call, on either side.
    pub fn is_deadline(&self) -> bool {
        match self {
            CallError::NotSent { reason, .. } => *reason == NotSent::DeadlineExceeded,
            CallError::OutcomeUnknown { reason, .. } => *reason == Unknown::DeadlineExceeded,
            CallError::Remote(status) => status.code() == Code::DeadlineExceeded,
        }
    }
}

/// Why a call was not sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotSent {
    /// There is no connection now, and the last attempt to connect failed for this reason.
    #[error("disconnected: {cause}")]
    Disconnected {
        /// What ended the last connection or attempt.
        cause: Arc<str>,
    },
    /// The server announced that it is going away, and the channel has no new connection yet.
    #[error("the server is shutting down")]
    GoingAway,
    /// The deadline passed while the call waited for a connection or for room.
    #[error("deadline passed before the call could be sent")]
    DeadlineExceeded,
    /// The queue of frames to send is full. One-way sends fail at once, calls after waiting for
    /// room.
    #[error("outbox is full: {queued} frames of {bytes} bytes wait")]
    OutboxFull {
        /// Frames that wait.
        queued: usize,
        /// Bytes that wait.
        bytes: usize,
    },
    /// The channel has as many calls open as it may.
    #[error("{limit} calls are in flight already")]
    TooManyCalls {
        /// The limit, [`ChannelConfig::max_calls`](crate::ChannelConfig::max_calls).
        limit: usize,
    },
    /// The payload or the names are larger than a frame may be.
    #[error("{size} bytes exceed the frame limit of {limit}")]
    TooLarge {
        /// Bytes asked for.
        size: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// This side cancelled the call before it was sent.
    #[error("the call was cancelled by this side")]
    Cancelled,
    /// The channel was closed by its owner.
    #[error("the channel is closed")]
    Closed,
    /// All connections of the pool are at their limit, and as many callers wait for one as may.
    #[error("all connections are busy and {waiting} callers wait for one")]
    PoolFull {
        /// Callers that wait.
        waiting: usize,
    },
    /// The balancer has no peers. The error's `peer` is 0.0.0.0:0.
    #[error("there is no peer to call")]
    NoPeers,
    /// gRPC cannot carry this call: it is one-way, or HTTP does not allow its names or metadata.
    #[error("{cause}")]
    Unsupported {
        /// What cannot be carried.
        cause: Arc<str>,
    },
}

/// Why a call that was sent has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unknown {
    /// The deadline passed first. A reply that arrives later is dropped.
    #[error("deadline passed before the reply arrived")]
    DeadlineExceeded,
    /// The connection ended first.
    #[error("connection lost: {cause}")]
    ConnectionLost {
        /// What ended it.
        cause: Arc<str>,
    },
    /// The HTTP/2 stream of a gRPC call ended without a status. The connection goes on.
    #[error("the stream was reset: {cause}")]
    Reset {
        /// The error of HTTP/2.
        cause: Arc<str>,
    },
    /// The reply is larger than this side accepts.
    #[error("reply of {size} bytes exceeds the limit of {limit}")]
    ReplyTooLarge {
        /// Announced size.
        size: u64,
        /// Accepted size.
        limit: usize,
    },
    /// The reply is not a message of the expected type.
    #[error("reply cannot be decoded: {cause}")]
    BadReply {
        /// The decoder's error message.
        cause: Arc<str>,
    },
    /// A message of a stream is larger than the server accepts. It was not sent, but others of its
    /// call may have been.
    #[error("message of {size} bytes exceeds the limit of {limit}")]
    MessageTooLarge {
        /// Bytes of the message.
        size: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// A message of a stream was not sent, since the server has ended the call. The receiving half
    /// knows the outcome.
    #[error("the server has ended the stream")]
    StreamEnded,
    /// This side cancelled the call.
    #[error("the call was cancelled by this side")]
    Cancelled,
    /// The channel was closed by its owner.
    #[error("the channel was closed")]
    Closed,
}
