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

use super::allocation::allocation_bytes;

/// What a field or a value has beside the element that a client has sent, at most.
pub const RECORD_BYTES: usize = 16;

/// Shorter records are not worth a smaller allocation: a page takes a copy of them.
const MIN_SHRUNK_BYTES: usize = 128;

/// The longest value that is made without an allocation.
pub(super) const INLINE_BYTES: usize = 128;

/// A field and its value.
pub type Record<'a> = (&'a [u8], &'a [u8]);

#[inline]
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

    #[inline(always)]
    fn next(&mut self) -> Option<Record<'a>> {
        let (first, rest) = take_length(self.0)?;
        let (value_bytes, rest) = if first & 1 == 1 { take_length(rest)? } else { (0, rest) };
        let (field, rest) = rest.split_at_checked(first >> 1)?;
        let (value, rest) = rest.split_at_checked(value_bytes)?;
        self.0 = rest;
        Some((field, value))
    }
}

/// Returns the first varint, and the bytes after it.
#[inline(always)]
fn take_length(packed: &[u8]) -> Option<(usize, &[u8])> {
    match *packed {
        [] => None,
        [only @ ..0x80, ref rest @ ..] => Some((only.into(), rest)),
        [low, high @ 1..0x80, ref rest @ ..] => {
            Some((usize::from(low & 0x7f) | usize::from(high) << 7, rest))
        }
        _ => {
            let mut rest = packed;
            Some((take_varint(&mut rest).ok()? as usize, rest))
        }
    }
}

/// Returns each record with the position of its bytes.
#[inline(always)]
pub(super) fn spans(packed: &[u8]) -> impl Iterator<Item = (Range<usize>, Record<'_>)> {
    let mut records = Records(packed);
    std::iter::from_fn(move || {
        let start = packed.len() - records.0.len();
        let record = records.next()?;
        Some((start..packed.len() - records.0.len(), record))
    })
}

/// Returns the position of the bytes of the records with these ranks.
#[inline]
pub(super) fn span(packed: &[u8], ranks: Range<usize>) -> Range<usize> {
    let start = first_bytes(packed, ranks.start);
    start..start + first_bytes(&packed[start..], ranks.len())
}

/// Returns the bytes of the first `count` records.
fn first_bytes(packed: &[u8], count: usize) -> usize {
    let mut end = 0;
    for _ in 0..count {
        match packed.get(end) {
            // A short element of a list or a set needs no decoding.
            Some(field) if field & 0x81 == 0 => end += 1 + usize::from(field >> 1),
            Some(_) => end += spans(&packed[end..]).next().map_or(0, |(span, _)| span.end),
            None => break,
        }
    }
    end.min(packed.len())
}

/// Returns a copy in which `new` replaces the bytes at `span`.
pub(super) fn spliced(packed: &[u8], span: Range<usize>, new: Option<Record<'_>>) -> Vec<u8> {
    let mut out = Vec::with_capacity(allocation_bytes(packed.len() - span.len() + new.map_or(0, size)));
    out.extend_from_slice(&packed[..span.start]);
    new.into_iter().for_each(|record| put(&mut out, record));
    out.extend_from_slice(&packed[span.end..]);
    out
}

/// Replaces the bytes at `span` with `new`, in place. The store may keep the bytes for long, so
/// their capacity stays within the size class of their length, or at most [`MIN_SHRUNK_BYTES`].
pub(super) fn splice(packed: &mut Vec<u8>, span: Range<usize>, new: Option<Record<'_>>) {
    let old_bytes = packed.len();
    let end = span.start + new.map_or(0, size);
    let new_bytes = end + (old_bytes - span.end);
    if new_bytes > packed.capacity() {
        packed.reserve_exact(allocation_bytes(new_bytes) - old_bytes);
    }
    if end != span.end {
        packed.resize(old_bytes.max(new_bytes), 0);
        packed.copy_within(span.end..old_bytes, end);
        packed.truncate(new_bytes);
        packed.shrink_to(allocation_bytes(new_bytes).max(MIN_SHRUNK_BYTES));
    }
    if let Some(new) = new {
        write(&mut packed[span.start..end], new);
    }
}

/// As [`put`], into a slice of the record's [size].
#[inline(always)]
pub(super) fn write(out: &mut [u8], (field, value): Record<'_>) {
    let rest = write_varint(out, field.len() << 1 | usize::from(!value.is_empty()));
    if value.is_empty() {
        return rest.copy_from_slice(field);
    }
    let (own_field, own_value) = write_varint(rest, value.len()).split_at_mut(field.len());
    own_field.copy_from_slice(field);
    own_value.copy_from_slice(value);
}

/// Returns the bytes after the number.
#[inline]
fn write_varint(mut out: &mut [u8], mut number: usize) -> &mut [u8] {
    while number >= 0x80 {
        out[0] = number as u8 | 0x80;
        out = &mut out[1..];
        number >>= 7;
    }
    out[0] = number as u8;
    &mut out[1..]
}

/// The bytes that a record takes when it is packed.
#[inline]
pub(super) fn size((field, value): Record<'_>) -> usize {
    size_of_lengths(field.len(), value.len())
}

/// The bytes of a packed record whose field and value have these lengths.
#[inline]
pub(super) fn size_of_lengths(field: usize, value: usize) -> usize {
    let varint = |number: usize| match number {
        0..0x80 => usize::from(number > 0),
        _ => number.ilog2() as usize / 7 + 1,
    };
    varint(field << 1 | 1) + field + varint(value) + value
}

/// The value of a record of a hash. `deadline` is 0 for no expiry.
#[inline(always)]
pub fn with_deadline(deadline: u64, value: &[u8]) -> SmallVec<u8, INLINE_BYTES> {
    let length = (deadline | 1).ilog2() as usize / 7 + 1 + value.len();
    // Zeros of a fixed length need no call of `memset`.
    let mut out = match length {
        ..=INLINE_BYTES => SmallVec::inline_with_length([0; INLINE_BYTES], length),
        _ => smallvec::from_elem(0, length),
    };
    write_varint(&mut out, deadline as usize).copy_from_slice(value);
    out
}

/// Reads what [`with_deadline`] wrote.
#[inline]
pub fn split_deadline(mut value: &[u8]) -> (u64, &[u8]) {
    (take_varint(&mut value).unwrap_or(0), value)
}

/// Maps integers near 0 to small codes.
#[inline]
pub(super) fn zigzag(integer: i64) -> u64 {
    (integer << 1 ^ integer >> 63).cast_unsigned()
}

/// Reads what [`zigzag`] wrote.
#[inline]
pub(super) fn unzigzag(code: u64) -> i64 {
    (code >> 1).cast_signed() ^ -(code & 1).cast_signed()
}

/// A score as a number that has the same order. Both zeros have the same one.
#[inline]
pub fn ordinal(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// The value of a record of a sorted set: the ordinal, without the zeros at its end.
#[inline]
pub fn from_score(score: f64) -> SmallVec<u8, 8> {
    let ordinal = ordinal(score);
    SmallVec::inline_with_length(ordinal.to_be_bytes(), 8 - ordinal.trailing_zeros() as usize / 8)
}

#[inline]
pub(super) fn trimmed(score: &[u8]) -> &[u8] {
    let score = &score[..score.len().min(8)];
    &score[..score.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

/// The ordinal in the value of such a record.
#[inline]
pub fn ordinal_of(value: &[u8]) -> u64 {
    if let Some(first) = value.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    // Parts that overlap are cheaper than a copy of a variable length.
    if let (Some(first), Some(last)) = (value.first_chunk(), value.last_chunk()) {
        let first = u64::from(u32::from_be_bytes(*first));
        let last = u64::from(u32::from_be_bytes(*last));
        return first << 32 | last << (64 - 8 * value.len());
    }
    let byte = |index: usize| value.get(index).map_or(0, |byte| u64::from(*byte));
    byte(0) << 56 | byte(1) << 48 | byte(2) << 40
}

/// Reads what [`from_score`] wrote.
#[inline]
pub fn score(value: &[u8]) -> f64 {
    let ordinal = ordinal_of(value);
    f64::from_bits(if ordinal >> 63 == 1 { ordinal ^ 1 << 63 } else { !ordinal })
}
