//! Runs one simulation, and the fibers of its clients.

use std::panic::resume_unwind;
use std::time::Duration;

use fiber_runtime::sim::{Sim, network};
use fiber_runtime::sync::channel::{Sender, bounded};
use fiber_runtime::{JoinError, scope, spawn, time};
use kv_config::Settings;

use crate::trace::{self, Trace};

/// The virtual time after which an unfinished simulation fails.
const TIME_LIMIT: Duration = Duration::from_secs(3600);

/// A simulation fails after this many steps at one virtual time. Clients without latency take many.
const STALL_LIMIT: u64 = 100_000_000;

/// How long a cluster without faults may take for anything. A failed move waits for up to 30 s.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(60);

/// Runs `body` as the first fiber, on the host of the clients. Their links have no latency, so a
/// reply that a node has sent has arrived.
pub(crate) fn simulate(seed: u64, body: impl FnOnce() + Send) -> Trace {
    // Simulations on other threads share the locks of statics, such as the table of commands.
    // SAFETY: no fiber waits while it uses a thread-local.
    let sim = unsafe { Sim::with_seed(seed) };
    simulate_in(sim.hooks(false), body)
}

/// Runs `body` in `sim`, as [`simulate`] does. With hooks, no other test may run in the process.
pub(crate) fn simulate_in(sim: Sim, body: impl FnOnce() + Send) -> Trace {
    trace::install();
    let seed = sim.seed();
    let run = move || {
        // The watchdog ends a long run.
        let sim =
            sim.step_limit(u64::MAX).stall_limit(STALL_LIMIT).stack_size(Settings::default().stack_bytes);
        kvserver::daemon::sim::shrink_limits(0);
        sim.run(|| {
            trace::start_clock();
            network::set_latency(Duration::ZERO..=Duration::ZERO);
            let watchdog = || {
                time::sleep(TIME_LIMIT);
                panic!(
                    "the simulation has not ended after {TIME_LIMIT:?}\n{}",
                    fiber_runtime::diagnostics::dump()
                );
            };
            spawn(watchdog).detach();
            body();
        });
        trace::end(&sim)
    };
    // A new thread has no Lua machine and no cache of an earlier run.
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    std::thread::scope(|scope| thread.spawn_scoped(scope, run).unwrap().join())
        .unwrap_or_else(|panic| resume_unwind(panic))
}

/// Runs `body(0)` to `body(count - 1)` on a fiber each. The first panic ends them all.
pub(crate) fn concurrently(count: usize, body: impl Fn(usize) + Sync) {
    struct Ended<'a>(&'a Sender<usize>, usize);
    impl Drop for Ended<'_> {
        fn drop(&mut self) {
            self.0.try_send(self.1).expect("the channel has room for all");
        }
    }
    let (sender, ended) = bounded(count.max(1));
    let run = &|number| {
        let _ended = Ended(&sender, number);
        body(number);
    };
    scope(|scope| {
        let mut fibers: Vec<_> = (0..count).map(|number| Some(scope.spawn(move || run(number)))).collect();
        for _ in 0..count {
            let fiber = fibers[ended.recv().unwrap()].take().unwrap();
            if let Err(JoinError::Panicked(panic)) = fiber.join() {
                resume_unwind(panic);
            }
        }
    });
}

/// Polls until `look` succeeds. Fails with its last error after `limit` of virtual time.
#[track_caller]
pub(crate) fn within<T>(limit: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let deadline = time::now() + limit;
    loop {
        match look() {
            Ok(found) => return found,
            Err(problem) => assert!(time::now() < deadline, "after {limit:?}: {problem}"),
        }
        time::sleep(Duration::from_millis(50));
    }
}
