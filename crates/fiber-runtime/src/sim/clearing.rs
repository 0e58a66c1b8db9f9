//! Ends the fibers that are left after a run: by unwinding if they can, and else by leaking them.

use std::time::{Duration, Instant};

use crate::engine::fiber::{Fiber, foreign};
use crate::engine::host::{DEFAULT_HOST, HostId};
use crate::engine::scheduler::simulated::{SimState, leak};
use crate::engine::scheduler::worker::Worker;

/// Resumes that the cancelled fibers may need to end. Those that are left then are leaked.
const CLEARING_STEPS: u64 = 1_000_000;
/// After this real time, wake-ups from real threads no longer prolong the wait for the first fiber.
const CLEARING_TIME: Duration = Duration::from_secs(60);

/// Ends every fiber that is left. `borrower` is the first fiber, if it may borrow from the caller
/// of the run. If that fiber cannot end, the process aborts with the `failure` of the run.
///
/// Then closes the descriptors of the run, except those that its caller may own. `may_return_files`
/// says whether the result of the run may own any.
pub(super) fn finish(
    worker: &Worker,
    borrower: Option<&Fiber>,
    failure: Option<&str>,
    may_return_files: bool,
) {
    let sim = worker.sim().expect("the worker was made for a simulation");
    let unfinished: Vec<u64> = worker.started_fibers().iter().map(Fiber::id).collect();
    end_fibers(worker, sim, borrower, failure);
    let leaked = sim.leaked.take();
    let is_kept = |host: HostId, opener: u64| {
        let has_finished = !unfinished.contains(&opener) && !leaked.contains(&opener);
        // A leaked fiber may own a descriptor that another fiber has opened.
        has_finished && (may_return_files || host == DEFAULT_HOST && leaked.is_empty())
    };
    #[cfg(feature = "hook")]
    sim.close_files_of_run(is_kept);
    #[cfg(not(feature = "hook"))]
    let _ = is_kept;
}

fn end_fibers(worker: &Worker, sim: &SimState, borrower: Option<&Fiber>, failure: Option<&str>) {
    let report =
        || format!("the simulation failed with MOON_SEED={}: {}", sim.seed, failure.unwrap_or_default());
    sim.begin_clearing(worker);
    if let Some(first) = borrower.filter(|first| !has_ended(first)) {
        if worker.started_fibers().iter().any(is_lost) {
            // These fibers go on, and one of them might abort the process.
            leak::print(format_args!("{}", report()));
        }
        await_first_fiber(worker, sim, first);
    }
    worker.shared().begin_cancel();
    worker.leak_where(is_lost);
    worker.cancel_all();
    run_until(worker, sim, || worker.shared().all_ended());
    worker.leak_where(|_| true);
    if borrower.is_some() && sim.has_leaked_first_fiber.get() {
        leak::print(format_args!(
            "{}\naborting: the first fiber cannot unwind, and may borrow from its caller. To get a panic \
             instead, capture nothing in the closure, or spawn its work and join it",
            report()
        ));
        std::process::abort();
    }
    worker.shared().begin_shutdown();
}

/// Tries to end the first fiber. Nothing is leaked meanwhile, because it may wait for any fiber or
/// real thread. The libc calls of other fibers are interrupted only if nothing else helps.
fn await_first_fiber(worker: &Worker, sim: &SimState, first: &Fiber) {
    sim.awaits_first_fiber.set(true);
    first.cancel();
    worker.started_fibers().iter().filter(|fiber| !is_lost(fiber)).for_each(Fiber::cancel);
    run_until(worker, sim, || has_ended(first));
    let began = Instant::now();
    while !has_ended(first) && began.elapsed() < CLEARING_TIME {
        worker.cancel_all();
        run_until(worker, sim, || has_ended(first));
        if has_ended(first) || !sim.is_woken_from_outside(worker) {
            break;
        }
    }
    sim.awaits_first_fiber.set(false);
}

/// Runs fibers until `is_done`, a deadlock, or [`CLEARING_STEPS`].
fn run_until(worker: &Worker, sim: &SimState, is_done: impl Fn() -> bool) {
    let limit = sim.steps() + CLEARING_STEPS;
    worker.run_until(&|_| is_done() || sim.steps() > limit || sim.has_failed());
    sim.take_failure();
}

fn has_ended(fiber: &Fiber) -> bool {
    fiber.header().join.is_complete()
}

fn is_lost(fiber: &Fiber) -> bool {
    foreign::wait_of(fiber.header()).is_some_and(|wait| !wait.survives_run())
}
