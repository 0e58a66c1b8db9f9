//! The spans of calls, on both sides.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tracing::Span;
use tracing::field::{Empty, display};

use super::{OpenSpan, SpanKind, SpanSink, TraceContext};
use crate::call::{Caller, Reply, Request};
use crate::channel::ClientStream;
use crate::error::CallError;
use crate::intercept::{ClientInterceptor, IncomingCall, Interceptor, Next, run_watched};
use crate::metrics::Outcome;
use crate::status::{Code, Status};

/// The span of a call. `$parent` is `parent: None,` or nothing; the other arguments are given by
/// name.
macro_rules! call_span {
    ($name:literal, $kind:literal, $service:expr, $method:expr, $($parent:tt)*) => {
        tracing::info_span!(
            target: "fiber_rpc",
            $($parent)*
            $name,
            otel.kind = $kind,
            rpc.service = $service,
            rpc.method = $method,
            trace_id = Empty,
            span_id = Empty,
            parent_id = Empty,
            peer = Empty,
            code = Empty,
        )
    };
}

/// Records the ids of the context in the span.
fn record_context(span: &Span, context: &TraceContext, parent: Option<&TraceContext>) {
    span.record("trace_id", display(format_args!("{:032x}", context.trace_id())));
    span.record("span_id", display(format_args!("{:016x}", context.span_id())));
    if let Some(parent) = parent {
        span.record("parent_id", display(format_args!("{:016x}", parent.span_id())));
    }
}

/// The span of a call that is recorded.
#[derive(Debug)]
enum CallSpan {
    /// With `tracing`.
    Tracing(Span),
    /// For an exporter.
    Data(OpenSpan),
}

impl CallSpan {
    /// What the work is to be done in.
    fn entered(&self) -> Span {
        match self {
            CallSpan::Tracing(span) => span.clone(),
            CallSpan::Data(_) => Span::none(),
        }
    }

    fn record_peer(&mut self, peer: SocketAddr) {
        match self {
            CallSpan::Tracing(span) => {
                span.record("peer", display(peer));
            }
            CallSpan::Data(span) => {
                span.set("network.peer.address", peer.ip().to_string());
                span.set("network.peer.port", i64::from(peer.port()));
            }
        }
    }

    fn record_outcome(&mut self, outcome: Outcome) {
        match self {
            CallSpan::Tracing(span) => {
                span.record("code", display(outcome.label()));
            }
            CallSpan::Data(_) if outcome == Outcome::OK => {}
            CallSpan::Data(span) => span.fail(outcome.label()),
        }
    }
}

/// An exporter, and what it learns of a call: its side, service and method.
type Exported<'a> = (&'a Arc<dyn SpanSink>, SpanKind, (&'a str, &'a str));

/// Begins the span of a call for an exporter.
fn data_span(
    sink: &Arc<dyn SpanSink>,
    kind: SpanKind,
    (service, method): (&str, &str),
    context: &TraceContext,
    parent: Option<&TraceContext>,
) -> CallSpan {
    let mut span = OpenSpan::new(sink, context.clone(), parent, format!("{service}/{method}"), kind);
    span.set("rpc.system", "fiber_rpc");
    span.set("rpc.service", service.to_owned());
    span.set("rpc.method", method.to_owned());
    CallSpan::Data(span)
}

/// What happens to the trace of a call.
enum Plan {
    /// The call belongs to no trace.
    Untraced,
    /// The call has no span of its own; the context is passed on.
    Pass(TraceContext),
    /// The call has a span of its own.
    Record(CallSpan, TraceContext),
}

/// Makes the context of a call from that of its parent. If it is to be recorded, it goes to the
/// sink, or else into the `tracing` span that `span` makes.
fn plan(
    parent: Option<TraceContext>,
    share: f64,
    sink: Option<Exported<'_>>,
    span: impl FnOnce() -> Span,
) -> Plan {
    let context = match &parent {
        Some(parent) if parent.is_sampled() => parent.child(),
        Some(_) => return parent.map_or(Plan::Untraced, Plan::Pass),
        None => TraceContext::sampled_root(share),
    };
    if !context.is_sampled() {
        return Plan::Pass(context);
    }
    if let Some((sink, kind, call)) = sink {
        return Plan::Record(data_span(sink, kind, call, &context, parent.as_ref()), context);
    }
    let span = span();
    if span.is_disabled() {
        return parent.map_or(Plan::Untraced, Plan::Pass);
    }
    record_context(&span, &context, parent.as_ref());
    Plan::Record(CallSpan::Tracing(span), context)
}

/// Opens a span for each call of a client. See the [module](super).
///
/// ```
/// use fiber_rpc::intercept::Intercepted;
/// use fiber_rpc::trace::ClientTracing;
///
/// fn traced(channel: fiber_rpc::Channel) -> impl fiber_rpc::Caller {
///     Intercepted::new(channel, ClientTracing::new())
/// }
/// ```
#[derive(Debug)]
pub struct ClientTracing {
    share: f64,
    sink: Option<Arc<dyn SpanSink>>,
    malformed: AtomicU64,
}

impl Default for ClientTracing {
    fn default() -> ClientTracing {
        ClientTracing { share: 1.0, sink: None, malformed: AtomicU64::new(0) }
    }
}

impl ClientTracing {
    /// Records every trace that begins here.
    pub fn new() -> ClientTracing {
        ClientTracing::default()
    }

    /// Records this share (0 to 1) of the traces that begin here. Traces that began elsewhere are
    /// recorded if they are recorded there.
    pub fn sample(mut self, share: f64) -> ClientTracing {
        self.share = share;
        self
    }

    /// Gives the spans to an exporter, and not to `tracing`.
    pub fn sink(mut self, sink: Arc<dyn SpanSink>) -> ClientTracing {
        self.sink = Some(sink);
        self
    }

    /// Number of malformed contexts in the options of callers.
    pub fn malformed(&self) -> u64 {
        self.malformed.load(Ordering::Relaxed)
    }

    /// A context in the options has precedence over that of the fiber.
    fn parent(&self, request: &Request) -> Option<TraceContext> {
        read(&request.options.trace_context, &self.malformed).or_else(TraceContext::current)
    }

    /// Puts the context into the request; returns the span to make the call in, if it is recorded.
    fn begin(&self, request: &mut Request) -> Option<(CallSpan, TraceContext)> {
        let parent = self.parent(request);
        let (service, method) = (&*request.service, &*request.method);
        let sink = self.sink.as_ref().map(|sink| (sink, SpanKind::Client, (service, method)));
        let plan = plan(parent, self.share, sink, || call_span!("rpc client", "client", service, method,));
        let (wire, recorded) = match plan {
            Plan::Untraced => (Bytes::new(), None),
            Plan::Pass(context) => (context.to_wire(), None),
            Plan::Record(span, context) => (context.to_wire(), Some((span, context))),
        };
        request.options.trace_context = wire;
        recorded
    }

    fn call<T>(
        &self,
        mut request: Request,
        make: impl FnOnce(Request) -> Result<T, CallError>,
        record: impl FnOnce(CallSpan, &Result<T, CallError>),
    ) -> Result<T, CallError> {
        let Some((span, context)) = self.begin(&mut request) else { return make(request) };
        let result = span.entered().in_scope(|| context.in_scope(|| make(request)));
        record(span, &result);
        result
    }
}

impl ClientInterceptor for ClientTracing {
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        self.call(
            request,
            |request| next.unary(request),
            |mut span, result| {
                span.record_outcome(Outcome::of(result));
                if let Ok(reply) = result {
                    span.record_peer(reply.peer);
                }
            },
        )
    }

    /// The span lives as long as the stream; the fiber is inside it only while it opens the stream.
    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        self.call(
            request,
            |request| next.open(request),
            |mut span, result| match result {
                Err(_) => span.record_outcome(Outcome::of(result)),
                Ok(stream) => {
                    span.record_peer(stream.sender.peer());
                    stream.on_end(move |end| span.record_outcome(Outcome::of(&end.result)));
                }
            },
        )
    }

    fn one_way(&self, request: Request, next: &dyn Caller) -> Result<(), CallError> {
        self.call(
            request,
            |request| next.one_way(request),
            |mut span, result| span.record_outcome(Outcome::of(result)),
        )
    }
}

/// Runs the methods of a server inside spans. See the [module](super).
///
/// Add it before other interceptors, so that their log lines belong to the call's span, too.
///
/// ```
/// use fiber_rpc::Server;
/// use fiber_rpc::trace::ServerTracing;
///
/// let server = Server::builder().interceptor(ServerTracing::new());
/// ```
#[derive(Debug)]
pub struct ServerTracing {
    share: f64,
    sink: Option<Arc<dyn SpanSink>>,
    malformed: AtomicU64,
}

impl Default for ServerTracing {
    fn default() -> ServerTracing {
        ServerTracing { share: 1.0, sink: None, malformed: AtomicU64::new(0) }
    }
}

impl ServerTracing {
    /// Records every trace that is recorded by its caller, and every call without a context.
    pub fn new() -> ServerTracing {
        ServerTracing::default()
    }

    /// Records this share (0 to 1) of the calls that come without a context.
    pub fn sample(mut self, share: f64) -> ServerTracing {
        self.share = share;
        self
    }

    /// Gives the spans to an exporter, and not to `tracing`.
    pub fn sink(mut self, sink: Arc<dyn SpanSink>) -> ServerTracing {
        self.sink = Some(sink);
        self
    }

    /// Number of calls whose context was malformed, and ignored. To read it, keep an
    /// [`Arc`](std::sync::Arc) of the interceptor.
    pub fn malformed(&self) -> u64 {
        self.malformed.load(Ordering::Relaxed)
    }
}

impl Interceptor for ServerTracing {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        let parent = read(call.context().trace_context(), &self.malformed);
        let sink = self.sink.as_ref().map(|sink| (sink, SpanKind::Server, (call.service(), call.method())));
        // Not a child of the current span of the fiber that reads the connection: the parent is in
        // another process.
        let plan = plan(
            parent,
            self.share,
            sink,
            || call_span!("rpc server", "server", call.service(), call.method(), parent: None,),
        );
        match plan {
            Plan::Untraced => next.run(call),
            Plan::Pass(context) => context.in_scope(|| next.run(call)),
            Plan::Record(mut span, context) => {
                span.record_peer(call.context().peer());
                let (entered, span) = (span.entered(), RefCell::new(span));
                let ended = |code| span.borrow_mut().record_outcome(Outcome::Status(code));
                let result = entered.in_scope(|| context.in_scope(|| run_watched(call, next, ended)));
                ended(result.as_ref().map_or_else(Status::code, |_| Code::Ok));
                result
            }
        }
    }
}

/// Sends the [`TraceContext`] of the calling fiber along with each call, and records nothing. For
/// the clients of libraries: the program that uses them says which traces there are.
#[derive(Clone, Copy, Debug, Default)]
pub struct PassContext;

impl PassContext {
    fn add(mut request: Request) -> Request {
        if request.options.trace_context.is_empty()
            && let Some(context) = TraceContext::current()
        {
            request.options.trace_context = context.to_wire();
        }
        request
    }
}

impl ClientInterceptor for PassContext {
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        next.unary(PassContext::add(request))
    }

    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        next.open(PassContext::add(request))
    }

    fn one_way(&self, request: Request, next: &dyn Caller) -> Result<(), CallError> {
        next.one_way(PassContext::add(request))
    }
}

/// Decodes the context of a header. `None` if there is none, or if it is malformed, which is
/// counted.
fn read(bytes: &[u8], malformed: &AtomicU64) -> Option<TraceContext> {
    if bytes.is_empty() {
        return None;
    }
    let context = TraceContext::from_wire(bytes);
    if context.is_err() {
        // Relaxed: statistics order nothing.
        malformed.fetch_add(1, Ordering::Relaxed);
    }
    context.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_without_a_subscriber_passes_contexts_on_and_begins_no_traces() {
        let parent = TraceContext::root(true);
        let span = || call_span!("rpc client", "client", "s", "m",);
        assert!(
            matches!(plan(Some(parent.clone()), 1.0, None, span), Plan::Pass(context) if context == parent)
        );
        assert!(matches!(plan(None, 1.0, None, span), Plan::Untraced));
    }

    #[test]
    fn servers_learn_that_a_trace_is_not_recorded() {
        let span = || -> Span { panic!("no span is made") };
        assert!(matches!(plan(None, 0.0, None, span), Plan::Pass(context) if !context.is_sampled()));
    }
}
