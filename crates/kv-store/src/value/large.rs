//! `Large`: a collection in trees. One change costs the logarithm of its length.
//!
//! | type | `by_hash` | `ordered` |
//! |---|---|---|
//! | hash | hash of the field, field → value | deadline, field; only for fields that expire |
//! | set | hash of the member, member | |
//! | sorted set | hash of the member, member → score | score, member |
//! | list, stream, long string | | the records |
//!
//! The hash is that of `SCAN`, so the order and the cursors depend on the contents alone.

mod bulk;

use std::ops::Range;

use kv_protocol::command::position;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Kind;
use super::allocation::{ARC_BYTES, allocation_bytes};
use super::record::{self, Record, Records};
use super::tree::Tree;
pub(super) use bulk::Additions;

/// Bytes of the hash before a field, and of the score or the deadline.
const HASH_BYTES: usize = 4;
const ORDER_BYTES: usize = 8;

type Key = SmallVec<[u8; 128]>;

#[derive(Clone)]
pub(super) struct Large {
    kind: Kind,
    by_hash: Tree,
    ordered: Tree,
    /// Of the packed records in both trees.
    pub(super) bytes: usize,
    /// The sum of the hashes of the records; for a list, of the pairs of neighbours. It does not
    /// depend on the shape of the trees.
    pub(super) sum: u64,
    /// Bytes that changes have copied or hashed, until a draft or the store counts them.
    pub(super) allocated: usize,
}

fn key(prefix: &[u8], field: &[u8]) -> Key {
    let mut key = Key::from_slice(prefix);
    key.extend_from_slice(field);
    key
}

/// Where a field stands in `by_hash`.
pub(super) fn place(field: &[u8]) -> u32 {
    (position::hash(field) >> 32) as u32
}

/// Where a field of a hash or a sorted set stands in `ordered`, if it is there.
fn ordinal(kind: Kind, value: &[u8]) -> Option<u64> {
    match kind {
        Kind::Hash => Some(record::split_deadline(value).0).filter(|deadline| *deadline > 0),
        Kind::SortedSet => Some(record::ordinal_of(value)),
        _ => None,
    }
}

fn hash((field, value): Record<'_>) -> u64 {
    xxh3_64_with_seed(value, xxh3_64_with_seed(field, 0))
}

/// Returns the records of a tree with these ranks, in ascending order.
fn records(tree: &Tree, mut ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
    let mut leaf = Records(&[]);
    std::iter::from_fn(move || {
        let rank = ranks.next()?;
        leaf.next().or_else(|| {
            let (bytes, first) = tree.leaf(rank);
            leaf = Records(bytes);
            leaf.nth(rank - first)
        })
    })
}

impl Large {
    pub(super) fn new(kind: Kind) -> Large {
        Large { kind, by_hash: Tree::default(), ordered: Tree::default(), bytes: 0, sum: 0, allocated: 0 }
    }

    /// The memory of all its nodes, also of those that other versions share.
    pub(super) fn memory_bytes(&self) -> usize {
        allocation_bytes(ARC_BYTES + size_of::<Large>())
            + self.by_hash.memory_bytes()
            + self.ordered.memory_bytes()
    }

    fn is_hashed(&self) -> bool {
        matches!(self.kind, Kind::Hash | Kind::Set | Kind::SortedSet)
    }

    /// The tree that gives the ranks.
    fn ranked(&self) -> &Tree {
        if matches!(self.kind, Kind::Hash | Kind::Set) { &self.by_hash } else { &self.ordered }
    }

    pub(super) fn len(&self) -> usize {
        self.ranked().len()
    }

    pub(super) fn get(&self, field: &[u8]) -> Option<&[u8]> {
        match self.is_hashed() {
            true => self.by_hash.find(&key(&place(field).to_be_bytes(), field)).1,
            false => self.ordered.find(field).1,
        }
    }

    /// See [`Collection::rank`](super::Collection::rank).
    pub(super) fn rank(&self, ordinal: u64, field: &[u8]) -> usize {
        match self.kind {
            Kind::SortedSet => self.ordered.find(&key(&ordinal.to_be_bytes(), field)).0,
            _ => self.ordered.find(field).0,
        }
    }

    pub(super) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
        records(self.ranked(), ranks).map(|(field, value)| match self.kind {
            Kind::Hash | Kind::Set => (&field[HASH_BYTES..], value),
            Kind::SortedSet => (&field[ORDER_BYTES..], record::trimmed(field)),
            Kind::List | Kind::Stream | Kind::Pieces => (field, value),
        })
    }

    /// Returns the records from a [place] on, each with its own.
    pub(super) fn after(&self, place: u32) -> impl Iterator<Item = (u32, Record<'_>)> {
        let ranks = self.by_hash.find(&place.to_be_bytes()).0..self.by_hash.len();
        records(&self.by_hash, ranks)
            .map(|(key, value)| ((record::ordinal_of(key) >> 32) as u32, (&key[HASH_BYTES..], value)))
    }

    /// The fields of a hash that expire, each after its deadline, the first one first.
    pub(super) fn expiring(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let ranks = 0..if self.kind == Kind::Hash { self.ordered.len() } else { 0 };
        records(&self.ordered, ranks).map(|(key, _)| (record::ordinal_of(key), &key[ORDER_BYTES..]))
    }

    /// Sets the value of a field, or removes the field.
    pub(super) fn set(&mut self, field: &[u8], value: Option<&[u8]>) {
        let (kind, is_hashed) = (self.kind, self.is_hashed());
        let order = |value: &[u8]| ordinal(kind, value).map(|number| key(&number.to_be_bytes(), field));
        let own = if is_hashed { key(&place(field).to_be_bytes(), field) } else { key(&[], field) };
        let tree = if is_hashed { &mut self.by_hash } else { &mut self.ordered };
        let (rank, old) = tree.find(&own);
        if old == value {
            return;
        }
        let share =
            |value: Option<&[u8]>| value.map_or((0, 0), |it| (hash((field, it)), record::size((&own, it))));
        let (removed, added) = (share(old), share(value));
        self.sum = self.sum.wrapping_sub(removed.0).wrapping_add(added.0);
        self.bytes = self.bytes - removed.1 + added.1;
        let (before, after, replaced) =
            (old.and_then(order), value.and_then(order), usize::from(old.is_some()));
        self.allocated += removed.1 + added.1;
        self.allocated += tree.splice(rank..rank + replaced, value.map(|value| (&own[..], value)));
        if let Some(key) = before {
            let (rank, _) = self.ordered.find(&key);
            self.allocated += self.ordered.splice(rank..rank + 1, None);
            self.bytes -= record::size((&key, &[]));
        }
        if let Some(key) = after {
            let (rank, _) = self.ordered.find(&key);
            self.allocated += self.ordered.splice(rank..rank, Some((&key, &[])));
            self.bytes += record::size((&key, &[]));
        }
    }

    /// Removes the records with these ranks. A list may get an element in their place.
    pub(super) fn splice(&mut self, ranks: Range<usize>, element: Option<&[u8]>) {
        if self.is_hashed() {
            let before = self.clone();
            return before.range(ranks).for_each(|(field, _)| self.set(field, None));
        }
        let new = element.map(|element| (element, &[][..]));
        let (removed, added) =
            (self.share(ranks.clone()), ranks.start..ranks.start + usize::from(new.is_some()));
        self.allocated += self.ordered.splice(ranks, new);
        let added = self.share(added);
        self.sum = self.sum.wrapping_sub(removed.0).wrapping_add(added.0);
        self.bytes = self.bytes - removed.1 + added.1;
    }

    /// The hashes and the bytes that change with the records of `ordered` at these ranks.
    fn share(&mut self, ranks: Range<usize>) -> (u64, usize) {
        let margin = usize::from(self.kind == Kind::List);
        let around = ranks.start.saturating_sub(margin)..self.len().min(ranks.end + margin);
        let (mut sum, mut bytes, mut last) = (0_u64, 0, 0_u64);
        for (rank, record) in around.clone().zip(records(&self.ordered, around)) {
            let own = hash(record);
            self.allocated += record.0.len() + record.1.len();
            if rank >= ranks.start {
                sum = sum.wrapping_add(if margin == 0 {
                    own
                } else {
                    xxh3_64_with_seed(&own.to_le_bytes(), last)
                });
            }
            bytes += if ranks.contains(&rank) { record::size(record) } else { 0 };
            last = own;
        }
        (sum, bytes)
    }
}
