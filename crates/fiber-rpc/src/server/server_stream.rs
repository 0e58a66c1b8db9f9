//! The server side of a stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::time;

use super::Shared;
use super::session::{Connection, Outbound};
use crate::compress::Compression;
use crate::flow::{Delivered, Received, Spent, StreamCore};
use crate::frame::credit::cost;
use crate::message::Message;
use crate::service::streams::ServerStream;
use crate::status::{Code, Status};
use crate::traffic::Traffic;

/// State that both directions and the server's table of calls share.
pub(super) struct OpenStream {
    pub(super) core: StreamCore<Status>,
    shared: Arc<Shared>,
    connection: Arc<Connection>,
    call_id: u64,
    deadline: Option<Instant>,
    /// Largest message that this side accepts.
    limit: usize,
    /// How messages to the client are compressed.
    compression: Compression,
    /// Decompressed bytes of the last message that was taken, if it was compressed: the window has
    /// counted far fewer.
    unpacked: AtomicUsize,
    pub(super) traffic: Traffic,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        // If an interceptor, for example, refused the call, no other code takes the messages that
        // arrived before.
        let (held, _) = self.core.close();
        self.connection.return_credit(held);
    }
}

impl OpenStream {
    pub(super) fn new(
        shared: &Arc<Shared>,
        connection: &Arc<Connection>,
        call_id: u64,
        deadline: Option<Instant>,
        limit: usize,
        wanted: Compression,
    ) -> Arc<OpenStream> {
        let (own, client) = (connection.windows, connection.client());
        Arc::new(OpenStream {
            core: StreamCore::new(own.stream, client.windows.stream),
            shared: Arc::clone(shared),
            connection: Arc::clone(connection),
            call_id,
            deadline,
            limit,
            compression: if client.can_undo(wanted) { wanted } else { Compression::None },
            unpacked: AtomicUsize::new(0),
            traffic: Traffic::default(),
        })
    }

    /// Whether this side takes a message of `size` bytes.
    pub(super) fn check_size(&self, size: u64) -> Result<(), Status> {
        if size <= self.limit as u64 {
            return Ok(());
        }
        Err(Status::invalid_argument(format!(
            "a message of {size} bytes exceeds the limit of {}",
            self.limit
        )))
    }

    /// Called when a message arrived; `false` if the client had no credit for it.
    pub(super) fn deliver(&self, message: Message) -> bool {
        if let Err(status) = self.check_size(message.payload.len() as u64) {
            self.connection.return_credit(cost(message.payload.len()));
            self.fail(status);
            return true;
        }
        let cost = cost(message.payload.len());
        match self.core.deliver(message) {
            Ok(Delivered::Kept) => true,
            Ok(Delivered::Dropped(grant)) => {
                self.connection.return_credit(cost);
                self.grant(grant);
                true
            }
            Err(_) => false,
        }
    }

    /// Grants the client more credit for this stream.
    fn grant(&self, credit: Option<u64>) {
        if let Some(credit) = credit {
            self.connection.push(Outbound::Window { call_id: self.call_id, credit });
        }
    }

    /// Ends both directions with this status.
    pub(super) fn fail(&self, status: Status) {
        self.connection.return_credit(self.core.fail(status));
        self.connection.flow().wake();
    }

    /// Called when the service asks for the next message, or for no more: it no longer needs the
    /// last one.
    fn give_unpacked(&self) {
        // Relaxed: only the one receiver of the stream changes it.
        let bytes = self.unpacked.swap(0, Ordering::Relaxed);
        if bytes > 0 {
            self.connection.give_bytes(&self.shared, bytes);
        }
    }

    /// Called before a message is decompressed: counts its bytes.
    fn take_unpacked(&self, message: &Message) -> Result<(), Status> {
        // A larger message is refused when it is decompressed.
        let bytes = usize::try_from(message.original_size).unwrap_or(usize::MAX).min(self.limit);
        if bytes > 0 {
            self.connection
                .take_bytes(&self.shared, bytes)
                .map_err(|message| Status::new(Code::Overloaded, message))?;
            self.unpacked.store(bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns why a sender's wait failed.
    fn why_not(&self) -> Status {
        match self.core.outcome() {
            Some(Err(status)) => status,
            Some(Ok(())) => call_ended(),
            _ if self.connection.outbox().is_closed() => Status::cancelled(),
            _ => deadline_passed(),
        }
    }
}

impl ServerStream for OpenStream {
    fn stop_receiving(&self) {
        self.give_unpacked();
        let (held, grant) = self.core.close();
        self.connection.return_credit(held);
        self.grant(grant);
    }

    fn receive(&self) -> Result<Option<Bytes>, Status> {
        self.give_unpacked();
        match self.core.receive(self.deadline) {
            Received::Message(message, grant) => {
                self.grant(grant);
                self.connection.return_credit(cost(message.payload.len()));
                self.take_unpacked(&message)?;
                let payload = message.unpacked(self.limit).map_err(|error| {
                    Status::invalid_argument(format!("a message cannot be decompressed: {error}"))
                })?;
                self.traffic.received(payload.len());
                Ok(Some(payload))
            }
            Received::Finished => Ok(None),
            Received::Failed(status) => Err(status),
            Received::TimedOut => Err(deadline_passed()),
        }
    }

    fn send(&self, payload: Bytes) -> Result<(), Status> {
        // A client that has vanished sends no Cancel, and may have left much credit.
        if self.deadline.is_some_and(|deadline| deadline <= time::now()) {
            return Err(deadline_passed());
        }
        let limit = self.connection.client().max_message;
        if payload.len() > limit {
            let text = format!("a message of {} bytes exceeds the limit of {limit}", payload.len());
            return Err(Status::invalid_argument(text));
        }
        let bytes = payload.len();
        let message = Message::packed(payload, self.compression);
        let cost = cost(message.payload.len());
        let connection = &self.connection;
        // Waits for room before it spends credit: a message whose credit is spent must be sent.
        if !connection.outbox().wait_room(message.payload.len() + 32, self.deadline) {
            return Err(self.why_not());
        }
        match self.core.spend(cost, self.deadline) {
            Spent::Paid => {}
            Spent::Finished => return Err(call_ended()),
            Spent::Failed(status) => return Err(status),
            Spent::TimedOut => return Err(deadline_passed()),
        }
        if !connection.flow().spend_unless(cost, self.deadline, || self.core.outcome().is_some()) {
            return Err(self.why_not());
        }
        connection.push(Outbound::Message { call_id: self.call_id, message });
        self.traffic.sent(bytes);
        Ok(())
    }
}

impl std::fmt::Debug for OpenStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenStream").field("call_id", &self.call_id).finish_non_exhaustive()
    }
}

fn call_ended() -> Status {
    Status::new(Code::Cancelled, "the call has ended")
}

pub(super) fn deadline_passed() -> Status {
    Status::new(Code::DeadlineExceeded, "the deadline passed while the call ran")
}
