//! `Trials`: decides whether the executor runs scripts on its own fiber.
//!
//! A program that fails its [trial](kv_script::trial) ends its job and its batch. It and all other
//! scripts then run on the thread for scripts for a while, so that little work is done twice.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_script::trial::TURN;

/// Trials pause for this multiple of the time that the failed one has taken, within the bounds.
const PAUSE_FACTOR: u32 = 1000;
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::group) enum Trials {
    #[default]
    Allowed,
    /// The scripts of a batch yield at this time.
    Running {
        turn_end: Instant,
    },
    /// The pause begins with the next batch of scripts, so that the failed program is in it.
    Ended {
        pause: Duration,
    },
    Paused {
        until: Instant,
    },
}

impl Trials {
    /// Begins a batch with scripts, and returns whether they get trials.
    pub(in crate::group) fn begin_batch(&mut self, now: Instant) -> bool {
        *self = match *self {
            Trials::Ended { pause } => Trials::Paused { until: now + pause },
            Trials::Paused { until } if now < until => Trials::Paused { until },
            _ => Trials::Running { turn_end: now + TURN },
        };
        matches!(self, Trials::Running { .. })
    }

    /// Yields if the short scripts of a batch have filled a turn. Returns the time afterwards.
    pub(super) fn take_turn(&mut self) -> Instant {
        // A job with scripts reads the clock before each of its operations.
        let now = time::recent();
        if matches!(*self, Trials::Running { turn_end } if now < turn_end) {
            return now;
        }
        fiber_runtime::yield_last();
        let now = time::now();
        *self = Trials::Running { turn_end: now + TURN };
        now
    }

    /// Notes that a program which `began` its trial needs the thread for scripts.
    pub(super) fn end(&mut self, began: Instant, now: Instant) {
        *self = Trials::Ended { pause: ((now - began) * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE) };
    }

    pub(in crate::group) fn have_ended(&self) -> bool {
        matches!(self, Trials::Ended { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_lost_time_and_includes_the_next_batch_however_late_that_is() {
        for (lost_ms, pause) in [(0, MIN_PAUSE), (4, Duration::from_secs(4)), (900, MAX_PAUSE)] {
            let mut trials = Trials::default();
            let began = Instant::now();
            assert!(trials.begin_batch(began));
            trials.end(began, began + Duration::from_millis(lost_ms));
            let next = began + 2 * MAX_PAUSE;
            let are_trials = [next, next + pause - TURN, next + pause].map(|now| trials.begin_batch(now));
            assert_eq!(are_trials, [false, false, true]);
        }
    }
}
