//! Who may use the Redis port, and what each client may do there.
//!
//! A connection acts for a user ([`Login`]). It follows the changes of the users as this node
//! applies them, or learns them from the leader.
//!
//! | the node | a password that it knows | another password |
//! |---|---|---|
//! | is current | is right | the leader decides |
//! | was current, and has a leader | the leader decides | the same |
//! | was current, and has none | is right until newer users refute it | "try again" |
//! | has not caught up since its start | the leader decides, or `LOADING` | the same |

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::time;
use kv_config::Password;
use kv_protocol::command::{Call, Error, Program, Refusal};
use kv_protocol::slots::FIRST_SHARD;
use kv_store::acl::{Cache, DEFAULT, Denied, Directory, Sight, User, record};
use kv_store::redis::renames::Renames;
use kv_store::redis::{self, AsWords};

use super::config::Timeouts;
use super::decode::Limits;
use super::denials::Denials;
use super::error_line::ErrorLine;
use super::pipeline::Pipeline;
use crate::api::NodeApi;

/// What the client of another machine gets in protected mode. Redis' error begins in the same
/// way.
const DENIED: &str = "DENIED kvserver is running in protected mode because no password is set. Clients of other machines are refused. Set password or password_file in the configuration file, use TLS with tls_clients=all, or set protected_mode=off if all who reach this port may read and write.";

/// What a client gets instead of a refusal while the node does not know the users.
pub(super) const NOT_READY: ErrorLine = ErrorLine::transient(
    "LOADING kvserver is starting: this node does not know the users yet, and no other node reports them. Try again later.",
);

/// What clients get until a node that runs as `redis-server` has its users and its keys.
pub(super) const LOADING: ErrorLine = ErrorLine::transient("LOADING Redis is loading the dataset in memory");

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

/// Pause between two questions for the users, for a login at a node that starts.
const PAUSE: Duration = Duration::from_millis(20);

/// Users that a reply of this node has shown before the node has applied them. They hold for all
/// its clients from that reply on.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// The users, and their record. That is read again when the password of the conf file changes.
    newest: Spin<Option<(Arc<Directory>, Bytes)>>,
    cache: Cache,
}

impl Ahead {
    /// Returns whether they are news.
    fn note(&self, users: &Arc<Directory>) -> bool {
        let is_known = |newest: &Option<(Arc<Directory>, Bytes)>| {
            newest.as_ref().is_some_and(|(known, _)| known.is_since(users))
        };
        if self.newest.lock(|newest| is_known(newest)) {
            return false;
        }
        let record = users.record();
        self.newest.lock(|newest| {
            if !is_known(newest) {
                *newest = Some((Arc::clone(users), record));
            }
        });
        true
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
    /// The node had no leader when the client has logged in: newer users decide whether its
    /// password is right.
    is_provisional: bool,
}

/// What a connection has begun, and needs its rights for as long as it lasts.
pub(super) struct Lasting {
    pub(super) requests: Vec<Call>,
    pub(super) is_replica: bool,
    pub(super) is_tracking: bool,
}

/// Why a client is not logged in.
pub(super) enum Rejection {
    WrongPassword,
    /// It has named no user, and `default` has no password.
    NoPassword,
    /// The node cannot decide now. The client gets this error.
    Undecided(ErrorLine),
}

impl Login {
    /// Returns the login of a new connection.
    pub(super) fn new(access: &Access) -> Login {
        // In this order, because the node may catch up in between.
        let is_current = access.node.knows_users() || access.refresh_for_open_login();
        let users = access.users();
        let user = Arc::clone(users.default_user());
        let is_known = is_current && user.is_open();
        Login { name: Bytes::from_static(DEFAULT), user, users, is_known, is_provisional: false }
    }

    /// Returns the login of a client with a password, and with or without a name.
    pub(super) fn find(
        access: &Access,
        pipeline: &mut Pipeline,
        name: Option<&[u8]>,
        password: &[u8],
    ) -> Result<Login, Rejection> {
        let judge = |users: Arc<Directory>| {
            if name.is_none() && users.default_user().takes_any_password() {
                return Err(Rejection::NoPassword);
            }
            let name = Bytes::copy_from_slice(name.unwrap_or(DEFAULT));
            let user = Arc::clone(users.log_in(&name, password).ok_or(Rejection::WrongPassword)?);
            Ok(Login { name, user, users, is_known: true, is_provisional: false })
        };
        if access.node.auth().has_current_users()
            && let Ok(login) = judge(access.users())
        {
            return Ok(login);
        }
        // The user may be new, and this node may be behind.
        let newest = pipeline.deadline(&access.timeouts).and_then(|deadline| {
            let auth = access.node.auth();
            let had_edit = auth.has_new_password();
            let users = access.users_for_login(deadline)?;
            if !had_edit {
                return Ok(users);
            }
            auth.apply_edit(deadline);
            access.newest_users(deadline)
        });
        let error = match newest {
            Ok(newest) => {
                pipeline.renew();
                return judge(newest);
            }
            Err(error) => error,
        };
        let knew_users = access.knew_users();
        if knew_users
            && access.node.auth().had_current_users()
            && let Ok(login) = judge(access.users())
        {
            return Ok(Login { is_provisional: true, ..login });
        }
        let is_starting = !knew_users && error.is_transient();
        Err(Rejection::Undecided(if is_starting { NOT_READY } else { error.into() }))
    }

    /// Whether the client still has to log in.
    pub(super) fn is_stranger(&self) -> bool {
        !self.is_known && !self.user.is_open()
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_known
    }

    /// Whether the node cannot say yet if the client has to log in.
    pub(super) fn is_undecided(&self, access: &Access) -> bool {
        !self.is_known && !access.knew_users()
    }

    /// Returns the user among newer ones. `None` if it is gone, or if the password was wrong.
    fn user_among<'a>(&self, users: &'a Directory) -> Option<&'a Arc<User>> {
        let user = users.user(&self.name).filter(|user| user.is(&self.user))?;
        (!self.is_provisional || user.still_admits(&self.user)).then_some(user)
    }

    /// Takes over what has changed about the users. False if that ends the login. `is_current` says
    /// that these are the users of the cluster, and not those of a node that is behind.
    pub(super) fn follow(&mut self, users: &Arc<Directory>, is_current: bool) -> bool {
        if !Arc::ptr_eq(users, &self.users) && users.is_since(&self.users) {
            let Some(user) = self.user_among(users) else { return false };
            self.user = Arc::clone(user);
            self.users = Arc::clone(users);
        }
        self.is_provisional &= !is_current;
        self.is_known |= is_current && self.user.is_open();
        true
    }

    /// Whether newer users end the login, or the right to a `lasting` state of its connection.
    pub(super) fn is_revoked(&self, users: &Directory, lasting: impl FnOnce() -> Lasting) -> bool {
        if !users.is_since(&self.users) {
            return false;
        }
        let Some(user) = self.user_among(users) else { return true };
        let is_logged_in = self.is_known || user.is_open();
        if is_logged_in && user.is_free() {
            return false;
        }
        let Lasting { requests, is_replica, is_tracking } = lasting();
        let is_denied = |call: &Call| !is_logged_in || user.check(call.database, &&call.words[..]).is_err();
        requests.iter().any(is_denied)
            || (is_replica && check_replica(user).is_err())
            || (is_tracking && !user.still_reads(&self.user))
    }

    /// Whether the users of another store would not admit the client, or it cannot follow them.
    pub(super) fn is_foreign_to(&self, users: &Directory) -> bool {
        let admits = users.user(&self.name).is_some_and(|user| user.still_admits(&self.user));
        (self.is_known && !admits) || !users.is_since(&self.users)
    }

    /// Returns the user as `users` have it, unless the login knows newer ones.
    pub(super) fn user<'a>(&'a self, users: &'a Directory) -> &'a Arc<User> {
        users.user(&self.name).filter(|_| users.is_since(&self.users)).unwrap_or(&self.user)
    }

    /// Whether the rights are those of an `earlier` login.
    pub(super) fn has_rights_of(&self, earlier: &Login) -> bool {
        Arc::ptr_eq(&self.user, &earlier.user)
    }

    /// Checks a request, see [`User::check`].
    pub(super) fn check(&self, database: u8, words: &impl AsWords) -> Result<(), Denied> {
        self.user.check(database, words)
    }

    /// The user as the login knows it.
    pub(super) fn rights(&self) -> Arc<User> {
        Arc::clone(&self.user)
    }

    /// Whether the user may do everything.
    pub(super) fn is_free(&self) -> bool {
        self.user.is_free()
    }

    /// The program with the rights of the user, if it runs scripts and the user may not do
    /// everything.
    #[inline(always)]
    pub(super) fn limit(&self, program: Program) -> Program {
        if self.is_free() || !redis::runs_scripts(&program) || matches!(program, Program::Limited { .. }) {
            return program;
        }
        Program::Limited { user: self.name.clone(), program: Box::new(program) }
    }
}

/// The rules of one listener.
pub(super) struct Access {
    node: Arc<NodeApi>,
    timeouts: Arc<Timeouts>,
    /// The password of the user `default`, until the cluster has recorded one.
    password: Spin<Password>,
    /// Whether clients of other machines are refused as long as they need no password.
    is_protected: AtomicBool,
    users: Cache,
    ahead: Ahead,
    /// Rises after a change of `password` or `ahead`.
    changes: AtomicU64,
    /// This node has known all users since its start.
    knew_users: AtomicBool,
    /// It has known them as a node of a store without shards.
    was_alone: AtomicBool,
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
            is_protected: AtomicBool::default(),
            users: Cache::default(),
            ahead: Ahead::default(),
            changes: AtomicU64::default(),
            knew_users: AtomicBool::default(),
            was_alone: AtomicBool::default(),
            asking: Mutex::default(),
            denials: Denials::default(),
        }
    }

    /// Called before clients connect.
    pub(super) fn protect(&self, is_protected: bool) {
        self.is_protected.store(is_protected, Ordering::Relaxed);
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
    pub(super) fn admit(&self, ip: IpAddr) -> Result<(), ErrorLine> {
        let is_protected = self.is_protected.load(Ordering::Relaxed);
        let is_current = self.node.knows_users();
        if welcomes(is_protected, ip, &self.users()) {
            return Ok(());
        } else if is_current {
            return Err(DENIED.into());
        }
        // `default` may have got a password that this node does not know yet.
        match self.users_for_login(time::now() + self.timeouts.request()) {
            Ok(users) if welcomes(is_protected, ip, &users) => Ok(()),
            Ok(_) => Err(DENIED.into()),
            Err(_) => Err(NOT_READY),
        }
    }

    /// Whether this node has known all users at some time since its start. When it is cut off
    /// later, it goes on with these for what it answers itself.
    pub(super) fn knew_users(&self) -> bool {
        // Relaxed: the store has its own synchronization.

        if !self.knew_users.load(Ordering::Relaxed) && self.node.knew_users() {
            self.was_alone.store(self.node.routes().is_none(), Ordering::Relaxed);
            self.knew_users.store(true, Ordering::Relaxed);
        }
        self.knew_users.load(Ordering::Relaxed) && !self.is_new_shard()
    }

    /// Whether the node's store has become a shard, and lacks the users of its cluster.
    fn is_new_shard(&self) -> bool {
        self.node.lacks_shared_keys()
    }

    /// Whether the users of another store have replaced those with which clients have logged in. It
    /// stays true until [`Access::forget_join`].
    pub(super) fn has_joined(&self) -> bool {
        self.was_alone.load(Ordering::Relaxed)
            && self.node.routes().is_some_and(|it| it.own.shard != FIRST_SHARD && it.own.copied > 0)
    }

    pub(super) fn forget_join(&self) {
        self.was_alone.store(false, Ordering::Relaxed);
    }

    /// The newest users that this node knows of.
    pub(super) fn users(&self) -> Arc<Directory> {
        let conf = self.conf_password();
        self.ahead.or(self.users.directory(self.node.users(), &conf), &conf)
    }

    /// A number that rises when [`Self::users`] changes, and takes no lock.
    pub(super) fn user_changes(&self) -> u64 {
        self.node.store().apply_events.user_changes.load(Ordering::SeqCst)
            + self.changes.load(Ordering::SeqCst)
    }

    fn conf_password(&self) -> Password {
        self.password.lock(|password| password.clone())
    }

    /// Asks the leader for the users, if that may show that a new client needs no password. Such a
    /// client stays logged in when a password is set later. Returns whether it has answered.
    #[cold]
    fn refresh_for_open_login(&self) -> bool {
        self.knew_users()
            && self.node.reaches_leader()
            && self.users().default_user().is_open()
            && self.newest_users(self.login_deadline()).is_ok()
    }

    /// The users that decide a login. A node that starts waits for them until `deadline`, because
    /// few libraries retry a login.
    pub(super) fn users_for_login(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        while !self.knew_users() {
            let again = |error: &Error| {
                let is_stopping = matches!(error, Error::NotExecuted { reason: Refusal::Stopping, .. });
                error.is_transient() && !is_stopping && time::now() + PAUSE < deadline
            };
            match self.newest_users(deadline) {
                Err(error) if again(&error) => time::sleep(PAUSE),
                result => return result,
            }
        }
        // Wrong passwords cost the leader one question at a time.
        let turn = self.node.knows_users().then(|| self.asking.lock_until(deadline));
        if matches!(turn, Some(None)) {
            return Err(Error::refused(Refusal::DeadlineExceeded));
        }
        self.newest_users(deadline.min(self.login_deadline()))
    }

    /// The users as the leader knows them. It is asked also with `forward=off`.
    pub(super) fn newest_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        // The followers of a new shard get the users a moment after its leader.
        let wait_until = deadline.min(self.login_deadline());
        while self.is_new_shard() && time::now() + PAUSE < wait_until {
            time::sleep(PAUSE);
        }
        if self.is_new_shard() {
            return Err(Error::refused(Refusal::Starting));
        }
        let run = |program| self.node.run_in(None, program, deadline);
        let asked = time::now();
        let conf = self.conf_password();
        let users = self.node.auth().vouched_users(deadline, || record::newest(run, &conf, &self.users()))?;
        if !self.users.directory(self.node.users(), &conf).is_since(&users) {
            self.note_users(&users);
        } else {
            self.node.confirm_users(asked);
        }
        Ok(users)
    }

    /// Changes the users, see [`record::change`].
    pub(super) fn change_users<T>(
        &self,
        deadline: Instant,
        edit: impl Fn(&Directory) -> Result<(Option<Directory>, T), String>,
    ) -> Result<(Arc<Directory>, T), Error> {
        let run = |program| self.node.run_one(program, deadline);
        let auth = self.node.auth();
        let edit = |users: &Directory| {
            let (changed, result) = edit(users)?;
            changed.iter().try_for_each(|changed| auth.check_users(changed))?;
            Ok((changed, result))
        };
        let (users, result) = record::change(run, &self.conf_password(), Some(&self.users()), edit)?;
        auth.note_users(&users);
        self.note_users(&users);
        Ok((users, result))
    }

    fn note_users(&self, users: &Arc<Directory>) {
        let is_news = self.ahead.note(users);
        if is_news {
            self.note_change();
        }
    }

    pub(super) fn login_deadline(&self) -> Instant {
        time::now() + LEADER_TIMEOUT + self.node.round_trip() * 6
    }
}

/// Checks that a user may get all data, as a replica does. Renaming `PSYNC` is what keeps replicas
/// out, so other renamed commands do not count.
pub(super) fn check_replica(user: &User) -> Result<(), &'static str> {
    Sight::of(user, &Renames::default()).check_backup()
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
