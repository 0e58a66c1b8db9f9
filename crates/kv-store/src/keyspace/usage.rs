//! `Usage`: when and how often keys are used, for eviction. All commands pass the leader, so only
//! it counts, and a new leader begins anew.
//!
//! The table knows the keys that were used last. Any other key counts as never used.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// 16 MiB, taken when a policy first needs them.
const CELLS: usize = 1 << 21;

/// A key may have one of so many neighbouring cells. It takes the one that was used longest ago.
const WAYS: usize = 8;

/// The counter of a new key, and how much harder each further step gets: Redis' defaults.
const FIRST_COUNT: u64 = 5;
const LOG_FACTOR: u64 = 10;

/// A counter falls by one in so many milliseconds without a use.
const DECAY_MS: u64 = 60_000;

/// Each cell has a [`Record`].
pub struct Usage {
    cells: Box<[AtomicU64]>,
    /// Stands for the use of the keys that were not used since.
    began: u64,
}

/// 40 bits for the milliseconds from [`Usage::began`] to the last use, 16 bits of the key's hash,
/// and 8 for a logarithmic counter. 0 is a free cell.
#[derive(Clone, Copy)]
struct Record(u64);

impl Record {
    fn new(time: u64, tag: u16, count: u64) -> Record {
        Record(time << 24 | u64::from(tag) << 8 | count)
    }

    fn tag(self) -> u16 {
        (self.0 >> 8) as u16
    }

    /// Returns how long the key has been idle at `time`, and its counter.
    fn at(self, time: u64) -> (u64, u64) {
        let idle = time.saturating_sub(self.0 >> 24);
        (idle, (self.0 & 0xff).saturating_sub(idle / DECAY_MS))
    }
}

/// The cells that a key may have, and what distinguishes it from the other keys there.
struct Bucket<'a> {
    cells: &'a [AtomicU64],
    tag: u16,
}

impl Bucket<'_> {
    fn find(&self) -> Option<(&AtomicU64, Record)> {
        self.cells.iter().map(|cell| (cell, Record(cell.load(Relaxed)))).find(|(_, it)| it.tag() == self.tag)
    }
}

impl Usage {
    pub fn new(now: u64) -> Usage {
        Usage { cells: (0..CELLS).map(|_| AtomicU64::new(0)).collect(), began: now }
    }

    fn bucket(&self, database: u8, key: &[u8]) -> Bucket<'_> {
        let hash = xxh3_64_with_seed(key, u64::from(database));
        let first = hash as usize % (CELLS / WAYS) * WAYS;
        Bucket { cells: &self.cells[first..first + WAYS], tag: ((hash >> 48) as u16).max(1) }
    }

    /// Returns the milliseconds since the last use of a key, and its counter.
    pub fn of(&self, database: u8, key: &[u8], now: u64) -> (u64, u64) {
        let record = self.bucket(database, key).find().map_or(Record::new(0, 0, FIRST_COUNT), |(_, it)| it);
        record.at(now.saturating_sub(self.began))
    }

    /// Notes a use. Of two at the same moment one may be lost.
    pub(crate) fn touch(&self, database: u8, key: &[u8], now: u64) {
        let bucket = self.bucket(database, key);
        let time = now.saturating_sub(self.began);
        let Some((cell, record)) = bucket.find() else {
            let oldest =
                bucket.cells.iter().min_by_key(|cell| cell.load(Relaxed)).expect("a bucket has places");
            return oldest.store(Record::new(time, bucket.tag, FIRST_COUNT).0, Relaxed);
        };
        let (_, count) = record.at(time);
        let odds = count.saturating_sub(FIRST_COUNT) * LOG_FACTOR + 1;
        let rises = count < 0xff && kv_protocol::command::random::below(odds as usize) == 0;
        cell.store(Record::new(time, bucket.tag, count + u64::from(rises)).0, Relaxed);
    }

    /// Lets a new key begin without the misses and the uses of an earlier key of its name.
    pub(crate) fn forget(&self, database: u8, key: &[u8]) {
        if let Some((cell, _)) = self.bucket(database, key).find() {
            cell.store(0, Relaxed);
        }
    }
}
