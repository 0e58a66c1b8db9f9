//! Pings on request, beside those that the driver sends to check the peer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Spin, oneshot};
use fiber_runtime::time;
use rustc_hash::FxHashMap;

use super::session::{Connection, Outbound};
use super::{Channel, Counters, Failure, Shared};
use crate::error::{CallError, NotSent, Unknown};

/// Set in the numbers of these pings; the driver's pings count from one.
pub(super) const ASKED_FOR: u64 = 1 << 63;
/// Most pings that may wait for their answers on one connection.
const MAX_WAITING: usize = 64;

/// The pings of one connection that wait for their answers.
#[derive(Default)]
pub(super) struct Pings {
    state: Spin<State>,
}

#[derive(Default)]
struct State {
    last: u64,
    waiting: FxHashMap<u64, oneshot::Sender<()>>,
    ended: bool,
}

impl Pings {
    fn open(&self) -> Result<(u64, oneshot::Receiver<()>), NotSent> {
        let (answered, answer) = oneshot::channel();
        self.state.lock(|state| {
            if state.ended {
                return Err(NotSent::Disconnected { cause: "the connection just ended".into() });
            }
            if state.waiting.len() >= MAX_WAITING {
                return Err(NotSent::TooManyCalls { limit: MAX_WAITING });
            }
            state.last += 1;
            let number = ASKED_FOR | state.last;
            state.waiting.insert(number, answered);
            Ok((number, answer))
        })
    }

    fn forget(&self, number: u64) {
        drop(self.state.lock(|state| state.waiting.remove(&number)));
    }

    /// Called for every pong, of a ping of this kind or of the driver.
    pub(super) fn answered(&self, number: u64) {
        if number & ASKED_FOR != 0
            && let Some(answered) = self.state.lock(|state| state.waiting.remove(&number))
        {
            // The fiber that asked may have been cancelled.
            let _ = answered.send(());
        }
    }

    /// Ends all waits because the connection has ended.
    pub(super) fn end(&self) {
        let waiting = self.state.lock(|state| {
            state.ended = true;
            std::mem::take(&mut state.waiting)
        });
        drop(waiting);
    }
}

/// Removes the ping from the table when the waiting fiber ends early, by a cancellation for
/// instance.
struct Waiting<'a> {
    connection: &'a Connection,
    number: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.connection.pings.forget(self.number);
    }
}

impl Channel {
    /// Pings the peer and returns the round-trip time. Connects first if necessary, which does not
    /// count. No service is involved, so this is the time of the network and of the two ends.
    ///
    /// # Errors
    /// [`CallError::NotSent`] without a connection, or if 64 pings wait already;
    /// [`CallError::OutcomeUnknown`] if no answer came until `deadline`.
    pub fn ping(&self, deadline: Instant) -> Result<Duration, CallError> {
        let shared = self.shared();
        shared.ping(deadline).map_err(|failure| shared.failed(failure))
    }
}

impl Shared {
    fn ping(self: &Arc<Shared>, deadline: Instant) -> Result<Duration, Failure> {
        let connection = self.connection(deadline)?;
        let (number, answer) = connection.pings.open()?;
        let _waiting = Waiting { connection: &connection, number };
        let began = time::now();
        Counters::add(&self.counters.pings);
        connection.outbox().push_urgent(Outbound::Ping(number));
        match answer.recv_until(deadline) {
            Ok(()) => Ok(time::now().saturating_duration_since(began)),
            Err(_) if time::now() >= deadline => Err(Failure::Unknown(Unknown::DeadlineExceeded)),
            Err(_) => Err(Failure::Unknown(Unknown::ConnectionLost { cause: "it ended".into() })),
        }
    }
}
