//! The question for a read point, its answers, and the rule that decides it.
//!
//! ```text
//!   asker in term 7 ── question ──► leader   answers at once: commit index 90, term 7
//!                   └─ question ──► voters   answer at once: term 7
//! ```
//!
//! The index is a read point if a majority, the leader and the asker included, was still in the
//! leader's term after the question was asked. A later leader needs the vote of one of them, so
//! none existed at that time (thesis §6.4). With three voters, leader and asker are a majority, and
//! no other node is asked.
//!
//! The majority must be one of the *leader's* list of members, since only that one overlaps with
//! the majority of the next leader. So the question has a fingerprint of the asker's voters. If the
//! leader has others, or has not committed an entry of its term, it confirms the index with a round
//! of heartbeats before it answers.

use std::time::Duration;

use fiber_runtime::sim::SplitMix64;

use crate::core::{Body, HeartbeatResponse, Index, Membership, Message, NodeId, Term, VoteResult};

/// A question for a read point, or an answer. See
/// [`Transport::send_read`](crate::replica::Transport::send_read), and
/// [`codec::encode_read`](crate::replica::codec::encode_read) for its binary form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadMessage {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's term.
    pub(in crate::replica) term: Term,
    /// Identifies the question. Each start of a node counts from a random number, so that an answer
    /// to an earlier start fits no question.
    pub(in crate::replica) serial: u64,
    pub(in crate::replica) body: ReadBody,
}

/// The kinds of [`ReadMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replica) enum ReadBody {
    /// With `wants_round` the leader confirms its answer, because the asker cannot.
    Question { voters: u64, wants_round: bool },
    /// The answer of a node that does not lead: only its term.
    Term,
    /// The answer of the leader.
    Index { index: Index, stamp: u64, proof: Proof },
}

/// What the leader knows about its own leadership when it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::replica) enum Proof {
    /// Nothing: the asker counts the voters.
    None,
    /// It has a lease.
    Lease,
    /// A majority has answered a heartbeat since the question arrived.
    Round,
}

impl ReadMessage {
    /// Returns the message if its sender may count in a majority, which `counts` decides as for the
    /// answer to a heartbeat. Otherwise a question needs a round, and a term is dropped.
    pub(in crate::replica) fn filtered(self, counts: impl FnOnce(&Message) -> bool) -> Option<ReadMessage> {
        let body = Body::HeartbeatResponse(HeartbeatResponse { read_token: 0 });
        let echo = Message { from: self.from, to: self.to, term: self.term, body };
        match self.body {
            ReadBody::Index { .. } => Some(self),
            _ if counts(&echo) => Some(self),
            ReadBody::Question { voters, .. } => {
                Some(ReadMessage { body: ReadBody::Question { voters, wants_round: true }, ..self })
            }
            ReadBody::Term => None,
        }
    }
}

/// Returns a number that differs for lists with other majorities or other data directories.
pub(super) fn fingerprint(members: &Membership) -> u64 {
    let voters = members.members().iter().filter(|member| members.quorum().contains(member.id));
    let numbers = voters.flat_map(|voter| [voter.id.0, voter.standing as u64, voter.incarnation]);
    numbers.fold(members.is_joint().into(), |sum, number| {
        SplitMix64::mix(sum.wrapping_add(SplitMix64::STEP) ^ number)
    })
}

/// Whether these nodes are a majority, in both halves of a joint membership.
pub(super) fn is_majority(members: &Membership, nodes: &[NodeId]) -> bool {
    !members.is_empty() && members.quorum().vote(|id| Some(nodes.contains(&id))) == VoteResult::Won
}

/// How long a question waits for its answers before it is sent again.
pub(super) fn resend_timeout(round_trip: Duration, heartbeat: Duration) -> Duration {
    (round_trip + heartbeat) * 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{Member, Standing};

    fn voters(ids: &[u64]) -> Membership {
        Membership::of_voters(&ids.iter().copied().map(NodeId).collect::<Vec<_>>())
    }

    #[test]
    fn a_joint_membership_needs_both_majorities() {
        let joint = voters(&[1, 2, 3]).enter(&voters(&[3, 4, 5]), true).unwrap();
        assert!(!is_majority(&joint, &[1, 2, 3].map(NodeId)));
        assert!(!is_majority(&joint, &[3, 4, 5].map(NodeId)));
        assert!(is_majority(&joint, &[2, 3, 4].map(NodeId)));
        assert!(!is_majority(&Membership::default(), &[NodeId(1)]));
    }

    #[test]
    fn the_fingerprint_shows_voters_and_their_directories_and_nothing_else() {
        let three = voters(&[1, 2, 3]);
        let changed = |member: Member| {
            let mut members = three.clone();
            members.set(member);
            fingerprint(&members) != fingerprint(&three)
        };
        let mut third = Member::new(NodeId(3)).with(Standing::Voter);
        third.priority = 1;
        assert!(!changed(third.clone()) && !changed(Member::new(NodeId(4))));
        third.incarnation = 9;
        assert!(changed(third) && changed(Member::new(NodeId(3))));
        assert!(changed(Member::new(NodeId(4)).with(Standing::Voter)));
    }

    #[test]
    fn a_directory_that_does_not_count_confirms_no_read() {
        let message = |body| ReadMessage { from: NodeId(1), to: NodeId(2), term: 3, serial: 4, body };
        let question = |wants_round| message(ReadBody::Question { voters: 5, wants_round });
        assert_eq!(question(false).filtered(|_| true), Some(question(false)));
        assert_eq!(question(false).filtered(|_| false), Some(question(true)));
        assert_eq!(message(ReadBody::Term).filtered(|_| false), None);
    }
}
