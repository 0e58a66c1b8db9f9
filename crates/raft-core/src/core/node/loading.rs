//! A node whose state machine has much left to apply cannot serve, although its log is complete.
//! So it is not made the leader or a voter: it counts as [stalled](super::stalls).
//!
//! The backlog is measured in rounds. A round ends when the state machine has applied what was
//! committed when the round began.
//!
//! | the node | from | until |
//! |---|---|---|
//! | *loads* | a start with entries to apply, or the arrival of a snapshot | a round is short |
//! | *lags* | a long round | a round is short |
//!
//! A shorter backlog is not reported. A node that is asked to take over applies it first, while
//! the leader still leads. None of this affects safety.

use crate::core::types::Index;

use super::{Core, RoleState};

/// The number of election timeouts from which a round counts as long.
const LONG_ROUND_TIMEOUTS: u32 = 3;

/// The current round.
#[derive(Debug)]
pub(super) struct ApplyRound {
    /// The entry that ends it.
    last: Index,
    ticks: u32,
    loads: bool,
    lags: bool,
}

/// A request of the leader to campaign, which waits for the state machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct TakeOver {
    /// The entry that must be applied first.
    index: Index,
    /// Ticks until it is dropped. The leader repeats it with each heartbeat.
    ticks: u32,
}

impl ApplyRound {
    /// The first round of a state machine at `applied` that must load everything up to `last`.
    pub(super) fn loading(applied: Index, last: Index) -> ApplyRound {
        ApplyRound { last, ticks: 0, loads: applied < last, lags: false }
    }
}

impl Core {
    /// If this node loads: the entry that it must apply before it can serve. After a start, that
    /// includes what its leader has committed.
    pub(crate) fn loads_until(&self) -> Option<Index> {
        let of_leader = self.catch_up.target().filter(|_| self.leader.is_some());
        let of_leader = of_leader.filter(|target| self.log.applied() < *target);
        of_leader.max(self.apply_round.loads.then(|| self.log.commit()))
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.apply_round.lags || self.loads_until().is_some()
    }

    pub(super) fn tick_apply_round(&mut self) {
        if self.log.applied() < self.apply_round.last {
            let round = &mut self.apply_round;
            round.ticks = round.ticks.saturating_add(1);
            round.lags |= round.ticks >= self.config.election_ticks.saturating_mul(LONG_ROUND_TIMEOUTS);
        }
        self.end_apply_round();
        if let RoleState::Follower(follower) = &mut self.role {
            let expire = |it: TakeOver| Some(TakeOver { ticks: it.ticks.checked_sub(1)?, ..it });
            follower.take_over = follower.take_over.and_then(expire);
        }
    }

    /// Begins the next round if the state machine has reached the end of the current one.
    pub(super) fn end_apply_round(&mut self) {
        let applied = self.log.applied();
        if applied < self.apply_round.last {
            return;
        }
        let last = self.log.applicable();
        let was_long =
            self.apply_round.ticks >= self.config.election_ticks.saturating_mul(LONG_ROUND_TIMEOUTS);
        let lags = was_long && applied < last;
        self.apply_round = ApplyRound { last, ticks: 0, loads: self.apply_round.loads && lags, lags };
    }

    /// Handles the leader's request to take over the leadership (thesis §3.10).
    pub(super) fn handle_timeout_now(&mut self) {
        let index = if self.apply_watch.is_on() { self.log.applicable() } else { 0 };
        // Under a witness no client is served, so even a stalled data node takes over. One that
        // stands back would stop the catch-up of a better one, so it waits until its rest is ended.
        let relieves_witness =
            self.witness.is_none() && self.leader.is_some_and(|id| self.is_listed_witness(id));
        let accepts = relieves_witness && !self.links.stands_back() || !self.is_stalled();
        let RoleState::Follower(follower) = &mut self.role else { return };
        follower.take_over = accepts.then_some(TakeOver { index, ticks: self.config.heartbeat_ticks });
        self.take_over_if_applied();
    }

    #[cfg(feature = "replica")]
    pub(super) fn waits_to_take_over(&self) -> bool {
        matches!(&self.role, RoleState::Follower(follower) if follower.take_over.is_some())
    }

    pub(super) fn take_over_if_applied(&mut self) {
        let RoleState::Follower(follower) = &mut self.role else { return };
        let due = follower.take_over.take_if(|it| it.index <= self.log.applied());
        if due.is_some() {
            self.campaign(true);
        }
    }
}
