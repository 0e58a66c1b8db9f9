//! `Role`: what a port says about itself in `ROLE` and in `INFO replication`.

use std::net::SocketAddr;

use kv_protocol::command::Reply;

use super::Context;
use super::layout::Endpoint;
use crate::resp::ports::PortKind;
use crate::resp::state::ServerState;

pub(super) struct Role {
    /// The commit index.
    pub(super) offset: u64,
    /// `None` for a master. A node that takes commands is a master on its plain port.
    pub(super) follows: Option<Link>,
    /// The other members that are up, each with its offset. The replica port has none.
    pub(super) replicas: Vec<(Endpoint, u64)>,
}

/// The master of a replica.
pub(super) enum Link {
    Up(Endpoint),
    /// The node is cut off. Every port then answers as a replica that has lost its master.
    Down,
}

impl Role {
    /// `local` is the address that the client has reached.
    pub(super) fn of(server: &ServerState, local: SocketAddr) -> Role {
        let status = server.node.brief_status();
        let health = server.node.health();
        let nodes = Endpoint::seen_from(local.ip(), &status);
        let (master_port, replica_port) = match server.ports.identity(local.port()) {
            Some(PortKind::Cluster) => (PortKind::Cluster, PortKind::Cluster),
            _ => (PortKind::Plain, PortKind::Replica),
        };
        let at = |node: Endpoint, kind| node.at(&server.ports, kind).unwrap_or(node);
        let mut role = Role { offset: status.commit_index, follows: None, replicas: Vec::new() };
        if health.is_cut_off {
            role.follows = Some(Link::Down);
        } else if is_replica(server, local) {
            let master = nodes.into_iter().next().map(|node| at(node, master_port));
            role.follows = Some(master.map_or(Link::Down, Link::Up));
        } else {
            for node in nodes.into_iter().filter(|node| node.id != status.id && !health.is_down(node.id)) {
                let offset = health.get(node.id).map_or(0, |member| member.match_index);
                role.replicas.push((at(node, replica_port), offset));
            }
        }
        role
    }
}

/// Whether a port calls itself a replica. A cluster port with one identity agrees with `CLUSTER
/// NODES`.
pub(super) fn is_replica(server: &ServerState, local: SocketAddr) -> bool {
    if server.ports.identity(local.port()) != Some(PortKind::Cluster) {
        return server.ports.kind(local.port()) == PortKind::Replica;
    }
    let status = server.node.brief_status();
    Endpoint::seen_from(local.ip(), &status).first().is_some_and(|master| master.id != status.id)
}

/// `ROLE`
pub(super) fn role(context: &mut Context<'_>) {
    let server = context.server;
    let local = context.connection.local;
    let number = |number: u64| Reply::Integer(number as i64);
    let Role { offset, follows, replicas } = Role::of(server, local);
    let parts = match follows {
        _ if server.ports.kind(local.port()) == PortKind::Sentinel => {
            vec![Reply::text("sentinel"), Reply::Array(vec![Reply::text(&server.node.settings().cluster)])]
        }
        Some(Link::Up(Endpoint { host, port, .. })) => {
            vec![
                Reply::text("slave"),
                Reply::text(host),
                number(port.into()),
                Reply::text("connected"),
                number(offset),
            ]
        }
        Some(Link::Down) => {
            vec![
                Reply::text("slave"),
                Reply::text("?"),
                number(0),
                Reply::text("connect"),
                Reply::Integer(-1),
            ]
        }
        None => {
            let replica = |(Endpoint { host, port, .. }, offset): (Endpoint, u64)| {
                Reply::Array([host, port.to_string(), offset.to_string()].map(Reply::text).into())
            };
            vec![
                Reply::text("master"),
                number(offset),
                Reply::Array(replicas.into_iter().map(replica).collect()),
            ]
        }
    };
    context.out.reply(&Reply::Array(parts), context.session.version);
}
