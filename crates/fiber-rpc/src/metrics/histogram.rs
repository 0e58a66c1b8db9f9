//! Latencies of calls, in buckets that are a quarter of a power of two wide.
//!
//! ```text
//!  bucket   0        1 ... 4          5 ... 8               ...     101 ... 104      105
//!  time     < 1 us   1 to 2 us        2 to 4 us             ...     34 to 69 s       longer
//! ```
//!
//! (A microsecond here is 1,024 ns.) A bucket is found with a few instructions; a quantile is off
//! by an eighth at most.

use std::time::Duration;

use fiber_runtime::exposition::{self, Buckets};

/// Powers of two with buckets of their own.
const OCTAVES: usize = 26;
/// Buckets of each power of two.
const PARTS: usize = 4;
/// All buckets, with the one below and the one above.
pub(super) const BUCKETS: usize = OCTAVES * PARTS + 2;
const LATENCIES: Buckets = Buckets::new(10, PARTS.ilog2(), BUCKETS);

#[derive(Debug, Default)]
pub(super) struct Histogram(exposition::Histogram<BUCKETS>);

impl Histogram {
    /// Counts one call.
    pub(super) fn add(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.0.add(LATENCIES.bucket_of(nanos), nanos, 1);
    }

    pub(super) fn add_to(&self, sum: &mut Latencies) {
        for (total, count) in sum.buckets.iter_mut().zip(self.0.counts()) {
            *total += count;
        }
        sum.sum_ns = sum.sum_ns.wrapping_add(self.0.sum_ns());
    }
}

/// The latencies of calls at one time.
#[derive(Clone, PartialEq, Eq)]
pub struct Latencies {
    buckets: [u64; BUCKETS],
    sum_ns: u64,
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies { buckets: [0; BUCKETS], sum_ns: 0 }
    }
}

impl Latencies {
    /// How many calls ended.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The total time of all calls.
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_ns)
    }

    /// Returns a time that this share (0 to 1) of the calls did not exceed, at most a quarter too
    /// long; zero without calls. Times above 69 s count as 69 s.
    pub fn quantile(&self, share: f64) -> Duration {
        let bucket = Buckets::quantile(self.buckets.iter().copied(), share);
        bucket.map_or(Duration::ZERO, |bucket| Duration::from_nanos(LATENCIES.end(bucket)))
    }

    /// Returns upper bounds, which are powers of two of nanoseconds, with the number of calls below
    /// each: a cumulative histogram in the terms of Prometheus, without the last bucket.
    pub(super) fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        let mut below = 0;
        let mut at = 0;
        (0..=OCTAVES).map(move |octave| {
            let end = octave * PARTS + 1;
            below += self.buckets[at..end].iter().sum::<u64>();
            at = end;
            (Duration::from_nanos(LATENCIES.end(end - 1)), below)
        })
    }
}

impl std::fmt::Debug for Latencies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Latencies")
            .field("count", &self.count())
            .field("p50", &self.quantile(0.5))
            .field("p99", &self.quantile(0.99))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_is_at_most_a_quarter_too_long() {
        for micros in [2, 10, 77, 1_000, 50_000, 3_000_000] {
            let took = Duration::from_micros(micros);
            let (histogram, mut read) = (Histogram::default(), Latencies::default());
            histogram.add(took);
            histogram.add_to(&mut read);
            let found = read.quantile(0.5);
            assert!(found >= took && found <= took * 5 / 4, "{found:?} for {took:?}");
            assert_eq!((read.count(), read.sum()), (1, took));
        }
        assert_eq!(Latencies::default().quantile(0.99), Duration::ZERO);
    }

    #[test]
    fn cumulative_counts_never_fall_and_miss_only_what_is_above_every_bound() {
        let (histogram, mut read) = (Histogram::default(), Latencies::default());
        for power in 0..40 {
            histogram.add(Duration::from_nanos(1 << power));
        }
        histogram.add_to(&mut read);
        let counts: Vec<(Duration, u64)> = read.cumulative().collect();
        assert!(counts.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1), "{counts:?}");
        // 2^0 to 2^9 ns are below the first bound; 2^36 ns and longer are above the last.
        assert_eq!(counts.first(), Some(&(Duration::from_nanos(1 << 10), 10)));
        assert_eq!(counts.last(), Some(&(Duration::from_nanos(1 << 36), 36)));
        assert_eq!(read.count(), 40);
    }
}
