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
//! - `adoption`: the first record, from the pods and volumes of an earlier resource.
//! - `shards`: founding, joining, leaving, and the restore.
//! - `members`: voters, read replicas and lost volumes of one shard.
//! - `restarts`: rolling upgrades.
//! - `autoscaling`: the numbers of shards and read replicas, from the load.
//! - `guards`: changes that are held back. `repairs`: the steps that need the user's consent.
//! - `conditions`: what the status says of the store.
//!
//! `tests/model` runs [`decide`] against a model in which pods, volumes and steps fail at random.

mod state;
mod step;

mod adoption;
mod autoscaling;
mod conditions;
mod guards;
mod members;
mod repairs;
mod restarts;
mod shards;

pub use autoscaling::{Autoscaling, Bounds, Load, Pressure, ReplicaRule, ShardRule, Trends};
pub use conditions::{Finding, HEALTH_CONDITIONS, conditions, obstacle};
pub use guards::held_template;
pub use state::{
    ACCEPT_NUMBER, CONSENT, Claim, Entry, Leader, Map, MapShard, NodeId, Observed, Phase, Pod, Problem,
    Record, Repair, Restore, Shard, ShardId, Standing, Survivor, Wish,
};
pub use step::{Action, Cause, Step};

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
    let formed = || facts.formed();
    let held = held_template(facts, trends);
    let may_restart = held.is_none();
    let mut steps = Vec::new();
    steps.extend(facts.shards().map(|(id, entry, shard)| repairs::advance(facts, id, entry, shard)));
    steps.extend(formed().map(|(id, _, shard)| shards::needs_leader(id, shard)));
    steps.push(repairs::reopen(facts));
    if may_restart {
        steps.extend(formed().map(|(id, _, shard)| repairs::restart(facts, id, shard)));
        steps.push(restarts::replace_broken_pod(facts));
    }
    steps.extend(formed().map(|(id, _, shard)| members::replace_volume(id, shard)));
    steps.extend(facts.shards().map(|(id, entry, shard)| shards::advance(facts, trends, id, entry, shard)));
    steps.extend(formed().map(|(id, entry, shard)| members::adjust(facts, id, entry, shard)));
    steps.push(guards::note_cross_slot_commands(facts));
    steps.push(held.map(Step::Hold).or_else(|| restarts::roll(facts)));
    steps.push(autoscaling::follow_spec(facts));
    steps.push(shards::resize(facts, may_restart));
    steps.push(shards::restore(facts));
    steps.push(autoscaling::scale(facts, trends));
    steps.push(shards::purge(facts));
    steps.extend(formed().map(|(id, entry, shard)| members::needs_pods(id, entry, shard)));

    let (actions, waits): (Vec<Step>, Vec<Step>) =
        steps.into_iter().flatten().partition(|step| matches!(step, Step::Act(_)));
    actions.into_iter().chain(waits).next().unwrap_or(Step::Idle)
}
