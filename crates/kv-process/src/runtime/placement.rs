//! `Placement`: chooses the workers of Redis clients in a node with two or three workers.
//!
//! Clients on the executor's worker share one job, and wake no other worker. That saves about a
//! third of the CPU time of a single write. So connections stay on worker 0 until it is saturated:
//!
//! ```text
//!   packed ── worker 0 is busy for a period ──► spread ── the node is calm for a second ──► packed
//! ```
//!
//! A connection moves between two requests. A fiber cannot change its worker, so a second fiber
//! serves the connection meanwhile.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use fiber_runtime::sim::is_simulated;
use fiber_runtime::{Handle, time};
use rustix::time::{ClockId, clock_gettime};

use super::has_few_workers;
use super::stop::Stop;

/// The worker of packed connections.
pub const HOME: usize = 0;

/// A moved connection has two stacks, so further connections are spread from their start.
const MAX_MOVABLE: usize = 256;

/// The time over which the load is measured.
const PERIOD: Duration = Duration::from_millis(200);

/// The share of a core at which the first worker is busy. The node is calm if all its threads
/// together use less than [`CALM_PERCENT`]. A worker that waits for a core does not count as busy,
/// because a second one would wait, too.
const BUSY_PERCENT: u64 = 85;
const CALM_PERCENT: u64 = 70;
const CALM_PERIODS: u32 = 5;

/// See the module's documentation. All orderings are relaxed: any worker can serve any connection.
pub struct Placement {
    workers: usize,
    /// Counts the changes, so it is odd while the connections are spread.
    epoch: AtomicU64,
    turns: AtomicUsize,
}

/// The worker of a connection that can move.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seat {
    epoch: u64,
    pub worker: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Packed,
    Spread { calm_periods: u32 },
}

impl Placement {
    /// Returns the placement for the current runtime, if its connections move. A simulation has one
    /// worker, and acts as if it had two.
    pub fn new() -> Option<Placement> {
        let workers = if is_simulated() { 2 } else { Handle::current().workers() };
        (workers > 1 && has_few_workers()).then(|| Placement::among(workers))
    }

    fn among(workers: usize) -> Placement {
        Placement { workers, epoch: AtomicU64::new(0), turns: AtomicUsize::new(0) }
    }

    /// Returns the worker for a new connection beside `open` others, if that connection must stay
    /// there. Otherwise it begins at [`HOME`].
    pub fn fixed_worker(&self, open: usize) -> Option<usize> {
        (open >= MAX_MOVABLE).then(|| self.next_worker())
    }

    /// Whether `seat` was chosen after the last change.
    #[inline]
    pub fn is_current(&self, seat: Seat) -> bool {
        seat.epoch == self.epoch.load(Relaxed)
    }

    /// Chooses the seat of a connection. Idle connections do not ask, so the busy ones are even.
    pub fn seat(&self) -> Seat {
        let epoch = self.epoch.load(Relaxed);
        Seat { epoch, worker: if epoch.is_multiple_of(2) { HOME } else { self.next_worker() } }
    }

    fn next_worker(&self) -> usize {
        self.turns.fetch_add(1, Relaxed) % self.workers
    }

    /// Follows the load until `stop` begins. It runs on the worker [`HOME`].
    pub fn follow_load(&self, stop: &Stop) {
        let mut state = State::Packed;
        while !stop.has_begun() {
            let next = state.next(busy_percent(state.clock(), || stop.tick(PERIOD)));
            if (next == State::Packed) != (state == State::Packed) {
                tracing::debug!(target: "kvserver::runtime::placement", ?next, "clients change their workers");
                self.epoch.fetch_add(1, Relaxed);
            }
            state = next;
        }
    }
}

impl State {
    /// The CPU time that decides on the next state.
    fn clock(self) -> ClockId {
        if self == State::Packed { ClockId::ThreadCPUTime } else { ClockId::ProcessCPUTime }
    }

    /// Returns the state after a period in which its clock has counted `percent` of a core.
    fn next(self, percent: u64) -> State {
        match self {
            State::Packed if percent < BUSY_PERCENT => State::Packed,
            State::Spread { calm_periods } if percent < CALM_PERCENT => {
                let calm_periods = calm_periods + 1;
                if calm_periods < CALM_PERIODS { State::Spread { calm_periods } } else { State::Packed }
            }
            State::Packed | State::Spread { .. } => State::Spread { calm_periods: 0 },
        }
    }
}

/// Returns the share of a core that `clock` counts during `wait`. A simulation draws it.
fn busy_percent(clock: ClockId, wait: impl FnOnce()) -> u64 {
    if is_simulated() {
        wait();
        return if fiber_runtime::random().is_multiple_of(8) { 100 } else { 0 };
    }
    let cpu_time = || Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    let began = time::now();
    let before = cpu_time();
    wait();
    let passed = (time::now() - began).max(PERIOD);
    (100.0 * cpu_time().saturating_sub(before).div_duration_f64(passed)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_packed_after(loads: &[u64]) -> bool {
        loads.iter().fold(State::Packed, |state, percent| state.next(*percent)) == State::Packed
    }

    #[test]
    fn connections_spread_after_one_busy_period_and_return_after_a_calm_second() {
        assert!(is_packed_after(&[84; 10]));
        assert!(!is_packed_after(&[85]));
        assert!(!is_packed_after(&[85; 10]), "the same load on two workers");
        assert!(!is_packed_after(&[85, 0, 0, 0, 0, 70, 0, 0, 0, 0]));
        assert!(is_packed_after(&[85, 69, 69, 69, 69, 69]));
    }

    #[test]
    fn spread_connections_get_the_workers_in_turn() {
        let placement = Placement::among(3);
        let workers = || [(); 4].map(|()| placement.seat().worker);
        assert!(placement.is_current(Seat::default()));
        assert_eq!(workers(), [HOME; 4]);
        placement.epoch.store(1, Relaxed);
        assert!(!placement.is_current(Seat::default()) && placement.is_current(placement.seat()));
        assert_eq!(workers(), [1, 2, 0, 1]);
        assert_eq!([MAX_MOVABLE - 1, MAX_MOVABLE].map(|open| placement.fixed_worker(open)), [None, Some(2)]);
    }
}
