//! `Preserved`: the replaced values that [long pins](super::horizon::Reach::Long) see.
//!
//! Clients may replace every key while one snapshot is written. So each pinned revision has a
//! [`Table`] of its own, with at most one value of a key. It takes no more memory than the keys
//! took at that revision, however much is written.
//!
//! The undo logs of large collections come on top. A hash table in place of pages would add about
//! 250 bytes for each value.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use fiber_runtime::sync::Spin;

use super::key::HashedKey;
use super::page::{Held, HeldValue, Version};
use super::table::Table;

/// The tables of one database. Only the writer changes them, so all atomics are relaxed.
#[derive(Default)]
pub(super) struct Preserved {
    images: Spin<Vec<Arc<Image>>>,
    /// The sums over all images.
    values: AtomicUsize,
    bytes: AtomicU64,
}

/// What keys held at one revision.
struct Image {
    revision: u64,
    table: Table,
    /// The hash at which [`Preserved::release`] goes on.
    cursor: AtomicU64,
}

impl Preserved {
    pub(super) fn len(&self) -> usize {
        self.values.load(Ordering::Relaxed)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn image(&self, revision: u64) -> Option<Arc<Image>> {
        self.images.lock(|images| images.iter().find(|image| image.revision == revision).cloned())
    }

    /// Keeps what a key held at revision `at`. That takes `bytes` of memory.
    pub(super) fn insert(&self, at: u64, key: HashedKey<'_>, held: &Held<'_>, bytes: u64) {
        let image = self.image(at).unwrap_or_else(|| {
            let image = Arc::new(Image { revision: at, table: Table::new(), cursor: AtomicU64::new(0) });
            self.images.lock(|images| images.push(Arc::clone(&image)));
            image
        });
        let former = image.table.put(key.hash, key.bytes, held, |record| record.held().revision);
        assert_eq!(former, None, "a key has the value of revision {} at {at}, too", held.revision);
        image.cursor.fetch_min(key.hash, Ordering::Relaxed);
        self.values.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// What a key held at a pinned revision.
    pub(super) fn get(&self, at: u64, key: HashedKey<'_>) -> Option<Version> {
        self.image(at)?.table.read(key.hash, key.bytes, |held| held.version())
    }

    /// Whether any revision has a value of a key.
    pub(super) fn has(&self, key: HashedKey<'_>) -> bool {
        let has_key = |image: &Arc<Image>| image.table.read(key.hash, key.bytes, |_| ()).is_some();
        self.len() > 0 && self.images.lock(|images| images.clone()).iter().any(has_key)
    }

    /// Frees up to `limit` values of each revision, and returns their keys. `needed_from` gives the
    /// first hash that the pins of a revision still need, or `None` if they are gone. `bytes` gives
    /// the memory of a value.
    pub(super) fn release(
        &self,
        limit: usize,
        needed_from: impl Fn(u64) -> Option<u64>,
        bytes: impl Fn(&[u8], HeldValue<'_>) -> u64,
    ) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let mut freed = 0;
        for image in self.images.lock(|images| images.clone()) {
            let end = needed_from(image.revision).unwrap_or(u64::MAX);
            let mut dead = Vec::new();
            let mut cursor = image.cursor.load(Ordering::Relaxed);
            if cursor >= end {
                continue;
            }
            image.table.visit(cursor, |hash, key, held| {
                cursor = hash;
                if hash >= end || dead.len() == limit {
                    return false;
                }
                freed += held.string.map_or(0, |value| bytes(key, value));
                dead.push((hash, key.to_vec(), held.revision));
                true
            });
            image.cursor.store(cursor, Ordering::Relaxed);
            for (hash, key, revision) in dead {
                let is_removed = image.table.remove(hash, &key, revision);
                assert!(is_removed, "a value of revision {revision} is gone from {}", image.revision);
                keys.push(key);
            }
            if image.table.len() == 0 {
                self.images.lock(|images| images.retain(|other| !Arc::ptr_eq(other, &image)));
            }
        }
        let left = self.len() - keys.len();
        self.values.store(left, Ordering::Relaxed);
        // What a tree shares with the present value changes, so the sum is not exact.
        self.bytes
            .store(if left == 0 { 0 } else { self.memory_bytes().saturating_sub(freed) }, Ordering::Relaxed);
        keys
    }
}
