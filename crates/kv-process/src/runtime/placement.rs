//! `Placement`: gives Redis clients the fewest workers that carry their load.
//!
//! Clients on the executor's worker share one job, and wake no other worker. That saves about a
//! third of the CPU time of a single write. So a node begins with worker 0, doubles the number of
//! its workers after each saturated period, and halves it after a calm second:
//!
//! | workers in use | 1 | 2 | 4 | 8 |
//! |---|---|---|---|---|
//! | those with clients | 0 | 0, 1 | 1 to 3 | 1 to 7 |
//!
//! A connection moves between two requests. A fiber cannot change its worker, so a second fiber
//! serves the connection meanwhile.
//!
//! | When | The node |
//! |---|---|
//! | a worker with clients is awake for 85 % of 0.2 s, and the workers in use for 50 % on average | doubles the number of workers in use. From four on, the first worker gets no clients. |
//! | half of the workers would be awake for less than 70 % of a second | halves it |
//!
//! A connection that is opened beside 1,024 others, or subscribes beside 64 others, stays on any
//! worker. A node whose workers together get less than 85 % of a core takes no further worker.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fiber_runtime::sim::is_simulated;
use fiber_runtime::{FiberBuilder, Handle, time};
use rustix::time::{ClockId, clock_gettime};

use super::HOME;
use super::stop::Stop;

/// A moved connection has two stacks, so further connections stay on any worker.
const MAX_MOVABLE: usize = 1024;

/// With this number of workers in use, the writes have [`HOME`] to themselves.
const MANY_WORKERS: usize = 4;

/// The time over which the load is measured.
const PERIOD: Duration = Duration::from_millis(200);

/// The share of a period in which a saturated worker is awake, and the most for a calm one.
const BUSY_PERCENT: u64 = 85;
const CALM_PERCENT: u64 = 70;
const CALM_PERIODS: u32 = 5;

/// No further worker helps one busy connection, so the mean of all workers in use must reach this.
const SHARED_PERCENT: u64 = 50;

/// See the module's documentation. All orderings are relaxed: any worker can serve any connection.
pub struct Placement {
    workers: usize,
    in_use: AtomicUsize,
    turns: AtomicUsize,
}

/// The worker of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seat {
    /// The workers that were in use when it was chosen.
    in_use: usize,
    pub worker: usize,
    /// Whether the connection follows the [`Placement`].
    pub is_movable: bool,
}

/// What a worker has done in a period, in per cent.
#[derive(Clone, Copy, Debug)]
struct Load {
    running: u64,
    /// Running, or waiting for a core.
    awake: u64,
}

#[derive(Clone, Copy, Debug)]
struct State {
    in_use: usize,
    calm_periods: u32,
}

impl Placement {
    /// Returns the placement for the current runtime, if its connections move. A simulation has one
    /// worker, and acts as if it had two.
    pub fn new() -> Option<Placement> {
        let workers = if is_simulated() { 2 } else { Handle::current().workers() };
        (workers > 1).then(|| Placement::among(workers))
    }

    fn among(workers: usize) -> Placement {
        Placement { workers, in_use: AtomicUsize::new(1), turns: AtomicUsize::new(0) }
    }

    /// Chooses the seat of a new connection beside `open` others.
    pub fn first_seat(&self, open: usize) -> Seat {
        if open < MAX_MOVABLE { self.seat() } else { self.fixed_seat() }
    }

    /// Chooses the seat of a connection. Idle connections do not ask, so the busy ones are even.
    pub fn seat(&self) -> Seat {
        let in_use = self.in_use.load(Relaxed);
        Seat { in_use, worker: self.next_worker(in_use), is_movable: true }
    }

    /// Chooses the seat of a connection that stays, whatever the load will be.
    pub fn fixed_seat(&self) -> Seat {
        Seat { in_use: self.workers, worker: self.next_worker(self.workers), is_movable: false }
    }

    /// Whether the connection of `seat` has to choose again.
    #[inline]
    pub fn is_outdated(&self, seat: Seat) -> bool {
        seat.in_use != self.in_use.load(Relaxed) && seat.is_movable
    }

    fn next_worker(&self, in_use: usize) -> usize {
        let workers = with_clients(in_use);
        workers.start + self.turns.fetch_add(1, Relaxed) % workers.len()
    }

    /// Follows the load until `stop` begins. It runs on the worker [`HOME`].
    pub fn follow_load(&self, stop: &Stop) {
        let mut state = State { in_use: 1, calm_periods: 0 };
        while !stop.has_begun() {
            state = state.next(&measure(state.in_use, || stop.tick(PERIOD)), self.workers);
            let before = self.in_use.swap(state.in_use, Relaxed);
            if before != state.in_use {
                tracing::debug!(target: "kvserver::runtime::placement", ?state, "clients change their workers");
            }
        }
    }
}

impl Seat {
    /// Returns the builder of a fiber on its worker.
    pub fn fiber(self) -> FiberBuilder {
        FiberBuilder::new().worker(if is_simulated() { HOME } else { self.worker })
    }

    /// Makes a movable connection choose again after its next batch.
    pub fn expire(&mut self) {
        self.in_use = 0;
    }
}

/// Returns the workers that serve clients while the first `in_use` are in use.
fn with_clients(in_use: usize) -> Range<usize> {
    if in_use < MANY_WORKERS { HOME..in_use } else { HOME + 1..in_use }
}

impl State {
    /// Returns the state after a period with these loads of the workers in use, of `workers`.
    fn next(self, loads: &[Load], workers: usize) -> State {
        let running: u64 = loads.iter().map(|load| load.running).sum();
        let awake: u64 = loads.iter().map(|load| load.awake).sum();
        // If the workers together cannot get one core, a further one would only wait, too.
        let is_saturated = running >= BUSY_PERCENT
            && awake >= SHARED_PERCENT * self.in_use as u64
            && loads[with_clients(self.in_use)].iter().any(|load| load.awake >= BUSY_PERCENT);
        let fewer = (self.in_use.next_power_of_two() / 2).max(1);
        let is_calm = running < CALM_PERCENT || awake < CALM_PERCENT * with_clients(fewer).len() as u64;
        match self.calm_periods + 1 {
            _ if is_saturated => State { in_use: workers.min(2 * self.in_use), calm_periods: 0 },
            _ if !is_calm => State { calm_periods: 0, ..self },
            CALM_PERIODS => State { in_use: fewer, calm_periods: 0 },
            calm_periods => State { calm_periods, ..self },
        }
    }
}

/// Returns the loads of the first `workers` during `wait`. A simulation draws them.
fn measure(workers: usize, wait: impl FnOnce()) -> Vec<Load> {
    if is_simulated() {
        wait();
        let percent = if fiber_runtime::random().is_multiple_of(8) { 100 } else { 0 };
        return vec![Load { running: percent, awake: percent }; workers];
    }
    let before = Clocks::of_workers(workers);
    wait();
    Clocks::of_workers(workers).iter().zip(&before).map(|(now, before)| now.since(before)).collect()
}

/// The times of a worker's thread at one moment.
struct Clocks {
    at: Instant,
    running: Duration,
    waiting: Duration,
}

impl Clocks {
    fn of_thread() -> Clocks {
        let running = clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default();
        // The second figure is the nanoseconds in a run queue. Not every kernel has the file.
        let figures = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        let waiting_ns = figures.split(' ').nth(1).and_then(|figure| figure.parse().ok()).unwrap_or(0);
        Clocks { at: time::now(), running, waiting: Duration::from_nanos(waiting_ns) }
    }

    fn of_workers(workers: usize) -> Vec<Clocks> {
        let ask = |worker| FiberBuilder::new().worker(worker).spawn(Clocks::of_thread);
        let fibers: Vec<_> = (0..workers).map(ask).collect();
        // A fiber is cancelled only when the runtime stops.
        fibers.into_iter().map(|fiber| fiber.join().unwrap_or_else(|_| Clocks::of_thread())).collect()
    }

    fn since(&self, before: &Clocks) -> Load {
        let period = self.at.saturating_duration_since(before.at).max(PERIOD);
        let percent = |time: Duration| (100.0 * time.div_duration_f64(period)) as u64;
        let running = percent(self.running.saturating_sub(before.running));
        Load { running, awake: running + percent(self.waiting.saturating_sub(before.waiting)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The work of a period in per cent of a core: that of the writes, of one connection, and of
    /// many connections.
    #[derive(Clone, Copy, Default)]
    struct Work {
        writes: u64,
        one: u64,
        many: u64,
    }

    fn many(percent: u64) -> Work {
        Work { many: percent, ..Work::default() }
    }

    /// Returns the workers in use after each period, on a machine with `cores` per cent to spare.
    fn in_use(workers: usize, cores: u64, periods: &[Work]) -> Vec<usize> {
        let mut state = State { in_use: 1, calm_periods: 0 };
        let period = |work: &Work| {
            let seats = with_clients(state.in_use);
            let mut wanted = vec![0; state.in_use];
            wanted[seats.clone()].fill(work.many / seats.len() as u64);
            wanted[HOME] += work.writes;
            wanted[seats.start] += work.one;
            let all = cores.max(wanted.iter().map(|percent| *percent.min(&100)).sum());
            let load = |percent: &u64| Load {
                running: percent.min(&100) * cores / all,
                awake: (percent * all / cores).min(100),
            };
            state = state.next(&wanted.iter().map(load).collect::<Vec<_>>(), workers);
            state.in_use
        };
        periods.iter().map(period).collect()
    }

    #[test]
    fn a_steady_load_gets_the_fewest_workers_that_carry_it_and_keeps_them() {
        for (percent, expected) in [(84, 1), (85, 2), (160, 2), (180, 4), (250, 4), (300, 8), (900, 12)] {
            assert_eq!(in_use(12, 1200, &[many(percent); 30])[4..], [expected; 26], "{percent} %");
        }
        for workers in 2..10 {
            assert_eq!(in_use(workers, 1200, &[many(1000); 4])[3], workers);
        }
    }

    #[test]
    fn workers_are_given_up_after_each_calm_second() {
        let periods = [&[many(900); 3][..], &[many(69); 15]].concat();
        assert_eq!(in_use(6, 600, &periods), [2, 4, 6, 6, 6, 6, 6, 4, 4, 4, 4, 4, 2, 2, 2, 2, 2, 1]);
        let periods = [85, 0, 0, 0, 0, 70, 0, 0, 0, 0].map(many);
        assert_eq!(in_use(2, 200, &periods), [2; 10]);
    }

    #[test]
    fn work_that_cannot_be_shared_does_not_take_all_workers() {
        assert_eq!(in_use(32, 3200, &[Work { writes: 100, many: 150, one: 0 }; 30])[1..], [4; 29]);
        assert!(in_use(32, 3200, &[Work { one: 100, many: 10, writes: 0 }; 30]).iter().all(|it| *it <= 4));
    }

    #[test]
    fn workers_that_wait_for_a_core_are_saturated_only_if_the_node_gets_one() {
        assert_eq!(in_use(8, 60, &[many(900); 5]), [1; 5]);
        assert_eq!(in_use(8, 150, &[many(900); 5]), [2, 4, 8, 8, 8]);
    }

    #[test]
    fn a_fiber_in_a_scope_runs_on_the_worker_of_its_seat() {
        crate::runtime::start(fiber_runtime::Runtime::builder().workers(4)).unwrap().block_on(|| {
            let thread = || std::thread::current().id();
            for worker in (0..4).cycle().take(40) {
                let builder = Seat { worker, ..Seat::default() }.fiber();
                let found = fiber_runtime::scope(|scope| scope.spawn_with(builder, thread).join());
                assert_eq!(found.unwrap(), FiberBuilder::new().worker(worker).spawn(thread).join().unwrap());
            }
        });
    }

    #[test]
    fn connections_get_the_workers_in_use_in_turn() {
        let placement = Placement::among(6);
        let first = placement.first_seat(MAX_MOVABLE - 1);
        let fixed = placement.first_seat(MAX_MOVABLE);
        assert!(first.worker == HOME && fixed.worker != HOME && !placement.is_outdated(first));
        for (in_use, expected) in [(1, [0; 6]), (2, [0, 0, 0, 1, 1, 1]), (4, [1, 1, 2, 2, 3, 3])] {
            placement.in_use.store(in_use, Relaxed);
            let mut workers = [(); 6].map(|()| placement.seat().worker);
            workers.sort_unstable();
            assert_eq!(workers, expected);
        }
        assert!(placement.is_outdated(first) && !placement.is_outdated(fixed));
    }
}
