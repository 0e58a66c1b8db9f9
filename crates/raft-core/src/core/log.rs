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
use super::run::Run;
use super::slots::{Slot, Slots};
use super::types::{Entry, EntryId, Index, Term};

/// Memory of an entry besides [`Entry::size`]: about that of a run of one.
const SLOT_BYTES: u64 = 64;
const _: () = assert!(size_of::<Slot>() <= SLOT_BYTES as usize + Entry::OVERHEAD);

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
    /// The last entry, and the bytes of the log up to its end. Each round asks for them many times.
    last: EntryId,
    end: u64,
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
            last: evicted.edge(),
            end: evicted.end_of(edge),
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
        log.extend(Run::pack(&entries));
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
        debug_assert_eq!((self.last, self.end), self.find_end());
        self.last
    }

    /// Returns what `last` and `end` must be.
    fn find_end(&self) -> (EntryId, u64) {
        match self.slots.back() {
            Some(Slot { run, end }) => (run.last(), *end),
            None => (self.evicted.edge(), self.evicted.end_of(self.edge())),
        }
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
        if index <= self.edge() {
            return self.evicted.term_at(index);
        }
        self.slots.get(self.position_of(index)).map(|slot| slot.run.first().term)
    }

    /// The position of the first run that does not end before `index`.
    fn position_of(&self, index: Index) -> usize {
        match self.slots.back() {
            Some(last) if index >= last.run.first().index => {
                self.slots.len() - usize::from(index <= last.run.last().index)
            }
            // Each round asks for the entry before its own.
            Some(last) if index + 1 == last.run.first().index => self.slots.len().saturating_sub(2),
            _ => self.slots.partition_point(|slot| slot.run.last().index < index),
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
        Log::last_between(self.base().index, self.last().index, predicate)
    }

    /// The last entry after `low` and up to `high` that fulfils `predicate`, or `low`. The entries
    /// that fulfil it come before the others.
    fn last_between(mut low: Index, mut high: Index, predicate: impl Fn(Index) -> bool) -> Index {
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

    #[inline]
    fn end_of(&self, index: Index) -> u64 {
        if index >= self.last.index { self.end } else { self.end_of_earlier(index) }
    }

    fn end_of_earlier(&self, index: Index) -> u64 {
        if index <= self.edge() {
            return self.evicted.end_of(index);
        }
        // Most calls ask for an end of the last run.
        let last = self.slots.back().filter(|last| index.saturating_add(1) >= last.run.first().index);
        match last.or_else(|| self.slots.get(self.position_of(index))) {
            Some(Slot { run, end }) if index >= run.last().index => *end,
            Some(Slot { run, end }) => end - run.size_from((index + 1 - run.first().index) as usize),
            None => self.evicted.end_of(index),
        }
    }

    /// Entries from `first` up to `last`, as many as fit into `max_bytes`, but at least one if
    /// there is one.
    pub(super) fn slice(&self, first: Index, last: Index, max_bytes: usize) -> Vec<Run> {
        let edge = self.edge();
        assert!(first > edge, "entry {first} is not in memory, which begins after {edge}");
        let mut last = last.min(self.last().index);
        if first > last {
            return Vec::new();
        }
        let limit = self.end_of(first - 1).saturating_add(max_bytes as u64);
        if self.end_of(last) > limit {
            last = Log::last_between(first, last, |index| self.end_of(index) <= limit);
        }
        let part = |position| {
            let mut run = self.slots.get(position).expect("the log has these entries").run.clone();
            run.narrow(first, last);
            run
        };
        (self.position_of(first)..self.position_of(last) + 1).map(part).collect()
    }

    /// Appends entries.
    pub(super) fn extend(&mut self, runs: Vec<Run>) {
        for run in runs {
            let id = run.first();
            let last = std::mem::replace(&mut self.last, run.last());
            assert!(id.index == last.index + 1 && id.term >= last.term, "{id:?} does not follow {last:?}");
            self.end += run.size();
            self.slots.push(Slot { run, end: self.end });
        }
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
        let end = self.end_of(from - 1);
        let position = self.position_of(from);
        match self.slots.get_mut(position).filter(|slot| slot.run.first().index < from) {
            Some(slot) => {
                slot.run.narrow(0, from - 1);
                slot.end = end;
                self.slots.truncate(position + 1);
            }
            None => self.slots.truncate(position),
        }
        (self.last, self.end) = self.find_end();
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
    pub(super) fn issue(&mut self, max_bytes: usize) -> Vec<Run> {
        let runs = self.slice(self.issued + 1, Index::MAX, max_bytes);
        self.issued = runs.last().map_or(self.issued, |run| run.last().index);
        runs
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
    pub(super) fn hand_out(&mut self, max_bytes: usize) -> Vec<Run> {
        let runs = self.slice(self.applying + 1, self.applicable(), max_bytes);
        self.applying = runs.last().map_or(self.applying, |run| run.last().index);
        runs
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
        let leaves_more =
            |index| index < done && end - self.end_of(index) + (done - index) * SLOT_BYTES > bytes;
        done.min(Log::last_between(self.edge(), done, leaves_more) + 1)
    }

    /// Replaces the entries up to `target` by marks, each for entries of one term.
    fn evict_to(&mut self, target: Index) {
        while self.edge() < target {
            let first = self.edge() + 1;
            let term = self.term_at(first).expect("applied entries are in the log");
            let limit = self.end_of(first) + MARK_BYTES;
            let is_marked = |index| self.term_at(index) == Some(term) && self.end_of(index) <= limit;
            let index = match is_marked(target) {
                true => target,
                false => Log::last_between(first, target, is_marked),
            };
            self.evicted.push_run(EntryId { term, index }, self.end_of(index));
            self.remove_to(index);
        }
        self.drop_to(self.stored_after.min(target));
    }

    /// Removes the entries up to `index` from memory.
    fn remove_to(&mut self, index: Index) {
        self.slots.remove_first(self.position_of(index + 1));
        if let Some(first) = self.slots.get_mut(0) {
            first.run.narrow(index + 1, Index::MAX);
        }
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
            (self.last, self.end) = self.find_end();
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
            self.evicted.drop_to_end(EntryId { term, index }, self.end_of(index));
            self.remove_to(index);
        }
    }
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
            let kept = Run::unpack(&log.slice(edge + 1, 1000, usize::MAX));
            assert!(kept.into_iter().eq((edge + 1..=1000).map(entry)));
        }
    }

    #[test]
    fn runs_are_cut_at_any_entry() {
        let mut random = crate::core::random::Random::new(1);
        let mut below = |limit: Index| Index::from(random.within(0..limit as u32));
        let mut log = Log::new(Marks::new(EntryId::default()), Vec::new(), 0, 0);
        let mut model: Vec<Entry> = Vec::new();
        let size = |entries: &[Entry]| entries.iter().map(|entry| entry.size() as u64).sum::<u64>();
        for term in 1..2000 {
            let base = log.base().index;
            let some = base + below(model.len() as Index - base + 1);
            match below(4) {
                0 => log.drop_to(some),
                1 => {
                    log.truncate(some + 1);
                    model.truncate(some as usize);
                }
                _ => {
                    let first = model.len();
                    model.extend((first as Index + 1..).take(below(20) as usize).map(|index| Entry {
                        id: EntryId { term, index },
                        kind: EntryKind::Command,
                        data: vec![index as u8; below(600) as usize].into(),
                    }));
                    log.extend(Run::pack(&model[first..]));
                }
            }
            let base = log.base().index;
            let after = base + below(model.len() as Index - base + 1);
            let rest = &model[after as usize..];
            assert_eq!(log.bytes_between(after, Index::MAX), size(rest));
            assert!(rest.iter().all(|entry| log.contains(entry.id)));
            let max_bytes = below(3000);
            let fitting = (1..=rest.len()).take_while(|it| *it == 1 || size(&rest[..*it]) <= max_bytes);
            let found = Run::unpack(&log.slice(after + 1, Index::MAX, max_bytes as usize));
            assert_eq!(found, rest[..fitting.count()]);
        }
    }
}
