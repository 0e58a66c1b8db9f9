//! `CHANGES` at the Redis port. A [`Reading`] finds the changes, and `connection/changes.rs` waits
//! for them.

use kv_node::changes::{FeedError, Reading};
use kv_protocol::command::resp;
use kv_store::acl::{Sight, User};

use super::Context;
use crate::resp::decode::Arguments;
use crate::resp::encode::{Output, Version};
use crate::resp::error_line::ErrorLine;
use crate::resp::state::ServerState;

/// Begins a call, and reads what is there without a wait.
///
/// # Errors
/// The line for the client.
pub(in crate::resp) fn begin<'a>(
    server: &'a ServerState,
    words: Arguments<'a>,
    user: &User,
) -> Result<Reading<'a>, ErrorLine> {
    let sight = Sight::of(user, &server.renames);
    Ok(Reading::begin(
        server.node.change_feed(),
        &Vec::from_iter(words.tail(1)),
        &sight,
        server.timeouts.request(),
    )?)
}

pub(in crate::resp) fn reply(reading: &Reading<'_>, out: &mut Output, version: Version) {
    out.array(2 + usize::from(reading.shows_lag));
    out.bulk(reading.cursor.to_string().as_bytes());
    out.array(reading.changes.len());
    let values = reading.selection.values;
    for change in kv_protocol::turn::paced(reading.changes.iter()) {
        out.raw(if values { b"*5\r\n" } else { b"*4\r\n" });
        out.count(change.revision);
        out.count(change.database.into());
        out.bulk(change.key);
        out.bulk(change.happening.as_str().as_bytes());
        match change.commands {
            Some(commands) => {
                out.array(resp::commands(commands).count());
                out.raw(commands);
            }
            None if values => out.null_array(version),
            None => {}
        }
    }
    if reading.shows_lag {
        out.integer(reading.lag_ms());
    }
}

/// Executes `CHANGES` in a transaction, where it does not wait.
pub(super) fn execute(context: &mut Context<'_>, words: Arguments<'_>) {
    match begin(context.server, words, &context.session.login.rights()) {
        Ok(reading) => reply(&reading, context.out, context.session.version),
        Err(line) => context.reply_error(&line),
    }
}

const ADVICE: &str = "Take a new cursor with CHANGES $ and read the keys again, or begin with CHANGES *";

impl From<FeedError> for ErrorLine {
    fn from(error: FeedError) -> ErrorLine {
        match error {
            FeedError::Refused(error) => error.into(),
            error if error.is_transient() => ErrorLine::Transient(error.to_string().into()),
            FeedError::Gone(_) | FeedError::OtherCluster => format!("{error}. {ADVICE}").into(),
            error => error.to_string().into(),
        }
    }
}
