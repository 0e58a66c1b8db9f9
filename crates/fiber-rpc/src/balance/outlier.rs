//! Finds the peers that do worse than the others: a pure state machine, time passed in.
//!
//! ```text
//!             failures in a row, or worse than the median
//!   serving ───────────────────────────────────────────────► ejected
//!      ▲                                                        │ base time, twice that the next time, ...
//!      └───── slow start: a share of its part that grows ◄──────┘
//! ```
//!
//! A peer is ejected at once when its calls fail several times in a row. It is also ejected at the
//! end of an interval if its share of successes or its mean latency is worse than the median of all
//! peers by a given distance. The median is used instead of mean and deviation because one bad peer
//! among few shifts those so far that it hides itself: of five values, one can be at most 1.8
//! deviations away from the mean.
//!
//! No more than a given share of the peers is ejected, however bad they are: when most peers fail,
//! the fault is elsewhere.

use std::time::{Duration, Instant};

/// Figures of the detection of outliers.
#[derive(Clone, Debug, PartialEq)]
pub struct OutlierConfig {
    /// Failures in a row that eject a peer at once; 0 for never. Default 5.
    pub consecutive_failures: u32,
    /// How often the peers are compared. Default 5 s.
    pub interval: Duration,
    /// Calls that a peer must have had in an interval to be compared. Default 20.
    pub min_calls: u32,
    /// The fewest peers with `min_calls` calls for which a comparison is made, at least 3. Default
    /// 3: of two peers, it cannot be decided which one is the outlier.
    pub min_peers: usize,
    /// A peer whose share of successes is lower than the median by more than this is ejected.
    /// Default 0.15; 1 for never.
    pub success_distance: f64,
    /// A peer whose mean latency is more than `latency_factor` times the median is ejected; 0 for
    /// never, which is the default, since [`Policy::PeakEwma`](super::Policy::PeakEwma) avoids slow
    /// peers by itself.
    pub latency_factor: f64,
    /// Latencies that differ by less than this count as equal. Default 5 ms.
    pub latency_distance: Duration,
    /// Time of the first ejection; each further one takes twice as long. Default 10 s.
    pub base_ejection: Duration,
    /// Longest ejection. Default 5 min.
    pub max_ejection: Duration,
    /// Most peers that are ejected at a time, as a share of all; one of two or more always may be.
    /// Default 0.5.
    pub max_ejected_share: f64,
    /// A peer that returns gets a tenth of its share of the calls at first, and all of it after
    /// this time. Default 10 s; zero for at once.
    pub slow_start: Duration,
}

impl Default for OutlierConfig {
    fn default() -> OutlierConfig {
        OutlierConfig {
            consecutive_failures: 5,
            interval: Duration::from_secs(5),
            min_calls: 20,
            min_peers: 3,
            success_distance: 0.15,
            latency_factor: 0.0,
            latency_distance: Duration::from_millis(5),
            base_ejection: Duration::from_secs(10),
            max_ejection: Duration::from_secs(300),
            max_ejected_share: 0.5,
            slow_start: Duration::from_secs(10),
        }
    }
}

impl OutlierConfig {
    /// No peer is ever ejected.
    pub fn never() -> OutlierConfig {
        OutlierConfig {
            consecutive_failures: 0,
            success_distance: 1.0,
            latency_factor: 0.0,
            ..OutlierConfig::default()
        }
    }

    /// Returns how many of `peers` may be ejected at a time.
    pub(super) fn most_ejected(&self, peers: usize) -> usize {
        let share = (peers as f64 * self.max_ejected_share) as usize;
        share.max(usize::from(peers > 1)).min(peers.saturating_sub(1))
    }
}

/// The share that a returning peer gets at the beginning of its slow start.
const FIRST_PART: f64 = 0.1;

/// The figures of one peer.
///
/// # Invariants
/// - `ejected_until` is `Some` from the ejection until [`turn`](Self::turn) finds that its time has
///   passed.
#[derive(Clone, Debug)]
pub(super) struct Record {
    failures_in_a_row: u32,
    interval: Interval,
    ejected_until: Option<Instant>,
    /// Recent ejections: one is forgotten with every interval that the peer serves without another.
    ejections: u32,
    /// When the slow start began.
    returned: Option<Instant>,
}

/// The calls of one peer that ended in one interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Interval {
    calls: u32,
    successes: u32,
    /// The total latency of the successful calls.
    latency: Duration,
}

impl Interval {
    fn success_share(&self) -> f64 {
        f64::from(self.successes) / f64::from(self.calls)
    }

    /// In seconds.
    fn mean_latency(&self) -> f64 {
        self.latency.as_secs_f64() / f64::from(self.successes.max(1))
    }
}

impl Record {
    /// Makes the record of a peer that gets its full share at once.
    pub(super) fn new() -> Record {
        Record {
            failures_in_a_row: 0,
            interval: Interval::default(),
            ejected_until: None,
            ejections: 0,
            returned: None,
        }
    }

    /// Makes the record of a peer that begins with a slow start at `now`.
    pub(super) fn starting(now: Instant) -> Record {
        Record { returned: Some(now), ..Record::new() }
    }

    /// Counts a call that ended. Returns whether the peer is to be ejected at once.
    pub(super) fn ended(&mut self, success: bool, latency: Duration, config: &OutlierConfig) -> bool {
        let interval = &mut self.interval;
        interval.calls = interval.calls.saturating_add(1);
        if success {
            interval.successes = interval.successes.saturating_add(1);
            interval.latency = interval.latency.saturating_add(latency);
            self.failures_in_a_row = 0;
        } else {
            self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        }
        // Calls that were in flight when the peer was ejected are no reason to eject it again.
        self.ejected_until.is_none()
            && config.consecutive_failures > 0
            && self.failures_in_a_row >= config.consecutive_failures
    }

    pub(super) fn is_ejected(&self) -> bool {
        self.ejected_until.is_some()
    }

    pub(super) fn eject(&mut self, now: Instant, config: &OutlierConfig) {
        let factor = 1u32 << self.ejections.min(31);
        let time = config.base_ejection.saturating_mul(factor).min(config.max_ejection);
        self.ejected_until = Some(now + time);
        self.ejections = self.ejections.saturating_add(1);
        self.failures_in_a_row = 0;
        self.returned = None;
    }

    /// Ends an ejection whose time has passed; returns whether it did.
    pub(super) fn turn(&mut self, now: Instant) -> bool {
        let over = self.ejected_until.is_some_and(|until| now >= until);
        if over {
            self.ejected_until = None;
            self.returned = Some(now);
            // The count starts at zero: calls that ended during the ejection were sent before it.
            self.failures_in_a_row = 0;
            self.interval = Interval::default();
        }
        over
    }

    /// Returns the share of its normal calls that the peer gets now, from a tenth to 1.
    pub(super) fn weight(&self, now: Instant, config: &OutlierConfig) -> f64 {
        let Some(returned) = self.returned else { return 1.0 };
        let since = now.saturating_duration_since(returned);
        if since >= config.slow_start {
            return 1.0;
        }
        FIRST_PART + (1.0 - FIRST_PART) * since.as_secs_f64() / config.slow_start.as_secs_f64()
    }

    /// Begins the next interval and returns the figures of the last one; `None` for an ejected
    /// peer.
    pub(super) fn end_interval(&mut self) -> Option<Interval> {
        let interval = std::mem::take(&mut self.interval);
        self.ejected_until.is_none().then_some(interval)
    }

    /// Called for a peer that was not ejected after the interval: forgets one ejection, if the peer
    /// served with its full share.
    pub(super) fn forget_one(&mut self, interval: &Interval, now: Instant, config: &OutlierConfig) {
        if interval.calls > 0 && self.weight(now, config) >= 1.0 {
            self.ejections = self.ejections.saturating_sub(1);
        }
    }
}

/// Returns the indices of the peers that did worse than the median in the interval that ended,
/// worst first.
pub(super) fn outliers(intervals: &[Option<Interval>], config: &OutlierConfig) -> Vec<usize> {
    let compared: Vec<(usize, Interval)> = intervals
        .iter()
        .enumerate()
        .filter_map(|(index, interval)| interval.map(|interval| (index, interval)))
        .filter(|(_, interval)| interval.calls >= config.min_calls.max(1))
        .collect();
    if compared.len() < config.min_peers.max(3) {
        return Vec::new();
    }
    let median_success = median(compared.iter().map(|(_, interval)| interval.success_share()).collect());
    let median_latency = median(compared.iter().map(|(_, interval)| interval.mean_latency()).collect());
    let mut worst = Vec::new();
    for (index, interval) in compared {
        let short = median_success - interval.success_share();
        let latency = interval.mean_latency();
        let apart = latency - median_latency > config.latency_distance.as_secs_f64();
        let slow = config.latency_factor > 0.0 && apart && latency > median_latency * config.latency_factor;
        if short > config.success_distance {
            // Failures count more than any latency.
            worst.push((index, 1e9 + short));
        } else if slow {
            worst.push((index, latency));
        }
    }
    worst.sort_by(|(_, left), (_, right)| right.total_cmp(left));
    worst.into_iter().map(|(index, _)| index).collect()
}

/// Returns the middle value; of two, the lower one.
fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2]
}

#[cfg(test)]
mod tests;
