//! Commands about the cluster, for clients that speak Redis Cluster. Both ports describe the same
//! [layout](super::layout). Which nodes are up comes from
//! [`Health`](kv_protocol::command::Health).

use std::fmt::Write as _;
use std::time::Duration;

use fiber_runtime::time;
use kv_config::SyncMode;
use kv_node::shards::{Port, word};
use kv_process::runtime::at_once;
use kv_protocol::command::{Call, Error, Program, Refusal, Reply, Role};
use kv_protocol::slots::{FIRST_SHARD, Redirect, SLOTS, slot};
use kv_store::redis::{self, Cluster};

use super::Context;
use super::layout::{Endpoint, Layout, name_in};
use crate::listener::Connection;
use crate::resp::client::Client;
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::push::request::FROZEN_PAUSE;
use crate::resp::state::ServerState;

pub(super) const NO_SLOT_MAP: ErrorLine =
    ErrorLine::transient("LOADING the node has not loaded the slot map yet");

/// `WAIT replicas timeout`
pub(super) fn wait(context: &mut Context<'_>, words: Arguments<'_>) {
    let arguments = super::integer(words.get(1)).and_then(|wanted| Ok((wanted, timeout(words.get(2))?)));
    match arguments {
        Ok((wanted, timeout)) => {
            let count = await_replicas(context, usize::try_from(wanted).unwrap_or(0), timeout);
            context.out.count(count as u64);
        }
        Err(error) => context.out.error(&error),
    }
}

/// `WAITAOF local replicas timeout`. A member counts for `WAIT` only after its fsync, so the two
/// commands wait for the same.
pub(super) fn wait_for_disks(context: &mut Context<'_>, words: Arguments<'_>) {
    match count_disks(context, words) {
        Ok(counts) => {
            context.out.array(2);
            counts.into_iter().for_each(|count| context.out.count(count as u64));
        }
        Err(error) => context.out.error(&error),
    }
}

fn count_disks(context: &mut Context<'_>, words: Arguments<'_>) -> Result<[usize; 2], String> {
    let local = super::integer(words.get(1))?;
    if !(0..=1).contains(&local) {
        return Err("ERR value is out of range, value must between 0 and 1".into());
    }
    let wanted = super::integer(words.get(2)).ok().and_then(|wanted| usize::try_from(wanted).ok());
    let wanted = wanted.ok_or("ERR value is out of range, must be positive")?;
    let timeout = timeout(words.get(3))?;
    let settings = context.server.node.settings();
    if settings.sync == SyncMode::Full && !settings.is_transient {
        return Ok([1, await_replicas(context, wanted, timeout)]);
    }
    match local {
        0 => Ok([0, 0]),
        _ => Err("ERR WAITAOF cannot be used when numlocal is set but fsync is disabled.".into()),
    }
}

/// Reads milliseconds. 0 is no timeout.
fn timeout(word: &[u8]) -> Result<Option<Duration>, String> {
    match super::integer(word) {
        Ok(..0) => Err("ERR timeout is negative".into()),
        Ok(time) => Ok((time > 0).then(|| Duration::from_millis(time as u64))),
        Err(_) => Err("ERR timeout is not an integer or out of range".into()),
    }
}

/// Returns how many members beside the first have every write that this node has acknowledged. A
/// majority has them, so it waits only if more are `wanted`, and only for members that are up.
fn await_replicas(context: &mut Context<'_>, wanted: usize, timeout: Option<Duration>) -> usize {
    const PAUSE: Duration = Duration::from_millis(2);
    let server = context.server;
    let id = server.node.brief_status().id;
    let health = server.node.health();
    let voters = health.members.iter().filter(|member| member.votes).count();
    let mut count = health.up_except(id).filter(|member| member.votes).count().min(voters / 2);
    let wanted = wanted.min(health.up_except(id).count());
    // The members of this shard say nothing about a write to another one.
    let is_of_one_shard =
        server.node.routes().is_none() || server.port_of(context.connection.local.port()) == Port::Cluster;
    if count >= wanted || !is_of_one_shard || context.session.is_in_exec {
        return count;
    }
    let Ok(deadline) = context.session.pipeline.deadline(&server.timeouts) else { return count };
    let end = timeout.and_then(|it| time::now().checked_add(it)).map_or(deadline, |end| end.min(deadline));
    let index = server.node.shown_index();
    loop {
        count = count.max(server.node.members_with(index).saturating_sub(1));
        if count >= wanted || time::now() >= end {
            context.session.pipeline.renew();
            return count;
        }
        time::sleep(PAUSE);
    }
}

pub(super) fn cluster(context: &mut Context<'_>, subcommand: Cluster, words: Arguments<'_>) {
    let needs_map = !matches!(subcommand, Cluster::KeySlot);
    if needs_map && context.server.node.lacks_slot_map() {
        // The node would describe its own shard as the whole cluster. Clients ask another node.
        return match subcommand {
            Cluster::Slots => context.out.array(0),
            _ => context.reply_error(&NO_SLOT_MAP),
        };
    }
    let shard = context.server.node.routes().map_or(FIRST_SHARD, |routes| routes.own.shard);
    match subcommand {
        Cluster::Info => info(context),
        Cluster::MyId => context.out.bulk(name_in(shard, context.server.node.brief_status().id).as_bytes()),
        Cluster::MyShardId => context.out.bulk(format!("{shard:040x}").as_bytes()),
        Cluster::Nodes => nodes(context),
        Cluster::Replicas => replicas(context, words.get(2)),
        Cluster::Slots => slots(context),
        Cluster::Shards => shards(context),
        Cluster::KeySlot => context.out.integer(i64::from(slot(words.get(2)))),
        Cluster::CountKeys | Cluster::GetKeys => keys_in_slot(context, words),
    }
}

/// The state is that of the node's own shard: its slots are served whatever happens to the others.
fn info(context: &mut Context<'_>) {
    let status = context.server.node.brief_status();
    let all = Layout::all(context.server, context.connection);
    let served: usize =
        all.iter().filter(|it| it.replica_set.leader.is_some()).map(|it| it.slots.len()).sum();
    let mut text = format!("cluster_state:{}\r\n", if status.leader_id.is_some() { "ok" } else { "fail" });
    for (key, value) in [
        ("cluster_slots_assigned", usize::from(SLOTS)),
        ("cluster_slots_ok", served),
        ("cluster_slots_fail", usize::from(SLOTS) - served),
        ("cluster_known_nodes", all.iter().map(|it| it.replica_set.members.len()).sum()),
        ("cluster_size", all.iter().filter(|it| !it.slots.is_empty()).count()),
        ("cluster_current_epoch", status.term as usize),
    ] {
        write!(text, "{key}:{value}\r\n").expect("writing to a String does not fail");
    }
    context.out.verbatim(&text, context.session.version);
}

/// One line for each node of a shard, as Redis writes its `nodes.conf`. The master comes first.
fn lines(shard: &Layout) -> impl Iterator<Item = String> {
    shard.nodes.iter().enumerate().map(|(index, node @ Endpoint { id, host, port })| {
        let myself = if Some(*id) == shard.own { "myself," } else { "" };
        let (role, of, slots) = match index {
            0 => ("master", "-".to_owned(), shard.slots.to_string().replace(',', " ")),
            _ => ("slave", shard.name(&shard.nodes[0]), String::new()),
        };
        let (fail, link) = if shard.is_down(node) { (",fail", "disconnected") } else { ("", "connected") };
        let name = shard.name(node);
        let term = shard.replica_set.term;
        format!("{name} {host}:{port}@{port} {myself}{role}{fail} {of} 0 0 {term} {link} {slots}")
            .trim_end()
            .to_owned()
    })
}

fn nodes(context: &mut Context<'_>) {
    let all = Layout::all(context.server, context.connection);
    let text: String = all.iter().flat_map(lines).map(|line| line + "\n").collect();
    context.out.verbatim(&text, context.session.version);
}

fn replicas(context: &mut Context<'_>, name: &[u8]) {
    let all = Layout::all(context.server, context.connection);
    let index = |shard: &Layout| shard.nodes.iter().position(|node| shard.name(node).as_bytes() == name);
    match all.iter().find_map(|shard| Some((shard, index(shard)?))) {
        None => context.out.error(&format!("ERR Unknown node {}", name[..name.len().min(64)].escape_ascii())),
        Some((_, 1..)) => context.out.error("ERR The specified node is not a master"),
        Some((shard, 0)) => {
            context.out.array(shard.nodes.len() - 1);
            lines(shard).skip(1).for_each(|line| context.out.bulk(line.as_bytes()));
        }
    }
}

/// The slots of each shard at its leader, the other nodes that are up as its replicas: a client
/// that loses the leader asks these. A node that is cut off, or is recovering and knows no leader,
/// lists no slots, so that clients ask another node.
fn slots(context: &mut Context<'_>) {
    let status = context.server.node.brief_status();
    let health = context.server.node.health();
    if health.is_cut_off || status.role == Role::Starting && status.leader_id.is_none() {
        return context.out.array(0);
    }
    let all = Layout::all(context.server, context.connection);
    let mut ranges: Vec<_> =
        all.iter().flat_map(|shard| shard.slots.ranges().into_iter().map(move |it| (it, shard))).collect();
    ranges.sort_by_key(|(range, _)| *range.start());
    context.out.array(ranges.len());
    for (range, shard) in ranges {
        // A shard without any node that is up keeps its slots: some clients refuse a map with a
        // gap.
        let is_listed =
            |node: &&Endpoint| !shard.is_down(node) || shard.nodes.iter().all(|it| shard.is_down(it));
        let nodes: Vec<&Endpoint> = shard.nodes.iter().filter(is_listed).collect();
        context.out.array(2 + nodes.len());
        [range.start(), range.end()].into_iter().for_each(|slot| context.out.integer(i64::from(*slot)));
        for node in nodes {
            context.out.array(3);
            context.out.bulk(node.host.as_bytes());
            context.out.integer(i64::from(node.port));
            context.out.bulk(shard.name(node).as_bytes());
        }
    }
}

fn shards(context: &mut Context<'_>) {
    let all = Layout::all(context.server, context.connection);
    let version = context.session.version;
    let out = &mut *context.out;
    let offsets = at_once(&all, |shard| shard.offsets(context.server));
    out.array(all.len());
    for (shard, offsets) in all.iter().zip(offsets) {
        let ranges = shard.slots.ranges();
        out.map(2, version);
        out.bulk(b"slots");
        out.array(2 * ranges.len());
        ranges.iter().flat_map(|it| [it.start(), it.end()]).for_each(|slot| out.integer(i64::from(*slot)));
        out.bulk(b"nodes");
        out.array(shard.nodes.len());
        for (index, node @ Endpoint { id, host, port }) in shard.nodes.iter().enumerate() {
            out.map(7, version);
            out.bulk(b"id");
            out.bulk(shard.name(node).as_bytes());
            out.bulk(b"port");
            out.integer(i64::from(*port));
            out.bulk(b"ip");
            out.bulk(host.as_bytes());
            out.bulk(b"endpoint");
            out.bulk(host.as_bytes());
            out.bulk(b"role");
            out.bulk(if index == 0 { b"master" } else { b"replica" });
            out.bulk(b"replication-offset");
            out.count(offsets.iter().find(|it| it.0 == *id).map_or(0, |it| it.1));
            out.bulk(b"health");
            out.bulk(if shard.is_down(node) { b"fail" } else { b"online" });
        }
    }
}

/// `COUNTKEYSINSLOT slot` and `GETKEYSINSLOT slot count`. The cluster port has only the keys of its
/// own shard.
fn keys_in_slot(context: &mut Context<'_>, words: Arguments<'_>) {
    let numbers: Result<Vec<i64>, String> = words.tail(2).map(super::integer).collect();
    let (slot, count) = match numbers.as_deref() {
        Ok(&[slot @ 0..16_384]) => (slot as u16, None),
        Ok(&[slot @ 0..16_384, count @ 0..=i64::MAX]) => (slot as u16, Some(count as u64)),
        Ok([_]) => return context.out.error("ERR Invalid slot"),
        Ok(_) => return context.out.error("ERR Invalid slot or number of keys"),
        Err(error) => return context.out.error(error),
    };
    let server = context.server;
    let is_plain = server.port_of(context.connection.local.port()) == Port::Plain;
    let mut shard = if is_plain { server.node.routes().and_then(|routes| routes.owner(slot)) } else { None };
    let call = Call {
        database: context.session.database,
        words: vec!["shardkeys".into(), word(slot), word(count.unwrap_or(0))],
    };
    let answer = context.ask_cluster(|server, deadline| {
        loop {
            let answer = server.node.run_in(shard, Program::Single(call.clone()), deadline);
            match Redirect::of(&answer).map(|redirect| redirect.owner) {
                Some(Some(_)) if !is_plain => {
                    break Ok(Reply::Array(vec![Reply::Integer(0), Reply::Array(Vec::new())]));
                }
                Some(owner) if time::now() < deadline => shard = owner.or(shard),
                _ => break answer,
            }
            time::sleep(FROZEN_PAUSE);
        }
    });
    match answer {
        Ok(Reply::Array(parts)) if parts.len() == 2 => {
            context.out.reply(&parts[usize::from(count.is_some())], context.session.version);
        }
        answer => crate::resp::reply::encode(context.out, context.session.version, &answer),
    }
}

/// Returns the error that sends a cluster client from a follower to its leader. `None` if the key
/// is of another shard, or if no other node is known to lead and to be up.
pub(in crate::resp) fn moved_to_master(
    server: &ServerState,
    connection: &Connection<Client>,
    key: &[u8],
) -> Option<String> {
    let slot = slot(key);
    if server.node.routes().is_some_and(|routes| routes.owner(slot) != Some(routes.own.shard)) {
        return None;
    }
    let shard = Layout::own(server, connection)?;
    let master =
        shard.nodes.first().filter(|it| Some(it.id) == shard.replica_set.leader && !shard.is_down(it))?;
    (Some(master.id) != shard.own).then(|| format!("MOVED {slot} {}:{}", master.host, master.port))
}

/// A better error than `error`, if there is one. A client of the cluster port is sent to the owner
/// of its slot, and one of a node that does not forward to the leader: cluster clients go there and
/// retry the command. Without a leader the client hears if the node is no member.
pub(in crate::resp) fn moved(
    server: &ServerState,
    connection: &Connection<Client>,
    words: Arguments<'_>,
    error: &Error,
) -> Option<ErrorLine> {
    if let Error::Moved { slot, shard: owner } = *error {
        let master = Layout::of(server, connection, owner).and_then(|shard| shard.nodes.into_iter().next());
        return Some(master.map_or_else(
            || ErrorLine::Transient(format!("CLUSTERDOWN no node of shard {owner} answers").into()),
            |Endpoint { host, port, .. }| ErrorLine::Moved(format!("MOVED {slot} {host}:{port}")),
        ));
    }
    let leader = match error {
        Error::NotExecuted { reason: Refusal::NotLeader, leader: Some(leader) }
            if !server.node.forwards() =>
        {
            leader
        }
        Error::NotExecuted { reason: Refusal::NoLeader, .. } => {
            let outside = server.node.outside()?;
            return Some(ErrorLine::Transient(
                format!("{}: {outside}", ErrorLine::from(error).text()).into(),
            ));
        }
        _ => return None,
    };
    let status = server.node.brief_status();
    let nodes = match server.port_of(connection.local.port()) {
        Port::Cluster => Layout::own(server, connection)?.nodes,
        Port::Plain => Endpoint::list(connection, &status),
    };
    let Endpoint { host, port, .. } =
        nodes.iter().find(|node| node.id == leader.0 && node.id != status.id)?;
    let first_key = redis::find(&words).and_then(|spec| spec.keys_of(&words).next());
    let slot = first_key.map_or(0, |(index, _)| slot(words.get(index)));
    Some(ErrorLine::Moved(format!("MOVED {slot} {host}:{port}")))
}
