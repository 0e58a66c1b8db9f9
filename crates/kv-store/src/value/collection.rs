//! `Collection`: a hash, list, set, sorted set or stream, packed or large.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use kv_protocol::command::edit::Edit;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::large::{self, Additions, Large};
use super::packed::{Outline, Packed, Span};
use super::record::{self, Record, Records};
use super::{Kind, Pace};

/// Records that a walk in descending order looks up at a time.
const BACKWARD_STEP: usize = 64;

/// After so many expired fields the other fibers of the worker go on, for the sake of heartbeats.
const EXPIRY_TURN: usize = 1024;

/// See [the table of types](super). A large collection never becomes packed again.
#[derive(Clone)]
pub struct Collection {
    kind: Kind,
    form: Form,
}

#[derive(Clone)]
enum Form {
    Packed(Arc<Packed>),
    Large(Arc<Large>),
}

/// The result of a search for a field. Valid until the next change.
pub(super) enum Found {
    Packed(Span),
    Large(large::Found),
}

impl Found {
    #[inline]
    pub(super) fn exists(&self) -> bool {
        match self {
            Found::Packed(span) => span.has_records(),
            Found::Large(found) => found.exists(),
        }
    }
}

/// Reading.
impl Collection {
    /// An empty one.
    pub fn new(kind: Kind) -> Collection {
        match kind {
            Kind::Stream | Kind::Pieces => Collection::large(kind),
            _ => Collection::from_packed(kind, &[], Outline::of(kind, &[])),
        }
    }

    /// An empty one that is large already.
    pub fn large(kind: Kind) -> Collection {
        Collection { kind, form: Form::Large(Arc::new(Large::new(kind))) }
    }

    /// The one whose [packed](Collection::packed) form this is.
    pub(crate) fn from_packed(kind: Kind, packed: &[u8], outline: Outline) -> Collection {
        Collection { kind, form: Form::Packed(Arc::new(Packed::new(kind, packed.to_vec(), outline))) }
    }

    pub fn packed(&self) -> Option<&[u8]> {
        self.as_packed().map(Packed::bytes)
    }

    /// `None` for a large one.
    pub(crate) fn outline(&self) -> Option<Outline> {
        self.as_packed().map(Packed::outline)
    }

    fn as_packed(&self) -> Option<&Packed> {
        if let Form::Packed(packed) = &self.form { Some(packed) } else { None }
    }

    fn as_large(&self) -> Option<&Large> {
        if let Form::Large(large) = &self.form { Some(large) } else { None }
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The number of records.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Packed(packed) => packed.len(),
            Form::Large(large) => large.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// See [`Value::len`](super::Value::len).
    #[inline]
    pub fn bytes(&self) -> usize {
        match &self.form {
            Form::Packed(packed) => packed.bytes().len(),
            Form::Large(large) => large.bytes,
        }
    }

    /// A lower bound of the bytes that clients have put into a list, set or sorted set, without
    /// scores, or into the fields and values of a hash.
    #[inline]
    pub(crate) fn least_element_bytes(&self) -> usize {
        let Form::Large(large) = &self.form else { return 0 };
        // A record also has lengths, a sort key, and a score or a deadline. A second tree orders
        // the fields by these.
        let (most_overhead, trees) = match self.kind {
            Kind::List => (4, 1),
            Kind::Set => (12, 1),
            Kind::Hash if large.next_expiry() == 0 => (26, 1),
            Kind::Hash | Kind::SortedSet => (38, 2),
            Kind::Stream | Kind::Pieces => return 0,
        };
        large.bytes.saturating_sub(most_overhead * large.len()) / trees
    }

    /// See [`Value::tree_bytes`](super::Value::tree_bytes).
    pub(crate) fn tree_bytes(&self) -> Option<usize> {
        self.as_large().map(Large::memory_bytes)
    }

    /// See [`Value::memory_bytes`](super::Value::memory_bytes).
    #[inline]
    pub(crate) fn memory_bytes(&self) -> Option<usize> {
        match &self.form {
            Form::Packed(packed) => packed.memory_bytes(),
            Form::Large(large) => Some(large.memory_bytes()),
        }
    }

    /// See [`Value::take_allocated`](super::Value::take_allocated). A large one that is shared has
    /// not changed.
    #[inline]
    pub(crate) fn take_allocated(&mut self) -> usize {
        let Form::Large(large) = &mut self.form else { return self.bytes() };
        Arc::get_mut(large).map_or(0, |large| std::mem::take(&mut large.allocated))
    }

    /// For the state hash: that of the records of a large one; otherwise 0.
    pub fn sum(&self) -> u64 {
        self.as_large().map_or(0, |large| xxh3_64_with_seed(&large.sum.to_le_bytes(), large.len() as u64))
    }

    /// The value of a field.
    pub(crate) fn get(&self, field: &[u8]) -> Option<&[u8]> {
        self.value(&self.find(field))
    }

    #[inline]
    pub(super) fn find(&self, field: &[u8]) -> Found {
        match &self.form {
            Form::Packed(packed) => Found::Packed(packed.find(field)),
            Form::Large(large) => Found::Large(large.find(field)),
        }
    }

    #[inline]
    pub(super) fn value(&self, found: &Found) -> Option<&[u8]> {
        match (&self.form, found) {
            (Form::Packed(packed), Found::Packed(span)) => packed.value(span),
            (Form::Large(large), Found::Large(found)) => large.value(found),
            _ => unreachable!("{self:?} has changed since the search"),
        }
    }

    /// How many records are before a field. A sorted set also needs the [ordinal](record::ordinal)
    /// of the score. Not for hashes, sets and lists.
    pub(crate) fn rank(&self, ordinal: u64, field: &[u8]) -> usize {
        match &self.form {
            Form::Packed(packed) => packed.rank(ordinal, field),
            Form::Large(large) => large.rank(ordinal, field),
        }
    }

    /// The records with these ranks, as far as they exist.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
        let packed = self.as_packed().map_or(Records(&[]), |packed| packed.records_from(ranks.start));
        let mut packed = packed.take(ranks.len());
        let mut large = self.as_large().map(|large| large.range(ranks.start..ranks.end.min(large.len())));
        std::iter::from_fn(move || if let Some(large) = &mut large { large.next() } else { packed.next() })
    }

    /// The same in ascending or in descending order.
    pub(crate) fn walk(&self, mut ranks: Range<usize>, descends: bool) -> impl Iterator<Item = Record<'_>> {
        // One record has no order, and needs no buffer.
        let mut forward = (!descends || ranks.len() == 1).then(|| self.range(ranks.clone()));
        let mut step = Vec::new();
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

    pub fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        self.range(0..usize::MAX)
    }

    pub(crate) fn at(&self, rank: usize) -> Option<Record<'_>> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    /// Returns about `count` records from a cursor on, and the next cursor, which is 0 at the end.
    /// A packed collection is one page.
    pub(crate) fn page(&self, cursor: u32, count: usize) -> (Vec<Record<'_>>, u32) {
        let Some(large) = self.as_large() else { return (self.iter().collect(), 0) };
        let mut page = Vec::new();
        let mut last = cursor;
        for (sort_key, record) in large.after(cursor) {
            if page.len() >= count && sort_key != last {
                return (page, sort_key);
            }
            page.push(record);
            last = sort_key;
        }
        (page, 0)
    }

    /// Returns the records from a rank on, packed, and the next rank. They are at least one, and
    /// take about `bytes`. [`Collection::extend`] makes the collection of all parts again.
    pub fn part(&self, rank: usize, bytes: usize) -> (Vec<u8>, usize) {
        let mut part = Vec::new();
        let mut next = rank;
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
        self.as_packed().is_some_and(Packed::has_only_integers)
    }

    /// The first deadline of a field; 0 if none has one.
    #[inline]
    pub(crate) fn next_expiry(&self) -> u64 {
        match &self.form {
            Form::Packed(packed) => packed.next_expiry(),
            Form::Large(large) => large.next_expiry(),
        }
    }
}

/// Changes.
impl Collection {
    /// Returns what `edits` make of an empty one; `None` if it is stopped.
    pub(crate) fn of_edits(kind: Kind, edits: &[u8], pace: &Pace<'_>) -> Option<Collection> {
        let mut collection = Collection::new(kind);
        let additions = Additions::of(kind, edits);
        for (_, edit) in Edit::with_offsets(edits) {
            pace.edit()?;
            if let Some(all) = additions
                && collection.packed().is_none()
            {
                return Some(Collection { kind, form: Form::Large(Arc::new(all.load(pace)?)) });
            }
            collection.apply(&edit);
        }
        Some(collection)
    }

    /// Returns the long string that has these pieces.
    pub(super) fn of_pieces<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Collection {
        Collection { kind: Kind::Pieces, form: Form::Large(Arc::new(Large::of_pieces(pieces))) }
    }

    /// Makes a change. One that does not fit the type or the length does less, or nothing.
    pub fn apply(&mut self, edit: &Edit<'_>) {
        match (edit, self.kind) {
            (Edit::Put { .. } | Edit::Delete { .. }, Kind::List) => {}
            (Edit::Put { field, value }, _) => self.put(&self.find(field), field, value),
            (Edit::Delete { field }, _) => self.delete(&self.find(field), field),
            (Edit::Insert { rank, element }, Kind::List) => self.splice(*rank..*rank, Some(element)),
            (Edit::Insert { .. }, _) => {}
            (Edit::Remove { ranks }, _) => self.splice(ranks.clone(), None),
        }
    }

    /// The edit that adds a record of a [part](Collection::part).
    pub(crate) fn addition<'a>(&self, (field, value): Record<'a>) -> Edit<'a> {
        Edit::addition(self.kind, self.len(), field, value)
    }

    pub fn extend<'a>(&mut self, records: impl IntoIterator<Item = Record<'a>>) {
        records.into_iter().for_each(|record| self.apply(&self.addition(record)));
    }

    /// Returns the fields whose deadline `time` has reached.
    pub(crate) fn expired(&self, time: u64) -> impl Iterator<Item = &[u8]> {
        let packed = Records(if self.kind == Kind::Hash { self.packed().unwrap_or_default() } else { &[] });
        let packed = packed.filter(move |(_, value)| (1..=time).contains(&record::split_deadline(value).0));
        let large = self.as_large().into_iter().flat_map(Large::expiring);
        let large = large.take_while(move |(deadline, _)| *deadline <= time);
        packed.map(|(field, _)| field).chain(large.map(|(_, field)| field))
    }

    /// Removes them. It may yield.
    pub fn expire(&mut self, time: u64) {
        if let (Kind::Hash, Form::Packed(packed)) = (self.kind, &mut self.form) {
            *packed = Arc::new(packed.unexpired(time));
            return;
        }
        let before = self.clone();
        for (count, field) in (1..).zip(before.expired(time)) {
            self.delete(&self.find(field), field);
            if count % EXPIRY_TURN == 0 {
                fiber_runtime::yield_now();
            }
        }
    }

    /// Sets the value of a field. `found` is the result of a search for it. Not for lists.
    pub(super) fn put(&mut self, found: &Found, field: &[u8], value: &[u8]) {
        let value = if self.kind == Kind::SortedSet { record::trimmed(value) } else { value };
        match (&mut self.form, found) {
            (Form::Packed(packed), Found::Packed(span)) => {
                let fits = packed.put(span.clone(), (field, value));
                if !fits {
                    let large = self.grown();
                    large.set(&large.find(field), field, Some(value));
                }
            }
            (Form::Large(large), Found::Large(found)) => Arc::make_mut(large).set(found, field, Some(value)),
            _ => unreachable!("{self:?} has changed since the search"),
        }
    }

    /// The same for its removal.
    pub(super) fn delete(&mut self, found: &Found, field: &[u8]) {
        match (&mut self.form, found) {
            (Form::Packed(packed), Found::Packed(span)) => packed.delete(span.clone()),
            (Form::Large(large), Found::Large(found)) => Arc::make_mut(large).set(found, field, None),
            _ => unreachable!("{self:?} has changed since the search"),
        }
    }

    fn splice(&mut self, ranks: Range<usize>, element: Option<&[u8]>) {
        let length = self.len();
        let ranks = ranks.start.min(length)..ranks.end.min(length);
        let is_done = match &mut self.form {
            Form::Packed(packed) => packed.splice(ranks.clone(), element),
            Form::Large(_) => false,
        };
        if !is_done {
            self.grown().splice(ranks, element);
        }
    }

    /// Makes it large, and its own.
    fn grown(&mut self) -> &mut Large {
        if let Form::Packed(packed) = &self.form {
            let mut large = Collection::large(self.kind);
            large.extend(Records(packed.bytes()));
            *self = large;
        }
        let Form::Large(large) = &mut self.form else { unreachable!("it was made large") };
        Arc::make_mut(large)
    }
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
