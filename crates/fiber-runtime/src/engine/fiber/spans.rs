//! The `tracing` spans that a fiber has entered. They are exited while the fiber is suspended. See
//! [`crate::trace`].

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tracing::Subscriber;
use tracing::span::Id;

use super::plain_calls::disabled;
use crate::engine::scheduler::worker::Worker;

/// A span that is entered, and the subscriber that is to be notified.
struct Open {
    span: Id,
    subscriber: Arc<dyn Subscriber + Send + Sync>,
}

/// The spans that a fiber, or a thread outside of fibers, has entered and not exited, outermost
/// first.
#[derive(Default)]
pub(crate) struct Spans {
    open: RefCell<Vec<Open>>,
    /// The length of `open`.
    count: Cell<usize>,
    /// A subscriber is being notified of a switch. Spans that it enters and exits meanwhile are not
    /// recorded, and a switch meanwhile is not reported.
    switching: Cell<bool>,
}

impl Spans {
    const fn new() -> Self {
        Spans { open: RefCell::new(Vec::new()), count: Cell::new(0), switching: Cell::new(false) }
    }

    /// Whether a switch is to be reported.
    #[inline(always)]
    pub(crate) fn are_open(&self) -> bool {
        self.count.get() != 0
    }

    pub(crate) fn push<S: Subscriber + Send + Sync>(&self, span: &Id, subscriber: &Arc<S>) {
        if !self.switching.get() {
            let subscriber: Arc<dyn Subscriber + Send + Sync> = subscriber.clone();
            self.open.borrow_mut().push(Open { span: span.clone(), subscriber });
            self.count.set(self.count.get() + 1);
        }
    }

    pub(crate) fn remove(&self, span: &Id) {
        if !self.switching.get() {
            let mut open = self.open.borrow_mut();
            // Guards may be dropped in any order.
            if let Some(at) = open.iter().rposition(|open| open.span == *span) {
                open.remove(at);
                self.count.set(open.len());
            }
        }
    }

    /// Exits what is open, innermost first: the fiber is about to leave its worker.
    #[cold]
    pub(crate) fn leave(&self) {
        self.notify(|open| open.iter().rev().for_each(|open| open.subscriber.exit(&open.span)));
    }

    /// Enters the open spans again, outermost first, when the fiber is resumed.
    #[cold]
    pub(crate) fn enter(&self) {
        self.notify(|open| open.iter().for_each(|open| open.subscriber.enter(&open.span)));
    }

    /// Exits all open spans permanently: the fiber has ended.
    pub(crate) fn close(&self) {
        self.leave();
        self.count.set(0);
        drop(self.open.take());
    }

    fn notify(&self, call: impl Fn(&[Open])) {
        if self.switching.get() || !self.are_open() {
            return;
        }
        self.switching.set(true);
        // A switch must not unwind. If a subscriber panics, the panic hook has reported that.
        let _ = catch_unwind(AssertUnwindSafe(|| disabled(|| call(&self.open.borrow()))));
        self.switching.set(false);
    }
}

thread_local! {
    /// The spans of a thread outside of fibers.
    static THREAD: Spans = const { Spans::new() };
}

/// Calls `change` with the spans of the calling fiber, or of the thread.
pub(crate) fn with_spans(change: impl Fn(&Spans)) {
    let in_fiber = Worker::with_current_fiber(|_, fiber| {
        fiber.flags.set_spanned();
        change(&fiber.extras().spans);
    });
    if in_fiber.is_none() {
        // A thread that is being torn down does not drive a worker any more.
        let _ = THREAD.try_with(change);
    }
}

/// Exits the spans of a thread that begins to drive a worker. They are entered again when the guard
/// is dropped.
pub(crate) fn leave_thread() -> ThreadSpans {
    let _ = THREAD.try_with(Spans::leave);
    ThreadSpans(())
}

/// The guard that [`leave_thread`] returns.
pub(crate) struct ThreadSpans(());

impl Drop for ThreadSpans {
    fn drop(&mut self) {
        let _ = THREAD.try_with(Spans::enter);
    }
}
