//! `History`: the last hour of all members, as one node has it. It does no I/O and reads no clock.
//!
//! Each node adds its own samples and events, and asks the others for those that it lacks. It gets
//! those of third nodes, too. So the history survives as long as one node runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_listeners::resp::{CommandTotals, SlowCommand};
use kv_node::verdict::Vitals;
use kv_process::metrics::Distribution;
use serde::{Deserialize, Serialize};

use super::events::Event;

/// The time between two samples of a node.
pub(super) const PERIOD_MS: u64 = 5000;

/// Older samples are dropped.
const KEPT_MS: u64 = 3_600_000;

/// A sample that is further in the future comes from a wrong clock, and is dropped.
const AHEAD_MS: u64 = 60_000;

/// The most events that are kept. The oldest are dropped first.
const KEPT_EVENTS: usize = 100;

/// What the clients of one node did in one period.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Sample {
    /// The end of the period, a multiple of [`PERIOD_MS`] since 1970.
    pub(super) time_ms: u64,
    pub(super) node: u64,
    /// The time in which the counts arose. A busy node is late.
    pub(super) span_ms: u64,
    pub(super) requests: u64,
    /// Requests that the cluster could not answer.
    pub(super) failed: u64,
    /// All errors, also the mistakes of clients.
    pub(super) errors: u64,
    pub(super) latencies: Distribution,
    /// Whether the node knew no leader at some moment.
    pub(super) lacked_leader: bool,
    pub(super) usage: Usage,
}

/// What the process of a node took in one period.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Usage {
    pub(super) cpu_ms: u64,
    /// The resident memory at the end of the period.
    pub(super) memory_bytes: u64,
}

/// What a node says about itself beside its status. Only the newest report is kept.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) vitals: Vitals,
    pub(super) redis_clients: u64,
    pub(super) slow: Vec<SlowCommand>,
    /// The commands of the last minute.
    pub(super) commands: CommandTotals,
}

/// For each node, the time of the newest sample that has arrived.
pub(super) type Known = BTreeMap<u64, u64>;

/// What one node sends to another.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Update {
    /// The report of the sender.
    pub(super) report: Option<Report>,
    /// Oldest first.
    samples: Vec<Sample>,
    events: Vec<Event>,
    /// There are more samples than fit.
    pub(super) is_partial: bool,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// By time and node. Shared, so that a reader holds the lock only briefly.
    samples: BTreeMap<(u64, u64), Arc<Sample>>,
    pub(super) events: BTreeSet<Event>,
    pub(super) reports: BTreeMap<u64, Report>,
    pub(super) known: Known,
    /// The time up to which the history has the samples of all nodes that answer.
    pub(super) complete_ms: u64,
}

impl History {
    pub(super) fn add(&mut self, sample: Sample) {
        self.samples.insert((sample.time_ms, sample.node), Arc::new(sample));
    }

    pub(super) fn add_event(&mut self, event: Event) {
        self.events.insert(event);
        if self.events.len() > KEPT_EVENTS {
            self.events.pop_first();
        }
    }

    /// Returns what a node lacks, with at most `limit` samples. `own` is the sender.
    pub(super) fn update_for(&self, known: &Known, own: u64, limit: usize) -> Update {
        let is_new = |time_ms: u64, node: u64| known.get(&node).is_none_or(|known| time_ms > *known);
        let mut samples = self.samples.values().filter(|it| is_new(it.time_ms, it.node));
        Update {
            report: self.reports.get(&own).cloned(),
            samples: samples.by_ref().take(limit).map(|sample| Sample::clone(sample)).collect(),
            events: self.events.iter().filter(|it| is_new(it.time_ms + 1, it.node)).cloned().collect(),
            is_partial: samples.next().is_some(),
        }
    }

    /// Takes the answers of the members to one question. Returns whether that completes the periods
    /// until `ended_ms`.
    pub(super) fn apply_round(&mut self, mut updates: Vec<(u64, Update)>, ended_ms: u64) -> bool {
        let is_complete = updates.iter().all(|(_, update)| !update.is_partial);
        // A member with a short history would move `known` past samples that have yet to arrive.
        updates.retain(|(_, update)| is_complete || update.is_partial);
        updates.into_iter().for_each(|(sender, update)| self.apply(sender, update));
        if is_complete {
            self.complete_ms = ended_ms;
        }
        is_complete
    }

    fn apply(&mut self, sender: u64, update: Update) {
        self.reports.extend(update.report.map(|report| (sender, report)));
        for sample in update.samples {
            let known = self.known.entry(sample.node).or_default();
            *known = sample.time_ms.max(*known);
            self.add(sample);
        }
        update.events.into_iter().for_each(|event| self.add_event(event));
    }

    /// Drops what is too old or too new, and the reports of nodes that are no members.
    pub(super) fn trim(&mut self, now_ms: u64, is_member: impl Fn(u64) -> bool) {
        let kept = now_ms.saturating_sub(KEPT_MS)..now_ms + AHEAD_MS;
        // There are hundreds for each node, and only those at the ends can be outside.
        while let Some(old) = self.samples.first_entry().filter(|it| it.key().0 < kept.start) {
            old.remove();
        }
        while let Some(early) = self.samples.last_entry().filter(|it| it.key().0 >= kept.end) {
            early.remove();
        }
        self.known.retain(|_, time_ms| kept.contains(time_ms));
        self.events.retain(|event| event.time_ms < kept.end);
        self.reports.retain(|node, _| is_member(*node));
    }

    /// The samples of the complete periods, oldest first.
    pub(super) fn complete(&self) -> Vec<Arc<Sample>> {
        self.samples.range(..=(self.complete_ms, u64::MAX)).map(|(_, sample)| Arc::clone(sample)).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use kv_process::metrics::Histogram;

    use super::super::timeline::Timeline;
    use super::*;

    pub(in super::super) fn sample(period: u64, node: u64, requests: u64, took_ms: u64) -> Sample {
        let histogram = Histogram::default();
        histogram.observe_many(Duration::from_millis(took_ms), requests);
        let time_ms = period * PERIOD_MS;
        let latencies = histogram.distribution();
        Sample { time_ms, node, span_ms: PERIOD_MS, requests, latencies, ..Sample::default() }
    }

    /// Returns the number of updates.
    fn fetch(asker: &mut History, sender: u64, asked: &History) -> usize {
        let mut step = || {
            let json = serde_json::to_string(&asked.update_for(&asker.known, sender, 4)).unwrap();
            let update: Update = serde_json::from_str(&json).unwrap();
            let is_partial = update.is_partial;
            asker.apply(sender, update);
            is_partial.then_some(())
        };
        1 + std::iter::from_fn(&mut step).count()
    }

    #[test]
    fn a_restarted_node_gets_its_own_past_and_that_of_a_dead_node() {
        let [mut dead, mut survivor, mut restarted] = [(); 3].map(|()| History::default());
        for period in 1..=5 {
            [0, 2].into_iter().for_each(|node| dead.add(sample(period, node, 10, 1)));
        }
        dead.add_event(Event::info(PERIOD_MS, 0, "started".to_owned()));
        assert_eq!([(); 2].map(|()| fetch(&mut survivor, 0, &dead)), [3, 1]);
        restarted.add(sample(7, 2, 10, 1));
        fetch(&mut restarted, 1, &survivor);
        restarted.complete_ms = 7 * PERIOD_MS;
        let requests: Vec<f32> =
            Timeline::new(&[(0, restarted.complete())]).points.iter().map(|it| it.requests).collect();
        assert_eq!((requests, restarted.events.len()), (vec![4.0, 4.0, 4.0, 4.0, 4.0, 2.0], 1));
    }

    #[test]
    fn a_member_that_has_just_restarted_leaves_no_hole_in_its_past() {
        let [mut asker, mut survivor, mut restarted] = [(); 3].map(|()| History::default());
        (1..=10).for_each(|period| survivor.add(sample(period, 2, 1, 1)));
        restarted.add(sample(10, 2, 1, 1));
        let mut round = || {
            let update = |(id, asked): (u64, &History)| (id, asked.update_for(&asker.known, id, 4));
            let updates = [(1, &survivor), (2, &restarted)].map(update).into();
            asker.apply_round(updates, 10 * PERIOD_MS)
        };
        assert_eq!([round(), round(), round()], [false, false, true]);
        assert_eq!(asker.complete().len(), 10);
    }

    #[test]
    fn a_wrong_date_does_not_hide_later_samples() {
        let mut asker = History::default();
        let mut asked = History::default();
        [1, 2000, 9000].into_iter().for_each(|period| asked.add(sample(period, 0, 1, 1)));
        fetch(&mut asker, 0, &asked);
        [&mut asker, &mut asked].into_iter().for_each(|it| it.trim(2001 * PERIOD_MS, |_| true));
        asked.add(sample(2001, 0, 1, 1));
        fetch(&mut asker, 0, &asked);
        let periods: Vec<u64> = asker.samples.keys().map(|(time_ms, _)| time_ms / PERIOD_MS).collect();
        assert_eq!(periods, [2000, 2001]);
    }
}
