//! `Interval` ticks at regular times.

use std::time::{Duration, Instant};

use super::{now, sleep_until};

/// Ticks at regular times. Made by [`interval`] and [`interval_at`].
///
/// The times are fixed from the start, so delays of the caller do not add up. If the caller has
/// missed a tick, the next wait returns immediately. If it has missed several, it gets only one of
/// them, and then the next tick at its regular time.
///
/// ```
/// use fiber_runtime::time;
/// use std::time::Duration;
///
/// # unsafe { fiber_runtime::sim::Sim::with_seed(1) }.run(|| {
/// let mut ticks = time::interval(Duration::from_millis(2));
/// let first = ticks.tick(); // At once.
/// assert_eq!(ticks.tick() - first, Duration::from_millis(2));
/// # });
/// ```
#[derive(Clone, Debug)]
pub struct Interval {
    next: Instant,
    period: Duration,
}

/// Ticks immediately, and then once every `period`.
///
/// # Panics
/// Panics if `period` is zero.
pub fn interval(period: Duration) -> Interval {
    interval_at(now(), period)
}

/// Ticks at `start` and then every `period`.
///
/// # Panics
/// Panics if `period` is zero.
pub fn interval_at(start: Instant, period: Duration) -> Interval {
    assert!(!period.is_zero(), "an interval needs a period that is longer than zero");
    Interval { next: start, period }
}

impl Interval {
    /// Waits for the next tick, and returns the time at which it was due.
    pub fn tick(&mut self) -> Instant {
        sleep_until(self.next);
        self.advance()
    }

    /// When the next tick is due.
    pub fn next_tick(&self) -> Instant {
        self.next
    }

    /// The time between two ticks.
    pub fn period(&self) -> Duration {
        self.period
    }

    /// The next tick has come: returns when it was due, and skips those that have been missed.
    pub(crate) fn advance(&mut self) -> Instant {
        let due = self.next;
        let missed = now().saturating_duration_since(due).as_nanos() / self.period.as_nanos();
        let step = self.period.as_nanos().saturating_mul(missed + 1);
        // A step that 64 bits of nanoseconds cannot hold is longer than any program runs.
        self.next = due + Duration::from_nanos(u64::try_from(step).unwrap_or(u64::MAX));
        due
    }
}
