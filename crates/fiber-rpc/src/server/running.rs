//! The calls that run on a connection.

use std::sync::Arc;

use fiber_runtime::{CancelToken, Fiber};
use rustc_hash::FxHashMap;

use super::Reservation;
use super::server_stream::OpenStream;
use crate::status::Status;

/// The running calls of a connection, and the memory that they hold.
#[derive(Default)]
pub(super) struct Running {
    pub(super) calls: usize,
    /// Bytes of arguments that running calls hold, and of long arguments that are still arriving.
    pub(super) bytes: usize,
    /// Bytes of replies that are ready and wait for room in the outbox.
    pub(super) replies: usize,
    /// The server stops: new calls are refused, and the end of the last one wakes the fiber that
    /// waits for it.
    pub(super) stopping: bool,
    /// The reader has seen the end of the stream, and waits for the last call as well.
    pub(super) draining: bool,
    /// The reader waits for the end of a call of the login service.
    pub(super) is_awaited: bool,
    /// The calls that can be cancelled, by number. Numbers are unique.
    open: FxHashMap<u64, Open>,
}

/// A running call as its connection sees it.
#[derive(Default)]
struct Open {
    /// The fiber of the call, once it has started and if it may be interrupted.
    fiber: Option<Fiber>,
    stream: Option<Arc<OpenStream>>,
    /// The token of the call, if its method has asked for it.
    token: Option<CancelToken>,
    cancelled: bool,
    /// The memory of a long request.
    reservation: Option<Reservation>,
}

/// The parts of a call that learn of its cancellation; notify them outside the lock.
#[derive(Default)]
pub(super) struct Interrupted {
    fiber: Option<Fiber>,
    stream: Option<Arc<OpenStream>>,
    token: Option<CancelToken>,
    _reservation: Option<Reservation>,
}

impl Running {
    /// Whether a call of this number runs.
    pub(super) fn is_open(&self, call_id: u64) -> bool {
        self.open.contains_key(&call_id)
    }

    /// Whether a call runs that is neither one-way nor cancelled.
    pub(super) fn has_caller(&self) -> bool {
        self.open.values().any(|open| !open.cancelled)
    }

    pub(super) fn insert(&mut self, call_id: u64, stream: Option<Arc<OpenStream>>) {
        self.open.insert(call_id, Open { stream, ..Open::default() });
    }

    /// Keeps `reservation` until the call ends. Returns it if the call has ended already.
    pub(super) fn hold(&mut self, call_id: u64, reservation: Reservation) -> Option<Reservation> {
        match self.open.get_mut(&call_id) {
            Some(open) => open.reservation.replace(reservation),
            None => Some(reservation),
        }
    }

    /// Called when the call starts in `fiber`; `false` if it was cancelled before.
    pub(super) fn start(&mut self, call_id: u64, fiber: Option<Fiber>) -> bool {
        match self.open.get_mut(&call_id) {
            Some(open) if open.cancelled => false,
            Some(open) => {
                open.fiber = fiber;
                true
            }
            None => true,
        }
    }

    /// Whether the caller cancelled the call.
    pub(super) fn is_cancelled(&self, call_id: u64) -> bool {
        self.open.get(&call_id).is_some_and(|open| open.cancelled)
    }

    /// Cancels `token` when the call is cancelled; `false` if that has happened already.
    pub(super) fn bind(&mut self, call_id: u64, token: &CancelToken) -> bool {
        let open = self.open.get_mut(&call_id).filter(|open| !open.cancelled);
        open.map(|open| open.token = Some(token.clone())).is_some()
    }

    /// Called when the call has ended, or cannot be interrupted any more. Drop the result outside
    /// the lock.
    pub(super) fn remove(&mut self, call_id: u64) -> Interrupted {
        let Open { fiber, stream, token, reservation, .. } = self.open.remove(&call_id).unwrap_or_default();
        Interrupted { fiber, stream, token, _reservation: reservation }
    }

    pub(super) fn stream(&self, call_id: u64) -> Option<Arc<OpenStream>> {
        self.open.get(&call_id)?.stream.clone()
    }

    /// Cancels a call; `None` if it does not run.
    pub(super) fn cancel(&mut self, call_id: u64) -> Option<Interrupted> {
        self.open.get_mut(&call_id).filter(|open| !open.cancelled).map(Open::cancel)
    }

    /// Cancels all calls, because no peer is left to answer to.
    pub(super) fn cancel_all(&mut self) -> Vec<Interrupted> {
        self.open.values_mut().filter(|open| !open.cancelled).map(Open::cancel).collect()
    }

    /// Cancels all streams, because the peer sends neither messages nor credit any more.
    pub(super) fn cancel_streams(&mut self) -> Vec<Interrupted> {
        let streams = self.open.values_mut().filter(|open| open.stream.is_some() && !open.cancelled);
        streams.map(Open::cancel).collect()
    }
}

impl Open {
    fn cancel(&mut self) -> Interrupted {
        self.cancelled = true;
        Interrupted {
            fiber: self.fiber.take(),
            stream: self.stream.clone(),
            token: self.token.take(),
            _reservation: None,
        }
    }
}

impl Interrupted {
    /// Fails the stream of the call, cancels its token, and interrupts its method if that has asked
    /// for it.
    pub(super) fn notify(self) {
        if let Some(stream) = self.stream {
            stream.fail(Status::cancelled());
        }
        if let Some(token) = self.token {
            token.cancel();
        }
        if let Some(fiber) = self.fiber {
            fiber.cancel();
        }
    }
}
