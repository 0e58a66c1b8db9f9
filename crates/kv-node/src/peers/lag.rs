//! `Lag`: how far a log is behind that of the leader, in time.
//!
//! A log is *current* if it has all entries that the leader had `Group::max_lag` ago. A node may
//! reach the leader without that: it is removed, its link to the leader is broken, or its disk is
//! full or hangs. [`health`](super::health) measures the lag of this node, and at the leader that
//! of each voter.

use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    /// The log has all that the leader had at this time.
    current_at: Instant,
    /// The next such time, and the index that it needs.
    target: Option<(Instant, u64)>,
}

impl Lag {
    pub(crate) fn new(now: Instant) -> Lag {
        Lag { current_at: now, target: None }
    }

    /// Notes that the log ends at `own`, and that the leader's has ended at `leaders` at time `at`.
    pub(crate) fn note(&mut self, own: u64, leaders: u64, at: Instant) {
        match self.target {
            _ if own >= leaders => *self = Lag::new(at),
            Some((_, index)) if own < index => {}
            Some((reached, _)) => *self = Lag { current_at: reached, target: Some((at, leaders)) },
            None => self.target = Some((at, leaders)),
        }
    }

    /// The log has all that the leader had at this time.
    pub(super) fn current_at(&self) -> Instant {
        self.current_at
    }

    #[inline]
    pub(super) fn exceeds(&self, limit: Duration, now: Instant) -> bool {
        now > self.current_at + limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_follows_at_a_distance_is_current_and_one_that_stands_is_not() {
        let start = Instant::now();
        let mut lag = Lag::new(start);
        let mut lags = |second: u64, own| {
            let now = start + Duration::from_secs(second);
            lag.note(own, 100 * second, now);
            lag.exceeds(Duration::from_secs(4), now)
        };
        assert!(!(1..=10).any(|second| lags(second, 100 * second - 50)));
        assert_eq!([11, 13, 14].map(|second| lags(second, 950)), [false, false, true]);
        assert!(!lags(15, 1500));
    }
}
