//! The keys of a database that have a deadline, in the order in which they expire.
//!
//! Many clients extend the TTL of a key with each write. So a key whose deadline has just moved
//! later keeps its entry, and a small table has its deadline. The key is filed again when another
//! key needs its slot in that table, or when the time of its entry comes. The size of the table
//! therefore bounds the search for the next expired key, however far the clock has jumped.
//!
//! All nodes remove keys in the order of their deadlines and names, which is part of the state
//! machine. The table is not.
//!
//! Filing keys again ahead of the clock would give no such bound, because the clock may jump. Time
//! buckets would lose the order by deadline and name.

use std::sync::Arc;

use kv_values::tunable::Tunable;

use super::database::Database;
use super::due::{Due, Entry, entry, parts};
use super::key::HashedKey;
use super::keyset::{KeySet, Sorter};

/// The number of buckets, of [`WAYS`] slots each, in the table of the keys whose entry is before
/// their deadline. In a full bucket, a further key displaces one of them.
const BUCKETS: Tunable = Tunable::new(1024, &[2, 1, 1024]);
const WAYS: usize = 4;

/// A longer key is filed again at once.
const MAX_POSTPONED_KEY_BYTES: usize = 256;

/// # Invariants
/// Each key that is [`Due`] has one entry, in the set of its kind, and there is no other entry. It
/// has the deadline of the key, unless the key is in `postponed`.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// The keys with a TTL. Eviction samples them, see [`Database::sample`].
    with_ttl: Arc<KeySet>,
    /// The hashes of which only fields expire.
    without_ttl: Arc<KeySet>,
    /// The time of the first entry; `u64::MAX` if there is none.
    first: u64,
    /// The hash of a key chooses its bucket. There are none until a deadline moves later.
    postponed: Vec<[Option<Postponed>; WAYS]>,
}

/// A key whose entry is before its deadline.
#[derive(Clone, Debug)]
struct Postponed {
    hash: u64,
    key: Box<[u8]>,
    /// The time of its entry.
    filed: u64,
    due: Due,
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
        let without_ttl = Arc::new(KeySet::new());
        database.set_volatile(Arc::clone(&with_ttl), Arc::clone(&without_ttl));
        Deadlines { with_ttl, without_ttl, first: u64::MAX, postponed: Vec::new() }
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
    pub(crate) fn change(&mut self, key: HashedKey<'_>, old: Due, new: Due) {
        let stays = new.time == old.time && (new.time == 0 || new.has_ttl == old.has_ttl);
        if !stays {
            self.move_key(key, old, new);
        }
    }

    #[inline(never)]
    fn move_key(&mut self, key: HashedKey<'_>, old: Due, new: Due) {
        if old.time == 0 {
            return self.insert(new, key.bytes);
        }
        let is_extended = new.time > old.time && new.has_ttl == old.has_ttl;
        if is_extended && key.bytes.len() <= MAX_POSTPONED_KEY_BYTES {
            return self.postpone(key, old.time, new);
        }
        let filed = self.take_postponed(key).map_or(old.time, |postponed| postponed.filed);
        self.refile(key.bytes, filed, new);
    }

    /// Notes the later deadline of a key whose deadline was `old`, and leaves its entry.
    fn postpone(&mut self, key: HashedKey<'_>, old: u64, due: Due) {
        if self.postponed.is_empty() {
            self.postponed = vec![[const { None }; WAYS]; BUCKETS.get()];
        }
        if let Some(Some(own)) = self.slot(key) {
            own.due = due;
            return;
        }
        let bucket = self.bucket(key).expect("the table has buckets");
        let way = bucket.iter().position(Option::is_none).unwrap_or((key.hash >> 32) as usize % WAYS);
        let displaced =
            bucket[way].replace(Postponed { hash: key.hash, key: key.bytes.into(), filed: old, due });
        if let Some(Postponed { key, filed, due, .. }) = displaced {
            self.refile(&key, filed, due);
        }
    }

    fn take_postponed(&mut self, key: HashedKey<'_>) -> Option<Postponed> {
        self.slot(key)?.take()
    }

    /// Returns the slot that has a key.
    #[inline]
    fn slot(&mut self, key: HashedKey<'_>) -> Option<&mut Option<Postponed>> {
        let is_own = |it: &Postponed| it.hash == key.hash && *it.key == *key.bytes;
        self.bucket(key)?.iter_mut().find(|slot| slot.as_ref().is_some_and(is_own))
    }

    fn bucket(&mut self, key: HashedKey<'_>) -> Option<&mut [Option<Postponed>; WAYS]> {
        let index = (key.hash as usize).checked_rem(self.postponed.len())?;
        Some(&mut self.postponed[index])
    }

    /// No key expires before this. After [`Deadlines::is_reached`], one does if this is not after
    /// the time of that call.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Whether the deadline of a key is not after `time`. The first entry then has that deadline.
    #[inline(never)]
    pub(crate) fn is_reached(&mut self, time: u64) -> bool {
        while let Some(first) = self.entries_until(time, 1).pop() {
            let (_, key) = parts(&first);
            match self.take_postponed(key.into()) {
                Some(Postponed { filed, due, .. }) => self.refile(key, filed, due),
                None => return true,
            }
        }
        false
    }

    /// Returns the entries of up to `most` keys that expire next, and not after `time`. There is
    /// at least one if `time` [is reached](Deadlines::is_reached).
    pub(crate) fn reached(&mut self, time: u64, most: usize) -> Vec<Entry> {
        let mut entries = self.entries_until(time, most);
        if !self.postponed.is_empty() {
            // The deadline of a postponed key may be before those of the next entries.
            let postponed = entries.iter().position(|entry| self.slot(parts(entry).1.into()).is_some());
            entries.truncate(postponed.unwrap_or(most));
        }
        entries
    }

    /// Returns the first entries that are not after `time`, up to `most`.
    pub(crate) fn entries_until(&self, time: u64, most: usize) -> Vec<Entry> {
        let mut entries = Vec::with_capacity(most);
        for keys in [&self.with_ttl, &self.without_ttl] {
            let end = entries.len() + most;
            keys.visit_first(|entry| {
                let is_due = parts(entry).0 <= time;
                entries.extend(is_due.then(|| Entry::from(entry)));
                is_due && entries.len() < end
            });
        }
        entries.sort_unstable();
        entries.truncate(most);
        entries
    }

    /// Frees the memory of about `keys` keys. After this the rest can only be freed. False at the
    /// end.
    pub(crate) fn discard(&mut self, keys: usize) -> bool {
        self.with_ttl.discard(keys) || self.without_ttl.discard(keys)
    }

    /// Removes the entry that a key has at the time `filed`, and adds one if the key is `due`.
    fn refile(&mut self, key: &[u8], filed: u64, due: Due) {
        let entry = entry(filed, key);
        let is_removed = self.with_ttl.remove(&entry) || self.without_ttl.remove(&entry);
        assert!(is_removed, "a key that is now {due:?} has no entry at {filed}");
        if filed == self.first {
            self.find_first();
        }
        if due.time != 0 {
            self.insert(due, key);
        }
    }

    fn insert(&mut self, due: Due, key: &[u8]) {
        let keys = if due.has_ttl { &self.with_ttl } else { &self.without_ttl };
        keys.insert(&entry(due.time, key));
        self.first = self.first.min(due.time);
    }

    fn find_first(&mut self) {
        let first = |keys: &KeySet| keys.first(|entry| parts(entry).0).unwrap_or(u64::MAX);
        self.first = first(&self.with_ttl).min(first(&self.without_ttl));
    }
}
