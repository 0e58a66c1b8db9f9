//! `Usage`: when and how often keys are used, for eviction. All commands pass the leader, so only
//! it counts, and a new leader begins anew. Keys with the same hash share a place.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// 16 MiB, taken when a policy first needs them.
const PLACES: usize = 1 << 21;

/// The counter of a new key, and how much harder each further step gets: Redis' defaults.
const FIRST_COUNT: u64 = 5;
const LOG_FACTOR: u64 = 10;

/// A counter falls by one in so many milliseconds without a use.
const DECAY_MS: u64 = 60_000;

/// Each place has the time of the last use, and in its low byte a logarithmic counter.
pub(crate) struct Usage {
    places: Box<[AtomicU64]>,
    /// Stands for the use of the keys that were not used since.
    began: u64,
}

impl Usage {
    pub(crate) fn new(now: u64) -> Usage {
        Usage { places: (0..PLACES).map(|_| AtomicU64::new(0)).collect(), began: now }
    }

    fn place(&self, database: u8, key: &[u8]) -> &AtomicU64 {
        &self.places[xxh3_64_with_seed(key, u64::from(database)) as usize % PLACES]
    }

    /// Returns the milliseconds since the last use of a key, and its counter.
    pub(crate) fn of(&self, database: u8, key: &[u8], now: u64) -> (u64, u64) {
        self.read(self.place(database, key).load(Relaxed), now)
    }

    fn read(&self, held: u64, now: u64) -> (u64, u64) {
        let (used, count) = if held == 0 { (self.began, FIRST_COUNT) } else { (held >> 8, held & 0xff) };
        let idle = now.saturating_sub(used);
        (idle, count.saturating_sub(idle / DECAY_MS))
    }

    /// Notes a use. Of two at the same moment one may be lost.
    pub(crate) fn touch(&self, database: u8, key: &[u8], now: u64) {
        let place = self.place(database, key);
        let held = place.load(Relaxed);
        let count = if held == 0 { FIRST_COUNT } else { self.read(held, now).1 };
        let odds = count.saturating_sub(FIRST_COUNT) * LOG_FACTOR + 1;
        let rises = held != 0 && count < 0xff && crate::command::random::below(odds as usize) == 0;
        place.store(now << 8 | (count + u64::from(rises)), Relaxed);
    }
}
