//! `EditRun`: consecutive versions of a collection, of which only the first and the last exist.
//!
//! ```text
//!   base ── edits ──► version ── edits ──► version ── edits ──► newest
//! ```
//!
//! A command borrows the newest version and edits it in place, because nothing shares it. If the
//! command fails, or an earlier version is needed, that version is made again from the edits.

use fiber_runtime::sync::Spin;
use kv_protocol::command::edit::Edit;

use super::footprint::Footprint;
use super::item::Item;
use crate::value::{Collection, Kind, Value};

/// A run with so many bytes of edits ends.
const MAX_EDIT_BYTES: usize = 1 << 20;
/// A run begins with room for so many.
const FIRST_EDIT_BYTES: usize = 128;
/// Other fibers of the worker get their turn after so many edits were repeated.
const TURN_EDITS: usize = 1024;

/// A version is named by the bytes of the edits that lead to it.
///
/// # Invariants
/// All versions have one deadline. None is empty, and none has a field that expires.
#[derive(Debug)]
pub(super) struct EditRun {
    base: Collection,
    edits: Vec<u8>,
    /// `None` while it is lent, and if the command has not given it back.
    newest: Option<Collection>,
    /// That of the newest version.
    footprint: Footprint,
    pub(super) deadline: u64,
    /// The version that was last made again. So ascending versions repeat each edit once.
    rebuilt: Spin<Option<(usize, Collection)>>,
}

impl EditRun {
    pub(super) fn new(base: Collection, deadline: u64) -> EditRun {
        let footprint = Footprint::of(&base, deadline);
        let edits = Vec::with_capacity(FIRST_EDIT_BYTES);
        EditRun { base, edits, newest: None, footprint, deadline, rebuilt: Spin::new(None) }
    }

    /// Whether edits of `kind` can follow a version.
    #[inline]
    pub(super) fn goes_on(&self, version: usize, kind: Kind) -> bool {
        version == self.edits.len() && version < MAX_EDIT_BYTES && kind == self.base.kind()
    }

    #[inline(always)]
    pub(super) fn lend(&mut self) -> Option<Collection> {
        self.newest.take().map(Collection::for_editing)
    }

    /// Takes back the newest version as it was lent.
    #[inline]
    pub(super) fn give_back(&mut self, newest: Collection) {
        self.newest = Some(newest);
    }

    /// Drops a run whose entry is undone.
    pub(super) fn discard(self) {
        let EditRun { base, newest, .. } = self;
        drop(base);
        newest.into_iter().for_each(Collection::discard);
    }

    /// Prepares its newest version for readers.
    pub(super) fn rest(&mut self) {
        self.newest.iter_mut().for_each(Collection::rest);
    }

    /// Adds the version that `edits` have made of the newest one, and returns its name.
    #[inline(always)]
    pub(super) fn push(&mut self, edits: &[u8], edited: Collection) -> usize {
        self.edits.extend_from_slice(edits);
        self.footprint = Footprint::of(&edited, self.deadline);
        self.newest = Some(edited);
        self.edits.len()
    }

    pub(super) fn item(&self, version: usize) -> Item {
        let collection = match &self.newest {
            Some(newest) if version == self.edits.len() => newest.clone(),
            _ => self.rebuild(version),
        };
        Item { value: Value::Collection(collection), deadline: self.deadline }
    }

    pub(super) fn footprint(&self, version: usize) -> Footprint {
        if version == self.edits.len() { self.footprint } else { self.item(version).footprint() }
    }

    #[cold]
    fn rebuild(&self, version: usize) -> Collection {
        let earlier = self.rebuilt.lock(Option::take).filter(|(earlier, _)| *earlier <= version);
        let (start, mut collection) = earlier.unwrap_or_else(|| (0, self.base.clone().for_reading()));
        for (count, (_, edit)) in (1..).zip(Edit::with_offsets(&self.edits[start..version])) {
            collection.apply(&edit);
            if count % TURN_EDITS == 0 {
                fiber_runtime::yield_now();
            }
        }
        // The entries of these edits have counted it.
        collection.take_allocated();
        drop(self.rebuilt.lock(|rebuilt| rebuilt.replace((version, collection.clone()))));
        collection
    }
}
