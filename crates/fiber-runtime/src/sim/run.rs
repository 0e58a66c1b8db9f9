//! `Sim`: runs one simulation on the calling thread.

use std::cell::Cell;
use std::panic::resume_unwind;
use std::sync::Arc;

use crossbeam_deque::Worker as Deque;

use crate::engine::config::{Config, DEFAULT_STACK};
use crate::engine::fiber::{JoinError, Placement, SpawnOptions, Spawner, spawn_unchecked};
use crate::engine::scheduler::port::Port;
use crate::engine::scheduler::shared::Shared;
use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::{self, overflow};
use crate::spawning::CancelToken;

/// One simulation, reproducible from its seed. See the [module's documentation](super).
#[derive(Debug)]
pub struct Sim {
    seed: u64,
    stack_class: u8,
    hooks: bool,
    trace: Cell<u64>,
    steps: Cell<u64>,
}

impl Sim {
    /// A simulation in which everything random follows from `seed`.
    pub fn new(seed: u64) -> Self {
        crate::hook::link();
        Sim {
            seed,
            stack_class: stack::class_of(DEFAULT_STACK),
            hooks: true,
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

    /// Runs `body` as the first fiber until it returns. Fibers that are left then are cancelled and
    /// end by unwinding.
    ///
    /// The [condition on thread-locals](crate::Builder::start) holds for simulated fibers, too. A
    /// program that `start` would refuse gets a warning on standard error, once.
    ///
    /// # Panics
    /// With the panic of `body`; with that of a fiber whose `JoinHandle` was dropped, because no
    /// other code would see it; when nothing can ever happen again (a deadlock), with a list of the
    /// fibers and what they wait for; when called in a fiber.
    pub fn run<F, T>(&self, body: F) -> T
    where
        F: FnOnce() -> T,
    {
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
        let worker = Worker::simulated(shared, fresh, Box::new(SimState::new(self.seed)));
        let _alternate = overflow::AlternateStack::for_this_thread();
        let entered = worker.enter();
        let options = SpawnOptions { name: Some("main".into()), ..SpawnOptions::default() };
        // SAFETY: the fiber stays on this thread, and this function returns only after it has
        // ended: see `finish`, which aborts otherwise.
        let main = unsafe { spawn_unchecked(&Spawner::Worker(&worker), options, Placement::Here, body) };
        worker.run_until(&|worker| main.is_finished() || worker.sim().is_some_and(SimState::has_failed));
        let sim = worker.sim().expect("the worker was made for a simulation");
        let failure = sim.take_failure();
        // Records the run, but not the clearing up, whose length depends on when it was stopped.
        self.trace.set(sim.trace_hash());
        self.steps.set(sim.steps());
        finish(&worker);
        drop(entered);
        drop(worker);
        port.release();
        match main.join() {
            _ if failure.is_some() => panic!("{}", failure.unwrap_or_default()),
            Ok(value) => value,
            Err(JoinError::Panicked(payload)) => resume_unwind(payload),
            Err(JoinError::Cancelled) => panic!("the simulation's first fiber was cancelled"),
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

/// Resumes that a cancelled fiber may need to end: more, and it does not want to.
const CLEARING_STEPS: u64 = 1_000_000;

/// Ends every fiber that is left.
fn finish(worker: &Worker) {
    let sim = worker.sim().expect("the worker was made for a simulation");
    worker.shared().begin_cancel();
    let limit = sim.steps() + CLEARING_STEPS;
    sim.begin_clearing(worker);
    worker.cancel_all();
    worker.run_until(&|worker| worker.shared().all_ended() || sim.steps() > limit || sim.has_failed());
    if !worker.shared().all_ended() {
        // They cannot be left: the first fiber may borrow from our caller.
        eprintln!("the simulation's fibers do not end when cancelled: {:?}", worker.leftovers());
        std::process::abort();
    }
    worker.shared().begin_shutdown();
}
