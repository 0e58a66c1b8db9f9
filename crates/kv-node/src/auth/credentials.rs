//! `NodeCredentials`: the password and the secrets with which a node starts.

use std::io;
use std::path::PathBuf;

use kv_config::{ClusterSecret, Config, Password, Settings};
use raft_core::core::NodeId;

use super::applied::Applied;
use super::machine_secret::MachineSecret;
use crate::error::NodeError;
use crate::storage::directory;
use crate::storage::volume::Volume;

#[derive(Debug)]
pub struct NodeCredentials {
    pub(super) password: Password,
    /// The secrets of the configuration.
    pub(super) configured: ClusterSecret,
    /// The secrets that the node proves and accepts: those of the configuration and of the machine.
    pub secret: ClusterSecret,
    /// `None` if the configuration requires a secret.
    pub(super) of_machine: Option<MachineSecret>,
    pub(super) applied: Applied,
    /// Where `applied` is kept. `None` if the node looks for no edit at its start.
    pub(super) directory: Option<PathBuf>,
}

impl NodeCredentials {
    /// Reads the credentials of node `id`. With `declares_users`, another part applies the password
    /// at each start.
    ///
    /// # Errors
    /// A file cannot be used, or the nodes would refuse each other.
    pub fn load(
        config: &Config,
        id: NodeId,
        volume: &Volume,
        declares_users: bool,
    ) -> Result<Self, NodeError> {
        let settings = &config.settings;
        let (password, configured) = read(config)?;
        let has_password = password.reveal().is_some();
        let has_files = matches!(volume, Volume::Real(_));
        let of_machine = match (has_files && !configured.is_required()).then(|| MachineSecret::open(settings))
        {
            Some(Err(source)) if has_password => {
                return Err(NodeError::System { action: "make a cluster secret", source });
            }
            // Without that secret, a later password is refused.
            opened => opened.and_then(Result::ok),
        };
        let secret = match &of_machine {
            // With a password, a node that does not prove the secret is no peer.
            Some(of_machine) => configured.with(&of_machine.secret, has_password),
            None => configured.clone(),
        };
        let applies = has_files && !declares_users && !config.is_witness(id.0);
        let directory = applies.then(|| directory::path(&settings.data, id));
        let applied = Applied::read(directory.as_deref(), &password).map_err(would_open)?;
        Ok(NodeCredentials { password, configured, secret, of_machine, applied, directory })
    }
}

fn would_open(source: io::Error) -> NodeError {
    NodeError::System { action: "keep the store closed", source }
}

/// Checks that the start of no node of a configuration would open its store.
///
/// # Errors
/// A node has lost its password, which its cluster has not recorded.
pub fn check_kept_password(config: &Config) -> Result<(), NodeError> {
    let password = load_password(&config.settings)?;
    config.nodes.keys().try_for_each(|id| {
        let directory = directory::path(&config.settings.data, NodeId(*id));
        Applied::read(Some(&directory), &password).map(drop).map_err(would_open)
    })
}

/// Returns the password and the secrets of a configuration.
///
/// # Errors
/// A file cannot be used, or the nodes would refuse each other.
pub fn read(config: &Config) -> Result<(Password, ClusterSecret), NodeError> {
    let refused =
        |reason| NodeError::System { action: "protect the peer port", source: io::Error::other(reason) };
    config.check_peer_logins().map_err(refused)?;
    let secret = config.settings.read_cluster_secret();
    let secret = secret.map_err(|source| NodeError::System { action: "read the cluster secret", source })?;
    Ok((load_password(&config.settings)?, secret))
}

/// Returns the password of a configuration.
///
/// # Errors
/// Its file cannot be used.
pub fn load_password(settings: &Settings) -> Result<Password, NodeError> {
    settings.client_password().map_err(|source| NodeError::System { action: "read the password", source })
}
