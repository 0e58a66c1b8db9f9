//! Finds the keys of a table that are due, through its [expiry index](crate::keyspace::deadlines).

use std::ops::Bound;

use fiber_runtime::cache::prefetch;
use kv_protocol::command::position::hash;
use kv_values::tunable::Tunable;
use kv_values::value::Shared;

use super::{PREFETCH_KEYS, Table, own, page_index, sort_key};
use crate::keyspace::due::{Entry, parts};
use crate::keyspace::page::{Held, Page};

/// With more stale entries, [`Table::refresh`] replaces some. The search for the next expired key
/// passes them all at worst, in about a microsecond each.
const MAX_STALE_ENTRIES: Tunable = Tunable::new(4096, &[2, 0, 4096]);

/// The pages that are searched, and those that are only passed, in one turn.
const SEARCHED_PAGES: usize = 64;
const PASSED_PAGES: usize = 2048;

impl Table {
    /// No key or field expires before this time; `u64::MAX` if none has a deadline.
    #[inline]
    pub(crate) fn first_due(&self) -> u64 {
        self.deadlines.first()
    }

    /// Returns the entry of the key that expires next, if it is due until `time`. No stale entry is
    /// due then, or comes before it. It may yield.
    pub(crate) fn next_due(&self, time: u64) -> Option<Entry> {
        let mut searched = 0_usize;
        while self.deadlines.first() <= time {
            let first = self.deadlines.entries.first(|entry| Entry::from(entry))?;
            let was_stale = self.refile_if_stale(hash(parts(&first).1));
            if !was_stale {
                return Some(first);
            }
            searched += 1;
            if searched.is_multiple_of(SEARCHED_PAGES) {
                fiber_runtime::yield_now();
            }
        }
        None
    }

    /// Returns whether the entry of the page with this hash was stale.
    fn refile_if_stale(&self, hash: u64) -> bool {
        self.shard(hash).lock(|shard| {
            let index = page_index(shard, sort_key(hash));
            let is_stale = self.deadlines.is_stale(&shard[index].1);
            if is_stale {
                self.deadlines.refile(own(&mut shard[index].1));
            }
            is_stale
        })
    }

    /// Prefetches some keys that are likely to expire next and until `time`. `each` gets them, too.
    pub(crate) fn prefetch_due(&self, time: u64, mut each: impl FnMut(&[u8])) {
        let mut hashes = [0; PREFETCH_KEYS];
        let mut count = 0;
        self.deadlines.entries.visit(Bound::Unbounded, |entry| {
            let (due, key) = parts(entry);
            if due <= time {
                each(key);
                hashes[count] = hash(key);
                count += 1;
            }
            due <= time && count < PREFETCH_KEYS
        });
        self.prefetch(&hashes[..count]);
        self.prefetch_step(&hashes[..count], &mut [0; PREFETCH_KEYS], |shard, sort_key, _| {
            shard[page_index(shard, sort_key)].1.earliest.name.as_deref().into_iter().for_each(prefetch);
        });
    }

    /// If too many entries are stale, replaces those of some pages from the hash `cursor` on, and
    /// returns the next cursor.
    pub(crate) fn refresh(&self, cursor: u64) -> Option<u64> {
        if self.deadlines.stale_entries() <= MAX_STALE_ENTRIES.get() {
            return None;
        }
        let mut stale = Vec::new();
        let mut passed = 0;
        let mut next = 0;
        self.visit_pages(cursor, false, |base, from, page| {
            let hash = base | from << super::UNUSED_BITS;
            if passed == PASSED_PAGES || stale.len() == SEARCHED_PAGES {
                next = hash;
                return false;
            }
            passed += 1;
            stale.extend(self.deadlines.is_stale(page).then_some(hash));
            true
        });
        for hash in stale {
            self.refile_if_stale(hash);
        }
        Some(next)
    }

    /// Calls `visit` for each key that is due until `time`, until it returns false. It passes all
    /// pages, and may yield.
    pub(crate) fn visit_all_due(&self, time: u64, mut visit: impl FnMut(&[u8], Held<'_>) -> bool) {
        let mut passed = 0_usize;
        self.visit_pages(0, false, |_, from, page| {
            passed += 1;
            if passed.is_multiple_of(PASSED_PAGES) {
                fiber_runtime::yield_now();
            }
            self.deadlines.time_of(page).is_none_or(|first| first > time)
                || self.visit_due_in(page, from, time, &mut visit)
        });
    }

    /// As [`Table::visit_all_due`], but passes only the pages that are due, the earliest first.
    /// Returns false if the writer has moved entries meanwhile: a page may then have been skipped
    /// or repeated.
    pub(crate) fn visit_first_due(&self, time: u64, mut visit: impl FnMut(&[u8], Held<'_>) -> bool) -> bool {
        self.deadlines.is_steady_during(|| {
            self.deadlines.entries.visit(Bound::Unbounded, |entry| {
                parts(entry).0 <= time && self.visit_due_in(&self.page_of(entry), 0, time, &mut visit)
            });
        })
    }

    /// Calls `visit` for the keys of a random page that are due at any time.
    pub(crate) fn visit_some_due(&self, mut visit: impl FnMut(&[u8], Held<'_>) -> bool) {
        if let Some(entry) = self.deadlines.entries.sample() {
            self.visit_due_in(&self.page_of(&entry), 0, u64::MAX, &mut visit);
        }
    }

    fn page_of(&self, entry: &[u8]) -> Shared<Page> {
        let hash = hash(parts(entry).1);
        self.shard(hash).lock(|shard| Shared::clone(&shard[page_index(shard, sort_key(hash))].1))
    }

    fn visit_due_in(
        &self,
        page: &Page,
        from: u64,
        time: u64,
        visit: &mut impl FnMut(&[u8], Held<'_>) -> bool,
    ) -> bool {
        page.prefetch_records();
        page.visit(from, |_, key, held| !(1..=time).contains(&self.deadlines.due(&held)) || visit(key, held))
    }
}
