//! What a key holds: a string or a collection. Values know nothing of keys and revisions.
//!
//! A collection is a sequence of records, each a field with a value:
//!
//! | type | field | value | order |
//! |---|---|---|---|
//! | hash | field | deadline, value | of insertion while it is packed, then by hash |
//! | set | member | | the same; packed integers ascend |
//! | sorted set | member | score | by score and member |
//! | list | element | | as inserted |
//! | stream | see [`stream`] | | by field |
//! | long string | number of the piece | 4 KiB | by field |
//!
//! A small collection is [packed] into one string. A large one is a persistent [tree]. Either is
//! cloned in constant time, so pins and snapshots keep old versions as they keep strings. Only an
//! [`Edit`](kv_protocol::command::edit::Edit) changes a collection. A [journal] lets it change a
//! tree in place although the store has an earlier version.
//!
//! In memory, the entries of a stream share the names of their fields within a leaf.

mod allocation;
mod arena;
mod builder;
mod collection;
mod editor;
mod journal;
mod large;
mod mover;
mod pace;
mod packed;
mod pieces;
mod reclaimer;
pub mod record;
pub mod stream;
mod tree;
mod uncut;

#[cfg(test)]
mod tests;

use bytes::Bytes;
pub use kv_protocol::command::edit::Kind;
pub use kv_protocol::table::parse_integer;

pub use allocation::{Shared, allocation_bytes};
pub use builder::Builder;
pub use collection::Collection;
pub use editor::Editor;
pub use mover::Moves;
pub use mover::{Mover, Progress};
pub use pace::Pace;
pub use packed::{MAX_UNINDEXED_BYTES, Outline};
pub use pieces::{patches, put_patch, with_patches};
pub use reclaimer::{Reclaimer, lazily_freed};

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    String(Bytes),
    /// A collection, or a long string that counts as pieces, see [`Kind::Pieces`].
    Collection(Collection),
}

impl Value {
    /// The bytes of the string or of the records. Equal on every node, and stated in snapshots.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Value::String(value) => value.len(),
            Value::Collection(collection) => collection.bytes(),
        }
    }

    /// The memory of a large collection; `None` for a value that is one string of bytes.
    #[inline]
    pub fn tree_bytes(&self) -> Option<usize> {
        match self {
            Value::String(_) => None,
            Value::Collection(collection) => collection.tree_bytes(),
        }
    }

    /// The memory of a large collection, or of a packed one that has an index; otherwise `None`.
    #[inline]
    pub fn memory_bytes(&self) -> Option<usize> {
        match self {
            Value::String(_) => None,
            Value::Collection(collection) => collection.memory_bytes(),
        }
    }

    /// Returns about the bytes that were allocated or hashed to make this version of it.
    #[inline]
    pub fn take_allocated(&mut self) -> usize {
        match self {
            Value::String(value) => value.len(),
            Value::Collection(collection) => collection.take_allocated(),
        }
    }

    /// The kind of its edits. Those of any string are patches, which have [`Kind::Pieces`].
    #[inline]
    pub fn kind(&self) -> Kind {
        match self {
            Value::String(_) => Kind::Pieces,
            Value::Collection(collection) => collection.kind(),
        }
    }

    /// What `TYPE` returns.
    #[inline]
    pub fn type_name(&self) -> &'static str {
        self.kind().name()
    }

    /// Changes a collection, and leaves a whole string as it is.
    #[inline(always)]
    pub fn map_collection(self, change: impl FnOnce(Collection) -> Collection) -> Value {
        if let Value::Collection(collection) = self { Value::Collection(change(collection)) } else { self }
    }

    /// See [`Collection::rest`].
    #[inline]
    pub fn rest(&mut self) {
        if let Value::Collection(collection) = self {
            collection.rest();
        }
    }

    /// Moves the chosen blocks of the value, or of its next records.
    #[inline]
    pub fn relocate(&mut self, progress: &mut Progress, mover: &mut Mover<'_>) {
        match self {
            Value::String(value) => {
                if mover.takes(&value[..]) {
                    *value = Bytes::copy_from_slice(value);
                }
            }
            Value::Collection(collection) => collection.relocate(progress, mover),
        }
    }

    /// See [`Collection::discard`].
    #[inline]
    pub fn discard(self) {
        if let Value::Collection(collection) = self {
            collection.discard();
        }
    }

    /// The first deadline of a field; 0 if none has one.
    #[inline]
    pub fn next_expiry(&self) -> u64 {
        match self {
            Value::String(_) => 0,
            Value::Collection(collection) => collection.next_expiry(),
        }
    }
}
