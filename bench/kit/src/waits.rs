//! A histogram of the waits of many callers, with buckets less than one percent wide. All
//! contestants use the same one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::histogram::Buckets;
use crate::{fail, report};

/// One bucket below 128 ns, and 128 for each power of two up to 2^63 ns.
const BUCKETS: usize = 1 + 128 * 56;
const WAITS: Buckets = Buckets::new(7, 7, BUCKETS);

/// Counts of waits by their length, in nanoseconds. Callers of any thread can add to it without a
/// lock. The counts are on the heap, because they are too large for the stack of a fiber.
#[derive(Debug)]
pub struct Waits {
    buckets: Box<[AtomicU64]>,
    longest: AtomicU64,
}

impl Default for Waits {
    fn default() -> Self {
        let buckets = (0..BUCKETS).map(|_| AtomicU64::new(0)).collect();
        Waits { buckets, longest: AtomicU64::new(0) }
    }
}

impl Waits {
    /// Adds one.
    pub fn record(&self, wait: Duration) {
        let nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX);
        // Relaxed: the counts are read after the writing threads have ended.
        self.buckets[WAITS.bucket_of(nanos)].fetch_add(1, Ordering::Relaxed);
        self.longest.fetch_max(nanos, Ordering::Relaxed);
    }

    /// How many there are.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// Returns the wait that this share of all waits does not exceed, in nanoseconds; 0 if there
    /// are none.
    pub fn quantile(&self, part: f64) -> f64 {
        let counts = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed));
        let longest = self.longest.load(Ordering::Relaxed) as f64;
        Buckets::quantile(counts, part).map_or(0.0, |bucket| middle(bucket).min(longest))
    }

    /// Prints the median, the 99th and 99.9th percentile and the maximum. Ends the process if there
    /// are none.
    pub fn report(&self) {
        if self.count() == 0 {
            fail("there were no waits to report");
        }
        for (name, part) in [("p50", 0.5), ("p99", 0.99), ("p999", 0.999)] {
            report(name, self.quantile(part) / 1000.0, "us");
        }
        report("max", self.longest.load(Ordering::Relaxed) as f64 / 1000.0, "us");
    }
}

/// The value in the middle of a bucket.
fn middle(bucket: usize) -> f64 {
    let start = bucket.checked_sub(1).map_or(0, |previous| WAITS.end(previous));
    (start + WAITS.end(bucket) - 1) as f64 / 2.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_wait_from_128_ns_has_a_bucket_less_than_a_percent_wide() {
        for shift in 7..63 {
            for more in [0, 1, 77] {
                let nanos = (1_u64 << shift).saturating_add(more << shift >> 7);
                let found = middle(WAITS.bucket_of(nanos));
                assert!((found - nanos as f64).abs() <= nanos as f64 / 200.0, "{nanos} became {found}");
            }
        }
        assert!(WAITS.bucket_of(u64::MAX) < BUCKETS);
        assert!(
            (0..10_000).map(|nanos| WAITS.bucket_of(nanos)).is_sorted(),
            "larger waits are in later buckets"
        );
    }

    #[test]
    fn quantiles_are_where_they_should_be() {
        let waits = Waits::default();
        (1..=1000).for_each(|micros| waits.record(Duration::from_micros(micros)));
        assert_eq!(waits.count(), 1000);
        for (part, micros) in [(0.5, 500.0), (0.99, 990.0), (1.0, 1000.0)] {
            let found = waits.quantile(part) / 1000.0;
            assert!((found - micros).abs() < micros / 100.0, "{found} is not {micros}");
        }
    }
}
