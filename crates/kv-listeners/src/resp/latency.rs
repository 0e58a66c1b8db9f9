//! How often each command is called, how long it takes and how often it fails, for `LATENCY` and
//! the sections `commandstats` and `latencystats` of `INFO`.
//!
//! The time is that of the [slow log](super::slow).

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use kv_process::metrics::{Buckets, Distribution, Sample};
use kv_store::redis::{self, Spec};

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

#[derive(Default)]
struct Row {
    figures: Figures,
    /// Most rows are never called.
    buckets: Option<Box<Buckets>>,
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
    rows: Box<[Spin<Row>]>,
    pub(super) spikes: Spin<Spikes>,
    /// `latency-tracking`: whether calls go into the histograms. Relaxed: it publishes nothing.
    pub(super) is_tracking: AtomicBool,
    /// `latency-tracking-info-percentiles`
    pub(super) percentiles: Spin<Vec<f64>>,
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies {
            rows: redis::rows().iter().map(|_| Spin::default()).collect(),
            spikes: Spin::default(),
            is_tracking: AtomicBool::new(true),
            percentiles: Spin::new(vec![50.0, 99.0, 99.9]),
        }
    }
}

impl Latencies {
    /// Records `calls` calls, each with the latency `took`.
    #[inline]
    pub(super) fn count(&self, spec: &Spec, took: Sample, calls: u64) {
        let is_tracking = self.is_tracking.load(Relaxed);
        self.rows[spec.id].lock(|Row { figures, buckets }| {
            figures.calls += calls;
            figures.nanoseconds = figures.nanoseconds.wrapping_add(took.nanos * calls);
            if is_tracking {
                buckets.get_or_insert_default().add(took, calls);
            }
        });
    }

    /// Counts one call.
    pub(super) fn count_call(&self, spec: &Spec, took: Duration, has_failed: bool) {
        self.count(spec, Sample::of(took), 1);
        if has_failed {
            self.count_failed(spec);
        }
    }

    pub(super) fn count_rejected(&self, spec: &Spec) {
        self.rows[spec.id].lock(|row| row.figures.rejected += 1);
    }

    pub(super) fn count_failed(&self, spec: &Spec) {
        self.rows[spec.id].lock(|row| row.figures.failed += 1);
    }

    pub(super) fn reset(&self) {
        self.rows.iter().for_each(|row| drop(row.lock(std::mem::take)));
    }

    pub(super) fn figures(&self, spec: &Spec) -> Figures {
        self.rows[spec.id].lock(|row| row.figures)
    }

    /// The rows with tracked calls, each with the distribution of their times.
    pub(super) fn distributions(&self) -> impl Iterator<Item = (&'static Spec, Distribution)> {
        let rows = redis::rows().iter().zip(&self.rows);
        rows.filter_map(|(spec, row)| row.lock(|row| Some((spec, row.buckets.as_ref()?.distribution()))))
    }
}
