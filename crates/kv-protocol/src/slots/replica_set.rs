//! `ReplicaSet`: the nodes of a shard, as cluster clients get them. The map has one for each
//! shard, so `CLUSTER SLOTS` needs no other node.

use serde::{Deserialize, Serialize};

use crate::command::Member;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaSet {
    /// Empty in a map that a node of 0.3.0 has written.
    pub members: Vec<Member>,
    /// The members that `members` lacks because they serve no client. Only reports use them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<Member>,
    pub leader: Option<u64>,
    pub term: u64,
    /// The members that are not up.
    pub down: Vec<u64>,
    /// The setting `cluster_port_offset`.
    pub port_offset: u16,
}

impl ReplicaSet {
    /// Returns this shard's members without a leader, and with all of them down.
    pub fn silent(self) -> ReplicaSet {
        ReplicaSet { leader: None, down: self.members.iter().map(|member| member.id).collect(), ..self }
    }

    /// Stands in for a silent shard whose client ports are not known. Some clients refuse a layout
    /// with a gap, and these ports are as dead as the right ones.
    pub fn of_peer_ports(addresses: &[String]) -> ReplicaSet {
        let member = |(id, address): (u64, &String)| Member {
            id,
            rpc: address.clone(),
            resp: address.clone(),
            http: String::new(),
        };
        ReplicaSet { members: (0..).zip(addresses).map(member).collect(), ..ReplicaSet::default() }.silent()
    }
}
