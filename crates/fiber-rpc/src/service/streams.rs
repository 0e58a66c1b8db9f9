//! The two ends of a stream, as a handler sees them.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

use crate::status::Status;

/// The server's side of a stream.
pub(crate) trait ServerStream: Debug + Send + Sync {
    fn receive(&self) -> Result<Option<Bytes>, Status>;

    /// Discards the messages that wait, and those that still arrive.
    fn stop_receiving(&self);

    fn send(&self, payload: Bytes) -> Result<(), Status>;
}

/// Returns the two ends of `open`.
pub(crate) fn ends(open: Arc<dyn ServerStream>) -> (Incoming, Outgoing) {
    (Incoming { open: Arc::clone(&open) }, Outgoing { open })
}

/// The messages of a stream's client, for [`Service::stream`](crate::Service::stream).
///
/// Dropping it before the end discards the messages that still arrive.
#[derive(Debug)]
pub struct Incoming {
    open: Arc<dyn ServerStream>,
}

/// Sends messages to the client of a stream, for [`Service::stream`](crate::Service::stream).
///
/// The call ends when [`Service::stream`](crate::Service::stream) returns. Sends after that, from
/// another fiber that still holds this, fail.
#[derive(Clone, Debug)]
pub struct Outgoing {
    open: Arc<dyn ServerStream>,
}

impl Incoming {
    /// Waits for the next message; `None` once the client has sent its last one.
    ///
    /// # Errors
    /// [`Code::Cancelled`](crate::Code::Cancelled) if the client cancelled the call or is gone,
    /// [`Code::DeadlineExceeded`](crate::Code::DeadlineExceeded) at the call's deadline,
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) for a message that cannot be
    /// decompressed, [`Code::Overloaded`](crate::Code::Overloaded) if it would take more memory
    /// than the calls of this client may hold.
    pub fn recv(&mut self) -> Result<Option<Bytes>, Status> {
        self.open.receive()
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.open.stop_receiving();
    }
}

impl Outgoing {
    /// Sends a message. Waits while the window of the stream or of the connection is used up.
    ///
    /// # Errors
    /// [`Code::Cancelled`](crate::Code::Cancelled) if the client cancelled the call or is gone, or
    /// the call has ended; [`Code::DeadlineExceeded`](crate::Code::DeadlineExceeded) at its
    /// deadline; [`Code::InvalidArgument`](crate::Code::InvalidArgument) for a message larger than
    /// the client accepts: the message is lost, and the call goes on.
    pub fn send(&self, payload: impl Into<Bytes>) -> Result<(), Status> {
        self.open.send(payload.into())
    }
}
