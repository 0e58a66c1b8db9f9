//! `Random`: a seeded generator in a `Cell`.

use std::cell::Cell;

use crate::splitmix::SplitMix64;

/// A random generator that can be used through a shared reference.
#[derive(Debug)]
pub(crate) struct Random(Cell<SplitMix64>);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Random(Cell::new(SplitMix64::new(seed)))
    }

    #[cfg(feature = "sim-std")]
    pub(crate) fn restart(&self, seed: u64) {
        self.0.set(SplitMix64::new(seed));
    }

    pub(crate) fn next(&self) -> u64 {
        let mut generator = self.0.get();
        let number = generator.next();
        self.0.set(generator);
        number
    }

    /// Returns a number from 0 to `limit`.
    pub(crate) fn below_or_equal(&self, limit: u64) -> u64 {
        ((u128::from(self.next()) * (u128::from(limit) + 1)) >> 64) as u64
    }

    /// Returns a number below `bound`, which is not zero.
    pub(crate) fn below(&self, bound: usize) -> usize {
        ((u128::from(self.next()) * bound as u128) >> 64) as usize
    }
}
