//! `Spec`: the row that declares a command. Everything else about the command follows from it.
//!
//! ```text
//!   write("append key value", append).key(1, RW | INSERT).flags(DENYOOM | FAST)
//!       .doc("Appends to the value of a key."),
//! ```
//!
//! The line has the name, such as `get` or `config|get`, and the [arguments](super::syntax), which
//! give the arity. Flags and the uses of keys have the names that `COMMAND INFO` shows. ACL
//! categories follow from the flags and the [family].
//!
//! A command is declared in the terms of `COMMAND INFO`, so one test compares all declarations with
//! Redis. Two exceptions serve compatibility. A node asks for RESP3 types in the metadata of its
//! call, because the released request cannot grow. `OBJECT HELP` and `MEMORY HELP` keep their own
//! texts, because log entries of older releases count the bytes of replies.

use std::ops::Deref;

use kv_protocol::command::events::Topic;
use kv_protocol::table::Signature;
pub use kv_protocol::table::flags::*;
pub use kv_protocol::table::keys::{ACCESS, DELETE};
pub(crate) use kv_protocol::table::keys::{INSERT, KeySearch, Narrowing, OW, RM, RO, RW, UPDATE};
use kv_protocol::table::keys::{KeySpec, Positions};

use super::{Local, Result, Words, WriteBatch, syntax};

/// What executes a command.
#[derive(Clone, Copy)]
pub enum Run {
    /// The leader executes it, on a write batch that the function cannot change.
    Read(fn(&WriteBatch<'_>, Words<'_>) -> Result),
    /// The leader executes it, and logs its effects.
    Write(fn(&mut WriteBatch<'_>, Words<'_>) -> Result),
    /// Any node executes it, because the reply depends only on the arguments.
    Plain(fn(Words<'_>) -> Result),
    /// The connection executes it, with the code in `resp/local/`.
    Local(Local),
    /// `WATCH`: the connection keeps the revisions that the leader reads.
    Watch,
    /// `EXEC`: the connection makes one program of the queued commands.
    Exec,
    /// Nothing: the row is a [`container`], or [`missing`].
    Nothing,
}

/// One command or subcommand.
#[derive(Clone)]
pub struct Spec {
    pub(super) signature: Signature,
    pub run: Run,
    pub(super) multi_error: Option<&'static str>,
    /// The arguments, as the manual shows them.
    pub syntax: &'static str,
    pub(crate) group: &'static str,
    pub(super) summary: &'static str,
    /// How it differs from Redis.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the manual"))]
    pub(super) difference: &'static str,
}

impl Deref for Spec {
    type Target = Signature;

    #[inline]
    fn deref(&self) -> &Signature {
        &self.signature
    }
}

/// A command that reads keys.
pub(super) fn read(line: &'static str, run: fn(&WriteBatch<'_>, Words<'_>) -> Result) -> Spec {
    row(line, Run::Read(run)).flags(READONLY)
}

/// A command that may change keys.
pub(super) fn write(line: &'static str, run: fn(&mut WriteBatch<'_>, Words<'_>) -> Result) -> Spec {
    row(line, Run::Write(run)).flags(WRITE)
}

/// A command that runs scripts or manages them. Without [`READONLY`] it goes through the executor.
pub(super) fn lua(line: &'static str, run: fn(&mut WriteBatch<'_>, Words<'_>) -> Result) -> Spec {
    row(line, Run::Write(run)).flags(LUA | NOSCRIPT)
}

/// A command whose reply follows from its words.
pub(super) fn plain(line: &'static str, run: fn(Words<'_>) -> Result) -> Spec {
    row(line, Run::Plain(run))
}

/// A command about the connection or the node.
pub(super) fn local(line: &'static str, variant: Local) -> Spec {
    row(line, Run::Local(variant))
}

/// A command that only has subcommands. The catalog adds `HELP` to them.
pub(super) fn container(name: &'static str) -> Spec {
    row(name, Run::Nothing).arity(-2)
}

/// Commands of Redis that only rules of users can name. A row with a function replaces such a one.
pub(super) fn missing(prefix: &str, names: &str, flags: u32) -> impl Iterator<Item = Spec> {
    let name = move |name| &*format!("{prefix}{name}").leak();
    names.split_ascii_whitespace().map(move |it| row(name(it), Run::Nothing).flags(MISSING | flags))
}

pub(super) fn row(line: &'static str, run: Run) -> Spec {
    let (name, syntax) = line.split_once(' ').unwrap_or((line, ""));
    let (least, takes_more) = syntax::count_words(&syntax::parse(syntax));
    let least = least + name.split('|').count() as i32;
    let arity = if takes_more { -least } else { least };
    let can_write = matches!(run, Run::Write(_));
    Spec {
        signature: Signature { name, arity, can_write, ..Signature::EMPTY },
        run,
        multi_error: None,
        syntax,
        group: "",
        summary: "",
        difference: "",
    }
}

/// Gives rows their group in the manual, and ACL categories beside those of their flags.
pub(super) fn family(
    group: &'static str,
    categories: &str,
    rows: impl IntoIterator<Item = Spec>,
) -> Vec<Spec> {
    rows.into_iter().map(|row| Spec { group, ..row.categories(categories) }).collect()
}

/// These methods build a row of the table of commands.
impl Spec {
    fn with(mut self, change: impl FnOnce(&mut Signature)) -> Spec {
        change(&mut self.signature);
        self
    }

    fn with_keys(self, positions: Positions, uses: u8) -> Spec {
        let added = KeySpec { positions, uses, narrow: None };
        self.with(|it| it.key_specs = [it.key_specs, &[added]].concat().leak())
    }

    pub(super) fn flags(self, flags: u32) -> Spec {
        self.with(|it| it.flags |= flags)
    }

    /// Adds ACL categories, with blanks between their names.
    pub(super) fn categories(self, names: &str) -> Spec {
        let bit = |name| category(name).unwrap_or_else(|| panic!("{} has the category {name}", self.name));
        let categories = names.split_ascii_whitespace().map(bit).fold(self.categories, |a, b| a | b);
        self.with(|it| it.categories = categories)
    }

    /// Adds one key. The name of the command has the index 0.
    pub(super) fn key(self, index: usize, uses: u8) -> Spec {
        self.keys(index, index as isize, 1, uses)
    }

    /// Adds the keys from `first` to `last`, which counts from the end if it is negative.
    pub(super) fn keys(self, first: usize, last: isize, step: usize, uses: u8) -> Spec {
        self.with_keys(Positions::Range { first, last, step }, uses)
    }

    /// Adds the keys that follow their number, which is at `index`.
    pub(super) fn counted_keys(self, index: usize, uses: u8) -> Spec {
        self.with_keys(Positions::Counted { index, step: 1 }, uses).flags(MOVABLEKEYS)
    }

    /// Adds the pairs of key and value that follow their number, which is at `index`.
    pub(super) fn counted_pairs(self, index: usize, uses: u8) -> Spec {
        self.with_keys(Positions::Counted { index, step: 2 }, uses).flags(MOVABLEKEYS)
    }

    /// Adds the keys that a search finds. `keyword` is the word before them and where the search
    /// for it begins, for `COMMAND INFO`; it is empty if there is none.
    pub(super) fn found_keys(self, keyword: (&'static str, usize), search: KeySearch, uses: u8) -> Spec {
        self.with_keys(Positions::Found { keyword, search }, uses).flags(MOVABLEKEYS)
    }

    /// Says that the words from 1 to `last` are channels, for which a user needs the right.
    pub(super) fn channels(self, last: usize, topic: Topic) -> Spec {
        self.with(|it| it.channels = Some((last, topic)))
    }

    /// Lets the options of a request narrow the uses of the keys that were added last.
    pub(super) fn narrowed(self, narrow: Narrowing) -> Spec {
        let key_specs = self.key_specs.to_vec().leak();
        key_specs.last_mut().expect("the keys come first").narrow = Some(narrow);
        self.with(|it| it.key_specs = key_specs)
    }

    /// Says that the words from `index` on are another command.
    pub(super) fn executes(self, index: usize) -> Spec {
        self.with(|it| it.inner = Some(index))
    }

    /// Overrides the arity that the arguments give.
    pub(super) fn arity(self, arity: i32) -> Spec {
        self.with(|it| it.arity = arity)
    }

    /// Has the nodes refuse the command until all members run this version of the application.
    pub(super) fn since(self, since: u16) -> Spec {
        self.with(|it| it.since = since)
    }

    /// Refuses it in a transaction, though Redis does not.
    pub(super) fn not_in_multi(self, error: &'static str) -> Spec {
        Spec { multi_error: Some(error), ..self }
    }

    /// Says in one line what it does, for `COMMAND DOCS`, `HELP` and the manual.
    pub(super) fn doc(self, summary: &'static str) -> Spec {
        Spec { summary, ..self }
    }

    /// Says how it differs from Redis, for the manual.
    pub(super) fn differs(self, difference: &'static str) -> Spec {
        Spec { difference, ..self }
    }
}

/// These methods derive the properties of a command from its row.
impl Spec {
    /// Returns the error that it gets in a transaction, if it cannot be part of one.
    pub fn refusal_in_multi(&self) -> Option<&'static str> {
        self.multi_error.or(self.has(NO_MULTI).then_some("ERR Command not allowed inside a transaction"))
    }

    /// Adds the categories that follow from the flags, as in Redis.
    pub(super) fn with_derived_categories(self) -> Spec {
        let derived = [
            (self.has(WRITE), "write"),
            (self.has(READONLY) && !self.has(LUA), "read"),
            (self.has(ADMIN), "admin dangerous"),
            (self.has(PUBSUB), "pubsub"),
            (self.has(BLOCKING), "blocking"),
            (self.has(FAST), "fast"),
            (!self.has(FAST), "slow"),
        ];
        derived.into_iter().filter(|(holds, _)| *holds).fold(self, |row, (_, names)| row.categories(names))
    }
}
