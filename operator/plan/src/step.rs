//! The output of a decision, and its words for the status and for events.

use std::fmt;

use crate::{Entry, Facts, NodeId, Record, ShardId};

/// What the operator does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Execute an action.
    Act(Action),
    /// Something is not as wished, and no action is safe yet. The text says what.
    Wait(String),
    /// Something is not as wished, and stays so until the user acts.
    Hold(Cause),
    /// Everything is as wished.
    Idle,
}

/// Why something is as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// One word, for a condition.
    pub reason: String,
    /// The cause and the remedy, for people.
    pub message: String,
}

impl Cause {
    /// Makes a cause.
    pub fn new(reason: &str, message: impl Into<String>) -> Cause {
        Cause { reason: reason.to_owned(), message: message.into() }
    }
}

/// One request to Kubernetes or to the store. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Store a new record.
    Record {
        /// The record.
        record: Record,
        /// One word for the event.
        reason: &'static str,
        /// What changes, and why.
        message: String,
    },
    /// Delete a pod, so that its StatefulSet makes it from the present template.
    RestartPod(ShardId, NodeId),
    /// Make this node the leader.
    Transfer(ShardId, NodeId),
    /// Delete a claim whose volume is gone, and then its pod.
    ReplaceVolume(ShardId, NodeId),
    /// Delete a claim that no member needs.
    DeleteClaim(ShardId, NodeId),
    /// `kvctl member add --learner`.
    AddLearner(ShardId, NodeId),
    /// `kvctl member promote`.
    Promote(ShardId, NodeId),
    /// `kvctl member demote`.
    Demote(ShardId, NodeId),
    /// `kvctl member remove`.
    RemoveMember(ShardId, NodeId),
    /// `kvctl shard enable`, if need be with `--force`: the operator has made the check itself.
    EnableSharding,
    /// `kvctl shard add`.
    AddShard(ShardId),
    /// `kvctl shard rebalance`.
    Rebalance,
    /// `kvctl shard remove`, with the id that the store has for the shard.
    DrainShard(ShardId, u64),
    /// Retire the claims of a shard, and then delete its other objects.
    DeleteShard(ShardId),
    /// Create the Job that restores the backup.
    StartRestore,
    /// Delete the obsolete or failed Jobs, each after its pods.
    StopRestore,
    /// Delete all outdated pods of a shard that has no leader.
    RestartShard(ShardId),
    /// Create the Job that runs `kvserver recover` on the volume of this node.
    StartRecovery(ShardId, NodeId),
    /// Delete that Job, after its pod.
    DeleteRecovery(ShardId),
    /// `kvctl shard replace`.
    ReplaceShard {
        /// The shard with the new group.
        id: ShardId,
        /// The id that the store has for the lost shard.
        store_id: u64,
        /// The shard whose leader gets the command.
        through: ShardId,
    },
    /// `kvctl shard reopen`, with the slots.
    ReopenSlots(String),
}

impl Action {
    /// One word for the reason of an event or a condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Action::Record { reason, .. } => reason,
            Action::RestartPod(..) => "RestartPod",
            Action::Transfer(..) => "TransferLeadership",
            Action::ReplaceVolume(..) => "ReplaceVolume",
            Action::DeleteClaim(..) => "DeleteVolume",
            Action::AddLearner(..) => "AddLearner",
            Action::Promote(..) => "PromoteMember",
            Action::Demote(..) => "DemoteMember",
            Action::RemoveMember(..) => "RemoveMember",
            Action::EnableSharding => "EnableSharding",
            Action::AddShard(_) => "AddShard",
            Action::Rebalance => "Rebalance",
            Action::DrainShard(..) => "DrainShard",
            Action::DeleteShard(_) => "DeleteShard",
            Action::StartRestore => "StartRestore",
            Action::StopRestore => "StopRestore",
            Action::RestartShard(_) => "RestartShard",
            Action::StartRecovery(..) => "StartRecovery",
            Action::DeleteRecovery(_) => "DeleteRecovery",
            Action::ReplaceShard { .. } => "ReplaceShard",
            Action::ReopenSlots(_) => "ReopenSlots",
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Record { message, .. } => f.write_str(message),
            Action::RestartPod(id, node) => write!(f, "shard {id}: restarting node {node} to update it"),
            Action::Transfer(id, node) => write!(f, "shard {id}: making node {node} the leader"),
            Action::ReplaceVolume(id, node) => write!(f, "shard {id}: giving node {node} a new volume"),
            Action::DeleteClaim(id, node) => {
                write!(f, "shard {id}: deleting the volume of former node {node}")
            }
            Action::AddLearner(id, node) => write!(f, "shard {id}: adding node {node} as a learner"),
            Action::Promote(id, node) => write!(f, "shard {id}: making node {node} a voter"),
            Action::Demote(id, node) => write!(f, "shard {id}: making node {node} a learner"),
            Action::RemoveMember(id, node) => write!(f, "shard {id}: removing node {node}"),
            Action::EnableSharding => f.write_str("enabling sharding"),
            Action::AddShard(id) => write!(f, "shard {id}: adding it to the slot map"),
            Action::Rebalance => f.write_str("rebalancing the slots"),
            Action::DrainShard(id, _) => write!(f, "shard {id}: moving its slots to the other shards"),
            Action::DeleteShard(id) => write!(f, "shard {id}: deleting its pods, and keeping its volumes"),
            Action::StartRestore => f.write_str("starting the restore"),
            Action::StopRestore => f.write_str("deleting the Job of a failed or outdated restore"),
            Action::RestartShard(id) => write!(f, "shard {id}: restarting all outdated pods"),
            Action::StartRecovery(id, node) => write!(f, "shard {id}: making node {node} the only voter"),
            Action::DeleteRecovery(id) => write!(f, "shard {id}: deleting the Job of its recovery"),
            Action::ReplaceShard { id, .. } => write!(f, "shard {id}: giving it the slots of the lost shard"),
            Action::ReopenSlots(slots) => write!(f, "reopening the slots {slots} without their keys"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Act(action) => action.fmt(f),
            Step::Wait(reason) => f.write_str(reason),
            Step::Hold(cause) => f.write_str(&cause.message),
            Step::Idle => Ok(()),
        }
    }
}

/// The outcome of a rule that acts. A rule that has nothing to do returns `None`.
pub(crate) fn act(action: Action) -> Option<Step> {
    Some(Step::Act(action))
}

/// The outcome of a rule that waits for something in one shard.
pub(crate) fn wait(id: ShardId, reason: impl fmt::Display) -> Option<Step> {
    Some(Step::Wait(format!("shard {id}: {reason}")))
}

impl Facts<'_> {
    /// The step that stores an edited record.
    pub(crate) fn change(
        self,
        reason: &'static str,
        message: String,
        edit: impl FnOnce(&mut Record),
    ) -> Option<Step> {
        let mut record = self.record.clone();
        record.map_version = self.map().map_or(record.map_version, |map| map.version);
        edit(&mut record);
        act(Action::Record { record, reason, message })
    }

    /// The step that stores a new entry for a shard.
    pub(crate) fn change_shard(
        self,
        id: ShardId,
        entry: Entry,
        reason: &'static str,
        message: impl fmt::Display,
    ) -> Option<Step> {
        self.change(reason, format!("shard {id}: {message}"), |record| {
            record.shards.insert(id, entry);
            record.next_shard = record.next_shard.max(id + 1);
        })
    }
}
