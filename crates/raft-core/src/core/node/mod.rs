//! One member of a Raft group: the core's state, its input, and its output.
//!
//! [`Core::step`] takes an event and changes the state; [`Core::take_effects`] turns all changes
//! since the last call into effects. Between the two calls any number of events may be stepped:
//! their log entries then share one write, one append per peer, one acknowledgement and one round
//! of heartbeats.
//!
//! This file compares terms, once for all roles (paper §5.1): the roles handle messages of the
//! current term only. The code of each role is in its own file. The data of a role is in its own
//! struct, and is dropped when the role ends.

mod appends;
mod candidate;
mod disk;
mod distance;
#[cfg(feature = "replica")]
mod evicted;
mod follower;
mod forced;
mod forgotten;
mod leader;
mod lease;
mod links;
mod loading;
mod members;
mod output;
mod slow_links;
mod stalls;
mod witness;

#[cfg(feature = "replica")]
pub(crate) use appends::WITNESS_WINDOW_BYTES;
pub use forced::FORCED_TERM_GAP;
#[cfg(feature = "replica")]
pub(crate) use stalls::is_about_apply;

use std::collections::VecDeque;
use std::time::Duration;

use super::catch_up::CatchUp;
use super::config::{Config, ConfigError};
use super::effect::{Effect, Invariant};
use super::event::{Event, RejectReason};
use super::gate::{Gate, Promise};
use super::log::Log;
use super::marks::Marks;
use super::membership::{Membership, Tracker};
use super::message::{AppendRejection, AppendResponse, Body, HeartbeatResponse, Message, VoteResponse};
use super::random::Random;
use super::run::Run;
use super::status::{PeerStatus, Status};
use super::types::{
    ConfState, Entry, EntryId, EntryKind, HardState, Index, NodeId, Role, SnapshotMeta, Term, Ticket,
};
use candidate::Ballot;
use follower::Follower;
use leader::Leader;

/// Terms from here on are refused: no correct cluster reaches them, and counting on must not
/// overflow.
const TERM_LIMIT: Term = 1 << 62;

/// Terms that are this much newer than the own one are refused: they are an error, and would leave
/// few terms for elections.
const MAX_TERM_JUMP: Term = 1 << 32;

/// Indices from here on are refused, for the same reason.
const INDEX_LIMIT: Index = 1 << 62;

/// What storage holds when a node starts.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The newest durable snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// Every stored entry after the snapshot.
    pub entries: Vec<Entry>,
    /// The progress of the state machine: the snapshot's index, unless the state machine stores its
    /// own state.
    pub applied: Index,
}

/// One Raft node as a pure state machine.
///
/// ```
/// use raft_core::core::{Config, Core, Effect, Event, NodeId, Restored, Role};
///
/// // A cluster of one elects itself as soon as its own vote is durable.
/// let mut core = Core::new(Config::new(NodeId(1), vec![NodeId(1)]), Restored::default()).unwrap();
/// core.step(Event::Campaign);
/// while core.role() != Role::Leader {
///     let effects: Vec<Effect> = core.take_effects().collect();
///     for effect in effects {
///         if let Effect::Persist { ticket, .. } = effect {
///             core.step(Event::Persisted { ticket });
///         }
///     }
/// }
/// ```
///
/// # Invariants
/// - The term never decreases, and within a term the vote is given once.
/// - `Follower::verified` and a leader's `match_index` speak of the current term only: both are
///   made anew with it.
/// - After [`Effect::Fatal`] the core does nothing any more.
#[derive(Debug)]
pub struct Core {
    config: Config,
    term: Term,
    voted_for: Option<NodeId>,
    leader: Option<NodeId>,
    role: RoleState,
    log: Log,
    gate: Gate,
    members: Tracker,
    random: Random,
    /// Ticks since a leader was heard or an election began; as a leader, since the last
    /// CheckQuorum.
    election_elapsed: u32,
    /// The election timeout drawn for this wait.
    election_timeout: u32,
    /// The votes of the current term, if this node has asked for them since its start. Dropped when
    /// the term has a leader: that leader may change the members, and the votes could become a
    /// majority of the new ones.
    votes: Option<Ballot>,
    /// A received snapshot that storage must be given.
    snapshot: Option<SnapshotMeta>,
    /// Asks for a write of the commit index alone.
    commit_write_due: bool,
    announced: (Role, Term, Option<NodeId>),
    catch_up: CatchUp,
    /// The last term in which this node may have forgotten a vote; 0 if there is none.
    forgotten_term: Term,
    /// See [`Core::withhold_votes`].
    withholds_votes: bool,
    /// The last term whose leader had the whole log of this node. `None` without
    /// [`Core::guard_against_forced_leaders`].
    agreed_term: Option<Term>,
    /// See [`Core::campaign_only_as`]. Empty if any incarnation will do.
    incarnations: (Vec<u64>, u16),
    promise: lease::Promise,
    distance: distance::Distance,
    /// See [`Core::watch_links_and_disk`].
    tick_length: Option<Duration>,
    links: links::Links,
    disk: disk::DiskWatch,
    apply_watch: stalls::ApplyWatch,
    apply_round: loading::ApplyRound,
    /// Set if this node is a witness.
    witness: Option<witness::Witness>,
    /// See [`Core::limit_unapplied_memory`].
    max_unapplied_memory: u64,
    /// Pending effects. The entries to write or apply are in `effect_runs`.
    effects: Vec<Effect>,
    /// The entries of each effect in `effects` that writes or applies entries.
    effect_runs: VecDeque<Vec<Run>>,
    failed: bool,
}

#[derive(Debug)]
enum RoleState {
    Follower(Follower),
    PreCandidate(Ballot),
    Candidate {
        /// The leader asked for this election (thesis §3.10).
        leader_transfer: bool,
    },
    Leader(Box<Leader>),
}

impl Core {
    /// Makes a follower that continues from the state in storage, in a cluster of voters of which
    /// only the numbers are known.
    ///
    /// # Errors
    /// If the configuration is not valid, or the state in storage contradicts itself.
    pub fn new(config: Config, restored: Restored) -> Result<Core, ConfigError> {
        config.validate()?;
        let members = match &restored.snapshot {
            Some(meta) if !meta.conf.voters.is_empty() => Membership::of_voters(&meta.conf.voters),
            _ => Membership::of_voters(&config.voters),
        };
        Core::with_members(config, restored, members)
    }

    /// Makes a follower that continues from the state in storage. `members` are those at the last
    /// entry of the snapshot, or at the beginning of the log. With an empty list the node waits to
    /// become a member of a cluster.
    ///
    /// # Errors
    /// If the configuration is not valid, or the state in storage contradicts itself.
    pub fn with_members(
        config: Config,
        restored: Restored,
        members: Membership,
    ) -> Result<Core, ConfigError> {
        let base = restored.snapshot.as_ref().map_or(EntryId::default(), |meta| meta.last);
        Core::with_evicted(config, restored, Marks::new(base), (base.index, members))
    }

    /// As [`Core::with_members`], with committed entries between the snapshot and those of
    /// `restored` that are only on disk. The driver applies these itself. `members` are those at
    /// the last of them, with the index of their entry.
    pub(crate) fn with_evicted(
        config: Config,
        restored: Restored,
        evicted: Marks,
        (members_index, members): (Index, Membership),
    ) -> Result<Core, ConfigError> {
        config.validate_limits()?;
        let Restored { mut hard_state, entries, applied, .. } = restored;
        let (stored, base) = (hard_state, evicted.base());
        // A received snapshot may be durable before the log's record of it. Its term is then newer
        // than the recorded one, and this node cannot have promised anything in it yet.
        if base.term > hard_state.term {
            hard_state.term = base.term;
            hard_state.voted_for = None;
        }
        let mut last = evicted.edge();
        for entry in &entries {
            if entry.id.index != last.index + 1 || entry.id.term < last.term {
                return Err(ConfigError::new(format!(
                    "stored entry {:?} does not follow {last:?}",
                    entry.id
                )));
            }
            last = entry.id;
        }
        if hard_state.term < last.term || hard_state.term >= TERM_LIMIT {
            return Err(ConfigError::new(format!(
                "stored term {} does not suit a log that ends at {last:?}",
                hard_state.term
            )));
        }
        if applied > last.index {
            return Err(ConfigError::new(format!("applied up to {applied}, but the log ends at {last:?}")));
        }
        let applied = applied.max(base.index);
        let commit = hard_state.commit_index.max(applied).min(last.index);
        let mut members = Tracker::new(members_index, members);
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::ConfChange) {
            let next = Membership::decode(&entry.data)
                .map_err(|error| ConfigError::new(format!("stored entry {:?}: {error}", entry.id)))?;
            members.append(entry.id.index, next);
        }
        members.commit(commit);
        let mut core = Core {
            random: Random::new(config.seed),
            term: hard_state.term,
            voted_for: hard_state.voted_for,
            leader: None,
            role: RoleState::Follower(Follower::new(commit)),
            log: Log::new(evicted, entries, commit, applied),
            gate: Gate::new(stored),
            members,
            election_elapsed: 0,
            election_timeout: 0,
            votes: None,
            snapshot: None,
            commit_write_due: false,
            announced: (Role::Follower, hard_state.term, None),
            catch_up: CatchUp::default(),
            forgotten_term: 0,
            withholds_votes: false,
            agreed_term: None,
            incarnations: (Vec::new(), 0),
            promise: lease::Promise::default(),
            distance: distance::Distance::default(),
            tick_length: None,
            links: links::Links::default(),
            disk: disk::DiskWatch::default(),
            apply_watch: stalls::ApplyWatch::default(),
            apply_round: loading::ApplyRound::loading(applied, commit),
            witness: None,
            max_unapplied_memory: u64::MAX,
            effects: Vec::new(),
            effect_runs: VecDeque::new(),
            failed: false,
            config,
        };
        core.reset_election_timer();
        Ok(core)
    }

    /// Handles one event. The next [`Core::take_effects`] returns its effects.
    pub fn step(&mut self, event: Event) {
        if self.failed {
            return;
        }
        match event {
            Event::Tick => self.tick(),
            Event::Message(message) => self.receive(message),
            Event::Propose { tag, commands } => self.propose(tag, commands),
            Event::Read { tag } => self.read(tag),
            Event::Persisted { ticket } => self.persisted(ticket),
            Event::Applied { index } => self.applied(index),
            Event::SnapshotSaved { meta } => self.snapshot_saved(&meta),
            Event::SnapshotReceived { from, term, meta } => {
                // A driver that knows plain voters only has no members that this node may not know
                // yet.
                if self.membership().get(from).is_some() {
                    let members = Membership::of_voters(&meta.conf.voters);
                    self.snapshot_received(from, term, meta, members);
                }
            }
            Event::SnapshotSent { to, meta } => self.snapshot_sent(to, meta),
            Event::Unreachable { peer } => self.unreachable(peer),
            Event::TransferLeadership { to } => self.transfer_leadership(to),
            Event::Campaign => self.campaign_unless_leader(),
        }
        self.announce();
    }

    /// As [`Event::SnapshotReceived`], with the complete list of members at the snapshot.
    pub fn receive_snapshot(&mut self, from: NodeId, term: Term, meta: SnapshotMeta, members: Membership) {
        if !self.failed {
            self.snapshot_received(from, term, meta, members);
            self.announce();
        }
    }

    /// Gives the effects of everything stepped since the last call, in the order to carry them out.
    pub fn take_effects(&mut self) -> std::vec::Drain<'_, Effect> {
        self.flush();
        for effect in &mut self.effects {
            // A state machine may keep a command, which must not hold the memory of others.
            let copies = matches!(effect, Effect::Apply { .. });
            let Some(entries) = effect.entries_mut() else { continue };
            let runs = self.effect_runs.pop_front().expect("the effect has its runs");
            *entries = if copies { runs.iter().flat_map(Run::entries).collect() } else { Run::unpack(&runs) };
        }
        self.effects.drain(..)
    }

    /// As [`Core::take_effects`], with the entries that an effect writes or applies beside it.
    #[cfg(feature = "replica")]
    pub(crate) fn take_packed_effects(&mut self) -> impl Iterator<Item = (Effect, Vec<Run>)> {
        self.flush();
        self.effects.drain(..).map(|mut effect| {
            let runs = effect.entries_mut().and_then(|_| self.effect_runs.pop_front());
            (effect, runs.unwrap_or_default())
        })
    }

    /// The current role.
    pub fn role(&self) -> Role {
        match self.role {
            RoleState::Follower(_) => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate { .. } => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// The current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The known leader of the current term.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Highest index known to be committed.
    pub fn commit_index(&self) -> Index {
        self.log.commit()
    }

    /// The last entry of the log.
    pub fn last(&self) -> EntryId {
        self.log.last()
    }

    /// The entry before the first one of the log.
    pub fn compacted(&self) -> EntryId {
        self.log.base()
    }

    /// Whether the state machine has held, at some time since the start, everything that was
    /// committed when this node first heard a leader, and a leader is known now.
    pub fn is_caught_up(&self) -> bool {
        self.catch_up.is_done() && self.leader.is_some()
    }

    /// How many ticks from now the first one has an effect: it sends, campaigns, or writes the
    /// commit index. At least 1. The ticks before it only count, so a driver may step them
    /// together.
    pub fn ticks_until_due(&self) -> u32 {
        if self.hard_state() != self.gate.stored() || self.waits_to_campaign() {
            return 1;
        }
        let ticks = match &self.role {
            RoleState::Leader(leader) => self.leader_ticks_until_due(leader),
            _ => self.ticks_until_campaign(),
        };
        ticks.max(1)
    }

    /// Whether something waits for the followers' answers to heartbeats. If not, the answers only
    /// show that the followers are alive, and the driver may step them together with the next
    /// [`Event::Tick`].
    pub fn awaits_heartbeat_answers(&self) -> bool {
        match &self.role {
            RoleState::Leader(leader) => leader.awaits_heartbeat_answers(self.log.last().index),
            _ => false,
        }
    }

    /// The current membership, for the metadata of a snapshot.
    pub fn conf_state(&self) -> ConfState {
        self.membership().conf_state()
    }

    /// The term of the entry at `index`, if it is in the log or the last compacted one.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// A copy of the core's state for people and tests. Allocates; the accessors above do not.
    pub fn status(&self) -> Status {
        let leader = match &self.role {
            RoleState::Leader(leader) => Some(leader),
            _ => None,
        };
        Status {
            id: self.config.id,
            role: self.role(),
            term: self.term,
            voted_for: self.voted_for,
            leader: self.leader,
            commit_index: self.log.commit(),
            applied_index: self.log.applied(),
            last: self.log.last(),
            persisted_index: self.log.persisted(),
            compacted: self.log.base(),
            conf: self.conf_state(),
            backlog_bytes: self.leading_bytes(),
            waiting_reads: self.waiting_reads(),
            transferring: leader.and_then(|leader| leader.transferring()),
            peers: self.peers().collect(),
        }
    }

    /// What a leader knows about the other members, in ascending order.
    pub(crate) fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        let leader = match &self.role {
            RoleState::Leader(leader) => Some(leader),
            _ => None,
        };
        leader.into_iter().flat_map(|leader| leader.peers_status())
    }

    /// How many reads wait for a majority.
    pub(crate) fn waiting_reads(&self) -> usize {
        match &self.role {
            RoleState::Leader(leader) => leader.reads.len(),
            _ => 0,
        }
    }

    /// As a leader: bytes appended and not yet committed, durable and applied.
    pub(crate) fn leading_bytes(&self) -> u64 {
        if matches!(self.role, RoleState::Leader(_)) { self.backlog_bytes() } else { 0 }
    }

    /// Up to where the log is durable on this node.
    #[cfg(feature = "replica")]
    pub(crate) fn persisted_index(&self) -> Index {
        self.log.persisted()
    }

    /// Whether anything depends on the progress of the state machine. If not, [`Event::Applied`]
    /// may be stepped together with the next [`Event::Tick`].
    #[cfg(feature = "replica")]
    pub(crate) fn awaits_applied(&self) -> bool {
        let is_new = match &self.role {
            RoleState::Leader(leader) => self.log.applied() < leader.first_index,
            _ => false,
        };
        is_new
            || !self.catch_up.is_done()
            || self.log.applying() < self.log.applicable()
            || self.has_backlog()
            || self.waits_to_take_over()
    }

    fn tick(&mut self) {
        self.log.free_some();
        self.commit_write_due = true;
        self.election_elapsed += 1;
        self.distance.holds_back = self.distance.holds_back.saturating_sub(1);
        self.tick_apply_watch();
        self.tick_apply_round();
        self.catch_up.tick(self.leader.is_some());
        self.tick_links();
        self.tick_disk();
        self.tick_witness();
        if matches!(self.role, RoleState::Leader(_)) {
            self.tick_leader();
        } else if self.take_postponed_campaign() {
            self.campaign_unless_leader();
        } else if self.ticks_until_campaign() == 0 && self.gate.is_idle() && !self.has_promised() {
            self.campaign(false);
        }
    }

    /// The ticks in `time`, at least one. See [`Core::watch_links_and_disk`].
    fn ticks_in(&self, time: Duration) -> u32 {
        let ticks = self.tick_length.map_or(1, |tick| time.as_nanos().div_ceil(tick.as_nanos()));
        u32::try_from(ticks).unwrap_or(u32::MAX)
    }

    /// Compares terms, then passes the message to the role.
    fn receive(&mut self, message: Message) {
        let from = message.from;
        if message.to != self.config.id || !self.listens_to(&message) || !self.is_plausible(message.term) {
            return;
        }
        if self.handle_trial(&message) {
            return;
        }
        if let Body::RequestVote(request) = &message.body {
            self.note_candidate(request.last);
        }
        if message.term > self.term {
            match &message.body {
                Body::RequestVote(request)
                    if !request.leader_transfer && (self.in_lease() || self.has_promised()) =>
                {
                    return;
                }
                // A question changes nothing. Neither does a granted answer: it carries the term
                // asked about.
                Body::RequestVote(request) if request.pre_vote => {}
                Body::VoteResponse(response) if response.pre_vote && response.granted => {}
                Body::AppendEntries(_) | Body::Heartbeat(_) | Body::TimeoutNow => {
                    self.become_follower(message.term, Some(from));
                }
                _ => self.become_follower(message.term, None),
            }
        } else if message.term < self.term {
            return self.answer_old_term(from, message.body);
        }
        match message.body {
            Body::RequestVote(request) => self.handle_vote_request(from, message.term, request),
            Body::VoteResponse(response) => self.handle_vote_response(from, message.term, response),
            Body::AppendEntries(append) if self.follow(from) => self.handle_append(append),
            Body::Heartbeat(heartbeat) if self.follow(from) => self.handle_heartbeat(heartbeat),
            Body::AppendEntries(_) | Body::Heartbeat(_) => {}
            Body::AppendResponse(response) => self.handle_append_response(from, response),
            Body::HeartbeatResponse(response) if stalls::is_about_apply(response.read_token) => {
                self.handle_apply_report(from, response.read_token);
            }
            Body::HeartbeatResponse(response) => self.handle_heartbeat_response(from, response.read_token),
            Body::TimeoutNow if self.leader == Some(from) => self.handle_timeout_now(),
            Body::TimeoutNow => {}
        }
    }

    /// Whether this node accepts a message from its sender. Only members are sent requests, and by
    /// a leader also recently removed ones; so only these answer. But a candidate or a leader may
    /// have become a member by a change that this node does not know yet (etcd issue 10998).
    fn listens_to(&self, message: &Message) -> bool {
        let from = message.from;
        let is_answer = matches!(
            message.body,
            Body::VoteResponse(_) | Body::AppendResponse(_) | Body::HeartbeatResponse(_)
        );
        let may_answer = || match &self.role {
            _ if self.membership().get(from).is_some() => true,
            // A removed member cannot end the term.
            RoleState::Leader(leader) => message.term <= self.term && leader.replicates_to(from),
            _ => false,
        };
        from != self.config.id && (!is_answer || may_answer())
    }

    fn is_plausible(&self, term: Term) -> bool {
        term < TERM_LIMIT && term.saturating_sub(self.term) <= MAX_TERM_JUMP
    }

    /// Answers a sender of an older term with the current one, so that it steps down or starts over
    /// (paper §5.1).
    fn answer_old_term(&mut self, from: NodeId, body: Body) {
        let answer = match body {
            Body::RequestVote(request) => {
                Body::VoteResponse(VoteResponse { granted: false, pre_vote: request.pre_vote })
            }
            Body::AppendEntries(append) => Body::AppendResponse(AppendResponse::Rejected(AppendRejection {
                rejected_index: append.prev.index,
                hint: EntryId::default(),
            })),
            Body::Heartbeat(_) => Body::HeartbeatResponse(HeartbeatResponse { read_token: 0 }),
            // Answers that this node no longer waits for.
            _ => return,
        };
        self.send(from, answer);
    }

    /// Whether a leader was heard within the shortest election timeout, or this node leads. Then a
    /// candidate is wrong to assume that the leader has failed (thesis §6.2).
    fn in_lease(&self) -> bool {
        self.config.check_quorum
            && self.leader.is_some()
            && (self.leader == Some(self.config.id) || self.election_elapsed < self.config.election_ticks)
    }

    /// Acknowledges `from` as the leader of the current term. False if the message must be ignored.
    fn follow(&mut self, from: NodeId) -> bool {
        if self.leader == Some(from) {
            self.election_elapsed = 0;
            return true;
        }
        if let Some(leader) = self.leader {
            self.fatal(format!("term {} has two leaders: {leader} and {from}", self.term));
            return false;
        }
        self.become_follower(self.term, Some(from));
        true
    }

    fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        if let RoleState::Leader(leading) = &mut self.role {
            for tag in leading.reads.drain() {
                let reason = RejectReason::NotLeader { leader };
                self.effects.push(Effect::Rejected { tag, reason });
            }
        }
        // Only a message of the leader or a granted vote restarts the election timer of a follower
        // (paper §5.2). A newer term alone does not, or a node that cannot win could keep others
        // from trying.
        if leader.is_some() || !matches!(self.role, RoleState::Follower(_)) {
            self.reset_election_timer();
        }
        // A follower that only learns the leader keeps its state: the term is the same.
        if term != self.term || !matches!(self.role, RoleState::Follower(_)) {
            self.role = RoleState::Follower(Follower::new(self.log.commit()));
        }
        self.set_term(term);
        self.leader = leader;
        if leader.is_some() {
            self.votes = None;
        }
    }

    fn set_term(&mut self, term: Term) {
        assert!(term >= self.term, "term regression {} -> {term}", self.term);
        if term > self.term {
            self.term = term;
            self.voted_for = None;
            self.votes = None;
        }
    }

    fn reset_election_timer(&mut self) {
        self.election_elapsed = 0;
        let ticks = self.config.election_ticks;
        self.election_timeout = self.random.within(ticks..ticks.saturating_mul(2));
    }

    fn persisted(&mut self, ticket: Ticket) {
        if ticket > self.gate.issued() {
            let issued = self.gate.issued();
            return self.fatal(format!("ticket {ticket} is reported, but only {issued} was issued"));
        }
        let Some(covers) = self.gate.complete(ticket) else { return };
        self.log.persisted_to(covers);
        self.keep_promises();
        self.advance_commit();
    }

    /// Carries out the actions that were held back for writes which are durable now.
    fn keep_promises(&mut self) {
        while let Some(promise) = self.gate.release() {
            match promise {
                Promise::Vote(message) if message.term == self.term => {
                    // The vote is only sent now, so the timer restarts.
                    self.election_elapsed = 0;
                    self.effects.push(Effect::Send(message));
                }
                Promise::OwnVote(term) if term == self.term => self.count_own_vote(),
                // The term has changed meanwhile; the vote is no longer needed.
                Promise::Vote(_) | Promise::OwnVote(_) => {}
            }
        }
    }

    fn applied(&mut self, index: Index) {
        if index > self.log.applying() {
            let applying = self.log.applying();
            return self.fatal(format!("{index} is reported as applied, but only {applying} was handed out"));
        }
        if index > self.log.applied() {
            self.note_apply_progress();
        }
        self.log.applied_to(index);
        self.log.evict(self.membership().members().len() == 1);
        self.end_apply_round();
        self.take_over_if_applied();
    }

    fn snapshot_saved(&mut self, meta: &SnapshotMeta) {
        let index = meta.last.index;
        if index > self.log.applying() {
            let applying = self.log.applying();
            return self.fatal(format!("a snapshot of {index} is saved, but only {applying} was handed out"));
        }
        if index > self.log.base().index && self.log.contains(meta.last) {
            let needed = match &self.role {
                RoleState::Leader(leader) => leader.needed_after(),
                _ => None,
            };
            // A leader may hold this much in any case.
            let needed = needed.map(|after| (after, self.config.max_uncommitted_bytes));
            if needed.is_none() && self.membership().members().len() == 1 {
                // No follower will ask for trailing entries, so they take no room on disk.
                self.log.drop_to(index.min(self.log.edge()));
            }
            self.log.compact(index, self.config.trailing_entries, self.config.trailing_bytes, needed);
        }
    }

    fn send(&mut self, to: NodeId, body: Body) {
        self.effects.push(Effect::Send(self.message(to, body)));
    }

    fn message(&self, to: NodeId, body: Body) -> Message {
        Message { from: self.config.id, to, term: self.term, body }
    }

    fn fatal(&mut self, message: String) {
        self.fail(Invariant { message, is_overruled: false });
    }

    fn fail(&mut self, broken: Invariant) {
        self.failed = true;
        self.effects.push(Effect::Fatal(broken));
    }
}
