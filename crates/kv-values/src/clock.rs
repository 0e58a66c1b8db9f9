//! `Clock`: the clocks that a caller lends to the store, which has none of its own.
//!
//! They limit how long a command runs and how long a node keeps data for others. The state never
//! depends on them: keys expire by the time of the log.

use std::time::{Duration, Instant};

/// For work that reads the time repeatedly or seldom. Other functions take a time as an argument.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    monotonic: fn() -> Instant,
    unix: fn() -> Duration,
}

impl Clock {
    pub const fn new(monotonic: fn() -> Instant, unix: fn() -> Duration) -> Clock {
        Clock { monotonic, unix }
    }

    /// The monotonic time.
    #[inline]
    pub fn now(self) -> Instant {
        (self.monotonic)()
    }

    /// The time since 1970.
    #[inline]
    pub fn unix_time(self) -> Duration {
        (self.unix)()
    }
}
