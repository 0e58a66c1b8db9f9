//! The requests of clerks, as commands of Redis.

use bytes::Bytes;

use super::operation::{Answer, Context, Operation};
use super::{Group, Terms};
use crate::command::backend::answer_bytes;
use crate::command::effect::{Effect, Remembered};
use crate::command::program::encode_replies;
use crate::command::since::EFFECTS_SINCE;
use crate::command::{
    Call, Command, CommandError, Condition, KvError, Outcome, Program, Read, ReadOutcome, Reply, Request,
    Response, Write,
};
use crate::keyspace::Draft;
use crate::keyspace::sessions::{self, Admission};
use crate::redis::{self, Needs, Route};

/// The errors of the commands below.
const ERRORS: [CommandError; 4] = [
    CommandError::NotAnInteger,
    CommandError::Overflow,
    CommandError::KeyTooLarge,
    CommandError::ValueTooLarge,
];

impl Operation for Request {
    type Output = Response;

    fn needs(&self) -> Needs {
        Needs { writes: matches!(self, Request::Write(_)), lua: false }
    }

    fn route(&self) -> Route {
        Route::of_request(self)
    }

    fn payload_bytes(&self) -> usize {
        Request::payload_bytes(self)
    }

    fn answer_bytes(answer: &Answer<Request>) -> usize {
        answer_bytes(answer)
    }

    fn execute(&self, draft: &mut Draft<'_>, context: &mut Context<'_>) -> Answer<Request> {
        let invalid = |error: &str| KvError::Invalid { message: error.trim_start_matches("ERR ").to_owned() };
        let Command { session, write: change } = match self {
            Request::Read(question) => {
                return read(draft, question).map(Response::Read).map_err(|error| invalid(&error));
            }
            Request::Write(command) => command,
        };
        if let Some(session) = session
            && let Admission::Answered(outcome) =
                sessions::admit(draft.session(session.client_id), *session, change)
        {
            if context.version < EFFECTS_SINCE {
                // Only the log knows the sessions then, see `Operation::is_opaque`.
                draft.claim_revision();
            }
            return Ok(Response::Written(outcome));
        }
        // Clerks compare revisions, so each of their writes has one.
        let revision = draft.claim_revision();
        let outcome = match write(draft, change, revision) {
            Ok(outcome) => outcome,
            Err(error) => {
                let known =
                    ERRORS.into_iter().find(|known| error.strip_prefix("ERR ") == Some(&known.to_string()));
                Outcome::Failed(known.ok_or_else(|| invalid(&error))?)
            }
        };
        if let Some(session) = *session {
            // Every node has the former value, so the log only names its key.
            let mut logged = outcome.clone();
            let value_of = change
                .returned_key()
                .filter(|_| logged.value_mut().and_then(Option::take).is_some())
                .cloned();
            draft.apply(Effect::Remember(Box::new(Remembered { session, outcome: logged, value_of })));
        }
        Ok(Response::Written(outcome))
    }

    fn read(
        group: &Group,
        batch: &[Request],
        _: bool,
        terms: Terms,
    ) -> Result<Option<Vec<Answer<Request>>>, KvError> {
        let reads = reads(batch);
        group.prepare_reads(&reads, terms)?;
        Ok(Some(group.read_requests(&reads, terms)))
    }

    fn read_applied(
        group: &Group,
        batch: &[Request],
        now: u64,
        terms: Terms,
    ) -> Option<Vec<Answer<Request>>> {
        let (reads, view) = (reads(batch), group.store.view());
        (!reads.iter().any(|read| view.has_ending(read, now))).then(|| group.read_requests(&reads, terms))
    }

    /// A page of keys in ascending order is read from the applied state only.
    fn together(batch: &[Request]) -> usize {
        let first_write =
            batch.iter().position(|request| matches!(request, Request::Write(_))).unwrap_or(batch.len());
        match batch.iter().position(|request| matches!(request, Request::Read(Read::Scan { .. }))) {
            Some(page) => page.max(first_write),
            None => batch.len(),
        }
    }

    fn old_command(&self, answer: &Answer<Request>) -> Option<&Command> {
        // Those members do not know the limits of this node.
        let is_too_large = matches!(
            answer,
            Ok(Response::Written(Outcome::Failed(CommandError::KeyTooLarge | CommandError::ValueTooLarge)))
        );
        if let Request::Write(command) = self { Some(command).filter(|_| !is_too_large) } else { None }
    }

    fn is_opaque(&self) -> bool {
        matches!(self, Request::Write(command) if command.session.is_some() || matches!(command.write, Write::Choose(_)))
    }

    fn from_outcome(outcome: Outcome) -> Response {
        Response::Written(outcome)
    }
}

fn reads(batch: &[Request]) -> Vec<&Read> {
    batch
        .iter()
        .filter_map(|request| if let Request::Read(read) = request { Some(read) } else { None })
        .collect()
}

/// Executes a command in the first database.
fn call<'a>(
    draft: &mut Draft<'_>,
    name: &'static str,
    arguments: impl IntoIterator<Item = &'a Bytes>,
) -> Result<Reply, String> {
    let words: Vec<Bytes> = [Bytes::from(name)].into_iter().chain(arguments.into_iter().cloned()).collect();
    match redis::run(draft, &Program::Single(Call { database: 0, words })) {
        Reply::Error(error) => Err(error.into_owned()),
        reply => Ok(reply),
    }
}

/// The same for a command on any number of keys, which gives null for none.
fn call_all(draft: &mut Draft<'_>, name: &'static str, keys: &[Bytes]) -> Result<Reply, String> {
    if keys.is_empty() { Ok(Reply::Null) } else { call(draft, name, keys) }
}

fn value(reply: Reply) -> Option<Bytes> {
    if let Reply::Bulk(value) = reply { Some(value) } else { None }
}

fn number(reply: &Reply) -> i64 {
    if let Reply::Integer(number) = reply { *number } else { 0 }
}

fn read(draft: &mut Draft<'_>, read: &Read) -> Result<ReadOutcome, String> {
    Ok(match read {
        Read::Get { key } => ReadOutcome::Value(value(call(draft, "get", [key])?)),
        Read::MultiGet { keys } => match call_all(draft, "mget", keys)? {
            Reply::Array(values) => ReadOutcome::Values(values.into_iter().map(value).collect()),
            _ => ReadOutcome::Values(Vec::new()),
        },
        Read::Exists { keys } => ReadOutcome::Count(number(&call_all(draft, "exists", keys)?) as u64),
        Read::Length { key } => ReadOutcome::Length(number(&call(draft, "strlen", [key])?) as u64),
        Read::Count => ReadOutcome::Count(number(&call(draft, "dbsize", [])?) as u64),
        Read::Scan { .. } => unreachable!("a page is not read together with a write"),
    })
}

fn write(draft: &mut Draft<'_>, write: &Write, revision: u64) -> Result<Outcome, String> {
    Ok(match write {
        Write::Put { key, value } => call(draft, "set", [key, value]).map(|_| Outcome::Done { revision })?,
        Write::Append { key, value } => Outcome::Length(number(&call(draft, "append", [key, value])?) as u64),
        Write::Delete { keys } => Outcome::Count(number(&call_all(draft, "del", keys)?) as u64),
        Write::CompareAndSwap { key, expected, value: new } => match value(call(draft, "get", [key])?) {
            current if current != *expected => Outcome::Swapped { swapped: false, current },
            _ => call(draft, "set", [key, new]).map(|_| Outcome::Swapped { swapped: true, current: None })?,
        },
        Write::PutIf { key, value: new, condition, return_old } => {
            let current = value(call(draft, "get", [key])?);
            let stored = condition.holds(current.is_some());
            if stored {
                call(draft, "set", [key, new])?;
            }
            Outcome::Stored { stored, previous: current.filter(|_| *return_old) }
        }
        Write::Increment { key, delta } => {
            Outcome::Integer(number(&call(draft, "incrby", [key, &delta.to_string().into()])?))
        }
        Write::PutMany { pairs, condition } => {
            let stored = *condition == Condition::Always
                || pairs.iter().all(|(key, _)| condition.holds(draft.get_from(0, key).is_some()));
            if stored && !pairs.is_empty() {
                call(draft, "mset", pairs.iter().flat_map(|(key, value)| [key, value]))?;
            }
            Outcome::Stored { stored, previous: None }
        }
        Write::Take { key } => {
            let previous = value(call(draft, "getdel", [key])?);
            Outcome::Stored { stored: previous.is_some(), previous }
        }
        Write::OpenSession => Outcome::Done { revision },
        Write::Choose(choice) => {
            Outcome::Stored { stored: true, previous: Some(encode_replies(&[redis::choose(draft, choice)])) }
        }
    })
}
