//! The calls that are in flight to leaders, and the end of those whose leader is unresponsive.
//!
//! A write waits for its answer, because it may have been executed. If the leader is frozen or its
//! network is gone, the connection ends only after several pings. So a node that does not lead any
//! more gets one ping. Without an answer its connections are closed, and the forwarder goes on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_rpc::Channel;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{FiberBuilder, JoinHandle, time};
use kv_process::runtime::spawn_for;
use kv_protocol::slots::ShardId;
use raft_core::core::{NodeId, Term};

use super::leaders::LeaderCache;
use crate::group::Group;
use crate::peers::connections::Peers;
use crate::peers::view::MemberView;

/// Pause between two looks at the calls.
const PERIOD: Duration = Duration::from_millis(200);

/// The node that a call goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Callee {
    /// A member of the own shard.
    Member(NodeId),
    /// The leader of a term in another shard.
    Shard { shard: ShardId, term: Term },
}

struct Entry {
    to: Callee,
    channel: Channel,
    sent: Instant,
}

/// Lists a call until it is dropped.
pub(crate) struct ListedCall<'a> {
    in_flight: &'a InFlight,
    number: u64,
}

impl Drop for ListedCall<'_> {
    fn drop(&mut self) {
        let removed = self.in_flight.entries.lock(|entries| entries.remove(&self.number));
        assert!(removed.is_some(), "call {} is not listed", self.number);
    }
}

pub struct InFlight {
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    leaders: Arc<LeaderCache>,
    entries: Spin<BTreeMap<u64, Entry>>,
    next: AtomicU64,
    /// Notified when the list gets its first entry.
    first: Notify,
}

impl InFlight {
    pub fn new(
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        leaders: &Arc<LeaderCache>,
    ) -> Arc<InFlight> {
        Arc::new(InFlight {
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            leaders: Arc::clone(leaders),
            entries: Spin::default(),
            next: AtomicU64::new(0),
            first: Notify::new(),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "watch-calls", Self::watch_calls);
    }

    /// Ends the fiber, once the group is closed.
    pub fn stop(&self) {
        self.first.notify_one();
    }

    /// Lists a call that is about to be sent.
    pub(crate) fn list(&self, to: Callee, channel: &Channel, sent: Instant) -> ListedCall<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let count = self.entries.lock(|entries| {
            let former = entries.insert(number, Entry { to, channel: channel.clone(), sent });
            assert!(former.is_none(), "call {number} to {to:?} is listed twice");
            entries.len()
        });
        if count == 1 {
            self.first.notify_one();
        }
        ListedCall { in_flight: self, number }
    }

    fn watch_calls(self: &Arc<Self>) {
        // Each suspect has a fiber, so that a silent shard delays no other.
        let mut checks: BTreeMap<Callee, JoinHandle<()>> = BTreeMap::new();
        while !self.group.is_stopping() {
            if self.entries.lock(|entries| entries.is_empty()) {
                self.first.wait();
            }
            self.group.stop.sleep(PERIOD);
            checks.retain(|_, check| !check.is_finished());
            for (to, channels) in self.suspects() {
                let this = Arc::clone(self);
                let check = move || this.abandon_if_unresponsive(to, &channels);
                checks.entry(to).or_insert_with(|| FiberBuilder::new().name("check-leader").spawn(check));
            }
        }
    }

    /// The connections to nodes that may have lost their leadership. Nothing reports an election in
    /// another shard, so there a call is suspect after an election timeout.
    fn suspects(&self) -> BTreeMap<Callee, Vec<Channel>> {
        let leader = self.members.known_leader();
        let now = time::now();
        let is_suspect = |entry: &&Entry| match entry.to {
            Callee::Member(id) => Some(id) != leader,
            Callee::Shard { .. } => now >= entry.sent + self.group.config.election_timeout,
        };
        let mut suspects: BTreeMap<Callee, Vec<Channel>> = BTreeMap::new();
        self.entries.lock(|entries| {
            for entry in entries.values().filter(is_suspect) {
                suspects.entry(entry.to).or_default().push(entry.channel.clone());
            }
        });
        suspects
    }

    fn abandon_if_unresponsive(&self, to: Callee, channels: &[Channel]) {
        let deadline = time::now() + self.group.config.election_timeout + self.group.round_trip();
        if channels[0].ping(deadline).is_ok() {
            return;
        }
        if let Callee::Shard { shard, term } = to
            && !self.leaders.has_leader_after(shard, term, PERIOD / 4)
        {
            return;
        }
        let target = channels[0].target();
        tracing::warn!(
            target: "kvserver::forward::in_flight",
            node = %target,
            "requests in flight are abandoned: the node does not lead any more, and does not answer"
        );
        channels.iter().for_each(Channel::close);
        self.peers.forget(&target);
    }
}
