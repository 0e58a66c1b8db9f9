//! The queue of spans, and the fiber that sends them to the collector.
//!
//! ```text
//!  fibers of requests ── take() ──► queue ──► exporter fiber ── POST, each second ──► collector
//!                                     └── full: the span is dropped and counted
//! ```
//!
//! A request never waits for the collector. Spans are retried by the rules of OTLP: after the
//! statuses 429, 502, 503 and 504, and if there is no answer. Retries back off, and none comes
//! before the time that `Retry-After` names. After a minute the spans are dropped, and counted.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::backoff::{Backoff, BackoffConfig};
use fiber_rpc::tls::ClientTls;
use fiber_rpc::trace::{EndedSpan, SpanSink, TraceContext};
use fiber_runtime::sync::WaitGroup;
use fiber_runtime::sync::channel::{self, Receiver, Sender};
use fiber_runtime::{Fiber, FiberBuilder, offload, time};
use kv_config::Settings;
use kv_process::background::{Failures, Job};
use kv_process::metrics::{Counter, Registry};
use kv_process::net::http_client::system_authorities;
use prost::Message as _;

use super::Endpoint;
use super::environment::Environment;
use super::otlp::{self, Clock, ExportResponse, KeyValue};
use super::post::{Answer, gzip, post};

/// Spans that may wait for the exporter.
const QUEUED_SPANS: usize = 16 << 10;

/// Spans in one request.
const MAX_SPANS: usize = 4096;

/// How long a span waits for others.
pub(super) const GATHER: Duration = Duration::from_secs(1);

/// How often the exporter takes spans out of the queue meanwhile.
const LOOK: Duration = Duration::from_millis(50);

/// Time for one request, unless the environment names another.
const REQUEST: Duration = Duration::from_secs(10);

/// A longer `Retry-After` counts as this.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

/// How long the same spans are sent again and again.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The pauses between the attempts, unless the collector names a longer one.
const PAUSES: BackoffConfig = BackoffConfig { initial: Duration::from_secs(1), max: Duration::from_secs(20) };

/// Where spans go, and what is sent along.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) endpoint: Endpoint,
    tls: Option<ClientTls>,
    headers: Vec<(String, String)>,
    compresses: bool,
    timeout: Duration,
    resource: Vec<KeyValue>,
}

impl Target {
    /// # Errors
    /// The certificates for an encrypted connection cannot be read.
    pub(super) fn new(
        endpoint: &Endpoint,
        settings: &Settings,
        id: u64,
        environment: &Environment,
    ) -> Result<Target, String> {
        let authorities = settings.traces_ca.as_deref().or(environment.authorities.as_deref());
        let tls = endpoint.is_encrypted().then(|| tls(endpoint, authorities, environment)).transpose()?;
        let encoding = environment.compresses.then(|| ("Content-Encoding".to_owned(), "gzip".to_owned()));
        Ok(Target {
            endpoint: endpoint.clone(),
            tls,
            headers: environment.headers.iter().cloned().chain(encoding).collect(),
            compresses: environment.compresses,
            timeout: environment.timeout.unwrap_or(REQUEST),
            resource: resource(settings, id, environment),
        })
    }
}

fn tls(
    endpoint: &Endpoint,
    authorities: Option<&Path>,
    environment: &Environment,
) -> Result<ClientTls, String> {
    let file = authorities.map(Path::to_owned).or_else(system_authorities);
    let file = file.ok_or("https needs CA certificates, and this machine has none: set traces_ca")?;
    let builder = ClientTls::builder().root_file(file).server_name(endpoint.host()).protocols(&["http/1.1"]);
    let builder = match &environment.identity {
        Some((certificate, key)) => builder.identity_files(certificate, key),
        None => builder,
    };
    builder.build().map_err(|error| error.to_string())
}

/// What describes this node, by the conventions of OpenTelemetry. The environment has precedence.
fn resource(settings: &Settings, id: u64, environment: &Environment) -> Vec<KeyValue> {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let mut attributes = vec![
        ("service.name".to_owned(), "kvserver".to_owned()),
        ("service.namespace".to_owned(), settings.cluster.clone()),
        ("service.instance.id".to_owned(), id.to_string()),
        ("service.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
        ("host.name".to_owned(), host.trim().to_owned()),
        ("telemetry.sdk.name".to_owned(), "moon".to_owned()),
        ("telemetry.sdk.language".to_owned(), "rust".to_owned()),
        ("telemetry.sdk.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
    ];
    let service = environment.service.iter().map(|name| ("service.name".to_owned(), name.clone()));
    for (name, value) in environment.attributes.iter().cloned().chain(service) {
        match attributes.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => *known = value,
            None => attributes.push((name, value)),
        }
    }
    attributes.into_iter().map(|(name, value)| KeyValue::new(name, value)).collect()
}

/// The sink to which fibers give their spans.
#[derive(Debug)]
struct Queue {
    spans: Sender<Option<EndedSpan>>,
    dropped: Arc<Counter>,
}

impl SpanSink for Queue {
    fn take(&self, span: EndedSpan) {
        if self.spans.try_send(Some(span)).is_err() {
            self.dropped.increment();
        }
    }
}

/// A handle to the exporter fiber. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Exporter {
    queue: Arc<Queue>,
    ends: Sender<Instant>,
    running: WaitGroup,
    fiber: Fiber,
}

impl Exporter {
    pub(super) fn start(target: Target, gather: Duration, metrics: &Registry) -> Exporter {
        let counter = |result| {
            let help = "Spans of traces, by whether the collector has taken them.";
            metrics.counter("kv_trace_spans_total", help, &[("result", result)])
        };
        let (spans, inbox) = channel::bounded(QUEUED_SPANS);
        let (ends, end) = channel::bounded(1);
        let sent = counter("sent");
        let dropped = counter("dropped");
        let running = WaitGroup::new();
        let token = running.enter();
        let work = Work {
            target,
            gather,
            spans: inbox,
            end,
            until: None,
            not_before: time::now(),
            clock: Clock::new(),
            sent,
            dropped: Arc::clone(&dropped),
            is_failing: false,
            failures: metrics.failures.clone(),
        };
        let run = move || {
            let _token = token;
            work.run();
        };
        let handle = FiberBuilder::new().name("export-traces").spawn(run);
        let fiber = handle.fiber().clone();
        handle.detach();
        Exporter { queue: Arc::new(Queue { spans, dropped }), ends, running, fiber }
    }

    pub(super) fn sink(&self) -> Arc<dyn SpanSink> {
        Arc::clone(&self.queue) as Arc<dyn SpanSink>
    }

    /// Sends what waits, at most until `deadline`, and ends the fiber.
    pub(super) fn finish(&self, deadline: Instant) {
        let _ = self.ends.try_send(deadline);
        // Wakes a fiber that waits for spans. If the queue is full, it does not wait.
        let _ = self.queue.spans.try_send(None);
        if !self.running.wait_until(deadline) {
            // It waits for an answer.
            self.fiber.cancel();
            self.running.wait_until(time::now() + LOOK);
        }
    }
}

/// The state of the exporter fiber.
struct Work {
    target: Target,
    /// How long a span waits for others.
    gather: Duration,
    /// Nothing in place of a span wakes the fiber.
    spans: Receiver<Option<EndedSpan>>,
    /// Says that the node stops, and how long it waits.
    end: Receiver<Instant>,
    until: Option<Instant>,
    /// No request is sent before this.
    not_before: Instant,
    clock: Clock,
    sent: Arc<Counter>,
    dropped: Arc<Counter>,
    is_failing: bool,
    failures: Failures,
}

impl Work {
    fn run(mut self) {
        let mut spans = Vec::new();
        while !self.is_over_after(Duration::ZERO) && self.spans.recv_many(&mut spans, MAX_SPANS).is_ok() {
            self.gather(&mut spans);
            self.send(&mut spans);
        }
        while self.spans.try_recv_many(&mut spans, MAX_SPANS) > 0 {
            self.send(&mut spans);
        }
    }

    /// Waits for more spans, which come while a command is in flight, so that they are sent
    /// together.
    fn gather(&mut self, spans: &mut Vec<Option<EndedSpan>>) {
        let enough = time::now() + self.gather;
        while spans.len() < MAX_SPANS && time::now() < enough && !self.is_over_after(LOOK) {
            self.spans.try_recv_many(spans, MAX_SPANS - spans.len());
        }
    }

    /// Waits, and returns whether the node stops.
    fn is_over_after(&mut self, pause: Duration) -> bool {
        if self.until.is_none() {
            self.until = self.end.try_recv().ok();
        }
        if self.until.is_none() {
            // Without handles, nothing sends spans either.
            self.until = match self.end.recv_until(time::now() + pause) {
                Ok(until) => Some(until),
                Err(channel::RecvTimeoutError::Timeout) => None,
                Err(channel::RecvTimeoutError::Closed) => Some(time::now()),
            };
        }
        self.until.is_some()
    }

    fn send(&mut self, spans: &mut Vec<Option<EndedSpan>>) {
        let count = spans.iter().flatten().count() as u64;
        if count == 0 {
            return spans.clear();
        }
        if self.is_cancelled() || !self.wait_for_turn() {
            self.dropped.add(count);
            return spans.clear();
        }
        self.clock.follow();
        let body = otlp::encode(&self.target.resource, spans.drain(..).flatten(), &self.clock);
        let body = if self.target.compresses { offload(move || gzip(&body)) } else { body };
        let rejected = match self.deliver(&body) {
            Ok(rejected) => {
                self.failures.clear(Job::Traces);
                if std::mem::take(&mut self.is_failing) {
                    tracing::info!(
                        target: "kvserver::traces::exporter",
                        to = %self.target.endpoint,
                        "traces are sent again"
                    );
                }
                rejected.min(count)
            }
            Err(()) => count,
        };
        self.sent.add(count - rejected);
        self.dropped.add(rejected);
    }

    /// Sends spans until the collector has taken them. Returns how many of them it has rejected.
    ///
    /// # Errors
    /// They are given up.
    fn deliver(&mut self, body: &[u8]) -> Result<u64, ()> {
        let give_up = time::now() + TIMEOUT;
        let mut pauses = Backoff::new(PAUSES, TraceContext::root(false).span_id().get());
        loop {
            let deadline = self.until.unwrap_or(give_up).min(time::now() + self.target.timeout.min(TIMEOUT));
            let Target { endpoint, tls, headers, .. } = &self.target;
            let (reason, pause) = match post(endpoint, tls.as_ref(), headers, body, deadline) {
                Ok(Answer { status: 200..300, body, .. }) => return Ok(self.rejected(&body)),
                Ok(Answer { status, retry_after, .. }) => {
                    let asked = retry_after.unwrap_or_default().min(LONGEST_PAUSE);
                    let pause =
                        matches!(status, 429 | 502 | 503 | 504).then(|| asked.max(pauses.next_delay()));
                    (format!("it answers with status {status}"), pause)
                }
                Err(_) if self.is_cancelled() => ("it does not answer".to_owned(), None),
                Err(error) => (error.to_string(), Some(pauses.next_delay())),
            };
            self.note_failure(&reason);
            // The pause holds for the next spans, too.
            self.not_before = time::now() + pause.ok_or(())?;
            if self.not_before >= give_up || !self.wait_for_turn() {
                return Err(());
            }
        }
    }

    /// Waits until the next request may be sent. Returns false if the node stops before.
    fn wait_for_turn(&mut self) -> bool {
        let pause = self.not_before.saturating_duration_since(time::now());
        pause.is_zero() || !self.is_over_after(pause)
    }

    /// Whether the node has stopped waiting for this fiber.
    fn is_cancelled(&self) -> bool {
        fiber_runtime::try_current().is_some_and(|fiber| fiber.is_cancelled())
    }

    /// Spans that a collector did not take though it has answered with success.
    fn rejected(&mut self, body: &[u8]) -> u64 {
        let partial = ExportResponse::decode(body).ok().and_then(|response| response.partial_success);
        let rejected =
            partial.as_ref().map_or(0, |partial| u64::try_from(partial.rejected_spans).unwrap_or(0));
        if let Some(partial) = partial.filter(|_| rejected > 0) {
            tracing::debug!(
                target: "kvserver::traces::exporter",
                rejected,
                reason = partial.error_message,
                "the collector does not take all spans"
            );
        }
        rejected
    }

    /// Logs the first of several failures.
    fn note_failure(&mut self, reason: &str) {
        self.failures.set(Job::Traces, Some(reason.to_owned()));
        if !std::mem::replace(&mut self.is_failing, true) {
            let to = &self.target.endpoint;
            let hint =
                if to.port() == 4317 { ". Port 4317 is usually for gRPC, and 4318 for HTTP" } else { "" };
            tracing::warn!(
                target: "kvserver::traces::exporter",
                %to,
                "cannot send traces: {reason}{hint}. Spans that wait for too long are dropped"
            );
        }
    }
}
