//! The end of the process of a simulated host: by a crash, by a kill, or by its own `exit`.

use std::sync::Arc;
use std::time::Duration;

use super::SimState;
use crate::engine::fiber::group::GroupCore;
use crate::engine::fiber::header::Phase;
use crate::engine::fiber::{Fiber, park};
use crate::engine::host::HostId;
use crate::engine::network::Network;
use crate::engine::reactor::block;
use crate::engine::scheduler::worker::Worker;
#[cfg(feature = "hook")]
use crate::engine::{
    fiber::header::Header,
    fiber::{Placement, SpawnOptions, Spawner, foreign, group, shielded, spawn_unchecked},
    host::DEFAULT_HOST,
};

/// The first pause while a crash waits for destructors that sleep. Each further one is twice as
/// long.
const FIRST_PAUSE: Duration = Duration::from_micros(10);
/// A crash panics when the next pause would be longer than this.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

impl SimState {
    /// Takes the sockets and the files from the process of a host, and cancels its fibers. Returns
    /// that process.
    pub(crate) fn end_process(
        &self,
        worker: &Worker,
        host: HostId,
        disconnect: fn(&mut Network, HostId),
    ) -> Arc<GroupCore> {
        self.with_network(|network| disconnect(network, host));
        self.thaw(worker, host);
        let process = Arc::clone(&self.host(host).process);
        for fiber in process.cancel() {
            // A fiber whose timer has fired would go on until its next wait.
            fiber.header().timed_out.set(false);
            fiber.cancel();
        }
        self.leak_foreign_waiters(&process);
        #[cfg(feature = "hook")]
        self.close_files(host);
        process
    }

    /// Runs the fibers of an ended process before all others. Time passes only if they all wait.
    /// The caller is shielded, and is not one of them.
    pub(crate) fn wait_for_end(&self, worker: &Worker, process: &Arc<GroupCore>) {
        let mut pause = FIRST_PAUSE;
        while process.len() > 0 {
            let before = process.ids();
            self.run_first(before.iter().copied());
            park::yield_uncancelled();
            if process.ids() == before && !self.leak_if_stuck(process) {
                if pause > LONGEST_PAUSE && process.has_leaked() {
                    // The remaining fibers may poll for work that a leaked fiber would have done.
                    let is_parked = |fiber: &Fiber| fiber.header().phase.get() == Phase::Parked;
                    process.fibers().into_iter().filter(is_parked).for_each(|fiber| self.leak_soon(fiber));
                    continue;
                }
                assert!(
                    pause <= LONGEST_PAUSE,
                    "fibers of host {} do not end: {:?}",
                    process.name,
                    process.waits()
                );
                // Nothing ends a shielded sleep early.
                let _ = block::sleep_until(worker.now() + pause);
                pause *= 2;
            }
        }
        // Destructors may have opened files. A process that has started meanwhile keeps its own.
        #[cfg(feature = "hook")]
        if Arc::ptr_eq(process, &self.host(process.host).process) {
            self.close_files(process.host);
        }
    }

    /// Carries out `call`, which ends a process, for the running `fiber`. It kills the fiber's
    /// host. It fails the run if the fiber has no host, or if a panic would otherwise go
    /// unreported.
    #[cfg(feature = "hook")]
    pub(crate) fn exit(&self, worker: &Worker, fiber: &Header, call: &str) -> ! {
        let seed = self.seed;
        if fiber.host() == DEFAULT_HOST {
            self.blame(fiber, &format!("calls {call} outside a Host, with MOON_SEED={seed}"));
            foreign::halt();
        }
        if std::thread::panicking() {
            self.blame(fiber, &format!("calls {call} during a panic, with MOON_SEED={seed}; see above"));
        }
        // A destructor of a process that has ended must not end the next one.
        if !self.is_clearing() && !group::has_process_ended() {
            let process = self.end_process(worker, fiber.host(), Network::kill);
            self.run_first(process.ids());
            let options = SpawnOptions {
                name: Some(format!("exit of {}", process.name).into()),
                group: Some(Arc::clone(&self.host(DEFAULT_HOST).process)),
                ..SpawnOptions::default()
            };
            let reap = move || {
                _ = SimState::with_current(|worker, sim| shielded(|| sim.wait_for_end(worker, &process)))
            };
            // SAFETY: the fiber stays on this thread, and borrows nothing.
            unsafe { spawn_unchecked(&Spawner::Worker(worker), options, Placement::Here, reap) }.detach();
        }
        foreign::halt()
    }
}
