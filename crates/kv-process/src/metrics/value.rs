//! The three kinds of metric, each a handful of atomics.
//!
//! All orderings are relaxed: a metric says nothing about other memory, and a scrape may be a
//! moment behind.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::distribution::{BOUNDS_NS, BUCKETS, Distribution, bucket_of};
use super::text::Text;

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    #[inline]
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `amount`.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    /// The number.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A number that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Sets it.
    pub fn set(&self, value: i64) {
        self.0.store(value, Relaxed);
    }

    /// Adds `amount`, which may be negative.
    #[inline]
    pub fn add(&self, amount: i64) {
        self.0.fetch_add(amount, Relaxed);
    }

    /// The number.
    #[inline]
    pub fn get(&self) -> i64 {
        self.0.load(Relaxed)
    }
}

/// The bounds that Prometheus gets: ten in each decade, from 10 us to 10 s.
const EXPOSED_NS: RangeInclusive<u64> = 10_000..=10_000_000_000;

/// A duration with its bucket, for several histograms.
#[derive(Clone, Copy)]
pub struct Sample {
    pub nanos: u64,
    bucket: usize,
}

impl Sample {
    #[inline]
    pub fn of(duration: Duration) -> Sample {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Sample { nanos, bucket: bucket_of(nanos) }
    }

    #[inline]
    pub fn duration(self) -> Duration {
        Duration::from_nanos(self.nanos)
    }
}

/// The buckets of a [`Histogram`], for an owner that has a lock.
pub struct Buckets([u64; BUCKETS]);

impl Default for Buckets {
    fn default() -> Buckets {
        Buckets([0; BUCKETS])
    }
}

impl Buckets {
    #[inline]
    pub fn add(&mut self, sample: Sample, times: u64) {
        self.0[sample.bucket] += times;
    }

    pub fn add_all(&mut self, other: &Buckets) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, count)| *own += count);
    }

    #[inline]
    pub fn distribution(&self) -> Distribution {
        Distribution::new(self.0)
    }
}

/// A distribution of durations.
#[derive(Debug, Default)]
pub struct Histogram(fiber_runtime::exposition::Histogram<BUCKETS>);

impl Histogram {
    /// Counts one duration.
    #[inline]
    pub fn observe(&self, duration: Duration) {
        self.observe_many(duration, 1);
    }

    /// Counts the same duration `times` times, as for the requests of one batch.
    #[inline]
    pub fn observe_many(&self, duration: Duration, times: u64) {
        let Sample { nanos, bucket } = Sample::of(duration);
        self.0.add(bucket, nanos, times);
    }

    /// Counts the durations in `buckets`, which together take `sum_ns`.
    pub fn add_all(&self, buckets: &Buckets, sum_ns: u64) {
        self.0.add_all(&buckets.0, sum_ns);
    }

    /// How many durations were counted.
    pub fn count(&self) -> u64 {
        self.0.count()
    }

    /// The sum of the durations.
    pub fn microseconds(&self) -> u64 {
        self.0.sum_ns() / 1000
    }

    /// The counts at this moment.
    pub fn distribution(&self) -> Distribution {
        self.buckets().distribution()
    }

    pub(super) fn buckets(&self) -> Buckets {
        Buckets(self.0.counts())
    }

    pub(super) fn encode(&self, text: &mut Text<'_>, name: &str, labels: &str) {
        let mut total = 0;
        for (index, count) in self.0.counts().into_iter().enumerate() {
            total += count;
            match BOUNDS_NS.get(index) {
                Some(nanos) if index % 2 == 0 && EXPOSED_NS.contains(nanos) => {
                    text.bucket(name, labels, *nanos as f64 / 1e9, total);
                }
                Some(_) => {}
                None => text.bucket(name, labels, f64::INFINITY, total),
            }
        }
        text.sum_and_count(name, labels, self.0.sum_ns() as f64 / 1e9, total);
    }
}
