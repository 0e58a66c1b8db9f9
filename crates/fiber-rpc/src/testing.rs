//! The runtimes of unit tests.

use std::io;

use fiber_runtime::sim::Sim;
use fiber_runtime::{Builder, Runtime};

/// Starts a runtime.
pub(crate) fn start(builder: Builder) -> io::Result<Runtime> {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { builder.start() }
}

/// Returns the simulation of `seed`.
pub(crate) fn simulation(seed: u64) -> Sim {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Sim::with_seed(seed) }
}
