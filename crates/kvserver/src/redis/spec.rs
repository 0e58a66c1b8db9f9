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

use std::ops::Range;

pub(crate) use super::key_specs::{ACCESS, DELETE, INSERT, OW, RM, RO, RW, UPDATE};
use super::key_specs::{KeySpec, Places};
use super::{AsWords, Draft, Local, Result, Words, syntax};
use crate::command::Program;
use crate::command::events::Topic;

/// Gives each flag a bit, and lists the names of those that `COMMAND` shows.
macro_rules! flags {
    ($($(#[$doc:meta])* $name:ident $($shown:literal)?,)*) => {
        #[allow(non_camel_case_types, clippy::upper_case_acronyms, reason = "it only numbers the constants")]
        enum Bit { $($name),* }
        $($(#[$doc])* pub(crate) const $name: u32 = 1 << Bit::$name as u32;)*
        const FLAG_NAMES: &[(u32, &str)] = &[$($(($name, $shown),)?)*];
    };
}

flags! {
    /// Set by [`write`].
    WRITE "write",
    /// Set by [`read`].
    READONLY "readonly",
    /// It may add data, and is then refused beyond `max_memory`.
    DENYOOM "denyoom",
    /// `MONITOR` does not show it.
    ADMIN "admin",
    PUBSUB "pubsub",
    /// Scripts cannot call it.
    NOSCRIPT "noscript",
    /// Its client may wait, see [`blocking`](super::blocking).
    BLOCKING "blocking",
    LOADING "loading",
    STALE "stale",
    SKIP_MONITOR "skip_monitor",
    SKIP_SLOWLOG "skip_slowlog",
    FAST "fast",
    /// A client may send it before it has logged in, and whatever its rights are.
    NO_AUTH "no_auth",
    NO_MANDATORY_KEYS "no_mandatory_keys",
    NO_ASYNC_LOADING "no_async_loading",
    /// It is refused in a transaction.
    NO_MULTI "no_multi",
    /// Set by [`Spec::counted_keys`].
    MOVABLEKEYS "movablekeys",
    ALLOW_BUSY "allow_busy",
    /// It is executed at once in a transaction, and not queued.
    NOT_QUEUED,
    /// Set by [`lua`].
    LUA,
    /// Its values count as hits and misses in `INFO`.
    LOOKUP,
    /// It does not count as a use of its keys, for eviction.
    NO_TOUCH,
    /// It reads the keys that [a pattern](super::first_pattern) names.
    PATTERNS,
    /// It may reach keys of another database than the selected one.
    OTHER_DATABASE,
    /// With shards, it is [cut](super::Route::Cut) by slot.
    CUT,
    /// With shards, it is executed by [all of them](super::Route::All).
    ALL_SHARDS,
    /// With shards, it changes what [they share](super::Route::Shared).
    SHARED,
    /// It reports why a node is behind, so it does not wait for the newest users.
    DIAGNOSTIC,
    /// `COMMAND`, `HELP` and the manual leave it out.
    UNLISTED,
    /// Only clerks have it.
    INTERNAL,
    /// Set by [`missing`].
    MISSING,
    /// Set by the catalog: no part of the command needs the store.
    LOCAL,
}

/// Redis serves the command in any state, as this server does with all commands.
pub(super) const ALWAYS: u32 = LOADING | STALE;

/// All ACL categories, in the order of `ACL CAT`.
#[rustfmt::skip]
pub(super) const CATEGORIES: [&str; 21] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
    "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

/// What executes a command.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// The leader, on a draft that the function cannot change.
    Read(fn(&Draft<'_>, Words<'_>) -> Result),
    /// The leader.
    Write(fn(&mut Draft<'_>, Words<'_>) -> Result),
    /// Any node: the reply follows from the words.
    Plain(fn(Words<'_>) -> Result),
    /// The connection, see `resp/local/`.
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
pub(crate) struct Spec {
    /// In lower case: `get` or `config|get`.
    pub(crate) name: &'static str,
    pub(crate) run: Run,
    pub(super) multi_error: Option<&'static str>,
    /// Its place in the catalog.
    pub(crate) id: usize,
    /// That of its command: its own, unless it is a subcommand.
    pub(crate) command_id: usize,
    pub(super) subcommands: Range<usize>,
    pub(super) syntax: &'static str,
    /// Words of a request, the name included; negative for at least so many.
    pub(super) arity: i32,
    pub(super) flags: u32,
    /// One bit for each of [`CATEGORIES`].
    pub(super) categories: u32,
    pub(super) key_specs: Vec<KeySpec>,
    /// The place of the last channel. The first has the place 1.
    pub(super) channels: Option<(usize, Topic)>,
    /// Where a command begins that this one executes.
    pub(super) inner: Option<usize>,
    /// The first version of the application that has it.
    pub(super) since: u16,
    pub(super) group: &'static str,
    pub(super) summary: &'static str,
    /// How it differs from Redis.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the manual"))]
    pub(super) difference: &'static str,
}

/// A command that reads keys.
pub(super) fn read(line: &'static str, run: fn(&Draft<'_>, Words<'_>) -> Result) -> Spec {
    row(line, Run::Read(run)).flags(READONLY)
}

/// A command that may change keys.
pub(super) fn write(line: &'static str, run: fn(&mut Draft<'_>, Words<'_>) -> Result) -> Spec {
    row(line, Run::Write(run)).flags(WRITE)
}

/// A command that runs scripts or manages them. Without [`READONLY`] it goes through the executor.
pub(super) fn lua(line: &'static str, run: fn(&mut Draft<'_>, Words<'_>) -> Result) -> Spec {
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
    Spec {
        name,
        run,
        multi_error: None,
        id: 0,
        command_id: 0,
        subcommands: 0..0,
        syntax,
        arity: if takes_more { -least } else { least },
        flags: 0,
        categories: 0,
        key_specs: Vec::new(),
        channels: None,
        inner: None,
        since: Program::SINCE,
        group: "",
        summary: "",
        difference: "",
    }
}

/// Gives rows their group in the manual, ACL categories beside those of their flags, and the
/// [version](Spec::since) of the application that brought the family.
pub(super) fn family(
    group: &'static str,
    categories: &str,
    since: u16,
    rows: impl IntoIterator<Item = Spec>,
) -> Vec<Spec> {
    rows.into_iter()
        .map(|row| Spec { group, since: since.max(row.since), ..row.categories(categories) })
        .collect()
}

/// The parts of a row.
impl Spec {
    pub(super) fn flags(self, flags: u32) -> Spec {
        Spec { flags: self.flags | flags, ..self }
    }

    /// Adds ACL categories, with blanks between their names.
    pub(super) fn categories(self, names: &str) -> Spec {
        let bit = |name| category(name).unwrap_or_else(|| panic!("{} has the category {name}", self.name));
        Spec {
            categories: names.split_ascii_whitespace().map(bit).fold(self.categories, |a, b| a | b),
            ..self
        }
    }

    /// Adds one key. The name of the command has the place 0.
    pub(super) fn key(self, place: usize, uses: u8) -> Spec {
        self.keys(place, place as isize, 1, uses)
    }

    /// Adds the keys from `first` to `last`, which counts from the end if it is negative.
    pub(super) fn keys(mut self, first: usize, last: isize, step: usize, uses: u8) -> Spec {
        self.key_specs.push(KeySpec { places: Places::Range { first, last, step }, uses, narrow: None });
        self
    }

    /// Adds the keys that follow their number, which is at `place`.
    pub(super) fn counted_keys(mut self, place: usize, uses: u8) -> Spec {
        self.key_specs.push(KeySpec { places: Places::Counted { place }, uses, narrow: None });
        self.flags(MOVABLEKEYS)
    }

    /// Adds the keys that a function finds. `keyword` is the word before them and where the search
    /// for it begins, for `COMMAND INFO`; it is empty if there is none.
    pub(super) fn found_keys(
        mut self,
        keyword: (&'static str, usize),
        find: fn(&dyn AsWords) -> Range<usize>,
        uses: u8,
    ) -> Spec {
        self.key_specs.push(KeySpec { places: Places::Found { keyword, find }, uses, narrow: None });
        self.flags(MOVABLEKEYS)
    }

    /// Says that the words from 1 to `last` are channels, for which a user needs the right.
    pub(super) fn channels(self, last: usize, topic: Topic) -> Spec {
        Spec { channels: Some((last, topic)), ..self }
    }

    /// Lets the options of a request narrow the uses of the keys that were added last.
    pub(super) fn narrowed(mut self, narrow: fn(&dyn AsWords) -> Option<u8>) -> Spec {
        self.key_specs.last_mut().expect("the keys come first").narrow = Some(narrow);
        self
    }

    /// Says that the words from `place` on are another command.
    pub(super) fn executes(self, place: usize) -> Spec {
        Spec { inner: Some(place), ..self }
    }

    /// Overrides the arity that the arguments give.
    pub(super) fn arity(self, arity: i32) -> Spec {
        Spec { arity, ..self }
    }

    /// Has the nodes refuse the command until all members run this version of the application.
    pub(super) fn since(self, since: u16) -> Spec {
        Spec { since, ..self }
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

/// What follows from a row.
impl Spec {
    /// Whether it has one of these flags.
    pub(crate) fn has(&self, flags: u32) -> bool {
        self.flags & flags != 0
    }

    /// Whether it may change something.
    pub(crate) fn writes(&self) -> bool {
        matches!(self.run, Run::Write(_)) && !self.has(READONLY)
    }

    /// Whether it is in an ACL category.
    pub(crate) fn is_in(&self, name: &str) -> bool {
        category(name).is_some_and(|bit| self.categories & bit != 0)
    }

    /// Whether a request of `words` words fits its arity.
    pub(crate) fn fits(&self, words: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        words == least || (self.arity < 0 && words > least)
    }

    /// Returns the error that it gets in a transaction, if it cannot be part of one.
    pub(crate) fn refusal_in_multi(&self) -> Option<&'static str> {
        self.multi_error.or(self.has(NO_MULTI).then_some("ERR Command not allowed inside a transaction"))
    }

    pub(super) fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        FLAG_NAMES.iter().filter(|(flag, _)| self.has(*flag)).map(|(_, name)| *name)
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

/// Returns the bit of an ACL category.
pub(crate) fn category(name: &str) -> Option<u32> {
    CATEGORIES.iter().position(|own| own.eq_ignore_ascii_case(name)).map(|place| 1 << place)
}
