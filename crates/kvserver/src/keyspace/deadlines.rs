//! The keys of a database that have a deadline, in the order in which they expire.
//!
//! A cache sets a TTL with each write, and nearly always a later one. So a key whose deadline
//! moves later stays where it is, and is filed again when that time comes. All nodes still remove
//! keys in the order of their deadlines and names, which is part of the state machine.

use std::ops::Bound;

use bytes::Bytes;
use smallvec::SmallVec;

use super::database::Database;
use super::keyset::{KeySet, Sorter};

/// Entries that are checked for each one that was left without its key.
const CHECKS_PER_ORPHAN: usize = 3;

/// Other fibers of the worker get their turn after so many entries were filed again.
const TURN_ENTRIES: usize = 4096;

/// A time in milliseconds since 1970, and a key.
type Entry = SmallVec<[u8; 128]>;

/// # Invariants
/// Each key with a [deadline](super::page::HeldValue::due) has an entry that is not later.
#[derive(Debug)]
pub(crate) struct Deadlines {
    entries: KeySet,
    /// The time of the first entry; `u64::MAX` if there is none.
    first: u64,
    /// How many entries [`Deadlines::tidy`] is to check, and the last one that it has.
    checks: usize,
    checked: Entry,
}

impl Default for Deadlines {
    fn default() -> Deadlines {
        Deadlines { entries: KeySet::new(), first: u64::MAX, checks: 0, checked: Entry::new() }
    }
}

/// Keys with their deadlines in any order, for [`Deadlines::of`].
#[derive(Default)]
pub(crate) struct Expiring(Sorter);

impl Expiring {
    pub(crate) fn push(&mut self, deadline: u64, key: &[u8]) {
        self.0.push(&entry(deadline, key));
    }
}

fn entry(time: u64, key: &[u8]) -> Entry {
    let mut entry = Entry::from_slice(&time.to_be_bytes());
    entry.extend_from_slice(key);
    entry
}

fn parts(entry: &[u8]) -> (u64, &[u8]) {
    let (time, key) = entry.split_first_chunk().expect("a time stands before each key");
    (u64::from_be_bytes(*time), key)
}

impl Deadlines {
    pub(crate) fn of(Expiring(keys): Expiring) -> Deadlines {
        let mut deadlines = Deadlines::default();
        deadlines.entries.fill(keys.finish());
        deadlines.find_first();
        deadlines
    }

    /// Notes that the deadline of a key has changed. 0 is none.
    pub(crate) fn change(&mut self, key: &[u8], old: u64, new: u64) {
        if old != 0 && new >= old {
            return;
        }
        if old != 0 && !self.remove(old, key) {
            self.checks += CHECKS_PER_ORPHAN;
        }
        if new != 0 {
            self.entries.insert(&entry(new, key));
            self.first = self.first.min(new);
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
            if self.check(&first, database) {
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
    pub(crate) fn tidy(&mut self, database: &Database) {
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
        self.entries.discard(keys)
    }

    /// Returns whether an entry has the deadline of its key, and otherwise moves or removes it.
    fn check(&mut self, filed: &[u8], database: &Database) -> bool {
        let (time, key) = parts(filed);
        let due = database.due(key);
        if due > time {
            self.entries.insert(&entry(due, key));
        }
        if due != time {
            self.remove(time, key);
        }
        due == time
    }

    fn remove(&mut self, time: u64, key: &[u8]) -> bool {
        let is_removed = self.entries.remove(&entry(time, key));
        if is_removed && time == self.first {
            self.find_first();
        }
        is_removed
    }

    fn find_first(&mut self) {
        self.first = self.after(&[]).map_or(u64::MAX, |first| parts(&first).0);
    }

    fn after(&self, entry: &[u8]) -> Option<Entry> {
        let mut found = None;
        self.entries.visit(Bound::Excluded(entry), |next| {
            found = Some(Entry::from_slice(next));
            false
        });
        found
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        std::iter::successors(self.after(&[]), |entry| self.after(entry)).count()
    }
}
