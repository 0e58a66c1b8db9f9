//! What each key holds, in the order of the keys' hashes: one writer changes it and any number of
//! fibers read it.
//!
//! ```text
//!   hash of a key    8 bits: shard | 48 bits: sort key | 8 bits that are not needed
//!   shard            lock, pages by their first sort keys    (0, page) (7 000 000, page) ...
//!   page             some dozens of records, see page.rs
//! ```
//!
//! A lookup holds the lock of a shard until it has copied its value. A walk takes a reference to
//! a page, and reads that without the lock. If the writer changes it meanwhile, it changes a copy.
//! Readers change only the usage of records, in the same way.
//!
//! Keys are prefetched in groups of 32, because a lookup in a large store waits for memory four
//! times, and these waits can overlap. Prefetching takes more locks, so databases of up to 8,192
//! keys do without it, and those of up to 65,536 prefetch only the last step. Apply gains
//! from it sooner than the lookups of commands, which do without it up to 24,576 keys. Long records
//! count as several keys.

mod expiry;
mod loading;

pub(crate) use loading::Pages;

use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_runtime::cache::prefetch;
use fiber_runtime::sync::Spin;
use kv_protocol::command::random;
use kv_values::tunable::Tunable;
use kv_values::value::{Mover, Shared};

use super::deadlines::Deadlines;
use super::page::{Held, Near, Page, PageCursor, Record, insert_tightly};
use super::usage::Usage;

const SHARD_BITS: u32 = 8;
const SORT_KEY_BITS: u32 = 48;

/// Bits of a hash behind its sort key.
const UNUSED_BITS: u32 = 64 - SHARD_BITS - SORT_KEY_BITS;

/// Pages that are tried one by one before a binary search. Clients can choose uneven hashes.
const NEAR_PAGES: usize = 24;

/// A walk that passes more pages is likely to go on, and prefetches the next ones.
const SHORT_WALK_PAGES: usize = 3;

/// Keys that are prefetched together.
pub(crate) const PREFETCH_KEYS: usize = 32;

/// A table with fewer records is likely to be in the cache.
const MIN_PREFETCH_RECORDS: Tunable = Tunable::new(8192, &[0, 8192]);

/// The factor by which a table must exceed the cache before a lookup gains more from a prefetch
/// than its second search costs.
const LOOKUP_FACTOR: usize = 3;

/// The factor by which a table must exceed the cache before its lists of pages and its heads leave
/// the cache, too.
const LARGE_FACTOR: usize = 8;

/// A page counts as at least this number of records, because long ones fill the cache sooner.
const PAGE_RECORDS: usize = 16;

/// Pages by their first sort keys. The first page begins at 0.
type Shard = Vec<(u64, Shared<Page>)>;

/// The table.
pub(crate) struct Table {
    shards: Box<[Spin<Shard>; 1 << SHARD_BITS]>,
    /// Changed by the writer alone.
    records: AtomicUsize,
    pages: AtomicUsize,
    pub(super) deadlines: Deadlines,
}

/// Whether every step of a lookup waits for memory in a table with `records` records.
pub(crate) fn is_large(records: usize) -> bool {
    records > LARGE_FACTOR * MIN_PREFETCH_RECORDS.get()
}

fn shard_index(hash: u64) -> usize {
    (hash >> (64 - SHARD_BITS)) as usize
}

fn sort_key(hash: u64) -> u64 {
    hash >> UNUSED_BITS & ((1 << SORT_KEY_BITS) - 1)
}

/// Returns the first hash that has this shard and this sort key.
fn hash_of(shard: u64, sort_key: u64) -> u64 {
    shard << (64 - SHARD_BITS) | sort_key << UNUSED_BITS
}

/// Returns about where the page of a sort key is, because hashes are spread evenly.
fn likely_index(shard: &Shard, sort_key: u64) -> usize {
    ((u128::from(sort_key) * shard.len() as u128) >> SORT_KEY_BITS) as usize
}

/// Returns the page of a sort key in a shard that is not empty.
#[inline(always)]
fn page_index(shard: &Shard, sort_key: u64) -> usize {
    // Neighbours share a cache line, while most steps of a binary search wait for memory.
    let mut index = likely_index(shard, sort_key);
    for _ in 0..NEAR_PAGES {
        if shard[index].0 > sort_key {
            index -= 1;
        } else if shard.get(index + 1).is_some_and(|(next, _)| *next <= sort_key) {
            index += 1;
        } else {
            return index;
        }
    }
    std::hint::cold_path();
    shard.partition_point(|(first, _)| *first <= sort_key) - 1
}

/// Returns the page of a sort key in a shard that is not empty, and where in the page its record is
/// likely to be.
#[inline(always)]
fn locate(shard: &Shard, sort_key: u64) -> (usize, Near) {
    let index = page_index(shard, sort_key);
    let first = shard[index].0;
    let end = shard.get(index + 1).map_or(1 << SORT_KEY_BITS, |(next, _)| *next);
    (index, (((sort_key - first) << Near::BITS) / (end - first)) as Near)
}

/// Returns the index of a key's page, its index in that page, and its record.
#[inline(always)]
fn find<'a>(shard: &'a Shard, hash: u64, key: &[u8]) -> Option<(usize, usize, Record<'a>)> {
    let (index, near) = (!shard.is_empty()).then(|| locate(shard, sort_key(hash)))?;
    let (position, record) = shard[index].1.find(sort_key(hash), near, key).ok()?;
    Some((index, position, record))
}

impl Table {
    pub(super) fn new() -> Table {
        // An array would pass through the stack of a fiber.
        let shards: Box<[_]> = (0..1 << SHARD_BITS).map(|_| Spin::new(Vec::new())).collect();
        let Ok(shards) = shards.try_into() else { unreachable!("the shards were counted") };
        Table {
            shards,
            records: AtomicUsize::new(0),
            pages: AtomicUsize::new(0),
            deadlines: Deadlines::new(),
        }
    }

    fn shard(&self, hash: u64) -> &Spin<Shard> {
        &self.shards[shard_index(hash)]
    }

    /// Keys, with those that are marked as removed.
    pub(super) fn len(&self) -> usize {
        self.records.load(Ordering::Relaxed)
    }

    /// Calls `read` with the record of a key, if it has one. `read` runs under a lock.
    #[inline(always)]
    pub(super) fn read<T>(&self, hash: u64, key: &[u8], read: impl FnOnce(Held<'_>) -> T) -> Option<T> {
        let sort_key = sort_key(hash);
        self.shard(hash).lock(
            #[inline(always)]
            |shard| {
                if shard.is_empty() {
                    return None;
                }
                let (index, near) = locate(shard, sort_key);
                let (_, record) = shard[index].1.find(sort_key, near, key).ok()?;
                Some(read(record.held()))
            },
        )
    }

    /// Calls `read` with the record of a key, if it has one. `read` may suspend the fiber.
    pub(super) fn visit_one<T>(&self, hash: u64, key: &[u8], read: impl FnOnce(Held<'_>) -> T) -> Option<T> {
        let sort_key = sort_key(hash);
        let page = self.shard(hash).lock(|shard| {
            if shard.is_empty() { None } else { Some(Shared::clone(&shard[page_index(shard, sort_key)].1)) }
        })?;
        let (_, record) = page.find(sort_key, Near::MAX / 2, key).ok()?;
        Some(read(record.held()))
    }

    /// As [`Table::read`], with the usage of the record.
    pub(super) fn read_usage<T>(
        &self,
        hash: u64,
        key: &[u8],
        read: impl FnOnce(Held<'_>, Usage) -> T,
    ) -> Option<T> {
        self.shard(hash).lock(|shard| {
            let (index, position, record) = find(shard, hash, key)?;
            Some(read(record.held(), shard[index].1.usage(position)))
        })
    }

    /// Changes the usage of a key, if it has a record.
    pub(super) fn change_usage(&self, hash: u64, key: &[u8], change: impl FnOnce(Usage) -> Usage) {
        self.shard(hash).lock(|shard| {
            let Some((index, position, _)) = find(shard, hash, key) else { return };
            let page = own(&mut shard[index].1);
            page.set_usage(position, change(page.usage(position)));
        });
    }

    /// Returns a key at random. It skips some records after a random hash, so that a key after a
    /// wide gap is hardly more likely than others.
    pub(super) fn sample(&self) -> Option<Vec<u8>> {
        let mut skipped = random::below(self.len().clamp(1, 32));
        [random::any(), 0].into_iter().find_map(|from| {
            let mut found = None;
            self.visit(from, |_, key, _| {
                found = (skipped == 0).then(|| key.to_vec());
                skipped = skipped.saturating_sub(1);
                found.is_none()
            });
            found
        })
    }

    /// The number of short records that would take as much of the cache.
    fn weight(&self) -> usize {
        self.len().max(PAGE_RECORDS * self.pages.load(Ordering::Relaxed))
    }

    /// Whether [`Table::prefetch`] is worth its time.
    pub(super) fn exceeds_cache(&self) -> bool {
        self.weight() > MIN_PREFETCH_RECORDS.get()
    }

    /// Whether the table is so large that a lookup gains from a prefetch.
    pub(super) fn has_slow_lookups(&self) -> bool {
        self.weight() > LOOKUP_FACTOR * MIN_PREFETCH_RECORDS.get()
    }

    /// Loads the records of up to [`PREFETCH_KEYS`] hashes into the cache.
    ///
    /// A lookup waits for memory four times, and each address comes from the step before. So each
    /// step is started for all hashes before the next one.
    pub(super) fn prefetch(&self, hashes: &[u64]) {
        // The waits of a single key cannot overlap.
        if hashes.len() < 2 || !self.exceeds_cache() {
            return;
        }
        let mut indices = [0; PREFETCH_KEYS];
        if is_large(self.weight()) {
            self.prefetch_step(hashes, &mut indices, |shard, sort_key, _| {
                let likely = likely_index(shard, sort_key);
                prefetch(&shard[likely.saturating_sub(4)..shard.len().min(likely + 4)]);
            });
            self.prefetch_step(hashes, &mut indices, |shard, sort_key, index| {
                *index = page_index(shard, sort_key);
                prefetch::<Page>(&shard[*index].1);
            });
            self.prefetch_step(hashes, &mut indices, |shard, _, index| shard[*index].1.prefetch_heads());
        }
        // The first record is needed at once, so its lookup may as well wait for it.
        self.prefetch_step(&hashes[1..], &mut indices[1..], |shard, sort_key, _| {
            let (index, near) = locate(shard, sort_key);
            shard[index].1.prefetch_record(sort_key, near)
        });
    }

    /// Calls `step` for each hash with its shard, its sort key, and the index of its page.
    #[inline(always)]
    fn prefetch_step(&self, hashes: &[u64], indices: &mut [usize], step: impl Fn(&Shard, u64, &mut usize)) {
        for (hash, index) in hashes.iter().zip(indices) {
            self.shard(*hash).lock(|shard| {
                // The writer may have joined pages since the last step.
                if *index < shard.len() {
                    step(shard, sort_key(*hash), index);
                }
            });
        }
    }

    /// Sets what a key holds. `keep` gets what it held, before readers can find the new version.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn put<T>(
        &self,
        hash: u64,
        key: &[u8],
        new: &Held<'_>,
        keep: impl FnOnce(Record<'_>) -> T,
    ) -> Option<T> {
        let sort_key = sort_key(hash);
        self.shard(hash).lock(
            #[inline(always)]
            |shard| {
                if shard.is_empty() {
                    std::hint::cold_path();
                    shard.push((0, Shared::default()));
                    self.pages.fetch_add(1, Ordering::Relaxed);
                }
                let (index, near) = locate(shard, sort_key);
                let page = own(&mut shard[index].1);
                let mut old_due = 0;
                let kept = match page.find(sort_key, near, key) {
                    Ok((position, record)) => {
                        if page.earliest.time != 0 {
                            old_due = self.deadlines.due(&record.held());
                        }
                        let kept = keep(record);
                        page.replace(position, key, new);
                        Some(kept)
                    }
                    Err(position) => {
                        page.insert(position, sort_key, key, new);
                        self.records.store(self.len() + 1, Ordering::Relaxed);
                        None
                    }
                };
                self.deadlines.change(page, key, old_due, self.deadlines.due(new));
                if page.is_overfull() {
                    divide(shard, index, self);
                }
                kept
            },
        )
    }

    /// Removes the record of a key if it has this revision.
    pub(super) fn remove(&self, hash: u64, key: &[u8], revision: u64) -> bool {
        let old = self.shard(hash).lock(|shard| {
            let (index, position, record) = find(shard, hash, key)?;
            if record.held().revision != revision {
                return None;
            }
            let due = self.deadlines.due(&record.held());
            let page = Shared::make_mut(&mut shard[index].1);
            let old = page.remove(position);
            self.deadlines.change(page, key, due, 0);
            if page.is_small() {
                join(shard, index, self);
            }
            Some(old)
        });
        self.records.store(self.len() - usize::from(old.is_some()), Ordering::Relaxed);
        old.is_some()
    }

    /// Calls `visit` with the hash, the key and the version of each record from a hash on, in
    /// order, until it returns false. The last bits of the hash are 0. `visit` may suspend the
    /// fiber.
    pub(super) fn visit(&self, from: u64, mut visit: impl FnMut(u64, &[u8], Held<'_>) -> bool) {
        self.visit_pages(from, true, |base, from, page| {
            page.visit(from, |sort_key, key, held| visit(base | sort_key << UNUSED_BITS, key, held))
        });
    }

    /// As [`Table::visit`], with the usage of each record.
    pub(super) fn visit_usages(&self, from: u64, mut visit: impl FnMut(u64, Record<'_>, Usage) -> bool) {
        self.visit_pages(from, true, |base, from, page| {
            page.usages(from)
                .all(|(sort_key, record, usage)| visit(base | sort_key << UNUSED_BITS, record, usage))
        });
    }

    /// Calls `visit` for each page from a hash on, until it returns false. `visit` also gets the
    /// first hash of the shard, and the first sort key that is wanted. If it `reads_all`, the
    /// records of the next pages are prefetched.
    #[inline(always)]
    fn visit_pages(&self, from: u64, reads_all: bool, mut visit: impl FnMut(u64, u64, &Page) -> bool) {
        let first = from >> (64 - SHARD_BITS);
        let mut from = sort_key(from);
        let mut pages = 0;
        for (number, shard) in (first..).zip(&self.shards[first as usize..]) {
            loop {
                let found = shard.lock(|shard| {
                    let index = (!shard.is_empty()).then(|| page_index(shard, from))?;
                    shard.get(index + 1).into_iter().for_each(|(_, next)| prefetch::<Page>(next));
                    pages += 1;
                    if reads_all && pages > SHORT_WALK_PAGES {
                        prefetch_after(shard, index);
                    }
                    Some((Shared::clone(&shard[index].1), shard.get(index + 1).map(|(first, _)| *first)))
                });
                let Some((page, next)) = found else { break };
                if !visit(hash_of(number, 0), from, &page) {
                    return;
                }
                match next {
                    Some(first) => from = first,
                    None => break,
                }
            }
            from = 0;
        }
    }
}

/// How far defragmentation has come in a table.
#[derive(Default)]
pub(super) struct TableCursor {
    shard: usize,
    sort_key: u64,
    page: PageCursor,
}

/// Defragmentation.
impl Table {
    /// Moves chosen blocks of the next page. Returns whether the table has more.
    pub(super) fn relocate(&self, cursor: &mut TableCursor, mover: &mut Mover<'_>) -> bool {
        if self.len() == 0 {
            return false;
        }
        let next = self.shards[cursor.shard].lock(|shard| {
            let index = (!shard.is_empty()).then(|| page_index(shard, cursor.sort_key))?;
            let page = mover.unshared(&mut shard[index].1, std::mem::take);
            let is_paused = page.is_some_and(|page| page.relocate(&mut cursor.page, mover));
            if is_paused {
                return Some(cursor.sort_key);
            }
            cursor.page = PageCursor::default();
            if index + 1 == shard.len() {
                mover.list(shard);
            }
            shard.get(index + 1).map(|(first, _)| *first)
        });
        cursor.sort_key = next.unwrap_or(0);
        cursor.shard += usize::from(next.is_none());
        cursor.shard < self.shards.len()
    }
}

/// Prefetches the records of the page after `index`, and the addresses for the one after that.
fn prefetch_after(shard: &Shard, index: usize) {
    if let Some((_, page)) = shard.get(index + 2) {
        prefetch::<Page>(page);
    }
    if let Some((_, page)) = shard.get(index + 1) {
        page.prefetch_records();
    }
}

/// As [`Shared::make_mut`], without its call if nothing shares the page.
#[inline(always)]
fn own(page: &mut Shared<Page>) -> &mut Page {
    if page.is_unique() { Shared::get_mut(page).expect("nothing shares it") } else { Shared::make_mut(page) }
}

/// Divides a page that has become too large.
#[cold]
fn divide(shard: &mut Shard, index: usize, Table { deadlines, pages, .. }: &Table) {
    let (from, page) = &mut shard[index];
    let page = Shared::make_mut(page);
    let Some((first, mut second)) = page.divide() else { return };
    assert!(first > *from, "the page from {from} is divided at {first}");
    if deadlines.time_of(page).is_some() {
        deadlines.move_entries(|| {
            deadlines.refile(page);
            deadlines.refile(&mut second);
        });
    }
    insert_tightly(shard, index + 1, (first, Shared::new(second)));
    pages.fetch_add(1, Ordering::Relaxed);
}

/// Joins a page that has become small with a neighbour.
fn join(shard: &mut Shard, index: usize, Table { deadlines, pages, .. }: &Table) {
    for left in [Some(index), index.checked_sub(1)].into_iter().flatten() {
        let Some((_, right)) = shard.get(left + 1) else { continue };
        let right = Shared::clone(right);
        let is_joined = Shared::make_mut(&mut shard[left].1).join(&right);
        if is_joined {
            shard.remove(left + 1);
            pages.fetch_sub(1, Ordering::Relaxed);
            if deadlines.time_of(&right).is_some() {
                deadlines.move_entries(|| {
                    deadlines.unfile(Shared::make_mut(&mut { right }));
                    deadlines.refile(own(&mut shard[left].1));
                });
            }
            break;
        }
    }
    if shard.len() < shard.capacity() / 2 {
        shard.shrink_to(shard.len() + shard.len() / 8);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::atomic::AtomicBool;

    use bytes::Bytes;
    use fiber_runtime::sim::SplitMix64;
    use kv_values::value::Value;

    use super::*;
    use crate::keyspace::item::{Datum, Item};
    use crate::keyspace::page::Version;

    impl Table {
        fn set<T>(&self, hash: u64, key: &[u8], new: Version, keep: impl FnOnce(Held<'_>) -> T) -> Option<T> {
            self.put(hash, key, &Held::of(&new), |record| keep(record.held()))
        }

        fn get(&self, hash: u64, key: &[u8]) -> Option<Version> {
            self.read(hash, key, |held| held.version())
        }
    }

    /// A version whose value shows its revision.
    fn version(revision: u64, length: usize) -> Version {
        let item = Item {
            value: Value::String(Bytes::from(vec![revision as u8; length])),
            deadline: revision % 3 * revision,
        };
        (revision, Some(Datum { item, hash: None }))
    }

    fn plain((revision, datum): Version) -> (u64, Option<Item>) {
        (revision, datum.map(|datum| datum.item))
    }

    fn hashed_key(number: u64) -> (u64, Bytes) {
        let hash = ((number / (1 + number % 2)) % 800) << 47;
        let long = if number.is_multiple_of(19) { 1500 } else { number as usize % 7 };
        (hash, Bytes::from(format!("{number}{}", "k".repeat(long))))
    }

    type Model = BTreeMap<(u64, Bytes), (u64, Option<Item>)>;

    #[track_caller]
    fn assert_equal(table: &Table, model: &Model, from: u64) {
        let mut found = Vec::new();
        table.visit(from, |hash, key, held| {
            found.push((hash, Bytes::copy_from_slice(key), held.revision));
            true
        });
        let expected = model.range((from, Bytes::new())..);
        let expected: Vec<_> = expected.map(|((hash, key), held)| (*hash, key.clone(), held.0)).collect();
        assert_eq!(found, expected);
        assert_eq!(table.len(), model.len());
        for ((hash, key), held) in model {
            assert_eq!(table.get(*hash, key).map(plain).as_ref(), Some(held), "{hash:x} {key:?}");
        }
    }

    #[test]
    fn a_page_is_found_however_the_pages_are_spread() {
        let end = 1_u64 << SORT_KEY_BITS;
        for (from, step) in [(0, end / 100), (0, 2), (end - 200, 2)] {
            let firsts = [0].into_iter().chain((1..100).map(|page| from + page * step));
            let shard: Shard = firsts.map(|first| (first, Shared::default())).collect();
            for (page, (first, _)) in shard.iter().enumerate() {
                let last = shard.get(page + 1).map_or(end, |(next, _)| *next) - 1;
                assert_eq!((page_index(&shard, *first), page_index(&shard, last)), (page, page));
            }
        }
    }

    /// All keys are in two shards, so that their pages are divided and joined. Some have equal
    /// sort keys.
    #[test]
    fn a_table_agrees_with_a_model() {
        for seed in 1..=6 {
            let mut random = SplitMix64::new(seed);
            let table = Table::new();
            let mut model = Model::new();
            for revision in 2..=4000 {
                let (hash, key) = hashed_key(random.below(900));
                // It grows in the first half and shrinks in the second.
                if random.below(10) < if revision < 2000 { 8 } else { 3 } {
                    let version = match random.below(20) {
                        0 => (revision, None),
                        1 => version(revision, 3000),
                        _ => version(revision, random.below(60) as usize),
                    };
                    let old = table.set(hash, &key, version.clone(), |old| old.version());
                    assert_eq!(old.map(plain), model.insert((hash, key), plain(version)));
                } else if let Some(((hash, key), (revision, _))) = model.range((hash, key)..).next() {
                    let hash = *hash;
                    let key = key.clone();
                    let revision = *revision;
                    assert!(!table.remove(hash, &key, revision + 1), "seed {seed}: another revision");
                    assert!(table.remove(hash, &key, revision), "seed {seed}");
                    assert_eq!(table.get(hash, &key).map(plain), None, "seed {seed}");
                    model.remove(&(hash, key));
                }
                if revision % 400 == 0 {
                    assert_equal(&table, &model, random.below(800) << 47);
                }
            }
            for ((hash, key), (revision, _)) in &model {
                assert!(table.remove(*hash, key, *revision));
            }
            assert_equal(&table, &Model::new(), 0);
            let pages: usize = table.shards.iter().map(|shard| shard.lock(|shard| shard.len())).sum();
            assert_eq!(table.weight(), PAGE_RECORDS * pages, "seed {seed}");
            assert!(pages <= 2, "seed {seed}: {pages} pages of nothing");
        }
    }

    /// A large value is shared with its readers, and freed when it is replaced or removed.
    #[test]
    fn large_values_are_not_copied_and_are_freed() {
        let table = Table::new();
        let value = Bytes::from(vec![7; 5000]);
        let datum = Datum { item: Item::lasting(value.clone()), hash: Some(1) };
        let keys = [Bytes::from("a"), Bytes::from("b")];
        for key in &keys {
            assert_eq!(table.set(5, key, (1, Some(datum.clone())), |_| ()), None);
        }
        drop(datum);
        let (_, read) = table.get(5, b"a").unwrap();
        assert_eq!(read.unwrap().item.value.string().unwrap().as_ptr(), value.as_ptr());
        table.set(5, &keys[0], version(2, 1), |_| ());
        assert!(table.remove(5, &keys[1], 1));
        assert!(value.is_unique());
    }

    #[test]
    fn readers_beside_the_writer_find_every_key() {
        let table = Table::new();
        let key = |number: u64| (number << 50, Bytes::from(number.to_string()));
        for number in 0..200 {
            let (hash, key) = key(number * 5);
            table.set(hash, &key, version(1, 8), |_| ());
        }
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                kv_values::tunable::use_small_limits();
                let mut rounds = 0;
                while !stop.load(Ordering::Relaxed) || rounds == 0 {
                    let mut lasting = 0;
                    table.visit(0, |hash, _, _| {
                        lasting += u64::from((hash >> 50).is_multiple_of(5));
                        true
                    });
                    assert_eq!(lasting, 200);
                    for number in 0..200 {
                        let (hash, key) = key(number * 5);
                        table.prefetch(&[hash, hash + 1, u64::MAX]);
                        let (revision, item) = plain(table.get(hash, &key).expect("it is never removed"));
                        assert_eq!(item.unwrap().value.string().unwrap()[..], [revision as u8; 8]);
                    }
                    rounds += 1;
                }
            });
            let mut random = SplitMix64::new(3);
            for revision in 2..20_000 {
                let number = random.below(1000);
                let (hash, key) = key(number);
                let held = table.get(hash, &key).map(|(revision, _)| revision);
                match held.filter(|_| !number.is_multiple_of(5)) {
                    Some(held) => assert!(table.remove(hash, &key, held)),
                    None => {
                        table.set(hash, &key, version(revision, 8), |_| ());
                    }
                }
            }
            stop.store(true, Ordering::Relaxed);
            reader.join().unwrap();
        });
    }
}
