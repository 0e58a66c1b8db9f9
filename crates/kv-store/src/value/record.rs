//! Records, packed one after the other: a small collection, a leaf of a tree, a part of a snapshot.
//!
//! ```text
//!   2 × length of the field + (1 if there is a value) | (length of the value) | field | value
//! ```
//!
//! The functions that read take any bytes, so no entry of the log can end a node.

use std::ops::Range;

use kv_protocol::command::codec::{put_varint, take_varint};
use smallvec::SmallVec;

/// What a field or a value has beside the element that a client has sent, at most.
pub const RECORD_BYTES: usize = 16;

/// A field and its value.
pub(crate) type Record<'a> = (&'a [u8], &'a [u8]);

pub(crate) fn put(out: &mut Vec<u8>, (field, value): Record<'_>) {
    put_varint(out, (field.len() as u64) << 1 | u64::from(!value.is_empty()));
    if !value.is_empty() {
        put_varint(out, value.len() as u64);
    }
    out.extend_from_slice(field);
    out.extend_from_slice(value);
}

/// Iterates over packed records. It ends early at one that is cut.
#[derive(Clone)]
pub struct Records<'a>(pub &'a [u8]);

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        let mut rest = self.0;
        let head = length(&mut rest)?;
        let value = if head & 1 == 1 { length(&mut rest)? } else { 0 };
        let record = (rest.split_off(..head >> 1)?, rest.split_off(..value)?);
        self.0 = rest;
        Some(record)
    }
}

#[inline]
fn length(rest: &mut &[u8]) -> Option<usize> {
    if let [short @ ..0x80, after @ ..] = *rest {
        *rest = after;
        return Some(usize::from(*short));
    }
    take_varint(rest).ok().map(|length| length as usize)
}

/// Returns each record with the place of its bytes.
pub(super) fn spans(packed: &[u8]) -> impl Iterator<Item = (Range<usize>, Record<'_>)> {
    let mut records = Records(packed);
    std::iter::from_fn(move || {
        let start = packed.len() - records.0.len();
        let record = records.next()?;
        Some((start..packed.len() - records.0.len(), record))
    })
}

/// Returns the place of the bytes of the record that has a field.
pub(super) fn find(packed: &[u8], field: &[u8]) -> Option<Range<usize>> {
    let mut records = Records(packed);
    loop {
        records.0 = skip_others(records.0, field);
        let start = packed.len() - records.0.len();
        let (own, _) = records.next()?;
        if own.last() == field.last() && own == field {
            return Some(start..packed.len() - records.0.len());
        }
    }
}

/// Skips short records with a value, as long as their field ends in two other bytes than
/// `field`. That is cheaper than decoding them.
#[inline]
fn skip_others<'a>(mut packed: &'a [u8], field: &[u8]) -> &'a [u8] {
    let Some(last) = field.last_chunk::<2>() else { return packed };
    // Any short record fits into so many bytes, which spares all other checks of bounds.
    while let Some(window) = packed.first_chunk::<192>() {
        let lengths = u16::from_le_bytes([window[0], window[1]]);
        let field_end = 2 + usize::from((lengths >> 1) & 0x3f);
        if lengths & 0x8081 != 1 || window[field_end - 2..field_end] == *last {
            break;
        }
        packed = &packed[field_end + usize::from((lengths >> 8) & 0x7f)..];
    }
    packed
}

/// Returns the place of the bytes of the records with these ranks.
pub(super) fn span(packed: &[u8], ranks: Range<usize>) -> Range<usize> {
    let mut records = Records(packed);
    let mut skip = |count| {
        records.by_ref().take(count).for_each(drop);
        packed.len() - records.0.len()
    };
    skip(ranks.start)..skip(ranks.len())
}

/// Returns a copy in which `new` replaces the bytes at `span`.
pub(super) fn spliced(packed: &[u8], span: Range<usize>, new: Option<Record<'_>>) -> Vec<u8> {
    let mut out = Vec::with_capacity(packed.len() - span.len() + new.map_or(0, size));
    out.extend_from_slice(&packed[..span.start]);
    new.into_iter().for_each(|record| put(&mut out, record));
    out.extend_from_slice(&packed[span.end..]);
    out
}

/// The same in place. It leaves no spare capacity, because the store may keep the bytes for long.
pub(super) fn splice(packed: &mut Vec<u8>, span: Range<usize>, new: Option<Record<'_>>) {
    packed.drain(span.clone());
    if let Some(new) = new {
        let bytes = size(new);
        packed.reserve_exact(bytes);
        put(packed, new);
        packed[span.start..].rotate_right(bytes);
    }
    packed.shrink_to_fit();
}

/// The bytes that a record takes when it is packed.
pub(super) fn size((field, value): Record<'_>) -> usize {
    let varint = |number: usize| (usize::BITS - number.leading_zeros()).div_ceil(7) as usize;
    varint(field.len() << 1 | 1) + field.len() + varint(value.len()) + value.len()
}

/// The value of a record of a hash. `deadline` is 0 for no expiry.
pub fn with_deadline(deadline: u64, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.len() + 8);
    put_varint(&mut out, deadline);
    out.extend_from_slice(value);
    out
}

/// Reads what [`with_deadline`] wrote.
pub(crate) fn split_deadline(mut value: &[u8]) -> (u64, &[u8]) {
    (take_varint(&mut value).unwrap_or(0), value)
}

/// A score as a number that has the same order. Both zeros have the same one.
pub(crate) fn ordinal(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// The value of a record of a sorted set: the ordinal, without the zeros at its end.
pub(crate) fn from_score(score: f64) -> SmallVec<[u8; 8]> {
    SmallVec::from_slice(trimmed(&ordinal(score).to_be_bytes()))
}

pub(super) fn trimmed(score: &[u8]) -> &[u8] {
    let score = &score[..score.len().min(8)];
    &score[..score.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

/// The ordinal in the value of such a record.
#[inline]
pub(crate) fn ordinal_of(value: &[u8]) -> u64 {
    if let Some(first) = value.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    let mut bytes = [0; 8];
    bytes.iter_mut().zip(value).for_each(|(byte, own)| *byte = *own);
    u64::from_be_bytes(bytes)
}

/// Reads what [`from_score`] wrote.
pub(crate) fn score(value: &[u8]) -> f64 {
    let ordinal = ordinal_of(value);
    f64::from_bits(if ordinal >> 63 == 1 { ordinal ^ 1 << 63 } else { !ordinal })
}
