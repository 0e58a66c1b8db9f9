//! The hash maps for keys that clients choose. Their seeds are random, so that no client can make
//! keys collide. In the simulator the seeds, and so the order of a map, follow from the run's seed.

use std::hash::BuildHasher;

use foldhash::SharedSeed;
use foldhash::fast::SeedableRandomState;

pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, Seed>;
pub(crate) type HashSet<T> = std::collections::HashSet<T, Seed>;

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
