//! `Removals`: the last entry that may have removed a key. `WATCH` makes the token of a key that
//! does not exist from it.
//!
//! A key that gets a deadline is noted, too: when it expires, it is absent before it is removed.
//!
//! The table has one cell for many keys, by their hash, so that its size is fixed. So it can prove
//! that a key is unchanged, but never that it has changed: [`departed`](super::departed) does that.
//! The table is a part of the state: it is equal on every node, stands in snapshots and counts for
//! the state hash.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kv_protocol::command::program::DATABASES;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Cells for keys. One for each database follows.
const KEY_CELLS: usize = 4096;

/// Cells of the table.
pub(crate) const CELLS: usize = KEY_CELLS + DATABASES as usize;

/// The last entry that has removed a key of each cell. The writer stores an index before it
/// publishes that entry, so a reader of a published revision sees all until there, and maybe later
/// ones.
pub(crate) struct Removals {
    cells: Box<[AtomicU64]>,
    /// Sum of the hashes of all cells that are not 0.
    hash: AtomicU64,
}

impl Removals {
    pub(crate) fn new() -> Removals {
        Removals { cells: (0..CELLS).map(|_| AtomicU64::new(0)).collect(), hash: AtomicU64::new(0) }
    }

    /// Entry `index` has removed a key.
    pub(crate) fn note_key(&self, database: u8, key: &[u8], index: u64) {
        self.set(cell_of(database, key), index);
    }

    /// Entry `index` has removed all keys of a database.
    pub(crate) fn note_all(&self, database: u8, index: u64) {
        self.set(KEY_CELLS + usize::from(database), index);
    }

    /// The last entry that may have removed a key, for a reader at revision `at`.
    pub(crate) fn last(&self, database: u8, key: &[u8], at: u64) -> u64 {
        let load = |cell: usize| self.cells[cell].load(Relaxed);
        // The table may hold a later entry already, which hides those until `at`. Then `at` stands
        // for them.
        load(cell_of(database, key)).max(load(KEY_CELLS + usize::from(database))).min(at)
    }

    /// The last entry that has removed all keys of a database.
    pub(crate) fn last_of_all(&self, database: u8) -> u64 {
        self.cells[KEY_CELLS + usize::from(database)].load(Relaxed)
    }

    /// The share of the table in the state hash. 0 if nothing was removed.
    pub(crate) fn hash(&self) -> u64 {
        self.hash.load(Relaxed)
    }

    /// The table as snapshots have it.
    pub(crate) fn all(&self) -> Vec<u64> {
        self.cells.iter().map(|cell| cell.load(Relaxed)).collect()
    }

    /// Takes over what [`Removals::all`] gave.
    pub(crate) fn restore(&self, all: &[u64]) {
        all.iter().enumerate().for_each(|(cell, index)| self.set(cell, *index));
    }

    fn set(&self, cell: usize, index: u64) {
        let before = self.cells[cell].load(Relaxed);
        self.cells[cell].store(index, Relaxed);
        let hash = self.hash.load(Relaxed).wrapping_sub(share(cell, before));
        self.hash.store(hash.wrapping_add(share(cell, index)), Relaxed);
    }
}

impl std::fmt::Debug for Removals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Removals").field("hash", &self.hash).finish_non_exhaustive()
    }
}

fn cell_of(database: u8, key: &[u8]) -> usize {
    xxh3_64_with_seed(key, u64::from(database)) as usize % KEY_CELLS
}

fn share(cell: usize, index: u64) -> u64 {
    if index == 0 { 0 } else { xxh3_64_with_seed(&index.to_be_bytes(), cell as u64 + 1) }
}
