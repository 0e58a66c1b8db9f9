//! `Flushes`: how long the fsyncs of the log have lately taken.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kv_process::metrics::Distribution;

use crate::verdict::FlushTimes;

/// The periods that count. One without an fsync is left out.
const PERIODS: usize = 4;

/// An older period says nothing about the disk.
const MAX_AGE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Flushes {
    /// All fsyncs up to the last period.
    counted: Distribution,
    /// The end and the median of each period, oldest first.
    medians: VecDeque<(Instant, Duration)>,
}

impl Flushes {
    /// Ends a period. `total` has all fsyncs since the start.
    pub(super) fn note(&mut self, total: Distribution, now: Instant) {
        self.medians.extend(total.since(&self.counted).percentile(50.0).map(|median| (now, median)));
        self.counted = total;
        if self.medians.len() > PERIODS {
            self.medians.pop_front();
        }
    }

    pub(super) fn times(&self, now: Instant) -> FlushTimes {
        let recent = self.medians.iter().filter(|(end, _)| now < *end + MAX_AGE);
        let medians = recent.map(|(_, median)| median.as_micros() as u64);
        FlushTimes {
            lowest_us: medians.clone().min().filter(|_| medians.clone().count() == PERIODS),
            highest_us: medians.max(),
        }
    }
}
