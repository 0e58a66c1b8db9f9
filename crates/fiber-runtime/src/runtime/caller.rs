//! The worker of the thread that built the runtime
//! ([`Builder::use_caller`](super::Builder::use_caller)), and the end of that thread.
//!
//! The thread drives its worker inside `block_on` and `stop` only. Between two calls the started
//! fibers of the worker are suspended. They may borrow from the thread's thread-locals, and lend
//! them to fibers of other workers. So the thread must not end before them (rule R2 of
//! [`soundness`](crate::soundness)):
//!
//! ```text
//!   block_on returns, and fibers are left        registers `end_fibers` as a destructor of the thread
//!   the thread ends                              the C library calls the newest destructor first
//!     end_fibers                                 cancels the fibers and drives the worker until they have ended
//!     destructors of older thread-locals         nothing borrows from them any more
//! ```
//! A fiber can borrow only from thread-locals that exist when `block_on` returns. Destructors run
//! in reverse order of registration. So this module registers its destructor again after each call,
//! to make it run before theirs. [`thread_end`] counts registrations, so that is done only if there
//! were others in between.
//!
//! The main thread is left alone: its end is the end of the process, which waits for no thread. The
//! same holds for a thread that calls `exit`.

use std::cell::Cell;
use std::io::Write;
use std::marker::PhantomData;
use std::ptr::{NonNull, null};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

use crate::engine::scheduler::port::State;
use crate::engine::scheduler::worker::{Entered, Worker};
use crate::engine::stack::overflow::AlternateStack;
use crate::sys::thread_end;

/// How long an ending thread waits for its fibers before it reports that it is waiting.
const GRACE: Duration = Duration::from_secs(1);

/// The worker that the building thread drives, inside `block_on` and `stop` only.
pub(super) struct CallerWorker {
    /// The worker is owned through this pointer. It comes from a box, and [`CallerWorker::free`]
    /// frees it.
    worker: NonNull<Worker>,
    owner: ThreadId,
    driven: Cell<bool>,
    end: Cell<Option<&'static ThreadEnd>>,
    not_sync: PhantomData<*mut ()>,
}

/// The object that the thread's destructor gets. It is never freed, because the thread's list of
/// destructors points to it. Only the owning thread uses it.
struct ThreadEnd {
    /// Null when the worker is gone.
    worker: Cell<*const Worker>,
    /// The thread's count of registered destructors after this module's latest registration, if the
    /// hook counts them.
    registered: Cell<Option<u32>>,
}

// SAFETY: the worker is touched by the thread `owner` only (`is_free_here`, `end_fibers`);
// elsewhere it is never looked into nor freed. The same holds for `end`.
unsafe impl Send for CallerWorker {}
// SAFETY: as above.
unsafe impl Sync for CallerWorker {}

impl CallerWorker {
    /// The calling thread drives `worker` from now on.
    pub(super) fn new(worker: Worker) -> Self {
        CallerWorker {
            worker: NonNull::from(Box::leak(Box::new(worker))),
            owner: std::thread::current().id(),
            driven: Cell::new(false),
            end: Cell::new(None),
            not_sync: PhantomData,
        }
    }

    /// The worker. Only the thread that drives it may look into it.
    pub(super) fn worker(&self) -> &Worker {
        // SAFETY: it is freed by `free` only, which consumes this.
        unsafe { self.worker.as_ref() }
    }

    /// Whether the calling thread is the one that may drive the worker.
    pub(super) fn is_owner(&self) -> bool {
        self.owner == std::thread::current().id()
    }

    /// Whether the calling thread may drive the worker now.
    pub(super) fn is_free_here(&self) -> bool {
        self.is_owner() && !self.driven.get() && Worker::with_current(|_| ()).is_none()
    }

    /// Makes the calling thread the worker's until the guard drops.
    pub(super) fn drive(&self) -> Driving<'_> {
        self.driven.set(true);
        Driving { caller: self, _running: Running::begin(self.worker()) }
    }

    /// Frees the worker, whose fibers have all ended. Called by the owner.
    pub(super) fn free(self) {
        if let Some(end) = self.end.get() {
            end.worker.set(null());
        }
        // SAFETY: made from a box in `new`, and consumed with this. The end of the thread finds
        // null.
        drop(unsafe { Box::from_raw(self.worker.as_ptr()) });
    }

    /// Ensures that the thread does not end before its remaining fibers.
    fn hold_thread(&self) {
        if !self.worker().has_started_fibers() || thread_end::is_main_thread() {
            return;
        }
        let end = self.end.get().unwrap_or_else(|| {
            let end = ThreadEnd { worker: Cell::new(self.worker.as_ptr()), registered: Cell::new(None) };
            let end: &'static ThreadEnd = Box::leak(Box::new(end));
            self.end.set(Some(end));
            end
        });
        if end.registered.get().is_none_or(|count| thread_end::registrations() != count) {
            let before = thread_end::registrations();
            // SAFETY: `end_fibers` takes a pointer to a `ThreadEnd`, which lives for ever.
            unsafe { thread_end::register(end_fibers, std::ptr::from_ref(end).cast_mut().cast()) };
            // A hook counts the registrations. If it has not seen this one, it does not see those
            // of other code either.
            let after = thread_end::registrations();
            end.registered.set((after != before).then_some(after));
        }
    }
}

/// The caller's worker while a thread drives it.
pub(super) struct Driving<'a> {
    caller: &'a CallerWorker,
    _running: Running<'a>,
}

impl Drop for Driving<'_> {
    fn drop(&mut self) {
        self.caller.driven.set(false);
        self.caller.hold_thread();
    }
}

/// A worker that the calling thread drives.
struct Running<'a> {
    worker: &'a Worker,
    _entered: Entered<'a>,
    _alternate: AlternateStack,
}

impl<'a> Running<'a> {
    fn begin(worker: &'a Worker) -> Self {
        let alternate = AlternateStack::for_this_thread();
        let entered = worker.enter();
        worker.port().set_state(State::Running);
        crate::engine::scheduler::alarm::worker_awake();
        Running { worker, _entered: entered, _alternate: alternate }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.worker.port().set_state(State::Away);
    }
}

/// Ends the fibers that may borrow from the thread's thread-locals. This is the destructor that
/// runs when the thread ends.
///
/// # Safety
/// `end` is a `ThreadEnd` of the calling thread.
unsafe extern "C" fn end_fibers(end: *mut u8) {
    // SAFETY: the caller meets this function's conditions; it is never freed.
    let end = unsafe { &*end.cast::<ThreadEnd>() };
    // SAFETY: null, or the worker, which only this thread frees.
    let Some(worker) = (unsafe { end.worker.get().as_ref() }) else { return };
    // The end of the process waits for no fiber. A fiber that calls `exit` is still on its stack.
    if !worker.has_started_fibers() || thread_end::is_exit() || Worker::with_current(|_| ()).is_some() {
        return;
    }
    let _running = Running::begin(worker);
    let began = Instant::now();
    let has_warned = Cell::new(false);
    // The worker is marked before any fiber runs, because the thread-locals that were registered
    // after this destructor are already gone.
    worker.ending.set(true);
    worker.cancel_all();
    worker.run_until(&|worker| {
        if !worker.has_started_fibers() {
            return true;
        }
        if began.elapsed() < GRACE {
            worker.set_alarm(GRACE);
        } else if !has_warned.replace(true) {
            let fibers = worker.leftovers().join(", ");
            let _ = writeln!(
                std::io::stderr(),
                "fiber-runtime: a thread waits at its end for fibers that it ran and that may use its thread-locals; they \
                 were cancelled and go on: {fibers}"
            );
        }
        false
    });
    worker.ending.set(false);
}
