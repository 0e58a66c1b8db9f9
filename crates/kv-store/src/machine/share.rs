//! What one version of a key adds to the counts and to the state hash. The hash is the same in all
//! releases.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::keyspace::database::Share;
use crate::keyspace::due::Due;
use crate::keyspace::page::HeldValue;
use crate::keyspace::reserved::counted_bytes;

/// XXH3 uses vector instructions only beyond this length.
const MAX_SHORT_BYTES: usize = 240;

/// What a version of a key adds to the counts and the hash.
#[inline(always)]
pub(super) fn share(database: u8, key: &[u8], revision: u64, held: HeldValue<'_>) -> Share {
    let footprint = held.footprint();
    Share {
        bytes: counted_bytes(database, key, footprint.value_bytes),
        memory_bytes: footprint.bytes(database, key),
        deadline: held.deadline,
        due: Due { time: held.due(), has_ttl: footprint.has_ttl },
        hash: match held.hash {
            Some(hash) => hash,
            None => hash_key(database, key, revision, held),
        },
    }
}

/// The share of one key in the state hash.
#[inline(always)]
fn hash_key(
    database: u8,
    key: &[u8],
    revision: u64,
    held @ HeldValue { deadline, .. }: HeldValue<'_>,
) -> u64 {
    let mut hash = hash_pair(key, held.value, revision);
    if let Some(kind) = held.kind {
        hash = xxh3_64_with_seed(&[kind as u8], hash ^ held.large().map_or(0, |large| large.sum()));
    }
    if database == 0 && deadline == 0 {
        // As in the first release, so that its nodes agree.
        return hash;
    }
    let mut prefix = [database; 9];
    prefix[1..].copy_from_slice(&deadline.to_be_bytes());
    xxh3_64_with_seed(&prefix, hash)
}

#[inline(never)]
fn hash_pair(key: &[u8], value: &[u8], revision: u64) -> u64 {
    let seed = xxh3_64_with_seed(key, revision);
    if value.len() > MAX_SHORT_BYTES { hash_long(value, seed) } else { xxh3_64_with_seed(value, seed) }
}

/// The same hash, from a library that chooses its vector instructions when the program runs.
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
