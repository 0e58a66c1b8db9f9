//! The inputs of a decision: the wish, the record, and the observed state.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use crate::{Autoscaling, Cause, Facts, Load};

/// The number in the names of a shard's objects. It is never used again. The store has its own ids.
pub type ShardId = u32;

/// The id of a node in its shard, which is the ordinal of its pod.
pub type NodeId = u32;

/// The annotation for [`Wish::consent`].
pub const CONSENT: &str = "moon.internal/allow";

/// The annotation for [`Wish::accepted_number`].
pub const ACCEPT_NUMBER: &str = "moon.internal/accept-cluster-number";

/// Takes the place of the identity of a restore for volumes that no restore has filled.
pub(crate) const NO_RESTORE: &str = "none";

/// What the user asks for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wish {
    /// The name of the resource, for messages.
    pub name: String,
    /// The resource's namespace, for messages.
    pub namespace: String,
    /// Differs for each version of the spec, and for each resource of this name.
    pub edition: String,
    /// Shards. With autoscaling it is the number to begin with.
    pub shards: u32,
    /// Voters of each shard. They have the lowest node ids.
    pub voters: u32,
    /// Learners of each shard. With autoscaling it is the number to begin with.
    pub replicas: u32,
    /// Whether sharding is asked for, or forbidden.
    pub sharding: Option<bool>,
    /// The identity of the backup whose keys a new cluster gets before it serves clients.
    pub restore: Option<String>,
    /// The bytes of data that fit into a node of the present template; `None` without a limit.
    pub capacity: Option<u64>,
    /// The longest time that a shard without slots waits for its clients.
    pub drain_limit: Duration,
    /// The occasion for which the user allows a step that can lose data or stop a shard.
    pub consent: Option<String>,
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
    /// The shards and read replicas of the spec from which autoscaling has gone on.
    pub scaled_from: Option<[u32; 2]>,
    /// The identity of the restore that has filled the volumes, or `none`. Version 0.3.0 of the
    /// operator has not recorded it.
    pub filled_by: Option<String>,
    /// Whether a node has counted a command that sharding would refuse. The counters of the nodes
    /// begin anew at each restart.
    pub has_cross_slot_commands: bool,
}

impl Record {
    /// Whether the services send clients to the pods of a shard.
    pub fn serves(&self, id: ShardId) -> bool {
        !self.is_restoring && self.shards.get(&id).is_some_and(Entry::serves)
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
    /// The repair that is in progress.
    pub repair: Option<Repair>,
}

impl Entry {
    /// The pods that its StatefulSet runs now.
    pub fn running_size(&self) -> u32 {
        if matches!(self.repair, Some(Repair::Recover(_) | Repair::Restart)) { 0 } else { self.size }
    }

    /// Whether it has a Raft group that the ordinary rules keep running.
    pub(crate) fn is_formed(&self) -> bool {
        self.phase.is_formed() && self.repair.is_none()
    }

    pub(crate) fn serves(&self) -> bool {
        self.phase == Phase::Serving && self.repair.is_none()
    }
}

/// A repair of a shard that has no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The pods stop, and this node becomes the only voter.
    Recover(NodeId),
    /// The pods stop, so that they start with the flags and the size of a new group.
    Restart,
    /// A new group forms, and takes the slots of the lost one.
    Replace,
}

/// The life of a shard. Phases only advance, unless a lost shard is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The shard's nodes may found a Raft group. In all later phases they start with `--join`.
    Founding,
    /// An earlier resource has left it. The slot map decides whether it stays.
    Adopted,
    /// It is a group of its own, and has no slots yet.
    Joining,
    /// It owns slots.
    Serving,
    /// The shard's slots move to the other shards.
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
    /// Differs for each Job of a restore.
    pub restore_attempt: String,
    /// Why the pod of that Job does not run, or has failed.
    pub restore_obstacle: Option<Cause>,
    /// The problems that the nodes report of the whole store; `None` if none has answered.
    pub problems: Option<Vec<Problem>>,
    /// A PVC in use whose storage class is not that of the spec.
    pub claim_of_other_class: Option<String>,
    /// Why `users` or `backups.request` were not applied in the previous pass.
    pub unapplied: Option<String>,
}

/// One problem of the store's verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The problem's kind, such as `out_of_memory`.
    pub kind: String,
    /// Whether requests fail because of it.
    pub is_critical: bool,
    /// A whole sentence.
    pub message: String,
}

/// The objects and the Raft group of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shard {
    /// Whether its StatefulSet exists.
    pub has_set: bool,
    /// The size of that StatefulSet.
    pub set_size: u32,
    /// The bytes of data that fit into a node of its template; `None` without a limit.
    pub capacity: Option<u64>,
    /// Whether the services lead to one of its pods.
    pub is_in_service: bool,
    /// Differs for each set of outdated pods.
    pub outdated_pods: String,
    /// Why one of its pods does not run.
    pub obstacle: Option<Cause>,
    /// Why the operator cannot know whether it has a leader.
    pub blindness: Option<Cause>,
    /// Whether one of its nodes says that it reaches no majority.
    pub says_no_majority: bool,
    /// The node to recover, if the nodes that name one agree.
    pub survivor: Option<Survivor>,
    /// The Job that recovers it, with the states of a restore.
    pub recovery: Restore,
    /// Connections of Redis clients to its nodes.
    pub clients: u64,
    /// Whether one of its nodes has counted a command that sharding refuses.
    pub has_cross_slot_commands: bool,
    /// The shard's pods.
    pub pods: BTreeMap<NodeId, Pod>,
    /// The shard's PersistentVolumeClaims.
    pub claims: BTreeMap<NodeId, Claim>,
    /// The cluster number that is noted on its claims. It outlives the record.
    pub noted_number: Option<String>,
    /// Whether its claims note that a restore is not complete.
    pub noted_restoring: bool,
    /// The identity of the restore that its claims note as their source.
    pub noted_source: Option<String>,
    /// The ready leader of the highest term.
    pub leader: Option<Leader>,
}

/// The node with the newest log in a shard without a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The node's id.
    pub node: NodeId,
    /// The index of its last entry.
    pub index: u64,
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

    /// Whether a container of it runs, and is not about to stop.
    pub(crate) fn runs(&self) -> bool {
        self.pods.values().any(|pod| pod.is_running && !pod.is_terminating)
    }

    /// Whether the deletion of the shard has begun.
    pub(crate) fn has_retired_claims(&self) -> bool {
        self.claims.values().any(|claim| matches!(claim, Claim::Retired | Claim::Expired))
    }
}

/// One pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// The first digits of its UID.
    pub uid: u32,
    /// Whether it was made from the present template.
    pub is_current: bool,
    /// Whether the kubelet reports a running container. Silence of the node does not change this.
    pub is_running: bool,
    /// Whether the kubelet and the node both report it as ready, and it is not terminating.
    pub is_ready: bool,
    /// Whether the kubelet reports it as ready, and it is not terminating.
    pub passes_probe: bool,
    /// Whether its node answers, and says that it has no data.
    pub is_empty: bool,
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
    /// The PVC's volume is gone.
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
    /// The leader's node.
    pub node: NodeId,
    /// The cluster number.
    pub number: String,
    /// The members.
    pub members: BTreeMap<NodeId, Standing>,
    /// Keys in the shard.
    pub keys: u64,
    /// The bytes that count against `max_memory`.
    pub data_bytes: u64,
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
    /// Slots that are closed because their keys are lost, such as `0-100,200`.
    pub closed_slots: Option<String>,
}

/// One shard of the map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MapShard {
    /// The shard's id in the store.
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

static NO_OBJECTS: LazyLock<Shard> = LazyLock::new(Shard::default);

impl<'a> Facts<'a> {
    /// The recorded shards, each with what is observed of it.
    pub fn shards(self) -> impl Iterator<Item = (ShardId, &'a Entry, &'a Shard)> {
        let observed = |id| self.observed.shards.get(id).unwrap_or(&NO_OBJECTS);
        self.record.shards.iter().map(move |(id, entry)| (*id, entry, observed(id)))
    }

    /// The recorded shards whose Raft group the ordinary rules keep running.
    pub(crate) fn formed(self) -> impl Iterator<Item = (ShardId, &'a Entry, &'a Shard)> {
        self.shards().filter(|(_, entry, _)| entry.is_formed())
    }

    /// Whether the user has allowed the step of this occasion.
    pub(crate) fn allows(self, occasion: &str) -> bool {
        self.wish.consent.as_deref() == Some(occasion)
    }

    /// The command with which the user allows the step of this occasion.
    pub(crate) fn consent_command(self, occasion: &str) -> String {
        self.annotate_command(CONSENT, occasion)
    }

    pub(crate) fn annotate_command(self, key: &str, value: &str) -> String {
        let Wish { name, namespace, .. } = self.wish;
        format!("kubectl annotate -n {namespace} mooncluster {name} --overwrite {key}={value}")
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

    /// The slot map, unless it is older than one that the record depends on, or comes from a
    /// group that is about to replace shard 0.
    pub(crate) fn map(self) -> Option<&'a Map> {
        self.record.shards.get(&0).filter(|entry| entry.repair.is_none())?;
        self.observed.map.as_ref().filter(|map| map.version >= self.record.map_version)
    }

    /// Whether all shards serve and have a leader, and no slot moves.
    pub(crate) fn is_settled(self) -> bool {
        self.map().is_some_and(|map| !map.is_moving)
            && self.shards().all(|(_, entry, shard)| entry.serves() && shard.leader.is_some())
    }
}
