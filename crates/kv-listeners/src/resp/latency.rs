//! How often each command is called, how long it takes and how often it fails, for `LATENCY` and
//! the sections `commandstats` and `latencystats` of `INFO`.
//!
//! The time is that of the [slow log](super::slow).
//!
//! The counts have one copy for each core, so a series of answers takes one lock that is seldom
//! contended. The [`Metrics`] get their part of the counts when they are read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use fiber_runtime::sync::Spin;
use kv_process::metrics::{Buckets, Distribution, Registry, Sample};
use kv_store::per_thread::PerThread;
use kv_store::redis::{self, Spec};

use super::metrics::Metrics;

/// Seconds with a spike that are kept, as in Redis.
pub(super) const SPIKES: usize = 160;

/// The figures of one row since the start, or since `CONFIG RESETSTAT`.
#[derive(Clone, Copy, Default)]
pub(super) struct Figures {
    /// Requests that were executed, and their time together.
    pub(super) calls: u64,
    pub(super) nanoseconds: u64,
    /// Requests that were refused, and calls that got an error.
    pub(super) rejected: u64,
    pub(super) failed: u64,
}

/// The answers of the node to consecutive requests of one row.
#[derive(Clone, Copy)]
pub(super) struct Answered {
    pub(super) requests: u64,
    /// The requests that were not refused.
    pub(super) calls: u64,
    /// Reads that have found a key, and those that have found none.
    pub(super) hits: u64,
    pub(super) misses: u64,
}

/// What the workers of one slot of [`PerThread`] have counted.
struct Counts {
    /// By the `id` of the row. Most rows are never called.
    rows: Box<[Option<Box<Row>>]>,
    /// The counts that the metrics lack. [`Row::unflushed_ns`] has their times.
    unflushed: Unflushed,
}

#[derive(Default)]
struct Row {
    figures: Figures,
    buckets: Buckets,
    unflushed_ns: u64,
}

#[derive(Default)]
struct Unflushed {
    requests: u64,
    durations: Buckets,
    hits: u64,
    misses: u64,
}

/// The commands that took longer than `latency-monitor-threshold`.
#[derive(Clone, Default)]
pub(super) struct Spikes {
    /// Seconds since 1970, each with its longest time in milliseconds. The oldest comes first.
    pub(super) samples: VecDeque<(u64, u64)>,
    pub(super) longest: u64,
}

pub(super) struct Latencies {
    metrics: Arc<Metrics>,
    counts: PerThread<Counts>,
    pub(super) spikes: Spin<Spikes>,
    /// `latency-tracking`: whether calls go into the histograms. Relaxed: it publishes nothing.
    pub(super) is_tracking: AtomicBool,
    /// `latency-tracking-info-percentiles`
    pub(super) percentiles: Spin<Vec<f64>>,
}

impl Latencies {
    /// `registry` is the one that has `metrics`.
    pub(super) fn new(metrics: &Arc<Metrics>, registry: &Registry) -> Arc<Latencies> {
        let latencies = Arc::new(Latencies {
            metrics: Arc::clone(metrics),
            counts: PerThread::default(),
            spikes: Spin::default(),
            is_tracking: AtomicBool::new(true),
            percentiles: Spin::new(vec![50.0, 99.0, 99.9]),
        });
        let flushed = Arc::clone(&latencies);
        registry.before_reads(move || flushed.flush());
        latencies
    }

    /// Counts answers that each have the latency `took`, also for the metrics.
    #[inline]
    pub(super) fn count_answers(&self, spec: &Spec, took: Sample, answered: Answered) {
        let is_tracking = self.is_tracking.load(Relaxed);
        self.counts.lock_own(|counts| {
            let row = counts.row(spec);
            row.add_calls(took, answered.calls, is_tracking);
            row.unflushed_ns = row.unflushed_ns.wrapping_add(took.nanos * answered.requests);
            let unflushed = &mut counts.unflushed;
            unflushed.requests += answered.requests;
            unflushed.durations.add(took, answered.requests);
            unflushed.hits += answered.hits;
            unflushed.misses += answered.misses;
        });
    }

    /// Counts one call, which the metrics leave out.
    pub(super) fn count_call(&self, spec: &Spec, took: Sample, has_failed: bool) {
        let is_tracking = self.is_tracking.load(Relaxed);
        self.counts.lock_own(|counts| {
            let row = counts.row(spec);
            row.add_calls(took, 1, is_tracking);
            row.figures.failed += u64::from(has_failed);
        });
    }

    pub(super) fn count_rejected(&self, spec: &Spec) {
        self.counts.lock_own(|counts| counts.row(spec).figures.rejected += 1);
    }

    pub(super) fn count_failed(&self, spec: &Spec) {
        self.counts.lock_own(|counts| counts.row(spec).figures.failed += 1);
    }

    /// Brings `times`, `duration`, `hits` and `misses` of the metrics up to date.
    pub(super) fn flush(&self) {
        // Under the lock, so that a second reader waits for the counts that the first has taken.
        self.counts.for_each(|counts| counts.flush(&self.metrics));
    }

    /// The metrics keep their counts.
    pub(super) fn reset(&self) {
        self.counts.for_each(|counts| {
            counts.flush(&self.metrics);
            counts.rows.fill_with(|| None);
        });
    }

    /// The rows that were requested, each with its figures.
    pub(super) fn figures(&self) -> impl Iterator<Item = (&'static Spec, Figures)> {
        self.sum(|sum: &mut Figures, Row { figures, .. }| {
            sum.calls += figures.calls;
            sum.nanoseconds = sum.nanoseconds.wrapping_add(figures.nanoseconds);
            sum.rejected += figures.rejected;
            sum.failed += figures.failed;
        })
    }

    /// The rows with tracked calls, each with the distribution of their times.
    pub(super) fn distributions(&self) -> impl Iterator<Item = (&'static Spec, Distribution)> {
        self.sum(|sum: &mut Box<Buckets>, row| sum.add_all(&row.buckets))
            .map(|(spec, buckets)| (spec, buckets.distribution()))
            .filter(|(_, distribution)| distribution.count() > 0)
    }

    /// Adds up the copies of each row that was requested.
    fn sum<T: Default>(&self, add: fn(&mut T, &Row)) -> impl Iterator<Item = (&'static Spec, T)> + use<T> {
        let mut sums = BTreeMap::new();
        self.counts.for_each(|counts| {
            counts.used_rows().for_each(|(id, row)| add(sums.entry(id).or_default(), row));
        });
        sums.into_iter().map(|(id, sum)| (&redis::rows()[id], sum))
    }
}

impl Default for Counts {
    fn default() -> Counts {
        Counts { rows: redis::rows().iter().map(|_| None).collect(), unflushed: Unflushed::default() }
    }
}

impl Counts {
    #[inline]
    fn row(&mut self, spec: &Spec) -> &mut Row {
        self.rows[spec.id].get_or_insert_with(Row::boxed)
    }

    /// The rows that were requested, each with its `id`.
    fn used_rows(&mut self) -> impl Iterator<Item = (usize, &mut Row)> {
        self.rows.iter_mut().enumerate().filter_map(|(id, row)| Some((id, row.as_deref_mut()?)))
    }

    fn flush(&mut self, metrics: &Metrics) {
        if self.unflushed.requests == 0 {
            return;
        }
        let Unflushed { durations, hits, misses, .. } = std::mem::take(&mut self.unflushed);
        let mut sum_ns: u64 = 0;
        for (id, row) in self.used_rows().filter(|(_, row)| row.unflushed_ns > 0) {
            let nanos = std::mem::take(&mut row.unflushed_ns);
            metrics.times[redis::rows()[id].command_id].add(nanos);
            sum_ns = sum_ns.wrapping_add(nanos);
        }
        metrics.duration.add_all(&durations, sum_ns);
        metrics.hits.add(hits);
        metrics.misses.add(misses);
    }
}

impl Row {
    #[cold]
    #[inline(never)]
    fn boxed() -> Box<Row> {
        Box::default()
    }

    #[inline]
    fn add_calls(&mut self, took: Sample, calls: u64, is_tracking: bool) {
        self.figures.calls += calls;
        self.figures.nanoseconds = self.figures.nanoseconds.wrapping_add(took.nanos * calls);
        if is_tracking {
            self.buckets.add(took, calls);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const DURATION: &str = "kv_request_duration_seconds";

    /// Counts three `GET`s of 1 ms on each of four threads: a hit, a miss and a refusal.
    fn counted() -> (Registry, Arc<Latencies>) {
        let registry = Registry::new();
        let latencies = Latencies::new(&Arc::new(Metrics::new(&registry)), &registry);
        let get = redis::commands().find(|spec| spec.name == "get").unwrap();
        let count = || {
            let answered = Answered { requests: 3, calls: 2, hits: 1, misses: 1 };
            latencies.count_answers(get, Sample::of(Duration::from_millis(1)), answered);
            latencies.count_rejected(get);
        };
        std::thread::scope(|scope| drop([(); 4].map(|()| scope.spawn(count))));
        (registry, latencies)
    }

    #[test]
    fn a_row_has_the_counts_of_all_threads() {
        let (_, latencies) = counted();
        let figures =
            latencies.figures().map(|(spec, it)| (spec.name, it.calls, it.nanoseconds, it.rejected));
        assert_eq!(Vec::from_iter(figures), [("get", 8, 8_000_000, 4)]);
        assert_eq!(Vec::from_iter(latencies.distributions().map(|(_, it)| it.count())), [8]);
    }

    #[test]
    fn each_way_to_read_the_metrics_gets_the_counts() {
        assert_eq!(counted().0.durations(DURATION), (12, 12_000));
        assert_eq!(counted().0.distribution(&[DURATION]).count(), 12);
        assert_eq!(counted().0.sum("kv_lookups_total"), 8);
        assert_eq!(counted().0.sum_where("kv_lookups_total", |result| result == "hit"), 4);
        let mut text = String::new();
        counted().0.encode(&mut text);
        assert!(text.contains("\nkv_request_seconds_total{command=\"get\"} 0.012\n"), "{text}");
    }

    #[test]
    fn a_reset_takes_nothing_from_the_metrics() {
        let (registry, latencies) = counted();
        latencies.reset();
        assert_eq!(latencies.figures().count(), 0);
        assert_eq!(registry.durations(DURATION), (12, 12_000));
    }
}
