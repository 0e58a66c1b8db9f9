//! Autoscaling: shards for memory and writes, read replicas for reads.
//!
//! ```text
//!   load / target   0 ─────────── 0.7 ─────────── 1 ───────────►
//!                     one less, if      no change     one more
//!                     that stays here
//! ```
//!
//! A pressure must last for its delay before it changes a number by one. The delays begin anew
//! after each change, and whenever a slot moves or a shard has no leader.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Cause, Facts, ShardId, Step, guards};

/// The cluster shrinks if the load stays below this share of the target afterwards.
const SHRINK_BELOW: f64 = 0.7;

/// A slot with this share of its shard's writes is the load. More shards would not divide it.
const HOT_SHARE: f64 = 0.5;

/// Shards have equal numbers of slots, and keys hash evenly. So if one shard is this many times as
/// full as the others, a few slots hold its data.
const UNEVEN: f64 = 3.0;

/// The rules for scaling with the load.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Autoscaling {
    /// The rule for the number of shards.
    pub shards: Option<ShardRule>,
    /// The rule for the number of read replicas of each shard.
    pub replicas: Option<ReplicaRule>,
    /// How long the load must be too high before the cluster grows.
    pub grow_after: Duration,
    /// How long it must be low before the cluster shrinks.
    pub shrink_after: Duration,
}

/// The targets for one shard.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ShardRule {
    /// The limits of the number of shards.
    pub bounds: Bounds,
    /// The share of the memory limit, from 0 to 1.
    pub memory: f64,
    /// Writes per second; `None` if they do not count.
    pub writes: Option<f64>,
}

/// The target for one node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReplicaRule {
    /// The limits of the number of read replicas.
    pub bounds: Bounds,
    /// Reads per second.
    pub reads: f64,
}

/// An inclusive range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The least.
    pub min: u32,
    /// The most.
    pub max: u32,
}

impl Bounds {
    pub(crate) fn clamp(self, count: u32) -> u32 {
        count.min(self.max).max(self.min)
    }
}

/// The load of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The share of its memory limit in use; 0 without a limit.
    pub memory: f64,
    /// Writes per second; `None` until there are two samples.
    pub writes: Option<f64>,
    /// Reads per second of all its nodes; `None` until there are two samples.
    pub reads: Option<f64>,
    /// The slot with the most writes.
    pub busiest_slot: u32,
    /// The share of the writes that go to that slot.
    pub busiest_share: f64,
}

/// What the load asks of one number. The texts have no changing figures, so the status is stable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Pressure {
    /// No change, or the load is not known.
    #[default]
    None,
    /// One more, for this reason.
    Grow(String),
    /// One less.
    Shrink,
    /// The load is too high, and growing is not allowed or would not help.
    Limited(Cause),
}

/// The pressures and the states of the shards, and since when they have lasted. It is not stored:
/// after a restart of the operator the delays begin anew, which is the safe side.
#[derive(Clone, Debug, Default)]
pub struct Trends {
    now: Duration,
    shards: Trend,
    replicas: Trend,
    is_sharded: bool,
    histories: BTreeMap<ShardId, History>,
}

#[derive(Clone, Copy, Debug, Default)]
struct History {
    without_leader_since: Option<Duration>,
    without_slots_since: Option<Duration>,
    data_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct Trend {
    pressure: Pressure,
    since: Duration,
}

impl Trends {
    /// Takes in the facts at `now`, a reading of a monotonic clock.
    pub fn update(&mut self, facts: Facts<'_>, now: Duration) {
        let loads = steady_loads(facts);
        let (loads, rules) = (loads.as_deref(), facts.wish.autoscaling);
        self.now = now;
        self.update_histories(facts);
        let is_sharded = facts.map().map_or(self.is_sharded, |map| map.is_enabled);
        if is_sharded != self.is_sharded {
            // Only a sharded store reports a hot slot, so the delay begins anew.
            self.is_sharded = is_sharded;
            self.shards.update(None, now);
        }
        let pressure = loads.zip(rules.shards).and_then(|(loads, rule)| on_shards(loads, rule));
        let is_first_growth = !is_sharded && matches!(pressure, Some(Pressure::Grow(_)));
        let refusal = guards::against_sharding(facts).filter(|_| is_first_growth);
        self.shards.update(refusal.map(Pressure::Limited).or(pressure), now);
        let on_replicas =
            |(loads, rule)| on_replicas(loads, rule, facts.wish.voters, facts.wanted_replicas());
        // A replica that cannot be scheduled must not bring further ones, but it may be taken back.
        let has_all =
            facts.shards().all(|(_, entry, shard)| (0..entry.size).all(|node| shard.is_ready(node)));
        let pressure = loads.zip(rules.replicas).and_then(on_replicas);
        self.replicas.update(pressure.filter(|it| has_all || *it == Pressure::Shrink), now);
    }

    fn update_histories(&mut self, facts: Facts<'_>) {
        self.histories.retain(|id, _| facts.record.shards.contains_key(id));
        for (id, _, shard) in facts.shards() {
            let history = self.histories.entry(id).or_default();
            let Some(leader) = &shard.leader else {
                history.without_leader_since.get_or_insert(self.now);
                continue;
            };
            history.without_leader_since = None;
            history.data_bytes = Some(leader.data_bytes);
            if leader.slots != Some(0) || facts.map().is_some_and(|map| map.shards.contains_key(&id)) {
                history.without_slots_since = None;
            } else if facts.map().is_some() {
                history.without_slots_since.get_or_insert(self.now);
            }
        }
    }

    /// For how long no leader of a shard has been seen.
    pub(crate) fn without_leader_for(&self, id: ShardId) -> Duration {
        self.since(self.histories.get(&id).and_then(|it| it.without_leader_since))
    }

    /// For how long a shard has been outside the map, and has owned no slot.
    pub(crate) fn without_slots_for(&self, id: ShardId) -> Duration {
        self.since(self.histories.get(&id).and_then(|it| it.without_slots_since))
    }

    /// Whether a shard without slots waits for its clients, which has a time limit of its own.
    pub fn is_draining(&self) -> bool {
        self.histories
            .values()
            .any(|it| it.without_slots_since.is_some() && it.without_leader_since.is_none())
    }

    /// The data of a shard when it last had a leader.
    pub(crate) fn data_bytes(&self, id: ShardId) -> Option<u64> {
        self.histories.get(&id)?.data_bytes
    }

    fn since(&self, start: Option<Duration>) -> Duration {
        start.map_or(Duration::ZERO, |start| self.now.saturating_sub(start))
    }

    /// The pressures on the number of shards and on the number of read replicas.
    pub fn pressures(&self) -> [&Pressure; 2] {
        [&self.shards.pressure, &self.replicas.pressure]
    }
}

impl Trend {
    fn update(&mut self, pressure: Option<Pressure>, now: Duration) {
        let pressure = pressure.unwrap_or_default();
        if std::mem::discriminant(&pressure) != std::mem::discriminant(&self.pressure) {
            self.since = now;
        }
        self.pressure = pressure;
    }

    /// The new number and its reason, if the pressure has lasted for its delay.
    fn due(&self, count: u32, now: Duration, rules: Autoscaling) -> Option<(u32, &str)> {
        let lasted = now.saturating_sub(self.since);
        match &self.pressure {
            Pressure::Grow(reason) if lasted >= rules.grow_after => Some((count + 1, reason)),
            Pressure::Shrink if lasted >= rules.shrink_after => Some((count - 1, "the load is low")),
            _ => None,
        }
    }
}

/// Lets autoscaling go on from a number that the user has changed in the spec.
pub(crate) fn follow_spec(facts: Facts<'_>) -> Option<Step> {
    let (wish, rules) = (facts.wish, facts.wish.autoscaling);
    let numbers =
        (rules.shards.is_some() || rules.replicas.is_some()).then_some([wish.shards, wish.replicas]);
    if numbers == facts.record.scaled_from {
        return None;
    }
    let message = format!("the spec has {} shard(s) and {} read replica(s)", wish.shards, wish.replicas);
    facts.change("FollowSpec", message, |record| {
        if let Some([shards, replicas]) = record.scaled_from {
            record.scaled_shards = record.scaled_shards.filter(|_| shards == wish.shards);
            record.scaled_replicas = record.scaled_replicas.filter(|_| replicas == wish.replicas);
        }
        record.scaled_from = numbers;
    })
}

/// Changes one number by one.
pub(crate) fn scale(facts: Facts<'_>, trends: &Trends) -> Option<Step> {
    let rules = facts.wish.autoscaling;
    if let Some((count, reason)) = trends.shards.due(facts.wanted_shards(), trends.now, rules) {
        if !trends.is_sharded {
            return guards::enable_sharding(facts);
        }
        let message = format!("scaling to {count} shard(s): {reason}");
        return facts.change("AutoscaleShards", message, |record| record.scaled_shards = Some(count));
    }
    if let Some((count, reason)) = trends.replicas.due(facts.wanted_replicas(), trends.now, rules) {
        let message = format!("scaling to {count} read replica(s) for each shard: {reason}");
        return facts.change("AutoscaleReplicas", message, |record| record.scaled_replicas = Some(count));
    }
    // A number that autoscaling chose long ago must not return when it is turned on again.
    let shards = facts.record.scaled_shards.filter(|_| rules.shards.is_some());
    let replicas = facts.record.scaled_replicas.filter(|_| rules.replicas.is_some());
    if (shards, replicas) == (facts.record.scaled_shards, facts.record.scaled_replicas) {
        return None;
    }
    facts.change("AutoscalingOff", "following the numbers of the spec".to_owned(), |record| {
        (record.scaled_shards, record.scaled_replicas) = (shards, replicas);
    })
}

/// The loads of all shards, if the cluster has the wanted size and nothing distorts them.
fn steady_loads(facts: Facts<'_>) -> Option<Vec<(ShardId, Load)>> {
    let has_shards = facts.record.shards.len() == facts.wanted_shards() as usize;
    if !facts.is_settled() || !has_shards || facts.record.is_restoring {
        return None;
    }
    let size = facts.wish.voters + facts.wanted_replicas();
    let loads = facts.shards().map(|(id, entry, shard)| {
        let leader = shard.leader.as_ref()?;
        (entry.size == size).then_some((id, leader.load))
    });
    loads.collect()
}

fn on_shards(loads: &[(ShardId, Load)], rule: ShardRule) -> Option<Pressure> {
    // Both are shares of their targets.
    let memory: Vec<f64> = loads.iter().map(|(_, load)| load.memory / rule.memory).collect();
    let writes =
        loads.iter().map(|(_, load)| rule.writes.map_or(Some(0.0), |most| Some(load.writes? / most)));
    let writes: Vec<f64> = writes.collect::<Option<_>>()?;

    let mut limited = None;
    for (index, (id, load)) in loads.iter().enumerate() {
        let others = (memory.iter().sum::<f64>() - memory[index]) / (loads.len() - 1).max(1) as f64;
        let is_uneven = loads.len() > 1 && memory[index] > UNEVEN * others;
        let is_hot = load.busiest_share >= HOT_SHARE;
        let (is_full, is_busy) = (memory[index] > 1.0, writes[index] > 1.0);
        if is_full && !is_uneven || is_busy && !is_hot {
            let what = if is_full && !is_uneven { "memory" } else { "writes" };
            return Some(grow(
                loads.len() as u32,
                rule.bounds,
                format!("shard {id} is above its target for {what}"),
            ));
        } else if is_busy {
            let slot = load.busiest_slot;
            let message =
                format!("slot {slot} takes most writes of shard {id}; another shard would not help");
            limited = Some(Pressure::Limited(Cause::new("HotSlot", message)));
        } else if is_full {
            let message = format!("a few slots of shard {id} hold most data; another shard would not help");
            limited = Some(Pressure::Limited(Cause::new("LargeSlots", message)));
        }
    }
    let is_low = || highest_without_last(&memory).max(highest_without_last(&writes)) < SHRINK_BELOW;
    limited
        .or_else(|| (loads.len() > rule.bounds.min.max(1) as usize && is_low()).then_some(Pressure::Shrink))
}

fn on_replicas(loads: &[(ShardId, Load)], rule: ReplicaRule, voters: u32, count: u32) -> Option<Pressure> {
    let reads: Vec<(ShardId, f64)> =
        loads.iter().map(|(id, load)| Some((*id, load.reads?))).collect::<Option<_>>()?;
    let (id, reads) = reads.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    // The mean counts: clients that keep their connections must not add one replica after another.
    let share = |replicas: u32| reads / f64::from(voters + replicas) / rule.reads;
    if share(count) > 1.0 {
        return Some(grow(count, rule.bounds, format!("shard {id} is above its target for reads")));
    }
    (count > rule.bounds.min && share(count - 1) < SHRINK_BELOW).then_some(Pressure::Shrink)
}

fn grow(count: u32, bounds: Bounds, reason: String) -> Pressure {
    if count < bounds.max {
        return Pressure::Grow(reason);
    }
    Pressure::Limited(Cause::new("AtMaximum", format!("{reason}, and the maximum is reached")))
}

/// The highest load after that of the last shard is spread over the others.
pub(crate) fn highest_without_last(loads: &[f64]) -> f64 {
    let Some((last, others)) = loads.split_last() else { return 0.0 };
    others.iter().map(|load| load + last / others.len() as f64).fold(0.0, f64::max)
}
