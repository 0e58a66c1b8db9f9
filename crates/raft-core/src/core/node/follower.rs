//! A follower: answers candidates, takes entries from the leader, installs snapshots.
//!
//! An append is accepted if the log matches just before it (paper §5.3, the consistency check).
//! Entries that conflict are cut off; entries that exist already are kept, so that a late or
//! doubled append never removes anything. The answer is held until the entries are durable
//! (`flush_acknowledgement`). It says how far the log is known to match *this term's* leader: one
//! answer covers all appends before it.

use crate::core::effect::Effect;
use crate::core::event::RejectReason;
use crate::core::gate::Promise;
use crate::core::membership::Membership;
use crate::core::message::{
    AppendEntries, AppendRejection, AppendResponse, Body, Heartbeat, HeartbeatResponse, RequestVote,
    VoteResponse,
};
use crate::core::types::{Entry, EntryId, EntryKind, Index, NodeId, SnapshotMeta, Tag, Term};

use super::loading::{ApplyRound, TakeOver};
use super::{Core, RoleState, stalls};

/// A follower's state within one term.
///
/// # Invariants
/// - The log agrees with this term's leader up to `verified`, and `verified` never goes back.
#[derive(Debug)]
pub(super) struct Follower {
    verified: Index,
    acknowledged: Index,
    /// The highest commit index that the leader has named outside its appends and heartbeats.
    leader_commit: Index,
    answer: Answer,
    /// Whether the last report to the leader said that this node is stalled.
    pub(super) has_reported_stall: bool,
    pub(super) take_over: Option<TakeOver>,
}

/// When a follower acknowledges what its leader has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    NotDue,
    /// The follower acknowledges when more entries are durable than it has acknowledged.
    OnProgress,
    /// The follower acknowledges at once, even without progress, because an earlier answer may be
    /// lost.
    Now,
}

impl Follower {
    /// Committed entries are the same on every leader (paper §5.4.3), so a term starts with them
    /// verified.
    pub(super) fn new(commit: Index) -> Follower {
        Follower {
            verified: commit,
            acknowledged: 0,
            leader_commit: 0,
            answer: Answer::NotDue,
            has_reported_stall: false,
            take_over: None,
        }
    }

    /// Notes that the log agrees with the leader's up to `index`.
    fn verify(&mut self, index: Index, persisted: Index) {
        self.verified = self.verified.max(index);
        if index <= persisted {
            self.answer = Answer::Now;
        } else if self.answer == Answer::NotDue {
            self.answer = Answer::OnProgress;
        }
    }

    /// Returns the index to acknowledge now, if any, when the log is durable up to `persisted`.
    pub(super) fn acknowledge(&mut self, persisted: Index) -> Option<Index> {
        let index = self.verified.min(persisted);
        match self.answer {
            Answer::NotDue => return None,
            Answer::OnProgress if index <= self.acknowledged => return None,
            Answer::OnProgress | Answer::Now => {}
        }
        self.acknowledged = self.acknowledged.max(index);
        self.answer = if index < self.verified { Answer::OnProgress } else { Answer::NotDue };
        Some(index)
    }
}

impl Core {
    /// Gives a vote, or answers whether it would (paper §5.2, §5.4.1, thesis §9.6).
    pub(super) fn handle_vote_request(&mut self, from: NodeId, term: Term, request: RequestVote) {
        let may_vote = if request.pre_vote {
            // A PreVote asks about a term that has not begun, in which no vote is given yet. A
            // candidate may still win the current term.
            term > self.term && self.gate.is_idle() && !matches!(self.role, RoleState::Candidate { .. })
        } else {
            // A repeated request gets the same vote again; otherwise there is one vote a term, and
            // none if the term has a leader.
            self.voted_for == Some(from) || (self.voted_for.is_none() && self.leader.is_none())
        };
        let is_free = request.leader_transfer || !self.has_promised();
        let granted = may_vote && is_free && self.may_vote() && self.log.is_up_to_date(request.last);
        let response = Body::VoteResponse(VoteResponse { granted, pre_vote: request.pre_vote });
        match (granted, request.pre_vote) {
            (true, false) => {
                self.voted_for = Some(from);
                self.election_elapsed = 0;
                self.gate.promise(Promise::Vote(self.message(from, response)));
            }
            (true, true) => {
                let mut message = self.message(from, response);
                message.term = term;
                self.effects.push(Effect::Send(message));
                self.make_way_for(from, request.last);
            }
            (false, _) => self.send(from, response),
        }
    }

    /// Handles entries from the leader of this term.
    pub(super) fn handle_append(&mut self, append: AppendEntries) {
        let AppendEntries { prev, mut entries, commit_index } = append;
        if !well_formed(prev, &entries, self.term) {
            return;
        }
        self.catch_up.heard(commit_index);
        // A state machine that cannot keep up must not fill the memory, so the follower drops the
        // append, as the network might. This state ends by itself, because committed entries are
        // applied without any further append.
        if !entries.is_empty() && self.is_far_ahead_of_apply() {
            return;
        }
        let commit = self.log.commit();
        let last_new = prev.index + entries.len() as Index;
        let sent = std::iter::once(prev).chain(entries.iter().map(|entry| entry.id));
        if sent.take_while(|id| id.index <= commit).any(|id| self.fail_if_contradicted(id)) {
            return;
        }
        if prev.index < commit {
            // The append overlaps committed entries, which are the same in every leader's log.
            let known = entries.len().min((commit - prev.index) as usize);
            entries.drain(..known);
        } else if !self.log.contains(prev) {
            return self.reject_append(prev);
        }
        let matching = entries.iter().take_while(|entry| self.log.contains(entry.id)).count();
        if let Some(first) = entries.get(matching) {
            if first.id.index <= self.log.last().index {
                self.fail_if_cut_by_force(&entries[matching..]);
                if self.failed {
                    return;
                }
                self.truncate(first.id.index);
            }
            self.extend(&entries[matching..]);
            self.note_agreement();
        }
        let RoleState::Follower(follower) = &mut self.role else { return };
        follower.verify(last_new.max(commit), self.log.persisted());
        let commit_index = commit_index.max(follower.leader_commit).min(follower.verified);
        self.commit_to(commit_index);
    }

    /// Lets a follower accept no entries while the committed ones that it has not applied take more
    /// than `bytes` of memory. That happens while it installs a snapshot or catches up.
    pub fn limit_unapplied_memory(&mut self, bytes: u64) {
        self.max_unapplied_memory = bytes;
    }

    fn is_far_ahead_of_apply(&self) -> bool {
        let (applied, commit) = (self.log.applied(), self.log.commit());
        self.log.bytes_between(applied, commit) > self.config.max_uncommitted_bytes as u64
            || self.log.memory_between(applied, commit) > self.max_unapplied_memory
    }

    /// Notes a commit index that the leader of the current term has named beside its messages.
    /// Entries up to it that have not arrived yet are committed when they do.
    #[cfg(feature = "replica")]
    pub(crate) fn learn_commit(&mut self, index: Index) {
        let shared = self.shared_with_leader();
        let RoleState::Follower(follower) = &mut self.role else { return };
        follower.leader_commit = follower.leader_commit.max(index);
        self.commit_to(index.min(shared));
    }

    /// Ends the node if a leader has another entry in the place of a committed one. Terms never
    /// fall along a log, so this also shows for entries that the snapshot has replaced.
    fn fail_if_contradicted(&mut self, id: EntryId) -> bool {
        let commit = self.log.commit();
        let differs =
            self.log.term_at(id.index).map_or(id.term > self.log.base().term, |term| term != id.term);
        if id.index <= commit && differs {
            self.fail_as_overruled(format!(
                "leader's entry {id:?} replaces a committed one (commit {commit})"
            ));
        }
        self.failed
    }

    /// Answers where the logs might still agree: no entry of a later term than `prev` can match
    /// (paper §5.3, end).
    fn reject_append(&mut self, prev: EntryId) {
        let Some(leader) = self.leader else { return };
        let last = prev.index.min(self.log.last().index);
        let hint = self.log.last_at_most(last, prev.term).unwrap_or(self.log.base());
        let rejection = AppendRejection { rejected_index: prev.index, hint };
        self.send(leader, Body::AppendResponse(AppendResponse::Rejected(rejection)));
    }

    /// Handles a heartbeat: the leader is alive, and knows that this node's log matches up to at
    /// least `commit_index`.
    pub(super) fn handle_heartbeat(&mut self, heartbeat: Heartbeat) {
        let Some(leader) = self.leader else { return };
        if stalls::is_about_apply(heartbeat.read_token) {
            return self.answer_question(leader, heartbeat);
        }
        self.catch_up.heard_heartbeat(heartbeat.commit_index, self.timeout_ticks());
        let shared = self.shared_with_leader();
        self.commit_to(heartbeat.commit_index.min(shared));
        let response = HeartbeatResponse { read_token: self.answer_token(heartbeat.read_token) };
        self.send(leader, Body::HeartbeatResponse(response));
        self.report_stall(true);
        if heartbeat.commit_index > shared {
            // This node has lost the entries up to the leader's commit index, or does not know that
            // it has them.
            self.reject_append(EntryId { term: self.term, index: heartbeat.commit_index });
        }
    }

    /// Returns up to where this log is known to agree with the leader's: entries that its appends
    /// have verified, and entries of this term, which only this leader can have made (paper §5.2).
    fn shared_with_leader(&self) -> Index {
        let last = self.log.last();
        match &self.role {
            RoleState::Follower(follower) if last.term < self.term => follower.verified,
            _ => last.index,
        }
    }

    /// Installs a snapshot from the spool (paper §7).
    pub(super) fn snapshot_received(
        &mut self,
        from: NodeId,
        term: Term,
        meta: SnapshotMeta,
        members: Membership,
    ) {
        let position = meta.last.index > 0 && meta.last.index < super::INDEX_LIMIT;
        let plausible = position && meta.last.term > 0 && meta.last.term <= term && self.is_plausible(term);
        if from == self.config.id || !plausible || term < self.term {
            return;
        }
        if term > self.term {
            self.become_follower(term, Some(from));
        }
        if !self.follow(from) || self.fail_if_contradicted(meta.last) {
            return;
        }
        self.fail_if_replaced_by_force(meta.last);
        if self.failed {
            return;
        }
        if meta.last.index > self.log.commit() {
            let keeps_suffix = self.log.contains(meta.last);
            let valid = self.log.restore(meta.last);
            self.gate.cut(valid);
            self.apply_round = ApplyRound::loading(self.log.applied(), meta.last.index);
            self.members.restore(meta.last.index, members, keeps_suffix);
            self.effects.push(Effect::Restore { meta: meta.clone() });
            self.snapshot = Some(meta);
        }
        let RoleState::Follower(follower) = &mut self.role else { return };
        follower.verify(self.log.commit(), self.log.persisted());
    }

    /// Refuses a request that only a leader serves.
    pub(super) fn reject_not_leader(&mut self, tag: Tag) {
        let reason = RejectReason::NotLeader { leader: self.leader };
        self.effects.push(Effect::Rejected { tag, reason });
    }
}

/// Whether `entries` can follow `prev` in a log of a leader of `term`.
fn well_formed(prev: EntryId, entries: &[Entry], term: Term) -> bool {
    let mut last = prev;
    let reads =
        |entry: &Entry| entry.kind != EntryKind::ConfChange || Membership::decode(&entry.data).is_ok();
    prev.term <= term
        && entries.iter().all(reads)
        && (prev.index == 0) == (prev.term == 0)
        && entries.iter().all(|entry| {
            let follows = last.index.checked_add(1) == Some(entry.id.index)
                && last.term <= entry.id.term
                && entry.id.term <= term
                && entry.id.term > 0;
            last = entry.id;
            follows
        })
}
