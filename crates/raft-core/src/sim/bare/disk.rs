//! Storage of one node according to the core's contract: writes in flight, and the state that
//! survives a crash.

use std::collections::VecDeque;

use crate::core::{Entry, EntryId, HardState, Index, Restored, SnapshotMeta, Term, Ticket};

use super::super::rng::Rng;

/// One [`Effect::Persist`](crate::core::Effect::Persist).
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) ticket: Ticket,
    pub(super) hard_state: Option<HardState>,
    pub(super) snapshot: Option<SnapshotMeta>,
    pub(super) entries: Vec<Entry>,
    pub(super) must_sync: bool,
}

/// The durable state of a node, and its writes in flight.
///
/// # Invariants
/// - `pending` is in the order of the tickets; a crash keeps a prefix of it, because a log is
///   written in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Storage {
    hard_state: HardState,
    /// The newest snapshot, taken or received.
    snapshot: Option<SnapshotMeta>,
    /// The entry before the first stored one. A snapshot of the own state machine leaves the log as
    /// it is.
    base: EntryId,
    entries: Vec<Entry>,
    pending: VecDeque<Write>,
    /// Writes up to this ticket were reported. Those that need no sync may still be pending.
    reported: Ticket,
    /// A sync of everything up to this ticket is in progress.
    syncing: Option<Ticket>,
}

impl Storage {
    pub(super) fn submit(&mut self, write: Write) {
        self.pending.push_back(write);
    }

    /// Returns up to which ticket a sync that begins now completes the writes; `None` if one is
    /// in progress or none is needed.
    pub(super) fn begin_sync(&mut self) -> Option<Ticket> {
        if self.syncing.is_some() {
            return None;
        }
        self.syncing = self.pending.back().map(|write| write.ticket).filter(|last| *last > self.reported);
        self.syncing
    }

    /// Called when the sync up to `ticket` has ended. Writes that need no sync wait for the next
    /// one that does.
    pub(super) fn sync(&mut self, ticket: Ticket) {
        self.syncing = None;
        self.reported = ticket;
        let durable = |write: &Write| write.ticket <= ticket && write.must_sync;
        let count = self.pending.iter().rposition(durable).map_or(0, |last| last + 1);
        for _ in 0..count {
            self.store_next(usize::MAX);
        }
    }

    /// Saves a snapshot, taken or received. Its file is beside the log, which does not change.
    pub(super) fn save_snapshot(&mut self, meta: SnapshotMeta) {
        if self.snapshot_index() < meta.last.index {
            self.snapshot = Some(meta);
        }
    }

    pub(super) fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    pub(super) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Whether `entry` is durable, in the log or under a snapshot.
    pub(super) fn holds(&self, entry: EntryId) -> bool {
        self.snapshot_index() >= entry.index || self.term_at(entry.index) == Some(entry.term)
    }

    /// Simulates a crash: of the writes that are not durable, some of the first ones have reached
    /// the disk, and the next one perhaps in part.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        for _ in 0..rng.below(self.pending.len() as u64 + 1) {
            self.store_next(usize::MAX);
        }
        if let Some(torn) = self.pending.front().filter(|_| rng.chance(0.3)) {
            let kept = rng.below(torn.entries.len() as u64 + 1);
            self.store_next(kept as usize);
        }
        self.pending.clear();
        self.reported = 0;
        self.syncing = None;
    }

    /// Returns the state that a restart finds. Entries that do not follow the newest snapshot are
    /// dropped.
    pub(super) fn restore(&mut self) -> Restored {
        if let Some(last) = self.snapshot.as_ref().map(|meta| meta.last) {
            self.begin_after(last);
        }
        Restored {
            hard_state: self.hard_state,
            applied: self.snapshot_index(),
            snapshot: self.snapshot.clone(),
            entries: self.entries.clone(),
        }
    }

    /// Stores the oldest pending write, but at most `limit` of its entries.
    fn store_next(&mut self, limit: usize) {
        let Some(write) = self.pending.pop_front() else { return };
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(meta) = write.snapshot {
            self.begin_after(meta.last);
            self.save_snapshot(meta);
        }
        for entry in write.entries.into_iter().take(limit) {
            let place = entry.id.index.checked_sub(self.base.index + 1).map(|place| place as usize);
            let place = place.filter(|place| *place <= self.entries.len());
            let place = place.unwrap_or_else(|| {
                panic!("{:?} does not follow {:?} and {} entries", entry.id, self.base, self.entries.len())
            });
            self.entries.truncate(place);
            self.entries.push(entry);
        }
    }

    /// Lets the log begin after `last`. What follows is kept if the log holds `last` itself.
    fn begin_after(&mut self, last: EntryId) {
        let connects = self.term_at(last.index) == Some(last.term);
        self.entries.retain(|entry| connects && entry.id.index > last.index);
        self.base = last;
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        let place = index.checked_sub(self.base.index + 1)?;
        self.entries.get(place as usize).map(|entry| entry.id.term)
    }

    fn snapshot_index(&self) -> Index {
        self.snapshot.as_ref().map_or(0, |meta| meta.last.index)
    }
}
