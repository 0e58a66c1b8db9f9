//! Applies a changed password of the configuration, and reports to the other nodes of the machine
//! whether `default` needs a password.
//!
//! `default` has the password of the configuration until `ACL SETUSER` changes its passwords. The
//! later change wins: a node that finds another password in its configuration than the last time
//! makes `default` follow the configuration again.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::offload;
use kv_config::Password;
use kv_process::durable;
use kv_process::runtime::date::unix_time;
use kv_process::runtime::spawn_for;
use kv_protocol::slots::FIRST_SHARD;
use kv_store::acl::{DEFAULT, Directory, hash, record};

use super::users::Auth;
use crate::group::RequestOptions;

/// Pause between two looks at the users.
const PERIOD: Duration = Duration::from_secs(1);

/// How long the change of the users may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns what stands for `password` in the file of the applied password.
pub(super) fn fingerprint(password: &Password) -> String {
    password.reveal().map_or("none".to_owned(), |password| hash(password.as_bytes()))
}

/// Whether a command has stored `nopass` for `default`, which a configured password overrides.
pub(super) fn has_stored_nopass(users: &Directory) -> bool {
    record::is_open(Some(&users.record()), true).unwrap_or(false)
}

impl Auth {
    pub fn start(self: &Arc<Self>) {
        if !self.group.config.is_witness {
            spawn_for(self, "follow-password", |it| it.follow_password());
        }
    }

    /// Returns when the node stops.
    fn follow_password(&self) {
        let mut marked = None;
        let mut is_first_look = true;
        while !self.group.is_stopping() {
            if self.applied_password.lock(|it| it.is_none()) {
                self.read_applied_password();
            }
            if self.group.knows_users() {
                if let Err(error) = self.apply_password() {
                    tracing::warn!(target: "kvserver::auth", error, "cannot apply the changed password yet");
                }
                let users = self.known_users();
                if std::mem::take(&mut is_first_look) {
                    self.report_replaced_password(&users);
                }
                let is_open = users.default_user().is_open();
                if marked.replace(is_open) != Some(is_open) {
                    self.note_users(&users);
                }
            }
            self.group.stop.tick(PERIOD);
        }
    }

    fn report_replaced_password(&self, users: &Directory) {
        let password = self.conf_password();
        if password.reveal().is_some_and(|it| users.log_in(DEFAULT, it.as_bytes()).is_none()) {
            tracing::warn!(
                target: "kvserver::auth",
                "the user default does not accept the password of the configuration, because ACL SETUSER has changed it"
            );
        }
    }

    /// Without the file, the password counts as applied.
    fn read_applied_password(&self) {
        let current = fingerprint(&self.conf_password());
        let stored =
            self.applied_file.as_ref().and_then(|path| offload(|| std::fs::read_to_string(path)).ok());
        if stored.is_none() {
            self.keep_applied_password(&current);
        }
        self.applied_password.lock(|it| *it = Some(stored.unwrap_or(current)));
    }

    fn keep_applied_password(&self, fingerprint: &str) {
        if let Some(Err(error)) =
            self.applied_file.as_ref().map(|path| offload(|| durable::replace(path, fingerprint)))
        {
            tracing::warn!(target: "kvserver::auth", %error, "cannot record the password in the data directory");
        }
    }

    /// Whether the configuration has another password than the one that the node has applied.
    pub fn has_new_password(&self) -> bool {
        let applied = self.applied_password.lock(|it| it.clone());
        applied.is_some_and(|applied| applied != fingerprint(&self.conf_password()))
    }

    /// Gives `default` the password of the configuration, if that has changed. A password that is
    /// removed from the configuration leaves those of `ACL SETUSER` in force.
    ///
    /// # Errors
    /// The users cannot be read or changed now.
    pub fn apply_password(&self) -> Result<(), String> {
        let _turn = self.applying.lock();
        if !self.has_new_password() {
            return Ok(());
        }
        let password = self.conf_password();
        let deadline = self.group.call_deadline(TIMEOUT);
        let users = self.current_users(deadline).map_err(|error| error.to_string())?;
        if password.reveal().is_some() && (!users.default_user().follows_conf() || has_stored_nopass(&users))
        {
            let options = RequestOptions::until(deadline);
            let run = |program| match self.group.store.routes() {
                None => self.dispatcher.execute_first(&[program], options).remove(0),
                Some(_) => self.dispatcher.execute_in(FIRST_SHARD, &[program], options).remove(0),
            };
            let edit = |users: &Directory| Ok((Some(users.following_conf(unix_time())), ()));
            record::change(run, &password, Some(&users), edit).map_err(|error| error.to_string())?;
            tracing::info!(target: "kvserver::auth", "the changed password replaces those of the user default");
        }
        let applied = fingerprint(&password);
        self.keep_applied_password(&applied);
        self.applied_password.lock(|it| *it = Some(applied));
        Ok(())
    }

    /// Reports to the other nodes of this machine whether `default` needs a password among `users`.
    pub fn note_users(&self, users: &Directory) {
        let needs_password = !users.default_user().is_open();
        let outdated = self.of_machine.as_ref().filter(|it| it.is_marked() != needs_password);
        if let Some(Err(error)) = outdated.map(|it| offload(|| it.mark(needs_password))) {
            tracing::warn!(target: "kvserver::auth", %error, "cannot record whether the user default needs a password");
        }
    }
}
