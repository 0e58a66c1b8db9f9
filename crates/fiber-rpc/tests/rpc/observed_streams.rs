//! Interceptors and metrics with streams, and with calls that end early.

use std::sync::{Arc, Mutex};

use crate::support::{any_address, channel, eventually, millis, run, simulate, soon};
use bytes::Bytes;
use fiber_rpc::intercept::{BearerAuth, BearerToken, IncomingCall, Intercepted, Interceptor, LogCalls, Next};
use fiber_rpc::metrics::{CallMetrics, MethodReport, Outcome};
use fiber_rpc::trace::{ClientTracing, EndedSpan, ServerTracing, SpanKind, SpanSink, TraceContext};
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, Code, Incoming, MethodKind, Outgoing, Request, Server,
    ServerBuilder, ServerHandle, Service, Status,
};
use fiber_runtime::time;

const NAME: &str = "test.Observed";

struct Observed;

impl Service for Observed {
    fn name(&self) -> &str {
        NAME
    }

    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "wait" { MethodKind::Unary } else { MethodKind::Bidirectional }
    }

    fn call(&self, _cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        time::sleep(millis(10_000));
        Ok(payload)
    }

    fn stream(
        &self,
        _cx: &CallContext,
        method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        match method {
            // Each message comes back twice.
            "double" => {
                while let Some(message) = incoming.recv()? {
                    outgoing.send(message.clone())?;
                    outgoing.send(message)?;
                }
                Ok(())
            }
            "refuse" => Err(Status::application("not today")),
            "panic" => panic!("this stream panics when it is told to"),
            _ => Err(Status::unknown_method(NAME, method)),
        }
    }
}

fn start(configure: impl FnOnce(ServerBuilder) -> ServerBuilder) -> ServerHandle {
    configure(Server::builder().service(Observed)).bind(any_address()).unwrap().spawn()
}

fn request(method: &'static str) -> Request {
    Request::new(NAME, method, "", soon())
}

/// Sends the messages; returns the replies and how the call ended.
fn exchange(
    caller: &impl Caller,
    method: &'static str,
    messages: &[&'static str],
) -> Result<Vec<Bytes>, CallError> {
    let mut stream = caller.open(request(method))?;
    for message in messages {
        stream.sender.send(*message)?;
    }
    // The call may have ended already: the receiver returns how.
    let _ = stream.sender.finish();
    let mut received = Vec::new();
    while let Some(message) = stream.receiver.recv()? {
        received.push(message);
    }
    Ok(received)
}

fn of(metrics: &CallMetrics, method: &str) -> MethodReport {
    let found = metrics.read().into_iter().find(|report| report.method == method);
    found.unwrap_or_else(|| panic!("no figures of {method}: {:?}", metrics.read()))
}

#[test]
fn both_sides_count_streams_with_the_bytes_of_their_messages() {
    run(2, || {
        let server = start(|builder| builder);
        let client = CallMetrics::new();
        let caller = Intercepted::new(channel(&server), client.clone());
        assert_eq!(exchange(&caller, "double", &["abc", "de"]).unwrap().len(), 4);
        exchange(&caller, "refuse", &[]).unwrap_err();
        exchange(&caller, "panic", &[]).unwrap_err();
        let served = server.metrics().unwrap();
        for metrics in [&client, served] {
            let report = of(metrics, "double");
            assert_eq!((report.request_bytes, report.response_bytes), (5, 10));
            assert_eq!((report.calls.clone(), report.in_flight), (vec![(Outcome::OK, 1)], 0));
            assert_eq!(of(metrics, "refuse").calls, [(Outcome::Status(Code::Application), 1)]);
            assert_eq!(of(metrics, "panic").calls, [(Outcome::Status(Code::Internal), 1)]);
        }
        server.shutdown(soon());
    });
}

#[test]
fn stream_is_in_flight_until_both_halves_are_gone() {
    simulate(|| {
        let server = start(|builder| builder);
        let client = CallMetrics::new();
        let caller = Intercepted::new(channel(&server), client.clone());
        let stream = caller.open(request("double")).unwrap();
        let served = server.metrics().unwrap();
        eventually("the stream is served", || served.read().iter().any(|report| report.in_flight == 1));
        assert_eq!(of(&client, "double").in_flight, 1);
        drop(stream);
        assert_eq!(of(&client, "double").calls, [(Outcome::Unknown, 1)], "its caller gave it up");
        eventually("the server has heard of it", || {
            served.read().iter().any(|report| report.count(Outcome::Status(Code::Cancelled)) == 1)
        });
        assert_eq!((of(&client, "double").in_flight, of(served, "double").in_flight), (0, 0));
        server.shutdown(soon());
    });
}

#[test]
fn call_that_is_unwound_at_its_deadline_or_by_its_caller_counts_as_that() {
    simulate(|| {
        let server = start(|builder| builder);
        let channel = channel(&server);
        channel.unary(Request::new(NAME, "wait", "", time::now() + millis(50))).unwrap_err();
        let served = server.metrics().unwrap();
        let count =
            |code| served.read().iter().map(|report| report.count(Outcome::Status(code))).sum::<u64>();
        eventually("the deadline has ended the method", || {
            count(Code::DeadlineExceeded) + count(Code::Cancelled) == 1
        });
        let pending = channel.call_async(request("wait"));
        eventually("the call runs", || served.read().iter().any(|report| report.in_flight == 1));
        let before = count(Code::Cancelled);
        drop(pending);
        eventually("the caller has ended the method", || count(Code::Cancelled) == before + 1);
        assert_eq!(count(Code::Internal), 0);
        server.shutdown(soon());
    });
}

/// Records the outcomes of streams.
struct Witness(Arc<Mutex<Vec<String>>>);

impl Interceptor for Witness {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        let kind = call.kind();
        let result = next.run(call);
        let outcome = result.as_ref().map_or_else(|status| status.code().to_string(), |_| "ok".to_owned());
        self.0.lock().unwrap().push(format!("{} {kind:?} {outcome}", call.method()));
        result
    }
}

#[test]
fn interceptors_of_a_server_see_how_a_stream_ends() {
    run(2, || {
        let journal = Arc::default();
        let witness = Witness(Arc::clone(&journal));
        let server = start(|builder| builder.interceptor(witness).interceptor(LogCalls::new()));
        let caller = Intercepted::new(channel(&server), LogCalls::new());
        exchange(&caller, "double", &["a"]).unwrap();
        exchange(&caller, "refuse", &[]).unwrap_err();
        let seen = std::mem::take(&mut *journal.lock().unwrap());
        assert_eq!(seen, ["double Bidirectional ok", "refuse Bidirectional application error"]);
        server.shutdown(soon());
    });
}

#[test]
fn stream_without_a_token_is_refused_before_its_method_runs() {
    simulate(|| {
        let server = start(|builder| builder.interceptor(BearerAuth::new(["s3cret"])));
        let bare = exchange(&channel(&server), "double", &["a"]).unwrap_err();
        assert_eq!(bare.status().unwrap().code(), Code::Unauthenticated);
        let caller = Intercepted::new(channel(&server), BearerToken::new("s3cret"));
        assert_eq!(exchange(&caller, "double", &["a"]).unwrap(), ["a", "a"]);
        server.shutdown(soon());
    });
}

/// Records the trace in which a method runs.
struct InTrace(Arc<Mutex<Option<TraceContext>>>);

impl Interceptor for InTrace {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        *self.0.lock().unwrap() = TraceContext::current();
        next.run(call)
    }
}

#[test]
fn stream_runs_in_the_trace_of_its_caller() {
    run(2, || {
        let found = Arc::default();
        let in_trace = InTrace(Arc::clone(&found));
        let server = start(|builder| builder.interceptor(ServerTracing::new()).interceptor(in_trace));
        let caller = Intercepted::new(channel(&server), ClientTracing::new());
        let context = TraceContext::root(true);
        context.in_scope(|| exchange(&caller, "double", &["a"]).unwrap());
        // This process records no spans, so the context is passed on unchanged.
        assert_eq!(*found.lock().unwrap(), Some(context));
        let mut options = CallOptions::new(soon());
        options.trace_context = "no context".into();
        caller.open(Request::new(NAME, "double", "", options)).map(drop).unwrap();
        server.shutdown(soon());
    });
}

/// Keeps spans in the place of an exporter.
#[derive(Debug, Default)]
struct Spans(Mutex<Vec<EndedSpan>>);

impl SpanSink for Spans {
    fn take(&self, span: EndedSpan) {
        self.0.lock().unwrap().push(span);
    }
}

#[test]
fn exporter_gets_the_spans_of_both_ends_of_a_stream() {
    run(2, || {
        let spans = Arc::new(Spans::default());
        let sink: Arc<dyn SpanSink> = spans.clone();
        let tracing = ServerTracing::new().sink(Arc::clone(&sink));
        let server = start(|builder| builder.interceptor(tracing));
        let caller = Intercepted::new(channel(&server), ClientTracing::new().sink(sink));
        let context = TraceContext::root(true);
        context.in_scope(|| exchange(&caller, "double", &["a"]).unwrap());
        context.in_scope(|| exchange(&caller, "refuse", &[]).unwrap_err());
        TraceContext::root(false).in_scope(|| exchange(&caller, "double", &["a"]).unwrap());
        server.shutdown(soon());
        eventually("all spans have ended", || spans.0.lock().unwrap().len() >= 4);
        let spans = spans.0.lock().unwrap();
        assert_eq!(spans.len(), 4, "a trace that is not sampled has no spans: {spans:#?}");
        for (method, error) in [("double", None), ("refuse", Some("application_error"))] {
            let find = |kind| {
                let is_it = |span: &&EndedSpan| span.kind == kind && span.name.ends_with(method);
                spans.iter().find(is_it).unwrap()
            };
            let (client, server) = (find(SpanKind::Client), find(SpanKind::Server));
            assert_eq!(client.parent, Some(context.span_id()));
            assert_eq!(server.parent, Some(client.context.span_id()));
            assert_eq!(server.context.trace_id(), context.trace_id());
            assert_eq!((client.error.as_deref(), server.error.as_deref()), (error, error));
        }
    });
}
