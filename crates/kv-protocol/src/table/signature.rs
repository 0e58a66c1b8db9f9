//! `Signature`: what is known of a command without executing it.

use std::ops::Range;

use super::flags::{FLAG_NAMES, MISSING, OTHER_DATABASE, READONLY, category};
use super::keys::{KeySpec, Positions};
use super::{AsWords, Behind, find, signatures};
use crate::command::events::Topic;
use crate::command::reserved::{RESERVED, RESERVED_DATABASE};
use crate::command::since::OLDEST_VERSION;

/// One command or subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    /// In lower case: `get` or `config|get`.
    pub name: &'static str,
    /// The number of words in a request, the name included; `-n` means at least `n`.
    pub arity: i32,
    pub flags: u32,
    /// Whether its function gets a write batch that it can change.
    pub can_write: bool,
    /// One bit for each of [`CATEGORIES`](super::flags::CATEGORIES).
    pub categories: u32,
    /// The first version of the application that has it, and at least [`OLDEST_VERSION`].
    pub since: u16,
    pub key_specs: &'static [KeySpec],
    /// The index of the last channel. The first has the index 1.
    pub channels: Option<(usize, Topic)>,
    /// Where a command begins that this one executes.
    pub inner: Option<usize>,
    /// The command's index in the table.
    pub id: usize,
    /// The `id` of the parent command for a subcommand; otherwise the command's own `id`.
    pub command_id: usize,
    pub subcommands: Range<usize>,
}

impl Signature {
    pub const EMPTY: Signature = Signature {
        name: "",
        arity: 0,
        flags: 0,
        can_write: false,
        categories: 0,
        since: OLDEST_VERSION,
        key_specs: &[],
        channels: None,
        inner: None,
        id: 0,
        command_id: 0,
        subcommands: 0..0,
    };

    /// Whether it has one of these flags.
    #[inline]
    pub fn has(&self, flags: u32) -> bool {
        self.flags & flags != 0
    }

    /// Whether it is in an ACL category.
    pub fn is_in(&self, name: &str) -> bool {
        category(name).is_some_and(|bit| self.categories & bit != 0)
    }

    /// Whether a request for which this row was [found](find) names no subcommand that is here.
    #[inline]
    pub fn lacks_subcommand(&self, words: &impl AsWords) -> bool {
        self.has(MISSING) || (!self.subcommands.is_empty() && words.count() > 1)
    }

    /// Whether a request of `words` words fits its arity.
    #[inline]
    pub fn fits(&self, words: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        words == least || (self.arity < 0 && words > least)
    }

    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        FLAG_NAMES.iter().filter(|(flag, _)| self.has(*flag)).map(|(_, name)| *name)
    }

    /// Returns the words of the command that a request executes, as `ONCE` does.
    #[inline]
    pub fn inner<'a>(&self, words: &'a dyn AsWords) -> Option<Behind<'a>> {
        self.inner.filter(|index| *index < words.count()).map(|index| Behind(words, index))
    }

    /// Whether it may change something.
    #[inline]
    pub fn writes(&self) -> bool {
        self.can_write && !self.has(READONLY)
    }

    /// Returns its subcommands, also the missing ones.
    pub fn subcommands(&self) -> &'static [Signature] {
        &signatures()[self.subcommands.clone()]
    }

    pub fn subcommand(&self, word: &[u8]) -> Option<&'static Signature> {
        self.subcommands()
            .iter()
            .find(|row| row.name.as_bytes()[self.name.len() + 1..].eq_ignore_ascii_case(word))
    }

    /// Returns the index of each key of a request, with its uses.
    pub fn keys_of(&self, words: &impl AsWords) -> impl Iterator<Item = (usize, u8)> {
        self.key_specs.iter().flat_map(move |keys| {
            let uses = keys.narrow.and_then(|narrow| narrow.of(words)).unwrap_or(keys.uses);
            keys.positions.of(words).map(move |index| (index, uses))
        })
    }

    /// Returns the index and the uses of each key of a request, including the keys of a command
    /// that it executes.
    pub fn all_keys_of(&self, words: &impl AsWords) -> impl Iterator<Item = (usize, u8)> {
        let inner = self.inner(words).and_then(|inner| {
            let keys = find(&inner)?.keys_of(&inner).map(|(index, uses)| (inner.1 + index, uses));
            Some(keys.collect::<Vec<_>>())
        });
        self.keys_of(words).chain(inner.unwrap_or_default())
    }

    /// Whether the first argument of each request of this row is a key.
    #[inline]
    pub fn begins_with_key(&self) -> bool {
        matches!(self.key_specs, [KeySpec { positions: Positions::Range { first: 1, .. }, .. }, ..])
            && !self.fits(1)
    }

    /// Whether each request of this row has exactly one key.
    #[inline]
    pub fn has_one_key(&self) -> bool {
        match self.key_specs[..] {
            [KeySpec { positions: Positions::Range { first, last, .. }, .. }] => {
                first as isize == last && self.inner.is_none()
            }
            _ => false,
        }
    }

    /// Returns the index of each channel of a request, and whether it is a pattern.
    pub fn channels_of(&self, words: &impl AsWords) -> impl Iterator<Item = (usize, bool)> {
        let (last, topic) = self.channels.unwrap_or((0, Topic::Channel));
        (1..=last).take(words.count().saturating_sub(1)).map(move |index| (index, topic == Topic::Pattern))
    }

    /// Refuses the keys in which the server keeps functions and users.
    #[inline]
    pub fn check_reserved(&self, database: u8, words: &impl AsWords) -> Result<(), &'static str> {
        let reaches = database == RESERVED_DATABASE || self.has(OTHER_DATABASE);
        if reaches && (1..words.count()).any(|index| words.word(index).starts_with(RESERVED)) {
            return Err("NOPERM this key belongs to the server");
        }
        Ok(())
    }
}
