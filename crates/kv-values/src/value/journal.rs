//! `Journal`: the undo log with which a large hash, set or sorted set is edited in place.
//!
//! ```text
//!   the store          a pending entry                 the command
//!   Bookmark ◄─ undo ─ Bookmark ◄────── undo ────────  Writer, with the trees
//! ```
//!
//! Only the newest version has trees. The store and the pending entries hold bookmarks, which share
//! no node, so an edit copies no path. A bookmark that is read undoes the later edits on a clone of
//! the newest version. So every version keeps its contents, whatever becomes of later entries, and
//! no reader waits for a commit.
//!
//! A writer leaves a journal that is too long, or from which another writer has gone on. Its edits
//! then copy their paths, as those of any shared tree do. The edits of a refused command are undone
//! at once, so that they take no memory.
//!
//! Without a journal, edits that fall on different leaves would each copy one. A reader undoes at
//! most 8,192 edits. That costs more than the copies, so the next 64 versions do without a journal.
//! A journal takes at most 1 MiB, and half of its collection. A panic in the middle of an edit ends
//! the node, because the committed version cannot be restored.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use fiber_runtime::sync::Spin;
use kv_protocol::command::edit::Edit;

use super::allocation::Shared;
use super::large::{Found, Large, Totals};
use super::{Mover, Progress};
use crate::contain::uncontained;
use crate::gauge::{Amount, UNDO_LOGS};
use crate::tunable::Tunable;

/// A collection with less memory gets no journal: its paths are short, and in the cache.
const MIN_BYTES: Tunable = Tunable::new(32 << 10, &[0, 0, 32 << 10]);

/// A journal weighs at most `MAX_WEIGHT`, and half as much as its oldest version. An edit weighs
/// its new and its old bytes, and [`EDIT_WEIGHT`]. So a reader undoes at most 8,192 edits.
const MAX_WEIGHT: Tunable = Tunable::new(1 << 20, &[1 << 20, 1 << 20, 1000]);
const EDIT_WEIGHT: usize = 128;

/// The edits that are undone between two yields.
const TURN_EDITS: usize = 512;

/// A longer record is not edited under the lock.
const MAX_RECORD_BYTES: usize = 1 << 10;

/// The number of versions that keep their own trees after an undo, which costs more than copying
/// paths.
const PAUSE_VERSIONS: Tunable = Tunable::new(64, &[0, 2, 64]);

/// A version is named by the number of edits before it.
///
/// # Invariants
/// Each bookmark has the segment that begins at its version. The first segment has a bookmark.
struct Journal {
    /// `None` only during an edit.
    newest: Option<Shared<Large>>,
    /// [`CLOSED`] if no edit may follow.
    version: u64,
    segments: VecDeque<Segment>,
    /// The weight of all edits so far.
    weight: usize,
    /// The weight of the segments, which is about their memory.
    counted: Amount,
    was_undone: bool,
}

const CLOSED: u64 = u64::MAX;

/// The edits from one version on, until the next segment.
struct Segment {
    version: u64,
    /// [`Journal::weight`] before its first edit.
    first_weight: usize,
    /// The highest [`Journal::weight`] while this is the first segment.
    max_weight: usize,
    bookmarks: usize,
    /// The inverse of each edit, in the order of the edits.
    undo: Vec<u8>,
}

/// A version without trees of its own.
pub(super) struct Bookmark {
    journal: Arc<Spin<Journal>>,
    version: u64,
    pub(super) totals: Totals,
    /// Set when a reader has borrowed from it, or has undone edits.
    own: OnceLock<Shared<Large>>,
}

/// The version that a command edits.
pub(super) struct Writer {
    journal: Arc<Spin<Journal>>,
    version: u64,
    pub(super) large: Shared<Large>,
    /// In place of [`Large::allocated`], which is shared between edits.
    pub(super) allocated: usize,
    /// Nothing else has its edits, so they are undone when it is dropped.
    is_loose: bool,
}

impl Bookmark {
    /// Begins a journal, if that is worth it.
    pub(super) fn first(large: &mut Shared<Large>) -> Option<Bookmark> {
        // An edit among masked fields may yield, which it must not do under the lock.
        if !large.is_hashed() || large.memory_bytes() < MIN_BYTES.get() || large.masked_fields() > 0 {
            return None;
        }
        if large.pause_versions > 0 {
            Shared::get_mut(large).into_iter().for_each(|large| large.pause_versions -= 1);
            return None;
        }
        let mut journal = Journal {
            newest: Some(Shared::clone(large)),
            version: 0,
            segments: VecDeque::new(),
            weight: 0,
            counted: UNDO_LOGS.amount(),
            was_undone: false,
        };
        journal.add_bookmark(large);
        let journal = Arc::new(Spin::new(journal));
        Some(Bookmark { journal, version: 0, totals: large.totals(), own: OnceLock::new() })
    }

    /// Returns a writer, if no edit has followed this version.
    #[inline]
    pub(super) fn writer(&self) -> Option<Writer> {
        let is_newest = |journal: &Journal| journal.version == self.version;
        let large = self.journal.lock(|journal| is_newest(journal).then(|| journal.newest()))?;
        let journal = Arc::clone(&self.journal);
        Some(Writer { journal, version: self.version, large, allocated: 0, is_loose: false })
    }

    /// Drops a version whose entry is undone, and with it the edits that only it has needed.
    #[inline]
    pub(super) fn discard(this: Shared<Bookmark>) {
        if let Some(mut writer) = this.writer() {
            drop(this);
            writer.is_loose = true;
        }
    }

    /// Returns its trees. Edits copy their paths while the caller has them.
    pub(super) fn large(&self) -> Shared<Large> {
        if let Some(own) = self.own.get() {
            return Shared::clone(own);
        }
        let (newest, undo) = self.journal.lock(|journal| (journal.newest(), journal.undo_to(self.version)));
        if undo.is_empty() {
            return newest;
        }
        let undone = undone(newest, &undo);
        // The shapes of the trees may differ.
        let totals = Totals { memory_bytes: self.totals.memory_bytes, ..undone.totals() };
        assert_eq!(totals, self.totals, "undoing has not led to version {}", self.version);
        Shared::clone(self.own.get_or_init(|| Shared::new(undone)))
    }

    /// Returns the trees of this version, and keeps them for as long as the bookmark exists.
    #[inline]
    pub(super) fn borrowed(&self) -> &Large {
        self.own.get().unwrap_or_else(|| {
            let large = self.large();
            self.own.get_or_init(|| large)
        })
    }
}

/// Defragmentation.
impl Bookmark {
    /// Returns trees to store in its place, if it would keep blocks from being freed: those of its
    /// journal, or the nodes that it has lent to a reader.
    pub(super) fn replacement(&self, mover: &mut Mover<'_>) -> Option<Shared<Large>> {
        let large = self.own.get().cloned().or_else(|| {
            self.journal.lock(|journal| {
                let is_chosen = mover.takes_around(self)
                    || mover.takes_around(journal)
                    || mover.takes_around(&journal.segments[0]);
                (is_chosen && journal.version == self.version).then(|| journal.newest())
            })
        })?;
        // The store has counted these totals, and undoing may have led to another shape.
        (large.totals() == self.totals).then_some(large)
    }

    /// Moves blocks of the newest version, from which all other versions are made.
    pub(super) fn relocate(&self, progress: &mut Progress, mover: &mut Mover<'_>) {
        self.journal.lock(|journal| {
            Large::relocate(journal.newest.as_mut().expect("an edit holds the lock"), progress, mover);
        });
    }
}

/// Returns the version before the edits whose inverses are `undo`.
#[cold]
fn undone(newest: Shared<Large>, undo: &[u8]) -> Large {
    let mut large = Shared::unwrap_or_clone(newest);
    let edits: Vec<_> = Edit::with_offsets(undo).map(|(_, edit)| edit).collect();
    for (count, edit) in (1..).zip(edits.into_iter().rev()) {
        let (field, value) = match edit {
            Edit::Put { field, value } => (field, Some(value)),
            Edit::Delete { field } => (field, None),
            Edit::Insert { .. } | Edit::Remove { .. } => unreachable!("a journal has {edit:?}"),
        };
        large.set(&large.find(field), field, value, None);
        if count % TURN_EDITS == 0 {
            fiber_runtime::yield_now();
        }
    }
    large.allocated = 0;
    large.pause_versions = PAUSE_VERSIONS.get() as u8;
    large
}

impl Drop for Bookmark {
    #[inline]
    fn drop(&mut self) {
        self.journal.lock(|journal| {
            let position = journal.position_of(self.version);
            journal.segments[position].bookmarks -= 1;
            while journal.segments.pop_front_if(|first| first.bookmarks == 0).is_some() {}
            journal.count();
        });
    }
}

impl Writer {
    /// As [`Large::set`]. Returns false, with nothing changed, if it must leave its journal.
    #[inline]
    pub(super) fn set(&mut self, found: &Found, field: &[u8], value: Option<&[u8]>) -> bool {
        let bytes = field.len() + value.map_or(0, <[u8]>::len);
        self.is_loose = false;
        if bytes > MAX_RECORD_BYTES || found.is_at_long_record() {
            return false;
        }
        self.journal.lock(|journal| {
            let is_full = journal.segments.front().is_some_and(|first| journal.weight > first.max_weight);
            if journal.version != self.version || is_full {
                return false;
            }
            journal.newest = None;
            let large = Shared::make_mut(&mut self.large);
            let mut undo = journal.segments.back_mut().map(|last| &mut last.undo);
            let undo_bytes = undo.as_ref().map_or(0, |undo| undo.len());
            // The committed version has the same nodes, so a panic would damage it, too.
            uncontained(|| large.set(found, field, value, undo.as_deref_mut()));
            journal.weight += EDIT_WEIGHT + bytes + undo.map_or(0, |undo| undo.len() - undo_bytes);
            self.allocated += std::mem::take(&mut large.allocated);
            self.version += 1;
            journal.version = self.version;
            journal.newest = Some(Shared::clone(&self.large));
            self.is_loose = true;
            true
        })
    }

    /// Returns a bookmark of its version. `None` if that must keep its trees.
    pub(super) fn bookmark(&mut self) -> Option<Bookmark> {
        self.is_loose = false;
        let (is_added, was_undone) = self.journal.lock(|journal| {
            let is_added = journal.version == self.version && !journal.was_undone;
            if is_added {
                journal.add_bookmark(&self.large);
            }
            (is_added, journal.was_undone)
        });
        if was_undone {
            Shared::make_mut(&mut self.large).pause_versions = PAUSE_VERSIONS.get() as u8;
        }
        is_added.then(|| Bookmark {
            journal: Arc::clone(&self.journal),
            version: self.version,
            totals: self.large.totals(),
            own: OnceLock::new(),
        })
    }
}

impl Drop for Writer {
    #[inline]
    fn drop(&mut self) {
        if self.is_loose {
            roll_back(&self.journal, self.version);
        }
    }
}

/// Closes a journal that ends at `version`, and undoes the edits after its last bookmark.
#[cold]
fn roll_back(journal: &Spin<Journal>, version: u64) {
    let begun = journal.lock(|journal| {
        let kept = journal.segments.iter().rfind(|it| it.bookmarks > 0)?.version;
        (journal.version == version && kept < version).then(|| {
            journal.version = CLOSED;
            (kept, journal.newest(), journal.undo_to(kept))
        })
    });
    let Some((kept, newest, undo)) = begun else { return };
    let mut large = Some(Shared::new(undone(newest, &undo)));
    journal.lock(|journal| {
        // Its bookmark may be gone meanwhile, and those before it, too.
        if journal.segments.front().is_some_and(|first| first.version <= kept) {
            let position = journal.position_of(kept);
            journal.segments.truncate(position + 1);
            journal.segments[position].undo = Vec::new();
            std::mem::swap(&mut journal.newest, &mut large);
        }
    });
}

impl Journal {
    #[inline]
    fn newest(&self) -> Shared<Large> {
        self.newest.clone().expect("an edit holds the lock")
    }

    #[inline]
    fn position_of(&self, version: u64) -> usize {
        self.segments.binary_search_by_key(&version, |it| it.version).expect("a bookmark has its segment")
    }

    /// Counts a bookmark of the `newest` version.
    fn add_bookmark(&mut self, newest: &Large) {
        let version = self.version;
        let max_weight = self.weight + MAX_WEIGHT.get().min((newest.memory_bytes() / 2).max(16 << 10));
        match self.segments.back_mut().filter(|last| last.version == version) {
            Some(last) => last.bookmarks += 1,
            None => self.segments.push_back(Segment {
                version,
                first_weight: self.weight,
                max_weight,
                bookmarks: 1,
                undo: Vec::new(),
            }),
        }
        self.count();
    }

    #[inline]
    fn count(&mut self) {
        self.counted.set(self.segments.front().map_or(0, |first| self.weight - first.first_weight));
    }

    /// Returns the inverses of the edits after a version.
    fn undo_to(&mut self, version: u64) -> Vec<u8> {
        let mut undo = Vec::new();
        self.segments.range(self.position_of(version)..).for_each(|it| undo.extend_from_slice(&it.undo));
        self.was_undone |= !undo.is_empty();
        undo
    }
}

#[cfg(test)]
mod tests;
