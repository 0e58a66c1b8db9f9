//! Traces across processes and fibers: `tracing` spans whose parent came over the wire.
//!
//! ```text
//!  process A, one fiber                                process B, the fiber of the call
//!  ┌ span "rpc client" ─────────────┐                  ┌ span "rpc server" ────────────┐
//!  │ trace_id 4bf9.., span_id 1     │  traceparent     │ trace_id 4bf9.., span_id 2    │
//!  │                                │ ───────────────► │ parent_id 1                   │ ──► its own calls: parent_id 2
//!  └────────────────────────────────┘  00-4bf9..-1-01  └───────────────────────────────┘
//! ```
//!
//! [`ClientTracing`] is a [client's interceptor](crate::intercept::ClientInterceptor): it opens a
//! span for the call, as a child of the fiber's current span and in its current [`TraceContext`],
//! and sends the context along. [`ServerTracing`] is a [server's](crate::intercept::Interceptor):
//! it runs the method inside a span, in a context whose parent is the caller's. Both put
//! `trace_id`, `span_id` and `parent_id` into the fields of their spans, in the form of W3C Trace
//! Context, so that the log lines of all processes can be joined, whatever the subscriber is.
//! OpenTelemetry is not needed.
//!
//! - If the caller does not record a trace (flag `sampled`), it has no spans here either; its
//!   context is passed on unchanged. New traces are recorded in the share set by
//!   [`ClientTracing::sample`].
//! - Without a subscriber, or with one that does not want these spans (target `fiber_rpc`, level
//!   info), contexts are passed on unchanged. So a process in the middle that records nothing does
//!   not interrupt the trace.
//! - A malformed context is ignored and counted ([`ServerTracing::malformed`]).
//! - With a [`SpanSink`], an exporter gets the spans as data instead of `tracing`. [`PassContext`]
//!   records nothing, and only sends the context along.
//! - Spans [stay with their fiber](fiber_runtime::trace). A new fiber has neither span nor context;
//!   [`carry`] copies both.

mod sink;
mod spans;

pub use crate::trace_context::{MAX_STATE_BYTES, MAX_STATE_MEMBERS, MalformedContext, TraceContext, carry};
pub use sink::{EndedSpan, OpenSpan, SpanKind, SpanSink, SpanValue};
pub use spans::{ClientTracing, PassContext, ServerTracing};
