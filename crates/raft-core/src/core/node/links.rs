//! A leader whose work reaches no majority steps down, although its heartbeats arrive.
//!
//! Heartbeats are short, and may have a connection of their own. So they say nothing about a link
//! that drops large packets, or about a stalled connection. A *trial* does. It is an append that
//! travels behind the entries, and is larger than any packet:
//!
//! ```text
//!   leader    trial ──────────────────────────► voter
//!     Sent          ◄────────────── "arrived" ─   │   a short answer
//!     Arrived       ◄─────────────────── echo ─ ──┘   as large as the smallest trial
//!     Idle
//! ```
//!
//! The echo tries the way of forwarded requests. If entries are stuck on their way to a voter, the
//! trial is as large as their append. A voter answers without its disk and its state machine, so a
//! trial judges the link alone.
//!
//! A link *fails* if either direction has taken [`TRIAL_TIMEOUT`]. The time in which bytes arrive
//! does not count, so a [slow link](super::slow_links) does not fail, however large an entry or a
//! forwarded request is. Only the sender learns that its bytes arrive, so a voter reports that with
//! a short "moving". A queue of short requests may show no such progress, and fails the link if it
//! delays the echo.
//!
//! A voter whose link fails counts as [stalled](super::stalls). If the remaining voters are no
//! majority, and the others can elect a leader, this one steps down. If all others are stalled, one
//! of them must first show that its own links work. The former leader *stands back*: it counts as
//! stalled itself, and goes on with its trials until they pass with a majority. None of this
//! affects safety.
//!
//! # Earlier releases
//!
//! A trial follows an entry that no log has, and has the last term that its sender has led. So an
//! earlier release rejects it, as it rejects a late append. That rejection counts as the echo.
//! An echo has term 0, so that no node can take its sender for a leader.
//!
//! # Why an idle leader tries its links
//!
//! A commit that stands still would not show whether a link or the followers' disks are at fault.
//! Neither would it show a fault on the way of forwarded writes, or the end of a fault. Trials cost
//! 10 KiB in each direction every 2 s, and a link with a wrong MTU fails before the first large
//! write.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::core::effect::Effect;
use crate::core::message::{
    AppendEntries, AppendRejection, AppendResponse, Body, HeartbeatResponse, Message,
};
use crate::core::progress::{Progress, QUESTIONS, ReplicationState};
use crate::core::quorum::VoteResult;
use crate::core::random::Random;
use crate::core::types::{Entry, EntryId, EntryKind, Index, NodeId, Term};

use super::slow_links::{Speed, Timing};
use super::{Core, RoleState};

/// The index that a trial follows, and the one of its echo and of "arrived". No question has them.
const TRIAL: Index = QUESTIONS;
const REPLY: Index = QUESTIONS - 2;

/// The hint that turns "arrived" into "moving".
const MOVING: EntryId = EntryId { term: 0, index: 1 };

/// The smallest trial. It exceeds a jumbo frame of 9,000 bytes, and fits into the first window of
/// a TCP connection.
pub(super) const TRIAL_BYTES: usize = 10 << 10;

/// The pause after a trial that has passed.
const PERIOD: Duration = Duration::from_secs(2);

/// The time after which a trial without an answer is repeated, and after which entries are stuck.
/// A report of arriving bytes excuses as much time.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// How long one direction of a trial may take, but at least [`MIN_ELECTION_TIMEOUTS`]. Two
/// impaired leaders in a row must leave time for a healthy one within 10 s.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A voter counts as heard for up to two election timeouts after its last answer.
const MIN_ELECTION_TIMEOUTS: u32 = 3;

/// After a large trial has passed, trials are small for a second for this many of its bytes.
const TRIAL_BYTES_PER_SECOND: u64 = 256 << 10;

/// Without reports of arriving bytes, a trial may take a second longer for this many bytes.
const SLOWEST_BYTES_PER_SECOND: u64 = 32 << 10;

/// The links from this node to the other voters, while it leads, stands back, or is asked to try
/// them.
#[derive(Debug, Default)]
pub(super) struct Links {
    links: BTreeMap<NodeId, Link>,
    /// The last term that this node has led.
    term: Term,
    /// Whether this node has stepped down because its links fail.
    have_failed: bool,
    pub(super) speed: Speed,
    /// The last leader that has sent a trial, with its number of [`Core::set_link_progress`].
    tried_by: Option<(NodeId, Option<u64>)>,
    /// [`TRIAL_BYTES`] that do not compress.
    padding: Bytes,
}

/// The trials with one voter. All times are ticks.
#[derive(Debug, Default)]
pub(super) struct Link {
    stage: Stage,
    pub(super) timing: Timing,
    /// The time until the next trial.
    due: u32,
    /// The time for which no trial has arrived, less the time in which bytes did.
    outward: u32,
    /// The time for which trials have arrived and no echo has, less the time in which bytes did.
    inward: u32,
    has_passed: bool,
    /// The time for which the voter still counts as heard.
    heard: u32,
    /// The voter's `match_index` at the last tick.
    match_index: Index,
    /// The time for which entries are on their way, and nothing has arrived.
    stuck: u32,
    /// The size of the oldest append of these.
    stuck_bytes: u64,
    /// The size of the last trial.
    trial_bytes: u64,
    /// The time for which trials stay small.
    stays_small: u32,
    /// See [`Core::set_link_progress`].
    reports: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The oldest trial that has not arrived travels behind the entries up to this one.
    Sent(Index),
    Arrived,
}

#[cfg(feature = "replica")]
impl AppendEntries {
    /// Whether this is a trial or its echo, which no log takes.
    pub(crate) fn is_trial(&self) -> bool {
        matches!(self.prev.index, TRIAL | REPLY)
    }
}

impl Link {
    /// Notes that bytes have reached the voter, which is worth `ticks`.
    fn note_movement(&mut self, ticks: u32) {
        self.stuck = 0;
        if matches!(self.stage, Stage::Sent(_)) {
            self.outward = self.outward.saturating_sub(ticks);
            self.due = self.due.max(ticks);
        }
    }

    /// Notes that bytes of the voter have reached this node, which is worth `ticks`.
    fn note_inward_movement(&mut self, ticks: u32) {
        if self.stage == Stage::Arrived {
            self.inward = self.inward.saturating_sub(ticks);
            self.due = self.due.max(ticks);
        }
    }

    /// Follows what the leader knows about the voter.
    fn follow(&mut self, progress: &Progress, timeout: u32, retry: u32) {
        self.heard = if progress.recent_active { timeout } else { self.heard.saturating_sub(1) };
        let before = std::mem::replace(&mut self.match_index, progress.match_index);
        if before != progress.match_index {
            self.stuck = 0;
            self.stuck_bytes = 0;
            // Entries that were sent after the trial do not show that it is on its way.
            if matches!(self.stage, Stage::Sent(last) if before < last) {
                self.outward = 0;
                self.note_movement(retry);
            }
        }
        self.stuck_bytes = self.stuck_bytes.max(progress.oldest_bytes());
        let is_stuck = self.stuck_bytes > 0 && self.heard > 0;
        self.stuck = if is_stuck { self.stuck.saturating_add(1) } else { 0 };
    }

    fn tick(&mut self) {
        self.due = self.due.saturating_sub(1);
        self.stays_small = self.stays_small.saturating_sub(1);
        match self.stage {
            Stage::Idle => {}
            Stage::Sent(_) => self.outward = self.outward.saturating_add(1),
            Stage::Arrived => self.inward = self.inward.saturating_add(1),
        }
    }

    /// The time that the stuck append may take beside the usual one.
    fn allowance(&self, second: u32) -> u32 {
        match self.reports {
            Some(_) => 0,
            None => time_for(self.stuck_bytes, SLOWEST_BYTES_PER_SECOND, second),
        }
    }

    fn fails(&self, timeout: u32, second: u32) -> bool {
        self.outward >= timeout.saturating_add(self.allowance(second)) || self.inward >= timeout
    }
}

impl Links {
    pub(super) fn stands_back(&self) -> bool {
        self.have_failed || self.speed.rests()
    }

    /// Lets this node lead again although its links have failed.
    pub(super) fn forget_failure(&mut self) {
        self.have_failed = false;
    }

    /// The links to the voters that count as heard.
    pub(super) fn heard(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        self.links.iter().filter(|(_, link)| link.heard > 0).map(|(id, link)| (*id, link))
    }

    /// Forgets the trials so far. The next ones are `due` after that many ticks.
    pub(super) fn start_over(&mut self, due: u32) {
        for link in self.links.values_mut() {
            let Link { heard, match_index, stuck_bytes, reports, .. } = *link;
            *link = Link { due, heard, match_index, stuck_bytes, reports, ..Link::default() };
        }
    }

    /// Notes that `peer` offers to lead, which counts for `ticks`.
    pub(super) fn note_offer(&mut self, peer: NodeId, ticks: u32) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.timing.note_offer(ticks);
        }
    }

    /// Begins anew, for a node that has won the election of `term`.
    pub(super) fn lead(&mut self, term: Term) {
        self.links.clear();
        self.tried_by = None;
        self.term = term;
        self.have_failed = false;
        self.speed = Speed::default();
    }
}

impl Core {
    /// Lets this node give up its leadership if for 3 s its large messages reach no majority, or
    /// reach it slowly while another voter has much faster links, or if its disk has been much
    /// slower than those of a majority for 10 s. It then accepts no transfer and campaigns late
    /// until the fault has ended. `tick` is the length of a tick.
    ///
    /// For that, a leader exchanges 10 KiB with each voter every 2 s. Off by default; a replica
    /// turns it on.
    pub fn watch_links_and_disk(&mut self, tick: Duration) {
        self.tick_length = Some(tick).filter(|tick| !tick.is_zero());
    }

    /// Sets a number that grows at least once a second while `peer` receives a long message of this
    /// node. A link whose number grows is slow, and not broken. Without such a number, a link must
    /// carry 32 KiB a second.
    pub fn set_link_progress(&mut self, peer: NodeId, reports: u64) {
        let retry = self.ticks_in(RETRY);
        let has_grown = |known: &mut Option<u64>| known.replace(reports).is_some_and(|it| it != reports);
        if let Some(link) = self.links.links.get_mut(&peer)
            && has_grown(&mut link.reports)
        {
            link.note_movement(retry);
        }
        if let Some((_, known)) = self.links.tried_by.as_mut().filter(|(id, _)| *id == peer)
            && has_grown(known)
        {
            self.send_short_reply(peer, MOVING);
        }
    }

    /// Sets a number that grows at the rate of the link while `peer` receives a long message.
    #[cfg(feature = "replica")]
    pub(crate) fn set_reported_bytes(&mut self, peer: NodeId, bytes: u64) {
        if let Some(link) = self.links.links.get_mut(&peer) {
            link.timing.note_reported_bytes(bytes);
        }
    }

    /// The nodes with which this one exchanges trials.
    #[cfg(feature = "replica")]
    pub(crate) fn tried_links(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.links.links.keys().copied().chain(self.links.tried_by.map(|(id, _)| id))
    }

    /// The voters whose links fail, of a node that leads or stands back.
    pub(crate) fn failing_links(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_judged = matches!(self.role, RoleState::Leader(_)) || self.links.stands_back();
        self.links.heard().filter(move |(_, link)| is_judged && self.link_fails(link)).map(|(id, _)| id)
    }

    pub(super) fn link_fails(&self, link: &Link) -> bool {
        link.fails(self.trial_timeout(), self.ticks_in(Duration::from_secs(1)))
    }

    /// As a leader: whether `peer` lacks entries, and what it is sent arrives.
    pub(super) fn is_catching_up(&self, peer: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let (Some(progress), Some(link)) = (leader.find(peer), self.links.links.get(&peer)) else {
            return false;
        };
        // Reports of arriving bytes come once in `RETRY`.
        let allowance = link.allowance(self.ticks_in(Duration::from_secs(1)));
        let limit = self.ticks_in(RETRY).saturating_add(self.timeout_ticks()).saturating_add(allowance);
        let moves = progress.state == ReplicationState::Snapshot || link.stuck < limit;
        progress.match_index < self.log.last().index && link.heard > 0 && moves && !self.link_fails(link)
    }

    /// As a leader: whether the voters that it hears are a majority without it.
    pub(super) fn others_can_elect(&self) -> bool {
        let is_heard = |id| self.links.links.get(&id).is_some_and(|link| link.heard > 0);
        self.membership().quorum().vote(|id| Some(is_heard(id))) == VoteResult::Won
    }

    /// As a leader: whether a trial with `peer` has passed, and none is late.
    pub(crate) fn has_sound_link(&self, peer: NodeId) -> bool {
        let limit = self.ticks_in(RETRY).max(self.timeout_ticks());
        let is_sound =
            |link: &Link| link.heard > 0 && link.has_passed && link.outward.max(link.inward) < limit;
        self.links.links.get(&peer).is_some_and(is_sound)
    }

    /// Whether this node has stepped down because of its links, and no trials have passed since.
    #[cfg(feature = "replica")]
    pub(crate) fn stands_back(&self) -> bool {
        self.links.have_failed
    }

    pub(super) fn trial_timeout(&self) -> u32 {
        self.ticks_in(TRIAL_TIMEOUT).max(self.timeout_ticks().saturating_mul(MIN_ELECTION_TIMEOUTS))
    }

    /// Handles a tick in any role: sends the trials that are due, and judges the links.
    pub(super) fn tick_links(&mut self) {
        let leads = matches!(self.role, RoleState::Leader(_));
        self.links.speed.tick();
        if self.tick_length.is_none() || !leads && !self.links.stands_back() && !self.links.speed.is_asked() {
            return self.links.links.clear();
        }
        self.follow_voters();
        // An earlier release would take a trial of the current term for a sign of its leader.
        if leads || self.term > self.links.term {
            self.send_trials();
        }
        if leads {
            self.step_down_for_working_links();
            self.give_way_to_faster_links();
        } else {
            let passes =
                |id| id == self.config.id || self.links.links.get(&id).is_some_and(|it| it.has_passed);
            let quorum = self.membership().quorum();
            let is_cut_off = quorum.vote(|id| Some(passes(id))) != VoteResult::Won;
            self.links.have_failed &= is_cut_off && quorum.contains(self.config.id);
            self.end_rest_of_fast_links();
        }
    }

    /// Keeps one link for each other voter.
    fn follow_voters(&mut self) {
        let (timeout, retry) = (self.timeout_ticks(), self.ticks_in(RETRY));
        let quorum = self.members.current().quorum();
        self.links.links.retain(|id, _| quorum.contains(*id));
        for id in quorum.voters().filter(|id| *id != self.config.id) {
            let link = self.links.links.entry(id).or_default();
            match &self.role {
                RoleState::Leader(leader) => {
                    let Some(progress) = leader.find(id) else { continue };
                    link.follow(progress, timeout, retry);
                    link.timing.follow(progress, self.config.max_append_bytes as u64);
                }
                // A trial would add to the load of a leader that asks for it.
                _ if self.links.speed.is_asked() && self.leader == Some(id) => link.heard = 0,
                // Followers do not hear each other, so they try all voters.
                _ => link.heard = timeout,
            }
        }
    }

    fn send_trials(&mut self) {
        let (retry, second) = (self.ticks_in(RETRY), self.ticks_in(Duration::from_secs(1)));
        let last = self.log.last().index;
        let (slow_ticks, goal) = (self.slow_ticks(), self.goal());
        let mut trials = Vec::new();
        for (id, link) in self.links.links.iter_mut().filter(|(_, link)| link.heard > 0) {
            link.tick();
            link.timing.tick(slow_ticks, goal);
            if link.due > 0 && !goal.is_some_and(|goal| link.timing.is_eased_by(goal)) {
                continue;
            }
            let is_large = link.stuck >= retry && link.stays_small == 0 || self.links.have_failed;
            let least = goal.filter(|_| !link.timing.is_waiting()).map_or(TRIAL_BYTES as u64, |it| it.bytes);
            link.trial_bytes = least.max(if is_large { link.stuck_bytes } else { 0 });
            link.timing.begin(link.trial_bytes, least);
            link.due = retry.saturating_add(link.allowance(second));
            if !matches!(link.stage, Stage::Sent(_)) {
                link.stage = Stage::Sent(last);
            }
            trials.push((*id, link.trial_bytes));
        }
        for (to, bytes) in trials {
            self.send_padded(to, EntryId { term: self.links.term, index: TRIAL }, bytes);
        }
    }

    fn step_down_for_working_links(&mut self) {
        let failing: Vec<NodeId> = self.failing_links().collect();
        let others_can_elect = self.others_can_elect();
        let RoleState::Leader(leader) = &mut self.role else { return };
        leader.stalls.failing_links.clone_from(&failing);
        leader.stalls.lacks_links = false;
        if failing.is_empty() {
            return;
        }
        let quorum = self.members.current().quorum();
        let is_heard = |id| self.links.links.get(&id).is_some_and(|link| link.heard > 0);
        let works = |id| id == self.config.id || is_heard(id) && !failing.contains(&id);
        leader.stalls.lacks_links = others_can_elect && quorum.vote(|id| Some(works(id))) != VoteResult::Won;
        // If all links of the cluster fail, the last node that wins an election stays.
        if !leader.stalls.lacks_links || !self.hears_successor() && !self.has_offer() {
            return;
        }
        self.step_down_until_trials_pass();
    }

    /// The trials are then as large as the appends that were stuck.
    pub(super) fn step_down_until_trials_pass(&mut self) {
        self.links.links.values_mut().for_each(|link| link.has_passed = false);
        self.links.have_failed = true;
        self.end_term();
    }

    /// Steps down, and moves the voters to the next term. Appends may go on arriving for long, and
    /// each would postpone their election.
    pub(super) fn end_term(&mut self) {
        self.become_follower(self.term + 1, None);
        for voter in Vec::from_iter(self.links.links.keys().copied()) {
            self.send(voter, Body::HeartbeatResponse(HeartbeatResponse { read_token: 0 }));
        }
    }

    /// As a leader: whether it hears a voter that has not reported a stall.
    pub(super) fn hears_successor(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        self.links.links.iter().any(|(id, link)| link.heard > 0 && !leader.stalls.has_reported_stall(*id))
    }

    /// Handles a message if it belongs to a trial, whatever its term. Returns whether it did.
    pub(super) fn handle_trial(&mut self, message: &Message) -> bool {
        let from = message.from;
        let (index, is_append) = match &message.body {
            Body::AppendEntries(append) => (append.prev.index, true),
            Body::AppendResponse(AppendResponse::Rejected(AppendRejection {
                rejected_index: REPLY,
                hint: MOVING,
            })) => {
                let retry = self.ticks_in(RETRY);
                if let Some(link) = self.links.links.get_mut(&from) {
                    link.note_inward_movement(retry);
                }
                return true;
            }
            Body::AppendResponse(AppendResponse::Rejected(rejection)) => (rejection.rejected_index, false),
            _ => return false,
        };
        match (index, is_append) {
            (TRIAL, true) => {
                if self.leader == Some(from) && self.links.tried_by.is_none_or(|(id, _)| id != from) {
                    self.links.tried_by = Some((from, None));
                }
                self.send_short_reply(from, EntryId::default());
                self.send_padded(from, EntryId { term: 0, index: REPLY }, TRIAL_BYTES as u64);
            }
            (REPLY, false) => {
                let retry = self.ticks_in(RETRY);
                // The echo may have overtaken this answer.
                if let Some(link) = self.links.links.get_mut(&from).filter(|it| it.stage != Stage::Idle) {
                    link.stage = Stage::Arrived;
                    link.outward = 0;
                    link.due = link.due.max(retry);
                }
            }
            (REPLY, true) | (TRIAL, false) => {
                let (period, second) = (self.ticks_in(PERIOD), self.ticks_in(Duration::from_secs(1)));
                let (slow_ticks, goal) = (self.slow_ticks(), self.goal());
                if let Some(link) = self.links.links.get_mut(&from) {
                    // The echo of a repeated trial may come after that of the first.
                    if link.stage != Stage::Idle {
                        link.due = link.timing.end(slow_ticks, goal, second).unwrap_or(period);
                    }
                    link.stage = Stage::Idle;
                    link.outward = 0;
                    link.inward = 0;
                    link.has_passed = true;
                    let pause = time_for(link.trial_bytes, TRIAL_BYTES_PER_SECOND, second);
                    link.stays_small = link.stays_small.max(pause);
                }
            }
            _ => return false,
        }
        true
    }

    /// Sends "arrived", or "moving" if that is the `hint`.
    fn send_short_reply(&mut self, to: NodeId, hint: EntryId) {
        let body =
            Body::AppendResponse(AppendResponse::Rejected(AppendRejection { rejected_index: REPLY, hint }));
        self.effects.push(Effect::Send(Message { term: 0, ..self.message(to, body) }));
    }

    /// Sends an append of `bytes` that follows `prev`, in the term of `prev`.
    fn send_padded(&mut self, to: NodeId, prev: EntryId, bytes: u64) {
        if self.links.padding.is_empty() {
            let mut random = Random::new(0);
            self.links.padding = (0..TRIAL_BYTES).map(|_| random.within(0..256) as u8).collect();
        }
        let piece = |(index, start): (Index, u64)| Entry {
            id: EntryId { term: prev.term, index },
            kind: EntryKind::Command,
            data: self.links.padding.slice(..TRIAL_BYTES.min((bytes - start) as usize)),
        };
        // Each piece counts with its overhead, so the trial is no larger than the stuck append.
        let starts = (0..bytes).step_by(TRIAL_BYTES + Entry::OVERHEAD);
        let entries = (prev.index + 1..).zip(starts).map(piece).collect();
        let body = Body::AppendEntries(AppendEntries { prev, entries, commit_index: self.log.commit() });
        self.effects.push(Effect::Send(Message { term: prev.term, ..self.message(to, body) }));
    }
}

/// The ticks that `bytes` take at `bytes_per_second`.
fn time_for(bytes: u64, bytes_per_second: u64, second: u32) -> u32 {
    u32::try_from(bytes.saturating_mul(second.into()) / bytes_per_second).unwrap_or(u32::MAX)
}
