//! XXH3 of a value of any length, for the state hash.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// XXH3 uses vector instructions only beyond this length.
const MAX_SHORT_BYTES: usize = 240;

#[inline(always)]
pub fn checksum(value: &[u8], seed: u64) -> u64 {
    if value.len() > MAX_SHORT_BYTES { hash_long(value, seed) } else { xxh3_64_with_seed(value, seed) }
}

/// Computes XXH3 with a library that chooses its vector instructions at run time.
#[inline(never)]
fn hash_long(value: &[u8], seed: u64) -> u64 {
    twox_hash::XxHash3_64::oneshot_with_seed(seed, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_libraries_compute_one_hash() {
        let bytes = Vec::from_iter((0..5000_u32).map(|number| (number * number / 7) as u8));
        for (length, seed) in (0..bytes.len()).zip([0, 1, u64::MAX, 0x1234_5678_9abc].into_iter().cycle()) {
            assert_eq!(hash_long(&bytes[..length], seed), xxh3_64_with_seed(&bytes[..length], seed));
        }
    }
}
