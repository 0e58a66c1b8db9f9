//! `Collection`: a hash, list, set, sorted set or stream, packed or large.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::large::Large;
use super::record::{self, Record, Records};
use super::{Kind, parse_integer};
use crate::command::edit::Edit;

/// The limits of the packed form, which are Redis' defaults: records, records of a hash or of a set
/// of integers, and the bytes of a field or a value. They are part of the state machine.
const PACKED_RECORDS: usize = 128;
const PACKED_FIELDS: usize = 512;
const PACKED_BYTES: usize = 64;

/// Records that a walk in descending order looks up at a time.
const BACKWARD_STEP: usize = 64;

/// After so many expired fields the other fibers of the worker go on, for the sake of heartbeats.
const EXPIRY_TURN: usize = 1024;

/// See [the table of types](super). A large collection never becomes packed again.
#[derive(Clone)]
pub(crate) struct Collection {
    kind: Kind,
    form: Form,
}

#[derive(Clone)]
enum Form {
    Packed(Bytes),
    Large(Arc<Large>),
}

/// Reading.
impl Collection {
    /// An empty one.
    pub(crate) fn new(kind: Kind) -> Collection {
        match kind {
            Kind::Stream | Kind::Pieces => Collection::large(kind),
            _ => Collection::from_packed(kind, Bytes::new()),
        }
    }

    /// An empty one that is large already.
    pub(crate) fn large(kind: Kind) -> Collection {
        Collection { kind, form: Form::Large(Arc::new(Large::new(kind))) }
    }

    /// The one whose [packed](Collection::packed) form this is.
    pub(crate) fn from_packed(kind: Kind, packed: Bytes) -> Collection {
        Collection { kind, form: Form::Packed(packed) }
    }

    pub(crate) fn packed(&self) -> Option<&[u8]> {
        if let Form::Packed(packed) = &self.form { Some(packed) } else { None }
    }

    fn as_large(&self) -> Option<&Large> {
        if let Form::Large(large) = &self.form { Some(large) } else { None }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// The number of records.
    pub(crate) fn len(&self) -> usize {
        match &self.form {
            Form::Packed(packed) => Records(packed).count(),
            Form::Large(large) => large.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// See [`Value::len`](super::Value::len).
    pub(crate) fn bytes(&self) -> usize {
        match &self.form {
            Form::Packed(packed) => packed.len(),
            Form::Large(large) => large.bytes,
        }
    }

    /// See [`Value::tree_bytes`](super::Value::tree_bytes).
    pub(crate) fn tree_bytes(&self) -> Option<usize> {
        self.as_large().map(Large::memory_bytes)
    }

    /// See [`Value::take_allocated`](super::Value::take_allocated). A large one that is shared has
    /// not changed.
    pub(crate) fn take_allocated(&mut self) -> usize {
        let Form::Large(large) = &mut self.form else { return self.bytes() };
        Arc::get_mut(large).map_or(0, |large| std::mem::take(&mut large.allocated))
    }

    /// For the state hash: that of the records of a large one; otherwise 0.
    pub(crate) fn sum(&self) -> u64 {
        self.as_large().map_or(0, |large| xxh3_64_with_seed(&large.sum.to_le_bytes(), large.len() as u64))
    }

    /// The value of a field.
    pub(crate) fn get(&self, field: &[u8]) -> Option<&[u8]> {
        match &self.form {
            Form::Packed(packed) => Records(packed).find(|(own, _)| *own == field).map(|(_, value)| value),
            Form::Large(large) => large.get(field),
        }
    }

    /// How many records are before a field. A sorted set also needs the [ordinal](record::ordinal)
    /// of the score. Not for hashes, sets and lists.
    pub(crate) fn rank(&self, ordinal: u64, field: &[u8]) -> usize {
        match &self.form {
            Form::Packed(packed) => {
                Records(packed).take_while(|record| order(*record) < (ordinal, field)).count()
            }
            Form::Large(large) => large.rank(ordinal, field),
        }
    }

    /// The records with these ranks, as far as they exist.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
        let packed = Records(self.packed().unwrap_or_default()).take(ranks.end).skip(ranks.start);
        let mut large = self.as_large().map(|large| large.range(ranks.start..ranks.end.min(large.len())));
        packed.chain(std::iter::from_fn(move || large.as_mut()?.next()))
    }

    /// The same in ascending or in descending order.
    pub(crate) fn walk(&self, mut ranks: Range<usize>, descends: bool) -> impl Iterator<Item = Record<'_>> {
        let (mut forward, mut step) = ((!descends).then(|| self.range(ranks.clone())), Vec::new());
        std::iter::from_fn(move || {
            if let Some(forward) = &mut forward {
                return forward.next();
            }
            if step.is_empty() {
                let start = ranks.end.saturating_sub(BACKWARD_STEP).max(ranks.start);
                step.extend(self.range(start..ranks.end));
                ranks.end = start;
            }
            step.pop()
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        self.range(0..usize::MAX)
    }

    pub(crate) fn at(&self, rank: usize) -> Option<Record<'_>> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    /// Returns about `count` records from a cursor on, and the next cursor, which is 0 at the end.
    /// A packed collection is one page.
    pub(crate) fn page(&self, cursor: u32, count: usize) -> (Vec<Record<'_>>, u32) {
        let Some(large) = self.as_large() else { return (self.iter().collect(), 0) };
        let (mut page, mut last) = (Vec::new(), cursor);
        for (place, record) in large.after(cursor) {
            if page.len() >= count && place != last {
                return (page, place);
            }
            page.push(record);
            last = place;
        }
        (page, 0)
    }

    /// Returns the records from a rank on, packed, and the next rank. They are at least one, and
    /// take about `bytes`. [`Collection::extend`] makes the collection of all parts again.
    pub(crate) fn part(&self, rank: usize, bytes: usize) -> (Vec<u8>, usize) {
        let (mut part, mut next) = (Vec::new(), rank);
        for record in self.range(rank..usize::MAX) {
            if next > rank && part.len() + record::size(record) > bytes {
                break;
            }
            record::put(&mut part, record);
            next += 1;
        }
        (part, next)
    }

    /// Whether it is a packed set of integers.
    pub(crate) fn has_only_integers(&self) -> bool {
        self.kind == Kind::Set
            && self.packed().is_some_and(|it| Records(it).all(|(member, _)| parse_integer(member).is_some()))
    }

    /// The first deadline of a field; 0 if none has one.
    pub(crate) fn next_expiry(&self) -> u64 {
        match &self.form {
            Form::Packed(packed) => Collection::next_packed_expiry(self.kind, packed),
            Form::Large(large) => large.expiring().next().map_or(0, |(deadline, _)| deadline),
        }
    }

    /// The same for the packed form.
    pub(crate) fn next_packed_expiry(kind: Kind, packed: &[u8]) -> u64 {
        let fields = Records(if kind == Kind::Hash { packed } else { &[] });
        fields.map(|(_, value)| record::split_deadline(value).0).filter(|it| *it > 0).min().unwrap_or(0)
    }
}

/// Changes.
impl Collection {
    /// Makes a change. One that does not fit the type or the length does less, or nothing.
    pub(crate) fn apply(&mut self, edit: &Edit<'_>) {
        match (edit, self.kind) {
            (Edit::Put { .. } | Edit::Delete { .. }, Kind::List) => {}
            (Edit::Put { field, value }, Kind::SortedSet) => self.put(field, record::trimmed(value)),
            (Edit::Put { field, value }, _) => self.put(field, value),
            (Edit::Delete { field }, _) => self.delete(field),
            (Edit::Insert { rank, element }, Kind::List) => self.splice(*rank..*rank, Some(element)),
            (Edit::Insert { .. }, _) => {}
            (Edit::Remove { ranks }, _) => self.splice(ranks.clone(), None),
        }
    }

    /// The edit that adds a record of a [part](Collection::part).
    pub(crate) fn addition<'a>(&self, (field, value): Record<'a>) -> Edit<'a> {
        if self.kind == Kind::List {
            Edit::Insert { rank: self.len(), element: field }
        } else {
            Edit::Put { field, value }
        }
    }

    pub(crate) fn extend<'a>(&mut self, records: impl IntoIterator<Item = Record<'a>>) {
        records.into_iter().for_each(|record| self.apply(&self.addition(record)));
    }

    /// Returns the fields whose deadline `time` has reached.
    pub(crate) fn expired(&self, time: u64) -> impl Iterator<Item = &[u8]> {
        let packed = Records(self.packed().filter(|_| self.kind == Kind::Hash).unwrap_or_default());
        let packed = packed.filter(move |(_, value)| (1..=time).contains(&record::split_deadline(value).0));
        let large = self.as_large().into_iter().flat_map(Large::expiring);
        let large = large.take_while(move |(deadline, _)| *deadline <= time);
        packed.map(|(field, _)| field).chain(large.map(|(_, field)| field))
    }

    /// Removes them. It may yield.
    pub(crate) fn expire(&mut self, time: u64) {
        let before = self.clone();
        for (count, field) in (1..).zip(before.expired(time)) {
            self.delete(field);
            if count % EXPIRY_TURN == 0 {
                fiber_runtime::yield_now();
            }
        }
    }

    fn put(&mut self, field: &[u8], value: &[u8]) {
        if self.kind == Kind::SortedSet && self.packed().is_some() {
            self.delete(field);
        }
        match self.packed().and_then(|packed| self.put_packed(packed, (field, value))) {
            Some(packed) => self.form = Form::Packed(packed.into()),
            None => self.grown().set(field, Some(value)),
        }
    }

    /// Returns the packed form with a record; `None` if that would pass a limit.
    fn put_packed(&self, packed: &[u8], new @ (field, value): Record<'_>) -> Option<Vec<u8>> {
        let shown = if self.kind == Kind::Hash { record::split_deadline(value).1 } else { value };
        if field.len().max(shown.len()) > PACKED_BYTES {
            return None;
        }
        let mut count = 0;
        for (span, (own, _)) in record::spans(packed) {
            if own == field {
                return Some(record::spliced(packed, span, Some(new)));
            }
            count += 1;
        }
        let integer = parse_integer(field).filter(|_| self.has_only_integers());
        let next = match self.kind {
            Kind::SortedSet => record::spans(packed).find(|(_, other)| order(*other) > order(new)),
            _ if integer.is_some() => {
                record::spans(packed).find(|(_, (other, _))| parse_integer(other) > integer)
            }
            _ => None,
        };
        let most = if self.kind == Kind::Hash || integer.is_some() { PACKED_FIELDS } else { PACKED_RECORDS };
        let place = next.map_or(packed.len(), |(span, _)| span.start);
        (count < most).then(|| record::spliced(packed, place..place, Some(new)))
    }

    fn delete(&mut self, field: &[u8]) {
        let Some(packed) = self.packed() else { return self.grown().set(field, None) };
        let found = record::spans(packed).find(|(_, (own, _))| *own == field);
        if let Some((span, _)) = found {
            self.form = Form::Packed(record::spliced(packed, span, None).into());
        }
    }

    fn splice(&mut self, ranks: Range<usize>, element: Option<&[u8]>) {
        let length = self.len();
        let ranks = ranks.start.min(length)..ranks.end.min(length);
        let fits = element.is_none_or(|element| length < PACKED_RECORDS && element.len() <= PACKED_BYTES);
        match self.packed().filter(|_| fits) {
            Some(packed) => {
                let new = element.map(|element| (element, &[][..]));
                self.form = Form::Packed(record::spliced(packed, record::span(packed, ranks), new).into());
            }
            None => self.grown().splice(ranks, element),
        }
    }

    /// Makes it large, and its own.
    fn grown(&mut self) -> &mut Large {
        if let Form::Packed(packed) = &self.form {
            let mut large = Collection::large(self.kind);
            large.extend(Records(packed));
            *self = large;
        }
        let Form::Large(large) = &mut self.form else { unreachable!("it was made large") };
        Arc::make_mut(large)
    }
}

/// What orders the records of a sorted set.
fn order((member, score): Record<'_>) -> (u64, &[u8]) {
    (record::ordinal_of(score), member)
}

impl PartialEq for Collection {
    fn eq(&self, other: &Collection) -> bool {
        self.kind == other.kind && self.iter().eq(other.iter())
    }
}

impl Eq for Collection {}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} records", self.kind, self.len())
    }
}
