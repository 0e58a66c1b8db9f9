//! `Signature`: what is known of a command without executing it.

use std::ops::Range;

use super::flags::{FLAG_NAMES, READONLY, category};
use super::keys::KeySpec;
use super::{AsWords, Behind, signatures};
use crate::command::Program;
use crate::command::events::Topic;

/// One command or subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    /// In lower case: `get` or `config|get`.
    pub name: &'static str,
    /// Words of a request, the name included; negative for at least so many.
    pub arity: i32,
    pub flags: u32,
    /// Whether its function gets a draft that it can change.
    pub can_write: bool,
    /// One bit for each of [`CATEGORIES`](super::flags::CATEGORIES).
    pub categories: u32,
    /// The first version of the application that has it.
    pub since: u16,
    pub key_specs: &'static [KeySpec],
    /// The place of the last channel. The first has the place 1.
    pub channels: Option<(usize, Topic)>,
    /// Where a command begins that this one executes.
    pub inner: Option<usize>,
    /// Its place in the table.
    pub id: usize,
    /// That of its command: its own, unless it is a subcommand.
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
        since: Program::SINCE,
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
    pub fn inner<'a>(&self, words: &'a dyn AsWords) -> Option<Behind<'a>> {
        self.inner.filter(|place| *place < words.count()).map(|place| Behind(words, place))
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
}
