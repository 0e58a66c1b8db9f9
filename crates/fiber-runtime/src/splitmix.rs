//! `SplitMix64`: the seeded generator of all crates.
//!
//! `tests/kit` and `bench/kit` must not link the runtime. They compile this file, so it imports
//! nothing.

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

    /// Returns a number below `bound`, which must not be 0.
    #[inline]
    pub const fn below(&mut self, bound: u64) -> u64 {
        ((self.next() as u128 * bound as u128) >> 64) as u64
    }

    /// Returns true with `probability`, from 0 to 1.
    #[inline]
    pub const fn chance(&mut self, probability: f64) -> bool {
        ((self.next() >> 11) as f64 / (1_u64 << 53) as f64) < probability
    }

    /// Returns a number from 0 to `limit`. The bias is at most `limit / 2^64`.
    pub const fn below_or_equal(&mut self, limit: u64) -> u64 {
        ((self.next() as u128 * (limit as u128 + 1)) >> 64) as u64
    }

    /// Scrambles a number, so that consecutive inputs give outputs that look random.
    #[inline]
    pub const fn mix(mut z: u64) -> u64 {
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::SplitMix64;

    /// The format of the write-ahead log depends on the sequence.
    #[test]
    fn the_sequence_is_that_of_the_reference() {
        let mut random = SplitMix64::new(0);
        for expected in [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4, 0x06c4_5d18_8009_454f] {
            assert_eq!(random.next(), expected);
        }
    }

    #[test]
    fn numbers_below_a_bound_are_below_it_and_reach_all_of_it() {
        let mut random = SplitMix64::new(1);
        let mut seen = [false; 10];
        (0..1000).for_each(|_| seen[random.below(10) as usize] = true);
        assert!(seen.iter().all(|seen| *seen));
        let hits = (0..10_000).filter(|_| random.chance(0.7)).count();
        assert!((6700..7300).contains(&hits), "{hits}");
    }
}
