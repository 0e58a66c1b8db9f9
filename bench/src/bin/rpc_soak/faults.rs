//! The faults of the peer, at times drawn from the seed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bench_kit::splitmix::SplitMix64;
use fiber_runtime::sync::Mutex;
use fiber_runtime::{JoinHandle, spawn, time};

use crate::Failure;
use crate::proxy::Proxy;
use crate::server::Process;

/// How often each fault happened.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Done {
    pub(crate) kills: u64,
    pub(crate) stalls: u64,
    pub(crate) resets: u64,
}

pub(crate) struct Faults {
    stopping: Arc<AtomicBool>,
    fiber: JoinHandle<Result<Done, Failure>>,
}

impl Faults {
    pub(crate) fn start(process: Arc<Mutex<Process>>, proxy: Arc<Proxy>, seed: u64) -> Faults {
        let stopping = Arc::new(AtomicBool::new(false));
        let fiber = spawn({
            let stopping = Arc::clone(&stopping);
            move || run(&process, &proxy, &stopping, SplitMix64::new(seed))
        });
        Faults { stopping, fiber }
    }

    /// Stops the faults, with the server running.
    pub(crate) fn stop(self) -> Result<Done, Failure> {
        self.stopping.store(true, Ordering::Relaxed);
        self.fiber.join().map_err(|error| error.to_string())?
    }
}

fn run(
    process: &Mutex<Process>,
    proxy: &Proxy,
    stopping: &AtomicBool,
    mut random: SplitMix64,
) -> Result<Done, Failure> {
    let mut done = Done::default();
    while !stopping.load(Ordering::Relaxed) {
        time::sleep(Duration::from_millis(200 + random.below(1500)));
        match random.below(10) {
            0 | 1 => {
                process.lock().kill_and_restart(Duration::from_millis(random.below(500)))?;
                done.kills += 1;
            }
            2..5 => {
                // Sometimes longer than the time after which the client considers the peer gone.
                let most = if random.chance(0.1) { 6_000 } else { 600 };
                process.lock().stall(Duration::from_millis(20 + random.below(most)))?;
                done.stalls += 1;
            }
            _ => done.resets += u64::from(proxy.reset_one(&mut random)),
        }
    }
    Ok(done)
}
