//! `Followers`: the leader asks its followers how fast their logs may grow.
//!
//! It asks only while its log grows, so an idle cluster sends nothing. A follower that does not
//! answer limits nothing.
//!
//! A follower slows the cluster only to keep its disk from filling, and only if no majority is
//! faster without it. Any other follower pauses when it has no room, and catches up later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{JoinHandle, time};
use kv_node::peers::view::MemberView;
use kv_process::runtime::in_background;
use raft_core::core::{Index, Membership, NodeId, Role};
use raft_core::replica::ReplicaStatus;

/// The pause between two questions while a follower has a limit, and while none has.
const LIMITED_PERIOD: Duration = Duration::from_millis(100);
const UNLIMITED_PERIOD: Duration = Duration::from_millis(500);

/// The growth of the log between two polls of the followers, while none of them has a limit.
const UNLIMITED_BYTES: u64 = 1 << 20;

/// Time of inactivity after which a follower is not polled, because it would delay the answers.
const SILENCE: Duration = Duration::from_secs(1);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Followers {
    /// The result of [`rate_of_majority`] for the last answers.
    rate: Option<(u64, NodeId)>,
    /// When each follower was last seen active.
    heard: BTreeMap<NodeId, Instant>,
    question: Option<JoinHandle<Option<(u64, NodeId)>>>,
    /// When the last question began, and what the log had written then.
    asked: Option<(Instant, u64)>,
    /// The commit index at that time. A follower that still lacks it takes no part in commits.
    committed: Index,
}

impl Followers {
    /// Returns the rate that a majority allows, with the follower that sets it, and asks again if
    /// that is due. Does not wait for answers.
    pub(super) fn rate(
        &mut self,
        status: &ReplicaStatus,
        listed: Arc<Membership>,
        members: &Arc<MemberView>,
    ) -> Option<(u64, NodeId)> {
        if let Some(question) = self.question.take_if(|question| question.is_finished()) {
            self.rate = question.join().unwrap_or(None);
        }
        let now = time::now();
        self.heard.extend(status.peers.iter().filter(|peer| peer.recent_active).map(|peer| (peer.id, now)));
        self.heard.retain(|_, at| now < *at + SILENCE);
        if status.role != Role::Leader || status.peers.is_empty() {
            self.rate = None;
        } else if self.question.is_none() && self.is_due(status.wal_bytes) {
            self.asked = Some((now, status.wal_bytes));
            let committed = std::mem::replace(&mut self.committed, status.commit_index);
            let current =
                status.peers.iter().filter(|peer| peer.match_index >= committed).map(|peer| peer.id);
            let is_asked = |id: &NodeId| self.heard.contains_key(id) && listed.quorum().contains(*id);
            let asked = Vec::from_iter(current.filter(is_asked));
            let members = Arc::clone(members);
            let leader = status.id;
            let ask = move || {
                let rates = asked.into_iter().map(|id| (id, members.log_rate_of(id)));
                rate_of_majority(&listed, &rates.chain([(leader, None)]).collect())
            };
            self.question = Some(in_background("ask-log-rates").spawn(ask));
        }
        self.rate
    }

    fn is_due(&self, wal_bytes: u64) -> bool {
        let (period, bytes) = match self.rate {
            Some(_) => (LIMITED_PERIOD, 1),
            None => (UNLIMITED_PERIOD, UNLIMITED_BYTES),
        };
        let is_late = self.asked.is_none_or(|(at, _)| time::now() >= at + period);
        is_late && wal_bytes >= self.asked.map_or(0, |(_, written)| written) + bytes
    }
}

/// Returns the highest rate, in bytes a second, that a majority allows, and the voter that allows
/// no more. `rates` has the voters that take part in commits, each with its limit.
fn rate_of_majority(members: &Membership, rates: &BTreeMap<NodeId, Option<u64>>) -> Option<(u64, NodeId)> {
    let rate = members.quorum().committed(|id| Some(rates.get(&id)?.unwrap_or(u64::MAX)));
    rates.iter().find(|(_, limit)| **limit == Some(rate)).map(|(id, _)| (rate, *id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_voter_that_each_majority_needs_limits_the_rate() {
        // Node 0 leads. A rate of 0 stands for no limit, and a missing one for a voter that is
        // away.
        let rate = |voters: u64, rates: &[u64]| {
            let members = Membership::of_voters(&Vec::from_iter((0..voters).map(NodeId)));
            let rates = (0..).map(NodeId).zip(rates.iter().map(|rate| Some(*rate).filter(|rate| *rate > 0)));
            rate_of_majority(&members, &rates.collect()).map(|(rate, id)| (rate, id.0))
        };
        assert_eq!(rate(3, &[0, 0, 5]), None);
        assert_eq!(rate(3, &[0, 5]), Some((5, 1)));
        assert_eq!(rate(3, &[0, 5, 9]), Some((9, 2)));
        assert_eq!(rate(3, &[0]), None);
        assert_eq!(rate(5, &[0, 0, 3, 7, 5]), Some((7, 3)));
    }
}
