//! `Auth`: the secrets of a node, and the users as it knows them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Spin};
use kv_config::{ClusterSecret, Config, NodeAddresses, Password};
use kv_protocol::command::{Error, Refusal};
use kv_store::acl::{Cache, Directory, record};

use super::applied::Applied;
use super::credentials::NodeCredentials;
use super::machine_secret::MachineSecret;
use crate::forward::dispatcher::Dispatcher;
use crate::group::{Group, RequestOptions};
use crate::peers::connections::Peers;
use crate::peers::view::MemberView;

/// How long a login waits for the users that the leader knows.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The node has not had the users of shard 0 since its start, or knows that it lacks them.
pub(super) const NEVER: u64 = u64::MAX;

/// Whether a browser may see the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Admitted,
    Refused,
    /// The node has not known the users since its start, and no leader reports them.
    Undecided,
}

/// The cluster secret and the users.
pub struct Auth {
    pub(super) config: Arc<Config>,
    /// The addresses on which the node listens.
    pub(super) addresses: NodeAddresses,
    pub(super) peers: Arc<Peers>,
    pub(super) group: Arc<Group>,
    pub(super) members: Arc<MemberView>,
    pub(super) dispatcher: Arc<Dispatcher>,
    configured: ClusterSecret,
    secret: ClusterSecret,
    pub(super) of_machine: Option<MachineSecret>,
    /// The password of the configuration, as it was read last.
    password: Spin<Password>,
    /// Rises after each change of `password`.
    pub(super) password_changes: AtomicU64,
    pub(super) applied: Spin<Applied>,
    /// Where `applied` is kept.
    pub(super) directory: Option<PathBuf>,
    /// Held while a changed password is applied.
    pub(super) applying: Mutex<()>,
    users: Cache,
    /// The count of changes of the users and the password at which `default` was last seen open.
    pub(super) open_at: AtomicU64,
    /// All peers have proved the secret.
    pub(super) peers_have_secret: AtomicBool,
    /// [`Group::gaps`] when the node last compared its users with those of shard 0, or [`NEVER`].
    pub(super) compared_at: AtomicU64,
    /// Held while the leader is asked about a login that this node would refuse.
    asking: Mutex<()>,
}

impl Auth {
    pub fn new(
        config: &Arc<Config>,
        addresses: NodeAddresses,
        credentials: NodeCredentials,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        dispatcher: &Arc<Dispatcher>,
    ) -> Arc<Auth> {
        let NodeCredentials { password, configured, secret, of_machine, applied, directory } = credentials;
        Arc::new(Auth {
            config: Arc::clone(config),
            addresses,
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            dispatcher: Arc::clone(dispatcher),
            configured,
            secret,
            of_machine,
            password: Spin::new(password),
            password_changes: AtomicU64::new(0),
            applied: Spin::new(applied),
            directory,
            applying: Mutex::new(()),
            users: Cache::default(),
            open_at: AtomicU64::new(u64::MAX),
            peers_have_secret: AtomicBool::new(false),
            compared_at: AtomicU64::new(NEVER),
            asking: Mutex::new(()),
        })
    }

    pub fn has_conf_password(&self) -> bool {
        self.password.lock(|password| password.reveal().is_some())
    }

    /// The password of the configuration, as it was read last.
    pub fn conf_password(&self) -> Password {
        self.password.lock(|password| password.clone())
    }

    /// Notes another password of the configuration.
    pub fn note_password(&self, password: &Password) {
        let old = self.password.lock(|own| std::mem::replace(own, password.clone()));
        drop(old);
        self.password_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// The secrets that the node proves and accepts.
    pub fn cluster_secret(&self) -> &ClusterSecret {
        &self.secret
    }

    /// The secrets of the configuration with which the node has started.
    #[inline]
    pub fn configured_secret(&self) -> &ClusterSecret {
        &self.configured
    }

    /// The users as this node has applied them.
    #[inline]
    pub fn known_users(&self) -> Arc<Directory> {
        self.users.directory(self.group.store.view().users(), &self.conf_password())
    }

    /// The users after all acknowledged changes. A node that does not lead asks the leader.
    pub fn current_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        self.apply_edit(deadline);
        self.vouched_users(deadline, || self.leaders_users(deadline))
    }

    /// The users of this shard's leader, as they are.
    pub(super) fn leaders_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        if self.group.lacks_shared_keys() {
            return Err(Error::refused(Refusal::Starting));
        } else if self.group.leads() && self.group.is_caught_up() {
            return Ok(self.known_users());
        }
        let options = RequestOptions::until(deadline);
        let run = |program| self.dispatcher.execute_first(&[program], options).remove(0);
        record::newest(run, &self.conf_password(), &self.known_users())
    }

    /// As [`Auth::current_users`], for a login that the known users refuse. As on the Redis port,
    /// wrong passwords cost the leader one question at a time.
    pub fn users_for_login(&self) -> Result<Arc<Directory>, Error> {
        let deadline = self.group.call_deadline(LEADER_TIMEOUT);
        let _turn = self.asking.lock_until(deadline).ok_or(Error::refused(Refusal::DeadlineExceeded))?;
        self.current_users(deadline)
    }

    /// Whether the known users may admit a login without a question to the leader.
    pub fn has_current_users(&self) -> bool {
        !self.group.config.is_witness
            && self.group.knows_users()
            && !self.has_new_password()
            && !self.doubts_shared_users()
    }

    /// Whether the known users may admit a login if no leader answers. A witness has none, and a
    /// node that has not caught up since its start may know a password that was replaced.
    pub fn had_current_users(&self) -> bool {
        !self.group.config.is_witness && self.group.knew_users() && !self.may_lack_shared_users()
    }

    /// Whether the node knows of a leader.
    pub fn has_leader(&self) -> bool {
        self.group.replica.get().is_some_and(|it| it.standing().2.is_some())
    }

    /// Whether another node leads, which [`Auth::current_users`] would ask.
    pub fn has_other_leader(&self) -> bool {
        self.group
            .replica
            .get()
            .and_then(|it| it.standing().2)
            .is_some_and(|leader| leader != self.group.id())
    }

    /// Checks the name and the password of a browser, if the user `default` needs a password.
    /// Without an answer of a leader, the users that this node knows decide.
    pub fn admit_browser(&self, login: Option<(&[u8], &[u8])>) -> Admission {
        let judge = |users: &Directory| {
            let logs_in = login.is_some_and(|(name, password)| users.log_in(name, password).is_some());
            if logs_in || users.default_user().is_open() { Admission::Admitted } else { Admission::Refused }
        };
        let is_current = self.has_current_users();
        let own = if self.had_current_users() { judge(&self.known_users()) } else { Admission::Undecided };
        let is_certain = match own {
            Admission::Admitted => is_current,
            // The user may be new.
            Admission::Refused => is_current && login.is_none(),
            Admission::Undecided => false,
        };
        if is_certain || !self.has_leader() {
            return own;
        }
        self.users_for_login().map_or(own, |users| judge(&users))
    }
}
