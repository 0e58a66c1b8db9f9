//! The key of the store that holds the users: reading and changing it through the log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_protocol::command::{Call, Error, Program, Reply, Watched};
use kv_protocol::password::Password;

use super::{Directory, take_generation};
use crate::keyspace::{RESERVED_DATABASE, USERS};
use crate::redis::DATABASE_RULES;

/// How often a change is tried while others change the users, too.
const TRIES: usize = 1000;

/// The offset of the last byte that the generation may have in a record.
const GENERATION_END: &str = "10";

/// Returns the users that the leader knows. `run` executes a program there. If they are the `known`
/// ones, only the start of the record travels.
///
/// # Errors
/// Those of `run` and of [`parse`].
pub fn newest(
    run: impl Fn(Program) -> Result<Reply, Error>,
    conf: &Password,
    known: &Arc<Directory>,
) -> Result<Arc<Directory>, Error> {
    let mut start = call("GETRANGE", None);
    start.words.extend(["0".into(), GENERATION_END.into()]);
    let generation = match run(Program::Single(start)) {
        Ok(Reply::Bulk(start)) if start.is_empty() => Some(0),
        Ok(Reply::Bulk(start)) => take_generation(&mut &start[..]).ok(),
        Ok(reply) => return Err(unexpected(&reply)),
        // From a caller that names no shard, a leader of 0.5.0 with shards takes only `GET`.
        Err(Error::Migrating { .. }) => None,
        Err(error) => return Err(error),
    };
    if generation == Some(known.generation) && known.is_readable() {
        return Ok(Arc::clone(known));
    }
    let record = match run(Program::Single(call("GET", None)))? {
        Reply::Bulk(record) => Some(record),
        Reply::Null => None,
        reply => return Err(unexpected(&reply)),
    };
    parse_beside(record.as_ref(), conf, Some(known)).map(Arc::new)
}

/// The users in a record. `conf` is the password of the conf file.
///
/// # Errors
/// [`Error::Rejected`] if it cannot be read.
pub fn parse(record: Option<&Bytes>, conf: &Password) -> Result<Directory, Error> {
    parse_beside(record, conf, None)
}

/// Whether the user `default` of a record asks for no password, on nodes whose configuration has a
/// password or none.
///
/// # Errors
/// As [`parse`].
pub fn is_open(record: Option<&Bytes>, has_conf_password: bool) -> Result<bool, Error> {
    let users = parse(record, &Password::default())?;
    let default = users.default_user();
    Ok(default.is_open() && !(has_conf_password && default.follows_conf))
}

/// Whether a record has more than `default` with its initial rights and the configured password.
/// One that cannot be read may have more.
pub fn has_own_users(record: Option<&Bytes>) -> bool {
    !parse(record, &Password::default()).is_ok_and(|users| !users.has_own_users())
}

fn parse_beside(
    record: Option<&Bytes>,
    conf: &Password,
    known: Option<&Directory>,
) -> Result<Directory, Error> {
    Directory::read(record, conf, known).map_err(|error| Error::Rejected {
        message: format!("the users cannot be read ({error}): a newer release may have written them"),
    })
}

/// Changes the users. `edit` is asked again if others have changed them meanwhile. It gives `None`
/// in place of the users if there is nothing to change. The `known` users are not parsed again.
///
/// # Errors
/// That of `edit` as [`Error::Rejected`], and those of `run` and [`parse`]. Then nothing is
/// changed.
pub fn change<T>(
    run: impl Fn(Program) -> Result<Reply, Error>,
    conf: &Password,
    known: Option<&Directory>,
    edit: impl Fn(&Directory) -> Result<(Option<Directory>, T), String>,
) -> Result<(Arc<Directory>, T), Error> {
    change_parsed(run, |record| parse_beside(record, conf, known), edit)
}

/// Gives the user `default` its initial rights, see [`Directory::unlock`]. Other users stay as they
/// are. If they cannot be read, `deletes_unreadable` says that all of them are deleted.
///
/// # Errors
/// As [`change`].
pub fn unlock(
    run: impl Fn(Program) -> Result<Reply, Error>,
    deletes_unreadable: bool,
    now: Duration,
) -> Result<(), Error> {
    let conf = Password::default();
    let parse = |record: Option<&Bytes>| match parse(record, &conf) {
        Err(_) if deletes_unreadable => parse(None, &conf),
        Err(Error::Rejected { message }) => Err(Error::Rejected {
            message: format!(
                "{message}. Use its kvctl, or delete all users but default with kvctl unlock --delete-unreadable"
            ),
        }),
        users => users,
    };
    change_parsed(run, parse, |users| Ok((Some(users.unlock(now)?), ()))).map(drop)
}

/// Replaces all users by those of another `record`, for example of a backup. The configured
/// password of `default` stays in force, and none that was replaced returns.
///
/// # Errors
/// As [`change`].
pub fn replace(
    run: impl Fn(Program) -> Result<Reply, Error>,
    record: &Bytes,
    now: Duration,
) -> Result<(), Error> {
    let conf = Password::default();
    let others = parse(Some(record), &conf)?;
    change(run, &conf, None, |users| Ok((Some(users.replaced_by(&others, now)?), ()))).map(drop)
}

fn change_parsed<T>(
    run: impl Fn(Program) -> Result<Reply, Error>,
    parse: impl Fn(Option<&Bytes>) -> Result<Directory, Error>,
    edit: impl Fn(&Directory) -> Result<(Option<Directory>, T), String>,
) -> Result<(Arc<Directory>, T), Error> {
    for _ in 0..TRIES {
        let calls = vec![call("WATCH", None), call("GET", None)];
        let reply = run(Program::Transaction { watched: Vec::new(), calls })?;
        let (revision, record) = seen(&reply).ok_or_else(|| unexpected(&reply))?;
        let users = parse(record.as_ref())?;
        let (changed, result) = edit(&users).map_err(|message| Error::Rejected { message })?;
        // Without a change the record is written again. This may be the retry of a change that some
        // shard lacks, and only a write waits for all of them.
        let Some(record) = changed.as_ref().map(Directory::record).or(record) else {
            return Ok((Arc::new(users), result));
        };
        if changed.as_ref().is_some_and(Directory::limits_databases) && !users.limits_databases() {
            require_database_rules(&run)?;
        }
        let key = Bytes::from_static(USERS);
        let watched = vec![Watched { database: RESERVED_DATABASE, key, revision }];
        let calls = vec![call("SET", Some(record))];
        match run(Program::Transaction { watched, calls })? {
            Reply::Array(replies) if replies == [Reply::OK] => {
                return Ok((Arc::new(changed.unwrap_or(users)), result));
            }
            Reply::NullArray => {}
            reply => return Err(unexpected(&reply)),
        }
    }
    Err(Error::Rejected { message: "others change the users all the time".to_owned() })
}

/// Fails unless all nodes of all shards can read users with rules for databases. The version of a
/// shard never falls, so the answer still holds when the users are written.
fn require_database_rules(run: impl Fn(Program) -> Result<Reply, Error>) -> Result<(), Error> {
    let question = Call { database: 0, words: vec![Bytes::from_static(DATABASE_RULES.as_bytes())] };
    if run(Program::Single(question))? == Reply::OK {
        return Ok(());
    }
    // A node of 0.6.0 does not know the command.
    Err(Error::Rejected { message: "rules for databases need a newer release on all nodes".to_owned() })
}

fn call(command: &'static str, value: Option<Bytes>) -> Call {
    let words = [Bytes::from_static(command.as_bytes()), Bytes::from_static(USERS)];
    Call { database: RESERVED_DATABASE, words: words.into_iter().chain(value).collect() }
}

/// The revision and the value in the reply to `WATCH` and `GET`.
fn seen(reply: &Reply) -> Option<(u64, Option<Bytes>)> {
    let Reply::Array(replies) = reply else { return None };
    let [Reply::Array(revisions), record] = &replies[..] else { return None };
    let [Reply::Integer(revision)] = revisions[..] else { return None };
    match record {
        Reply::Bulk(record) => Some((revision as u64, Some(record.clone()))),
        Reply::Null => Some((revision as u64, None)),
        _ => None,
    }
}

/// The error for a reply that another command would have.
fn unexpected(reply: &Reply) -> Error {
    let message = match reply {
        Reply::Error(text) => return Error::from_reply(text),
        Reply::Array(replies) => match replies.first() {
            Some(reply) => return unexpected(reply),
            None => "the users cannot be changed".to_owned(),
        },
        _ => "the users cannot be changed".to_owned(),
    };
    Error::Rejected { message }
}
