//! What the listeners ask their clients for: the cluster secret, and the users. `/status` and the
//! dashboard name the listeners that accept any client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Spin};
use kv_config::{ClusterSecret, Password, Settings, TlsClients};
use kv_protocol::command::{Error, Program, Refusal};
use kv_store::acl::{Cache, Directory, record};

use crate::error::NodeError;
use crate::forward::dispatcher::Dispatcher;
use crate::group::{Group, RequestOptions};

/// How long the login of a browser waits for the users that the leader knows.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a browser may see the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Admitted,
    Refused,
    /// The node may lack changes of the users, and no leader reports them.
    Undecided,
}

/// What a node knows about its listeners from its start on.
#[derive(Debug)]
pub struct Exposure {
    /// The listener for other nodes, if it needs neither a certificate nor a login.
    rpc: Option<SocketAddr>,
    /// The listener for Redis clients, if it needs at most the password of the user `default`.
    resp: Option<SocketAddr>,
    password: Spin<Password>,
    secret: ClusterSecret,
    users: Cache,
}

impl Exposure {
    /// Returns the exposure of a node that listens on these addresses.
    pub fn new(
        settings: &Settings,
        password: Password,
        secret: ClusterSecret,
        rpc: SocketAddr,
        resp: Option<SocketAddr>,
    ) -> Exposure {
        let has_tls = settings.has_tls();
        let clients = settings.tls_clients;
        let is_open = !secret.is_required() && (!has_tls || clients == TlsClients::None);
        let asks_for_certificate = resp.is_some_and(|address| settings.demands_certificates(address.port()));
        let asks_for_password = !settings.protected_mode && !asks_for_certificate;
        Exposure {
            rpc: is_open.then_some(rpc),
            resp: resp.filter(|address| asks_for_password && is_elsewhere(address)),
            password: Spin::new(password),
            secret,
            users: Cache::default(),
        }
    }
}

fn is_elsewhere(address: &SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// The cluster secret and the users.
pub struct Auth {
    group: Arc<Group>,
    dispatcher: Arc<Dispatcher>,
    exposure: Exposure,
    /// Held while a wrong password of a browser is checked with the leader.
    asking: Mutex<()>,
}

impl Auth {
    pub fn new(group: &Arc<Group>, dispatcher: &Arc<Dispatcher>, exposure: Exposure) -> Arc<Auth> {
        Arc::new(Auth {
            group: Arc::clone(group),
            dispatcher: Arc::clone(dispatcher),
            exposure,
            asking: Mutex::new(()),
        })
    }

    pub fn has_conf_password(&self) -> bool {
        self.exposure.password.lock(|password| password.reveal().is_some())
    }

    /// The password of the configuration, as it was read last.
    pub(crate) fn conf_password(&self) -> Password {
        self.exposure.password.lock(|password| password.clone())
    }

    /// Whether the peer port admits only callers with the cluster secret or a certificate.
    pub(crate) fn guards_peer_port(&self) -> bool {
        self.exposure.rpc.is_none()
    }

    /// Equal for nodes whose configuration files have the same password. Nodes up to 0.5.0 compare
    /// passwords by it. Its receiver can test guesses offline.
    pub fn password_proof(&self, nonce: &[u8; 32]) -> Vec<u8> {
        let password = self.conf_password();
        let key =
            ring::hmac::Key::new(ring::hmac::HMAC_SHA256, password.reveal().unwrap_or_default().as_bytes());
        ring::hmac::sign(&key, nonce).as_ref().to_vec()
    }

    /// Notes another password of the conf file.
    pub fn note_password(&self, password: &Password) {
        let old = self.exposure.password.lock(|own| std::mem::replace(own, password.clone()));
        drop(old);
    }

    /// The secrets that the node has started with.
    #[inline]
    pub fn cluster_secret(&self) -> &ClusterSecret {
        &self.exposure.secret
    }

    /// The users as this node has applied them.
    #[inline]
    pub fn known_users(&self) -> Arc<Directory> {
        let Exposure { password, users, .. } = &self.exposure;
        users.directory(self.group.store.view().users(), &password.lock(|password| password.clone()))
    }

    /// The users after all acknowledged changes. A node that does not lead asks the leader.
    pub fn current_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        let leads = self.group.leads() && self.group.is_caught_up();
        // Older members have no users. A node that is behind may know an old list of members.
        let has_none = !self.group.versions.all_understand(Program::SINCE);
        if self.group.lacks_shared_keys() || (has_none && !self.group.has_caught_up_once()) {
            return Err(Error::refused(Refusal::Starting));
        } else if leads || has_none {
            return Ok(self.known_users());
        }
        let options = RequestOptions::until(deadline);
        let run = |program| self.dispatcher.execute_first(&[program], options).remove(0);
        record::newest(run, &self.conf_password(), &self.known_users())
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
    pub fn admit_browser(&self, login: Option<(&[u8], &[u8])>) -> Admission {
        let judge = |users: &Directory| {
            let logs_in = login.is_some_and(|(name, password)| users.log_in(name, password).is_some());
            if logs_in || users.default_user().is_open() { Admission::Admitted } else { Admission::Refused }
        };
        let is_current = self.group.knows_users();
        let knew_users = self.group.knew_users();
        let own = match judge(&self.known_users()) {
            admission if knew_users && (admission == Admission::Admitted || login.is_none()) => admission,
            // The user may be new.
            _ => Admission::Undecided,
        };
        let has_leader = self.group.replica.get().is_some_and(|it| it.standing().2.is_some());
        if !has_leader || (is_current && own != Admission::Undecided) {
            return own;
        }
        // As on the Redis port, wrong passwords cost the leader one question at a time.
        let deadline = self.group.call_deadline(LEADER_TIMEOUT);
        let Some(_turn) = self.asking.lock_until(deadline) else { return own };
        self.current_users(deadline).map_or(own, |users| judge(&users))
    }

    /// Returns what is unsafe about the peer port.
    #[inline]
    pub fn peer_port_warning(&self) -> Option<&'static str> {
        self.exposure.secret.warning(!self.known_users().default_user().is_open())
    }

    /// Returns the listeners through which any client that reaches them can read and write. One on
    /// a loopback address counts only if it gets around a password.
    pub fn open_listeners(&self) -> Vec<String> {
        let Exposure { rpc, resp, .. } = &self.exposure;
        let has_password = !self.known_users().default_user().is_open();
        let rpc = rpc.filter(|address| has_password || is_elsewhere(address));
        let rpc = rpc.map(|address| format!("rpc {address}"));
        let resp = resp.filter(|_| !has_password).map(|address| format!("resp {address}"));
        rpc.into_iter().chain(resp).collect()
    }
}

pub fn load_password(settings: &Settings) -> Result<Password, NodeError> {
    settings.client_password().map_err(|source| NodeError::System { action: "read the password", source })
}

pub fn load_secret(settings: &Settings) -> Result<ClusterSecret, NodeError> {
    settings
        .read_cluster_secret()
        .map_err(|source| NodeError::System { action: "read the cluster secret", source })
}

#[cfg(test)]
mod tests {
    use kv_config::Config;

    use super::*;

    #[test]
    fn only_listeners_that_other_machines_reach_and_that_ask_for_nothing_are_open() {
        let exposure = |lines: &str| {
            let text = format!("node0ip=127.0.0.1\nnode0port=1\n{lines}");
            let (config, _) = Config::parse("test.conf".as_ref(), &text, [], []).unwrap();
            let own: SocketAddr = "127.0.0.1:1".parse().unwrap();
            let other: SocketAddr = "10.0.0.1:1".parse().unwrap();
            assert!(
                Exposure::new(
                    &config.settings,
                    Password::default(),
                    ClusterSecret::default(),
                    own,
                    Some(own)
                )
                .resp
                .is_none()
            );
            let exposure = Exposure::new(
                &config.settings,
                Password::default(),
                ClusterSecret::default(),
                other,
                Some(other),
            );
            (exposure.rpc.is_some(), exposure.resp.is_some())
        };
        assert_eq!(exposure(""), (true, true));
        assert_eq!(exposure("protected_mode=on"), (true, false));
    }
}
