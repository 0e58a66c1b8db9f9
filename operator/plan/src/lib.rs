//! The decisions of the Moon operator: a pure function from the observed state to one step.
//!
//! ```text
//!   spec ─────────► Wish ─────┐
//!   status ───────► Record ───┼──► decide ──► Step ──► the operator executes it, and looks again
//!   pods, nodes ──► Observed ─┘
//! ```
//!
//! The StatefulSets, conf files and service labels are a function of the wish and the record. So a
//! step that changes them only writes a new record. Every other step is one idempotent request to
//! Kubernetes or to the store, and the operator may be killed before, during or after it.
//!
//! - `state`: the inputs. `step`: the output.
//! - `adoption`: the first record, from the volumes of an earlier resource.
//! - `shards`: founding, joining, leaving, and the restore.
//! - `members`: voters, read replicas and lost volumes of one shard.
//! - `restarts`: rolling upgrades.
//! - `autoscaling`: the numbers of shards and read replicas, from the load.
//!
//! `tests/model` runs [`decide`] against a model in which pods, volumes and steps fail at random.

mod state;
mod step;

mod adoption;
mod autoscaling;
mod members;
mod restarts;
mod shards;

pub use autoscaling::{Autoscaling, Bounds, Load, Pressure, ReplicaRule, ShardRule, Trends};
pub use state::{
    Claim, Entry, Leader, Map, MapShard, NodeId, Observed, Phase, Pod, Record, Restore, Shard, ShardId,
    Standing, Wish,
};
pub use step::{Action, Step};

/// Everything that a decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// What the user asks for.
    pub wish: &'a Wish,
    /// What the operator has decided so far.
    pub record: &'a Record,
    /// What Kubernetes and the nodes report.
    pub observed: &'a Observed,
}

/// Decides the next step. `trends` must include these facts: see [`Trends::update`].
///
/// Each rule checks its own preconditions. The first rule that can act wins, so a rule that waits
/// does not block a repair that is possible. If none can act, the first reason to wait is reported.
pub fn decide(facts: Facts<'_>, trends: &Trends) -> Step {
    let first = adoption::begin(facts).or_else(|| shards::check_numbers(facts));
    if let Some(step) = first.or_else(|| adoption::record_missing(facts)) {
        return step;
    }
    let formed = || facts.shards().filter(|(_, entry, _)| entry.phase.is_formed());
    let mut steps = Vec::new();
    steps.extend(formed().map(|(id, _, shard)| shards::needs_leader(id, shard)));
    steps.push(restarts::replace_broken_pod(facts));
    steps.extend(formed().map(|(id, _, shard)| members::replace_volume(id, shard)));
    steps.extend(facts.shards().map(|(id, entry, shard)| shards::advance(facts, id, entry, shard)));
    steps.extend(formed().map(|(id, entry, shard)| members::adjust(facts, id, entry, shard)));
    steps.push(restarts::roll(facts));
    steps.push(shards::resize(facts));
    steps.push(shards::restore(facts));
    steps.push(autoscaling::scale(facts, trends));
    steps.push(shards::purge(facts));
    steps.extend(formed().map(|(id, entry, shard)| members::needs_pods(id, entry, shard)));

    let (actions, waits): (Vec<Step>, Vec<Step>) =
        steps.into_iter().flatten().partition(|step| matches!(step, Step::Act(_)));
    actions.into_iter().chain(waits).next().unwrap_or(Step::Idle)
}
