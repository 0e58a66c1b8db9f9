//! The state of a simulated worker: its virtual clock, its random choices, its hosts and their
//! network.

#[cfg(feature = "hook")]
pub(crate) mod borrows;
#[cfg(feature = "sim-std")]
mod entropy;
#[cfg(feature = "hook")]
pub(crate) mod files;
pub(crate) mod journal;
pub(crate) mod leak;
pub(crate) mod limits;
mod outside;
mod process;
pub(crate) mod running;
#[cfg(feature = "hook")]
mod visit;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use self::journal::Journal;
use self::limits::{Limits, Moment, Watchdog};
use super::run_queues::ring::FiberRing;
use super::worker::Worker;
use crate::engine::fiber::header::{Header, Phase};
#[cfg(feature = "hook")]
use crate::engine::fiber::thread_locals;
use crate::engine::fiber::{Fiber, foreign};
use crate::engine::host::{DEFAULT_HOST, HostId, HostState};
use crate::engine::network::Network;
use crate::engine::waiter::STD_LOCK;
use crate::random::Random;

/// Virtual time begins a while after the clock's base, so that code may subtract from it.
const BEGIN_NANOS: u64 = 1_000_000_000_000;

/// The number of the fiber that runs the closure of the simulation.
const FIRST_FIBER: u64 = 1;

/// How much of `std` follows the simulation. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(feature = "sim-std"), allow(dead_code, reason = "the last level needs the feature"))]
pub(crate) enum StdLevel {
    /// Sleeps, locks and condition variables, if the hooks are on.
    Locks,
    /// Also `thread::park`, channels and `parking_lot`.
    Waits,
    /// Also sockets, clocks and random numbers.
    System,
    /// Also threads, which become fibers.
    Threads,
}

/// Distinguishes the simulations of a process, for hosts and sockets that outlive theirs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunId(u64);

static NEXT_RUN: AtomicU64 = AtomicU64::new(0);

/// Whether the process has ever begun a simulation.
#[cfg(feature = "hook")]
#[inline]
pub(crate) fn has_any_run_begun() -> bool {
    // Relaxed: a hint for diagnostics.
    NEXT_RUN.load(Ordering::Relaxed) > 0
}

/// The state of one run of a simulation.
pub(crate) struct SimState {
    run: RunId,
    pub(crate) seed: u64,
    now: Cell<u64>,
    /// Chooses among ready fibers. It is a separate sequence, so that the numbers that user code
    /// draws do not change the schedule.
    schedule: Random,
    random: Random,
    network: RefCell<Network>,
    /// The hosts, indexed by [`HostId`].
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
    /// Whether a failed run goes on, because its first fiber must not be leaked.
    pub(crate) awaits_first_fiber: Cell<bool>,
    pub(crate) has_leaked_first_fiber: Cell<bool>,
    watchdog: Watchdog,
    /// Fibers that are leaked before the next step.
    to_leak: RefCell<VecDeque<Fiber>>,
    /// The numbers of the fibers that were leaked.
    pub(crate) leaked: RefCell<Vec<u64>>,
    /// Why the run fails at its end: a leaked fiber has lent a thread-local to a real thread.
    pub(crate) loan: RefCell<Option<String>>,
    /// The fibers that wait for a lock on a file.
    #[cfg(feature = "hook")]
    lock_waiters: RefCell<Vec<(files::FileId, Fiber)>>,
    /// The slot of the fiber that has run last, in the worker's table.
    last_slot: Cell<Option<u32>>,
    pub(crate) std_level: StdLevel,
    /// Present if the steps are recorded.
    pub(crate) journal: RefCell<Option<Journal>>,
    /// Present from [`StdLevel::System`] on.
    #[cfg(feature = "sim-std")]
    pub(crate) entropy: Option<entropy::Entropy>,
    /// Whether a fiber was refused a wait for a descriptor of the kernel.
    pub(crate) has_refused_descriptor: Cell<bool>,
}

impl SimState {
    pub(crate) fn new(seed: u64, limits: Limits, std_level: StdLevel) -> Self {
        let root = Random::new(seed);
        let sim = SimState {
            // Relaxed: each number is used once, and orders nothing else.
            run: RunId(NEXT_RUN.fetch_add(1, Ordering::Relaxed)),
            seed,
            now: Cell::new(BEGIN_NANOS),
            schedule: Random::new(root.next()),
            random: Random::new(root.next()),
            network: RefCell::new(Network::new(root.next(), BEGIN_NANOS)),
            hosts: RefCell::new(Vec::new()),
            has_drift: Cell::new(false),
            next_id: Cell::new(FIRST_FIBER),
            trace: Cell::new(seed),
            steps: Cell::new(0),
            urgent: RefCell::new(Vec::new()),
            failure: RefCell::new(None),
            clearing: Cell::new(false),
            awaits_first_fiber: Cell::new(false),
            has_leaked_first_fiber: Cell::new(false),
            watchdog: Watchdog::new(limits),
            to_leak: RefCell::default(),
            leaked: RefCell::default(),
            loan: RefCell::new(None),
            #[cfg(feature = "hook")]
            lock_waiters: RefCell::default(),
            last_slot: Cell::new(None),
            std_level,
            journal: RefCell::new(None),
            #[cfg(feature = "sim-std")]
            entropy: (std_level >= StdLevel::System).then(|| entropy::Entropy::new(root.next())),
            has_refused_descriptor: Cell::new(false),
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

    /// Returns the clocks of a host, or `None` while the hosts are being changed. An allocator may
    /// read the time then.
    #[cfg(feature = "sim-std")]
    pub(crate) fn try_clock(&self, id: HostId) -> Option<crate::engine::host::HostClock> {
        Some(self.hosts.try_borrow().ok()?[id].clock)
    }

    /// Lets virtual time pass inside a step. What becomes due happens after the step.
    #[cfg(feature = "sim-std")]
    pub(crate) fn spend(&self, nanos: u64) {
        self.now.set(self.now().saturating_add(nanos));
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

    /// Returns the virtual time in nanoseconds.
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
        if let Some(journal) = &mut *self.journal.borrow_mut() {
            journal.note_draw();
        }
        value
    }

    /// Draws a random choice that is part of the schedule.
    pub(crate) fn flip_coin(&self) -> bool {
        self.schedule.next() & 1 == 0
    }

    /// Takes the next fiber to run out of the ready ones. Sets those of frozen hosts aside.
    pub(crate) fn choose(&self, worker: &Worker) -> Option<NonNull<Header>> {
        #[cfg(feature = "hook")]
        self.separate_thread_handles(worker);
        self.leak_pending(worker);
        loop {
            let fiber = self.draw(&worker.queues.started)?;
            // SAFETY: the ready queue has handed over its reference.
            let header = unsafe { fiber.as_ref() };
            match header.phase.get() {
                // It was leaked while it was ready.
                Phase::Done => continue,
                #[cfg(feature = "hook")]
                Phase::Unstarted => header.flags.set_private(),
                _ => {}
            }
            match &mut self.hosts.borrow_mut()[header.host()].frozen {
                Some(aside) => aside.push(fiber),
                None => return Some(fiber),
            }
        }
    }

    /// If the last step has copied `std::thread::current`, its fiber keeps that handle.
    #[cfg(feature = "hook")]
    fn separate_thread_handles(&self, worker: &Worker) {
        let Some(slot) = self.last_slot.take() else { return };
        if self.std_level >= StdLevel::Waits
            && thread_locals::has_copied_handle()
            && let Some(fiber) = worker.alive.borrow().get(slot as usize)
        {
            // SAFETY: the runtime's reference keeps a fiber of the table alive.
            thread_locals::give_copied_handle(unsafe { fiber.as_ref() });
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

    /// Returns a random number below `count`, which must not be zero. The runtime uses it for its
    /// own choices, so it is part of the schedule.
    pub(crate) fn below(&self, count: usize) -> usize {
        self.schedule.below(count)
    }

    /// From now on these fibers run first.
    pub(crate) fn run_first(&self, ids: impl IntoIterator<Item = u64>) {
        self.urgent.borrow_mut().extend(ids);
    }

    /// Records that a fiber is about to run.
    pub(crate) fn trace(&self, fiber: &Header) {
        self.steps.set(self.steps.get() + 1);
        self.mix(fiber.id);
        self.mix(self.now.get());
        self.last_slot.set(Some(fiber.slot.get()));
        if fiber.id == FIRST_FIBER {
            self.watchdog.first_fiber_ran.set(self.moment());
        } else if fiber.join.has_waiter() || fiber.extras.get().is_some_and(|extras| extras.has_owner()) {
            self.watchdog.joined_fiber_ran.set(self.moment());
        }
        if let Some(journal) = &mut *self.journal.borrow_mut() {
            journal.note_step(fiber, self.now() - BEGIN_NANOS);
        }
        #[cfg(feature = "sim-std")]
        if let Some(entropy) = &self.entropy {
            entropy.begin_step(self.steps());
        }
    }

    fn moment(&self) -> Moment {
        Moment { steps: self.steps(), time: Duration::from_nanos(self.now() - BEGIN_NANOS) }
    }

    /// Fails the run if it has taken too many steps. `first` is its first fiber.
    pub(crate) fn check_steps(&self, worker: &Worker, first: &Header) {
        if let Some(reason) = self.watchdog.check_steps(self.moment()) {
            self.fail_with_waits(worker, &reason);
        } else if let Some(reason) = self.watchdog.check_wait(self.moment(), first) {
            if self.may_wait_for_a_thread(worker) && self.is_woken_from_outside(worker) {
                self.watchdog.first_fiber_ran.set(self.moment());
            } else {
                self.fail_with_waits(worker, &reason);
            }
        }
    }

    /// Fails the run, and lists what each fiber waits for.
    fn fail_with_waits(&self, worker: &Worker, reason: &str) {
        let hosts = self.hosts.borrow();
        let frozen = hosts.iter().filter(|host| host.frozen.is_some());
        let frozen = frozen.map(|host| format!("host {} is frozen", host.process.name));
        let note = leak::LockNote::get().filter(|_| worker.has_foreign_wait(|wait| wait.label == STD_LOCK));
        let lines: Vec<String> =
            frozen.chain(worker.leftovers()).chain(note.map(|it| it.to_string())).collect();
        self.fail(format!("{reason}\n  {}", lines.join("\n  ")));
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

    /// Reports the panic of a fiber that has no handle.
    pub(crate) fn detached_panic(&self, fiber: &Header) {
        self.blame(fiber, "panicked, and its JoinHandle was dropped; its message is above");
    }

    /// Fails the run for what `fiber` has done, unless the fiber is being torn down: a real machine
    /// would not have run that code.
    pub(crate) fn blame(&self, fiber: &Header, deed: &str) {
        if !self.is_clearing() && !fiber.has_crashed() {
            self.fail(format!("fiber {} {deed}", fiber.describe()));
        }
    }

    /// Whether the run is over, and its remaining fibers are being ended.
    pub(crate) fn is_clearing(&self) -> bool {
        self.clearing.get()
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
                let label = fiber.label.get();
                self.blame(
                    fiber,
                    &format!("waits ({label}) while it holds its worker, and nothing can wake it"),
                );
                foreign::halt();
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

    /// Lets virtual time pass, because no fiber is ready.
    pub(crate) fn idle_simulated(&self, sim: &SimState) {
        self.read_inbox();
        if !self.ready_is_empty() || sim.has_failed() {
            return;
        }
        match sim.next_event(self) {
            Some(next) => {
                match sim.watchdog.check_time(Duration::from_nanos(next.saturating_sub(BEGIN_NANOS))) {
                    Some(reason) if !sim.is_clearing() => sim.fail_with_waits(self, &reason),
                    _ => sim.advance_to(self, next),
                }
            }
            None if !sim.is_clearing() && sim.is_woken_from_outside(self) => {}
            None => {
                let fibers = self.alive.borrow().len();
                let reason = format!("deadlock: {fibers} fibers wait for each other and no timer is armed");
                sim.fail_with_waits(self, &reason);
            }
        }
    }
}
