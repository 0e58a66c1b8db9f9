//! The calling side of `KvOwners`, and what its JSON holds.

use std::time::Instant;

use fiber_rpc::{CallError, Channel, Code};
use kv_protocol::slots::{self, Breach, Map, Ownership, Rank, ShardId, Witness};
use kv_protocol::wire::proto::{KvOwnersClient, ShardsRequest};
use kv_protocol::wire::shards::{self, read};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inquiry {
    /// A leader first has a majority confirm that its state is current.
    pub is_linearizable: bool,
    /// Asks for the receiver's map, if that is newer than this.
    pub map_after: Option<Rank>,
    /// Set by a leader, so that its shard is found at new addresses.
    pub caller: Option<Visitor>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Visitor {
    pub(crate) cluster: u64,
    pub(crate) shard: ShardId,
    /// Its peer port.
    #[serde(rename = "place")]
    pub(crate) address: String,
}

/// What one node knows about the owners of slots. [`Witness`] explains the fields that it shares.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Testimony {
    /// `None` if it is no shard.
    pub own: Option<Ownership>,
    pub(crate) rank: Rank,
    pub is_upgraded: bool,
    pub(crate) name: String,
    /// Its own peer port, if it leads.
    pub leader: Option<String>,
    pub(crate) nodes: Vec<String>,
    pub map: Option<Map>,
    /// The shards that have called it from new addresses. They may not know that of shard 0.
    pub visitors: Vec<Visitor>,
    /// What the last audit has found.
    pub(crate) breaches: Vec<Breach>,
}

impl Testimony {
    /// `None` unless it is that of a shard's leader.
    pub fn into_witness(self) -> Option<Witness> {
        let Testimony { own, rank, is_upgraded, name, leader, nodes, .. } = self;
        Some(Witness { own: own?, rank, is_upgraded, name, leader: leader?, nodes })
    }
}

pub fn inquire(channel: Channel, inquiry: &Inquiry, deadline: Instant) -> Result<Testimony, CallError> {
    let request = ShardsRequest { json: slots::encode(inquiry), dry_run: false };
    match KvOwnersClient::new(channel.clone()).inquire(&request, deadline) {
        Err(CallError::Remote(status)) if status.code() == Code::UnknownService => {
            of_older(channel, deadline)
        }
        response => read(response?),
    }
}

/// Asks a node of 0.3.0.
fn of_older(channel: Channel, deadline: Instant) -> Result<Testimony, CallError> {
    let description = shards::describe(channel.clone(), deadline)?;
    let leads = description.leader == Some(description.node);
    let map = if leads { shards::map(channel, deadline)? } else { None };
    Ok(Testimony {
        rank: map.as_ref().map(Map::rank).unwrap_or_default(),
        leader: description.leader_address().filter(|_| leads).map(str::to_owned),
        nodes: description.addresses(),
        own: description.ownership,
        name: description.name,
        map,
        ..Testimony::default()
    })
}
