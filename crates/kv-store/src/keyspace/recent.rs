//! Versions that were replaced since the last publication.
//!
//! Most of them are useless after the next publication, and few readers ask for them before. So
//! they are only appended to a buffer, and a search compares the hashes of all. Those that a reader
//! or a snapshot still needs move to [`Past`](super::past::Past).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_runtime::sync::Spin;

use super::horizon::Horizon;
use super::item::Datum;
use super::page::{Held, HeldValue, Version};
use crate::value::Kind;

/// More versions than this are not searched one by one.
const MAX_VERSIONS: usize = 4096;

/// More bytes of keys and small values are not kept here.
const MAX_BYTES: usize = 1 << 20;

/// Versions in the order in which they were replaced.
pub(super) struct Recent {
    olds: Spin<Olds>,
    /// Changed by the writer alone.
    versions: AtomicUsize,
}

#[derive(Default)]
struct Olds {
    /// Beside each other, for the search.
    hashes: Vec<u64>,
    olds: Vec<Old>,
    /// Keys and small values.
    bytes: Vec<u8>,
    large: Vec<Datum>,
}

/// A version. Its key stands in [`Olds::bytes`], and so does a small value behind it.
struct Old {
    revision: u64,
    replaced_at: u64,
    key: u32,
    value: u32,
    end: u32,
    content: Content,
}

enum Content {
    Removed,
    Small {
        kind: Option<Kind>,
        deadline: u64,
    },
    /// The index in [`Olds::large`].
    Large(u32),
}

/// A version that moves on.
pub(super) struct Moved {
    pub(super) hash: u64,
    pub(super) key: Arc<[u8]>,
    pub(super) version: Version,
    /// The revision that has replaced it.
    pub(super) replaced_at: u64,
}

impl Olds {
    fn key(&self, old: &Old) -> &[u8] {
        &self.bytes[old.key as usize..old.value as usize]
    }

    fn version(&self, old: &Old) -> Version {
        let datum = match &old.content {
            Content::Removed => None,
            Content::Small { kind, deadline } => {
                let value = &self.bytes[old.value as usize..old.end as usize];
                Some(
                    HeldValue {
                        kind: *kind,
                        value,
                        outline: None,
                        deadline: *deadline,
                        hash: None,
                        datum: None,
                    }
                    .datum(),
                )
            }
            Content::Large(index) => Some(self.large[*index as usize].clone()),
        };
        (old.revision, datum)
    }
}

impl Recent {
    pub(super) fn new() -> Recent {
        Recent { olds: Spin::default(), versions: AtomicUsize::new(0) }
    }

    pub(super) fn len(&self) -> usize {
        self.versions.load(Ordering::Relaxed)
    }

    /// Adds what a key held until `replaced_at`. It is newer than all versions of the key that are
    /// here. False if there should not be more.
    #[inline]
    pub(super) fn push(&self, hash: u64, key: &[u8], held: Held<'_>, replaced_at: u64) -> bool {
        let versions = self.len() + 1;
        self.versions.store(versions, Ordering::Relaxed);
        self.olds.lock(|Olds { hashes, olds, bytes, large }| {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(key);
            let value = bytes.len() as u32;
            let content = match held.string {
                None => Content::Removed,
                Some(string) => match string.datum {
                    Some(datum) => {
                        large.push(datum.clone());
                        Content::Large(large.len() as u32 - 1)
                    }
                    None => {
                        bytes.extend_from_slice(string.value);
                        Content::Small { kind: string.kind, deadline: string.deadline }
                    }
                },
            };
            let end = bytes.len() as u32;
            hashes.push(hash);
            olds.push(Old { revision: held.revision, replaced_at, key: start, value, end, content });
            versions < MAX_VERSIONS && bytes.len() < MAX_BYTES
        })
    }

    /// The newest version of a key that is not newer than `at`.
    pub(super) fn newest(&self, hash: u64, key: &[u8], at: u64) -> Option<Version> {
        self.olds.lock(|all| {
            let mut found = all.hashes.iter().zip(&all.olds).rev().filter(|(other, _)| **other == hash);
            let (_, old) = found.find(|(_, old)| old.revision <= at && all.key(old) == key)?;
            Some(all.version(old))
        })
    }

    /// The indices of the versions that a reader may need. `horizon` gives that of a key's hash.
    pub(super) fn needed<'a>(&self, horizon: impl Fn(u64) -> &'a Horizon) -> Vec<usize> {
        let is_needed = |hash, old: &Old| horizon(hash).sees(old.revision, old.replaced_at);
        self.olds
            .lock(|all| (0..all.olds.len()).filter(|at| is_needed(all.hashes[*at], &all.olds[*at])).collect())
    }

    /// The version at an index. It stays here, too.
    pub(super) fn copy(&self, index: usize) -> Moved {
        self.olds.lock(|all| {
            let old = &all.olds[index];
            let hash = all.hashes[index];
            let key = Arc::from(all.key(old));
            Moved { hash, key, version: all.version(old), replaced_at: old.replaced_at }
        })
    }

    /// Removes all versions.
    pub(super) fn clear(&self) {
        self.versions.store(0, Ordering::Relaxed);
        // Freed behind the lock.
        let large = self.olds.lock(|Olds { hashes, olds, bytes, large }| {
            hashes.clear();
            olds.clear();
            bytes.clear();
            std::mem::take(large)
        });
        drop(large);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::keyspace::item::Item;
    use crate::machine::tests::Random;
    use crate::value::Value;

    /// Three keys have each hash, and some values have their own allocations.
    #[test]
    fn it_agrees_with_a_model() {
        let mut random = Random(11);
        let recent = Recent::new();
        let mut model = Vec::new();
        for replaced_at in 1..3000 {
            let number = random.below(30);
            let hash = number / 3;
            let key = number.to_string();
            let value = Bytes::from(replaced_at.to_string());
            let datum = Datum { item: Item { value: Value::String(value), deadline: number }, hash: Some(7) };
            let mut string = HeldValue::of(&datum);
            string.datum = string.datum.filter(|_| replaced_at % 4 == 0);
            let held = Held { revision: replaced_at - 1, string: (replaced_at % 5 > 0).then_some(string) };
            assert!(recent.push(hash, key.as_bytes(), held, replaced_at));
            model.push((hash, key, replaced_at, held.version()));
            assert_eq!(recent.len(), model.len());

            let number = random.below(30);
            let at = random.below(replaced_at);
            let hash = number / 3;
            let key = number.to_string();
            let expected = model.iter().rev().find(|old| old.1 == key && old.3.0 <= at);
            let found = recent.newest(hash, key.as_bytes(), at);
            assert_eq!(plain(found), plain(expected.map(|old| old.3.clone())), "key {key} at {at}");

            if random.below(300) == 0 {
                let floor = replaced_at - random.below(4);
                let horizon = Horizon::from(floor);
                let moved = recent.needed(|_| &horizon).into_iter().map(|index| recent.copy(index));
                let moved: Vec<_> = moved.map(|old| (old.hash, old.key, old.replaced_at)).collect();
                let later = model.iter().filter(|old| old.2 > floor);
                let expected: Vec<_> = later.map(|old| (old.0, old.1.as_bytes().into(), old.2)).collect();
                assert_eq!(moved, expected);
                recent.clear();
                model.clear();
            }
        }
    }

    fn plain(version: Option<Version>) -> Option<(u64, Option<Item>)> {
        version.map(|(revision, datum)| (revision, datum.map(|datum| datum.item)))
    }

    #[test]
    fn it_says_when_there_are_too_many() {
        let held = Held { revision: 1, string: None };
        let recent = Recent::new();
        let pushed = (0..MAX_VERSIONS).take_while(|_| recent.push(0, b"key", held, 2)).count();
        assert_eq!(pushed, MAX_VERSIONS - 1);
        recent.clear();
        let long = vec![b'k'; MAX_BYTES / 4];
        assert_eq!((0..9).take_while(|_| recent.push(0, &long, held, 2)).count(), 3);
    }
}
