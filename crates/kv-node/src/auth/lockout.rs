//! Keeps a node from locking out its peers or its clients unnoticed: a password that would do so is
//! refused, and a node that does so is not ready.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_config::is_same_machine;
use kv_process::runtime::at_once;
use kv_protocol::wire::login::has_secret;
use kv_store::acl::Directory;

use super::upkeep::has_stored_nopass;
use super::users::Auth;

/// How long another node may take to prove the secret.
const PROOF_TIME: Duration = Duration::from_millis(500);

const STORED_NOPASS: &str = "the configuration has a password, which clients now need although ACL SETUSER has \
    given the user default nopass: give the clients the password and run kvctl unlock, or remove the password from the \
    configuration";

const ADVICE: &str = "give all nodes the same cluster_secret_file first";

impl Auth {
    /// Checks whether the users may become `changed`. It may ask the peers.
    ///
    /// # Errors
    /// The change would open a node whose configuration has a password, or lock a peer out.
    pub fn check_users(&self, changed: &Directory) -> Result<(), String> {
        let default = changed.default_user();
        if default.takes_any_password() && self.has_conf_password() {
            return Err("the configuration has a password, so the user default cannot have nopass".to_owned());
        }
        if default.is_open() || self.needs_password() { Ok(()) } else { self.check_closing() }
    }

    /// Checks whether `default` may get a password, which closes the peer port. It asks the peers.
    ///
    /// # Errors
    /// Names a node that could not log in afterwards.
    pub fn check_closing(&self) -> Result<(), String> {
        if self.configured_secret().is_required() {
            return Ok(());
        }
        let (own, peers) = self.peer_ports();
        let cannot_share = |peer: &&String| self.of_machine.is_none() || !is_same_machine(&own, peer);
        let lacking = peers.iter().find(cannot_share).cloned().or_else(|| self.ask_for_secret(&peers).err());
        match lacking {
            Some(peer) => Err(format!(
                "a password for the user default closes the peer port, and the node at {peer} has no cluster \
                 secret to log in with: {ADVICE}"
            )),
            None => Ok(()),
        }
    }

    /// Checks that the node admits the peers and the clients that its configuration expects. It may
    /// ask the peers.
    ///
    /// # Errors
    /// Why the node is not ready.
    pub fn check_lockout(&self) -> Result<(), String> {
        let settings = &self.config.settings;
        let needs_password = self.needs_password();
        let ports = self.config.protected_ports(self.group.id().0);
        // A witness does not know whether a command has set a password.
        let knows = self.group.knew_users() && !self.group.config.is_witness;
        if !settings.names_protected_mode && !needs_password && !ports.is_empty() && knows {
            return Err(format!(
                "no password is set, so other machines are refused at the {}: set password_file, or \
                 protected_mode=off to admit them, or protected_mode=on to refuse them",
                ports.join(" and the ")
            ));
        }
        // Its clients have needed no password, and the configuration has not changed.
        let is_unchanged = self.directory.is_some() && self.has_conf_password() && !self.has_new_password();
        if knows
            && is_unchanged
            && self.known_users().default_user().follows_conf()
            && has_stored_nopass(&self.known_users())
        {
            return Err(STORED_NOPASS.to_owned());
        }
        if self.configured_secret().is_required() || self.peers_have_secret.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (_, mut peers) = self.peer_ports();
        peers.retain(|peer| {
            needs_password || (settings.protects_peer_port() && !is_same_machine(peer, "localhost:0"))
        });
        let all_answer = self.ask_for_secret(&peers).map_err(|peer| {
            format!("this node refuses the node at {peer}, which has no cluster secret in common with it: {ADVICE}")
        })?;
        self.peers_have_secret.store(all_answer && !peers.is_empty() && knows, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the peer port of this node, and those of the other nodes of all shards.
    fn peer_ports(&self) -> (String, Vec<String>) {
        let id = self.group.id().0;
        let own = self.config.member(id).map(|member| member.rpc).unwrap_or_default();
        let members = self.members.all_members_now().into_iter().filter(|member| member.id != id);
        let mut peers = Vec::from_iter(members.map(|member| member.rpc));
        if let Some(routes) = self.group.store.routes() {
            let others = routes.map.shards.iter().filter(|(shard, _)| **shard != routes.own.shard);
            peers.extend(others.flat_map(|(_, shard)| shard.nodes.iter().cloned()));
        }
        peers.retain(|peer| !peer.is_empty());
        (own, peers)
    }

    /// Returns whether all `peers` have answered.
    ///
    /// # Errors
    /// The address of one that has answered, and has no secret in common with this node.
    fn ask_for_secret(&self, peers: &[String]) -> Result<bool, String> {
        let deadline = self.group.call_deadline(PROOF_TIME);
        let ask = |peer: &String| {
            has_secret(&self.peers.channel_without_login(peer)?, self.cluster_secret(), deadline)
        };
        let answers = at_once(peers, ask);
        match peers.iter().zip(&answers).find(|(_, answer)| **answer == Some(false)) {
            Some((peer, _)) => Err(peer.clone()),
            None => Ok(answers.iter().all(Option::is_some)),
        }
    }
}
