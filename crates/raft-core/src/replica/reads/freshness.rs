//! The newest read point that a node has applied, and when it asks for the next one.
//!
//! A point is of use from its arrival, one round trip after it was asked for, until it is as old as
//! the readers allow. The next one is asked for in the middle of the time that this leaves:
//!
//! ```text
//!   point 1   asked ──── round trip ────► applied ─────── in use ───────► too old
//!   point 2                 asked ──── round trip ────► applied ─────── in use ───
//! ```

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::time;

use crate::replica::published::{Apart, Numbers};

use super::ReadPoint;

/// Points are renewed for the readers of this period and of the one before.
const PERIOD: Duration = Duration::from_secs(1);

/// The shortest time between two renewals.
const MIN_INTERVAL: Duration = Duration::from_millis(1);

/// Stands for the staleness while there is no reader.
const NO_DEMAND: u64 = u64::MAX;

/// The part that readers share with the owner fiber.
pub(in crate::replica) struct Freshness {
    began: Instant,
    /// Index, stamp, and the nanoseconds from `began` to the question. The index is 0 before the
    /// first point.
    newest: Numbers<3>,
    /// The least staleness that a reader has asked for in this period, in nanoseconds.
    demand: Apart<AtomicU64>,
}

impl Freshness {
    pub(in crate::replica) fn new() -> Freshness {
        Freshness { began: time::now(), newest: Numbers::new(), demand: Apart(AtomicU64::new(NO_DEMAND)) }
    }

    pub(super) fn newest(&self) -> Option<ReadPoint> {
        let [index, stamp, asked] = self.newest.get();
        (index > 0).then(|| ReadPoint { index, stamp, asked: self.began + Duration::from_nanos(asked) })
    }

    /// Publishes a point that is applied, unless a younger one is. Only the owner calls it.
    pub(super) fn publish(&self, point: ReadPoint) {
        if self.newest().is_none_or(|newest| newest.asked <= point.asked) {
            let asked = nanos(point.asked.saturating_duration_since(self.began));
            self.newest.set([point.index, point.stamp, asked]);
        }
    }

    /// Notes a reader. Returns whether the owner must be notified: once a period, and for a reader
    /// that needs younger points.
    pub(super) fn demand(&self, staleness: Duration) -> bool {
        // Relaxed: it only decides when the next point is asked for.
        let (demand, staleness) = (&self.demand.0, nanos(staleness));
        staleness < demand.load(Ordering::Relaxed)
            && staleness < demand.fetch_min(staleness, Ordering::Relaxed)
    }
}

/// The part of the owner fiber.
pub(super) struct Renewal {
    period_ends: Instant,
    /// The demand of the period before.
    before: u64,
}

impl Renewal {
    pub(super) fn new(now: Instant) -> Renewal {
        Renewal { period_ends: now + PERIOD, before: NO_DEMAND }
    }

    /// Returns the time between two questions. `None` if there is no reader.
    pub(super) fn interval(
        &mut self,
        freshness: &Freshness,
        round_trip: Duration,
        now: Instant,
    ) -> Option<Duration> {
        if now >= self.period_ends {
            self.period_ends = now + PERIOD;
            self.before = freshness.demand.0.swap(NO_DEMAND, Ordering::Relaxed);
        }
        let staleness = self.before.min(freshness.demand.0.load(Ordering::Relaxed));
        if staleness == NO_DEMAND {
            return None;
        }
        // Readers that no point can be young enough for must not keep points from the others.
        let in_use = Duration::from_nanos(staleness).checked_sub(round_trip).unwrap_or(round_trip);
        Some((in_use / 2).max(MIN_INTERVAL))
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).min(NO_DEMAND - 1)
}
