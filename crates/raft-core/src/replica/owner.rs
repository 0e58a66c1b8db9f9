//! The owner fiber: owns the core, passes events to it, and carries out its effects.
//!
//! One round: takes all queued events, steps them, ticks if a tick is due, then carries out the
//! effects of all of them at once. Events of one round share one write, one append per peer and one
//! round of heartbeats. The owner never waits for the disk, the network or the state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use fiber_runtime::sync::channel::{Receiver, Sender};
use fiber_runtime::{FiberBuilder, offload, time, yield_last};

use crate::core::{
    Core, Effect, EntryId, Event, Index, Marks, Membership, Message, NodeId, PeerStatus, RejectReason,
    Restored, Role, SnapshotMeta, Tag, Term, Ticket,
};
use crate::snapshot::SnapshotStore;
use crate::wal::{Disk, Identity, LogReader, WalJob, Write};

use super::appender::Place;
use super::apply::ApplyJob;
use super::config::ReplicaConfig;
use super::error::{ProposeError, ReadError, ReplicaError};
use super::event::{Proposal, ReadRequest, ReplicaEvent};
use super::evicted::Loads;
use super::group::{Client, Group};
use super::members::Steward;
use super::outbox::Outbox;
use super::pending::Expectation;
use super::reads::Points;
use super::shared::Shared;
use super::status::ReplicaCounters;
use super::ticker::Ticker;
use super::traces::Traces;
use super::transfer::{Transfer, TransferEnd};
use super::transport::Transport;

/// Proposals wait for the log while they have fewer bytes than this.
const MAX_HELD_BYTES: usize = 256 << 10;

/// Events taken from the queue at once.
const MAX_GATHERED_EVENTS: usize = 1024;

/// With so many requests the owner does not wait for more: each has a small share of the sync.
const ENOUGH_REQUESTS: usize = 256;

/// The parts of an owner.
pub(super) struct Parts<O, D: Disk> {
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) shared: Arc<Shared>,
    pub(super) store: Arc<SnapshotStore<D>>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) events: Receiver<ReplicaEvent<O>>,
    /// For fibers that report results.
    pub(super) sender: Sender<ReplicaEvent<O>>,
    pub(super) wal: Sender<WalJob>,
    pub(super) apply: Sender<ApplyJob<O>>,
    /// The newest durable snapshot.
    pub(super) newest: Option<SnapshotMeta>,
    /// The entries after it that are only on disk.
    pub(super) evicted: Marks,
    /// The members at the last of these, and the index since which they are in effect.
    pub(super) members: (Index, Membership),
    pub(super) reader: Arc<LogReader<D>>,
    /// The most memory of applied entries.
    pub(super) log_memory: u64,
    pub(super) identity: Arc<Identity>,
    /// Whether this node asks for a lease when it leads.
    pub(super) asks_for_lease: bool,
    /// See [`Core::guard_against_forced_leaders`].
    pub(super) is_guarded: bool,
    /// See [`Core::campaign_only_as`].
    pub(super) incarnations: (Vec<u64>, u16),
}

pub(super) struct Owner<O, D: Disk> {
    config: Arc<ReplicaConfig>,
    core: Core,
    shared: Arc<Shared>,
    store: Arc<SnapshotStore<D>>,
    transport: Arc<dyn Transport>,
    events: Receiver<ReplicaEvent<O>>,
    sender: Sender<ReplicaEvent<O>>,
    wal: Outbox<WalJob>,
    apply: Outbox<ApplyJob<O>>,
    newest: Option<SnapshotMeta>,
    ticker: Ticker,
    /// See [`Ticker`]. A tick does not wake a follower that hears its leader in time.
    max_planned_ticks: u32,
    next_tag: Tag,
    persisted: Ticket,
    applied: u64,
    /// Proposals that the core has and has not answered yet: it answers within the round.
    proposed: BTreeMap<Tag, Vec<Client<O>>>,
    /// Reads that the core has; they wait for a majority.
    reading: BTreeMap<Tag, Vec<ReadRequest>>,
    /// Proposals that the core does not have yet, see [`Owner::propose`].
    proposals: Vec<Proposal<O>>,
    /// The reads of this round.
    reads: Vec<ReadRequest>,
    /// The newest write of entries.
    writing: Ticket,
    outgoing: BTreeMap<NodeId, Vec<Message>>,
    effects: Vec<Effect>,
    /// Peers for which a message was dropped; the core is notified in the next round.
    unreachable: BTreeSet<NodeId>,
    /// Peers that a snapshot is being sent to.
    transfers: BTreeSet<NodeId>,
    /// For each peer that a snapshot is being sent to, or that lost its connection meanwhile: the
    /// snapshot.
    parts: BTreeMap<NodeId, SnapshotMeta>,
    /// The newest snapshot that the log has named since the start.
    named: Option<EntryId>,
    counters: ReplicaCounters,
    steward: Steward,
    points: Points,
    loads: Loads<D>,
    /// Memory for the next status.
    peers: Vec<PeerStatus>,
    traces: Traces,
}

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    /// # Errors
    /// If the core refuses the state in storage.
    pub(super) fn new(parts: Parts<O, D>, restored: Restored) -> Result<Owner<O, D>, ReplicaError> {
        let mut core = Core::with_evicted(parts.config.core.clone(), restored, parts.evicted, parts.members)?;
        core.limit_log_memory(parts.log_memory);
        match parts.identity.forgotten_term {
            0 => {}
            term if parts.identity.votes_at_once => core.note_loss(term),
            term => core.withhold_votes(term),
        }
        if parts.is_guarded {
            core.guard_against_forced_leaders();
        }
        core.campaign_only_as(&parts.incarnations.0, parts.incarnations.1);
        let (heartbeat, election) = (parts.config.core.heartbeat_ticks, parts.config.core.election_ticks);
        let election_timeout = parts.config.tick * election;
        core.set_time(time::since_boot());
        core.use_leases(election_timeout, parts.asks_for_lease);
        let mut owner = Owner {
            steward: Steward::new(parts.config.core.id, election_timeout),
            points: Points::new(&parts.config, parts.shared.clone(), parts.transport.clone(), time::now()),
            loads: Loads::new(parts.reader),
            ticker: Ticker::new(parts.config.tick, time::now()),
            max_planned_ticks: heartbeat.saturating_mul(2).min(election / 2).max(1),
            config: parts.config,
            core,
            applied: parts.shared.applied(),
            shared: parts.shared,
            store: parts.store,
            transport: parts.transport,
            events: parts.events,
            sender: parts.sender,
            wal: Outbox::new(parts.wal),
            apply: Outbox::new(parts.apply),
            newest: parts.newest,
            next_tag: 1,
            persisted: 0,
            proposed: BTreeMap::new(),
            reading: BTreeMap::new(),
            proposals: Vec::new(),
            reads: Vec::new(),
            writing: 0,
            outgoing: BTreeMap::new(),
            effects: Vec::new(),
            unreachable: BTreeSet::new(),
            transfers: BTreeSet::new(),
            parts: BTreeMap::new(),
            named: None,
            counters: ReplicaCounters::default(),
            peers: Vec::new(),
            traces: Traces::default(),
        };
        owner.steward.publish(&owner.core, &owner.shared, &*owner.transport, time::now());
        owner.publish();
        Ok(owner)
    }

    /// Works until it must stop, or an error ends it.
    pub(super) fn run(mut self) {
        let mut gathered = Vec::new();
        while !self.shared.is_stopping() {
            let next_tick = self.wait(&mut gathered);
            // On a busy worker a yield takes long. Heartbeats that are due must not wait for it.
            if self.expects_more_requests(&gathered) && time::now() < next_tick {
                yield_last();
                self.events.try_recv_many(&mut gathered, MAX_GATHERED_EVENTS);
            }
            self.core.set_time(time::since_boot());
            let ticks = self.ticker.take_due(time::now());
            // All but the last tick passed before the events arrived.
            (1..ticks).for_each(|_| self.core.step(Event::Tick));
            self.shared.take_nudge();
            self.report_progress();
            self.receive(self.shared.take_answers());
            for event in gathered.drain(..) {
                self.handle(event);
            }
            self.propose();
            self.read();
            for peer in std::mem::take(&mut self.unreachable) {
                self.core.step(Event::Unreachable { peer });
            }
            if ticks > 0 {
                self.measure_distance();
                self.core.step(Event::Tick);
            }
            let now = time::now();
            self.points.work(&mut self.core, now);
            self.steward.work(&mut self.core, &self.shared, &*self.transport, now);
            self.carry_out();
            self.loads.start(&self.core, &self.sender);
            if !self.traces.is_empty() {
                self.traces.advance(self.core.persisted_index(), self.core.commit_index());
            }
            self.flush();
            self.publish();
            self.await_applied();
        }
        self.end(gathered);
    }

    /// Takes the queued events. If there are none, waits for them until the next tick that has an
    /// effect, or the next read point. Returns when that is due.
    fn wait(&mut self, gathered: &mut Vec<ReplicaEvent<O>>) -> Instant {
        let until = self.ticker.plan(self.core.ticks_until_due().min(self.max_planned_ticks));
        let until = self.points.next_renewal(&self.core).map_or(until, |renewal| renewal.min(until));
        if self.unreachable.is_empty() {
            // An error means that the tick is due, or that every handle is dropped; a nudge reports
            // the latter.
            let _ = self.events.recv_many_until(gathered, MAX_GATHERED_EVENTS, until);
        } else {
            self.events.try_recv_many(gathered, MAX_GATHERED_EVENTS);
        }
        until
    }

    /// Whether the other fibers of the worker run before this round, because it may begin a write
    /// or a round of heartbeats. Requests that are in their sockets already then take part in it.
    /// Otherwise they would wait for its end, and cost a sync or a round of their own.
    fn expects_more_requests(&self, gathered: &[ReplicaEvent<O>]) -> bool {
        let proposes = !self.proposals.is_empty()
            || gathered.iter().any(|event| matches!(event, ReplicaEvent::Propose(_)));
        let reads = self.core.waiting_reads() > 0
            || gathered.iter().any(|event| matches!(event, ReplicaEvent::Read(_) | ReplicaEvent::Point(_)));
        let may_write = self.writing <= self.shared.persisted();
        (proposes && may_write || reads) && gathered.len() + self.proposals.len() < ENOUGH_REQUESTS
    }

    /// Tells the core how far away the farthest voter is.
    fn measure_distance(&mut self) {
        let others = self.core.membership().quorum().voters().filter(|id| *id != self.config.core.id);
        let farthest = others.filter_map(|id| self.transport.round_trip(id)).max();
        self.core.set_round_trip(farthest.unwrap_or_default(), self.config.tick);
    }

    /// Reports the progress of storage and state machine to the core.
    fn report_progress(&mut self) {
        let persisted = self.shared.persisted();
        if persisted > self.persisted {
            self.persisted = persisted;
            self.core.step(Event::Persisted { ticket: persisted });
        }
        let applied = self.shared.applied();
        if applied > self.applied {
            self.applied = applied;
            self.core.step(Event::Applied { index: applied });
        }
    }

    fn handle(&mut self, event: ReplicaEvent<O>) {
        match event {
            ReplicaEvent::Nudge => {}
            ReplicaEvent::Deliver(delivery) => {
                self.shared.queued_bytes.fetch_sub(delivery.bytes, Ordering::Relaxed);
                self.receive(delivery.messages);
                if !delivery.spans.is_empty() {
                    self.traces.received(delivery.spans);
                }
            }
            ReplicaEvent::Propose(proposal) => self.proposals.push(proposal),
            ReplicaEvent::Read(request) => self.reads.push(request),
            ReplicaEvent::Point(request) => self.points.request(request),
            ReplicaEvent::ReadMessage(message) => self.points.receive(&mut self.core, message),
            ReplicaEvent::Apply(job) => self.apply.push(job),
            ReplicaEvent::SnapshotSaved(meta) => {
                self.counters.snapshots_saved += 1;
                self.note_snapshot(&meta);
                self.core.step(Event::SnapshotSaved { meta: meta.clone() });
                self.compact(meta);
            }
            ReplicaEvent::Loaded(loaded) => {
                let snapshot = self.snapshot_index();
                self.loads.finish(&mut self.core, loaded, snapshot);
            }
            ReplicaEvent::SnapshotLost(id) => self.replace_snapshot(id),
            ReplicaEvent::SnapshotNamed(named) => {
                self.named = Some(named);
                self.prune_snapshots();
            }
            ReplicaEvent::SnapshotReceived { from, term, meta, members } => {
                self.core.receive_snapshot(from, term, meta, members);
            }
            ReplicaEvent::SnapshotSent { to, end: TransferEnd { sent, part, damaged } } => {
                self.transfers.remove(&to);
                match part {
                    Some(part) => self.parts.insert(to, part),
                    None => self.parts.remove(&to),
                };
                if let Some(id) = damaged {
                    self.replace_snapshot(id);
                }
                self.core.step(Event::SnapshotSent { to, meta: sent });
                // What was sent may have been the last use of an old one.
                self.prune_snapshots();
            }
            ReplicaEvent::TriggerSnapshot => self.apply.push(ApplyJob::Snapshot { is_needed: false }),
            ReplicaEvent::Transfer(to) => self.core.step(Event::TransferLeadership { to }),
            ReplicaEvent::TransferTo(request) => self.steward.transfer(request),
            ReplicaEvent::ChangeMembers(request) => self.steward.change(request),
            ReplicaEvent::Campaign => self.core.step(Event::Campaign),
        }
    }

    /// Called when a snapshot is durable. An own one may be finished after a newer one was
    /// installed.
    fn note_snapshot(&mut self, meta: &SnapshotMeta) {
        if self.newest.as_ref().is_none_or(|newest| newest.last.index <= meta.last.index) {
            self.newest = Some(meta.clone());
            self.shared.newest_snapshot.lock(|newest| *newest = meta.last);
        }
    }

    /// Takes a new snapshot because the file of `lost` cannot be used, unless there is a newer one.
    fn replace_snapshot(&mut self, lost: EntryId) {
        match &self.newest {
            Some(newest) if newest.last != lost => return,
            Some(_) => {
                tracing::error!(id = %self.config.core.id, ?lost, "the snapshot is damaged or missing; a new one is taken");
            }
            None => {}
        }
        self.newest = None;
        self.apply.push(ApplyJob::Snapshot { is_needed: true });
    }

    fn snapshot_index(&self) -> Index {
        self.newest.as_ref().map_or(0, |meta| meta.last.index)
    }

    /// Lets the log remove what a snapshot covers and the core does not need.
    fn compact(&mut self, meta: SnapshotMeta) {
        self.loads.reader.keep_after(self.core.stored_after());
        self.wal.push(WalJob::Compact { meta });
    }

    fn receive(&mut self, messages: Vec<Message>) {
        self.counters.received += messages.len() as u64;
        for message in messages {
            self.core.step(Event::Message(message));
        }
    }

    fn tag(&mut self) -> Tag {
        self.next_tag += 1;
        self.next_tag
    }

    /// Passes the proposals to the core, merged as far as their size allows.
    ///
    /// Entries that arrive while others are being written wait for the end of that write: neither
    /// the log nor the followers could start with them earlier. They then share one write, one
    /// frame to each peer and one answer. Large entries do not wait: sending them takes longer than
    /// a sync.
    fn propose(&mut self) {
        let is_writing = self.writing > self.persisted && self.core.role() == Role::Leader;
        if is_writing && self.proposals.iter().map(Proposal::bytes).sum::<usize>() < MAX_HELD_BYTES {
            return;
        }
        let now = time::now();
        let mut group = Group::default();
        for mut proposal in std::mem::take(&mut self.proposals) {
            if let Some(place) = proposal.place.take() {
                self.propose_group(std::mem::take(&mut group));
                self.propose_at(&place, proposal, now);
                continue;
            }
            if proposal.deadline <= now {
                // The client may give up at this moment.
                let _ = proposal.reply.send(Err(ProposeError::Overloaded));
                continue;
            }
            group.push(proposal);
            if group.bytes >= self.config.max_merged_bytes {
                self.propose_group(std::mem::take(&mut group));
            }
        }
        self.propose_group(group);
    }

    /// Passes a proposal to the core if it is appended at `place` or not at all.
    fn propose_at(&mut self, place: &Place, proposal: Proposal<O>, now: Instant) {
        let last = self.core.last().index;
        let fits = place.is(EntryId { term: self.core.term(), index: last + 1 }) && proposal.deadline > now;
        // The core refuses it if this node does not lead, and names the leader.
        if !fits && self.core.role() == Role::Leader {
            place.refuse();
            let _ = proposal.reply.send(Err(ProposeError::Overloaded));
            return;
        }
        let mut group = Group::default();
        group.push(proposal);
        self.propose_group(group);
        if self.core.last().index == last {
            place.refuse();
        }
    }

    fn propose_group(&mut self, group: Group<O>) {
        if group.clients.is_empty() {
            return;
        }
        let tag = self.tag();
        self.proposed.insert(tag, group.clients);
        self.core.step(Event::Propose { tag, commands: group.commands });
    }

    /// Passes the reads of this round to the core, as one read.
    fn read(&mut self) {
        let now = time::now();
        let mut reads = std::mem::take(&mut self.reads);
        reads.retain(|read| read.deadline > now);
        if !reads.is_empty() {
            let tag = self.tag();
            self.reading.insert(tag, reads);
            self.core.step(Event::Read { tag });
        }
    }

    fn carry_out(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        effects.extend(self.core.take_effects());
        // Must happen before any message is sent that needs an answer.
        self.shared.let_answers_wait(!self.core.awaits_heartbeat_answers());
        // Must happen before any message is sent that helps another leader.
        self.shared.set_lease(self.core.lease_until());
        // Must happen before any other node can show what is committed.
        self.shared.set_commit_index(self.core.commit_index());
        if let Some(observer) = &self.config.observer {
            observer.stepped(&effects);
        }
        for effect in effects.drain(..) {
            match effect {
                Effect::Persist { ticket, hard_state, entries, snapshot, must_sync } => {
                    let installed = snapshot.clone();
                    if !entries.is_empty() {
                        self.writing = ticket;
                    }
                    let write = Write { hard_state, snapshot, entries };
                    self.wal.push(WalJob::Persist { ticket, write, must_sync });
                    if let Some(meta) = installed {
                        self.note_snapshot(&meta);
                        self.compact(meta);
                    }
                }
                Effect::Send(message) => self.outgoing.entry(message.to).or_default().push(message),
                Effect::Apply { entries } => self.apply.push(ApplyJob::Entries(entries)),
                Effect::Restore { meta } => self.apply.push(ApplyJob::Restore(meta)),
                Effect::SendSnapshot { to, term } => self.send_snapshot(to, term),
                Effect::Appended { tag, first, count } => self.appended(tag, first, count),
                Effect::Rejected { tag, reason } => self.rejected(tag, reason),
                Effect::ReadReady { tag, index } => self.read_ready(tag, index),
                Effect::RoleChanged { role, term, leader } => self.role_changed(role, term, leader),
                Effect::Fatal(invariant) => self.shared.fail(ReplicaError::Invariant(invariant)),
            }
        }
        self.effects = effects;
        self.send();
    }

    fn send(&mut self) {
        let traces = if self.traces.is_empty() { Vec::new() } else { self.traces.contexts() };
        while let Some((to, messages)) = self.outgoing.pop_first() {
            let count = messages.len() as u64;
            match self.transport.send_traced(to, messages, &traces) {
                Ok(()) => self.counters.sent += count,
                Err(_) => {
                    self.counters.dropped += count;
                    self.unreachable.insert(to);
                }
            }
        }
    }

    fn appended(&mut self, tag: Tag, first: EntryId, count: u64) {
        let clients = self.proposed.remove(&tag).unwrap_or_default();
        debug_assert_eq!(clients.iter().map(|client| client.count).sum::<u64>(), count);
        self.counters.proposals += 1;
        self.counters.proposed += count;
        let mut next = first;
        for Client { count, reply, admission, mut span } in clients {
            let outputs = Vec::with_capacity(count as usize);
            let first = next;
            next.index += count;
            if let Some(span) = &mut span {
                self.traces.appended(span, next.index - 1);
            }
            let expectation = Expectation { first, count, outputs, reply, admission, span };
            self.apply.push(ApplyJob::Expect(expectation));
        }
    }

    fn rejected(&mut self, tag: Tag, reason: RejectReason) {
        for mut client in self.proposed.remove(&tag).unwrap_or_default() {
            if let Some(span) = &mut client.span {
                span.fail("not_appended");
            }
            let error = match reason {
                RejectReason::NotLeader { leader } => ProposeError::NotLeader { leader },
                RejectReason::Overloaded => ProposeError::Overloaded,
                RejectReason::Transferring { to } => ProposeError::Transferring { to },
            };
            let _ = client.reply.send(Err(error));
        }
        let error = match reason {
            RejectReason::NotLeader { leader } => ReadError::NotLeader { leader },
            RejectReason::Transferring { to } => ReadError::NotLeader { leader: Some(to) },
            RejectReason::Overloaded => ReadError::Overloaded,
        };
        for read in self.reading.remove(&tag).unwrap_or_default() {
            let _ = read.reply.send(Err(error.clone()));
        }
        self.points.confirmed(tag, self.core.term(), Err(error));
    }

    fn read_ready(&mut self, tag: Tag, index: u64) {
        let Some(reads) = self.reading.remove(&tag) else {
            return self.points.confirmed(tag, self.core.term(), Ok(index));
        };
        self.counters.reads += reads.len() as u64;
        let replies = reads.into_iter().map(|read| read.reply);
        if index <= self.shared.applied() {
            replies.for_each(|reply| drop(reply.send(Ok(index))));
        } else {
            self.apply.push(ApplyJob::Read { index, replies: replies.collect() });
        }
    }

    /// Starts a transfer to a peer, unless one is under way.
    fn send_snapshot(&mut self, to: NodeId, term: Term) {
        if !self.transfers.insert(to) {
            return;
        }
        // The rest of an older snapshot is enough if the log still has the entries after it.
        let part = self.parts.remove(&to).filter(|part| self.is_continued(part));
        let snapshot = part.or_else(|| self.newest.clone().filter(|newest| self.is_continued(newest)));
        if snapshot.is_none() {
            // It is damaged, or the log after it is. The transfer fails, and a later one succeeds.
            self.apply.push(ApplyJob::Snapshot { is_needed: true });
        }
        self.parts.extend(snapshot.clone().map(|snapshot| (to, snapshot)));
        let transfer = Transfer {
            config: self.config.clone(),
            shared: self.shared.clone(),
            store: self.store.clone(),
            transport: self.transport.clone(),
            to,
            term,
            snapshot,
        };
        let sender = self.sender.clone();
        drop(FiberBuilder::new().name(format!("snapshot-to-{to}")).spawn(move || {
            let end = transfer.run();
            // The owner may have ended; then the event is not needed.
            let _ = sender.send(ReplicaEvent::SnapshotSent { to, end });
        }));
    }

    /// Whether the log has the entries after a snapshot.
    fn is_continued(&self, snapshot: &SnapshotMeta) -> bool {
        self.core.term_at(snapshot.last.index) == Some(snapshot.last.term)
    }

    /// Removes old snapshots in the background, because removing a large file takes long. Snapshots
    /// stay that are being sent, or of which a peer has a part.
    fn prune_snapshots(&self) {
        let Some(named) = self.named else { return };
        let (store, applied) = (self.store.clone(), self.shared.applied());
        let parts =
            self.parts.iter().filter(|(to, part)| self.transfers.contains(to) || self.is_continued(part));
        let needed: Vec<EntryId> = parts.map(|(_, part)| part.last).collect();
        let shared = self.shared.clone();
        drop(FiberBuilder::new().name("snapshot-prune").spawn(move || {
            let result = offload(move || store.prune_except(named, applied, &needed));
            let reason = result.err().map(|error| error.to_string());
            if let Some(error) = &reason {
                tracing::warn!(error, "cannot remove old snapshots");
            }
            shared.snapshot_failures.lock(|failures| failures.prune = reason);
        }));
    }

    fn role_changed(&mut self, role: Role, term: Term, leader: Option<NodeId>) {
        self.counters.role_changes += 1;
        self.traces.end_term();
        self.shared.snapshot_failures.lock(|failures| {
            failures.receive = None;
            failures.send.clear();
        });
        let id = self.config.core.id;
        tracing::info!(%id, ?role, term, leader = leader.map(|leader| leader.0), "role changed");
        self.shared.publish(|status| {
            (status.role, status.term, status.leader) = (role, term, leader);
        });
    }

    fn flush(&mut self) {
        self.wal.flush();
        // Set before the attempt: if the apply fiber makes room right after it, the owner is
        // nudged.
        self.shared.apply_is_full.store(true, Ordering::SeqCst);
        if !self.apply.flush() {
            self.shared.apply_is_full.store(false, Ordering::SeqCst);
        }
    }

    fn publish(&mut self) {
        let core = &self.core;
        let (role, term, counters) = (core.role(), core.term(), self.counters);
        let mut peers = std::mem::take(&mut self.peers);
        peers.extend(core.peers());
        let snapshot_index = self.snapshot_index();
        self.shared.set_caught_up(self.core.is_caught_up());
        self.shared.set_remembers(self.core.remembers());
        self.shared.set_last_entry(core.last());
        self.shared.log_memory_bytes.store(core.log_memory_bytes(), Ordering::Relaxed);
        let mut shrunk = Vec::new();
        self.shared.publish(|status| {
            if (status.role, status.term) == (role, term) {
                let before =
                    |id| status.peers.iter().find(|peer| peer.id == id).map_or(0, |peer| peer.match_index);
                let now = peers.iter().map(|peer| (peer.id, before(peer.id), peer.match_index));
                shrunk.extend(now.filter(|(_, before, now)| now < before));
            }
            status.role = role;
            status.term = term;
            status.leader = core.leader();
            status.commit_index = core.commit_index();
            status.last_log_index = core.last().index;
            status.persisted_index = core.persisted_index();
            status.snapshot_index = snapshot_index;
            status.backlog_bytes = core.leading_bytes();
            status.waiting_reads = core.waiting_reads();
            status.counters = counters;
            std::mem::swap(&mut status.peers, &mut peers);
        });
        peers.clear();
        self.peers = peers;
        for (peer, acknowledged, _) in shrunk {
            tracing::error!(
                %peer,
                acknowledged,
                "a follower has lost log entries that it had acknowledged; it is sent them again"
            );
        }
    }

    /// Publishes whether the core must be notified of the next applied entries. Without this,
    /// entries that the core does not know yet would wait for the next tick.
    fn await_applied(&self) {
        let awaits = self.core.awaits_applied() || self.points.awaits_applied();
        self.shared.await_applied(awaits);
        if awaits && self.shared.applied() > self.applied {
            self.shared.nudge();
        }
    }

    /// Refuses the requests that the core does not have yet. Clients of the others see that their
    /// sender was dropped.
    fn end(self, mut left: Vec<ReplicaEvent<O>>) {
        self.shared.set_lease(None);
        self.events.close();
        while self.events.try_recv_many(&mut left, MAX_GATHERED_EVENTS) > 0 {}
        for proposal in self.proposals {
            let _ = proposal.reply.send(Err(ProposeError::Stopped));
        }
        for event in left {
            match event {
                ReplicaEvent::Propose(proposal) => {
                    let _ = proposal.reply.send(Err(ProposeError::Stopped));
                }
                ReplicaEvent::Read(read) => {
                    let _ = read.reply.send(Err(ReadError::Stopped));
                }
                _ => {}
            }
        }
        for read in self.reading.into_values().flatten() {
            let _ = read.reply.send(Err(ReadError::Stopped));
        }
        self.shared.end();
    }
}
