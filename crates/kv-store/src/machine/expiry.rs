//! The time of the log, and the removal of expired keys.
//!
//! Keys expire by the clock of the log: an entry may carry the leader's time, and from then on the
//! keys whose deadline it has reached do not exist. They are removed later, some with each such
//! entry, and the others when the leader names them.
//! Only an entry of its own kind sets that clock back, and only when all of them are gone.
//!
//! The expired fields of a hash are one step, however many they are. A large hash only masks them.
//! Each publication frees some masked fields, which is no part of the state.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kv_values::value::Value;

use super::KvMachine;
use super::garbage::Version;
use super::publication::STEP_PAUSE;
use super::share::share;
use crate::keyspace::change_set::Changed;
use crate::keyspace::key::HashedKey;
use crate::keyspace::page::HeldValue;
use crate::keyspace::table::PREFETCH_KEYS;
use crate::keyspace::write_batch::EXPIRY_STEP;
use crate::keyspace::{Item, due, is_hidden};

/// Masked fields that a publication frees for each of its entries, and at most for those.
const PURGED_PER_ENTRY: usize = 64;
pub(super) const MAX_PURGED: usize = 1024;

/// The least memory of a field with a deadline in a large hash.
const FIELD_BYTES: usize = 32;

impl KvMachine {
    /// Whether a key of a database has expired and waits to be removed.
    #[inline]
    pub(super) fn finds_expired(&self, database: u8) -> bool {
        self.has_expired_keys(database)
            && self.contents.database(database).table().next_due(self.time).is_some()
    }

    pub(super) fn set_time(&mut self, index: u64, time: u64) {
        if let Some(revision) = self.contents.times.set(index, time) {
            self.garbage.push(index, Version::Time(revision));
        }
        if time < self.time {
            self.note_set_back();
        }
        self.time = time;
    }

    /// Removes some of the keys that have expired. None of them was set by this entry: such a
    /// deadline is in the future.
    pub(super) fn remove_expired(&mut self, index: u64) {
        let mut left = EXPIRY_STEP;
        for database in self.used {
            if self.has_expired_keys(database) {
                left -= self.remove_first(index, database, left);
            }
        }
        if left == 0 {
            // Many such entries may be stored together.
            fiber_runtime::yield_now();
        }
    }

    /// Removes the first expired keys of a database, up to `most`. Returns their number.
    #[inline(never)]
    fn remove_first(&mut self, index: u64, database: u8, most: usize) -> usize {
        for count in 0..most {
            let keys = self.contents.database(database).table();
            let Some(next) = keys.next_due(self.time) else { return count };
            if count.is_multiple_of(PREFETCH_KEYS) {
                self.contents.unnamed_expiry.store(index, Ordering::Relaxed);
                keys.prefetch_due(self.time, |key| self.contents.departed.prefetch(database, key));
            }
            self.expire(index, database, due::parts(&next).1.into());
        }
        most
    }

    /// Replaces some entries of the expiry indices, if many are stale. Returns when to go on.
    pub(super) fn refresh_deadlines(&mut self) -> Option<Duration> {
        let mut pause = None;
        for database in self.used {
            let cursor = &mut self.databases[usize::from(database)].stale_cursor;
            if let Some(next) = self.contents.database(database).table().refresh(*cursor) {
                *cursor = next;
                pause = Some(STEP_PAUSE);
            }
        }
        pause
    }

    /// Removes what has expired of the keys that an entry names.
    #[inline(never)]
    pub(super) fn remove_named<'a>(&mut self, index: u64, changes: impl Iterator<Item = Changed<'a>>) {
        for (count, change) in (1_usize..).zip(changes) {
            self.expire(index, change.database(), change.hashed_key());
            if count.is_multiple_of(EXPIRY_STEP) {
                fiber_runtime::yield_now();
            }
        }
    }

    /// Removes a key that has expired, or its expired fields.
    fn expire(&mut self, index: u64, database: u8, key: HashedKey<'_>) {
        let found =
            self.contents.database(database).read(key, u64::MAX, |at, old| (at, old.deadline, old.due()));
        // The state of a node that has drifted may lack what its leader names.
        let Some((written, deadline, _)) = found.filter(|(.., due)| (1..=self.time).contains(due)) else {
            return;
        };
        let has_expired = (1..=self.time).contains(&deadline);
        self.ended_keys += u64::from(has_expired);
        // Most keys go without a copy of their value.
        let rest = if has_expired && !self.wants_expiry() {
            None
        } else {
            let item = self.expired(database, key).expect("its deadline is reached");
            self.shard.handover.is_silent = !self.has_history_of_expiry(database, key.bytes, &item);
            self.note_expiry(database, key.bytes, &item)
        };
        match rest {
            Some(rest) => {
                let before = self.allocated;
                self.set_item(index, database, key, rest);
                self.allocated_by_expiry += self.allocated - before;
            }
            None => self.put_tombstone(index, database, key, written),
        }
        self.shard.handover.is_silent = false;
    }

    #[cold]
    pub(super) fn note_unpurged(&mut self, database: u8, key: &[u8]) {
        self.databases[usize::from(database)].unpurged.insert(Bytes::copy_from_slice(key));
    }

    /// Whether expired fields may still take memory.
    pub(super) fn has_unpurged(&self) -> bool {
        self.used_totals().any(|totals| !totals.unpurged.is_empty())
    }

    /// Frees some masked fields, for a publication whose `entries` have `allocated` bytes.
    /// Masked fields leave memory at least as fast as new data comes.
    #[cold]
    pub(super) fn purge(&mut self, entries: usize, allocated: usize) {
        let mut left = entries.saturating_mul(PURGED_PER_ENTRY).min(MAX_PURGED).max(allocated / FIELD_BYTES);
        for database in self.used {
            while left > 0
                && let Some(key) = self.databases[usize::from(database)].unpurged.pop_first()
            {
                left -= self.purge_key(database, &key, left).max(1);
            }
        }
    }

    /// Frees up to `most` masked fields of a key, and returns their number.
    fn purge_key(&mut self, database: u8, key: &[u8], most: usize) -> usize {
        let Some((revision, old)) = self.contents.database(database).get(key, u64::MAX) else { return 0 };
        let mut new = old.clone();
        let Value::Collection(hash) = &mut new.item.value else { return 0 };
        let masked = hash.masked_fields();
        if masked == 0 {
            return 0;
        }
        hash.purge(most);
        // The nodes that these replace are freed at once.
        hash.take_allocated();
        if masked > most {
            self.note_unpurged(database, key);
        }
        self.contents.database(database).exchange(key.into(), revision, HeldValue::of(&new));
        self.discount(database, key, &share(database, key, revision, HeldValue::of(&old)));
        self.count(database, key, &share(database, key, revision, HeldValue::of(&new)));
        masked.min(most)
    }

    /// Whether some keys or fields of a database may have expired, and were not removed yet.
    #[inline]
    pub(super) fn has_expired_keys(&self, database: u8) -> bool {
        self.contents.database(database).table().first_due() <= self.time
    }

    /// What a key holds, if it is one of them.
    #[cold]
    pub(super) fn expired(&self, database: u8, key: HashedKey<'_>) -> Option<Item> {
        let if_due = |_, old: HeldValue<'_>| (1..=self.time).contains(&old.due()).then(|| old.datum().item);
        self.contents.database(database).read(key, u64::MAX, if_due)?
    }

    /// Notifies the clients of this node of such a key. Returns what is left of it.
    pub(super) fn note_expiry(&mut self, database: u8, key: &[u8], item: &Item) -> Option<Item> {
        let rest = item.clone().at(self.time);
        if self.wants_expiry() && !is_hidden(database, key) {
            self.captured.iter_mut().for_each(|captured| captured.note_expiry(database, key));
            self.report_expiry(database, key, item, rest.is_none());
        }
        rest
    }
}
