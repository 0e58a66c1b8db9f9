//! The metrics of the Redis listener.

use std::sync::Arc;

use kv_process::metrics::{Counter, Gauge, Histogram, Registry};
use kv_protocol::command::Error;
use kv_store::redis;

/// What the listener counts. `times`, `duration`, `hits` and `misses` are current after
/// [`Latencies::flush`](super::latency::Latencies::flush).
pub(super) struct Metrics {
    /// By the `id` of the command.
    pub(super) requests: Vec<Arc<Counter>>,
    /// Nanoseconds that the node took for them, by the `id` of the command.
    pub(super) times: Vec<Arc<Counter>>,
    pub(super) unknown: Arc<Counter>,
    pub(super) protocol_errors: Arc<Counter>,
    pub(super) duration: Arc<Histogram>,
    /// Reads that have found a key, and those that have found none.
    pub(super) hits: Arc<Counter>,
    pub(super) misses: Arc<Counter>,
    /// Requests and replies that wait for clients which send without reading.
    pub(super) backlog_bytes: Arc<Gauge>,
    /// Wrong passwords.
    pub(super) wrong_passwords: Arc<Counter>,
    pub(super) error_replies: Arc<Counter>,
    /// The blocking requests of clients and of orphans.
    pub(super) blocking_requests: Arc<Gauge>,
    /// Replies that have taken something for a client that has left.
    pub(super) undelivered: Arc<Counter>,
    pub(super) not_given_back: Arc<Counter>,
    not_appended: Arc<Counter>,
    outcome_unknown: Arc<Counter>,
    invalid: Arc<Counter>,
}

impl Metrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let requests = |command| {
            registry.counter(
                "kv_requests_total",
                "Requests of Redis clients, by command.",
                &[("command", command)],
            )
        };
        let times = |command| {
            registry.seconds(
                "kv_request_seconds_total",
                "Sum of the latencies of requests, by command.",
                &[("command", command)],
            )
        };
        let errors = |kind| {
            registry.counter(
                "kv_request_errors_total",
                "Requests that failed, by kind: not_appended is safe to retry, outcome_unknown may have taken effect, invalid is beyond a limit.",
                &[("kind", kind)],
            )
        };
        let lookups = |result| {
            registry.counter(
                "kv_lookups_total",
                "Values that GET and MGET have asked for, by whether they were there.",
                &[("result", result)],
            )
        };
        Metrics {
            hits: lookups("hit"),
            misses: lookups("miss"),
            requests: redis::commands().map(|spec| requests(spec.name)).collect(),
            times: redis::commands().map(|spec| times(spec.name)).collect(),
            unknown: requests("unknown"),
            protocol_errors: registry.counter(
                "kv_protocol_errors_total",
                "Connections of Redis clients that were closed because they broke the protocol.",
                &[],
            ),
            duration: registry.histogram(
                "kv_request_duration_seconds",
                "Latency of requests, without blocking commands and those that need no data.",
                &[],
            ),
            backlog_bytes: registry.gauge(
                "kv_client_backlog_bytes",
                "Bytes of requests and replies that wait for Redis clients which send without reading.",
                &[],
            ),
            wrong_passwords: registry.wrong_passwords(),
            error_replies: registry.counter("kv_error_replies_total", "Error replies to Redis clients.", &[]),
            blocking_requests: registry.gauge(
                "kv_blocking_requests",
                "Blocking commands in progress, with those that are cancelled for clients that have left.",
                &[],
            ),
            undelivered: registry.counter(
                "kv_undelivered_replies_total",
                "Replies of blocking commands that have taken something for a client that has left.",
                &[],
            ),
            not_given_back: registry.counter(
                "kv_give_back_failures_total",
                "Undelivered replies whose elements were not given back.",
                &[],
            ),
            not_appended: errors("not_appended"),
            outcome_unknown: errors("outcome_unknown"),
            invalid: errors("invalid"),
        }
    }

    /// Requests of all commands.
    pub(super) fn commands(&self) -> u64 {
        self.requests.iter().map(|counter| counter.get()).sum()
    }

    pub(super) fn note_error(&self, error: &Error) {
        match error {
            Error::NotExecuted { .. } => self.not_appended.increment(),
            Error::OutcomeUnknown { .. } => self.outcome_unknown.increment(),
            // A redirect is no failure.
            Error::Moved { .. } => {}
            _ => self.invalid.increment(),
        }
    }
}
