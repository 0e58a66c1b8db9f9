//! Elections (paper §5.2): an optional question whether one could be won (PreVote, thesis §9.6),
//! then the vote.
//!
//! ```text
//!   Follower ──timeout──► PreCandidate ──majority would──► Candidate ──own vote durable──► asks for votes
//!       ▲                      │  ▲                            │                              │
//!       └── majority would not ┘  └────────── timeout ─────────┘         majority votes ──► Leader
//! ```
//!
//! A candidate asks for votes only after its own vote is durable. Asking earlier is not safe when
//! messages may be late. A node could ask, crash before it had stored the term, and restart with a
//! shorter log. It would then campaign in the same term again, and could count a vote that was
//! given to the longer log.
//!
//! # Slow disks
//!
//! An election takes two syncs, the candidate's and the voters'. Each may take longer than an
//! election timeout, and a candidate that gives up too early never wins. Therefore:
//!
//! - A node whose disk is busy does not campaign, and answers no to a PreVote. So at least one
//!   majority of the nodes has a vote left for the first candidate that asks.
//! - A candidate waits for votes twice as long as its own vote took, in addition to the election
//!   timeout.
//! - A vote counts until its term ends or has a leader, even if the candidate no longer waits for
//!   it.

use crate::core::gate::Promise;
use crate::core::message::{Body, RequestVote, VoteResponse};
use crate::core::quorum::VoteResult;
use crate::core::types::{NodeId, Term};

use super::{Core, RoleState, TERM_LIMIT};

/// Most election timeouts that a candidate waits longer because of its own slow disk.
const MAX_EXTRA_TIMEOUTS: u32 = 16;

/// The answers to one election or PreVote.
#[derive(Debug, Default)]
pub(super) struct Ballot {
    answers: Vec<(NodeId, bool)>,
}

impl Ballot {
    /// Notes an answer; the first one of a node counts.
    fn note(&mut self, id: NodeId, granted: bool) {
        if self.answer(id).is_none() {
            self.answers.push((id, granted));
        }
    }

    fn answer(&self, id: NodeId) -> Option<bool> {
        self.answers.iter().find(|(from, _)| *from == id).map(|(_, granted)| *granted)
    }
}

impl Core {
    /// Starts an election on request of the driver, as soon as no promise forbids it. A node that
    /// may not campaign continues to follow its leader.
    pub(super) fn campaign_unless_leader(&mut self) {
        if !matches!(self.role, RoleState::Leader(_)) && self.may_campaign() && !self.postpones_campaign() {
            self.campaign(false);
        }
    }

    /// Starts an election at once if this node is the only voter, both of the committed members and
    /// of its configuration. No other node can lead or hold a lease then. If the configuration
    /// names other voters, the list may be an old one, and they get an election timeout to say so.
    #[cfg(feature = "replica")]
    pub(crate) fn campaign_if_alone(&mut self) {
        let is_committed = self.members.index() <= self.log.commit();
        if self.is_only_voter() && is_committed && self.config.voters == [self.config.id] {
            self.campaign(false);
            self.announce();
        }
    }

    pub(super) fn is_only_voter(&self) -> bool {
        self.membership().quorum().voters().eq([self.config.id])
    }

    pub(super) fn may_campaign(&self) -> bool {
        self.remembers()
            && self.is_listed_directory()
            && self.members.may_campaign(self.config.id)
            && !self.apply_watch.is_distrusted
    }

    /// Starts an election. With PreVote it asks first, unless the leader itself requested the
    /// election.
    pub(super) fn campaign(&mut self, leader_transfer: bool) {
        self.forget_postponed_campaign();
        self.reset_election_timer();
        // A node that does not vote does not campaign. Neither does a node in the last possible
        // term, which only a faulty peer can cause.
        if !self.may_campaign() || self.term + 1 >= TERM_LIMIT {
            self.leader = None;
            return;
        }
        if self.config.pre_vote && !leader_transfer {
            self.leader = None;
            self.role = RoleState::PreCandidate(Ballot::default());
            self.ask_for_votes(self.term + 1, true, false);
            self.count_pre_vote(self.config.id, true);
        } else {
            self.become_candidate(leader_transfer);
        }
    }

    fn become_candidate(&mut self, leader_transfer: bool) {
        self.set_term(self.term + 1);
        self.voted_for = Some(self.config.id);
        self.leader = None;
        self.role = RoleState::Candidate { leader_transfer };
        self.reset_election_timer();
        self.gate.promise(Promise::OwnVote(self.term));
    }

    /// Called when the own vote of the current term is durable: it counts, and the others may be
    /// asked.
    pub(super) fn count_own_vote(&mut self) {
        let RoleState::Candidate { leader_transfer } = self.role else { return };
        let took = self.election_elapsed.min(MAX_EXTRA_TIMEOUTS / 2 * self.config.election_ticks);
        self.reset_election_timer();
        self.election_timeout += 2 * took;
        self.votes = Some(Ballot::default());
        self.ask_for_votes(self.term, false, leader_transfer);
        self.count_vote(self.config.id, true);
    }

    fn ask_for_votes(&mut self, term: Term, pre_vote: bool, leader_transfer: bool) {
        let request = RequestVote { last: self.log.last(), pre_vote, leader_transfer };
        for peer in self.members.current().quorum().voters().filter(|peer| *peer != self.config.id) {
            let mut message = self.message(peer, Body::RequestVote(request));
            message.term = term;
            self.effects.push(super::Effect::Send(message));
        }
    }

    /// Handles an answer of the current term, or a granted PreVote of a later one.
    pub(super) fn handle_vote_response(&mut self, from: NodeId, term: Term, response: VoteResponse) {
        if !response.pre_vote {
            self.count_vote(from, response.granted);
        } else if !response.granted || term == self.term + 1 {
            self.count_pre_vote(from, response.granted);
        }
    }

    fn count_pre_vote(&mut self, from: NodeId, granted: bool) {
        let RoleState::PreCandidate(ballot) = &mut self.role else { return };
        ballot.note(from, granted);
        match self.members.current().quorum().vote(|id| ballot.answer(id)) {
            VoteResult::Pending => {}
            VoteResult::Lost => self.become_follower(self.term, None),
            VoteResult::Won => self.become_candidate(false),
        }
    }

    /// Counts a vote of the current term.
    fn count_vote(&mut self, from: NodeId, granted: bool) {
        let Some(ballot) = self.votes.as_mut().filter(|_| self.leader.is_none()) else { return };
        ballot.note(from, granted);
        match self.members.current().quorum().vote(|id| ballot.answer(id)) {
            VoteResult::Won => self.become_leader(),
            VoteResult::Lost if matches!(self.role, RoleState::Candidate { .. }) => {
                self.become_follower(self.term, None);
            }
            VoteResult::Lost | VoteResult::Pending => {}
        }
    }
}
