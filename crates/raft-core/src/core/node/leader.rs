//! A leader: appends proposals, replicates the log to its followers, counts what they hold,
//! confirms reads, checks that it still has a majority, and transfers the leadership.
//!
//! The leader's own disk is one voter among others: its entries are replicated while they are being
//! written (thesis §10.2.1), and its `match_index` is what storage has reported. Only entries of
//! the current term are committed by counting (paper §5.4.2, Figure 8); older ones are committed
//! with them.
//!
//! Appends and heartbeats carry the commit index. When there is neither, a separate heartbeat
//! follows within a tick.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::core::effect::Effect;
use crate::core::event::{RejectReason, TransferRefused};
use crate::core::membership::{Member, Membership, Tracker};
use crate::core::message::{AppendEntries, AppendResponse, Body, Heartbeat, ReadToken};
use crate::core::progress::{Progress, QUESTIONS, ReplicationState};
use crate::core::quorum::VoteResult;
use crate::core::read::ReadQueue;
use crate::core::run::Run;
use crate::core::status::PeerStatus;
use crate::core::types::{Entry, EntryId, EntryKind, Index, NodeId, SnapshotMeta, Tag};

use super::appends::Sender;
use super::lease::{self, Lease};
use super::stalls::Stalls;
use super::{Core, RoleState};

/// A leader's state within its term.
#[derive(Debug)]
pub(super) struct Leader {
    /// The other members, and recently removed ones, in ascending order.
    pub(super) peers: Vec<(NodeId, Progress)>,
    pub(super) reads: ReadQueue,
    pub(super) lease: Lease,
    /// Whether an entry of this term is committed.
    term_committed: bool,
    /// The first entry of this term.
    pub(super) first_index: Index,
    heartbeat_elapsed: u32,
    pub(super) stalls: Stalls,
    transfer: Option<Transfer>,
    /// Whether a leadership transfer has failed in this term.
    pub(super) transfer_failed: bool,
    /// The number of times that peers were asked for the end of their logs in this term, see
    /// `progress`.
    questions: u64,
    /// The witnesses that want a snapshot, each with the entry that it must include.
    pub(super) snapshot_requests: Vec<(NodeId, Index)>,
}

/// Election timeouts for which a removed member still receives the log.
const REMOVED_TIMEOUTS: u32 = 4;

/// An unanswered probe above this size is not repeated with each heartbeat, because it may be in
/// flight. Heartbeats overtake it, so on a slow link its copies would pile up faster than they
/// leave.
const MAX_REPEATED_BYTES: u64 = 512;

/// How long the peer of a transfer may take to catch up. No command is accepted meanwhile.
const LONGEST_CATCH_UP: Duration = Duration::from_secs(5);

/// A leadership transfer that is in progress (thesis §3.10).
#[derive(Clone, Copy, Debug)]
struct Transfer {
    to: NodeId,
    /// The ticks since the transfer began.
    elapsed: u32,
    /// The ticks since the peer last acknowledged new entries, or since the transfer began.
    idle: u32,
    /// The peer was asked to campaign.
    asked: bool,
}

impl Leader {
    pub(super) fn peer(&mut self, id: NodeId) -> Option<&mut Progress> {
        let position = self.peers.binary_search_by_key(&id, |(peer, _)| *peer).ok()?;
        Some(&mut self.peers[position].1)
    }

    pub(super) fn find(&self, id: NodeId) -> Option<&Progress> {
        let position = self.peers.binary_search_by_key(&id, |(peer, _)| *peer).ok()?;
        Some(&self.peers[position].1)
    }

    /// Whether an entry of this term is committed.
    pub(super) fn has_committed(&self) -> bool {
        self.term_committed
    }

    /// The newest round that this peer has answered with a promise.
    pub(super) fn promised_round(&self, id: NodeId) -> Option<ReadToken> {
        self.find(id).map(|progress| progress.promised_round)
    }

    /// Applies a new list of members. The progress of a member is kept if its data directory is the
    /// same.
    pub(super) fn follow_members(&mut self, members: &Tracker, own: NodeId, next_index: Index) {
        self.lease.forget();
        let (before, after) = (members.before(), members.current());
        let mut known: BTreeMap<NodeId, Progress> = std::mem::take(&mut self.peers).into_iter().collect();
        for member in after.members().iter().filter(|member| member.id != own) {
            let is_same = before
                .and_then(|before| before.get(member.id))
                .is_some_and(|before| before.is_continued_by(member));
            let progress = known.remove(&member.id).filter(|_| is_same).unwrap_or_else(|| {
                let mut progress = Progress::new(next_index);
                // A new member counts as active until the next CheckQuorum, because it has had no
                // time to answer.
                progress.recent_active = true;
                progress
            });
            self.peers.push((member.id, progress));
        }
        for (id, mut progress) in known {
            let removed = before.and_then(|before| before.get(id));
            // A program that does not know changes of the members would ignore its removal, and
            // could campaign with the entries that it receives.
            if progress.removed_ticks.is_some() || removed.is_some_and(|member| member.protocol > 0) {
                progress.removed_ticks.get_or_insert(0);
                self.peers.push((id, progress));
            }
        }
        self.peers.sort_unstable_by_key(|(id, _)| *id);
        if self.transferring().is_some_and(|to| !after.get(to).is_some_and(Member::votes)) {
            self.transfer = None;
        }
    }

    /// Returns the best next leader: the data voter with the longest log, preferably one that was
    /// heard recently and is not stalled.
    pub(super) fn transferee(&self, members: &Membership) -> Option<NodeId> {
        let votes = |id: NodeId| members.get(id).is_some_and(Member::is_data_voter);
        let candidates = self.peers.iter().filter(|(id, _)| votes(*id));
        candidates
            .max_by_key(|(id, progress)| {
                (!self.stalls.is_stalled(*id), progress.recent_active, progress.match_index)
            })
            .map(|(id, _)| *id)
    }

    /// Returns the index after which entries are needed by peers that were sent a snapshot. The log
    /// grows while the snapshot is sent. If the entries after the snapshot were dropped meanwhile,
    /// the peer would need the next snapshot, and so on.
    pub(super) fn needed_after(&self) -> Option<Index> {
        let needed = |progress: &Progress| Some(progress.needed_after?.max(progress.match_index));
        self.peers.iter().filter_map(|(_, progress)| needed(progress)).min()
    }

    /// The node that the leadership is being transferred to.
    pub(super) fn transferring(&self) -> Option<NodeId> {
        self.transfer.map(|transfer| transfer.to)
    }

    /// Whether the leader waits for answers to heartbeats. Reads need those answers. So do peers
    /// that lack entries, whose answer shows that earlier appends are lost.
    pub(super) fn awaits_heartbeat_answers(&self, last: Index) -> bool {
        self.reads.len() > 0 || self.peers.iter().any(|(_, progress)| progress.match_index < last)
    }

    /// The progress of the peers, for the status page.
    pub(super) fn peers_status(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        let status = |(id, progress): &(NodeId, Progress)| PeerStatus {
            id: *id,
            match_index: progress.match_index,
            next_index: progress.next_index,
            state: progress.state,
            inflight: progress.inflight(),
            recent_active: progress.recent_active,
        };
        self.peers.iter().filter(|(_, progress)| progress.removed_ticks.is_none()).map(status)
    }

    /// Whether answers of `id` are expected.
    pub(super) fn replicates_to(&self, id: NodeId) -> bool {
        self.find(id).is_some()
    }

    /// Counts a tick since the removals were committed.
    fn tick_removed(&mut self, timeout_ticks: u32) {
        let limit = timeout_ticks.saturating_mul(REMOVED_TIMEOUTS);
        self.peers.retain_mut(|(_, progress)| match &mut progress.removed_ticks {
            Some(ticks) => {
                *ticks += 1;
                *ticks < limit
            }
            None => true,
        });
    }
}

impl Core {
    /// Called when a majority has voted for this node: it leads, and appends an empty entry so that
    /// earlier ones can commit (paper §8).
    pub(super) fn become_leader(&mut self) {
        let next_index = self.log.last().index + 1;
        let id = self.config.id;
        let others = self.membership().members().iter().map(|member| member.id).filter(|peer| *peer != id);
        self.role = RoleState::Leader(Box::new(Leader {
            peers: others.map(|peer| (peer, Progress::new(next_index))).collect(),
            reads: ReadQueue::default(),
            lease: Lease::default(),
            term_committed: false,
            first_index: next_index,
            heartbeat_elapsed: 0,
            stalls: Stalls::default(),
            transfer: None,
            transfer_failed: false,
            questions: 0,
            snapshot_requests: Vec::new(),
        }));
        self.leader = Some(id);
        self.links.lead(self.term);
        self.disk.lead();
        self.votes = None;
        self.election_elapsed = 0;
        self.append(EntryKind::Noop, Bytes::new());
    }

    pub(super) fn append(&mut self, kind: EntryKind, data: Bytes) {
        let id = EntryId { term: self.term, index: self.log.last().index + 1 };
        self.extend(&[Entry { id, kind, data }]);
    }

    /// Appends a client's commands, or rejects them with a reason.
    pub(super) fn propose(&mut self, tag: Tag, commands: Vec<Bytes>) {
        let term = self.term;
        let entry = |(index, data)| Entry { id: EntryId { term, index }, kind: EntryKind::Command, data };
        let entries: Vec<Entry> = (self.log.last().index + 1..).zip(commands).map(entry).collect();
        self.propose_runs(tag, Run::pack(&entries));
    }

    /// Appends commands that have their IDs already, or rejects them with a reason. At a leader,
    /// they must follow its log.
    pub(crate) fn propose_runs(&mut self, tag: Tag, runs: Vec<Run>) {
        if self.failed {
            return;
        }
        let RoleState::Leader(leader) = &self.role else { return self.reject_not_leader(tag) };
        if let Some(to) = leader.transferring() {
            return self.effects.push(Effect::Rejected { tag, reason: RejectReason::Transferring { to } });
        }
        let backlog = self.backlog_bytes();
        let added: u64 = runs.iter().map(Run::size).sum();
        if backlog > 0 && backlog + added > self.config.max_uncommitted_bytes as u64 {
            return self.effects.push(Effect::Rejected { tag, reason: RejectReason::Overloaded });
        }
        let first = EntryId { term: self.term, index: self.log.last().index + 1 };
        assert!(
            runs.iter().all(|run| run.first().term == self.term),
            "{first:?} is proposed in another term"
        );
        self.log.extend(runs);
        let count = self.log.last().index + 1 - first.index;
        self.effects.push(Effect::Appended { tag, first, count });
    }

    /// Bytes that are not yet committed, durable here and applied: a leader must keep these in
    /// memory even when the log is compacted.
    pub(super) fn backlog_bytes(&self) -> u64 {
        let done = self.log.commit().min(self.log.persisted()).min(self.log.applied());
        self.log.bytes_between(done, self.log.last().index)
    }

    /// The commit index, if this node leads and has committed an entry of its term. Only then does
    /// it cover the entries that earlier leaders have committed.
    #[cfg(feature = "replica")]
    pub(crate) fn read_index(&self) -> Option<Index> {
        matches!(&self.role, RoleState::Leader(leader) if leader.term_committed).then(|| self.log.commit())
    }

    /// Whether [`Core::read_index`] needs no confirmation, because this leader is the only voter of
    /// committed members. Another node can lead only after this one has appended a change of them.
    #[cfg(feature = "replica")]
    pub(crate) fn leads_alone(&self) -> bool {
        !self.failed
            && self.read_index().is_some_and(|commit| commit >= self.members.index())
            && self.membership().quorum().voters().eq([self.config.id])
    }

    /// Queues a read, see [`ReadQueue`].
    pub(super) fn read(&mut self, tag: Tag) {
        let RoleState::Leader(leader) = &mut self.role else { return self.reject_not_leader(tag) };
        if leader.reads.len() >= self.config.max_waiting_reads {
            self.effects.push(Effect::Rejected { tag, reason: RejectReason::Overloaded });
        } else if leader.term_committed {
            leader.reads.push(tag, self.log.commit());
        } else {
            leader.reads.push_early(tag);
        }
    }

    /// Handles a tick: heartbeats, CheckQuorum, the check of the own state machine, and the timeout
    /// of a transfer.
    pub(super) fn tick_leader(&mut self) {
        let timeout_ticks = self.timeout_ticks();
        if self.election_elapsed >= timeout_ticks {
            self.election_elapsed = 0;
            if self.config.check_quorum && !self.has_active_quorum() {
                return self.become_follower(self.term, None);
            }
        }
        self.tick_transfer();
        self.step_aside_for_working_machines();
        let RoleState::Leader(leader) = &mut self.role else { return };
        if self.log.commit() >= self.members.index() {
            leader.tick_removed(timeout_ticks);
        }
        leader.heartbeat_elapsed += 1;
        if leader.heartbeat_elapsed >= self.config.heartbeat_ticks {
            leader.heartbeat_elapsed = 0;
            for (_, progress) in &mut leader.peers {
                progress.resume_on_response = true;
            }
            // Reads that arrived during a round that was lost are sent with this one.
            if leader.reads.has_unsent() || self.asks_for_lease() {
                self.begin_round();
            }
            self.broadcast_heartbeat(|_| true);
            self.ask_peers_in_doubt();
            self.ask_about_links();
            self.ask_about_apply();
            self.ask_for_successor();
            self.repeat_transfer();
            // In a cluster of one node, no answer will arrive to confirm the reads.
            self.confirm_reads();
        } else {
            let commit = self.log.commit();
            self.broadcast_heartbeat(|progress| progress.sent_commit < commit.min(progress.match_index));
        }
    }

    /// See [`Core::ticks_until_due`].
    pub(super) fn leader_ticks_until_due(&self, leader: &Leader) -> u32 {
        let commit = self.log.commit();
        if leader.peers.iter().any(|(_, progress)| progress.sent_commit < commit.min(progress.match_index)) {
            return 1;
        }
        if self.log.last().index > self.log.persisted() {
            return 1;
        }
        let heartbeat = self.config.heartbeat_ticks.saturating_sub(leader.heartbeat_elapsed);
        let check = self.timeout_ticks().saturating_sub(self.election_elapsed);
        let transfer = leader.transfer.map_or(u32::MAX, |it| self.timeout_ticks().saturating_sub(it.idle));
        heartbeat.min(check).min(transfer)
    }

    /// Whether a majority was heard since the last call. Starts the next period (thesis §6.2).
    fn has_active_quorum(&mut self) -> bool {
        let RoleState::Leader(leader) = &mut self.role else { return false };
        let id = self.config.id;
        let active = |peer| Some(peer == id || leader.find(peer).is_some_and(|p| p.recent_active));
        let result = self.members.current().quorum().vote(active);
        for (_, progress) in &mut leader.peers {
            if !std::mem::take(&mut progress.recent_active) {
                progress.needed_after = None;
            }
        }
        result == VoteResult::Won
    }

    pub(super) fn broadcast_heartbeat(&mut self, wanted: impl Fn(&Progress) -> bool) {
        let RoleState::Leader(leader) = &self.role else { return };
        let read_token = self.heartbeat_token(leader.reads.newest());
        let RoleState::Leader(leader) = &mut self.role else { return };
        for (peer, progress) in leader.peers.iter_mut().filter(|(_, progress)| wanted(progress)) {
            // A follower must not commit past what it is known to share with this leader.
            let commit_index = self.log.commit().min(progress.match_index);
            progress.sent_commit = progress.sent_commit.max(commit_index);
            let body = Body::Heartbeat(Heartbeat { commit_index, read_token });
            let message = super::Message { from: self.config.id, to: *peer, term: self.term, body };
            self.effects.push(Effect::Send(message));
        }
    }

    /// Asks each peer that seems to have lost entries for the end of its log, see `progress`.
    fn ask_peers_in_doubt(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        for (peer, progress) in leader.peers.iter_mut().filter(|(_, progress)| progress.is_in_doubt) {
            // A peer that needs entries from before the log gets a snapshot, whatever it
            // has lost.
            let Some(term) = self.log.term_at(progress.match_index) else { continue };
            leader.questions += 1;
            let index = QUESTIONS + leader.questions;
            progress.asked(index, EntryId { term, index: progress.match_index });
            let append = AppendEntries {
                prev: EntryId { term, index },
                entries: Vec::new(),
                commit_index: self.log.commit(),
            };
            let body = Body::AppendEntries(append);
            let message = super::Message { from: self.config.id, to: *peer, term: self.term, body };
            self.effects.push(Effect::Send(message));
        }
    }

    /// Starts a round of heartbeats if reads wait for one, and sends each peer the entries that its
    /// window allows.
    pub(super) fn flush_replication(&mut self) {
        let max_rounds = self.read_rounds();
        let RoleState::Leader(leader) = &mut self.role else { return };
        if leader.reads.wants_round(max_rounds) {
            self.begin_round();
            self.broadcast_heartbeat(|_| true);
            self.confirm_reads();
        }
        let RoleState::Leader(leader) = &mut self.role else { return };
        for (peer, progress) in &mut leader.peers {
            let is_to_witness = self.members.current().get(*peer).is_some_and(|member| member.witness);
            let sender = Sender {
                from: self.config.id,
                to: *peer,
                term: self.term,
                config: &self.config,
                is_to_witness,
            };
            sender.send_appends(&self.log, progress, &mut self.effects);
        }
    }

    /// Handles an answer to an append or to an installed snapshot.
    pub(super) fn handle_append_response(&mut self, from: NodeId, response: AppendResponse) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.peer(from) else { return };
        progress.recent_active = true;
        match response {
            AppendResponse::Accepted { match_index } => {
                // A follower cannot have entries that this leader has never sent.
                if match_index > self.log.last().index {
                    return;
                }
                let news = progress.accepted(match_index);
                match progress.state {
                    ReplicationState::Probe => progress.become_replicate(),
                    ReplicationState::Snapshot if match_index >= self.log.base().index => {
                        progress.become_replicate();
                    }
                    ReplicationState::Replicate | ReplicationState::Snapshot => {}
                }
                if news {
                    if let Some(transfer) = leader.transfer.as_mut().filter(|it| it.to == from) {
                        transfer.idle = 0;
                    }
                    self.advance_commit();
                    self.advance_transfer(from);
                }
            }
            AppendResponse::Rejected(rejection) => {
                let hint = rejection.hint;
                // If even the oldest entry of the log is of a later term, only a snapshot can help.
                let retry_at = self
                    .log
                    .last_at_most(hint.index, hint.term)
                    .map_or(self.log.base().index.saturating_sub(1), |id| id.index);
                if rejection.rejected_index < QUESTIONS {
                    progress.rejected(rejection.rejected_index, retry_at);
                } else if progress.shows_loss(&rejection) {
                    progress.start_over(retry_at);
                }
            }
        }
    }

    /// Handles the answer to a heartbeat: the peer was alive after this token was made.
    pub(super) fn handle_heartbeat_response(&mut self, from: NodeId, token: ReadToken) {
        let max_repeated = if self.is_far() { 0 } else { MAX_REPEATED_BYTES };
        let RoleState::Leader(leader) = &mut self.role else { return };
        let newest = leader.reads.newest();
        let (round, is_promised) = (lease::round(token), lease::is_promised(token));
        let Some(progress) = leader.peer(from) else { return };
        progress.recent_active = true;
        if std::mem::take(&mut progress.resume_on_response) {
            // Appends without an answer are lost, or the heartbeat has overtaken them. An append
            // without entries follows them, and its answer shows which is the case.
            progress.paused = progress.probed_bytes() > max_repeated;
            let is_streaming = progress.state == ReplicationState::Replicate;
            let is_to_witness = self.members.current().get(from).is_some_and(|member| member.witness);
            let sender = Sender {
                from: self.config.id,
                to: from,
                term: self.term,
                config: &self.config,
                is_to_witness,
            };
            if progress.state == ReplicationState::Snapshot {
                // The peer may have restarted, and would take heartbeats alone for an idle leader.
                sender.send_commit_index(&self.log, progress, &mut self.effects);
            } else if progress.paused || is_streaming && progress.match_index + 1 < progress.next_index {
                sender.send_empty(&self.log, progress, &mut self.effects);
            }
        }
        if round > newest || round <= progress.acked_token {
            return;
        }
        progress.acked_token = round;
        if is_promised {
            progress.promised_round = round;
        }
        self.confirm_reads();
    }

    pub(super) fn confirm_reads(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let (id, newest) = (self.config.id, leader.reads.newest());
        let acked = |peer| {
            if peer == id { Some(newest) } else { leader.find(peer).map(|progress| progress.acked_token) }
        };
        let confirmed = self.members.current().quorum().committed(acked).min(newest);
        leader.reads.confirm(confirmed, |tag, index| self.effects.push(Effect::ReadReady { tag, index }));
        self.extend_lease();
    }

    /// Commits what a majority holds durably, if it is of this term (paper §5.4.2).
    pub(super) fn advance_commit(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        let (id, own) = (self.config.id, self.log.persisted());
        let reached = |peer| {
            if peer == id { Some(own) } else { leader.find(peer).map(|progress| progress.match_index) }
        };
        let index = self.members.current().quorum().committed(reached);
        if self.log.term_at(index) != Some(self.term) || !self.commit_to(index) {
            return;
        }
        // If the removal of this leader was committed just now, it no longer leads.
        let RoleState::Leader(leader) = &mut self.role else { return };
        if !leader.term_committed {
            leader.term_committed = true;
            leader.reads.admit_early(self.log.commit());
            self.catch_up.heard(self.log.commit());
            // An earlier leader may have left a change unfinished.
            self.end_change();
        }
    }

    /// Transfers the leadership (thesis §3.10). Does nothing if this node does not lead, or `to`
    /// has been stalled for an election timeout, or is not another data voter.
    pub(super) fn transfer_leadership(&mut self, to: NodeId) {
        let votes = self.membership().get(to).is_some_and(Member::is_data_voter);
        let RoleState::Leader(leader) = &mut self.role else { return };
        if !votes
            || leader.find(to).is_none()
            || leader.transferring() == Some(to)
            || leader.stalls.is_stalled_for(to, self.config.election_ticks)
        {
            return;
        }
        self.begin_transfer(to);
    }

    pub(super) fn begin_transfer(&mut self, to: NodeId) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        leader.transfer = Some(Transfer { to, elapsed: 0, idle: 0, asked: false });
        self.advance_transfer(to);
    }

    /// Starts to transfer the leadership to `to`, as
    /// [`Event::TransferLeadership`](crate::core::Event::TransferLeadership) does, unless it is
    /// certain that this fails. The transfer has ended when this node no longer leads, or when
    /// [`Core::transferring`] returns `None`.
    ///
    /// # Errors
    /// Why the transfer was not started.
    pub fn transfer(&mut self, to: NodeId) -> Result<(), TransferRefused> {
        let votes = self.membership().get(to).is_some_and(Member::votes);
        let RoleState::Leader(leader) = &self.role else {
            return Err(TransferRefused::NotLeader { leader: self.leader });
        };
        match leader.find(to) {
            _ if self.is_listed_witness(to) => Err(TransferRefused::Witness { to }),
            Some(progress) if progress.state == ReplicationState::Snapshot => {
                Err(TransferRefused::Behind { to })
            }
            Some(_) if leader.stalls.is_stalled_for(to, self.config.election_ticks) => {
                Err(TransferRefused::Stalled { to })
            }
            Some(_) if votes => {
                self.transfer_leadership(to);
                Ok(())
            }
            _ => Err(TransferRefused::NoVoter { to }),
        }
    }

    /// As a leader: the voter with the longest log that answers and can serve, and is none of
    /// `except`.
    #[cfg(feature = "replica")]
    pub(crate) fn successor(&self, except: &[NodeId]) -> Option<NodeId> {
        let votes = |id| self.membership().get(id).is_some_and(Member::is_data_voter);
        let can_lead = |peer: &PeerStatus| {
            let is_fed = peer.recent_active && peer.state != ReplicationState::Snapshot;
            is_fed && votes(peer.id) && !except.contains(&peer.id) && !self.is_peer_stalled(peer.id)
        };
        self.peers().filter(can_lead).max_by_key(|peer| peer.match_index).map(|peer| peer.id)
    }

    /// The node that the leadership is being transferred to.
    pub fn transferring(&self) -> Option<NodeId> {
        match &self.role {
            RoleState::Leader(leader) => leader.transferring(),
            _ => None,
        }
    }

    /// Ends a transfer whose peer makes no progress for an election timeout, or does not catch up
    /// within [`LONGEST_CATCH_UP`].
    fn tick_transfer(&mut self) {
        let Some(to) = self.transferring() else { return };
        let timeout_ticks = self.timeout_ticks();
        let longest = self.ticks_in(LONGEST_CATCH_UP).max(timeout_ticks);
        let is_catching_up = self.is_catching_up(to);
        let RoleState::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        transfer.elapsed += 1;
        transfer.idle += 1;
        let waits = transfer.idle < timeout_ticks || is_catching_up;
        if !waits || transfer.elapsed >= longest && !transfer.asked {
            leader.transfer = None;
            leader.transfer_failed = true;
            // The transfer may have been part of a change of the members.
            self.end_change();
        }
    }

    /// Asks the peer again: the first message may be lost.
    fn repeat_transfer(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        transfer.asked = false;
        let to = transfer.to;
        self.advance_transfer(to);
    }

    /// Asks the peer to campaign once it holds the whole log.
    fn advance_transfer(&mut self, peer: NodeId) {
        let last = self.log.last().index;
        let RoleState::Leader(leader) = &mut self.role else { return };
        let caught_up = leader.find(peer).is_some_and(|progress| progress.match_index == last);
        if let Some(transfer) = &mut leader.transfer
            && transfer.to == peer
            && !transfer.asked
            && caught_up
        {
            transfer.asked = true;
            leader.lease.give_up();
            self.send(peer, Body::TimeoutNow);
        }
    }

    /// Handles the end of a snapshot transfer.
    pub(super) fn snapshot_sent(&mut self, to: NodeId, meta: Option<SnapshotMeta>) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.peer(to) else { return };
        if progress.state == ReplicationState::Snapshot {
            progress.become_probe();
            if let Some(meta) = meta {
                progress.next_index = progress.next_index.max(meta.last.index + 1);
                progress.needed_after = Some(meta.last.index);
            }
            // Replication continues when the peer answers, or at its next heartbeat.
            progress.paused = true;
        }
    }

    /// Called when a message to this peer was dropped before it was sent: waits for the next
    /// message of the peer.
    pub(super) fn unreachable(&mut self, peer: NodeId) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        if let Some(progress) = leader.peer(peer)
            && progress.state == ReplicationState::Replicate
        {
            progress.become_probe();
            progress.paused = true;
        }
    }
}
