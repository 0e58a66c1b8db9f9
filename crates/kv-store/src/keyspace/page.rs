//! Some dozens of keys with what they hold, packed into two buffers.
//!
//! ```text
//!   heads     sort key 48 bits, end of the body 16 bits | the next one ...
//!   bodies    see body.rs | the next one ...
//! ```
//!
//! Records lie in the order of their sort keys and, at the same sort key, of their keys. A search
//! looks at the heads, which are close together, and then at one body. A key with a large value has
//! no body but its own allocation, so that neither a change nor a read copies the value. So has a
//! large collection. A packed one is kept as a string is.

mod body;
mod loading;

#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use fiber_runtime::cache::prefetch;
use kv_values::value::{Collection, Kind, Mover, Outline, Progress, Value};

use super::due::Earliest;
use super::item::{Datum, Item};
use super::usage::{Profile, TOKEN_MARK, Usage};

/// A page with more records is divided.
const MAX_RECORDS: usize = 48;

/// A page with more bytes is divided, unless all its records have the same sort key.
const MAX_BYTES: usize = 4 << 10;

/// A page keeps this much memory for its bodies. In a small table, a key that comes and goes would
/// otherwise allocate each time.
const KEPT_BYTES: usize = 512;

/// A key and a value that are longer together have their own allocations.
pub(crate) const MAX_PACKED_BYTES: usize = 1 << 10;

/// Most bytes of all bodies. Only records of one sort key reach it, and further ones get no body.
const MAX_END: usize = u16::MAX as usize;

/// The value of a key, as it may be stored. The store copies a short one, and keeps a long one as
/// it is: a slice of a log entry would keep the whole frame it came in alive.
pub(crate) fn own(key: &[u8], value: Bytes) -> Bytes {
    if key.len() + value.len() < MAX_PACKED_BYTES { value } else { Bytes::copy_from_slice(&value) }
}

/// About where a record is in its page, in 256ths. A search begins there, and mostly reads one
/// cache line of the heads.
pub(crate) type Near = u8;

/// What a key holds since a revision; `None` if it was removed then.
pub(crate) type Version = (u64, Option<Datum>);

/// What a key holds, where it lies.
#[derive(Clone, Copy)]
pub(crate) struct Held<'a> {
    /// Since when it holds that.
    pub(crate) revision: u64,
    /// `None` if it was removed then.
    pub(crate) string: Option<HeldValue<'a>>,
}

/// A value, where it lies.
#[derive(Clone, Copy)]
pub struct HeldValue<'a> {
    /// `None` for a string.
    pub(crate) kind: Option<Kind>,
    /// The string, or the packed collection. Empty for a large collection.
    pub(crate) value: &'a [u8],
    /// The outline of a packed collection, if it is known.
    pub(crate) outline: Option<Outline>,
    /// See [`Item::deadline`].
    pub(crate) deadline: u64,
    /// See [`Datum::hash`].
    pub(crate) hash: Option<u64>,
    /// The whole datum, if the value has its own allocation.
    pub(crate) datum: Option<&'a Datum>,
}

impl<'a> Held<'a> {
    pub(crate) fn of((revision, datum): &'a Version) -> Held<'a> {
        Held { revision: *revision, string: datum.as_ref().map(HeldValue::of) }
    }

    /// A copy that lasts.
    pub(crate) fn version(&self) -> Version {
        (self.revision, self.string.map(|string| string.datum()))
    }
}

impl<'a> HeldValue<'a> {
    #[inline]
    pub(super) fn profile(self, usage: Usage, revision: u64) -> Profile {
        let is_token = self.kind.is_none() && self.value.starts_with(TOKEN_MARK);
        Profile { usage, revision, deadline: self.deadline, is_token }
    }

    #[inline]
    pub(crate) fn string(value: &'a [u8], deadline: u64) -> HeldValue<'a> {
        HeldValue { kind: None, value, outline: None, deadline, hash: None, datum: None }
    }

    #[inline]
    pub(crate) fn of(datum: &'a Datum) -> HeldValue<'a> {
        let (kind, value, outline) = match &datum.item.value {
            Value::String(value) => (None, &value[..], None),
            Value::Collection(collection) => {
                let (bytes, outline) = collection.flat().unzip();
                (Some(collection.kind()), bytes.unwrap_or_default(), outline)
            }
        };
        HeldValue {
            kind,
            value,
            outline,
            deadline: datum.item.deadline,
            hash: datum.hash,
            datum: Some(datum),
        }
    }

    /// The collection, if it is not packed.
    #[inline(always)]
    pub(crate) fn large(&self) -> Option<&'a Collection> {
        match &self.datum?.item.value {
            Value::Collection(collection) if collection.is_large() => Some(collection),
            _ => None,
        }
    }

    /// The bytes of a string that is stored in one piece, and its deadline.
    pub fn as_string(&self) -> Option<(&'a [u8], u64)> {
        self.kind.is_none().then_some((self.value, self.deadline))
    }

    /// See [`Value::len`].
    pub(crate) fn bytes(&self) -> usize {
        self.large().map_or(self.value.len(), Collection::bytes)
    }

    fn outline_as(self, kind: Kind) -> Outline {
        self.outline.unwrap_or_else(|| Outline::of(kind, self.value))
    }

    /// The first deadline of the key and its fields; 0 if there is none.
    #[inline(always)]
    pub fn due(&self) -> u64 {
        if let Some(kind) = self.kind { self.due_as(kind) } else { self.deadline }
    }

    #[inline(always)]
    fn due_as(self, kind: Kind) -> u64 {
        if self.outline.is_some_and(|outline| !outline.expires()) {
            self.deadline
        } else {
            self.first_deadline(kind)
        }
    }

    fn first_deadline(self, kind: Kind) -> u64 {
        let fields = match self.datum {
            Some(datum) => datum.item.value.next_expiry(),
            None => self.outline_as(kind).next_expiry(self.value),
        };
        [self.deadline, fields].into_iter().filter(|deadline| *deadline > 0).min().unwrap_or(0)
    }

    /// See [`Item::lasts`].
    pub fn lasts(&self, time: u64) -> bool {
        !(1..=time).contains(&self.due()) || self.datum().item.lasts(time)
    }

    /// Returns a string as bytes that last.
    #[inline(always)]
    pub(crate) fn to_bytes(self) -> Bytes {
        match self.datum.map(|datum| &datum.item.value) {
            Some(Value::String(value)) => value.clone(),
            // A `Box` becomes `Bytes` in fewer steps than the `Vec` of `copy_from_slice`.
            _ => Box::<[u8]>::from(self.value).into(),
        }
    }

    /// A copy that lasts.
    #[inline(always)]
    pub fn datum(&self) -> Datum {
        let value = match (self.datum, self.kind) {
            (Some(datum), _) => return datum.clone(),
            (None, None) => Value::String(self.to_bytes()),
            (None, Some(kind)) => {
                Value::Collection(Collection::from_packed(kind, self.value, self.outline_as(kind)))
            }
        };
        Datum { item: Item { value, deadline: self.deadline }, hash: self.hash }
    }
}

/// The sort key of a record, and where its body ends. It begins at the end of the one before.
#[derive(Clone, Copy, Debug)]
struct Head(u64);

impl Head {
    fn new(sort_key: u64, end: usize) -> Head {
        Head(sort_key << u16::BITS | end as u64)
    }

    fn sort_key(self) -> u64 {
        self.0 >> u16::BITS
    }

    fn end(self) -> usize {
        usize::from(self.0 as u16)
    }
}

/// A page. Its records are named by their index in `heads`.
///
/// # Invariants
/// - The ends in `heads` do not descend. The last is the length of `bodies`, at most [`MAX_END`].
/// - `large` has one element for each record without a body, in the same order.
/// - `usages` has one element for each record, or none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Page {
    heads: Vec<Head>,
    bodies: Vec<u8>,
    large: Vec<Large>,
    usages: Vec<Usage>,
    pub(super) earliest: Earliest,
}

/// A record without a body.
#[derive(Clone, Debug)]
pub(crate) struct Large {
    key: Box<[u8]>,
    revision: u64,
    datum: Option<Datum>,
}

/// A key with what it holds, where it lies.
#[derive(Clone, Copy)]
pub(crate) enum Record<'a> {
    /// The body of a record that is packed into its page.
    Packed(&'a [u8]),
    Large(&'a Large),
}

impl<'a> Record<'a> {
    #[inline(always)]
    pub(crate) fn key(self) -> &'a [u8] {
        match self {
            Record::Packed(body) => body::key(body),
            Record::Large(large) => &large.key,
        }
    }

    #[inline(always)]
    pub(crate) fn held(self) -> Held<'a> {
        match self {
            Record::Packed(body) => body::read(body),
            Record::Large(large) => large.held(),
        }
    }
}

/// Reading.
impl Page {
    /// Returns a key's record with its index, or else the index at which it would be inserted.
    #[inline(always)]
    pub(crate) fn find(&self, sort_key: u64, near: Near, key: &[u8]) -> Result<(usize, Record<'_>), usize> {
        let mut index = self.first_at(sort_key, near);
        while self.heads.get(index).is_some_and(|head| head.sort_key() == sort_key) {
            let record = self.record(index);
            if record.key() == key {
                return Ok((index, record));
            }
            // Few keys share a sort key.
            std::hint::cold_path();
            if record.key() > key {
                break;
            }
            index += 1;
        }
        Err(index)
    }

    #[inline(always)]
    fn record(&self, index: usize) -> Record<'_> {
        match self.body(index) {
            [] => Record::Large(&self.large[self.large_before(index)]),
            body => Record::Packed(body),
        }
    }

    /// Calls `visit` with the sort key, the key and the version of each record from `sort_key` on,
    /// in order, until it returns false.
    pub(crate) fn visit(&self, sort_key: u64, mut visit: impl FnMut(u64, &[u8], Held<'_>) -> bool) -> bool {
        let mut indices = self.first_at(sort_key, 0)..self.heads.len();
        indices.all(|index| {
            let record = self.record(index);
            visit(self.heads[index].sort_key(), record.key(), record.held())
        })
    }

    /// Counts the records for which `due` returns a time, and returns the first of them by that
    /// time and the key.
    #[inline(always)]
    pub(super) fn earliest_key(&self, due: impl Fn(&Held<'_>) -> u64) -> (u32, Option<(u64, &[u8])>) {
        self.prefetch_records();
        let mut count = 0;
        let mut first: Option<(u64, &[u8])> = None;
        let mut large = self.large.iter();
        for index in 0..self.heads.len() {
            let record = match self.body(index) {
                [] => Record::Large(large.next().expect("a record without a body is large")),
                body => Record::Packed(body),
            };
            let time = due(&record.held());
            count += u32::from(time != 0);
            if time != 0 && first.is_none_or(|first| time <= first.0 && (time, record.key()) < first) {
                first = Some((time, record.key()));
            }
        }
        (count, first)
    }

    /// Returns the records from `sort_key` on, each with its sort key and its usage.
    pub(crate) fn usages(&self, sort_key: u64) -> impl Iterator<Item = (u64, Record<'_>, Usage)> {
        self.prefetch_heads();
        prefetch(&self.bodies[..]);
        prefetch(&self.large[..]);
        self.large.iter().for_each(|large| large.key.first().into_iter().for_each(prefetch));
        let indices = self.first_at(sort_key, 0)..self.heads.len();
        indices.map(|index| (self.heads[index].sort_key(), self.record(index), self.usage(index)))
    }

    pub(crate) fn usage(&self, index: usize) -> Usage {
        self.usages.get(index).copied().unwrap_or(Usage::UNKNOWN)
    }

    #[inline]
    pub(crate) fn prefetch_heads(&self) {
        prefetch(&self.heads[..]);
        if !self.usages.is_empty() {
            prefetch(&self.usages[..]);
        }
    }

    pub(crate) fn prefetch_records(&self) {
        self.prefetch_heads();
        prefetch(&self.bodies[..]);
        prefetch(&self.large[..]);
    }

    /// Prefetches the first record that is not before `sort_key`. Reads the heads.
    #[inline(always)]
    pub(crate) fn prefetch_record(&self, sort_key: u64, near: Near) {
        let index = self.first_at(sort_key, near);
        if index < self.heads.len() {
            match self.record(index) {
                Record::Packed(body) => prefetch(body),
                Record::Large(large) => prefetch(large),
            }
        }
    }

    /// The first record that is not before `sort_key`.
    #[inline(always)]
    fn first_at(&self, sort_key: u64, near: Near) -> usize {
        let first = Head::new(sort_key, 0).0;
        let mut index = (self.heads.len() * usize::from(near)) >> Near::BITS;
        while self.heads.get(index).is_some_and(|head| head.0 < first) {
            index += 1;
        }
        while self.heads.get(index.wrapping_sub(1)).is_some_and(|before| before.0 >= first) {
            index -= 1;
        }
        index
    }

    #[inline(always)]
    fn body(&self, index: usize) -> &[u8] {
        &self.bodies[self.span(index)]
    }

    #[inline(always)]
    fn span(&self, index: usize) -> Range<usize> {
        self.start(index)..self.heads[index].end()
    }

    #[inline(always)]
    fn start(&self, index: usize) -> usize {
        if index == 0 { 0 } else { self.heads[index - 1].end() }
    }

    /// How many of the records before `index` have no body.
    #[cold]
    fn large_before(&self, index: usize) -> usize {
        if self.bodies.is_empty() {
            return index;
        }
        let mut start = 0;
        let mut count = 0;
        for head in &self.heads[..index] {
            count += usize::from(head.end() == start);
            start = head.end();
        }
        count
    }

    /// Bytes of all records, without the large ones.
    fn bytes(&self) -> usize {
        self.bodies.len() + size_of_val(&self.heads[..])
    }
}

/// Changing.
impl Page {
    /// Adds a record where [`Page::find`] has missed it.
    #[inline(always)]
    pub(crate) fn insert(&mut self, index: usize, sort_key: u64, key: &[u8], new: &Held<'_>) {
        self.insert_head(index, sort_key);
        self.write(index, key, new, None);
    }

    #[inline(never)]
    fn insert_head(&mut self, index: usize, sort_key: u64) {
        let head = Head::new(sort_key, self.start(index));
        insert_tightly(&mut self.heads, index, head);
        if !self.usages.is_empty() {
            insert_tightly(&mut self.usages, index, Usage::UNKNOWN);
        }
    }

    pub(crate) fn set_usage(&mut self, index: usize, usage: Usage) {
        if self.usages.is_empty() {
            self.usages = vec![Usage::UNKNOWN; self.heads.len()];
        }
        self.usages[index] = usage;
    }

    /// Replaces what the record of `key` holds.
    #[inline(always)]
    pub(crate) fn replace(&mut self, index: usize, key: &[u8], new: &Held<'_>) {
        let large = if self.span(index).is_empty() { Some(self.large_before(index)) } else { None };
        self.write(index, key, new, large);
    }

    /// Removes a record. Returns a large one, so that the caller frees it outside its lock.
    pub(crate) fn remove(&mut self, index: usize) -> Option<Large> {
        let large = if self.span(index).is_empty() {
            Some(self.large.remove(self.large_before(index)))
        } else {
            None
        };
        self.resize_body(index, 0);
        self.heads.remove(index);
        if !self.usages.is_empty() {
            self.usages.remove(index);
        }
        large
    }

    /// Stores a record that has its head. `large` is its present index among the large ones.
    #[inline(always)]
    fn write(&mut self, index: usize, key: &[u8], new: &Held<'_>, large: Option<usize>) {
        let old = self.span(index);
        let room = MAX_END - (self.bodies.len() - old.len());
        let Some(length) = body::length(key, new).filter(|length| *length <= room) else {
            return self.write_large(index, key, *new, large);
        };
        if let Some(large) = large {
            self.large.remove(large);
        }
        if length != old.len() {
            self.resize_body(index, length);
        }
        let body = &mut self.bodies[old.start..][..length];
        if old.is_empty() {
            body::write_key(body, key);
        }
        body::write(body, key, new);
    }

    #[inline(never)]
    fn write_large(&mut self, index: usize, key: &[u8], new: Held<'_>, large: Option<usize>) {
        let datum = new.string.map(|value| Datum { hash: value.hash, ..value.datum() });
        if let Some(large) = large {
            self.large[large].revision = new.revision;
            self.large[large].datum = datum;
            return;
        }
        self.resize_body(index, 0);
        let before = self.large_before(index);
        insert_tightly(&mut self.large, before, Large { key: key.into(), revision: new.revision, datum });
    }

    /// Gives the body of a record another length, and moves the bodies after it.
    fn resize_body(&mut self, index: usize, length: usize) {
        let old = self.span(index);
        let before = self.bodies.len();
        let after = before - old.len() + length;
        assert!(after <= MAX_END, "a body of {length} bytes makes a page of {after}");
        if after > self.bodies.capacity() {
            self.bodies.reserve_exact(after - before + before / 16);
        }
        self.bodies.resize(before.max(after), 0);
        self.bodies.copy_within(old.end..before, old.start + length);
        self.bodies.truncate(after);
        let shift = (length as u64).wrapping_sub(old.len() as u64);
        for head in &mut self.heads[index..] {
            head.0 = head.0.wrapping_add(shift);
        }
        if (2 * after).max(KEPT_BYTES) < self.bodies.capacity()
            || self.large.len() + 1 < self.large.capacity() / 2
        {
            self.shrink();
        }
    }

    /// Whether the page is to be divided.
    #[inline]
    pub(crate) fn is_overfull(&self) -> bool {
        self.heads.len() > MAX_RECORDS || self.bytes() > MAX_BYTES
    }

    /// Cuts off the second half, and returns it with its first sort key. Records of one sort key
    /// stay together.
    pub(crate) fn divide(&mut self) -> Option<(u64, Page)> {
        let mut cuts =
            (1..self.heads.len()).filter(|at| self.heads[at - 1].sort_key() != self.heads[*at].sort_key());
        let is_past_half = |at: &usize| self.start(*at) + at * size_of::<Head>() >= self.bytes() / 2;
        let index = cuts.clone().find(is_past_half).or_else(|| cuts.next_back())?;
        let start = self.start(index);
        let second = Page {
            heads: self.heads[index..]
                .iter()
                .map(|head| Head::new(head.sort_key(), head.end() - start))
                .collect(),
            bodies: self.bodies[start..].to_vec(),
            large: self.large.split_off(self.large_before(index)),
            usages: self.usages.split_off(index.min(self.usages.len())),
            earliest: Earliest::default(),
        };
        self.heads.truncate(index);
        self.bodies.truncate(start);
        self.shrink();
        Some((second.heads[0].sort_key(), second))
    }

    /// Whether the page is worth to be joined with another one.
    pub(crate) fn is_small(&self) -> bool {
        self.heads.len() < MAX_RECORDS / 4 && self.bytes() < MAX_BYTES / 4
    }

    /// Adds the records of the next page if there is enough room.
    pub(crate) fn join(&mut self, next: &Page) -> bool {
        let is_large = self.heads.len() + next.heads.len() > MAX_RECORDS * 3 / 4
            || self.bytes() + next.bytes() > MAX_BYTES * 3 / 4;
        if is_large && !self.heads.is_empty() && !next.heads.is_empty() {
            return false;
        }
        if !self.usages.is_empty() || !next.usages.is_empty() {
            let own = (0..self.heads.len()).map(|index| self.usage(index));
            self.usages = own.chain((0..next.heads.len()).map(|index| next.usage(index))).collect();
        }
        self.heads.reserve_exact(next.heads.len());
        let offset = self.bodies.len();
        self.heads.extend(next.heads.iter().map(|head| Head::new(head.sort_key(), head.end() + offset)));
        self.bodies.reserve_exact(next.bodies.len());
        self.bodies.extend_from_slice(&next.bodies);
        self.large.reserve_exact(next.large.len());
        self.large.extend_from_slice(&next.large);
        true
    }

    fn shrink(&mut self) {
        self.heads.shrink_to(self.heads.len() + self.heads.len() / 8);
        self.bodies.shrink_to(self.bodies.len() + self.bodies.len() / 16);
        self.usages.shrink_to(self.usages.len() + self.usages.len() / 8);
        self.large.shrink_to(self.large.len() + self.large.len() / 8);
    }
}

/// How far defragmentation has come in a page.
#[derive(Default)]
pub(super) struct PageCursor {
    /// The next large record.
    index: usize,
    progress: Progress,
    /// Whether a block of that record has moved.
    has_moved: bool,
}

/// Defragmentation.
impl Page {
    /// Moves chosen blocks of the page and its values. Returns whether it needs another step.
    pub(super) fn relocate(&mut self, cursor: &mut PageCursor, mover: &mut Mover<'_>) -> bool {
        while let Some(large) = self.large.get_mut(cursor.index) {
            let hits = mover.moves.hits;
            if mover.takes(&large.key[..]) {
                large.key = large.key.clone();
            }
            if let Some(datum) = &mut large.datum {
                datum.item.value.relocate(&mut cursor.progress, mover);
            }
            cursor.has_moved |= mover.moves.hits > hits;
            let is_paused = cursor.progress.end_step();
            mover.unfinished = (is_paused && cursor.has_moved).then_some(large.revision);
            if !is_paused {
                mover.moves.count_keys(1, std::mem::take(&mut cursor.has_moved));
                cursor.index += 1;
            }
            if mover.is_spent() {
                return true;
            }
        }
        if let Some(name) = &mut self.earliest.name
            && (mover.takes(&**name) || name.key.spilled() && mover.takes(&name.key[..]))
        {
            *name = name.clone();
        }
        mover.list(&mut self.heads);
        mover.list(&mut self.usages);
        mover.list(&mut self.large);
        let hits = mover.moves.hits;
        mover.list(&mut self.bodies);
        mover.moves.count_keys(self.heads.len() - self.large.len(), mover.moves.hits > hits);
        false
    }
}

impl Large {
    fn held(&self) -> Held<'_> {
        Held { revision: self.revision, string: self.datum.as_ref().map(HeldValue::of) }
    }
}

/// Inserts into a list that grows by an eighth: with doubling, a quarter of the memory is unused.
pub(super) fn insert_tightly<T>(list: &mut Vec<T>, index: usize, element: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(1 + list.len() / 8);
    }
    list.insert(index, element);
}
