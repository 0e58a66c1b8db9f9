//! The end of a runtime.
//!
//! ```text
//!   1. wait until no fiber is left, at most until the deadline
//!   2. cancel every fiber: each unwinds from its suspension; wait for that, at most GRACE
//!   3. workers without fibers end, and their threads are joined; the others are left to run, and reported
//! ```
//! A worker never ends before its fibers, and a fiber is never torn down from outside: a suspended
//! stack may hold borrows of the thread's own storage, and destructors that only its own thread may
//! run.

use std::fmt;
use std::time::{Duration, Instant};

use super::Runtime;
#[cfg(feature = "diagnostics")]
use crate::diagnostics::dump::{self, FiberDump};
use crate::engine::scheduler::worker::Worker;
use crate::spawning::stop_token_of;

/// How long cancelled fibers may take to unwind.
const GRACE: Duration = Duration::from_secs(1);
/// How long the workers may take to end their threads if no fiber is left. After that, their ports
/// and eventfds are never used again.
const THREAD_GRACE: Duration = Duration::from_secs(5);
/// How long the workers may take to end their threads if fibers are left. Their workers do not end,
/// so the stop waits for all of this time.
const LEFTOVER_THREAD_GRACE: Duration = Duration::from_millis(200);
/// The stopping thread is notified when a fiber ends. It also checks by itself at this interval.
const LOOK: Duration = Duration::from_millis(5);

/// The result of [`Runtime::stop`].
///
/// Displayed, it lists the fibers that would not end, each with what it waits for, since when, and
/// where:
///
/// ```
/// use std::time::Duration;
/// use fiber_runtime::{FiberBuilder, Runtime, shielded, time};
///
/// // SAFETY: no fiber waits while it uses a thread-local.
/// let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
/// let stubborn = || shielded(|| time::sleep(Duration::from_secs(3600)));
/// runtime.handle().spawn_with(FiberBuilder::new().name("stubborn"), stubborn).detach();
/// # while runtime.metrics().workers[0].switches == 0 { std::thread::yield_now(); }
///
/// let report = runtime.stop(Duration::ZERO);
/// assert_eq!(report.leftover[0].name.as_deref(), Some("stubborn"));
/// println!("{report}");
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StopReport {
    /// Fibers that had not ended by the deadline and were cancelled.
    pub cancelled: u64,
    /// Fibers that did not end when they were cancelled. Their workers' threads run on.
    #[cfg(feature = "diagnostics")]
    pub leftover: Vec<FiberDump>,
    /// The number of fibers that did not end and about which nothing is known, because no thread
    /// drives their worker. That happens when the worker belongs to the thread that built the
    /// runtime, and another thread has stopped the runtime. Without the feature `diagnostics`, this
    /// counts all fibers that did not end.
    pub unlisted: u64,
}

impl StopReport {
    /// Whether every fiber ended by itself, in time.
    pub fn is_clean(&self) -> bool {
        self.cancelled == 0 && self.listed() == 0 && self.unlisted == 0
    }

    /// How many of the fibers that did not end are described.
    fn listed(&self) -> usize {
        #[cfg(feature = "diagnostics")]
        return self.leftover.len();
        #[cfg(not(feature = "diagnostics"))]
        0
    }
}

impl fmt::Display for StopReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} fibers cancelled, {} left over", self.cancelled, self.listed())?;
        #[cfg(feature = "diagnostics")]
        for fiber in &self.leftover {
            write!(f, "\n{fiber}")?;
            if !fiber.backtrace.is_empty() {
                write!(f, "\n{}", fiber.backtrace.to_string().trim_end())?;
            }
        }
        match self.unlisted {
            0 => Ok(()),
            #[cfg(feature = "diagnostics")]
            unlisted => write!(f, "\n  and {unlisted} fibers of a worker that no thread drives"),
            #[cfg(not(feature = "diagnostics"))]
            unlisted => write!(f, "\n  and {unlisted} fibers that only the feature `diagnostics` can list"),
        }
    }
}

impl Runtime {
    /// Waits until every fiber has ended, at most for `deadline`; then cancels those that are left;
    /// then ends the workers. Fibers that do not end when cancelled are reported, and their workers
    /// left to run.
    ///
    /// With `use_caller`, on the thread that built the runtime, the thread is worker 0 meanwhile.
    /// In a fiber of this same runtime, it cancels the fibers and does not wait, because the caller
    /// would wait for itself.
    pub fn stop(mut self, deadline: Duration) -> StopReport {
        self.stop_now(deadline)
    }

    pub(super) fn stop_now(&mut self, deadline: Duration) -> StopReport {
        if std::mem::replace(&mut self.stopped, true) {
            return StopReport::default();
        }
        let shared = self.shared.clone();
        let mut report = StopReport::default();
        let inside = Worker::with_current(|worker| std::ptr::eq(worker.shared(), &*shared)) == Some(true);
        shared.begin_stop(std::thread::current());
        stop_token_of(&shared).cancel();
        if inside {
            report.cancelled = shared.metrics().alive();
            shared.begin_cancel();
            shared.begin_shutdown();
            // A thread handle that is dropped detaches.
            self.threads.clear();
            // The worker goes on with its fibers, and is never freed.
            self.caller = None;
            return report;
        }
        if !self.wait_for_fibers(deadline) {
            report.cancelled = shared.metrics().alive();
            shared.begin_cancel();
            if !self.wait_for_fibers(GRACE) {
                self.note_leftovers(&mut report);
            }
        }
        shared.pool.close();
        shared.begin_shutdown();
        let grace = if shared.all_ended() { THREAD_GRACE } else { LEFTOVER_THREAD_GRACE };
        let deadline = Instant::now() + grace;
        let mut all_gone = true;
        for thread in self.threads.iter_mut().filter_map(Option::take) {
            while !thread.is_finished() && Instant::now() < deadline {
                std::thread::park_timeout(Duration::from_micros(100));
            }
            if thread.is_finished() {
                // A worker's panic is a bug of the runtime and has been printed.
                drop(thread.join());
            } else {
                all_gone = false;
            }
        }
        if let Some(caller) = self.caller.take() {
            // The worker cannot be driven from a fiber of another runtime, because that runtime's
            // worker has the thread.
            if caller.is_free_here() {
                // The inbox may still have late wakes of fibers that have ended. Reading it
                // releases their references.
                let _driving = caller.drive();
                caller.worker().read_inbox();
            }
            if caller.is_owner() && caller.worker().is_empty() {
                caller.free();
            } else {
                // The worker's fibers must not be torn down. They run again when the thread that
                // built the runtime ends.
                all_gone = false;
            }
        }
        if all_gone {
            for port in shared.ports() {
                port.release();
            }
        }
        report
    }

    /// True when all fibers have ended in time.
    fn wait_for_fibers(&self, timeout: Duration) -> bool {
        let shared = &self.shared;
        let began = Instant::now();
        let time_is_up = || began.elapsed() >= timeout;
        if let Some(caller) = self.caller_here() {
            let _driving = caller.drive();
            // The caller's worker runs until all fibers have ended. An alarm wakes it regularly, so
            // that it notices the deadline.
            let worker = caller.worker();
            worker.run_until(&|_| {
                worker.set_alarm(LOOK);
                shared.all_ended() || time_is_up()
            });
            return shared.all_ended();
        }
        while !shared.all_ended() {
            if time_is_up() {
                return false;
            }
            std::thread::park_timeout(LOOK.min(timeout.saturating_sub(began.elapsed())));
        }
        true
    }

    /// Describes the fibers that are left. Those of the caller's worker, which the calling thread
    /// does not drive at the moment, stand still.
    #[cfg(feature = "diagnostics")]
    fn note_leftovers(&self, report: &mut StopReport) {
        let left = dump::dump_with(&self.shared, self.caller_here().map(super::CallerWorker::worker));
        (report.leftover, report.unlisted) = (left.fibers, left.unlisted);
    }

    /// Counts the fibers that are left.
    #[cfg(not(feature = "diagnostics"))]
    fn note_leftovers(&self, report: &mut StopReport) {
        report.unlisted = self.shared.metrics().alive();
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        let report = self.stop_now(super::DROP_DEADLINE);
        if report.listed() > 0 || report.unlisted > 0 {
            tracing::warn!("a runtime was dropped, but some of its fibers still run: {report}");
        }
    }
}
