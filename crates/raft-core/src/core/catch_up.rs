//! Tracks whether a node has caught up since it started. Until then it should not serve clients:
//! its disk may be new, or older than its earlier one.
//!
//! A node has caught up when its state machine holds everything that was committed when the node
//! first received a message of a leader. An append carries the commit index. A heartbeat carries
//! only the part of it that the leader knows this node to hold, which may be nothing. It counts
//! after an election timeout without an append, because then the leader has nothing to send. If an
//! append was only late, it corrects the target.

use super::types::Index;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The first complete commit index of a leader.
    of_leader: Option<Index>,
    /// The commit index of the first heartbeat that counts.
    of_heartbeat: Option<Index>,
    /// Ticks with a leader that has sent heartbeats only.
    quiet_ticks: u32,
    is_done: bool,
}

impl CatchUp {
    /// Notes the commit index of a leader's message. The first one counts.
    pub(super) fn heard(&mut self, commit_index: Index) {
        self.of_leader.get_or_insert(commit_index);
    }

    /// Notes a heartbeat. It counts if the leader has sent nothing else for `timeout_ticks` ticks.
    pub(super) fn heard_heartbeat(&mut self, commit_index: Index, timeout_ticks: u32) {
        if self.quiet_ticks >= timeout_ticks {
            self.of_heartbeat.get_or_insert(commit_index);
        }
    }

    /// Counts a tick, with or without a known leader.
    pub(super) fn tick(&mut self, has_leader: bool) {
        self.quiet_ticks = if has_leader { self.quiet_ticks.saturating_add(1) } else { 0 };
    }

    /// Notes that everything up to `applied` is applied. `is_of_this_term` says whether a leader of
    /// the current term made that entry: the commit index of a new leader may be old, but its first
    /// entry comes after all that is committed.
    pub(super) fn applied(&mut self, applied: Index, is_of_this_term: bool) {
        self.is_done |= is_of_this_term && self.target().is_some_and(|target| applied >= target);
    }

    /// The entry that the node must still apply, if it has heard a leader.
    pub(super) fn target(&self) -> Option<Index> {
        self.of_leader.or(self.of_heartbeat).filter(|_| !self.is_done)
    }

    /// Whether the node has caught up once.
    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }
}
