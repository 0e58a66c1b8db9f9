//! `Large`: a collection in trees. One change costs the logarithm of its length.
//!
//! | type | `by_hash` | `ordered` |
//! |---|---|---|
//! | hash | hash of the field, field → value | deadline, field; only for fields that expire |
//! | set | hash of the member, member | |
//! | sorted set | hash of the member, member → score | score, member |
//! | stream | its pending entries by [time](deliveries) | the records |
//! | list, long string | | the records |
//!
//! The hash is that of `SCAN`, so the order and the cursors depend on the contents alone. The trees
//! of a hash may also have fields that have [expired](expiry).

mod bulk;
mod deliveries;
mod expiry;
mod ranges;

use std::ops::Range;

use kv_protocol::command::edit::Edit;
use kv_protocol::command::position;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::allocation::{SHARED_BYTES, Shared, allocation_bytes};
use super::arena::Arena;
use super::record::{self, Record};
use super::tree::{Form, Position, Tree};
use super::{Kind, Mover, Progress};
use crate::checksum::checksum;
pub(super) use bulk::Additions;
use deliveries::{delivery_key, reindex};
use expiry::Expiry;
pub(super) use ranges::is_worth_a_pass;

/// Bytes of the hash before a field, and of the score or the deadline.
const HASH_BYTES: usize = 4;
const ORDER_BYTES: usize = 8;

/// The longest key that needs no allocation.
const KEY_BYTES: usize = 64;

type Key = SmallVec<u8, KEY_BYTES>;

#[derive(Clone)]
pub(super) struct Large {
    kind: Kind,
    by_hash: Tree,
    ordered: Tree,
    /// Only for a hash whose `ordered` has records.
    expiry: Option<Box<Expiry>>,
    /// The bytes of the packed records in both trees, without the index of a stream. It does not
    /// depend on the [forms](Form) of the leaves.
    pub(super) bytes: usize,
    /// The sum of the hashes of the records; for a list, of the pairs of neighbours. It does not
    /// depend on the shape of the trees.
    pub(super) sum: u64,
    /// Bytes that changes have copied or hashed, until a write batch or the store counts them.
    pub(super) allocated: usize,
    /// The hashes of the first and the last element of a list. So a push reads no neighbour.
    first_hash: u64,
    last_hash: u64,
    /// The number of further versions that get no [journal](super::journal).
    pub(super) pause_versions: u8,
}

/// What the store needs of a version without reading its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) len: usize,
    pub(super) bytes: usize,
    pub(super) memory_bytes: usize,
    pub(super) sum: u64,
    pub(super) next_expiry: u64,
}

/// The result of a search for a field. Valid until the next change.
pub(super) struct Found {
    /// The field as its tree has it.
    key: Key,
    position: Position,
    /// The tree has the field, but it has expired.
    is_masked: bool,
}

impl Found {
    #[inline]
    pub(super) fn exists(&self) -> bool {
        self.position.is_found && !self.is_masked
    }

    #[inline]
    pub(super) fn is_at_long_record(&self) -> bool {
        self.position.is_at_long_record
    }
}

/// Defragmentation.
impl Large {
    /// Replaces `this` by a version in which the chosen blocks of the next records have moved.
    pub(super) fn relocate(this: &mut Shared<Large>, progress: &mut Progress, mover: &mut Mover<'_>) {
        if mover.has_long_pin && !this.is_unique() {
            return;
        }
        let by_hash = this.by_hash.relocated(progress, mover);
        let ordered = this.ordered.relocated(progress, mover);
        let expiry = this.expiry.as_ref().and_then(|expiry| expiry.relocated(progress, mover));
        if by_hash.is_some() || ordered.is_some() || expiry.is_some() || mover.takes::<Large>(this) {
            *this = Shared::new(Large {
                by_hash: by_hash.unwrap_or_else(|| this.by_hash.clone()),
                ordered: ordered.unwrap_or_else(|| this.ordered.clone()),
                expiry: expiry.or_else(|| this.expiry.clone()),
                ..**this
            });
        }
    }
}

/// What some records add to the sum and to the bytes of a collection.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    sum: u64,
    bytes: usize,
}

impl Share {
    fn add(&mut self, hash: u64, bytes: usize) {
        self.sum = self.sum.wrapping_add(hash);
        self.bytes += bytes;
    }
}

/// The share of adjacent elements of a list. Each adds a hash of its own hash and the previous one.
#[derive(Default)]
struct Chain {
    share: Share,
    /// The hash of the last element; 0 before the first element of the list.
    last_hash: u64,
}

impl Chain {
    fn after(previous_hash: Option<u64>) -> Chain {
        Chain { share: Share::default(), last_hash: previous_hash.unwrap_or(0) }
    }

    #[inline]
    fn push(&mut self, hash: u64, bytes: usize) {
        self.share.add(xxh3_64_with_seed(&hash.to_le_bytes(), self.last_hash), bytes);
        self.last_hash = hash;
    }
}

#[inline(always)]
fn key(prefix: &[u8], field: &[u8]) -> Key {
    let bytes = prefix.len() + field.len();
    // Zeros of a fixed length need no call of `memset`.
    let mut key = if bytes <= KEY_BYTES {
        Key::inline_with_length([0; KEY_BYTES], bytes)
    } else {
        smallvec::from_elem(0, bytes)
    };
    let (first, second) = key.split_at_mut(prefix.len());
    first.copy_from_slice(prefix);
    second.copy_from_slice(field);
    key
}

/// Where a field stands in `by_hash`.
#[inline]
pub(super) fn sort_key(field: &[u8]) -> u32 {
    (position::hash(field) >> 32) as u32
}

/// Where a field of a hash or a sorted set stands in `ordered`, if it is there.
#[inline]
fn ordinal(kind: Kind, value: &[u8]) -> Option<u64> {
    match kind {
        Kind::Hash => Some(record::split_deadline(value).0).filter(|deadline| *deadline > 0),
        Kind::SortedSet => Some(record::ordinal_of(value)),
        _ => None,
    }
}

fn hash((field, value): Record<'_>) -> u64 {
    value_hash(field_hash(field), value)
}

#[inline]
fn field_hash(field: &[u8]) -> u64 {
    checksum(field, 0)
}

/// The hash of a record, from that of its field.
#[inline]
fn value_hash(field_hash: u64, value: &[u8]) -> u64 {
    checksum(value, field_hash)
}

/// Reading.
impl Large {
    pub(super) fn new(kind: Kind) -> Large {
        Large {
            kind,
            by_hash: Tree::default(),
            ordered: Tree::default(),
            expiry: None,
            bytes: 0,
            sum: 0,
            allocated: 0,
            first_hash: 0,
            last_hash: 0,
            pause_versions: 0,
        }
    }

    /// The memory of all its nodes, also of those that other versions share.
    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        allocation_bytes(SHARED_BYTES + size_of::<Large>())
            + self.by_hash.memory_bytes()
            + self.ordered.memory_bytes()
            + self.expiry.as_ref().map_or(0, |expiry| expiry.memory_bytes())
    }

    pub(super) fn totals(&self) -> Totals {
        let Large { bytes, sum, .. } = *self;
        Totals {
            len: self.len(),
            bytes,
            memory_bytes: self.memory_bytes(),
            sum,
            next_expiry: self.next_expiry(),
        }
    }

    #[inline]
    pub(super) fn is_hashed(&self) -> bool {
        matches!(self.kind, Kind::Hash | Kind::Set | Kind::SortedSet)
    }

    /// The tree that gives the ranks, unless fields are masked.
    #[inline]
    fn ranked(&self) -> &Tree {
        if matches!(self.kind, Kind::Hash | Kind::Set) { &self.by_hash } else { &self.ordered }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.ranked().len() - self.masked_fields()
    }

    /// The tree that finds fields.
    #[inline]
    fn fields(&self) -> &Tree {
        if self.is_hashed() { &self.by_hash } else { &self.ordered }
    }

    #[inline]
    pub(super) fn find(&self, field: &[u8]) -> Found {
        let key = if self.is_hashed() { key(&sort_key(field).to_be_bytes(), field) } else { key(&[], field) };
        let position = self.fields().find(&key);
        let masks = |expiry: &Expiry| self.by_hash.value(&position).is_some_and(|value| expiry.masks(value));
        Found { is_masked: self.expiry.as_deref().is_some_and(masks), position, key }
    }

    /// A stream needs `texts`, see [`Tree::elements`].
    #[inline]
    pub(super) fn value<'a>(&'a self, found: &Found, texts: Option<&'a Arena>) -> Option<&'a [u8]> {
        if found.is_masked { None } else { self.fields().value_with(&found.position, texts) }
    }

    /// See [`Collection::rank`](super::Collection::rank).
    #[inline]
    pub(super) fn rank(&self, ordinal: u64, field: &[u8]) -> usize {
        match self.kind {
            Kind::SortedSet => self.ordered.rank(&key(&ordinal.to_be_bytes(), field)),
            _ => self.ordered.rank(field),
        }
    }

    /// A list or a stream needs `texts`, see [`Tree::elements`].
    #[inline]
    pub(super) fn range<'a>(
        &'a self,
        ranks: Range<usize>,
        texts: Option<&'a Arena>,
    ) -> impl Iterator<Item = Record<'a>> {
        let tree = if self.masked_fields() == 0 { self.ranked() } else { self.visible() };
        tree.elements(ranks, texts).map(|(field, value)| match self.kind {
            Kind::Hash | Kind::Set => (&field[HASH_BYTES..], value),
            Kind::SortedSet => (&field[ORDER_BYTES..], record::trimmed(field)),
            Kind::List | Kind::Stream | Kind::Pieces => (field, value),
        })
    }

    /// Returns the records from a [`sort_key`] on, each with its own.
    #[inline]
    pub(super) fn after(&self, sort_key: u32) -> impl Iterator<Item = (u32, Record<'_>)> {
        self.visible_from(self.by_hash.rank(&sort_key.to_be_bytes()))
            .map(|(key, value)| ((record::ordinal_of(key) >> 32) as u32, (&key[HASH_BYTES..], value)))
    }
}

/// Changes.
impl Large {
    /// Sets the value of a field, or removes the field. `found` is the result of a search for it.
    /// `undo` gets the inverse edit.
    #[inline(always)]
    pub(super) fn set(
        &mut self,
        found: &Found,
        field: &[u8],
        value: Option<&[u8]>,
        undo: Option<&mut Vec<u8>>,
    ) {
        if self.masked_fields() == 0 {
            return self.set_found(found, field, value, undo);
        }
        assert!(undo.is_none(), "a hash with {} masked fields has a journal", self.masked_fields());
        self.set_among_masked(field, value);
    }

    /// As [`Large::set`], for a field that is not masked and does not become so.
    fn set_found(&mut self, found: &Found, field: &[u8], value: Option<&[u8]>, undo: Option<&mut Vec<u8>>) {
        let texts = Arena::default();
        let old = self.value(found, Some(&texts));
        if old == value {
            return;
        }
        match (undo, old) {
            (Some(undo), Some(value)) => Edit::Put { field, value }.put(undo),
            (Some(undo), None) => Edit::Delete { field }.put(undo),
            (None, _) => {}
        }
        let own = &found.key[..];
        let field_hash = field_hash(field);
        let share =
            |value: &[u8]| Share { sum: value_hash(field_hash, value), bytes: record::size((own, value)) };
        let removed = old.map(share).unwrap_or_default();
        let added = value.map(share).unwrap_or_default();
        let old_ordinal = old.and_then(|old| ordinal(self.kind, old));
        let new_ordinal = value.and_then(|value| ordinal(self.kind, value));
        let new = value.map(|value| (own, value));

        let mut form = Form::Records;
        if self.kind == Kind::Stream {
            form = new.map_or(form, Form::in_stream);
            let old_key = old.and_then(|old| delivery_key((field, old)));
            self.allocated += reindex(&mut self.by_hash, old_key, new.and_then(delivery_key));
        }
        let tree = if self.is_hashed() { &mut self.by_hash } else { &mut self.ordered };
        self.allocated += tree.set_as(&found.position, new, form);
        self.count(removed, added);
        if old_ordinal != new_ordinal {
            self.reorder(field, old_ordinal, new_ordinal);
        }
        if self.kind == Kind::Hash && old_ordinal.or(new_ordinal).is_some() {
            self.count_deadlines(field, (old_ordinal, removed), (new_ordinal, added));
        }
    }

    /// Moves a field from one [ordinal] to another.
    fn reorder(&mut self, field: &[u8], old: Option<u64>, new: Option<u64>) {
        if let Some(old) = old {
            let key = key(&old.to_be_bytes(), field);
            let position = self.ordered.find(&key);
            assert!(position.is_found, "a field of a {:?} is missing at its ordinal {old}", self.kind);
            self.allocated += self.ordered.set(&position, None);
            self.bytes -= record::size((&key, &[]));
        }
        if let Some(new) = new {
            let key = key(&new.to_be_bytes(), field);
            let position = self.ordered.find(&key);
            assert!(!position.is_found, "a field of a {:?} has its new ordinal {new} already", self.kind);
            self.allocated += self.ordered.set(&position, Some((&key, &[])));
            self.bytes += record::size((&key, &[]));
        }
    }

    /// Removes the records with these ranks, unless it is hashed. A list may get an element there.
    pub(super) fn splice(&mut self, ranks: Range<usize>, element: Option<&[u8]>) {
        match self.kind {
            Kind::List => self.splice_list(ranks, element.map(|element| (element, &[][..]))),
            Kind::Stream | Kind::Pieces => {
                let mut removed = Share::default();
                for record in self.ordered.elements(ranks.clone(), Some(&Arena::default())) {
                    removed.add(hash(record), record::size(record));
                    let key = delivery_key(record).filter(|_| self.kind == Kind::Stream);
                    self.allocated += reindex(&mut self.by_hash, key, None);
                }
                self.allocated += self.ordered.splice(ranks, None);
                self.count(removed, Share::default());
            }
            Kind::Hash | Kind::Set | Kind::SortedSet => unreachable!("fields are removed one by one"),
        }
    }

    fn splice_list(&mut self, ranks: Range<usize>, new: Option<Record<'_>>) {
        let len = self.ordered.len();
        let mut hashed_bytes = 0;
        let mut around = self.ordered.range(ranks.start.saturating_sub(1)..ranks.end + 1);
        let mut read = || {
            let record = around.next().expect("the rank is below the length");
            let bytes = record::size(record);
            hashed_bytes += bytes;
            (hash(record), bytes)
        };
        let previous = match ranks.start {
            0 => None,
            start if start == len => Some(self.last_hash),
            _ => Some(read().0),
        };
        let mut removed = Chain::after(previous);
        for _ in ranks.clone() {
            let (hash, bytes) = read();
            removed.push(hash, bytes);
        }
        let next = match ranks.end {
            end if end == len => None,
            0 => Some(self.first_hash),
            _ => Some(read().0),
        };
        drop(around);

        let mut added = Chain::after(previous);
        if let Some(new) = new {
            added.push(hash(new), record::size(new));
        }
        if previous.is_none() {
            self.first_hash = if new.is_some() { added.last_hash } else { next.unwrap_or(0) };
        }
        if let Some(next) = next {
            removed.push(next, 0);
            added.push(next, 0);
        } else {
            self.last_hash = added.last_hash;
        }
        let neighbour_bytes = hashed_bytes - removed.share.bytes;
        self.allocated += neighbour_bytes + self.ordered.splice(ranks, new);
        self.count(removed.share, added.share);
    }

    fn count(&mut self, removed: Share, added: Share) {
        assert!(removed.bytes <= self.bytes, "{removed:?} of {} bytes", self.bytes);
        self.sum = self.sum.wrapping_sub(removed.sum).wrapping_add(added.sum);
        self.bytes = self.bytes - removed.bytes + added.bytes;
        self.allocated += removed.bytes + added.bytes;
    }
}
