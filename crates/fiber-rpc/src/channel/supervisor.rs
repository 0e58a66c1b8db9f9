//! `Supervisor` owns the fibers of one connection, checks the peer with pings, and ends the
//! connection.
//!
//! The driver runs the supervisor of the current connection. After a go-away, the supervisor moves
//! to a fiber of its own until the open calls have ended, and the driver makes the next connection.

use std::sync::Arc;

use fiber_runtime::{FiberBuilder, JoinHandle, time};

use super::session::{Connection, Events, Outbound};
use super::{Counters, Shared};
use crate::disconnect::Disconnect;
use crate::error::NotSent;
use crate::health::{Action, ChannelState, Health};

pub(super) struct Supervisor {
    shared: Arc<Shared>,
    ending: Ending,
    health: Health,
    /// The reader and the writer, or the session of gRPC.
    fibers: Vec<JoinHandle<()>>,
}

/// Ends the connection however its supervisor ends, cancellation of the fiber included: no caller
/// waits for ever.
struct Ending {
    connection: Arc<Connection>,
    cause: Arc<str>,
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.connection.end(&self.cause);
    }
}

impl Supervisor {
    /// Takes over a connection, which has no fibers yet.
    pub(super) fn new(shared: &Arc<Shared>, connection: Connection) -> Supervisor {
        let cause = Disconnect::FiberEnded.to_string().into();
        let ending = Ending { connection: Arc::new(connection), cause };
        let health = Health::new(shared.config.health);
        Supervisor { shared: Arc::clone(shared), ending, health, fibers: Vec::new() }
    }

    pub(super) fn connection(&self) -> &Arc<Connection> {
        &self.ending.connection
    }

    /// Starts a fiber of the connection, which must end with it. All share the supervisor's worker:
    /// see `crate::frame_io`.
    pub(super) fn spawn(
        &mut self,
        what: &str,
        body: impl FnOnce(&Shared, &Arc<Connection>) + Send + 'static,
    ) {
        let (shared, connection) = (Arc::clone(&self.shared), Arc::clone(self.connection()));
        self.fibers.push(connection.fiber(what).spawn_local(move || body(&shared, &connection)));
    }

    /// Begins the checks of the peer, with a ping.
    pub(super) fn begin(&mut self) {
        self.health.connected(time::now());
    }

    /// Watches the connection, and calls `report` with its state after each event. Returns why the
    /// connection must end, or `None` when the server sends a go-away.
    pub(super) fn watch(&mut self, mut report: impl FnMut(ChannelState)) -> Option<Disconnect> {
        let (connection, health) = (&self.ending.connection, &mut self.health);
        let mut seen = connection.last_received();
        loop {
            let received = connection.last_received();
            if received > seen {
                seen = received;
                health.received(received);
            }
            match health.poll(time::now()) {
                Action::SendPing(id) => {
                    Counters::add(&self.shared.counters.pings);
                    connection.outbox().push_urgent(Outbound::Ping(id));
                    continue;
                }
                Action::Disconnect => {
                    return Some(Disconnect::Unanswered(self.shared.config.health.max_failures));
                }
                Action::Wait => {}
            }
            report(health.state());
            if let Some(events) = connection.next_event(health.next_wake()) {
                let Events { ended, suspect, close, going_away, drained, pong: _ } = events;
                if ended.is_some() {
                    return ended;
                }
                if close {
                    return Some(Disconnect::Closed);
                }
                // A fiber that found the connection before the server went away may begin a call
                // only now. The end of that call is reported, too.
                if drained && connection.calls.end_if_idle(&NotSent::GoingAway.to_string().into()) {
                    return Some(Disconnect::Closed);
                }
                if suspect {
                    health.suspect(time::now());
                }
                if going_away {
                    return None;
                }
            }
        }
    }

    /// Watches a connection after its go-away, on a new fiber, until the open calls have ended.
    pub(super) fn drain(mut self) {
        let name = format!("rpc draining connection to {}", self.ending.connection.peer);
        let drain = move || {
            let cause = self.watch(|_| {}).expect("a connection reports one go-away");
            self.end(&cause);
        };
        FiberBuilder::new().name(name).spawn_local(drain).detach();
    }

    /// Ends the connection, and returns the cause as text.
    pub(super) fn end(self, cause: &Disconnect) -> Arc<str> {
        let Supervisor { shared, mut ending, fibers, .. } = self;
        let cause: Arc<str> = cause.to_string().into();
        ending.cause = Arc::clone(&cause);
        shared.forget_draining(&ending.connection);
        drop(ending);
        for fiber in fibers {
            // It is about to end. The runtime has reported its panic if there was one.
            let _ = fiber.join();
        }
        cause
    }
}
