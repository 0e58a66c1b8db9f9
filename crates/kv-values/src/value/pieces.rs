//! Strings in both their forms. A long one that is changed in part becomes a collection of pieces,
//! so that the next change does not copy all of it. An empty patch leaves it [uncut](super::uncut).

use std::ops::Range;

use bytes::Bytes;
use kv_protocol::command::codec::{put_bytes, put_varint, take_bytes, take_varint};
use kv_protocol::command::edit::Edit;

use super::uncut::PIECE_BYTES;
use super::{Collection, Kind, Value};

/// A longer string is cut into pieces by its first patch. Part of the state machine.
const WHOLE_BYTES: usize = 64 << 10;

impl Value {
    /// The string, if it lies in one allocation.
    #[inline]
    pub fn whole(&self) -> Option<&Bytes> {
        match self {
            Value::String(value) => Some(value),
            Value::Collection(collection) => collection.as_uncut(),
        }
    }

    /// The pieces of a string that does not.
    #[inline]
    fn pieces(&self) -> Option<&Collection> {
        let Value::Collection(pieces) = self else { return None };
        (pieces.kind() == Kind::Pieces && pieces.as_uncut().is_none()).then_some(pieces)
    }

    /// Whether an empty patch would spare the later versions of a string the hashing of its bytes.
    #[inline]
    pub fn is_worth_pieces(&self) -> bool {
        matches!(self, Value::String(value) if value.len() > WHOLE_BYTES)
    }

    /// The length of a string; `None` for another type.
    #[inline]
    pub fn string_len(&self) -> Option<usize> {
        if let Some(value) = self.whole() {
            return Some(value.len());
        }
        let pieces = self.pieces()?;
        let last = pieces.len().saturating_sub(1);
        Some(last * PIECE_BYTES + pieces.at(last).unwrap_or_default().1.len())
    }

    /// The string; `None` for another type.
    #[inline]
    pub fn string(&self) -> Option<Bytes> {
        self.whole().cloned().or_else(|| Some(self.part(0..self.string_len()?)))
    }

    /// Converts the value into its string; `None` for another type.
    #[inline]
    pub fn into_string(self) -> Option<Bytes> {
        if let Value::String(value) = self { Some(value) } else { self.string() }
    }

    /// The bytes of a string in a range, as far as they exist, piece by piece.
    #[inline]
    pub fn slices(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let whole = self.whole().map(|value| (0, &value[..]));
        let ranks = range.start / PIECE_BYTES..range.end.div_ceil(PIECE_BYTES);
        let pieces = self.pieces().map(|pieces| ranks.clone().zip(pieces.range(ranks)));
        let pieces = pieces.into_iter().flatten().map(|(rank, (_, piece))| (rank * PIECE_BYTES, piece));
        whole.into_iter().chain(pieces).map(move |(start, piece)| &piece[overlap(&range, start, piece.len())])
    }

    /// The bytes of a string in a range, as far as they exist, in one piece.
    #[inline]
    pub fn part(&self, range: Range<usize>) -> Bytes {
        let Some(value) = self.whole() else {
            let mut part = Vec::with_capacity(range.len());
            self.slices(range).for_each(|slice| part.extend_from_slice(slice));
            return part.into();
        };
        let part = value.slice(overlap(&range, 0, value.len()));
        // A short part must not keep a long value in memory that a later command replaces.
        if part.len() < value.len() / 2 { Bytes::copy_from_slice(&part) } else { part }
    }

    /// The most bytes that a patch up to `end` copies beside its own, if the string has `length`.
    #[inline]
    pub fn patch_cost(&self, length: usize, end: usize) -> usize {
        if self.pieces().is_some() { PIECE_BYTES + end.saturating_sub(length) } else { length.max(end) }
    }

    /// Overwrites a part of a string, which is first filled with zeros up to `offset`. Entries of
    /// older releases keep it whole. A string that nothing shares is not copied.
    pub fn patched(self, offset: usize, bytes: &[u8], stays_whole: bool) -> Value {
        let end = offset + bytes.len();
        let counts_as_pieces = matches!(&self, Value::Collection(it) if it.kind() == Kind::Pieces);
        if counts_as_pieces && end == 0 {
            return self;
        }
        let is_cut = self.pieces().is_some();
        let mut pieces = match self {
            Value::Collection(pieces) if is_cut => pieces,
            other => {
                let old = other.into_string().unwrap_or_default();
                if !counts_as_pieces && (stays_whole || old.len().max(end) <= WHOLE_BYTES) {
                    return Value::String(overwritten(with_room(old, end), offset, bytes).into());
                }
                if end == 0 {
                    return Value::Collection(Collection::uncut(old));
                }
                Collection::of_pieces(old.chunks(PIECE_BYTES))
            }
        };
        let last = pieces.len().saturating_sub(1);
        for rank in last.min(offset / PIECE_BYTES)..end.div_ceil(PIECE_BYTES) {
            let start = rank * PIECE_BYTES;
            let old = pieces.at(rank).unwrap_or_default().1.to_vec();
            let [from, to] = [start, start + PIECE_BYTES].map(|index| index.clamp(offset, end) - offset);
            put(
                &mut pieces,
                rank,
                &overwritten(old, offset.saturating_sub(start).min(PIECE_BYTES), &bytes[from..to]),
            );
        }
        Value::Collection(pieces)
    }
}

/// Adds a patch to a list of them. Such a list exists only in memory.
#[inline]
pub fn put_patch(patches: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    put_varint(patches, offset as u64);
    put_bytes(patches, bytes);
}

/// Returns the offset and the bytes of each patch in a list.
#[inline]
pub fn patches(mut list: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let offset = take_varint(&mut list).ok()? as usize;
        Some((offset, take_bytes(&mut list, "patch", usize::MAX).expect("a list has whole patches")))
    })
}

/// Returns what a list of patches makes of a string, in one piece.
#[inline]
pub fn with_patches(string: Bytes, list: &[u8]) -> Bytes {
    patches(list).fold(string.into(), |string, (offset, bytes)| overwritten(string, offset, bytes)).into()
}

/// The bytes of `range` in a piece that begins at `start`, counted from there.
#[inline]
fn overlap(range: &Range<usize>, start: usize, length: usize) -> Range<usize> {
    range.start.saturating_sub(start).min(length)..range.end.saturating_sub(start).min(length)
}

fn put(pieces: &mut Collection, rank: usize, piece: &[u8]) {
    pieces.apply(&Edit::Put { field: &(rank as u32).to_be_bytes(), value: piece });
}

/// A shared string is copied once, with room for `length` bytes.
#[inline]
fn with_room(string: Bytes, length: usize) -> Vec<u8> {
    if string.is_unique() {
        return string.into();
    }
    let mut own = Vec::with_capacity(length.max(string.len()));
    own.extend_from_slice(&string);
    own
}

#[inline]
fn overwritten(mut value: Vec<u8>, offset: usize, bytes: &[u8]) -> Vec<u8> {
    let end = offset + bytes.len();
    value.reserve_exact(end.saturating_sub(value.len()));
    value.resize(end.max(value.len()), 0);
    value[offset..end].copy_from_slice(bytes);
    value
}
