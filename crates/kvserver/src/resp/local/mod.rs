//! Commands that the connection answers itself, without the log or the store.
//!
//! They keep their place between the others: the reply is encoded at once, in the dialect of that
//! moment, and sent when its turn comes.

mod acl;

mod cluster;

mod commands;

mod config;

mod client;

mod information;

mod tools;

mod transaction;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::Spin;

use super::access::Login;
use super::decode::Arguments;
use super::encode::{Output, Version};
use super::server::Door;
use super::{subcommand, syntax, table};
use crate::command::ReadMode;
use crate::front::Connection;

pub(super) use acl::{NOT_IN_TRANSACTION, acl, changes_users, note_refusal};
pub(super) use client::{
    NO_REPLY_IN_TRANSACTION, auth, changes_replies, client, echo, hello, monitor, ping, quit, reset, select,
};
pub(super) use cluster::{cluster, moved, role, wait};
pub(super) use commands::command;
pub(super) use config::config;
pub(super) use information::{info, time};
pub(super) use tools::{bgsave, lastsave, latency, module, shutdown, slowlog};
pub(super) use transaction::{Taken, call, discard, multi, unwatch};

/// The Redis whose commands and words this door follows, told where clients look for features.
pub(crate) const COMPATIBLE_REDIS: &str = "7.0.15";

/// What other connections may see of one (`CLIENT LIST`).
#[derive(Default)]
pub(crate) struct Client {
    shown: Spin<Shown>,
    /// Bytes of the requests that are executed.
    input_bytes: AtomicUsize,
    login: Spin<Option<Login>>,
}

#[derive(Clone, Default)]
struct Shown {
    name: Bytes,
    library: Bytes,
    library_version: Bytes,
    command: &'static str,
    /// Of a command such as `CLIENT`, in lower case; empty for others.
    subcommand: String,
    resp3: bool,
    database: u8,
    /// The client is shown the commands of others.
    is_monitor: bool,
    /// How many commands wait for EXEC, in a transaction.
    queued: Option<usize>,
}

impl Client {
    /// Notes the command that came last, and the state of the connection before it.
    pub(super) fn note_command(&self, command: &'static str, session: &Session) {
        self.shown.lock(|shown| {
            shown.command = command;
            shown.subcommand.clear();
            shown.database = session.database;
            shown.queued = session.queued();
        });
    }

    /// Notes the bytes of the requests that are executed.
    pub(super) fn note_input(&self, bytes: usize) {
        // Relaxed: no other data depends on it.
        self.input_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Notes who the client is.
    pub(super) fn note_login(&self, login: &Login) {
        let old = self.login.lock(|own| own.replace(login.clone()));
        drop(old);
    }

    /// Who the client is. Nothing before its connection is served.
    pub(super) fn login(&self) -> Option<Login> {
        self.login.lock(|login| login.clone())
    }

    /// Whether the client is shown the commands of others.
    pub(super) fn is_monitor(&self) -> bool {
        self.shown.lock(|shown| shown.is_monitor)
    }

    /// The name that the client has given itself.
    pub(super) fn name(&self) -> Bytes {
        self.shown.lock(|shown| shown.name.clone())
    }

    /// Notes the subcommand of the command that was noted last. Other words than names are not
    /// shown.
    fn note_subcommand(&self, subcommand: &str) {
        if subcommand.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-') {
            self.shown.lock(|shown| subcommand.clone_into(&mut shown.subcommand));
        }
    }
}

/// What becomes of replies, as `CLIENT REPLY` says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Replies {
    #[default]
    Sent,
    /// Until the client wants them again.
    Dropped,
    /// That of the next request is dropped.
    DroppedAfterThis,
    /// That of this request is dropped.
    DroppedOnce,
}

impl Replies {
    /// Whether it holds for more than one request.
    pub(super) fn is_settled(self) -> bool {
        matches!(self, Replies::Sent | Replies::Dropped)
    }

    /// What becomes of the reply to the next request.
    pub(super) fn next(self) -> Replies {
        match self {
            Replies::DroppedAfterThis => Replies::DroppedOnce,
            Replies::DroppedOnce => Replies::Sent,
            Replies::Sent | Replies::Dropped => self,
        }
    }
}

/// The state of one connection that its requests can change.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) version: Version,
    /// The connection ends after the replies to the requests so far.
    pub(super) quit: bool,
    /// Who the client is.
    pub(super) login: Login,
    /// The database that `SELECT` has chosen.
    pub(super) database: u8,
    pub(super) replies: Replies,
    /// What `CLIENT READ-MODE` has chosen.
    pub(super) read_mode: ReadMode,
    /// The client is shown the commands of others.
    pub(super) is_monitor: bool,
    /// There since MULTI, until EXEC or DISCARD.
    transaction: Option<transaction::Transaction>,
    /// Keys that must not have changed when EXEC comes.
    pub(super) watched: transaction::Watching,
}

impl Session {
    /// That of a new connection.
    pub(super) fn new(login: Login) -> Session {
        Session {
            version: Version::default(),
            quit: false,
            login,
            database: 0,
            replies: Replies::Sent,
            read_mode: ReadMode::Configured,
            is_monitor: false,
            transaction: None,
            watched: transaction::Watching::default(),
        }
    }
}

/// What a local command works with.
pub(super) struct Context<'a> {
    pub(super) door: &'a Arc<Door>,
    pub(super) connection: &'a Connection<Client>,
    pub(super) session: &'a mut Session,
    pub(super) out: &'a mut Output,
}

/// For commands that ask for what is always so.
pub(super) fn accept(context: &mut Context<'_>, _: Arguments<'_>) {
    context.out.ok();
}

/// Somebody's browser was made to post to this port, with commands in the body. Redis ends such
/// connections, too.
pub(super) fn not_http(context: &mut Context<'_>, _: Arguments<'_>) {
    tracing::warn!(peer = %context.connection.peer, "HTTP request at the Redis port, connection closed");
    context.session.quit = true;
}

/// The answer to a subcommand that is not there, in Redis' words. `HELP` lists those that are.
fn unknown_subcommand(context: &mut Context<'_>, words: Arguments<'_>) {
    let container = String::from_utf8_lossy(words.get(0)).to_ascii_uppercase();
    if words.len() == 2
        && lower(words, 1) == "help"
        && let Some((_, spec)) = table::find(words.get(0))
    {
        let subcommands = syntax::choices(spec.syntax);
        context.out.array(1 + subcommands.len());
        context.out.simple(&format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
        return subcommands.iter().for_each(|subcommand| context.out.simple(subcommand));
    }
    context.out.error(&subcommand::unknown(&container, words.get(1)));
}

/// The answer to a subcommand with too few or too many words.
fn wrong_arguments(context: &mut Context<'_>, container: &str, subcommand: &str) {
    context.out.error(&format!("ERR wrong number of arguments for '{container}|{subcommand}' command"));
}

/// Word `index` in lower case, for comparing; what is no text compares with nothing.
fn lower(words: Arguments<'_>, index: usize) -> String {
    String::from_utf8_lossy(&words.get(index)[..words.get(index).len().min(64)]).to_ascii_lowercase()
}
