//! Timeouts on far links: they follow the round-trip time (RTT) to the farthest voter.
//!
//! The gap between two heartbeats does not grow with the distance, so a follower notices a dead
//! leader as soon as on a near link. Everything that waits for an *answer* waits longer:
//!
//! | what | ticks, with an election timeout of E |
//! |---|---|
//! | a follower that knows its leader | E to 2 E |
//! | any node without a leader, before it campaigns again | E + 2 RTT to 2 E + 4 RTT |
//! | CheckQuorum, a transfer of the leadership | E + 3 RTT |
//!
//! # Split votes
//!
//! All followers miss their leader within E, which may be less than a message takes. So their
//! PreVotes cross, all are granted, and the votes would be split. Two rules prevent that:
//!
//! - A node that grants a PreVote does not campaign until the request for its vote can have
//!   arrived.
//! - A pre-candidate that grants the PreVote of a better one gives up. The better one has the
//!   longer log, else the higher priority, else the lower number.
//!
//! None of this affects safety. Leases do not depend on the RTT, see `lease`. With an RTT below one
//! tick, all timeouts are those of the configuration.

use std::cmp::Reverse;
use std::time::Duration;

use crate::core::types::{EntryId, NodeId};

use super::{Core, RoleState};

/// Below this RTT one round of reads is in flight at a time: the next one gathers more reads.
const NEAR: Duration = Duration::from_millis(4);

/// The most rounds of reads in flight. Further reads wait for the next round.
pub(super) const MAX_READ_ROUNDS: u64 = 128;

/// The distance to the farthest voter.
#[derive(Debug, Default)]
pub(super) struct Distance {
    round_trip: Duration,
    /// The round-trip time in whole ticks.
    ticks: u32,
    /// Ticks for which this node leaves the election to another one.
    pub(super) holds_back: u32,
}

impl Distance {
    /// The round-trip time in whole ticks.
    pub(super) fn ticks(&self) -> u32 {
        self.ticks
    }
}

impl Core {
    /// The longest round-trip time that timeouts follow. Retransmissions and queues look like
    /// distance, so without this limit one impaired node would delay the failovers of all others.
    pub const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);

    /// Sets the round-trip time to the farthest voter, which is zero by default. `tick` is the
    /// length of a tick. Timeouts that wait for answers grow with it, up to
    /// [`Core::MAX_ROUND_TRIP`], and more rounds of reads are in flight. It may be called at any
    /// time, and safety does not depend on it.
    pub fn set_round_trip(&mut self, round_trip: Duration, tick: Duration) {
        let round_trip = round_trip.min(Core::MAX_ROUND_TRIP);
        let ticks = round_trip.as_nanos().checked_div(tick.as_nanos()).unwrap_or(0);
        self.distance.round_trip = round_trip;
        self.distance.ticks = u16::try_from(ticks).unwrap_or(u16::MAX).into();
    }

    /// The time of [`Core::set_round_trip`].
    pub(crate) fn round_trip(&self) -> Duration {
        self.distance.round_trip
    }

    /// How many rounds of reads may be in flight: one for each millisecond of a far link.
    pub(crate) fn read_rounds(&self) -> u64 {
        let round_trip = self.round_trip();
        if round_trip < NEAR { 1 } else { (round_trip.as_millis() as u64).min(MAX_READ_ROUNDS) }
    }

    /// Whether a round trip takes a tick or more.
    pub(super) fn is_far(&self) -> bool {
        self.distance.ticks > 0
    }

    /// Ticks within which a peer that works answers.
    pub(super) fn timeout_ticks(&self) -> u32 {
        self.config.election_ticks.saturating_add(3 * self.distance.ticks)
    }

    /// Ticks until this node campaigns, unless it hears a leader before.
    pub(super) fn ticks_until_campaign(&self) -> u32 {
        let mut timeout = self.election_timeout.saturating_add(self.campaign_delay());
        if self.leader.is_none() {
            // The random part of the timeout is stretched, too.
            let shortest = u64::from(self.config.election_ticks);
            let drawn = u64::from(timeout).saturating_sub(shortest).min(shortest);
            let longer = 2 * u64::from(self.distance.ticks) * (shortest + drawn) / shortest;
            timeout = timeout.saturating_add(longer as u32);
        }
        timeout.saturating_sub(self.election_elapsed).max(self.distance.holds_back)
    }

    /// Called when this node has granted the PreVote of `rival`, whose log ends at `last`.
    pub(super) fn make_way_for(&mut self, rival: NodeId, last: EntryId) {
        if !self.is_far() {
            return;
        }
        self.distance.holds_back = self.distance.ticks * 3 / 2 + self.config.heartbeat_ticks;
        let rank = |id: NodeId, last: EntryId| {
            let priority = self.membership().get(id).map_or(0, |member| member.priority);
            (last.term, last.index, priority, Reverse(id))
        };
        let is_better = rank(rival, last) > rank(self.config.id, self.log.last());
        if is_better && matches!(self.role, RoleState::PreCandidate(_)) {
            self.become_follower(self.term, None);
        }
    }
}
