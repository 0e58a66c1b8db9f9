//! Brings the password of the configuration into the users, which alone decide who may log in.
//!
//! | the password of this node's configuration | what happens |
//! |---|---|
//! | is edited, and `default` has never had it | It replaces the passwords of `default` on all nodes. |
//! | is edited, and `default` has it or has had it | Nothing: each password applies once. |
//! | was edited while the node was down, and the cluster took another one meanwhile | Nothing: the other may be the later one. |
//! | is removed | Nothing: only a command opens a store. |
//! | is unchanged, or the directory is new | The leader records it, if the cluster has recorded none. |
//!
//! The node also reports to the others of its machine whether `default` needs a password.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::{offload, time};
use kv_process::background::Job;
use kv_process::runtime::date::unix_time;
use kv_process::runtime::spawn_for;
use kv_protocol::slots::FIRST_SHARD;
use kv_store::acl::{Directory, record};

use super::applied::{Applied, NONE, fingerprint};
use super::users::Auth;
use crate::group::RequestOptions;

/// Pause between two looks at the users.
const PERIOD: Duration = Duration::from_secs(1);

/// Pause between two looks while the node waits for the users.
const SHORT_PERIOD: Duration = Duration::from_millis(10);

/// Pause between two looks while the node doubts its copy of the users.
const DOUBT_PERIOD: Duration = Duration::from_millis(100);

/// How long the change of the users may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The instance of [`Job::Reload`] that reports an edit without effect.
const REFUSED_EDIT_JOB: u64 = 2;

const REFUSED_EDIT: &str = "the edited password of the configuration is not in force, because the cluster has \
    replaced it, or has taken another one while this node was down: use that of the other nodes, or a new one";

/// Whether a command has stored `nopass` for `default`, which a configured password overrides.
pub(super) fn has_stored_nopass(users: &Directory) -> bool {
    let default = users.default_user();
    // Only a configured password hides it.
    match default.follows_conf() && !default.takes_any_password() {
        true => record::is_open(Some(&users.record()), true).unwrap_or(false),
        false => default.is_open() && !default.follows_conf(),
    }
}

/// A node's password, as it would bring it into the users.
struct Proposal<'a> {
    /// The fingerprint of the password.
    own: &'a str,
    applied: &'a Applied,
    /// The node has seen the edit while it was running.
    is_live: bool,
    /// An unchanged password may become the first that the cluster records.
    may_record: bool,
}

impl Proposal<'_> {
    fn is_edit(&self) -> bool {
        self.own != self.applied.own
    }

    /// Returns the users with the password, or `None` if they stay as they are.
    fn apply(&self, users: &Directory) -> Result<Option<Directory>, String> {
        let configured = users.configured_password();
        let follows_conf = users.default_user().follows_conf();
        let is_new = !users.has_had(self.own);
        let is_due = if self.own == NONE {
            false
        } else if self.is_edit() {
            let seen = self.applied.recorded.as_deref().filter(|seen| *seen != NONE);
            let is_overtaken = seen.zip(configured).is_some_and(|(seen, now)| seen != now);
            is_new && (self.is_live || !is_overtaken)
        } else {
            self.may_record && configured.is_none() && (is_new || !follows_conf) && !has_stored_nopass(users)
        };
        let former = Some(&self.applied.own[..]).filter(|former| *former != NONE);
        let replaces = self.is_edit() || follows_conf;
        is_due.then(|| users.configure(self.own, former, replaces, unix_time())).transpose()
    }
}

impl Auth {
    pub fn start(self: &Arc<Self>) {
        if !self.group.config.is_witness || self.is_turning_secret_on_or_off() {
            spawn_for(self, "follow-password", |it| it.follow_password());
        }
    }

    /// Whether the node admits strangers, although its peers may be on other machines and log in.
    fn is_turning_secret_on_or_off(&self) -> bool {
        self.of_machine.is_some() && !self.configured_secret().reveal().is_empty()
    }

    /// Returns when the node stops.
    fn follow_password(&self) {
        let turn = self.applying.lock();
        self.keep_applied(&self.applied.lock(|it| it.clone()));
        drop(turn);
        let mut marked = None;
        let mut reported = None;
        while !self.group.is_stopping() {
            if !self.group.config.is_witness && self.group.knows_users() {
                if let Err(error) = self.apply_password() {
                    tracing::warn!(target: "kvserver::auth", error, "cannot apply the password yet");
                }
                if self.doubts_shared_users() {
                    // After a failure, the next look or a login tries again.
                    let _ = self.current_users(self.group.call_deadline(TIMEOUT));
                }
                let users = self.known_users();
                let difference = self.difference(&users);
                if let Some(difference) = difference.filter(|_| reported != difference) {
                    tracing::warn!(target: "kvserver::auth", "{difference}");
                }
                reported = difference;
                let is_open = users.default_user().is_open();
                if !self.may_lack_shared_users() && marked.replace(is_open) != Some(is_open) {
                    self.note_users(&users);
                }
            } else if self.is_turning_secret_on_or_off()
                && self.has_other_leader()
                && let Ok(users) = self.users_for_login()
            {
                // No other node of this machine may know the users.
                self.note_users(&users);
            }
            let waits = marked.is_none() && self.has_conf_password() && !self.is_turning_secret_on_or_off();
            let period = if waits { SHORT_PERIOD } else { PERIOD };
            self.group.stop.tick(if self.doubts_shared_users() { DOUBT_PERIOD } else { period });
        }
    }

    /// Says how the password of the configuration differs from those of `default`.
    fn difference(&self, users: &Directory) -> Option<&'static str> {
        let own = fingerprint(&self.conf_password());
        if own == NONE {
            users.configured_password().map(|_| {
                "the configuration has no password, and the user default keeps that of the cluster: ACL SETUSER \
                 default nopass opens the store"
            })
        } else {
            (!users.default_user().passwords().contains(&own)).then_some(
                "the user default does not accept the password of the configuration, because the cluster has \
                 another one",
            )
        }
    }

    /// The caller holds `applying`, so that no older state overwrites this one.
    fn keep_applied(&self, applied: &Applied) {
        if let Some(Err(error)) = self.directory.as_ref().map(|path| offload(|| applied.write(path))) {
            tracing::warn!(target: "kvserver::auth", %error, "cannot record the password in the data directory");
        }
    }

    /// Whether the configuration has another password than the one that the node has applied.
    pub fn has_new_password(&self) -> bool {
        let own = fingerprint(&self.conf_password());
        !self.group.config.is_witness && self.applied.lock(|applied| applied.own != own)
    }

    /// Brings the password of the configuration into the users, if it is due.
    ///
    /// # Errors
    /// The users cannot be read or changed now.
    pub fn apply_password(&self) -> Result<(), String> {
        // A node that has been away may have an old file, and does not lead at its return.
        self.settle_password(
            self.group.leads() && self.is_in_first_shard(),
            self.group.call_deadline(TIMEOUT),
        )
    }

    /// As [`Auth::apply_password`], but also a follower records the first password. Afterwards, the
    /// store stays closed without the configuration.
    ///
    /// # Errors
    /// The users cannot be read or changed now.
    pub fn record_password(&self) -> Result<(), String> {
        self.settle_password(true, self.group.call_deadline(TIMEOUT))
    }

    /// Applies an edited password, so that the users which decide a login have it. After a failure
    /// the cluster still has the former one, and the node is not ready.
    pub fn apply_edit(&self, deadline: Instant) {
        if self.has_new_password() {
            let _ = self.settle_password(false, deadline);
        }
    }

    fn settle_password(&self, may_record: bool, deadline: Instant) -> Result<(), String> {
        if self.group.config.is_witness {
            return Ok(());
        }
        let _turn = self.applying.lock_until(deadline).ok_or("an earlier attempt has not ended")?;
        let password = self.conf_password();
        let own = fingerprint(&password);
        let applied = self.applied.lock(|it| it.clone());
        let is_live = self.password_changes.load(Ordering::SeqCst) > 0;
        let proposal = Proposal { own: &own, applied: &applied, is_live, may_record };
        let mut users = match proposal.is_edit() || !self.group.knows_users() {
            true => self.leaders_users(deadline).map_err(|error| error.to_string())?,
            false => self.known_users(),
        };
        if proposal.apply(&users)?.is_some() {
            if users.configured_password().is_none() && users.default_user().follows_conf() {
                self.check_closing()?;
            }
            let options = RequestOptions::until(deadline);
            let run = |program| match self.group.store.routes() {
                None => self.dispatcher.execute_first(&[program], options).remove(0),
                Some(_) => self.dispatcher.execute_in(FIRST_SHARD, &[program], options).remove(0),
            };
            let edit = |users: &Directory| Ok((proposal.apply(users)?, ()));
            users = record::change(run, &password, Some(&users), edit).map_err(|error| error.to_string())?.0;
            tracing::info!(target: "kvserver::auth", "the cluster has recorded the password of the configuration");
        }
        if proposal.is_edit() {
            // Logins trust the users of this node again as soon as the edit counts as applied.
            while self.group.knows_users() && !self.known_users().is_since(&users) && time::now() < deadline {
                time::sleep(SHORT_PERIOD);
            }
        }
        let is_refused =
            own != NONE && users.configured_password() != Some(&own) && !users.default_user().admits(&own);
        if proposal.is_edit() || !is_refused {
            let reason = is_refused.then(|| REFUSED_EDIT.to_owned());
            self.group.failures.set_for(Job::Reload, REFUSED_EDIT_JOB, reason);
        }
        let recorded = match users.configured_password() {
            Some(configured) => Some(configured),
            None if users.default_user().follows_conf() && !has_stored_nopass(&users) => None,
            None => Some(NONE),
        };
        let recorded = recorded.map(str::to_owned).or_else(|| applied.recorded.clone());
        let settled = Applied { own: own.clone(), recorded };
        if settled != applied {
            self.keep_applied(&settled);
            self.applied.lock(|it| *it = settled);
        }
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

#[cfg(test)]
mod tests {
    use kv_config::Password;
    use kv_store::acl::hash;

    use super::*;

    /// The password of a cluster that has gone from `a` to `b`, after the start of a node.
    fn after_start(own: &str, former: &str, seen: Option<&str>) -> &'static str {
        let hash = |password: &str| hash(password.as_bytes());
        let users = record::parse(None, &Password::default()).unwrap();
        let users = users.configure(&hash("b"), Some(&hash("a")), true, Duration::ZERO).unwrap();
        let applied = Applied { own: hash(former), recorded: seen.map(hash) };
        let proposal = Proposal { own: &hash(own), applied: &applied, is_live: false, may_record: true };
        let users = proposal.apply(&users).unwrap().unwrap_or(users);
        ["a", "b", "c"].into_iter().find(|it| users.default_user().passwords() == [hash(it)]).unwrap()
    }

    #[test]
    fn only_an_edit_that_is_certainly_the_latest_replaces_the_password() {
        assert_eq!(after_start("c", "b", Some("b")), "c");
        assert_eq!(after_start("a", "b", Some("b")), "b", "it was replaced");
        assert_eq!(after_start("c", "a", Some("a")), "b", "the node has missed a change");
        assert_eq!(after_start("c", "c", None), "b", "the directory is new");
    }
}
