//! The calling side of `KvOwners`, and what its JSON holds.

use std::time::Instant;

use fiber_rpc::{CallError, Channel};
use kv_protocol::slots::{self, Breach, LeaderReport, Map, Ownership, Rank, ShardId};
use kv_protocol::wire::proto::{KvOwnersClient, ShardsRequest};
use kv_protocol::wire::shards::read;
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

/// What one node knows about the owners of slots. [`LeaderReport`] explains the shared fields.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Testimony {
    /// `None` if it is no shard.
    pub own: Option<Ownership>,
    pub(crate) rank: Rank,
    /// Always true. A node of 0.6.0 repairs no shard without it.
    pub(crate) is_upgraded: bool,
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
    pub fn into_report(self) -> Option<LeaderReport> {
        let Testimony { own, rank, name, leader, nodes, .. } = self;
        Some(LeaderReport { own: own?, rank, name, leader: leader?, nodes })
    }
}

pub fn inquire(channel: Channel, inquiry: &Inquiry, deadline: Instant) -> Result<Testimony, CallError> {
    let request = ShardsRequest { json: slots::encode(inquiry), dry_run: false };
    read(KvOwnersClient::new(channel).inquire(&request, deadline)?)
}
