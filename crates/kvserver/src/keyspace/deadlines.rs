//! The keys of a database that have a deadline, in the order of their deadlines.
//!
//! A key stands behind its deadline in a [`KeySet`], which takes less memory than a tree of pairs.

use std::ops::Bound;

use bytes::Bytes;
use smallvec::SmallVec;

use super::keyset::{KeySet, Keys};

/// The keys. Deadlines are in milliseconds since 1970.
#[derive(Debug)]
pub(crate) struct Deadlines {
    keys: KeySet,
    /// The first deadline; `u64::MAX` if there is none.
    first: u64,
}

impl Default for Deadlines {
    fn default() -> Deadlines {
        Deadlines { keys: KeySet::new(), first: u64::MAX }
    }
}

/// Keys are gathered until they take about so many bytes.
const GATHERED_BYTES: usize = if cfg!(test) { 4 << 10 } else { 64 << 20 };

/// Keys with their deadlines for [`Deadlines::insert_all`], in ascending order of the keys.
#[derive(Default)]
pub(crate) struct Ending {
    keys: Vec<u8>,
    /// Deadlines, and where their keys are.
    entries: Vec<(u64, usize, usize)>,
}

impl Ending {
    pub(crate) fn push(&mut self, deadline: u64, key: &[u8]) {
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.entries.push((deadline, start, self.keys.len()));
    }

    /// Whether it is time to insert them: they take memory that the finished state does not need.
    pub(crate) fn is_full(&self) -> bool {
        self.keys.len() + self.entries.len() * size_of::<(u64, usize, usize)>() >= GATHERED_BYTES
    }
}

fn entry(deadline: u64, key: &[u8]) -> SmallVec<[u8; 128]> {
    let mut entry = SmallVec::from_elem(0, 8 + key.len());
    entry[..8].copy_from_slice(&deadline.to_be_bytes());
    entry[8..].copy_from_slice(key);
    entry
}

impl Deadlines {
    pub(crate) fn insert(&mut self, deadline: u64, key: &[u8]) {
        self.keys.insert(&entry(deadline, key));
        self.first = self.first.min(deadline);
    }

    /// Inserts keys in the order of their deadlines. That takes a fraction of the time of inserting
    /// them as they come.
    pub(crate) fn insert_all(&mut self, Ending { keys, mut entries }: Ending) {
        // Keys with equal deadlines stay in their order.
        entries.sort_unstable();
        let sorted = entries.iter().map(|(deadline, start, end)| entry(*deadline, &keys[*start..*end]));
        if self.first == u64::MAX {
            let mut all = Keys::default();
            sorted.for_each(|entry| all.push(&entry));
            self.keys.fill(all);
        } else {
            for entry in sorted {
                self.keys.insert(&entry);
            }
        }
        self.first = self.first.min(entries.first().map_or(u64::MAX, |(first, ..)| *first));
    }

    pub(crate) fn remove(&mut self, deadline: u64, key: &[u8]) {
        self.keys.remove(&entry(deadline, key));
        if deadline == self.first {
            self.first = self.from(0).map_or(u64::MAX, |(first, _)| first);
        }
    }

    /// The first deadline; `u64::MAX` if there is none.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// The first deadline after `time`; `u64::MAX` if there is none.
    pub(crate) fn after(&self, time: u64) -> u64 {
        if self.first > time {
            return self.first;
        }
        self.from(time.saturating_add(1)).map_or(u64::MAX, |(next, _)| next)
    }

    /// The first key whose deadline is not after `time`.
    pub(crate) fn reached(&self, time: u64) -> Option<Bytes> {
        if self.first > time {
            return None;
        }
        self.from(0).map(|(_, key)| key)
    }

    /// Frees the memory of about `keys` keys. After this the rest can only be freed. False at the
    /// end.
    pub(crate) fn discard(&mut self, keys: usize) -> bool {
        self.keys.discard(keys)
    }

    fn from(&self, deadline: u64) -> Option<(u64, Bytes)> {
        let mut found = None;
        self.keys.visit(Bound::Included(&deadline.to_be_bytes()), |entry| {
            let (deadline, key) = entry.split_first_chunk().expect("a deadline stands before each key");
            found = Some((u64::from_be_bytes(*deadline), Bytes::copy_from_slice(key)));
            false
        });
        found
    }
}
