//! Executes the requests of the Rust client as commands of Redis, each write at most once.

use bytes::Bytes;
use kv_protocol::command::effect::{Effect, Remembered};
use kv_protocol::command::program::encode_replies;
use kv_protocol::command::{
    Call, Command, CommandError, Condition, Error, Outcome, Read, ReadOutcome, Reply, Request, Response,
    Session, Write,
};
use kv_protocol::slots::FIRST_SHARD;
use smallvec::SmallVec;

use crate::keyspace::WriteBatch;
use crate::keyspace::sessions::{self, Admission};
use crate::redis::{self, Route};

/// The outcome that a session stores for a write whose slot is in another shard. No write that
/// could be decoded has this outcome otherwise.
const NOT_MY_SLOT: Outcome = Outcome::Failed(CommandError::Malformed);

/// The answer of a shard to a read. A node that knows the slot map sends commands of Redis instead
/// of reads, and a node without the map retries until it has one.
pub const NOT_ROUTED: Error = Error::Migrating { slot: 0 };

/// The errors of commands that are outcomes of a write. Any other error refuses the request.
const ERRORS: [CommandError; 4] = [
    CommandError::NotAnInteger,
    CommandError::Overflow,
    CommandError::KeyTooLarge,
    CommandError::ValueTooLarge,
];

/// Executes a request on the executor's write batch. A write that its session has seen before gets
/// its first outcome, and has no effect.
///
/// # Errors
/// The request was refused, and has changed no key.
pub fn execute(write_batch: &mut WriteBatch<'_>, request: &Request) -> Result<Response, Error> {
    let Command { session, write: change } = match request {
        Request::Read(_) if write_batch.ownership().is_some() => return Err(NOT_ROUTED),
        Request::Read(question) => {
            let answer = read(question, |call| run(write_batch, &redis::borrow(&call.words)));
            return answer.map(Response::Read).map_err(|error| Error::from_reply(&error));
        }
        Request::Write(command) => command,
    };
    if let Some(session) = session
        && let Admission::Answered(outcome) =
            sessions::admit(write_batch.session(session.client_id), *session, change)
    {
        if outcome == NOT_MY_SLOT
            && let (Some(own), Route::Slot(slot)) = (write_batch.ownership(), Route::of_request(request))
        {
            // If the slot has come back, the clerk begins again with its next number.
            let owner = write_batch.redirect(slot).and_then(|it| it.owner).unwrap_or(own.shard);
            return Err(Error::Moved { slot, shard: owner });
        }
        return Ok(Response::Written(outcome));
    }
    check_slot(write_batch, request, *session)?;
    // Clerks compare revisions, so each of their writes has one.
    let index = write_batch.claim_revision();
    let revision = write_batch.shown_revision(index);
    let outcome = match write(write_batch, change, revision) {
        Ok(outcome) => outcome,
        Err(error) => {
            let known =
                ERRORS.into_iter().find(|known| error.strip_prefix("ERR ") == Some(&known.to_string()));
            Outcome::Failed(known.ok_or_else(|| Error::from_reply(&error))?)
        }
    };
    if let Some(session) = *session {
        // Every node has the former value, so the log only names its key.
        let mut logged = outcome.clone();
        let mut value_of = None;
        if let Some(key) = change.returned_key()
            && let Some(value @ Some(_)) = logged.value_mut()
        {
            *value = None;
            value_of = Some(key.clone());
        }
        write_batch.apply(Effect::Remember(Box::new(Remembered { session, outcome: logged, value_of })));
    }
    Ok(Response::Written(outcome))
}

/// Refuses a write that is not for this shard. If another shard has its slot, the session remembers
/// that: a late copy of the request must not be executed when the slot has come back.
fn check_slot(
    write_batch: &mut WriteBatch<'_>,
    request: &Request,
    session: Option<Session>,
) -> Result<(), Error> {
    let Some(shard) = write_batch.ownership().map(|own| own.shard) else { return Ok(()) };
    let redirect = match Route::of_request(request) {
        Route::Slot(slot) => write_batch.redirect(slot),
        Route::Shared if shard != FIRST_SHARD => {
            return Err(Error::from_reply("only shard 0 changes what shards share"));
        }
        Route::Any | Route::Shared => None,
        Route::MultiShard | Route::All | Route::Refused => return Err(Error::CrossSlot),
    };
    let Some(redirect) = redirect else { return Ok(()) };
    if let Some(session) = session
        && redirect.owner.is_some()
    {
        write_batch.apply(Effect::Remember(Box::new(Remembered {
            session,
            outcome: NOT_MY_SLOT,
            value_of: None,
        })));
    }
    Err(redirect.error())
}

/// A command in the first database.
fn command<'a>(name: &'static str, arguments: impl IntoIterator<Item = &'a Bytes>) -> Call {
    Call {
        database: 0,
        words: [Bytes::from(name)].into_iter().chain(arguments.into_iter().cloned()).collect(),
    }
}

/// Executes a command in the first database.
fn run(write_batch: &mut WriteBatch<'_>, words: &[&[u8]]) -> Result<Reply, String> {
    match redis::run_words(write_batch, 0, words) {
        Reply::Error(error) => Err(error.into_owned()),
        reply => Ok(reply),
    }
}

fn call<'a>(
    write_batch: &mut WriteBatch<'_>,
    name: &'static str,
    arguments: impl IntoIterator<Item = &'a Bytes>,
) -> Result<Reply, String> {
    let arguments = arguments.into_iter().map(|argument| &argument[..]);
    run(write_batch, &SmallVec::<_, 4>::from_iter([name.as_bytes()].into_iter().chain(arguments)))
}

fn value(reply: Reply) -> Option<Bytes> {
    if let Reply::Bulk(value) = reply { Some(value) } else { None }
}

/// Returns the integer of a reply, or 0 for a reply of another type.
pub fn number(reply: &Reply) -> i64 {
    if let Reply::Integer(number) = reply { *number } else { 0 }
}

/// Answers a read with a command that `run` executes.
pub fn read<E>(read: &Read, run: impl FnOnce(Call) -> Result<Reply, E>) -> Result<ReadOutcome, E> {
    Ok(match read {
        Read::Get { key } => ReadOutcome::Value(value(run(command("get", [key]))?)),
        Read::MultiGet { keys } if keys.is_empty() => ReadOutcome::Values(Vec::new()),
        Read::MultiGet { keys } => match run(command("mget", keys))? {
            Reply::Array(values) => ReadOutcome::Values(values.into_iter().map(value).collect()),
            _ => ReadOutcome::Values(Vec::new()),
        },
        Read::Exists { keys } if keys.is_empty() => ReadOutcome::Count(0),
        Read::Exists { keys } => ReadOutcome::Count(number(&run(command("exists", keys))?) as u64),
        Read::Length { key } => ReadOutcome::Length(number(&run(command("strlen", [key]))?) as u64),
        Read::Count => ReadOutcome::Count(number(&run(command("dbsize", []))?) as u64),
        Read::Scan { .. } => unreachable!("a page is read from the applied state"),
    })
}

fn write(write_batch: &mut WriteBatch<'_>, write: &Write, revision: u64) -> Result<Outcome, String> {
    Ok(match write {
        Write::Put { key, value } => {
            call(write_batch, "set", [key, value]).map(|_| Outcome::Done { revision })?
        }
        Write::Append { key, value } => {
            Outcome::Length(number(&call(write_batch, "append", [key, value])?) as u64)
        }
        Write::Delete { keys } if keys.is_empty() => Outcome::Count(0),
        Write::Delete { keys } => Outcome::Count(number(&call(write_batch, "del", keys)?) as u64),
        Write::CompareAndSwap { key, expected, value: new } => {
            match value(call(write_batch, "get", [key])?) {
                current if current != *expected => Outcome::Swapped { swapped: false, current },
                _ => call(write_batch, "set", [key, new])
                    .map(|_| Outcome::Swapped { swapped: true, current: None })?,
            }
        }
        Write::PutIf { key, value: new, condition, return_old } => {
            let current = value(call(write_batch, "get", [key])?);
            let stored = condition.holds(current.is_some());
            if stored {
                call(write_batch, "set", [key, new])?;
            }
            Outcome::Stored { stored, previous: if *return_old { current } else { None } }
        }
        Write::Increment { key, delta } => {
            Outcome::Integer(number(&call(write_batch, "incrby", [key, &delta.to_string().into()])?))
        }
        Write::PutMany { pairs, condition } => {
            let stored = *condition == Condition::Always
                || pairs.iter().all(|(key, _)| condition.holds(write_batch.get_from(0, key).is_some()));
            if stored && !pairs.is_empty() {
                call(write_batch, "mset", pairs.iter().flat_map(|(key, value)| [key, value]))?;
            }
            Outcome::Stored { stored, previous: None }
        }
        Write::Take { key } => {
            let previous = value(call(write_batch, "getdel", [key])?);
            Outcome::Stored { stored: previous.is_some(), previous }
        }
        Write::OpenSession => Outcome::Done { revision },
        Write::Choose(choice) => Outcome::Stored {
            stored: true,
            previous: Some(encode_replies(&[redis::choose(write_batch, choice)])),
        },
    })
}
