//! `ChangeSet`: what consecutive entries make of their keys. It is the one form in which entries
//! reach the store.
//!
//! ```text
//!   leader     commands ──► WriteBatch ──► ChangeSet ── committed ──► store
//!   follower   effects ───► WriteBatch ──► ChangeSet ───────────────► store
//! ```
//!
//! [`Pending`](super::Pending) builds it. Keys and short values lie in one buffer.
//!
//! The lookup, the prefetch and the write thus share one hash and one buffer. The cost is that a
//! follower copies a short value once more.

use std::ops::Range;

use bytes::Bytes;
use kv_protocol::command::events::Message;
use kv_protocol::command::span::Span;
use kv_protocol::command::{Outcome, Session};
use kv_values::value::{Kind, Outline};

use super::database_set::DatabaseSet;
use super::edit_run::EditRun;
use super::footprint::Footprint;
use super::item::{Datum, Item};
use super::key::HashedKey;
use super::page::HeldValue;
use super::patched::Patched;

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
    /// Each is `None` if no change refers to it any more.
    pub(super) data: Vec<Option<Datum>>,
    pub(super) runs: Vec<Option<EditRun>>,
    /// The [time to replay](super::effort::edits_ns) the edits of all entries.
    pub(crate) edits_ns: u64,
}

/// One entry of a set.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryChanges {
    pub(crate) index: u64,
    /// The time that it gives the log; 0 leaves that as it is.
    pub(crate) time: u64,
    /// A detailed entry removes only the expired keys that it names.
    pub(crate) is_detailed: bool,
    pub(crate) changes: Span,
    pub(crate) notes: Span,
    /// A bit for each database of which nothing stays but what is in `changes`.
    pub(crate) emptied: u16,
    /// About the bytes that were allocated for it, also for values that were replaced again.
    pub(crate) allocated: usize,
}

/// An [effect](kv_protocol::command::effect::Effect) that changes no key.
#[derive(Debug)]
pub(crate) enum Note {
    Remember(Session, Outcome),
    Message(Message),
    Served { request_id: u64, reply: Bytes },
    Receipt { request_id: u64, answers: Range<usize> },
    Author(u64),
    Expiries,
}

/// It is small, because a busy node's sets exceed the cache.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) index: u64,
    pub(super) hash: u64,
    /// Where its key begins in [`ChangeSet::bytes`]. A short value follows the key.
    pub(super) start: usize,
    pub(super) key_bytes: u32,
    pub(super) database: u8,
    /// Whether the entry has only edited a value that has no field with a TTL. Such a change leaves
    /// no trace in the state once it is replaced.
    pub(super) is_plain: bool,
    /// For a plain change, the distance to the entry that has edited this version; otherwise 0.
    pub(super) replaced_after: u16,
    pub(super) content: Content,
}

/// What a key holds after a change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    Removed,
    Short {
        bytes: u16,
        deadline: u64,
    },
    /// A short packed collection without a field that has a TTL. It lies where a short string does.
    Packed {
        kind: Kind,
        outline: Outline,
        bytes: u16,
        deadline: u64,
    },
    /// An index of [`ChangeSet::data`].
    Whole(usize),
    Edited(Step),
}

/// A version in an [`EditRun`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) run: u32,
    pub(super) version: u32,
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
        let ChangeSet { mut entries, mut notes, mut changes, mut bytes, .. } = self;
        let longest = entries.capacity().max(notes.capacity()).max(changes.capacity());
        if longest > RESERVED_CHANGES || bytes.capacity() > RESERVED_BYTES {
            return None;
        }
        entries.clear();
        notes.clear();
        changes.clear();
        bytes.clear();
        Some(ChangeSet { entries, notes, changes, bytes, ..ChangeSet::default() })
    }

    /// Whether it edits collections or patches strings.
    pub(crate) fn has_edits(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Whether one of its entries only removes what has expired.
    pub(super) fn is_expiry(&self, entry: &EntryChanges) -> bool {
        matches!(self.notes[entry.notes.range()].last(), Some(Note::Expiries))
    }

    /// Returns the answers of a [`Note::Receipt`].
    pub(crate) fn answers(&self, answers: &Range<usize>) -> &[u8] {
        &self.bytes[answers.clone()]
    }

    /// About the bytes of keys and short values in `count` of its changes.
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

    /// The number of one of its changes.
    #[inline(always)]
    pub(super) fn number_of(&self, changed: Changed<'_>) -> Option<usize> {
        let offset = || std::ptr::from_ref(changed.change).addr() - self.changes.as_ptr().addr();
        std::ptr::eq(self, changed.set).then(|| offset() / size_of::<Change>())
    }

    /// Keeps what a key holds, or that it is removed.
    pub(super) fn keep_item(&mut self, item: Option<Item>) -> Content {
        let Some(mut item) = item else { return Content::Removed };
        item.value.rest();
        self.data.push(Some(Datum { item, hash: None }));
        Content::Whole(self.data.len() - 1)
    }

    #[inline(always)]
    pub(super) fn run(&self, step: &Step) -> &EditRun {
        self.runs[step.run as usize].as_ref().expect("a step has its run")
    }

    #[inline(always)]
    pub(super) fn run_mut(&mut self, step: &Step) -> &mut EditRun {
        self.runs[step.run as usize].as_mut().expect("a step has its run")
    }
}

impl EntryChanges {
    /// The databases that it empties.
    #[inline]
    pub(crate) fn emptied(&self) -> impl Iterator<Item = u8> + use<> {
        DatabaseSet(self.emptied).into_iter()
    }
}

impl<'a> Changed<'a> {
    /// The log index of the entry that makes this change.
    pub(crate) fn index(self) -> u64 {
        self.change.index
    }

    pub fn database(self) -> u8 {
        self.change.database
    }

    #[inline]
    pub fn key(self) -> &'a [u8] {
        &self.set.bytes[self.change.start..self.key_end()]
    }

    #[inline(always)]
    fn key_end(self) -> usize {
        self.change.start + self.change.key_bytes as usize
    }

    /// What sorts the changes of an entry.
    #[inline]
    pub(crate) fn order(self) -> (u8, &'a [u8]) {
        (self.database(), self.key())
    }

    pub fn hash(self) -> u64 {
        self.change.hash
    }

    #[inline]
    pub(crate) fn hashed_key(self) -> HashedKey<'a> {
        HashedKey { bytes: self.key(), hash: self.change.hash }
    }

    pub(crate) fn is_removal(self) -> bool {
        matches!(self.change.content, Content::Removed)
    }

    /// Whether its entry is sealed, and only removes what has expired.
    pub(super) fn is_expiry(self) -> bool {
        let entries = &self.set.entries;
        let found = entries.binary_search_by_key(&self.index(), |entry| entry.index);
        found.is_ok_and(|at| self.set.is_expiry(&entries[at]))
    }

    /// The entry that has [replaced](Change::replaced_after) it; `u64::MAX` if none has.
    #[inline]
    pub(crate) fn replaced_at(self) -> u64 {
        match self.change.replaced_after {
            0 => u64::MAX,
            distance => self.change.index + u64::from(distance),
        }
    }

    /// Whether its entry has edited a value, and so has read the key.
    #[inline]
    pub(crate) fn is_edit(self) -> bool {
        self.change.is_plain
    }

    /// What the key holds, if that is a string in the set's own buffer.
    #[inline(always)]
    pub(crate) fn short(self) -> Option<HeldValue<'a>> {
        let Content::Short { bytes, deadline } = self.change.content else { return None };
        Some(self.after_key(bytes, deadline))
    }

    #[inline(always)]
    fn after_key(self, bytes: u16, deadline: u64) -> HeldValue<'a> {
        HeldValue::string(&self.set.bytes[self.key_end()..self.key_end() + usize::from(bytes)], deadline)
    }

    /// What the key holds; `None` if it is removed. `own` keeps a version of a run meanwhile.
    #[inline(always)]
    pub(crate) fn value(self, own: &'a mut Option<Datum>) -> Option<HeldValue<'a>> {
        Some(match &self.change.content {
            Content::Removed => return None,
            Content::Short { .. } => return self.short(),
            &Content::Packed { kind, outline, bytes, deadline } => {
                HeldValue { kind: Some(kind), outline: Some(outline), ..self.after_key(bytes, deadline) }
            }
            Content::Whole(index) => {
                HeldValue::of(self.set.data[*index].as_ref().expect("a change has its value"))
            }
            Content::Edited(step) => HeldValue::of(
                own.insert(Datum { item: self.set.run(step).item(step.version as usize), hash: None }),
            ),
        })
    }

    /// See [`HeldValue::due`].
    #[inline]
    pub(super) fn due(self) -> u64 {
        match &self.change.content {
            Content::Edited(step) => self.set.run(step).deadline,
            _ => self.value(&mut None).map_or(0, |value| value.due()),
        }
    }

    pub(crate) fn item(self) -> Option<Item> {
        match &self.change.content {
            Content::Edited(step) => Some(self.set.run(step).item(step.version as usize)),
            _ => self.value(&mut None).map(|value| value.datum().item),
        }
    }

    /// What an [edit](Changed::is_edit) has made of a string, and its deadline; `None` for a
    /// collection.
    #[inline(always)]
    pub(super) fn patched(self) -> Option<(Patched, u64)> {
        match &self.change.content {
            Content::Edited(step) => {
                let run = self.set.run(step);
                Some((run.patched(step.version as usize)?, run.deadline))
            }
            Content::Whole(index) => {
                let Item { value, deadline } =
                    &self.set.data[*index].as_ref().expect("a change has its value").item;
                (value.kind() == Kind::Pieces).then(|| (Patched::whole(value), *deadline))
            }
            Content::Packed { .. } => None,
            content => unreachable!("an edit has left {content:?}"),
        }
    }

    pub fn footprint(self) -> Option<Footprint> {
        match &self.change.content {
            Content::Edited(step) => Some(self.set.run(step).footprint(step.version as usize)),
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
