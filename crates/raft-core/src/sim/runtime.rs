//! Makes the simulations in which this crate runs its own replicas.

use fiber_runtime::sim::Sim;

/// Returns the simulation of `seed`. It must run no closure or state machine of a caller.
#[allow(unsafe_code, reason = "the one place where this crate starts a runtime")]
pub(super) fn simulation(seed: u64) -> Sim {
    // SAFETY: no fiber of this crate waits while it uses a thread-local.
    unsafe { Sim::with_seed(seed) }
}
