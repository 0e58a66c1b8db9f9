//! How long each command takes and how often it fails, for `LATENCY` and `INFO commandstats`.
//!
//! The time is that of the [slow log](super::slow). All atomics are relaxed: they only count.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use fiber_runtime::sync::Spin;

use super::decode::Arguments;
use super::local::Client;
use super::server::Door;
use super::settings::Setting;
use crate::front::Connection;
use crate::redis::{self, Spec};

/// Bucket n counts the times up to 2^n microseconds. The last one, at 134 s, also has longer ones.
const BUCKETS: usize = 28;

/// Seconds with a spike that are kept, as in Redis.
const SPIKES: usize = 160;

/// The figures of one row since the start, or since `CONFIG RESETSTAT`.
#[derive(Default)]
pub(super) struct Figures {
    buckets: [AtomicU64; BUCKETS],
    /// Requests that were refused before they were executed, and those that got an error then.
    pub(super) rejected: AtomicU64,
    pub(super) failed: AtomicU64,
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
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies {
            rows: redis::rows().iter().map(|_| Figures::default()).collect(),
            spikes: Spin::default(),
        }
    }
}

impl Latencies {
    /// Counts requests that have each taken so long.
    pub(super) fn count(&self, spec: &Spec, took: Duration, requests: u64) {
        let bucket = (took.as_micros() as u64).max(1).next_power_of_two().ilog2() as usize;
        self.rows[spec.id].buckets[bucket.min(BUCKETS - 1)].fetch_add(requests, Relaxed);
    }

    pub(super) fn count_rejected(&self, spec: &Spec) {
        self.rows[spec.command().id].rejected.fetch_add(1, Relaxed);
    }

    pub(super) fn count_failed(&self, spec: &Spec) {
        self.rows[spec.command().id].failed.fetch_add(1, Relaxed);
    }

    pub(super) fn reset(&self) {
        let counts = self.rows.iter().flat_map(|row| row.buckets.iter().chain([&row.rejected, &row.failed]));
        counts.for_each(|count| count.store(0, Relaxed));
    }
}

impl Figures {
    /// The upper bounds of the buckets that are not empty, in microseconds, each with the requests
    /// up to there.
    pub(super) fn histogram(&self) -> Vec<(u64, u64)> {
        let counts = (0..).zip(&self.buckets).map(|(bucket, count)| (1 << bucket, count.load(Relaxed)));
        let sum = |total: &mut u64, (bound, count)| {
            *total += count;
            Some((bound, *total))
        };
        counts.filter(|(_, count)| *count > 0).scan(0, sum).collect()
    }
}

impl Door {
    /// Keeps a request in the slow log and as a spike, if it has taken long enough.
    pub(super) fn note_if_slow(
        &self,
        connection: &Connection<Client>,
        spec: &Spec,
        words: Arguments<'_>,
        took: Duration,
    ) {
        if u64::try_from(self.settings.get(Setting::SlowThreshold))
            .is_ok_and(|it| took.as_micros() as u64 >= it)
        {
            let secret = match spec.name {
                "auth" | "hello" => 1,
                "acl|setuser" | "config|set" => 3,
                _ => usize::MAX,
            };
            self.slow.note((words, secret), took, connection.peer, connection.data.name());
            self.slow.trim(self.settings.get(Setting::SlowEntries) as usize);
        }
        let took = took.as_millis() as u64;
        if (1..=took).contains(&(self.settings.get(Setting::LatencyThreshold) as u64)) {
            let second = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            self.latencies.spikes.lock(|Spikes { samples, longest }| {
                *longest = took.max(*longest);
                let before = samples.pop_back_if(|(last, _)| *last == second).map_or(0, |(_, took)| took);
                samples.push_back((second, took.max(before)));
                samples.drain(..samples.len().saturating_sub(SPIKES));
            });
        }
    }
}
