//! `Departed`: when the keys that are gone were last written. It decides whether a watched key has
//! changed that did not exist, and does not exist again.
//!
//! ```text
//!   WATCH k    another client: SET k 1, DEL k    EXEC
//!   absent                                       absent, but written since: nothing is executed
//! ```
//!
//! Each node fills its table while it applies the log, so a new leader has it. The table is no part
//! of the state. It forgets the oldest *writes* first. So the expiry or eviction of keys that are
//! older than a `WATCH` never displaces what that `WATCH` needs.
//!
//! With this table, `WATCH` remains a read and costs `SET` nothing. The table takes 8 MiB, and a
//! `WATCH` that is older than its contents fails.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use fiber_runtime::cache::prefetch;
use fiber_runtime::sync::Spin;
use kv_protocol::command::program::DATABASES;
use kv_values::tunable::Tunable;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::removals::Removals;
use super::reserved::is_reply;

/// The number of buckets, of [`WAYS`] records each. They take up to 8 MiB. A full bucket
/// drops its oldest write.
const BUCKETS: Tunable = Tunable::new(1 << 15, &[1, 256]);
const WAYS: usize = 16;

/// The buckets that are allocated together, when the first of them is written.
const CHUNK_BUCKETS: usize = 64;

/// What has become of a watched key. Of several keys, the greatest verdict counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    Unchanged,
    /// The node cannot know, for this reason.
    Unknown(&'static str),
    Changed,
}

/// 64 bits of a key's hash beside those of its bucket, and the entry that has last written the key.
type Record = [u64; 2];
type Bucket = [Record; WAYS];

/// It is empty until it is written.
type Chunk = Box<[Bucket]>;

/// The writer notes a removal before it publishes that entry. So a reader finds a key either in the
/// store or here.
///
/// # Invariants
/// No write that a bucket has dropped is newer than one of its records.
pub(crate) struct Departed {
    chunks: Spin<Vec<Chunk>>,
    /// The removals that have no records: those before the snapshot, and flushes of many keys.
    pub(crate) unrecorded: Removals,
    /// The last flush of each database since the snapshot, even if it has found no key.
    flushes: [AtomicU64; DATABASES as usize],
}

impl Departed {
    pub(crate) fn new() -> Departed {
        Departed { chunks: Spin::default(), unrecorded: Removals::new(), flushes: Default::default() }
    }

    /// Notes that entry `index` flushes a database.
    pub(crate) fn note_flush(&self, database: u8, index: u64) {
        // Relaxed: the entry is published afterwards.
        self.flushes[usize::from(database)].store(index, Relaxed);
    }

    /// Returns the last entry that is known to have flushed a database, or 0.
    pub(crate) fn last_flush(&self, database: u8) -> u64 {
        self.flushes[usize::from(database)].load(Relaxed).max(self.unrecorded.last_of_all(database))
    }

    /// Loads the bucket of a key that is about to be removed into the cache.
    pub(crate) fn prefetch(&self, database: u8, key: &[u8]) {
        if is_reply(database, key) {
            return;
        }
        let (bucket, _) = locate(database, key);
        self.chunks.lock(|chunks| find(chunks, bucket).into_iter().for_each(prefetch));
    }

    /// Notes that a key is gone which entry `written` has written.
    pub(crate) fn note(&self, database: u8, key: &[u8], written: u64) {
        // Nobody watches the reply to a blocked client, and these would displace other records.
        if is_reply(database, key) {
            return;
        }
        let (bucket, hash) = locate(database, key);
        self.chunks.lock(|chunks| {
            if chunks.is_empty() {
                chunks.resize(BUCKETS.get().div_ceil(CHUNK_BUCKETS), Chunk::default());
            }
            let chunk = &mut chunks[bucket / CHUNK_BUCKETS];
            if chunk.is_empty() {
                *chunk = vec![Bucket::default(); CHUNK_BUCKETS].into();
            }
            let records = &mut chunk[bucket % CHUNK_BUCKETS];
            let own = records.iter().position(|[other, _]| *other == hash);
            let oldest = || (0..WAYS).min_by_key(|way| records[*way][1]).expect("a bucket has records");
            let way = own.unwrap_or_else(oldest);
            if records[way][1] < written {
                records[way] = [hash, written];
            }
        });
    }

    /// Returns whether a key that the store does not have was written after entry `since`.
    pub(crate) fn verdict(&self, database: u8, key: &[u8], since: u64) -> Verdict {
        let (bucket, hash) = locate(database, key);
        let records = self.chunks.lock(|chunks| find(chunks, bucket).copied()).unwrap_or_default();
        if records.iter().any(|[other, written]| *other == hash && *written > since) {
            Verdict::Changed
        } else if records.iter().all(|[_, written]| *written > since) {
            Verdict::Unknown("too many keys were written and removed since WATCH")
        } else if self.unrecorded.last(database, key, u64::MAX) > since {
            Verdict::Unknown("its database was flushed, or loaded from a snapshot")
        } else {
            Verdict::Unchanged
        }
    }
}

impl std::fmt::Debug for Departed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Departed").finish_non_exhaustive()
    }
}

fn find(chunks: &[Chunk], bucket: usize) -> Option<&Bucket> {
    chunks.get(bucket / CHUNK_BUCKETS)?.get(bucket % CHUNK_BUCKETS)
}

/// Returns the bucket of a key, and the hash in its record.
fn locate(database: u8, key: &[u8]) -> (usize, u64) {
    let hash = xxh3_128_with_seed(key, u64::from(database));
    ((hash >> 64) as usize % BUCKETS.get(), hash as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_admits_what_it_has_forgotten() {
        let keys = (0_u32..).map(u32::to_be_bytes).filter(|key| locate(0, key).0 == locate(0, b"k").0);
        let neighbours: Vec<_> = keys.take(WAYS).collect();
        let table = Departed::new();
        table.note(0, b"k", 20);
        neighbours.iter().for_each(|key| table.note(0, key, 5));
        assert_eq!(table.verdict(0, b"k", 10), Verdict::Changed, "older writes displace nothing");
        (21..100).for_each(|index| table.note(0, &neighbours[0], index));
        assert_eq!(table.verdict(0, b"k", 20), Verdict::Unchanged, "a key has one record");
        neighbours.iter().for_each(|key| table.note(0, key, 100));
        assert!(matches!(table.verdict(0, b"k", 10), Verdict::Unknown(_)));
        assert_eq!(table.verdict(0, b"k", 100), Verdict::Unchanged);
    }
}
