//! `Pending`: the changes of the entries that the store does not have yet.
//!
//! ```text
//!   a command sees:   the open entry  ►  sealed entries after R  ►  the store at revision R
//! ```
//!
//! The newest entries are in the open [`ChangeSet`]. Closed sets wait until they are stored.

mod edits;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;
use kv_values::value::Value;

use super::chains::Chains;
use super::change_set::{Change, ChangeSet, Changed, Content, EntryChanges, Note};
use super::edit_run::EditRun;
use super::item::{Datum, Item};
use super::key::HashedKey;
use super::page::MAX_PACKED_BYTES;
use super::sessions::SessionRecord;
use super::stamp::Stamping;
use crate::hash::HashMap;

pub(crate) use edits::Origin;

/// The bytes that an entry adds to each database that it changes.
pub(super) type Growth = Vec<(u8, i64)>;

/// See the module's documentation.
///
/// # Invariants
/// - Entries are sealed in ascending order, and before they are applied.
/// - `chains` has the changes of `closed` and then those of `open`.
/// - Each change and each note of a closed set belongs to a sealed entry.
/// - When the store has all sets, no change, session or count of memory is left here.
#[derive(Debug, Default)]
pub struct Pending {
    /// The store has all entries up to this one.
    applied: u64,
    /// The newest sealed entry.
    last: u64,
    closed: VecDeque<Closed>,
    open: ChangeSet,
    /// The memory of a set that is stored, for the next one.
    spare: Option<ChangeSet>,
    spare_edits: edits::Spares,
    entry: OpenEntry,
    chains: Chains,
    /// The newest sealed entry that has emptied each database.
    emptied: [u64; DATABASES as usize],
    sessions: HashMap<u128, SessionRecord>,
    /// What entries add to the memory of the store, oldest first, and the sum for each database.
    growth: VecDeque<(u64, u8, i64)>,
    total_growth: [i64; DATABASES as usize],
    /// Bytes that all entries so far have allocated, and the part of the sets that are stored.
    allocated: usize,
    applied_bytes: usize,
    /// Whether an entry since the last start may have written the record of a source.
    pub(crate) has_changed_source: bool,
    pub(super) stamping: Stamping,
}

#[derive(Debug)]
struct Closed {
    set: Arc<ChangeSet>,
    /// The position of the set's first change in [`Chains`].
    position: usize,
    /// [`Pending::last`] and [`Pending::allocated`] after it.
    last: u64,
    allocated: usize,
}

/// The entry that is being made.
#[derive(Debug, Default)]
struct OpenEntry {
    index: u64,
    /// See [`EntryChanges`].
    emptied: u16,
    allocated: usize,
    /// Where it begins in the lists of the open set.
    changes: usize,
    notes: usize,
    bytes: usize,
    data: usize,
    runs: usize,
    /// The changes of earlier entries that it [replaces](Change::replaced_after).
    replaced: Vec<usize>,
}

/// Entries and sets.
impl Pending {
    /// Notes that the store has all entries up to `applied`.
    pub fn advance(&mut self, applied: u64) {
        self.close();
        self.stamping.renew();
        self.applied = applied;
        while let Some((_, database, bytes)) = self.growth.pop_front_if(|(index, ..)| *index <= applied) {
            self.total_growth[usize::from(database)] -= bytes;
        }
        while let Some(Closed { set, allocated, .. }) = self.closed.pop_front_if(|it| it.last <= applied) {
            self.applied_bytes = allocated;
            self.chains.forget(set.changes.len());
            for note in &set.notes {
                if let Note::Remember(session, _) = note
                    && self.session(session.client_id).is_none()
                {
                    self.sessions.remove(&session.client_id);
                }
            }
            if self.spare.is_none() {
                self.spare = Arc::into_inner(set).and_then(ChangeSet::emptied);
            }
        }
        if self.closed.is_empty() {
            assert_eq!(self.chains.len(), 0, "changes outlive their sets at entry {applied}");
            assert_eq!(self.sessions.len(), 0, "sessions outlive their sets at entry {applied}");
            assert_eq!(self.growth.front(), None, "growth is counted twice at entry {applied}");
            assert_eq!(self.applied_bytes, self.allocated, "bytes stay pending at entry {applied}");
        }
    }

    /// The store has all entries up to this one.
    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    /// Makes room for `entries` further entries, with `bytes` of keys and values.
    pub(crate) fn reserve(&mut self, entries: usize, bytes: usize) {
        self.open.reserve(entries, bytes);
        self.chains.reserve(entries);
    }

    /// Opens entry `index`, in place of one that was not sealed.
    #[inline]
    pub(super) fn begin(&mut self, index: u64) {
        self.undo();
        self.entry.index = index;
    }

    /// Drops all changes of the open entry.
    #[inline]
    pub(super) fn undo(&mut self) {
        self.entry.emptied = 0;
        self.entry.allocated = 0;
        if self.open.changes.len() > self.entry.changes || self.open.notes.len() > self.entry.notes {
            self.truncate();
        }
    }

    #[cold]
    fn truncate(&mut self) {
        self.open.changes.drain(self.entry.changes..).for_each(|_| self.chains.pop());
        self.open.notes.truncate(self.entry.notes);
        self.open.bytes.truncate(self.entry.bytes);
        // The newest versions go first.
        for run in self.open.runs.drain(self.entry.runs..).rev().flatten() {
            run.discard();
        }
        for datum in self.open.data.drain(self.entry.data..).rev().flatten() {
            datum.item.value.discard();
        }
        self.entry.replaced.clear();
    }

    /// Ends the open entry, which has `entry_bytes` in the log. Returns what it has allocated.
    #[inline(always)]
    pub(super) fn seal(
        &mut self,
        time: u64,
        is_detailed: bool,
        entry_bytes: usize,
        growth: &[(u8, i64)],
    ) -> usize {
        let OpenEntry { index, emptied, allocated, changes, notes, .. } = self.entry;
        assert!(
            index > self.last.max(self.applied),
            "entry {index} follows {} or {}",
            self.last,
            self.applied
        );
        self.last = index;
        self.allocated += allocated + entry_bytes;
        let sealed = EntryChanges {
            index,
            time,
            is_detailed,
            changes: (changes..self.open.changes.len()).into(),
            notes: (notes..self.open.notes.len()).into(),
            emptied,
            allocated,
        };
        for database in sealed.emptied() {
            self.emptied[usize::from(database)] = index;
        }
        self.open.entries.push(sealed);
        while let Some(number) = self.entry.replaced.pop() {
            let replaced = &mut self.open.changes[number];
            replaced.replaced_after =
                (index - replaced.index).try_into().expect("a compared version lies between");
        }
        if self.open.notes.len() > notes {
            self.remember_sessions();
        }
        for &(database, bytes) in growth {
            self.growth.push_back((index, database, bytes));
            self.total_growth[usize::from(database)] += bytes;
        }
        self.mark_end();
        allocated
    }

    /// Lets later entries see the outcomes that the open entry has noted.
    #[cold]
    fn remember_sessions(&mut self) {
        for note in &self.open.notes[self.entry.notes..] {
            if let Note::Remember(session, outcome) = note {
                self.allocated += outcome.payload_bytes();
                let used = self.entry.index;
                let record = SessionRecord { sequence: session.sequence, used, outcome: outcome.clone() };
                self.sessions.insert(session.client_id, record);
            }
        }
    }

    /// Returns the entries that were sealed since the last call, if there are any.
    pub(crate) fn close(&mut self) -> Option<Arc<ChangeSet>> {
        self.undo();
        let newest = self.open.entries.last()?;
        assert_eq!(newest.changes.end(), self.open.changes.len(), "changes follow entry {}", newest.index);
        assert_eq!(newest.notes.end(), self.open.notes.len(), "notes follow entry {}", newest.index);
        self.open.runs.iter_mut().flatten().for_each(EditRun::rest);
        let position = self.open_position();
        if let Some(previous) = self.closed.back() {
            let end = previous.position + previous.set.changes.len();
            assert_eq!(position, end, "the chains and the sets disagree after entry {}", previous.last);
        }
        let mut next = self.spare.take().unwrap_or_default();
        next.reserve(self.open.entries.len(), self.open.bytes.len());
        let set = Arc::new(std::mem::replace(&mut self.open, next));
        self.closed.push_back(Closed {
            set: Arc::clone(&set),
            position,
            last: self.last,
            allocated: self.allocated,
        });
        self.mark_end();
        Some(set)
    }

    #[inline]
    fn mark_end(&mut self) {
        self.entry.emptied = 0;
        self.entry.allocated = 0;
        self.entry.changes = self.open.changes.len();
        self.entry.notes = self.open.notes.len();
        self.entry.bytes = self.open.bytes.len();
        self.entry.data = self.open.data.len();
        self.entry.runs = self.open.runs.len();
    }

    /// Whether there are sealed entries that no closed set has.
    pub(crate) fn has_sealed(&self) -> bool {
        !self.open.entries.is_empty()
    }

    /// Bytes that the entries which are not applied have allocated, with the entries themselves.
    pub fn allocated_bytes(&self) -> usize {
        self.allocated - self.applied_bytes
    }

    /// Changes in memory.
    pub(super) fn len(&self) -> usize {
        self.chains.len()
    }

    /// Bytes that all entries add to the memory of the store.
    pub(super) fn total_growth(&self) -> i64 {
        self.total_growth.iter().sum()
    }

    /// Bytes that all entries add to the memory of a database.
    pub(super) fn growth(&self, database: u8) -> i64 {
        self.total_growth[usize::from(database)]
    }

    /// Replaces what some entries add to the memory of some databases.
    pub(super) fn replace_growth(&mut self, growth: &BTreeMap<(u64, u8), i64>) {
        if growth.is_empty() {
            return;
        }
        for (index, database, bytes) in &mut self.growth {
            if let Some(new) = growth.get(&(*index, *database)) {
                self.total_growth[usize::from(*database)] += new - *bytes;
                *bytes = *new;
            }
        }
    }
}

/// The open entry.
impl Pending {
    /// Sets what a key holds, or removes it.
    pub(super) fn put(&mut self, database: u8, key: HashedKey<'_>, item: Option<Item>) {
        self.put_item(database, key, item, false);
    }

    /// A short value is copied, so its memory serves the next command while it is in the cache. The
    /// set cannot free such a copy, so each entry makes at most one for a key.
    #[inline(never)]
    fn put_item(&mut self, database: u8, key: HashedKey<'_>, item: Option<Item>, is_plain: bool) {
        if let Some((short, content)) = item.as_ref().and_then(|item| short_form(item, is_plain))
            && key.bytes.len() + short.len() < MAX_PACKED_BYTES
            && (self.open.changes.len() == self.entry.changes || self.in_open_entry(database, key).is_none())
        {
            return self.set(database, key, short, content, is_plain);
        }
        let content = self.open.keep_item(item);
        self.set(database, key, &[], content, is_plain);
    }

    /// Sets a key to a copy of a short string.
    #[inline(always)]
    pub(super) fn put_short(&mut self, database: u8, key: HashedKey<'_>, value: &[u8], deadline: u64) {
        self.set(database, key, value, Content::Short { bytes: value.len() as u16, deadline }, false);
    }

    /// See [`Change`].
    #[inline(always)]
    fn set(&mut self, database: u8, key: HashedKey<'_>, short: &[u8], content: Content, is_plain: bool) {
        let start = self.open.bytes.len();
        self.open.bytes.extend_from_slice(key.bytes);
        self.open.bytes.extend_from_slice(short);
        let change = Change {
            index: self.entry.index,
            hash: key.hash,
            start,
            key_bytes: key.bytes.len() as u32,
            database,
            is_plain,
            replaced_after: 0,
            content,
        };
        if self.open.changes.len() > self.entry.changes
            && let Some(number) = self.in_open_entry(database, key)
        {
            self.open.changes[number].start = start;
            return self.replace(number, content, is_plain);
        }
        self.push(change);
    }

    /// Adds the open entry's first change of a key.
    #[inline(always)]
    fn push(&mut self, change: Change) {
        self.open.changes.push(change);
        self.chains.push(change.database, change.hash);
    }

    /// Gives a change of the open entry another content, and frees what only it has needed.
    #[cold]
    fn replace(&mut self, number: usize, content: Content, is_plain: bool) {
        let change = &mut self.open.changes[number];
        change.is_plain &= is_plain;
        match (std::mem::replace(&mut change.content, content), content) {
            (Content::Edited(old), Content::Edited(new)) if old.run == new.run => {}
            (Content::Edited(old), _) if old.run as usize >= self.entry.runs => {
                self.open.runs[old.run as usize] = None
            }
            (Content::Whole(index), _) => self.open.data[index] = None,
            _ => {}
        }
    }

    /// Removes all keys of a database. The entry's changes of it become removals, or with `forgets`
    /// no changes.
    pub(super) fn empty(&mut self, database: u8, forgets: bool) {
        self.entry.emptied |= 1 << database;
        let changes = self.open.changes.split_off(self.entry.changes);
        changes.iter().for_each(|_| self.chains.pop());
        for change in changes.into_iter().filter(|it| it.database != database || !forgets) {
            let is_emptied = change.database == database;
            self.push(change);
            if is_emptied {
                self.replace(self.open.changes.len() - 1, Content::Removed, false);
            }
        }
    }

    /// The string that the open entry has given a key, if that has its own allocation.
    pub(super) fn string_mut(&mut self, database: u8, key: HashedKey<'_>) -> Option<&mut Bytes> {
        let number = self.in_open_entry(database, key)?;
        let Content::Whole(index) = self.open.changes[number].content else { return None };
        match &mut self.open.data[index] {
            Some(Datum { item: Item { value: Value::String(value), .. }, .. }) => Some(value),
            _ => None,
        }
    }

    pub(super) fn note(&mut self, note: Note) {
        self.open.notes.push(note);
    }

    pub(super) fn note_receipt(&mut self, request_id: u64, answers: &[u8]) {
        let start = self.open.bytes.len();
        self.open.bytes.extend_from_slice(answers);
        self.note(Note::Receipt { request_id, answers: start..self.open.bytes.len() });
    }

    pub(super) fn count_allocated(&mut self, bytes: usize) {
        self.entry.allocated += bytes;
    }

    /// Adds to [`ChangeSet::edits_ns`].
    #[inline]
    pub(super) fn count_edits(&mut self, nanos: u64) {
        self.open.edits_ns += nanos;
    }

    pub(super) fn entry_changes(&self) -> impl ExactSizeIterator<Item = Changed<'_>> {
        self.open.changes(self.entry.changes..self.open.changes.len())
    }

    pub(super) fn entry_empties_any(&self) -> bool {
        self.entry.emptied != 0
    }

    pub(super) fn entry_empties(&self, database: u8) -> bool {
        self.entry.emptied & 1 << database != 0
    }

    pub(super) fn is_in_entry(&self, change: Changed<'_>) -> bool {
        change.index() > self.last
    }
}

/// Lookups.
impl Pending {
    /// The newest change of a key. A flush may have come after it.
    #[inline(always)]
    pub(super) fn newest(&self, database: u8, key: HashedKey<'_>) -> Option<Changed<'_>> {
        self.find(database, key, u64::MAX)
    }

    /// The newest change of a key by a sealed entry. A flush may have come after it.
    pub(super) fn newest_sealed(&self, database: u8, key: HashedKey<'_>) -> Option<Changed<'_>> {
        self.find(database, key, self.last)
    }

    /// As [`Pending::newest_sealed`], without the removals of what has expired.
    pub(super) fn newest_write(&self, database: u8, key: HashedKey<'_>) -> Option<Changed<'_>> {
        std::iter::successors(self.newest_sealed(database, key), |change| self.previous(*change))
            .find(|change| !change.is_expiry())
    }

    /// The change of the same key that comes before `change`.
    pub(super) fn previous(&self, change: Changed<'_>) -> Option<Changed<'_>> {
        self.find(change.database(), change.hashed_key(), change.index() - 1)
    }

    /// The removals of what has expired, in the closed sets, as far as the store lacks them.
    pub(super) fn expiries(&self) -> impl Iterator<Item = Changed<'_>> {
        self.closed.iter().flat_map(move |Closed { set, .. }| {
            let entries = set.entries.iter().filter(move |it| it.index > self.applied && set.is_expiry(it));
            entries.flat_map(|entry| set.changes(entry.changes.range()))
        })
    }

    #[inline(always)]
    fn find(&self, database: u8, key: HashedKey<'_>, last: u64) -> Option<Changed<'_>> {
        let found = self.chains.find(
            database,
            key.hash,
            0,
            #[inline(always)]
            |position| {
                Some(self.at(position))
                    .filter(|it| it.index() <= last && it.database() == database && it.key() == key.bytes)
            },
        );
        found.filter(|change| change.index() > self.applied)
    }

    /// The number of the open entry's change of a key.
    #[inline(never)]
    fn in_open_entry(&self, database: u8, key: HashedKey<'_>) -> Option<usize> {
        let start = self.open_position();
        self.chains.find(database, key.hash, start + self.entry.changes, |position| {
            let change = self.open.change(position - start);
            (change.database() == database && change.key() == key.bytes).then_some(position - start)
        })
    }

    #[inline(always)]
    pub(super) fn number_in_open_set(&self, change: Changed<'_>) -> Option<usize> {
        self.open.number_of(change)
    }

    #[inline(always)]
    pub(super) fn last_change(&self) -> Option<Changed<'_>> {
        Some(self.open.change(self.open.changes.len().checked_sub(1)?))
    }

    pub(super) fn open_change(&self, number: usize) -> Changed<'_> {
        self.open.change(number)
    }

    #[inline(always)]
    fn open_position(&self) -> usize {
        self.chains.next() - self.open.changes.len()
    }

    #[inline(always)]
    fn at(&self, position: usize) -> Changed<'_> {
        if let Some(number) = position.checked_sub(self.open_position()) {
            return self.open.change(number);
        }
        let closed = &self.closed[self.closed.partition_point(|it| it.position <= position) - 1];
        closed.set.change(position - closed.position)
    }

    /// The newest entry that empties a database; 0 if none does. Changes before it do not count.
    #[inline]
    pub(super) fn emptied_at(&self, database: u8) -> u64 {
        match self.emptied[usize::from(database)] {
            _ if self.entry_empties(database) => self.entry.index,
            index if index > self.applied => index,
            _ => 0,
        }
    }

    /// The newest change of each key of a database that differs from the store.
    pub(super) fn changes(&self, database: u8) -> impl Iterator<Item = Changed<'_>> {
        self.all_changes().filter(move |it| {
            it.database() == database
                && it.index() >= self.emptied_at(database)
                && self.newest(database, it.hashed_key()).map(Changed::index) == Some(it.index())
        })
    }

    /// The changes whose key or fields expire until `time`. Later ones may have replaced them.
    pub(super) fn due_until(&self, time: u64) -> impl Iterator<Item = Changed<'_>> {
        self.all_changes().filter(move |change| (1..=time).contains(&change.due()))
    }

    fn all_changes(&self) -> impl Iterator<Item = Changed<'_>> {
        let sets = self.closed.iter().map(|closed| &*closed.set).chain([&self.open]);
        sets.flat_map(|set| set.changes(0..set.changes.len()))
    }

    pub(super) fn session(&self, client_id: u128) -> Option<&SessionRecord> {
        self.sessions.get(&client_id).filter(|record| record.used > self.applied)
    }
}

/// Returns the bytes of a value that may lie in the buffer of a set, and the content for that.
/// Watches share a patched string, so that keeps its allocation.
#[inline(always)]
fn short_form(&Item { ref value, deadline }: &Item, is_edit: bool) -> Option<(&[u8], Content)> {
    match value {
        Value::String(_) if is_edit => None,
        Value::String(string) => {
            Some((string, Content::Short { bytes: string.len().try_into().ok()?, deadline }))
        }
        Value::Collection(own) => {
            let (packed, outline) = own.flat().filter(|(_, outline)| !outline.expires())?;
            let bytes = packed.len().try_into().ok()?;
            Some((packed, Content::Packed { kind: own.kind(), outline, bytes, deadline }))
        }
    }
}
