//! A leader whose links keep writes waiting gives way to a voter whose links are faster.
//!
//! A [trial](super::links) travels behind the entries, and its echo behind the forwarded requests.
//! So it takes as long as a write waits for the network, whatever the cause is. A link is *slow*
//! while its trials take [`SLOW`] and two round trips.
//!
//! A leader cannot distinguish its own narrow link from an overload of all links. So it lets the
//! voters try theirs:
//!
//! ```text
//!   leader   no majority without slow links ──► asks with each heartbeat ───────► gives way
//!                                                │ "I send at most R"         ▲
//!   voter                                        └─► trials at 4 R pass ─► offer
//! ```
//!
//! | the leader's trials take | an offer of | the leader |
//! |---|---|---|
//! | less than their timeout | a data node that can serve | transfers, and steps down if that fails |
//! | less than their timeout | only data nodes that are far behind | steps down, so that a witness or another node feeds them |
//! | their timeout | any voter, also a witness | steps down |
//!
//! The former leader stands back until its own trials pass at 2 R, or for [`LONGEST_REST`]. None of
//! this affects safety.

use std::time::Duration;

use crate::core::membership::Member;
use crate::core::progress::{Progress, ReplicationState};
use crate::core::quorum::VoteResult;
use crate::core::types::NodeId;

use super::appends::WITNESS_WINDOW_BYTES;
use super::links::{Link, RETRY, TRIAL_BYTES};
use super::{Core, RoleState};

/// A trial that takes this long, beside two round trips, is slow. One lost packet costs less.
const SLOW: Duration = Duration::from_millis(500);

/// How much faster a voter must be. It sends to one node less than the leader, which may make it
/// twice as fast on an equal link.
const FACTOR: u64 = 4;

/// The trials in a row that must be fast. A single one may pass a lossy link by chance.
const PASSES: u32 = 4;

/// The pause after a trial that is not fast doubles this often, from a quarter of a second to 16 s.
/// So trials add little to an overload.
const MAX_MISSES: u32 = 7;

/// A node that has given way tries its links again after this time at the earliest.
const SHORTEST_REST: Duration = Duration::from_secs(8);

/// It may lead again after this time in any case, because the others may be no faster by then.
const LONGEST_REST: Duration = Duration::from_secs(3600);

/// The speed of this node's links as a whole. All times are ticks.
#[derive(Debug, Default)]
pub(super) struct Speed {
    /// On a leader: the time in which it had no majority without slow links, less the time in which
    /// it had one.
    overdue: u32,
    /// The rate for which the leader has asked.
    asked: Option<Demand>,
    /// The rate that ends the rest of a node that has given way.
    rest: Option<Demand>,
}

/// A rate that the links of this node are to show.
#[derive(Clone, Copy, Debug)]
struct Demand {
    bytes_per_second: u64,
    /// The ticks until it expires.
    left: u32,
}

/// The trials that show a rate: each has `bytes`, and is fast if it takes at most `ticks`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub(super) bytes: u64,
    ticks: u32,
}

/// The speed of the link to one voter.
#[derive(Debug, Default)]
pub(super) struct Timing {
    /// The trial that is on its way.
    current: Option<Wait>,
    /// The last trial if it was slow, or the current one once it is slower.
    slow: Option<Wait>,
    /// On a leader: the bytes of entries in flight, and all that the voter has acknowledged.
    in_flight: u64,
    acknowledged: u64,
    /// The last number of `Core::set_reported_bytes`.
    #[cfg(feature = "replica")]
    reported_bytes: Option<u64>,
    /// On a leader: the ticks for which the voter's offer still counts.
    offer: u32,
    /// On other nodes: the trials in a row that were fast, or were not.
    passes: u32,
    misses: u32,
    /// [`Goal::bytes`] at the last trial.
    goal_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    ticks: u32,
    /// The link has carried at most this much in that time.
    bytes: u64,
    /// [`Timing::acknowledged`] when the trial was sent.
    acknowledged: u64,
    /// The first and the last report of the voter in that time.
    reports: Option<[Report; 2]>,
}

/// After `ticks` of a wait, the voter had reported `bytes` in all.
#[derive(Clone, Copy, Debug)]
struct Report {
    ticks: u32,
    bytes: u64,
}

impl Wait {
    /// The most bytes that the link carries in `second` ticks. What was sent says little about that
    /// until it has arrived, so reports count if they span a second.
    fn rate(&self, second: u32) -> u64 {
        let rate = |bytes: u64, ticks: u32| bytes.saturating_mul(second.into()) / u64::from(ticks);
        let most = rate(self.bytes, self.ticks);
        match self.reports {
            Some([first, last]) if last.ticks - first.ticks >= second => {
                most.min(rate(last.bytes.wrapping_sub(first.bytes), last.ticks - first.ticks))
            }
            _ => most,
        }
    }
}

impl Speed {
    pub(super) fn rests(&self) -> bool {
        self.rest.is_some()
    }

    pub(super) fn end_rest(&mut self) {
        self.rest = None;
    }

    pub(super) fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    pub(super) fn tick(&mut self) {
        let expire = |it: Demand| Some(Demand { left: it.left.checked_sub(1)?, ..it });
        self.asked = self.asked.and_then(expire);
        self.rest = self.rest.and_then(expire);
    }
}

impl Timing {
    /// Follows what the leader knows about the voter. A snapshot counts as `chunk_bytes`.
    pub(super) fn follow(&mut self, progress: &Progress, chunk_bytes: u64) {
        let is_chunked = progress.state == ReplicationState::Snapshot;
        self.in_flight = if is_chunked { chunk_bytes } else { progress.inflight_bytes() };
        self.acknowledged = progress.acknowledged_bytes();
        self.offer = self.offer.saturating_sub(1);
    }

    /// Notes that a trial of `bytes` is sent, of which its goal asks for `goal_bytes`. The
    /// repetition of a trial begins no new wait.
    pub(super) fn begin(&mut self, bytes: u64, goal_bytes: u64) {
        if self.current.is_none() {
            let acknowledged = self.acknowledged;
            self.current =
                Some(Wait { ticks: 0, bytes: self.in_flight + bytes, acknowledged, reports: None });
            self.goal_bytes = goal_bytes;
        }
    }

    #[cfg(feature = "replica")]
    pub(super) fn note_reported_bytes(&mut self, bytes: u64) {
        let has_grown = self.reported_bytes.replace(bytes).is_some_and(|before| before != bytes);
        if let Some(wait) = self.current.as_mut().filter(|_| has_grown) {
            let report = Report { ticks: wait.ticks, bytes };
            wait.reports.get_or_insert([report; 2])[1] = report;
        }
    }

    /// Counts a tick. A trial is slow from `slow_ticks` on.
    pub(super) fn tick(&mut self, slow_ticks: u32, goal: Option<Goal>) {
        let Some(wait) = &mut self.current else { return };
        wait.ticks = wait.ticks.saturating_add(1);
        // The requests that delay an echo show only as the entries that they become.
        wait.bytes = wait.bytes.max(self.acknowledged.saturating_sub(wait.acknowledged));
        if wait.ticks >= self.slow.map_or(slow_ticks, |slow| slow.ticks) {
            self.slow = Some(*wait);
        }
        if goal.is_some_and(|goal| wait.ticks > goal.ticks) {
            self.passes = 0;
        }
    }

    /// Notes an echo. Returns the ticks until the next trial, unless the usual pause applies.
    pub(super) fn end(&mut self, slow_ticks: u32, goal: Option<Goal>, second: u32) -> Option<u32> {
        let wait = self.current.take()?;
        self.slow = Some(wait).filter(|wait| wait.ticks >= slow_ticks);
        let Some(goal) = goal else { return self.slow.map(|_| second) };
        if wait.ticks > goal.ticks {
            self.misses = (self.misses + 1).min(MAX_MISSES);
            return Some(second.saturating_mul(1 << self.misses) / 8);
        }
        self.passes = self.passes.saturating_add(1);
        (self.passes < PASSES).then_some(0)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.current.is_some()
    }

    /// Whether `goal` asks for less than half the bytes of the last trial, which ends the pause.
    pub(super) fn is_eased_by(&self, goal: Goal) -> bool {
        self.current.is_none() && self.passes == 0 && goal.bytes * 2 < self.goal_bytes
    }

    #[cfg(feature = "replica")]
    fn is_slow(&self) -> bool {
        self.slow.is_some()
    }

    pub(super) fn note_offer(&mut self, ticks: u32) {
        self.offer = ticks;
    }

    fn is_fast(&self) -> bool {
        self.passes >= PASSES
    }

    fn takes(&self, ticks: u32) -> bool {
        self.slow.is_some_and(|slow| slow.ticks >= ticks)
    }
}

impl Core {
    /// The voters whose links are slow, of a leader whose writes have waited for them for long.
    #[cfg(feature = "replica")]
    pub(crate) fn slow_links(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_overdue = self.links.speed.overdue >= self.trial_timeout();
        self.links.heard().filter(move |(_, link)| is_overdue && link.timing.is_slow()).map(|(id, _)| id)
    }

    /// Whether this node has given way because of its slow links, and still stands back.
    #[cfg(feature = "replica")]
    pub(crate) fn has_slow_links(&self) -> bool {
        self.links.speed.rests()
    }

    pub(super) fn slow_ticks(&self) -> u32 {
        self.ticks_in(SLOW).saturating_add(2 * self.distance.ticks())
    }

    /// What the trials of a node that does not lead must show, if anything.
    pub(super) fn goal(&self) -> Option<Goal> {
        let rate = self.links.speed.asked.or(self.links.speed.rest)?.bytes_per_second;
        let second = u64::from(self.ticks_in(Duration::from_secs(1)));
        let longest = self.ticks_in(SLOW / 2).saturating_add(2 * self.distance.ticks());
        // A witness has no room for a larger trial, so a higher rate gets less time.
        let fitting = (WITNESS_WINDOW_BYTES as u64 * second).checked_div(rate).unwrap_or(u64::MAX);
        let ticks = u32::try_from(fitting).map_or(longest, |fitting| fitting.min(longest));
        let bytes = (rate * u64::from(ticks) / second).max(TRIAL_BYTES as u64);
        (ticks > 0).then_some(Goal { bytes, ticks })
    }

    /// Whether the voters that are heard, and for whose links `counts` holds, are a majority with
    /// this node.
    fn has_majority(&self, counts: impl Fn(NodeId, &Link) -> bool) -> bool {
        let vote = |id| id == self.config.id || self.links.heard().any(|it| it.0 == id && counts(id, it.1));
        self.membership().quorum().vote(|id| Some(vote(id))) == VoteResult::Won
    }

    /// Whether a leader has a majority without the links that fail, and those whose trials take
    /// `ticks`.
    fn reaches_majority_within(&self, ticks: u32) -> bool {
        self.has_majority(|_, link| !self.link_fails(link) && !link.timing.takes(ticks))
    }

    /// The most that one slow link of a leader carries. A link that fails carries nothing.
    fn slow_rate(&self) -> u64 {
        let second = self.ticks_in(Duration::from_secs(1));
        let moving = self.links.heard().filter(|(_, link)| !self.link_fails(link));
        let waits = moving.filter_map(|(_, link)| link.timing.slow);
        waits.map(|wait| wait.rate(second)).max().unwrap_or(0)
    }

    /// Whether a leader hears a voter that has shown faster links.
    pub(super) fn has_offer(&self) -> bool {
        self.links.heard().any(|(_, link)| link.timing.offer > 0)
    }

    /// The rate that a leader asks its voters to exceed, if it does.
    pub(super) fn rate_to_exceed(&self) -> Option<u64> {
        let RoleState::Leader(leader) = &self.role else { return None };
        // The offers are to be there when they are needed.
        let is_soon_due = self.links.speed.overdue >= self.trial_timeout() / 3 * 2;
        let is_needed = is_soon_due && !self.reaches_majority_within(0) && self.others_can_elect();
        (is_needed || leader.stalls.lacks_links).then(|| self.slow_rate())
    }

    /// Handles a tick of a leader.
    pub(super) fn give_way_to_faster_links(&mut self) {
        let timeout = self.trial_timeout();
        let is_slow = !self.reaches_majority_within(0);
        let overdue = &mut self.links.speed.overdue;
        *overdue = if is_slow {
            overdue.saturating_add(1).min(timeout.saturating_mul(2))
        } else {
            overdue.saturating_sub(1)
        };
        let is_due = is_slow && *overdue >= timeout;
        if !matches!(self.role, RoleState::Leader(_)) || self.transferring().is_some() {
            return;
        }
        if self.links.speed.rests() {
            // The transfer has failed.
            return self.end_term();
        }
        if !is_due || !self.has_offer() || !self.others_can_elect() {
            return;
        }
        let moves = self.reaches_majority_within(timeout);
        if let Some(to) = self.faster_successor().filter(|_| moves) {
            self.rest();
            self.begin_transfer(to);
        } else if !moves || self.offering_data_nodes().any(|(id, link)| self.is_far_behind(id, link)) {
            self.rest();
            self.step_down_until_trials_pass();
        }
    }

    fn offering_data_nodes(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        let has_data = |id| self.membership().get(id).is_some_and(Member::is_data_voter);
        self.links.heard().filter(move |(id, link)| link.timing.offer > 0 && has_data(*id))
    }

    /// Whether a voter needs a snapshot, or more entries than its link carries within the timeout.
    fn is_far_behind(&self, id: NodeId, link: &Link) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let is_fed = leader.find(id).is_some_and(|it| it.state == ReplicationState::Replicate);
        !is_fed || link.timing.takes(self.trial_timeout())
    }

    /// The voter with an offer that can serve, and to which a transfer will take the least time.
    fn faster_successor(&self) -> Option<NodeId> {
        let RoleState::Leader(leader) = &self.role else { return None };
        let near = self.offering_data_nodes().filter(|(id, link)| !self.is_far_behind(*id, link));
        let able = near.map(|(id, _)| id).filter(|id| !leader.stalls.is_stalled(*id));
        able.max_by_key(|id| leader.find(*id).map(|progress| progress.match_index))
    }

    fn rest(&mut self) {
        let bytes_per_second = self.slow_rate().saturating_mul(FACTOR / 2);
        self.links.speed.rest = Some(Demand { bytes_per_second, left: self.ticks_in(LONGEST_REST) });
        self.links.start_over(self.ticks_in(SHORTEST_REST));
    }

    /// Handles a tick of a node that does not lead.
    pub(super) fn end_rest_of_fast_links(&mut self) {
        self.links.speed.overdue = 0;
        if self.has_majority(|_, link| link.timing.is_fast()) {
            self.links.speed.end_rest();
        }
    }

    /// Handles the question of a leader whose links carry `bytes_per_second`. Returns whether this
    /// node has shown faster links to a majority without that leader.
    pub(super) fn exceeds_rate(&mut self, leader: NodeId, bytes_per_second: u64) -> bool {
        if self.tick_length.is_none() || !self.may_campaign() {
            return false;
        }
        if !self.links.speed.is_asked() && self.links.speed.rests() {
            self.links.start_over(0);
        }
        // Heartbeats on a lossy link have long gaps.
        let left = self.timeout_ticks().max(self.ticks_in(RETRY)).saturating_mul(2);
        self.links.speed.asked = Some(Demand { bytes_per_second: bytes_per_second * FACTOR, left });
        self.has_majority(|id, link| id != leader && link.timing.is_fast())
    }
}
