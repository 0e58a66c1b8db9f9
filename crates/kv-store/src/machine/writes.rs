//! Sets or removes one key, and keeps the counts, the state hash, the expiry index and the history
//! for watches in step with it.

use bytes::Bytes;

use super::share::{datum, share};
use super::{KvMachine, Totals};
use crate::keyspace::database::Share;
use crate::keyspace::due::Due;
use crate::keyspace::notices::Notice;
use crate::keyspace::page::{self, HeldValue};
use crate::keyspace::{Item, USERS, is_hidden};

impl KvMachine {
    /// With `notes_vanishing`, it notes a key that may be gone before a removal is noted for it:
    /// the entry has set and removed it, or it gets its first deadline. A key that has expired is
    /// removed only later.
    pub(super) fn store_key(
        &mut self,
        index: u64,
        database: u8,
        key: &[u8],
        item: Option<Item>,
        notes_vanishing: bool,
    ) {
        if let Some(ended) = self.expired(database, key)
            && self.wants_expiry()
        {
            self.note_expiry(database, key, &ended);
        }
        let may_vanish = match item {
            Some(item) => {
                let expires = item.deadline != 0 || item.value.next_expiry() != 0;
                let old_deadline = self.set(index, database, key, item);
                expires && old_deadline <= self.time
            }
            None => {
                let has_existed = self.remove(index, database, key).is_some_and(|old| old.lasts(self.time));
                if notes_vanishing && !has_existed {
                    self.contents.departed.note(database, key, index);
                }
                true
            }
        };
        if notes_vanishing && may_vanish {
            self.contents.removals.note_key(database, key, index);
        }
    }

    /// Sets a key. An entry sets a key at most once. Returns the deadline that it had.
    pub(super) fn set(&mut self, index: u64, database: u8, key: &[u8], mut item: Item) -> u64 {
        self.allocated += key.len() + item.value.take_allocated();
        if database == 0 && !self.shard.is_foreign(key) {
            if self.expired(0, key).is_some_and(|old| old.has_ended(self.time)) {
                self.fresh.note_removed(index, key);
            }
            self.fresh.note_set(index, key, &item);
        }
        let datum = datum(database, key, item, index);
        let added = share(database, key, index, HeldValue::of(&datum));
        self.count(database, key, &added);
        self.revision = index;
        self.put(database, key, (index, Some(datum)), added.due)
    }

    /// Removes a key and gives its value, if it was there and had not ended.
    pub(super) fn unset(&mut self, index: u64, database: u8, key: &[u8]) -> Option<Bytes> {
        self.remove(index, database, key).filter(|old| !old.has_ended(self.time))?.value.into_string()
    }

    /// Removes a key and returns what it held, whether that has expired or not.
    pub(super) fn remove(&mut self, index: u64, database: u8, key: &[u8]) -> Option<Item> {
        let (written, old) = self.contents.database(database).get(key, u64::MAX)?;
        if database == 0 && !self.shard.is_foreign(key) {
            self.fresh.note_removed(index, key);
        }
        self.put(database, key, (index, None), Due::default());
        // Nodes of the first release, whose logs have no time, do not have the table.
        if self.time > 0 {
            self.contents.removals.note_key(database, key, index);
            self.contents.departed.note(database, key, written);
        }
        self.tombstones.push((database, key.into(), index));
        self.revision = index;
        Some(old.item)
    }

    /// Replaces what a key holds by a version that is [`due`](HeldValue::due) then. Takes the old
    /// one out of the counts and the hash, and returns its deadline.
    fn put(&mut self, database: u8, key: &[u8], version: page::Version, due: Due) -> u64 {
        if is_hidden(database, key) {
            self.has_changed_users |= key == USERS;
            self.note_reserved(key);
        } else if self.store.notices.wants_changes() && !self.shard.is_foreign(key) {
            let notice = Notice::Changed { key: Bytes::copy_from_slice(key), author: self.author };
            self.notices.push((version.0, notice));
        }
        let share = |revision, old: HeldValue<'_>| share(database, key, revision, old);
        let replaced = self.contents.database(database).put(key, version, share);
        let (old_deadline, old_due) =
            replaced.share.as_ref().map_or((0, Due::default()), |old| (old.deadline, old.due));
        self.databases[usize::from(database)].deadlines.change(key, old_due, due);
        if let Some(old) = replaced.share {
            self.discount(database, key, &old);
        }
        if replaced.must_settle {
            self.settle(database, &self.contents.horizon());
        }
        old_deadline
    }

    /// Adds a version to the counts and the hash.
    pub(super) fn count(&mut self, database: u8, key: &[u8], share: &Share) {
        if let Some(counter) = &mut self.shard.counter {
            counter.count(database, key, share, 1);
        }
        let Totals { counts, hash, .. } = &mut self.databases[usize::from(database)];
        counts.keys += 1;
        counts.bytes += share.bytes;
        counts.record_bytes += share.memory_bytes;
        counts.ending += u64::from(share.deadline != 0);
        *hash = hash.wrapping_add(share.hash);
    }

    /// Takes a version that is not live any more out of the counts and the hash.
    pub(super) fn discount(&mut self, database: u8, key: &[u8], share: &Share) {
        if let Some(counter) = &mut self.shard.counter {
            counter.count(database, key, share, -1);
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
