//! Who may use the Redis port, and what each client may do there.
//!
//! A connection acts for a user ([`Login`]). It follows the changes of the users as this node
//! applies them, or learns them from the leader. A node that has not caught up with the others
//! since its start does not know them all; then the leader is asked.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::time;
use kv_config::Password;
use kv_protocol::command::{Error, Program, Refusal};
use kv_store::acl::{Cache, DEFAULT, Denied, Directory, User, record};
use kv_store::redis::{self, AsWords};

use super::config::Timeouts;
use super::decode::Limits;
use super::denials::Denials;
use super::pipeline::Pipeline;
use crate::api::NodeApi;

/// What the client of another machine gets in protected mode. Redis' error begins in the same
/// way.
const DENIED: &str = "DENIED kvserver is running in protected mode because no password is set. Clients of other machines are refused. Set password or password_file in the configuration file, use TLS with tls_clients=all, or set protected_mode=off if all who reach this port may read and write.";

/// What it gets while the node does not know whether a password is set.
const NOT_READY: &str = "LOADING kvserver is starting: this node does not know the users yet, and no other node reports them. Try again later.";

/// What clients get until a node that runs as `redis-server` has its users and its keys.
pub(super) const LOADING: &str = "LOADING Redis is loading the dataset in memory";

pub(super) const NO_AUTH: &str = "NOAUTH Authentication required.";

/// What a client may send before it has given the password. The limits are those of Redis.
pub(super) const STRANGER: Limits = Limits {
    arguments: 10,
    bulk_bytes: 16 * 1024,
    request_bytes: 64 * 1024,
    inline_bytes: 64 * 1024,
    // What comes behind AUTH is judged after it.
    batch_requests: 1,
};

/// How long a login waits for the users that the leader knows.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Users that a reply of this node has shown before the node has applied them. They hold for all
/// its clients from that reply on.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// The users, and their record. That is read again when the password of the conf file changes.
    newest: Spin<Option<(Arc<Directory>, Bytes)>>,
    cache: Cache,
}

impl Ahead {
    fn note(&self, users: &Arc<Directory>) {
        let record = users.record();
        self.newest.lock(|newest| {
            if !newest.as_ref().is_some_and(|(known, _)| known.is_since(users)) {
                *newest = Some((Arc::clone(users), record));
            }
        });
    }

    /// Returns these users, or `applied` from the moment on when those are as new.
    fn or(&self, applied: Arc<Directory>, conf: &Password) -> Arc<Directory> {
        let record = self.newest.lock(|newest| {
            newest.take_if(|(users, _)| applied.is_since(users));
            newest.as_ref().map(|(_, record)| record.clone())
        });
        if record.is_some() { self.cache.directory(record, conf) } else { applied }
    }
}

/// Who the client of a connection is.
#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) name: Bytes,
    user: Arc<User>,
    /// The users that it was found among.
    users: Arc<Directory>,
    /// The client has logged in, or did not have to when it connected.
    is_known: bool,
    /// The node was behind when the client has logged in: newer users decide whether its password
    /// is right.
    is_provisional: bool,
}

impl Login {
    /// Returns the login of a new connection.
    pub(super) fn new(access: &Access) -> Login {
        let users = access.users();
        let user = Arc::clone(users.default_user());
        let is_known = user.is_open() && access.node.knows_users();
        Login { name: Bytes::from_static(DEFAULT), user, users, is_known, is_provisional: false }
    }

    /// Returns the login of a client with a name and a password; `None` if they are wrong.
    pub(super) fn find(
        access: &Access,
        pipeline: &mut Pipeline,
        name: &[u8],
        password: &[u8],
    ) -> Option<Login> {
        let found = |users: Arc<Directory>| {
            let user = Arc::clone(users.log_in(name, password)?);
            let name = Bytes::copy_from_slice(name);
            Some(Login { name, user, users, is_known: true, is_provisional: false })
        };
        let known = access.users();
        if access.node.knows_users()
            && let Some(login) = found(Arc::clone(&known))
        {
            return Some(login);
        }
        // The user may be new, and this node may be behind. Wrong passwords cost the leader one
        // question at a time.
        let ask = |deadline: Instant| {
            let turn = access.node.knows_users().then(|| access.asking.lock_until(deadline));
            if matches!(turn, Some(None)) {
                return Err(Error::refused(Refusal::DeadlineExceeded));
            }
            access.newest_users(deadline.min(access.login_deadline()))
        };
        if let Ok(newest) = pipeline.deadline(&access.timeouts).and_then(ask) {
            pipeline.renew();
            return found(newest);
        }
        let login = found(known);
        if login.is_none() || access.node.knows_users() {
            pipeline.fail();
            return None;
        }
        login.map(|login| Login { is_provisional: true, ..login })
    }

    /// Whether the client still has to log in.
    pub(super) fn is_stranger(&self) -> bool {
        !self.is_known && !self.user.is_open()
    }

    /// Takes over what has changed about the users. False if the user is gone. `is_current` says
    /// that these are the users of the cluster, and not those of a node that is behind.
    pub(super) fn follow(&mut self, users: &Arc<Directory>, is_current: bool) -> bool {
        if !Arc::ptr_eq(users, &self.users) && users.is_since(&self.users) {
            match users.user(&self.name).filter(|user| user.is(&self.user)) {
                Some(user) => {
                    self.is_known &= !self.is_provisional || user.still_admits(&self.user);
                    self.user = Arc::clone(user);
                }
                None => return false,
            }
            self.users = Arc::clone(users);
        }
        self.is_provisional &= !is_current;
        self.is_known |= is_current && self.user.is_open();
        true
    }

    /// Whether the user is not among newer ones any more.
    pub(super) fn is_gone(&self, users: &Directory) -> bool {
        users.is_since(&self.users) && users.user(&self.name).is_none_or(|user| !user.is(&self.user))
    }

    /// Whether newer users end the right to see what others do: the user is gone or has lost it, or
    /// the password was wrong.
    pub(super) fn has_lost(&self, users: &Directory, request: &[Bytes]) -> bool {
        let keeps = |user: &Arc<User>| {
            user.is(&self.user)
                && (!self.is_provisional || user.still_admits(&self.user))
                && user.check(&request).is_ok()
        };
        users.is_since(&self.users) && !users.user(&self.name).is_some_and(keeps)
    }

    /// Checks a request, see [`User::check`].
    pub(super) fn check(&self, words: &impl AsWords) -> Result<(), Denied> {
        self.user.check(words)
    }

    pub(super) fn may_back_up(&self) -> bool {
        self.user.may_back_up()
    }

    /// Whether the user may do everything.
    pub(super) fn is_free(&self) -> bool {
        self.user.is_free()
    }

    /// The program with the rights of the user, if it runs scripts and the user may not do
    /// everything.
    #[inline(always)]
    pub(super) fn limit(&self, program: Program) -> Program {
        if self.is_free() || !redis::runs_scripts(&program) {
            return program;
        }
        Program::Limited { user: self.name.clone(), program: Box::new(program) }
    }
}

/// The rules of one listener.
pub(super) struct Access {
    node: Arc<NodeApi>,
    timeouts: Arc<Timeouts>,
    /// The password of the user `default`, until `ACL SETUSER` gives it others.
    password: Spin<Password>,
    /// Whether clients of other machines are refused as long as they need no password.
    is_protected: bool,
    users: Cache,
    ahead: Ahead,
    /// Rises after a change of `password` or `ahead`.
    changes: AtomicU64,
    /// This node has known all users since its start.
    knew_users: AtomicBool,
    /// Held while the leader is asked whether it knows a password that is wrong here.
    asking: Mutex<()>,
    /// What clients were not allowed to do.
    pub(super) denials: Denials,
}

impl Access {
    pub(super) fn new(node: &Arc<NodeApi>, timeouts: &Arc<Timeouts>) -> Access {
        Access {
            node: Arc::clone(node),
            timeouts: Arc::clone(timeouts),
            password: Spin::default(),
            is_protected: false,
            users: Cache::default(),
            ahead: Ahead::default(),
            changes: AtomicU64::default(),
            knew_users: AtomicBool::default(),
            asking: Mutex::default(),
            denials: Denials::default(),
        }
    }

    pub(super) fn protect(&mut self, is_protected: bool) {
        self.is_protected = is_protected;
    }

    pub(super) fn set_password(&self, password: Password) {
        let old = self.password.lock(|own| std::mem::replace(own, password));
        drop(old);
        self.note_change();
    }

    fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Whether a client may connect from an address.
    ///
    /// # Errors
    /// What the client gets if it may not.
    pub(super) fn admit(&self, ip: IpAddr) -> Result<(), &'static str> {
        if welcomes(self.is_protected, ip, &self.users()) {
            return Ok(());
        }
        if self.node.knows_users() {
            return Err(DENIED);
        }
        // `default` may have got a password that this node does not know yet.
        match self.newest_users(self.login_deadline()) {
            Ok(users) if welcomes(self.is_protected, ip, &users) => Ok(()),
            Ok(_) => Err(DENIED),
            Err(_) => Err(NOT_READY),
        }
    }

    /// Whether this node has known all users at some time since its start. When it is cut off
    /// later, it goes on with these for what it answers itself.
    pub(super) fn knew_users(&self) -> bool {
        if !self.knew_users.load(Ordering::Relaxed) && self.node.knows_users() {
            self.knew_users.store(true, Ordering::Relaxed);
        }
        self.knew_users.load(Ordering::Relaxed)
    }

    /// The users as this node knows them.
    pub(super) fn users(&self) -> Arc<Directory> {
        let conf = self.conf_password();
        let applied = self.users.directory(self.node.users(), &conf);
        // A node that has not caught up asks the leader for each batch.
        if self.node.knows_users() { self.ahead.or(applied, &conf) } else { applied }
    }

    /// A number that rises when [`Self::users`] changes, and takes no lock. `None` if there is
    /// none.
    pub(super) fn user_changes(&self) -> Option<u64> {
        Some(
            self.node.cluster()?.store().apply_events.user_changes.load(Ordering::SeqCst)
                + self.changes.load(Ordering::SeqCst),
        )
    }

    fn conf_password(&self) -> Password {
        self.password.lock(|password| password.clone())
    }

    /// The users as the leader knows them.
    pub(super) fn newest_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        if !self.node.takes_programs() {
            // There are no users yet.
            return Ok(self.users());
        }
        let conf = self.conf_password();
        let applied = self.users.directory(self.node.users(), &conf);
        let users = record::newest(|program| self.node.run_one(program, deadline), &conf, &applied)?;
        if !Arc::ptr_eq(&users, &applied) {
            self.ahead.note(&users);
            self.note_change();
        }
        Ok(users)
    }

    /// Changes the users, see [`record::change`].
    pub(super) fn change_users<T>(
        &self,
        deadline: Instant,
        edit: impl Fn(&Directory) -> Result<(Option<Directory>, T), String>,
    ) -> Result<(Arc<Directory>, T), Error> {
        self.node.keeps_users()?;
        let run = |program| self.node.run_one(program, deadline);
        let (users, result) = record::change(run, &self.conf_password(), Some(&self.users()), edit)?;
        self.ahead.note(&users);
        self.note_change();
        Ok((users, result))
    }

    fn login_deadline(&self) -> Instant {
        time::now() + LEADER_TIMEOUT + self.node.round_trip() * 6
    }
}

/// Whether a client at an address may connect.
fn welcomes(is_protected: bool, ip: IpAddr, users: &Directory) -> bool {
    !is_protected || !users.default_user().is_open() || ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protected_mode_refuses_other_machines_until_there_is_a_password() {
        let own = "127.0.0.1";
        let mapped = "::ffff:127.0.0.1";
        let other = "10.0.0.1";
        let [own, mapped, other] = [own, mapped, other].map(|ip| ip.parse::<IpAddr>().unwrap());
        let welcomes = |password: &str, is_protected, ip| {
            welcomes(is_protected, ip, &Cache::default().directory(None, &Password::new(password)))
        };
        assert!(welcomes("", true, own) && welcomes("", true, mapped));
        assert!(!welcomes("", true, other));
        assert!(welcomes("", false, other) && welcomes("secret", true, other));
    }
}
