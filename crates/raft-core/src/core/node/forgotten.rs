//! A node that has lost its data directory and returns with an empty one.
//!
//! It has forgotten two kinds of promises: votes, and acknowledgements of entries. Neither may be
//! broken.
//!
//! - *Votes.* Its new directory begins in a term that is later than all of its old votes. The
//!   driver asks all other nodes for their terms and starts with a higher one: every candidate that
//!   got a vote of this node has stored the term of that vote. So no leader of an old term gets an
//!   acknowledgement from this node, and the node does not vote twice in a term.
//! - *Acknowledged entries.* It gives no vote, and does not campaign, until its log ends with an
//!   entry of a term in which it had not voted before ([`Core::withhold_votes`]). The leader of
//!   that term was elected without this node. So the majority that elected it has a node in common
//!   with every majority that this node was part of, even without this node itself. The leader's
//!   first entry therefore comes after everything that was committed.
//!
//! The first rule alone is not enough: an empty node could elect another node that lacks entries
//! which the two others had committed. Neither is the second: the node could acknowledge entries to
//! an old leader after it had elected a new one.

use crate::core::types::Term;

use super::Core;

impl Core {
    /// Withholds votes and candidacies because an earlier data directory of this node is lost,
    /// which may have voted in terms up to `term`. They are withheld until the log ends with an
    /// entry of a later term. Call it before the first step, after every start from the new
    /// directory.
    pub fn withhold_votes(&mut self, term: Term) {
        (self.forgotten_term, self.withholds_votes) = (term, true);
    }

    /// As [`Core::withhold_votes`], for a node that votes nevertheless, because the driver knows
    /// that no majority depends on what the node has forgotten. It still does not campaign: a node
    /// without data must never lead one that has some.
    pub fn note_loss(&mut self, term: Term) {
        (self.forgotten_term, self.withholds_votes) = (term, false);
    }

    /// Lets this node campaign only while its list of members has one of these incarnations for it,
    /// or none. A new data directory replays the lists in which an earlier one was a voter.
    /// Lists below the [version](crate::core::Membership::application) `since` are not checked.
    pub fn campaign_only_as(&mut self, incarnations: &[u64], since: u16) {
        self.incarnations = (incarnations.to_vec(), since);
    }

    pub(super) fn is_listed_directory(&self) -> bool {
        let ((own, since), members) = (&self.incarnations, self.membership());
        let listed = members.get(self.config.id).map_or(0, |member| member.incarnation);
        listed == 0 || own.is_empty() || own.contains(&listed) || members.application() < *since
    }

    /// Whether this node holds all committed entries that it has ever acknowledged.
    pub fn remembers(&self) -> bool {
        self.forgotten_term == 0 || self.log.last().term > self.forgotten_term
    }

    pub(super) fn may_vote(&self) -> bool {
        !self.withholds_votes || self.remembers()
    }
}
