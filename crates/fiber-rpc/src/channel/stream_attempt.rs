//! A stream on one connection. A [`ClientStream`](super::ClientStream) has a second attempt if its
//! first one races with a go-away.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::Spin;

use super::call_table::{GaveUp, StreamCall, Unsent};
use super::session::{Connection, Outbound};
use super::{Failure, MAX_RESENDS, Shared};
use crate::compress::Compression;
use crate::error::{CallError, NotSent, Unknown};
use crate::flow::{Received, Spent, StreamCore};
use crate::frame::credit::cost;
use crate::message::Message;
use crate::metadata::Metadata;
use crate::request::Request;

/// An open stream in the call table of a connection. Dropping it cancels the call.
pub(super) struct Attempt {
    pub(super) connection: Arc<Connection>,
    pub(super) id: u64,
    pub(super) call: Arc<StreamCall>,
    pub(super) deadline: Instant,
    compression: Compression,
    /// The largest message that this side sends or receives.
    max_payload: usize,
}

/// What the sending half of a stream writes.
#[derive(Clone)]
pub(super) enum Item {
    Message(Bytes),
    End,
}

impl Attempt {
    /// Waits for a connection, and queues the request there.
    pub(super) fn begin(shared: &Arc<Shared>, request: &Request) -> Result<Attempt, Failure> {
        let mut resends = 0;
        loop {
            let connection = shared.ready(request)?;
            match Attempt::begin_on(shared, &connection, request.clone()) {
                Err(error) if resends < MAX_RESENDS && connection.has_turned_away(&error) => resends += 1,
                attempt => return attempt.map_err(Failure::Whole),
            }
        }
    }

    fn begin_on(
        shared: &Shared,
        connection: &Arc<Connection>,
        request: Request,
    ) -> Result<Attempt, CallError> {
        let deadline = request.options.deadline;
        let compression = shared.compression(connection, &request);
        let core = StreamCore::new(shared.config.windows.stream, connection.server.windows.stream);
        let call = Arc::new(StreamCall { core, trailers: Spin::new(Metadata::new()) });
        let message = Message { compression: compression.to_wire(), ..Message::default() };
        let unsent = Unsent { request, message, stream: true };
        let size = unsent.size();
        let refused = |refused| CallError::NotSent { peer: connection.peer, reason: shared.refused(refused) };
        let id = connection.calls.open_stream(&call).map_err(refused)?;
        let max_payload = shared.config.frame.max_payload;
        let attempt =
            Attempt { connection: Arc::clone(connection), id, call, deadline, compression, max_payload };
        attempt.queue(Outbound::Call(id, unsent), size)?;
        Ok(attempt)
    }

    /// Refuses a message that is too large for one of the two sides.
    pub(super) fn check_size(&self, item: &Item) -> Result<(), CallError> {
        let limit = self.connection.server.max_message.min(self.max_payload);
        match item {
            Item::Message(payload) if payload.len() > limit => {
                Err(self.unknown(Unknown::MessageTooLarge { size: payload.len(), limit }))
            }
            Item::Message(_) | Item::End => Ok(()),
        }
    }

    /// Writes an item that has passed [`check_size`](Self::check_size). Waits for room and credit.
    pub(super) fn write(&self, item: &Item) -> Result<(), CallError> {
        match item {
            Item::Message(payload) => self.send(payload.clone()),
            Item::End => self.queue(Outbound::End(self.id), 0),
        }
    }

    /// Whether the call has failed only because it raced with a go-away.
    pub(super) fn is_turned_away(&self) -> bool {
        matches!(self.call.core.outcome(), Some(Err(error)) if self.connection.has_turned_away(&error))
    }

    fn send(&self, payload: Bytes) -> Result<(), CallError> {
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
        self.push(Outbound::Message(self.id, message), size)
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

    pub(super) fn receive(&self) -> Result<Option<Bytes>, CallError> {
        match self.call.core.receive(Some(self.deadline)) {
            Received::Message(message, grant) => {
                if let Some(credit) = grant {
                    self.connection.outbox().push_over(Outbound::Window(self.id, credit), 0);
                }
                self.connection.return_credit(cost(message.payload.len()));
                let payload = message.unpacked(self.max_payload).map_err(|error| {
                    let reason = Unknown::BadReply { cause: error.to_string().into() };
                    self.end(CallError::OutcomeUnknown { peer: self.connection.peer, reason })
                })?;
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

    /// Cancels the call unless it has ended.
    pub(super) fn abandon(&self) {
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

impl Drop for Attempt {
    fn drop(&mut self) {
        self.abandon();
        let (held, _) = self.call.core.close();
        self.connection.return_credit(held);
        self.connection.call_ended();
    }
}
