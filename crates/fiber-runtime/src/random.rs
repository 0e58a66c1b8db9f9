//! SplitMix64: random numbers from a seed.

use std::cell::Cell;

/// SplitMix64 (Steele, Lea, Flood 2014): one word of state, every seed is good, and the sequence is
/// the same everywhere. Not for secrets.
#[derive(Clone, Copy, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// What a draw adds to the state.
    pub const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

    /// Returns a generator whose sequence follows from `seed`.
    pub const fn new(seed: u64) -> Self {
        SplitMix64(seed)
    }

    /// Returns the next number.
    #[allow(clippy::should_implement_trait, reason = "the sequence has no end")]
    #[inline]
    pub const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(Self::STEP);
        Self::mix(self.0)
    }

    /// Returns a number from 0 to `limit`. The bias is at most `limit / 2^64`.
    pub const fn below_or_equal(&mut self, limit: u64) -> u64 {
        ((self.next() as u128 * (limit as u128 + 1)) >> 64) as u64
    }

    /// Makes numbers that look random of numbers in a row.
    #[inline]
    pub const fn mix(mut z: u64) -> u64 {
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

/// A generator that is drawn from through a shared reference.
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
