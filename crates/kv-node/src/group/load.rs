//! `Load`: which slots the writes of a shard's leader go to. A further shard does not help if one
//! slot is the load.

use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

/// The sampling period, in writes. It is prime, so that no pipeline has that period.
const PERIOD: u64 = 7;

/// The number of recent samples that are kept.
const SAMPLES: usize = 1024;

/// Only the executor changes it. Relaxed: no other data depends on it.
pub(crate) struct Load {
    writes: AtomicU64,
    samples: Box<[AtomicU16]>,
}

impl Load {
    pub(super) fn new() -> Load {
        Load { writes: AtomicU64::new(0), samples: (0..SAMPLES).map(|_| AtomicU16::new(0)).collect() }
    }

    pub(super) fn note(&self, slot: u16) {
        let before = self.writes();
        self.writes.store(before + 1, Ordering::Relaxed);
        if before.is_multiple_of(PERIOD) {
            self.samples[(before / PERIOD) as usize % SAMPLES].store(slot, Ordering::Relaxed);
        }
    }

    /// The writes of clients that this node has executed since the cluster has shards.
    pub(crate) fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// The slot with most of the latest writes, and its share of them.
    pub(crate) fn busiest(&self) -> (u16, f64) {
        let taken = self.samples.iter().take(self.writes().div_ceil(PERIOD) as usize);
        let mut slots: Vec<u16> = taken.map(|slot| slot.load(Ordering::Relaxed)).collect();
        slots.sort_unstable();
        let longest = slots.chunk_by(u16::eq).max_by_key(|run| run.len());
        longest.map_or((0, 0.0), |run| (run[0], run.len() as f64 / slots.len() as f64))
    }
}
