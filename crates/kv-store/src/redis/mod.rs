//! The commands of Redis. Each is one [row](spec) and one function, in the file of its family.
//!
//! ```text
//!   words ──► catalog::find ──► Spec ──► arity, rights, version ──► function(Draft, Words) ──► Reply
//! ```
//!
//! A function looks at its arguments first and applies its effects last, so that one that fails has
//! changed nothing. Only the leader executes it. Replies and errors are Redis' own.
//!
//! All nodes still execute the commands in entries of older releases. For those, see
//! [`Draft::is_old`], a correction must keep the former behaviour.

pub mod spec;

mod algebra;
pub mod blocking;
mod catalog;
mod collections;
pub mod give_back;
mod hazards;
mod local;
#[cfg(test)]
mod manual;
pub mod monitor;
mod programs;
mod reserved_keys;
pub mod session;
mod syntax;
mod tips;
mod wanted;

mod bitfield;
mod bits;
mod connection;
mod evaluated;
mod expiry;
mod float;
mod functions;
mod geo;
mod hashes;
mod hyperloglog;
mod introspection;
mod keys;
mod lcs;
mod lists;
mod missing;
mod number;
mod once;
mod payloads;
mod pubsub;
mod scripts;
mod server;
mod sets;
mod shards;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod transactions;

use std::borrow::Cow;

use bytes::Bytes;
use kv_protocol::command::CommandError;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::Reply;
use kv_protocol::command::since::EFFECTS_SINCE;
use kv_protocol::command::stop::Stop;
pub(crate) use kv_protocol::table::MAX_ROWS;
pub use kv_protocol::table::{AsWords, CROSS_SLOT, Needs, Route, needs, only_reads, runs_scripts};

use crate::contain::contain;
use crate::keyspace::contents::Item;
use crate::keyspace::{Draft, is_hidden};
use crate::value::Value;
pub use catalog::{command, commands, find, rows};
pub use evaluated::keep_scripts;
pub use functions::NOT_FOUND as NO_LIBRARY;
pub use hazards::{Hazard, Reach};
pub use local::{Acl, Client, Cluster, Config, Latency, Local, Sentinel, Slowlog};
pub use number::parse_integer;
pub use programs::{choose, name_of, name_of_program, run};
pub use shards::is_between_shards;
pub(crate) use sort::first_pattern;
pub use spec::{Run, Spec};
pub use strings::range;

pub const SYNTAX: Failure = Failure(Cow::Borrowed("ERR syntax error"));
const NOT_AN_INTEGER: Failure = Failure(Cow::Borrowed("ERR value is not an integer or out of range"));

/// Also the message of a clerk's error.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

fn wrong_type() -> Failure {
    WRONG_TYPE.into()
}

/// Why a command has changed nothing: the error line, with its code.
#[derive(Debug)]
pub struct Failure(pub Cow<'static, str>);

impl Failure {
    /// The error without the name of a setting. Old entries count its bytes, and sessions keep it.
    fn in_old_words(self) -> Failure {
        let shorter =
            [" (max_key_bytes)", " (max_value_bytes)"].iter().find_map(|name| self.0.strip_suffix(name));
        shorter.map(str::to_owned).map_or(self, Failure::from)
    }
}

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

pub type Result<T = Reply, E = Failure> = std::result::Result<T, E>;

/// Executes one command. Stops the draft if the command passes a limit or panics.
pub fn execute(draft: &mut Draft<'_>, words: &[Bytes]) -> Reply {
    // An old entry means what it meant to the release that wrote it.
    let is_new = |spec: &Spec| draft.is_old() && spec.since >= EFFECTS_SINCE;
    match find(&words).filter(|spec| !spec.has(spec::LOCAL) && !is_new(spec.command())) {
        Some(spec) if draft.is_old() && (is_new(spec) || spec.lacks_subcommand(&words)) => {
            spec.unknown_subcommand(&words, usize::MAX).into()
        }
        Some(spec) => spec.check(&words).map_or_else(Reply::from, |()| spec.execute(draft, words)),
        None => {
            let name = String::from_utf8_lossy(words.first().map_or(b"", |name| name));
            Reply::Error(format!("ERR unknown command '{name}'").into())
        }
    }
}

impl Spec {
    /// Executes a [checked](Spec::check) request that needs no connection.
    fn execute(&self, draft: &mut Draft<'_>, words: &[Bytes]) -> Reply {
        if !draft.affords(0) || (draft.ownership().is_some() && !self.is_admitted(draft, words)) {
            return Reply::Null;
        }
        let effect_bytes = draft.effect_bytes();
        // An old entry is committed. A node that cannot apply it must not go on without it.
        let result =
            if draft.is_old() { Some(self.call(draft, words)) } else { contain(|| self.call(draft, words)) };
        let Some(result) = result else {
            draft.stop(Stop::Panic);
            return Reply::Null;
        };
        if let Some(usage) = draft.usage().filter(|_| !self.has(spec::NO_TOUCH)) {
            self.keys_of(&words)
                .for_each(|(place, _)| usage.touch(draft.database(), &words[place], draft.now()));
        }
        // Users and settings can be changed as long as the node can write.
        if self.has(spec::DENYOOM)
            && draft.effect_bytes() > effect_bytes
            && !is_hidden(draft.database(), &words[1])
        {
            draft.check_memory();
        }
        draft.take_turn(words.len() * crate::keyspace::draft::KEY_WORK);
        result.unwrap_or_else(|failure| if draft.is_old() { failure.in_old_words() } else { failure }.into())
    }

    /// Calls the command's function.
    fn call(&self, draft: &mut Draft<'_>, words: &[Bytes]) -> Result {
        let result = match self.run {
            Run::Read(run) => run(draft, Words(words)),
            Run::Write(run) => run(draft, Words(words)),
            Run::Plain(run) => run(Words(words)),
            Run::Watch => transactions::watch(draft, Words(words)),
            Run::Local(_) | Run::Exec | Run::Nothing => unreachable!("{} has no function", self.name),
        };
        #[cfg(feature = "sim")]
        crate::contain::provoke(words);
        result
    }

    /// Whether a shard serves the keys of a request. Stops the draft if not.
    fn is_admitted(&self, draft: &Draft<'_>, words: &[Bytes]) -> bool {
        if self.has(spec::ALL_SHARDS) {
            return self.has(spec::LUA) || draft.admit_all();
        }
        self.all_keys_of(&words).all(|(place, _)| draft.admit(draft.database(), &words[place]))
    }
}

impl From<Failure> for Reply {
    fn from(Failure(message): Failure) -> Reply {
        Reply::Error(message)
    }
}

pub fn wrong_arguments(name: &str) -> Failure {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// The error for more words than a subcommand with optional arguments takes.
pub fn too_many_arguments(words: &impl AsWords) -> Failure {
    let [command, subcommand] = [0, 1].map(|place| String::from_utf8_lossy(words.word(place)));
    let command = command.to_ascii_uppercase();
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP.")
        .into()
}

/// The words of a command, as its function gets them. The arity was checked before.
#[derive(Clone, Copy)]
pub struct Words<'a>(pub &'a [Bytes]);

impl<'a> Words<'a> {
    pub fn len(self) -> usize {
        self.0.len()
    }

    pub fn get(self, index: usize) -> &'a Bytes {
        &self.0[index]
    }

    pub fn integer(self, index: usize) -> Result<i64> {
        parse_integer(&self.0[index]).ok_or(NOT_AN_INTEGER)
    }

    /// A word for an error message.
    pub(crate) fn text(self, index: usize) -> Cow<'a, str> {
        String::from_utf8_lossy(&self.0[index])
    }

    pub fn is(self, index: usize, text: &str) -> bool {
        self.0[index].eq_ignore_ascii_case(text.as_bytes())
    }

    pub fn tail(self, first: usize) -> &'a [Bytes] {
        &self.0[first.min(self.0.len())..]
    }
}

/// Walks over the options behind a command's fixed words.
pub(crate) struct Options<'a> {
    words: Words<'a>,
    next: usize,
}

impl<'a> Options<'a> {
    pub(crate) fn new(words: Words<'a>, first: usize) -> Options<'a> {
        Options { words, next: first }
    }

    /// The next option in lower case; empty for one that is too long to be any.
    pub(crate) fn next(&mut self) -> Option<String> {
        let word = self.words.0.get(self.next)?;
        self.next += 1;
        Some(if word.len() > 16 { String::new() } else { String::from_utf8_lossy(word).to_ascii_lowercase() })
    }

    /// Words behind the option just read.
    fn left(&self) -> usize {
        self.words.len() - self.next
    }

    /// The place of the word that belongs to the option just read.
    pub(crate) fn value(&mut self) -> Result<usize> {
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
    if let Some(copied) = value.string_len().filter(|_| !matches!(value, Value::String(_))) {
        if !draft.affords(copied) || !draft.hold(copied) {
            return Ok(None);
        }
        draft.count_work(copied);
    }
    Ok(Some((value.into_string().ok_or_else(wrong_type)?, deadline)))
}

/// The same for a command that needs a part of it at most. An empty one if there is no key.
fn long_string(draft: &Draft<'_>, key: &Bytes) -> Result<(Value, usize)> {
    let value = draft.get(key).map_or(Value::String(Bytes::new()), |item| item.value);
    let length = value.string_len().ok_or_else(wrong_type)?;
    Ok((value, length))
}

/// Looks up many keys and [holds](Draft::hold) what it finds, because the store returns a copy of a
/// short value. `bytes` is the length of a value.
fn look_up_all<T>(
    draft: &Draft<'_>,
    keys: &[Bytes],
    find: impl Fn(&Bytes) -> Result<T>,
    bytes: impl Fn(&T) -> usize,
) -> Result<Vec<T>> {
    const COPIED_BYTES: usize = 1 << 10;
    let mut found = Vec::with_capacity(keys.len());
    for key in keys {
        draft.pass_key();
        let value = find(key)?;
        if !draft.hold(size_of::<T>() + bytes(&value).min(COPIED_BYTES)) {
            return Err("ERR the command was stopped".into());
        }
        found.push(value);
    }
    Ok(found)
}

/// Sets a key to a string, if the lengths are within the limits.
fn put(draft: &mut Draft<'_>, key: &Bytes, value: &Bytes, deadline: u64) -> Result<()> {
    draft.check(key, value.len())?;
    note_new(draft, key);
    draft.apply(Effect::Set { database: draft.database(), key: key.clone(), value: value.clone(), deadline });
    Ok(())
}

/// Publishes the notification for a key that is about to be set, if it does not exist.
fn note_new(draft: &mut Draft<'_>, key: &Bytes) {
    if draft.notifies(b'n') && draft.get(key).is_none() {
        draft.notify(b'n', "new", key);
    }
}

/// The same as [`put`], with the notification `event`.
fn put_as(
    draft: &mut Draft<'_>,
    event: &'static str,
    key: &Bytes,
    value: &Bytes,
    deadline: u64,
) -> Result<()> {
    put(draft, key, value, deadline).map(|()| draft.notify(b'$', event, key))
}

/// The same as [`remove`], with its notification.
fn delete(draft: &mut Draft<'_>, key: &Bytes) -> bool {
    let exists = remove(draft, key);
    if exists {
        draft.notify(b'g', "del", key);
    }
    exists
}

/// The same as [`set_deadline`], with its notification.
fn expire_at(draft: &mut Draft<'_>, key: &Bytes, deadline: u64) {
    set_deadline(draft, key, deadline);
    let event = if deadline == 0 {
        "persist"
    } else if deadline <= draft.time() {
        "del"
    } else {
        "expire"
    };
    draft.notify(b'g', event, key);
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

pub(crate) fn optional(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Null, Reply::Bulk)
}

/// 1 or 0.
pub fn flag(is_set: bool) -> Reply {
    Reply::Integer(i64::from(is_set))
}

pub fn count(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// The function of a command that asks for what is always so.
fn ok(_: Words<'_>) -> Result {
    Ok(Reply::OK)
}
