//! Turns the changes since the last call into effects: one write, one append per peer, one
//! acknowledgement, and the next committed entries, however many events were stepped in between.

use crate::core::effect::Effect;
use crate::core::message::{AppendResponse, Body};
use crate::core::types::HardState;

use super::{Core, RoleState};

/// Most bytes of entries in one write; one entry may exceed it. It limits the data that storage
/// gets at once.
const MAX_WRITE_BYTES: usize = 16 << 20;

impl Core {
    /// Produces all effects that are due. Their order matters only for speed: storage comes first,
    /// because it takes longest.
    pub(super) fn flush(&mut self) {
        if self.failed {
            return;
        }
        self.flush_persist();
        self.flush_replication();
        // The stall is reported first. A leader that saw the acknowledgement first would consider
        // this node ready.
        self.report_stall(false);
        self.flush_acknowledgement();
        self.flush_apply();
        let applied = self.log.applied();
        self.catch_up.applied(applied, self.log.term_at(applied) == Some(self.term));
    }

    /// Reports role, term and leader to the driver, once after each change.
    pub(super) fn announce(&mut self) {
        let current = (self.role(), self.term, self.leader);
        if current != self.announced {
            self.announced = current;
            let (role, term, leader) = current;
            self.effects.push(Effect::RoleChanged { role, term, leader });
        }
    }

    /// Gives storage the data that it does not hold yet. A change of the commit index alone is
    /// written at most once per tick: it is advisory, and every other write carries it anyway.
    fn flush_persist(&mut self) {
        let hard_state = self.hard_state();
        let stored = self.gate.stored();
        let snapshot = self.snapshot.take();
        let runs = self.log.issue(MAX_WRITE_BYTES);
        let promise_moved = (hard_state.term, hard_state.voted_for) != (stored.term, stored.voted_for);
        let must_sync = promise_moved || snapshot.is_some() || !runs.is_empty();
        let commit_due = self.commit_write_due && hard_state != stored;
        self.commit_write_due = false;
        if must_sync || commit_due {
            let hard_state = (hard_state != stored).then_some(hard_state);
            let ticket = self.gate.issue(hard_state, self.log.issued(), must_sync);
            self.effects.push(Effect::Persist {
                ticket,
                hard_state,
                entries: Vec::new(),
                snapshot,
                must_sync,
            });
            self.effect_runs.push_back(runs);
        }
        while self.log.issued() < self.log.last().index {
            self.effect_runs.push_back(self.log.issue(MAX_WRITE_BYTES));
            let entries = Vec::new();
            let ticket = self.gate.issue(None, self.log.issued(), true);
            let rest = Effect::Persist { ticket, hard_state: None, entries, snapshot: None, must_sync: true };
            self.effects.push(rest);
        }
        self.gate.seal();
        self.keep_promises();
    }

    /// The state that storage should hold besides the log.
    pub(super) fn hard_state(&self) -> HardState {
        // The stored commit index is never ahead of the durable log. Otherwise, after a crash in
        // the middle of a write, it would cover an old entry that the rest of the write was to
        // replace.
        let commit_index = self.log.applicable();
        HardState { term: self.term, voted_for: self.voted_for, commit_index }
    }

    /// Answers the leader, once for all appends of this batch, when the received entries are
    /// durable.
    fn flush_acknowledgement(&mut self) {
        let RoleState::Follower(follower) = &mut self.role else { return };
        let Some(leader) = self.leader else { return };
        if !self.gate.term_is_durable() {
            return;
        }
        if let Some(match_index) = follower.acknowledge(self.log.persisted()) {
            self.send(leader, Body::AppendResponse(AppendResponse::Accepted { match_index }));
        }
    }

    /// Passes committed entries to the state machine while it keeps up.
    fn flush_apply(&mut self) {
        let max_bytes = self.config.max_apply_bytes;
        while self.log.applying() < self.log.applicable()
            && self.log.bytes_between(self.log.applied(), self.log.applying()) < max_bytes as u64
        {
            self.effect_runs.push_back(self.log.hand_out(max_bytes));
            self.effects.push(Effect::Apply { entries: Vec::new() });
        }
    }
}
