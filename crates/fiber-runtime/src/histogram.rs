//! `Histogram` counts durations for the metrics of all crates. `Buckets` computes its bounds.
//!
//! `bench/kit` must not link the runtime. It compiles this file, so the file imports only `std`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Counts durations in `N` buckets, without a lock. The owner chooses the bounds of the buckets.
///
/// All orderings are relaxed: statistics order nothing, and a reading is not a snapshot.
#[derive(Debug)]
pub struct Histogram<const N: usize> {
    counts: [AtomicU64; N],
    sum_ns: AtomicU64,
}

impl<const N: usize> Default for Histogram<N> {
    fn default() -> Self {
        Histogram { counts: [const { AtomicU64::new(0) }; N], sum_ns: AtomicU64::new(0) }
    }
}

impl<const N: usize> Histogram<N> {
    /// Counts `times` durations of `nanos` each in `bucket`.
    #[inline]
    pub fn add(&self, bucket: usize, nanos: u64, times: u64) {
        self.counts[bucket].fetch_add(times, Relaxed);
        self.sum_ns.fetch_add(nanos.saturating_mul(times), Relaxed);
    }

    /// Adds a count to each bucket. Those durations together take `sum_ns`.
    pub fn add_all(&self, counts: &[u64; N], sum_ns: u64) {
        for (own, count) in self.counts.iter().zip(counts).filter(|(_, count)| **count > 0) {
            own.fetch_add(*count, Relaxed);
        }
        self.sum_ns.fetch_add(sum_ns, Relaxed);
    }

    /// Counts one duration in `bucket` with a plain store, and leaves it out of the sum.
    #[inline]
    pub fn count_as_only_writer(&self, bucket: usize) {
        let count = &self.counts[bucket];
        count.store(count.load(Relaxed).wrapping_add(1), Relaxed);
    }

    /// Sets the counts and the sum to zero.
    pub fn reset(&self) {
        self.counts.iter().for_each(|count| count.store(0, Relaxed));
        self.sum_ns.store(0, Relaxed);
    }

    /// Returns the count of each bucket, not cumulative.
    pub fn counts(&self) -> [u64; N] {
        std::array::from_fn(|bucket| self.counts[bucket].load(Relaxed))
    }

    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().map(|count| count.load(Relaxed)).sum()
    }

    /// Returns the sum of the durations in nanoseconds. It wraps on overflow.
    pub fn sum_ns(&self) -> u64 {
        self.sum_ns.load(Relaxed)
    }
}

/// Buckets of a histogram of durations: each power of two of nanoseconds has the same number of
/// parts.
///
/// ```text
///  two parts, from 2^7 ns on      bucket 0      1           2           3           4 ...
///                                 < 128 ns      < 192 ns    < 256 ns    < 384 ns    < 512 ns
/// ```
///
/// The first bucket has all shorter durations, and the last all longer ones.
#[derive(Clone, Copy, Debug)]
pub struct Buckets {
    first_power: u32,
    parts_power: u32,
    count: usize,
}

impl Buckets {
    /// `count` buckets, from 2^`first_power` nanoseconds on, with 2^`parts_power` for each power.
    pub const fn new(first_power: u32, parts_power: u32, count: usize) -> Buckets {
        assert!(parts_power <= first_power && count > 1, "a part has at least a nanosecond");
        Buckets { first_power, parts_power, count }
    }

    /// Returns the bucket of a duration.
    #[inline]
    pub fn bucket_of(&self, nanos: u64) -> usize {
        let Some(power) = (nanos >> self.first_power).checked_ilog2() else { return 0 };
        // The highest bit of the shifted number is always set, and stands for one power.
        let part = (nanos >> (power + self.first_power - self.parts_power)) as usize;
        let at = ((power as usize) << self.parts_power) + part - (1 << self.parts_power) + 1;
        at.min(self.count - 1)
    }

    /// Returns the end of a bucket in nanoseconds. The last bucket ends where it would end if it
    /// were like the others.
    pub fn end(&self, bucket: usize) -> u64 {
        let (power, part) = (bucket >> self.parts_power, bucket & ((1 << self.parts_power) - 1));
        let parts = (1 << self.parts_power) + part as u64;
        parts << (power as u32 + self.first_power - self.parts_power)
    }

    /// Returns the bucket with the duration that `share` (0 to 1) of all do not exceed. `counts`
    /// are those of the buckets, in order. None if all are zero.
    pub fn quantile(counts: impl Iterator<Item = u64> + Clone, share: f64) -> Option<usize> {
        let wanted = ((counts.clone().sum::<u64>() as f64 * share).ceil() as u64).max(1);
        let mut seen = 0;
        counts.into_iter().position(|count| {
            seen += count;
            seen >= wanted
        })
    }
}

#[cfg(all(test, not(fiber_model)))]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_by_bucket_and_summed() {
        let histogram = Histogram::<3>::default();
        histogram.add(0, 10, 1);
        histogram.add(2, 500, 4);
        histogram.count_as_only_writer(2);
        assert_eq!(histogram.counts(), [1, 0, 5]);
        assert_eq!(histogram.count(), 6);
        assert_eq!(histogram.sum_ns(), 2010);
        histogram.reset();
        assert_eq!((histogram.count(), histogram.sum_ns()), (0, 0));
    }

    #[test]
    fn each_duration_is_in_the_bucket_whose_end_is_next() {
        for (first, parts, count) in [(7, 0, 32), (10, 2, 106), (10, 3, 264)] {
            let buckets = Buckets::new(first, parts, count);
            assert_eq!((buckets.bucket_of(0), buckets.end(0)), (0, 1 << first));
            assert_eq!(buckets.bucket_of(u64::MAX), count - 1);
            for bucket in 0..count - 1 {
                let end = buckets.end(bucket);
                assert_eq!(buckets.bucket_of(end - 1), bucket, "{buckets:?}, just before {end}");
                assert_eq!(buckets.bucket_of(end), bucket + 1, "{buckets:?} at {end}");
            }
        }
    }

    #[test]
    fn a_quantile_is_the_bucket_with_the_wanted_share() {
        let quantile = |share| Buckets::quantile([0, 5, 0, 4, 1].into_iter(), share);
        assert_eq!([0.0, 0.5, 0.51, 0.9, 1.0].map(quantile), [1, 1, 3, 3, 4].map(Some));
        assert_eq!(Buckets::quantile([0, 0].into_iter(), 0.5), None);
    }
}
