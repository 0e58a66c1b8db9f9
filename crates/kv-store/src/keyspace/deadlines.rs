//! The keys of a database that have a deadline, in the order in which they expire.
//!
//! A cache sets a TTL with each write, and nearly always a later one. So a key whose deadline
//! moves later stays where it is, and is filed again when that time comes. All nodes still remove
//! keys in the order of their deadlines and names, which is part of the state machine.

use std::sync::Arc;

use bytes::Bytes;

use super::database::Database;
use super::due::{Due, Entry, entry, parts};
use super::keyset::{KeySet, Sorter};

/// Entries that are checked for each one that was left without its key.
const CHECKS_PER_ORPHAN: usize = 3;

/// Other fibers of the worker get their turn after so many entries were filed again.
const TURN_ENTRIES: usize = 4096;

/// # Invariants
/// Each key that is [`Due`] has an entry that is not later, in the set of its kind.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// The keys with a TTL. Eviction samples them, see [`Database::sample`].
    with_ttl: Arc<KeySet>,
    /// The hashes of which only fields expire.
    without_ttl: KeySet,
    /// The time of the first entry; `u64::MAX` if there is none.
    first: u64,
    /// How many entries [`Deadlines::tidy`] is to check, and the last one that it has.
    checks: usize,
    checked: Entry,
}

/// Keys with their deadlines in any order, for [`Deadlines::fill`].
#[derive(Default)]
pub(crate) struct Expiring {
    with_ttl: Sorter,
    without_ttl: Sorter,
}

impl Expiring {
    pub(crate) fn push(&mut self, due: Due, key: &[u8]) {
        let keys = if due.has_ttl { &mut self.with_ttl } else { &mut self.without_ttl };
        keys.push(&entry(due.time, key));
    }
}

impl Deadlines {
    /// No deadlines, in place of those that `database` has had.
    pub(crate) fn new(database: &Database) -> Deadlines {
        let with_ttl = Arc::new(KeySet::new());
        database.set_volatile(Arc::clone(&with_ttl));
        Deadlines { with_ttl, without_ttl: KeySet::new(), first: u64::MAX, checks: 0, checked: Entry::new() }
    }

    /// Sets the keys, of which it has none yet.
    pub(crate) fn fill(&mut self, keys: Expiring) {
        self.with_ttl.fill(keys.with_ttl.finish());
        self.without_ttl.fill(keys.without_ttl.finish());
        self.find_first();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first == u64::MAX
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        if self.is_empty() { 0 } else { self.with_ttl.memory_bytes() + self.without_ttl.memory_bytes() }
    }

    /// Notes that the deadline of a key has changed.
    #[inline]
    pub(crate) fn change(&mut self, key: &[u8], old: Due, new: Due) {
        let stays = match old.time {
            0 => new.time == 0,
            _ => new.time >= old.time && new.has_ttl == old.has_ttl,
        };
        if !stays {
            self.refile(key, old, new);
        }
    }

    fn refile(&mut self, key: &[u8], old: Due, new: Due) {
        if old.time != 0 {
            let was_filed_there = self.remove(old.time, key);
            if !was_filed_there {
                self.checks += CHECKS_PER_ORPHAN;
            }
        }
        if new.time != 0 {
            self.insert(new, key);
        }
    }

    /// No key expires before this. After [`Deadlines::reached`], one does if this is not after the
    /// time of that call.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// The first key of `database` whose deadline is not after `time`.
    pub(crate) fn reached(&mut self, time: u64, database: &Database) -> Option<Bytes> {
        let mut filed = 0_usize;
        while self.first <= time {
            let first = self.after(&[])?;
            let is_due = self.check(&first, database);
            if is_due {
                return Some(Bytes::copy_from_slice(parts(&first).1));
            }
            filed += 1;
            if filed.is_multiple_of(TURN_ENTRIES) {
                fiber_runtime::yield_now();
            }
        }
        None
    }

    /// Goes round the entries and removes those of removed keys, faster than they come.
    #[inline]
    pub(crate) fn tidy(&mut self, database: &Database) {
        if self.checks > 0 {
            self.check_some(database);
        }
    }

    #[inline(never)]
    fn check_some(&mut self, database: &Database) {
        let checks = self.checks.min(TURN_ENTRIES);
        self.checks -= checks;
        for _ in 0..checks {
            let Some(next) = self.after(&self.checked).or_else(|| self.after(&[])) else { return };
            self.check(&next, database);
            self.checked = next;
        }
    }

    /// Frees the memory of about `keys` keys. After this the rest can only be freed. False at the
    /// end.
    pub(crate) fn discard(&mut self, keys: usize) -> bool {
        self.with_ttl.discard(keys) || self.without_ttl.discard(keys)
    }

    /// Returns whether an entry has the deadline of its key, and otherwise moves or removes it.
    fn check(&mut self, filed: &[u8], database: &Database) -> bool {
        let (time, key) = parts(filed);
        let due = database.due(key);
        if due.time > time {
            self.insert(due, key);
        }
        if due.time != time {
            self.remove(time, key);
        }
        due.time == time
    }

    fn insert(&mut self, due: Due, key: &[u8]) {
        let keys = if due.has_ttl { &*self.with_ttl } else { &self.without_ttl };
        keys.insert(&entry(due.time, key));
        self.first = self.first.min(due.time);
    }

    fn remove(&mut self, time: u64, key: &[u8]) -> bool {
        let entry = entry(time, key);
        let is_removed = self.with_ttl.remove(&entry) || self.without_ttl.remove(&entry);
        if is_removed && time == self.first {
            self.find_first();
        }
        is_removed
    }

    fn find_first(&mut self) {
        self.first = self.after(&[]).map_or(u64::MAX, |first| parts(&first).0);
    }

    fn after(&self, entry: &[u8]) -> Option<Entry> {
        match (self.with_ttl.after(entry), self.without_ttl.after(entry)) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, None) => one,
            (None, other) => other,
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        std::iter::successors(self.after(&[]), |entry| self.after(entry)).count()
    }
}
