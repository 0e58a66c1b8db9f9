//! What one version of a key adds to the counts and to the state hash. The hash is the same in all
//! releases.

use kv_values::checksum::checksum;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::keyspace::database::Share;
use crate::keyspace::page::HeldValue;
use crate::keyspace::reserved::counted_bytes;

/// What a version of a key adds to the counts and the hash.
#[inline(always)]
pub(super) fn share(database: u8, key: &[u8], revision: u64, held: HeldValue<'_>) -> Share {
    let footprint = held.footprint();
    Share {
        bytes: counted_bytes(database, key, footprint.value_bytes),
        memory_bytes: footprint.bytes(database, key),
        deadline: held.deadline,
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
    checksum(value, xxh3_64_with_seed(key, revision))
}
