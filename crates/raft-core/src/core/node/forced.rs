//! Elections that an operator has forced, and the nodes that return after one.
//!
//! A leader that was elected with the vote of an emptied node may lack committed entries. A node
//! that has them cannot distinguish them from uncommitted ones, because its stored commit index
//! lags. So the log itself records such an election: its term is at least [`FORCED_TERM_GAP`] above
//! the earlier ones. A node stops rather than give up entries from before that gap.
//!
//! ```text
//!   the node that returns    2 2 2 2 2 2      the last three may be committed
//!   the forced leader        2 2 2 16777219
//! ```

use crate::core::effect::Invariant;
use crate::core::types::{Entry, EntryId, Term};

use super::Core;

/// A driver that forces an election raises the term by at least this much. It raises terms by far
/// less for any other reason.
pub const FORCED_TERM_GAP: Term = 1 << 24;

impl Invariant {
    /// Whether the cluster has gone on without entries of this node that are or may be committed.
    /// The directory still has them.
    pub fn is_overruled(&self) -> bool {
        self.is_overruled
    }
}

impl Core {
    /// Makes the node stop when a leader would remove entries from before a forced election: see
    /// [`FORCED_TERM_GAP`] and [`Invariant::is_overruled`]. Call it before the first step.
    pub fn guard_against_forced_leaders(&mut self) {
        self.agreed_term = Some(0);
    }

    /// Notes that the leader of this term has the whole log of this node.
    pub(super) fn note_agreement(&mut self) {
        self.agreed_term = self.agreed_term.map(|_| self.term);
    }

    /// Ends the node unless `entries`, which conflict with its log, may replace the end of it.
    pub(super) fn fail_if_cut_by_force(&mut self, entries: &[Entry]) {
        if !entries.iter().any(|entry| self.may_give_way_to(entry.id)) {
            self.fail_by_force(entries[0].id);
        }
    }

    /// Ends the node unless a snapshot up to `last` may replace its log. A snapshot from after a
    /// forced election does not show whether it includes that log.
    pub(super) fn fail_if_replaced_by_force(&mut self, last: EntryId) {
        if last.index > self.log.commit() && !self.log.contains(last) && !self.may_give_way_to(last) {
            self.fail_by_force(last);
        }
    }

    /// Whether a leader with the entry `id` has all committed entries of this node (paper §5.4.1).
    fn may_give_way_to(&self, id: EntryId) -> bool {
        let last = self.log.last();
        let Some(agreed_term) = self.agreed_term.filter(|_| last.index > 0) else { return true };
        // The nodes that were thought lost may have had further terms.
        let gap_begins = last.term.max(agreed_term).max(self.forgotten_term) + FORCED_TERM_GAP / 2;
        self.term < gap_begins || (last.term..gap_begins).contains(&id.term)
    }

    /// Ends the node, because the leader would replace entries that are or may be committed.
    pub(super) fn fail_as_overruled(&mut self, message: String) {
        self.fail(Invariant { message, is_overruled: true });
    }

    fn fail_by_force(&mut self, id: EntryId) {
        let last = self.log.last();
        self.fail_as_overruled(format!(
            "after a forced election, the leader's entry {} (term {}) possibly replaces a committed one: the log of this node ends \
             with entry {} (term {})",
            id.index, id.term, last.index, last.term
        ));
    }
}
