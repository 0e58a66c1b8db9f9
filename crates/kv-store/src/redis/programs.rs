//! Programs: a command, a transaction of a Redis client, or a transaction of a clerk.

use kv_protocol::command::choice::{Choice, Compare, MAX_CHOICE_REPLY_BYTES, Test};
use kv_protocol::command::program::{Call, Program, Reply, Watched};
use kv_protocol::command::received::Received;
use kv_protocol::command::stop::Stop;

use super::catalog::row_of;
use super::{AsWords, Needs, borrow, command, execute, needs, parse_integer};
use crate::keyspace::WriteBatch;
use crate::keyspace::departed::Verdict;
use crate::keyspace::write_batch::{CHANGE_WORK, KEY_WORK, MAX_REPLY_BYTES, MAX_WORK};

/// Most bytes of a word or a problem in the error of a transaction.
const MAX_PROBLEM_BYTES: usize = 512;

/// The memory of a shorter reply is not worth counting exactly.
const SHORT_REPLY_BYTES: usize = 128;

/// Returns the name of a command for traces. It never contains a word of the client.
pub fn name_of(word: Option<&[u8]>) -> &'static str {
    word.and_then(command).map_or("unknown", |spec| spec.name)
}

/// Returns the name of a program for traces. It never contains a word of the client.
pub fn name_of_program(program: &Program) -> &'static str {
    #[deny(clippy::wildcard_enum_match_arm)]
    match program {
        Program::Single(call) => name_of(call.words.first().map(|word| &word[..])),
        Program::Received(received) => row_of(received).command().name,
        Program::Transaction { .. } | Program::Queued(_) | Program::Choice(_) => "transaction",
        Program::Limited { program, .. } => name_of_program(program),
        _ => kv_protocol::unknown_variant(),
    }
}

/// Executes a program. If the write batch is [stopped](WriteBatch::stopped) afterwards, the reply
/// has no meaning.
#[inline]
pub fn run(batch: &mut WriteBatch<'_>, program: &Program) -> Reply {
    #[deny(clippy::wildcard_enum_match_arm)]
    match program {
        Program::Received(received) => run_received(batch, received),
        Program::Single(one) => call(batch, one),
        Program::Transaction { watched, calls } => transact(batch, watched, calls, call),
        Program::Queued(queued) => transact(batch, queued.watched(), queued.commands(), run_received),
        Program::Choice(choice) => choose(batch, choice),
        // The session of its scripts names the user.
        Program::Limited { program, .. } => run(batch, program),
        _ => kv_protocol::unknown_variant(),
    }
}

fn run_received(batch: &mut WriteBatch<'_>, received: &Received) -> Reply {
    let mut few = [&[][..]; 8];
    let many: Vec<_>;
    let words = match few.get_mut(..received.count()) {
        Some(few) => {
            few.iter_mut().zip(received.words()).for_each(|(own, word)| *own = word);
            &*few
        }
        None => {
            many = all_words(received);
            &many
        }
    };
    limit_reply(batch, received.database(), words, |batch| {
        row_of(received).execute(batch, words, received.key_hash())
    })
}

#[cold]
#[inline(never)]
fn all_words(received: &Received) -> Vec<&[u8]> {
    received.words().collect()
}

fn call(batch: &mut WriteBatch<'_>, Call { database, words }: &Call) -> Reply {
    run_words(batch, *database, &borrow(words))
}

/// Executes one command as a program.
pub(crate) fn run_words(batch: &mut WriteBatch<'_>, database: u8, words: &[&[u8]]) -> Reply {
    limit_reply(batch, database, words, |batch| execute(batch, words))
}

/// Runs a command in its database, and holds its reply if that is within the limits.
#[inline(always)]
fn limit_reply(
    batch: &mut WriteBatch<'_>,
    database: u8,
    words: &[&[u8]],
    run: impl FnOnce(&mut WriteBatch<'_>) -> Reply,
) -> Reply {
    let held = batch.held();
    let mut reply = batch.within(database, run);
    let bytes = reply.bytes();
    if bytes < SHORT_REPLY_BYTES && bytes <= batch.bounds().reply_bytes {
        // All else that the command has held is free by now.
        batch.set_held(held + bytes);
    } else {
        limit_long_reply(batch, words, held, &mut reply);
    }
    reply
}

/// `held` is what was held before the command.
#[inline(never)]
fn limit_long_reply(batch: &WriteBatch<'_>, words: &[&[u8]], held: usize, reply: &mut Reply) {
    let bytes = reply.bytes();
    let limit = batch.bounds().reply_bytes;
    if bytes > MAX_REPLY_BYTES && Needs::of(words).lua {
        batch.stop(Stop::Replies);
    } else if bytes > limit && reply.is_aggregate() && !Needs::of(words).writes {
        let problem = format!("the reply of {bytes} bytes exceeds max_client_backlog_bytes ({limit})");
        reply.release();
        *reply = Reply::Error(format!("ERR {problem}: ask for less at a time").into());
        return;
    }
    batch.set_held(held + reply.memory_bytes());
    if batch.stopped().is_some() && !batch.is_old() {
        // An error replaces the reply.
        reply.release();
    }
}

/// `call` runs each command of the transaction.
#[inline(never)]
fn transact<C>(
    batch: &mut WriteBatch<'_>,
    watched: &[Watched],
    calls: &[C],
    call: impl Fn(&mut WriteBatch<'_>, &C) -> Reply,
) -> Reply {
    if !watched.iter().filter(|it| it.revision != 0).all(|it| batch.admit(it.database, &it.key)) {
        return Reply::Null;
    }
    if let Some(reply) = abort_reply(batch, watched) {
        return reply;
    }
    let mut replies = Vec::with_capacity(calls.len());
    let mut bytes = 0;
    for one in calls {
        if bytes > MAX_REPLY_BYTES || batch.work() > MAX_WORK {
            batch.stop(if bytes > MAX_REPLY_BYTES { Stop::Replies } else { Stop::Work });
            break;
        }
        let reply = call(batch, one);
        if batch.stopped().is_some() {
            break;
        }
        bytes += reply.bytes();
        replies.push(reply);
    }
    Reply::Array(replies)
}

/// Returns the reply of `EXEC` if a watched key may have changed.
pub(crate) fn abort_reply(batch: &WriteBatch<'_>, watched: &[Watched]) -> Option<Reply> {
    let watched = watched.iter().inspect(|_| batch.pass_key());
    match watched.map(|it| batch.verdict(it.database, &it.key, it.revision)).max()? {
        Verdict::Unchanged => None,
        Verdict::Changed => Some(Reply::NullArray),
        Verdict::Unknown(reason) => {
            tracing::debug!(target: "kvserver::redis::programs", reason, "a watched key cannot be judged");
            let error = "EXECABORT Transaction discarded because a watched key may have changed";
            Some(Reply::Error(format!("{error}: {reason}. Retry from WATCH.").into()))
        }
    }
}

/// Executes the commands that the conditions choose: all of them or, if one fails, none. Scripts
/// are refused before.
pub fn choose(batch: &mut WriteBatch<'_>, choice: &Choice) -> Reply {
    let is_write = needs(choice.calls()).writes;
    let revision = if is_write { batch.claim_revision() } else { batch.seen_revision() };
    choose_with(batch, choice, revision, call)
}

/// Executes a choice whose reply names `revision`. `call` runs each of its commands.
pub(crate) fn choose_with(
    batch: &mut WriteBatch<'_>,
    choice: &Choice,
    revision: u64,
    call: fn(&mut WriteBatch<'_>, &Call) -> Reply,
) -> Reply {
    if !choice.compares().iter().all(|it| batch.admit(it.database, &it.key)) {
        return Reply::Null;
    }
    let holds = choice.compares().iter().all(|compare| holds(batch, compare));
    // Only an old entry has changes of other programs.
    let before = batch.savepoint();
    batch.count_work(choice.compares().len() * KEY_WORK + batch.change_count() * CHANGE_WORK);
    let mut replies = Vec::new();
    let mut bytes = 0;
    for one in choice.branch(holds) {
        let reply = call(batch, one);
        if batch.stopped().is_some() {
            return reply;
        }
        bytes += reply.bytes();
        let problem = match &reply {
            Reply::Error(error) => Some(error.strip_prefix("ERR ").unwrap_or(error)),
            _ if bytes > MAX_CHOICE_REPLY_BYTES => Some("the replies are too large together"),
            _ if batch.work() > MAX_WORK => Some("the transaction takes too long"),
            _ => None,
        };
        if let Some(problem) = problem {
            let name = one.words.first().map(|name| String::from_utf8_lossy(name).to_ascii_lowercase());
            let number = replies.len() + 1;
            let name = name.unwrap_or_default();
            // The error is kept in the table of sessions, and both may contain words of the client.
            let name = shortened(&name);
            let problem = shortened(problem);
            let message = format!("ERR operation {number} ({name}) failed, nothing was changed: {problem}");
            batch.undo_to(before);
            return Reply::Error(message.into());
        }
        replies.push(reply);
    }
    Reply::Array(vec![
        Reply::Integer(i64::from(holds)),
        Reply::Integer(batch.shown_revision(revision) as i64),
        Reply::Array(replies),
    ])
}

fn holds(batch: &mut WriteBatch<'_>, Compare { database, key, test }: &Compare) -> bool {
    let item = batch.get_from(*database, key);
    let value = || item.as_ref().and_then(|item| item.value.string());
    #[deny(clippy::wildcard_enum_match_arm)]
    match test {
        Test::Exists => item.is_some(),
        Test::Missing => item.is_none(),
        Test::Value(relation, given) => value().is_some_and(|found| relation.holds(&found, given)),
        Test::Number(relation, given) => {
            value().and_then(|found| parse_integer(&found)).is_some_and(|found| relation.holds(&found, given))
        }
        Test::Revision(relation, given) => {
            relation.holds(&batch.within(*database, |batch| batch.set_at(key)), given)
        }
        _ => kv_protocol::unknown_variant(),
    }
}

/// The beginning of a text.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_PROBLEM_BYTES)]
}
