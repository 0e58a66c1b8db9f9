//! The hash maps for keys that clients choose. Their seeds are random, so that no client can make
//! keys collide. In the simulator the seeds, and so the order of a map, follow from the run's seed.

use std::hash::{BuildHasher, Hash};

use foldhash::SharedSeed;
use foldhash::fast::SeedableRandomState;
use smallvec::SmallVec;

pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, Seed>;
pub(crate) type HashSet<T> = std::collections::HashSet<T, Seed>;

/// A part of a [`SplitMap`] has about this number of keys at most.
const PART_KEYS: usize = 1 << 16;
const MAX_PARTS: usize = 4096;

/// A map for a command that may visit millions of elements. One table of that size would hold its
/// worker for longer than an election timeout when it grows.
pub(crate) struct SplitMap<K, V> {
    seed: Seed,
    parts: SmallVec<HashMap<K, V>, 1>,
}

impl<K: Hash, V> SplitMap<K, V> {
    pub(crate) fn for_at_most(keys: usize) -> SplitMap<K, V> {
        let parts = (0..=(keys / PART_KEYS).min(MAX_PARTS)).map(|_| HashMap::default());
        SplitMap { seed: Seed::default(), parts: parts.collect() }
    }

    /// Returns the table that has `key`, or gets it.
    #[inline]
    pub(crate) fn part(&mut self, key: &K) -> &mut HashMap<K, V> {
        let index = match self.parts.len() {
            1 => 0,
            count => self.seed.hash_one(key) as usize % count,
        };
        &mut self.parts[index]
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Seed(SeedableRandomState);

impl Default for Seed {
    #[inline]
    fn default() -> Seed {
        if cfg!(feature = "sim") && fiber_runtime::sim::is_simulated() {
            let seed = fiber_runtime::sim::random_u64();
            return Seed(SeedableRandomState::with_seed(seed, SharedSeed::global_fixed()));
        }
        Seed(SeedableRandomState::random())
    }
}

impl BuildHasher for Seed {
    type Hasher = <SeedableRandomState as BuildHasher>::Hasher;

    #[inline]
    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_map_finds_each_key_and_has_no_large_table() {
        let keys = 3 * PART_KEYS;
        let mut map = SplitMap::for_at_most(keys);
        assert!((0..keys).all(|key| map.part(&key).insert(key, ()).is_none()));
        assert!((0..keys).all(|key| map.part(&key).contains_key(&key)));
        assert!(map.parts.iter().all(|part| part.len() <= PART_KEYS));
    }
}
