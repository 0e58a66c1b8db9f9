//! `Collection`: a hash, list, set, sorted set or stream, packed or large.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use kv_protocol::command::edit::Edit;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::allocation::Shared;
use super::arena::Arena;
use super::journal::{Bookmark, Writer};
use super::large::{self, Additions, Large, Totals};
use super::packed::{Outline, Packed, Span};
use super::record::{self, Record, Records};
use super::uncut::Uncut;
use super::{Kind, Mover, Pace, Progress};

/// Most records that a walk in descending order looks up at a time.
const BACKWARD_STEP: usize = 64;

/// The adjacent records that are removed between two yields. [`TURN_FIELDS`] applies to records
/// that each may need a search.
const TURN_RECORDS: usize = 8192;
const TURN_FIELDS: usize = 512;

/// See [the table of types](super). A large collection never becomes packed again.
#[derive(Clone)]
pub struct Collection {
    kind: Kind,
    form: Form,
}

/// The last two are versions of a large collection with a [journal](super::journal).
enum Form {
    Packed(Shared<Packed>),
    Large(Shared<Large>),
    Coded(Box<Coded>),
    Uncut(Box<Uncut>),
    Writer(Box<Writer>),
    Bookmark(Shared<Bookmark>),
}

/// A stream. It keeps the text that reads have decoded until its next edit. A clone
/// does not, so the store holds no text, and a long walk reads each part from a new clone.
struct Coded {
    large: Shared<Large>,
    texts: Arena,
}

impl Form {
    #[inline]
    fn large(kind: Kind, large: Shared<Large>) -> Form {
        match kind {
            Kind::Stream => Form::Coded(Box::new(Coded { large, texts: Arena::default() })),
            _ => Form::Large(large),
        }
    }
}

impl Clone for Form {
    #[inline]
    fn clone(&self) -> Form {
        match self {
            Form::Packed(packed) => Form::Packed(packed.clone()),
            Form::Large(large) => Form::Large(large.clone()),
            Form::Coded(coded) => Form::large(Kind::Stream, coded.large.clone()),
            Form::Uncut(uncut) => Form::Uncut(uncut.clone()),
            Form::Writer(writer) => Form::Large(writer.large.clone()),
            Form::Bookmark(bookmark) => Form::Bookmark(bookmark.clone()),
        }
    }
}

/// Where the records of a version are.
enum Layout<'a> {
    Packed(&'a Packed),
    Large(&'a Large),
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
    #[inline]
    pub fn new(kind: Kind) -> Collection {
        match kind {
            Kind::Stream | Kind::Pieces => Collection::large(kind),
            _ => Collection::from_packed(kind, &[], Outline::of(kind, &[])),
        }
    }

    /// An empty one that is large already.
    #[inline]
    pub fn large(kind: Kind) -> Collection {
        Collection { kind, form: Form::large(kind, Shared::new(Large::new(kind))) }
    }

    /// Returns the collection whose [packed](Collection::packed) form has these bytes.
    #[inline]
    pub fn from_packed(kind: Kind, packed: &[u8], outline: Outline) -> Collection {
        Collection { kind, form: Form::Packed(Shared::new(Packed::new(kind, packed.to_vec(), outline))) }
    }

    #[inline]
    pub fn packed(&self) -> Option<&[u8]> {
        self.as_packed().map(Packed::bytes)
    }

    /// The packed bytes with their outline; `None` for a large one.
    #[inline]
    pub fn flat(&self) -> Option<(&[u8], Outline)> {
        self.as_packed().map(|packed| (packed.bytes(), packed.outline()))
    }

    #[inline]
    pub fn is_large(&self) -> bool {
        !matches!(self.form, Form::Packed(_))
    }

    #[inline]
    fn as_packed(&self) -> Option<&Packed> {
        if let Form::Packed(packed) = &self.form { Some(packed) } else { None }
    }

    #[inline]
    fn texts(&self) -> Option<&Arena> {
        if let Form::Coded(coded) = &self.form { Some(&coded.texts) } else { None }
    }

    #[inline]
    pub(super) fn as_uncut(&self) -> Option<&Bytes> {
        if let Form::Uncut(uncut) = &self.form { Some(&uncut.string) } else { None }
    }

    #[inline]
    pub(super) fn as_large(&self) -> Option<&Large> {
        if let Layout::Large(large) = self.layout() { Some(large) } else { None }
    }

    #[inline(always)]
    fn layout(&self) -> Layout<'_> {
        match &self.form {
            Form::Packed(packed) => Layout::Packed(packed),
            Form::Large(large) => Layout::Large(large),
            Form::Coded(coded) => Layout::Large(&coded.large),
            Form::Uncut(uncut) => Layout::Large(uncut.pieces()),
            Form::Writer(writer) => Layout::Large(&writer.large),
            Form::Bookmark(bookmark) => Layout::Large(bookmark.borrowed()),
        }
    }

    /// Returns a figure that does not need the trees of a bookmark.
    #[inline(always)]
    fn total<T>(&self, packed: fn(&Packed) -> T, large: fn(&Large) -> T, known: fn(&Totals) -> T) -> T {
        match &self.form {
            Form::Packed(own) => packed(own),
            Form::Large(own) => large(own),
            Form::Coded(coded) => large(&coded.large),
            Form::Uncut(uncut) => known(&uncut.totals),
            Form::Writer(writer) => large(&writer.large),
            Form::Bookmark(bookmark) => known(&bookmark.totals),
        }
    }

    #[inline]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The number of records.
    #[inline]
    pub fn len(&self) -> usize {
        self.total(Packed::len, Large::len, |it| it.len)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// See [`Value::len`](super::Value::len).
    #[inline]
    pub fn bytes(&self) -> usize {
        self.total(|it| it.bytes().len(), |it| it.bytes, |it| it.bytes)
    }

    /// A lower bound of the bytes that clients have put into a list, set or sorted set, without
    /// scores, or into the fields and values of a hash.
    #[inline]
    pub fn least_element_bytes(&self) -> usize {
        if !self.is_large() {
            return 0;
        }
        // A record also has lengths, a sort key, and a score or a deadline. A second tree orders
        // the fields by these.
        let (most_overhead, trees) = match self.kind {
            Kind::List => (4, 1),
            Kind::Set => (12, 1),
            Kind::Hash if self.next_expiry() == 0 => (26, 1),
            Kind::Hash | Kind::SortedSet => (38, 2),
            Kind::Stream | Kind::Pieces => return 0,
        };
        self.bytes().saturating_sub(most_overhead * self.len()) / trees
    }

    /// See [`Value::tree_bytes`](super::Value::tree_bytes).
    #[inline]
    pub(crate) fn tree_bytes(&self) -> Option<usize> {
        self.memory_bytes().filter(|_| self.is_large())
    }

    /// See [`Value::memory_bytes`](super::Value::memory_bytes).
    #[inline]
    pub(crate) fn memory_bytes(&self) -> Option<usize> {
        self.total(Packed::memory_bytes, |it| Some(it.memory_bytes()), |it| Some(it.memory_bytes))
    }

    /// See [`Value::take_allocated`](super::Value::take_allocated). A large one that is shared has
    /// not changed.
    #[inline]
    pub fn take_allocated(&mut self) -> usize {
        let take =
            |large| Shared::get_mut(large).map_or(0, |own: &mut Large| std::mem::take(&mut own.allocated));
        match &mut self.form {
            Form::Packed(packed) => packed.bytes().len(),
            Form::Large(large) => take(large),
            Form::Coded(coded) => take(&mut coded.large),
            Form::Writer(writer) => std::mem::take(&mut writer.allocated),
            Form::Uncut(_) | Form::Bookmark(_) => 0,
        }
    }

    /// The sum of the records of a large collection, for the state hash; 0 for a packed one.
    #[inline]
    pub fn sum(&self) -> u64 {
        let sum = self.total(|_| None, |it| Some(it.sum), |it| Some(it.sum));
        sum.map_or(0, |sum| xxh3_64_with_seed(&sum.to_le_bytes(), self.len() as u64))
    }

    /// The value of a field.
    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<&[u8]> {
        self.value(&self.find(field))
    }

    #[inline]
    pub(super) fn find(&self, field: &[u8]) -> Found {
        match self.layout() {
            Layout::Packed(packed) => Found::Packed(packed.find(field)),
            Layout::Large(large) => Found::Large(large.find(field)),
        }
    }

    #[inline]
    pub(super) fn value(&self, found: &Found) -> Option<&[u8]> {
        match (self.layout(), found) {
            (Layout::Packed(packed), Found::Packed(span)) => packed.value(span),
            (Layout::Large(large), Found::Large(found)) => large.value(found, self.texts()),
            _ => unreachable!("{self:?} has changed since the search"),
        }
    }

    /// How many records are before a field. A sorted set also needs the [ordinal](record::ordinal)
    /// of the score. Not for hashes, sets and lists.
    #[inline]
    pub fn rank(&self, ordinal: u64, field: &[u8]) -> usize {
        match self.layout() {
            Layout::Packed(packed) => packed.rank(ordinal, field),
            Layout::Large(large) => large.rank(ordinal, field),
        }
    }

    /// The records with these ranks, as far as they exist.
    #[inline]
    pub fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Record<'_>> {
        let packed = self.as_packed().map_or(Records(&[]), |packed| packed.records_from(ranks.start));
        let mut packed = packed.take(ranks.len());
        let mut large =
            self.as_large().map(|large| large.range(ranks.start..ranks.end.min(large.len()), self.texts()));
        std::iter::from_fn(move || if let Some(large) = &mut large { large.next() } else { packed.next() })
    }

    /// The records with these ranks, as far as they exist, in ascending or in descending order.
    pub fn walk(&self, mut ranks: Range<usize>, descends: bool) -> impl Iterator<Item = Record<'_>> {
        // One record has no order, and needs no buffer.
        let mut forward = (!descends || ranks.len() == 1).then(|| self.range(ranks.clone()));
        let mut step = Vec::new();
        // Many walks over a long range end early.
        let mut step_len = if ranks.len() > BACKWARD_STEP { 4 } else { BACKWARD_STEP };
        std::iter::from_fn(move || {
            if let Some(forward) = &mut forward {
                return forward.next();
            }
            if step.is_empty() {
                let start = ranks.end.saturating_sub(step_len).max(ranks.start);
                step_len = BACKWARD_STEP.min(4 * step_len);
                step.reserve(ranks.end.saturating_sub(start));
                step.extend(self.range(start..ranks.end));
                ranks.end = start;
            }
            step.pop()
        })
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        self.range(0..usize::MAX)
    }

    #[inline]
    pub fn at(&self, rank: usize) -> Option<Record<'_>> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    /// Returns the members of a large set as [`Collection::iter`] does, each after its sort key.
    /// These pairs ascend, so two such sets can be merged.
    #[inline]
    pub fn sorted_members(&self) -> Option<impl Iterator<Item = (u32, &[u8])>> {
        let large = self.as_large().filter(|_| self.kind == Kind::Set)?;
        Some(large.after(0).map(|(sort_key, (member, _))| (sort_key, member)))
    }

    /// Returns about `count` records from a cursor on, and the next cursor, which is 0 at the end.
    /// A packed collection is one page.
    #[inline]
    pub fn page(&self, cursor: u32, count: usize) -> (Vec<Record<'_>>, u32) {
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
    #[inline]
    pub fn part(&self, rank: usize, bytes: usize) -> (Vec<u8>, usize) {
        if let Form::Uncut(uncut) = &self.form {
            return uncut.part(rank, bytes);
        }
        let mut part = Vec::new();
        let mut next = rank;
        // The store must not keep what this decodes.
        let clone = self.clone();
        for record in clone.range(rank..usize::MAX) {
            if next > rank && part.len() + record::size(record) > bytes {
                break;
            }
            record::put(&mut part, record);
            next += 1;
        }
        (part, next)
    }

    /// Whether it is a packed set of integers.
    #[inline]
    pub fn has_only_integers(&self) -> bool {
        self.as_packed().is_some_and(Packed::has_only_integers)
    }

    /// The first deadline of a field; 0 if none has one.
    #[inline(always)]
    pub fn next_expiry(&self) -> u64 {
        self.total(Packed::next_expiry, Large::next_expiry, |it| it.next_expiry)
    }

    /// The first deadline of a field that is after `time`; 0 if there is none.
    #[inline]
    pub fn expiry_after(&self, time: u64) -> u64 {
        match self.layout() {
            Layout::Packed(_) => self.packed_deadlines().filter(|it| *it > time).min().unwrap_or(0),
            Layout::Large(large) => large.expiring(large.count_expired(time)).next().map_or(0, |it| it.0),
        }
    }

    /// Counts the fields whose deadline `time` has reached.
    #[inline]
    pub fn count_expired(&self, time: u64) -> usize {
        match self.layout() {
            Layout::Packed(_) => self.packed_deadlines().filter(|it| (1..=time).contains(it)).count(),
            Layout::Large(large) => large.count_expired(time),
        }
    }

    #[inline]
    fn packed_deadlines(&self) -> impl Iterator<Item = u64> {
        self.packed_fields().map(|(_, value)| record::split_deadline(value).0)
    }

    /// The records of a packed hash; none for another collection.
    #[inline]
    fn packed_fields(&self) -> Records<'_> {
        Records(if self.kind == Kind::Hash { self.packed().unwrap_or_default() } else { &[] })
    }

    /// Counts the fields that have expired and still take memory.
    #[inline]
    pub fn masked_fields(&self) -> usize {
        if let Form::Large(large) = &self.form { large.masked_fields() } else { 0 }
    }
}

/// Changes.
impl Collection {
    /// Returns what `edits` make of an empty one; `None` if it is stopped.
    #[inline]
    pub fn of_edits(kind: Kind, edits: &[u8], pace: &Pace<'_>) -> Option<Collection> {
        let mut collection = Collection::new(kind);
        let additions = Additions::of(kind, edits);
        for (_, edit) in Edit::with_offsets(edits) {
            pace.edit()?;
            if let Some(all) = additions
                && collection.is_large()
            {
                return Some(Collection { kind, form: Form::large(kind, Shared::new(all.load(pace)?)) });
            }
            collection.apply(&edit);
        }
        Some(collection)
    }

    /// Returns the large collection that `edits` make, each of which adds a record.
    #[inline]
    pub fn large_of(kind: Kind, edits: &[u8]) -> Collection {
        if kind == Kind::Pieces {
            let piece = |edit| if let Edit::Put { value, .. } = edit { value } else { &[] };
            return Collection::uncut(Vec::from_iter(Edit::joined(edits).map(piece)).concat().into());
        }
        let additions = Additions::of(kind, edits).expect("each edit adds a record");
        let large = additions.load(&Pace::new(&|| true)).expect("nothing stops it");
        Collection { kind, form: Form::large(kind, Shared::new(large)) }
    }

    /// Returns the long string that has these pieces.
    pub(super) fn of_pieces<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Collection {
        Collection { kind: Kind::Pieces, form: Form::Large(Shared::new(Large::of_pieces(pieces))) }
    }

    pub(super) fn uncut(string: Bytes) -> Collection {
        Collection { kind: Kind::Pieces, form: Form::Uncut(Box::new(Uncut::new(string))) }
    }

    /// Makes a change. One that does not fit the type or the length does less, or nothing. The
    /// removal of many records yields.
    #[inline]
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
    #[inline]
    pub fn addition<'a>(&self, (field, value): Record<'a>) -> Edit<'a> {
        Edit::addition(self.kind, self.len(), field, value)
    }

    pub fn extend<'a>(&mut self, records: impl IntoIterator<Item = Record<'a>>) {
        records.into_iter().for_each(|record| self.apply(&self.addition(record)));
    }

    /// Returns the fields whose deadline `time` has reached.
    pub fn expired(&self, time: u64) -> impl Iterator<Item = &[u8]> {
        let packed = self.packed_fields();
        let packed = packed.filter(move |(_, value)| (1..=time).contains(&record::split_deadline(value).0));
        let large = self.as_large().into_iter().flat_map(|large| large.expiring(0));
        let large = large.take_while(move |(deadline, _)| *deadline <= time);
        packed.map(|(field, _)| field).chain(large.map(|(_, field)| field))
    }

    /// Whether there are such fields.
    pub fn has_expired_fields(&self, time: u64) -> bool {
        (1..=time).contains(&self.next_expiry())
    }

    /// Removes them. A large hash keeps their memory until they are [purged](Collection::purge).
    #[inline]
    pub fn expire(&mut self, time: u64) {
        if let (Kind::Hash, Form::Packed(packed)) = (self.kind, &mut self.form) {
            *packed = Shared::new(packed.unexpired(time));
            return;
        }
        if (1..=time).contains(&self.next_expiry()) {
            self.grown().expire(time);
        }
    }

    /// Makes each field of a hash that has a TTL expire `delay_ms` later.
    pub fn postpone(&mut self, delay_ms: u64) {
        if self.next_expiry() == 0 {
            return;
        }
        for (field, value) in std::mem::replace(self, Collection::new(self.kind)).iter() {
            let (deadline, value) = record::split_deadline(value);
            let deadline = if deadline == 0 { 0 } else { deadline.saturating_add(delay_ms) };
            self.apply(&Edit::Put { field, value: &record::with_deadline(deadline, value) });
        }
    }

    /// Frees up to `most` of the [masked fields](Collection::masked_fields). The contents stay.
    #[inline]
    pub fn purge(&mut self, most: usize) {
        if self.masked_fields() > 0 {
            self.grown().purge(most);
        }
    }

    /// Sets the value of a field. `found` is the result of a search for it. Not for lists.
    #[inline(always)]
    pub(super) fn put(&mut self, found: &Found, field: &[u8], value: &[u8]) {
        let value = if self.kind == Kind::SortedSet { record::trimmed(value) } else { value };
        match (&mut self.form, found) {
            (Form::Packed(packed), Found::Packed(span)) => {
                let fits = Packed::put(packed, span.clone(), (field, value));
                if !fits {
                    let large = self.grown();
                    large.set(&large.find(field), field, Some(value), None);
                }
            }
            (_, Found::Large(found)) => self.set(found, field, Some(value)),
            (_, Found::Packed(_)) => unreachable!("{self:?} has changed since the search"),
        }
    }

    /// Removes a field. `found` is the result of a search for it. Not for lists.
    #[inline]
    pub(super) fn delete(&mut self, found: &Found, field: &[u8]) {
        match (&mut self.form, found) {
            (Form::Packed(packed), Found::Packed(span)) => Packed::delete(packed, span.clone()),
            (_, Found::Large(found)) => self.set(found, field, None),
            (_, Found::Packed(_)) => unreachable!("{self:?} has changed since the search"),
        }
    }

    #[inline(always)]
    fn set(&mut self, found: &large::Found, field: &[u8], value: Option<&[u8]>) {
        let is_done =
            if let Form::Writer(writer) = &mut self.form { writer.set(found, field, value) } else { false };
        if !is_done {
            self.grown().set(found, field, value, None);
        }
    }

    fn splice(&mut self, ranks: Range<usize>, element: Option<&[u8]>) {
        let length = self.len();
        let ranks = ranks.start.min(length)..ranks.end.min(length);
        if let Form::Packed(packed) = &mut self.form {
            let fits = Packed::splice(packed, ranks.clone(), element);
            if fits {
                return;
            }
        }
        match self.kind {
            // A queue that is kept short becomes empty with most of its pops.
            Kind::List if ranks.len() == length && element.is_none() => *self = Collection::large(self.kind),
            _ if length > TURN_FIELDS && ranks.len() == length => *self = Collection::large(self.kind),
            Kind::SortedSet if large::is_worth_a_pass(ranks.len(), length) => {
                self.grown().remove_members(ranks)
            }
            Kind::Hash | Kind::Set | Kind::SortedSet => self.delete_at(ranks),
            Kind::List | Kind::Stream | Kind::Pieces => {
                let step = if self.kind == Kind::Stream { TURN_FIELDS } else { TURN_RECORDS };
                let mut end = ranks.end;
                while end - ranks.start > step {
                    self.grown().splice(end - step..end, None);
                    end -= step;
                    fiber_runtime::yield_now();
                }
                self.grown().splice(ranks.start..end, element);
            }
        }
    }

    /// Deletes the fields with these ranks one by one.
    fn delete_at(&mut self, ranks: Range<usize>) {
        for (count, rank) in (1_usize..).zip(ranks.rev()) {
            let (field, _) = self.at(rank).expect("the rank is below the length");
            let field = SmallVec::<u8, 64>::from(field);
            self.delete(&self.find(&field), &field);
            if count.is_multiple_of(TURN_FIELDS) {
                fiber_runtime::yield_now();
            }
        }
    }

    /// Makes it large, its own, and without a journal.
    #[inline(always)]
    fn grown(&mut self) -> &mut Large {
        if !matches!(self.form, Form::Large(_) | Form::Coded(_)) {
            self.form = Form::large(self.kind, self.to_large());
        }
        Shared::make_mut(match &mut self.form {
            Form::Large(large) => large,
            Form::Coded(coded) => {
                coded.texts.clear();
                &mut coded.large
            }
            _ => unreachable!("it was made large"),
        })
    }

    #[cold]
    fn to_large(&self) -> Shared<Large> {
        match &self.form {
            Form::Packed(_) if self.is_empty() => Shared::new(Large::new(self.kind)),
            Form::Packed(_) => {
                let mut large = Collection::large(self.kind);
                large.extend(self.iter());
                large.to_large()
            }
            Form::Large(large) => large.clone(),
            Form::Coded(coded) => coded.large.clone(),
            Form::Uncut(uncut) => Shared::new(uncut.pieces().clone()),
            Form::Writer(writer) => {
                let mut large = Large::clone(&writer.large);
                large.allocated += writer.allocated;
                Shared::new(large)
            }
            Form::Bookmark(bookmark) => bookmark.large(),
        }
    }
}

/// The [journal](super::journal). These change no contents, only what edits cost.
impl Collection {
    /// Returns it for a command that reads it. A bookmark that is read keeps its trees for good.
    #[inline]
    pub fn for_reading(mut self) -> Collection {
        if let Form::Bookmark(bookmark) = &self.form {
            self.form = Form::Large(bookmark.large());
        }
        self
    }

    /// Returns it for the command that makes the next version of its key.
    #[inline(always)]
    pub fn for_editing(self) -> Collection {
        if matches!(self.form, Form::Bookmark(_)) { self.resumed() } else { self }
    }

    #[inline(never)]
    fn resumed(self) -> Collection {
        let writer = if let Form::Bookmark(bookmark) = &self.form { bookmark.writer() } else { None };
        let form =
            writer.map_or_else(|| Form::Large(self.to_large()), |writer| Form::Writer(Box::new(writer)));
        Collection { kind: self.kind, form }
    }

    /// Drops a version whose entry is undone.
    #[inline]
    pub(crate) fn discard(self) {
        if let Form::Bookmark(bookmark) = self.form {
            Bookmark::discard(bookmark);
        }
    }

    /// Prepares a version that is kept while the next one is made.
    #[inline]
    pub(crate) fn rest(&mut self) {
        let bookmark = match &mut self.form {
            Form::Packed(_) | Form::Coded(_) | Form::Uncut(_) | Form::Bookmark(_) => return,
            Form::Large(large) => Bookmark::first(large),
            Form::Writer(writer) => writer.bookmark(),
        };
        match (bookmark, &self.form) {
            (Some(bookmark), _) => self.form = Form::Bookmark(Shared::new(bookmark)),
            (None, Form::Writer(writer)) => self.form = Form::Large(writer.large.clone()),
            (None, _) => {}
        }
    }
}

/// Defragmentation.
impl Collection {
    /// See [`Value::relocate`](super::Value::relocate).
    pub(super) fn relocate(&mut self, progress: &mut Progress, mover: &mut Mover<'_>) {
        if let Form::Bookmark(bookmark) = &self.form
            && let Some(large) = bookmark.replacement(mover)
        {
            self.form = Form::Large(large);
        }
        match &mut self.form {
            Form::Packed(packed) => Packed::relocate(packed, mover),
            Form::Large(large) => Large::relocate(large, progress, mover),
            Form::Coded(coded) => {
                Large::relocate(&mut coded.large, progress, mover);
                if mover.takes::<Coded>(coded) {
                    self.form = self.form.clone();
                }
            }
            Form::Uncut(uncut) => {
                if mover.takes(&uncut.string[..]) {
                    uncut.string = Bytes::copy_from_slice(&uncut.string);
                }
            }
            Form::Bookmark(bookmark) => bookmark.relocate(progress, mover),
            Form::Writer(_) => unreachable!("the store holds clones, and no clone is a writer"),
        }
    }
}

impl PartialEq for Collection {
    fn eq(&self, other: &Collection) -> bool {
        // A clone keeps nothing that it decodes.
        let [one, other] = [self.clone(), other.clone()];
        one.kind == other.kind && one.iter().eq(other.iter())
    }
}

impl Eq for Collection {}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} records", self.kind, self.len())
    }
}
