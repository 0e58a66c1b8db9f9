//! The drain: a node that is going to stop sends its clients to other nodes.
//!
//! ```text
//!   not ready, steps aside ──► serves for drain_ms ──► closes silent connections ──► the rest
//! ```
//!
//! Load balancers learn of it from `/readyz`, cluster clients from `MOVED`, and Sentinel clients
//! from the new master. The other clients learn of it only from the end of their connection.

use std::net::Shutdown;
use std::time::Duration;

use fiber_runtime::time;
use kv_process::net::stream::Stream;
use kv_process::runtime::at_once;

use super::hold::interrupt_pipelines;
use super::local::sentinel;
use super::ports::PortKind;
use super::push::blocked::End;
use super::state::ServerState;

/// The question whether another node drains, too.
pub(super) const DRAINS: &str = "drains";

/// Pause between two looks at the other voters, and the time for their answers.
const PERIOD: Duration = Duration::from_millis(200);

/// After this silence a client has read its last reply, and has not sent a request that follows it.
const SILENCE: Duration = Duration::from_millis(20);

/// How long the node waits for a connection to be silent.
const SILENCE_WAIT: Duration = Duration::from_secs(1);

pub(super) fn is_draining(server: &ServerState) -> bool {
    server.node.is_draining()
}

/// Returns when only clients are left that wait for others, or at once if none could be sent away.
pub(super) fn drain(server: &ServerState, length: Duration) {
    let listener = &server.listener;
    let oldest = listener.list().first().map_or(u64::MAX, |connection| connection.id);
    let is_wanted =
        !length.is_zero() && (server.ports.is_strict || sentinel::mark::may_be_client(server, oldest));
    if !is_wanted || listener.accepted.get() == 0 || !has_staying_majority(server) {
        return;
    }
    tracing::info!(
        target: "kvserver::resp::drain",
        drain_ms = length.as_millis(),
        "sending the clients to other nodes"
    );
    let began = time::now();
    let mut used_at = began;
    while time::now() < (began + length).min(used_at + length / 3) && has_staying_majority(server) {
        let accepted = listener.accepted.get();
        server.node.step_aside();
        time::sleep(PERIOD);
        if server.node.leader().is_some() && !server.node.leads() {
            redirect_blocked_clients(server);
        }
        if listener.len() > 0 || listener.accepted.get() > accepted {
            used_at = time::now();
        }
    }
    listener.stop_accepting();
    close_silent_connections(server, SILENCE_WAIT);
    server.last_replies.begin();
    close_silent_connections(server, server.timeouts.request());
}

/// Ends the blocking commands at the cluster port, whose clients would otherwise get no `MOVED`.
fn redirect_blocked_clients(server: &ServerState) {
    let mut connections = server.listener.list();
    connections.retain(|it| server.ports.identity(it.local.port()) == Some(PortKind::Cluster));
    server.blocked.unblock_each(|id| connections.binary_search_by_key(&id, |it| it.id).is_ok(), End::Moved);
}

/// Whether the other voters that are up and do not drain are a majority, with a data node.
fn has_staying_majority(server: &ServerState) -> bool {
    let status = server.node.brief_status();
    let health = server.node.health();
    let is_up_voter = |id| health.up_except(status.id).any(|member| member.id == id && member.votes);
    let others = status.members.iter().filter(|member| is_up_voter(member.id));
    let deadline = time::now() + PERIOD + server.node.round_trip() * 2;
    let answers = at_once(others, |it| server.node.ask_about_clients(&it.rpc, vec![DRAINS.into()], deadline));
    let staying = answers.iter().filter(|answer| !matches!(answer, Ok(drains) if drains.count > 0));
    let staying = staying.count();
    let witnesses = health.witnesses.iter().filter(|id| is_up_voter(**id)).count();
    staying > 0 && 2 * (staying + witnesses) > health.members.iter().filter(|member| member.votes).count()
}

/// Closes each connection when it has been silent, until none is left or `limit` has passed.
fn close_silent_connections(server: &ServerState, limit: Duration) {
    let deadline = time::now() + limit;
    while time::now() < deadline {
        let mut open = server.listener.list();
        open.retain(|connection| !connection.data.is_waiting());
        if open.is_empty() {
            return;
        }
        interrupt_pipelines(&server.blocked, &open);
        let began = time::now();
        open.retain(|connection| !connection.is_busy_since(began) && !connection.data.is_in_pipeline());
        time::sleep(SILENCE);
        let slept = time::now().saturating_duration_since(began);
        for connection in open.iter().filter(|connection| connection.idle_for() >= slept) {
            // On a busy machine, a request may have arrived that its fiber has not read yet.
            let stream = server.node.stream_of_client(connection.id);
            if !stream.as_ref().is_some_and(Stream::has_input)
                && connection.close()
                && let Some(stream) = stream
            {
                // The client learns of the end before that fiber runs. If a request crosses it, the
                // client sees the end of the stream before any reset.
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
    }
}
