//! The keys of one database: what they hold now, and what they held as long as a reader may ask for
//! it.
//!
//! ```text
//!   newest (by hash)          "a": 9 "x"      "b": 7 removed      "c": 5 "u"
//!   recent, past, preserved   "a": 4 "w"      "b": 2 "v"
//!   a read at revision 6:     "a" holds "w"   "b" holds "v"       "c" holds "u"
//! ```
//!
//! The writer copies a value to the recent ones before it replaces it, so a reader that finds a
//! version which is too new always finds the one before. With the next publication most recent
//! values are useless. Those that a brief reader needs move to the past, and those that only long
//! pins need are preserved. A value enters its next place before it leaves the former one.

use std::fmt;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::KeyPage;
use kv_protocol::command::position::{POSITION_BITS, hash};
use kv_protocol::command::read::KeyPageBuilder;
use kv_protocol::command::reserved::RESERVED_DATABASE;
use kv_values::keyset::KeySet;
use kv_values::value::Mover;

use super::footprint::Footprint;
use super::horizon::Horizon;
use super::item::{Datum, Item};
use super::key::HashedKey;
use super::names::Names;
use super::page::{Held, HeldValue, Version};
use super::past::Past;
use super::preserved::Preserved;
use super::recent::{Moved, Recent};
use super::table::{PREFETCH_KEYS, Pages, Table, TableCursor};
use super::usage::{Profile, Usage};

/// The keys that a walk passes between two yields. Many flushed keys that are still in memory may
/// lie between two live ones.
const TURN_KEYS: usize = 4096;

/// More keys are not prefetched at once: the first ones would leave the cache before their use.
pub(crate) const MAX_PREFETCHED_KEYS: usize = 512;

/// The keys that the last walk of a pin visits between two reports of its progress.
const PASS_KEYS: usize = 128;

/// The keys of one database.
///
/// # Invariants
/// - `newest` has all keys that exist at a revision which can be read, and maybe others.
/// - A key whose replaced value a reader can see has a record in `newest`, if only a tombstone.
/// - If no place has a value of a key for a revision that can be read, the key did not exist then.
pub struct Database {
    newest: Table,
    /// Values that were replaced a moment ago.
    recent: Recent,
    /// Values that were replaced before.
    past: Past,
    preserved: Preserved,
    names: Names,
    /// The newest revision that has removed all keys at once. Versions before it are removed later,
    /// see [`Database::sweep`].
    emptied: AtomicU64,
    /// All such revisions that a reader may need, in ascending order.
    emptied_before: Spin<Vec<u64>>,
    pass: Spin<Option<Pass>>,
}

/// The progress of the last walk of a pin.
#[derive(Clone, Copy)]
struct Pass {
    revision: u64,
    /// The pin needs no key any more whose hash is below this one.
    reached: u64,
}

/// What an insertion has replaced.
#[derive(Default)]
pub(crate) struct Replaced {
    /// The share of the value, if the key existed.
    pub(crate) share: Option<Share>,
    /// The memory of the value, if it was flushed and not swept yet.
    pub(crate) flushed_bytes: u64,
    /// Whether [`Database::settle`] is to be called before the next change.
    pub(crate) must_settle: bool,
}

/// What a key adds to the counts and the hash of its database.
pub(crate) struct Share {
    pub(crate) bytes: u64,
    /// See [`Footprint::bytes`].
    pub(crate) memory_bytes: u64,
    pub(crate) deadline: u64,
    pub(crate) hash: u64,
}

/// A replaced value that a reader may still need.
#[derive(Debug)]
pub(crate) struct Retained {
    hash: u64,
    key: Arc<[u8]>,
    pub(crate) revision: u64,
    pub(crate) replaced_at: u64,
}

/// What one step through an emptied database has done.
#[derive(Default)]
pub(crate) struct Swept {
    /// The hash to go on from; `None` at the end.
    pub(crate) next: Option<u64>,
    pub(crate) freed_bytes: u64,
}

/// The next keys of a walk, which are prefetched together.
#[derive(Default)]
struct Gathered {
    bytes: Vec<u8>,
    /// Where each key is in `bytes`.
    keys: Vec<Range<usize>>,
    hashes: Vec<u64>,
}

impl Gathered {
    fn push(&mut self, key: &[u8]) {
        self.keys.push(self.bytes.len()..self.bytes.len() + key.len());
        self.bytes.extend_from_slice(key);
        self.hashes.push(hash(key));
    }

    /// Removes all keys. Calls `visit` for each with its hash, until it returns false.
    fn drain(&mut self, mut visit: impl FnMut(u64, &[u8]) -> bool) -> bool {
        let mut all = self.hashes.drain(..).zip(self.keys.drain(..));
        let goes_on = all.all(|(hash, key)| visit(hash, &self.bytes[key]));
        self.bytes.clear();
        goes_on
    }
}

impl Database {
    pub(crate) fn new(number: u8) -> Database {
        Database {
            newest: Table::new(),
            recent: Recent::new(),
            past: Past::new(),
            preserved: Preserved::default(),
            names: Names::new(number == RESERVED_DATABASE),
            emptied: AtomicU64::new(0),
            emptied_before: Spin::new(Vec::new()),
            pass: Spin::default(),
        }
    }

    /// Versions in memory.
    pub(crate) fn versions(&self) -> usize {
        self.newest.len() + self.recent.len() + self.past.len() + self.preserved.len()
    }

    /// The memory of the replaced versions that readers still need.
    pub(crate) fn past_bytes(&self) -> u64 {
        self.past.memory_bytes() as u64 + self.preserved.memory_bytes()
    }

    /// The newest versions, among which [expiry](Table::next_due) finds its keys.
    #[inline]
    pub(crate) fn table(&self) -> &Table {
        &self.newest
    }

    /// Returns a random key. It may have changed or be gone.
    pub(super) fn sample(&self) -> Option<Bytes> {
        self.newest.sample().map(Bytes::from)
    }

    /// Returns about `count` random keys that have a deadline, or whose fields have one.
    pub fn sample_expiring(&self, count: usize) -> Vec<Bytes> {
        let mut keys = Vec::with_capacity(count);
        for _ in 0..count {
            self.newest.visit_some_due(|key, _| {
                keys.push(Bytes::copy_from_slice(key));
                true
            });
            if keys.len() >= count {
                break;
            }
        }
        keys
    }

    /// Calls `visit` for all keys, or for those with a TTL, and maybe for others, until it returns
    /// false.
    pub fn visit_names(&self, needs_ttl: bool, mut visit: impl FnMut(&[u8]) -> bool) {
        if needs_ttl {
            self.newest.visit_all_due(u64::MAX, |key, _| visit(key));
        } else {
            self.newest.visit(0, |_, key, _| visit(key));
        }
    }

    /// Calls `visit` for the newest keys among `records` records from the hash `cursor` on, until
    /// it returns false. The first hash follows the last one. Returns the next cursor.
    pub fn visit_profiles(
        &self,
        cursor: u64,
        records: usize,
        mut visit: impl FnMut(&[u8], Profile) -> bool,
    ) -> u64 {
        let mut left = records.min(self.newest.len());
        let next = [cursor, 0].into_iter().find_map(|from| {
            let mut next = None;
            self.newest.visit_usages(from, |hash, record, usage| {
                if left == 0 {
                    next = Some(hash);
                    return false;
                }
                let goes_on = self.resolve_newest(record.held(), u64::MAX, |revision, held| {
                    visit(record.key(), held.profile(usage, revision))
                });
                left = if goes_on == Some(false) { 0 } else { left - 1 };
                true
            });
            next
        });
        next.unwrap_or(0)
    }

    /// Returns the profile of a key at a revision, with its present usage.
    pub(super) fn profile(&self, key: HashedKey<'_>, at: u64) -> Option<Profile> {
        let read = |revision, held: HeldValue<'_>| held.profile(Usage::UNKNOWN, revision);
        let (usage, newest) = self.newest.read_usage(key.hash, key.bytes, |newest, usage| {
            (usage, (newest.revision <= at).then(|| self.resolve_newest(newest, at, read)))
        })?;
        let profile = newest.unwrap_or_else(|| self.resolve_replaced(key.bytes, at, read))?;
        Some(Profile { usage, ..profile })
    }

    /// Changes the usage of a key, if it has a record.
    #[inline(never)]
    pub(crate) fn change_usage(&self, key: HashedKey<'_>, change: impl FnOnce(Usage) -> Usage) {
        self.newest.change_usage(key.hash, key.bytes, change);
    }

    /// The last revision until `at` that has removed all keys: older versions are gone then.
    #[inline]
    fn emptied(&self, at: u64) -> u64 {
        match self.emptied.load(Ordering::Acquire) {
            newest if newest <= at => newest,
            _ => self.emptied_earlier(at),
        }
    }

    #[cold]
    fn emptied_earlier(&self, at: u64) -> u64 {
        self.emptied_before.lock(|all| all.iter().rev().find(|one| **one <= at).copied().unwrap_or(0))
    }

    /// Calls `read` with the value of a key at a revision, if it has one, and with the revision
    /// that has set it. `read` runs under a lock.
    #[inline(always)]
    pub(crate) fn read<T>(
        &self,
        key: HashedKey<'_>,
        at: u64,
        read: impl FnOnce(u64, HeldValue<'_>) -> T,
    ) -> Option<T> {
        // Without a record the key has no past either that could still be read.
        let found = self.newest.read(
            key.hash,
            key.bytes,
            #[inline(always)]
            |newest| {
                if newest.revision <= at { Ok(self.resolve_newest(newest, at, read)) } else { Err(read) }
            },
        )?;
        found.unwrap_or_else(|read| self.resolve_replaced(key.bytes, at, read))
    }

    /// Calls `read` with the value of a key at revision `at`, and with the revision that has set
    /// it. The caller has the key's `newest` record, so `read` runs without a lock.
    #[inline(always)]
    fn resolve<T>(
        &self,
        key: &[u8],
        newest: Held<'_>,
        at: u64,
        read: impl FnOnce(u64, HeldValue<'_>) -> T,
    ) -> Option<T> {
        if newest.revision <= at {
            self.resolve_newest(newest, at, read)
        } else {
            self.resolve_replaced(key, at, read)
        }
    }

    #[inline(always)]
    fn resolve_newest<T>(
        &self,
        newest: Held<'_>,
        at: u64,
        read: impl FnOnce(u64, HeldValue<'_>) -> T,
    ) -> Option<T> {
        let value = newest.string?;
        if newest.revision >= self.emptied(at) { Some(read(newest.revision, value)) } else { None }
    }

    #[cold]
    fn resolve_replaced<T>(
        &self,
        key: &[u8],
        at: u64,
        read: impl FnOnce(u64, HeldValue<'_>) -> T,
    ) -> Option<T> {
        let (revision, datum) = self.replaced(key, at)?;
        Some(read(revision, HeldValue::of(&datum)))
    }

    /// What a key held at a revision before its newest version, and since when.
    fn replaced(&self, key: &[u8], at: u64) -> Option<(u64, Datum)> {
        let hash = hash(key);
        let (revision, datum) = self
            .recent
            .get(hash, key, at)
            .or_else(|| self.past.get(hash, key, at))
            .or_else(|| self.preserved.get(at, HashedKey { bytes: key, hash }))?;
        (revision >= self.emptied(at)).then_some((revision, datum?))
    }

    /// The sizes of what a key holds at a revision, without a copy of it.
    pub(crate) fn footprint<'k>(&self, key: impl Into<HashedKey<'k>>, at: u64) -> Option<Footprint> {
        self.read(key.into(), at, |_, held| held.footprint())
    }

    /// What a key holds at a revision, with the revision that has set it.
    #[inline]
    pub(crate) fn get<'k>(&self, key: impl Into<HashedKey<'k>>, at: u64) -> Option<(u64, Datum)> {
        self.read(key.into(), at, |revision, string| (revision, string.datum()))
    }

    /// Whether keys that are about to be read are worth a prefetch.
    pub(super) fn has_slow_lookups(&self) -> bool {
        self.newest.has_slow_lookups()
    }

    /// Loads the records of keys into the cache, which are about to be read.
    pub fn prefetch(&self, mut keys: impl Iterator<Item = impl AsRef<[u8]>>) {
        if !self.has_slow_lookups() {
            return;
        }
        // The waits of a single key cannot overlap, so it is not worth its hash.
        if let [Some(first), Some(second)] = [keys.next(), keys.next()] {
            self.prefetch_hashes([first, second].into_iter().chain(keys).map(|key| hash(key.as_ref())));
        }
    }

    /// Loads the records of the keys with these hashes into the CPU cache.
    pub(crate) fn prefetch_hashes(&self, hashes: impl Iterator<Item = u64>) {
        if !self.newest.exceeds_cache() {
            return;
        }
        let mut group = [0; PREFETCH_KEYS];
        let mut count = 0;
        hashes.take(MAX_PREFETCHED_KEYS).for_each(|hash| {
            group[count] = hash;
            count += 1;
            if count == PREFETCH_KEYS {
                self.newest.prefetch(&group);
                count = 0;
            }
        });
        self.newest.prefetch(&group[..count]);
    }

    /// Calls `visit` for the keys of a revision in ascending order, until it returns false. It may
    /// have to [sort](super::names) all keys first.
    pub(crate) fn visit(
        &self,
        from: Bound<&[u8]>,
        at: u64,
        visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        self.visit_sorted(&self.names.of(&self.newest), from, at, visit);
    }

    /// Calls `visit` for the keys with `prefix` at revision `at`, and maybe for others, in any
    /// order, until it returns false.
    pub(crate) fn visit_prefix(
        &self,
        prefix: &[u8],
        at: u64,
        mut visit: impl FnMut(&[u8], HeldValue<'_>) -> bool,
    ) {
        let sorted = if prefix.is_empty() { None } else { self.names.for_search() };
        match sorted {
            Some(keys) => self.visit_sorted(&keys, Bound::Included(prefix), at, |key, _, held| {
                key.starts_with(prefix) && visit(key, held)
            }),
            None => self.visit_stored(at, false, |key, _, held| visit(key, held)),
        }
    }

    /// Builds the index of [names](super::names) if searches have asked for it. It may yield.
    pub(super) fn index_names(&self) {
        self.names.build_if_wanted(&self.newest);
    }

    fn visit_sorted(
        &self,
        keys: &KeySet,
        from: Bound<&[u8]>,
        at: u64,
        mut visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        let mut visit_all = |gathered: &mut Gathered| {
            self.newest.prefetch(&gathered.hashes);
            gathered.drain(|hash, key| {
                let resolve = |newest: Held<'_>| {
                    self.resolve(key, newest, at, |revision, held| visit(key, revision, held))
                };
                self.newest.visit_one(hash, key, resolve).flatten().unwrap_or(true)
            })
        };
        let mut gathered = Gathered::default();
        let mut visited = 0_usize;
        keys.visit(from, |key| {
            visited += 1;
            if visited.is_multiple_of(TURN_KEYS) {
                fiber_runtime::yield_now();
            }
            gathered.push(key);
            // The first groups are small, because many walks end early.
            let is_due = visited.is_multiple_of(PREFETCH_KEYS) || visited.is_power_of_two();
            !is_due || visit_all(&mut gathered)
        });
        visit_all(&mut gathered);
    }

    /// Calls `visit` for all keys of revision `at` with their values, until it returns false. The
    /// keys come in the order of their hashes, which needs no lookups.
    ///
    /// If it `is_last` use of a long pin, no value is preserved for the keys that it has visited.
    /// [`Database::end_pass`] must follow before the pin ends.
    pub(crate) fn visit_stored(
        &self,
        at: u64,
        is_last: bool,
        mut visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        let mut visited = 0_usize;
        self.newest.visit(0, |hash, key, newest| {
            if is_last && visited.is_multiple_of(PASS_KEYS) {
                self.pass.lock(|pass| *pass = Some(Pass { revision: at, reached: hash }));
            }
            visited += 1;
            if visited.is_multiple_of(TURN_KEYS) {
                fiber_runtime::yield_now();
            }
            self.resolve(key, newest, at, |revision, held| visit(key, revision, held)).unwrap_or(true)
        });
    }

    /// Calls `visit` for the keys of a revision from a hash on. `is_enough` gets the number of
    /// records so far. Returns the hash to go on from; `None` at the end.
    pub(crate) fn visit_from(
        &self,
        from: u64,
        at: u64,
        is_enough: impl Fn(usize) -> bool,
        mut visit: impl FnMut(&[u8], u64, HeldValue<'_>),
    ) -> Option<u64> {
        let mut visited = 0;
        let mut last = from;
        let mut next = None;
        self.newest.visit(from, |hash, key, newest| {
            if is_enough(visited) && hash > last {
                next = Some(hash);
                return false;
            }
            visited += 1;
            last = hash;
            if visited.is_multiple_of(2 * TURN_KEYS) {
                fiber_runtime::yield_now();
            }
            self.resolve(key, newest, at, |revision, held| visit(key, revision, held));
            true
        });
        next
    }

    /// Forgets the progress of a pin of `revision`, so that it does not apply to another one.
    pub(crate) fn end_pass(&self, revision: u64) {
        self.pass.lock(|pass| pass.take_if(|pass| pass.revision == revision));
    }

    /// Sets what a key holds since a revision, or marks it as removed. `share` computes the share
    /// of the value that this replaces.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn put(
        &self,
        HashedKey { bytes: key, hash }: HashedKey<'_>,
        new: &Held<'_>,
        share: impl FnOnce(u64, HeldValue<'_>) -> Share,
    ) -> Replaced {
        let revision = new.revision;
        let found = self.newest.put(
            hash,
            key,
            new,
            #[inline(always)]
            |record| {
                let held = record.held();
                let below = held.revision;
                assert!(below < revision, "entry {revision} finds its key at revision {below}");
                let Some(old) = held.string else { return Replaced::default() };
                let must_settle = !self.recent.push(hash, record, revision);
                if below < self.emptied(revision) {
                    std::hint::cold_path();
                    return Replaced {
                        share: None,
                        flushed_bytes: old.footprint().bytes(0, key),
                        must_settle,
                    };
                }
                Replaced { share: Some(share(below, old)), flushed_bytes: 0, must_settle }
            },
        );
        found.unwrap_or_else(|| {
            // No reader can see this version before it is published.
            self.names.note(key, true);
            Replaced::default()
        })
    }

    /// Gives a key another form of the value that it holds since `revision`. Readers of any
    /// revision may find either.
    pub(crate) fn exchange(&self, key: HashedKey<'_>, revision: u64, value: HeldValue<'_>) {
        let new = Held { revision, string: Some(value) };
        let former = self.newest.put(key.hash, key.bytes, &new, |record| record.held().revision);
        assert_eq!(former, Some(revision), "only the newest version is exchanged");
    }

    /// Removes recent values, and keeps those that a reader may need. `moved` is called for each
    /// that enters the past. A few stay while a brief reader needs them: it ends soon.
    #[inline]
    pub(crate) fn settle(&self, horizon: &Horizon, moved: impl FnMut(Retained)) {
        if self.recent.len() > 0 {
            self.settle_recent(horizon, moved);
        }
    }

    #[inline(never)]
    fn settle_recent(&self, horizon: &Horizon, mut moved: impl FnMut(Retained)) {
        let count = self.recent.due(horizon);
        for index in self.recent.needed(count, horizon) {
            let old = self.recent.copy(index);
            let Moved { hash, ref key, ref version, replaced_at } = old;
            if horizon.sees_briefly(version.0, replaced_at) {
                let bytes = version.1.as_ref().map_or(0, |datum| self.unshared_bytes(key, &datum.item));
                moved(Retained { hash, key: Arc::clone(key), revision: version.0, replaced_at });
                self.past.insert(old, bytes);
            } else {
                self.preserve(HashedKey { bytes: key, hash }, version, replaced_at, horizon);
            }
        }
        self.recent.remove_first(count);
    }

    /// Takes a value out of the past, which no brief reader can see any more.
    pub(crate) fn retire(&self, value: &Retained, horizon: &Horizon) {
        let Retained { hash, ref key, revision, replaced_at } = *value;
        if horizon.sees(revision, replaced_at) {
            let version = self.past.get(hash, key, revision).expect("a value is retired once");
            self.preserve(HashedKey { bytes: key, hash }, &version, replaced_at, horizon);
        }
        self.past.remove(hash, key, revision);
    }

    /// Keeps a value for each long pin that still needs it.
    fn preserve(&self, key: HashedKey<'_>, version: &Version, replaced_at: u64, horizon: &Horizon) {
        let held = Held::of(version);
        for at in horizon.long_pinned(held.revision, replaced_at) {
            if self.needed_from(at, horizon).is_some_and(|first| key.hash >= first) {
                let bytes = held.string.map_or(0, |value| self.preserved_bytes(key.bytes, value));
                self.preserved.insert(at, key, &held, bytes);
            }
        }
    }

    /// The first hash that the long pins of a revision still need. `None` if there is no such pin.
    fn needed_from(&self, revision: u64, horizon: &Horizon) -> Option<u64> {
        let pass = self.pass.lock(|pass| *pass).filter(|pass| pass.revision == revision);
        match (horizon.long_pins(revision), pass) {
            (0, _) => None,
            (1, Some(pass)) => Some(pass.reached),
            _ => Some(0),
        }
    }

    /// Frees up to `limit` of the preserved values that no pin needs any more, and the tombstones
    /// that have stayed for them.
    #[inline]
    pub(crate) fn release(&self, horizon: &Horizon, limit: usize) {
        if self.preserved.len() > 0 {
            self.release_preserved(horizon, limit);
        }
    }

    #[cold]
    fn release_preserved(&self, horizon: &Horizon, limit: usize) {
        let mut left = limit;
        while left > 0 {
            let step = left.min(TURN_KEYS);
            let keys = self.preserved.release(
                step,
                |revision| self.needed_from(revision, horizon),
                |key, value| self.preserved_bytes(key, value),
            );
            for key in &keys {
                let removal = |newest: Held<'_>| newest.string.is_none().then_some(newest.revision);
                // The garbage queue still has a later tombstone, and one that leads to the past.
                if let Some(Some(revision)) = self.newest.read(hash(key), key, removal)
                    && revision <= horizon.brief
                {
                    self.remove_tombstone(key[..].into(), revision);
                }
            }
            if keys.len() < step {
                return;
            }
            left -= step;
            fiber_runtime::yield_now();
        }
    }

    /// The memory that a value takes while it is preserved.
    fn preserved_bytes(&self, key: &[u8], value: HeldValue<'_>) -> u64 {
        let mut footprint = value.footprint();
        if let (Some(_), Some(datum)) = (footprint.tree_bytes, value.datum) {
            footprint.tree_bytes = Some(self.unshared_bytes(key, &datum.item));
        }
        footprint.bytes(0, key)
    }

    /// The memory that a replaced value certainly does not share with the present one.
    fn unshared_bytes(&self, key: &[u8], old: &Item) -> usize {
        let Some(tree_bytes) = old.value.tree_bytes() else { return old.value.len() };
        tree_bytes.saturating_sub(self.footprint(key, u64::MAX).and_then(|new| new.tree_bytes).unwrap_or(0))
    }

    /// Adds keys of a snapshot to a database that has no other keys. False if one comes twice.
    pub(crate) fn load(&self, pages: Pages) -> bool {
        self.newest.load(pages)
    }

    /// Adds one of these keys to the index of [names](super::names), if there is one.
    pub(crate) fn load_name(&self, key: &[u8]) {
        self.names.note(key, true);
    }

    /// Removes the mark of a removed key. No brief reader can see a version before it. If a long
    /// pin can, it stays until [`Database::release`]. Returns false if it must be tried again,
    /// because the past has a value that is not retired yet.
    pub(crate) fn remove_tombstone(
        &self,
        HashedKey { bytes: key, hash }: HashedKey<'_>,
        revision: u64,
    ) -> bool {
        if self.past.has(hash, key) {
            return self.newest.read(hash, key, |newest| newest.revision) != Some(revision);
        }
        if !self.preserved.has(HashedKey { bytes: key, hash }) {
            let was_newest = self.newest.remove(hash, key, revision);
            if was_newest {
                self.names.note(key, false);
            }
        }
        true
    }

    /// Removes all keys at a revision, in constant time. Readers of earlier revisions still see
    /// them. `horizon` is the oldest revision that can be read.
    pub(crate) fn empty(&self, revision: u64, horizon: u64) {
        self.emptied_before.lock(|all| {
            let needed = all.iter().rposition(|one| *one <= horizon).unwrap_or(0);
            all.drain(..needed);
            all.push(revision);
        });
        self.newest.deadlines.flush(revision);
        let former = self.emptied.swap(revision, Ordering::Release);
        assert!(former <= revision, "entry {revision} empties a database after entry {former}");
    }

    /// Removes keys that were set before `before`, the revision that has emptied the database: no
    /// reader can see them any more. Looks at `limit` keys from a hash on.
    pub(crate) fn sweep(&self, from: u64, before: u64, limit: usize) -> Swept {
        let (old, swept) = self.select(from, limit, |_, held| held.revision < before);
        old.into_iter().for_each(|(key, revision)| self.remove_flushed(&key, revision));
        swept
    }

    /// Frees the flushed keys that no reader sees, while a pin is older than the last flush. A
    /// record that leads to an older value stays, without its own value.
    pub(crate) fn sweep_unseen(&self, from: u64, horizon: &Horizon, limit: usize) -> Swept {
        let emptied = self.emptied(u64::MAX);
        let is_needed = |key: &[u8], revision| {
            let key = HashedKey::from(key);
            revision > horizon.brief || self.past.has(key.hash, key.bytes) || self.preserved.has(key)
        };
        let (old, swept) = self.select(from, limit, |key, Held { revision, string }| {
            revision < emptied
                && !horizon.sees(revision, emptied)
                && string.is_some_and(|it| it.bytes() > 0 || !is_needed(key, revision))
        });
        for (key, revision) in old {
            if is_needed(&key, revision) {
                let empty = Held { revision, string: Some(HeldValue::string(&[], 0)) };
                self.newest.put(hash(&key), &key, &empty, |_| ());
            } else {
                self.remove_flushed(&key, revision);
            }
        }
        swept
    }

    fn remove_flushed(&self, key: &[u8], revision: u64) {
        let is_removed = self.newest.remove(hash(key), key, revision);
        assert!(is_removed, "a key of revision {revision} has changed during a sweep");
        self.names.note(key, false);
    }

    /// Returns the keys and revisions that `is_dead` chooses among `limit` records from a hash on.
    fn select(
        &self,
        from: u64,
        limit: usize,
        is_dead: impl Fn(&[u8], Held<'_>) -> bool,
    ) -> (Vec<(Bytes, u64)>, Swept) {
        let mut left = limit;
        let mut dead = Vec::new();
        let mut swept = Swept::default();
        self.newest.visit(from, |hash, key, held| {
            if left == 0 {
                swept.next = Some(hash);
                return false;
            }
            left -= 1;
            if is_dead(key, held) {
                swept.freed_bytes += held.string.map_or(0, |value| value.footprint().bytes(0, key));
                dead.push((Bytes::copy_from_slice(key), held.revision));
            }
            true
        });
        (dead, swept)
    }

    /// A page of about `limit` keys in the order of their positions, from `position` on. `exists`
    /// says which of them to take. The others count, too, so that the cost of a page has a bound,
    /// unless the page `is_exact`: which of them are still there differs between the nodes.
    ///
    /// `exists` also learns whether the key has a value without any deadline at the revision `at`.
    pub(crate) fn scan(
        &self,
        position: u64,
        limit: u32,
        at: u64,
        is_exact: bool,
        exists: impl Fn(&[u8], bool) -> bool,
    ) -> KeyPage {
        const UNUSED_BITS: u32 = 64 - POSITION_BITS;
        let mut page = KeyPageBuilder::new(limit);
        let mut visited = 0_usize;
        self.newest.visit(position << UNUSED_BITS, |hash, key, newest| {
            visited += 1;
            if visited.is_multiple_of(TURN_KEYS) {
                fiber_runtime::yield_now();
            }
            let is_lasting = self.resolve(key, newest, at, |_, held| held.due() == 0).unwrap_or(false);
            let exists = exists(key, is_lasting);
            if is_exact && !exists {
                return true;
            }
            page.push(hash >> UNUSED_BITS, || exists.then(|| Box::<[u8]>::from(key).into()))
        });
        page.finish()
    }
}

/// How far defragmentation has come in a database. An index has the lower bound of its next block.
pub(super) enum MoveCursor {
    Table(TableCursor),
    Deadlines(Vec<u8>),
    Names(Vec<u8>),
}

impl Default for MoveCursor {
    fn default() -> MoveCursor {
        MoveCursor::Table(TableCursor::default())
    }
}

/// Defragmentation.
impl Database {
    /// Moves some of the chosen blocks. Returns whether the database has more.
    pub(super) fn relocate(&self, cursor: &mut MoveCursor, mover: &mut Mover<'_>) -> bool {
        let (has_more, next) = match cursor {
            MoveCursor::Table(from) => (self.newest.relocate(from, mover), MoveCursor::Deadlines(Vec::new())),
            MoveCursor::Deadlines(from) => {
                (self.newest.deadlines.entries.relocate(from, mover), MoveCursor::Names(Vec::new()))
            }
            MoveCursor::Names(from) => {
                return self.names.peek().is_some_and(|keys| keys.relocate(from, mover));
            }
        };
        if !has_more {
            *cursor = next;
        }
        true
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("versions", &self.versions()).finish_non_exhaustive()
    }
}
