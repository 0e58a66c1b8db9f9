//! Tracks whether the peer of a channel is alive: a pure state machine, time passed in.
//!
//! ```text
//!                 connected                         pong, or any frame
//!  Disconnected ─────────────► Probing ───────────────────────────────► Healthy
//!       ▲                      ▲     │                                     │
//!       │   max_failures pings │     │ one ping unanswered                 │
//!       │   in a row missed    └─────┼─────────────────────────────────────┘
//!       └────────────────────────────┘          (or the connection ends, from any state)
//! ```
//!
//! By default a healthy peer is pinged every 10 s and a probed one every 5 s. A ping must be
//! answered within 5 s, and after 3 missed pings the peer counts as gone. A ping is a frame with a
//! reply, because a send of zero bytes transmits nothing and cannot detect a dead peer. A fresh
//! connection starts in Probing, after the server has answered the greeting.
//! After Disconnected the channel reconnects.

use std::fmt;
use std::time::{Duration, Instant};

/// The state of a channel's peer, as far as the channel can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChannelState {
    /// Connected, and the peer answered recently.
    Healthy,
    /// Connected, but the peer has not answered yet, or not in time. Calls are still sent.
    Probing,
    /// Not connected. Calls fail as not sent; reconnecting goes on in the background.
    Disconnected,
}

impl ChannelState {
    /// Every state.
    pub const ALL: [ChannelState; 3] =
        [ChannelState::Healthy, ChannelState::Probing, ChannelState::Disconnected];
}

impl fmt::Display for ChannelState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ChannelState::Healthy => "healthy",
            ChannelState::Probing => "probing",
            ChannelState::Disconnected => "disconnected",
        })
    }
}

/// Intervals and limits of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthConfig {
    /// How long a healthy peer may be silent before it is pinged. Default 10 s.
    pub heartbeat_interval: Duration,
    /// Time between the starts of two pings while probing. Default 5 s.
    pub probe_interval: Duration,
    /// How long a ping may be unanswered before it has failed. Default 5 s.
    pub ping_timeout: Duration,
    /// Failures in a row after which the peer counts as gone. Default 3, at least 1.
    pub max_failures: u32,
}

impl Default for HealthConfig {
    fn default() -> HealthConfig {
        HealthConfig {
            heartbeat_interval: Duration::from_secs(10),
            probe_interval: Duration::from_secs(5),
            ping_timeout: Duration::from_secs(5),
            max_failures: 3,
        }
    }
}

/// What the owner of a [`Health`] must do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing until [`Health::next_wake`].
    Wait,
    /// Send a ping with this number.
    SendPing(u64),
    /// The peer is gone: end the connection.
    Disconnect,
}

/// The state machine of one connection at a time.
///
/// # Invariants
/// - Disconnected: no ping is outstanding and nothing is scheduled.
/// - `failures < max_failures` unless Disconnected.
#[derive(Clone, Debug)]
pub struct Health {
    config: HealthConfig,
    state: ChannelState,
    failures: u32,
    /// Number of the last ping sent. Numbers are never reused, so a late pong cannot be taken for a
    /// new one.
    ping: u64,
    /// When the outstanding ping fails.
    ping_deadline: Option<Instant>,
    /// When the next ping is due.
    next_ping: Option<Instant>,
    last_ping: Option<Instant>,
}

impl Health {
    /// Starts disconnected.
    ///
    /// # Panics
    /// If `max_failures` is zero.
    pub fn new(config: HealthConfig) -> Health {
        assert!(config.max_failures > 0, "max_failures must be at least 1");
        Health {
            config,
            state: ChannelState::Disconnected,
            failures: 0,
            ping: 0,
            ping_deadline: None,
            next_ping: None,
            last_ping: None,
        }
    }

    /// The state now.
    pub fn state(&self) -> ChannelState {
        self.state
    }

    /// Pings missed in a row.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Called when a connection was made: probes it at once.
    pub fn connected(&mut self, now: Instant) {
        self.state = ChannelState::Probing;
        self.failures = 0;
        self.ping_deadline = None;
        self.next_ping = Some(now);
    }

    /// Called when the connection ended.
    pub fn disconnected(&mut self) {
        self.state = ChannelState::Disconnected;
        self.ping_deadline = None;
        self.next_ping = None;
    }

    /// Called when the peer sent something at `at`: it is alive.
    pub fn received(&mut self, at: Instant) {
        if self.state == ChannelState::Disconnected {
            return;
        }
        // Bytes that were read before the outstanding ping was sent say nothing about it.
        if self.ping_deadline.is_some() && self.last_ping.is_some_and(|sent| at < sent) {
            return;
        }
        self.state = ChannelState::Healthy;
        self.failures = 0;
        self.ping_deadline = None;
        self.next_ping = Some(at + self.config.heartbeat_interval);
    }

    /// Called when a call was not answered in time: pings now instead of at the next heartbeat.
    pub fn suspect(&mut self, now: Instant) {
        if self.state == ChannelState::Healthy && self.ping_deadline.is_none() {
            self.next_ping = Some(now);
        }
    }

    /// Returns what to do at `now`. Call it at [`next_wake`](Self::next_wake) and after every
    /// event, until it returns [`Action::Wait`].
    pub fn poll(&mut self, now: Instant) -> Action {
        if self.ping_deadline.is_some_and(|deadline| now >= deadline) {
            self.ping_deadline = None;
            self.failures += 1;
            if self.failures >= self.config.max_failures {
                self.disconnected();
                return Action::Disconnect;
            }
            self.state = ChannelState::Probing;
            let last = self.last_ping.expect("a ping that failed was sent");
            self.next_ping = Some(last + self.config.probe_interval);
        }
        if self.ping_deadline.is_none() && self.next_ping.is_some_and(|due| now >= due) {
            self.ping += 1;
            self.last_ping = Some(now);
            self.ping_deadline = Some(now + self.config.ping_timeout);
            self.next_ping = None;
            return Action::SendPing(self.ping);
        }
        Action::Wait
    }

    /// The time at which [`poll`](Self::poll) has something to do if no event comes first.
    pub fn next_wake(&self) -> Option<Instant> {
        self.ping_deadline.or(self.next_ping)
    }
}

#[cfg(test)]
mod tests;
