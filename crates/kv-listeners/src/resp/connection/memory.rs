//! What a connection holds of the node's [budget](kv_values::budget), and its end if it is evicted.

use std::io::Write as _;
use std::time::Duration;

use fiber_runtime::{FiberBuilder, time};
use kv_values::budget::{Account, Charge, Part};

use super::{ClientConnection, MAX_READ};
use crate::listener;
use crate::resp::decode::RequestBatch;

/// How long an evicted client may take to accept its error.
const ERROR_TIMEOUT: Duration = Duration::from_secs(1);

/// The charges of the connection's own fiber. A backlog and a push queue have theirs.
pub(super) struct Memory {
    pub(super) account: Account,
    requests: Charge,
    transaction: Charge,
    subscriptions: Charge,
    prefixes: Charge,
    /// A request may have been executed, and its reply is not on its way.
    pub(super) owes_replies: bool,
}

impl Memory {
    pub(super) fn new(account: Account) -> Memory {
        Memory {
            requests: account.charge(Part::Requests),
            transaction: account.charge(Part::Transactions),
            subscriptions: account.charge(Part::Subscribers),
            prefixes: account.charge(Part::Tracking),
            account,
            owes_replies: false,
        }
    }
}

impl ClientConnection<'_> {
    /// Charges the requests that have arrived, whole or in part.
    pub(super) fn charge_requests(&mut self, batch: &RequestBatch) {
        // A few bytes may keep the whole buffer of a large request.
        let is_large = batch.is_empty() && self.buffer.capacity() > 2 * MAX_READ;
        let buffer = if is_large { self.buffer.capacity() } else { self.buffer.len() };
        self.memory.requests.set(buffer + self.decoder.memory_bytes() + batch.memory_bytes());
    }

    /// Charges what the requests so far have left in the session.
    #[inline(always)]
    pub(super) fn charge_session(&mut self) {
        self.memory.transaction.set(self.session.transaction_bytes());
        self.memory.subscriptions.set(self.session.subscription_bytes);
        self.memory.prefixes.set(self.session.tracking.as_ref().map_or(0, |it| it.prefix_bytes));
    }

    /// Logs why the connection ends. The client gets an error if it cannot take that for a part of
    /// a reply, or for the reply to a request that was executed.
    pub(super) fn report_eviction(&self) {
        let limit = self.server.budget.limit();
        let reason = format!("memory_budget ({limit} bytes) is used up, and this client holds the most");
        tracing::warn!(
            target: "kvserver::resp::connection::memory",
            peer = %self.connection.peer,
            "client disconnected: {reason}"
        );
        if !self.memory.owes_replies && self.backlog.is_none() && self.push_handle.is_none() {
            let error = format!("-ERR {reason}: send less at a time, or raise memory_budget\r\n");
            // This fiber is cancelled, and must free its memory at once.
            let stream = self.stream.share();
            let send = move || {
                stream.set_write_deadline(Some(time::now() + ERROR_TIMEOUT));
                if (&stream).write_all(error.as_bytes()).is_ok() {
                    listener::linger(&stream);
                }
            };
            FiberBuilder::new().name("client-linger").spawn_local(send).detach();
        }
    }
}
