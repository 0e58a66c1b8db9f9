//! The messages of OTLP for traces, as far as they are used here.
//!
//! Fields and numbers are those of `opentelemetry/proto/trace/v1/trace.proto` and the files that it
//! imports. A collector passes over what it does not know, and so does this node.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fiber_rpc::trace::{EndedSpan, SpanKind, SpanValue};
use fiber_runtime::time;
use prost::Message;

/// What is sent to the collector.
#[derive(Clone, PartialEq, Message)]
pub struct ExportRequest {
    /// One for each node.
    #[prost(message, repeated, tag = "1")]
    pub resource_spans: Vec<ResourceSpans>,
}

/// The spans of one node.
#[derive(Clone, PartialEq, Message)]
pub struct ResourceSpans {
    /// The node.
    #[prost(message, optional, tag = "1")]
    pub resource: Option<Resource>,
    /// The spans by the part of the program that made them.
    #[prost(message, repeated, tag = "2")]
    pub scope_spans: Vec<ScopeSpans>,
}

/// The source of spans: a node.
#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    /// Its name, version and the like.
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<KeyValue>,
}

/// The spans of one part of the program.
#[derive(Clone, PartialEq, Message)]
pub struct ScopeSpans {
    /// The part.
    #[prost(message, optional, tag = "1")]
    pub scope: Option<Scope>,
    /// Its spans.
    #[prost(message, repeated, tag = "2")]
    pub spans: Vec<Span>,
}

/// A part of the program.
#[derive(Clone, PartialEq, Message)]
pub struct Scope {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its version.
    #[prost(string, tag = "2")]
    pub version: String,
}

/// One span.
#[derive(Clone, PartialEq, Message)]
pub struct Span {
    /// 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub trace_id: Vec<u8>,
    /// 8 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub span_id: Vec<u8>,
    /// What vendors carry along.
    #[prost(string, tag = "3")]
    pub trace_state: String,
    /// 8 bytes; none if the span begins the trace.
    #[prost(bytes = "vec", tag = "4")]
    pub parent_span_id: Vec<u8>,
    /// What was done.
    #[prost(string, tag = "5")]
    pub name: String,
    /// 1 internal, 2 server, 3 client, 4 producer, 5 consumer.
    #[prost(int32, tag = "6")]
    pub kind: i32,
    /// Nanoseconds since 1970.
    #[prost(fixed64, tag = "7")]
    pub start_time_unix_nano: u64,
    /// Nanoseconds since 1970.
    #[prost(fixed64, tag = "8")]
    pub end_time_unix_nano: u64,
    /// Names and values.
    #[prost(message, repeated, tag = "9")]
    pub attributes: Vec<KeyValue>,
    /// There if the work has failed.
    #[prost(message, optional, tag = "15")]
    pub status: Option<SpanStatus>,
}

/// How the work of a span has ended.
#[derive(Clone, PartialEq, Message)]
pub struct SpanStatus {
    /// The error.
    #[prost(string, tag = "2")]
    pub message: String,
    /// 2 for an error.
    #[prost(int32, tag = "3")]
    pub code: i32,
}

/// An attribute.
#[derive(Clone, PartialEq, Message)]
pub struct KeyValue {
    /// Its name.
    #[prost(string, tag = "1")]
    pub key: String,
    /// Its value.
    #[prost(message, optional, tag = "2")]
    pub value: Option<AnyValue>,
}

/// The value of an attribute.
#[derive(Clone, PartialEq, Message)]
pub struct AnyValue {
    /// The value.
    #[prost(oneof = "Value", tags = "1, 3")]
    pub value: Option<Value>,
}

/// The types of values that are used here.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Value {
    /// A text.
    #[prost(string, tag = "1")]
    Text(String),
    /// A whole number.
    #[prost(int64, tag = "3")]
    Number(i64),
}

/// The answer of a collector.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportResponse {
    /// There if it did not take everything.
    #[prost(message, optional, tag = "1")]
    pub(super) partial_success: Option<PartialSuccess>,
}

/// The spans that a collector has rejected.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub(super) rejected_spans: i64,
    #[prost(string, tag = "2")]
    pub(super) error_message: String,
}

impl KeyValue {
    /// An attribute with a text or a number.
    pub(super) fn new(key: impl Into<String>, value: impl Into<SpanValue>) -> KeyValue {
        let value = match value.into() {
            SpanValue::Text(text) => Value::Text(text.into_owned()),
            SpanValue::Number(number) => Value::Number(number),
        };
        KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }) }
    }
}

/// Encodes spans of the node that `resource` describes.
pub(super) fn encode(
    resource: &[KeyValue],
    spans: impl Iterator<Item = EndedSpan>,
    clock: &Clock,
) -> Vec<u8> {
    let scope = Scope { name: "moon".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
    let scope_spans = ScopeSpans { scope: Some(scope), spans: spans.map(|span| of(span, clock)).collect() };
    let resource = Resource { attributes: resource.to_vec() };
    let of_node = ResourceSpans { resource: Some(resource), scope_spans: vec![scope_spans] };
    ExportRequest { resource_spans: vec![of_node] }.encode_to_vec()
}

fn of(span: EndedSpan, clock: &Clock) -> Span {
    let mut attributes: Vec<KeyValue> =
        span.attributes.into_iter().map(|(key, value)| KeyValue::new(key, value)).collect();
    if let Some(error) = &span.error {
        attributes.push(KeyValue::new("error.type", error.clone()));
    }
    Span {
        trace_id: span.context.trace_id().get().to_be_bytes().to_vec(),
        span_id: span.context.span_id().get().to_be_bytes().to_vec(),
        trace_state: span.context.tracestate().to_owned(),
        parent_span_id: span.parent.map_or_else(Vec::new, |parent| parent.get().to_be_bytes().to_vec()),
        name: span.name.into_owned(),
        kind: match span.kind {
            SpanKind::Internal => 1,
            SpanKind::Server => 2,
            SpanKind::Client => 3,
            SpanKind::Producer => 4,
            SpanKind::Consumer => 5,
        },
        start_time_unix_nano: clock.nanos(span.start),
        end_time_unix_nano: clock.nanos(span.end),
        attributes,
        status: span.error.map(|error| SpanStatus { message: error.into_owned(), code: 2 }),
    }
}

/// How far the clock of the system may drift before it is read again.
const DRIFT: Duration = Duration::from_millis(1);

/// Turns moments into times since 1970. Spans of one command are sent at different times, and a
/// clock that is set a little between them must not change their order.
#[derive(Debug)]
pub(super) struct Clock {
    moment: Instant,
    since_1970: Duration,
}

impl Clock {
    pub(super) fn new() -> Clock {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Clock { moment: time::now(), since_1970 }
    }

    /// Follows the clock of the system.
    pub(super) fn follow(&mut self) {
        let now = Clock::new();
        if self.since(now.moment).abs_diff(now.since_1970) > DRIFT {
            *self = now;
        }
    }

    fn since(&self, moment: Instant) -> Duration {
        match moment.checked_duration_since(self.moment) {
            Some(later) => self.since_1970 + later,
            None => self.since_1970.saturating_sub(self.moment - moment),
        }
    }

    fn nanos(&self, moment: Instant) -> u64 {
        self.since(moment).as_nanos() as u64
    }
}
