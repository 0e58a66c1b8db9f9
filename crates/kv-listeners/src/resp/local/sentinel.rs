//! `SENTINEL`: every node is a Sentinel of one master, which has the name of the cluster and the
//! address of the leader. An old answer is harmless, because every node forwards.
//!
//! Clients check that a listed replica says so in `ROLE`. Only the [replica port](PortKind) does,
//! so without that port no replicas are listed.

pub(in crate::resp) mod commands;
pub(in crate::resp) mod mark;
pub(in crate::resp) mod watch;

use std::net::SocketAddr;

use fiber_runtime::time;
use kv_protocol::command::{Health, NodeStatus, Reply};
use kv_store::redis::Sentinel;

use super::Context;
use super::layout::{Endpoint, node_name};

use crate::resp::decode::Arguments;
use crate::resp::encode::{Output, Version};
use crate::resp::ports::PortKind;
use crate::resp::state::ServerState;

/// What a node knows about its master.
struct Master<'a> {
    name: &'a str,
    status: NodeStatus,
    health: Health,
    /// Whether clients are given the address of the first node.
    has_address: bool,
    /// The master comes first.
    nodes: Vec<Endpoint>,
    replicas: Vec<Endpoint>,
    /// The other nodes, at the kind of port that the client has asked.
    sentinels: Vec<Endpoint>,
}

type Fields = Vec<(&'static str, String)>;

pub(super) fn sentinel(context: &mut Context<'_>, subcommand: Sentinel, words: Arguments<'_>) {
    let server = context.server;
    let version = context.session.version;
    let out = &mut *context.out;
    let master = Master::of(server, context.connection.local);
    let is_known = !master.nodes.is_empty() && (words.len() == 2 || words.get(2) == master.name.as_bytes());
    if is_known && subcommand != Sentinel::MyId {
        context.session.as_sentinel_client = Some(server.sentinel_clients.note_question());
    }
    match subcommand {
        Sentinel::MyId => out.bulk(node_name(master.status.id).as_bytes()),
        Sentinel::Address if !is_known || !master.has_address || master.health.is_cut_off => {
            out.reply(&Reply::NullArray, version)
        }
        Sentinel::Masters if !is_known => out.array(0),
        _ if !is_known => out.error("ERR No such master with that name"),
        Sentinel::Address => {
            out.array(2);
            out.bulk(master.nodes[0].host.as_bytes());
            out.bulk(master.nodes[0].port.to_string().as_bytes());
        }
        Sentinel::Master => write(out, version, &master.fields()),
        Sentinel::Masters => write_all(out, version, vec![master.fields()]),
        Sentinel::Replicas => {
            write_all(out, version, master.replicas.iter().map(|it| master.replica(it)).collect())
        }
        Sentinel::Sentinels => {
            let others = master.sentinels.iter();
            write_all(out, version, others.map(|it| master.node(it, node_name(it.id), "sentinel")).collect());
        }
        Sentinel::Failover => match fail_over(server, &master) {
            Ok(()) => out.ok(),
            Err(error) => out.error(&error),
        },
        Sentinel::CheckQuorum => {
            let up = master.health.members.iter().filter(|it| it.votes && it.is_up).count();
            match up >= master.quorum() {
                true => out.simple(&format!(
                    "OK {up} usable Sentinels. Quorum and failover authorization can be reached"
                )),
                false => {
                    out.error(&format!("NOQUORUM {up} usable Sentinels. A leader needs {}", master.quorum()))
                }
            }
        }
    }
}

/// Describes the master for `INFO sentinel`.
pub(super) fn summary(server: &ServerState, local: SocketAddr) -> Option<String> {
    let Master { name, status, nodes, replicas, .. } = Master::of(server, local);
    let Endpoint { host, port, .. } = nodes.first()?;
    let state = if status.leader_id.is_some() { "ok" } else { "sdown" };
    Some(format!(
        "name={name},status={state},address={host}:{port},slaves={},sentinels={}",
        replicas.len(),
        nodes.len()
    ))
}

/// Transfers the leadership to the voter with the longest log, and waits for that.
fn fail_over(server: &ServerState, master: &Master<'_>) -> Result<(), String> {
    let leader = master.status.leader_id.ok_or("INPROG Failover already in progress")?;
    let serves = |id| master.nodes.iter().any(|node| node.id == id);
    let voters = master.health.up_except(leader).filter(|member| member.votes && serves(member.id));
    let transferee = voters.max_by_key(|member| member.match_index);
    let to = transferee.ok_or("NOGOODSLAVE No suitable replica to promote")?.id;
    tracing::info!(
        target: "kvserver::resp::local::sentinel",
        "SENTINEL FAILOVER transfers the leadership to node {to}"
    );
    let moved = server.node.move_leadership(to, time::now() + server.timeouts.request());
    moved.map_err(|reason| format!("ERR cannot transfer the leadership to node {to}: {reason}"))
}

impl Master<'_> {
    /// `local` is the address that the client has reached.
    fn of(server: &ServerState, local: SocketAddr) -> Master<'_> {
        let name = &server.node.settings().cluster;
        let master = watch::master(server);
        let status = server.node.brief_status();
        let nodes = Endpoint::of(local.ip(), &status.members, Some(status.id), master);
        // A client would leave its master for a node that has only just started.
        let has_address = master.is_some() || !server.ports.is_strict;
        let replicas =
            nodes.iter().skip(1).filter_map(|node| node.at(&server.ports, PortKind::Replica)).collect();
        let others = nodes.iter().filter(|node| node.id != status.id);
        let sentinels = match server.ports.kind(local.port()) {
            PortKind::Sentinel => {
                others.filter_map(|node| node.at(&server.ports, PortKind::Sentinel)).collect()
            }
            _ => others.cloned().collect(),
        };
        Master { name, status, health: server.node.health(), has_address, nodes, replicas, sentinels }
    }

    fn quorum(&self) -> usize {
        self.health.members.iter().filter(|member| member.votes).count() / 2 + 1
    }

    /// The fields that every kind of node has.
    fn node(&self, node: &Endpoint, name: String, role: &str) -> Fields {
        let is_down = self.health.is_down(node.id) || (role == "master" && self.status.leader_id.is_none());
        vec![
            ("name", name),
            ("ip", node.host.clone()),
            ("port", node.port.to_string()),
            ("runid", node_name(node.id)),
            ("flags", if is_down { format!("s_down,{role},disconnected") } else { role.to_owned() }),
        ]
    }

    fn fields(&self) -> Fields {
        let mut fields = self.node(&self.nodes[0], self.name.to_owned(), "master");
        fields.extend([
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.status.term.to_string()),
            ("num-slaves", self.replicas.len().to_string()),
            ("num-other-sentinels", self.sentinels.len().to_string()),
            ("quorum", self.quorum().to_string()),
        ]);
        fields
    }

    fn replica(&self, node: &Endpoint) -> Fields {
        let mut fields = self.node(node, format!("{}:{}", node.host, node.port), "slave");
        fields.extend([
            ("role-reported", "slave".to_owned()),
            ("master-link-status", if self.health.is_down(node.id) { "err" } else { "ok" }.to_owned()),
            ("master-host", self.nodes[0].host.clone()),
            ("master-port", self.nodes[0].port.to_string()),
            ("slave-repl-offset", self.health.get(node.id).map_or(0, |it| it.match_index).to_string()),
        ]);
        fields
    }
}

fn write(out: &mut Output, version: Version, fields: &Fields) {
    out.map(fields.len(), version);
    fields.iter().flat_map(|(name, value)| [*name, value]).for_each(|text| out.bulk(text.as_bytes()));
}

fn write_all(out: &mut Output, version: Version, all: Vec<Fields>) {
    out.array(all.len());
    all.iter().for_each(|fields| write(out, version, fields));
}
