//! `Freezes`: notices that the whole process has stood still, as under `SIGSTOP` or in a paused
//! virtual machine. The requests that it reads next may have waited for all that time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use fiber_runtime::time;

/// A longer time between two signs of life is a freeze. It counts as recent for as long again.
const SHORTEST_NS: u64 = 1_000_000_000;

/// Each job of each worker reads it, so it has no lock. Only the watchdog writes.
pub struct Freezes {
    /// The other fields are nanoseconds since then.
    origin: Instant,
    /// Stored with Release after `recent_until`, and loaded with Acquire before it.
    next_sign_by: AtomicU64,
    recent_until: AtomicU64,
}

impl Default for Freezes {
    fn default() -> Freezes {
        Freezes { origin: time::now(), next_sign_by: u64::MAX.into(), recent_until: 0.into() }
    }
}

impl Freezes {
    /// Notes a sign of life. The watchdog calls it at each look.
    pub(super) fn note_life(&self, now: Instant) {
        let now = self.nanos(now);
        if now > self.next_sign_by.load(Ordering::Relaxed) {
            self.recent_until.store(now + SHORTEST_NS, Ordering::Relaxed);
        }
        self.next_sign_by.store(now + SHORTEST_NS, Ordering::Release);
    }

    /// Whether a freeze has just ended, also if the watchdog has not run since.
    #[inline]
    pub fn is_recent(&self, now: Instant) -> bool {
        let now = self.nanos(now);
        now > self.next_sign_by.load(Ordering::Acquire) || now < self.recent_until.load(Ordering::Relaxed)
    }

    #[inline]
    fn nanos(&self, instant: Instant) -> u64 {
        instant.saturating_duration_since(self.origin).as_nanos() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_freeze_is_recent_before_the_next_sign_of_life_and_for_a_second_after_it() {
        let freezes = Freezes::default();
        let at = |millis| freezes.origin + Duration::from_millis(millis);
        assert!(!freezes.is_recent(at(5000)), "the watchdog has not begun");
        freezes.note_life(at(5000));
        assert_eq!([5000, 6000, 6001].map(|it| freezes.is_recent(at(it))), [false, false, true]);
        [9000, 9500].into_iter().for_each(|it| freezes.note_life(at(it)));
        assert_eq!([9999, 10_000].map(|it| freezes.is_recent(at(it))), [true, false]);
    }
}
