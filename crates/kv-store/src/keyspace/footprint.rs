//! `Footprint`: the memory that a key takes in the store, as it counts against `max_memory`.
//!
//! | part | how it is known |
//! |---|---|
//! | the record in its [page](super::page) | from the lengths, with the average unused room |
//! | a long value | from its length and the size classes of the allocator |
//! | a large collection | its trees count their nodes |
//! | a large hash whose expired fields are not freed yet | from the lengths of its other fields |
//! | the index of deadlines | from the lengths, as a share of the entry of a page |
//!
//! The shapes of trees depend on a node's history, so the sums differ a little between
//! nodes. Only the leader decides by them, and applying an entry never does.

use kv_values::value::{Collection, Value, allocation_bytes};

use super::item::Item;
use super::page::{HeldValue, Large, MAX_PACKED_BYTES};
use super::reserved::counted_bytes;

/// The head of a record, its kind, length and revision, and its share of the page itself.
const RECORD_BYTES: usize = 19;

/// A deadline in a record.
const DEADLINE_BYTES: usize = 8;

/// What a page takes for its entry in the index of deadlines, beside two copies of a key.
const ENTRY_BYTES: usize = 48;

/// The records of an average page take this much, and at least the second number each.
const PAGE_BYTES: usize = 4096;
const MIN_SHARE_BYTES: usize = 128;

/// What counts the users of a long value.
const OWNER_BYTES: usize = 32;

// A page would lose the index, and with it a part of what was counted for the value.
const _: () = assert!(MAX_PACKED_BYTES <= kv_values::value::MAX_UNINDEXED_BYTES);

/// The sizes that decide what a value takes.
#[derive(Clone, Copy, Debug)]
pub struct Footprint {
    /// See [`Value::len`].
    pub value_bytes: usize,
    /// See [`Value::memory_bytes`].
    pub tree_bytes: Option<usize>,
    pub has_ttl: bool,
}

impl Footprint {
    #[inline(always)]
    pub(super) fn of(value: &Value, deadline: u64) -> Footprint {
        let tree_bytes = value.memory_bytes().map(|bytes| match value {
            Value::Collection(hash) if hash.masked_fields() > 0 => bytes.min(purged_bytes(hash)),
            _ => bytes,
        });
        Footprint { value_bytes: value.len(), tree_bytes, has_ttl: deadline != 0 }
    }

    /// The memory of the record and the value.
    #[inline(always)]
    pub fn bytes(self, database: u8, key: &[u8]) -> u64 {
        let length = counted_bytes(database, key, self.value_bytes) as usize;
        if self.tree_bytes.is_none() && length <= MAX_PACKED_BYTES {
            let entry_share = || (ENTRY_BYTES + 2 * key.len()) * length.max(MIN_SHARE_BYTES) / PAGE_BYTES;
            let ttl_bytes = if self.has_ttl { DEADLINE_BYTES + entry_share() } else { 0 };
            return with_slack(RECORD_BYTES + length + ttl_bytes) as u64;
        }
        let value = self.tree_bytes.unwrap_or_else(|| OWNER_BYTES + allocation_bytes(length - key.len()));
        (with_slack(RECORD_BYTES + size_of::<Large>()) + allocation_bytes(key.len()) + value) as u64
    }
}

/// Estimates the memory of a hash without its masked fields, which must not cause an `OOM`.
#[cold]
fn purged_bytes(hash: &Collection) -> usize {
    with_slack(hash.bytes())
}

/// Adds what a growing buffer and the allocator leave unused, on average.
fn with_slack(bytes: usize) -> usize {
    bytes + bytes * 3 / 8
}

impl Item {
    pub(crate) fn footprint(&self) -> Footprint {
        Footprint::of(&self.value, self.deadline)
    }

    /// See [`Footprint::bytes`].
    pub(crate) fn memory_bytes(&self, database: u8, key: &[u8]) -> u64 {
        self.footprint().bytes(database, key)
    }
}

impl HeldValue<'_> {
    #[inline(always)]
    pub(crate) fn footprint(&self) -> Footprint {
        // A long packed one without a datum comes from a snapshot, and may get an index.
        if self.kind.is_some() && (self.datum.is_some() || self.value.len() > MAX_PACKED_BYTES) {
            return self.footprint_of_item();
        }
        Footprint { value_bytes: self.value.len(), tree_bytes: None, has_ttl: self.deadline != 0 }
    }

    fn footprint_of_item(self) -> Footprint {
        self.datum.map_or_else(|| self.datum().item.footprint(), |datum| datum.item.footprint())
    }
}
