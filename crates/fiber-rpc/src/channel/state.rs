//! The states of a channel, from unused to closed, and the transitions between them.
//!
//! ```text
//!                            ┌─────── go-away ──────────┐
//!                            ▼                          │
//!  Idle ── first use ──► Connecting ── connected ──► Connected ── ended ──► Waiting
//!                            ▲    └──── failed ────────────────────────────►  │
//!                            └─────────────── after the back-off ─────────────┘      any ── close ──► Closed
//! ```
//!
//! After a go-away the connection *drains*: it lives on for its open calls, beside the next one.

use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::{Fiber, FiberBuilder, time};

use super::changes::History;
use super::session::Connection;
use super::{Counters, Shared, driver};
use crate::disconnect::Disconnect;
use crate::error::NotSent;
use crate::health::ChannelState;
use crate::status::Code;
use crate::target::Target;

/// Most connections of a channel that drain. One more ends the oldest, and its open calls fail.
const MAX_DRAINING: usize = 8;

/// # Invariants
/// - `health` is [`ChannelState::Disconnected`] unless `phase` is [`Phase::Connected`].
pub(super) struct State {
    pub(super) target: Target,
    pub(super) phase: Phase,
    /// The connections that drain, oldest first.
    pub(super) draining: Vec<Arc<Connection>>,
    /// The fiber that connects, once it is started.
    pub(super) driver: Option<Fiber>,
    pub(super) health: ChannelState,
    pub(super) history: History,
    /// See [`Channel::refusal`](super::Channel::refusal).
    pub(super) refusal: Option<Code>,
}

pub(super) enum Phase {
    /// Never used: the driver is not started.
    Idle,
    /// The driver is connecting; calls wait for the outcome.
    Connecting,
    Connected(Arc<Connection>),
    /// The driver waits before the next attempt; calls fail at once.
    Waiting {
        cause: Arc<str>,
    },
    Closed,
}

/// Held by the driver's fiber. When the fiber ends, or if it never starts because its runtime has
/// stopped, callers no longer wait for a connection.
struct Driver(Arc<Shared>);

impl Drop for Driver {
    fn drop(&mut self) {
        // A closed channel stays closed.
        let cause = Disconnect::FiberEnded.to_string().into();
        self.0.enter(Phase::Waiting { cause }, ChannelState::Disconnected);
    }
}

impl Shared {
    /// Returns the connection; connects first if necessary.
    pub(super) fn connection(self: &Arc<Shared>, deadline: Instant) -> Result<Arc<Connection>, NotSent> {
        if self.state.read(|state| matches!(state.phase, Phase::Idle)) {
            self.start();
        }
        let found = self.state.wait(Some(deadline), |state| match &state.phase {
            // The driver is about to make the next connection.
            Phase::Connected(connection) if connection.is_going_away() => None,
            Phase::Connected(connection) => Some(Ok(Arc::clone(connection))),
            Phase::Waiting { cause } => Some(Err(NotSent::Disconnected { cause: Arc::clone(cause) })),
            Phase::Closed => Some(Err(NotSent::Closed)),
            Phase::Idle | Phase::Connecting => None,
        });
        found.unwrap_or(Err(NotSent::DeadlineExceeded))
    }

    /// Starts the driver once, on any worker.
    pub(super) fn start(self: &Arc<Shared>) {
        self.start_on(None);
    }

    /// Starts the driver once, on this worker if one is given.
    pub(super) fn start_on(self: &Arc<Shared>, worker: Option<usize>) {
        let start = self.state.with(|state| {
            let idle = matches!(state.phase, Phase::Idle);
            if idle {
                state.phase = Phase::Connecting;
            }
            idle
        });
        if start {
            let driver = Driver(Arc::clone(self));
            let mut builder = FiberBuilder::new().name(format!("rpc channel to {}", self.target()));
            if let Some(worker) = worker {
                builder = builder.worker(worker);
            }
            let fiber = self.runtime.spawn_with(builder, move || driver::run(&driver.0)).fiber().clone();
            let closed = self.state.with(|state| {
                state.driver = Some(fiber.clone());
                matches!(state.phase, Phase::Closed)
            });
            if closed {
                fiber.cancel();
            }
        }
    }

    pub(super) fn target(&self) -> Target {
        self.state.read(|state| state.target.clone())
    }

    pub(super) fn set_target(&self, target: Target) {
        let left = self.state.update_if(|state| {
            if state.target == target {
                return (Vec::new(), false);
            }
            state.target = target;
            let is_left = |connection: &&Arc<Connection>| !state.target.has(&connection.place);
            let current =
                if let Phase::Connected(connection) = &state.phase { Some(connection) } else { None };
            if current.as_ref().is_none_or(is_left) {
                self.set_peer(state.target.first_address());
            }
            (state.draining.iter().chain(current).filter(is_left).cloned().collect(), true)
        });
        for connection in left {
            connection.report(Disconnect::Moved);
        }
    }

    pub(super) fn close(&self) {
        let (before, driver, draining) = self.state.update(|state| {
            self.set_health(state, ChannelState::Disconnected, || Some("the channel was closed".into()));
            let before = std::mem::replace(&mut state.phase, Phase::Closed);
            (before, state.driver.take(), std::mem::take(&mut state.draining))
        });
        for connection in draining {
            connection.events.update(|events| events.close = true);
        }
        match (before, driver) {
            (Phase::Connected(connection), _) => connection.events.update(|events| events.close = true),
            // If the peer does not answer, the driver would otherwise run until the connect
            // timeout.
            (Phase::Connecting, Some(driver)) => driver.cancel(),
            _ => {}
        }
    }

    /// Called with the lock held, so it writes no log line: that could suspend the fiber.
    fn set_health(&self, state: &mut State, health: ChannelState, cause: impl FnOnce() -> Option<Arc<str>>) {
        if state.health != health {
            state.history.push(state.health, health, time::now(), cause());
            state.health = health;
            Counters::add(&self.counters.state_changes);
        }
    }

    /// Enters `phase` unless the channel is closed; returns whether it did.
    fn enter(&self, phase: Phase, health: ChannelState) -> bool {
        let left = self.state.update(|state| {
            if matches!(state.phase, Phase::Closed) {
                return Err(phase);
            }
            let cause = || match &phase {
                Phase::Waiting { cause } => Some(Arc::clone(cause)),
                _ => None,
            };
            self.set_health(state, health, cause);
            Ok(std::mem::replace(&mut state.phase, phase))
        });
        // The old phase, or the one not entered, is dropped here, outside the lock: it may hold a
        // socket.
        left.is_ok()
    }

    /// Called when the driver begins an attempt; `false` if the channel is closed.
    pub(super) fn begin_connecting(&self) -> bool {
        self.enter(Phase::Connecting, ChannelState::Disconnected)
    }

    pub(super) fn publish_connection(&self, connection: &Arc<Connection>) {
        self.set_peer(connection.peer);
        if !self.enter(Phase::Connected(Arc::clone(connection)), ChannelState::Probing) {
            connection.events.update(|events| events.close = true);
        } else if self.target().has(&connection.place) {
            tracing::debug!(peer = %connection.peer, "channel is connected");
        } else {
            // The target changed while the driver connected.
            connection.report(Disconnect::Moved);
        }
    }

    /// Called after the go-away of the current connection: new calls wait for the next one. If it
    /// `is_open`, it drains.
    pub(super) fn retire(&self, connection: &Arc<Connection>, is_open: bool) {
        let cause = connection.went_away().map(|cause| Arc::<str>::from(cause.to_string()));
        tracing::debug!(peer = %connection.peer, ?cause, "channel leaves a connection");
        let oldest = self.state.update(|state| {
            // `close` has ended the connection.
            if matches!(state.phase, Phase::Closed) {
                return None;
            }
            self.set_health(state, ChannelState::Disconnected, || cause);
            state.phase = Phase::Connecting;
            state.draining.extend(is_open.then(|| Arc::clone(connection)));
            (state.draining.len() > MAX_DRAINING).then(|| state.draining.remove(0))
        });
        if let Some(oldest) = oldest {
            oldest.report(Disconnect::Displaced(MAX_DRAINING));
        }
    }

    /// Called when a connection ends. The caller holds it, so no socket closes under the lock.
    pub(super) fn forget_draining(&self, connection: &Arc<Connection>) {
        self.state.with(|state| state.draining.retain(|other| !Arc::ptr_eq(other, connection)));
    }

    pub(super) fn publish_health(&self, health: ChannelState) {
        let changed = self.state.update_if(|state| {
            let change = state.health != health && !matches!(state.phase, Phase::Closed);
            if change {
                self.set_health(state, health, || None);
            }
            (change, change)
        });
        if changed {
            tracing::debug!(peer = %self.peer(), ?health, "channel state");
        }
    }

    /// Called when the driver lost its connection or failed to make one: calls fail until `until`,
    /// when it tries again. Another target than `tried` ends the wait.
    pub(super) fn wait_to_reconnect(&self, tried: &Target, cause: Arc<str>, until: Instant) {
        if self.enter(Phase::Waiting { cause }, ChannelState::Disconnected) {
            let is_over = |state: &State| matches!(state.phase, Phase::Closed) || state.target != *tried;
            self.state.wait(Some(until), |state| is_over(state).then_some(()));
        }
    }
}
