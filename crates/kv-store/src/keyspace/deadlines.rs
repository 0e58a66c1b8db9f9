//! The expiry index: the pages of a table, in the order of their [earliest](Earliest) keys.
//!
//! ```text
//!   index    (10, "c")            (12, "x") stale      (15, "m")
//!   pages    a 31, c 10, d 14     x 90, y 20           k, m 15
//! ```
//!
//! All nodes remove keys in the order of their deadlines and names, which is part of the state
//! machine. The index is not: it only finds the next key in that order.
//!
//! A write seldom gives a key the earliest deadline of its page, so most writes leave the index
//! alone. If the earliest key goes or gets a later deadline, its entry stays and is *stale*. The
//! page is searched again when the time of that entry comes, or before if many entries are stale.
//!
//! An index of all keys would cost each write two searches in cold memory. An index of the keys
//! that are due soon would have to sort all keys at once after a jump of the clock.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, fence};

use kv_values::keyset::KeySet;

use super::due::{Earliest, entry, parts};
use super::page::{Held, Page};

/// Only the writer changes the index, under the lock of the page that it passes. The atomics
/// publish nothing, except for the counts of moves.
///
/// # Invariants
/// - Each page with a key that is due has one entry, and there is no other entry.
/// - The name of an entry belongs into its page, and no key of that page comes before the entry.
/// - An entry that is not stale has the name and the time of a key.
pub(super) struct Deadlines {
    pub(super) entries: KeySet,
    /// The time of the first entry; `u64::MAX` if there is none.
    first: AtomicU64,
    /// The number of stale entries.
    stale: AtomicUsize,
    flushes: AtomicU32,
    /// The revision of the last flush. Older records are no keys.
    flushed_at: AtomicU64,
    /// A sequence lock around the moves of entries, which may be nested.
    begun_moves: AtomicU64,
    ended_moves: AtomicU64,
}

impl Deadlines {
    pub(super) fn new() -> Deadlines {
        Deadlines {
            entries: KeySet::new(),
            first: AtomicU64::new(u64::MAX),
            stale: AtomicUsize::new(0),
            flushes: AtomicU32::new(0),
            flushed_at: AtomicU64::new(0),
            begun_moves: AtomicU64::new(0),
            ended_moves: AtomicU64::new(0),
        }
    }

    /// Runs a change in which keys come under another entry, so that a walk may miss them.
    pub(super) fn move_entries(&self, change: impl FnOnce()) {
        self.begun_moves.store(self.begun_moves.load(Relaxed) + 1, Relaxed);
        fence(Release);
        change();
        self.ended_moves.store(self.ended_moves.load(Relaxed) + 1, Release);
    }

    /// Runs `walk`, and returns whether no entry has moved meanwhile.
    pub(super) fn is_steady_during(&self, walk: impl FnOnce()) -> bool {
        let ended = self.ended_moves.load(Acquire);
        walk();
        fence(Acquire);
        self.begun_moves.load(Relaxed) == ended
    }

    /// No key expires before this time.
    #[inline]
    pub(super) fn first(&self) -> u64 {
        self.first.load(Relaxed)
    }

    pub(super) fn stale_entries(&self) -> usize {
        self.stale.load(Relaxed)
    }

    /// Returns when the key of a record is due; 0 for never.
    #[inline(always)]
    pub(super) fn due(&self, held: &Held<'_>) -> u64 {
        let due = held.string.map_or(0, |value| value.due());
        if due != 0 && held.revision >= self.flushed_at.load(Relaxed) { due } else { 0 }
    }

    /// Returns the time of a page's entry, if it has one.
    #[inline]
    pub(super) fn time_of(&self, page: &Page) -> Option<u64> {
        let Earliest { flushes, time, .. } = page.earliest;
        (time != 0 && flushes == self.flushes.load(Relaxed)).then_some(time)
    }

    pub(super) fn is_stale(&self, page: &Page) -> bool {
        self.time_of(page).is_some() && page.earliest.name.as_ref().is_some_and(|name| name.is_stale)
    }

    /// Forgets all keys before a revision.
    pub(super) fn flush(&self, revision: u64) {
        self.entries.clear();
        self.first.store(u64::MAX, Relaxed);
        self.stale.store(0, Relaxed);
        self.flushes.fetch_add(1, Relaxed);
        self.flushed_at.store(revision, Relaxed);
    }

    /// Notes that a key of a page was [due](Deadlines::due) at `old`, and now is at `new`.
    #[inline(always)]
    pub(super) fn change(&self, page: &mut Page, key: &[u8], old: u64, new: u64) {
        if old != new {
            self.move_key(page, key, old, new);
        }
    }

    #[inline(never)]
    fn move_key(&self, page: &mut Page, key: &[u8], old: u64, new: u64) {
        let Some(time) = self.time_of(page) else {
            assert_eq!(old, 0, "a key that is now due at {new} was in a page without an entry");
            return self.file(&mut page.earliest, 1, new, key);
        };
        let earliest = &mut page.earliest;
        earliest.keys = earliest.keys + u32::from(new != 0) - u32::from(old != 0);
        let keys = earliest.keys;
        let name = earliest.name.as_mut().expect("an entry has a name");
        if keys == 0 {
            self.unfile(page);
        } else if new != 0 && new <= time && (new, key) <= (time, &name.key[..]) {
            self.move_entries(|| {
                self.unfile(page);
                self.file(&mut page.earliest, keys, new, key);
            });
        } else if old == time && !name.is_stale && *name.key == *key {
            name.is_stale = true;
            self.stale.store(self.stale_entries() + 1, Relaxed);
        }
    }

    /// Searches a page for its earliest key, and gives it that entry in place of any other.
    pub(super) fn refile(&self, page: &mut Page) {
        self.move_entries(|| {
            self.unfile(page);
            let mut earliest = std::mem::take(&mut page.earliest);
            let (keys, first) = page.earliest_key(|held| self.due(held));
            if let Some((time, key)) = first {
                self.file(&mut earliest, keys, time, key);
            }
            page.earliest = earliest;
        });
    }

    /// Removes the entry of a page, if it has one.
    pub(super) fn unfile(&self, page: &mut Page) {
        let Some(time) = self.time_of(page) else { return };
        page.earliest.time = 0;
        let name = page.earliest.name.as_ref().expect("an entry has a name");
        let is_removed = self.entries.remove(&entry(time, &name.key));
        assert!(is_removed, "a page has no entry at {time}");
        self.stale.store(self.stale_entries() - usize::from(name.is_stale), Relaxed);
        if time == self.first() {
            self.first.store(self.entries.first(|entry| parts(entry).0).unwrap_or(u64::MAX), Relaxed);
        }
    }

    /// Gives an entry to a page that has none, and has `keys` keys that are due.
    fn file(&self, earliest: &mut Earliest, keys: u32, time: u64, key: &[u8]) {
        let mut name = earliest.name.take().unwrap_or_default();
        name.key = key.into();
        name.is_stale = false;
        *earliest = Earliest { flushes: self.flushes.load(Relaxed), keys, time, name: Some(name) };
        let is_new = self.entries.insert(&entry(time, key));
        assert!(is_new, "two pages have one entry at {time}");
        self.first.store(self.first().min(time), Relaxed);
    }
}
