//! Sets or removes one key, and keeps the counts, the state hash and the history for watches in
//! step with it.
//!
//! ```text
//!   write_key ──► set, remove ──► put ──► Database::put ──► its page
//! ```
//!
//! The value is borrowed through all calls, until the page copies it from the change set.

use bytes::Bytes;

use super::garbage::Tombstone;
use super::share::share;
use super::{KvMachine, Totals};
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::change_set::Changed;
use crate::keyspace::database::Share;
use crate::keyspace::item::Datum;
use crate::keyspace::key::HashedKey;
use crate::keyspace::page::{Held, HeldValue};
use crate::keyspace::usage::Usage;
use crate::keyspace::{Item, USERS, is_hidden};

impl KvMachine {
    /// Sets a key for an old entry or for expiry, which report nothing about its former value.
    pub(super) fn set_item<'k>(
        &mut self,
        index: u64,
        database: u8,
        key: impl Into<HashedKey<'k>>,
        mut item: Item,
    ) {
        let key = key.into();
        self.allocated += key.bytes.len() + item.value.take_allocated();
        let datum = Datum { item, hash: None };
        self.set(index, database, key, HeldValue::of(&datum));
    }

    /// Sets or removes one key. With `notes_vanishing`, it also notes a key that may be gone before
    /// its removal is noted. That is a key that the entry has set and removed, or one that gets its
    /// first deadline, because an expired key is removed only later.
    #[inline(always)]
    pub(super) fn write_key(
        &mut self,
        index: u64,
        database: u8,
        key: HashedKey<'_>,
        value: Option<HeldValue<'_>>,
        notes_vanishing: bool,
    ) {
        if self.has_expired_keys(database) {
            self.report_if_expired(database, key);
        }
        let may_vanish = match value {
            Some(value) => {
                let old_deadline = self.set(index, database, key, value);
                value.due() != 0 && old_deadline <= self.time
            }
            None => {
                let time = self.time;
                let has_existed = self.remove(index, database, key, |old| old.lasts(time)) == Some(true);
                if notes_vanishing && !has_existed {
                    self.contents.departed.note(database, key.bytes, index);
                }
                // If the key existed and the log has a time, its tombstone has already noted the
                // removal.
                !has_existed || time == 0
            }
        };
        if notes_vanishing && may_vanish {
            self.contents.removals.note_key(database, key.bytes, index);
        }
    }

    #[cold]
    fn report_if_expired(&mut self, database: u8, key: HashedKey<'_>) {
        let Some(expired) = self.expired(database, key) else { return };
        if expired.has_expired(self.time)
            && let Some(written) = self.contents.database(database).read(key, u64::MAX, |at, _| at)
        {
            // A write replaces this version without a removal.
            self.contents.departed.note(database, key.bytes, written);
        }
        if self.wants_expiry() {
            self.note_expiry(database, key.bytes, &expired);
        }
    }

    /// Sets a key, and returns its previous deadline. An entry sets a key at most once.
    #[inline(always)]
    fn set(&mut self, index: u64, database: u8, key: HashedKey<'_>, value: HeldValue<'_>) -> u64 {
        if self.is_in_history(database, key.bytes) {
            if self.has_expired_keys(database)
                && self.expired(database, key).is_some_and(|old| {
                    old.has_expired(self.time) && self.has_history_of_expiry(database, key.bytes, &old)
                })
            {
                self.fresh.note_removed(index, key.bytes);
            }
            self.fresh.note_set(index, key.bytes, &value);
        }
        if value.large().is_some_and(|large| large.masked_fields() > 0) {
            self.note_unpurged(database, key.bytes);
        }
        let added = share(database, key.bytes, index, value);
        self.count(database, key.bytes, &added);
        self.revision = index;
        let value = HeldValue { hash: Some(added.hash), ..value };
        self.put(database, key, &Held { revision: index, string: Some(value) })
    }

    /// Removes a key. Returns its value if the key existed and had not expired.
    pub(super) fn unset(&mut self, index: u64, database: u8, key: &[u8]) -> Option<Bytes> {
        self.remove(index, database, key.into(), |old| old.datum().item)
            .filter(|old| !old.has_expired(self.time))?
            .value
            .into_string()
    }

    /// Removes a key, whether it has expired or not. Returns what `read` makes of its value.
    #[inline(never)]
    pub(super) fn remove<T>(
        &mut self,
        index: u64,
        database: u8,
        key: HashedKey<'_>,
        read: impl FnOnce(HeldValue<'_>) -> T,
    ) -> Option<T> {
        let (written, old) =
            self.contents.database(database).read(key, u64::MAX, |at, old| (at, read(old)))?;
        self.put_tombstone(index, database, key, written);
        Some(old)
    }

    /// Removes a key that entry `written` has set.
    #[inline(never)]
    pub(super) fn put_tombstone(&mut self, index: u64, database: u8, hashed: HashedKey<'_>, written: u64) {
        let key = hashed.bytes;
        self.put(database, hashed, &Held { revision: index, string: None });
        self.note_removal(index, database, key, written);
        self.tombstones.push(Tombstone { database, key: key.into(), hash: hashed.hash, revision: index });
        self.revision = index;
    }

    /// Whether the watches of this shard learn of the changes of a key.
    #[inline(always)]
    pub(super) fn is_in_history(&self, database: u8, key: &[u8]) -> bool {
        database == 0 && !self.shard.is_foreign(key) && !self.shard.handover.is_silent
    }

    /// Notes the removal of a key that entry `written` has set, for watches and for `WATCH`.
    #[inline(always)]
    pub(super) fn note_removal(&mut self, index: u64, database: u8, key: &[u8], written: u64) {
        if self.is_in_history(database, key) {
            self.fresh.note_removed(index, key);
        }
        // Nodes of the first release, whose logs have no time, do not have the table.
        if self.time > 0 {
            self.contents.removals.note_key(database, key, index);
            self.contents.departed.note(database, key, written);
        }
    }

    /// Replaces the value of a key by a version. Takes the old version out of the counts and the
    /// state hash, and returns its deadline.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn put(&mut self, database: u8, hashed: HashedKey<'_>, new: &Held<'_>) -> u64 {
        let key = hashed.bytes;
        self.report_change(new.revision, database, key);
        let replaced = self.contents.database(database).put(
            hashed,
            new,
            #[inline(always)]
            |revision, old| share(database, key, revision, old),
        );
        let old_deadline = replaced.share.as_ref().map_or(0, |old| old.deadline);
        if new.string.is_some()
            && let Some(now) = self.contents.tick(self.time)
        {
            let has_existed = replaced.share.is_some();
            let change = move |usage: Usage| if has_existed { usage.written(now) } else { Usage::new(now) };
            self.contents.database(database).change_usage(hashed, change);
        }
        if let Some(old) = replaced.share {
            self.discount(database, key, &old);
        }
        if replaced.flushed_bytes > 0 {
            self.sweeps.note_freed(replaced.flushed_bytes);
        }
        if replaced.must_settle {
            // The floor moves first: some recent values are older than the last publication.
            self.settle(database, &self.contents.advance_horizon());
        }
        old_deadline
    }

    /// Reports an edit whose result a later entry replaces before the publication.
    pub(super) fn skip_edit(&mut self, change: Changed<'_>) {
        let (index, database, key) = (change.index(), change.database(), change.key());
        if self.is_in_history(database, key) {
            self.fresh.note_skipped(change);
        }
        self.report_change(index, database, key);
    }

    #[inline(always)]
    pub(super) fn report_change(&mut self, index: u64, database: u8, key: &[u8]) {
        self.changed_keys += 1;
        if is_hidden(database, key) {
            self.has_changed_users |= key == USERS;
            self.note_reserved(key);
        } else if self.store.apply_events.wants_changes() {
            self.report_to_clients(index, database, key);
        }
    }

    #[cold]
    fn report_to_clients(&mut self, index: u64, database: u8, key: &[u8]) {
        if !self.shard.is_foreign(key) {
            let event =
                ApplyEvent::Changed { database, key: Bytes::copy_from_slice(key), author: self.author };
            self.apply_events.push((index, event));
        }
    }

    /// Adds a version to the counts and the hash.
    #[inline(always)]
    pub(super) fn count(&mut self, database: u8, key: &[u8], share: &Share) {
        if let Some(counter) = &mut self.shard.counter {
            counter.count(database, key, share, 1);
        }
        if is_hidden(database, key) {
            self.hidden.count(key, 1);
        }
        let Totals { counts, hash, .. } = &mut self.databases[usize::from(database)];
        if counts.keys == 0 {
            std::hint::cold_path();
            self.used.insert(database);
        }
        counts.keys += 1;
        counts.bytes += share.bytes;
        counts.record_bytes += share.memory_bytes;
        counts.ending += u64::from(share.deadline != 0);
        *hash = hash.wrapping_add(share.hash);
    }

    /// Takes a version that is not live any more out of the counts and the hash.
    #[inline(always)]
    pub(super) fn discount(&mut self, database: u8, key: &[u8], share: &Share) {
        if let Some(counter) = &mut self.shard.counter {
            counter.count(database, key, share, -1);
        }
        if is_hidden(database, key) {
            self.hidden.count(key, -1);
        }
        let Totals { counts, hash, .. } = &mut self.databases[usize::from(database)];
        assert!(counts.keys > 0, "database {database} loses a key at {counts:?}");
        assert!(counts.ending > 0 || share.deadline == 0, "database {database} loses a TTL at {counts:?}");
        counts.keys -= 1;
        counts.bytes -= share.bytes;
        counts.record_bytes -= share.memory_bytes;
        counts.ending -= u64::from(share.deadline != 0);
        *hash = hash.wrapping_sub(share.hash);
    }
}
