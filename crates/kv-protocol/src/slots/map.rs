//! `Map`: all shards with their slots, and the slots that each is to have. An operator changes the
//! goal, and the leader of shard 0 does the [next task](Map::task) until the goal is reached.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Decision, FIRST_SHARD, Move, ReplicaSet, ShardId, Slots, is_default};

/// Most shards at a time.
const MAX_SHARDS: usize = 256;

/// Ids are not used again. A revision that leaves its shard has room for this one.
const MAX_ID: ShardId = 4095;

/// # Invariants
/// Each slot is in the `slots` of one shard, and in the `goal` of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    /// Rises with each change.
    pub version: u64,
    pub shards: BTreeMap<ShardId, Shard>,
    /// The highest id so far.
    pub last_id: ShardId,
    /// The map shows the moves up to this one.
    pub finished: u64,
    /// The move after it, which may have been decided.
    pub moving: Option<Move>,
    /// The shard that the finished move has left with foreign keys.
    pub unclean: Option<ShardId>,
    /// Why the last attempt has failed, for people.
    pub problem: String,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub losses: Vec<Loss>,
    /// Slots that stayed with their source, although a lost target may have served them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollbacks: Vec<Loss>,
    /// The peer ports of the shards that were removed last. Readers of changes need the end of
    /// their logs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retired: Vec<(ShardId, Vec<String>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// The key `cluster` of its conf file.
    pub name: String,
    /// The peer ports of its members, as `host:port`.
    pub nodes: Vec<String>,
    #[serde(rename = "lineup", default, skip_serializing_if = "is_default")]
    pub replica_set: ReplicaSet,
    pub slots: Slots,
    pub goal: Slots,
    /// It leaves the map when it has no slot.
    pub is_leaving: bool,
    /// It is fenced, and leaves the map with the next repair.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_given_up: bool,
    /// The shard's incarnation that counts. 0 stands for any that is active.
    #[serde(default, skip_serializing_if = "is_default")]
    pub incarnation: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub repair: Option<Repair>,
    /// The slots whose keys the shard has lost. No shard serves them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost: Slots,
    /// A move to it that has ended while it did not answer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub withdrawn: Option<Move>,
}

/// What an operator asks for. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardRequest {
    /// Enables sharding, unless that may break the requests of clients.
    Enable,
    /// Enables sharding, whatever clients have sent.
    ForceEnable,
    /// Some peer ports of an empty cluster.
    Add(Vec<String>),
    Remove(ShardId),
    /// Removes a lost shard without its keys.
    GiveUp(ShardId),
    /// A lost shard, and some peer ports of the empty cluster that takes its place.
    Replace(ShardId, Vec<String>),
    /// Lost slots are to serve again, empty.
    Reopen(Slots),
    Rebalance,
    RebalanceBySize,
    Move(Slots, ShardId),
}

/// What the leader of shard 0 has to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Records a portion of the move if it is admitted, and has its source copy the keys.
    Start(Move),
    /// Has the target decide, and notifies the source.
    Settle(Move),
    /// Has a shard remove the foreign keys of a move.
    Clean(ShardId, u64),
    /// Has the target of a withdrawn move abort it, and remove its keys.
    Discard(Move),
    /// Takes a shard without slots out of the map.
    Retire(ShardId),
}

impl Map {
    /// The map of a cluster that becomes shard 0.
    pub fn first(name: String, nodes: Vec<String>) -> Map {
        let first = Shard { name, nodes, slots: Slots::all(), goal: Slots::all(), ..Shard::default() };
        Map { shards: [(FIRST_SHARD, first)].into(), ..Map::default() }
    }

    pub fn owner(&self, slot: u16) -> Option<ShardId> {
        self.shards.iter().find(|(_, shard)| shard.slots.contains(slot)).map(|(id, _)| *id)
    }

    /// How many slots are not where the goal has them.
    pub fn slots_to_move(&self) -> usize {
        self.shards.values().map(|shard| shard.goal.without(&shard.slots).len()).sum()
    }

    /// Adds a shard without slots, and returns its id.
    pub fn add(&mut self, name: String, nodes: Vec<String>) -> Result<ShardId, String> {
        if self.shards.len() >= MAX_SHARDS || self.last_id >= MAX_ID {
            return Err(format!(
                "a cluster has at most {MAX_SHARDS} shards at a time, and {MAX_ID} in its life"
            ));
        }
        self.last_id += 1;
        self.shards.insert(self.last_id, Shard { name, nodes, ..Shard::default() });
        Ok(self.last_id)
    }

    /// Takes a shard without slots out of the map.
    pub fn retire(&mut self, id: ShardId) {
        const MAX_RETIRED: usize = 64;
        self.retired.extend(self.shards.remove(&id).map(|shard| (id, shard.nodes)));
        self.retired.drain(..self.retired.len().saturating_sub(MAX_RETIRED));
    }

    /// Gives the goal of a shard to those with the fewest slots.
    pub fn remove(&mut self, id: ShardId) -> Result<(), String> {
        if id == FIRST_SHARD {
            return Err(
                "shard 0 keeps the map, the users and the functions, and cannot be removed".to_owned()
            );
        }
        match self.shards.get_mut(&id) {
            Some(shard) => shard.is_leaving = true,
            None if id <= self.last_id => return Ok(()),
            None => return Err(format!("there is no shard {id}")),
        }
        let free = std::mem::take(&mut self.shards.get_mut(&id).expect("it is there").goal);
        self.distribute(free);
        Ok(())
    }

    /// Cancels the removal of a shard. Its goal stays empty until the next reshard request.
    pub fn keep(&mut self, id: ShardId) {
        self.shards.entry(id).and_modify(|shard| shard.is_leaving = false);
    }

    /// Makes a shard the goal of some slots.
    pub fn assign(&mut self, slots: &Slots, to: ShardId) -> Result<(), String> {
        match self.shards.get(&to) {
            None => return Err(format!("there is no shard {to}")),
            Some(shard) if shard.is_leaving => {
                return Err(format!("shard {to} is being removed; kvctl shard add cancels that"));
            }
            Some(_) => {}
        }
        for (id, shard) in &mut self.shards {
            shard.goal = if *id == to { shard.goal.with(slots) } else { shard.goal.without(slots) };
        }
        Ok(())
    }

    /// `None` if the goal is reached.
    pub fn task(&self) -> Option<Task> {
        self.task_after(0)
    }

    /// The next task after `failures` tasks have failed without using the number of a move.
    pub fn task_after(&self, failures: usize) -> Option<Task> {
        if let Some(moving) = &self.moving {
            return Some(Task::Settle(moving.clone()));
        }
        if let Some(shard) = self.unclean {
            return Some(Task::Clean(shard, self.finished));
        }
        let mut moves = Vec::new();
        for (from, source) in self.shards.iter().filter(|(_, it)| !it.slots.without(&it.goal).is_empty()) {
            let targets = self.shards.iter().filter(|(to, _)| *to != from);
            let slots = targets.map(|(to, target)| (*from, *to, source.slots.within(&target.goal)));
            moves.extend(slots.filter(|(.., slots)| !slots.is_empty()));
        }
        let starts = moves.into_iter().filter_map(|(from, to, slots)| {
            let slots = slots.without(&self.shards[&from].lost);
            let can_start = !slots.is_empty() && self.shards[&from].can_move() && self.shards[&to].can_move();
            can_start.then_some(Task::Start(Move { number: self.finished + 1, from, to, slots }))
        });
        let discards = self.shards.values().filter_map(|shard| shard.withdrawn.clone().map(Task::Discard));
        let tasks: Vec<Task> = starts.chain(discards).collect();
        // In turns, so that a shard that is full or down does not hold up the others.
        let chosen = tasks.get((self.finished as usize + failures) % tasks.len().max(1)).cloned();
        let empty = self.shards.iter().find(|(_, shard)| shard.is_leaving && shard.slots.is_empty());
        empty.map(|(id, _)| Task::Retire(*id)).or(chosen)
    }

    /// Shows that the source has aborted a move alone. Other moves do not wait for its target.
    pub fn withdraw(&mut self, ended: &Move) {
        if ended.number > self.finished {
            self.finish(ended, &Decision::Aborted);
            self.unclean = None;
            self.shards.entry(ended.to).and_modify(|target| target.withdrawn = Some(ended.clone()));
        }
    }

    /// Shows the end of a move, unless it does already.
    pub fn finish(&mut self, ended: &Move, decision: &Decision) {
        if ended.number <= self.finished {
            return;
        }
        let is_owned = matches!(decision, Decision::Owned(_));
        for (id, shard) in self.shards.iter_mut().filter(|_| is_owned) {
            shard.slots = if *id == ended.to {
                shard.slots.with(&ended.slots)
            } else {
                shard.slots.without(&ended.slots)
            };
        }
        self.finished = ended.number;
        self.moving = None;
        self.unclean = Some(if is_owned { ended.from } else { ended.to });
    }
}

/// The [`Ownership`](super::Ownership) of a shard is to be aligned with the map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The repair's place among the moves; 0 until the audit has given it one.
    pub number: u64,
    /// The slots that the shard gets without their keys. Only an operator decides that.
    pub empty: Slots,
}

/// Slots that have lost data, and the shard that had it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub shard: ShardId,
    pub slots: Slots,
}
