//! Values that were replaced a moment ago.
//!
//! Most of them are useless after the next publication, and few readers ask for them before. So
//! they are only appended to a buffer, and a search compares the hashes of all. Those that a reader
//! still needs move to [`Past`](super::past::Past) or [`Preserved`](super::preserved::Preserved).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_runtime::sync::Spin;

use super::change_set::make_room;
use super::horizon::Horizon;
use super::page::{Large, Record, Version};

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
    /// The bodies of packed records, as their pages had them.
    bodies: Vec<u8>,
    large: Vec<Large>,
    /// The bytes of the keys in `large`.
    key_bytes: usize,
}

/// A version.
struct Old {
    replaced_at: u64,
    address: Address,
}

enum Address {
    /// In [`Olds::bodies`].
    Packed(Range<u32>),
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
    fn record(&self, old: &Old) -> Record<'_> {
        match &old.address {
            Address::Packed(body) => Record::Packed(&self.bodies[body.start as usize..body.end as usize]),
            Address::Large(index) => Record::Large(&self.large[*index as usize]),
        }
    }

    #[inline(never)]
    fn keep_large(&mut self, large: &Large) -> Address {
        self.key_bytes += Record::Large(large).key().len();
        self.large.push(large.clone());
        Address::Large(self.large.len() as u32 - 1)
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
    #[inline(always)]
    pub(super) fn push(&self, hash: u64, record: Record<'_>, replaced_at: u64) -> bool {
        let versions = self.len() + 1;
        self.versions.store(versions, Ordering::Relaxed);
        self.olds.lock(
            #[inline(always)]
            |all| {
                let address = match record {
                    Record::Packed(body) => {
                        let start = all.bodies.len();
                        all.bodies.extend_from_slice(body);
                        Address::Packed(start as u32..(start + body.len()) as u32)
                    }
                    Record::Large(large) => all.keep_large(large),
                };
                all.hashes.push(hash);
                all.olds.push(Old { replaced_at, address });
                versions < MAX_VERSIONS && all.bodies.len() + all.key_bytes < MAX_BYTES
            },
        )
    }

    /// The version that a key had at revision `at`.
    pub(super) fn get(&self, hash: u64, key: &[u8], at: u64) -> Option<Version> {
        self.olds.lock(|all| {
            let first = all.olds.partition_point(|old| old.replaced_at <= at);
            let found =
                all.hashes[first..].iter().zip(&all.olds[first..]).filter(|(other, _)| **other == hash);
            let held = found.map(|(_, old)| all.record(old)).find(|record| record.key() == key)?.held();
            (held.revision <= at).then(|| held.version())
        })
    }

    /// How many of the first versions are to leave. Those that brief readers may need stay, if they
    /// are short and leave room for the next publication.
    pub(super) fn due(&self, horizon: &Horizon) -> usize {
        self.olds.lock(|all| {
            let count = all.olds.partition_point(|old| old.replaced_at <= horizon.brief);
            let rest = &all.olds[count..];
            let bytes =
                |old: &Old| if let Address::Packed(body) = &old.address { body.len() } else { MAX_BYTES };
            let may_stay =
                rest.len() <= MAX_VERSIONS / 2 && rest.iter().map(bytes).sum::<usize>() <= MAX_BYTES / 2;
            if may_stay { count } else { all.olds.len() }
        })
    }

    /// The indices of those among the first `count` versions that a reader may need.
    pub(super) fn needed(&self, count: usize, horizon: &Horizon) -> Vec<usize> {
        self.olds.lock(|all| {
            let is_needed = |index: &usize| {
                let old = &all.olds[*index];
                horizon.sees(all.record(old).held().revision, old.replaced_at)
            };
            let first = all.olds.partition_point(|old| old.replaced_at <= horizon.revision);
            (first..count).filter(is_needed).collect()
        })
    }

    /// The version at an index. It stays here, too.
    pub(super) fn copy(&self, index: usize) -> Moved {
        self.olds.lock(|all| {
            let old = &all.olds[index];
            let record = all.record(old);
            Moved {
                hash: all.hashes[index],
                key: Arc::from(record.key()),
                version: record.held().version(),
                replaced_at: old.replaced_at,
            }
        })
    }

    /// Removes the versions that are [due](Recent::due).
    pub(super) fn remove_first(&self, count: usize) {
        if count == 0 {
            return;
        }
        self.versions.store(self.len() - count, Ordering::Relaxed);
        // Freed behind the lock.
        let large = self.olds.lock(|Olds { hashes, olds, bodies, large, key_bytes }| {
            hashes.drain(..count);
            olds.drain(..count);
            let mut rest = olds.iter_mut().map(|old| match &mut old.address {
                Address::Packed(body) => body,
                Address::Large(_) => unreachable!("a large value of revision {} stays", old.replaced_at),
            });
            let mut removed = bodies.len() as u32;
            if let Some(first) = rest.next() {
                removed = first.start;
                [first]
                    .into_iter()
                    .chain(rest)
                    .for_each(|body| *body = body.start - removed..body.end - removed);
            }
            bodies.drain(..removed as usize);
            // The lists are nearly empty. If they grew in `push`, they would be copied when full.
            make_room(bodies, MAX_BYTES.min(2 * removed as usize));
            make_room(olds, MAX_VERSIONS.min(2 * count));
            *key_bytes = 0;
            std::mem::take(large)
        });
        drop(large);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use fiber_runtime::sim::SplitMix64;
    use kv_values::value::Value;

    use super::*;
    use crate::keyspace::item::{Datum, Item};
    use crate::keyspace::page::{Held, HeldValue, Page};

    fn push(recent: &Recent, hash: u64, key: &[u8], held: Held<'_>, replaced_at: u64) -> bool {
        let mut page = Page::default();
        page.insert(0, 0, key, &held);
        recent.push(hash, page.find(0, 0, key).unwrap().1, replaced_at)
    }

    /// Three keys have each hash, and some values have their own allocations.
    #[test]
    fn it_agrees_with_a_model() {
        let mut random = SplitMix64::new(11);
        let recent = Recent::new();
        let mut model = Vec::new();
        let mut stayed = 0;
        for replaced_at in 1..3000 {
            let number = random.below(30);
            let hash = number / 3;
            let key = number.to_string();
            let value =
                Bytes::from(replaced_at.to_string().repeat(if replaced_at % 4 == 0 { 1024 } else { 1 }));
            let datum = Datum { item: Item { value: Value::String(value), deadline: number }, hash: Some(7) };
            let string = HeldValue::of(&datum);
            let held = Held { revision: replaced_at - 1, string: (replaced_at % 5 > 0).then_some(string) };
            assert!(push(&recent, hash, key.as_bytes(), held, replaced_at));
            model.push((hash, key, replaced_at, held.version()));
            assert_eq!(recent.len(), model.len());

            let number = random.below(30);
            let at = replaced_at.saturating_sub(random.below(8));
            let number = model
                .iter()
                .find(|old| old.2 == at + 1)
                .filter(|_| number < 20)
                .map_or(number, |old| old.1.parse().unwrap());
            let hash = number / 3;
            let key = number.to_string();
            let expected = model.iter().rev().find(|old| old.1 == key && (old.3.0..old.2).contains(&at));
            let found = recent.get(hash, key.as_bytes(), at);
            assert_eq!(plain(found), plain(expected.map(|old| old.3.clone())), "key {key} at {at}");

            if random.below(30) == 0 {
                let floor = replaced_at.saturating_sub(random.below(4));
                let horizon = Horizon::from(floor);
                let count = recent.due(&horizon);
                let moved = recent.needed(count, &horizon).into_iter().map(|index| recent.copy(index));
                let moved: Vec<_> = moved.map(|old| (old.hash, old.key, old.replaced_at)).collect();
                let later = model.drain(..count).filter(|old| old.2 > floor);
                let expected: Vec<_> = later.map(|old| (old.0, old.1.as_bytes().into(), old.2)).collect();
                assert_eq!(moved, expected);
                assert!(model.iter().all(|old| old.2 > floor), "a useless version stays");
                stayed += model.len();
                recent.remove_first(count);
            }
        }
        assert!(stayed > 0);
    }

    fn plain(version: Option<Version>) -> Option<(u64, Option<Item>)> {
        version.map(|(revision, datum)| (revision, datum.map(|datum| datum.item)))
    }

    #[test]
    fn it_says_when_there_are_too_many() {
        let held = Held { revision: 1, string: None };
        let recent = Recent::new();
        let pushed = (0..MAX_VERSIONS).take_while(|_| push(&recent, 0, b"key", held, 2)).count();
        assert_eq!(pushed, MAX_VERSIONS - 1);
        recent.remove_first(MAX_VERSIONS);
        let long = vec![b'k'; MAX_BYTES / 4];
        assert_eq!((0..9).take_while(|_| push(&recent, 0, &long, held, 2)).count(), 3);
    }
}
