//! The state of a simulated worker: its virtual clock, its random choices, its hosts and their
//! network.

use std::cell::{Cell, RefCell, RefMut};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};

use super::run_queues::ring::FiberRing;
use super::worker::Worker;
use crate::engine::fiber::header::Header;
use crate::engine::host::{DEFAULT_HOST, HostId, HostState};
use crate::engine::network::Network;
use crate::random::Random;

/// How long a simulation in which nothing else can happen waits for a thread outside that may hold
/// a lock.
#[cfg(feature = "hook")]
const OUTSIDE_MILLIS: u32 = 2_000;

/// Virtual time begins a while after the clock's base, so that code may subtract from it.
const BEGIN_NANOS: u64 = 1_000_000_000_000;

/// Distinguishes the simulations of a process, for hosts and sockets that outlive theirs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunId(u64);

/// See the module's documentation.
pub(crate) struct SimState {
    run: RunId,
    now: Cell<u64>,
    /// Chooses among ready fibers. Its own sequence, so that what user code draws does not change
    /// the schedule.
    schedule: Random,
    random: Random,
    network: RefCell<Network>,
    /// By [`HostId`].
    hosts: RefCell<Vec<HostState>>,
    /// Whether the monotonic clock of any host differs from virtual time.
    has_drift: Cell<bool>,
    next_id: Cell<u64>,
    trace: Cell<u64>,
    steps: Cell<u64>,
    /// Fibers of a cancelled group: they run before anything else, oldest first.
    urgent: RefCell<Vec<u64>>,
    failure: RefCell<Option<String>>,
    clearing: Cell<bool>,
}

impl SimState {
    pub(crate) fn new(seed: u64) -> Self {
        static NEXT_RUN: AtomicU64 = AtomicU64::new(0);

        let root = Random::new(seed);
        let sim = SimState {
            // Relaxed: each number is used once, and orders nothing else.
            run: RunId(NEXT_RUN.fetch_add(1, Ordering::Relaxed)),
            now: Cell::new(BEGIN_NANOS),
            schedule: Random::new(root.next()),
            random: Random::new(root.next()),
            network: RefCell::new(Network::new(root.next(), BEGIN_NANOS)),
            hosts: RefCell::new(Vec::new()),
            has_drift: Cell::new(false),
            next_id: Cell::new(1),
            trace: Cell::new(seed),
            steps: Cell::new(0),
            urgent: RefCell::new(Vec::new()),
            failure: RefCell::new(None),
            clearing: Cell::new(false),
        };
        let first = sim.add_host("localhost");
        assert_eq!(first, DEFAULT_HOST);
        sim
    }

    /// Calls `body` if the caller is in a simulation.
    #[inline]
    pub(crate) fn with_current<R>(body: impl FnOnce(&Worker, &SimState) -> R) -> Option<R> {
        Worker::with_current(|worker| Some(body(worker, worker.sim()?)))?
    }

    pub(crate) fn run(&self) -> RunId {
        self.run
    }

    /// Calls `body`, which must not suspend. Then delivers the packets that have no latency.
    pub(crate) fn with_network<R>(&self, body: impl FnOnce(&mut Network) -> R) -> R {
        let mut network = self.network.borrow_mut();
        let result = body(&mut network);
        network.advance_to(self.now());
        result
    }

    pub(crate) fn add_host(&self, name: &str) -> HostId {
        let id = self.network.borrow_mut().add_host(name);
        self.hosts.borrow_mut().push(HostState::new(id, name, BEGIN_NANOS));
        id
    }

    pub(crate) fn host(&self, id: HostId) -> RefMut<'_, HostState> {
        RefMut::map(self.hosts.borrow_mut(), |hosts| &mut hosts[id])
    }

    pub(crate) fn freeze(&self, id: HostId) {
        if !self.clearing.get() {
            self.host(id).frozen.get_or_insert_default();
        }
    }

    pub(crate) fn thaw(&self, worker: &Worker, id: HostId) {
        let ready = self.host(id).frozen.take();
        ready.into_iter().flatten().for_each(|fiber| worker.push_started(fiber));
    }

    /// Changes the rate of a host's clocks, and moves its timers accordingly.
    pub(crate) fn set_rate(&self, worker: &Worker, id: HostId, rate: u32) {
        // The timers that remain are in the future, at any rate.
        worker.fire_timers(self.now());
        let before = self.host(id).clock;
        self.host(id).clock = before.with_rate(self.now(), rate);
        self.has_drift.set(true);
        worker.for_each_started(0, |fiber| {
            if fiber.host() == id && fiber.timer.is_armed() {
                let deadline = before.reading_at(fiber.timer.deadline_nanos());
                worker.disarm(fiber);
                let is_armed = worker.arm(fiber, deadline.max(before.reading_at(self.now()) + 1));
                assert!(is_armed, "the deadline {deadline} of fiber {} has passed", fiber.id);
            }
            true
        });
    }

    /// Returns the monotonic clock of the running fiber's host; between fibers, virtual time.
    #[cold]
    pub(super) fn host_now(&self, worker: &Worker) -> u64 {
        if self.has_drift.get() {
            self.host(worker.current_host()).clock.reading_at(self.now())
        } else {
            self.now()
        }
    }

    /// Returns the virtual time at which the clock of the fiber's host shows `deadline`.
    #[cold]
    pub(super) fn virtual_deadline(&self, fiber: &Header, deadline: u64) -> u64 {
        if self.has_drift.get() { self.host(fiber.host()).clock.time_of(deadline) } else { deadline }
    }

    /// Virtual nanoseconds.
    #[inline]
    pub(crate) fn now(&self) -> u64 {
        self.now.get()
    }

    pub(crate) fn next_fiber_id(&self) -> u64 {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        id
    }

    pub(crate) fn random_u64(&self) -> u64 {
        let value = self.random.next();
        self.mix(value);
        value
    }

    /// A choice of the schedule.
    pub(crate) fn flip_coin(&self) -> bool {
        self.schedule.next() & 1 == 0
    }

    /// Takes the next fiber to run out of the ready ones. Sets those of frozen hosts aside.
    pub(crate) fn choose(&self, ready: &FiberRing) -> Option<NonNull<Header>> {
        loop {
            let fiber = self.draw(ready)?;
            // SAFETY: the ready queue has handed over its reference.
            let host = unsafe { fiber.as_ref() }.host();
            match &mut self.hosts.borrow_mut()[host].frozen {
                Some(aside) => aside.push(fiber),
                None => return Some(fiber),
            }
        }
    }

    fn draw(&self, ready: &FiberRing) -> Option<NonNull<Header>> {
        let mut urgent = self.urgent.borrow_mut();
        while let Some(&id) = urgent.first() {
            // SAFETY: the ready queue owns a reference to each of its fibers.
            let has_id = |fiber: NonNull<Header>| unsafe { fiber.as_ref() }.id == id;
            match (0..ready.len()).find(|&ahead| ready.peek(ahead).is_some_and(has_id)) {
                Some(ahead) => return ready.swap_remove(ahead),
                None => drop(urgent.remove(0)),
            }
        }
        match ready.len() {
            0 | 1 => ready.pop(),
            count => ready.swap_remove(self.schedule.below(count)),
        }
    }

    /// A number below `count`, which is not zero, for a choice of the runtime's: part of the
    /// schedule.
    pub(crate) fn below(&self, count: usize) -> usize {
        self.schedule.below(count)
    }

    /// From now on these fibers run first.
    pub(crate) fn run_first(&self, ids: impl IntoIterator<Item = u64>) {
        self.urgent.borrow_mut().extend(ids);
    }

    /// A fiber is about to run.
    pub(crate) fn trace(&self, id: u64) {
        self.steps.set(self.steps.get() + 1);
        self.mix(id);
        self.mix(self.now.get());
    }

    fn mix(&self, value: u64) {
        let hash = (self.trace.get().rotate_left(23) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.trace.set(hash ^ (hash >> 29));
    }

    pub(crate) fn trace_hash(&self) -> u64 {
        self.trace.get()
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// Returns when the next timer or event of the network is due.
    fn next_event(&self, worker: &Worker) -> Option<u64> {
        match (worker.next_deadline(), self.network.borrow().next_event()) {
            (Some(timer), Some(event)) => Some(timer.min(event)),
            (timer, event) => timer.or(event),
        }
    }

    /// The clock jumps forward, and what is due then happens.
    fn advance_to(&self, worker: &Worker, nanos: u64) {
        self.now.set(nanos.max(self.now()));
        self.network.borrow_mut().advance_to(self.now());
        worker.fire_timers(self.now());
    }

    /// A fiber without a handle panicked.
    pub(crate) fn detached_panic(&self, fiber: String) {
        // While everything is torn down, what fails in a destructor is not the run's failure.
        if self.clearing.get() {
            return;
        }
        self.fail(format!("fiber {fiber} panicked, and its JoinHandle was dropped; its message is above"));
    }

    /// The simulation ends with this message.
    pub(crate) fn fail(&self, message: String) {
        self.failure.borrow_mut().get_or_insert(message);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    pub(crate) fn take_failure(&self) -> Option<String> {
        self.failure.borrow_mut().take()
    }

    pub(crate) fn begin_clearing(&self, worker: &Worker) {
        self.clearing.set(true);
        let hosts = self.hosts.borrow().len();
        (0..hosts).for_each(|id| self.thaw(worker, id));
    }

    /// A fiber waits in a destructor while it unwinds: no other fiber may run, so only a timer or
    /// the network can end the wait.
    pub(crate) fn blocked_while_panicking(&self, worker: &Worker, fiber: &Header) {
        while !fiber.timed_out.get() && !fiber.tokens.get().intersects(fiber.mask.get()) {
            // The thread would sleep past other fibers' timers as well.
            let Some(next) = self.next_event(worker) else {
                eprintln!(
                    "fiber {} waits ({}) while it unwinds or holds its worker, and in a simulation nothing can wake it",
                    fiber.describe(),
                    fiber.label.get()
                );
                std::process::abort();
            };
            self.advance_to(worker, next);
        }
    }
}

impl Worker {
    /// The simulated host of the running fiber.
    pub(crate) fn current_host(&self) -> HostId {
        // SAFETY: the current fiber is alive while it is current.
        unsafe { self.current.get().as_ref() }.map_or(DEFAULT_HOST, Header::host)
    }

    /// Nothing is ready: time passes.
    pub(crate) fn idle_simulated(&self, sim: &SimState) {
        self.read_inbox();
        if !self.ready_is_empty() || sim.has_failed() {
            return;
        }
        match sim.next_event(self) {
            Some(next) => sim.advance_to(self, next),
            #[cfg(feature = "hook")]
            None if self.is_woken_from_outside() => {}
            None => {
                let fibers = self.leftovers();
                let hosts = sim.hosts.borrow();
                let frozen = hosts.iter().filter(|host| host.frozen.is_some());
                let frozen = frozen.map(|host| format!("host {} is frozen", host.process.name));
                let lines: Vec<String> = frozen.chain(fibers.iter().cloned()).collect();
                let when = if sim.clearing.get() { " after everything was cancelled" } else { "" };
                sim.fail(format!(
                    "deadlock{when}: {} fibers wait for each other and no timer is armed\n  {}",
                    fibers.len(),
                    lines.join("\n  ")
                ));
            }
        }
    }

    /// Waits for threads outside the simulation if a fiber waits for a lock of `std`, which one of
    /// them may hold.
    #[cfg(feature = "hook")]
    fn is_woken_from_outside(&self) -> bool {
        if !self.has_waiting(crate::engine::waiter::STD_LOCK) {
            return false;
        }
        (0..OUTSIDE_MILLIS).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(1));
            self.read_inbox();
            !self.ready_is_empty()
        })
    }
}
