//! Commands that the connection answers itself, without the log or the store.
//!
//! They keep their place between the others: the reply is encoded at once, in the dialect of that
//! moment, and sent when its turn comes.

mod acl;

pub(super) mod changes;

mod cluster;

mod config;

mod client;

pub(super) mod connections;

pub(super) mod hot_keys;

pub(super) mod information;

mod latency;

mod layout;

pub(super) mod pausing;

mod role;

mod saving;

pub(super) mod sentinel;

mod tools;

mod tracking;

mod transaction;

use std::sync::Arc;
use std::time::Instant;

use kv_node::forward::reads::LocalReads;
use kv_protocol::command::events::Topic;
use kv_protocol::command::{Error, ReadMode};
use kv_store::acl::Directory;
use kv_store::redis::audit::{Actor, Outcome};
use kv_store::redis::{Client as Subcommand, ErrorReply, Local, Run, Spec, Words};
use kv_values::budget::Account;

use super::access::Login;
use super::client::Client;
use super::decode::Arguments;
use super::encode::{Output, Version};
use super::error_line::ErrorLine;
use super::pipeline::{Pipeline, changes_standing, changes_state};
use super::ports::PortKind;
use super::push::tracking::Tracking;
use super::rdb_file::Save;
use super::replication::Handshake;
use super::reply::Standing;
use super::sentinel_clients::Token;
use super::state::ServerState;
use crate::listener::Connection;

pub(super) use acl::note_refusal;
pub(super) use cluster::{moved, moved_to_master};
pub use config::memory;
pub(super) use transaction::{Taken, call};

impl Client {
    /// Notes the command that came last, and the state of the connection before it.
    pub(super) fn note_command(&self, command: &'static str, session: &Session) {
        self.shown.lock(|shown| {
            shown.command = command;
            shown.database = session.database;
            shown.queued = session.queued();
        });
    }
}

/// What becomes of replies, as `CLIENT REPLY` says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Replies {
    #[default]
    Sent,
    /// All replies are dropped until `CLIENT REPLY ON`.
    Dropped,
    /// The reply to the next request is dropped.
    DroppedAfterThis,
    /// The reply to this request is dropped.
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
pub(super) struct Session {
    pub(super) version: Version,
    /// The connection ends after the replies to the requests so far.
    pub(super) quit: bool,
    /// It has stopped the node, so its connection ends with the process.
    pub(super) has_shut_down: bool,
    /// A `BGSAVE` within `EXEC`, which begins after the writes of the transaction.
    scheduled_save: Option<Save>,
    /// A `CLIENT PAUSE` within `EXEC`, which holds the store after the writes of the transaction.
    scheduled_pause: Option<pausing::Order>,
    /// The connection's account in the memory budget.
    account: Account,
    /// Who the client is.
    pub(super) login: Login,
    /// The database that `SELECT` has chosen.
    pub(super) database: u8,
    pub(super) replies: Replies,
    /// What `CLIENT READ-MODE` has chosen.
    pub(super) read_mode: ReadMode,
    pub(super) local_reads: Option<LocalReads>,
    /// It has sent `READONLY`, so a replica in a cluster does not redirect its reads.
    pub(super) is_read_only: bool,
    /// The client is shown the commands of others.
    pub(super) is_monitor: bool,
    /// The client has at least one subscription.
    pub(super) is_subscribed: bool,
    /// The memory of its subscriptions.
    pub(super) subscription_bytes: usize,
    pub(super) tracking: Option<Arc<Tracking>>,
    /// `CLIENT CACHING` has come before this request.
    pub(super) has_opted: bool,
    has_ever_opted: bool,
    /// The command in progress is part of `EXEC`, and must not wait.
    is_in_exec: bool,
    /// The open transaction. MULTI begins it, and EXEC or DISCARD ends it.
    transaction: Option<transaction::Transaction>,
    /// Keys that must not have changed when EXEC comes.
    pub(super) watched: transaction::Watching,
    pub(super) pipeline: Pipeline,
    pub(super) handshake: Handshake,
    /// There since it has asked for the master.
    as_sentinel_client: Option<Token>,
}

impl Session {
    /// Returns the session of a new connection.
    pub(super) fn new(login: Login, account: Account) -> Session {
        Session {
            version: Version::default(),
            quit: false,
            has_shut_down: false,
            scheduled_save: None,
            scheduled_pause: None,
            account,
            login,
            database: 0,
            replies: Replies::Sent,
            read_mode: ReadMode::Configured,
            local_reads: None,
            is_read_only: false,
            is_monitor: false,
            is_subscribed: false,
            subscription_bytes: 0,
            tracking: None,
            has_opted: false,
            has_ever_opted: false,
            is_in_exec: false,
            transaction: None,
            watched: transaction::Watching::default(),
            pipeline: Pipeline::Ready,
            handshake: Handshake::default(),
            as_sentinel_client: None,
        }
    }

    /// Takes over newer users, see [`Login::follow`]. False if they end the connection.
    pub(super) fn follow_users(
        &mut self,
        connection: &Connection<Client>,
        users: &Arc<Directory>,
        is_current: bool,
    ) -> bool {
        let is_there = !self.login.is_revoked(users, || connection.data.lasting())
            && self.login.follow(users, is_current);
        connection.data.note_login(&self.login);
        is_there
    }

    pub(super) fn standing(&self) -> Standing {
        let is_whole_state = !self.has_queued(|spec| changes_state(spec) && !changes_standing(spec));
        Standing { database: self.database, login: self.login.clone(), version: self.version, is_whole_state }
    }

    /// Returns to an earlier database, user and protocol.
    pub(super) fn return_to(&mut self, standing: Standing, connection: &Connection<Client>) {
        Standing { database: self.database, login: self.login, version: self.version, .. } = standing;
        connection.data.note_login(&self.login);
        connection.data.shown.lock(|shown| shown.resp3 = self.version == Version::Three);
    }

    /// Whether the last transaction has left work that must follow its writes.
    pub(super) fn has_scheduled_work(&self) -> bool {
        self.scheduled_save.is_some() || self.scheduled_pause.is_some()
    }

    /// Begins the work that the last transaction has left.
    pub(super) fn begin_scheduled_work(&mut self, server: &ServerState) {
        self.scheduled_save.take().into_iter().for_each(Save::spawn);
        self.scheduled_pause.take().into_iter().for_each(|order| order.complete(server));
    }

    /// Notes that the client may have learnt of entries that this node has not applied.
    pub(super) fn note_leaders_reply(&mut self) {
        self.local_reads.iter_mut().for_each(|local| local.seen = None);
    }

    /// Whether replies and messages look alike, so that only a few commands are allowed.
    pub(super) fn is_listening(&self) -> bool {
        self.is_subscribed && self.version == Version::Two
    }

    /// Ends its subscriptions and its tracking.
    pub(super) fn end_pushes(&mut self, server: &ServerState, connection: &Connection<Client>) {
        if self.is_subscribed {
            self.is_subscribed = false;
            for (topic, names) in
                Topic::ALL.into_iter().zip(connection.data.subscriptions.lock(std::mem::take))
            {
                names.iter().for_each(|name| server.subscriptions.remove(topic, name, connection.id));
            }
            server.registrar.wake_all();
        }
        if self.tracking.is_some() {
            self.tracking = None;
            tracking::show(self, &connection.data);
            server.tracking_table.track(connection.id, None);
            server.registrar.need_all();
        }
    }
}

/// What a local command works with.
pub(super) struct Context<'a> {
    pub(super) server: &'a Arc<ServerState>,
    pub(super) connection: &'a Connection<Client>,
    pub(super) session: &'a mut Session,
    pub(super) out: &'a mut Output,
}

impl Context<'_> {
    /// See [`Pipeline::run`].
    fn ask_cluster<T>(
        &mut self,
        request: impl FnOnce(&ServerState, Instant) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.session.pipeline.run(&self.server.timeouts, |deadline| request(self.server, deadline))
    }

    /// Whether the client is at a strict Sentinel port.
    fn is_sentinel(&self) -> bool {
        self.server.ports.identity(self.connection.local.port()) == Some(PortKind::Sentinel)
    }

    /// Adds the command to the audit trail, unless it has had no effect.
    fn audit<T>(&self, words: Arguments<'_>, result: &Result<T, Error>) {
        let actor = Actor { user: &self.session.login.name, address: &self.connection.peer };
        Outcome::of(result).into_iter().for_each(|it| actor.log(self.session.database, &words, it));
    }

    /// Ends the connection after the reply, and its pushes at once.
    fn end_after_reply(&mut self) {
        self.server.monitors.remove(self.connection.id);
        self.session.end_pushes(self.server, self.connection);
        self.session.quit = true;
    }

    /// Replies with an error. A transient one fails the rest of the pipeline.
    fn reply_error(&mut self, line: &ErrorLine) {
        self.session.pipeline.note_line(line);
        self.out.error(line.text());
    }

    fn fail(&mut self, failure: ErrorReply) {
        self.out.error(&failure.0);
    }
}

/// Answers a checked request whose row is local or plain.
pub(super) fn execute(context: &mut Context<'_>, spec: &'static Spec, words: Arguments<'_>) {
    let start = fiber_runtime::time::now();
    let errors = context.out.error_count();
    let mark = context.out.mark();
    let answered = kv_values::contain::contain(|| {
        answer(context, spec, words);
        #[cfg(feature = "sim")]
        kv_values::contain::provoke(words.tail(1));
    });
    if answered.is_none() {
        // Only the end of the connection undoes what the command has changed of its session.
        client::quit(context);
        context.out.truncate(mark);
        context.out.error("ERR internal error in a command, see the log of the node");
    }
    let took = fiber_runtime::time::now().saturating_duration_since(start);
    let has_failed = context.out.error_count() > errors;
    if has_failed && changes_state(spec) && context.session.pipeline.failure().is_some() {
        context.session.pipeline.miss_change();
    }
    context.server.statistics.note_call(context.connection, (spec, words), took, has_failed);
}

fn answer(context: &mut Context<'_>, spec: &Spec, words: Arguments<'_>) {
    let local = match spec.run {
        Run::Local(local) => local,
        Run::Plain(_) if context.session.is_listening() && words.len() <= 2 => {
            context.out.array(2);
            context.out.bulk(b"pong");
            return context.out.bulk(words.tail(1).next().unwrap_or_default());
        }
        Run::Plain(run) => {
            let mut reply = run(Words(&words.borrowed())).unwrap_or_else(Into::into);
            if context.is_sentinel() {
                sentinel::commands::narrow(spec, words, &mut reply);
            }
            return context.out.reply(&reply, context.session.version);
        }
        _ => unreachable!("{} is not for the connection", spec.name),
    };
    match local {
        Local::Auth => client::auth(context, words),
        Local::Hello => client::hello(context, words),
        Local::Quit => client::quit(context),
        Local::Reset => client::reset(context),
        Local::Select => client::select(context, words),
        Local::Monitor => client::monitor(context),
        Local::Replconf => context.session.handshake.take(words, context.out),
        Local::Sync => unreachable!("{} takes over the connection", spec.name),
        Local::Http => not_http(context),
        Local::Subscribe(_) | Local::Unsubscribe(_) => unreachable!("{} waits for the leader", spec.name),
        Local::Multi => transaction::multi(context),
        Local::Discard => transaction::discard(context),
        Local::Unwatch => transaction::unwatch(context),
        Local::Info => information::info(context, words),
        Local::MemoryStats => information::memory_stats(context),
        Local::Time => information::time(context),
        Local::Lastsave => saving::lastsave(context),
        Local::Save => saving::save(context),
        Local::Bgsave => saving::bgsave(context, words),
        Local::RewriteAof => saving::rewrite_append_only(context),
        Local::Shutdown => saving::shutdown(context, words),
        Local::Role => role::role(context),
        Local::Wait => cluster::wait(context, words),
        Local::WaitAof => cluster::wait_for_disks(context, words),
        Local::Client(Subcommand::List | Subcommand::Kill | Subcommand::Unblock) => {
            connections::execute(context, words)
        }
        Local::Client(subcommand) => client::client(context, subcommand, words),
        Local::Acl(subcommand) => acl::acl(context, subcommand, words),
        Local::Cluster(subcommand) => cluster::cluster(context, subcommand, words),
        Local::Config(subcommand) => config::config(context, subcommand, words),
        Local::ReadOnly => client::read_only(context, words),
        Local::Latency(subcommand) => latency::latency(context, subcommand, words),
        Local::Sentinel(subcommand) => sentinel::sentinel(context, subcommand, words),
        Local::Changes => changes::execute(context, words),
        Local::HotKeys(subcommand) => hot_keys::execute(context, subcommand, words),
        Local::Slowlog(subcommand) => tools::slowlog(context, subcommand, words),
    }
}

/// Somebody's browser was made to post to this port, with commands in the body. Redis ends such
/// connections, too.
fn not_http(context: &mut Context<'_>) {
    tracing::warn!(
        target: "kvserver::resp::local",
        peer = %context.connection.peer,
        "HTTP request at the Redis port, connection closed"
    );
    context.session.quit = true;
}

/// Word `index` in lower case, for comparing; what is no text compares with nothing.
fn lower(words: Arguments<'_>, index: usize) -> String {
    String::from_utf8_lossy(&words.get(index)[..words.get(index).len().min(64)]).to_ascii_lowercase()
}

/// An integer as Redis reads it: no blanks, no `+`, no leading zeros.
fn integer(word: &[u8]) -> Result<i64, String> {
    kv_store::redis::parse_integer(word).ok_or_else(|| "ERR value is not an integer or out of range".into())
}
