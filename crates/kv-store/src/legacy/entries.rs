//! Entries for a cluster with members of releases before 0.3.0, which read commands and no effects.
//!
//! The executor works as always. Only what it appends differs:
//!
//! | executed | appended |
//! |---|---|
//! | a write of a clerk | that write |
//! | anything else | one transaction with a command for each effect |

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::{self, Body, Entry, MAX_CALLS, MAX_SHORT_CALLS, Rules};
use kv_protocol::command::since::LONG_TRANSACTIONS_SINCE;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{Call, Command, Program, Write};

/// The entry of a clerk's write, for members with `version`.
pub fn write_entry(version: u16, time: u64, value_bytes: usize, command: &Command) -> Bytes {
    match command.write {
        _ if version < Program::SINCE => command.encode(),
        Write::Choose(_) => program::bounded(time, value_bytes, command),
        _ => program::stamped(time, command),
    }
}

/// The entry that has the same effects as `entry`.
///
/// # Errors
/// Those members could not read it.
pub fn effects_entry(version: u16, time: u64, entry: &[u8]) -> Result<Bytes, Stop> {
    let Ok(Entry { body: Body::Effects(effects), .. }) = Entry::decode(Bytes::copy_from_slice(entry)) else {
        unreachable!("the executor has made an entry that cannot be read");
    };
    if effects.is_empty() {
        return Ok(write_entry(version, time, 0, &Write::Delete { keys: Vec::new() }.into()));
    }
    let most = if version >= LONG_TRANSACTIONS_SINCE { MAX_CALLS } else { MAX_SHORT_CALLS };
    if effects.len() > most {
        return Err(Stop::Effects);
    }
    let calls = effects.into_iter().map(call).collect::<Result<_, _>>()?;
    let transaction = Program::Transaction { watched: Vec::new(), calls };
    Ok(program::entry_with(Rules::of_version(version), time, MAX_VALUE_BYTES, usize::MAX, &[transaction]))
}

fn call(effect: Effect) -> Result<Call, Stop> {
    let word = |text: &'static str| Bytes::from(text);
    let number = |number: u64| Bytes::from(number.to_string());
    let (database, words) = match effect {
        Effect::Set { database, key, value, deadline: 0 } => (database, vec![word("SET"), key, value]),
        Effect::Set { database, key, value, deadline } => {
            (database, vec![word("SET"), key, value, word("PXAT"), number(deadline)])
        }
        // SETRANGE would not make an empty string.
        Effect::Patch { database, key, bytes, .. } if bytes.is_empty() => {
            (database, vec![word("APPEND"), key, bytes])
        }
        Effect::Patch { database, key, offset, bytes } => {
            (database, vec![word("SETRANGE"), key, number(offset as u64), bytes])
        }
        Effect::Expire { database, key, deadline: 0 } => (database, vec![word("PERSIST"), key]),
        Effect::Expire { database, key, deadline } => {
            (database, vec![word("PEXPIREAT"), key, number(deadline)])
        }
        Effect::Copy { database, key, from_database, from } => (
            from_database,
            vec![word("COPY"), from, key, word("DB"), number(database.into()), word("REPLACE")],
        ),
        Effect::Remove { database, key } => (database, vec![word("DEL"), key]),
        Effect::Flush { database } => (database, vec![word("FLUSHDB")]),
        Effect::Remember(_) => unreachable!("a write with a session is appended as it is"),
        Effect::Edit { .. }
        | Effect::Swap { .. }
        | Effect::Message(_)
        | Effect::Served { .. }
        | Effect::Kept { .. }
        | Effect::Receipt { .. }
        | Effect::Evictions
        | Effect::Author(_) => {
            return Err(Stop::Version);
        }
    };
    Ok(Call { database, words })
}
