//! The keys that one entry changes. Most entries change one, and that needs no allocation.

use bytes::Bytes;
use kv_protocol::command::{Outcome, Session};
use smallvec::SmallVec;

use super::apply_event::ApplyEvent;
use super::item::Item;
use crate::hash::HashMap;

/// More keys than this are not searched one by one.
const SEARCHED: usize = 16;

/// A database, a key, and what it holds now; `None` if it is removed.
pub(crate) type Change = (u8, Bytes, Option<Item>);

/// What an entry changes.
#[derive(Clone, Default)]
pub struct Changes {
    pub keys: Changed,
    /// A bit for each database of which nothing stays but what is in `keys`.
    pub(super) emptied: u16,
    pub remembered: Option<Box<(Session, Outcome)>>,
    /// About the bytes that were allocated for them, also for values that were replaced again.
    pub allocated: usize,
    /// Only in the state machine.
    pub(crate) apply_events: Vec<ApplyEvent>,
}

impl Changes {
    pub(super) fn has_emptied(&self, database: u8) -> bool {
        self.emptied & 1 << database != 0
    }

    /// The databases that are emptied.
    pub fn emptied(&self) -> impl Iterator<Item = u8> + use<> {
        let bits = self.emptied;
        (0..(u16::BITS - bits.leading_zeros()) as u8).filter(move |database| bits & 1 << database != 0)
    }
}

/// # Invariants
/// Each key is in `list` once. `indices` has all of them, or is `None`.
#[derive(Clone, Default)]
pub struct Changed {
    list: SmallVec<[Change; 1]>,
    indices: Option<HashMap<(u8, Bytes), usize>>,
}

impl Changed {
    pub fn len(&self) -> usize {
        self.list.len()
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.list.clear();
        self.indices = None;
    }

    #[inline]
    fn index(&self, database: u8, key: &Bytes) -> Option<usize> {
        if self.list.is_empty() { None } else { self.search(database, key) }
    }

    fn search(&self, database: u8, key: &Bytes) -> Option<usize> {
        match &self.indices {
            Some(indices) => indices.get(&(database, key.clone())).copied(),
            // Keys of one command mostly have one prefix.
            None => self
                .list
                .iter()
                .position(|(own, other, _)| other.last() == key.last() && *own == database && other == key),
        }
    }

    #[inline]
    pub(super) fn get(&self, database: u8, key: &Bytes) -> Option<&Option<Item>> {
        self.index(database, key).map(|index| &self.list[index].2)
    }

    pub(super) fn get_mut(&mut self, database: u8, key: &Bytes) -> Option<&mut Option<Item>> {
        self.index(database, key).map(|index| &mut self.list[index].2)
    }

    #[inline]
    pub(super) fn insert(&mut self, database: u8, key: Bytes, item: Option<Item>) {
        if let Some(index) = self.index(database, &key) {
            self.list[index].2 = item;
            return;
        }
        self.list.push((database, key, item));
        if self.list.len() > SEARCHED {
            let indices = self.indices.get_or_insert_default();
            let missing = self.list.iter().enumerate().skip(indices.len());
            indices.extend(missing.map(|(index, (database, key, _))| ((*database, key.clone()), index)));
            assert_eq!(indices.len(), self.list.len(), "each changed key has one place");
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Change> {
        self.list.iter()
    }

    /// Those of a database, in no order.
    pub(super) fn of(&self, database: u8) -> impl Iterator<Item = (&Bytes, Option<&Item>)> {
        self.list.iter().filter(move |change| change.0 == database).map(|(_, key, item)| (key, item.as_ref()))
    }

    /// Turns the changes of a database into removals, or with `forgets` into no changes.
    pub(super) fn empty(&mut self, database: u8, forgets: bool) {
        self.list.iter_mut().filter(|change| change.0 == database).for_each(|change| change.2 = None);
        if forgets {
            let others = std::mem::take(self).list.into_iter().filter(|change| change.0 != database);
            others.for_each(|(database, key, item)| self.insert(database, key, item));
        }
    }

    /// Takes one change.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Change> {
        self.indices = None;
        self.list.pop()
    }

    /// Takes all changes by databases and keys: watches report them in this order.
    pub(crate) fn drain_sorted(&mut self) -> impl Iterator<Item = Change> {
        self.list.sort_unstable_by(|one, other| (other.0, &other.1).cmp(&(one.0, &one.1)));
        std::iter::from_fn(|| self.pop())
    }
}
