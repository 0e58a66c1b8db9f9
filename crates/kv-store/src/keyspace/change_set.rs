//! `ChangeSet`: what consecutive entries make of their keys. It is the one form in which entries
//! reach the store.
//!
//! ```text
//!   leader     commands ──► WriteBatch ──► ChangeSet ── committed ──► store
//!   follower   effects ───► WriteBatch ──► ChangeSet ───────────────► store
//! ```
//!
//! [`Pending`](super::Pending) builds it. Keys and short strings lie in one buffer.

use std::num::NonZero;
use std::ops::Range;

use bytes::Bytes;
use kv_protocol::command::events::Message;
use kv_protocol::command::{Outcome, Session};

use super::edit_run::EditRun;
use super::footprint::Footprint;
use super::item::{Datum, Item};
use super::key::HashedKey;
use super::page::HeldValue;

/// Most changes and bytes for which a set takes memory in advance, or keeps it.
const RESERVED_CHANGES: usize = 2048;
const RESERVED_BYTES: usize = 256 << 10;

/// # Invariants
/// Entries ascend. An entry has at most one change of each key.
#[derive(Debug, Default)]
pub struct ChangeSet {
    pub(crate) entries: Vec<EntryChanges>,
    pub(crate) notes: Vec<Note>,
    pub(super) changes: Vec<Change>,
    pub(super) bytes: Vec<u8>,
    /// `None` if no change refers to a run any more.
    pub(super) runs: Vec<Option<EditRun>>,
}

/// One entry of a set.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryChanges {
    pub(crate) index: u64,
    /// The time that it gives the log; 0 leaves that as it is.
    pub(crate) time: u64,
    pub(crate) changes: Range<usize>,
    pub(crate) notes: Range<usize>,
    /// A bit for each database of which nothing stays but what is in `changes`.
    pub(crate) emptied: u16,
    /// About the bytes that were allocated for it, also for values that were replaced again.
    pub(crate) allocated: usize,
    /// It has read a key of the store, which is then likely to be in the cache.
    pub(crate) has_looked_up: bool,
}

/// An [effect](kv_protocol::command::effect::Effect) that changes no key.
#[derive(Debug)]
pub(crate) enum Note {
    Remember(Session, Outcome),
    Message(Message),
    Served { request_id: u64, reply: Bytes },
    Receipt { request_id: u64, answers: Bytes },
    Author(u64),
}

#[derive(Debug)]
pub(super) struct Change {
    pub(super) index: u64,
    pub(super) database: u8,
    pub(super) hash: u64,
    pub(super) key: Range<usize>,
    pub(super) content: Content,
}

/// What a key holds after a change.
#[derive(Debug)]
pub(super) enum Content {
    Removed,
    Short { value: Range<usize>, deadline: u64 },
    Whole(Datum),
    Edited(Step),
}

/// A version in an [`EditRun`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) run: usize,
    pub(super) version: usize,
    /// Its entry has only edited the key. So it leaves no trace in the state once it is replaced.
    pub(super) is_plain: bool,
    /// The entry that has edited this version in place; `u64::MAX` if none has.
    pub(super) replaced_at: u64,
}

/// A change with its set.
#[derive(Clone, Copy)]
pub struct Changed<'a> {
    set: &'a ChangeSet,
    change: &'a Change,
}

impl ChangeSet {
    /// Makes room in an empty set for `entries` with one change each, and `bytes` of keys and
    /// strings. A set that grows in steps copies its contents each time.
    pub(super) fn reserve(&mut self, entries: usize, bytes: usize) {
        make_room(&mut self.entries, entries.min(RESERVED_CHANGES));
        make_room(&mut self.changes, entries.min(RESERVED_CHANGES));
        make_room(&mut self.bytes, bytes.min(RESERVED_BYTES));
    }

    /// Returns an empty set with its memory, unless that is unusually much.
    pub(super) fn emptied(self) -> Option<ChangeSet> {
        let ChangeSet { mut entries, mut changes, mut bytes, .. } = self;
        if entries.capacity().max(changes.capacity()) > RESERVED_CHANGES || bytes.capacity() > RESERVED_BYTES
        {
            return None;
        }
        entries.clear();
        changes.clear();
        bytes.clear();
        Some(ChangeSet { entries, changes, bytes, ..ChangeSet::default() })
    }

    /// About the bytes of keys and short strings in `count` of its changes.
    pub(crate) fn bytes_of(&self, count: usize) -> usize {
        (self.bytes.len() * count).checked_div(self.changes.len()).unwrap_or(0)
    }

    #[inline]
    pub(crate) fn change(&self, number: usize) -> Changed<'_> {
        Changed { set: self, change: &self.changes[number] }
    }

    pub(crate) fn changes(&self, numbers: Range<usize>) -> impl ExactSizeIterator<Item = Changed<'_>> {
        self.changes[numbers].iter().map(|change| Changed { set: self, change })
    }

    #[inline]
    pub(super) fn keep(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..start + bytes.len()
    }

    #[inline(always)]
    pub(super) fn run(&self, step: &Step) -> &EditRun {
        self.runs[step.run].as_ref().expect("a step has its run")
    }

    #[inline(always)]
    pub(super) fn run_mut(&mut self, step: &Step) -> &mut EditRun {
        self.runs[step.run].as_mut().expect("a step has its run")
    }
}

impl EntryChanges {
    /// The databases that it empties.
    #[inline]
    pub(crate) fn emptied(&self) -> impl Iterator<Item = u8> + use<> {
        let mut bits = self.emptied;
        std::iter::from_fn(move || {
            let database = NonZero::new(bits)?.trailing_zeros();
            bits &= bits - 1;
            Some(database as u8)
        })
    }
}

impl From<Option<Item>> for Content {
    fn from(item: Option<Item>) -> Content {
        item.map_or(Content::Removed, |item| Content::Whole(Datum { item, hash: None }))
    }
}

impl<'a> Changed<'a> {
    /// That of its entry.
    pub(crate) fn index(self) -> u64 {
        self.change.index
    }

    pub fn database(self) -> u8 {
        self.change.database
    }

    #[inline]
    pub fn key(self) -> &'a [u8] {
        &self.set.bytes[self.change.key.clone()]
    }

    /// What sorts the changes of an entry.
    #[inline]
    pub(crate) fn order(self) -> (u8, &'a [u8]) {
        (self.database(), self.key())
    }

    pub(crate) fn hash(self) -> u64 {
        self.change.hash
    }

    #[inline]
    pub(crate) fn hashed_key(self) -> HashedKey<'a> {
        HashedKey { bytes: self.key(), hash: self.change.hash }
    }

    pub(crate) fn is_removal(self) -> bool {
        matches!(self.change.content, Content::Removed)
    }

    /// See [`Step::replaced_at`].
    pub(crate) fn replaced_at(self) -> u64 {
        if let Content::Edited(step) = &self.change.content { step.replaced_at } else { u64::MAX }
    }

    /// What the key holds, if that is a string in the set's own buffer.
    #[inline(always)]
    pub(crate) fn short(self) -> Option<HeldValue<'a>> {
        let Content::Short { value, deadline } = &self.change.content else { return None };
        Some(HeldValue::string(&self.set.bytes[value.clone()], *deadline))
    }

    /// What the key holds; `None` if it is removed. `own` keeps a version of a run meanwhile.
    #[inline(always)]
    pub(crate) fn value(self, own: &'a mut Option<Datum>) -> Option<HeldValue<'a>> {
        Some(match &self.change.content {
            Content::Removed => return None,
            Content::Short { .. } => return self.short(),
            Content::Whole(datum) => HeldValue::of(datum),
            Content::Edited(step) => {
                HeldValue::of(own.insert(Datum { item: self.set.run(step).item(step.version), hash: None }))
            }
        })
    }

    pub(crate) fn item(self) -> Option<Item> {
        match &self.change.content {
            Content::Edited(step) => Some(self.set.run(step).item(step.version)),
            _ => self.value(&mut None).map(|value| value.datum().item),
        }
    }

    pub fn footprint(self) -> Option<Footprint> {
        match &self.change.content {
            Content::Edited(step) => Some(self.set.run(step).footprint(step.version)),
            _ => self.value(&mut None).map(|value| value.footprint()),
        }
    }
}

/// Reserves room for `more` elements. An empty list gets new memory: `reserve` would copy the old.
pub(super) fn make_room<T>(list: &mut Vec<T>, more: usize) {
    if list.is_empty() && list.capacity() < more {
        *list = Vec::new();
    }
    list.reserve(more);
}
