//! Deterministic simulation: the same runtime on one thread, a virtual clock and a seed.
//!
//! A [`Sim`] runs fibers on the calling thread with the scheduler, timers, parks and channels of a
//! real worker. Three things differ: the next fiber is chosen at random among the ready ones, by
//! the seed; the clock stands still while anything is ready and jumps to the next timer when
//! nothing is; and TCP is simulated, too. So a run is a function of its seed, a sleep of days
//! takes no time, and when nothing is ready and no timer is armed, nothing can ever happen again:
//! the simulation panics and says what every fiber waits for. So does a run that reaches a
//! [limit](Sim::step_limit). With the feature `sim-std`, the sockets, clocks and hash maps of `std`
//! follow the simulation, too.
//!
//! ```
//! use std::time::Duration;
//! use fiber_runtime::{sim::Sim, spawn, time};
//!
//! // SAFETY: no fiber waits while it uses a thread-local.
//! let elapsed = unsafe { Sim::with_seed(7) }.run(|| {
//!     let began = time::now();
//!     let sleeper = spawn(|| time::sleep(Duration::from_secs(86_400)));
//!     sleeper.join().unwrap();
//!     time::now() - began
//! });
//! assert!(elapsed >= Duration::from_secs(86_400));
//! ```
//!
//! An [`Explorer`] runs a closure under many seeds and names the one that fails.
//! A [`Host`] is a machine that can freeze and crash, and [`network`] has the faults between hosts.
//!
//! The seed decides which of the ready fibers runs next. So it also decides the order whenever
//! several fibers become ready at the same moment: by timers with equal deadlines, a notification
//! of many, a channel with several receivers, or a spawn, after which the new fiber or its parent
//! may run. Queues that are first come, first served stay so, and the fiber that runs first arrives
//! first. Hints of [priority](crate::Priority) are ignored.
//!
//! Without the feature `sim`, this module has only the functions by which code asks whether it is
//! simulated.

#[cfg(feature = "sim")]
mod clearing;
#[cfg(feature = "sim")]
mod explore;
#[cfg(feature = "sim")]
mod group;
#[cfg(feature = "sim")]
mod host;
#[cfg(feature = "sim")]
pub mod network;
#[cfg(feature = "sim")]
mod run;

#[cfg(feature = "sim")]
pub use explore::{Explored, Explorer, Failure};
#[cfg(feature = "sim")]
pub use group::Group;
#[cfg(feature = "sim")]
pub use host::Host;
#[cfg(feature = "sim")]
pub use run::Sim;

#[doc(hidden)]
pub use crate::splitmix::SplitMix64;

use crate::engine::fiber::park;
use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;

/// Whether the caller is in a simulation.
pub fn is_simulated() -> bool {
    Worker::with_current(|worker| worker.sim().is_some()).unwrap_or(false)
}

/// A random number that follows from the simulation's seed.
///
/// # Panics
/// Panics outside a simulation.
pub fn random_u64() -> u64 {
    Worker::with_current(|worker| worker.sim().map(SimState::random_u64))
        .flatten()
        .expect("sim::random_u64 is called in a simulation")
}

/// Marks a place where another fiber may run. In a simulation the caller yields here at about every
/// second call, as the seed decides. Elsewhere nothing happens.
///
/// A simulation runs all fibers on one thread and switches only where they wait. Outside, fibers of
/// several workers run at the same time. Code that shares atomics calls this between its steps, so
/// that the search tries switches there.
pub fn preemption_point() {
    let preempt = Worker::with_current(|worker| worker.sim().is_some_and(SimState::flip_coin));
    if preempt == Some(true) {
        park::yield_now();
    }
}

#[cfg(test)]
mod tests;
