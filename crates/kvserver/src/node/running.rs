//! The running parts of a node, and their end.

use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::ServerHandle;
use fiber_runtime::sync::WaitGroup;
use fiber_runtime::{FiberBuilder, JoinHandle, time};
use kv_store::machine::KvMachine;
use raft_core::core::{Member, NodeId, Role};
use raft_core::replica::Replica;

use super::Node;
use super::process::NodeError;
use crate::{http, resp};

/// Time limit for the hand-over of a leader that stops.
const HAND_OVER: Duration = Duration::from_millis(500);

/// Time limit for the last write to the log, even if the time for stopping is over.
const LAST_SYNC: Duration = Duration::from_secs(1);

/// Time limit for sending the last spans to the collector.
const LAST_TRACES: Duration = Duration::from_secs(1);

/// The running parts of a node.
pub(super) struct Running {
    pub(super) node: Arc<Node>,
    /// The fiber of the member code. It ends with an error if the node has no place in its cluster.
    pub(super) agent: Option<JoinHandle<Result<(), NodeError>>>,
    /// Counts that fiber.
    pub(super) under_way: WaitGroup,
    /// Ends with a report if the state of the node differs from that of the majority.
    pub(super) comparing: Option<JoinHandle<Option<String>>>,
    pub(super) resp: Option<(resp::ServerHandle, JoinHandle<()>)>,
    pub(super) http: Option<(http::ServerHandle, JoinHandle<()>)>,
    pub(super) rpc: ServerHandle,
}

impl Running {
    #[cfg(test)]
    pub(super) fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Lets running requests finish, hands the leadership over, and ends everything. Called in a
    /// fiber.
    pub(super) fn stop(self, grace: Duration) {
        let deadline = time::now() + grace;
        // The rest is for the hand-over and the log.
        let grace = grace.mul_f32(0.6);
        // The clients of this node's listeners finish their requests first. The other nodes are
        // served meanwhile.
        let listeners: Vec<JoinHandle<()>> = [
            self.resp.map(|(handle, served)| shutdown(move || handle.shutdown(grace), served)),
            self.http.map(|(handle, served)| shutdown(move || handle.shutdown(grace), served)),
        ]
        .into_iter()
        .flatten()
        .collect();
        for listener in listeners {
            // A listener that was cancelled is closed, too.
            let _ = listener.join();
        }
        if let Some(replica) = self.node.group.replica.get() {
            hand_over(&self.node, replica, None);
        }
        self.node.begin_stop();
        self.rpc.shutdown(deadline.min(time::now() + HAND_OVER));
        let last_sync = deadline.max(time::now() + LAST_SYNC);
        self.under_way.wait_until(last_sync);
        if let Some(replica) = self.node.group.replica.get() {
            replica.clone().stop_until(last_sync);
        }
        self.node.transport.close();
        if let Some(traces) = self.node.traces() {
            traces.finish(time::now() + LAST_TRACES);
        }
    }
}

/// Closes a listener on its own fiber, so that all listeners close at the same time.
fn shutdown(close: impl FnOnce() + Send + 'static, served: JoinHandle<()>) -> JoinHandle<()> {
    FiberBuilder::new().name("shutdown").spawn(move || {
        close();
        // A listener that was cancelled is closed, too.
        let _ = served.join();
    })
}

/// Transfers the leadership to the follower with the longest log, so that no client waits for an
/// election timeout. Waits for that for [`HAND_OVER`] at most.
pub(super) fn hand_over(node: &Node, replica: &Replica<KvMachine>, except: Option<NodeId>) {
    let status = replica.status();
    if status.role != Role::Leader {
        return;
    }
    let members = replica.members();
    let votes = |id| members.get(id).is_some_and(Member::votes) && Some(id) != except;
    let alive = status.peers.iter().filter(|peer| peer.recent_active && votes(peer.id));
    let Some(heir) = alive.max_by_key(|peer| peer.match_index) else { return };
    replica.transfer_leadership(heir.id);
    let deadline = node.group.call_deadline(HAND_OVER);
    while replica.status().role == Role::Leader && time::now() < deadline && !node.is_stopping() {
        node.pause(Duration::from_millis(5));
    }
}
