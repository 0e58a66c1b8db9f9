//! Spans as data, for an exporter that sends them to a collector of traces.
//!
//! [`ClientTracing`](super::ClientTracing) and [`ServerTracing`](super::ServerTracing) write spans
//! with `tracing`. With a [`SpanSink`] they give them to it instead. Other parts of a program add
//! their own steps to a trace with [`OpenSpan`].

use std::borrow::Cow;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::time;

use super::TraceContext;

/// Takes the spans of a process that have ended.
pub trait SpanSink: Send + Sync + fmt::Debug + 'static {
    /// Takes a span. It is called by the fibers that serve requests, so it must not wait.
    fn take(&self, span: EndedSpan);
}

/// The kind of a span, as OpenTelemetry defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// A step inside of the process.
    Internal,
    /// A request that the process serves.
    Server,
    /// A request that the process makes.
    Client,
    /// A message that the process sends. Its answer comes as another message, or not at all.
    Producer,
    /// A message that the process receives.
    Consumer,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanValue {
    /// A text.
    Text(Cow<'static, str>),
    /// A whole number.
    Number(i64),
}

impl From<&'static str> for SpanValue {
    fn from(text: &'static str) -> SpanValue {
        SpanValue::Text(Cow::Borrowed(text))
    }
}

impl From<String> for SpanValue {
    fn from(text: String) -> SpanValue {
        SpanValue::Text(Cow::Owned(text))
    }
}

impl From<Cow<'static, str>> for SpanValue {
    fn from(text: Cow<'static, str>) -> SpanValue {
        SpanValue::Text(text)
    }
}

impl From<i64> for SpanValue {
    fn from(number: i64) -> SpanValue {
        SpanValue::Number(number)
    }
}

/// A span that has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EndedSpan {
    /// The IDs of the span and of its trace.
    pub context: TraceContext,
    /// The id of the span above it. A span without one begins the trace.
    pub parent: Option<NonZeroU64>,
    /// What was done. Spans that do the same have the same name.
    pub name: Cow<'static, str>,
    /// The kind of the span.
    pub kind: SpanKind,
    /// When it began, by the clock of [`time::now`].
    pub start: Instant,
    /// When it ended.
    pub end: Instant,
    /// Names and values. Names follow the semantic conventions of OpenTelemetry where there is one.
    pub attributes: Vec<(&'static str, SpanValue)>,
    /// Why the work has failed, as a short name of the kind of error. Nothing if it has not.
    pub error: Option<Cow<'static, str>>,
}

/// A span that has not ended. It ends when it is dropped, also by a panic.
///
/// ```
/// use std::sync::{Arc, Mutex};
///
/// use fiber_rpc::trace::{EndedSpan, OpenSpan, SpanKind, SpanSink, TraceContext};
///
/// #[derive(Debug, Default)]
/// struct Names(Mutex<Vec<String>>);
///
/// impl SpanSink for Names {
///     fn take(&self, span: EndedSpan) {
///         self.0.lock().unwrap().push(span.name.into_owned());
///     }
/// }
///
/// let names = Arc::new(Names::default());
/// let sink: Arc<dyn SpanSink> = names.clone();
/// let request = OpenSpan::new(&sink, TraceContext::root(true), None, "request", SpanKind::Server);
/// drop(request.child("step", SpanKind::Internal));
/// drop(request);
/// assert_eq!(*names.0.lock().unwrap(), ["step", "request"]);
/// ```
pub struct OpenSpan(Box<Open>);

struct Open {
    /// There until the end.
    span: Option<EndedSpan>,
    sink: Arc<dyn SpanSink>,
}

impl OpenSpan {
    /// Begins a span. `context` is its own, and `parent` that of the span above it.
    pub fn new(
        sink: &Arc<dyn SpanSink>,
        context: TraceContext,
        parent: Option<&TraceContext>,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
    ) -> OpenSpan {
        let start = time::now();
        let span = EndedSpan {
            context,
            parent: parent.map(TraceContext::span_id),
            name: name.into(),
            kind,
            start,
            end: start,
            attributes: Vec::new(),
            error: None,
        };
        OpenSpan(Box::new(Open { span: Some(span), sink: Arc::clone(sink) }))
    }

    /// Begins a span below the one that the calling fiber works in. Nothing if that is in no trace,
    /// or in one that is not recorded.
    pub fn in_current(sink: &Arc<dyn SpanSink>, name: &'static str, kind: SpanKind) -> Option<OpenSpan> {
        let parent = TraceContext::current().filter(TraceContext::is_sampled)?;
        Some(OpenSpan::new(sink, parent.child(), Some(&parent), name, kind))
    }

    /// Begins a span below this one.
    pub fn child(&self, name: &'static str, kind: SpanKind) -> OpenSpan {
        let parent = self.context();
        OpenSpan::new(&self.0.sink, parent.child(), Some(parent), name, kind)
    }

    fn span(&self) -> &EndedSpan {
        self.0.span.as_ref().expect("it is there until the end")
    }

    fn span_mut(&mut self) -> &mut EndedSpan {
        self.0.span.as_mut().expect("it is there until the end")
    }

    /// The span's context, which is the parent for what is done within the span.
    pub fn context(&self) -> &TraceContext {
        &self.span().context
    }

    /// Says that it began at another time than it was made.
    pub fn began(&mut self, start: Instant) {
        self.span_mut().start = start;
    }

    /// Gives it another name.
    pub fn rename(&mut self, name: impl Into<Cow<'static, str>>) {
        self.span_mut().name = name.into();
    }

    /// Adds an attribute. To be called once for each name.
    pub fn set(&mut self, name: &'static str, value: impl Into<SpanValue>) {
        self.span_mut().attributes.push((name, value.into()));
    }

    /// Says that the work has failed, and with which kind of error.
    pub fn fail(&mut self, error: impl Into<Cow<'static, str>>) {
        self.span_mut().error = Some(error.into());
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        if let Some(mut span) = self.0.span.take() {
            span.end = time::now();
            self.0.sink.take(span);
        }
    }
}

impl fmt::Debug for OpenSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OpenSpan").field(self.span()).finish()
    }
}
