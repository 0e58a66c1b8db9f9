//! A follower whose state differs from its leader's must not show that state to anybody.
//!
//! The log cannot say which of two states is right. If the follower answered reads, clients would
//! get two answers. If it became the leader, their answer would change without a write.

use std::sync::atomic::Ordering;

use crate::core::Role;

use super::error::ReadError;
use super::handle::Replica;
use super::state_machine::StateMachine;

impl<S: StateMachine> Replica<S> {
    /// While `is_distrusted`, this node gets no read point as a follower, accepts no transfer of
    /// the leadership, and never campaigns. It still votes, and stores and applies the log.
    ///
    /// Set it only on a node whose state differs from that of its leader, so that one node can
    /// always lead. A restart ends it.
    pub fn distrust_state(&self, is_distrusted: bool) {
        self.shared.is_distrusted.store(is_distrusted, Ordering::Relaxed);
    }

    /// Whether [`Replica::distrust_state`] is set, and this node does not lead.
    #[inline]
    pub fn is_distrusted(&self) -> bool {
        self.shared.is_distrusted.load(Ordering::Relaxed) && self.standing().0 != Role::Leader
    }

    #[inline]
    pub(super) fn refuse_distrusted_read(&self) -> Result<(), ReadError> {
        if self.is_distrusted() { Err(ReadError::NotLeader { leader: self.shared.leader() }) } else { Ok(()) }
    }
}
