//! `Packed`: a small collection as one string of [records](record), and what is known about them.
//!
//! The first edit of a command copies the string, and its further edits change that copy in place.
//! Only the string is part of snapshots and of the state hash.

mod index;

use std::cmp::Ordering;
use std::ops::Range;

use super::allocation::{SHARED_BYTES, Shared, allocation_bytes};
use super::record::{self, Record, Records};
use super::{Kind, Mover, parse_integer};
use index::Index;
pub(super) use index::Span;

/// The limits of the packed form, which are Redis' defaults: records, records of a hash or of a set
/// of integers, and the bytes of a field or a value. They are part of the state machine.
const MAX_RECORDS: usize = 128;
const MAX_FIELDS: usize = 512;
const MAX_BYTES: usize = 64;

/// The size up to which a collection has no [`Index`]: a page keeps only its string.
pub const MAX_UNINDEXED_BYTES: usize = 1 << 10;

/// See the module's documentation.
pub(super) struct Packed {
    bytes: Vec<u8>,
    kind: Kind,
    len: u32,
    /// The first deadline of a field; 0 if none has one.
    next_expiry: u64,
    /// It is a set of integers in ascending order. Those of a set that has had another member may
    /// be in any order.
    is_intset: bool,
    index: Option<Index>,
}

/// Two bytes that a page keeps with a packed collection, so that a read need not decode all its
/// records: their number, and two flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outline(pub u16);

impl Outline {
    const EXPIRES: u16 = 1 << 15;
    const INTSET: u16 = 1 << 14;
    const LEN: u16 = Outline::INTSET - 1;

    #[inline]
    fn new(len: usize, expires: bool, is_intset: bool) -> Outline {
        let flags = (u16::from(expires) * Outline::EXPIRES) | (u16::from(is_intset) * Outline::INTSET);
        Outline(flags | len.min(Outline::LEN.into()) as u16)
    }

    /// Decodes all records.
    #[inline]
    pub fn of(kind: Kind, packed: &[u8]) -> Outline {
        let expires = kind == Kind::Hash && first_deadline(packed) != 0;
        Outline::new(Records(packed).count(), expires, kind == Kind::Set && is_intset(packed))
    }

    /// The first deadline of a field; 0 if none has one.
    #[inline]
    pub fn next_expiry(self, packed: &[u8]) -> u64 {
        if self.expires() { first_deadline(packed) } else { 0 }
    }

    #[inline]
    pub(super) fn len(self) -> usize {
        (self.0 & Outline::LEN).into()
    }

    #[inline]
    pub(super) fn is_intset(self) -> bool {
        self.0 & Outline::INTSET != 0
    }

    /// Whether a field has a deadline.
    #[inline]
    pub fn expires(self) -> bool {
        self.0 & Outline::EXPIRES != 0
    }
}

/// Defragmentation.
impl Packed {
    pub(super) fn relocate(this: &mut Shared<Packed>, mover: &mut Mover<'_>) {
        let take = |old: &mut Packed| Packed {
            bytes: std::mem::take(&mut old.bytes),
            index: old.index.take(),
            ..*old
        };
        let Some(packed) = mover.unshared(this, take) else { return };
        mover.list(&mut packed.bytes);
        packed.index.iter_mut().for_each(|index| index.relocate(mover));
    }
}

/// Reading.
impl Packed {
    pub(super) fn new(kind: Kind, bytes: Vec<u8>, outline: Outline) -> Packed {
        let mut packed = Packed {
            kind,
            len: outline.len() as u32,
            next_expiry: outline.next_expiry(&bytes),
            is_intset: outline.is_intset(),
            index: None,
            bytes,
        };
        packed.adjust_index();
        packed
    }

    /// `None` without an index: the memory then follows from the length of the string.
    #[inline]
    pub(super) fn memory_bytes(&self) -> Option<usize> {
        let index = self.index.as_ref()?.memory_bytes();
        Some(
            allocation_bytes(SHARED_BYTES + size_of::<Packed>()) + allocation_bytes(self.bytes.len()) + index,
        )
    }

    #[inline]
    pub(super) fn outline(&self) -> Outline {
        Outline::new(self.len(), self.next_expiry != 0, self.is_intset)
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    #[inline]
    pub(super) fn next_expiry(&self) -> u64 {
        self.next_expiry
    }

    #[inline]
    pub(super) fn has_only_integers(&self) -> bool {
        let is_integer = |(member, _)| parse_integer(member).is_some();
        self.is_intset || (self.kind == Kind::Set && Records(&self.bytes).all(is_integer))
    }

    /// Returns where the record of a field is. Without one, returns the position of a new integer
    /// in an intset, and the end of any other collection.
    #[inline]
    pub(super) fn find(&self, field: &[u8]) -> Span {
        if self.is_intset {
            return Span { rank: 0, bytes: find_integer(&self.bytes, field) };
        }
        let found = match &self.index {
            Some(index) => index.find(&self.bytes, field),
            None => self.scan(field),
        };
        found.unwrap_or_else(|| self.end())
    }

    /// Finds a field without an index.
    #[inline(never)]
    fn scan(&self, field: &[u8]) -> Option<Span> {
        let mut rest = &self.bytes[..];
        let mut rank = 0;
        let position = |rest: &[u8]| self.bytes.len() - rest.len();
        // The short records of hashes and sorted sets need no decoding. The last byte of a field
        // mostly decides.
        if let Some(&last) = field.last() {
            while let Some(&head) = rest.first_chunk()
                && u16::from_le_bytes(head) & 0x8081 == 1
            {
                let [field_bytes, value_bytes] = [head[0] >> 1, head[1]].map(usize::from);
                let Some((record, after)) = rest.split_at_checked(2 + field_bytes + value_bytes) else {
                    break;
                };
                if record[1 + field_bytes] == last {
                    std::hint::cold_path();
                    if record[2..2 + field_bytes] == *field {
                        return Some(Span { rank, bytes: position(rest)..position(after) });
                    }
                }
                rest = after;
                rank += 1;
            }
        }
        let is_wanted =
            |(own, _): Record<'_>| own.len() == field.len() && own.last() == field.last() && own == field;
        self.first_from(rank, position(rest), is_wanted)
    }

    /// The value of the record that was [found](Packed::find).
    #[inline]
    pub(super) fn value(&self, found: &Span) -> Option<&[u8]> {
        Records(&self.bytes[found.bytes.clone()]).next().map(|(_, value)| value)
    }

    /// See [`Collection::rank`](super::Collection::rank).
    #[inline]
    pub(super) fn rank(&self, ordinal: u64, field: &[u8]) -> usize {
        self.position(|record| order(record) >= (ordinal, field)).rank
    }

    /// The records from a rank on.
    #[inline]
    pub(super) fn records_from(&self, rank: usize) -> Records<'_> {
        Records(&self.bytes[self.span(rank..rank).bytes.start..])
    }

    #[inline]
    fn span(&self, ranks: Range<usize>) -> Span {
        match &self.index {
            _ if ranks.start >= self.len() => self.end(),
            Some(index) => Span { rank: ranks.start, bytes: index.span(ranks) },
            None => Span { rank: ranks.start, bytes: record::span(&self.bytes, ranks) },
        }
    }

    #[inline]
    fn end(&self) -> Span {
        Span { rank: self.len(), bytes: self.bytes.len()..self.bytes.len() }
    }

    /// The position before the first record that `is_after`, or the end.
    fn position(&self, is_after: impl Fn(Record<'_>) -> bool) -> Span {
        if let (Kind::SortedSet, Some(index)) = (self.kind, &self.index) {
            return index.position(&self.bytes, is_after);
        }
        let Span { rank, bytes } = self.first_from(0, 0, is_after).unwrap_or_else(|| self.end());
        Span { rank, bytes: bytes.start..bytes.start }
    }

    /// Searches from the record on that has `rank`, and begins at `start`.
    #[inline]
    fn first_from(
        &self,
        mut rank: usize,
        start: usize,
        is_wanted: impl Fn(Record<'_>) -> bool,
    ) -> Option<Span> {
        let mut records = Records(&self.bytes[start..]);
        loop {
            let left = records.0.len();
            let record = records.next()?;
            if is_wanted(record) {
                return Some(Span {
                    rank,
                    bytes: self.bytes.len() - left..self.bytes.len() - records.0.len(),
                });
            }
            rank += 1;
        }
    }
}

/// Changes. Those that return false would pass a limit, and must be made in the large form.
impl Packed {
    /// `found` is what [`Packed::find`] has returned for the field.
    #[inline]
    pub(super) fn put(this: &mut Shared<Packed>, found: Span, new @ (field, value): Record<'_>) -> bool {
        let shown = if this.kind == Kind::Hash { record::split_deadline(value).1 } else { value };
        if field.len().max(shown.len()) > MAX_BYTES {
            return false;
        }
        if this.kind == Kind::SortedSet {
            Packed::delete(this, found);
            let own = order(new);
            let position = this.position(|other| order(other) > own);
            return Packed::insert(this, position, new, MAX_RECORDS);
        }
        if !found.bytes.is_empty() {
            Packed::replace(this, found, 1, Some(new));
            return true;
        }
        let (position, max_len) = match parse_integer(field) {
            _ if this.kind == Kind::Hash => (this.end(), MAX_FIELDS),
            Some(_) if this.is_intset => (found, MAX_FIELDS),
            Some(own) if this.has_only_integers() => {
                (this.position(|(other, _)| parse_integer(other) > Some(own)), MAX_FIELDS)
            }
            _ => (this.end(), MAX_RECORDS),
        };
        Packed::insert(this, position, new, max_len)
    }

    #[inline]
    fn insert(this: &mut Shared<Packed>, position: Span, new: Record<'_>, max_len: usize) -> bool {
        let fits = this.len() < max_len;
        if fits {
            Packed::replace(this, position, 0, Some(new));
        }
        fits
    }

    #[inline]
    pub(super) fn delete(this: &mut Shared<Packed>, found: Span) {
        if !found.bytes.is_empty() {
            Packed::replace(this, found, 1, None);
        }
    }

    /// Removes the records with these ranks. A list may get an element in their place.
    pub(super) fn splice(this: &mut Shared<Packed>, ranks: Range<usize>, element: Option<&[u8]>) -> bool {
        if element.is_some_and(|element| this.len() >= MAX_RECORDS || element.len() > MAX_BYTES) {
            return false;
        }
        let span = this.span(ranks);
        let removed = Records(&this.bytes[span.bytes.clone()]).count();
        Packed::replace(this, span, removed, element.map(|element| (element, &[][..])));
        true
    }

    /// Returns a hash without the fields whose deadline `time` has reached.
    #[inline]
    pub(super) fn unexpired(&self, time: u64) -> Packed {
        let mut bytes = Vec::new();
        for kept in Records(&self.bytes).filter(|field| !(1..=time).contains(&deadline(*field))) {
            record::put(&mut bytes, kept);
        }
        bytes.shrink_to_fit();
        let outline = Outline::of(self.kind, &bytes);
        Packed::new(self.kind, bytes, outline)
    }

    /// Replaces the `removed` records at `span`.
    fn replace(this: &mut Shared<Packed>, span: Span, removed: usize, new: Option<Record<'_>>) {
        let removes_next_expiry =
            this.next_expiry != 0 && first_deadline(&this.bytes[span.bytes.clone()]) == this.next_expiry;
        let own = if let Some(own) = Shared::get_mut(this) {
            record::splice(&mut own.bytes, span.bytes.clone(), new);
            own
        } else {
            let bytes = record::spliced(&this.bytes, span.bytes.clone(), new);
            *this = Shared::new(Packed { bytes, index: this.index.clone(), ..**this });
            Shared::get_mut(this).expect("nothing shares the copy")
        };
        own.len = own.len.saturating_sub(removed as u32) + u32::from(new.is_some());
        if let Some(index) = &mut own.index {
            index.replace(&span, removed, new);
        }
        match (own.kind, new) {
            (Kind::Hash, _) if removes_next_expiry => own.next_expiry = first_deadline(&own.bytes),
            (Kind::Hash, Some(new)) => own.next_expiry = earliest([own.next_expiry, deadline(new)]),
            (Kind::Set, Some(new)) => own.is_intset = own.is_intset && integer(new).is_some(),
            (Kind::Set, None) => own.is_intset = own.is_intset || is_intset(&own.bytes),
            _ => {}
        }
        own.adjust_index();
    }

    /// Builds the index if it is needed now, and drops it if not.
    #[inline(always)]
    fn adjust_index(&mut self) {
        if self.bytes.len() <= MAX_UNINDEXED_BYTES || self.is_intset {
            self.index = None;
        } else if self.index.is_none() {
            self.index = Index::of(&self.bytes, self.len());
        }
    }
}

/// What orders the records of a sorted set.
#[inline]
fn order((member, score): Record<'_>) -> (u64, &[u8]) {
    (record::ordinal_of(score), member)
}

#[inline]
fn deadline((_, value): Record<'_>) -> u64 {
    record::split_deadline(value).0
}

#[inline]
fn first_deadline(hash: &[u8]) -> u64 {
    earliest(Records(hash).map(deadline))
}

fn earliest(deadlines: impl IntoIterator<Item = u64>) -> u64 {
    deadlines.into_iter().filter(|deadline| *deadline > 0).min().unwrap_or(0)
}

fn integer((member, value): Record<'_>) -> Option<i64> {
    parse_integer(member).filter(|_| value.is_empty())
}

fn is_intset(set: &[u8]) -> bool {
    let mut last = None;
    let mut bytes = 0;
    for member in Records(set) {
        let number = integer(member);
        if number <= last {
            return false;
        }
        last = number;
        bytes += 1 + member.0.len();
    }
    bytes == set.len()
}

/// A binary search in an intset. It needs no index: the first byte of a record is at most 40, which
/// is below the minus sign and all digits. For a missing integer it returns an empty range.
fn find_integer(intset: &[u8], wanted: &[u8]) -> Range<usize> {
    let is_negative = wanted.starts_with(b"-");
    let mut rest = 0..intset.len();
    while rest.start < rest.end {
        let mut start = (rest.start + rest.end) / 2;
        while intset[start] >= b'-' {
            start -= 1;
        }
        let end = start + 1 + usize::from(intset[start] >> 1);
        let own = &intset[start + 1..end];
        // Decimal integers of one sign compare by their lengths, and then by their digits.
        let magnitude = || own.len().cmp(&wanted.len()).then_with(|| own.iter().cmp(wanted));
        let order = match (own.starts_with(b"-"), is_negative) {
            (false, false) => magnitude(),
            (true, true) => magnitude().reverse(),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        };
        match order {
            Ordering::Less => rest.start = end,
            Ordering::Equal => return start..end,
            Ordering::Greater => rest.end = start,
        }
    }
    rest.start..rest.start
}
