//! The pending entries of a stream in the order of their deliveries, for `XREADGROUP` with `CLAIM`.
//!
//! The index has a key for each record `p group ID`: `p group time ID`. Each node derives it from
//! the records. It counts as memory, but is no part of the bytes, the sum or a snapshot.

use kv_protocol::command::codec::take_varint;

use super::{Key, Large, ORDER_BYTES, key};
use crate::value::record::{self, Record};
use crate::value::tree::Tree;

const ID_BYTES: usize = 16;

/// Returns the key in the index, if the record is that of a pending entry.
pub(super) fn delivery_key((field, mut value): Record<'_>) -> Option<Key> {
    let (group @ [b'p', ..], id) = field.split_last_chunk::<ID_BYTES>()? else { return None };
    let mut key = key(group, &take_varint(&mut value).unwrap_or(0).to_be_bytes());
    key.extend_from_slice_copy(id);
    Some(key)
}

/// Replaces one key of the index by another. Returns the bytes that it has copied.
pub(super) fn reindex(index: &mut Tree, old: Option<Key>, new: Option<Key>) -> usize {
    if old == new {
        return 0;
    }
    let copied_bytes = old.map_or(0, |old| index.set(&index.find(&old), None));
    copied_bytes + new.map_or(0, |new| index.set(&index.find(&new), Some((&new, &[]))))
}

impl Large {
    /// Returns the times and the IDs of the pending entries whose fields begin with `group`.
    pub(in crate::value) fn deliveries(&self, group: Vec<u8>) -> impl Iterator<Item = (u64, &[u8])> {
        self.by_hash.range(self.by_hash.rank(&group)..usize::MAX).map_while(move |(key, _)| {
            let (time, id) = key.strip_prefix(&group[..])?.split_at_checked(ORDER_BYTES)?;
            Some((record::ordinal_of(time), id))
        })
    }
}
