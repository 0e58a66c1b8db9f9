//! Capped exponential back-off with jitter, from a seed.
//!
//! The n-th delay is drawn evenly from `[base / 2, base]` with `base = min(initial * 2^n, max)`.
//! The fixed half keeps clients from hammering a dead peer. The random half keeps the clients of a
//! restarted server from reconnecting all at once.

use std::time::Duration;

pub(crate) use fiber_runtime::sim::SplitMix64;

/// Bounds of the delays between attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackoffConfig {
    /// Longest first delay. Default 50 ms.
    pub initial: Duration,
    /// Longest delay ever. Default 2 s.
    pub max: Duration,
}

impl Default for BackoffConfig {
    fn default() -> BackoffConfig {
        BackoffConfig { initial: Duration::from_millis(50), max: Duration::from_secs(2) }
    }
}

/// A sequence of delays. The same seed gives the same sequence.
#[derive(Clone, Debug)]
pub struct Backoff {
    config: BackoffConfig,
    attempt: u32,
    random: SplitMix64,
}

impl Backoff {
    /// Starts at the first delay.
    pub fn new(config: BackoffConfig, seed: u64) -> Backoff {
        Backoff { config, attempt: 0, random: SplitMix64::new(seed) }
    }

    /// Draws the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let factor = 1u32 << self.attempt.min(31);
        let base = self.config.initial.saturating_mul(factor).min(self.config.max);
        self.attempt = self.attempt.saturating_add(1);
        let half = base / 2;
        let span = u64::try_from((base - half).as_nanos()).unwrap_or(u64::MAX);
        half + Duration::from_nanos(self.random.below_or_equal(span))
    }

    /// Call this after a successful attempt: the next delay is the first one again.
    pub fn reset(&mut self) {
        self.attempt = 0;
    }

    /// Delays drawn since the last [`reset`](Self::reset).
    pub fn attempts(&self) -> u32 {
        self.attempt
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: BackoffConfig =
        BackoffConfig { initial: Duration::from_millis(10), max: Duration::from_millis(160) };

    #[test]
    fn delays_double_up_to_the_cap_and_keep_half() {
        for seed in 0..200 {
            let mut backoff = Backoff::new(CONFIG, seed);
            for base in [10, 20, 40, 80, 160, 160, 160] {
                let (base, delay) = (Duration::from_millis(base), backoff.next_delay());
                assert!(delay >= base / 2 && delay <= base, "seed {seed}: {delay:?} for {base:?}");
            }
        }
    }

    #[test]
    fn same_seed_gives_the_same_delays_and_another_seed_others() {
        let delays = |seed| {
            let mut backoff = Backoff::new(CONFIG, seed);
            std::iter::repeat_with(move || backoff.next_delay()).take(8).collect::<Vec<_>>()
        };
        assert_eq!(delays(7), delays(7));
        assert_ne!(delays(7), delays(8));
    }

    #[test]
    fn reset_starts_over() {
        let mut backoff = Backoff::new(CONFIG, 1);
        for _ in 0..1000 {
            backoff.next_delay();
        }
        backoff.reset();
        assert!(backoff.next_delay() <= CONFIG.initial);
    }
}
