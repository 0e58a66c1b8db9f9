//! A leader whose state machine hangs transfers the leadership to a voter whose state machine
//! works. The cluster commits without it, but clients wait until the leader has applied.
//!
//! ```text
//!   leader     applies nothing ──► asks with each heartbeat ──► waits ──► transfers
//!                                   │ "have you applied 9?"  ▲
//!   follower                        └──────► after W: "yes" ─┘
//! ```
//!
//! The leader waits for the timeout and for 2 W more, and any progress ends the wait. So a command
//! that is slow on all nodes causes no election. Without a "yes" the leader stays.
//!
//! A node is *stalled* after a fifth of the timeout without progress, while it [loads or
//! lags](super::loading), while its [links](super::links) or its [disk](super::disk) keep it from
//! leading, and while its application declines the leadership. A [witness](super::witness) always
//! is. A stalled node reports that to its leader, accepts no transfer, and campaigns later than the
//! others. It still campaigns, because it may have the only log that can win. If it wins with a
//! backlog, it asks in the same way, and transfers an election timeout after the first "yes". None
//! of this affects safety.
//!
//! # The token
//!
//! Questions are heartbeats whose commit index is the entry in question, and reports are answers to
//! heartbeats. Their token names a round that no leader reaches, see `lease`. So leaders of earlier
//! releases ignore a report. Their followers echo a question, which is no report. A node that is no
//! longer stalled reports that it has applied entry 0. A leader that hears only stalled voters asks
//! them about that entry if its links fail, or if it has applied nothing for the timeout. A node
//! that stands aside only for its slow disk or its slow links then offers to lead again.
//!
//! A leader with [slow links](super::slow_links) asks about entry 1, with its rate in the token. A
//! report about that entry is an offer to lead. A follower of an earlier release makes it at once.
//!
//! ```text
//!   bit 44       set
//!   bits 42..44  0 question, 1 applied, 2 stalled, 3 a witness wants a snapshot
//!   bits 0..42   the low bits of the index in question; or bit 41, and a rate in bytes a second
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::membership::Member;
use crate::core::message::{Body, Heartbeat, HeartbeatResponse, ReadToken};
use crate::core::types::{Index, NodeId};

use super::{Core, RoleState};

pub(super) const INDEX: ReadToken = (1 << 42) - 1;
const QUESTION: ReadToken = 0b100 << 42;
const APPLIED: ReadToken = 0b101 << 42;
const STALLED: ReadToken = 0b110 << 42;
pub(super) const WANTS_SNAPSHOT: ReadToken = 0b111 << 42;

/// Marks a question that has a rate, and the entry that such a question and its answer name.
const RATE: ReadToken = 1 << 41;
const OFFER: Index = 1;

/// A node is stalled after the timeout divided by this.
const STALL_DIVISOR: u32 = 5;

/// Most timeouts that a leader waits longer for work that is known to be slow.
const MAX_EXTRA_TIMEOUTS: u32 = 10;

/// Election timeouts for which a stalled node leaves the election to others.
const CAMPAIGN_DELAY_TIMEOUTS: u32 = 4;

/// The least time for which a node whose links fail does so. It could hardly serve if it won, but
/// its links may have healed, and it may have the only log that can win.
const STANDING_BACK_DELAY: Duration = Duration::from_secs(5);

/// The progress of the own state machine, in any role.
#[derive(Debug, Default)]
pub(super) struct ApplyWatch {
    /// See [`Core::watch_apply`].
    timeout: Option<u32>,
    /// Ticks for which the state machine has had work and made no progress.
    ticks: u32,
    /// While the state machine freezes: the ticks that it took the last time.
    freezing: Option<u32>,
    /// Whether the application declines the leadership.
    declines: bool,
    /// Whether the application distrusts the state, so that the node must not campaign at all.
    pub(super) is_distrusted: bool,
}

impl ApplyWatch {
    pub(super) fn is_on(&self) -> bool {
        self.timeout.is_some()
    }
}

/// What a leader knows about the state machines of its peers.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The newest report of each peer, and the ticks until it expires.
    reports: BTreeMap<NodeId, (ReadToken, u32)>,
    /// For each stalled peer, the ticks since it has reported that.
    stalled_ticks: BTreeMap<NodeId, u32>,
    /// The peers whose links fail.
    pub(super) failing_links: Vec<NodeId>,
    /// Whether the working links reach no majority, and the peers could elect another leader.
    pub(super) lacks_links: bool,
    check: Option<ApplyCheck>,
}

/// Compares the own state machine with those of the peers, while it loads or makes no progress.
#[derive(Debug, Default)]
struct ApplyCheck {
    /// The first entry of the term, or the end of the own batches. Each node cuts its own, so a
    /// peer may report an earlier entry without being faster.
    index: Index,
    /// Ticks since the check began.
    ticks: u32,
    /// The number of ticks after which a voter had applied `index`.
    applied_after: Option<u32>,
    /// Transfers that were begun. Each tries the next voter.
    attempts: usize,
}

impl Stalls {
    pub(super) fn is_stalled(&self, peer: NodeId) -> bool {
        self.has_reported_stall(peer) || self.failing_links.contains(&peer)
    }

    pub(super) fn has_reported_stall(&self, peer: NodeId) -> bool {
        self.reports.get(&peer).is_some_and(|(token, _)| *token == STALLED)
    }

    /// Whether a peer has been stalled for `ticks`. A shorter stall may end during a transfer, as
    /// the load of a small state does.
    pub(super) fn is_stalled_for(&self, peer: NodeId, ticks: u32) -> bool {
        let has_lasted = self.stalled_ticks.get(&peer).is_some_and(|stalled| *stalled >= ticks);
        self.has_reported_stall(peer) && has_lasted || self.failing_links.contains(&peer)
    }

    fn expire_reports(&mut self) {
        self.reports.retain(|_, (_, ticks)| {
            *ticks -= 1;
            *ticks > 0
        });
        let stalled = self.reports.keys().filter(|peer| self.has_reported_stall(**peer));
        let count =
            |peer: &NodeId| (*peer, self.stalled_ticks.get(peer).map_or(1, |ticks| ticks.saturating_add(1)));
        self.stalled_ticks = stalled.map(count).collect();
    }
}

/// Whether a token belongs to this module, and not to a round of reads.
pub(crate) fn is_about_apply(token: ReadToken) -> bool {
    matches!(token & !INDEX, QUESTION | APPLIED | STALLED | WANTS_SNAPSHOT)
}

impl Core {
    /// Lets this node transfer its leadership if its state machine makes no progress for
    /// `timeout_ticks` after another voter has applied the same entries. After a fifth of that time
    /// without progress, and while it has a long backlog of entries or a snapshot to apply, it
    /// accepts no transfer and campaigns late. Off by default.
    pub fn watch_apply(&mut self, timeout_ticks: u32) {
        self.apply_watch.timeout = Some(timeout_ticks);
    }

    /// Sets whether the state machine freezes, with the ticks that it took the last time. Each node
    /// freezes at its own time, so the peers show nothing about that.
    #[cfg(feature = "replica")]
    pub(crate) fn set_freezing(&mut self, last_ticks: Option<u32>) {
        if self.apply_watch.freezing.is_some() && last_ticks.is_none() {
            self.note_apply_progress();
        }
        self.apply_watch.freezing = last_ticks;
    }

    /// Ticks for which the state machine has had work and made no progress.
    #[cfg(feature = "replica")]
    pub(crate) fn ticks_without_apply(&self) -> u32 {
        self.apply_watch.ticks
    }

    /// Lets this node count as stalled, for a reason that only its application sees.
    #[cfg(feature = "replica")]
    pub(crate) fn set_declining(&mut self, declines: bool) {
        self.apply_watch.declines = declines;
    }

    /// Keeps this node from campaigning, because its state may be wrong.
    #[cfg(feature = "replica")]
    pub(crate) fn set_distrusted(&mut self, is_distrusted: bool) {
        self.apply_watch.is_distrusted = is_distrusted;
    }

    /// As a leader: whether a peer has reported that it is stalled, or its link fails.
    #[cfg(feature = "replica")]
    pub(crate) fn is_peer_stalled(&self, peer: NodeId) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if leader.stalls.is_stalled(peer))
    }

    pub(super) fn is_stalled(&self) -> bool {
        let ApplyWatch { timeout, ticks, declines, .. } = self.apply_watch;
        timeout.is_some_and(|timeout| ticks > timeout / STALL_DIVISOR || declines || self.has_backlog())
            || self.links.stands_back()
            || self.disk.rests()
            || self.witness.is_some()
    }

    /// Ticks that this node waits longer before it campaigns.
    pub(super) fn campaign_delay(&self) -> u32 {
        if !self.is_stalled() || self.is_only_voter() {
            return 0;
        }
        let usual = self.timeout_ticks().saturating_mul(CAMPAIGN_DELAY_TIMEOUTS);
        let delay = self.witness_delay().unwrap_or(usual);
        // A node that is stalled for another reason has campaigned by then.
        let last = usual.saturating_add(self.timeout_ticks().saturating_mul(2));
        if self.links.stands_back() { delay.max(last).max(self.ticks_in(STANDING_BACK_DELAY)) } else { delay }
    }

    pub(super) fn tick_apply_watch(&mut self) {
        let watch = &mut self.apply_watch;
        let has_work = self.log.applied() < self.log.applying() || watch.freezing.is_some();
        watch.ticks = if has_work { watch.ticks.saturating_add(1) } else { 0 };
    }

    pub(crate) fn note_apply_progress(&mut self) {
        self.apply_watch.ticks = 0;
    }

    /// Handles a tick of a leader: advances the check, and begins a transfer when it is due.
    pub(super) fn step_aside_for_working_machines(&mut self) {
        let has_backlog = self.has_backlog();
        let RoleState::Leader(leader) = &mut self.role else { return };
        leader.stalls.expire_reports();
        let Some(timeout) = self.apply_watch.timeout else { return };
        let hangs =
            self.apply_watch.ticks >= self.config.election_ticks && self.log.applied() < self.log.applying();
        // No client is served before the first entry of the term is applied.
        let loads = has_backlog && leader.has_committed() && self.log.applied() < leader.first_index;
        if !hangs && !loads {
            leader.stalls.check = None;
            return;
        }
        let index = if loads { leader.first_index } else { self.log.applying() };
        let is_transferring = leader.transferring().is_some();
        let Stalls { reports, check, .. } = &mut leader.stalls;
        let check = check.get_or_insert(ApplyCheck { index, ..ApplyCheck::default() });
        check.ticks = check.ticks.saturating_add(1);

        let votes = |id: &NodeId| self.members.current().get(*id).is_some_and(Member::votes);
        let ahead = reports.iter().filter(|(_, (token, _))| *token == APPLIED | (check.index & INDEX));
        let ahead: Vec<NodeId> = ahead.map(|(id, _)| *id).filter(votes).collect();
        if ahead.is_empty() {
            return;
        }
        let applied_after = *check.applied_after.get_or_insert(check.ticks);
        let usual = applied_after.max(self.apply_watch.freezing.unwrap_or(0));
        let extra = usual.saturating_mul(2).min(timeout.saturating_mul(MAX_EXTRA_TIMEOUTS));
        let wait = if loads { self.config.election_ticks } else { timeout.saturating_add(extra) };
        if check.ticks - applied_after >= wait && !is_transferring {
            let transferee = ahead[check.attempts % ahead.len()];
            check.attempts += 1;
            self.transfer_leadership(transferee);
        }
    }

    /// During a check, asks the peers that have the entry whether they have applied it.
    pub(super) fn ask_about_apply(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        let Some(ApplyCheck { index, .. }) = leader.stalls.check else { return };
        let question = Heartbeat { commit_index: index, read_token: QUESTION | (index & INDEX) };
        let peers = leader.peers.iter().filter(|(_, progress)| progress.match_index >= index);
        for peer in peers.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send(peer, Body::Heartbeat(question));
        }
    }

    /// Asks the stalled peers to take over, if this leader cannot serve and has no other successor.
    pub(super) fn ask_for_successor(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        let stalls = &leader.stalls;
        let wait = stalls.check.as_ref().zip(self.apply_watch.timeout);
        let hangs = wait.is_some_and(|(check, timeout)| check.ticks >= timeout);
        if !hangs && !stalls.lacks_links || self.hears_successor() {
            return;
        }
        let stalled = stalls.reports.keys().copied().filter(|peer| stalls.has_reported_stall(*peer));
        for peer in stalled.collect::<Vec<_>>() {
            self.end_rest_of(peer);
        }
    }

    /// Reports to a stalled peer that this leader cannot serve, and has no other successor.
    pub(super) fn end_rest_of(&mut self, peer: NodeId) {
        self.send(peer, Body::Heartbeat(Heartbeat { commit_index: 0, read_token: QUESTION }));
    }

    /// Asks the voters whether their links are faster, if writes wait for those of this leader.
    pub(super) fn ask_about_links(&mut self) {
        let Some(rate) = self.rate_to_exceed() else { return };
        let question = Heartbeat { commit_index: OFFER, read_token: QUESTION | RATE | rate.min(RATE - 1) };
        for peer in self.links.heard().map(|(id, _)| id).collect::<Vec<_>>() {
            self.send(peer, Body::Heartbeat(question));
        }
    }

    pub(super) fn answer_question(&mut self, leader: NodeId, question: Heartbeat) {
        let index = question.commit_index;
        if index == OFFER && question.read_token & RATE != 0 {
            if self.exceeds_rate(leader, question.read_token & (RATE - 1)) {
                let read_token = OFFER | if self.is_stalled() { STALLED } else { APPLIED };
                self.send(leader, Body::HeartbeatResponse(HeartbeatResponse { read_token }));
            }
            return;
        }
        if index == 0 {
            // The leader cannot serve, and a slow disk or a slow link is better than that.
            self.disk.end_rest();
            self.links.speed.end_rest();
            if self.is_listed_witness(leader) {
                // Links that fail may still pass short writes.
                self.links.forget_failure();
            }
        }
        if self.log.applied() >= index && !self.is_stalled() && self.may_campaign() {
            let report = HeartbeatResponse { read_token: APPLIED | (index & INDEX) };
            self.send(leader, Body::HeartbeatResponse(report));
        }
    }

    /// As a follower: reports the beginning or the end of a stall. A report that `is_repeated` is
    /// also sent while the stall lasts.
    pub(super) fn report_stall(&mut self, is_repeated: bool) {
        let Some(leader) = self.leader.filter(|leader| *leader != self.config.id) else { return };
        let is_stalled = self.is_stalled();
        let RoleState::Follower(follower) = &mut self.role else { return };
        let was_stalled = std::mem::replace(&mut follower.has_reported_stall, is_stalled);
        if is_stalled != was_stalled || is_stalled && is_repeated {
            let read_token = if is_stalled { STALLED } else { APPLIED };
            self.send(leader, Body::HeartbeatResponse(HeartbeatResponse { read_token }));
        }
    }

    pub(super) fn handle_apply_report(&mut self, from: NodeId, token: ReadToken) {
        if token & !INDEX == WANTS_SNAPSHOT {
            return self.note_snapshot_request(from, token);
        }
        let ticks = self.timeout_ticks();
        let RoleState::Leader(leader) = &mut self.role else { return };
        let report = if token & !INDEX == STALLED { STALLED } else { token };
        leader.stalls.reports.insert(from, (report, ticks));
        if token == APPLIED | OFFER || token == STALLED | OFFER {
            self.links.note_offer(from, ticks);
        }
    }
}
