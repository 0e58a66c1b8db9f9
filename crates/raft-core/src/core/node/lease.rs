//! Leases (thesis §6.4.1): a leader answers reads without a round of messages, because a majority
//! has promised to elect no other one for a while.
//!
//! ```text
//!   leader     round 7 begins at 10.00 s ──► answers of a majority ──► lease until 10.00 s + 4/5 of 300 ms
//!                          │                        ▲
//!   follower               └► promises at 10.01 s ──┘ gives no vote before 10.31 s
//! ```
//!
//! A heartbeat asks for the promise, and its answer says whether it was given; followers of earlier
//! releases never give it. The lease counts from the beginning of the round, which is before any
//! promise was given. It ends a fifth earlier than the promises, so it holds as long as no clock
//! runs more than 10 % faster or slower than real time. That is the most by which Linux lets a time
//! service slew a clock. Times are measured since the boot of the machine, on a clock that
//! continues while the process is stopped or the machine is suspended.
//!
//! These events could break a promise:
//!
//! - *A restart.* A node may have forgotten a promise. So it keeps one from its start on.
//! - *A transfer of the leadership* makes voters ignore their promises. The leader has no lease in
//!   the rest of its term.
//! - *A change of the members.* The lease ends, and begins again with promises of the new members.
//! - *[`Event::Campaign`](crate::core::Event::Campaign)*. It waits until the promise has ended.
//!
//! # The token
//!
//! The read token of the heartbeat carries both question and answer:
//!
//! ```text
//!   bit 63       the promise is given (answers only)
//!   bits 45..63  length of the promise in milliseconds, 0 if none is asked for
//!   bit 44       no round, but a question or report about the state machine, see `stalls`
//!   bits 0..44   number of the round; at 50,000 rounds a second a term could last 11 years
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use crate::core::message::ReadToken;

use super::{Core, RoleState};

const ROUND_BITS: u32 = 45;
const ROUND: ReadToken = (1 << ROUND_BITS) - 1;
const PROMISED: ReadToken = 1 << 63;
const LONGEST_MS: u64 = (1 << (63 - ROUND_BITS)) - 1;

/// Most rounds without an answer of a majority that are kept. A leader that hears from no majority
/// soon steps down.
const MAX_ROUNDS: usize = 2 * super::distance::MAX_READ_ROUNDS as usize;

/// The clock and the promises of a node, in any role.
#[derive(Debug, Default)]
pub(super) struct Promise {
    now: Duration,
    /// The longest promise that this node gives, in milliseconds; 0 if it gives none.
    longest_ms: u64,
    /// The node gives no votes before this time.
    until: Duration,
    /// Whether the node asks for promises when it leads.
    asks: bool,
    /// Whether a requested election waits for the end of a promise.
    campaign_due: bool,
}

/// A leader's lease.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// Rounds that no majority has answered yet, and when they began.
    rounds: VecDeque<(ReadToken, Duration)>,
    /// The beginning of the newest round to which a majority has answered with a promise.
    since: Option<Duration>,
    /// Whether the leader has given up its lease, by asking another node to campaign.
    is_given_up: bool,
}

impl Lease {
    pub(super) fn give_up(&mut self) {
        *self = Lease { is_given_up: true, ..Lease::default() };
    }

    /// Drops the lease, because promises of other members do not count.
    pub(super) fn forget(&mut self) {
        *self = Lease { is_given_up: self.is_given_up, ..Lease::default() };
    }

    fn begin_round(&mut self, round: ReadToken, now: Duration) {
        if self.rounds.len() == MAX_ROUNDS {
            self.rounds.pop_front();
        }
        self.rounds.push_back((round, now));
    }

    /// Called when a majority has promised in answer to `round` or a later one.
    fn confirm(&mut self, round: ReadToken) {
        while let Some((_, began)) = self.rounds.pop_front_if(|(begun, _)| *begun <= round) {
            self.since = self.since.max(Some(began));
        }
    }
}

/// Returns the round in a token.
pub(super) fn round(token: ReadToken) -> ReadToken {
    token & ROUND
}

/// Whether an answer contains a promise.
pub(super) fn is_promised(token: ReadToken) -> bool {
    token & PROMISED != 0
}

impl Core {
    /// Enables leases in this core: it promises to give no vote for an election timeout after a
    /// heartbeat, if the leader asks for that. `asks` says whether it asks when it leads.
    /// `election_timeout` is the shortest one as a time. Call it before the first step, after
    /// [`Core::set_time`].
    pub fn use_leases(&mut self, election_timeout: Duration, asks: bool) {
        let milliseconds = u64::try_from(election_timeout.as_millis()).unwrap_or(u64::MAX);
        self.promise.longest_ms = milliseconds.min(LONGEST_MS);
        self.promise.asks = asks;
        // No promise was given before the first term was durable.
        if self.term > 0 || self.forgotten_term > 0 {
            self.promise.until = self.promise.now + Duration::from_millis(self.promise.longest_ms);
        }
    }

    /// Sets the time since the boot of the machine. Call it before each batch of events, and after
    /// the requests in it were received. Only leases depend on it.
    pub fn set_time(&mut self, now: Duration) {
        self.promise.now = self.promise.now.max(now);
    }

    /// Returns until when the state machine of this node may be read without asking the others: on
    /// the clock of [`Core::set_time`], and for reads that were received before the clock was read.
    /// `None` if the node does not lead, or has no lease.
    pub fn lease_until(&self) -> Option<Duration> {
        let RoleState::Leader(leader) = &self.role else { return None };
        // Until an entry of this term is applied, the state may lack writes that earlier leaders
        // have acknowledged.
        if !leader.has_committed() || self.log.applied() < leader.first_index {
            return None;
        }
        let length = Duration::from_millis(self.promise.longest_ms) * 4 / 5;
        leader.lease.since.map(|since| since + length).filter(|until| *until > self.promise.now)
    }

    /// Whether a promise forbids this node to vote now.
    pub(super) fn has_promised(&self) -> bool {
        self.promise.now < self.promise.until
    }

    /// Called when an election begins: drops a postponed request for one.
    pub(super) fn forget_postponed_campaign(&mut self) {
        self.promise.campaign_due = false;
    }

    /// Postpones a requested election if a promise forbids it now. Returns whether it is postponed.
    pub(super) fn postpones_campaign(&mut self) -> bool {
        self.promise.campaign_due = self.has_promised();
        self.promise.campaign_due
    }

    /// Whether an election was postponed.
    pub(super) fn waits_to_campaign(&self) -> bool {
        self.promise.campaign_due
    }

    /// Takes the postponed election, if it may begin now.
    pub(super) fn take_postponed_campaign(&mut self) -> bool {
        !self.has_promised() && std::mem::take(&mut self.promise.campaign_due)
    }

    /// Returns the answer to a heartbeat with this token, from the leader that this node follows.
    pub(super) fn answer_token(&mut self, token: ReadToken) -> ReadToken {
        let asked = (token & !PROMISED) >> ROUND_BITS;
        // A node whose log is empty may restart in term 0, in which it knows no leader.
        let is_remembered = self.log.persisted() > 0;
        if asked == 0 || asked > self.promise.longest_ms || !is_remembered {
            return token & !PROMISED;
        }
        self.promise.until = self.promise.until.max(self.promise.now + Duration::from_millis(asked));
        self.promise.campaign_due = false;
        token | PROMISED
    }

    /// The token of a heartbeat of this leader.
    pub(super) fn heartbeat_token(&self, round: ReadToken) -> ReadToken {
        let asked = if self.asks_for_lease() { self.promise.longest_ms } else { 0 };
        (round & ROUND) | (asked << ROUND_BITS)
    }

    /// Whether timed heartbeats begin a round even if no read waits for one.
    pub(super) fn asks_for_lease(&self) -> bool {
        let is_given_up = matches!(&self.role, RoleState::Leader(leader) if leader.lease.is_given_up);
        self.promise.asks && self.promise.longest_ms > 0 && !is_given_up
    }

    /// Begins a round of heartbeats.
    pub(super) fn begin_round(&mut self) {
        let (now, asks) = (self.promise.now, self.asks_for_lease());
        let RoleState::Leader(leader) = &mut self.role else { return };
        leader.reads.start_round();
        if asks {
            leader.lease.begin_round(leader.reads.newest(), now);
        }
    }

    /// Extends the lease by the newest promises of a majority.
    pub(super) fn extend_lease(&mut self) {
        let id = self.config.id;
        let RoleState::Leader(leader) = &mut self.role else { return };
        let newest = leader.reads.newest();
        let promised = |peer| if peer == id { Some(newest) } else { leader.promised_round(peer) };
        let round = self.members.current().quorum().committed(promised).min(newest);
        leader.lease.confirm(round);
    }
}
