//! Some dozens of keys with what they hold, packed into two buffers.
//!
//! ```text
//!   heads     place 48 bits, bytes of the body 16 bits | the next one ...
//!   bodies    kind | key length | revision | deadline | (hash) | (outline) | key | value | ...
//! ```
//!
//! Records lie in the order of their places and, at the same place, of their keys. A search looks
//! at the heads, which are close together, and then at one body. A key with a large value has no
//! body but its own allocation, so that neither a change nor a read copies the value. So has a
//! large collection. A packed one is kept as a string is, with its type in the high half of `kind`
//! and with its [`Outline`].

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use fiber_runtime::cache::prefetch;

use super::item::{Datum, Item};
use super::keyset::varint;
use crate::value::{Collection, Kind, Outline, Value};

/// A page with more records is divided.
const MAX_RECORDS: usize = 48;

/// A page with more bytes is divided, unless all its records have the same place.
const MAX_BYTES: usize = 4 << 10;

/// A key and a value that are longer together have their own allocations.
pub(crate) const MAX_PACKED_BYTES: usize = 1 << 10;

/// A longer value is stored with its hash. XXH3 has a slower method for these lengths.
const MAX_REHASHED_BYTES: usize = 240;

/// Most bytes of a body before its key: the kind, three numbers, a hash and an outline.
const MAX_PREFIX_BYTES: usize = 1 + 3 * 10 + 8 + 2;

// The length of a body fits into its head.
const _: () = assert!(MAX_PREFIX_BYTES + MAX_PACKED_BYTES <= u16::MAX as usize);

const REMOVED: u8 = 0;
const STRING: u8 = 1;
const HASHED_STRING: u8 = 2;

/// The value of a key, as it may be stored. The store copies a short one, and keeps a long one as
/// it is: a slice of a log entry would keep the whole frame it came in alive.
pub(crate) fn own(key: &[u8], value: Bytes) -> Bytes {
    if key.len() + value.len() < MAX_PACKED_BYTES { value } else { Bytes::copy_from_slice(&value) }
}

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
    /// That of a packed collection, if it is known.
    pub(crate) outline: Option<Outline>,
    /// See [`Item::deadline`].
    pub(crate) deadline: u64,
    /// See [`Datum::hash`].
    pub(crate) hash: Option<u64>,
    /// The same as a whole, if it has its own allocation.
    pub(crate) datum: Option<&'a Datum>,
}

#[cfg(test)]
impl Held<'_> {
    /// A copy that lasts.
    pub(crate) fn version(&self) -> Version {
        (self.revision, self.string.map(|string| string.datum()))
    }
}

impl<'a> HeldValue<'a> {
    pub(crate) fn of(datum: &'a Datum) -> HeldValue<'a> {
        let (kind, value, outline) = match &datum.item.value {
            Value::String(value) => (None, &value[..], None),
            Value::Collection(collection) => {
                (Some(collection.kind()), collection.packed().unwrap_or_default(), collection.outline())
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
    pub(crate) fn large(&self) -> Option<&'a Collection> {
        match &self.datum?.item.value {
            Value::Collection(collection) if collection.packed().is_none() => Some(collection),
            _ => None,
        }
    }

    /// See [`Value::len`].
    pub(crate) fn bytes(&self) -> usize {
        self.large().map_or(self.value.len(), Collection::bytes)
    }

    fn outline_as(&self, kind: Kind) -> Outline {
        self.outline.unwrap_or_else(|| Outline::of(kind, self.value))
    }

    /// The first deadline of the key and its fields; 0 if there is none.
    pub(crate) fn due(&self) -> u64 {
        let Some(kind) = self.kind else { return self.deadline };
        let fields = match self.datum {
            Some(datum) => datum.item.value.next_expiry(),
            None => self.outline_as(kind).next_expiry(self.value),
        };
        [self.deadline, fields].into_iter().filter(|deadline| *deadline > 0).min().unwrap_or(0)
    }

    /// A copy that lasts.
    pub fn datum(&self) -> Datum {
        self.datum.cloned().unwrap_or_else(|| {
            let value = match self.kind {
                None => Value::String(Bytes::copy_from_slice(self.value)),
                Some(kind) => {
                    Value::Collection(Collection::from_packed(kind, self.value, self.outline_as(kind)))
                }
            };
            Datum { item: Item { value, deadline: self.deadline }, hash: self.hash }
        })
    }
}

/// The place and the length of a record. Those without a body have the length 0.
#[derive(Clone, Copy, Debug)]
struct Head(u64);

impl Head {
    fn new(place: u64, bytes: usize) -> Head {
        Head(place << 16 | bytes as u64)
    }

    fn place(self) -> u64 {
        self.0 >> 16
    }

    fn bytes(self) -> usize {
        usize::from(self.0 as u16)
    }

    fn is_large(self) -> bool {
        self.bytes() == 0
    }
}

/// A page.
///
/// # Invariants
/// - The lengths in `heads` add up to that of `bodies`.
/// - `large` has one element for each record without a body, in the same order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Page {
    heads: Vec<Head>,
    bodies: Vec<u8>,
    large: Vec<Large>,
}

/// A record without a body.
#[derive(Clone, Debug)]
pub(crate) struct Large {
    key: Box<[u8]>,
    revision: u64,
    datum: Option<Datum>,
}

/// Where a record is, or would be.
#[derive(Clone, Copy)]
struct Spot {
    /// Records before it.
    index: usize,
    /// Where its body begins.
    body: usize,
    /// Records without a body before it.
    large: usize,
}

impl Spot {
    /// Moves behind the record that is here.
    fn pass(&mut self, head: Head) {
        self.index += 1;
        self.body += head.bytes();
        self.large += usize::from(head.is_large());
    }
}

/// The parts of a body.
struct Body<'a> {
    kind: u8,
    key: &'a [u8],
    revision: u64,
    deadline: u64,
    hash: Option<u64>,
    outline: Option<Outline>,
    value: &'a [u8],
}

impl<'a> Body<'a> {
    fn read(bytes: &'a [u8]) -> Body<'a> {
        let (key, at) = varint(bytes, 1);
        let (revision, at) = varint(bytes, at);
        let (deadline, at) = varint(bytes, at);
        let kind = bytes[0];
        let (hash, rest) = match bytes[at..].split_first_chunk() {
            Some((hash, rest)) if kind & 0xf == HASHED_STRING => (Some(u64::from_le_bytes(*hash)), rest),
            _ => (None, &bytes[at..]),
        };
        let (outline, rest) = match kind >> 4 {
            0 => (None, rest),
            _ => (Some(Outline(u16::from_le_bytes([rest[0], rest[1]]))), &rest[2..]),
        };
        let (key, value) = rest.split_at(key);
        Body { kind, key, revision: revision as u64, deadline: deadline as u64, hash, outline, value }
    }
}

/// A record that is to be written.
struct Record<'a> {
    place: u64,
    /// The beginning of the body.
    prefix: [u8; MAX_PREFIX_BYTES],
    /// Bytes in `prefix`; 0 if the record has no body.
    prefix_bytes: usize,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Record<'a> {
    fn new(place: u64, key: &'a [u8], revision: u64, string: Option<HeldValue<'a>>) -> Record<'a> {
        let prefix = [0; MAX_PREFIX_BYTES];
        let hash = string.and_then(|string| string.hash.filter(|_| string.value.len() > MAX_REHASHED_BYTES));
        let (kind, deadline, value) = match string {
            None => (REMOVED, 0, &[][..]),
            Some(HeldValue { value, deadline, .. }) if hash.is_some() => (HASHED_STRING, deadline, value),
            Some(HeldValue { value, deadline, .. }) => (STRING, deadline, value),
        };
        if key.len() + value.len() > MAX_PACKED_BYTES || string.is_some_and(|it| it.large().is_some()) {
            return Record { place, prefix, prefix_bytes: 0, key: &[], value: &[] };
        }
        let mut record = Record { place, prefix, prefix_bytes: 0, key, value };
        record.push(kind | string.and_then(|it| it.kind).map_or(0, |kind| (kind as u8) << 4));
        [key.len() as u64, revision, deadline].into_iter().for_each(|number| record.push_varint(number));
        if let Some(hash) = hash {
            hash.to_le_bytes().into_iter().for_each(|byte| record.push(byte));
        }
        if let Some(held @ HeldValue { kind: Some(kind), .. }) = &string {
            held.outline_as(*kind).0.to_le_bytes().into_iter().for_each(|byte| record.push(byte));
        }
        record
    }

    fn push(&mut self, byte: u8) {
        self.prefix[self.prefix_bytes] = byte;
        self.prefix_bytes += 1;
    }

    /// Appends a number as [`put_varint`](kv_protocol::command::codec::put_varint) does.
    fn push_varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.push(number as u8);
    }

    fn is_large(&self) -> bool {
        self.prefix_bytes == 0
    }

    fn head(&self) -> Head {
        Head::new(self.place, self.prefix_bytes + self.key.len() + self.value.len())
    }

    fn body(&self) -> [&[u8]; 3] {
        [&self.prefix[..self.prefix_bytes], self.key, self.value]
    }
}

impl Page {
    /// What a key holds.
    pub(crate) fn get(&self, place: u64, key: &[u8]) -> Option<Held<'_>> {
        self.find(place, key).ok().map(|spot| self.held(spot))
    }

    pub(crate) fn prefetch_heads(&self) {
        prefetch(&self.heads[..]);
    }

    /// Prefetches the first record that is not before `place`. Reads the heads.
    pub(crate) fn prefetch_record(&self, place: u64) {
        let spot = self.first_at(place);
        match self.heads.get(spot.index) {
            Some(head) if head.is_large() => prefetch(&self.large[spot.large]),
            Some(head) => prefetch(&self.bodies[spot.body..spot.body + head.bytes()]),
            None => {}
        }
    }

    /// What the record at `spot` says.
    fn held(&self, spot: Spot) -> Held<'_> {
        let head = self.heads[spot.index];
        if head.is_large() {
            let Large { revision, datum, .. } = &self.large[spot.large];
            return Held { revision: *revision, string: datum.as_ref().map(HeldValue::of) };
        }
        let Body { kind, revision, deadline, hash, outline, value, .. } = self.body(head, spot.body);
        let exists = kind != REMOVED;
        let kind = (kind >> 4 > 0).then(|| Kind::of(kind >> 4).expect("it was written so"));
        let string = exists.then_some(HeldValue { kind, value, outline, deadline, hash, datum: None });
        Held { revision, string }
    }

    fn body(&self, head: Head, at: usize) -> Body<'_> {
        Body::read(&self.bodies[at..at + head.bytes()])
    }

    /// Sets what a key holds. `keep` gets what it held, before that is replaced.
    pub(crate) fn put<T>(
        &mut self,
        place: u64,
        key: &[u8],
        (revision, datum): Version,
        keep: impl FnOnce(Held<'_>) -> T,
    ) -> Option<T> {
        let record = Record::new(place, key, revision, datum.as_ref().map(HeldValue::of));
        let (spot, kept) = match self.find(place, key) {
            Ok(spot) => {
                let kept = keep(self.held(spot));
                self.take_large(spot);
                let old = std::mem::replace(&mut self.heads[spot.index], record.head());
                self.replace(spot.body..spot.body + old.bytes(), record.body());
                (spot, Some(kept))
            }
            Err(spot) => {
                if self.heads.len() == self.heads.capacity() {
                    self.heads.reserve_exact(1 + self.heads.len() / 8);
                }
                self.heads.insert(spot.index, record.head());
                self.replace(spot.body..spot.body, record.body());
                (spot, None)
            }
        };
        if record.is_large() {
            if self.large.len() == self.large.capacity() {
                self.large.reserve_exact(1 + self.large.len() / 8);
            }
            self.large.insert(spot.large, Large { key: key.into(), revision, datum });
        }
        kept
    }

    /// Removes the record of a key, which must have one. Gives what it held if it was large.
    pub(crate) fn remove(&mut self, place: u64, key: &[u8]) -> Option<Large> {
        let Ok(spot) = self.find(place, key) else { panic!("{key:?} has no record") };
        let old = self.take_large(spot);
        let head = self.heads.remove(spot.index);
        self.replace(spot.body..spot.body + head.bytes(), [&[], &[], &[]]);
        old
    }

    /// Since when a key holds what it holds.
    pub(crate) fn revision(&self, place: u64, key: &[u8]) -> Option<u64> {
        self.get(place, key).map(|held| held.revision)
    }

    /// Calls `visit` with the place, the key and the version of each record from `place` on, in
    /// order, until it returns false.
    pub(crate) fn visit(&self, place: u64, mut visit: impl FnMut(u64, &[u8], Held<'_>) -> bool) -> bool {
        let mut spot = self.first_at(place);
        self.heads[spot.index..].iter().all(|head| {
            let goes_on = visit(head.place(), self.key(spot), self.held(spot));
            spot.pass(*head);
            goes_on
        })
    }

    fn key(&self, spot: Spot) -> &[u8] {
        let head = self.heads[spot.index];
        if head.is_large() { &self.large[spot.large].key } else { self.body(head, spot.body).key }
    }

    /// Bytes of all records, without the large ones.
    fn bytes(&self) -> usize {
        self.bodies.len() + size_of_val(&self.heads[..])
    }

    /// Cuts off the second half of a page that is too large. Gives its first place, too. Records of
    /// one place stay together.
    pub(crate) fn divide(&mut self) -> Option<(u64, Page)> {
        if self.heads.len() <= MAX_RECORDS && self.bytes() <= MAX_BYTES {
            return None;
        }
        let mut spot = Spot { index: 0, body: 0, large: 0 };
        let mut cut = None;
        for pair in self.heads.windows(2) {
            spot.pass(pair[0]);
            if pair[0].place() != pair[1].place() {
                cut = Some((spot, pair[1].place()));
                if spot.body + spot.index * size_of::<Head>() >= self.bytes() / 2 {
                    break;
                }
            }
        }
        let (Spot { index, body, large }, place) = cut?;
        let second = Page {
            heads: self.heads[index..].to_vec(),
            bodies: self.bodies[body..].to_vec(),
            large: self.large.split_off(large),
        };
        self.heads.truncate(index);
        self.bodies.truncate(body);
        self.shrink();
        Some((place, second))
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
        self.heads.reserve_exact(next.heads.len());
        self.heads.extend_from_slice(&next.heads);
        self.bodies.reserve_exact(next.bodies.len());
        self.bodies.extend_from_slice(&next.bodies);
        self.large.reserve_exact(next.large.len());
        self.large.extend_from_slice(&next.large);
        true
    }

    /// Where the first record is that is not before `place`.
    fn first_at(&self, place: u64) -> Spot {
        let mut spot = Spot { index: 0, body: 0, large: 0 };
        // All heads before it are needed for the sums, so a binary search would save nothing.
        for head in self.heads.iter().take_while(|head| head.place() < place) {
            spot.pass(*head);
        }
        spot
    }

    fn find(&self, place: u64, key: &[u8]) -> Result<Spot, Spot> {
        let mut spot = self.first_at(place);
        while let Some(head) = self.heads.get(spot.index).filter(|head| head.place() == place) {
            match self.key(spot).cmp(key) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(spot),
                Ordering::Greater => break,
            }
            spot.pass(*head);
        }
        Err(spot)
    }

    /// Takes out what belongs to the record at `spot` if it has no body.
    fn take_large(&mut self, spot: Spot) -> Option<Large> {
        self.heads[spot.index].is_large().then(|| self.large.remove(spot.large))
    }

    /// Replaces a part of the bodies by `new`, one part behind the other.
    fn replace(&mut self, old: Range<usize>, new: [&[u8]; 3]) {
        let bytes = new.iter().map(|part| part.len()).sum::<usize>();
        let length = self.bodies.len();
        let end = old.start + bytes;
        if bytes > old.len() {
            let more = bytes - old.len();
            if self.bodies.capacity() - length < more {
                self.bodies.reserve_exact(more + length / 16);
            }
            self.bodies.resize(length + more, 0);
            self.bodies.copy_within(old.end..length, end);
        } else if bytes < old.len() {
            self.bodies.copy_within(old.end..length, end);
            self.bodies.truncate(length - (old.len() - bytes));
        }
        let mut at = old.start;
        for part in new {
            self.bodies[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        if self.bodies.len() < self.bodies.capacity() / 2 || self.large.len() + 1 < self.large.capacity() / 2
        {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        self.heads.shrink_to(self.heads.len() + self.heads.len() / 8);
        self.bodies.shrink_to(self.bodies.len() + self.bodies.len() / 16);
        self.large.shrink_to(self.large.len() + self.large.len() / 8);
    }
}
