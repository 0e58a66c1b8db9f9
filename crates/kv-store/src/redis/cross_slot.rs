//! `CrossSlotEffect`: what shards refuse or execute differently.
//!
//! It follows from [`Route`] and from the checks of the commands, which also decide.

use kv_protocol::command::Program;
use kv_protocol::slots::slot;
use kv_protocol::table::Signature;
use kv_protocol::table::keys::sort_values;

use super::catalog::row_of;
use super::{AsWords, Route, Spec, find, name_of_program};

/// What shards do to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CrossSlotEffect {
    Refused,
    /// A script uses a key of another slot than its own.
    UndeclaredKey,
    /// A script calls a command about all keys. It could reach only one shard, so shards refuse it.
    OneShard,
    NotAtomic,
}

impl CrossSlotEffect {
    /// The bound of [`CrossSlotEffect::index`].
    pub const COUNT: usize = 4;

    pub fn index(self) -> usize {
        match self {
            CrossSlotEffect::Refused => 0,
            CrossSlotEffect::UndeclaredKey => 1,
            CrossSlotEffect::OneShard => 2,
            CrossSlotEffect::NotAtomic => CrossSlotEffect::COUNT - 1,
        }
    }

    /// The value of the label `effect`, and a description for people.
    pub fn texts(self) -> (&'static str, &'static str) {
        match self {
            CrossSlotEffect::Refused => ("refused", "shards refuse it"),
            CrossSlotEffect::UndeclaredKey => (
                "undeclared_key",
                "the script uses keys of several slots, and fails if they are in two shards",
            ),
            CrossSlotEffect::OneShard => {
                ("one_shard", "the script lists, counts or flushes all keys, which shards refuse")
            }
            CrossSlotEffect::NotAtomic => {
                ("not_atomic", "with shards it needs split_requests=on, and is not atomic")
            }
        }
    }

    /// Returns the cross-slot effect of a program as its client has sent it.
    /// See [`Route::of`] for `is_whole`.
    pub fn of_program(program: &Program, is_whole: bool) -> Option<CrossSlotEffect> {
        if let Program::Received(received) = program {
            return CrossSlotEffect::of_command(row_of(received), received.database(), received, is_whole);
        }
        let is_refused = match program.received() {
            Some(all) => all.iter().any(|it| row_refuses(it.signature(), it)),
            None => program.calls().iter().any(|call| is_refused_in_shard(&&call.words[..])),
        };
        if is_refused {
            return Some(CrossSlotEffect::Refused);
        }
        CrossSlotEffect::of_named_route(Route::of(program, is_whole), || name_of_program(program))
    }

    /// Returns the cross-slot effect of one command that fits its row.
    #[inline]
    pub fn of_command(
        row: &Spec,
        database: u8,
        words: &impl AsWords,
        is_whole: bool,
    ) -> Option<CrossSlotEffect> {
        // A script with one key at most has one slot, whichever it is.
        if row.runs_scripts() && matches!(words.word(2), b"0" | b"1") {
            return None;
        }
        if row_refuses(row, words) {
            return Some(CrossSlotEffect::Refused);
        }
        CrossSlotEffect::of_named_route(Route::of_command(row, database, words, true, is_whole), || {
            row.command().name
        })
    }

    #[inline]
    fn of_named_route(route: Route, name: impl FnOnce() -> &'static str) -> Option<CrossSlotEffect> {
        match route {
            Route::All if matches!(name(), "keys" | "dbsize" | "flushdb" | "flushall") => {
                Some(CrossSlotEffect::NotAtomic)
            }
            route => CrossSlotEffect::of_route(route),
        }
    }

    #[inline]
    pub fn of_route(route: Route) -> Option<CrossSlotEffect> {
        match route {
            Route::Refused => Some(CrossSlotEffect::Refused),
            Route::MultiShard => Some(CrossSlotEffect::NotAtomic),
            Route::Any | Route::Slot(_) | Route::All | Route::Shared => None,
        }
    }
}

/// Whether the function of a command refuses it in a shard, whatever its route is.
fn is_refused_in_shard(words: &impl AsWords) -> bool {
    find(words).is_some_and(|spec| row_refuses(spec, words))
}

#[inline]
pub(super) fn row_refuses(row: &Signature, words: &impl AsWords) -> bool {
    match row.name {
        _ if !row.fits(words.count()) => false,
        "swapdb" => true,
        "sort" | "sort_ro" => has_foreign_pattern(words),
        _ => row.inner(words).is_some_and(|inner| {
            find(&inner).is_some_and(|it| it.inner.is_none() && row_refuses(it, &inner))
        }),
    }
}

/// The keys that the scripts of one program have reached so far.
#[derive(Clone, Copy, Debug)]
pub enum Reach {
    Within(Route),
    Beyond(CrossSlotEffect),
}

impl Reach {
    pub(super) fn effect(self) -> Option<CrossSlotEffect> {
        if let Reach::Beyond(effect) = self { Some(effect) } else { None }
    }

    /// Adds a command that a script calls.
    pub(super) fn with(self, spec: &Spec, database: u8, words: &[&[u8]]) -> Reach {
        // Other programs are counted already.
        let Reach::Within(own @ (Route::Any | Route::Slot(_))) = self else { return self };
        if !spec.has_one_key() && row_refuses(spec, &words) {
            return Reach::Beyond(CrossSlotEffect::Refused);
        }
        let route = tagged_prefix(spec, words).map(|prefix| Route::Slot(slot(prefix)));
        match route.unwrap_or_else(|| spec.route(database, &words)) {
            Route::All => Reach::Beyond(CrossSlotEffect::OneShard),
            route => match own.with(route) {
                Route::MultiShard | Route::Refused => Reach::Beyond(CrossSlotEffect::UndeclaredKey),
                both => Reach::Within(both),
            },
        }
    }
}

/// Returns the text before the first wildcard in the pattern of `KEYS` or `SCAN`, if that text has
/// a hash tag. All matching keys then have the slot of that text.
pub(super) fn tagged_prefix<'a>(spec: &Spec, words: &[&'a [u8]]) -> Option<&'a [u8]> {
    let pattern = match spec.name {
        "keys" => words[1],
        "scan" => {
            words[2..].as_chunks::<2>().0.iter().rfind(|option| option[0].eq_ignore_ascii_case(b"match"))?[1]
        }
        _ => return None,
    };
    let prefix = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
    let tag_end = prefix.iter().skip_while(|byte| **byte != b'{').position(|byte| *byte == b'}')?;
    (tag_end > 1).then_some(prefix)
}

/// Whether a pattern of `SORT` may name a key of another slot. A hash tag before its star rules
/// that out.
pub(super) fn has_foreign_pattern(words: &dyn AsWords) -> bool {
    let mut patterns =
        sort_values(words, &["get"]).chain(sort_values(words, &["by"]).last()).map(|it| words.word(it));
    patterns.any(|pattern| {
        let Some(star) = pattern.iter().position(|byte| *byte == b'*') else { return false };
        [b"0", b"1"].iter().any(|it| slot(&[&pattern[..star], *it].concat()) != slot(words.word(1)))
    })
}
