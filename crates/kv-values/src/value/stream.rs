//! Streams as records. The first byte of a field says what the record is:
//!
//! ```text
//!   c group consumer      → Consumer
//!   e ID                  → the fields and values of an entry
//!   f                     → Facts; so an empty stream has a record
//!   g name                → Group
//!   i producer message    → ID              what `XADD IDMP` remembers
//!   j ID producer message →                 the same in the order in which it is forgotten
//!   k                     → for how many seconds it remembers
//!   o group consumer ID   →                 the pending entries of a consumer
//!   p group ID            → Pending
//! ```
//!
//! An entry that `XNACK` has released is pending for the empty name, since the time 0.
//! A name that other parts follow begins with its length, in four bytes.

use std::fmt;
use std::ops::Range;

use kv_protocol::command::codec::{put_varint, take_varint};
use smallvec::SmallVec;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::record::{self, Record, Records};
use super::{Collection, Editor};

/// For how long the messages of producers are remembered by default, as in Redis.
pub const DEFAULT_MEMORY_SECONDS: u64 = 100;

/// The ID of an entry: the milliseconds in the high half, the sequence number in the low one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub u128);

impl Id {
    pub const ZERO: Id = Id(0);
    pub const MAX: Id = Id(u128::MAX);

    #[inline]
    pub fn new(milliseconds: u64, sequence: u64) -> Id {
        Id(u128::from(milliseconds) << 64 | u128::from(sequence))
    }

    #[inline]
    pub fn milliseconds(self) -> u64 {
        (self.0 >> 64) as u64
    }

    #[inline]
    pub fn sequence(self) -> u64 {
        self.0 as u64
    }

    #[inline]
    pub fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }

    /// The ID at the end of a field.
    #[inline]
    fn of(field: &[u8]) -> Id {
        Id(field.last_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes)))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.milliseconds(), self.sequence())
    }
}

/// What a stream remembers beside its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub last: Id,
    pub last_deleted: Id,
    /// Entries that were ever added.
    pub added: u64,
}

impl Facts {
    /// Reads the record of the facts; `None` for another record.
    #[inline]
    pub fn of((field, value): Record<'_>) -> Option<Facts> {
        let ([a, b, c, d, added], _) = (field == b"f").then(|| numbers(value))?;
        Some(Facts { last: Id::new(a, b), last_deleted: Id::new(c, d), added })
    }
}

/// A consumer group.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    pub last_delivered: Id,
    /// How many entries were added up to that one, if it is known.
    pub read: Option<u64>,
}

/// When a consumer has last asked for entries, and when it has last got some; 0 for never.
#[derive(Clone, Copy, Debug)]
pub struct Consumer {
    pub seen: u64,
    pub active: u64,
}

/// An entry that was delivered and is not acknowledged.
#[derive(Clone, Debug)]
pub struct Pending {
    pub consumer: Vec<u8>,
    pub delivered: u64,
    pub deliveries: u64,
}

impl Pending {
    /// Returns the state of an entry without a consumer, which any claim takes.
    #[inline]
    pub fn released(deliveries: u64) -> Pending {
        Pending { consumer: Vec::new(), delivered: 0, deliveries }
    }

    #[inline]
    pub fn is_released(&self) -> bool {
        self.delivered == 0 && self.consumer.is_empty()
    }

    /// Whether a claim takes the entry if it demands `least` milliseconds since the delivery.
    #[inline]
    pub fn is_idle(&self, now: u64, least: u64) -> bool {
        self.is_released() || now.saturating_sub(self.delivered) >= least
    }
}

/// What a record is about, for those that Redis has commands for.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    Consumer { group: &'a [u8], name: &'a [u8] },
    Entry(Id),
    Group(&'a [u8]),
    Pending { group: &'a [u8], id: Id },
}

impl<'a> Subject<'a> {
    pub fn of(field: &'a [u8]) -> Option<Subject<'a>> {
        let (section, rest) = field.split_first()?;
        let after_group = || {
            let (length, rest) = rest.split_first_chunk()?;
            rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        };
        match section {
            b'c' => after_group().map(|(group, name)| Subject::Consumer { group, name }),
            b'e' => Some(Subject::Entry(Id::of(field))),
            b'g' => Some(Subject::Group(rest)),
            b'p' => after_group().map(|(group, _)| Subject::Pending { group, id: Id::of(field) }),
            _ => None,
        }
    }
}

/// A field, or its start.
type Field = SmallVec<u8, 64>;

/// Returns the start of the fields of a section.
#[inline]
fn prefix(section: u8, names: &[&[u8]]) -> Field {
    let mut prefix = Field::new();
    prefix.push(section);
    for name in names {
        prefix.extend_from_slice_copy(&(name.len() as u32).to_be_bytes());
        prefix.extend_from_slice_copy(name);
    }
    prefix
}

#[inline]
fn field(section: u8, names: &[&[u8]], last: &[u8]) -> Field {
    let mut field = prefix(section, names);
    field.extend_from_slice_copy(last);
    field
}

#[inline]
fn numbers<const COUNT: usize>(mut value: &[u8]) -> ([u64; COUNT], &[u8]) {
    (std::array::from_fn(|_| take_varint(&mut value).unwrap_or(0)), value)
}

#[inline]
fn value(numbers: &[u64], rest: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(32 + rest.len());
    numbers.iter().for_each(|number| put_varint(&mut value, *number));
    value.extend_from_slice(rest);
    value
}

#[inline]
fn group(value: &[u8]) -> Group {
    let ([milliseconds, sequence, read], _) = numbers(value);
    Group { last_delivered: Id::new(milliseconds, sequence), read: read.checked_sub(1) }
}

#[inline]
fn pending(value: &[u8]) -> Pending {
    let ([delivered, deliveries], consumer) = numbers(value);
    Pending { consumer: consumer.to_vec(), delivered, deliveries }
}

#[inline]
fn consumer(value: &[u8]) -> Consumer {
    let ([seen, active], _) = numbers(value);
    Consumer { seen, active }
}

/// Reads a stream.
#[derive(Clone, Copy)]
pub struct Stream<'a>(pub &'a Collection);

impl<'a> Stream<'a> {
    /// The ranks of the fields that begin with `prefix`.
    #[inline]
    fn section(self, mut prefix: Field) -> Range<usize> {
        let start = self.0.rank(0, &prefix);
        while prefix.pop_if(|last| *last == u8::MAX).is_some() {}
        *prefix.last_mut().expect("it begins with a letter") += 1;
        start..self.0.rank(0, &prefix)
    }

    /// The ranks of the fields that consist of `prefix` and an ID from `first` to `last`.
    #[inline]
    fn between(self, prefix: &[u8], first: Id, last: Id) -> Range<usize> {
        let mut field = Field::from(prefix);
        field.extend_from_slice_copy(&first.0.to_be_bytes());
        let start = self.0.rank(0, &field);
        field[prefix.len()..].copy_from_slice(&last.0.to_be_bytes());
        field.push(0);
        start..self.0.rank(0, &field).max(start)
    }

    #[inline]
    pub fn facts(self) -> Facts {
        self.0.get(b"f").and_then(|value| Facts::of((b"f", value))).unwrap_or_default()
    }

    /// The ranks of the entries from `first` to `last`.
    #[inline]
    pub fn ranks(self, first: Id, last: Id) -> Range<usize> {
        self.between(b"e", first, last)
    }

    #[inline]
    pub fn len(self) -> usize {
        self.0.rank(0, b"f") - self.0.rank(0, b"e")
    }

    #[inline]
    pub fn entries(self, first: Id, last: Id, descends: bool) -> impl Iterator<Item = (Id, Records<'a>)> {
        self.0.walk(self.ranks(first, last), descends).map(|(field, pairs)| (Id::of(field), Records(pairs)))
    }

    /// Passes all entries to `visit`, at most `count` at a time. Unlike [`Stream::entries`], it
    /// frees what it has decoded after each step.
    pub fn in_steps(self, count: usize, mut visit: impl FnMut(&[(Id, Records<'_>)])) {
        let all = self.ranks(Id::ZERO, Id::MAX);
        for start in all.clone().step_by(count) {
            let clone = self.0.clone();
            let step = clone.range(start..all.end.min(start + count));
            visit(&Vec::from_iter(step.map(|(field, pairs)| (Id::of(field), Records(pairs)))));
        }
    }

    #[inline]
    pub fn has_entry(self, id: Id) -> bool {
        self.0.find(&field(b'e', &[], &id.0.to_be_bytes())).exists()
    }

    #[inline]
    pub fn entry(self, id: Id) -> Option<Records<'a>> {
        self.0.get(&field(b'e', &[], &id.0.to_be_bytes())).map(Records)
    }

    /// The ID of the first entry; zero if there is none.
    #[inline]
    pub fn first(self) -> Id {
        // The store must not keep what this decodes.
        Stream(&self.0.clone()).ids(self.ranks(Id::ZERO, Id::MAX)).next().unwrap_or(Id::ZERO)
    }

    /// How many entries were added up to an ID, if that can be known.
    #[inline]
    pub fn added_until(self, id: Id) -> Option<u64> {
        let Facts { last, last_deleted, added } = self.facts();
        let length = self.len() as u64;
        let first = self.first();
        if added == 0 || id == last || (length == 0 && id < last) {
            return Some(added);
        }
        (id <= first && id < last && last_deleted < first)
            .then(|| added.saturating_sub(length) + u64::from(id == first))
    }

    /// Whether an entry from `id` on may have been trimmed or deleted. The stream is not empty.
    #[inline]
    pub fn has_gaps(self, facts: &Facts, id: Id) -> bool {
        id <= facts.last_deleted || id < self.first()
    }

    #[inline]
    pub fn group(self, name: &[u8]) -> Option<Group> {
        self.0.get(&field(b'g', &[], name)).map(group)
    }

    #[inline]
    pub fn group_count(self) -> usize {
        self.section(prefix(b'g', &[])).len()
    }

    #[inline]
    pub fn groups(self) -> impl Iterator<Item = (&'a [u8], Group)> {
        self.0.range(self.section(prefix(b'g', &[]))).map(|(field, value)| (&field[1..], group(value)))
    }

    #[inline]
    pub fn consumer(self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        self.0.get(&field(b'c', &[group], name)).map(consumer)
    }

    #[inline]
    pub fn consumer_count(self, group: &[u8]) -> usize {
        self.section(prefix(b'c', &[group])).len()
    }

    #[inline]
    pub fn consumers(self, group: &[u8]) -> impl Iterator<Item = (&'a [u8], Consumer)> + use<'a> {
        let prefix = prefix(b'c', &[group]);
        let skipped = prefix.len();
        self.0.range(self.section(prefix)).map(move |(field, value)| (&field[skipped..], consumer(value)))
    }

    #[inline]
    pub fn pending(self, group: &[u8], id: Id) -> Option<Pending> {
        self.0.get(&field(b'p', &[group], &id.0.to_be_bytes())).map(pending)
    }

    /// The pending entries of a group that may [be idle](Pending::is_idle), the longest idle first.
    /// Those of one millisecond are in the order of their IDs.
    pub fn idle(self, group: &'a [u8], now: u64, least: u64) -> impl Iterator<Item = Id> {
        let all = self.0.as_large().expect("no stream is packed").deliveries(prefix(b'p', &[group]).to_vec());
        all.take_while(move |(time, _)| least == 0 || *time <= now.saturating_sub(least))
            .map(|(_, id)| Id::of(id))
    }

    /// The entry that a producer has added for a message.
    #[inline]
    pub fn produced(self, producer: &[u8], message: &[u8]) -> Option<Id> {
        self.0.get(&field(b'i', &[producer], message)).map(Id::of)
    }

    /// For how long the messages of producers are remembered, if that was set.
    #[inline]
    pub fn memory_seconds(self) -> Option<u64> {
        self.0.get(b"k").map(|value| numbers::<1>(value).0[0])
    }

    /// The ranks of the pending entries of a group, or of one of its consumers.
    #[inline]
    pub fn pending_ranks(self, group: &[u8], consumer: Option<&[u8]>, first: Id, last: Id) -> Range<usize> {
        let prefix =
            consumer.map_or_else(|| prefix(b'p', &[group]), |consumer| prefix(b'o', &[group, consumer]));
        self.between(&prefix, first, last)
    }

    /// Returns the consumers of the pending entries that have these ranks in a group.
    #[inline]
    pub fn owners(self, ranks: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        self.0.range(ranks).map(|(_, value)| numbers::<2>(value).1)
    }

    /// The IDs at such ranks.
    #[inline]
    pub fn ids(self, ranks: Range<usize>) -> impl Iterator<Item = Id> + use<'a> {
        self.0.range(ranks).map(|(field, _)| Id::of(field))
    }
}

/// Changes a stream.
pub struct StreamEditor<'a>(pub &'a mut Editor);

impl StreamEditor<'_> {
    #[inline]
    pub fn read(&self) -> Stream<'_> {
        Stream(self.0)
    }

    #[inline]
    pub fn set_facts(&mut self, Facts { last, last_deleted, added }: Facts) {
        let numbers = [
            last.milliseconds(),
            last.sequence(),
            last_deleted.milliseconds(),
            last_deleted.sequence(),
            added,
        ];
        self.0.put(b"f", &value(&numbers, &[]));
    }

    pub fn add<'a>(&mut self, id: Id, pairs: impl IntoIterator<Item = Record<'a>>) {
        let mut packed = Vec::new();
        pairs.into_iter().for_each(|pair| record::put(&mut packed, pair));
        self.0.put(&field(b'e', &[], &id.0.to_be_bytes()), &packed);
    }

    /// Returns whether the entry was there.
    #[inline]
    pub fn delete(&mut self, id: Id) -> bool {
        self.0.delete(&field(b'e', &[], &id.0.to_be_bytes()))
    }

    #[inline]
    pub fn set_group(&mut self, name: &[u8], Group { last_delivered: id, read }: Group) {
        let read = read.map_or(0, |read| read.saturating_add(1));
        self.0.put(&field(b'g', &[], name), &value(&[id.milliseconds(), id.sequence(), read], &[]));
    }

    /// Returns whether the group was there.
    #[inline]
    pub fn delete_group(&mut self, name: &[u8]) -> bool {
        for section in *b"cop" {
            self.0.remove(self.read().section(prefix(section, &[name])));
        }
        self.0.delete(&field(b'g', &[], name))
    }

    #[inline]
    pub fn set_consumer(&mut self, group: &[u8], name: &[u8], Consumer { seen, active }: Consumer) {
        self.0.put(&field(b'c', &[group], name), &value(&[seen, active], &[]));
    }

    /// Removes a consumer whose entries are [released](StreamEditor::release).
    #[inline]
    pub fn delete_consumer(&mut self, group: &[u8], name: &[u8]) -> bool {
        self.0.delete(&field(b'c', &[group], name))
    }

    /// Makes an entry pending for a consumer, in place of any other.
    #[inline]
    pub fn assign(&mut self, group: &[u8], id: Id, Pending { consumer, delivered, deliveries }: &Pending) {
        let former = self.read().pending(group, id).map(|former| former.consumer);
        let id = id.0.to_be_bytes();
        let changes_owner = former.as_ref() != Some(consumer);
        if let Some(former) = former.filter(|_| changes_owner) {
            self.0.delete(&field(b'o', &[group, &former], &id));
        }
        self.0.put(&field(b'p', &[group], &id), &value(&[*delivered, *deliveries], consumer));
        if changes_owner {
            self.0.put(&field(b'o', &[group, consumer], &id), &[]);
        }
    }

    /// Remembers the entry for a message of a producer.
    #[inline]
    pub fn remember(&mut self, producer: &[u8], message: &[u8], id: Id) {
        let field = field(b'i', &[producer], message);
        let id = id.0.to_be_bytes();
        self.0.put(&field, &id);
        self.0.put(&[b"j", &id[..], &field].concat(), &[]);
    }

    /// Forgets the oldest message, if its entry is before `id`. Returns whether there was one.
    #[inline]
    pub fn forget_before(&mut self, id: Id) -> bool {
        let oldest = self.0.at(self.0.rank(0, b"j")).map(|(field, _)| field.to_vec()).unwrap_or_default();
        let parts = oldest.strip_prefix(b"j").and_then(<[u8]>::split_first_chunk::<16>);
        let Some((own, field)) = parts.filter(|(own, _)| Id::of(*own) < id) else { return false };
        // The message may have come again since.
        if self.0.get(field) == Some(own) {
            self.0.delete(field);
        }
        self.0.delete(&oldest)
    }

    #[inline]
    pub fn set_memory_seconds(&mut self, seconds: u64) {
        self.0.put(b"k", &value(&[seconds], &[]));
    }

    /// Returns whether the entry was pending.
    #[inline]
    pub fn release(&mut self, group: &[u8], id: Id) -> bool {
        let Some(Pending { consumer, .. }) = self.read().pending(group, id) else { return false };
        self.0.delete(&field(b'o', &[group, &consumer], &id.0.to_be_bytes()));
        self.0.delete(&field(b'p', &[group], &id.0.to_be_bytes()))
    }
}

/// Returns the name of a message of `XADD IDMPAUTO`. As in Redis, the order of the fields does not
/// matter.
pub fn message_digest<'a>(pairs: impl Iterator<Item = Record<'a>>) -> [u8; 16] {
    let hashes = pairs.map(|(field, value)| xxh3_128_with_seed(value, xxh3_64(field)));
    hashes.fold(0, u128::wrapping_add).to_be_bytes()
}

#[cfg(test)]
mod tests;
