//! What an entry adds to the memory of the store, and whether `max_memory` has room for it.

use bytes::Bytes;
use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::stop::Stop;
use kv_protocol::slots::limits::Memory;

use super::WriteBatch;
use super::lookup::Source;
use crate::keyspace::database::Database;
use crate::keyspace::footprint::Footprint;
use crate::keyspace::item::Item;
use crate::keyspace::key::HashedKey;
use crate::keyspace::pending::Pending;

/// What a write batch takes for a changed key, beside the key and its value.
const CHANGE_BYTES: usize = 256;

/// What the changes of one entry may always take, whatever `max_memory` is.
const MIN_CHANGES_BYTES: u64 = 64 << 20;

impl<'a> WriteBatch<'a> {
    /// Stops the entry if the keys and values take more than `max_memory` with it.
    pub(crate) fn check_memory(&self) {
        if self.excess_bytes(0) > 0 && !self.may_exceed_memory() {
            self.stop(Stop::Memory);
        }
    }

    /// Whether `max_memory` has no room for a further key.
    pub(crate) fn is_full(&self) -> bool {
        self.excess_bytes(DatabaseCounts::KEY_BYTES) > 0
    }

    /// By how much the keys and values would pass `max_memory` with `more`. An import does not
    /// count: it is aborted if clients need its room.
    pub fn excess_bytes(&self, more: u64) -> u64 {
        if self.counts_memory() {
            let imported = self.ownership.as_ref().map_or(0, |own| own.imported_bytes);
            (self.used_bytes() + more).saturating_sub(imported).saturating_sub(self.bounds.memory_bytes)
        } else {
            0
        }
    }

    /// Replaces the limit, for as long as eviction has not reached `max_memory`.
    pub fn set_memory_limit(&mut self, bytes: u64) {
        self.bounds.memory_bytes = bytes;
    }

    pub(crate) fn memory(&self) -> Memory {
        Memory { used: self.used_bytes(), limit: self.bounds.memory_bytes }
    }

    /// What all databases take with all changes.
    fn used_bytes(&self) -> u64 {
        let before = self
            .role
            .writer()
            .map_or(0, |writer| writer.stored_bytes + self.pending().map_or(0, Pending::total_growth));
        (before + self.growth_bytes()).max(0).cast_unsigned()
    }

    /// Bytes that the entry adds to the memory of the store.
    pub fn growth_bytes(&self) -> i64 {
        self.role.writer().map_or(0, |writer| writer.growth.iter().map(|(_, bytes)| bytes).sum())
    }

    /// See [`Pending::allocated_bytes`].
    #[inline]
    pub fn pending_bytes(&self) -> usize {
        self.pending().map_or(0, |pending| pending.allocated_bytes())
    }

    /// Whether a node has the memory to change `keys` keys in one entry, and to copy `bytes` of
    /// their values. The executor and apply each hold them, beside the versions that they replace.
    /// With the data they may take twice `max_memory`, if the container has that much.
    pub(crate) fn has_room_for_changes(&self, keys: u64, bytes: u64) -> bool {
        let needed = 3 * (keys * CHANGE_BYTES as u64 + bytes);
        needed <= MIN_CHANGES_BYTES
            || !self.counts_memory()
            || self.used_bytes() + needed - MIN_CHANGES_BYTES
                <= self.bounds.memory_bytes.saturating_mul(2).min(self.bounds.container_bytes)
    }

    /// Counts that a key is about to hold a value for which `allocated` bytes were taken. `new`
    /// returns its footprint.
    #[inline(always)]
    pub(super) fn count_change(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        allocated: usize,
        new: impl Fn() -> Option<Footprint>,
    ) {
        if let Some(by_position) = self.by_position.get_mut()
            && new().is_some()
        {
            by_position.insert(database, key.bytes);
        }
        self.pending_mut().stamping.note_change(database, key.bytes);
        self.pending_mut().count_allocated(CHANGE_BYTES + key.bytes.len() + allocated);
        if self.counts_memory() {
            self.count_growth(database, key, new());
        }
    }

    #[inline(never)]
    fn count_growth(&mut self, database: u8, key: HashedKey<'_>, new: Option<Footprint>) {
        let old = self.counted(database, key);
        let key = key.bytes;
        let bytes = |footprint: Footprint| footprint.bytes(database, key).cast_signed();
        self.grow(database, new.map_or(0, bytes) - old.map_or(0, bytes));
        if new.is_some() && !self.has_room_for_changes(self.change_count() as u64, 0) {
            self.stop(Stop::Effects);
        }
    }

    /// Counts that a database is about to lose all keys but `kept`.
    pub(super) fn count_flush(&mut self, database: u8, kept: &[(Bytes, Item)]) {
        if !self.counts_memory() {
            return;
        }
        let writer = self.role.writer().expect("only the executor counts memory");
        let own = writer.growth.iter().find(|(other, _)| *other == database).map_or(0, |(_, bytes)| *bytes);
        let stored = self.counts[usize::from(database)].memory_bytes().cast_signed();
        let kept: u64 = kept.iter().map(|(key, item)| item.memory_bytes(database, key)).sum();
        self.grow(
            database,
            kept.cast_signed() - stored - self.pending().map_or(0, |it| it.growth(database)) - own,
        );
    }

    /// What a key counts with at present. One that has expired counts until it is removed.
    fn counted(&self, database: u8, key: HashedKey<'_>) -> Option<Footprint> {
        match self.source(database, key) {
            Source::Change(change) => change.footprint(),
            Source::Flush(_) => None,
            Source::Store => {
                self.has_looked_up.set(true);
                self.contents.database(database).footprint(key, self.revision)
            }
        }
    }

    /// Counting costs a lookup of each key that is set.
    pub(super) fn counts_memory(&self) -> bool {
        self.role.is_executor() && self.bounds.memory_bytes > 0
    }

    fn grow(&mut self, database: u8, bytes: i64) {
        let Some(writer) = self.role.writer_mut() else { return };
        match writer.growth.iter_mut().find(|(other, _)| *other == database) {
            Some((_, sum)) => *sum += bytes,
            None => writer.growth.push((database, bytes)),
        }
    }

    /// A database of the store with its counts, unless a flush of it is pending.
    pub fn stored_database(&self, database: u8) -> Option<(&'a Database, DatabaseCounts)> {
        let stored = (self.contents.database(database), self.counts[usize::from(database)]);
        (!self.is_emptied(database)).then_some(stored)
    }
}
