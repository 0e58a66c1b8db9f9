//! `Extras`: state that only some fibers have. It is allocated on first use, so it costs all other
//! fibers one null pointer.
//!
//! Only the fiber's worker uses it; before the fiber starts, only the owner of the fiber. A switch
//! reads a bit of [`Flags`](super::cancel::Flags) to see whether it must look here.

use std::cell::{Cell, OnceCell};
use std::ptr::NonNull;

use super::deadline::Limits;
use super::foreign::Waits;
use super::header::Header;
use super::local::Locals;
use super::park::Visitor;
use super::priority::Priority;
use super::spans::Spans;
#[cfg(feature = "hook")]
use super::thread_locals::Private;
use super::tracker::Trackers;
use crate::engine::scheduler::balance::Arrival;

/// The optional state of one fiber.
#[derive(Default)]
pub(crate) struct Extras {
    /// An I/O call has failed with `Cancelled`.
    pub(super) is_cancel_reported: Cell<bool>,
    /// The cancellation has ended a hooked sleep.
    #[cfg(feature = "hook")]
    pub(super) cancel_cut_sleep: Cell<bool>,
    /// The last scope whose deadline has ended a hooked sleep.
    #[cfg(feature = "hook")]
    pub(super) scope_cut_sleep: Cell<u64>,
    pub(super) limits: Limits,
    pub(super) locals: Locals,
    pub(crate) spans: Spans,
    pub(super) priority: Cell<Priority>,
    /// Whether the fiber's start has been put off once because of its low priority.
    pub(super) deferred: Cell<bool>,
    #[cfg(feature = "hook")]
    pub(crate) thread_locals: Private,
    /// The locks of C libraries that the fiber holds while it is suspended.
    #[cfg(feature = "hook")]
    pub(super) locks: Cell<Vec<usize>>,
    trackers: Cell<Trackers>,
    /// Counts the fiber at its worker until it starts. It is set only if the worker was chosen by
    /// its load.
    arrival: Cell<Option<Arrival>>,
    /// The waits of a simulated fiber inside libc calls. The first call that may wait creates them.
    pub(super) foreign: OnceCell<Box<Waits>>,
    /// Set while a simulation resumes the fiber only for this call.
    pub(crate) visitor: Cell<Option<NonNull<Visitor<'static>>>>,
    /// Whether a simulated fiber has started a real thread.
    #[cfg(feature = "hook")]
    pub(crate) has_started_thread: Cell<bool>,
}

impl Extras {
    /// The fiber is about to leave the processor. Runs on the fiber's stack; must not suspend or
    /// unwind.
    #[inline(always)]
    pub(super) fn leave(&self) {
        if self.spans.are_open() {
            self.spans.leave();
        }
        #[cfg(feature = "hook")]
        if self.thread_locals.are_in_use() {
            self.thread_locals.exchange();
        }
    }

    /// The fiber is back on the processor. Runs on the fiber's stack, and must not suspend or
    /// unwind.
    #[inline(always)]
    pub(super) fn enter(&self) {
        #[cfg(feature = "hook")]
        if self.thread_locals.are_in_use() {
            self.thread_locals.exchange();
        }
        if self.spans.are_open() {
            self.spans.enter();
        }
    }

    /// Sets the `trackers` that are notified of the fiber's end, while the fiber is being created.
    pub(super) fn set_trackers(&self, trackers: Trackers) {
        self.trackers.set(trackers);
    }

    /// Records that the fiber is on its way to a worker that was chosen by its load.
    pub(super) fn set_arrival(&self, arrival: Option<Arrival>) {
        self.arrival.set(arrival);
    }

    /// Records that the fiber has reached its worker, whose load includes the fiber from now on.
    pub(crate) fn arrive(&self) {
        drop(self.arrival.take());
    }

    /// The fiber's closure has returned, and no waiter knows it yet. Runs on the fiber's stack.
    #[cold]
    pub(crate) fn finish(&self) {
        self.locals.close();
        self.spans.close();
        #[cfg(feature = "hook")]
        self.thread_locals.end();
    }

    /// Cleans up after the fiber's result has been stored or dropped. Runs on the fiber's stack, if
    /// it had one.
    #[cold]
    pub(crate) fn end(&self, id: u64) {
        // The destructor of a dropped result may have created thread-locals again.
        #[cfg(feature = "hook")]
        self.thread_locals.end();
        self.arrive();
        self.trackers.take().leave(id);
    }

    /// Whether the fiber belongs to a scope or a set.
    pub(crate) fn has_owner(&self) -> bool {
        let trackers = self.trackers.take();
        let has_owner = trackers.owner.is_some();
        self.trackers.set(trackers);
        has_owner
    }

    /// A simulation has leaked the fiber.
    pub(crate) fn leak(&self, id: u64) {
        let mut trackers = self.trackers.take();
        trackers.owner.take_if(|owner| owner.lends());
        trackers.leave(id);
    }

    /// When the fiber's waits end at the latest, in the worker's nanoseconds.
    pub(super) fn limit(&self) -> Option<u64> {
        self.limits.get()
    }
}

impl Header {
    /// The fiber's extras, made now if it had none.
    pub(crate) fn extras(&self) -> &Extras {
        self.extras.get_or_init(Box::default)
    }
}
