//! The bytes of one record in a page. They exist only in memory.
//!
//! ```text
//!   body      header 8 | key | (deadline 8) | (hash 8) | (outline 2) | value
//!   header    revision 48 bits | key length 11 | has hash 1 | has deadline 1 | type 3
//! ```
//!
//! All numbers have a fixed width, so a new value of the same length moves no neighbour. Only a
//! packed collection has an [`Outline`].
//!
//! The fixed widths cost about one byte for each key, and three more with a TTL.

use kv_values::value::{Kind, Outline};

use super::{Held, HeldValue, MAX_PACKED_BYTES};

/// A longer value is stored with its hash: XXH3 has a slower method for these lengths.
const MAX_REHASHED_BYTES: usize = 240;

const WORD_BYTES: usize = size_of::<u64>();
const OUTLINE_BYTES: usize = size_of::<u16>();

/// The types that are no [`Kind`].
const REMOVED: u64 = 0;
const STRING: u64 = 1;

const TYPE_MASK: u64 = 0b111;
const HAS_DEADLINE: u64 = 1 << 3;
const HAS_HASH: u64 = 1 << 4;
const KEY_SHIFT: u32 = 5;
const REVISION_SHIFT: u32 = 16;

const _: () = assert!(MAX_PACKED_BYTES < 1 << (REVISION_SHIFT - KEY_SHIFT));

/// Returns the length of a record's body. `None` if it cannot be packed.
#[inline(always)]
pub(super) fn length(key: &[u8], held: &Held<'_>) -> Option<usize> {
    let mut data = key.len();
    let mut numbers = WORD_BYTES;
    if let Some(value) = &held.string {
        if value.large().is_some() {
            return None;
        }
        data += value.value.len();
        numbers += WORD_BYTES * usize::from(value.deadline != 0);
        numbers += WORD_BYTES * usize::from(kept_hash(value).is_some());
        numbers += OUTLINE_BYTES * usize::from(value.kind.is_some());
    }
    let fits = data <= MAX_PACKED_BYTES && held.revision <= u64::MAX >> REVISION_SHIFT;
    fits.then_some(numbers + data)
}

/// Gives a new body its key.
#[inline]
pub(super) fn write_key(body: &mut [u8], key: &[u8]) {
    body[WORD_BYTES..][..key.len()].copy_from_slice(key);
}

/// Fills a body that has its key, and the record's [`length`].
#[inline(always)]
pub(super) fn write(body: &mut [u8], key: &[u8], held: &Held<'_>) {
    let (first, mut rest) = body.split_at_mut(WORD_BYTES + key.len());
    let mut header = held.revision << REVISION_SHIFT | (key.len() as u64) << KEY_SHIFT;
    if let Some(value) = &held.string {
        let tag = value.kind.map_or(STRING, |kind| kind as u64);
        assert!(tag <= TYPE_MASK, "type {tag} does not fit into a header");
        header |= tag;
        if value.deadline != 0 {
            header |= HAS_DEADLINE;
            put(&mut rest, &value.deadline.to_le_bytes());
        }
        if let Some(hash) = kept_hash(value) {
            header |= HAS_HASH;
            put(&mut rest, &hash.to_le_bytes());
        }
        if let Some(kind) = value.kind {
            put(&mut rest, &value.outline_as(kind).0.to_le_bytes());
        }
        rest.copy_from_slice(value.value);
    }
    first[..WORD_BYTES].copy_from_slice(&header.to_le_bytes());
}

#[inline(always)]
pub(super) fn key(mut body: &[u8]) -> &[u8] {
    let header = u64::from_le_bytes(take(&mut body));
    &body[..key_length(header)]
}

#[inline(always)]
pub(super) fn read(mut body: &[u8]) -> Held<'_> {
    let header = u64::from_le_bytes(take(&mut body));
    let revision = header >> REVISION_SHIFT;
    let kind = match header & TYPE_MASK {
        REMOVED => return Held { revision, string: None },
        STRING => None,
        tag => Some(Kind::of(tag as u8).expect("the tag was written from a kind")),
    };
    let mut rest = &body[key_length(header)..];
    let deadline = if header & HAS_DEADLINE != 0 { u64::from_le_bytes(take(&mut rest)) } else { 0 };
    let hash = if header & HAS_HASH != 0 { Some(u64::from_le_bytes(take(&mut rest))) } else { None };
    let outline = if kind.is_some() { Some(Outline(u16::from_le_bytes(take(&mut rest)))) } else { None };
    Held { revision, string: Some(HeldValue { kind, value: rest, outline, deadline, hash, datum: None }) }
}

#[inline]
fn key_length(header: u64) -> usize {
    usize::from(header as u16 >> KEY_SHIFT)
}

#[inline]
fn kept_hash(value: &HeldValue<'_>) -> Option<u64> {
    if value.value.len() > MAX_REHASHED_BYTES { value.hash } else { None }
}

#[inline(always)]
fn put(rest: &mut &mut [u8], part: &[u8]) {
    rest.split_off_mut(..part.len()).expect("a body has room for its parts").copy_from_slice(part);
}

#[inline]
fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let (part, after) = rest.split_first_chunk().expect("a body has the parts that its header names");
    *rest = after;
    *part
}
