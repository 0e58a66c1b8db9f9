//! `HotKeys`: counts the keys that the clients of this node use, while somebody asks for that.
//!
//! ```text
//!   HOTKEYS at any node ──► all nodes ──► their tracker for HOTKEYS ──► reports, which are added up
//!   kvctl top ────────────► each node ──► its tracker for top, which ends when nobody asks any more
//! ```
//!
//! A request counts at the node of its client, so reads at followers count, and none counts twice.
//! Its CPU time counts at the node that executes it, where the tracker is the store's stopwatch.

mod sketch;

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_process::metrics::process;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{Program, Reply, random};
use kv_protocol::slots::{Slots, slot};
use kv_protocol::wire::hot_keys::{KeyTotals, heaviest};
use kv_store::acl::Sight;
use kv_store::keyspace::{Stopwatch, Store};
use kv_store::redis::{self, AsWords};
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};

use super::reply::Answer;
use sketch::Sketch;

/// Connections share this number of sketches, so that workers seldom wait for each other.
const STRIPES: usize = 4;

/// Of a command with more keys, only the first ones count.
const MAX_COUNTED_KEYS: usize = 1024;

/// The keys in a report. They are more than a client may ask for, because it may not see all.
const REPORTED_KEYS: usize = 256;

/// The tracker for `kvctl top` ends this long after the last question.
const TOP_LEASE: Duration = Duration::from_secs(15);

/// About the bytes of RESP around a word, and around a request or a reply.
const WORD_OVERHEAD: usize = 6;
const MESSAGE_OVERHEAD: usize = 4;

/// The arguments of `HOTKEYS START`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Plan {
    /// Identifies the session on all nodes. It is 0 for `kvctl top`, which counts requests.
    pub(super) start_ms: u64,
    pub(super) has_cpu: bool,
    pub(super) has_net: bool,
    pub(super) count: usize,
    pub(super) seconds: Option<u64>,
    pub(super) sample: usize,
    pub(super) slots: Option<Slots>,
}

/// The requests of all slots, those of the selected slots, and the sampled ones among these.
pub(super) type Shares = [u64; 3];

/// What one node has counted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) plan: Plan,
    pub(super) is_active: bool,
    pub(super) duration_ms: u64,
    pub(super) user_us: u64,
    pub(super) system_us: u64,
    /// A command counts once for each of its keys.
    requests: Shares,
    /// The time of commands, in nanoseconds. A node of 0.6.0 reports none.
    #[serde(default)]
    pub(super) nanos: Shares,
    pub(super) bytes: Shares,
    /// A name has one total for each database.
    by_requests: KeyTotals,
    by_bytes: KeyTotals,
    #[serde(default)]
    by_nanos: KeyTotals,
    /// For each [`Metric`], the databases of these keys. A node of 0.6.0 reports none.
    #[serde(default)]
    databases: [Vec<u8>; 3],
}

/// What makes a key hot.
#[derive(Clone, Copy)]
pub(super) enum Metric {
    Requests,
    Bytes,
    Nanos,
}

impl Report {
    /// Adds the keys that `sight` shows to `totals`. A key of an unknown database must be visible
    /// in all of them.
    pub(super) fn add_visible(&self, metric: Metric, sight: &Sight<'_>, totals: &mut BTreeMap<Vec<u8>, u64>) {
        let keys = [&self.by_requests, &self.by_bytes, &self.by_nanos][metric as usize];
        for (index, (key, total)) in keys.iter().enumerate() {
            let known = self.databases[metric as usize].get(index);
            let mut databases = known.map_or(0..=DATABASES - 1, |database| *database..=*database);
            if databases.all(|database| sight.shows(database, key)) {
                *totals.entry(key.clone()).or_default() += total;
            }
        }
    }
}

/// For each [`Metric`], its sums and its keys.
type Counts = [(Shares, Sketch); 3];

/// A moment, with the user time and the system time of the process in microseconds.
type Reading = (Instant, u64, u64);

fn reading() -> Reading {
    let usage = process::usage();
    let in_us = |seconds: f64| (seconds * 1e6) as u64;
    (time::now(), in_us(usage.cpu_seconds - usage.system_seconds), in_us(usage.system_seconds))
}

struct Tracker {
    plan: Plan,
    began: Reading,
    /// When it is to end, and when it has.
    end: Spin<(Option<Instant>, Option<Reading>)>,
    stripes: [Spin<Counts>; STRIPES],
}

impl Tracker {
    fn new(plan: Plan) -> Arc<Tracker> {
        let began = reading();
        let until = plan.seconds.map(|seconds| began.0 + Duration::from_secs(seconds));
        let counts = |_| Spin::new(std::array::from_fn(|_| ([0; 3], Sketch::new())));
        Arc::new(Tracker { plan, began, end: Spin::new((until, None)), stripes: std::array::from_fn(counts) })
    }

    /// Ends the tracker if it `must`, or if its time is over. Returns whether it was active.
    fn end_if(&self, must: bool) -> bool {
        let (until, ended) = self.end.lock(|end| *end);
        let over_at = until.filter(|until| time::recent() >= *until);
        if ended.is_none() && (must || over_at.is_some()) {
            let (now, user_us, system_us) = reading();
            self.end.lock(|(_, ended)| *ended = Some((over_at.unwrap_or(now), user_us, system_us)));
        }
        ended.is_none() && over_at.is_none()
    }

    /// Counts a request that has got a reply.
    #[inline]
    fn count(&self, stripe: usize, database: u8, words: &impl AsWords, reply_bytes: usize) {
        let lengths: usize = (0..words.count()).map(|index| words.word(index).len() + WORD_OVERHEAD).sum();
        match self.plan.start_ms {
            0 => self.add(stripe, (Metric::Requests, true), database, words, 0),
            _ => {
                let bytes = (lengths + reply_bytes + MESSAGE_OVERHEAD) as u64;
                self.add(stripe, (Metric::Bytes, self.plan.has_net), database, words, bytes);
            }
        }
    }

    /// Adds the `weight` of a command, which its keys share. Each of them gets at least 1.
    #[inline]
    fn add(
        &self,
        stripe: usize,
        (metric, names_keys): (Metric, bool),
        database: u8,
        words: &impl AsWords,
        weight: u64,
    ) {
        let Some(spec) = redis::find(words) else { return };
        let Plan { sample, ref slots, .. } = self.plan;
        let keys = || spec.keys_of(words).take(MAX_COUNTED_KEYS).map(|(index, _)| words.word(index));
        let count = if spec.has_one_key() { 1 } else { keys().count().max(1) as u64 };
        let weight = weight.max(count);
        let is_selected = slots.as_ref().is_none_or(|slots| keys().any(|key| slots.contains(slot(key))));
        let is_sampled = is_selected && (sample == 1 || random::below(sample) == 0);
        self.stripes[stripe].lock(|counts| {
            let (sums, sketch) = &mut counts[metric as usize];
            sums[..=usize::from(is_selected) + usize::from(is_sampled)]
                .iter_mut()
                .for_each(|sum| *sum += weight);
            for key in keys().take_while(|_| is_sampled && names_keys) {
                let hash = FxBuildHasher.hash_one((database, key)).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
                sketch.add(hash, database, key, weight.div_ceil(count));
            }
        });
    }

    fn report(&self) -> Report {
        let is_active = self.end_if(false);
        let (end, user_us, system_us) = self.end.lock(|(_, ended)| *ended).unwrap_or_else(reading);
        let mut report = Report {
            plan: self.plan.clone(),
            is_active,
            duration_ms: end.saturating_duration_since(self.began.0).as_millis() as u64,
            user_us: user_us.saturating_sub(self.began.1),
            system_us: system_us.saturating_sub(self.began.2),
            ..Report::default()
        };
        let mut totals: [BTreeMap<Vec<u8>, u64>; 3] = Default::default();
        for stripe in &self.stripes {
            let keys = stripe.lock(|counts| {
                for (all, (own, _)) in
                    [&mut report.requests, &mut report.bytes, &mut report.nanos].into_iter().zip(&*counts)
                {
                    all.iter_mut().zip(own).for_each(|(sum, own)| *sum += own);
                }
                // The database comes before the name.
                let owned = |(database, key, total): (u8, &[u8], u64)| ([&[database], key].concat(), total);
                counts.each_ref().map(|(_, sketch)| Vec::from_iter(sketch.keys().map(owned)))
            });
            for (totals, keys) in totals.iter_mut().zip(keys) {
                keys.into_iter().for_each(|(key, total)| *totals.entry(key).or_default() += total);
            }
        }
        let mut hottest = totals.map(|totals| heaviest(totals, REPORTED_KEYS));
        report.databases =
            hottest.each_mut().map(|keys| keys.iter_mut().map(|(key, _)| key.remove(0)).collect());
        [report.by_requests, report.by_bytes, report.by_nanos] = hottest;
        report
    }
}

impl std::fmt::Debug for Tracker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.plan.fmt(f)
    }
}

impl Stopwatch for Tracker {
    fn now(&self) -> Instant {
        time::now()
    }

    fn is_running(&self) -> bool {
        self.end_if(false)
    }

    fn note(&self, database: u8, words: &[&[u8]], took: Duration) {
        let stripe = kv_store::per_thread::slot() % STRIPES;
        self.add(stripe, (Metric::Nanos, true), database, &words, took.as_nanos() as u64);
    }
}

#[derive(Clone, Default)]
struct Trackers {
    of_command: Option<Arc<Tracker>>,
    of_top: Option<Arc<Tracker>>,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct HotKeys {
    trackers: Spin<Trackers>,
    /// Set while a tracker may be active, under the lock of `trackers`. Relaxed: it publishes
    /// nothing.
    is_on: AtomicBool,
}

impl HotKeys {
    /// Counts the requests of a connection that have got these answers.
    #[inline(always)]
    pub(super) fn note(&self, connection: u64, programs: &[Program], answers: &[Answer]) {
        if self.is_on.load(Ordering::Relaxed) {
            self.count(connection as usize % STRIPES, programs, answers);
        }
    }

    /// As [`HotKeys::note`], for a blocking command.
    pub(super) fn note_blocking(&self, connection: u64, program: impl FnOnce() -> Program, answer: &Answer) {
        if self.is_on.load(Ordering::Relaxed) {
            self.note(connection, &[program()], std::slice::from_ref(answer));
        }
    }

    #[inline(never)]
    fn count(&self, stripe: usize, programs: &[Program], answers: &[Answer]) {
        let Trackers { of_command, of_top } = self.trackers.lock(|trackers| trackers.clone());
        let mut active = [of_command, of_top].into_iter().flatten().filter(|it| it.end_if(false)).peekable();
        if active.peek().is_none() {
            return self.turn_off();
        }
        for tracker in active {
            for (program, answer) in programs.iter().zip(answers) {
                let reply_bytes = answer.as_ref().map_or(0, Reply::bytes);
                match program.received() {
                    Some(all) => all
                        .iter()
                        .for_each(|it| tracker.count(stripe, it.database(), it, reply_bytes / all.len())),
                    None => {
                        let all = program.calls();
                        all.iter().for_each(|it| {
                            tracker.count(stripe, it.database, &&it.words[..], reply_bytes / all.len())
                        });
                    }
                }
            }
        }
    }

    fn turn_off(&self) {
        let has_ended = |tracker: &Arc<Tracker>| tracker.end.lock(|(_, ended)| ended.is_some());
        // The sketches are freed after the lock.
        drop(self.trackers.lock(|Trackers { of_command, of_top }| {
            let ended = of_top.take_if(|tracker| has_ended(tracker));
            self.is_on.store(of_top.is_some() || !of_command.iter().all(has_ended), Ordering::Relaxed);
            ended
        }));
    }

    /// Replaces the tracker for `HOTKEYS`, or removes it.
    pub(super) fn set_plan(&self, plan: Option<Plan>, store: &Store) {
        let tracker = plan.map(Tracker::new);
        store.set_stopwatch(tracker.clone().filter(|it| it.plan.has_cpu).map(|it| it as Arc<dyn Stopwatch>));
        drop(self.trackers.lock(|trackers| {
            self.is_on.store(true, Ordering::Relaxed);
            std::mem::replace(&mut trackers.of_command, tracker)
        }));
    }

    /// Returns whether the tracker for `HOTKEYS` was active.
    pub(super) fn stop(&self) -> bool {
        self.trackers.lock(|trackers| trackers.of_command.clone()).is_some_and(|it| it.end_if(true))
    }

    pub(super) fn report(&self) -> Option<Report> {
        self.trackers.lock(|trackers| trackers.of_command.clone()).map(|tracker| tracker.report())
    }

    /// Returns the requests for the hottest keys since `kvctl top` began to ask.
    pub(super) fn for_top(&self, sight: &Sight<'_>) -> KeyTotals {
        let known = self.trackers.lock(|trackers| trackers.of_top.clone()).filter(|it| it.end_if(false));
        let tracker = known.unwrap_or_else(|| Tracker::new(Plan { sample: 1, ..Plan::default() }));
        let until = time::now() + TOP_LEASE;
        tracker.end.lock(|end| *end = (Some(until), None));
        drop(self.trackers.lock(|trackers| {
            self.is_on.store(true, Ordering::Relaxed);
            trackers.of_top.replace(Arc::clone(&tracker))
        }));
        let mut totals = BTreeMap::new();
        tracker.report().add_visible(Metric::Requests, sight, &mut totals);
        heaviest(totals, REPORTED_KEYS)
    }
}
