//! The simulations of unit tests.

use fiber_runtime::sim::Sim;

/// Returns the simulation of `seed`.
pub(crate) fn simulation(seed: u64) -> Sim {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Sim::with_seed(seed) }
}
