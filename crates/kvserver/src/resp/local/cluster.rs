//! Commands about the cluster, for clients that speak Redis Cluster: one shard that holds every
//! slot. Which nodes are up comes from [`Health`].

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};

use super::{Client, Context};
use crate::command::{Health, KvError, Member, NodeStatus, Refusal, Role};
use crate::front::Connection;
use crate::redis::{self, Cluster};
use crate::resp::decode::Arguments;
use crate::resp::reply::error_text;
use crate::resp::server::Door;

/// Slots of a Redis Cluster.
const SLOTS: u16 = 16_384;

/// `WAIT replicas timeout`: an acknowledged write is on a majority, so there is nothing to wait
/// for. Of that majority, no more nodes count than are up.
pub(super) fn wait(context: &mut Context<'_>, words: Arguments<'_>) {
    let integer = super::integer;
    let timeout = integer(words.get(2));
    match (integer(words.get(1)), timeout) {
        (Err(error), _) => context.out.error(&error),
        (_, Err(_)) => context.out.error("ERR timeout is not an integer or out of range"),
        (_, Ok(..0)) => context.out.error("ERR timeout is negative"),
        _ => {
            let (id, health) = (context.door.backend.status().id, context.door.backend.health());
            let voters = health.members.iter().filter(|member| member.votes).count();
            let up = health.up_except(id).filter(|member| member.votes).count();
            context.out.count(up.min(voters / 2) as u64);
        }
    }
}

pub(super) fn cluster(context: &mut Context<'_>, subcommand: Cluster, words: Arguments<'_>) {
    match subcommand {
        Cluster::Info => info(context),
        Cluster::MyId => context.out.bulk(node_name(context.door.backend.status().id).as_bytes()),
        Cluster::Nodes => nodes(context),
        Cluster::Slots => slots(context),
        Cluster::Shards => shards(context),
        Cluster::KeySlot => context.out.integer(i64::from(key_slot(words.get(2)))),
    }
}

fn info(context: &mut Context<'_>) {
    let status = context.door.backend.status();
    let mut text = String::new();
    let (state, served) = if status.leader_id.is_some() { ("ok", SLOTS) } else { ("fail", 0) };
    for (key, value) in [
        ("cluster_slots_assigned", u64::from(SLOTS)),
        ("cluster_slots_ok", u64::from(served)),
        ("cluster_slots_fail", u64::from(SLOTS - served)),
        ("cluster_known_nodes", status.members.len() as u64),
        ("cluster_size", 1),
        ("cluster_current_epoch", status.term),
    ] {
        write!(text, "{key}:{value}\r\n").expect("writing to a String does not fail");
    }
    context.out.verbatim(&format!("cluster_state:{state}\r\n{text}"), context.session.version);
}

/// One line per node, as Redis writes its `nodes.conf`.
fn nodes(context: &mut Context<'_>) {
    let (status, health) = (context.door.backend.status(), context.door.backend.health());
    let nodes = Endpoint::list(context.connection, &status);
    let master = nodes.first().map(|node| node_name(node.id)).unwrap_or_default();
    let mut text = String::new();
    for (place, Endpoint { id, host, port }) in nodes.iter().enumerate() {
        let myself = if *id == status.id { "myself," } else { "" };
        let (role, of, slots) = if place == 0 {
            ("master", "-", format!(" 0-{}", SLOTS - 1))
        } else {
            ("slave", master.as_str(), String::new())
        };
        let (fail, link) = if health.is_down(*id) { (",fail", "disconnected") } else { ("", "connected") };
        writeln!(
            text,
            "{} {host}:{port}@{port} {myself}{role}{fail} {of} 0 0 {} {link}{slots}",
            node_name(*id),
            status.term,
        )
        .expect("writing to a String does not fail");
    }
    context.out.verbatim(&text, context.session.version);
}

/// All slots at the leader, the other nodes that are up as its replicas: a client that loses the
/// leader asks these. A node that is cut off, or is recovering and knows no leader, lists no slots,
/// so that clients ask another node.
fn slots(context: &mut Context<'_>) {
    let (status, health) = (context.door.backend.status(), context.door.backend.health());
    if health.is_cut_off || status.role == Role::Starting && status.leader_id.is_none() {
        return context.out.array(0);
    }
    let mut nodes = Endpoint::list(context.connection, &status);
    nodes.retain(|node| !health.is_down(node.id));
    context.out.array(1);
    context.out.array(2 + nodes.len());
    context.out.integer(0);
    context.out.integer(i64::from(SLOTS - 1));
    for Endpoint { id, host, port } in nodes {
        context.out.array(3);
        context.out.bulk(host.as_bytes());
        context.out.integer(i64::from(port));
        context.out.bulk(node_name(id).as_bytes());
    }
}

fn shards(context: &mut Context<'_>) {
    let (status, health) = (context.door.backend.status(), context.door.backend.health());
    let version = context.session.version;
    let nodes = Endpoint::list(context.connection, &status);
    let out = &mut *context.out;
    out.array(1);
    out.map(2, version);
    out.bulk(b"slots");
    out.array(2);
    out.integer(0);
    out.integer(i64::from(SLOTS - 1));
    out.bulk(b"nodes");
    out.array(nodes.len());
    for (place, Endpoint { id, host, port }) in nodes.into_iter().enumerate() {
        out.map(7, version);
        out.bulk(b"id");
        out.bulk(node_name(id).as_bytes());
        out.bulk(b"port");
        out.integer(i64::from(port));
        out.bulk(b"ip");
        out.bulk(host.as_bytes());
        out.bulk(b"endpoint");
        out.bulk(host.as_bytes());
        out.bulk(b"role");
        out.bulk(if place == 0 { b"master" } else { b"replica" });
        out.bulk(b"replication-offset");
        out.count(offset(&health, id));
        out.bulk(b"health");
        out.bulk(if health.is_down(id) { b"fail" } else { b"online" });
    }
}

/// `ROLE`: a node that takes commands is a master to its clients, and the other members that are up
/// are its replicas. A node that is cut off answers as a replica that has lost its master.
pub(super) fn role(context: &mut Context<'_>) {
    let (status, health) = (context.door.backend.status(), context.door.backend.health());
    let mut replicas = Endpoint::list(context.connection, &status);
    replicas.retain(|node| node.id != status.id && !health.is_down(node.id));
    let out = &mut *context.out;
    if health.is_cut_off {
        out.array(5);
        out.bulk(b"slave");
        out.bulk(b"?");
        out.integer(0);
        out.bulk(b"connect");
        return out.integer(-1);
    }
    out.array(3);
    out.bulk(b"master");
    out.count(status.commit_index);
    out.array(replicas.len());
    for Endpoint { id, host, port } in replicas {
        out.array(3);
        out.bulk(host.as_bytes());
        out.bulk(port.to_string().as_bytes());
        out.bulk(offset(&health, id).to_string().as_bytes());
    }
}

/// The replication offset of a node.
fn offset(health: &Health, id: u64) -> u64 {
    health.get(id).map_or(0, |member| member.match_index)
}

/// A better error than `error`, if there is one. A client of a node that does not lead and does not
/// forward is sent to the leader: cluster clients go there and repeat the command. Without a leader
/// the client hears what the node waits for.
pub(in crate::resp) fn moved(
    door: &Door,
    connection: &Connection<Client>,
    words: Arguments<'_>,
    error: &KvError,
) -> Option<String> {
    let leader = match error {
        KvError::NotAppended { reason: Refusal::NotLeader, leader: Some(leader) }
            if !door.backend.forwards() =>
        {
            leader
        }
        KvError::NotAppended { reason: Refusal::NoLeader, .. } => {
            let note = door.backend.status().note;
            return (!note.is_empty()).then(|| format!("{}: {note}", error_text(error)));
        }
        _ => return None,
    };
    let status = door.backend.status();
    let nodes = Endpoint::list(connection, &status);
    let Endpoint { host, port, .. } =
        nodes.iter().find(|node| node.id == leader.0 && node.id != status.id)?;
    let first_key = redis::find(&words).and_then(|spec| spec.keys_of(&words).next());
    let slot = first_key.map_or(0, |(place, _)| key_slot(words.get(place)));
    Some(format!("MOVED {slot} {host}:{port}"))
}

/// Where clients reach a node.
#[derive(Debug)]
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
        let mut nodes: Vec<Endpoint> = status
            .members
            .iter()
            .filter_map(|member| {
                let (host, port) = match member.resp.parse::<SocketAddr>() {
                    Ok(address) => {
                        let is_this_node = member.id == status.id;
                        let host = told_host(address.ip(), member, is_this_node, connection.local.ip());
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
        let place = |id| nodes.iter().position(|node| node.id == id);
        if let Some(master) = status.leader_id.and_then(place).or_else(|| place(status.id)) {
            nodes[..=master].rotate_right(1);
        }
        nodes
    }
}

/// The host to tell for a node that listens on `listens_on`. A client cannot connect to 0.0.0.0 or
/// ::. It is told the address that it reached (`reached`), or for a node on another machine that
/// machine's address between the nodes.
fn told_host(listens_on: IpAddr, member: &Member, is_this_node: bool, reached: IpAddr) -> String {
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

/// A node's id in the 40 digits of a Redis Cluster node.
pub(super) fn node_name(id: u64) -> String {
    format!("{id:040x}")
}

/// The slot of a key: CRC16 (XMODEM) of the part between the first braces, or of all of it.
fn key_slot(key: &[u8]) -> u16 {
    static CRC: crc::Crc<u16> = crc::Crc::<u16>::new(&crc::CRC_16_XMODEM);
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|&byte| byte == b'}').filter(|&length| length > 0).map(|length| &rest[..length])
    });
    CRC.checksum(tag.unwrap_or(key)) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_addresses_are_replaced_by_one_that_clients_can_reach() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let told = |listens_on, rpc: &str, is_this_node, reached| {
            let member = Member { rpc: rpc.into(), ..Member::default() };
            told_host(ip(listens_on), &member, is_this_node, ip(reached))
        };
        assert_eq!(told("10.0.0.7", "10.0.0.1:1", true, "10.0.0.9"), "10.0.0.7");
        assert_eq!(told("0.0.0.0", "10.0.0.1:1", true, "10.0.0.9"), "10.0.0.9");
        assert_eq!(told("::", "[::1]:1", true, "::ffff:10.0.0.9"), "10.0.0.9");
        assert_eq!(told("0.0.0.0", "10.0.0.2:1", false, "10.0.0.9"), "10.0.0.2", "another machine");
        assert_eq!(told("0.0.0.0", "db2.example:1", false, "10.0.0.9"), "db2.example", "another machine");
        for rpc in ["127.0.1.1:1", "0.0.0.0:1", "[::]:1", "localhost:1"] {
            assert_eq!(told("0.0.0.0", rpc, false, "10.0.0.9"), "10.0.0.9", "the same machine");
        }
    }

    #[test]
    fn key_slots_are_those_of_redis_cluster() {
        // 12739 is the check value of the CRC for "123456789"; the others are from Redis'
        // documentation.
        assert_eq!(key_slot(b"123456789"), 12_739);
        assert_eq!(key_slot(b"foo"), 12_182);
        assert_eq!(key_slot(b"{user1000}.following"), key_slot(b"{user1000}.followers"));
        assert_eq!(key_slot(b"foo{}{bar}"), 8_363, "empty braces are no tag");
        assert_ne!(key_slot(b"foo{{bar}}zap"), key_slot(b"bar"));
    }
}
