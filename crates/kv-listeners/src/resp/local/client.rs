//! Commands about the connection itself: HELLO, AUTH, CLIENT and their like.

use std::time::Duration;

use bytes::Bytes;
use kv_node::forward::reads::LocalReads;
use kv_protocol::command::ReadMode;
use kv_protocol::command::since::COMPATIBLE_REDIS;
use kv_store::acl::DEFAULT;
use kv_store::redis::Client as Subcommand;

use super::connections::describe;
use super::{Context, Replies, Session, lower, pausing, role, tracking};
use crate::listener::Connection;
use crate::resp::access::{Login, NOT_READY, Rejection};
use crate::resp::client::Client;
use crate::resp::decode::Arguments;
use crate::resp::encode::Version;
use crate::resp::error_line::ErrorLine;

/// Longest name a connection can be given.
const NAME_BYTES: usize = 256;

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const HELLO_FIRST: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";
const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

/// `AUTH password` and `AUTH user password`.
pub(super) fn auth(context: &mut Context<'_>, words: Arguments<'_>) {
    let (name, password) = match words.len() {
        2 => (None, words.get(1)),
        3 => (Some(words.get(1)), words.get(2)),
        _ => return context.out.error("ERR syntax error"),
    };
    match log_in(context, name, password) {
        Ok(()) => context.out.ok(),
        Err(line) => context.reply_error(&line),
    }
}

/// Lets the client act for a user. After an error the client stays who it was.
fn log_in(context: &mut Context<'_>, name: Option<&[u8]>, password: &[u8]) -> Result<(), ErrorLine> {
    let access = &context.server.access;
    match Login::find(access, &mut context.session.pipeline, name, password) {
        Ok(login) => {
            context.connection.data.note_login(&login);
            context.session.login = login;
            // The new user may lack the right to what the connection has begun.
            if context.session.login.is_revoked(&access.users(), || context.connection.data.lasting()) {
                context.end_after_reply();
            }
            Ok(())
        }
        Err(Rejection::NoPassword) => Err(NO_PASSWORD.into()),
        Err(Rejection::WrongPassword) => {
            note_wrong_password(context, name);
            Err(WRONG_PASSWORD.into())
        }
        Err(Rejection::Undecided(error)) => {
            // A right guess would have got OK, so a wrong one leaves its trace.
            if access.knew_users() {
                note_wrong_password(context, name);
            }
            Err(error)
        }
    }
}

fn note_wrong_password(context: &Context<'_>, name: Option<&[u8]>) {
    context.server.metrics.wrong_passwords.increment();
    context.note_denial("auth", b"AUTH", name.unwrap_or(DEFAULT));
    tracing::info!(target: "kvserver::resp::local::client", peer = %context.connection.peer, "wrong password");
}

pub(super) fn quit(context: &mut Context<'_>) {
    context.server.monitors.remove(context.connection.id);
    context.connection.leave();
    context.session.quit = true;
    context.out.ok();
}

pub(super) fn reset(context: &mut Context<'_>) {
    context.server.monitors.remove(context.connection.id);
    context.session.end_pushes(context.server, context.connection);
    let pipeline = std::mem::take(&mut context.session.pipeline);
    *context.session = Session {
        pipeline,
        ..Session::new(Login::new(&context.server.access), context.session.account.clone())
    };
    context.connection.data.note_login(&context.session.login);
    context.session.account.spare(false);
    context.connection.data.shown.lock(|shown| {
        shown.name = Bytes::new();
        shown.resp3 = false;
        shown.is_monitor = false;
    });
    context.out.simple("RESET");
}

/// `MONITOR`. The connection does the rest after the reply.
pub(super) fn monitor(context: &mut Context<'_>) {
    // As in Redis, there is no reply to a second one.
    if !context.session.is_monitor {
        context.session.is_monitor = true;
        context.connection.data.shown.lock(|shown| shown.is_monitor = true);
        context.out.ok();
    }
}

/// `READONLY STALE milliseconds` begins local reads. `READONLY` alone and `READWRITE` end them.
pub(super) fn read_only(context: &mut Context<'_>, words: Arguments<'_>) {
    const MAX_MILLISECONDS: i64 = 86_400_000;
    let staleness = match (words.len() == 3 && lower(words, 1) == "stale")
        .then(|| super::integer(words.get(2)))
    {
        None if words.len() == 1 => None,
        None => return context.out.error("ERR syntax error"),
        Some(Ok(bound @ 1..=MAX_MILLISECONDS)) => Some(Duration::from_millis(bound as u64)),
        Some(_) => return context.out.error("ERR the bound on staleness must be 1 to 86400000 milliseconds"),
    };
    context.session.is_read_only = lower(words, 0) == "readonly";
    context.session.local_reads = staleness.map(|staleness| LocalReads { staleness, seen: None });
    context.out.ok();
}

pub(super) fn select(context: &mut Context<'_>, words: Arguments<'_>) {
    match super::integer(words.get(1)) {
        Ok(number) if (0..context.server.node.settings().databases.into()).contains(&number) => {
            context.session.database = number as u8;
            context.out.ok();
        }
        Ok(number) => context.out.error(context.server.lifecycle.no_such_database(number)),
        Err(error) => context.out.error(&error),
    }
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`. The options take effect one after the
/// other, as in Redis: a name stays although a later option fails.
pub(super) fn hello(context: &mut Context<'_>, words: Arguments<'_>) {
    let mut version = context.session.version;
    if words.len() > 1 {
        version = match words.get(1) {
            b"2" => Version::Two,
            b"3" => Version::Three,
            other if super::integer(other).is_ok() => {
                return context.out.error("NOPROTO unsupported protocol version");
            }
            _ => return context.out.error("ERR Protocol version is not an integer or out of range"),
        };
        let mut next = 2;
        while next < words.len() {
            let option = lower(words, next);
            let left = words.len() - next - 1;
            if option == "auth" && left >= 2 {
                if let Err(line) = log_in(context, Some(words.get(next + 1)), words.get(next + 2)) {
                    return context.reply_error(&line);
                }
                next += 3;
            } else if option == "setname" && left >= 1 {
                if !set_name(context.connection, words.get(next + 1)) {
                    return context.out.error(BAD_NAME);
                }
                next += 2;
            } else {
                let option = String::from_utf8_lossy(words.get(next)).into_owned();
                return context.out.error(&format!("ERR Syntax error in HELLO option '{option}'"));
            }
        }
    }
    if context.session.login.is_stranger() {
        let is_undecided = context.session.login.is_undecided(&context.server.access);
        return context.reply_error(&if is_undecided { NOT_READY } else { HELLO_FIRST.into() });
    }
    context.session.version = version;
    context.connection.data.shown.lock(|shown| shown.resp3 = version == Version::Three);
    let has_role = !context.is_sentinel();
    let out = &mut *context.out;
    out.map(6 + usize::from(has_role), version);
    let name = context.server.node.settings().hello_server.as_str();
    for (key, value) in [("server", name), ("version", COMPATIBLE_REDIS)] {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
    }
    out.bulk(b"proto");
    out.integer(if version == Version::Three { 3 } else { 2 });
    out.bulk(b"id");
    out.count(context.connection.id);
    let port = context.connection.local.port();
    let role = if role::is_replica(context.server, context.connection.local) { "replica" } else { "master" };
    for (key, value) in
        [("mode", context.server.mode_of(port))].into_iter().chain(has_role.then_some(("role", role)))
    {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
    }
    out.bulk(b"modules");
    out.array(0);
}

pub(super) fn client(context: &mut Context<'_>, subcommand: Subcommand, words: Arguments<'_>) {
    let connection = context.connection;
    match subcommand {
        Subcommand::Id => context.out.count(connection.id),
        Subcommand::GetName => match connection.data.shown.lock(|shown| shown.name.clone()) {
            name if name.is_empty() => context.out.null(context.session.version),
            name => context.out.bulk(&name),
        },
        Subcommand::SetName if set_name(connection, words.get(2)) => context.out.ok(),
        Subcommand::SetName => context.out.error(BAD_NAME),
        Subcommand::SetInfo => set_info(context, words),
        Subcommand::Info => context.out.verbatim(&describe(connection), context.session.version),
        Subcommand::ReadMode => {
            context.session.read_mode = match lower(words, 2).as_str() {
                "default" => ReadMode::Configured,
                "quorum" => ReadMode::Quorum,
                "lease" => ReadMode::Lease,
                _ => return context.out.error("ERR syntax error"),
            };
            context.out.ok();
        }
        Subcommand::Reply => match (lower(words, 2).as_str(), context.session.replies) {
            ("on", Replies::Sent) => context.out.ok(),
            // The connection says OK when the replies before this one are gone.
            ("on", _) => context.session.replies = Replies::Sent,
            ("off", _) => context.session.replies = Replies::Dropped,
            ("skip", Replies::Dropped) => {}
            ("skip", _) => context.session.replies = Replies::DroppedAfterThis,
            _ => context.out.error("ERR syntax error"),
        },
        Subcommand::Tracking => tracking::tracking(context, words),
        Subcommand::Caching => tracking::caching(context, words),
        Subcommand::GetRedir => context.out.integer(tracking::redirection(context.session)),
        Subcommand::TrackingInfo => tracking::information(context),
        Subcommand::Pause if words.len() > 4 => context.fail(kv_store::redis::too_many_arguments(&words)),
        Subcommand::List | Subcommand::Kill | Subcommand::Unblock => {
            unreachable!("{subcommand:?} is about others")
        }
        Subcommand::Pause => pausing::pause(context, words),
        Subcommand::Unpause => pausing::unpause(context),
        Subcommand::NoEvict | Subcommand::NoTouch => match (subcommand, lower(words, 2).as_str()) {
            (Subcommand::NoEvict, mode @ ("on" | "off")) => {
                context.session.account.spare(mode == "on");
                context.out.ok();
            }
            // Other policies do not note which keys are used.
            (_, "on") if ["lru", "lfu"].iter().any(|end| context.server.policy().ends_with(end)) => {
                context.out.error("ERR CLIENT NO-TOUCH is not supported with an LRU or LFU maxmemory-policy");
            }
            (_, "on" | "off") => context.out.ok(),
            _ => context.out.error("ERR syntax error"),
        },
    }
}

/// `CLIENT SETINFO LIB-NAME name` and `LIB-VER version`: what libraries report about themselves.
fn set_info(context: &mut Context<'_>, words: Arguments<'_>) {
    let option = lower(words, 2);
    if !is_name(words.get(3)) {
        return context
            .out
            .error(&format!("ERR {option} cannot contain spaces, newlines or special characters."));
    }
    let value = Bytes::copy_from_slice(words.get(3));
    let known = context.connection.data.shown.lock(|shown| match option.as_str() {
        "lib-name" => {
            shown.library = value;
            true
        }
        "lib-ver" => {
            shown.library_version = value;
            true
        }
        _ => false,
    });
    if known {
        context.out.ok();
    } else {
        context.out.error(&format!("ERR Unrecognized option '{option}'"));
    }
}

fn set_name(connection: &Connection<Client>, name: &[u8]) -> bool {
    let good = is_name(name);
    if good {
        let name = Bytes::copy_from_slice(name);
        let before = connection.data.shown.lock(|shown| std::mem::replace(&mut shown.name, name));
        drop(before);
    }
    good
}

fn is_name(name: &[u8]) -> bool {
    name.len() <= NAME_BYTES && name.iter().all(u8::is_ascii_graphic)
}
