//! The settings of a pool, with their defaults, and its figures.

use std::time::Duration;

use crate::channel::ChannelConfig;

/// Settings of a [`Pool`](super::Pool).
#[derive(Clone, Debug)]
pub struct PoolConfig {
    /// Settings of each channel.
    pub channel: ChannelConfig,
    /// Connections that a peer gets at its first use and then keeps, idle or not. Default 0: an
    /// unused peer is forgotten.
    pub min_connections_per_peer: usize,
    /// Most connections to one peer, at least 1. Default 4: one reader and one writer fiber
    /// saturate no more than a worker each.
    pub max_connections_per_peer: usize,
    /// The number of calls at which a connection is saturated. If all connections of a peer are, it
    /// gets another one, up to the maximum. Default 256: by then a batch of frames fills every
    /// write, and only more connections bring more throughput.
    pub calls_per_connection: usize,
    /// Most leases of one connection, at least 1; further callers wait. Default 4,096, which is the
    /// default limit of a server ([`ServerLimits`](crate::ServerLimits)): calls that wait here
    /// would be refused there.
    pub max_calls_per_connection: usize,
    /// Most callers that wait for a lease of one peer; one more is refused at once. Default 16,384:
    /// as many as the peer's connections carry by default, so that a caller waits for about the
    /// length of one call.
    pub max_waiting_per_peer: usize,
    /// How long a channel stays open while it is neither requested nor held, unless it belongs to
    /// the minimum. Default 60 s.
    pub idle_timeout: Duration,
}

impl Default for PoolConfig {
    fn default() -> PoolConfig {
        PoolConfig {
            channel: ChannelConfig::default(),
            min_connections_per_peer: 0,
            max_connections_per_peer: 4,
            calls_per_connection: 256,
            max_calls_per_connection: 4_096,
            max_waiting_per_peer: 16_384,
            idle_timeout: Duration::from_secs(60),
        }
    }
}

/// Figures of a pool: totals since it was made, and current values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolStats {
    /// Channels made.
    pub created: u64,
    /// Requests answered with a channel that existed.
    pub reused: u64,
    /// Channels removed: idle ones and closed ones.
    pub discarded: u64,
    /// Checkouts that had to wait.
    pub waited: u64,
    /// Checkouts that got no lease: their deadline passed, or too many waited.
    pub refused: u64,
    /// Checkouts that wait now.
    pub waiting: usize,
    /// Leases given out now.
    pub leased: usize,
    /// Channels held now.
    pub channels: usize,
    /// Peers known now.
    pub peers: usize,
}

impl PoolStats {
    /// The share of requests that made no connection, from 0 to 1.
    pub fn reuse_ratio(&self) -> f64 {
        let requests = self.created + self.reused;
        if requests == 0 { 0.0 } else { self.reused as f64 / requests as f64 }
    }
}
