//! Deadlines between nodes. A timeout would begin anew when its request arrives, however long that
//! has lain in a broken link or in a frozen node. So a forwarded write names its deadline on the
//! monotonic clock of the *receiver*:
//!
//! ```text
//!   sender                                        receiver
//!   Reading { ticks, at }            ◄── reply ── its clock shows `ticks`
//!   ticks + (deadline - at) * 15/16  ── write ──► starts it only before its clock shows that
//! ```
//!
//! The result is never later than the deadline: the reply was sent before `at`. No dates are
//! compared. If the result is too early, the write is refused, and the refusal has a new reading.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::random;

/// The bound on clock drift: the receiver's clock may be slower than the sender's by one part in
/// `DRIFT`.
const DRIFT: u64 = 16;

/// A deadline that is further ahead, in milliseconds, is one of another clock.
const MAX_AHEAD: u64 = 1 << 36;

/// The monotonic clock of this node, in milliseconds from a random number. So a deadline for
/// another node, or for an earlier start, counts as passed.
#[derive(Debug)]
pub struct TickClock {
    base: u64,
    started: Instant,
}

/// What the [`TickClock`] of another node has shown, at the latest `at` this moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) ticks: u64,
    pub(crate) at: Instant,
}

impl TickClock {
    pub fn start() -> TickClock {
        TickClock { base: random::any() >> 1, started: time::now() }
    }

    #[inline]
    pub fn now(&self) -> u64 {
        self.base + time::now().saturating_duration_since(self.started).as_millis() as u64
    }

    /// Returns when the clock will show `ticks`; `None` if that has passed.
    #[inline]
    pub fn future(&self, ticks: u64) -> Option<Instant> {
        let is_ahead = (1..MAX_AHEAD).contains(&ticks.saturating_sub(self.now()));
        is_ahead.then(|| self.started + Duration::from_millis(ticks - self.base))
    }
}

impl Reading {
    /// Returns what the other clock shows at least at `moment`.
    pub(crate) fn ticks_at(self, moment: Instant) -> u64 {
        let ahead = moment.saturating_duration_since(self.at).as_millis() as u64;
        self.ticks.saturating_add(ahead - ahead / DRIFT)
    }
}
