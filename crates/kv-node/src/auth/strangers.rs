//! Whether the peer port and the HTTP port admit a caller that has not logged in.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use super::users::Auth;

const SECRET: &str = "this node has a cluster secret: prove it, or log in as a user (kvctl --user)";

const PASSWORD: &str = "this node needs a login: log in as a user (kvctl --user default), or prove the cluster \
    secret. Without cluster_secret, that is the file cluster-secret beside the data directories";

const PROTECTED: &str = "this node runs in protected mode because no password is set, and refuses other \
    machines: set password_file and cluster_secret_file, or protected_mode=off if all who reach it may read and write";

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

impl Auth {
    /// Whether the user `default` needs a password, as far as this machine knows.
    pub fn needs_password(&self) -> bool {
        // The count comes first, so that a change in between is seen by the next call.
        let changes = self.group.store.apply_events.user_changes.load(Ordering::SeqCst)
            + self.password_changes.load(Ordering::SeqCst);
        let is_open = self.open_at.load(Ordering::Relaxed) == changes || self.note_if_open(changes);
        !is_open || self.of_machine.as_ref().is_some_and(|it| self.may_be_behind() && it.is_marked())
    }

    fn may_be_behind(&self) -> bool {
        self.group.config.is_witness || !self.group.knows_users() || self.doubts_shared_users()
    }

    #[cold]
    fn note_if_open(&self, changes: u64) -> bool {
        let is_open = self.known_users().default_user().is_open();
        if is_open {
            self.open_at.store(changes, Ordering::Relaxed);
        }
        is_open
    }

    /// Checks a caller of the peer port that has shown no password and no secret.
    ///
    /// # Errors
    /// What the caller lacks.
    pub fn admit_stranger(&self, ip: IpAddr) -> Result<(), &'static str> {
        if self.configured_secret().is_required() {
            Err(SECRET)
        } else if self.needs_password() {
            Err(PASSWORD)
        } else if !is_loopback(ip) && self.config.settings.protects_peer_port() {
            Err(PROTECTED)
        } else {
            Ok(())
        }
    }

    /// Checks whether protected mode lets a client use the HTTP port. It may ask the leader.
    ///
    /// # Errors
    /// The reason for the client.
    pub fn admit_to_http(&self, ip: IpAddr) -> Result<(), &'static str> {
        let has_new_password = || self.users_for_login().is_ok_and(|users| !users.default_user().is_open());
        let is_admitted = is_loopback(ip)
            || !self.config.settings.protects_http_port()
            || self.needs_password()
            || (self.may_be_behind() && self.has_other_leader() && has_new_password());
        if is_admitted { Ok(()) } else { Err(PROTECTED) }
    }

    /// Returns the listeners through which any other machine can read and write.
    pub fn open_listeners(&self) -> Vec<String> {
        let settings = &self.config.settings;
        if settings.protected_mode || self.needs_password() {
            return Vec::new();
        }
        let needs_certificate = settings.has_tls() && settings.tls_clients != kv_config::TlsClients::None;
        let rpc =
            (!needs_certificate && !self.configured_secret().is_required()).then_some(self.addresses.rpc);
        let resp = self.addresses.resp.filter(|address| !settings.demands_certificates(address.port()));
        let named = |name: &str, address: Option<SocketAddr>| {
            address.filter(|it| !is_loopback(it.ip())).map(|address| format!("{name} {address}"))
        };
        named("rpc", rpc).into_iter().chain(named("resp", resp)).collect()
    }
}
