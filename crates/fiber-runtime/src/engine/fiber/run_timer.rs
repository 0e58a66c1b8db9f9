//! `time_runs`: measures how long a piece of code keeps its worker from other fibers.
//!
//! A *run* lasts from a resume of a fiber to its next suspension. The worker has the figures of the
//! running fiber. A suspended fiber keeps them on its stack, so fibers that are not timed pay
//! nothing.

use std::cell::Cell;
use std::fs::File;
use std::io::Read;
use std::time::Duration;

use super::plain_calls;
use crate::engine::scheduler::worker::Worker;

/// From a run of this length on, the time in which the system ran other threads is subtracted.
const CHECKED_NANOS: u64 = 1_000_000;
/// The age at which a new run reads the thread's time in the run queue again. The subtracted time
/// can be too long by as much.
const READING_NANOS: u64 = 50_000_000;

/// How long code has held its worker, by computing or by blocking the thread. See [`time_runs`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    total_nanos: u64,
    longest_nanos: u64,
}

impl Runs {
    /// The sum of all runs.
    #[inline]
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.total_nanos)
    }

    /// The longest run: other fibers of the worker had to wait for this long.
    #[inline]
    pub fn longest(&self) -> Duration {
        Duration::from_nanos(self.longest_nanos)
    }
}

/// Calls `body`, and stores in `runs` how long it has held the worker, also if it unwinds.
///
/// Waits that park the fiber do not count, and neither do nested calls of this function. A long
/// run does not include the time in which its thread waited for a CPU. In a simulation and outside
/// fibers, the times are zero.
///
/// ```
/// use fiber_runtime::{Runs, hook, time_runs};
/// use std::time::Duration;
///
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let mut runs = Runs::default();
/// time_runs(&mut runs, || hook::disabled(|| std::thread::sleep(Duration::from_millis(100))));
/// assert!(runs.longest() > Duration::from_millis(10));
/// # });
/// ```
#[inline]
pub fn time_runs<T>(runs: &mut Runs, body: impl FnOnce() -> T) -> T {
    let _timing = Timing::begin(runs);
    body()
}

/// Ends the measurement when it is dropped.
struct Timing<'a> {
    runs: &'a mut Runs,
    /// The figures of an enclosing measurement.
    outer: Option<Runs>,
}

impl Timing<'_> {
    fn begin(runs: &mut Runs) -> Timing<'_> {
        let outer = Worker::with_current_fiber(|worker, fiber| {
            let outer = worker.pause_timing();
            if worker.sim().is_none() {
                fiber.flags.set_timed();
                worker.begin_run(Runs::default());
            }
            outer
        });
        Timing { runs, outer: outer.flatten() }
    }
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        let runs = Worker::with_current(|worker| {
            let runs = worker.pause_timing();
            worker.resume_timing(self.outer);
            runs
        });
        *self.runs = runs.flatten().unwrap_or_default();
    }
}

/// A worker's part of the measurement. The beginning of the run is its counter `timed_since`.
#[derive(Default)]
pub(crate) struct RunTimer {
    /// The earlier runs of the running fiber.
    runs: Cell<Runs>,
    /// The time that the thread has spent in the kernel's run queue, and when that was read.
    queued_nanos: Cell<u64>,
    read_at: Cell<Option<u64>>,
}

impl RunTimer {
    /// Returns how long the thread has waited for a CPU since the last call.
    #[cold]
    fn read_queued(&self, now: u64) -> u64 {
        self.read_at.set(Some(now));
        let Some(queued) = plain_calls::disabled(queued_nanos) else { return 0 };
        queued.saturating_sub(self.queued_nanos.replace(queued))
    }
}

impl Worker {
    /// Ends the run of the current fiber. Returns its figures if the fiber is timed.
    #[inline]
    pub(super) fn pause_timing(&self) -> Option<Runs> {
        let since = self.counters().timed_since.get();
        (since != 0).then(|| self.end_run(since))
    }

    /// Begins a run of the current fiber, with the result of [`Worker::pause_timing`].
    #[inline]
    pub(super) fn resume_timing(&self, runs: Option<Runs>) {
        if let Some(runs) = runs {
            self.begin_run(runs);
        }
    }

    fn begin_run(&self, runs: Runs) {
        let timer = &self.run_timer;
        let now = self.clock().nanos(self.now());
        if timer.read_at.get().is_none_or(|at| now.saturating_sub(at) > READING_NANOS) {
            timer.read_queued(now);
        }
        timer.runs.set(runs);
        self.counters().timed_since.set(now.max(1));
    }

    fn end_run(&self, since: u64) -> Runs {
        self.counters().timed_since.set(0);
        let now = self.clock().nanos(self.now());
        let mut nanos = now.saturating_sub(since);
        if nanos >= CHECKED_NANOS {
            nanos = nanos.saturating_sub(self.run_timer.read_queued(now));
        }
        let Runs { total_nanos, longest_nanos } = self.run_timer.runs.get();
        Runs { total_nanos: total_nanos + nanos, longest_nanos: longest_nanos.max(nanos) }
    }
}

/// Returns the time that the calling thread has spent in the run queue, if the kernel reports it.
fn queued_nanos() -> Option<u64> {
    // The file has the nanoseconds on a CPU, the nanoseconds in the run queue, and the number of
    // time slices.
    let mut text = [0; 64];
    let length = File::open("/proc/thread-self/schedstat").ok()?.read(&mut text).ok()?;
    str::from_utf8(&text[..length]).ok()?.split_ascii_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Handle, Runtime, spawn_local, yield_last, yield_now};

    const HOLD: Duration = Duration::from_millis(100);

    fn hold() {
        plain_calls::disabled(|| std::thread::sleep(HOLD));
    }

    #[test]
    fn runs_of_other_fibers_are_not_counted() {
        let waits: [fn(); 3] = [yield_now, yield_last, || crate::time::sleep(HOLD / 100)];
        crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
            for wait in waits {
                let mut runs = Runs::default();
                let other = spawn_local(|| Handle::current().longest_timed_run());
                time_runs(&mut runs, || {
                    hold();
                    wait();
                    hold();
                    assert!(Handle::current().longest_timed_run() >= HOLD);
                });
                assert_eq!(other.join().unwrap(), Duration::ZERO);
                assert!(Duration::ZERO < runs.longest() && runs.longest() < runs.total(), "{runs:?}");
            }
            assert_eq!(Handle::current().longest_timed_run(), Duration::ZERO);
        });
    }
}
