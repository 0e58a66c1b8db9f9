//! The date of this machine, or of its simulated host. Keys expire by the clock of the cluster
//! instead: see `group/clock/`.

use std::time::{Duration, UNIX_EPOCH};

use fiber_runtime::time;
use kv_values::clock::Clock;

/// The clocks that a node lends to its store.
pub const CLOCK: Clock = Clock::new(time::now, unix_time);

/// The time since 1970.
#[inline]
pub fn unix_time() -> Duration {
    time::date().duration_since(UNIX_EPOCH).unwrap_or_default()
}
