//! The programs of an old entry, and the limits that end them.

use kv_protocol::command::program::{Call, Program, ProgramBatch, Reply, Rules};
use kv_protocol::command::stop::Stop;

use super::commands;
use crate::keyspace::write_batch::{MAX_REPLY_BYTES, MAX_WORK, WriteBatch};
use crate::redis::programs::{abort_reply, choose_with};
use crate::redis::{Needs, borrow};

/// Executes programs until their replies and their work reach `reply_bytes`, and at least one.
pub(crate) fn execute(
    write_batch: &mut WriteBatch<'_>,
    ProgramBatch { rules, reply_bytes, programs, .. }: &ProgramBatch,
) -> Vec<Reply> {
    let mut replies = Vec::with_capacity(programs.len());
    let mut bytes = 0;
    for program in programs {
        let reply = run(write_batch, program);
        let stop = write_batch.take_stop();
        if let Some(stop) = stop
            && *rules >= Rules::Corrected
        {
            // Only the changes of the programs before it stay.
            write_batch.undo();
            write_batch.restart_meter();
            programs[..replies.len()].iter().for_each(|program| drop(run(write_batch, program)));
            replies.push(Reply::Error(stop.transaction_error().into()));
            break;
        }
        bytes += reply.bytes();
        replies.push(reply);
        if bytes.saturating_add(write_batch.work()) >= *reply_bytes {
            break;
        }
    }
    replies
}

fn run(batch: &mut WriteBatch<'_>, program: &Program) -> Reply {
    #[deny(clippy::wildcard_enum_match_arm)]
    match program {
        Program::Single(_) | Program::Received(_) => call(batch, &program.calls()[0]),
        Program::Transaction { .. } | Program::Queued(_) => {
            abort_reply(batch, program.watched()).unwrap_or_else(|| transact(batch, program.calls()))
        }
        Program::Choice(choice) => choose_with(batch, choice, batch.seen_revision(), call),
        Program::Limited { program, .. } => run(batch, program),
        _ => kv_protocol::unknown_variant(),
    }
}

/// Replies to each command, also after a limit. [`Rules::Original`] keeps those replies.
fn transact(batch: &mut WriteBatch<'_>, calls: &[Call]) -> Reply {
    let mut replies = Vec::with_capacity(calls.len());
    let mut bytes = 0;
    for one in calls {
        let reply = if bytes > MAX_REPLY_BYTES {
            batch.stop(Stop::Replies);
            Reply::Error("ERR not executed: the replies of the transaction are too large".into())
        } else if batch.work() > MAX_WORK {
            batch.stop(Stop::Work);
            Reply::Error("ERR not executed: the transaction takes too long".into())
        } else {
            let reply = call(batch, one);
            bytes += reply.bytes();
            reply
        };
        replies.push(reply);
    }
    Reply::Array(replies)
}

fn call(batch: &mut WriteBatch<'_>, Call { database, words }: &Call) -> Reply {
    let words = &borrow(words)[..];
    let reply = batch.within(*database, |batch| commands::execute(batch, words));
    let bytes = reply.bytes();
    if bytes > MAX_REPLY_BYTES && Needs::of(words).lua {
        batch.stop(Stop::Replies);
    } else if bytes > batch.bounds().reply_bytes && reply.is_aggregate() && !Needs::of(words).writes {
        return Reply::Error("ERR the reply is too large: ask for less at a time".into());
    }
    reply
}
