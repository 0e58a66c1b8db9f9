//! The commands of Redis on keys.
//!
//! A command is a function of a [`Draft`] and its words. It looks at its arguments first and
//! applies its effects last, so that one that fails has changed nothing. Only the leader executes
//! it. Replies and errors are Redis' own.
//!
//! All nodes still execute the commands in entries of older releases. For those, see
//! [`Draft::is_old`], a correction must keep the former behaviour.

mod bitfield;
mod bits;
mod evaluated;
mod expiry;
mod float;
mod functions;
mod keys;
mod lcs;
mod number;
mod once;
mod programs;
mod scripts;
mod strings;

use std::borrow::Cow;
use std::sync::LazyLock;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::command::CommandError;
use crate::command::effect::Effect;
use crate::command::program::{Call, Program, Reply};
use crate::keyspace::contents::Item;
use crate::keyspace::{Draft, is_hidden};
pub(crate) use evaluated::keep_scripts;
pub(crate) use number::parse_integer;
pub(crate) use programs::{choose, run};
pub(crate) use strings::range;

const SYNTAX: Failure = Failure(Cow::Borrowed("ERR syntax error"));
const NOT_AN_INTEGER: Failure = Failure(Cow::Borrowed("ERR value is not an integer or out of range"));

/// Why a command has changed nothing: the error line, with its code.
#[derive(Debug)]
pub(crate) struct Failure(Cow<'static, str>);

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Failure {
        Failure(format!("ERR {error}").into())
    }
}

impl From<&'static str> for Failure {
    fn from(message: &'static str) -> Failure {
        Failure(message.into())
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        Failure(message.into())
    }
}

type Result<T = Reply> = std::result::Result<T, Failure>;

/// One command.
struct Spec {
    /// Lower case.
    name: &'static str,
    /// Words of a request, the name included; negative: at least so many.
    arity: i32,
    kind: Kind,
    run: fn(&mut Draft<'_>, Words<'_>) -> Result,
}

impl Spec {
    /// Whether a request of `words` words fits.
    fn fits(&self, words: usize) -> bool {
        let words = i32::try_from(words).unwrap_or(i32::MAX);
        if self.arity > 0 { words == self.arity } else { words >= -self.arity }
    }
}

macro_rules! table {
    ($($name:literal $arity:literal $kind:ident $run:expr;)*) => {
        &[$(Spec { name: $name, arity: $arity, kind: Kind::$kind, run: $run }),*]
    };
}

/// What a command may do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Reads,
    /// It changes keys and needs next to no memory. As in Redis, it works beyond `max_memory`.
    Changes,
    /// It may add data.
    Grows,
    /// It runs a script that only reads.
    ReadingScript,
    /// It runs a script.
    Script,
    /// It loads, lists or removes scripts.
    Manages,
}

static TABLE: &[Spec] = table! {
    "get"          2 Reads         strings::get;
    "set"         -3 Grows         strings::set;
    "setnx"        3 Grows         strings::setnx;
    "setex"        4 Grows         strings::setex;
    "psetex"       4 Grows         strings::psetex;
    "getset"       3 Grows         strings::getset;
    "getdel"       2 Changes       strings::getdel;
    "getex"       -2 Changes       strings::getex;
    "append"       3 Grows         strings::append;
    "strlen"       2 Reads         strings::strlen;
    "getrange"     4 Reads         strings::getrange;
    "substr"       4 Reads         strings::getrange;
    "lcs"         -3 Reads         lcs::lcs;
    "setrange"     4 Grows         strings::setrange;
    "mget"        -2 Reads         strings::mget;
    "mset"        -3 Grows         strings::mset;
    "msetnx"      -3 Grows         strings::msetnx;
    "incr"         2 Grows         |draft, words| strings::add(draft, words, 1);
    "decr"         2 Grows         |draft, words| strings::add(draft, words, -1);
    "incrby"       3 Grows         strings::incrby;
    "decrby"       3 Grows         strings::decrby;
    "incrbyfloat"  3 Grows         strings::incrbyfloat;
    "cas"          4 Grows         strings::cas;
    "delifeq"      3 Changes       strings::delifeq;
    "delex"       -2 Changes       strings::delex;
    "setbit"       4 Grows         bits::setbit;
    "getbit"       3 Reads         bits::getbit;
    "bitcount"    -2 Reads         bits::bitcount;
    "bitpos"      -3 Reads         bits::bitpos;
    "bitop"       -4 Grows         bits::bitop;
    "bitfield"    -2 Grows         bitfield::bitfield;
    "bitfield_ro" -2 Reads         bitfield::bitfield_ro;
    "expire"      -3 Changes       |draft, words| expiry::expire(draft, words, 1000, false);
    "pexpire"     -3 Changes       |draft, words| expiry::expire(draft, words, 1, false);
    "expireat"    -3 Changes       |draft, words| expiry::expire(draft, words, 1000, true);
    "pexpireat"   -3 Changes       |draft, words| expiry::expire(draft, words, 1, true);
    "ttl"          2 Reads         |draft, words| expiry::ttl(draft, words, 1000);
    "pttl"         2 Reads         |draft, words| expiry::ttl(draft, words, 1);
    "expiretime"   2 Reads         |draft, words| expiry::expiretime(draft, words, 1000);
    "pexpiretime"  2 Reads         |draft, words| expiry::expiretime(draft, words, 1);
    "persist"      2 Changes       expiry::persist;
    "del"         -2 Changes       keys::del;
    "unlink"      -2 Changes       keys::del;
    "exists"      -2 Reads         keys::exists;
    "touch"       -2 Reads         keys::exists;
    "type"         2 Reads         keys::type_of;
    "keys"         2 Reads         keys::keys;
    "scan"        -2 Reads         keys::scan;
    "randomkey"    1 Reads         keys::randomkey;
    "rename"       3 Changes       keys::rename;
    "renamenx"     3 Changes       keys::renamenx;
    "copy"        -3 Grows         keys::copy;
    "move"         3 Changes       keys::move_to;
    "object"      -2 Reads         keys::object;
    "memory"      -2 Reads         keys::memory;
    "dbsize"       1 Reads         keys::dbsize;
    "flushdb"     -1 Changes       keys::flushdb;
    "flushall"    -1 Changes       keys::flushall;
    "watch"       -2 Reads         keys::watch;
    "revision"     2 Reads         keys::revision;
    "once"        -4 Grows         once::once;
    "eval"        -3 Script        |draft, words| scripts::eval(draft, words, false);
    "eval_ro"     -3 ReadingScript |draft, words| scripts::eval(draft, words, true);
    "evalsha"     -3 Script        |draft, words| scripts::evalsha(draft, words, false);
    "evalsha_ro"  -3 ReadingScript |draft, words| scripts::evalsha(draft, words, true);
    "script"      -2 Manages       scripts::script;
    "fcall"       -3 Script        |draft, words| functions::fcall(draft, words, false);
    "fcall_ro"    -3 ReadingScript |draft, words| functions::fcall(draft, words, true);
    "function"    -2 Manages       functions::function;
};

fn find(name: &[u8]) -> Option<&'static Spec> {
    /// The name in lower case as one number, after a byte 1.
    fn number(name: &[u8]) -> Option<u128> {
        (name.len() < 16).then(|| {
            name.iter().fold(1, |number, letter| number << 8 | u128::from(letter.to_ascii_lowercase()))
        })
    }
    static INDEX: LazyLock<FxHashMap<u128, &Spec>> = LazyLock::new(|| {
        TABLE
            .iter()
            .map(|spec| (number(spec.name.as_bytes()).expect("names have at most 15 letters"), spec))
            .collect()
    });
    INDEX.get(&number(name)?).copied()
}

/// Whether there is such a command, and how many words it takes: negative for at least so many.
#[cfg(test)]
pub(crate) fn arity(name: &str) -> Option<i32> {
    find(name.as_bytes()).map(|spec| spec.arity)
}

fn kind(words: &[Bytes]) -> Kind {
    words.first().and_then(|name| find(name)).map_or(Kind::Reads, |spec| spec.kind)
}

/// Whether a command may change something. `words` begin with its name.
pub(crate) fn writes_words(words: &[Bytes]) -> bool {
    kind(words).writes()
}

/// Whether a command runs scripts or manages them.
fn is_script(words: &[Bytes]) -> bool {
    kind(words).needs_lua()
}

impl Kind {
    fn writes(self) -> bool {
        !matches!(self, Kind::Reads | Kind::ReadingScript)
    }

    fn needs_lua(self) -> bool {
        matches!(self, Kind::ReadingScript | Kind::Script | Kind::Manages)
    }
}

/// What commands need, whatever the state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Needs {
    /// One of them may change something.
    pub(crate) writes: bool,
    /// One of them runs scripts or manages them.
    pub(crate) lua: bool,
}

impl Needs {
    /// What both need together.
    pub(crate) fn with(self, other: Needs) -> Needs {
        Needs { writes: self.writes || other.writes, lua: self.lua || other.lua }
    }
}

pub(crate) fn needs(calls: &[Call]) -> Needs {
    let of = |kind: Kind| Needs { writes: kind.writes(), lua: kind.needs_lua() };
    calls.iter().map(|call| of(kind(&call.words))).fold(Needs::default(), Needs::with)
}

/// Whether a program runs scripts, whose commands are not known before.
pub(crate) fn runs_scripts(program: &Program) -> bool {
    program.calls().iter().any(|call| matches!(kind(&call.words), Kind::Script | Kind::ReadingScript))
}

/// Whether a program changes nothing, whatever the state.
pub(crate) fn only_reads(program: &Program) -> bool {
    !needs(program.calls()).writes
}

/// Executes one command. Stops the draft if the command passes a limit.
pub(crate) fn execute(draft: &mut Draft<'_>, words: &[Bytes]) -> Reply {
    let name = words.first().map_or(&b""[..], |name| name);
    let Some(spec) = find(name) else {
        return Reply::Error(format!("ERR unknown command '{}'", String::from_utf8_lossy(name)).into());
    };
    if !spec.fits(words.len()) {
        return wrong_arguments(spec.name).into();
    }
    if !draft.affords(0) {
        return Reply::Null;
    }
    let effect_bytes = draft.effect_bytes();
    let reply = (spec.run)(draft, Words(words)).unwrap_or_else(Reply::from);
    // Users and settings can be changed as long as the node can write.
    if spec.kind == Kind::Grows
        && draft.effect_bytes() > effect_bytes
        && !is_hidden(draft.database(), &words[1])
    {
        draft.check_memory();
    }
    draft.take_turn(words.len() * crate::keyspace::draft::KEY_WORK);
    reply
}

impl From<Failure> for Reply {
    fn from(Failure(message): Failure) -> Reply {
        Reply::Error(message)
    }
}

fn wrong_arguments(name: &str) -> Failure {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// The words of a command. The arity was checked before.
#[derive(Clone, Copy)]
struct Words<'a>(&'a [Bytes]);

impl<'a> Words<'a> {
    fn len(self) -> usize {
        self.0.len()
    }

    fn get(self, index: usize) -> &'a Bytes {
        &self.0[index]
    }

    fn integer(self, index: usize) -> Result<i64> {
        parse_integer(&self.0[index]).ok_or(NOT_AN_INTEGER)
    }

    fn is(self, index: usize, text: &str) -> bool {
        self.0[index].eq_ignore_ascii_case(text.as_bytes())
    }

    fn tail(self, first: usize) -> &'a [Bytes] {
        &self.0[first.min(self.0.len())..]
    }
}

/// Walks over the options behind a command's fixed words.
struct Options<'a> {
    words: Words<'a>,
    next: usize,
}

impl<'a> Options<'a> {
    fn new(words: Words<'a>, first: usize) -> Options<'a> {
        Options { words, next: first }
    }

    /// The next option in lower case; empty for one that is too long to be any.
    fn next(&mut self) -> Option<String> {
        let word = self.words.0.get(self.next)?;
        self.next += 1;
        Some(if word.len() > 16 { String::new() } else { String::from_utf8_lossy(word).to_ascii_lowercase() })
    }

    /// Words behind the option just read.
    fn left(&self) -> usize {
        self.words.len() - self.next
    }

    /// The place of the word that belongs to the option just read.
    fn value(&mut self) -> Result<usize> {
        if self.next >= self.words.len() {
            return Err(SYNTAX);
        }
        self.next += 1;
        Ok(self.next - 1)
    }
}

/// The value of a key that must be a string if it exists, with its deadline.
fn string(draft: &Draft<'_>, key: &Bytes) -> Result<Option<(Bytes, u64)>> {
    let Some(Item { value, deadline }) = draft.get(key) else { return Ok(None) };
    let value =
        value.string().cloned().ok_or("WRONGTYPE Operation against a key holding the wrong kind of value")?;
    Ok(Some((value, deadline)))
}

/// Sets a key to a string, if the lengths are within the limits.
fn put(draft: &mut Draft<'_>, key: &Bytes, value: &Bytes, deadline: u64) -> Result<()> {
    draft.check(key, value.len())?;
    draft.apply(Effect::Set { database: draft.database(), key: key.clone(), value: value.clone(), deadline });
    Ok(())
}

/// Changes the deadline of a key that exists.
fn set_deadline(draft: &mut Draft<'_>, key: &Bytes, deadline: u64) {
    draft.apply(Effect::Expire { database: draft.database(), key: key.clone(), deadline });
}

/// Removes a key. Returns whether it was there.
fn remove(draft: &mut Draft<'_>, key: &Bytes) -> bool {
    let exists = draft.get(key).is_some();
    if exists {
        draft.apply(Effect::Remove { database: draft.database(), key: key.clone() });
    }
    exists
}

fn optional(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Null, Reply::Bulk)
}

/// 1 or 0.
fn flag(is_set: bool) -> Reply {
    Reply::Integer(i64::from(is_set))
}

fn count(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::since::NEW_COMMANDS;

    #[test]
    fn every_new_command_has_a_version() {
        for (name, _) in NEW_COMMANDS {
            assert!(TABLE.iter().any(|spec| spec.name == *name), "{name}");
        }
        let first = TABLE.len() - NEW_COMMANDS.len();
        assert_eq!(first, 67, "put the name of the new command into NEW_COMMANDS of src/command/since.rs");
    }
}
