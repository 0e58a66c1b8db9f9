//! The date of this machine, or of its simulated host. Keys expire by the clock of the cluster
//! instead: see `group/clock/`.

use std::time::{Duration, UNIX_EPOCH};

/// The time since 1970.
pub fn unix_time() -> Duration {
    fiber_runtime::time::date().duration_since(UNIX_EPOCH).unwrap_or_default()
}
