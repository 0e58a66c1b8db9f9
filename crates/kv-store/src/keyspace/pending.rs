//! The changes of entries that the leader has executed and not applied yet.
//!
//! ```text
//!   a command sees:   its own changes  ►  Pending: entries after R  ►  the store at revision R
//! ```
//!
//! Each change has the index of its entry. Once the store has reached that index, the change is
//! ignored, and later it is removed.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;

use super::changed::Changes;
use super::item::Item;
use super::sessions::SessionRecord;
use crate::hash::HashMap;

/// A table keeps memory for so many keys while it is empty.
const KEPT_KEYS: usize = 4096;

/// The bytes that an entry adds to each database that it changes.
pub(super) type Growth = Vec<(u8, i64)>;

/// See the module's documentation.
///
/// # Invariants
/// - Entries are added in ascending order, and before they are applied.
/// - `freed_bytes <= applied_bytes <= allocated`.
#[derive(Default)]
pub struct Pending {
    /// The store has all entries up to this one.
    applied: u64,
    /// The newest entry.
    last: u64,
    /// The newest change of each key; `None` for a removal. A later flush hides it.
    keys: [HashMap<Bytes, (u64, Option<Item>)>; DATABASES as usize],
    /// The newest entry that has emptied each database.
    emptied: [u64; DATABASES as usize],
    sessions: HashMap<u128, SessionRecord>,
    /// What entries add to the memory of the store, oldest first, and the sum for each database.
    growth: VecDeque<(u64, u8, i64)>,
    total_growth: [i64; DATABASES as usize],
    /// Bytes that all entries so far have allocated.
    allocated: usize,
    /// The last entry of each batch that is not applied, with `allocated` after it.
    rounds: VecDeque<(u64, usize)>,
    /// The part of `allocated` that belongs to applied batches, and the part whose changes are
    /// gone.
    applied_bytes: usize,
    freed_bytes: usize,
    /// Changes that were added since applied ones were last removed.
    added: usize,
}

impl Pending {
    /// Notes that the store has all entries up to `applied`.
    pub fn advance(&mut self, applied: u64) {
        self.applied = applied;
        while let Some((_, database, bytes)) = self.growth.pop_front_if(|(index, ..)| *index <= applied) {
            self.total_growth[usize::from(database)] -= bytes;
        }
        if self.rounds.back().is_none_or(|(last, _)| *last < self.last) {
            self.rounds.push_back((self.last, self.allocated));
        }
        while let Some((_, bytes)) = self.rounds.pop_front_if(|(last, _)| *last <= applied) {
            assert!(bytes >= self.applied_bytes, "a round ends at {bytes}, before {}", self.applied_bytes);
            self.applied_bytes = bytes;
        }
        // Removing looks at all changes, so it waits until many of them are new, or large.
        let is_due = applied >= self.last
            || self.added > self.len() / 2 + 256
            || self.applied_bytes - self.freed_bytes > 1 << 20;
        if !is_due {
            return;
        }
        self.added = 0;
        self.freed_bytes = self.applied_bytes;
        self.sessions.retain(|_, record| record.used > applied);
        for keys in self.keys.iter_mut().filter(|keys| !keys.is_empty()) {
            if applied >= self.last {
                keys.clear();
            } else {
                keys.retain(|_, (index, _)| *index > applied);
            }
            keys.shrink_to(KEPT_KEYS.max(2 * keys.len()));
        }
    }

    /// Bytes that the entries which are not applied have allocated, with the entries themselves.
    /// Each node allocates as much again to apply them.
    pub fn allocated_bytes(&self) -> usize {
        self.allocated - self.applied_bytes
    }

    /// Changes of keys and sessions in memory.
    pub(crate) fn len(&self) -> usize {
        self.keys.iter().map(HashMap::len).sum::<usize>() + self.sessions.len()
    }

    /// Adds the changes of entry `index`.
    pub(super) fn add(&mut self, index: u64, changes: &mut Changes, growth: &Growth) {
        assert!(index > self.last, "entry {index} is sealed after entry {}", self.last);
        assert!(index > self.applied, "entry {index} is sealed when {} is applied", self.applied);
        self.last = index;
        self.allocated += changes.allocated;
        for database in changes.emptied().map(usize::from) {
            self.emptied[database] = index;
        }
        while let Some((database, key, item)) = changes.keys.pop() {
            self.added += 1;
            self.keys[usize::from(database)].insert(key, (index, item));
        }
        if let Some((session, outcome)) = changes.remembered.take().map(|boxed| *boxed) {
            self.added += 1;
            self.allocated += outcome.payload_bytes();
            self.sessions.insert(
                session.client_id,
                SessionRecord { sequence: session.sequence, used: index, outcome },
            );
        }
        for &(database, bytes) in growth {
            self.growth.push_back((index, database, bytes));
            self.total_growth[usize::from(database)] += bytes;
        }
    }

    /// The entry that has changed a key last, and what the key holds since. `None` if the store
    /// has the answer.
    pub(super) fn get(&self, database: u8, key: &[u8]) -> Option<(u64, Option<&Item>)> {
        let database = usize::from(database);
        let (index, item) = self.keys[database]
            .get(key)
            .filter(|(index, _)| *index >= self.emptied[database])
            .map_or((self.emptied[database], None), |(index, item)| (*index, item.as_ref()));
        (index > self.applied).then_some((index, item))
    }

    /// The pending entry that has set or removed this very key last. A flush does not count.
    pub(super) fn last_change(&self, database: u8, key: &[u8]) -> Option<u64> {
        let (index, _) = self.keys[usize::from(database)].get(key)?;
        (*index > self.applied).then_some(*index)
    }

    /// The changed keys of a database, in no order.
    pub(super) fn changes(&self, database: u8) -> impl Iterator<Item = (&Bytes, Option<&Item>)> {
        let all = self.keys[usize::from(database)].iter();
        let first = self.emptied[usize::from(database)].max(self.applied + 1);
        all.filter(move |(_, (index, _))| *index >= first).map(|(key, (_, item))| (key, item.as_ref()))
    }

    /// Whether the keys that the store has in a database are gone.
    pub(super) fn has_emptied(&self, database: u8) -> bool {
        self.emptied[usize::from(database)] > self.applied
    }

    pub(super) fn session(&self, client_id: u128) -> Option<&SessionRecord> {
        self.sessions.get(&client_id).filter(|record| record.used > self.applied)
    }

    /// Bytes that all entries add to the memory of the store.
    pub(super) fn total_growth(&self) -> i64 {
        self.total_growth.iter().sum()
    }

    /// Bytes that all entries add to the memory of a database.
    pub(super) fn growth(&self, database: u8) -> i64 {
        self.total_growth[usize::from(database)]
    }
}
