//! Forwarded requests whose leader has vanished.
//!
//! A write that was sent to the leader waits for its answer, because it may have been executed. If
//! the machine or the network of the leader is gone, the connection ends only after several pings.
//! So a node that hears another leader, or none, asks the former one for a sign of life. Without it
//! the connection is closed, and the log of the next leader shows what has become of its writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fiber_rpc::Channel;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::time;
use raft_core::core::NodeId;

use super::Node;

/// Pause between two looks at the requests under way.
const PERIOD: Duration = Duration::from_millis(200);

/// The requests that other nodes execute for this one.
#[derive(Default)]
pub(super) struct Forwards {
    next: AtomicU64,
    /// Told of the first request under way.
    first: Notify,
    under_way: Spin<BTreeMap<u64, (NodeId, Channel)>>,
}

/// A request under way. Dropping it ends that.
pub(super) struct Forward<'a> {
    forwards: &'a Forwards,
    number: u64,
}

impl Forwards {
    /// Notes a request that is about to be sent to a node.
    pub(super) fn begin(&self, to: NodeId, channel: &Channel) -> Forward<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let is_first = self.under_way.lock(|under_way| {
            under_way.insert(number, (to, channel.clone()));
            under_way.len() == 1
        });
        if is_first {
            self.first.notify_one();
        }
        Forward { forwards: self, number }
    }

    /// Waits until requests are under way, or the node stops.
    fn wait(&self) {
        if self.under_way.lock(|under_way| under_way.is_empty()) {
            self.first.wait();
        }
    }

    /// The node stops: nothing more is looked at.
    pub(super) fn stop(&self) {
        self.first.notify_one();
    }

    /// The connections with requests under way, by node, except those to `leader`.
    fn elsewhere(&self, leader: Option<NodeId>) -> BTreeMap<NodeId, Vec<Channel>> {
        let mut found: BTreeMap<NodeId, Vec<Channel>> = BTreeMap::new();
        self.under_way.lock(|under_way| {
            for (to, channel) in under_way.values().filter(|(to, _)| Some(*to) != leader) {
                found.entry(*to).or_default().push(channel.clone());
            }
        });
        found
    }
}

impl Drop for Forward<'_> {
    fn drop(&mut self) {
        let ended = self.forwards.under_way.lock(|under_way| under_way.remove(&self.number));
        drop(ended); // outside of the lock
    }
}

/// Closes connections to nodes that do not lead any more and do not answer. Returns when the node
/// stops.
pub(super) fn leave_vanished_leaders(node: &Node) {
    while !node.is_stopping() {
        node.forwards.wait();
        node.pause(PERIOD);
        let Some(replica) = node.group.replica.get() else { continue };
        let leader = node.leader_now(replica.standing().2);
        for (id, channels) in node.forwards.elsewhere(leader) {
            if channels[0]
                .ping(time::now() + node.config.settings.election_ms + node.group.round_trip())
                .is_ok()
            {
                continue;
            }
            tracing::warn!(node = %id, "requests in flight are abandoned: the node does not lead any more, and does not answer");
            channels.iter().for_each(Channel::close);
            node.pool.remove_target(&channels[0].target());
        }
    }
}
