//! Whether a client may make a request: the command, its words, and the rights of the user.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::reserved::{self, PAUSE_ALL_SETTING, PAUSE_END_SETTING, RESERVED_DATABASE};
use kv_protocol::command::{Call, Error, Program, Refusal, Reply};
use kv_store::acl::Directory;
use kv_store::redis::spec::{
    ALLOW_BUSY, DIAGNOSTIC, INTERNAL, LOADING, NO_AUTH, READONLY, SKIP_MONITOR, WRITE,
};
use kv_store::redis::{self, Acl, Client, Cluster, Config, Local, Run, Spec};

use super::{ClientConnection, Disconnected};
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::ports::PortKind;
use crate::resp::settings::Setting;
use crate::resp::{access, local};

/// What a connection has seen of the node when it has last followed the users.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct UsersView {
    /// `Access::user_changes`, or `None` before the first batch of the connection.
    changes: Option<u64>,
    is_current: bool,
}

impl ClientConnection<'_> {
    /// Takes over what has changed about the users. Called before a batch, after each wait within
    /// one, and after a lasting state has begun, which the revoker may have missed.
    #[inline(always)]
    pub(super) fn follow_users(&mut self) -> Result<(), Disconnected> {
        let is_current = self.server.node.knows_users();
        let view = UsersView { changes: Some(self.server.access.user_changes()), is_current };
        let former = std::mem::replace(&mut self.users_view, view);
        self.has_newest_users = is_current;
        if former == view && is_current { Ok(()) } else { self.follow_own_user() }
    }

    /// Follows the users if they have changed. Returns whether the client may have lost a right.
    #[inline(never)]
    pub(super) fn follow_changes(&mut self) -> Result<bool, Disconnected> {
        if self.users_view.changes == Some(self.server.access.user_changes()) {
            return Ok(false);
        }
        let earlier = self.session.login.clone();
        self.follow_users()?;
        Ok(!self.session.login.is_free() && !self.session.login.has_rights_of(&earlier))
    }

    #[cold]
    fn follow_own_user(&mut self) -> Result<(), Disconnected> {
        if let Some(since) = self.waits_since.take() {
            drop(self.session.pipeline.deadline_from(since, &self.server.timeouts));
        }
        // Before the users are read, because the node may catch up in between.
        self.knew_users = self.server.access.knew_users();
        self.server.revoker.enforce();
        self.server.follow_pause();
        let users = self.server.access.users();
        let is_there = self.session.follow_users(self.connection, &users, self.has_newest_users);
        // Redis ends the connections of a user that is deleted, too.
        if is_there && !self.connection.has_left() { Ok(()) } else { Err(Disconnected) }
    }

    /// Checks a planned program again, because the rights of its user have changed since.
    /// Returns the program as the node gets it now, or the error.
    #[cold]
    pub(super) fn permit_again(&self, program: &Program) -> Result<Program, String> {
        let login = &self.session.login;
        let Err(denied) =
            program.calls().iter().try_for_each(|call| login.check(call.database, &&call.words[..]))
        else {
            return Ok(login.limit(program.clone()));
        };
        local::note_refusal(self.server, self.connection, "toplevel", login, &denied);
        Err(format!("NOPERM {}", denied.reason(&login.name)))
    }

    /// The row of a command, or the error for one that this port lacks or that has wrong words.
    #[inline(always)]
    pub(super) fn find(&self, words: Arguments<'_>) -> Result<&'static Spec, String> {
        let Some(spec) = redis::find(&words).filter(|spec| !spec.has(INTERNAL) && self.knows(spec)) else {
            self.server.metrics.unknown.increment();
            return Err(unknown_command(words));
        };
        if let Err(failure) = spec.check(&words) {
            self.server.metrics.requests[spec.command_id].increment();
            return Err(failure.0.into_owned());
        }
        Ok(spec)
    }

    /// Checks whether the client may make a request.
    pub(super) fn permit(&mut self, spec: &'static Spec, words: Arguments<'_>) -> Result<(), ErrorLine> {
        if self.session.is_listening()
            && !matches!(
                spec.run,
                Run::Local(Local::Subscribe(_) | Local::Unsubscribe(_) | Local::Quit | Local::Reset)
            )
            && spec.name != "ping"
        {
            let allowed =
                "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
            return Err(format!("ERR Can't execute '{}': {allowed}", spec.name).into());
        }
        if self.session.pipeline.failure().is_some() && self.is_skipped(spec) {
            return Err(Error::refused(Refusal::Skipped).into());
        }
        if spec.has(NO_AUTH) {
            return Ok(());
        }
        if !self.has_newest_users && !self.knew_users && !self.session.login.is_known() {
            self.identify(spec, words)?;
        }
        if self.is_stranger() {
            return Err(access::NO_AUTH.into());
        }
        if self.server.lifecycle.is_loading() && !spec.has(LOADING) {
            return Err(access::LOADING);
        }
        self.check_identity(spec, words)?;
        let is_ready = self.has_newest_users && self.session.pipeline.failure().is_none();
        if !is_ready && self.needs_newest_users(spec) {
            self.fetch_users(spec, words)?;
        }
        if !self.server.pause.is_known() && matches!(spec.run, Run::Read(_) | Run::Write(_)) {
            let checked = self.check_missed_pause();
            checked.map_err(|error| self.error_line(words, &error))?;
        }
        self.check_busy(spec)?;
        spec.check_reserved(self.session.database, &words)?;
        self.session.check_rights(words).map_err(|denied| {
            let context = if self.session.is_in_transaction() { "multi" } else { "toplevel" };
            local::note_refusal(self.server, self.connection, context, &self.session.login, &denied);
            format!("NOPERM {}", denied.reason(&self.session.login.name))
        })?;
        if self.session.is_in_transaction()
            && let Some(error) = spec.refusal_in_multi()
        {
            return Err(error.into());
        }
        if self.session.is_monitor && spec.has(READONLY | WRITE | SKIP_MONITOR) {
            return Err("ERR Replica can't interact with the keyspace".into());
        }
        if matches!(spec.run, Run::Plain(_)) && spec.name == "ping" {
            return self.check_ping();
        }
        Ok(())
    }

    /// Finds out whether the client has to log in, at a node that has not caught up yet.
    /// Without a leader, it lets the requests pass that grant nothing.
    #[cold]
    fn identify(&mut self, spec: &Spec, words: Arguments<'_>) -> Result<(), ErrorLine> {
        if self.needs_newest_users(spec) {
            return self.fetch_users(spec, words);
        }
        let access = &self.server.access;
        let deadline = self.session.pipeline.deadline(&self.server.timeouts).ok();
        let users = match deadline.map(|deadline| deadline.min(access.login_deadline())) {
            None => None,
            // It is refused either way, so it may as well wait for the true reason.
            Some(deadline) if self.is_stranger() => access.users_for_login(deadline).ok(),
            _ if !self.server.node.reaches_leader() => None,
            Some(deadline) => access.newest_users(deadline).ok(),
        };
        match users {
            Some(users) => self.take_users(&users),
            None if self.is_stranger() => Err(access::NOT_READY),
            None => Ok(()),
        }
    }

    /// Gets the users from the leader, for the rest of the batch.
    #[cold]
    fn fetch_users(&mut self, spec: &Spec, words: Arguments<'_>) -> Result<(), ErrorLine> {
        let users = self.await_users().map_err(|error| {
            self.session.pipeline.note(Some(&error));
            self.server.metrics.requests[spec.command_id].increment();
            self.error_line(words, &error)
        })?;
        self.take_users(&users)
    }

    /// Refuses a request if the leader has a pause of all commands that this node has yet to apply.
    #[cold]
    fn check_missed_pause(&mut self) -> Result<(), Error> {
        if !self.server.node.reaches_leader() {
            return Ok(());
        }
        let deadline = self.session.pipeline.deadline(&self.server.timeouts)?;
        let mark = |name: &str| -> Result<u128, Error> {
            let words = vec!["GET".into(), reserved::key(reserved::SETTING, name.as_bytes())];
            let program = Program::Single(Call { database: RESERVED_DATABASE, words });
            // This node has not applied its log, whatever keeps the leader from answering.
            let reply = self.server.node.run_in(None, program, deadline);
            let Reply::Bulk(value) = reply.map_err(|_| Error::refused(Refusal::Starting))? else {
                return Ok(0);
            };
            Ok(str::from_utf8(&value).ok().and_then(|text| text.parse().ok()).unwrap_or(0))
        };
        if mark(PAUSE_ALL_SETTING)? == 1 && mark(PAUSE_END_SETTING)? > unix_time().as_millis() {
            return Err(Error::refused(Refusal::Starting));
        }
        self.server.pause.note_known();
        Ok(())
    }

    fn take_users(&mut self, users: &Arc<Directory>) -> Result<(), ErrorLine> {
        let is_there = self.session.follow_users(self.connection, users, true);
        self.session.quit |= !is_there;
        self.has_newest_users = true;
        if is_there && !self.is_stranger() { Ok(()) } else { Err(access::NO_AUTH.into()) }
    }

    /// Refuses `PING` while commands on keys get `LOADING`, because probes rely on that. A Sentinel
    /// has no keys, and a transaction gets the refusal at its `EXEC`.
    #[inline(never)]
    fn check_ping(&self) -> Result<(), ErrorLine> {
        let is_exempt = self.session.is_in_transaction()
            || self.server.ports.kind(self.connection.local.port()) == PortKind::Sentinel;
        if is_exempt || !self.server.node.is_starting() {
            return Ok(());
        }
        // A probe that does its job is no failed request, so no metric counts it.
        Err(Error::refused(Refusal::Starting).into())
    }

    /// Whether nothing outside the session speaks against a row that was [permitted](Self::permit).
    #[inline(always)]
    pub(super) fn is_still_permitted(&self) -> bool {
        self.has_newest_users
            && self.session.pipeline.failure().is_none()
            && !self.is_stranger()
            && !self.server.lifecycle.is_loading()
            && self.busy_script().is_none()
            && !self.is_cluster_replica()
    }

    /// Asks the leader for the users, because this node may lack changes of them. The request
    /// gets what is left of the deadline.
    fn await_users(&mut self) -> Result<Arc<Directory>, Error> {
        let began = time::now();
        let users =
            self.server.access.newest_users(self.session.pipeline.deadline(&self.server.timeouts)?)?;
        if self.has_left_since(began) { Err(Error::refused(Refusal::NoLeader)) } else { Ok(users) }
    }

    /// Refuses a request while a script runs beyond `busy-reply-threshold`.
    fn check_busy(&self, spec: &Spec) -> Result<(), ErrorLine> {
        let Some(is_function) = self.busy_script() else { return Ok(()) };
        let (kill, other) =
            if is_function { ("FUNCTION", "script|kill") } else { ("SCRIPT", "function|kill") };
        if spec.has(ALLOW_BUSY) && spec.name != other {
            return Ok(());
        }
        let text = format!("BUSY Redis is busy running a script. You can only call {kill} KILL.");
        Err(ErrorLine::Transient(text.into()))
    }

    /// If a script runs beyond `busy-reply-threshold`: whether it is a function.
    #[inline(always)]
    fn busy_script(&self) -> Option<bool> {
        let threshold = Some(self.server.settings.get(Setting::BusyThreshold) as u64).filter(|it| *it > 0)?;
        self.server.node.slow_script(Duration::from_millis(threshold))
    }

    /// Whether a request must be judged by the users of the cluster, and not by those of a node
    /// that is behind. What the connection answers itself works without them, unless it shows or
    /// changes what belongs to others.
    fn needs_newest_users(&self, spec: &Spec) -> bool {
        // Without a leader, a node that has known the users goes on with them.
        let may_be_outdated = || {
            let has_leader = self.server.node.reaches_leader();
            !self.knew_users || (!self.has_newest_users && has_leader)
        };
        match spec.run {
            // These wait for a leader, so the users of a node without one must not decide.
            Run::Local(
                Local::Subscribe(_)
                | Local::Changes
                | Local::Cluster(Cluster::CountKeys | Cluster::GetKeys)
                | Local::Config(Config::Set)
                | Local::Acl(Acl::SetUser | Acl::DelUser | Acl::List | Acl::Users | Acl::GetUser | Acl::DryRun),
            ) => true,
            Run::Local(Local::Client(Client::Tracking)) => may_be_outdated(),
            Run::Local(_) | Run::Plain(_) => {
                !spec.has(DIAGNOSTIC) && spec.is_in("dangerous") && may_be_outdated()
            }
            // Nothing but this node's own state can answer it, and that is as old as its users.
            Run::Read(_) if self.session.local_reads.is_some() && self.knew_users => {
                self.server.node.reaches_leader()
            }
            _ => true,
        }
    }
}

/// Redis' words for a command that is not there. Clients look for "unknown command" to learn what a
/// server can do.
fn unknown_command(words: Arguments<'_>) -> String {
    const SHOWN: usize = 128;
    // Redis shows words as C strings: they end with the first zero.
    let show = |word: &[u8]| {
        let word = word.split(|byte| *byte == 0).next().unwrap_or_default();
        String::from_utf8_lossy(&word[..word.len().min(SHOWN)]).into_owned()
    };
    let mut message = format!("ERR unknown command '{}'", show(words.get(0)));
    if words.len() > 1 {
        message.push_str(", with args beginning with: ");
    }
    let mut left = SHOWN;
    for word in words.tail(1) {
        if left == 0 {
            break;
        }
        let word = &word[..word.len().min(left)];
        left -= word.len().max(1);
        message.push_str(&format!("'{}' ", show(word)));
    }
    message
}
