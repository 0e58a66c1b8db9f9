//! `Builder`: gathers the records of a new collection as edits, and makes it in one step.
//!
//! So the size of a result is known before the work of building it.

use kv_protocol::command::edit::Edit;

use super::record::Record;
use super::{Collection, Editor, Kind, Pace};

/// See the module's documentation.
pub struct Builder {
    kind: Kind,
    edits: Vec<u8>,
    records: usize,
    /// See [`Editor::longest`].
    longest: usize,
}

impl Builder {
    #[inline]
    pub fn new(kind: Kind) -> Builder {
        Builder { kind, edits: Vec::new(), records: 0, longest: 0 }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// What the records so far take in the log.
    #[inline]
    pub fn edit_bytes(&self) -> usize {
        self.edits.len()
    }

    /// About the memory of the edits, of the collection, and for sorting its records.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        Builder::memory_for(self.kind, self.records, self.edits.len())
    }

    /// Estimates the memory of a builder that has `records` records and `edit_bytes` of edits.
    #[inline]
    pub fn memory_for(kind: Kind, records: usize, edit_bytes: usize) -> usize {
        let trees = if kind == Kind::SortedSet { 2 } else { 1 };
        let sorting = if kind == Kind::List { 0 } else { 24 * records };
        edit_bytes + trees * (edit_bytes + sorting)
    }

    /// Adds a record. It replaces an earlier one with its field, except in a list.
    #[inline]
    pub fn add(&mut self, (field, value): Record<'_>) {
        Edit::addition(self.kind, self.records, field, value).put(&mut self.edits);
        self.records += 1;
        self.longest = self.longest.max(field.len()).max(value.len());
    }

    /// `None` if it is stopped.
    #[inline]
    pub fn finish(self, pace: &Pace<'_>) -> Option<Editor> {
        let collection = Collection::of_edits(self.kind, &self.edits, pace)?;
        Some(Editor { collection, edits: self.edits, longest: self.longest })
    }
}
