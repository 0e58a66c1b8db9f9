//! The replicated mark that the cluster has Sentinel clients, for whose sake a former leader
//! [holds](crate::resp::hold) its writes.
//!
//! A node that has such a client sets the mark. The leader of the first shard removes it when no
//! node has had one lately.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::events::Topic;
use kv_protocol::command::reserved::SENTINEL_SETTING;
use kv_protocol::slots::FIRST_SHARD;
use kv_protocol::wire::proto::ClientsResponse;

use crate::resp::other_nodes::Silence;
use crate::resp::state::ServerState;

/// Asks another node whether it has Sentinel clients.
pub(in crate::resp) const QUESTION: &str = "sentinel-clients";

pub(super) const SWITCH_CHANNEL: &str = "+switch-master";

/// Pause between two questions to the other nodes.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

fn is_marked(server: &ServerState) -> bool {
    server.node.setting(SENTINEL_SETTING).is_some_and(|mark| mark != 0)
}

/// Whether the cluster has Sentinel clients.
pub(in crate::resp) fn has_clients(server: &ServerState) -> bool {
    // A node can be cut off before it has applied the mark.
    server.sentinel_clients.has_own()
        || is_marked(server)
        || server.subscriptions.count(Topic::Channel, SWITCH_CHANNEL.as_bytes()) > 0
}

/// Whether the connection with an ID may be that of a Sentinel client to its master.
pub(in crate::resp) fn may_be_client(server: &ServerState, id: u64) -> bool {
    id < server.sentinel_clients.next_id.load(Ordering::Relaxed) || has_clients(server)
}

/// Looks at the connections of this node.
pub(super) fn observe(server: &ServerState) {
    let clients = &server.sentinel_clients;
    let is_connected = clients.is_connected();
    if is_connected || has_clients(server) {
        clients.next_id.store(server.listener.next_id(), Ordering::Relaxed);
        if is_connected || server.subscriptions.hears_sentinel(SWITCH_CHANNEL) {
            clients.note_client();
        }
    }
}

/// Sets or removes the mark. After an error, the next call tries again.
/// `next_check` is the earliest time at which this node asks the others.
pub(super) fn update(server: &ServerState, next_check: &mut Instant) {
    let is_wanted = server.sentinel_clients.has_own();
    if is_wanted == is_marked(server) {
        return;
    }
    if !is_wanted {
        let leads_first_shard =
            server.node.leads() && server.node.routes().is_none_or(|routes| routes.own.shard == FIRST_SHARD);
        if !leads_first_shard || time::now() < *next_check {
            return;
        }
        *next_check = time::now() + CHECK_PERIOD;
        if !have_others_none(server) {
            return;
        }
    }
    let deadline = time::now() + server.timeouts.request();
    if server.node.keep_settings(&[(SENTINEL_SETTING, is_wanted.into())], deadline).is_ok() {
        let state = if is_wanted { "has Sentinel clients" } else { "has no Sentinel clients any more" };
        tracing::info!(target: "kvserver::resp::local::sentinel", "the cluster {state}");
    }
}

/// Whether no other node that is up has a Sentinel client.
fn have_others_none(server: &ServerState) -> bool {
    let deadline = time::now() + server.timeouts.remote();
    let answers = server.other_nodes.ask_all(|_| true, &[QUESTION.into()], deadline);
    answers.iter().all(|(_, it)| matches!(it, Ok(ClientsResponse { count: 0, .. }) | Err(Silence::Down)))
}
