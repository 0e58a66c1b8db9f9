//! The inputs of a decision: the wish, the record, and the observed state.

use std::collections::BTreeMap;

use crate::{Autoscaling, Facts, Load};

/// The number in the names of a shard's objects. It is never used again. The store has its own ids.
pub type ShardId = u32;

/// The id of a node in its shard, which is the ordinal of its pod.
pub type NodeId = u32;

/// What the user asks for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wish {
    /// Shards. With autoscaling it is the number to begin with.
    pub shards: u32,
    /// Voters of each shard. They have the lowest node ids.
    pub voters: u32,
    /// Learners of each shard. With autoscaling it is the number to begin with.
    pub replicas: u32,
    /// Whether a new cluster gets the keys of a backup before it serves clients.
    pub restores: bool,
    /// A cluster number that may replace a recorded one, after a forced recovery.
    pub accepted_number: Option<String>,
    /// The rules for scaling with the load.
    pub autoscaling: Autoscaling,
}

/// What the operator has decided so far. It is stored in the status of the resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The shards that have Kubernetes objects.
    pub shards: BTreeMap<ShardId, Entry>,
    /// The id of the next new shard.
    pub next_shard: ShardId,
    /// The version of the slot map at the last change of a phase. Older maps are ignored.
    pub map_version: u64,
    /// Whether clients are kept out because the restore is not complete.
    pub is_restoring: bool,
    /// The number of shards that autoscaling has chosen.
    pub scaled_shards: Option<u32>,
    /// The number of read replicas that autoscaling has chosen.
    pub scaled_replicas: Option<u32>,
}

impl Record {
    /// Whether the services send clients to the pods of a shard.
    pub fn serves(&self, id: ShardId) -> bool {
        !self.is_restoring && self.shards.get(&id).is_some_and(|entry| entry.phase == Phase::Serving)
    }
}

/// The record of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Where the shard is in its life.
    pub phase: Phase,
    /// Pods of its StatefulSet.
    pub size: u32,
    /// The cluster number of its Raft group, once a leader has reported it.
    pub number: Option<String>,
}

/// The life of a shard. Phases only advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Its nodes may found a Raft group. In all later phases they start with `--join`.
    Founding,
    /// An earlier resource has left it. The slot map decides whether it stays.
    Adopted,
    /// It is a group of its own, and has no slots yet.
    Joining,
    /// It owns slots.
    Serving,
    /// Its slots move to the other shards.
    Leaving,
    /// It owns no slot and is not in the map. Its objects are deleted.
    Removed,
}

impl Phase {
    /// Whether the shard has a Raft group that must be kept running.
    pub fn is_formed(self) -> bool {
        matches!(self, Phase::Adopted | Phase::Joining | Phase::Serving | Phase::Leaving)
    }
}

/// What Kubernetes and the nodes report.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    /// The shards of which any object exists.
    pub shards: BTreeMap<ShardId, Shard>,
    /// The slot map, if the leader of shard 0 answers.
    pub map: Option<Map>,
    /// The Job that restores the backup.
    pub restore: Restore,
}

/// The objects and the Raft group of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shard {
    /// Whether its StatefulSet exists.
    pub has_set: bool,
    /// Its pods.
    pub pods: BTreeMap<NodeId, Pod>,
    /// Its PersistentVolumeClaims.
    pub claims: BTreeMap<NodeId, Claim>,
    /// The cluster number that is noted on its claims. It outlives the record.
    pub noted_number: Option<String>,
    /// Whether its claims note that a restore is not complete.
    pub noted_restoring: bool,
    /// The ready leader of the highest term.
    pub leader: Option<Leader>,
}

impl Shard {
    /// Whether a node has a pod that serves.
    pub fn is_ready(&self, node: NodeId) -> bool {
        self.pods.get(&node).is_some_and(|pod| pod.is_ready)
    }

    /// Whether its StatefulSet exists, or a claim that is neither retired nor deleted.
    pub(crate) fn has_objects_in_use(&self) -> bool {
        self.has_set || self.claims.values().any(|claim| claim.is_in_use())
    }

    /// Whether the deletion of the shard has begun.
    pub(crate) fn has_retired_claims(&self) -> bool {
        self.claims.values().any(|claim| matches!(claim, Claim::Retired | Claim::Expired))
    }
}

/// One pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// Whether it was made from the present template.
    pub is_current: bool,
    /// Whether the kubelet reports a running container. Silence of the node does not change this.
    pub is_running: bool,
    /// Whether the kubelet and the node both report it as ready, and it is not terminating.
    pub is_ready: bool,
    /// Whether it is being deleted.
    pub is_terminating: bool,
}

/// The state of a PersistentVolumeClaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It has never had a volume.
    Pending,
    /// It has a volume.
    Bound,
    /// Its volume is gone.
    Lost,
    /// It is deleted, and goes away with its pod.
    Terminating,
    /// It is kept after the removal of its shard.
    Retired,
    /// It was retired long enough ago.
    Expired,
}

impl Claim {
    /// Whether it is neither retired nor deleted.
    pub(crate) fn is_in_use(self) -> bool {
        matches!(self, Claim::Pending | Claim::Bound | Claim::Lost)
    }
}

/// The leader of a shard, and what it reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Leader {
    /// Its node.
    pub node: NodeId,
    /// The cluster number.
    pub number: String,
    /// The members.
    pub members: BTreeMap<NodeId, Standing>,
    /// Keys in the shard.
    pub keys: u64,
    /// Slots that the shard's own log gives it; `None` if the node does not report them.
    pub slots: Option<u32>,
    /// The load of the shard.
    pub load: Load,
}

impl Leader {
    /// The members that vote, or will as soon as they have caught up.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|(_, standing)| **standing != Standing::Learner).map(|(node, _)| *node)
    }
}

/// The part that a member plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It votes.
    Voter,
    /// The store makes it a voter when it has caught up.
    CatchingUp,
    /// It is a read replica.
    Learner,
}

/// The slot map, as `kvctl shard list` reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Map {
    /// Whether sharding is on.
    pub is_enabled: bool,
    /// Grows with each change.
    pub version: u64,
    /// Whether the store still moves slots towards its goal.
    pub is_moving: bool,
    /// Why a move does not advance; empty if it does.
    pub problem: String,
    /// The shards that the operator has made.
    pub shards: BTreeMap<ShardId, MapShard>,
    /// The names of shards that it has not made.
    pub strangers: Vec<String>,
}

/// One shard of the map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MapShard {
    /// Its id in the store.
    pub store_id: u64,
    /// The number of its slots.
    pub slots: u32,
    /// Whether the store moves its slots away to remove it.
    pub is_leaving: bool,
}

/// The state of the Job that restores a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Restore {
    /// There is no Job.
    #[default]
    Absent,
    /// It runs, or waits for a retry.
    Running,
    /// A Job that the spec does not ask for any more may still write keys.
    Obsolete,
    /// It has given up.
    Failed,
    /// All keys are written.
    Complete,
}

static NO_OBJECTS: Shard = Shard {
    has_set: false,
    pods: BTreeMap::new(),
    claims: BTreeMap::new(),
    noted_number: None,
    noted_restoring: false,
    leader: None,
};

impl<'a> Facts<'a> {
    /// The recorded shards, each with what is observed of it.
    pub fn shards(self) -> impl Iterator<Item = (ShardId, &'a Entry, &'a Shard)> {
        let observed = |id| self.observed.shards.get(id).unwrap_or(&NO_OBJECTS);
        self.record.shards.iter().map(move |(id, entry)| (*id, entry, observed(id)))
    }

    /// The number of shards to converge to.
    pub fn wanted_shards(self) -> u32 {
        let bounds = self.wish.autoscaling.shards.map(|rule| rule.bounds);
        bounds.map_or(self.wish.shards, |it| it.clamp(self.record.scaled_shards.unwrap_or(self.wish.shards)))
    }

    /// The number of read replicas of each shard to converge to.
    pub fn wanted_replicas(self) -> u32 {
        let bounds = self.wish.autoscaling.replicas.map(|rule| rule.bounds);
        let chosen = self.record.scaled_replicas.unwrap_or(self.wish.replicas);
        bounds.map_or(self.wish.replicas, |it| it.clamp(chosen))
    }

    /// The slot map, unless it is older than one that the record depends on.
    pub(crate) fn map(self) -> Option<&'a Map> {
        self.observed.map.as_ref().filter(|map| map.version >= self.record.map_version)
    }

    /// Whether all shards serve and have a leader, and no slot moves.
    pub(crate) fn is_settled(self) -> bool {
        self.map().is_some_and(|map| !map.is_moving)
            && self.shards().all(|(_, entry, shard)| entry.phase == Phase::Serving && shard.leader.is_some())
    }
}
