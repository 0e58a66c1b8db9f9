//! `Statistics`: what the listener counts for `INFO`, `SLOWLOG`, `LATENCY` and the dashboard.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_process::metrics::{Registry, Sample};
use kv_process::runtime::date::unix_time;
use kv_store::redis::{self, Spec};
use serde::{Deserialize, Serialize};

use super::client::Client;
use super::decode::Arguments;
use super::latency::{Latencies, SPIKES, Spikes};
use super::metrics::Metrics;
use super::settings::{Setting, Settings};
use super::slow::SlowLog;
use super::totals::{Errors, Totals};
use crate::api::NodeApi;
use crate::listener::{Connection, Listener};

/// An entry of the slow log without anything that the client has chosen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowCommand {
    /// When it ended, since 1970.
    time_ms: u64,
    command: Cow<'static, str>,
    took_us: u64,
}

/// For each command that was requested: the requests, and their time together in microseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CommandTotals(BTreeMap<Cow<'static, str>, (u64, u64)>);

impl CommandTotals {
    /// Returns what the same node has counted after `earlier`.
    pub fn since(&self, earlier: &CommandTotals) -> CommandTotals {
        let added = self.0.iter().filter_map(|(name, &(requests, time_us))| {
            let before = earlier.0.get(name).copied().unwrap_or_default();
            (requests > before.0).then(|| (name.clone(), (requests - before.0, time_us - before.1)))
        });
        CommandTotals(added.collect())
    }
}

pub struct Statistics {
    node: Arc<NodeApi>,
    settings: Arc<Settings>,
    metrics: Arc<Metrics>,
    listener: Arc<Listener<Client>>,
    pub(super) slow: SlowLog,
    /// The times that are near the beginning and the end of the last fast command in the slow log.
    last_wait: Spin<Option<[Range<Instant>; 2]>>,
    pub(super) latencies: Arc<Latencies>,
    pub(super) errors: Errors,
    rate: Spin<Rate>,
    /// The counts at the last `CONFIG RESETSTAT`.
    reset_at: Spin<Arc<Totals>>,
}

impl Statistics {
    pub(super) fn new(
        node: &Arc<NodeApi>,
        settings: &Arc<Settings>,
        metrics: &Arc<Metrics>,
        registry: &Registry,
        listener: &Arc<Listener<Client>>,
    ) -> Arc<Statistics> {
        Arc::new(Statistics {
            node: Arc::clone(node),
            settings: Arc::clone(settings),
            metrics: Arc::clone(metrics),
            listener: Arc::clone(listener),
            slow: SlowLog::default(),
            last_wait: Spin::default(),
            latencies: Latencies::new(metrics, registry),
            errors: Errors::default(),
            rate: Spin::new(Rate { at: time::now(), commands: 0, per_second: 0 }),
            reset_at: Spin::default(),
        })
    }

    /// The newest entries of the slow log, newest first.
    pub fn slow_commands(&self, count: usize) -> Vec<SlowCommand> {
        self.slow.newest(count, |it| SlowCommand {
            time_ms: it.time() * 1000,
            command: it.command.into(),
            took_us: it.took_us,
        })
    }

    pub fn clients(&self) -> u64 {
        self.listener.len() as u64
    }

    /// Since the start.
    pub fn command_totals(&self) -> CommandTotals {
        self.latencies.flush();
        let metrics = &self.metrics;
        let used =
            metrics.requests.iter().map(|it| it.get()).enumerate().filter(|(_, requests)| *requests > 0);
        let total = |(id, requests): (usize, u64)| {
            (redis::rows()[id].name.into(), (requests, metrics.times[id].get() / 1000))
        };
        CommandTotals(used.map(total).collect())
    }

    /// Counts a request that was executed alone, and keeps it if it was slow.
    pub(super) fn note_call(
        &self,
        connection: &Connection<Client>,
        (spec, words): (&'static Spec, Arguments<'_>),
        took: Duration,
        has_failed: bool,
    ) {
        self.latencies.count_call(spec, Sample::of(took), has_failed);
        self.note_if_slow(connection, spec, || words, took.as_nanos() as u64);
    }

    /// Whether [`Statistics::note_if_slow`] may keep a request that has taken this time.
    #[inline]
    pub(super) fn may_be_slow(&self, took_nanos: u64) -> bool {
        took_nanos / 1000 >= self.settings.get(Setting::SlowThreshold).cast_unsigned()
            || self.settings.get(Setting::LatencyThreshold) > 0
    }

    /// Notes the wait of a fast command. Returns whether the slow log has that wait already: one
    /// whose beginning and end are closer to these than the threshold of the log.
    #[inline]
    pub(super) fn repeats_wait(&self, wait: [Instant; 2], took_nanos: u64) -> bool {
        let threshold_us = self.settings.get(Setting::SlowThreshold).cast_unsigned();
        if threshold_us == 0 || took_nanos / 1000 < threshold_us {
            return false;
        }
        self.last_wait.lock(|last| {
            let repeats =
                last.as_ref().is_some_and(|[start, end]| start.contains(&wait[0]) && end.contains(&wait[1]));
            if !repeats {
                let threshold = Duration::from_micros(threshold_us);
                *last = Some(wait.map(|time| time - threshold..time + threshold));
            }
            repeats
        })
    }

    /// Keeps a request in the slow log and as a spike, if it has taken long enough.
    #[inline]
    pub(super) fn note_if_slow<'a>(
        &self,
        connection: &Connection<Client>,
        spec: &Spec,
        words: impl FnOnce() -> Arguments<'a>,
        took_nanos: u64,
    ) {
        let took_us = took_nanos / 1000;
        if u64::try_from(self.settings.get(Setting::SlowThreshold)).is_ok_and(|it| took_us >= it) {
            let most = self.settings.get(Setting::SlowEntries) as usize;
            self.slow.note(connection, spec.name, words(), took_us, most);
        }
        let threshold_ms = self.settings.get(Setting::LatencyThreshold) as u64;
        if threshold_ms > 0 && took_us / 1000 >= threshold_ms {
            self.note_spike(took_us / 1000);
        }
    }

    #[cold]
    fn note_spike(&self, took_ms: u64) {
        let second = unix_time().as_secs();
        self.latencies.spikes.lock(|Spikes { samples, longest }| {
            *longest = took_ms.max(*longest);
            let before = samples.pop_back_if(|(last, _)| *last == second).map_or(0, |(_, took)| took);
            samples.push_back((second, took_ms.max(before)));
            samples.drain(..samples.len().saturating_sub(SPIKES));
        });
    }

    /// What `INFO` shows.
    pub(super) fn totals(&self) -> Totals {
        let totals = self.since_start();
        let earlier = self.reset_at.lock(|earlier| earlier.clone());
        totals.since(&earlier)
    }

    /// From now on `INFO` counts from zero.
    pub(super) fn reset_totals(&self) {
        self.errors.reset();
        self.latencies.reset();
        let totals = Arc::new(self.since_start());
        let old = self.reset_at.lock(|earlier| std::mem::replace(earlier, totals));
        drop(old);
    }

    fn since_start(&self) -> Totals {
        self.latencies.flush();
        let metrics = &self.metrics;
        Totals {
            commands: metrics.commands(),
            received_bytes: self.listener.traffic.received.get(),
            sent_bytes: self.listener.traffic.sent.get(),
            connections: self.listener.accepted.get(),
            refused: self.listener.refused.get(),
            protocol_errors: metrics.protocol_errors.get(),
            hits: metrics.hits.get(),
            misses: metrics.misses.get(),
            ended_keys: self.node.ended_keys(),
            lazily_freed: kv_values::value::lazily_freed().1,
        }
    }

    /// Commands per second of late.
    pub(super) fn commands_per_second(&self) -> u64 {
        let now = time::now();
        let commands = self.metrics.commands();
        self.rate.lock(|rate| {
            let since = now.saturating_duration_since(rate.at).as_millis() as u64;
            if since >= 1000 {
                let per_second = (commands - rate.commands) * 1000 / since;
                *rate = Rate { at: now, commands, per_second };
            }
            rate.per_second
        })
    }
}

/// Commands per second between two looks that are at least a second apart.
#[derive(Debug)]
pub(super) struct Rate {
    at: Instant,
    commands: u64,
    per_second: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of other releases and the dashboard read this JSON.
    #[test]
    fn a_difference_of_totals_has_only_the_commands_that_were_requested_again() {
        let [earlier, later]: [CommandTotals; 2] =
            [r#"{"get":[1,5],"set":[2,9]}"#, r#"{"del":[1,1],"get":[1,5],"set":[5,20]}"#]
                .map(|text| serde_json::from_str(text).unwrap());
        assert_eq!(serde_json::to_string(&later.since(&earlier)).unwrap(), r#"{"del":[1,1],"set":[3,11]}"#);
    }
}
