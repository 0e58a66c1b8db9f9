//! `OtherNodes`: asks the other nodes of all shards about their clients. Behind a load balancer,
//! the connections of one application are at several nodes.
//!
//! ```text
//!   CLIENT LIST, KILL, UNBLOCK ──┐
//!   roll call, Sentinel clients ─┼──► OtherNodes ──► KvClients.Ask ──► ServerHandle::answer_node
//!   push::redirects ─────────────┘
//! ```

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::time;
use kv_process::runtime::at_once;
use kv_protocol::slots::{ReplicaSet, ShardId};
use kv_protocol::wire::proto::ClientsResponse;
use kv_protocol::wire::shards::Description;

use super::config::Timeouts;
use crate::api::NodeApi;
pub(super) use crate::api::Silence;

/// A node with a Redis listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OtherNode {
    /// `None` in a cluster without shards.
    shard: Option<ShardId>,
    pub(super) id: u64,
    /// Its peer port.
    address: String,
}

pub(super) struct OtherNodes {
    node: Arc<NodeApi>,
    timeouts: Arc<Timeouts>,
}

impl OtherNodes {
    pub(super) fn new(node: &Arc<NodeApi>, timeouts: &Arc<Timeouts>) -> Arc<OtherNodes> {
        Arc::new(OtherNodes { node: Arc::clone(node), timeouts: Arc::clone(timeouts) })
    }

    /// Asks the nodes whose ID `is_meant`, all at the same time.
    pub(super) fn ask_all(
        &self,
        is_meant: impl Fn(u64) -> bool,
        words: &[Bytes],
        deadline: Instant,
    ) -> Vec<(OtherNode, Result<ClientsResponse, Silence>)> {
        let nodes = self.list().into_iter().filter(|(node, _)| is_meant(node.id));
        at_once(nodes, |(node, is_up)| {
            let answer = if is_up {
                self.node.ask_about_clients(&node.address, words.to_vec(), deadline)
            } else {
                Err(Silence::Down)
            };
            (node, answer)
        })
    }

    pub(super) fn ask(&self, node: &OtherNode, words: Vec<Bytes>) -> Result<ClientsResponse, Silence> {
        self.node.ask_about_clients(&node.address, words, time::now() + self.timeouts.request())
    }

    /// Returns the nodes, each with whether it is up.
    fn list(&self) -> Vec<(OtherNode, bool)> {
        let routes = self.node.routes();
        let own = (routes.as_ref().map(|routes| routes.own.shard), self.node.id().0);
        let replica_sets = match &routes {
            None => {
                vec![(None, Description::of(self.node.brief_status(), &self.node.health()).replica_set())]
            }
            Some(routes) => {
                at_once(routes.map.shards.keys(), |id| (Some(*id), self.node.replica_set(routes, *id)))
            }
        };
        let mut nodes = Vec::new();
        for (shard, ReplicaSet { members, down, .. }) in replica_sets {
            for member in members.into_iter().filter(|it| !it.resp.is_empty() && (shard, it.id) != own) {
                nodes.push((
                    OtherNode { shard, id: member.id, address: member.rpc },
                    !down.contains(&member.id),
                ));
            }
        }
        nodes
    }
}

impl OtherNode {
    /// The error for a client whose command has needed an answer of this node.
    pub(super) fn error(&self, silence: Silence) -> String {
        match silence {
            Silence::Refused => format!("ERR {self} refuses the command"),
            Silence::Down => format!("ERR {self} is down"),
            Silence::Unreachable => format!("ERR {self} does not answer"),
        }
    }
}

impl fmt::Display for OtherNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.id)?;
        self.shard.map_or(Ok(()), |shard| write!(f, " of shard {shard}"))
    }
}
