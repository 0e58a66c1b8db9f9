//! The commands of Redis. Each is one [row](spec) and one function, in the file of its family.
//!
//! ```text
//!   words ──► catalog::find ──► Spec ──► arity, rights, version ──► function(WriteBatch, Words) ──► Reply
//! ```
//!
//! A function checks its arguments first and applies its effects last, so a command that fails has
//! changed nothing. Only the leader executes a write. Replies and errors are those of Redis.
//!
//! All nodes still execute the commands in entries of releases before 0.3.0. Before you change the
//! reply, the effects or the work of such a command, give it a row in `legacy/commands.rs`.

pub mod spec;

mod algebra;
pub mod audit;
pub mod blocking;
mod catalog;
mod collections;
mod cross_slot;
mod extent;
pub mod give_back;
mod listed;
mod local;
#[cfg(test)]
mod manual;
pub mod monitor;
pub(crate) mod programs;
pub mod renames;
pub(crate) mod replay;
mod reserved_keys;
mod routines;
pub mod session;
pub(crate) mod syntax;
mod tips;
mod wanted;

pub(crate) mod bitfield;
pub(crate) mod bits;
mod connection;
pub(crate) mod counters;
mod evaluated;
pub(crate) mod expiry;
mod follow;
pub(crate) mod functions;
mod geo;
mod hashes;
mod hyperloglog;
mod introspection;
pub(crate) mod keys;
mod lcs;
mod lists;
mod load;
mod missing;
pub(crate) mod number;
pub(crate) mod once;
mod payloads;
mod pubsub;
mod scripts;
mod server;
mod sets;
mod shards;
mod skipped;
mod sort;
mod sorted_sets;
mod streams;
pub(crate) mod strings;
mod transactions;

pub(crate) use kv_protocol::table::MAX_ROWS;
pub use kv_protocol::table::{AsWords, CROSS_SLOT, Needs, Route, needs, only_reads, runs_scripts};

use std::borrow::Cow;

use bytes::Bytes;
use kv_protocol::command::CommandError;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::Reply;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::strings::Shape;
use kv_values::contain::contain_with;
use kv_values::value::Value;
use smallvec::SmallVec;

use crate::keyspace::contents::Item;
use crate::keyspace::{WriteBatch, is_hidden};

pub use catalog::{command, commands, find, rows};
pub use cross_slot::{CrossSlotEffect, Reach};
pub use evaluated::keep_scripts;
pub use follow::is_from_source;
pub use functions::NOT_FOUND as NO_LIBRARY;
pub use keys::NO_SUCH_DATABASE;
pub use local::{Acl, Client, Cluster, Config, HotKeys, Latency, Local, Sentinel, Slowlog};
pub use number::parse_integer;
pub(crate) use programs::run_words;
pub use programs::{choose, name_of, name_of_program, run};
pub use shards::{DATABASE_RULES, is_between_shards};
pub(crate) use sort::first_pattern;
pub use spec::{Run, Spec};
pub use strings::range;

pub const SYNTAX: ErrorReply = ErrorReply(Cow::Borrowed("ERR syntax error"));
const NOT_AN_INTEGER: ErrorReply = ErrorReply(Cow::Borrowed("ERR value is not an integer or out of range"));

/// The error for a key of another type, for Redis clients and for clerks.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

fn wrong_type() -> ErrorReply {
    WRONG_TYPE.into()
}

/// The error of a command that has changed nothing: the error line, with its code.
#[derive(Debug)]
pub struct ErrorReply(pub Cow<'static, str>);

impl From<CommandError> for ErrorReply {
    #[cold]
    fn from(error: CommandError) -> ErrorReply {
        ErrorReply(format!("ERR {error}").into())
    }
}

impl From<&'static str> for ErrorReply {
    fn from(message: &'static str) -> ErrorReply {
        ErrorReply(message.into())
    }
}

impl From<String> for ErrorReply {
    fn from(message: String) -> ErrorReply {
        ErrorReply(message.into())
    }
}

pub type Result<T = Reply, E = ErrorReply> = std::result::Result<T, E>;

/// Executes one command. Stops the write batch if the command passes a limit or panics.
pub fn execute(batch: &mut WriteBatch<'_>, words: &[&[u8]]) -> Reply {
    match find(&words).filter(|spec| !spec.has(spec::LOCAL)) {
        Some(spec) => spec.check(&words).map_or_else(Reply::from, |()| spec.execute(batch, words, None)),
        None => unknown_command(words).into(),
    }
}

pub(crate) fn unknown_command(words: &[&[u8]]) -> ErrorReply {
    let name = String::from_utf8_lossy(words.first().map_or(b"", |name| name));
    format!("ERR unknown command '{name}'").into()
}

impl Spec {
    /// Executes a [checked](Spec::check) request that needs no connection. `key_hash` is that of
    /// its first argument.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn execute(&self, batch: &mut WriteBatch<'_>, words: &[&[u8]], key_hash: Option<u64>) -> Reply {
        if batch.stopwatch.is_some() {
            return self.execute_timed(batch, words, key_hash);
        }
        if !batch.affords(0) || (batch.ownership().is_some() && !self.is_admitted(batch, words)) {
            return Reply::Null;
        }
        if batch.is_read_only() && self.changes_keys(batch, words) {
            batch.stop(Stop::ReadOnly);
            return Reply::Null;
        }
        let effect_bytes = batch.effect_bytes();
        let key = words.get(1).unwrap_or(&words[0]);
        // The reply is stored in a variable, because each nested call would copy a returned reply.
        let mut reply = None;
        batch.with_first_key(
            key,
            key_hash,
            #[inline(always)]
            |batch| {
                contain_with(&batch.container.flag(), || {
                    reply = Some(self.call(batch, words).unwrap_or_else(Reply::from));
                });
                if batch.tick().is_some() && !self.has(spec::NO_TOUCH) {
                    self.touch_keys(batch, words);
                }
            },
        );
        let Some(reply) = reply else {
            batch.stop(Stop::Panic);
            return Reply::Null;
        };
        // Users and settings can be changed as long as the node can write.
        if self.has(spec::DENYOOM)
            && batch.effect_bytes() > effect_bytes
            && !is_hidden(batch.database(), words[1])
        {
            batch.check_memory();
        }
        batch.take_turn(words.len() * crate::keyspace::write_batch::KEY_WORK);
        reply
    }

    /// Executes a request, and reports its time. The calls of a script count as its own time.
    #[cold]
    #[inline(never)]
    fn execute_timed(&self, batch: &mut WriteBatch<'_>, words: &[&[u8]], key_hash: Option<u64>) -> Reply {
        let stopwatch = batch.stopwatch.take().expect("the batch is timed");
        let waited = batch.waited();
        let began = stopwatch.now();
        let reply = self.execute(batch, words, key_hash);
        let took = (stopwatch.now() - began).saturating_sub(batch.waited() - waited);
        stopwatch.note(batch.database(), words, took);
        batch.stopwatch = Some(stopwatch);
        reply
    }

    /// Whether a request may change keys or functions, and is not one of the nodes' own.
    #[cold]
    fn changes_keys(&self, batch: &WriteBatch<'_>, words: &[&[u8]]) -> bool {
        self.has(spec::WRITE)
            && (!self.has(spec::ADMIN | spec::LUA) || self.name.starts_with("function|"))
            && !words.get(1).is_some_and(|key| is_hidden(batch.database(), key))
    }

    /// Notes for eviction that a request has used its keys.
    #[inline(never)]
    fn touch_keys(&self, batch: &WriteBatch<'_>, words: &[&[u8]]) {
        self.keys_of(&words).for_each(|(index, _)| batch.touch(words[index]));
    }

    /// Calls the command's function.
    #[inline(always)]
    pub(crate) fn call(&self, batch: &mut WriteBatch<'_>, words: &[&[u8]]) -> Result {
        let result = match self.run {
            Run::Read(run) => run(batch, Words(words)),
            Run::Write(run) => run(batch, Words(words)),
            Run::Plain(run) => run(Words(words)),
            Run::Watch => transactions::watch(batch, Words(words)),
            Run::Local(_) | Run::Exec | Run::Nothing => unreachable!("{} has no function", self.name),
        };
        #[cfg(feature = "sim")]
        kv_values::contain::provoke(words);
        result
    }

    /// Whether a shard serves the keys of a request. Stops the write batch if not.
    #[inline(never)]
    fn is_admitted(&self, batch: &WriteBatch<'_>, words: &[&[u8]]) -> bool {
        if self.has(spec::ALL_SHARDS) {
            return self.has(spec::LUA) || batch.admit_all();
        }
        self.all_keys_of(&words).all(|(index, _)| batch.admit(batch.database(), words[index]))
    }
}

impl From<ErrorReply> for Reply {
    fn from(ErrorReply(message): ErrorReply) -> Reply {
        Reply::Error(message)
    }
}

pub fn wrong_arguments(name: &str) -> ErrorReply {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// The error for more words than a subcommand with optional arguments takes.
pub fn too_many_arguments(words: &impl AsWords) -> ErrorReply {
    let [command, subcommand] = [0, 1].map(|index| String::from_utf8_lossy(words.word(index)));
    let command = command.to_ascii_uppercase();
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP.")
        .into()
}

/// Returns the words of a command in the form that its function takes.
#[inline]
pub fn borrow(words: &[Bytes]) -> SmallVec<&[u8], 8> {
    let mut few = [&[][..]; 8];
    if words.len() > few.len() {
        return SmallVec::from_vec(words.iter().map(|word| &word[..]).collect());
    }
    few.iter_mut().zip(words).for_each(|(own, word)| *own = word);
    SmallVec::inline_with_length(few, words.len())
}

/// The words of a command, as its function gets them. The arity was checked before.
#[derive(Clone, Copy)]
pub struct Words<'a>(pub &'a [&'a [u8]]);

impl<'a> Words<'a> {
    pub fn len(self) -> usize {
        self.0.len()
    }

    pub fn get(self, index: usize) -> &'a [u8] {
        self.0[index]
    }

    pub fn integer(self, index: usize) -> Result<i64> {
        parse_integer(self.0[index]).ok_or(NOT_AN_INTEGER)
    }

    /// Returns an argument as text for an error message.
    pub(crate) fn text(self, index: usize) -> Cow<'a, str> {
        String::from_utf8_lossy(self.0[index])
    }

    pub fn is(self, index: usize, text: &str) -> bool {
        self.0[index].eq_ignore_ascii_case(text.as_bytes())
    }

    /// Returns a copy of the words.
    pub fn to_vec(self) -> Vec<Bytes> {
        self.0.iter().map(|word| Bytes::copy_from_slice(word)).collect()
    }

    pub fn tail(self, first: usize) -> &'a [&'a [u8]] {
        &self.0[first.min(self.0.len())..]
    }
}

/// The name of an option in lower case; empty for a word that cannot be one.
pub(crate) struct OptionName {
    bytes: [u8; 16],
    length: usize,
}

impl OptionName {
    fn of(word: &[u8]) -> OptionName {
        let mut name = OptionName { bytes: [0; 16], length: 0 };
        if let Some(bytes) = name.bytes.get_mut(..word.len()) {
            bytes.copy_from_slice(word);
            name.length = word.len();
        }
        name.bytes.make_ascii_lowercase();
        name
    }

    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length]).unwrap_or_default()
    }
}

/// An iterator over the options that follow the fixed words of a command.
pub(crate) struct Options<'a> {
    words: Words<'a>,
    next: usize,
}

impl<'a> Options<'a> {
    pub(crate) fn new(words: Words<'a>, first: usize) -> Options<'a> {
        Options { words, next: first }
    }

    /// The next option.
    pub(crate) fn next(&mut self) -> Option<OptionName> {
        let word = self.words.0.get(self.next)?;
        self.next += 1;
        Some(OptionName::of(word))
    }

    /// Returns the number of words after the option that was just read.
    fn left(&self) -> usize {
        self.words.len() - self.next
    }

    /// The next `count` words; `None` if fewer are left.
    fn values(&mut self, count: usize) -> Option<&'a [&'a [u8]]> {
        let values = self.words.tail(self.next).get(..count)?;
        self.next += count;
        Some(values)
    }

    /// The index of the word that belongs to the option just read.
    pub(crate) fn value(&mut self) -> Result<usize> {
        if self.next >= self.words.len() {
            return Err(SYNTAX);
        }
        self.next += 1;
        Ok(self.next - 1)
    }
}

/// The value of a key that must be a string if it exists, with its deadline.
#[inline(always)]
pub(crate) fn string(batch: &WriteBatch<'_>, key: &[u8]) -> Result<Option<(Bytes, u64)>> {
    batch.plain_string(key).map_or_else(|| any_string(batch, key), Ok)
}

#[inline(never)]
fn any_string(batch: &WriteBatch<'_>, key: &[u8]) -> Result<Option<(Bytes, u64)>> {
    let Some(Item { value, deadline }) = batch.get(key) else { return Ok(None) };
    if let Some(copied) = value.string_len().filter(|_| value.whole().is_none()) {
        if !batch.affords(copied) || !batch.hold(copied) {
            return Ok(None);
        }
        batch.count_work(copied);
    }
    Ok(Some((value.into_string().ok_or_else(wrong_type)?, deadline)))
}

/// The string of a key and its length, for a command that needs at most a part of it. The string is
/// empty if the key does not exist.
pub(crate) fn long_string(batch: &WriteBatch<'_>, key: &[u8]) -> Result<(Value, usize)> {
    let value = batch.get(key).map_or(Value::String(Bytes::new()), |item| item.value);
    let length = value.string_len().ok_or_else(wrong_type)?;
    Ok((value, length))
}

/// Looks up many keys and [holds](WriteBatch::hold) what it finds, because the store returns a copy
/// of a short value. `bytes` is the length of a value.
fn look_up_all<T>(
    batch: &WriteBatch<'_>,
    keys: &[&[u8]],
    find: impl Fn(&[u8]) -> Result<T>,
    bytes: impl Fn(&T) -> usize,
) -> Result<Vec<T>> {
    const COPIED_BYTES: usize = 1 << 10;
    let mut found = Vec::with_capacity(keys.len());
    for key in keys {
        batch.pass_key();
        let value = find(key)?;
        if !batch.hold(size_of::<T>() + bytes(&value).min(COPIED_BYTES)) {
            return Err("ERR the command was stopped".into());
        }
        found.push(value);
    }
    Ok(found)
}

/// Sets a key to a string, if the lengths are within the limits.
#[inline(always)]
pub(crate) fn put(batch: &mut WriteBatch<'_>, key: &[u8], value: &[u8], deadline: u64) -> Result<()> {
    batch.check(key, value.len())?;
    note_new(batch, key);
    batch.apply(Effect::Set { database: batch.database(), key, value, deadline });
    Ok(())
}

/// Publishes the notification for a key that is about to be set, if it does not exist.
#[inline(always)]
fn note_new(batch: &mut WriteBatch<'_>, key: &[u8]) {
    if batch.notifies(b'n') {
        notify_if_new(batch, key);
    }
}

#[cold]
fn notify_if_new(batch: &mut WriteBatch<'_>, key: &[u8]) {
    if batch.get(key).is_none() {
        batch.notify(b'n', "new", key);
    }
}

/// [Sets](put) a key to a string, and publishes the notification `event`.
#[inline(always)]
fn put_as(
    batch: &mut WriteBatch<'_>,
    event: &'static str,
    key: &[u8],
    value: &[u8],
    deadline: u64,
) -> Result<()> {
    put(batch, key, value, deadline).map(|()| batch.notify(b'$', event, key))
}

/// [Removes](remove) a key, and publishes the notification `del`. Returns whether the key existed.
fn delete(batch: &mut WriteBatch<'_>, key: &[u8]) -> bool {
    let exists = remove(batch, key);
    if exists {
        batch.notify(b'g', "del", key);
    }
    exists
}

/// [Sets the deadline](set_deadline) of a key, and publishes the notification for that.
fn expire_at(batch: &mut WriteBatch<'_>, key: &[u8], value: &Value, deadline: u64) {
    if !(1..=batch.time()).contains(&deadline) {
        spare_hashing(batch, key, value);
    }
    set_deadline(batch, key, deadline);
    let event = if deadline == 0 {
        "persist"
    } else if deadline <= batch.time() {
        "del"
    } else {
        "expire"
    };
    batch.notify(b'g', event, key);
}

/// Changes the deadline of a key that exists.
pub(crate) fn set_deadline(batch: &mut WriteBatch<'_>, key: &[u8], deadline: u64) {
    batch.apply(Effect::Expire { database: batch.database(), key, deadline });
}

/// Prepares a key for a change that leaves its value alone. An empty patch makes a long string
/// count as pieces, whose share of the state hash is known without reading them again.
fn spare_hashing(batch: &mut WriteBatch<'_>, key: &[u8], value: &Value) {
    if value.is_worth_pieces() && !batch.is_old() {
        batch.apply(Effect::Patch { database: batch.database(), key, offset: 0, bytes: &[] });
    }
}

/// Removes a key. Returns whether it was there.
fn remove(batch: &mut WriteBatch<'_>, key: &[u8]) -> bool {
    let exists = batch.get(key).is_some();
    if exists {
        batch.apply(Effect::Remove { database: batch.database(), key });
    }
    exists
}

pub(crate) fn optional(value: Option<Bytes>) -> Reply {
    if let Some(value) = value { Reply::Bulk(value) } else { Reply::Null }
}

/// Returns the integer reply 1 for true, and 0 for false.
pub fn flag(is_set: bool) -> Reply {
    Reply::Integer(i64::from(is_set))
}

pub fn count(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// Replies `OK`. It is the function of commands that ask for what is always the case.
fn ok(_: Words<'_>) -> Result {
    Ok(Reply::OK)
}
