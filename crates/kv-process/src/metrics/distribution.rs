//! `Distribution`: the counts of a [`Histogram`](super::Histogram) as plain data, and the buckets
//! that both share.
//!
//! There are 20 buckets in each decade from 1 us to 100 s. A bound is at most 15 % above the one
//! before it, so the middle of a bucket is within 7 % of each duration in it. Every second bound
//! goes to Prometheus, and every sixth, which doubles, to `LATENCY HISTOGRAM`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The bounds of the first decade, in nanoseconds.
const DECADE_NS: [u64; 20] = [
    1000, 1100, 1250, 1400, 1600, 1800, 2000, 2250, 2500, 2800, 3200, 3600, 4000, 4500, 5000, 5600, 6300,
    7100, 8000, 9000,
];

/// The last bucket has no upper bound.
pub(super) const BUCKETS: usize = 8 * DECADE_NS.len() + 2;

/// The upper bounds of the buckets, inclusive.
/// They are decimal, unlike the runtime's, because metrics and other nodes depend on these bounds.
pub(super) const BOUNDS_NS: [u64; BUCKETS - 1] = {
    let mut bounds = [0; BUCKETS - 1];
    let mut index = 0;
    while index < bounds.len() {
        bounds[index] = DECADE_NS[index % DECADE_NS.len()] * 10_u64.pow((index / DECADE_NS.len()) as u32);
        index += 1;
    }
    bounds
};

/// Divides each power of two into 16 cells. A cell is narrower than a bucket, so it has at most one
/// bound.
#[inline]
const fn cell(nanos: u64) -> usize {
    let shift = (nanos | 16).ilog2() - 4;
    (shift as usize) * 16 + (nanos >> shift) as usize
}

/// For each [`cell`] up to the last bound, the number of bounds in the cells before it.
static BOUNDS_BEFORE: [u8; cell(BOUNDS_NS[BUCKETS - 2]) + 1] = {
    let mut counts = [0; _];
    let mut index = 1;
    while index < counts.len() {
        let before = counts[index - 1];
        counts[index] = before + (cell(BOUNDS_NS[before as usize]) < index) as u8;
        index += 1;
    }
    counts
};

/// Returns the bucket of a duration. Each request needs one, and a binary search has eight steps.
#[inline]
pub(super) fn bucket_of(nanos: u64) -> usize {
    let Some(&before) = BOUNDS_BEFORE.get(cell(nanos)) else { return BUCKETS - 1 };
    usize::from(before) + usize::from(BOUNDS_NS[usize::from(before)] < nanos)
}

/// The buckets that are not empty, in ascending order, each with its count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution(Vec<(u8, u64)>);

impl Distribution {
    pub(super) fn new(counts: [u64; BUCKETS]) -> Distribution {
        Distribution((0..).zip(counts).filter(|(_, count)| *count > 0).collect())
    }

    /// Returns all of them together.
    pub fn sum<'a>(parts: impl IntoIterator<Item = &'a Distribution>) -> Distribution {
        let mut counts = [0_u64; BUCKETS];
        for (bucket, count) in parts.into_iter().flat_map(|part| &part.0) {
            // Other nodes send distributions.
            let total = &mut counts[usize::from(*bucket).min(BUCKETS - 1)];
            *total = total.saturating_add(*count);
        }
        Distribution::new(counts)
    }

    /// Returns what the same histogram has counted after `earlier`.
    pub fn since(&self, earlier: &Distribution) -> Distribution {
        let mut earlier = earlier.0.iter().peekable();
        let added = |&(bucket, count): &(u8, u64)| {
            while earlier.next_if(|it| it.0 < bucket).is_some() {}
            let before = earlier.next_if(|it| it.0 == bucket).map_or(0, |it| it.1);
            (count > before).then(|| (bucket, count - before))
        };
        Distribution(self.0.iter().filter_map(added).collect())
    }

    pub fn count(&self) -> u64 {
        self.0.iter().fold(0, |total, (_, count)| total.saturating_add(*count))
    }

    /// Returns the nearest-rank percentile, from 0 to 100; `None` without durations.
    pub fn percentile(&self, percent: f64) -> Option<Duration> {
        // In floating point, 99.9 % of 1,000 is a little more than 999.
        let rank = (self.count() as f64 * percent / 100.0 - 1e-6).ceil().max(1.0) as u64;
        let (bucket, _) = self.cumulative().find(|(_, total)| *total >= rank)?;
        let [low, high] = [bucket.saturating_sub(1), bucket].map(|it| BOUNDS_NS[it.min(BUCKETS - 2)] as f64);
        Some(Duration::from_nanos((low * high).sqrt() as u64))
    }

    /// Returns bounds in microseconds that double, each with the durations up to there. A bound
    /// that adds no duration is left out.
    pub fn by_doubling_bounds(&self) -> Vec<(u64, u64)> {
        let bound = |bucket: usize| BOUNDS_NS[bucket.next_multiple_of(6).min(BUCKETS - 2)] / 1000;
        let mut totals: Vec<(u64, u64)> = Vec::new();
        for (bucket, total) in self.cumulative() {
            totals.pop_if(|(last, _)| *last == bound(bucket));
            totals.push((bound(bucket), total));
        }
        totals
    }

    fn cumulative(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().scan(0_u64, |total, (bucket, count)| {
            *total = total.saturating_add(*count);
            Some((usize::from(*bucket), *total))
        })
    }
}
