//! Limits additional calls, such as retries: a token bucket, time passed in.
//!
//! Every call pays in a share of a token, time pays in a few, and an additional call takes a whole
//! one. When a server is down every call fails and is retried. Without a budget, retries would
//! multiply the load at the moment when the server has the least capacity. With a budget, the load
//! grows at most by the share.

use std::time::{Duration, Instant};

/// Bounds of the additional calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BudgetConfig {
    /// Additional calls per call, from 0 to 1. Default 0.2: a server that fails every call sees at
    /// most a fifth more load.
    pub share: f64,
    /// Additional calls per second, however few calls are made, so that a client of few calls may
    /// retry them, too. Default 10.
    pub min_per_second: f64,
    /// Most tokens that are saved up; more are lost. After a long quiet time there are therefore at
    /// most `burst` additional calls at once. Default 100.
    pub burst: u32,
}

impl Default for BudgetConfig {
    fn default() -> BudgetConfig {
        BudgetConfig { share: 0.2, min_per_second: 10.0, burst: 100 }
    }
}

impl BudgetConfig {
    /// # Panics
    /// If a figure is negative or not a number.
    pub(crate) fn check(&self) {
        assert!(
            (0.0..=1.0).contains(&self.share),
            "the share of a budget is from 0 to 1, not {}",
            self.share
        );
        assert!(
            self.min_per_second >= 0.0 && self.min_per_second.is_finite(),
            "a budget per second is not {}",
            self.min_per_second
        );
    }
}

/// The bucket. It counts in millionths of a token, so that shares add up exactly.
///
/// # Invariants
/// - `tokens <= burst`.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    /// Paid in by a call.
    per_call: u64,
    /// Paid in per second.
    per_second: f64,
    burst: u64,
    tokens: u64,
    /// The time up to which tokens were paid in.
    paid_until: Instant,
}

const TOKEN: u64 = 1_000_000;

impl Budget {
    /// Starts with the tokens of one second, not full: a client that starts while the server is
    /// down gets no larger budget.
    pub(crate) fn new(config: BudgetConfig, now: Instant) -> Budget {
        let burst = u64::from(config.burst) * TOKEN;
        let per_second = config.min_per_second * TOKEN as f64;
        Budget {
            per_call: (config.share * TOKEN as f64) as u64,
            per_second,
            burst,
            tokens: (per_second as u64).min(burst),
            paid_until: now,
        }
    }

    /// Pays in for a call that the user asked for.
    pub(crate) fn pay_in(&mut self) {
        self.tokens = (self.tokens + self.per_call).min(self.burst);
    }

    /// Takes a token for an additional call, if there is one.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        self.pay_in_time(now);
        let enough = self.tokens >= TOKEN;
        if enough {
            self.tokens -= TOKEN;
        }
        enough
    }

    fn pay_in_time(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(self.paid_until);
        // If few tokens come per second, intervals below a millisecond would be rounded down to
        // nothing each time.
        if passed >= Duration::from_millis(1) {
            self.paid_until = now;
            let paid = (passed.as_secs_f64() * self.per_second) as u64;
            self.tokens = self.tokens.saturating_add(paid).min(self.burst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: BudgetConfig = BudgetConfig { share: 0.1, min_per_second: 2.0, burst: 5 };

    fn taken(budget: &mut Budget, now: Instant) -> usize {
        (0..1000).take_while(|_| budget.take(now)).count()
    }

    #[test]
    fn calls_pay_for_a_share_of_calls() {
        let now = Instant::now();
        let mut budget = Budget::new(BudgetConfig { min_per_second: 0.0, ..CONFIG }, now);
        assert_eq!(taken(&mut budget, now), 0);
        let mut more = 0;
        for _ in 0..1000 {
            budget.pay_in();
            more += taken(&mut budget, now);
        }
        assert_eq!(more, 100);
    }

    #[test]
    fn a_client_with_few_calls_may_retry_after_some_time() {
        let start = Instant::now();
        let mut budget = Budget::new(BudgetConfig { share: 0.0, ..CONFIG }, start);
        assert_eq!(taken(&mut budget, start), 2, "a second's worth to begin with");
        assert!(!budget.take(start + Duration::from_millis(499)));
        assert!(budget.take(start + Duration::from_millis(500)));
        // Steps below the resolution of the bucket add up.
        let step = Duration::from_micros(100);
        let at = |n: u32| start + Duration::from_millis(500) + step * n;
        assert_eq!((1..=20_000).filter(|&n| budget.take(at(n))).count(), 4, "two seconds");
    }

    #[test]
    fn savings_have_a_limit() {
        let start = Instant::now();
        let mut budget = Budget::new(CONFIG, start);
        for _ in 0..1000 {
            budget.pay_in();
        }
        assert_eq!(taken(&mut budget, start + Duration::from_secs(3600)), 5);
    }

    #[test]
    fn clock_that_stands_still_or_goes_back_pays_nothing() {
        let start = Instant::now() + Duration::from_secs(10);
        let mut budget = Budget::new(CONFIG, start);
        assert_eq!(taken(&mut budget, start), 2);
        assert!(!budget.take(start - Duration::from_secs(5)));
        assert!(!budget.take(start));
    }
}
