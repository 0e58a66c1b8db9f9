//! `Index`: finds a record of a long packed collection without decoding those before it.
//!
//! ```text
//!   for each record   tag: a hash of the field, 8 bits | bytes of the record, 8 bits
//! ```
//!
//! The compiler turns the comparisons of tags and the sums of sizes into vector instructions. An
//! edit changes only the slots of its own records. The index exists only in memory.
//!
//! A collection above 1 KiB has an index, which costs two bytes for each record. A write still
//! hashes the whole collection for the state hash.

use std::hash::BuildHasher;
use std::ops::Range;

use rustc_hash::FxBuildHasher;

use crate::value::Mover;
use crate::value::allocation::allocation_bytes;
use crate::value::record::{self, Record, Records};

/// Tags that are compared at once.
const GROUP: usize = 16;

/// # Invariants
/// The sizes add up to the bytes of the collection.
#[derive(Clone)]
pub(super) struct Index(Vec<Slot>);

#[derive(Clone, Copy)]
struct Slot(u16);

/// Where adjacent records are. The span for a new record is empty.
#[derive(Clone, Debug)]
pub(in crate::value) struct Span {
    /// The rank of the first record. A search in an intset, which has no index, leaves it 0.
    pub(super) rank: usize,
    pub(super) bytes: Range<usize>,
}

impl Span {
    #[inline]
    pub(in crate::value) fn has_records(&self) -> bool {
        !self.bytes.is_empty()
    }
}

impl Index {
    /// `None` unless `packed` is `len` short records. A snapshot may hold any bytes.
    pub(super) fn of(packed: &[u8], len: usize) -> Option<Index> {
        let mut slots = Vec::with_capacity(len);
        for (bytes, (field, _)) in record::spans(packed) {
            slots.push(Slot::new(field, bytes.len())?);
        }
        (slots.len() == len && bytes(&slots) == packed.len()).then_some(Index(slots))
    }

    pub(super) fn relocate(&mut self, mover: &mut Mover<'_>) {
        mover.list(&mut self.0);
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        allocation_bytes(size_of_val(&self.0[..]))
    }

    /// Returns the position of the bytes of the records with these ranks.
    #[inline]
    pub(super) fn span(&self, ranks: Range<usize>) -> Range<usize> {
        let start = bytes(&self.0[..ranks.start]);
        start..start + bytes(&self.0[ranks])
    }

    /// Returns the record that has a field.
    pub(super) fn find(&self, packed: &[u8], field: &[u8]) -> Option<Span> {
        let wanted = tag(field);
        let (groups, last) = self.0.as_chunks::<GROUP>();
        let find_in = |slots: &[Slot], first_rank: usize, mut start: usize| {
            for (rank, slot) in (first_rank..).zip(slots) {
                let end = start + slot.bytes();
                if slot.tag() == wanted && first(&packed[start..end]).0 == field {
                    return Some(Span { rank, bytes: start..end });
                }
                start = end;
            }
            None
        };
        let mut start = 0;
        for (number, group) in groups.iter().enumerate() {
            let has_tag = group.iter().fold(false, |has, slot| has | (slot.tag() == wanted));
            if has_tag && let Some(found) = find_in(group, number * GROUP, start) {
                return Some(found);
            }
            start += short_sum(group);
        }
        find_in(last, groups.len() * GROUP, start)
    }

    /// Returns the position before the first record that `is_after`, by a binary search.
    pub(super) fn position(&self, packed: &[u8], is_after: impl Fn(Record<'_>) -> bool) -> Span {
        let mut ranks = 0..self.0.len();
        let mut start = 0;
        while !ranks.is_empty() {
            let middle = ranks.start.midpoint(ranks.end);
            let offset = start + bytes(&self.0[ranks.start..middle]);
            if is_after(first(&packed[offset..])) {
                ranks.end = middle;
            } else {
                ranks.start = middle + 1;
                start = offset + self.0[middle].bytes();
            }
        }
        Span { rank: ranks.start, bytes: start..start }
    }

    /// Notes that `new` replaces the `removed` records at `span`.
    pub(super) fn replace(&mut self, span: &Span, removed: usize, new: Option<Record<'_>>) {
        let ranks = span.rank..span.rank + removed;
        assert_eq!(bytes(&self.0[ranks.clone()]), span.bytes.len(), "{removed} records at {span:?}");
        let slot = new.map(|new| Slot::new(new.0, record::size(new)).expect("a packed record is short"));
        if let (Some(slot), 1) = (slot, removed) {
            self.0[span.rank] = slot;
            return;
        }
        self.0.drain(ranks);
        if let Some(slot) = slot {
            self.0.reserve_exact(1);
            self.0.insert(span.rank, slot);
        }
        self.0.shrink_to_fit();
    }
}

impl Slot {
    fn new(field: &[u8], bytes: usize) -> Option<Slot> {
        Some(Slot(tag(field) << 8 | u16::from(u8::try_from(bytes).ok()?)))
    }

    fn tag(self) -> u16 {
        self.0 >> 8
    }

    #[inline]
    fn bytes(self) -> usize {
        usize::from(self.0 & 0xff)
    }
}

/// Fields that collide on purpose only make a search linear.
fn tag(field: &[u8]) -> u16 {
    FxBuildHasher.hash_one(field) as u16 & 0xff
}

#[inline]
fn bytes(slots: &[Slot]) -> usize {
    if let [only] = slots { only.bytes() } else { slots.chunks(256).map(short_sum).sum() }
}

/// The bytes of up to 256 records. They fit into 16 bits, and a vector holds many such sums.
#[inline]
fn short_sum(slots: &[Slot]) -> usize {
    slots.iter().map(|slot| slot.bytes() as u16).sum::<u16>().into()
}

#[inline]
fn first(packed: &[u8]) -> Record<'_> {
    Records(packed).next().expect("a slot has its record")
}
