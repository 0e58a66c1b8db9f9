//! Which Raft messages reach the replica. Pure, and independent of the rules: whatever a node has
//! decided about itself, the others count it only with the directory that their own list has.
//!
//! Raft is safe if each majority is counted by the list of the node that counts. So answers of any
//! other directory are dropped. Its requests pass only if they show that the own list may be the
//! older one: a node that was away must follow and elect directories that it does not know yet.

use crate::core::{Body, EntryId, Message};

use super::facts::recency;

/// The elections in which a node takes part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Votes {
    /// None. A node begins so, until it has asked the others about its directory.
    #[default]
    None,
    /// The elections of candidates, itself included, whose log ends with this entry or a later one.
    From(EntryId),
}

/// Whether the message is no part of an election that the node stays out of. `last` ends its log.
#[inline]
pub(crate) fn may_vote(votes: Votes, last: EntryId, message: &Message) -> bool {
    match (&message.body, votes) {
        (Body::RequestVote(_) | Body::VoteResponse(_) | Body::TimeoutNow, Votes::None) => false,
        (Body::RequestVote(request), Votes::From(floor)) => recency(request.last) >= recency(floor),
        (Body::VoteResponse(_) | Body::TimeoutNow, Votes::From(floor)) => recency(last) >= recency(floor),
        _ => true,
    }
}

/// Whether a message passes although the list has another directory for its sender. `last` ends the
/// log of the receiver.
#[inline]
pub(crate) fn passes_unlisted(last: EntryId, message: &Message) -> bool {
    match &message.body {
        // The core refuses a leader of an old term, and its answer must end that term.
        Body::AppendEntries(_) | Body::Heartbeat(_) | Body::TimeoutNow => true,
        Body::RequestVote(request) => recency(request.last) > recency(last),
        Body::VoteResponse(_) | Body::AppendResponse(_) | Body::HeartbeatResponse(_) => false,
    }
}
