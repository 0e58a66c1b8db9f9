//! Programs: a command, a transaction of a Redis client, or a transaction of a clerk.

use kv_protocol::command::choice::{Choice, Compare, MAX_CHOICE_REPLY_BYTES, Test};
use kv_protocol::command::program::{Call, Program, Reply, Watched};
use kv_protocol::command::stop::Stop;

use super::{Needs, command, execute, needs, parse_integer};
use crate::keyspace::Draft;
use crate::keyspace::departed::Verdict;
use crate::keyspace::draft::{CHANGE_WORK, KEY_WORK, MAX_REPLY_BYTES, MAX_WORK};

/// Most bytes of a word or a problem in the error of a transaction.
const MAX_PROBLEM_BYTES: usize = 512;

/// The memory of a shorter reply is not worth counting exactly.
const SHORT_REPLY_BYTES: usize = 128;

/// Returns the name of a command for traces. It never contains a word of the client.
pub fn name_of(word: Option<&[u8]>) -> &'static str {
    word.and_then(command).map_or("unknown", |spec| spec.name)
}

/// The same for a program.
pub fn name_of_program(program: &Program) -> &'static str {
    #[deny(clippy::wildcard_enum_match_arm)]
    match program {
        Program::Single(call) => name_of(call.words.first().map(|word| &word[..])),
        Program::Transaction { .. } | Program::Choice(_) => "transaction",
        Program::Limited { program, .. } => name_of_program(program),
        _ => kv_protocol::unknown_variant(),
    }
}

/// Executes a program. If the draft is [stopped](Draft::stopped) afterwards, the reply has no
/// meaning.
pub fn run(draft: &mut Draft<'_>, program: &Program) -> Reply {
    #[deny(clippy::wildcard_enum_match_arm)]
    match program {
        Program::Single(one) => call(draft, one),
        Program::Transaction { watched, calls } => transact(draft, watched, calls),
        Program::Choice(choice) => choose(draft, choice),
        // The session of its scripts names the user.
        Program::Limited { program, .. } => run(draft, program),
        _ => kv_protocol::unknown_variant(),
    }
}

fn call(draft: &mut Draft<'_>, Call { database, words }: &Call) -> Reply {
    let held = draft.held();
    let reply = draft.within(*database, |draft| execute(draft, words));
    let bytes = reply.bytes();
    let limit = draft.bounds().reply_bytes;
    if bytes > MAX_REPLY_BYTES && Needs::of(words).lua {
        draft.stop(Stop::Replies);
    } else if bytes > limit && reply.is_aggregate() && !Needs::of(words).writes {
        return Reply::Error(match draft.is_old() {
            true => "ERR the reply is too large: ask for less at a time".into(),
            false => format!("ERR the reply of {bytes} bytes exceeds max_client_backlog_bytes ({limit}): ask for less at a time").into(),
});
    }
    // All else that the command has held is free by now.
    draft.set_held(held + if bytes < SHORT_REPLY_BYTES { bytes } else { reply.memory_bytes() });
    reply
}

fn transact(draft: &mut Draft<'_>, watched: &[Watched], calls: &[Call]) -> Reply {
    if !watched.iter().filter(|it| it.revision != 0).all(|it| draft.admit(it.database, &it.key)) {
        return Reply::Null;
    }
    match watched.iter().map(|it| draft.verdict(it.database, &it.key, it.revision)).max() {
        None | Some(Verdict::Unchanged) => {}
        Some(Verdict::Changed) => return Reply::NullArray,
        Some(Verdict::Unknown(reason)) => {
            tracing::debug!(target: "kvserver::redis::programs", reason, "a watched key cannot be judged");
            let error = "EXECABORT Transaction discarded because a watched key may have changed";
            return Reply::Error(format!("{error}: {reason}. Retry from WATCH.").into());
        }
    }
    let mut replies = Vec::with_capacity(calls.len());
    let mut bytes = 0;
    for one in calls {
        // In the oldest entries, these errors are the replies to the rest.
        let reply = if bytes > MAX_REPLY_BYTES {
            draft.stop(Stop::Replies);
            Reply::Error("ERR not executed: the replies of the transaction are too large".into())
        } else if draft.work() > MAX_WORK {
            draft.stop(Stop::Work);
            Reply::Error("ERR not executed: the transaction takes too long".into())
        } else {
            let reply = call(draft, one);
            bytes += reply.bytes();
            reply
        };
        if draft.stopped().is_some() && !draft.is_old() {
            break;
        }
        replies.push(reply);
    }
    Reply::Array(replies)
}

/// Executes the commands that the conditions choose: all of them or, if one fails, none. Scripts
/// are refused before.
pub fn choose(draft: &mut Draft<'_>, choice: &Choice) -> Reply {
    let is_write = draft.is_old() || needs(choice.calls()).writes;
    let revision = if is_write { draft.claim_revision() } else { draft.seen_revision() };
    if !choice.compares().iter().all(|it| draft.admit(it.database, &it.key)) {
        return Reply::Null;
    }
    let holds = choice.compares().iter().all(|compare| holds(draft, compare));
    // Only an old entry has changes of other programs.
    let before = draft.changes().clone();
    draft.count_work(choice.compares().len() * KEY_WORK + before.keys.len() * CHANGE_WORK);
    let mut replies = Vec::new();
    let mut bytes = 0;
    for one in choice.branch(holds) {
        let reply = call(draft, one);
        if draft.stopped().is_some() {
            return reply;
        }
        bytes += reply.bytes();
        let problem = match &reply {
            Reply::Error(error) => Some(error.strip_prefix("ERR ").unwrap_or(error)),
            _ if bytes > MAX_CHOICE_REPLY_BYTES => Some("the replies are too large together"),
            _ if draft.work() > MAX_WORK => Some("the transaction takes too long"),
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
            draft.undo();
            draft.replace_changes(before);
            return Reply::Error(message.into());
        }
        replies.push(reply);
    }
    Reply::Array(vec![
        Reply::Integer(i64::from(holds)),
        Reply::Integer(draft.shown_revision(revision) as i64),
        Reply::Array(replies),
    ])
}

fn holds(draft: &mut Draft<'_>, Compare { database, key, test }: &Compare) -> bool {
    let item = draft.get_from(*database, key);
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
            relation.holds(&draft.within(*database, |draft| draft.set_at(key)), given)
        }
        _ => kv_protocol::unknown_variant(),
    }
}

/// The beginning of a text.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_PROBLEM_BYTES)]
}
