//! The client's end of a stream.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::Spin;

use super::call_table::{GaveUp, StreamCall, Unsent};
use super::session::{Connection, Outbound};
use super::{Counters, Failure, Shared};
use crate::compress::Compression;
use crate::error::{CallError, NotSent, Unknown};
use crate::flow::{Received, Spent, StreamCore};
use crate::frame::credit::cost;
use crate::message::Message;
use crate::metadata::Metadata;
use crate::request::Request;
use crate::traffic::Traffic;

/// A call with streams of messages in both directions, as its client sees it.
///
/// The two halves can be used by different fibers or threads. The call is cancelled, on both sides,
/// when the receiver is dropped before the end, when the sender is dropped before
/// [`finish`](StreamSender::finish), and at its deadline.
#[derive(Debug)]
pub struct ClientStream {
    /// Messages to the server.
    pub sender: StreamSender,
    /// Messages from the server, and how the call ends.
    pub receiver: StreamReceiver,
}

/// The sending half of a [`ClientStream`].
#[derive(Debug)]
pub struct StreamSender {
    open: Arc<OpenStream>,
    finished: bool,
}

/// The receiving half of a [`ClientStream`].
#[derive(Debug)]
pub struct StreamReceiver {
    open: Arc<OpenStream>,
    /// The end has been seen.
    ended: bool,
}

/// The common state of both halves.
struct OpenStream {
    shared: Arc<Shared>,
    connection: Arc<Connection>,
    id: u64,
    call: Arc<StreamCall>,
    deadline: Instant,
    compression: Compression,
    /// Values that are dropped when the stream has ended.
    kept: Spin<Vec<Box<dyn Any + Send>>>,
    traffic: Traffic,
    /// Callbacks that get the outcome of the stream.
    observers: Spin<Vec<Observer>>,
}

type Observer = Box<dyn FnOnce(&StreamEnd) + Send>;

/// How a stream ended, and how many bytes it carried.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StreamEnd {
    /// Success, or how the call failed. If the client dropped the stream early, the call was
    /// cancelled.
    pub result: Result<(), CallError>,
    /// Bytes of messages that were sent, before compression.
    pub sent_bytes: u64,
    /// Bytes of messages that were received, before compression.
    pub received_bytes: u64,
}

impl ClientStream {
    /// Drops `guard` when the end has been received or both halves are gone. The guard is, for
    /// example, a lease of a connection, or load counted for a peer.
    pub(crate) fn keep(&self, guard: impl Any + Send) {
        let guard = Box::new(guard);
        self.sender.open.kept.lock(|kept| kept.push(guard));
    }
}

impl ClientStream {
    /// Calls `observe` when both halves are gone. Interceptors see the outcome of a stream this
    /// way. `observe` must not wait.
    pub fn on_end(&self, observe: impl FnOnce(&StreamEnd) + Send + 'static) {
        let observe: Observer = Box::new(observe);
        self.sender.open.observers.lock(|observers| observers.push(observe));
    }
}

impl StreamSender {
    /// Sends a message. Waits while the window of the stream or of the connection is used up.
    ///
    /// # Errors
    /// How the call ended, if it has. After [`Unknown::MessageTooLarge`] only the message is lost
    /// and the call goes on; every other error is the end of the call.
    pub fn send(&self, payload: impl Into<Bytes>) -> Result<(), CallError> {
        self.open.send(payload.into())
    }

    /// Ends the messages of this side. The server may still send its own.
    ///
    /// # Errors
    /// How the call ended if it did before.
    pub fn finish(mut self) -> Result<(), CallError> {
        self.finished = true;
        self.open.queue(Outbound::End(self.open.id), 0)
    }

    /// The address of the server.
    pub fn peer(&self) -> std::net::SocketAddr {
        self.open.connection.peer
    }
}

impl Drop for StreamSender {
    fn drop(&mut self) {
        // The server must not take half an upload for a complete one.
        if !self.finished {
            self.open.abandon();
        }
    }
}

impl StreamReceiver {
    /// Waits for the next message; `None` once the server has ended the call with success.
    ///
    /// # Errors
    /// How the call failed. Further calls after an error, or after the end, return the same again.
    pub fn recv(&mut self) -> Result<Option<Bytes>, CallError> {
        let received = self.open.receive();
        self.ended = !matches!(received, Ok(Some(_)));
        if self.ended {
            // Dropped outside the lock.
            drop(self.open.kept.lock(std::mem::take));
        }
        received
    }

    /// Waits until [`recv`](StreamReceiver::recv) would not wait. Returns false at `until`; the
    /// call then goes on.
    pub fn wait_until(&self, until: Instant) -> bool {
        self.open.call.core.wait_readable(until.min(self.open.deadline)) || until >= self.open.deadline
    }

    /// The metadata that the server sent with the end of the call; empty before.
    pub fn trailers(&self) -> Metadata {
        self.open.call.trailers.lock(|trailers| trailers.clone())
    }

    /// The address of the server.
    pub fn peer(&self) -> std::net::SocketAddr {
        self.open.connection.peer
    }
}

impl Drop for StreamReceiver {
    fn drop(&mut self) {
        if !self.ended {
            self.open.abandon();
        }
        let (held, _) = self.open.call.core.close();
        self.open.connection.return_credit(held);
    }
}

impl Shared {
    /// Opens a stream. The payload of `request` is ignored: messages are sent in the stream.
    pub(super) fn open(self: &Arc<Shared>, request: Request) -> Result<ClientStream, Failure> {
        Counters::add(&self.counters.calls);
        let request = Request { payload: Bytes::new(), ..request };
        let deadline = request.options.deadline;
        let connection = self.ready(&request)?;
        let compression = self.compression(&connection, &request);
        let core = StreamCore::new(self.config.windows.stream, connection.server.windows.stream);
        let call = Arc::new(StreamCall { core, trailers: Spin::new(Metadata::new()) });
        let message = Message { compression: compression.to_wire(), ..Message::default() };
        let unsent = Unsent { request, message, stream: true };
        let size = unsent.size();
        let id = connection.calls.open_stream(&call).map_err(|refused| self.refused(refused))?;
        self.in_call.fetch_add(1, Ordering::Relaxed);
        let kept = Spin::new(Vec::new());
        let open = Arc::new(OpenStream {
            shared: Arc::clone(self),
            connection,
            id,
            call,
            deadline,
            compression,
            kept,
            traffic: Traffic::default(),
            observers: Spin::new(Vec::new()),
        });
        // From here on the two halves end the call.
        let receiver = StreamReceiver { open: Arc::clone(&open), ended: false };
        let sender = StreamSender { open: Arc::clone(&open), finished: false };
        open.queue(Outbound::Call(id, unsent), size).map_err(Failure::Whole)?;
        Ok(ClientStream { sender, receiver })
    }
}

impl OpenStream {
    fn send(&self, payload: Bytes) -> Result<(), CallError> {
        let limit = self.connection.server.max_message.min(self.shared.config.frame.max_payload);
        if payload.len() > limit {
            return Err(self.unknown(Unknown::MessageTooLarge { size: payload.len(), limit }));
        }
        let bytes = payload.len();
        let message = Message::packed(payload, self.compression);
        let cost = cost(message.payload.len());
        // Waits for room before it spends credit: a message whose credit is spent must be sent.
        let size = message.payload.len() + 32;
        if !self.connection.outbox().wait_room(size, Some(self.deadline)) {
            return Err(self.time_is_up());
        }
        match self.call.core.spend(cost, Some(self.deadline)) {
            Spent::Paid => {}
            Spent::Finished => return Err(self.unknown(Unknown::StreamEnded)),
            Spent::Failed(error) => return Err(error),
            Spent::TimedOut => return Err(self.time_is_up()),
        }
        if !self.connection.flow.spend(cost, Some(self.deadline)) {
            return Err(self.time_is_up());
        }
        self.push(Outbound::Message(self.id, message), size)?;
        self.traffic.sent(bytes);
        Ok(())
    }

    /// Puts an item into the outbox as soon as there is room.
    fn queue(&self, item: Outbound, size: usize) -> Result<(), CallError> {
        if !self.connection.outbox().wait_room(size, Some(self.deadline)) {
            return Err(self.time_is_up());
        }
        self.push(item, size)
    }

    fn push(&self, item: Outbound, size: usize) -> Result<(), CallError> {
        // Read first: the server's answer to this very item is for the receiver, however soon it
        // comes.
        let before = self.call.core.outcome();
        // Others may have taken the room meanwhile: a stream may exceed the bound by one message.
        self.connection.outbox().push_over(item, size);
        before.unwrap_or(Ok(()))
    }

    fn receive(&self) -> Result<Option<Bytes>, CallError> {
        match self.call.core.receive(Some(self.deadline)) {
            Received::Message(message, grant) => {
                if let Some(credit) = grant {
                    self.connection.outbox().push_over(Outbound::Window(self.id, credit), 0);
                }
                self.connection.return_credit(cost(message.payload.len()));
                let limit = self.shared.config.frame.max_payload;
                let payload = message.unpacked(limit).map_err(|error| {
                    let reason = Unknown::BadReply { cause: error.to_string().into() };
                    self.end(CallError::OutcomeUnknown { peer: self.connection.peer, reason })
                })?;
                self.traffic.received(payload.len());
                Ok(Some(payload))
            }
            Received::Finished => Ok(None),
            Received::Failed(error) => Err(error),
            Received::TimedOut => Err(self.time_is_up()),
        }
    }

    /// Called when the deadline has passed, or when the connection has ended and the stream's error
    /// is about to be set.
    fn time_is_up(&self) -> CallError {
        if let Some(Err(error)) = self.call.core.outcome() {
            return error;
        }
        let peer = self.connection.peer;
        self.end(CallError::OutcomeUnknown { peer, reason: Unknown::DeadlineExceeded })
    }

    /// Ends the call on this side with this error, unless it has ended already, and notifies the
    /// server. Returns the error that ended it.
    fn end(&self, error: CallError) -> CallError {
        let error = match self.connection.calls.give_up(self.id) {
            GaveUp::TooLate => error,
            GaveUp::Unsent => self.not_sent(match error {
                CallError::OutcomeUnknown { reason: Unknown::Cancelled, .. } => NotSent::Cancelled,
                _ => NotSent::DeadlineExceeded,
            }),
            GaveUp::Sent => {
                self.connection.cancel(self.id);
                error
            }
        };
        self.connection.return_credit(self.call.core.fail(error.clone()));
        match self.call.core.outcome() {
            Some(Err(earlier)) => earlier,
            _ => error,
        }
    }

    /// Called when one half is dropped before the end of the call.
    fn abandon(&self) {
        if self.call.core.outcome().is_none() {
            let peer = self.connection.peer;
            self.end(CallError::OutcomeUnknown { peer, reason: Unknown::Cancelled });
        }
    }

    fn not_sent(&self, reason: NotSent) -> CallError {
        CallError::NotSent { peer: self.connection.peer, reason }
    }

    /// The error for a message that was not sent; it says nothing about the earlier messages of the
    /// call.
    fn unknown(&self, reason: Unknown) -> CallError {
        CallError::OutcomeUnknown { peer: self.connection.peer, reason }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.shared.in_call.fetch_sub(1, Ordering::Relaxed);
        self.connection.call_ended();
        let observers = self.observers.lock(std::mem::take);
        if !observers.is_empty() {
            let peer = self.connection.peer;
            // Both halves were dropped before the call ended.
            let left = || Err(CallError::OutcomeUnknown { peer, reason: Unknown::Cancelled });
            let (sent_bytes, received_bytes) = self.traffic.read();
            let result = self.call.core.outcome().unwrap_or_else(left);
            let end = StreamEnd { result, sent_bytes, received_bytes };
            observers.into_iter().for_each(|observe| observe(&end));
        }
    }
}

impl std::fmt::Debug for OpenStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenStream")
            .field("peer", &self.connection.peer)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
