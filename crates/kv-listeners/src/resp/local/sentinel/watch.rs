//! The master that this node names as a Sentinel. It follows the leader, but only when the former
//! master [holds](crate::resp::hold) the writes of its clients.

use std::time::Duration;

use fiber_runtime::time;
use kv_protocol::command::events::Message;

use super::mark::{self, SWITCH_CHANNEL};

use crate::resp::hold::{BEGIN_TIME, HOLD};
use crate::resp::local::layout::Endpoint;
use crate::resp::push::burst::Burst;
use crate::resp::push::subscriptions::OF_SENTINEL;
use crate::resp::state::ServerState;

/// Pause between two looks at the leader, with clients and without.
const PERIOD: Duration = Duration::from_millis(100);
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// How long a node without a leader keeps its connections: it may be a slow election.
const GRACE: Duration = Duration::from_secs(3);

/// How long a question waits for a leader. There is none for a moment during each transfer.
const TRANSFER_TIME: Duration = Duration::from_millis(200);

/// Returns the master for a client that asks: the leader, or else the last one that was known.
pub(super) fn master(server: &ServerState) -> Option<u64> {
    let deadline = time::now() + TRANSFER_TIME;
    while server.node.leader().is_none() && time::now() < deadline && !server.node.health().is_cut_off {
        time::sleep(TRANSFER_TIME / 20);
    }
    follow_leader(server)
}

/// Follows the leader until the server stops. A node that is cut off closes the connections that
/// may be those of Sentinel clients once, because only that makes them ask again.
pub(in crate::resp) fn act_as_sentinel(server: &ServerState) {
    let node = &server.node;
    let mut has_closed = false;
    let mut led_at = time::now();
    let mut next_check = led_at;
    while !server.listener.is_stopping() {
        mark::observe(server);
        if server.node.leader().is_some() {
            follow_leader(server);
            mark::update(server, &mut next_check);
            has_closed = false;
            led_at = time::now();
        } else if !has_closed
            && time::now() >= led_at + GRACE + node.round_trip() * 12
            && server.listener.list().first().is_some_and(|oldest| mark::may_be_client(server, oldest.id))
            && node.health().is_cut_off
        {
            tracing::warn!(
                target: "kvserver::resp::local::sentinel::watch",
                "this node is cut off, and closes its connections so that Sentinel clients ask again"
            );
            let connections = server.listener.list();
            connections.iter().filter(|it| mark::may_be_client(server, it.id)).for_each(|it| it.kill());
            has_closed = true;
        }
        // A node that notices a new leader late would cause a second hold. One that misses its
        // first leader would not announce the next one.
        let has_master = server.master.lock().is_some();
        let is_idle = has_master && server.listener.len() == 0 && !mark::has_clients(server);
        server.listener.pause(if is_idle { IDLE_PERIOD } else { PERIOD });
    }
}

/// Makes the leader the master, if there is one. Returns the master.
fn follow_leader(server: &ServerState) -> Option<u64> {
    let mut master = server.master.lock();
    let Some(mut leader) = server.node.leader() else { return *master };
    if let Some(former) = master.filter(|former| *former != leader) {
        leader = hold_former_masters(server, former, leader);
        if leader != former {
            announce(server, [former, leader]);
        }
    }
    *master = Some(leader);
    *master
}

/// Begins the hold at `former`, and at each leader that is replaced meanwhile. Returns the newest
/// leader: the name of an earlier one would make clients leave a node that holds nothing.
fn hold_former_masters(server: &ServerState, former: u64, mut leader: u64) -> u64 {
    let deadline = time::now() + server.timeouts.request();
    let mut replaced = vec![former];
    loop {
        for id in replaced.iter().rev().filter(|id| **id != leader) {
            while mark::has_clients(server) && time::now() < deadline {
                let Some(1..) = hold_writes_at(server, *id) else { break };
            }
        }
        let Some(newest) = server.node.leader().filter(|newest| *newest != leader) else { return leader };
        replaced.push(leader);
        leader = newest;
    }
}

/// Begins the hold of this node. Returns how many of its clients still wait for a reply.
pub(in crate::resp) fn hold_writes(server: &ServerState) -> u64 {
    server.hold.begin(&server.listener, &server.ports, &server.blocked, server.node.round_trip())
}

/// Has a node of this shard [`hold_writes`]. `None` if it is down or silent.
fn hold_writes_at(server: &ServerState, id: u64) -> Option<u64> {
    let status = server.node.brief_status();
    if id == status.id {
        return Some(hold_writes(server));
    }
    let member = status.members.iter().find(|member| member.id == id && !server.node.health().is_down(id))?;
    let deadline = time::now() + BEGIN_TIME + server.node.round_trip() * 8;
    Some(server.node.ask_about_clients(&member.rpc, vec![HOLD.into()], deadline).ok()?.count)
}

/// Publishes `+switch-master` to the subscribers of this node.
fn announce(server: &ServerState, old_and_new: [u64; 2]) {
    let subscriber = server.listener.list().into_iter().find(|it| it.data.is_subscriber());
    let Some(subscriber) = subscriber else { return };
    let nodes = Endpoint::list(&subscriber, &server.node.brief_status());
    let address = |id| nodes.iter().find(|node| node.id == id).map(|it| format!("{} {}", it.host, it.port));
    let [old, Some(new)] = old_and_new.map(address) else { return };
    // The former leader may have been removed.
    let payload = format!("{} {} {new}", server.node.settings().cluster, old.as_ref().unwrap_or(&new)).into();
    let message = Message { is_sharded: false, channel: SWITCH_CHANNEL.into(), payload };
    server.subscriptions.deliver(OF_SENTINEL, &message, &mut Burst::default());
}
