//! `Census`: the keys and the bytes of each slot of a shard. It is no part of the state: each node
//! derives it, and a cluster without shards has none.
//!
//! The state machine gathers a [`Tally`] of changes, and passes it on before each publication.

use std::collections::VecDeque;

use fiber_runtime::sync::Spin;
use kv_protocol::command::program::DATABASES;
use kv_protocol::slots::{SLOTS, Sizes, Slots};

/// A number of keys for each database.
pub(crate) type Keys = [u64; DATABASES as usize];

/// Keys and the memory that they take, or a change of both. As in `DBSIZE`, a key that has expired
/// counts until it is removed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(crate) keys: i64,
    pub(crate) bytes: i64,
}

/// The changes since the last publication.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    emptied: [bool; DATABASES as usize],
    /// Each with its database and its slot.
    changes: Vec<(u8, u16, Size)>,
    /// Set if other slots are foreign from now on.
    pub(crate) foreign: Option<Slots>,
    /// Some keys of the store are not counted yet.
    pub(crate) is_partial: bool,
}

/// `None` in a cluster without shards.
#[derive(Debug, Default)]
pub(crate) struct Census(Spin<Option<Box<Table>>>);

#[derive(Debug, Default)]
struct Table {
    /// By database and slot. A database takes its 256 KiB with its first key.
    sizes: [Vec<Size>; DATABASES as usize],
    is_partial: bool,
    foreign: Slots,
    foreign_keys: Keys,
    /// `foreign_keys` from each revision on that has changed it, as far back as a reader may be.
    history: VecDeque<(u64, Keys)>,
}

impl Tally {
    pub(crate) fn add(&mut self, database: u8, slot: u16, change: Size) {
        self.changes.push((database, slot, change));
    }

    pub(crate) fn empty(&mut self, database: u8) {
        self.emptied[usize::from(database)] = true;
        self.changes.retain(|(other, ..)| *other != database);
    }
}

impl Census {
    /// Takes over the changes up to `revision`. No reader is before `horizon`.
    pub(super) fn publish(&self, tally: &mut Tally, revision: u64, horizon: u64) {
        self.0.lock(|table| {
            let table = table.get_or_insert_default();
            table.add(tally);
            if let Some(foreign) = tally.foreign.take() {
                table.set_foreign(foreign);
            }
            table.remember(revision, horizon);
        });
    }

    /// Whether further publications are needed to count all keys.
    pub(crate) fn is_partial(&self) -> bool {
        self.0.lock(|table| table.as_ref().is_some_and(|table| table.is_partial))
    }

    /// Returns the number of keys that a slot has now.
    pub(crate) fn keys(&self, database: u8, slot: u16) -> Option<u64> {
        self.read(|table| {
            table.sizes[usize::from(database)].get(usize::from(slot)).map_or(0, |size| size.keys as u64)
        })
    }

    /// Returns the memory that some slots take now, in all databases.
    pub(crate) fn sizes(&self, slots: &Slots) -> Option<Sizes> {
        let slots = slots.ranges().into_iter().flatten();
        let used: Vec<(u16, u64)> = self.read(|table| {
            let databases: Vec<_> = table.sizes.iter().filter(|sizes| !sizes.is_empty()).collect();
            let bytes = |slot: u16| databases.iter().map(|sizes| sizes[usize::from(slot)].bytes as u64).sum();
            slots.map(|slot| (slot, bytes(slot))).filter(|(_, bytes)| *bytes > 0).collect()
        })?;
        Some(used.into_iter().collect())
    }

    /// Returns how many keys of a readable revision are in foreign slots.
    pub(crate) fn foreign_keys(&self, revision: u64) -> Option<Keys> {
        self.read(|table| table.history.iter().rfind(|(from, _)| *from <= revision).map(|(_, keys)| *keys))?
    }

    /// `None` unless all keys are counted.
    fn read<T>(&self, read: impl FnOnce(&Table) -> T) -> Option<T> {
        self.0.lock(|table| table.as_deref().filter(|table| !table.is_partial).map(read))
    }
}

impl Table {
    fn add(&mut self, tally: &mut Tally) {
        /// The number of changes for which a tally keeps its memory.
        const KEPT_CHANGES: usize = 8192;
        for (database, is_emptied) in std::mem::take(&mut tally.emptied).into_iter().enumerate() {
            if is_emptied {
                self.sizes[database] = Vec::new();
                self.foreign_keys[database] = 0;
            }
        }
        for (database, slot, change) in tally.changes.drain(..) {
            let sizes = &mut self.sizes[usize::from(database)];
            if sizes.is_empty() {
                sizes.resize(usize::from(SLOTS), Size::default());
            }
            sizes[usize::from(slot)].keys += change.keys;
            sizes[usize::from(slot)].bytes += change.bytes;
            if self.foreign.contains(slot) {
                let keys = &mut self.foreign_keys[usize::from(database)];
                *keys = keys.wrapping_add_signed(change.keys);
            }
        }
        tally.changes.shrink_to(KEPT_CHANGES);
        self.is_partial = tally.is_partial;
    }

    fn set_foreign(&mut self, foreign: Slots) {
        if foreign == self.foreign {
            return;
        }
        for (keys, sizes) in self.foreign_keys.iter_mut().zip(&self.sizes) {
            let held = (0..).zip(sizes).filter(|(slot, size)| size.keys != 0 && foreign.contains(*slot));
            *keys = held.map(|(_, size)| size.keys as u64).sum();
        }
        self.foreign = foreign;
    }

    fn remember(&mut self, revision: u64, horizon: u64) {
        if !self.is_partial && self.history.back().is_none_or(|(_, keys)| *keys != self.foreign_keys) {
            self.history.push_back((revision, self.foreign_keys));
        }
        while self.history.get(1).is_some_and(|(from, _)| *from <= horizon) {
            self.history.pop_front();
        }
    }
}
