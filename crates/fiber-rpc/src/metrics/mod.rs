//! Figures of each method: calls, errors by kind, calls in flight, how long they took, bytes each
//! way.
//!
//! A [`CallMetrics`] is a table of methods. Every server has one
//! ([`ServerHandle::metrics`](crate::ServerHandle::metrics)); clients share one as an
//! [interceptor](crate::intercept). A call costs two reads of the clock and five additions to
//! memory that no other worker writes to. It takes no lock, and allocates and formats nothing.
//!
//! The number of methods is limited ([`CallMetrics::with_methods`]). All names beyond the limit,
//! and on a server all names of unknown services, are counted under [`OTHER`]: a peer that invents
//! names takes no memory.
//!
//! # For Prometheus
//!
//! | `fiber_rpc_server_...` and `fiber_rpc_client_...` | kind | labels beside `service` and `method` |
//! |---|---|---|
//! | `calls_total` | counter of calls that ended | `code`, see [`Outcome`] |
//! | `calls_in_flight` | gauge | |
//! | `call_seconds` | histogram of calls that ran | `le` |
//! | `request_bytes_total`, `response_bytes_total` | counters of payload, before compression | |

mod histogram;
mod table;

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::exposition::{Text, labels};
use fiber_runtime::time;

pub use self::histogram::Latencies;

use self::table::{Method, OUTCOMES, Table};
use crate::error::CallError;
use crate::status::Code;

/// Name of the service and the method under which all calls without a slot of their own are
/// counted.
pub const OTHER: &str = "(other)";

/// Default number of methods that a table counts separately.
pub const DEFAULT_METHODS: usize = 256;

/// How a call ended, in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// With this status; [`Code::Ok`] for success.
    Status(Code),
    /// On the client: it was not sent.
    NotSent,
    /// On the client: whether it was executed is not known.
    Unknown,
}

impl Outcome {
    /// Success.
    pub const OK: Outcome = Outcome::Status(Code::Ok);

    /// How a client's call ended.
    pub fn of<T>(result: &Result<T, CallError>) -> Outcome {
        match result {
            Ok(_) => Outcome::OK,
            Err(CallError::NotSent { .. }) => Outcome::NotSent,
            Err(CallError::OutcomeUnknown { .. }) => Outcome::Unknown,
            Err(CallError::Remote(status)) => Outcome::Status(status.code()),
        }
    }

    /// The value of the label `code`: the code's name with underscores, `not_sent` or
    /// `outcome_unknown`.
    pub fn label(self) -> String {
        match self {
            Outcome::Status(code) => code.to_string().replace(' ', "_"),
            Outcome::NotSent => "not_sent".to_owned(),
            Outcome::Unknown => "outcome_unknown".to_owned(),
        }
    }

    fn index(self) -> usize {
        match self {
            // A code beyond the table would be counted under the last one that fits; there are far
            // fewer codes.
            Outcome::Status(code) => (code.to_wire() as usize).min(OUTCOMES - 3),
            Outcome::NotSent => OUTCOMES - 2,
            Outcome::Unknown => OUTCOMES - 1,
        }
    }

    fn of_index(index: usize) -> Outcome {
        match index {
            _ if index == OUTCOMES - 1 => Outcome::Unknown,
            _ if index == OUTCOMES - 2 => Outcome::NotSent,
            _ => Outcome::Status(Code::from_wire(index as u32)),
        }
    }
}

/// The side of the calls that a table counts; part of the names for Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Calls made.
    Client,
    /// Calls served.
    Server,
}

/// The figures of one method.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MethodReport {
    /// Full name of the service, or [`OTHER`].
    pub service: String,
    /// Name of the method, or [`OTHER`].
    pub method: String,
    /// Calls that ended, by outcome; only outcomes that occurred.
    pub calls: Vec<(Outcome, u64)>,
    /// Calls that run now.
    pub in_flight: u64,
    /// Latencies of the calls that ran. On a server from the start of the method to its end; on a
    /// client the time that the caller waited.
    pub latency: Latencies,
    /// Bytes of arguments.
    pub request_bytes: u64,
    /// Bytes of results.
    pub response_bytes: u64,
}

impl MethodReport {
    /// Calls that ended.
    pub fn ended(&self) -> u64 {
        self.calls.iter().map(|(_, count)| count).sum()
    }

    /// Calls that ended in this way.
    pub fn count(&self, outcome: Outcome) -> u64 {
        self.calls.iter().find(|(found, _)| *found == outcome).map_or(0, |(_, count)| *count)
    }
}

/// The figures of all methods of a server, or of the clients that share it. Cheap to clone; all
/// clones share one table.
#[derive(Clone)]
pub struct CallMetrics {
    table: Arc<Table>,
}

impl Default for CallMetrics {
    fn default() -> CallMetrics {
        CallMetrics::with_methods(DEFAULT_METHODS)
    }
}

impl CallMetrics {
    /// Makes a table that counts [`DEFAULT_METHODS`] methods separately.
    pub fn new() -> CallMetrics {
        CallMetrics::default()
    }

    /// Makes a table that counts up to `methods` methods separately, up to 10 KB each once they are
    /// called; the others share [`OTHER`].
    pub fn with_methods(methods: usize) -> CallMetrics {
        CallMetrics { table: Arc::new(Table::new(methods)) }
    }

    /// Makes the slots of methods that are known in advance.
    pub(crate) fn expect<'a>(&self, service: &str, methods: impl Iterator<Item = &'a str>) {
        for method in methods {
            self.table.find_or_add(service, method);
        }
    }

    /// Counts the beginning of a call of a known method.
    pub(crate) fn begin<'a>(
        &'a self,
        service: &'a str,
        method: &'a str,
        request_bytes: usize,
        now: Instant,
    ) -> Running<'a> {
        let slot = self.table.find_or_add(service, method);
        slot.begin(request_bytes);
        Running {
            metrics: self,
            slot,
            unproven: None,
            request_bytes,
            began: now,
            abandoned: Outcome::Unknown,
            ended: false,
        }
    }

    /// Counts the beginning of a call of a method that may not exist. Its name gets a slot only
    /// when a call of it has ended in another way than "unknown method".
    pub(crate) fn begin_unproven<'a>(
        &'a self,
        service: &'a str,
        method: &'a str,
        request_bytes: usize,
        now: Instant,
    ) -> Running<'a> {
        let (slot, unproven) = match self.table.find(service, method) {
            Some(slot) => (slot, None),
            None => (&self.table.other, Some((service, method))),
        };
        slot.begin(request_bytes);
        let abandoned = Outcome::Status(Code::Internal);
        Running { metrics: self, slot, unproven, request_bytes, began: now, abandoned, ended: false }
    }

    /// Counts the end of a stream whose call was [detached](Running::detach).
    pub(crate) fn end_detached(
        &self,
        (service, method): (&str, &str),
        began: Instant,
        outcome: Outcome,
        (sent, received): (u64, u64),
    ) {
        let slot = self.table.find_or_add(service, method);
        slot.add_bytes(sent, received);
        slot.end(outcome, time::now().saturating_duration_since(began), 0);
    }

    /// Counts a call that ended before it ran.
    pub(crate) fn refuse(&self, service: &str, method: &str, outcome: Outcome) {
        self.table.find(service, method).unwrap_or(&self.table.other).refuse(outcome);
    }

    /// Returns the figures of every known method, by name; [`OTHER`] comes last. They are not a
    /// snapshot of one instant.
    pub fn read(&self) -> Vec<MethodReport> {
        self.table.read()
    }

    /// Appends the figures in the text format of Prometheus; see the [module](self) for the names.
    pub fn write_prometheus(&self, side: Side, out: &mut String) {
        let methods = self.read();
        let prefix = match side {
            Side::Client => "fiber_rpc_client_",
            Side::Server => "fiber_rpc_server_",
        };
        let names: Vec<String> = methods
            .iter()
            .map(|method| labels(&[("service", &method.service), ("method", &method.method)]))
            .collect();
        let mut text = Text::prefixed(out, prefix);
        text.family("calls_total", "Calls that ended, by how they did.", "counter");
        for (method, names) in methods.iter().zip(&names) {
            for (outcome, count) in &method.calls {
                let labels = format!("{names},{}", labels(&[("code", &outcome.label())]));
                text.sample("calls_total", &labels, count);
            }
        }
        let mut single = |name: &str, help: &str, kind: &str, figure: fn(&MethodReport) -> u64| {
            text.family(name, help, kind);
            for (method, names) in methods.iter().zip(&names) {
                text.sample(name, names, figure(method));
            }
        };
        single("calls_in_flight", "Calls that run now.", "gauge", |method| method.in_flight);
        single("request_bytes_total", "Bytes of arguments.", "counter", |method| method.request_bytes);
        single("response_bytes_total", "Bytes of results.", "counter", |method| method.response_bytes);
        text.family("call_seconds", "How long calls took.", "histogram");
        for (method, names) in methods.iter().zip(&names) {
            for (bound, below) in method.latency.cumulative() {
                text.bucket("call_seconds", names, bound.as_secs_f64(), below);
            }
            let count = method.latency.count();
            text.bucket("call_seconds", names, f64::INFINITY, count);
            text.sum_and_count("call_seconds", names, method.latency.sum().as_secs_f64(), count);
        }
    }
}

impl fmt::Debug for CallMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallMetrics").finish_non_exhaustive()
    }
}

/// A call that is counted as in flight.
///
/// # Invariants
/// - It is counted as ended exactly once. A panic and the end of a cancelled fiber drop it. Then a
///   server's call counts as failed with an internal error, and the outcome of a client's call as
///   unknown.
#[must_use]
pub(crate) struct Running<'a> {
    metrics: &'a CallMetrics,
    slot: &'a Method,
    /// The names that get a slot once the method is known to exist.
    unproven: Option<(&'a str, &'a str)>,
    request_bytes: usize,
    began: Instant,
    abandoned: Outcome,
    ended: bool,
}

impl Running<'_> {
    /// Counts the end of the call.
    pub(crate) fn end(mut self, outcome: Outcome, response_bytes: usize) {
        self.finish(outcome, response_bytes);
    }

    /// Counts the end of the call, with the bytes of messages that were received and sent
    /// meanwhile.
    pub(crate) fn end_stream(mut self, outcome: Outcome, request_bytes: u64, response_bytes: u64) {
        self.finish(outcome, 0);
        self.slot.add_bytes(request_bytes, response_bytes);
    }

    /// The end of the call, whatever it is, will not prove that its method exists.
    pub(crate) fn leave_unproven(&mut self) {
        self.unproven = None;
    }

    /// The call stays in flight until [`CallMetrics::end_detached`].
    pub(crate) fn detach(mut self) {
        self.ended = true;
    }

    fn finish(&mut self, outcome: Outcome, response_bytes: usize) {
        self.ended = true;
        if let Some((service, method)) = self.unproven.take()
            && !matches!(outcome, Outcome::Status(Code::UnknownMethod | Code::UnknownService))
        {
            self.slot.take_back(self.request_bytes);
            self.slot = self.metrics.table.find_or_add(service, method);
            self.slot.begin(self.request_bytes);
        }
        let took = time::now().saturating_duration_since(self.began);
        self.slot.end(outcome, took, response_bytes);
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.finish(self.abandoned, 0);
        }
    }
}

#[cfg(test)]
mod tests;
