//! A call that was queued without waiting for its reply; a [`PendingCall`](crate::PendingCall)
//! holds it.
//!
//! ```text
//!  call_async ── connected, and room in the outbox? ── yes ──► open, queue it; the handle keeps the receiver
//!                               │
//!                               └── no: it would have to wait ──► a fiber that calls
//! ```

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use fiber_runtime::sync::oneshot;
use fiber_runtime::time;

use super::call_table::Outcome;
use super::pending::PendingCall;
use super::session::{Connection, Outbound};
use super::state::Phase;
use super::{Channel, Counters, OpenCall, check_peer};
use crate::error::{CallError, NotSent};
use crate::request::{Reply, Request};

/// An open call that no fiber waits for yet. Dropping it cancels the call.
///
/// # Invariants
/// - It is counted in `in_call` of its channel from its creation to its end.
pub(crate) struct QueuedCall {
    open: OpenCall<Arc<Connection>>,
    channel: Channel,
    began: Instant,
    /// Kept for the case that the call races with a go-away.
    request: Box<Request>,
}

impl QueuedCall {
    pub(crate) fn deadline(&self) -> Instant {
        self.request.options.deadline
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.open.connection.peer
    }

    pub(crate) fn runtime(&self) -> fiber_runtime::Handle {
        self.channel.shared().runtime.clone()
    }

    /// Starts the call again if `outcome` says that it has raced with a go-away.
    pub(crate) fn resend(&self, outcome: &Outcome) -> Option<PendingCall> {
        let is_turned_away = outcome.as_ref().is_err_and(|error| self.open.connection.has_turned_away(error));
        is_turned_away.then(|| self.channel.spawn_call(Request::clone(&self.request)))
    }

    /// The reply of a call that has ended.
    pub(crate) fn reply(&self, outcome: Outcome) -> Result<Reply, CallError> {
        self.channel.shared().reply(outcome).map_err(|failure| failure.at(self.peer()))
    }

    /// Returns the outcome once the deadline has passed.
    pub(crate) fn give_up(&self, reply: &oneshot::Receiver<Outcome>) -> Result<Reply, CallError> {
        let shared = self.channel.shared();
        shared
            .past_deadline(&self.open.connection, self.open.id, self.began, reply)
            .map_err(|failure| failure.at(self.peer()))
    }
}

impl Drop for QueuedCall {
    fn drop(&mut self) {
        self.channel.shared().in_call.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Channel {
    /// Starts a call; never waits.
    pub(super) fn start_call(&self, request: Request) -> PendingCall {
        let shared = self.shared();
        let began = time::now();
        let deadline = request.options.deadline;
        let fail = |reason| PendingCall::ended(Err(CallError::NotSent { peer: shared.peer(), reason }));
        if let Err(reason) = shared.check_size(&request) {
            return fail(reason);
        }
        if deadline <= began {
            return fail(NotSent::DeadlineExceeded);
        }
        let connection = shared.state.read(|state| match &state.phase {
            Phase::Connected(connection) => Some(Arc::clone(connection)),
            _ => None,
        });
        // Without a connection or without room the call has to wait, or fails as `unary` does.
        let has_room = |connection: &Connection| {
            !connection.outbox().is_over() && connection.outbox().has_room(request.payload.len())
        };
        let ready = connection.filter(|connection| !connection.is_going_away() && has_room(connection));
        let Some(connection) = ready else {
            return self.spawn_call(request);
        };
        Counters::add(&shared.counters.calls);
        if let Err(reason) = check_peer(&connection, &request) {
            return fail(reason);
        }
        let unsent = shared.packed(&connection, request.clone());
        let size = unsent.size();
        let (id, reply) = match connection.calls.open() {
            Ok(opened) => opened,
            Err(_) if connection.is_going_away() => return self.spawn_call(request),
            Err(refused) => return fail(shared.refused(refused)),
        };
        shared.in_call.fetch_add(1, Ordering::Relaxed);
        let open = OpenCall { connection, id, over: false };
        // There was room a moment ago. If the outbox is closed, the connection has ended and ends
        // the call.
        open.connection.outbox().push_over(Outbound::Call(id, unsent), size);
        PendingCall::queued(
            QueuedCall { open, channel: self.clone(), began, request: Box::new(request) },
            reply,
        )
    }

    fn spawn_call(&self, request: Request) -> PendingCall {
        PendingCall::spawn_on(&self.shared().runtime, self.clone(), request)
    }
}
