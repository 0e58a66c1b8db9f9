//! The runtimes of unit tests.

use std::io;

use fiber_runtime::sim::Sim;
use fiber_runtime::{Builder, Runtime};

/// A panic with this message stops a replica. Unlike any other, it does not fail a simulation.
pub(crate) const PLANTED_PANIC: &str = "a planted panic";

/// Starts a runtime for replicas on the real clock, when it is the test's turn.
pub(crate) fn start(builder: Builder) -> io::Result<Runtime> {
    moon_testkit::turn::take_turn();
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { builder.start() }
}

/// Returns the simulation of `seed`.
pub(crate) fn simulation(seed: u64) -> Sim {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Sim::with_seed(seed) }
}
