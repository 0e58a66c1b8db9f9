//! `tracing` spans that belong to the fiber that entered them.
//!
//! A subscriber keeps the spans that are entered per *thread*, and a worker's fibers share its
//! thread. With the feature `hook`, each fiber is a thread of its own for `tracing-subscriber`. So
//! `tracing_subscriber::fmt().init()` is enough, and `span.enter()` across a wait is right.
//!
//! [`FiberSubscriber`] is for the other cases: a program without that feature or without symbols,
//! and a subscriber or layer with thread-locals of its own, such as `tracing-opentelemetry`. It
//! remembers, per fiber, what is entered: when the fiber leaves its worker the spans are exited,
//! innermost first, and when it is back they are entered again.
//!
//! ```
//! use tracing_subscriber::layer::SubscriberExt;
//!
//! let subscriber = tracing_subscriber::registry().with(tracing_subscriber::fmt::layer());
//! let subscriber = fiber_runtime::trace::FiberSubscriber::new(subscriber);
//! tracing::subscriber::set_global_default(subscriber).expect("no subscriber is set");
//! ```
//!
//! - A new fiber has no open span, as a new thread has none. To take one along, move it:
//!   `spawn(move || span.in_scope(work))`.
//! - Spans that a thread has open while it drives a worker (`use_caller`, a simulation) are not
//!   open in the fibers.
//! - A span that is still entered when its fiber ends (its guard was leaked) is exited then.
//! - A fiber that has never entered a span pays nothing. One that has takes the longer way through
//!   every switch (20 to 40 ns for two fibers that wake each other, release build on a busy
//!   machine), with two calls of the subscriber for each span that is open meanwhile.
//! - What the subscriber does while it handles a span or an event blocks the worker rather than
//!   parking the fiber, so its locks are not held across a switch. It should write to files, pipes
//!   or memory, not to a slow peer.
//! - Set it as the *global* default. `with_default` and `set_default` choose a subscriber for the
//!   thread: a fiber that waits inside of them leaves it to others, and there is no way to see that
//!   from here.

use std::any::TypeId;
use std::sync::Arc;

use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Metadata, Subscriber, level_filters::LevelFilter};
use tracing_core::span::Current;

use crate::engine::fiber::plain_calls::disabled;
use crate::engine::fiber::spans::with_spans;
#[cfg(any(feature = "diagnostics", feature = "hook"))]
pub(crate) use crate::engine::report::has_subscriber;
#[cfg(feature = "hook")]
pub(crate) use crate::engine::report::report_on_thread;

/// A subscriber whose entered spans belong to fibers. See the [module's documentation](self).
#[derive(Debug)]
pub struct FiberSubscriber<S> {
    inner: Arc<S>,
}

impl<S: Subscriber + Send + Sync> FiberSubscriber<S> {
    /// Wraps `inner`, with all its layers.
    pub fn new(inner: S) -> Self {
        FiberSubscriber { inner: Arc::new(inner) }
    }

    /// The wrapped subscriber.
    pub fn inner(&self) -> &S {
        &self.inner
    }
}

impl<S: Subscriber + Send + Sync> Subscriber for FiberSubscriber<S> {
    fn on_register_dispatch(&self, dispatch: &Dispatch) {
        self.inner.on_register_dispatch(dispatch);
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.inner.register_callsite(metadata)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.inner.enabled(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.inner.max_level_hint()
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        disabled(|| self.inner.new_span(attributes))
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        disabled(|| self.inner.record(span, values));
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        disabled(|| self.inner.record_follows_from(span, follows));
    }

    fn event_enabled(&self, event: &Event<'_>) -> bool {
        self.inner.event_enabled(event)
    }

    fn event(&self, event: &Event<'_>) {
        disabled(|| self.inner.event(event));
    }

    fn enter(&self, span: &Id) {
        with_spans(|spans| spans.push(span, &self.inner));
        disabled(|| self.inner.enter(span));
    }

    fn exit(&self, span: &Id) {
        with_spans(|spans| spans.remove(span));
        disabled(|| self.inner.exit(span));
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.inner.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        disabled(|| self.inner.try_close(span))
    }

    fn current_span(&self) -> Current {
        self.inner.current_span()
    }

    unsafe fn downcast_raw(&self, id: TypeId) -> Option<*const ()> {
        if id == TypeId::of::<Self>() {
            return Some(std::ptr::from_ref(self).cast());
        }
        // SAFETY: the inner subscriber answers for itself and for what it wraps.
        unsafe { self.inner.downcast_raw(id) }
    }
}
