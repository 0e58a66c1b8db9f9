//! The log: the entries after the last compaction, and the progress of each stage of a write.
//!
//! ```text
//!            base           edge    applied  applying  commit                 last
//!              │              │        │        │        │                      │
//!   (dropped)  ▼ only on disk ▼        ▼        ▼        ▼                      ▼
//!   ── ─ ─ ─ ─ ┼ ─ ─ ─ ─ ─ ─ ─┼────────┼────────┼────────┼──────────────────────┤
//!              │                                         ▲               ▲
//!          snapshot or                                persisted        issued
//!          trailing cut                               (durable)   (given to storage)
//! ```
//!
//! The upper row is the progress of the state machine, the lower row that of storage. An entry that
//! a majority stored is committed even if this node's disk is slow (thesis §10.2.1), so `commit`
//! may be past `persisted`. The state machine gets only entries that are both committed and
//! durable. This module also finds conflicts (paper §5.3).
//!
//! With a limit of memory, the oldest applied entries are *evicted*: only their terms and sizes
//! stay (`marks`), and the driver reads them back for a follower that lags. Without a limit the
//! edge is the base.
//!
//! Left out: applying entries that are committed but not yet durable here. It would save a slow
//! leader some latency, but would let snapshots run ahead of the log.

use super::marks::{MARK_BYTES, Marks};
use super::slots::{Slot, Slots};
use super::types::{Entry, EntryId, Index, Term};

/// Memory of an entry besides [`Entry::size`], whose fixed part stands for the allocation.
const SLOT_BYTES: u64 = size_of::<Slot>() as u64;

/// The only member of a cluster has its limit of memory divided by this. Others need theirs for the
/// trailing entries, which would otherwise keep many segments on disk.
const ALONE_DIVISOR: u64 = 32;

/// See the module's documentation.
///
/// # Invariants
/// - Entries are contiguous, the first one follows `base`, and their terms never decrease.
/// - `applied <= applying <= commit <= last` and `base <= edge <= applying`.
/// - `persisted <= issued <= last` and `edge <= issued`.
/// - `applying <= persisted`, except right after a snapshot was received.
/// - Entries up to `commit` are never cut off or replaced.
/// - Evicted entries come after `stored_after`.
#[derive(Debug)]
pub(super) struct Log {
    evicted: Marks,
    slots: Slots,
    /// The most memory of applied entries.
    memory_limit: Option<u64>,
    /// Storage may have removed the entries up to here.
    stored_after: Index,
    /// The last entry of the newest snapshot.
    snapshot: Index,
    commit: Index,
    applying: Index,
    applied: Index,
    persisted: Index,
    issued: Index,
}

impl Log {
    /// Makes a log whose entries are all durable. `entries` follow the `evicted` ones, which the
    /// driver gives to the state machine itself.
    pub(super) fn new(evicted: Marks, entries: Vec<Entry>, commit: Index, applied: Index) -> Log {
        let (base, edge) = (evicted.base().index, evicted.edge().index);
        let mut log = Log {
            evicted,
            slots: Slots::default(),
            memory_limit: None,
            stored_after: base,
            snapshot: base,
            commit,
            applying: applied.max(edge),
            applied,
            persisted: edge,
            issued: edge,
        };
        log.extend(entries.into_iter());
        log.issued = log.last().index;
        log.persisted = log.issued;
        assert!(
            base <= applied && log.applying <= commit && commit <= log.issued,
            "restored log is out of order: base {base}, edge {edge}, applied {applied}, commit {commit}, last {}",
            log.issued
        );
        log
    }

    /// Evicts applied entries from now on, so that they take at most `bytes` of memory.
    #[cfg(feature = "replica")]
    pub(super) fn limit_memory(&mut self, bytes: u64) {
        self.memory_limit = Some(bytes);
    }

    /// The entry before the first one.
    pub(super) fn base(&self) -> EntryId {
        self.evicted.base()
    }

    /// The index before that of the first entry in memory.
    pub(super) fn edge(&self) -> Index {
        self.evicted.edge().index
    }

    /// Storage must keep the entries after this index.
    #[cfg(feature = "replica")]
    pub(super) fn stored_after(&self) -> Index {
        self.stored_after.max(self.base().index)
    }

    /// The last entry.
    pub(super) fn last(&self) -> EntryId {
        self.slots.back().map_or_else(|| self.evicted.edge(), |slot| slot.entry.id)
    }

    /// Highest committed index.
    pub(super) fn commit(&self) -> Index {
        self.commit
    }

    /// Highest index given to the state machine.
    pub(super) fn applying(&self) -> Index {
        self.applying
    }

    /// Highest index the state machine has applied.
    pub(super) fn applied(&self) -> Index {
        self.applied
    }

    /// Highest index up to which this log is durable.
    pub(super) fn persisted(&self) -> Index {
        self.persisted
    }

    /// Highest index given to storage.
    pub(super) fn issued(&self) -> Index {
        self.issued
    }

    /// The term of the entry at `index`, if that is `base` or in the log.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        match index.checked_sub(self.edge() + 1) {
            None => self.evicted.term_at(index),
            Some(position) => self.slots.get(usize::try_from(position).ok()?).map(|slot| slot.entry.id.term),
        }
    }

    /// Whether the log holds this entry, with this term.
    pub(super) fn contains(&self, id: EntryId) -> bool {
        self.term_at(id.index) == Some(id.term)
    }

    /// Whether a log that ends at `other` is at least as up to date as this one (paper §5.4.1): the
    /// later last term wins, then the longer log.
    pub(super) fn is_up_to_date(&self, other: EntryId) -> bool {
        let last = self.last();
        (other.term, other.index) >= (last.term, last.index)
    }

    /// The last entry at or below `index` whose term is at most `term`, if that is `base` or in the
    /// log. Both sides of a conflict use it to skip the entries that cannot match (paper §5.3,
    /// end).
    pub(super) fn last_at_most(&self, index: Index, term: Term) -> Option<EntryId> {
        if index < self.base().index || self.base().term > term {
            return None;
        }
        let index = self.last_where(|at| at <= index && self.term_at(at) <= Some(term));
        self.term_at(index).map(|term| EntryId { term, index })
    }

    /// The last entry that fulfils `predicate`, or `base`. Those that do stand before the others.
    fn last_where(&self, predicate: impl Fn(Index) -> bool) -> Index {
        let (mut low, mut high) = (self.base().index, self.last().index);
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if predicate(middle) { (middle, high) } else { (low, middle - 1) };
        }
        low
    }

    /// Bytes of the entries in `(after, up_to]` that are in the log; an estimate for evicted ones.
    pub(super) fn bytes_between(&self, after: Index, up_to: Index) -> u64 {
        if after >= up_to {
            return 0;
        }
        self.end_of(up_to).saturating_sub(self.end_of(after))
    }

    /// The memory that the entries in `(after, up_to]` take.
    pub(super) fn memory_between(&self, after: Index, up_to: Index) -> u64 {
        let after = after.max(self.edge());
        self.bytes_between(after, up_to) + up_to.saturating_sub(after) * SLOT_BYTES
    }

    fn end_of(&self, index: Index) -> u64 {
        let position = index.checked_sub(self.edge() + 1).map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        let slot = position.and_then(|position| self.slots.get(position).or_else(|| self.slots.back()));
        slot.map_or_else(|| self.evicted.end_of(index), |slot| slot.end)
    }

    /// Entries from `first` up to `last`, as many as fit into `max_bytes`, but at least one if
    /// there is one.
    pub(super) fn slice(&self, first: Index, last: Index, max_bytes: usize) -> Vec<Entry> {
        let edge = self.edge();
        assert!(first > edge, "entry {first} is not in memory, which begins after {edge}");
        let last = last.min(self.last().index);
        if first > last {
            return Vec::new();
        }
        let start = (first - edge - 1) as usize;
        let stop = (last - edge) as usize;
        let limit = self.end_of(first - 1).saturating_add(max_bytes as u64);
        let fits = |slot: &Slot| slot.end <= limit;
        let fitting =
            if self.slots.back().is_some_and(fits) { stop } else { self.slots.partition_point(fits) };
        let stop = fitting.clamp(start + 1, stop);
        self.slots.entries(start, stop)
    }

    /// Appends a run of entries.
    pub(super) fn extend(&mut self, entries: impl ExactSizeIterator<Item = Entry>) {
        let mut last = self.last();
        let mut end = self.end_of(last.index);
        self.slots.extend(entries.map(move |entry| {
            assert_follows(entry.id, last);
            last = entry.id;
            end += entry.size() as u64;
            Slot { entry, end }
        }));
    }

    /// Cuts off all entries from `from` on, and resets the marks of storage to the cut: the next
    /// write replaces these entries.
    pub(super) fn truncate(&mut self, from: Index) {
        assert!(
            from > self.commit,
            "entry {from} is to be cut off, but {} is committed (base {})",
            self.commit,
            self.base().index
        );
        self.slots.truncate((from - self.edge() - 1) as usize);
        self.issued = self.issued.min(from - 1);
        self.persisted = self.persisted.min(from - 1);
    }

    /// Moves the commit index forward; it never goes back. Returns whether it moved.
    pub(super) fn commit_to(&mut self, index: Index) -> bool {
        let index = index.min(self.last().index);
        let moves = index > self.commit;
        if moves {
            self.commit = index;
        }
        moves
    }

    /// Returns the next entries that storage has not been given, as many as fit into `max_bytes`,
    /// but at least one if there is one. They count as given.
    pub(super) fn issue(&mut self, max_bytes: usize) -> Vec<Entry> {
        let entries = self.slice(self.issued + 1, Index::MAX, max_bytes);
        self.issued += entries.len() as Index;
        entries
    }

    /// Notes that this log is durable up to `index`.
    pub(super) fn persisted_to(&mut self, index: Index) {
        assert!(index <= self.issued, "durable up to {index}, but only {} was issued", self.issued);
        self.persisted = self.persisted.max(index);
    }

    /// Highest index that the state machine may get: committed, and durable on this node as well,
    /// so that no snapshot is ever ahead of the log it belongs to.
    pub(super) fn applicable(&self) -> Index {
        self.commit.min(self.persisted)
    }

    /// Returns the next entries for the state machine, as many as fit into `max_bytes`, but at
    /// least one if there is one. They count as given.
    pub(super) fn hand_out(&mut self, max_bytes: usize) -> Vec<Entry> {
        let entries = self.slice(self.applying + 1, self.applicable(), max_bytes);
        self.applying += entries.len() as Index;
        entries
    }

    /// Notes that the state machine has applied everything up to `index`.
    pub(super) fn applied_to(&mut self, index: Index) {
        assert!(index <= self.applying, "applied up to {index}, but only {} was handed out", self.applying);
        self.applied = self.applied.max(index);
    }

    /// Evicts the oldest entries if the applied ones take too much memory. It frees an eighth of
    /// the limit in addition, so that it is seldom needed.
    pub(super) fn evict(&mut self, is_alone: bool) {
        let Some(limit) = self.memory_limit else { return };
        let limit = if is_alone { limit / ALONE_DIVISOR } else { limit };
        let done = self.applied.min(self.persisted);
        if self.memory_between(0, done) > limit {
            self.evict_to(self.edge_for(limit / 8 * 7, done));
        }
    }

    /// Returns the first entry in memory after which those up to `done` take at most `bytes`.
    fn edge_for(&self, bytes: u64, done: Index) -> Index {
        let end = self.end_of(done);
        let leaves_more = |slot: &Slot| {
            let index = slot.entry.id.index;
            index < done && end - slot.end + (done - index) * SLOT_BYTES > bytes
        };
        done.min(self.edge() + self.slots.partition_point(leaves_more) as Index + 1)
    }

    /// Replaces the entries up to `target` by marks, a run of one term at a time.
    fn evict_to(&mut self, target: Index) {
        while self.edge() < target {
            let first = self.slots.get(0).expect("applied entries are in the log");
            let count = self.slots.partition_point(|Slot { entry, end }| {
                entry.id.index <= target
                    && entry.id.term <= first.entry.id.term
                    && *end <= first.end + MARK_BYTES
            });
            let last = self.slots.get(count - 1).expect("the run has the first entry");
            self.evicted.push_run(last.entry.id, last.end);
            self.slots.remove_first(count);
        }
        self.drop_to(self.stored_after.min(target));
    }

    /// Drops entries before a snapshot at `snapshot`, but keeps up to `trailing_entries` of them,
    /// and no more than `trailing_bytes`. Entries that are not yet durable and applied are kept.
    /// `needed` is an index after which all entries are kept as well, with the most bytes that
    /// these may have. With a limit of memory they may reach back to the snapshot before, too.
    pub(super) fn compact(
        &mut self,
        snapshot: Index,
        trailing_entries: u64,
        trailing_bytes: usize,
        needed: Option<(Index, usize)>,
    ) {
        let before_last = |bytes: usize| {
            let start = self.end_of(snapshot).saturating_sub(bytes as u64);
            self.last_where(|index| self.end_of(index) <= start)
        };
        let trailing = snapshot.saturating_sub(trailing_entries).max(before_last(trailing_bytes));
        let earlier = if self.memory_limit.is_some() { self.snapshot } else { Index::MAX };
        let needed = needed.map_or(Index::MAX, |(after, bytes)| after.max(before_last(bytes).min(earlier)));
        self.drop_to(trailing.min(needed).min(snapshot).min(self.applied).min(self.persisted));
        self.snapshot = self.snapshot.max(snapshot);
        // A short tail stays in memory only, so that a small log takes little disk.
        let is_short = |limit| self.memory_between(0, self.last().index) <= limit / 2;
        if self.base().index == self.edge() && needed >= snapshot && self.memory_limit.is_none_or(is_short) {
            self.stored_after = self.snapshot;
        }
    }

    /// Replaces everything up to `last` by a snapshot. Entries after it stay if the log holds
    /// `last` itself. Returns the index up to which the stored log is still part of this one.
    pub(super) fn restore(&mut self, last: EntryId) -> Index {
        assert!(last.index > self.commit, "snapshot at {last:?} is not past commit {}", self.commit);
        let valid = if self.contains(last) {
            self.drop_to(last.index);
            Index::MAX
        } else {
            self.slots.clear();
            self.evicted = Marks::new(last);
            self.issued = last.index;
            self.persisted = self.persisted.min(self.commit);
            self.commit
        };
        self.issued = self.issued.max(last.index);
        self.snapshot = last.index;
        self.commit = last.index;
        self.applying = last.index;
        valid
    }

    /// Frees the memory of some dropped entries.
    pub(super) fn free_some(&mut self) {
        self.slots.free_some();
    }

    /// Drops the entries up to `index`, if there are any.
    pub(super) fn drop_to(&mut self, index: Index) {
        if index > self.base().index {
            let term = self.term_at(index).expect("the log has this entry");
            let (end, in_memory) = (self.end_of(index), index.saturating_sub(self.edge()));
            self.evicted.drop_to_end(EntryId { term, index }, end);
            self.slots.remove_first(in_memory as usize);
        }
    }
}

#[inline]
fn assert_follows(id: EntryId, last: EntryId) {
    assert!(id.index == last.index + 1 && id.term >= last.term, "entry {id:?} does not follow {last:?}");
}

#[cfg(all(test, feature = "replica"))]
mod tests {
    use super::*;
    use crate::core::types::EntryKind;

    #[test]
    fn eviction_keeps_terms_and_unapplied_entries() {
        let id = |index| EntryId { term: 1 + index / 70, index };
        // Each entry takes 1,000 bytes of memory.
        let data = bytes::Bytes::from(vec![0; 1000 - 32 - SLOT_BYTES as usize]);
        let entry = |index| Entry { id: id(index), kind: EntryKind::Command, data: data.clone() };
        let mut log = Log::new(Marks::new(id(0)), (1..=1000).map(entry).collect(), 1000, 900);
        log.limit_memory(640_000);
        for (is_alone, edge) in [(false, 340), (true, 883), (false, 883)] {
            log.evict(is_alone);
            assert_eq!(log.edge(), edge);
            assert!((0..=1000).all(|index| log.contains(id(index))));
            assert_eq!(log.bytes_between(0, edge), edge * entry(1).size() as u64);
            assert!(log.slice(edge + 1, 1000, usize::MAX).into_iter().eq((edge + 1..=1000).map(entry)));
        }
    }
}
