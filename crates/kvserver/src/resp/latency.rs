//! How often each command is called, how long it takes and how often it fails, for `LATENCY` and
//! the sections `commandstats` and `latencystats` of `INFO`.
//!
//! The time is that of the [slow log](super::slow). All atomics are relaxed: they only count.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use fiber_runtime::sync::Spin;
use kv_store::redis::{self, Spec};

use crate::metrics::{Distribution, Histogram, Sample};

/// Seconds with a spike that are kept, as in Redis.
pub(super) const SPIKES: usize = 160;

/// The figures of one row since the start, or since `CONFIG RESETSTAT`.
#[derive(Default)]
pub(super) struct Figures {
    /// Requests that were executed, and their time together.
    pub(super) calls: AtomicU64,
    pub(super) nanoseconds: AtomicU64,
    /// Requests that were refused, and calls that got an error.
    pub(super) rejected: AtomicU64,
    pub(super) failed: AtomicU64,
    /// Most rows are never called.
    histogram: OnceLock<Box<Histogram>>,
}

/// The commands that took longer than `latency-monitor-threshold`.
#[derive(Clone, Default)]
pub(super) struct Spikes {
    /// Seconds since 1970, each with its longest time in milliseconds. The oldest comes first.
    pub(super) samples: VecDeque<(u64, u64)>,
    pub(super) longest: u64,
}

pub(super) struct Latencies {
    /// By the `id` of the row.
    pub(super) rows: Box<[Figures]>,
    pub(super) spikes: Spin<Spikes>,
    /// `latency-tracking`: whether calls go into the histograms.
    pub(super) is_tracking: AtomicBool,
    /// `latency-tracking-info-percentiles`
    pub(super) percentiles: Spin<Vec<f64>>,
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies {
            rows: redis::rows().iter().map(|_| Figures::default()).collect(),
            spikes: Spin::default(),
            is_tracking: AtomicBool::new(true),
            percentiles: Spin::new(vec![50.0, 99.0, 99.9]),
        }
    }
}

impl Latencies {
    /// Counts calls that have each taken so long.
    #[inline]
    pub(super) fn count(&self, spec: &Spec, took: Sample, calls: u64) {
        let row = &self.rows[spec.id];
        row.calls.fetch_add(calls, Relaxed);
        row.nanoseconds.fetch_add(took.nanos * calls, Relaxed);
        if self.is_tracking.load(Relaxed) {
            row.histogram.get_or_init(Box::default).add(took, calls);
        }
    }

    /// Counts one call.
    pub(super) fn count_call(&self, spec: &Spec, took: Duration, has_failed: bool) {
        self.count(spec, Sample::of(took), 1);
        if has_failed {
            self.count_failed(spec);
        }
    }

    pub(super) fn count_rejected(&self, spec: &Spec) {
        self.rows[spec.id].rejected.fetch_add(1, Relaxed);
    }

    pub(super) fn count_failed(&self, spec: &Spec) {
        self.rows[spec.id].failed.fetch_add(1, Relaxed);
    }

    pub(super) fn reset(&self) {
        for Figures { calls, nanoseconds, rejected, failed, histogram } in &self.rows {
            [calls, nanoseconds, rejected, failed].into_iter().for_each(|count| count.store(0, Relaxed));
            histogram.get().into_iter().for_each(|histogram| histogram.clear());
        }
    }

    /// The rows with tracked calls, each with the distribution of their times.
    pub(super) fn distributions(&self) -> impl Iterator<Item = (&'static Spec, Distribution)> {
        let rows = redis::rows().iter().zip(&self.rows);
        let all = rows.filter_map(|(spec, row)| Some((spec, row.histogram.get()?.distribution())));
        all.filter(|(_, distribution)| distribution.count() > 0)
    }
}
