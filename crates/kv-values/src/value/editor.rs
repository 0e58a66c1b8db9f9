//! `Editor`: a command's own version of a collection, and the edits that have made it.

use std::ops::{Deref, Range};

use kv_protocol::command::edit::Edit;

use super::Kind;
use super::collection::{Collection, Found};

/// The members of a sorted set that one edit removes. [`STEP_RECORDS`] applies to other types.
const STEP_MEMBERS: usize = 16;
const STEP_RECORDS: usize = 1024;

/// A range that would take more edits has longer steps.
const MAX_STEPS: usize = 32 << 10;

/// Dropping it leaves the key as it was.
pub struct Editor {
    pub collection: Collection,
    /// The edits, one after the other, as the log gets them.
    pub edits: Vec<u8>,
    /// Bytes of the longest field, value or element that was added.
    pub longest: usize,
}

/// A field that a command reads and then may change, with one search.
pub struct Field<'a> {
    editor: &'a mut Editor,
    name: &'a [u8],
    found: Found,
}

impl Editor {
    #[inline]
    pub fn new(collection: Collection) -> Editor {
        Editor::reusing(collection, Vec::new())
    }

    /// Returns an editor that reuses the memory of `edits`, which is empty.
    #[inline]
    pub fn reusing(collection: Collection, edits: Vec<u8>) -> Editor {
        Editor { collection, edits, longest: 0 }
    }

    #[inline]
    pub fn has_changed(&self) -> bool {
        !self.edits.is_empty()
    }

    #[inline(always)]
    pub fn apply(&mut self, edit: &Edit<'_>) {
        self.log(edit);
        self.collection.apply(edit);
    }

    #[inline(always)]
    fn log(&mut self, edit: &Edit<'_>) {
        let longest = match edit {
            Edit::Put { field, value } => field.len().max(value.len()),
            Edit::Insert { element, .. } => element.len(),
            Edit::Delete { .. } | Edit::Remove { .. } => 0,
        };
        self.longest = self.longest.max(longest);
        // Most commands then allocate at most once.
        self.edits.reserve(longest + 64);
        edit.put(&mut self.edits);
    }

    /// Searches for a field, which need not exist.
    #[inline(always)]
    pub fn field<'a>(&'a mut self, name: &'a [u8]) -> Field<'a> {
        assert_ne!(self.kind(), Kind::List, "a list has no fields");
        Field { found: self.collection.find(name), editor: self, name }
    }

    #[inline]
    pub fn put(&mut self, field: &[u8], value: &[u8]) {
        self.apply(&Edit::Put { field, value });
    }

    /// Adds a field unless it exists. Returns whether it was added.
    #[inline]
    pub fn add(&mut self, field: &[u8], value: &[u8]) -> bool {
        assert_ne!(self.kind(), Kind::List, "a list has no fields");
        let found = self.collection.find(field);
        let is_new = !found.exists();
        if is_new {
            self.log(&Edit::Put { field, value });
            self.collection.put(&found, field, value);
        }
        is_new
    }

    /// Returns whether the field was there.
    #[inline]
    pub fn delete(&mut self, field: &[u8]) -> bool {
        assert_ne!(self.kind(), Kind::List, "a list has no fields");
        let found = self.collection.find(field);
        let exists = found.exists();
        if exists {
            self.log(&Edit::Delete { field });
            self.collection.delete(&found, field);
        }
        exists
    }

    #[inline]
    pub fn insert(&mut self, rank: usize, element: &[u8]) {
        self.apply(&Edit::Insert { rank, element });
    }

    /// Removes the records with these ranks. It may yield.
    ///
    /// The log gets a long range in descending steps, because a node of 0.4.0 yields only between
    /// edits. [`Edit::joined`] makes one edit of them again.
    #[inline]
    pub fn remove(&mut self, ranks: Range<usize>) {
        if ranks.is_empty() {
            return;
        }
        let least = if self.kind() == Kind::SortedSet { STEP_MEMBERS } else { STEP_RECORDS };
        let step = least.max(ranks.len() / MAX_STEPS);
        let mut end = ranks.end;
        while end > ranks.start {
            let start = ranks.start.max(end.saturating_sub(step));
            self.log(&Edit::Remove { ranks: start..end });
            end = start;
        }
        self.collection.apply(&Edit::Remove { ranks });
    }
}

impl Field<'_> {
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        self.editor.collection.value(&self.found)
    }

    #[inline(always)]
    pub fn put(self, value: &[u8]) {
        self.editor.log(&Edit::Put { field: self.name, value });
        self.editor.collection.put(&self.found, self.name, value);
    }

    #[inline(always)]
    pub fn delete(self) {
        self.editor.log(&Edit::Delete { field: self.name });
        self.editor.collection.delete(&self.found, self.name);
    }
}

impl Deref for Editor {
    type Target = Collection;

    #[inline]
    fn deref(&self) -> &Collection {
        &self.collection
    }
}
