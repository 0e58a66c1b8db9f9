//! `KeySpec`: where the keys of a request are, and what the command does with them. Rights, slots
//! and `COMMAND GETKEYS` follow from it.

use std::ops::Range;

use super::spec::OTHER_DATABASE;
use super::{AsWords, Spec, find, parse_integer};
use crate::command::events::Topic;
use crate::keyspace::{RESERVED, RESERVED_DATABASE};

/// The command reads the key, changes it, overwrites it, or removes it.
pub(crate) const RO: u8 = 1;
pub(crate) const RW: u8 = 1 << 1;
pub(crate) const OW: u8 = 1 << 2;
pub(crate) const RM: u8 = 1 << 3;
/// It returns or copies data of the value. That needs the right to read.
pub(crate) const ACCESS: u8 = 1 << 4;
/// It changes, adds or deletes data. Each needs the right to write.
pub(crate) const UPDATE: u8 = 1 << 5;
pub(crate) const INSERT: u8 = 1 << 6;
pub(crate) const DELETE: u8 = 1 << 7;

/// Returns the names of uses, as `COMMAND` shows them.
pub(super) fn use_names(uses: u8) -> impl Iterator<Item = &'static str> {
    let names = ["RO", "RW", "OW", "RM", "access", "update", "insert", "delete"];
    names.into_iter().enumerate().filter(move |(bit, _)| uses >> bit & 1 == 1).map(|(_, name)| name)
}

/// Some keys of a command that it uses alike.
#[derive(Clone, Copy)]
pub(super) struct KeySpec {
    pub(super) places: Places,
    pub(super) uses: u8,
    /// Returns the uses of a request that needs less than `uses`.
    pub(super) narrow: Option<fn(&dyn AsWords) -> Option<u8>>,
}

#[derive(Clone, Copy)]
pub(super) enum Places {
    /// A negative `last` counts from the end.
    Range { first: usize, last: isize, step: usize },
    /// The number of keys is at `place`, and they follow it.
    Counted { place: usize },
    /// See [`Spec::found_keys`].
    Found { keyword: (&'static str, usize), find: fn(&dyn AsWords) -> Range<usize> },
}

impl Places {
    /// A request whose keys cannot be found has none: it fails when it is executed.
    fn of(self, words: &impl AsWords) -> impl Iterator<Item = usize> {
        let count = words.count();
        let (first, end, step) = match self {
            Places::Range { first, last: last @ 0.., step } => (first, last as usize + 1, step),
            Places::Range { first, last, step } => (first, count.saturating_add_signed(last + 1), step),
            Places::Found { find: search, .. } => {
                let Range { start, end } = search(words);
                (start, end, 1)
            }
            Places::Counted { place } => {
                let keys = if place < count { parse_integer(words.word(place)) } else { None };
                let keys =
                    keys.and_then(|keys| usize::try_from(keys).ok()).filter(|keys| *keys < count - place);
                (place + 1, place + 1 + keys.unwrap_or(0), 1)
            }
        };
        (first..end.min(count)).step_by(step)
    }
}

impl Spec {
    /// Returns the place of each key of a request, with its uses.
    pub(crate) fn keys_of(&self, words: &impl AsWords) -> impl Iterator<Item = (usize, u8)> {
        self.key_specs.iter().flat_map(move |keys| {
            let uses = keys.narrow.and_then(|narrow| narrow(words)).unwrap_or(keys.uses);
            keys.places.of(words).map(move |place| (place, uses))
        })
    }

    /// The same with the keys of the command that it executes.
    pub(crate) fn all_keys_of(&self, words: &impl AsWords) -> impl Iterator<Item = (usize, u8)> {
        let inner = self.inner(words).and_then(|inner| {
            let keys = find(&inner)?.keys_of(&inner).map(|(place, uses)| (inner.1 + place, uses));
            Some(keys.collect::<Vec<_>>())
        });
        self.keys_of(words).chain(inner.unwrap_or_default())
    }

    /// Whether each request of this row has exactly one key.
    pub(crate) fn has_one_key(&self) -> bool {
        match self.key_specs[..] {
            [KeySpec { places: Places::Range { first, last, .. }, .. }] => {
                first as isize == last && self.inner.is_none()
            }
            _ => false,
        }
    }

    /// Returns the place of each channel of a request, and whether it is a pattern.
    pub(crate) fn channels_of(&self, words: &impl AsWords) -> impl Iterator<Item = (usize, bool)> {
        let (last, topic) = self.channels.unwrap_or((0, Topic::Channel));
        (1..=last).take(words.count().saturating_sub(1)).map(move |place| (place, topic == Topic::Pattern))
    }

    /// Refuses the keys in which the server keeps functions and users.
    pub(crate) fn check_reserved(&self, database: u8, words: &impl AsWords) -> Result<(), &'static str> {
        let reaches = database == RESERVED_DATABASE || self.has(OTHER_DATABASE);
        if reaches && (1..words.count()).any(|place| words.word(place).starts_with(RESERVED)) {
            return Err("NOPERM this key belongs to the server");
        }
        Ok(())
    }
}
