//! `Sim`: runs one simulation on the calling thread.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_deque::Worker as Deque;

use super::clearing;
use crate::engine::config::{Config, DEFAULT_STACK};
use crate::engine::fiber::{JoinError, Placement, SpawnOptions, Spawner, spawn_unchecked};
use crate::engine::scheduler::port::Port;
use crate::engine::scheduler::shared::Shared;
use crate::engine::scheduler::simulated::journal::Journal;
use crate::engine::scheduler::simulated::limits::Limits;
use crate::engine::scheduler::simulated::running::Running;
use crate::engine::scheduler::simulated::{SimState, StdLevel};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::{self, overflow};
use crate::spawning::CancelToken;

/// One simulation, reproducible from its seed. See the [module's documentation](super).
///
/// # Descriptors
/// Files and pipes are real. With the feature `hook`, each one belongs to the host that has opened
/// it, and is closed when that host or the run ends. A `File` that is left then fails with `EBADF`.
///
/// A descriptor outlives its run only if the fiber that has opened it has finished, and the closure
/// of the run returns a value with a destructor. Outside a `Host`, a run that has leaked no fiber
/// needs no such value. A descriptor belongs to no host if it is opened before the run, inside
/// [`hook::disabled`](crate::hook::disabled), or by the initialiser of a `Once` or a thread-local.
#[derive(Debug)]
pub struct Sim {
    seed: u64,
    stack_class: u8,
    hooks: bool,
    limits: Limits,
    std_level: StdLevel,
    trace: Cell<u64>,
    steps: Cell<u64>,
}

impl Sim {
    /// A simulation in which everything random follows from `seed`.
    ///
    /// # Safety
    /// All fibers of a run share the thread-locals of the calling thread. So the condition of
    /// [`Builder::start`](crate::Builder::start) applies to all code that this simulation runs: no
    /// fiber may wait in the initialiser of a `thread_local!`, or while unsafe code relies on
    /// having a thread-local for itself. A fiber that is leaked must also not have lent a
    /// thread-local to a real thread, or have left one invalid. [`soundness`](crate::soundness) has
    /// the details, and the few violations that a run notices.
    pub unsafe fn with_seed(seed: u64) -> Self {
        crate::hook::link();
        Sim {
            seed,
            stack_class: stack::class_of(DEFAULT_STACK),
            hooks: true,
            limits: Limits::default(),
            std_level: if cfg!(feature = "sim-std") { StdLevel::System } else { StdLevel::Waits },
            trace: Cell::new(0),
            steps: Cell::new(0),
        }
    }

    /// Sets the bytes of each fiber's stack, as [`Builder::stack_size`](crate::Builder::stack_size)
    /// does for a runtime.
    #[must_use]
    pub fn stack_size(self, bytes: usize) -> Self {
        Sim { stack_class: stack::class_of(bytes), ..self }
    }

    /// Sets whether blocking libc calls park their fiber. Default: they do.
    ///
    /// With hooks, a lock of `std` that is not released within 20 ms of real time counts as held by
    /// a simulated fiber. If another thread holds it, on a busy machine, the run changes. Without
    /// hooks the whole simulation waits for such a lock, so no fiber may hold one while it waits.
    #[must_use]
    pub fn hooks(self, hooks: bool) -> Self {
        Sim { hooks, ..self }
    }

    /// Leaves the sockets, clocks, random numbers and threads of `std` real, also with the feature
    /// `sim-std`. Use it for a test that talks to real threads: a wait for a channel of `std` or in
    /// `thread::park` then stops the whole simulation until such a thread ends the wait.
    #[must_use]
    pub fn real_std(self) -> Self {
        Sim { std_level: StdLevel::Locks, ..self }
    }

    /// Runs each thread that the simulated code starts as a fiber on the host of its parent.
    /// By default, the start of a thread fails the run.
    ///
    /// Each has its own `std::thread::current`, but all share their `thread_local!` values. So the
    /// [condition on thread-locals](crate::Builder::start) applies to their code.
    #[cfg(feature = "sim-std")]
    #[must_use]
    pub fn threads_as_fibers(self) -> Self {
        Sim { std_level: StdLevel::Threads, ..self }
    }

    /// Fails a run soon after it has resumed fibers `steps` times.
    ///
    /// This replaces two default limits: 10,000,000 steps, and a wait of the first fiber that has
    /// no deadline and takes more than both one virtual hour and 50,000 steps. A join counts as
    /// such a wait only while no joined fiber runs. A deadline beyond 100 days counts as none.
    #[must_use]
    pub fn step_limit(mut self, steps: u64) -> Self {
        self.limits.steps = Some(steps);
        self
    }

    /// Fails a run soon after it has resumed fibers `steps` times without a move of the clock.
    /// Default: 1,000,000.
    #[must_use]
    pub fn stall_limit(mut self, steps: u64) -> Self {
        self.limits.stalled_steps = steps;
        self
    }

    /// Fails a run that needs more virtual time than `time`. Default: no limit.
    #[must_use]
    pub fn time_limit(mut self, time: Duration) -> Self {
        self.limits.time = Some(time);
        self
    }

    /// Runs `body` as the first fiber until it returns. Fibers that are left then are cancelled and
    /// end by unwinding. Those that do not end, such as one that waits for a `std::sync::Condvar`,
    /// are leaked: see "Simulations" in [`soundness`](crate::soundness).
    ///
    /// The end of the run closes the descriptors that its fibers have opened, except those that the
    /// caller [may own](Sim#descriptors). A program that [`start`](crate::Builder::start) would
    /// refuse gets a warning on standard error, once.
    ///
    /// # Panics
    /// Panics if `body` panics, or if a fiber whose `JoinHandle` was dropped panics, because no
    /// other code would see that. Panics at a deadlock or when a limit is reached, with a list of
    /// the fibers and what they wait for. Also panics after a call that cannot be simulated, after
    /// `exit` outside a [`Host`](super::Host), when it notices a violation of the condition on
    /// thread-locals, and when it is called in a fiber.
    ///
    /// # Aborts
    /// Aborts the process if the run fails, `body` captures variables, and its fiber can neither
    /// return nor unwind. A panic would end borrows that are still in use. The failure and the seed
    /// are printed first.
    ///
    /// Also aborts at the end of the calling thread, unless it is the main thread, if the run has
    /// failed because a thread-local was lent to a real thread.
    pub fn run<F, T>(&self, body: F) -> T
    where
        F: FnOnce() -> T,
    {
        self.run_with(&mut None, size_of::<F>() > 0, body)
    }

    /// Runs `body`, and records its steps in `journal` if there is one. `may_borrow` is false only
    /// if the closure of the user captures nothing.
    pub(super) fn run_with<T>(
        &self,
        journal: &mut Option<Journal>,
        may_borrow: bool,
        body: impl FnOnce() -> T,
    ) -> T {
        let _running = Running::begin();
        overflow::install();
        crate::panic_hook::install();
        let config = Config { stack_class: self.stack_class, hooks: self.hooks, ..Config::for_simulation() };
        crate::profile::warn(&config);
        let port = Port::acquire();
        let fresh = Deque::new_fifo();
        let shared = Arc::new(Shared::new(
            config,
            Box::new([port]),
            Box::new([fresh.stealer()]),
            Box::new(CancelToken::new()),
        ));
        let std_level = if self.hooks { self.std_level } else { StdLevel::Locks };
        let worker =
            Worker::simulated(shared, fresh, Box::new(SimState::new(self.seed, self.limits, std_level)));
        let sim = worker.sim().expect("the worker was made for a simulation");
        sim.journal.replace(journal.take());
        let _alternate = overflow::AlternateStack::for_this_thread();
        let entered = worker.enter();
        #[cfg(feature = "sim-std")]
        crate::hook::simulated::begin_run();
        let options = SpawnOptions { name: Some("main".into()), ..SpawnOptions::default() };
        // SAFETY: the fiber stays on this thread, and this function returns only after it has
        // ended: otherwise `finish` aborts, or leaks a fiber that borrows nothing.
        let main = unsafe { spawn_unchecked(&Spawner::Worker(&worker), options, Placement::Here, body) };
        worker.run_until(&|worker| {
            if main.is_finished() {
                return true;
            }
            sim.check_steps(worker, main.fiber().header());
            sim.has_failed()
        });
        let failure = sim.take_failure();
        // The trace covers the run but not the cleanup after it, whose length depends on when the
        // run was stopped.
        self.trace.set(sim.trace_hash());
        self.steps.set(sim.steps());
        *journal = sim.journal.take();
        let has_refused_descriptor = sim.has_refused_descriptor.get();
        let borrower = may_borrow.then_some(main.fiber());
        clearing::finish(&worker, borrower, failure.as_deref(), std::mem::needs_drop::<T>());
        let failure = failure.or(sim.loan.take());
        #[cfg(feature = "sim-std")]
        crate::hook::simulated::end_run();
        drop(entered);
        drop(worker);
        port.release();
        let advise = |message: &str| advice(message, std_level, has_refused_descriptor);
        match (failure, main.join()) {
            (Some(failure), _) => panic!("{failure}{}", advise(&failure).unwrap_or_default()),
            (None, Ok(value)) => value,
            (None, Err(JoinError::Cancelled)) => panic!("the simulation's first fiber was cancelled"),
            (None, Err(panic)) => match panic.message().and_then(|text| Some((text, advise(text)?))) {
                Some((text, advice)) => panic!("{text}{advice}"),
                None => panic.resume(),
            },
        }
    }

    /// A hash of everything the last [`run`](Sim::run) did: which fiber ran when, in which order.
    /// Equal for equal seeds.
    pub fn trace_hash(&self) -> u64 {
        self.trace.get()
    }

    /// How many times a fiber was resumed in the last [`run`](Sim::run).
    pub fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// The seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }
}

/// Returns a line to add to the `message` of a run that may have failed because it has used a real
/// descriptor or the real clock.
fn advice(message: &str, std_level: StdLevel, has_refused_descriptor: bool) -> Option<&'static str> {
    if has_refused_descriptor {
        Some(
            "\nnote: a simulation cannot wait for a real socket, pipe or epoll instance. Use TCP of \
             fiber_runtime::net, or of std::net with the feature `sim-std`. Call Command::output and \
             other code that waits for a pipe inside fiber_runtime::hook::disabled",
        )
    } else if std_level == StdLevel::Waits && message.to_lowercase().contains("deadline") {
        Some(
            "\nnote: a deadline from Instant::now has passed in virtual time. If the code has one, use \
             fiber_runtime::time::now, or the feature `sim-std`",
        )
    } else {
        None
    }
}
