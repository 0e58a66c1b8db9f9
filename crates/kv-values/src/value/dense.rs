//! `Dense`: a [packed](super::packed) collection of integers, as the store keeps it in memory.
//!
//! ```text
//!   bytes of the packed form, 16 bits | field | (value or score) | field | ...
//! ```
//!
//! The fields are one [`Column`], and the values another. An intset has the differences of its
//! members. Edits, snapshots and the state hash use the packed form, which is restored exactly.
//!
//! The cost is that a write decodes and encodes the whole collection, unless it is one of about
//! 1,000 hot keys, and that a lookup reads it from its start.

mod column;

use std::sync::OnceLock;

use kv_protocol::decimal::digits;
use smallvec::SmallVec;

use super::allocation::{Shared, allocation_bytes};
use super::packed::{MAX_UNINDEXED_BYTES, Outline, Packed};
use super::record::{self, Record, Records};
use super::{Kind, Mover};
use column::{BitReader, BitWriter, Column, Item};

/// A shorter collection gains too little.
const MIN_PACKED_BYTES: usize = 32;

const HEADER_BYTES: usize = size_of::<u16>();

/// It keeps what its reads have decoded. A clone does not, so the store holds only the bytes.
pub(super) struct Dense {
    bytes: Shared<[u8]>,
    kind: Kind,
    outline: Outline,
    packed: OnceLock<Shared<Packed>>,
    /// The result of its first [`Dense::get`].
    value: OnceLock<Option<Box<[u8]>>>,
}

impl Dense {
    #[inline]
    pub(super) fn new(kind: Kind, bytes: Shared<[u8]>, outline: Outline) -> Dense {
        Dense { bytes, kind, outline, packed: OnceLock::new(), value: OnceLock::new() }
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn relocate(self: &mut Box<Dense>, mover: &mut Mover<'_>) {
        if mover.takes(self.bytes()) || mover.takes::<Dense>(self) {
            let mut moved = Box::new(Dense::new(self.kind, self.bytes().into(), self.outline));
            std::mem::swap(self, &mut moved);
        }
    }

    #[inline]
    pub(super) fn outline(&self) -> Outline {
        self.outline
    }

    #[inline(never)]
    pub(super) fn packed(&self) -> &Shared<Packed> {
        self.packed.get_or_init(|| {
            let bytes = decode(self.kind, &self.bytes, self.outline);
            Shared::new(Packed::new(self.kind, bytes, self.outline))
        })
    }

    /// Returns the value of a field. Most commands need one, so the first call decodes no other.
    #[inline(never)]
    pub(super) fn get(&self, field: &[u8]) -> Option<&[u8]> {
        if self.value.get().is_none() {
            let is_first = self.value.set(self.search(field)).is_ok();
            if is_first {
                return self.value.get()?.as_deref();
            }
        }
        self.packed().value(&self.packed().find(field))
    }

    #[inline]
    fn search(&self, field: &[u8]) -> Option<Box<[u8]>> {
        let wanted = Item::of(field);
        let (_, value) = items(self.kind, &self.bytes, self.outline).find(|(own, _)| *own == wanted)?;
        Some(value_of(self.kind, value)[..].into())
    }
}

impl Clone for Dense {
    #[inline]
    fn clone(&self) -> Dense {
        Dense::new(self.kind, self.bytes.clone(), self.outline)
    }
}

/// Returns the dense form of a packed collection with its outline, if each record has an integer
/// and the form saves enough. `outline` is that of `packed`, if it is known.
#[inline]
pub fn encode(kind: Kind, packed: &[u8], outline: Option<Outline>) -> Option<(Vec<u8>, Outline)> {
    if may_encode(kind, packed) { encode_all(kind, packed, outline) } else { None }
}

/// Rules out most collections by their first bytes.
#[inline]
pub fn may_encode(kind: Kind, packed: &[u8]) -> bool {
    let may_be_integer = |first: Option<&u8>| matches!(first, Some(b'-'..=b'9'));
    packed.len() >= MIN_PACKED_BYTES
        && Records(packed).next().is_some_and(|(field, value)| {
            may_be_integer(field.first()) || (kind == Kind::Hash && may_be_integer(value.get(1)))
        })
}

#[inline(never)]
fn encode_all(kind: Kind, packed: &[u8], outline: Option<Outline>) -> Option<(Vec<u8>, Outline)> {
    let (first, _) = items_of(kind, Records(packed).next()?)?;
    // A long collection of names has an index, which is worth more than a small saving.
    let has_many_names = packed.len() > MAX_UNINDEXED_BYTES && matches!(first, Item::Text(_));
    let least_saved = packed.len() * if has_many_names { 30 } else { 12 } / 100;
    let outline = outline.unwrap_or_else(|| Outline::of(kind, packed));
    let mut out = BitWriter::with_capacity(packed.len());
    out.put_bytes(&u16::try_from(packed.len()).ok()?.to_le_bytes());
    let mut fields = Column::new(outline.is_intset());
    let mut values = Column::new(false);
    let mut bytes = 0;
    let mut len = 0;
    for record in Records(packed) {
        let (field, value) = items_of(kind, record)?;
        fields.put(&mut out, field)?;
        if has_values(kind) {
            values.put(&mut out, value)?;
        }
        bytes += record::size(record);
        len += 1;
    }
    let dense = out.finish();
    // A snapshot may hold any bytes.
    let is_exact = bytes == packed.len() && len == outline.len();
    (is_exact && dense.len() + least_saved <= bytes).then(|| (dense, outline.to_dense()))
}

/// Returns the packed form of what [`encode`] has made.
#[inline]
pub fn decode(kind: Kind, dense: &[u8], outline: Outline) -> Vec<u8> {
    let mut packed = Vec::with_capacity(allocation_bytes(packed_bytes(dense)));
    packed.resize(packed_bytes(dense), 0);
    let mut rest = &mut packed[..];
    let mut put = |record: Record<'_>| {
        record::write(rest.split_off_mut(..record::size(record)).expect("the header counts it"), record);
    };
    let mut buffer = [0; 20];
    for (field, value) in items(kind, dense, outline) {
        let field = text(field, &mut buffer);
        if has_values(kind) { put((field, &value_of(kind, value))) } else { put((field, &[])) }
    }
    assert!(rest.is_empty(), "a dense {kind:?} lacks {} bytes", rest.len());
    packed
}

/// Returns the length of the packed form.
#[inline]
pub(crate) fn packed_bytes(dense: &[u8]) -> usize {
    u16::from_le_bytes([dense[0], dense[1]]).into()
}

/// Returns by how many bytes the dense form is shorter.
#[inline]
pub fn saved_bytes(dense: &[u8]) -> u16 {
    (packed_bytes(dense) - dense.len()) as u16
}

#[inline]
fn has_values(kind: Kind) -> bool {
    matches!(kind, Kind::Hash | Kind::SortedSet)
}

#[inline(always)]
fn items(kind: Kind, dense: &[u8], outline: Outline) -> impl Iterator<Item = (Item<'_>, Item<'_>)> {
    let mut input = BitReader::new(&dense[HEADER_BYTES..]);
    let mut fields = Column::new(outline.is_intset());
    let mut values = Column::new(false);
    (0..outline.len()).map(
        #[inline(always)]
        move |_| {
            let field = fields.take(&mut input);
            (field, if has_values(kind) { values.take(&mut input) } else { Item::Text(&[]) })
        },
    )
}

/// `None` if the record has no integer, or a TTL.
#[inline(always)]
fn items_of(kind: Kind, (field, value): Record<'_>) -> Option<(Item<'_>, Item<'_>)> {
    let value = match (kind, value) {
        (Kind::Hash, [0, value @ ..]) => Item::of(value),
        (Kind::SortedSet, score) => {
            let integer = record::score(score) as i64;
            let is_exact = record::ordinal(integer as f64) == record::ordinal_of(score)
                && record::trimmed(score).len() == score.len();
            if is_exact { Item::Integer(integer) } else { Item::Text(score) }
        }
        (Kind::Set | Kind::List, []) => Item::Text(&[]),
        _ => return None,
    };
    Some((Item::of(field), value)).filter(|both| !matches!(both, (Item::Text(_), Item::Text(_))))
}

/// Returns the value of a record from its [item](items_of).
#[inline(always)]
fn value_of(kind: Kind, value: Item<'_>) -> SmallVec<[u8; record::INLINE_BYTES]> {
    match (kind, value) {
        (Kind::Hash, _) => record::with_deadline(0, text(value, &mut [0; 20])),
        (_, Item::Integer(score)) => SmallVec::from_slice(&record::from_score(score as f64)),
        (_, Item::Text(bytes)) => SmallVec::from_slice(bytes),
    }
}

#[inline(always)]
fn text<'a>(item: Item<'a>, buffer: &'a mut [u8; 20]) -> &'a [u8] {
    match item {
        Item::Integer(number) => digits(number, buffer),
        Item::Text(text) => text,
    }
}
