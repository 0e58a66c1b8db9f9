//! `Removals`: the last entry that may have removed a key. `WATCH` makes the token of a key that
//! does not exist from it.
//!
//! A key that gets a deadline is noted, too: when it expires, it is absent before it is removed.
//!
//! The table has one place for many keys, by their hash, so that its size is fixed. So it can prove
//! that a key is unchanged, but never that it has changed: [`departed`](super::departed) does that.
//! The table is a part of the state: it is equal on every node, stands in snapshots and counts for
//! the state hash.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kv_protocol::command::program::DATABASES;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Places for keys. One for each database follows.
const KEY_PLACES: usize = 4096;

/// Places of the table.
pub(crate) const PLACES: usize = KEY_PLACES + DATABASES as usize;

/// The last entry that has removed a key of each place. The writer stores an index before it
/// publishes that entry, so a reader of a published revision sees all until there, and maybe later
/// ones.
pub(crate) struct Removals {
    places: Box<[AtomicU64]>,
    /// Sum of the hashes of all places that are not 0.
    hash: AtomicU64,
}

impl Removals {
    pub(crate) fn new() -> Removals {
        Removals { places: (0..PLACES).map(|_| AtomicU64::new(0)).collect(), hash: AtomicU64::new(0) }
    }

    /// Entry `index` has removed a key.
    pub(crate) fn note_key(&self, database: u8, key: &[u8], index: u64) {
        self.set(place_of(database, key), index);
    }

    /// Entry `index` has removed all keys of a database.
    pub(crate) fn note_all(&self, database: u8, index: u64) {
        self.set(KEY_PLACES + usize::from(database), index);
    }

    /// The last entry that may have removed a key, for a reader at revision `at`.
    pub(crate) fn last(&self, database: u8, key: &[u8], at: u64) -> u64 {
        let load = |place: usize| self.places[place].load(Relaxed);
        // The table may hold a later entry already, which hides those until `at`. Then `at` stands
        // for them.
        load(place_of(database, key)).max(load(KEY_PLACES + usize::from(database))).min(at)
    }

    /// The share of the table in the state hash. 0 if nothing was removed.
    pub(crate) fn hash(&self) -> u64 {
        self.hash.load(Relaxed)
    }

    /// The table as snapshots have it.
    pub(crate) fn all(&self) -> Vec<u64> {
        self.places.iter().map(|place| place.load(Relaxed)).collect()
    }

    /// Takes over what [`Removals::all`] gave.
    pub(crate) fn restore(&self, all: &[u64]) {
        all.iter().enumerate().for_each(|(place, index)| self.set(place, *index));
    }

    fn set(&self, place: usize, index: u64) {
        let before = self.places[place].swap(index, Relaxed);
        let hash = self.hash.load(Relaxed).wrapping_sub(share(place, before));
        self.hash.store(hash.wrapping_add(share(place, index)), Relaxed);
    }
}

impl std::fmt::Debug for Removals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Removals").field("hash", &self.hash).finish_non_exhaustive()
    }
}

fn place_of(database: u8, key: &[u8]) -> usize {
    xxh3_64_with_seed(key, u64::from(database)) as usize % KEY_PLACES
}

fn share(place: usize, index: u64) -> u64 {
    if index == 0 { 0 } else { xxh3_64_with_seed(&index.to_be_bytes(), place as u64 + 1) }
}
