//! `kvserver recover`: makes a stopped node the only voter of a new cluster.

use std::sync::Arc;

use raft_core::core::NodeId;

use super::process::Options;
use super::startup::replica_config;
use super::volume::Volume;
use super::{directory, host};
use crate::command::random;
use crate::config::Config;
use crate::machine::KvMachine;
use crate::members::{self, Conf, RecoverError, Recoverable, Survivor};

/// The directory of a stopped node, read and locked. Dropping it changes nothing.
pub struct Recovery {
    directory: Recoverable<KvMachine, Volume>,
    conf: Conf,
}

impl Recovery {
    /// Reads the directory of node `id`, and applies all entries of its log in memory.
    ///
    /// # Errors
    /// If the node runs, or its directory is empty or damaged.
    pub fn open(config: &Config, id: u64) -> Result<Recovery, RecoverError> {
        Recovery::open_on(Volume::REAL, config, id)
    }

    pub(super) fn open_on(volume: Volume, config: &Config, id: u64) -> Result<Recovery, RecoverError> {
        config.nodes.get(&id).ok_or(RecoverError::UnknownNode(id))?;
        let path = directory::path(&config.settings.data, NodeId(id));
        let replica = replica_config(&config.settings, NodeId(id), config, path);
        let directory = Recoverable::open(replica, KvMachine::new(), Arc::new(volume))?;
        Ok(Recovery { directory, conf: host::conf(config, NodeId(id), Options::default()) })
    }

    /// What the directory holds.
    pub fn survivor(&self) -> &Survivor {
        &self.directory.survivor
    }

    /// The number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.directory.machine.store().summary().keys
    }

    /// Makes the node the only member of a new cluster, at its addresses in the conf file. Returns
    /// the number of that cluster.
    ///
    /// # Errors
    /// If the directory cannot be written. It may be opened and recovered again.
    pub fn run(mut self) -> Result<u64, RecoverError> {
        self.directory.machine.mark_recovered(self.directory.survivor.last.index + 1, random::nonzero());
        members::recover(self.directory, &self.conf)
    }
}
