//! One node of a script: its core, its disk, and its state machine.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft_core::core::{
    Body, ChangeRefused, ConfState, Config, Core, Effect, Entry, EntryId, EntryKind, Event, HardState, Index,
    Membership, Message, NodeId, Restored, Role, SnapshotMeta,
};

use super::super::etcd_script::after;
use super::cluster::{Letter, Stop};

/// Ticks of the core for each tick of a script. Between two ticks of a script a leader sends its
/// followers the commit index with a tick of the core, while etcd sends a message at once.
pub(super) const TICKS: u32 = 1000;

/// See the module's documentation.
pub(super) struct Node {
    pub(super) core: Core,
    config: Config,
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    /// The entries on its disk after the snapshot.
    pub(super) log: Vec<Entry>,
    /// The members at the last applied entry.
    pub(super) members: Membership,
    /// The members at each index at which they changed, and at the snapshots that were received.
    lists: BTreeMap<Index, Membership>,
    applied: EntryId,
    /// The effects of the core that were not carried out yet.
    ready: Vec<Effect>,
    is_asynchronous: bool,
    /// Writes in flight, each with its [`Effect::Persist`]s. The disk changes when a write ends.
    pub(super) writes: VecDeque<Vec<Effect>>,
    /// Entries that are being applied: the last of each batch.
    pub(super) batches: VecDeque<Index>,
    /// Changes of the members that the core accepts as soon as its first entry is committed.
    changes: VecDeque<(Vec<String>, Transition)>,
    /// An election timeout that a script has set, and its elapsed part.
    pub(super) timeout: Option<(u64, u64)>,
    /// The node to which a script transfers the leadership.
    pub(super) transferee: Option<NodeId>,
}

/// The form of a change of the members.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Transition {
    /// Through a joint membership only if more than one member changes.
    Auto,
    Implicit,
    Explicit,
}

impl Node {
    /// Makes a node that begins with a snapshot of `last`, unless that is 0.
    pub(super) fn new(config: Config, last: EntryId, members: Membership, is_asynchronous: bool) -> Node {
        let meta = SnapshotMeta { last, conf: members.conf_state() };
        let snapshot = (last.index > 0).then_some(meta);
        let applied = snapshot.as_ref().map_or_else(EntryId::default, |meta| meta.last);
        let restored = Restored { snapshot: snapshot.clone(), applied: applied.index, ..Restored::default() };
        let core = Core::with_members(config.clone(), restored, members.clone()).expect("a sound beginning");
        Node {
            core,
            config,
            hard_state: HardState::default(),
            snapshot,
            log: Vec::new(),
            lists: BTreeMap::from([(applied.index, members.clone())]),
            members,
            applied,
            ready: Vec::new(),
            is_asynchronous,
            writes: VecDeque::new(),
            batches: VecDeque::new(),
            changes: VecDeque::new(),
            timeout: None,
            transferee: None,
        }
    }

    pub(super) fn step(&mut self, event: Event) {
        self.core.step(event);
        self.collect();
    }

    fn collect(&mut self) {
        self.ready.extend(self.core.take_effects());
    }

    pub(super) fn has_work(&mut self) -> bool {
        self.announce_commit();
        !self.ready.is_empty()
    }

    /// Lets a leader send the commit index to its followers, and accept changes of the members that
    /// wait for that.
    fn announce_commit(&mut self) {
        self.change_members();
        if self.core.role() == Role::Leader {
            self.step(Event::Tick);
        }
    }

    pub(super) fn receive(&mut self, message: Message) {
        let is_from_leader = matches!(message.body, Body::AppendEntries(_) | Body::Heartbeat(_))
            && message.term >= self.core.term();
        if let Some((_, elapsed)) = self.timeout.as_mut().filter(|_| is_from_leader) {
            *elapsed = 0;
        }
        self.step(Event::Message(message));
    }

    pub(super) fn receive_snapshot(&mut self, letter: (NodeId, u64, SnapshotMeta, Membership)) {
        let (from, term, meta, members) = letter;
        self.lists.insert(meta.last.index, members.clone());
        self.core.receive_snapshot(from, term, meta, members);
        self.collect();
    }

    /// Lets ticks of a script pass.
    pub(super) fn tick(&mut self, ticks: u32) {
        for _ in 0..ticks {
            let waits = self.core.role() != Role::Leader && self.timeout.is_some();
            for _ in 0..TICKS {
                // A timeout that the core has drawn is ignored if the script has set one.
                if !waits || self.core.ticks_until_due() > 1 {
                    self.core.step(Event::Tick);
                }
            }
            self.collect();
            if let Some((timeout, elapsed)) = self.timeout.as_mut().filter(|_| waits) {
                *elapsed += 1;
                if elapsed >= timeout {
                    self.timeout = None;
                    self.step(Event::Campaign);
                }
            }
        }
    }

    /// Proposes a command. Returns whether it was accepted.
    pub(super) fn propose(&mut self, data: Bytes) -> bool {
        self.step(Event::Propose { tag: 0, commands: vec![data] });
        let rejected = |effect: &Effect| matches!(effect, Effect::Rejected { .. });
        let is_taken = !self.ready.iter().any(rejected);
        self.ready.retain(|effect| !rejected(effect));
        is_taken
    }

    pub(super) fn propose_change(&mut self, operations: Vec<String>, transition: Transition) {
        self.changes.push_back((operations, transition));
        self.change_members();
    }

    /// Passes the waiting changes of the members to the core, as far as it accepts them.
    fn change_members(&mut self) {
        while let Some((operations, transition)) = self.changes.front() {
            let next = next_members(self.core.membership(), operations, *transition);
            match next.map(|next| self.core.change_members(&next)) {
                Some(Err(ChangeRefused::Pending { index })) if index != self.core.members_index() => break,
                Some(Ok(_)) => {}
                // A refused change leaves an empty entry, as in etcd.
                _ => drop(self.propose(Bytes::new())),
            }
            self.changes.pop_front();
            self.collect();
        }
    }

    /// Carries out the effects of the core. Returns the messages that it sends.
    pub(super) fn process_ready(&mut self) -> Result<Vec<Letter>, Stop> {
        self.announce_commit();
        let mut letters = Vec::new();
        let (mut write, mut applied) = (Vec::new(), None);
        for effect in std::mem::take(&mut self.ready) {
            match effect {
                Effect::Persist { .. } => write.push(effect),
                Effect::Apply { entries } => {
                    for entry in entries {
                        if entry.kind == EntryKind::ConfChange {
                            self.members = Membership::decode(&entry.data).expect("the core has read it");
                            self.lists.insert(entry.id.index, self.members.clone());
                        }
                        self.applied = entry.id;
                        applied = Some(entry.id.index);
                    }
                }
                Effect::Restore { meta } => {
                    self.members = self.lists[&meta.last.index].clone();
                    self.applied = meta.last;
                    applied = Some(meta.last.index);
                }
                Effect::Send(message) => letters.push(self.letter(message)?),
                Effect::SendSnapshot { to, .. } => letters.push(self.snapshot_for(to)),
                Effect::Fatal(invariant) => panic!("{}", invariant.message),
                Effect::Appended { .. }
                | Effect::Rejected { .. }
                | Effect::ReadReady { .. }
                | Effect::RoleChanged { .. } => {}
            }
        }
        self.writes.extend(Some(write).filter(|write| !write.is_empty()));
        self.batches.extend(applied);
        if !self.is_asynchronous {
            letters.extend(self.finish_write()?);
            self.finish_batch();
        } else if self.core.role() == Role::Candidate {
            // etcd asks for votes at once, and the core when its own vote is durable. So these
            // writes end now, and leave nothing to do when the script ends them.
            for _ in 0..self.writes.len() {
                letters.extend(self.finish_write()?);
                self.writes.push_back(Vec::new());
            }
        }
        Ok(letters)
    }

    fn letter(&self, message: Message) -> Result<Letter, Stop> {
        if message.body == Body::TimeoutNow && self.transferee != Some(message.to) {
            return Err(Stop::HandOver);
        }
        Ok(Letter::Message(message))
    }

    /// Completes the oldest write. Returns the messages that the core sends because of that.
    pub(super) fn finish_write(&mut self) -> Result<Vec<Letter>, Stop> {
        for effect in self.writes.pop_front().unwrap_or_default() {
            let Effect::Persist { ticket, hard_state, entries, snapshot, .. } = effect else {
                unreachable!("a write has no {effect:?}")
            };
            self.hard_state = hard_state.unwrap_or(self.hard_state);
            if let Some(meta) = snapshot {
                self.begin_after(meta);
            }
            if let Some(first) = entries.first() {
                self.log.retain(|entry| entry.id.index < first.id.index);
            }
            self.log.extend(entries);
            self.core.step(Event::Persisted { ticket });
        }
        let mut letters = Vec::new();
        let effects: Vec<Effect> = self.core.take_effects().collect();
        for effect in effects {
            match effect {
                Effect::Send(message) => letters.push(self.letter(message)?),
                effect => self.ready.push(effect),
            }
        }
        Ok(letters)
    }

    /// Completes the oldest batch of entries.
    pub(super) fn finish_batch(&mut self) {
        if let Some(index) = self.batches.pop_front() {
            self.step(Event::Applied { index });
        }
    }

    /// Makes a follower forget its leader by a restart, which keeps the rest of its state. Returns
    /// the messages that it sent before.
    pub(super) fn forget_leader(&mut self) -> Result<Vec<Letter>, Stop> {
        let mut letters = Vec::new();
        while self.has_work() || !self.writes.is_empty() || !self.batches.is_empty() {
            letters.extend(self.process_ready()?);
            letters.extend(self.finish_write()?);
            self.finish_batch();
        }
        let restored = Restored {
            hard_state: self.hard_state,
            snapshot: self.snapshot.clone(),
            entries: self.log.clone(),
            applied: self.applied.index,
        };
        let base = self.snapshot.as_ref().map_or(0, |meta| meta.last.index);
        let (_, members) = self.lists.range(..=base).next_back().expect("there are members from the start");
        self.core = Core::with_members(self.config.clone(), restored, members.clone()).expect("a sound disk");
        Ok(letters)
    }

    /// Returns a snapshot of the state machine, in flight to `to`.
    pub(super) fn snapshot_for(&self, to: NodeId) -> Letter {
        let meta = SnapshotMeta { last: self.applied, conf: self.members.conf_state() };
        let status = self.core.status();
        Letter::Snapshot { from: status.id, to, term: status.term, meta, members: self.members.clone() }
    }

    /// Drops the log up to `index`.
    pub(super) fn compact(&mut self, index: Index) {
        let term = self.core.term_at(index).expect("an entry of the log");
        let meta = SnapshotMeta { last: EntryId { term, index }, conf: ConfState::default() };
        self.begin_after(meta.clone());
        self.step(Event::SnapshotSaved { meta });
    }

    /// Lets the log begin after a snapshot. The entries after it are kept if the log holds the last
    /// entry of the snapshot.
    fn begin_after(&mut self, meta: SnapshotMeta) {
        let connects = self.log.iter().any(|entry| entry.id == meta.last)
            || self.snapshot.as_ref().is_some_and(|before| before.last == meta.last);
        self.log.retain(|entry| connects && entry.id.index > meta.last.index);
        self.snapshot = Some(meta);
    }
}

/// Returns the members after the operations. An empty list of them leaves a joint membership.
/// `None` if the change is refused.
fn next_members(now: &Membership, operations: &[String], transition: Transition) -> Option<Membership> {
    if operations.is_empty() || now.is_joint() {
        return now.leave().ok().filter(|_| operations.is_empty());
    }
    let target = after(now, operations.iter().map(String::as_str));
    match transition {
        Transition::Auto if operations.len() == 1 => now.simple(&target),
        Transition::Auto | Transition::Implicit => now.enter(&target, true),
        Transition::Explicit => now.enter(&target, false),
    }
    .ok()
}
