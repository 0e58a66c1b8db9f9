//! Writes of what all shards share: functions and scripts. After each such program, a node compares
//! all shared keys of its shards. One transaction of up to [`CALLS`] writes needs one comparison.

use kv_client::Clerk;
use kv_protocol::command::{Call, Program, Reply};

/// Most commands of a transaction, and most bytes of one that has several.
const CALLS: usize = 1024;
const BYTES: usize = 256 << 10;

/// Executes commands that may be repeated. Each transaction begins with `first`, and fits into the
/// cluster's `command_bytes`. A transaction that fails as a whole is halved. `singly` gets the
/// commands that have not succeeded, to execute them with its own timeouts and its own errors.
///
/// # Errors
/// The first error of `singly`.
pub(crate) fn write_shared<E>(
    clerk: &Clerk,
    command_bytes: usize,
    first: Option<&Call>,
    mut calls: &[Call],
    mut singly: impl FnMut(Vec<Call>) -> Result<(), E>,
) -> Result<(), E> {
    let mut most = CALLS;
    while !calls.is_empty() {
        let mut bytes = first.map_or(0, Call::payload_bytes);
        let fitting = calls.iter().take(most).take_while(|call| {
            bytes += call.payload_bytes();
            bytes <= BYTES.min(command_bytes)
        });
        let (part, rest) = calls.split_at(fitting.count().max(1));
        let all = first.into_iter().chain(part).cloned().collect();
        let transaction = [Program::Transaction { watched: Vec::new(), calls: all }];
        let replies = (part.len() > 1).then(|| clerk.replies(&transaction).ok()?.pop()).flatten();
        let replies = match replies {
            Some(Reply::Array(replies)) => replies,
            _ if part.len() == 1 => Vec::new(),
            // It may have taken too long.
            _ => {
                most = part.len() / 2;
                continue;
            }
        };
        most = CALLS.min(2 * most);
        calls = rest;
        let mut replies = replies.iter().skip(usize::from(first.is_some()));
        let failed = part.iter().filter(|_| matches!(replies.next(), None | Some(Reply::Error(_))));
        singly(failed.cloned().collect())?;
    }
    Ok(())
}
