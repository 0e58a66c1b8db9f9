//! Placement by load, for fibers that run for long: a started fiber never changes its worker, so it
//! should start on the right one.
//!
//! A worker's load is the sum of its living fibers, its ready fibers, and the fibers that were sent
//! to it by load and have not begun. Ready fibers count twice, because they want the processor now.
//! The fibers that were sent make a burst of spawns spread, because the worker's own counters
//! include a fiber only when it starts.
//!
//! The un-started fibers in a worker's queues are not counted. Those that were sent by load would
//! be counted twice. A worker also publishes the length of its queues only from time to time, so it
//! would seem to have fibers that have already begun, and would get too few of the next ones. A
//! spawn on any worker ([`super::shared`]) needs no placement by load, because idle workers steal
//! fibers that have not started.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::port::{Port, State};
use super::random::thread_random;
use super::shared::Shared;

/// With more workers than this, two taken at random are compared instead of all: the better of two
/// is nearly as good, and reading every worker's counters would cost more than the spawn.
const SCAN: usize = 8;

/// Counts a fiber on its way to a worker. It is dropped when the fiber begins, or when the fiber
/// will never begin.
pub(crate) struct Arrival {
    port: &'static Port,
    worker: usize,
}

impl Arrival {
    pub(crate) fn worker(&self) -> usize {
        self.worker
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        // Relaxed, here and below: the count only decides where the next fiber goes.
        self.port.arriving.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    /// Chooses the least loaded worker of `among`, or of all workers if none of those exists. That
    /// worker's load includes the new fiber from now on.
    pub(crate) fn least_loaded(&self, among: Range<usize>) -> Arrival {
        let all = self.ports().len();
        let existing = among.start..among.end.min(all);
        let (first, count) = if existing.is_empty() { (0, all) } else { (existing.start, existing.len()) };
        let random = thread_random();
        let start = (random >> 32) as usize % count;
        let worker = if count <= SCAN {
            // The scan begins at a random worker, so that workers with equal loads get equal
            // shares.
            let workers = (0..count).map(|at| first + (start + at) % count);
            workers.min_by_key(|&worker| self.load(worker)).unwrap_or(first)
        } else {
            let other = (start + 1 + random as u32 as usize % (count - 1)) % count;
            first + if self.load(first + other) < self.load(first + start) { other } else { start }
        };
        let port = self.ports()[worker];
        port.arriving.fetch_add(1, Ordering::Relaxed);
        Arrival { port, worker }
    }

    /// Returns a key by which the best worker sorts first. A worker without a thread comes last,
    /// and among equal loads a sleeping worker comes first.
    fn load(&self, worker: usize) -> (bool, u64, bool) {
        let port = self.ports()[worker];
        let counters = &port.counters;
        let alive = counters.started.get().saturating_sub(counters.ended.get());
        let state = port.state();
        let arriving = port.arriving.load(Ordering::Relaxed);
        (state == State::Away, alive + counters.runnable.get() + arriving, state != State::Parked)
    }
}
