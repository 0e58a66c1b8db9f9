//! `Layout`: the shards with their slots, and where clients reach their nodes. A cluster without
//! shards is one shard with all slots.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fiber_runtime::time;
use kv_process::runtime::at_once;
use kv_protocol::command::{Member, NodeStatus};
use kv_protocol::slots::{FIRST_SHARD, Move, Ownership, Phase, ReplicaSet, Routes, ShardId, Slots};
use kv_protocol::wire::shards::Description;

use crate::listener::Connection;
use crate::resp::client::Client;
use crate::resp::ports::{PortKind, Ports};
use crate::resp::state::ServerState;

/// How long a slot map waits for the end of an election, and the pause between two looks.
const ELECTION_WAIT: Duration = Duration::from_millis(100);
const ELECTION_PERIOD: Duration = Duration::from_millis(2);

/// One shard, as cluster clients see it.
pub(super) struct Layout {
    pub(super) id: ShardId,
    pub(super) slots: Slots,
    /// The master first. The ports are those for cluster clients.
    pub(super) nodes: Vec<Endpoint>,
    /// The id of this node, if it is a member.
    pub(super) own: Option<u64>,
    pub(super) replica_set: ReplicaSet,
}

impl Layout {
    /// All shards that serve Redis clients. Each slot is in one of them at most, also during a
    /// move.
    pub(super) fn all(server: &ServerState, connection: &Connection<Client>) -> Vec<Layout> {
        if server.ports.identity(connection.local.port()) == Some(PortKind::Cluster) {
            await_election(server);
        }
        let Some(routes) = server.node.routes() else { return vec![Layout::unsharded(server, connection)] };
        let all = at_once(&routes.map.shards, |(id, shard)| {
            Some(Layout { slots: shard.slots.clone(), ..Layout::of(server, connection, *id)? })
        });
        let mut all: Vec<Layout> =
            all.into_iter().flatten().filter(|shard| !shard.nodes.is_empty()).collect();
        if let Some(last) = decided_move(server, &routes) {
            for Layout { id, slots, .. } in &mut all {
                *slots = if *id == last.to { slots.with(&last.slots) } else { slots.without(&last.slots) };
            }
        }
        all
    }

    /// The shard of this node. It may lack its slots.
    pub(super) fn own(server: &ServerState, connection: &Connection<Client>) -> Option<Layout> {
        match server.node.routes() {
            Some(routes) => Layout::of(server, connection, routes.own.shard),
            None => Some(Layout::unsharded(server, connection)),
        }
    }

    fn unsharded(server: &ServerState, connection: &Connection<Client>) -> Layout {
        let mut own = Description::of(server.node.brief_status(), &server.node.health());
        own.port_offset =
            server.ports.offset(PortKind::Cluster).filter(|_| server.ports.is_strict).unwrap_or(0);
        Layout {
            slots: Slots::all(),
            ..Layout::new(connection, FIRST_SHARD, own.replica_set(), Some(own.node))
        }
    }

    /// One shard of a cluster with shards, without its slots.
    pub(super) fn of(server: &ServerState, connection: &Connection<Client>, id: ShardId) -> Option<Layout> {
        let routes = server.node.store().routes()?;
        let own = (routes.own.shard == id).then_some(server.node.id().0);
        Some(Layout::new(connection, id, server.node.replica_set(&routes, id), own))
    }

    fn new(
        connection: &Connection<Client>,
        id: ShardId,
        replica_set: ReplicaSet,
        own: Option<u64>,
    ) -> Layout {
        let first_up =
            replica_set.members.iter().map(|member| member.id).find(|id| !replica_set.down.contains(id));
        let mut nodes = Endpoint::of(
            connection.local.ip(),
            &replica_set.members,
            own,
            replica_set.leader.or(own).or(first_up),
        );
        for node in &mut nodes {
            node.port = node.port.checked_add(replica_set.port_offset).unwrap_or(node.port);
        }
        Layout { id, slots: Slots::default(), nodes, own, replica_set }
    }

    /// The index that the log of each member has reached. The map lacks it, so the shard is asked.
    pub(super) fn offsets(&self, server: &ServerState) -> Vec<(u64, u64)> {
        match self.own {
            None => server.node.describe(self.id).map(|it| it.offsets.clone()).unwrap_or_default(),
            Some(_) => server.node.health().members.iter().map(|it| (it.id, it.match_index)).collect(),
        }
    }

    pub(super) fn is_down(&self, node: &Endpoint) -> bool {
        self.replica_set.down.contains(&node.id)
    }

    pub(super) fn name(&self, node: &Endpoint) -> String {
        name_in(self.id, node.id)
    }
}

/// Waits a moment if the node knows no leader. During a transfer it would otherwise name itself
/// as the master, to a client that another node has already sent to the new leader.
fn await_election(server: &ServerState) {
    let deadline = time::now() + ELECTION_WAIT + server.node.round_trip() * 2;
    while !server.node.reaches_leader() && time::now() < deadline {
        time::sleep(ELECTION_PERIOD);
    }
}

/// The move whose target owns the slots, and which the map shows only a moment later.
fn decided_move(server: &ServerState, routes: &Routes) -> Option<Move> {
    let decided = |own: &Ownership| {
        let last = own.moving(Phase::Owned).or(own.moving(Phase::Released));
        last.filter(|last| last.number == routes.map.finished + 1).cloned()
    };
    decided(&routes.own).or_else(|| {
        let target = server.node.describe(routes.map.moving.as_ref()?.to)?;
        decided(target.ownership.as_ref()?)
    })
}

/// The id of a node in the 40 digits of Redis Cluster.
pub(super) fn name_in(shard: ShardId, id: u64) -> String {
    format!("{shard:08x}{id:032x}")
}

/// The 40-digit ID of a node for Sentinel clients, which see one shard.
pub(super) fn node_name(id: u64) -> String {
    name_in(FIRST_SHARD, id)
}

/// Where clients reach a node.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) id: u64,
    /// An IP address or a name.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Endpoint {
    /// The nodes that serve Redis clients, the master first. The master is the leader; while no
    /// leader is known it is this node, which answers with an error that clients repeat the command
    /// on.
    pub(super) fn list(connection: &Connection<Client>, status: &NodeStatus) -> Vec<Endpoint> {
        Endpoint::seen_from(connection.local.ip(), status)
    }

    /// Lists the members' endpoints for a client that is connected to the address `reached`.
    pub(super) fn seen_from(reached: IpAddr, status: &NodeStatus) -> Vec<Endpoint> {
        Endpoint::of(reached, &status.members, Some(status.id), status.leader_id)
    }

    /// Returns this node's endpoint at its port of another kind, if nodes have that.
    pub(super) fn at(&self, ports: &Ports, kind: PortKind) -> Option<Endpoint> {
        Some(Endpoint { port: ports.beside(self.port, kind)?, ..self.clone() })
    }

    /// Lists the endpoints of the members of any shard, among which this node may be.
    pub(super) fn of(
        reached: IpAddr,
        members: &[Member],
        own: Option<u64>,
        leader: Option<u64>,
    ) -> Vec<Endpoint> {
        let mut nodes: Vec<Endpoint> = members
            .iter()
            .filter_map(|member| {
                let (host, port) = match member.resp.parse::<SocketAddr>() {
                    Ok(address) => {
                        let is_this_node = Some(member.id) == own;
                        let host = advertised_host(address.ip(), member, is_this_node, reached);
                        (host, address.port())
                    }
                    Err(_) => {
                        let (name, port) = member.resp.rsplit_once(':')?;
                        (name.to_owned(), port.parse().ok()?)
                    }
                };
                Some(Endpoint { id: member.id, host, port })
            })
            .collect();
        let index = |id| nodes.iter().position(|node| node.id == id);
        if let Some(master) = leader.and_then(index).or_else(|| index(own?)) {
            nodes[..=master].rotate_right(1);
        }
        nodes
    }
}

/// The host to advertise for a node that listens on `listens_on`. A client cannot connect to
/// 0.0.0.0 or ::. It gets the address that it reached (`reached`), or for a node on another machine
/// that machine's address between the nodes.
fn advertised_host(listens_on: IpAddr, member: &Member, is_this_node: bool, reached: IpAddr) -> String {
    if !listens_on.is_unspecified() {
        return listens_on.to_string();
    }
    let (host, _) = member.rpc.rsplit_once(':').unwrap_or_default();
    let between_nodes = host.trim_matches(['[', ']']);
    let is_elsewhere = match between_nodes.parse::<IpAddr>() {
        Ok(ip) => !ip.is_unspecified() && !ip.is_loopback(),
        Err(_) => !between_nodes.is_empty() && between_nodes != "localhost",
    };
    if is_elsewhere && !is_this_node { between_nodes.to_owned() } else { reached.to_canonical().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_addresses_are_replaced_by_one_that_clients_can_reach() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let reported = |listens_on, rpc: &str, is_this_node, reached| {
            let member = Member { rpc: rpc.into(), ..Member::default() };
            advertised_host(ip(listens_on), &member, is_this_node, ip(reached))
        };
        assert_eq!(reported("10.0.0.7", "10.0.0.1:1", true, "10.0.0.9"), "10.0.0.7");
        assert_eq!(reported("0.0.0.0", "10.0.0.1:1", true, "10.0.0.9"), "10.0.0.9");
        assert_eq!(reported("::", "[::1]:1", true, "::ffff:10.0.0.9"), "10.0.0.9");
        assert_eq!(reported("0.0.0.0", "10.0.0.2:1", false, "10.0.0.9"), "10.0.0.2", "another machine");
        assert_eq!(reported("0.0.0.0", "db2.example:1", false, "10.0.0.9"), "db2.example", "another machine");
        for rpc in ["127.0.1.1:1", "0.0.0.0:1", "[::]:1", "localhost:1"] {
            assert_eq!(reported("0.0.0.0", rpc, false, "10.0.0.9"), "10.0.0.9", "the same machine");
        }
    }
}
