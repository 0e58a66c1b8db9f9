//! Which node answers reads soonest.
//!
//! Every node reads linearizably, but a follower first asks the leader, so a ping says little. A
//! *survey* repeats one of the user's reads at each node, in a fiber of its own. No read of the
//! user waits for a survey, or goes to a node only to measure it.
//!
//! ```text
//!            a survey finds a clearly faster node
//!   leader ───────────────────────────────────────► nearest node
//!          ◄───────────────────────────────────────
//!            a read there fails or is late, or a survey finds no such node
//! ```
//!
//! To measure the latencies, the client repeats one read three times at each node in the
//! background. It does so after 16 reads, and at most every 5 s. It prefers a follower only if that
//! saves 10 % of the leader's latency and at least 2 ms, so reads within one data centre usually
//! stay at the leader. If the leader does not answer, the fastest other node gets the reads.
//!
//! At the chosen node, a read of one slot times out after four times the measured latency, and
//! after at least 200 ms. After a timeout or a failure, the client sends its reads to the leader
//! until the next measurement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Target;
use fiber_runtime::sync::Spin;
use fiber_runtime::{Fiber, FiberBuilder, Handle, time};
use kv_protocol::command::ReadMode;
use kv_protocol::slots::ShardId;

/// Two surveys are at least `SURVEY_PAUSE` and [`SURVEY_READS`] reads apart. The first one waits
/// only for the reads.
const SURVEY_PAUSE: Duration = Duration::from_secs(5);
const SURVEY_READS: u32 = 16;
/// Reads of a survey at each node. The fastest counts, because the first may have to connect.
const SAMPLES: usize = 3;
/// A node must save a tenth of the leader's latency, and at least this time. Less may be noise.
const MIN_GAIN: Duration = Duration::from_millis(2);
/// A read at the nearest node times out after `TIMEOUT_FACTOR` times its latency, but not before
/// [`MIN_TIMEOUT`].
const TIMEOUT_FACTOR: u32 = 4;
const MIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The nearest nodes of a clerk. Its drop cancels the surveys.
#[derive(Debug)]
pub(super) struct Nearest {
    runtime: Handle,
    choices: Spin<BTreeMap<ShardAndMode, Arc<ReadTarget>>>,
}

/// The read mode matters: with a lease, the leader saves a round trip and a follower does not.
type ShardAndMode = (Option<ShardId>, u8);

/// Where the reads of one shard and read mode go.
#[derive(Debug)]
pub(super) struct ReadTarget {
    runtime: Handle,
    state: Spin<State>,
}

#[derive(Debug)]
struct State {
    /// The node and its latency. `None` stands for the leader.
    node: Option<(Target, Duration)>,
    /// Reads since the last survey began.
    reads: u32,
    /// When the next survey may begin. `None` during a survey.
    survey_at: Option<Instant>,
    surveyor: Option<Fiber>,
}

impl Nearest {
    pub(super) fn new() -> Nearest {
        let runtime = Handle::try_current().expect("a clerk is made in a fiber");
        Nearest { runtime, choices: Spin::default() }
    }

    pub(super) fn choice(&self, shard: Option<ShardId>, mode: ReadMode) -> Arc<ReadTarget> {
        let new = || {
            let state = State { node: None, reads: 0, survey_at: Some(time::now()), surveyor: None };
            Arc::new(ReadTarget { runtime: self.runtime.clone(), state: Spin::new(state) })
        };
        self.choices.lock(|choices| Arc::clone(choices.entry((shard, mode as u8)).or_insert_with(new)))
    }
}

impl Drop for Nearest {
    fn drop(&mut self) {
        for choice in self.choices.lock(std::mem::take).into_values() {
            if let Some(surveyor) = choice.state.lock(|state| state.surveyor.take()) {
                surveyor.cancel();
            }
        }
    }
}

impl ReadTarget {
    /// Returns the node to ask before the leader, and the timeout of a read there.
    pub(super) fn node(&self) -> Option<(Target, Duration)> {
        let (node, latency) = self.state.lock(|state| state.node.clone())?;
        Some((node, (latency * TIMEOUT_FACTOR).max(MIN_TIMEOUT)))
    }

    /// Sends reads to the leader until the next survey.
    pub(super) fn forget(&self) {
        self.state.lock(|state| state.node = None);
    }

    /// Counts a read that a survey could repeat. If it returns `true`, the caller must start one.
    pub(super) fn count_read(&self) -> bool {
        let now = time::now();
        self.state.lock(|state| {
            state.reads = state.reads.saturating_add(1);
            let is_due = state.reads >= SURVEY_READS && state.survey_at.is_some_and(|at| now >= at);
            if is_due {
                state.reads = 0;
                state.survey_at = None;
            }
            is_due
        })
    }

    /// Starts a survey. `read` reads at a node and returns whether that has succeeded.
    pub(super) fn survey(
        self: &Arc<Self>,
        leader: Target,
        others: Vec<Target>,
        read: impl Fn(&Target) -> bool + Send + 'static,
    ) {
        let choice = Arc::clone(self);
        let surveyor = self.runtime.spawn_with(FiberBuilder::new().name("clerk survey"), move || {
            let node = fastest(&leader, others, |node| latency(|| read(node)));
            let next = time::now() + SURVEY_PAUSE;
            choice.state.lock(|state| {
                state.node = node;
                state.survey_at = Some(next);
            });
        });
        drop(self.state.lock(|state| state.surveyor.replace(surveyor.fiber().clone())));
    }
}

/// Returns the fastest of `others` with its latency, if it is clearly faster than the leader.
fn fastest(
    leader: &Target,
    others: Vec<Target>,
    latency: impl Fn(&Target) -> Option<Duration>,
) -> Option<(Target, Duration)> {
    if others.is_empty() {
        return None;
    }
    let at_leader = latency(leader).unwrap_or(Duration::MAX);
    let bound = at_leader.checked_sub((at_leader / 10).max(MIN_GAIN))?;
    let measured = others.into_iter().filter_map(|node| latency(&node).map(|latency| (node, latency)));
    measured.filter(|(_, latency)| *latency < bound).min_by_key(|(_, latency)| *latency)
}

/// Returns `None` as soon as a read fails.
fn latency(read: impl Fn() -> bool) -> Option<Duration> {
    (0..SAMPLES).try_fold(Duration::MAX, |least, _| {
        let began = time::now();
        read().then(|| least.min(time::now() - began))
    })
}

#[cfg(test)]
mod tests;
