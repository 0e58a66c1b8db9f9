//! Promotes a learner to a voter when it has caught up (thesis §4.2.1).
//!
//! Replication to a learner is measured in rounds. A round ends when the learner holds all entries
//! that the leader's log had when the round began. If a round is short enough, the learner keeps
//! up, and a majority that needs it loses little time. A learner that reports that it still loads
//! is not promoted: it could not take over from a leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::core::{Core, Index, Member, NodeId, Role};

use super::transport::Transport;

struct Round {
    began: Instant,
    /// The last entry of the leader's log at that time.
    last: Index,
}

/// See the module's documentation.
pub(super) struct Promoter {
    /// A round that takes at most this long, besides two round trips, is short enough.
    limit: Duration,
    rounds: BTreeMap<NodeId, Round>,
}

impl Promoter {
    pub(super) fn new(limit: Duration) -> Promoter {
        Promoter { limit, rounds: BTreeMap::new() }
    }

    /// Returns a learner that is to be promoted and has caught up.
    pub(super) fn ready(&mut self, core: &Core, transport: &dyn Transport, now: Instant) -> Option<NodeId> {
        let waits = |member: &&Member| member.promote && !member.votes();
        let members = core.membership();
        if core.role() != Role::Leader || members.is_joint() || !members.members().iter().any(|it| waits(&it))
        {
            // Each round comes here, and clearing an empty tree is not free.
            if !self.rounds.is_empty() {
                self.rounds.clear();
            }
            return None;
        }
        let status = core.status();
        self.rounds.retain(|id, _| members.get(*id).as_ref().is_some_and(waits));
        let mut ready = None;
        for learner in members.members().iter().filter(waits) {
            let matched =
                status.peers.iter().find(|peer| peer.id == learner.id).map_or(0, |peer| peer.match_index);
            let round =
                self.rounds.entry(learner.id).or_insert(Round { began: now, last: status.last.index });
            if matched < round.last {
                continue;
            }
            let limit = self.limit + transport.round_trip(learner.id).unwrap_or_default() * 2;
            let loads = core.is_peer_stalled(learner.id) && !learner.witness;
            if now.saturating_duration_since(round.began) <= limit && !loads {
                ready = ready.or(Some(learner.id));
            }
            *round = Round { began: now, last: status.last.index };
        }
        ready
    }
}
