//! The commands of Redis on keys, as the state machine executes them.
//!
//! A command is a function of the [`Keyspace`] and its words. It looks at its arguments first and
//! changes something last, so that one that fails has changed nothing. Nothing else than the
//! keyspace may decide what it does: no clock, no randomness, no order of a hash map. Replies and
//! errors are Redis' own.

mod bitfield;
mod bits;
mod expiry;
mod float;
mod functions;
mod keys;
mod lcs;
mod number;
mod once;
mod scripts;
mod strings;

use std::borrow::Cow;
use std::sync::OnceLock;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::command::CommandError;
use crate::command::program::{Call, Program, Reply};
use crate::keyspace::contents::Item;
use crate::keyspace::draft::{Keyspace, RESERVED_DATABASE, USERS};
pub(crate) use functions::{is_function, is_library};
pub(crate) use number::parse_integer;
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
    /// Whether it may change something.
    writes: bool,
    run: fn(&mut Keyspace<'_>, Words<'_>) -> Result,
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
        &[$(Spec { name: $name, arity: $arity, writes: $kind, run: $run }),*]
    };
}

const READS: bool = false;
const WRITES: bool = true;

static TABLE: &[Spec] = table! {
    "get"          2 READS  strings::get;
    "set"         -3 WRITES strings::set;
    "setnx"        3 WRITES strings::setnx;
    "setex"        4 WRITES strings::setex;
    "psetex"       4 WRITES strings::psetex;
    "getset"       3 WRITES strings::getset;
    "getdel"       2 WRITES strings::getdel;
    "getex"       -2 WRITES strings::getex;
    "append"       3 WRITES strings::append;
    "strlen"       2 READS  strings::strlen;
    "getrange"     4 READS  strings::getrange;
    "substr"       4 READS  strings::getrange;
    "lcs"         -3 READS  lcs::lcs;
    "setrange"     4 WRITES strings::setrange;
    "mget"        -2 READS  strings::mget;
    "mset"        -3 WRITES strings::mset;
    "msetnx"      -3 WRITES strings::msetnx;
    "incr"         2 WRITES |space, words| strings::add(space, words, 1);
    "decr"         2 WRITES |space, words| strings::add(space, words, -1);
    "incrby"       3 WRITES strings::incrby;
    "decrby"       3 WRITES strings::decrby;
    "incrbyfloat"  3 WRITES strings::incrbyfloat;
    "cas"          4 WRITES strings::cas;
    "delifeq"      3 WRITES strings::delifeq;
    "delex"       -2 WRITES strings::delex;
    "setbit"       4 WRITES bits::setbit;
    "getbit"       3 READS  bits::getbit;
    "bitcount"    -2 READS  bits::bitcount;
    "bitpos"      -3 READS  bits::bitpos;
    "bitop"       -4 WRITES bits::bitop;
    "bitfield"    -2 WRITES bitfield::bitfield;
    "bitfield_ro" -2 READS  bitfield::bitfield_ro;
    "expire"      -3 WRITES |space, words| expiry::expire(space, words, 1000, false);
    "pexpire"     -3 WRITES |space, words| expiry::expire(space, words, 1, false);
    "expireat"    -3 WRITES |space, words| expiry::expire(space, words, 1000, true);
    "pexpireat"   -3 WRITES |space, words| expiry::expire(space, words, 1, true);
    "ttl"          2 READS  |space, words| expiry::ttl(space, words, 1000);
    "pttl"         2 READS  |space, words| expiry::ttl(space, words, 1);
    "expiretime"   2 READS  |space, words| expiry::expiretime(space, words, 1000);
    "pexpiretime"  2 READS  |space, words| expiry::expiretime(space, words, 1);
    "persist"      2 WRITES expiry::persist;
    "del"         -2 WRITES keys::del;
    "unlink"      -2 WRITES keys::del;
    "exists"      -2 READS  keys::exists;
    "touch"       -2 READS  keys::exists;
    "type"         2 READS  keys::type_of;
    "keys"         2 READS  keys::keys;
    "scan"        -2 READS  keys::scan;
    "randomkey"    1 READS  keys::randomkey;
    "rename"       3 WRITES keys::rename;
    "renamenx"     3 WRITES keys::renamenx;
    "copy"        -3 WRITES keys::copy;
    "move"         3 WRITES keys::move_to;
    "object"      -2 READS  keys::object;
    "memory"      -2 READS  keys::memory;
    "dbsize"       1 READS  keys::dbsize;
    "flushdb"     -1 WRITES keys::flushdb;
    "flushall"    -1 WRITES keys::flushall;
    "watch"       -2 READS  keys::watch;
    "revision"     2 READS  keys::revision;
    "once"        -4 WRITES once::once;
    "eval"        -3 WRITES |space, words| scripts::eval(space, words, false);
    "eval_ro"     -3 READS  |space, words| scripts::eval(space, words, true);
    "evalsha"     -3 WRITES |space, words| scripts::evalsha(space, words, false);
    "evalsha_ro"  -3 READS  |space, words| scripts::evalsha(space, words, true);
    "script"      -2 WRITES scripts::script;
    "fcall"       -3 WRITES |space, words| functions::fcall(space, words, false);
    "fcall_ro"    -3 READS  |space, words| functions::fcall(space, words, true);
    "function"    -2 WRITES functions::function;
};

/// Commands that the leader executes before it appends anything, see [`Attempt`](super::Attempt).
const SCRIPTS: &[&str] =
    &["eval", "eval_ro", "evalsha", "evalsha_ro", "script", "fcall", "fcall_ro", "function"];

fn find(name: &[u8]) -> Option<&'static Spec> {
    static INDEX: OnceLock<FxHashMap<&'static [u8], &'static Spec>> = OnceLock::new();
    let index = INDEX.get_or_init(|| TABLE.iter().map(|spec| (spec.name.as_bytes(), spec)).collect());
    let mut lower = [0; 16];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    index.get(&*lower).copied()
}

/// Whether there is such a command, and how many words it takes: negative for at least so many.
#[cfg(test)]
pub(crate) fn arity(name: &str) -> Option<i32> {
    find(name.as_bytes()).map(|spec| spec.arity)
}

/// Whether a command may change something.
pub(crate) fn writes(call: &Call) -> bool {
    writes_words(&call.words)
}

/// The same for its words.
pub(crate) fn writes_words(words: &[Bytes]) -> bool {
    words.first().and_then(|name| find(name)).is_some_and(|spec| spec.writes)
}

/// Whether a command runs scripts or manages them. `words` begin with its name.
pub(crate) fn is_script(words: &[Bytes]) -> bool {
    words
        .first()
        .is_some_and(|name| SCRIPTS.iter().any(|script| name.eq_ignore_ascii_case(script.as_bytes())))
}

/// Whether a program runs scripts: only its effects belong into the log.
pub(crate) fn has_scripts(program: &Program) -> bool {
    run_scripts(program.calls())
}

/// The same for commands.
pub(crate) fn run_scripts(calls: &[Call]) -> bool {
    calls.iter().any(|call| is_script(&call.words))
}

/// Whether a program runs scripts, whose commands are not known before.
pub(crate) fn runs_scripts(program: &Program) -> bool {
    let is_one =
        |name: &Bytes| !name.eq_ignore_ascii_case(b"script") && !name.eq_ignore_ascii_case(b"function");
    program.calls().iter().any(|call| is_script(&call.words) && is_one(&call.words[0]))
}

/// Whether a program changes nothing, whatever the state.
pub(crate) fn only_reads(program: &Program) -> bool {
    !program.calls().iter().any(writes)
}

/// Commands that only remove keys.
const REMOVALS: &[&str] = &["getdel", "delifeq", "delex", "del", "unlink", "flushdb", "flushall"];

/// Commands that change keys and need next to no memory. Redis executes them beyond `maxmemory`.
const SMALL: &[&str] =
    &["expire", "pexpire", "expireat", "pexpireat", "persist", "getex", "rename", "renamenx", "move"];

/// Whether a program adds no data: it may be executed on a full disk.
pub(crate) fn only_removes(program: &Program) -> bool {
    has_only(program, |name| REMOVALS.contains(&name))
}

/// Whether a program needs no memory for values: it may be executed at the limit of memory.
pub(crate) fn keeps_memory(program: &Program) -> bool {
    has_only(program, |name| REMOVALS.contains(&name) || SMALL.contains(&name)) || changes_users(program)
}

/// Whether a program changes the users, which must be possible as long as the node can write.
fn changes_users(program: &Program) -> bool {
    let is_one =
        |call: &Call| call.database == RESERVED_DATABASE && call.words.get(1).is_some_and(|key| key == USERS);
    program.calls().iter().all(is_one)
}

/// The database and the key of a program that is a single `ONCE`.
pub(crate) fn once_key(program: &Program) -> Option<(u8, &Bytes)> {
    match program {
        Program::Limited { program, .. } => once_key(program),
        Program::Single(Call { database, words }) if words.first()?.eq_ignore_ascii_case(b"once") => {
            Some((*database, words.get(1)?))
        }
        _ => None,
    }
}

fn has_only(program: &Program, may_write: impl Fn(&str) -> bool) -> bool {
    program.calls().iter().all(|call| {
        let spec = call.words.first().and_then(|name| find(name));
        spec.is_none_or(|spec| !spec.writes || may_write(spec.name))
    })
}

/// Executes one command.
pub(crate) fn execute(space: &mut Keyspace<'_>, words: &[Bytes]) -> Reply {
    let name = words.first().map_or(&b""[..], |name| name);
    let Some(spec) = find(name) else {
        return Reply::Error(format!("ERR unknown command '{}'", String::from_utf8_lossy(name)).into());
    };
    if !spec.fits(words.len()) {
        return wrong_arguments(spec.name).into();
    }
    (spec.run)(space, Words(words)).unwrap_or_else(Reply::from)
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

    /// A word for looking at.
    fn get(self, index: usize) -> &'a Bytes {
        &self.0[index]
    }

    /// A copy of a word: the word itself would keep the whole entry of the log in memory.
    fn value(self, index: usize) -> Bytes {
        Bytes::copy_from_slice(&self.0[index])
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
fn string(space: &Keyspace<'_>, key: &Bytes) -> Result<Option<(Bytes, u64)>> {
    let Some(Item { value, deadline }) = space.get(key) else { return Ok(None) };
    let value =
        value.string().cloned().ok_or("WRONGTYPE Operation against a key holding the wrong kind of value")?;
    Ok(Some((value, deadline)))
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
