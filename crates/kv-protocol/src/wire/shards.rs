//! The calling side of `KvShards`, and what its JSON holds.

use std::time::Instant;

use fiber_rpc::{CallError, Caller, Code, Status};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::proto::{
    KvRelayClient, KvShardsClient, RelayRequest, RelayResponse, ShardsRequest, ShardsResponse,
};
use crate::command::{Health, Member, NodeStatus};
use crate::slots::limits::Memory;
use crate::slots::{self, Breach, Loss, Map, Ownership, ReplicaSet, ReshardRequest, ShardId, Slots};

/// Name of the metadata with which a caller names a shard.
///
/// - `Execute`: the id of the shard that has the sessions, by default 0. The answer names its
///   leader.
/// - `Watch`: the id of the node's shard. The watch gets its epochs.
/// - `Dump`: the identity of the node's shard. It gets the text of the slots, and then their keys.
pub const SHARD: &str = "shard";

/// Name of the metadata with which a `Dump` may lack the slots that no shard serves.
pub const PARTIAL: &str = "partial";

/// Name of the metadata with the number of a move. The watch begins with the entry with which the
/// shard has gained slots first after it.
pub const AFTER_MOVE: &str = "after-move";

/// What one node says about its shard, or about its cluster before that is one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    /// The key `cluster` of its conf file.
    pub name: String,
    /// The node that answers.
    pub node: u64,
    pub leader: Option<u64>,
    pub term: u64,
    pub members: Vec<Member>,
    /// The members that `members` lacks because they serve no client.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<Member>,
    /// The members that are not up.
    pub down: Vec<u64>,
    /// The index that the log of each member has reached.
    pub offsets: Vec<(u64, u64)>,
    /// The shard's setting `cluster_port_offset`.
    pub port_offset: u16,
    /// The shard's conf file has a password.
    pub has_password: bool,
    /// Without foreign ones.
    pub keys: u64,
    pub used_memory: u64,
    pub max_memory: u64,
    /// Before it is a shard: what this node has counted of the requests that shards change.
    #[serde(rename = "hazards")]
    pub cross_slot: Option<Vec<(String, u64)>>,
    /// Whether this node has counted since its cluster began.
    pub has_counted_all: bool,
    /// Whether the cluster follows Redis, and therefore cannot become a shard.
    pub has_source: bool,
    /// The clock of its cluster, in milliseconds since 1970. `None` from 0.3.0.
    pub clock_ms: Option<u64>,
    /// `None` if it is no shard.
    pub ownership: Option<Ownership>,
}

impl Description {
    /// What any backend knows. It has no name and no ownership.
    pub fn of(status: NodeStatus, health: &Health) -> Description {
        let data_nodes = || health.members.iter().filter(|it| !health.witnesses.contains(&it.id));
        Description {
            node: status.id,
            leader: status.leader_id,
            term: status.term,
            members: status.members,
            down: data_nodes().filter(|it| !it.is_up).map(|it| it.id).collect(),
            offsets: data_nodes().map(|it| (it.id, it.match_index)).collect(),
            keys: status.keys,
            ..Description::default()
        }
    }

    pub fn replica_set(&self) -> ReplicaSet {
        let Description { leader, term, port_offset, .. } = *self;
        ReplicaSet {
            members: self.members.clone(),
            witnesses: self.witnesses.clone(),
            leader,
            term,
            down: self.down.clone(),
            port_offset,
        }
    }

    /// The peer port of the leader.
    pub fn leader_address(&self) -> Option<&str> {
        self.members.iter().find(|member| Some(member.id) == self.leader).map(|member| &*member.rpc)
    }

    /// The peer ports of all members.
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.rpc.clone()).filter(|address| !address.is_empty()).collect()
    }
}

/// All shards: `kvctl shard list --json`, and `/shards`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// If not, the cluster is listed as shard 0.
    pub enabled: bool,
    /// The version of the slot map.
    pub version: u64,
    pub slots_to_move: usize,
    /// Whether the goal is reached: no slot moves, no shard leaves, no foreign key is left, and no
    /// slot waits for a repair.
    pub is_settled: bool,
    /// The first breach, or why the last attempt has failed.
    pub problem: String,
    pub breaches: Vec<Breach>,
    /// The last slots that were emptied, oldest first.
    pub losses: Vec<Loss>,
    /// The last slots that may lack the writes of a lost target, oldest first.
    pub rollbacks: Vec<Loss>,
    pub warnings: Vec<String>,
    #[serde(rename = "move")]
    pub moving: Option<Progress>,
    /// What is left to move, as far as the sources have reported its size.
    pub planned: Vec<Planned>,
    pub shards: Vec<Listed>,
}

/// The memory of the keys that one shard is to give to another.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Planned {
    pub from: ShardId,
    pub to: ShardId,
    pub bytes: u64,
}

impl Listed {
    /// Checks that the shard has room for all that it gets, once it has given away what it is to
    /// give.
    ///
    /// # Errors
    /// It has not.
    pub fn check_room(&self, planned: &[Planned]) -> Result<(), String> {
        let arriving = planned.iter().filter(|it| it.to == self.id).map(|it| it.bytes).sum();
        let leaving: u64 = planned.iter().filter(|it| it.from == self.id).map(|it| it.bytes).sum();
        let memory = Memory { used: self.used_memory.unwrap_or(0), limit: self.max_memory.unwrap_or(0) };
        memory.without(leaving + self.imported_bytes).check_room(self.id, arriving)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub number: u64,
    pub from: ShardId,
    pub to: ShardId,
    pub slots: Slots,
    /// How many the target has got.
    pub keys: u64,
}

/// One shard of a [`Report`]. The options are `None` if none of its nodes answers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listed {
    pub id: ShardId,
    pub cluster: String,
    /// The peer ports of its data nodes.
    pub nodes: Vec<String>,
    /// The peer ports of its witnesses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<String>,
    pub leader: Option<String>,
    pub slots: Slots,
    pub slot_count: usize,
    /// The slots that it is to have.
    pub goal: Slots,
    pub is_leaving: bool,
    pub keys: Option<u64>,
    pub used_memory: Option<u64>,
    pub max_memory: Option<u64>,
    /// The part of `used_memory` that an import has taken so far.
    pub imported_bytes: u64,
    /// How far its clock is ahead of that of the first shard, at least.
    pub clock_offset_ms: Option<i64>,
}

pub fn read<T: DeserializeOwned>(response: ShardsResponse) -> Result<T, CallError> {
    slots::decode(&response.json).map_err(|problem| CallError::Remote(Status::new(Code::Internal, problem)))
}

pub fn describe(caller: impl Caller, deadline: Instant) -> Result<Description, CallError> {
    read(KvShardsClient::new(caller).describe(&ShardsRequest::default(), deadline)?)
}

/// The node's own copy of the map. `None` if it knows of no shards.
pub fn map(caller: impl Caller, deadline: Instant) -> Result<Option<Map>, CallError> {
    read(KvShardsClient::new(caller).known_map(&ShardsRequest::default(), deadline)?)
}

/// The map is that of shard 0 if it answers, and otherwise the node's copy.
pub fn list(caller: impl Caller, deadline: Instant) -> Result<Report, CallError> {
    read(KvShardsClient::new(caller).list(&ShardsRequest::default(), deadline)?)
}

/// A reshard request that cannot be granted is refused with `InvalidArgument`; `Unavailable` may
/// pass.
pub fn change(
    caller: impl Caller,
    request: &ReshardRequest,
    dry_run: bool,
    deadline: Instant,
) -> Result<Report, CallError> {
    read(
        KvShardsClient::new(caller)
            .change(&ShardsRequest { json: slots::encode(request), dry_run }, deadline)?,
    )
}

/// Asks the leader of a shard for the events that the clients of this node need.
pub fn fetch_events(
    caller: impl Caller,
    request: &RelayRequest,
    deadline: Instant,
) -> Result<RelayResponse, CallError> {
    KvRelayClient::new(caller).fetch(request, deadline)
}
