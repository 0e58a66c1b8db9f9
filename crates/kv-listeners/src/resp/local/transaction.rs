//! MULTI, EXEC, DISCARD, UNWATCH: the commands of a transaction wait here until EXEC makes one
//! program of them.
//!
//! Commands of the connection itself, such as SELECT and PING, are executed in their place when
//! EXEC comes. The node executes the others together.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::program::MAX_CALLS;
use kv_protocol::command::queued::Queued;
use kv_protocol::command::received::{Checked, Received};
use kv_protocol::command::span::Span;
use kv_protocol::command::{Call, Program, Watched, position};
use kv_protocol::turn;
use kv_store::acl::Denied;
use kv_store::redis::monitor::Line;
use kv_store::redis::{self, Local, Run, Spec};
use kv_values::budget::{self, Account, Charge};

use super::{Context, Session, note_refusal};
use crate::listener::Connection;
use crate::resp::client::Client;
use crate::resp::decode::{Arguments, Kept};
use crate::resp::encode::Output;
use crate::resp::error_line::ErrorLine;
use crate::resp::pipeline::changes_state;
use crate::resp::reply::Part;
use crate::resp::state::ServerState;

/// The code shows client libraries that the transaction had no effect.
const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";

const OVER_BUDGET: &str = "EXECABORT Transaction discarded because its replies exceed memory_budget.";

/// The reply to MONITOR at EXEC, in the words of Redis.
const NO_MONITOR: &str = "ERR MONITOR isn't allowed for DENY BLOCKING client";

/// With this number of missed keys, every key counts as missed.
const MAX_MISSED: usize = 1024;

/// The commands since MULTI.
#[derive(Default)]
pub(super) struct Transaction {
    /// The row of each command, and the indices of its words in `kept`.
    queued: Vec<(&'static Spec, Span)>,
    kept: Kept,
    /// One of the commands was refused: EXEC executes none of them.
    has_failed: bool,
    /// The refusal was transient.
    was_unavailable: bool,
    /// One of the commands [changes the state](changes_state) of the connection.
    has_change: bool,
    /// The database of the last `SELECT` among the commands.
    database: Option<u8>,
}

/// The commands of a transaction that is executed now.
pub(in crate::resp) struct Taken {
    /// The commands that the node executes.
    pub(in crate::resp) program: Program,
    /// The replies to all of them.
    pub(in crate::resp) parts: Vec<Part>,
    /// What monitoring clients are shown.
    pub(in crate::resp) shown: Vec<Line>,
    /// For `parts` and `shown`.
    pub(in crate::resp) charge: Charge,
}

/// The keys that a client watches, with the revisions that it has seen.
#[derive(Debug, Default)]
pub(in crate::resp) struct Watching {
    keys: BTreeMap<(u8, Bytes), u64>,
    shown: Option<Arc<usize>>,
    bytes: usize,
    /// A WATCH has failed, and the client may not have seen that before its MULTI.
    has_failed: bool,
    /// The hashes of the keys whose WATCH has failed. A transaction with one of them is no other
    /// user of a pooled connection: its client may have overlooked the error.
    missed: BTreeSet<u64>,
    /// A WATCH has got a transient error, which Redis would not have sent. No transaction runs
    /// while one of its keys is missed.
    was_unavailable: bool,
}

impl Watching {
    /// Shows the number of keys in `CLIENT LIST`, until this watch ends.
    pub(in crate::resp) fn show(&mut self, client: &Client) {
        let count = Arc::downgrade(self.shown.insert(Arc::new(self.keys.len())));
        client.shown.lock(|shown| shown.watched = count);
    }

    /// Whether all keys take at most `limit` bytes with those that `words` adds.
    pub(in crate::resp) fn has_room(&self, database: u8, words: Arguments<'_>, limit: usize) -> bool {
        let keys = turn::paced(words.tail(1)).map(|key| (database, Bytes::copy_from_slice(key)));
        let added: usize =
            keys.filter(|name| !self.keys.contains_key(name)).map(|(_, key)| weight(&key)).sum();
        added == 0 || self.bytes + added <= limit
    }

    /// Adds a key. If the client watches it already, the revision that it saw first counts.
    pub(in crate::resp) fn add(&mut self, database: u8, key: &[u8], revision: u64) {
        if self.missed.len() < MAX_MISSED {
            self.missed.remove(&position::hash(key));
        }
        if let Entry::Vacant(name) = self.keys.entry((database, Bytes::copy_from_slice(key))) {
            name.insert(revision);
            self.bytes += weight(key);
        }
    }

    /// Notes a WATCH that is answered with `line`, so that its keys may change unseen.
    pub(in crate::resp) fn fail(&mut self, words: Arguments<'_>, line: &ErrorLine) {
        self.has_failed = true;
        self.was_unavailable |= line.is_transient();
        // A redirected client watches at another node.
        if matches!(line, ErrorLine::Moved(_)) {
            return;
        }
        for key in words.tail(1) {
            if self.missed.len() < MAX_MISSED {
                self.missed.insert(position::hash(key));
            }
        }
    }

    fn has_missed_key_of(&self, words: Arguments<'_>) -> bool {
        let is_missed = |(key, _)| {
            self.missed.len() == MAX_MISSED || self.missed.contains(&position::hash(words.get(key)))
        };
        !self.missed.is_empty()
            && redis::find(&words).is_some_and(|spec| spec.all_keys_of(&words).any(is_missed))
    }

    pub(in crate::resp) fn has_failed(&self) -> bool {
        self.has_failed
    }

    fn lacks_refused_key(&self) -> bool {
        self.was_unavailable && !self.missed.is_empty()
    }

    /// Returns the keys, or the error for an EXEC of the `queued` commands.
    fn into_keys<'a>(
        self,
        mut queued: impl Iterator<Item = Arguments<'a>>,
    ) -> Result<Vec<Watched>, &'static str> {
        if self.has_failed || self.lacks_refused_key() || queued.any(|words| self.has_missed_key_of(words)) {
            return Err("EXECABORT Transaction discarded because WATCH has failed.");
        }
        Ok(self
            .keys
            .into_iter()
            .map(|((database, key), revision)| Watched { database, key, revision })
            .collect())
    }
}

/// What a watched key takes in memory, about.
fn weight(key: &[u8]) -> usize {
    key.len() + 64
}

pub(super) fn multi(context: &mut Context<'_>) {
    if context.session.transaction.is_some() {
        return context.out.error("ERR MULTI calls can not be nested");
    }
    context.session.transaction = Some(Transaction::default());
    context.out.ok();
}

pub(super) fn discard(context: &mut Context<'_>) {
    if context.session.transaction.is_none() {
        return context.out.error("ERR DISCARD without MULTI");
    }
    context.session.transaction = None;
    context.session.forget_transaction();
    context.out.ok();
}

pub(super) fn unwatch(context: &mut Context<'_>) {
    context.session.watched = Watching::default();
    context.out.ok();
}

impl Session {
    pub(in crate::resp) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Checks a request in the database in which it will run. In a transaction, a queued `SELECT`
    /// counts.
    #[inline(always)]
    pub(in crate::resp) fn check_rights(&self, words: Arguments<'_>) -> Result<(), Denied> {
        if self.login.is_free() {
            return Ok(());
        }
        let queued = self.transaction.as_ref().and_then(|it| it.database);
        self.login.check(queued.unwrap_or(self.database), &words)
    }

    /// How many commands wait for EXEC; `None` outside of a transaction.
    pub(super) fn queued(&self) -> Option<usize> {
        self.transaction.as_ref().map(|transaction| transaction.queued.len())
    }

    /// The memory of the commands that wait for EXEC, and of the watched keys.
    pub(in crate::resp) fn transaction_bytes(&self) -> usize {
        self.watched.bytes
            + self
                .transaction
                .as_ref()
                .map_or(0, |it| it.kept.bytes() + it.queued.len() * size_of::<Received>())
    }

    /// Whether one of the commands that wait for EXEC has a row that `fits`.
    pub(in crate::resp) fn has_queued(&self, fits: impl Fn(&Spec) -> bool) -> bool {
        self.transaction.iter().flat_map(|it| &it.queued).any(|(spec, _)| fits(spec))
    }

    /// Whether the open transaction would [change the state](changes_state) of the connection.
    pub(in crate::resp) fn has_queued_change(&self) -> bool {
        self.transaction.as_ref().is_some_and(|it| it.has_change)
    }

    /// Keeps a command for EXEC. All of them together take at most `limit` bytes.
    pub(in crate::resp) fn queue(
        &mut self,
        spec: &'static Spec,
        words: Arguments<'_>,
        limit: usize,
        databases: u8,
    ) -> Result<(), &'static str> {
        let transaction = self.transaction.as_mut().expect("only a transaction queues commands");
        if matches!(spec.run, Run::Local(Local::Select)) {
            let number = redis::parse_integer(words.get(1)).and_then(|number| u8::try_from(number).ok());
            transaction.database = number.filter(|number| *number < databases).or(transaction.database);
        }
        transaction.has_change |= changes_state(spec);
        if transaction.has_failed {
            // It will not be executed, so nothing is kept.
            return Ok(());
        }
        if transaction.kept.bytes_with(words) > limit.min(Kept::MAX_BYTES)
            || transaction.queued.len() >= MAX_CALLS
        {
            self.fail_transaction();
            return Err("ERR transaction exceeds the maximum allowed size");
        }
        transaction.queued.push((spec, transaction.kept.push(words)));
        Ok(())
    }

    /// Ends the transaction without executing it.
    pub(in crate::resp) fn forget_transaction(&mut self) {
        self.transaction = None;
        self.watched = Watching::default();
    }

    /// Confines a failed WATCH to its keys at the end of its pipeline, unless a transaction has
    /// begun. The client sees the error before its next MULTI, which may come from another user of
    /// a pool.
    pub(in crate::resp) fn forget_failed_watch(&mut self) {
        self.watched.has_failed &= self.transaction.is_some();
    }

    /// A command was refused: if it belongs to a transaction, EXEC will execute nothing.
    pub(in crate::resp) fn fail_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.has_failed = true;
            transaction.was_unavailable |= self.pipeline.failure().is_some();
            transaction.queued = Vec::new();
            transaction.kept = Kept::default();
        }
    }

    /// Ends the transaction: gives what the node has to execute, and how to make the reply. The
    /// connection executes its own commands at once.
    ///
    /// # Errors
    /// The error that EXEC gets.
    pub(in crate::resp) fn take_transaction(
        &mut self,
        server: &Arc<ServerState>,
        connection: &Connection<Client>,
        account: &Account,
    ) -> Result<Taken, &'static str> {
        let transaction = self.transaction.take().ok_or("ERR EXEC without MULTI")?;
        let watched = std::mem::take(&mut self.watched);
        if transaction.has_change && (transaction.was_unavailable || watched.lacks_refused_key()) {
            self.pipeline.miss_change();
        }
        if transaction.has_failed {
            return Err(DISCARDED);
        }
        let input = transaction.kept.into_input();
        let watched =
            watched.into_keys(transaction.queued.iter().map(|(_, span)| Arguments::of(&input, *span)))?;
        let is_monitored = server.monitors.are_there();
        let mut shown = Vec::new();
        let mut commands = Vec::with_capacity(transaction.queued.len());
        let mut parts = Vec::with_capacity(transaction.queued.len());
        let mut charge = account.charge(budget::Part::Replies);
        let mut bytes = 0;
        for (spec, span) in transaction.queued {
            let words = Arguments::of(&input, span);
            let refusal =
                match (self.login.check(self.database, &words), spec.check_reserved(self.database, &words)) {
                    (Ok(()), Ok(())) if matches!(spec.run, Run::Local(Local::Monitor)) => {
                        Some(NO_MONITOR.to_owned())
                    }
                    (Ok(()), Ok(())) => None,
                    (Ok(()), Err(error)) => Some(error.to_owned()),
                    (Err(denied), _) => {
                        note_refusal(server, connection, "multi", &self.login, &denied);
                        Some(refusal_at_exec(&denied))
                    }
                };
            if let Some(error) = refusal {
                let mut out = Output::new();
                out.error(&error);
                parts.push(Part::Here(Box::new(out)));
                continue;
            }
            if let Run::Local(_) | Run::Plain(_) = spec.run {
                let mut out = Output::new();
                self.is_in_exec = true;
                super::execute(
                    &mut Context { server, connection, session: self, out: &mut out },
                    spec,
                    words,
                );
                self.is_in_exec = false;
                bytes += out.len();
                parts.push(Part::Here(Box::new(out)));
            } else {
                self.note_reads(server, connection.id, spec, words);
                let command = Checked::new(&input, span, self.database, spec.id, spec.request_flags());
                commands.push(Received::new(input.clone(), command));
                parts.push(Part::OfProgram(spec));
            }
            if is_monitored {
                shown.extend(
                    Line::new(self.database, &connection.peer, &words).inspect(|it| bytes += it.bytes()),
                );
            }
            charge.set(bytes);
            if account.is_evicted() {
                return Err(OVER_BUDGET);
            }
        }
        let program = self.login.limit(Program::Queued(Arc::new(Queued::new(watched, commands))));
        Ok(Taken { program, parts, shown, charge })
    }
}

/// The reply to a command that was allowed when it was queued.
fn refusal_at_exec(denied: &Denied) -> String {
    let reason = match denied {
        Denied::Database { .. } => "no permission to access the database",
        Denied::Command(_) => "no permission to execute the command or subcommand",
        Denied::Channel(_) => "no permission to access one of the channels used as arguments",
        Denied::Key(_) => "no permission to touch the specified keys",
    };
    format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: {reason}"
    )
}

/// A command for the state machine.
pub(in crate::resp) fn call(database: u8, words: Arguments<'_>) -> Call {
    Call { database, words: words.keep().collect() }
}
