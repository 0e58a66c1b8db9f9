//! Edits: the changes of a collection, as the log holds them. All types share them.
//!
//! A collection is a sequence of records, each a field with a value. `value/` says what the records
//! of each [`Kind`] mean, and in which order they stand.

use std::ops::Range;

use super::codec::{DecodeError, put_bytes, put_varint, take_byte, take_bytes, take_varint};
use super::limits::MAX_VALUE_BYTES;

/// The type of a collection. Logs, snapshots and backups have its number; 1 is a string there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Hash = 2,
    List = 3,
    Set = 4,
    SortedSet = 5,
    Stream = 6,
    /// A long string that was changed in part, or has got a new TTL or name.
    Pieces = 7,
}

impl Kind {
    #[inline]
    pub fn of(tag: u8) -> Result<Kind, DecodeError> {
        let all = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::Pieces];
        all.into_iter().find(|kind| *kind as u8 == tag).ok_or(DecodeError::Tag { what: "type", tag })
    }

    /// What `TYPE` returns.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::Pieces => "string",
        }
    }
}

/// One change of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit<'a> {
    /// Sets the value of a field. Not for lists.
    Put { field: &'a [u8], value: &'a [u8] },
    /// Removes a field. Not for lists.
    Delete { field: &'a [u8] },
    /// Inserts an element of a list.
    Insert { rank: usize, element: &'a [u8] },
    /// Removes the records with these ranks.
    Remove { ranks: Range<usize> },
}

impl<'a> Edit<'a> {
    /// The edit that adds a record to a collection of `length` records.
    pub fn addition(kind: Kind, length: usize, field: &'a [u8], value: &'a [u8]) -> Edit<'a> {
        if kind == Kind::List {
            Edit::Insert { rank: length, element: field }
        } else {
            Edit::Put { field, value }
        }
    }

    #[inline(always)]
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Edit::Put { field, value } => {
                out.push(1);
                put_bytes(out, field);
                put_bytes(out, value);
            }
            Edit::Delete { field } => {
                out.push(2);
                put_bytes(out, field);
            }
            Edit::Insert { rank, element } => {
                out.push(3);
                put_varint(out, *rank as u64);
                put_bytes(out, element);
            }
            Edit::Remove { ranks } => {
                out.push(4);
                put_varint(out, ranks.start as u64);
                put_varint(out, ranks.len() as u64);
            }
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn take(rest: &mut &'a [u8], element_bytes: usize) -> Result<Edit<'a>, DecodeError> {
        let bytes = |rest: &mut &'a [u8]| take_bytes(rest, "element", element_bytes);
        let number = |rest: &mut &[u8]| take_varint(rest).map(|number| number as usize);
        Ok(match take_byte(rest)? {
            1 => Edit::Put { field: bytes(rest)?, value: bytes(rest)? },
            2 => Edit::Delete { field: bytes(rest)? },
            3 => Edit::Insert { rank: number(rest)?, element: bytes(rest)? },
            4 => {
                let start = number(rest)?;
                Edit::Remove { ranks: start..start.saturating_add(number(rest)?) }
            }
            tag => return Err(DecodeError::Tag { what: "edit", tag }),
        })
    }

    /// Whether one of the edits in `bytes` is a `Put` or an `Insert`.
    #[inline]
    pub fn any_adds(mut bytes: &'a [u8]) -> bool {
        while !matches!(bytes, [] | [1 | 3, ..]) {
            if let [2, length @ ..0x80, rest @ ..] = bytes {
                // The removal of a short field needs no decoding.
                bytes = rest.get(usize::from(*length)..).unwrap_or_default();
            } else if Edit::take(&mut bytes, MAX_VALUE_BYTES).is_err() {
                return false;
            }
        }
        !bytes.is_empty()
    }

    /// Checks that edits stand one after the other.
    #[inline]
    pub(super) fn check_all(mut bytes: &'a [u8]) -> Result<(), DecodeError> {
        while !bytes.is_empty() {
            Edit::take(&mut bytes, MAX_VALUE_BYTES)?;
        }
        Ok(())
    }

    /// Reads edits that stand one after the other.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Result<Edit<'a>, DecodeError>> {
        std::iter::from_fn(
            #[inline(always)]
            move || if bytes.is_empty() { None } else { Some(Edit::take(&mut bytes, MAX_VALUE_BYTES)) },
        )
    }

    /// Reads edits that were checked or written here. Removals of adjacent ranks, in descending
    /// order, become one edit with the same result.
    pub fn joined(mut bytes: &'a [u8]) -> impl Iterator<Item = Edit<'a>> {
        std::iter::from_fn(
            #[inline(always)]
            move || {
                if bytes.is_empty() {
                    return None;
                }
                let mut edit = Edit::take(&mut bytes, usize::MAX).ok()?;
                if let Edit::Remove { ranks } = &mut edit {
                    Edit::take_adjacent(&mut bytes, ranks);
                }
                Some(edit)
            },
        )
    }

    /// Takes the removals that continue `ranks` downwards, and adds them to it.
    fn take_adjacent(bytes: &mut &'a [u8], ranks: &mut Range<usize>) {
        let mut rest = *bytes;
        while !rest.is_empty()
            && let Ok(Edit::Remove { ranks: next }) = Edit::take(&mut rest, usize::MAX)
            && next.end == ranks.start
        {
            ranks.start = next.start;
            *bytes = rest;
        }
    }

    /// Reads edits that were checked or written here, each after its offset in `bytes`.
    pub fn with_offsets(bytes: &'a [u8]) -> impl Iterator<Item = (usize, Edit<'a>)> {
        let mut rest = bytes;
        std::iter::from_fn(move || Some((bytes.len() - rest.len(), Edit::take(&mut rest, bytes.len()).ok()?)))
    }
}
