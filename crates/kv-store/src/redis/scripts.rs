//! Scripts: `EVAL` and its relatives, and what `redis.call` reaches.

use std::borrow::Cow;
use std::rc::Rc;

use bytes::Bytes;
use kv_protocol::command::inline::split_line;
use kv_protocol::command::stop::{OUT_OF_MEMORY, Stop};
use kv_protocol::slots::FIRST_SHARD;
use kv_protocol::table::keys::{KeySpec, Positions};
use kv_script::{self, Code, Commands, Invocation};

use super::cross_slot::{row_refuses, tagged_prefix};
use super::renames::Meaning;
use super::reserved_keys::{keep, kept, names};
use super::routines::{Rights, Routine, SCRIPTS};
use super::session::{Count, Permit, Session, session};
use super::spec::*;
use super::{
    ErrorReply, Local, NO_SUCH_DATABASE, NOT_AN_INTEGER, Reach, Reply, Result, Route, Words, WriteBatch,
    evaluated, find, flag,
};
use crate::keyspace::reserved::{self, EVALUATED, SCRIPT};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("scripting", "scripting", [
        runner("eval script numkeys [key...] [arg...]", |batch, words| eval(batch, words, false), false)
            .doc("Runs a script in Lua.").differs("See [scripts](../develop/scripts.md)."),
        runner("evalsha sha1 numkeys [key...] [arg...]", |batch, words| evalsha(batch, words, false), false)
            .doc("Runs a script that the server knows."),
        runner("eval_ro script numkeys [key...] [arg...]", |batch, words| eval(batch, words, true), true)
            .doc("Runs a script that changes nothing."),
        runner("evalsha_ro sha1 numkeys [key...] [arg...]", |batch, words| evalsha(batch, words, true), true)
            .doc("Runs a script that the server knows and that changes nothing."),

        container("script").doc("Keeps scripts for EVALSHA, and stops them."),
        lua("script|load script", load).flags(STALE | SHARED).doc("Loads a script for EVALSHA."),
        lua("script|exists sha1...", exists).flags(ALL_SHARDS).doc("Reports which scripts EVALSHA finds."),
        lua("script|flush [ASYNC|SYNC]", flush).flags(SHARED | ALL_SHARDS).doc("Removes all scripts."),
        lua("script|kill", kill).flags(ALLOW_BUSY | ALL_SHARDS).doc("Stops the scripts that are running."),
        lua("script|debug (YES|SYNC|NO)", debug).doc("Accepts only NO.").differs("Scripts cannot be debugged."),
    ])
}

/// The row of a command that runs a script or a function. Its third word is the number of keys.
pub(super) fn runner(
    line: &'static str,
    run: fn(&mut WriteBatch<'_>, Words<'_>) -> Result,
    only_reads: bool,
) -> Spec {
    let (uses, flags) = if only_reads { (RO | ACCESS, READONLY) } else { (RW | ACCESS | UPDATE, 0) };
    lua(line, run).counted_keys(2, uses).flags(STALE | SKIP_MONITOR | NO_MANDATORY_KEYS | flags)
}

pub(super) const UNKNOWN_COMMAND: &str = "Unknown Redis command called from script";

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// The most keys of a script with which the key of a command is compared. Beyond them, the key's
/// slot is computed.
const COMPARED_KEYS: usize = 16;

fn eval(batch: &mut WriteBatch<'_>, words: Words<'_>, only_reads: bool) -> Result {
    let session = session()?;
    let key_count = key_count(words)?;
    let text = words.get(1);
    let digest = kv_script::cached_digest(text);
    let routine = match find_script(batch, &session, digest.as_bytes())? {
        Some(routine) => routine,
        None => {
            let routine = new_script(&digest, Bytes::copy_from_slice(text))?;
            kv_script::check(&session.limits, &digest, text)?;
            session.note(&digest, text);
            Rc::new(routine)
        }
    };
    run(batch, &session, &routine, words, key_count, only_reads)
}

fn evalsha(batch: &mut WriteBatch<'_>, words: Words<'_>, only_reads: bool) -> Result {
    let session = session()?;
    let mut digest: [u8; 40] = words.get(1)[..].try_into().map_err(|_| NO_SCRIPT)?;
    let key_count = key_count(words)?;
    digest.make_ascii_lowercase();
    let Some(routine) = find_script(batch, &session, &digest)? else {
        session.notes.borrow_mut().has_missed = true;
        return Err(NO_SCRIPT.into());
    };
    run(batch, &session, &routine, words, key_count, only_reads)
}

/// Returns a script that is [known].
fn find_script(batch: &WriteBatch<'_>, session: &Session, name: &[u8]) -> Result<Option<Rc<Routine>>> {
    if let Some(routine) = SCRIPTS.with_borrow(|cache| cache.get(batch, name)) {
        return Ok(Some(routine));
    }
    let digest = str::from_utf8(name).map_err(|_| NO_SCRIPT)?;
    let Some(text) = known(batch, session, digest) else { return Ok(None) };
    let build = || new_script(digest, text);
    // A noted text is yet to be written, and that may not happen.
    if session.noted(digest).is_some() {
        return Ok(Some(Rc::new(build()?)));
    }
    SCRIPTS.with_borrow_mut(|cache| cache.confirm(batch, name, |_| true, build)).map(Some)
}

fn new_script(digest: &str, text: Bytes) -> Result<Routine> {
    Ok(Routine { rights: header(&text)?, digest: digest.to_owned(), text, function: None })
}

fn load(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = session()?;
    let text = words.get(2);
    let digest = kv_script::digest(text);
    header(text)?;
    kv_script::check(&session.limits, &digest, text)?;
    let key = reserved::key(SCRIPT, digest.as_bytes());
    if batch.ownership().is_some_and(|own| own.shard != FIRST_SHARD) {
        // The next copy from shard 0 would remove the key, so the text is kept as by `EVAL`.
        if known(batch, &session, &digest).is_none() {
            session.note(&digest, text);
        }
    } else if kept(batch, &key).is_none() {
        keep(batch, key, Some(Bytes::copy_from_slice(text)))?;
    }
    Ok(Reply::Bulk(digest.into()))
}

fn exists(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = session()?;
    let is_there = |index| known(batch, &session, &words.text(index).to_ascii_lowercase()).is_some();
    Ok(Reply::Array((2..words.len()).map(|index| flag(is_there(index))).collect()))
}

fn debug(_: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    match words.text(2).to_ascii_lowercase().as_str() {
        "no" => Ok(Reply::OK),
        "yes" | "sync" => Err("ERR scripts cannot be debugged here".into()),
        _ => Err("ERR Use SCRIPT DEBUG YES/SYNC/NO".into()),
    }
}

/// The node stops scripts before it executes a program, so there is none left.
pub(super) fn kill(_: &mut WriteBatch<'_>, _: Words<'_>) -> Result {
    Err("NOTBUSY No scripts in execution right now.".into())
}

/// The text of a script that `EVAL` or `SCRIPT LOAD` has brought.
fn known(batch: &WriteBatch<'_>, session: &Session, digest: &str) -> Option<Bytes> {
    if let Some(text) =
        session.noted(digest).or_else(|| kept(batch, &reserved::key(SCRIPT, digest.as_bytes())))
    {
        return Some(text);
    }
    let (text, is_newest) = evaluated::find(batch, digest)?;
    if !is_newest {
        session.note(digest, &text);
    }
    Some(text)
}

fn flush(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = &*session()?;
    if words.len() > 3 || (words.len() == 3 && !words.is(2, "async") && !words.is(2, "sync")) {
        return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
    }
    for kind in [SCRIPT, EVALUATED] {
        for name in names(batch, kind) {
            keep(batch, reserved::key(kind, &name), None)?;
        }
    }
    session.notes.borrow_mut().texts.clear();
    Ok(Reply::OK)
}

/// The number of keys, which the third word has. The other arguments follow the keys.
pub(super) fn key_count(words: Words<'_>) -> Result<usize> {
    let keys = words.integer(2).map_err(|_| NOT_AN_INTEGER)?;
    let keys = usize::try_from(keys).map_err(|_| "ERR Number of keys can't be negative")?;
    if keys > words.tail(3).len() {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    Ok(keys)
}

/// Checks the first line of a script, if it begins with `#!`. Gives what the script may do.
fn header(text: &[u8]) -> Result<Rights> {
    let mut rights = Rights::default();
    if !text.starts_with(b"#!") {
        return Ok(Rights { has_no_flags: true, ..rights });
    }
    let end = text.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid script shebang")?;
    let words = split_line(&text[..end]).ok_or("ERR Invalid engine in script shebang")?;
    let mut words = words.iter().map(String::as_str);
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}").into());
    }
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}").into());
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            match flag {
                "no-writes" => rights.only_reads = true,
                "allow-oom" => rights.ignores_memory = true,
                "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}").into()),
            }
        }
    }
    Ok(rights)
}

/// Runs the routine that `words` name. `only_reads` is set by a command such as `EVAL_RO`.
pub(super) fn run(
    batch: &mut WriteBatch<'_>,
    session: &Session,
    routine: &Routine,
    words: Words<'_>,
    key_count: usize,
    only_reads: bool,
) -> Result {
    let Routine { digest, text, function, rights } = routine;
    let Rights { ignores_memory, has_no_flags, .. } = *rights;
    let only_reads = only_reads || rights.only_reads;
    if !(only_reads || ignores_memory || has_no_flags) && batch.is_full() {
        batch.note_no_room();
        return Err(OUT_OF_MEMORY.into());
    }
    let (keys, arguments) = words.tail(3).split_at(key_count);
    let (name, code) = match function {
        Some(name) => (words.text(1), Code::Function { digest, text, name }),
        None => (Cow::from(digest), Code::Script { digest, text }),
    };
    let invocation = &Invocation { name: &name, code, keys, arguments };
    let database = batch.database();
    let permit = session.rights.as_ref().map(|rights| rights(batch));
    batch.allow_memory(ignores_memory);
    let mut calls = Calls {
        batch,
        session,
        request: words,
        keys,
        permit,
        only_reads,
        database,
        has_written: false,
        error: None,
    };
    let reply = kv_script::run(&session.limits, invocation, &mut calls);
    if !matches!(reply, Reply::Error(_)) {
        calls.note_caught_error();
    }
    kv_script::stopped().into_iter().for_each(|stop| batch.stop(stop));
    batch.allow_memory(false);
    Ok(reply)
}

/// What `redis.call` reaches.
struct Calls<'a, 'b> {
    batch: &'a mut WriteBatch<'b>,
    session: &'a Session,
    /// The command that runs the script, and its keys.
    request: Words<'a>,
    keys: &'a [&'a [u8]],
    /// `None` if the script may do everything.
    permit: Option<Permit>,
    only_reads: bool,
    /// The database that the script has selected.
    database: u8,
    /// Whether one of its commands has had an effect.
    has_written: bool,
    /// The error of its last command. It counts here only if the script catches it.
    error: Option<Cow<'static, str>>,
}

impl Commands for Calls<'_, '_> {
    fn call(&mut self, words: &[&[u8]]) -> Reply {
        self.note_caught_error();
        let Some(words) = self.with_usual_name(words) else { return unknown_command(words[0]).into() };
        let words = &*words;
        let reply = match self.execute(words) {
            Ok(reply) => reply,
            Err(failure) => return failure.into(),
        };
        if let Reply::Error(message) = &reply {
            self.error = Some(message.clone());
        }
        let monitors = &self.session.environment.monitors;
        // No trial begins while there is a monitor.
        if monitors.are_there() && !self.session.limits.is_trial {
            monitors.show(self.database, &"lua", &words, self.session.limits.clock.unix_time());
        }
        reply
    }

    fn permits(&self, words: &[&[u8]]) -> Option<bool> {
        let words = &*self.with_usual_name(words)?;
        find(&words)
            .filter(|spec| !spec.has(INTERNAL) && !spec.lacks_subcommand(&words))
            .map(|_| self.permit.as_ref().is_none_or(|permit| permit(self.database, words).is_ok()))
    }

    fn stopped(&self) -> Option<Stop> {
        self.batch.stopped()
    }
}

impl Calls<'_, '_> {
    /// Undoes the renaming of a command. `None` if the script has used its former name.
    #[inline]
    fn with_usual_name<'w>(&self, words: &'w [&'w [u8]]) -> Option<Cow<'w, [&'w [u8]]>> {
        let renames = &self.session.environment.renames;
        match words.first().filter(|_| !renames.is_empty()).map(|name| renames.meaning(name)) {
            None | Some(Meaning::Unchanged) => Some(words.into()),
            Some(Meaning::Unknown) => None,
            Some(Meaning::Command(name)) => Some([&[name.as_bytes()], &words[1..]].concat().into()),
        }
    }

    fn note_caught_error(&mut self) {
        if let Some(message) = self.error.take() {
            self.session.count(Count::CaughtError(message));
        }
    }

    /// Executes a command. An error means that it was refused. The texts are those of Redis.
    fn execute(&mut self, words: &[&[u8]]) -> Result {
        const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
        // Clients do not have `REVISION`, so no rule of a user is about it.
        let spec = find(&words).filter(|spec| !spec.has(INTERNAL) && !spec.lacks_subcommand(&words));
        let spec = spec.ok_or_else(|| unknown_command(words[0]))?;
        if !spec.fits(words.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        if spec.has(NOSCRIPT) {
            return Err(NOT_ALLOWED.into());
        }
        spec.check_reserved(self.database, &words)?;
        self.permit.as_ref().map_or(Ok(()), |permit| permit(self.database, words))?;
        if self.only_reads && spec.writes() {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        let clock = self.session.limits.clock;
        let Some(start) = self.session.limits.go_on() else {
            self.batch.stop(Stop::Late);
            return Ok(Reply::Null);
        };
        self.note_reach(spec, words);
        if self.batch.ownership().is_some() && !self.stays_in_shard(spec, words) {
            return Ok(Reply::Null);
        }
        let now = self.batch.now();
        match spec.run {
            Run::Local(Local::Time) => Ok(Reply::Array(
                [now / 1000, now % 1000 * 1000].map(|part| Reply::text(part.to_string())).into(),
            )),
            Run::Local(Local::Lastsave) => {
                let seconds = self.session.environment.listener.get().and_then(|it| it.last_save());
                Ok(Reply::Integer(seconds.ok_or(NOT_ALLOWED)? as i64))
            }
            // The writes of a script are committed after its end.
            Run::Local(Local::Wait) => Ok(Reply::Integer(0)),
            Run::Local(Local::WaitAof) => Ok(Reply::Array(vec![Reply::Integer(0); 2])),
            Run::Local(Local::ReadOnly) if words.len() == 1 => Ok(Reply::OK),
            Run::Local(Local::Select) => self.select(words[1]),
            Run::Local(Local::Info) => {
                let sections: Vec<_> =
                    (1..words.len()).map(|index| Words(words).text(index).to_ascii_lowercase()).collect();
                let text = self.session.environment.listener.get().and_then(|it| it.info(&sections));
                Ok(Reply::Verbatim { format: *b"txt", text: text.ok_or(NOT_ALLOWED)?.into() })
            }
            Run::Local(_) => Err(NOT_ALLOWED.into()),
            _ => {
                let reply = self.on_keys(spec, words);
                if super::audit::is_flush(spec) && !matches!(reply, Reply::Error(_)) {
                    self.session.notes.borrow_mut().flushes.insert((self.database, spec.name));
                }
                let took = clock.now().saturating_duration_since(start);
                self.session.count(Count::Call { spec, took, has_failed: matches!(reply, Reply::Error(_)) });
                Ok(reply)
            }
        }
    }

    /// Stops the script if a command needs other shards. An error would leave half of it executed.
    fn stays_in_shard(&self, spec: &Spec, words: &[&[u8]]) -> bool {
        if let Some(prefix) = tagged_prefix(spec, words) {
            return self.batch.admit(self.database, prefix);
        }
        let leaves = spec.has(ALL_SHARDS) || row_refuses(spec, &words);
        if leaves {
            self.batch.stop(Stop::OtherShards);
        }
        !leaves
    }

    /// Adds a command to [`Session::reach`]. A key that the script has declared adds nothing.
    fn note_reach(&self, spec: &Spec, words: &[&[u8]]) {
        if let [KeySpec { positions: Positions::Range { first, .. }, .. }] = spec.key_specs[..]
            && spec.has_one_key()
            && self.keys.iter().take(COMPARED_KEYS).any(|key| words.get(first) == Some(key))
        {
            return;
        }
        let reach = self.session.reach.get().unwrap_or_else(|| {
            let request = &self.request.0;
            Reach::Within(find(request).map_or(Route::Any, |own| own.route(self.batch.database(), request)))
        });
        self.session.reach.set(Some(reach.with(spec, self.database, words)));
    }

    /// As in Redis, a script whose first write needs no memory may go on beyond `max_memory`. So a
    /// script that takes a job from a full queue can record its result.
    fn on_keys(&mut self, spec: &Spec, words: &[&[u8]]) -> Reply {
        let before = self.batch.effect_bytes();
        let held = self.batch.held();
        let reply = self.batch.within(self.database, |batch| spec.execute(batch, words, None));
        // The reply becomes memory of Lua.
        self.batch.set_held(held);
        let is_write = self.batch.effect_bytes() > before || (spec.has(WRITE) && !spec.has(DENYOOM));
        if !self.has_written && is_write {
            self.has_written = true;
            if !spec.has(DENYOOM) {
                self.batch.allow_memory(true);
            }
        }
        reply
    }

    fn select(&mut self, index: &[u8]) -> Result {
        let index = super::parse_integer(index).ok_or(NOT_AN_INTEGER)?;
        let database = u8::try_from(index).ok().filter(|index| *index < self.batch.bounds().databases);
        let listener = self.session.environment.listener.get();
        self.database =
            database.ok_or_else(|| listener.map_or(NO_SUCH_DATABASE, |it| it.no_such_database(index)))?;
        Ok(Reply::OK)
    }
}

/// Redis does not name the command. The name shows users which feature their script needs.
fn unknown_command(name: &[u8]) -> ErrorReply {
    format!("ERR {UNKNOWN_COMMAND}: '{}'", String::from_utf8_lossy(&name[..name.len().min(64)])).into()
}
