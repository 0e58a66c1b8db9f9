//! Settings: conf files of `key=value` lines, the environment, and flags, one above the other.
//!
//! A value comes from the highest of: a flag (`--data`, `--set key=value`), the environment
//! (`KVSERVER_` and the key in capitals), the conf file, the default. [`settings`] is the one list
//! of keys, defaults and explanations; `conf/reference.conf` is made from it. An unknown key, a key
//! given twice and an invalid value are errors that name their place. The rules for quotes and
//! comments are the same for all of them.

pub mod settings;

use std::collections::BTreeMap;
use std::path::Path;

use fiber_rpc::tls::{ClientTls, TlsError};
use kv_protocol::command::Member;

#[doc(hidden)]
pub use kv_config::redis;
pub use kv_config::{
    Advertised, ClusterSecret, ConfigError, ENVIRONMENT_PREFIX, LeaseUse, LogFormat, MAX_NODE_ID,
    NodeAddresses, NodeTls, Origin, Password, SyncMode, TlsClients, is_key, is_secret, local_cluster,
    look_up, node_lines, quote, reference, reference_for,
};
pub use settings::{LaterSettings, Settings};

/// The whole configuration of a cluster and of the node that reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The nodes by id.
    pub nodes: BTreeMap<u64, NodeAddresses>,
    /// Everything else.
    pub settings: Settings,
}

impl Config {
    /// Reads `file`, then puts `environment` and `flags` above it. Also gives the names of
    /// environment variables that begin with the prefix but name no key: not errors, because
    /// schedulers set such variables for their own ends.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn load(
        file: &Path,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        kv_config::Config::load(file, environment, flags).map(released)
    }

    /// As [`Config::load`], but returns remarks for the user: on variables that name no key, on a
    /// password that has lost characters, and on lines of a file of KVstorageBaseRaft-cpp that are
    /// ignored.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn load_with_remarks(
        file: &Path,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        kv_config::Config::load_with_remarks(file, environment, flags).map(released)
    }

    /// As [`Config::load`], with the text of the file.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn parse(
        file: &Path,
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        kv_config::Config::parse(file, text, environment, flags).map(released)
    }

    /// As [`Config::load_with_remarks`], with the text of the file.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn parse_with_remarks(
        file: &Path,
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        kv_config::Config::parse_with_remarks(file, text, environment, flags).map(released)
    }

    /// How others reach a node: `host:port` for each listener. Nothing if the file has no such
    /// node.
    pub fn member(&self, id: u64) -> Option<Member> {
        self.inner().member(id)
    }

    /// TLS for clerks of this cluster that may read the files of its nodes. Nothing without TLS.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub fn client_tls(&self) -> Result<Option<ClientTls>, TlsError> {
        self.inner().client_tls()
    }

    pub(super) fn inner(&self) -> kv_config::Config {
        kv_config::Config { nodes: self.nodes.clone(), settings: self.settings.inner() }
    }
}

fn released((config, remarks): (kv_config::Config, Vec<String>)) -> (Config, Vec<String>) {
    (Config { nodes: config.nodes, settings: Settings::of(config.settings) }, remarks)
}
