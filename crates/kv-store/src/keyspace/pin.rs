//! `Pin`: reads of one revision, which stays readable while the writer goes on.

use std::cell::Cell;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::read::{MAX_SCAN_BYTES, MAX_SCAN_KEYS};
use kv_protocol::command::{Read, ReadOutcome, ScanPage};
use kv_protocol::slots::{Slots, slot};

use super::contents::Contents;
use super::horizon::Reach;
use super::item::Item;
use super::page::HeldValue;
use super::summary::Summary;
use crate::per_thread;

/// A revision that is kept readable. While it lives, versions it can see are not removed: drop it
/// soon.
#[derive(Debug)]
pub struct Pin {
    pub(super) contents: Arc<Contents>,
    revision: u64,
    reach: Reach,
    slot: usize,
}

impl Pin {
    pub(super) fn new(contents: Arc<Contents>, slot: usize, revision: Option<u64>, reach: Reach) -> Pin {
        let revision = contents.hold(slot, revision, reach);
        Pin { contents, revision, reach, slot }
    }

    /// Pins only the published revision, and returns its counts.
    pub(super) fn with_summary(contents: Arc<Contents>) -> (Pin, Arc<Summary>) {
        let slot = per_thread::slot();
        loop {
            if let Some(summary) = contents.hold_with_summary(slot) {
                return (Pin { contents, revision: summary.applied_index, reach: Reach::One, slot }, summary);
            }
            std::hint::spin_loop();
        }
    }

    /// Pins only a revision that the writer has applied, published or not.
    pub(crate) fn at(contents: &Arc<Contents>, revision: u64) -> Pin {
        Pin::new(Arc::clone(contents), per_thread::slot(), Some(revision), Reach::Long)
    }

    /// A pin of the same state at a later revision, which must have been published. Every revision
    /// since a pin of `View::pin` can be read. A collection may be older at one that
    /// was published only together with later ones.
    pub fn later(&self, revision: u64) -> Pin {
        assert!(revision >= self.revision, "revision {revision} is before the pinned {}", self.revision);
        assert_eq!(self.reach, Reach::AllLater, "revision {revision} may be gone");
        Pin::new(Arc::clone(&self.contents), self.slot, Some(revision), self.reach)
    }

    /// Another pin of the same revision.
    pub(crate) fn again(&self) -> Pin {
        self.contents.readers.lock(self.slot, |readers| readers.pins.add(self.revision, self.reach));
        Pin { contents: Arc::clone(&self.contents), ..*self }
    }

    /// What a key holds at this revision.
    pub fn item(&self, database: u8, key: &Bytes) -> Option<Item> {
        self.contents.item(database, key, self.revision)
    }

    /// What a key holds at this revision, even if it has expired and is not removed yet.
    pub fn stored(&self, database: u8, key: &[u8]) -> Option<Item> {
        self.contents.database(database).get(key, self.revision).map(|(_, datum)| datum.item)
    }

    /// The pinned revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The value of a key at this revision.
    pub fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.contents.item(0, key, self.revision)?.value.into_string()
    }

    /// Whether a key exists, with any type.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.contents.item(0, key, self.revision).is_some()
    }

    /// Answers one read at this revision; `None` for [`Read::Count`], which is known for the
    /// published revision only.
    pub fn read(&self, read: &Read) -> Option<ReadOutcome> {
        Some(match read {
            Read::Get { key } => ReadOutcome::Value(self.get(key)),
            Read::MultiGet { keys } => ReadOutcome::Values(keys.iter().map(|key| self.get(key)).collect()),
            Read::Exists { keys } => {
                ReadOutcome::Count(keys.iter().filter(|key| self.has(key)).count() as u64)
            }
            Read::Length { key } => ReadOutcome::Length(self.get(key).map_or(0, |value| value.len() as u64)),
            Read::Count => return None,
            Read::Scan { after, prefix, limit, values } => {
                ReadOutcome::Page(self.page(after.as_ref(), prefix, *limit, *values))
            }
        })
    }

    /// A page of keys at this revision, see [`Read::Scan`].
    pub fn page(&self, after: Option<&Bytes>, prefix: &Bytes, limit: u32, values: bool) -> ScanPage {
        self.page_within(None, after, prefix, limit, values)
    }

    /// Returns a [page](Pin::page) of keys, restricted to `slots` if they are given.
    pub fn page_within(
        &self,
        slots: Option<&Slots>,
        after: Option<&Bytes>,
        prefix: &Bytes,
        limit: u32,
        values: bool,
    ) -> ScanPage {
        let limit = limit.min(MAX_SCAN_KEYS) as usize;
        let from = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let mut page = ScanPage::default();
        let mut bytes = 0;
        let time = self.contents.time(self.revision);
        self.contents.database(0).visit(from.map(|key| &key[..]), self.revision, |key, _, string| {
            if !key.starts_with(prefix) {
                return false;
            }
            if slots.is_some_and(|slots| !slots.contains(slot(key))) {
                return true;
            }
            let Some(item) = Some(string.datum().item).filter(|item| item.lasts(time)) else { return true };
            if page.entries.len() >= limit || bytes >= MAX_SCAN_BYTES {
                page.more = true;
                return false;
            }
            let value = if values { item.value.into_string() } else { None };
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            page.entries.push((Bytes::copy_from_slice(key), value));
            true
        });
        page
    }

    /// The time of the log at this revision.
    pub fn time(&self) -> u64 {
        self.contents.time(self.revision)
    }

    /// Keys of a database after `after` at this revision, with their revisions, until `bytes` of
    /// them are gathered. Keys that have ended and are not removed yet are among them.
    pub(crate) fn data_after(
        &self,
        database: u8,
        after: Option<&Bytes>,
        bytes: usize,
    ) -> Vec<(Bytes, u64, Item)> {
        let mut found = Vec::new();
        let mut gathered = 0;
        self.visit_after(database, after, |key, revision, string| {
            gathered += key.len() + string.bytes() + 32;
            found.push((Bytes::copy_from_slice(key), revision, string.datum().item));
            gathered < bytes
        });
        found
    }

    /// Returns about `bytes` of a database's keys from the hash `from` on, with their revisions and
    /// items. This needs no order of all keys. The result is sorted. Also returns the hash to go on
    /// from; `None` at the end.
    pub fn data_from(&self, database: u8, from: u64, bytes: usize) -> (Vec<(Bytes, u64, Item)>, Option<u64>) {
        let mut found = Vec::new();
        let gathered = Cell::new(0);
        let next = self.contents.database(database).visit_from(
            from,
            self.revision,
            |_| gathered.get() >= bytes,
            |key, revision, held| {
                gathered.update(|sum| sum + key.len() + held.bytes() + 32);
                found.push((Bytes::copy_from_slice(key), revision, held.datum().item));
            },
        );
        found.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        (found, next)
    }

    /// As [`Pin::data_after`] without copies: calls `visit` for each key until it returns false.
    pub(crate) fn visit_after(
        &self,
        database: u8,
        after: Option<&Bytes>,
        visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.contents.database(database).visit(from.map(|key| &key[..]), self.revision, visit);
    }

    /// As [`Pin::visit_after`] for all keys, in the order in which they are stored. If this
    /// `is_last` read of the database by a long pin, no replaced values are kept for the keys that
    /// it has visited.
    pub fn visit_stored(
        &self,
        database: u8,
        is_last: bool,
        visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        let is_last = is_last && self.reach == Reach::Long;
        self.contents.database(database).visit_stored(self.revision, is_last, visit);
    }

    /// As [`Pin::visit_stored`], for about `count` keys from a hash on. Returns the hash to go on
    /// from, also with a later pin; `None` at the end.
    pub fn visit_some(
        &self,
        database: u8,
        from: u64,
        count: usize,
        visit: impl FnMut(&[u8], u64, HeldValue<'_>),
    ) -> Option<u64> {
        self.contents.database(database).visit_from(from, self.revision, |visited| visited >= count, visit)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if self.reach == Reach::Long {
            (0..DATABASES).for_each(|database| self.contents.database(database).end_pass(self.revision));
        }
        self.contents.readers.lock(self.slot, |readers| readers.pins.remove(self.revision, self.reach));
    }
}
