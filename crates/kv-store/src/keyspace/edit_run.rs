//! `EditRun`: consecutive versions of a value, of which only the first and the last exist.
//!
//! ```text
//!   base ── edits ──► version ── edits ──► version ── edits ──► newest
//! ```
//!
//! A command borrows the newest version and edits it in place, because nothing shares it. If the
//! command fails, or an earlier version is needed, that version is made again from the edits.
//! The edits of a string are [patches].
//!
//! The store hashes only the last version of a string. The history keeps the patches, and each
//! watch applies them again to report every value. A string of up to 64 KiB is copied for the first
//! two patches of a change set, and again after each 16 KiB of patches. So a `SETBIT` or `APPEND`
//! that is alone in its set pays for the whole string, as does each change of a sparse HyperLogLog.
//! In a longer string, each patch copies and hashes a piece of 4 KiB.

use std::sync::OnceLock;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::edit::Edit;
use kv_values::value::{Collection, Kind, Value, patches};

use super::footprint::Footprint;
use super::item::Item;
use super::patched::Patched;

/// The bytes of edits at which the run of a collection ends.
const MAX_EDIT_BYTES: usize = 1 << 20;
/// The bytes of patches at which the run of a string ends. It is low, because a watch applies the
/// patches again for each part that it sends.
pub(super) const MAX_PATCH_BYTES: usize = 16 << 10;
/// The initial capacity of a run's buffer of edits.
const FIRST_EDIT_BYTES: usize = 128;
/// The edits that are replayed between two yields.
const TURN_EDITS: usize = 1024;

/// A version is named by the bytes of the edits that lead to it.
///
/// # Invariants
/// All versions have one deadline and one [kind](Value::kind). None is an empty collection, and
/// none has a field that expires.
#[derive(Debug)]
pub(super) struct EditRun {
    base: Value,
    kind: Kind,
    edits: Vec<u8>,
    /// `None` while it is lent, and if the command has not given it back.
    newest: Option<Value>,
    /// The footprint of the newest version.
    footprint: Footprint,
    pub(super) deadline: u64,
    /// The version that was last made again. So ascending versions repeat each edit once.
    rebuilt: Spin<Option<(usize, Value)>>,
    /// The copy of `edits` that all [`Patched`] share. It is made when no edit follows.
    shared_edits: OnceLock<Bytes>,
}

impl EditRun {
    pub(super) fn new(base: Value, deadline: u64) -> EditRun {
        EditRun {
            kind: base.kind(),
            footprint: Footprint::of(&base, deadline),
            base,
            edits: Vec::with_capacity(FIRST_EDIT_BYTES),
            newest: None,
            deadline,
            rebuilt: Spin::new(None),
            shared_edits: OnceLock::new(),
        }
    }

    /// Whether edits of `kind` can follow a version.
    #[inline]
    pub(super) fn goes_on(&self, version: usize, kind: Kind) -> bool {
        let max_bytes = if kind == Kind::Pieces { MAX_PATCH_BYTES } else { MAX_EDIT_BYTES };
        version == self.edits.len() && version < max_bytes && kind == self.kind
    }

    #[inline(always)]
    pub(super) fn lend(&mut self) -> Option<Value> {
        self.newest.take()
    }

    /// Takes back the newest version as it was lent.
    #[inline]
    pub(super) fn give_back(&mut self, newest: Value) {
        self.newest = Some(newest);
    }

    /// Drops a run whose entry is undone.
    pub(super) fn discard(self) {
        let EditRun { base, newest, .. } = self;
        drop(base);
        newest.into_iter().for_each(Value::discard);
    }

    /// Prepares its newest version for readers.
    pub(super) fn rest(&mut self) {
        self.newest.iter_mut().for_each(Value::rest);
    }

    /// Adds the version that `edits` have made of the newest one, and returns its name.
    #[inline(always)]
    pub(super) fn push(&mut self, edits: &[u8], edited: Value) -> usize {
        self.edits.extend_from_slice(edits);
        self.footprint = Footprint::of(&edited, self.deadline);
        self.newest = Some(edited);
        self.edits.len()
    }

    pub(super) fn item(&self, version: usize) -> Item {
        let value = match &self.newest {
            Some(newest) if version == self.edits.len() => newest.clone(),
            _ => self.rebuild(version),
        };
        Item { value, deadline: self.deadline }
    }

    pub(super) fn footprint(&self, version: usize) -> Footprint {
        if version == self.edits.len() { self.footprint } else { self.item(version).footprint() }
    }

    /// Returns a version if it is one of a string. The set of the run must be closed.
    #[inline]
    pub(super) fn patched(&self, version: usize) -> Option<Patched> {
        (self.kind == Kind::Pieces).then(|| {
            let patches = self.shared_edits.get_or_init(|| Bytes::copy_from_slice(&self.edits));
            Patched::new(self.base.clone(), patches.clone(), version)
        })
    }

    #[cold]
    fn rebuild(&self, version: usize) -> Value {
        let earlier = self.rebuilt.lock(Option::take).filter(|(earlier, _)| *earlier <= version);
        let (start, old) =
            earlier.unwrap_or_else(|| (0, self.base.clone().map_collection(Collection::for_reading)));
        let edits = &self.edits[start..version];
        let pass = |count: usize| {
            if count.is_multiple_of(TURN_EDITS) {
                fiber_runtime::yield_now();
            }
        };
        let mut value = match old {
            Value::Collection(mut collection) if self.kind != Kind::Pieces => {
                for (count, edit) in (1..).zip(Edit::joined(edits)) {
                    collection.apply(&edit);
                    pass(count);
                }
                Value::Collection(collection)
            }
            mut string => {
                for (count, (offset, bytes)) in (1..).zip(patches(edits)) {
                    string = string.patched(offset, bytes, false);
                    pass(count);
                }
                string
            }
        };
        // The entries of these edits have counted it.
        value.take_allocated();
        drop(self.rebuilt.lock(|rebuilt| rebuilt.replace((version, value.clone()))));
        value
    }
}
