//! The settings of the Redis listener, and the timeouts that follow from them.

use std::sync::Arc;
use std::time::Duration;

use super::decode::Limits;
use crate::api::NodeApi;

/// How long a subscriber waits for another shard in the same data centre.
pub(super) const REMOTE_TIME: Duration = Duration::from_secs(1);

/// Settings of the Redis listener.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How large requests may be. A larger one is answered with an error; what Redis calls a
    /// protocol error ends the connection.
    pub limits: Limits,
    /// Connections at a time; those that come then get an error and are closed.
    pub max_clients: usize,
    /// Time for one batch of requests, from its last byte to its answers.
    pub request_timeout: Duration,
    /// Time that a client may stay silent between requests; `None` is for ever, as in Redis.
    pub idle_timeout: Option<Duration>,
    /// Time without a byte after which the kernel probes whether the client's machine is still
    /// there; a connection to a machine that is unresponsive ends after about twice the time.
    /// `None` does not probe.
    pub keepalive: Option<Duration>,
    /// Time for a request from its first byte to its last, on top of what its bytes take at the
    /// lowest rate.
    pub partial_timeout: Duration,
    /// Time for a client to read its replies, on top of what they take at the lowest rate.
    pub write_timeout: Duration,
    /// The lowest rate, in bytes a second, at which a client may send and read.
    pub min_bytes_per_second: u64,
    /// Most bytes of requests and replies that wait for one client which sends without reading.
    /// Beyond it the client gets an error and is disconnected.
    pub max_client_backlog_bytes: usize,
    /// Most bytes of requests and replies that wait, in total, for all clients which send without
    /// reading.
    pub max_backlog_bytes: usize,
    /// Most bytes of messages that wait for one subscriber; 0 is no limit.
    pub max_subscriber_backlog_bytes: usize,
    /// Most bytes that wait for one subscriber for longer than `soft_subscriber_backlog_time`; 0
    /// is no limit.
    pub soft_subscriber_backlog_bytes: usize,
    /// How long a subscriber may stay above `soft_subscriber_backlog_bytes`.
    pub soft_subscriber_backlog_time: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            limits: Limits::default(),
            max_clients: 10_000,
            request_timeout: Duration::from_secs(5),
            idle_timeout: None,
            keepalive: Some(Duration::from_secs(300)),
            partial_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            min_bytes_per_second: 16 * 1024,
            max_client_backlog_bytes: 512 * 1024 * 1024,
            max_backlog_bytes: 1024 * 1024 * 1024,
            max_subscriber_backlog_bytes: 32 * 1024 * 1024,
            soft_subscriber_backlog_bytes: 8 * 1024 * 1024,
            soft_subscriber_backlog_time: Duration::from_secs(60),
        }
    }
}

impl Config {
    /// The time that `bytes` take at the lowest rate that is accepted.
    pub(super) fn at_lowest_rate(&self, bytes: usize) -> Duration {
        Duration::from_millis(bytes as u64 * 1000 / self.min_bytes_per_second.max(1))
    }

    /// The time that a client has for taking `bytes` of replies.
    pub(super) fn time_to_send(&self, bytes: usize) -> Duration {
        self.write_timeout + self.at_lowest_rate(bytes)
    }
}

/// The timeouts of requests. They grow with the round trip time, because on a far link TCP needs
/// many round trips for the first large value.
pub(super) struct Timeouts {
    node: Arc<NodeApi>,
    request: Duration,
}

impl Timeouts {
    pub(super) fn new(node: &Arc<NodeApi>, config: &Config) -> Arc<Timeouts> {
        Arc::new(Timeouts { node: Arc::clone(node), request: config.request_timeout })
    }

    /// The time for a batch.
    #[inline]
    pub(super) fn request(&self) -> Duration {
        let round_trip = self.node.round_trip();
        if round_trip.is_zero() { self.request } else { self.request + round_trip * 24 }
    }

    /// The time that a subscriber waits for another shard.
    pub(super) fn remote(&self) -> Duration {
        REMOTE_TIME + self.node.round_trip() * 24
    }
}
