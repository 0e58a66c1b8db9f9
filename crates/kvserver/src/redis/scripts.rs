//! Scripts: `EVAL` and its relatives, and what `redis.call` reaches.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::functions::{keep, kept, names};
use super::{Draft, NOT_AN_INTEGER, Reply, Result, Words, evaluated, execute, find, flag, wrong_arguments};
use crate::acl::{Denied, User};
use crate::command::stop::{OUT_OF_MEMORY, Stop};
use crate::config::Password;
use crate::keyspace::USERS;
use crate::keyspace::reserved::{self, EVALUATED, SCRIPT};
use crate::resp;
use crate::resp::monitor::Monitors;
use crate::script::{self, Code, Commands, Invocation, Session};

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// `EVAL script numkeys [key ...] [arg ...]`
pub(super) fn eval(draft: &mut Draft<'_>, words: Words<'_>, only_reads: bool) -> Result {
    let session = session(draft)?;
    let (keys, arguments) = arguments(words)?;
    let text = words.get(1);
    let digest = script::digest(text);
    let rights = header(text)?.only_reading(only_reads);
    if known(draft, &session, &digest).is_none() {
        script::check(&digest, text)?;
        session.note(&digest, text);
    }
    run(
        draft,
        &session,
        &Invocation { name: &digest, code: Code::Script { digest: &digest, text }, keys, arguments },
        rights,
    )
}

/// `EVALSHA sha1 numkeys [key ...] [arg ...]`
pub(super) fn evalsha(draft: &mut Draft<'_>, words: Words<'_>, only_reads: bool) -> Result {
    let session = session(draft)?;
    if words.get(1).len() != 40 {
        return Err(NO_SCRIPT.into());
    }
    let (keys, arguments) = arguments(words)?;
    let digest = String::from_utf8_lossy(words.get(1)).to_ascii_lowercase();
    let text = known(draft, &session, &digest).ok_or_else(|| {
        session.notes.borrow_mut().has_missed = true;
        NO_SCRIPT
    })?;
    let rights = header(&text)?.only_reading(only_reads);
    run(
        draft,
        &session,
        &Invocation { name: &digest, code: Code::Script { digest: &digest, text: &text }, keys, arguments },
        rights,
    )
}

/// `SCRIPT subcommand`
pub(super) fn script(draft: &mut Draft<'_>, words: Words<'_>) -> Result {
    let session = session(draft)?;
    let subcommand = String::from_utf8_lossy(words.get(1)).to_ascii_lowercase();
    match (subcommand.as_str(), words.len()) {
        ("load", 3) => {
            let text = words.get(2);
            let digest = script::digest(text);
            header(text)?;
            script::check(&digest, text)?;
            let key = reserved::key(SCRIPT, digest.as_bytes());
            if session.keeps && kept(draft, &key).is_none() {
                keep(draft, &session, key, Some(text.clone()))?;
            }
            Ok(Reply::Bulk(digest.into()))
        }
        ("exists", 3..) => {
            let is_there = |digest: &Bytes| {
                known(draft, &session, &String::from_utf8_lossy(digest).to_ascii_lowercase()).is_some()
            };
            Ok(Reply::Array(words.tail(2).iter().map(|digest| flag(is_there(digest))).collect()))
        }
        ("flush", 2) => flush(draft, &session),
        ("flush", 3) if words.is(2, "async") || words.is(2, "sync") => flush(draft, &session),
        ("flush", _) => Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
        ("debug", 3) if words.is(2, "no") => Ok(Reply::OK),
        ("debug", 3) if words.is(2, "yes") || words.is(2, "sync") => {
            Err("ERR scripts cannot be debugged here".into())
        }
        ("debug", 3) => Err("ERR Use SCRIPT DEBUG YES/SYNC/NO".into()),
        // The node stops scripts before it executes a program; there is none left.
        ("kill", 2) => Err("NOTBUSY No scripts in execution right now.".into()),
        ("help", 2) => Ok(help(&[
            "SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
            "DEBUG (YES|SYNC|NO)",
            "    Scripts cannot be debugged here.",
            "EXISTS <sha1> [<sha1> ...]",
            "    Tells which scripts EVALSHA finds.",
            "FLUSH [ASYNC|SYNC]",
            "    Forgets all scripts.",
            "KILL",
            "    Stops the scripts that are running.",
            "LOAD <script>",
            "    Keeps a script for EVALSHA.",
            "HELP",
            "    Prints this help.",
        ])),
        ("load" | "exists" | "debug" | "kill" | "help", _) => {
            Err(wrong_arguments(&format!("script|{subcommand}")))
        }
        _ => {
            let name = String::from_utf8_lossy(words.get(1));
            Err(format!("ERR unknown subcommand '{name}'. Try SCRIPT HELP.").into())
        }
    }
}

pub(super) fn help(lines: &[&'static str]) -> Reply {
    Reply::Array(lines.iter().map(|line| Reply::Status((*line).into())).collect())
}

/// The text of a script that `EVAL` or `SCRIPT LOAD` has brought.
fn known(draft: &Draft<'_>, session: &Session, digest: &str) -> Option<Bytes> {
    if let Some(text) =
        session.noted(digest).or_else(|| kept(draft, &reserved::key(SCRIPT, digest.as_bytes())))
    {
        return Some(text);
    }
    let (text, is_newest) = evaluated::find(draft, digest)?;
    if !is_newest {
        session.note(digest, &text);
    }
    Some(text)
}

fn flush(draft: &mut Draft<'_>, session: &Session) -> Result {
    for kind in [SCRIPT, EVALUATED] {
        for name in names(draft, kind) {
            keep(draft, session, reserved::key(kind, &name), None)?;
        }
    }
    session.notes.borrow_mut().texts.clear();
    Ok(Reply::OK)
}

/// What scripts need, if this is the place for them.
pub(super) fn session(draft: &Draft<'_>) -> Result<Rc<Session>> {
    let session = if draft.is_old() { None } else { Session::current() };
    // An entry of the log has no scripts. If there is one all the same, it has no effect on any
    // node.
    session.ok_or("ERR scripts cannot run here".into())
}

/// The keys and the other arguments behind their number.
pub(super) fn arguments(words: Words<'_>) -> Result<(&[Bytes], &[Bytes])> {
    let keys = words.integer(2).map_err(|_| NOT_AN_INTEGER)?;
    let keys = usize::try_from(keys).map_err(|_| "ERR Number of keys can't be negative")?;
    let rest = words.tail(3);
    rest.split_at_checked(keys).ok_or("ERR Number of keys can't be greater than number of args".into())
}

/// What a script or function may do, as its flags say.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rights {
    /// `no-writes`.
    pub(super) only_reads: bool,
    /// `allow-oom`: it may add data though `max_memory` is reached.
    pub(super) ignores_memory: bool,
    /// There are no flags. Only commands that add data are refused when `max_memory` is reached,
    /// and not the script.
    pub(super) has_no_flags: bool,
}

impl Rights {
    /// The same, but of a command such as `EVAL_RO`.
    fn only_reading(self, only_reads: bool) -> Rights {
        Rights { only_reads: self.only_reads || only_reads, ..self }
    }
}

/// Checks the first line of a script, if it begins with `#!`. Gives what the script may do.
fn header(text: &[u8]) -> Result<Rights> {
    let mut rights = Rights::default();
    if !text.starts_with(b"#!") {
        return Ok(Rights { has_no_flags: true, ..rights });
    }
    let end = text.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid script shebang")?;
    let line = String::from_utf8_lossy(&text[..end]);
    let mut words = line.split_ascii_whitespace();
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

pub(super) fn run(
    draft: &mut Draft<'_>,
    session: &Session,
    invocation: &Invocation<'_>,
    rights: Rights,
) -> Result {
    let Rights { only_reads, ignores_memory, has_no_flags } = rights;
    if draft.is_full() && !(only_reads || ignores_memory || has_no_flags) {
        return Err(OUT_OF_MEMORY.into());
    }
    let (database, user) = (draft.database(), user(draft, session));
    session.user.replace(user.clone());
    draft.allow_memory(ignores_memory);
    let reply = script::run(
        session,
        invocation,
        &mut Calls { draft, only_reads, database, user, monitors: &session.monitors },
    );
    draft.allow_memory(false);
    Ok(reply)
}

/// The user whose rights a script has; `None` if it may do everything.
fn user(draft: &Draft<'_>, session: &Session) -> Option<Arc<User>> {
    let name = session.user_name.as_ref()?;
    let users = session.users.directory(kept(draft, &Bytes::from_static(USERS)), &Password::default());
    Some(users.user(name).map_or_else(|| Arc::new(User::without_rights()), Arc::clone))
}

/// What `redis.call` reaches.
struct Calls<'a, 'b> {
    draft: &'a mut Draft<'b>,
    only_reads: bool,
    /// The one that the script has selected.
    database: u8,
    user: Option<Arc<User>>,
    /// Clients that are shown what it does.
    monitors: &'a Monitors,
}

impl Commands for Calls<'_, '_> {
    fn call(&mut self, words: Vec<Bytes>) -> std::result::Result<Reply, String> {
        let reply = self.execute(&words)?;
        if self.monitors.are_there() {
            self.monitors.show(self.database, &"lua", &&words[..]);
        }
        Ok(reply)
    }

    fn stopped(&self) -> Option<Stop> {
        self.draft.stopped()
    }

    fn stop(&self, stop: Stop) {
        self.draft.stop(stop);
    }
}

impl Calls<'_, '_> {
    fn execute(&mut self, words: &[Bytes]) -> std::result::Result<Reply, String> {
        let name = words[0].to_ascii_lowercase();
        let count = words.len();
        self.permit(&words)?;
        let wrong_number = || Err("ERR Wrong number of args calling Redis command from script".to_owned());
        // Clients do not have `REVISION`, so no rule of a user is about it.
        let Some(spec) = find(&name).filter(|spec| !matches!(spec.name, "watch" | "revision")) else {
            return match (name.as_slice(), count) {
                (b"time", 1) => {
                    let now = self.draft.now();
                    let parts = [now / 1000, now % 1000 * 1000];
                    Ok(Reply::Array(parts.iter().map(|part| Reply::Bulk(part.to_string().into())).collect()))
                }
                (b"ping", 1) => Ok(Reply::Status("PONG".into())),
                (b"ping" | b"echo", 2) => Ok(Reply::Bulk(words[1].clone())),
                (b"select", 2) => self.select(&words[1]),
                (b"time" | b"ping" | b"echo" | b"select", _) => wrong_number(),
                _ if resp::is_command(&name) => {
                    Err("ERR This Redis command is not allowed from script".to_owned())
                }
                // Redis does not name it. It tells users which feature their script needs.
                _ => {
                    let shown = String::from_utf8_lossy(&words[0][..words[0].len().min(64)]);
                    Err(format!("ERR Unknown Redis command called from script: '{shown}'"))
                }
            };
        };
        if !spec.fits(count) {
            return wrong_number();
        }
        // Scripts do not nest. A script that must take effect once checks a key of its own.
        if spec.kind.needs_lua() || spec.name == "once" {
            return Err("ERR This Redis command is not allowed from script".to_owned());
        }
        if self.only_reads && spec.kind.writes() {
            return Err("ERR Write commands are not allowed from read-only scripts.".to_owned());
        }
        let database = self.database;
        Ok(self.draft.within(database, |draft| execute(draft, words)))
    }

    /// Checks whether a script may execute a command. The errors are those of Redis.
    fn permit(&self, words: &&[Bytes]) -> std::result::Result<(), String> {
        resp::check_reserved(self.database, words)?;
        match self.user.as_ref().map_or(Ok(()), |user| user.check(words)) {
            Ok(()) => Ok(()),
            Err(Denied::Command(_)) => {
                Err("ERR The user executing the script can't run this command or subcommand".to_owned())
            }
            Err(Denied::Key(_)) => Err(
                "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments"
                    .to_owned(),
            ),
        }
    }

    fn select(&mut self, index: &[u8]) -> std::result::Result<Reply, String> {
        let index = super::parse_integer(index).ok_or("ERR value is not an integer or out of range")?;
        let database = u8::try_from(index).ok().filter(|index| *index < crate::command::program::DATABASES);
        self.database = database.ok_or("ERR DB index is out of range")?;
        Ok(Reply::OK)
    }
}
