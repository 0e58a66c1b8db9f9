//! Values of keys that were replaced or removed, as long as a reader may ask for them.
//!
//! [`Recent`](super::recent::Recent) has the latest ones. The table gets
//! the ones that a brief reader needs for longer. A key with one version takes one place in
//! the hash table. A key that changes often may have many versions. They are in order, so that a
//! search does not look at each of them.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_runtime::sync::Spin;
use rustc_hash::FxHashMap;

use super::item::Datum;
use super::page::Version;
use super::recent::Moved;

const SHARD_BITS: u32 = 8;

/// A shard that is mostly empty gives memory back if it has room for more versions than this.
const KEPT_ROOM: usize = 256;

/// Versions by the hashes of their keys. The hash decides the shard, too.
type Shard = FxHashMap<u64, Chain>;

/// The table.
pub(super) struct Past {
    shards: Box<[Spin<Shard>]>,
    versions: AtomicUsize,
    bytes: AtomicUsize,
}

/// A version with its key, because several keys may have one hash.
struct Old {
    key: Arc<[u8]>,
    revision: u64,
    replaced_at: u64,
    datum: Option<Datum>,
    /// The memory that only this version needs.
    bytes: usize,
}

/// The versions of the keys with one hash, by their revisions.
enum Chain {
    One(Old),
    Many(VecDeque<Old>),
}

impl Chain {
    fn insert(&mut self, new: Old) {
        if let Chain::One(_) = self {
            let Chain::One(first) = std::mem::replace(self, Chain::Many(VecDeque::new())) else {
                unreachable!("it was looked at")
            };
            let Chain::Many(all) = self else { unreachable!("it was replaced") };
            all.push_back(first);
        }
        let Chain::Many(all) = self else { unreachable!("there are two versions") };
        // The newest, unless two keys have this hash.
        let index = all.partition_point(|old| old.revision < new.revision);
        all.insert(index, new);
    }

    fn newest(&self, key: &[u8], at: u64) -> Option<&Old> {
        let fits = |old: &&Old| old.revision <= at && *old.key == *key;
        match self {
            Chain::One(old) => Some(old).filter(fits),
            Chain::Many(all) => {
                let end = all.partition_point(|old| old.revision <= at);
                all.range(..end).rev().find(fits)
            }
        }
    }
}

impl Past {
    pub(super) fn new() -> Past {
        Past {
            shards: (0..1 << SHARD_BITS).map(|_| Spin::new(Shard::default())).collect(),
            versions: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    fn shard(&self, hash: u64) -> &Spin<Shard> {
        &self.shards[(hash >> (64 - SHARD_BITS)) as usize]
    }

    /// Versions of all keys.
    pub(super) fn len(&self) -> usize {
        self.versions.load(Ordering::Relaxed)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds a version of a key that keeps `value_bytes` of memory in use. It is not there yet.
    pub(super) fn insert(
        &self,
        Moved { hash, key, version: (revision, datum), replaced_at }: Moved,
        value_bytes: usize,
    ) {
        // The table is about half full.
        let bytes = 2 * size_of::<Chain>() + key.len() + value_bytes;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let old = Old { key, revision, replaced_at, datum, bytes };
        self.shard(hash).lock(|shard| match shard.entry(hash) {
            Entry::Vacant(index) => drop(index.insert(Chain::One(old))),
            Entry::Occupied(mut chain) => chain.get_mut().insert(old),
        });
        self.versions.fetch_add(1, Ordering::Relaxed);
    }

    /// The version that a key had at revision `at`.
    pub(super) fn get(&self, hash: u64, key: &[u8], at: u64) -> Option<Version> {
        self.shard(hash).lock(|shard| {
            let old = shard.get(&hash)?.newest(key, at).filter(|old| at < old.replaced_at)?;
            Some((old.revision, old.datum.clone()))
        })
    }

    /// Whether it has any version of a key.
    pub(super) fn has(&self, hash: u64, key: &[u8]) -> bool {
        self.len() > 0
            && self
                .shard(hash)
                .lock(|shard| shard.get(&hash).is_some_and(|it| it.newest(key, u64::MAX).is_some()))
    }

    /// Removes a version, if it is there.
    pub(super) fn remove(&self, hash: u64, key: &[u8], revision: u64) {
        let removed = self.shard(hash).lock(|shard| {
            let Entry::Occupied(mut chain) = shard.entry(hash) else { return None };
            let is_it = |old: &Old| old.revision == revision && *old.key == *key;
            let (bytes, old, is_empty) = match chain.get_mut() {
                Chain::One(old) if is_it(old) => (old.bytes, None, true),
                Chain::One(_) => return None,
                Chain::Many(all) => {
                    let first = all.partition_point(|old| old.revision < revision);
                    let index = first + all.range(first..).position(is_it)?;
                    (all[index].bytes, all.remove(index), all.is_empty())
                }
            };
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            // Freed behind the lock.
            let chain = is_empty.then(|| chain.remove());
            if shard.capacity() > KEPT_ROOM && shard.len() < shard.capacity() / 8 {
                shard.shrink_to(shard.len() * 2);
            }
            Some((old, chain))
        });
        self.versions.fetch_sub(usize::from(removed.is_some()), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use fiber_runtime::sim::SplitMix64;

    use super::*;
    use crate::keyspace::item::Item;

    fn datum(revision: u64) -> Option<Datum> {
        let item = Item::lasting(Bytes::from(revision.to_string()));
        (!revision.is_multiple_of(5)).then_some(Datum { item, hash: None })
    }

    /// Each version lasts for 100 revisions.
    fn insert(past: &Past, hash: u64, key: &[u8], revision: u64) {
        let version = (revision, datum(revision));
        past.insert(Moved { hash, key: key.into(), version, replaced_at: revision + 100 }, 8);
    }

    fn items(version: Option<Version>) -> Option<(u64, Option<Item>)> {
        version.map(|(revision, datum)| (revision, datum.map(|datum| datum.item)))
    }

    /// Three keys have each hash. Versions are removed in any order.
    #[test]
    fn it_agrees_with_a_model() {
        let mut random = SplitMix64::new(7);
        let past = Past::new();
        let mut model = BTreeMap::new();
        for revision in 1..6000 {
            let number = random.below(60);
            let hash = (number / 3) << 55;
            let key = Bytes::from(number.to_string());
            if random.below(10) < if revision < 3000 { 7 } else { 3 } {
                insert(&past, hash, &key, revision);
                model.insert((key, revision), hash);
            } else if let Some(((key, revision), hash)) = model.range((key, 0)..).next() {
                let key = key.clone();
                let revision = *revision;
                let hash = *hash;
                past.remove(hash, &key, revision);
                past.remove(hash, &key, revision);
                model.remove(&(key, revision));
            }
            assert_eq!(past.len(), model.len());
            let number = random.below(60);
            let at = random.below(revision + 2);
            let key = Bytes::from(number.to_string());
            let expected = model.range((key.clone(), at.saturating_sub(99))..=(key.clone(), at)).next_back();
            let expected = expected.map(|((_, revision), _)| (*revision, datum(*revision)));
            let found = past.get((number / 3) << 55, &key, at);
            assert_eq!(items(found), items(expected), "key {number} at {at}");
        }
        for ((key, revision), hash) in model {
            past.remove(hash, &key, revision);
        }
        assert_eq!((past.len(), past.memory_bytes()), (0, 0));
        assert!(past.shards.iter().all(|shard| shard.lock(|shard| shard.is_empty())));
    }

    #[test]
    fn the_memory_of_many_versions_is_given_back() {
        let past = Past::new();
        let hash = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8;
        let key = |number: u64| Bytes::from(number.to_string());
        (1..20_000).for_each(|number| insert(&past, hash(number), &key(number), number));
        let room = || past.shards[0].lock(|shard| shard.capacity());
        assert!(room() >= 20_000 - 1);
        (1..20_000).for_each(|number| past.remove(hash(number), &key(number), number));
        assert!(room() <= KEPT_ROOM);
    }
}
