//! `kvserver recover`: makes a stopped node the only voter of a new cluster.

use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{ChannelConfig, Pool, PoolConfig};
use fiber_runtime::{Runtime, time};
use kv_client::Credentials;
use kv_config::{Config, look_up};
use kv_node::auth::certificates;
use kv_node::error::NodeError;
use kv_node::peers::connections::{channel_config, target_at};
use kv_node::peers::introduction::ask_over;
use kv_node::storage::directory;
use kv_node::storage::volume::Volume;
use kv_protocol::command::random;
use kv_store::machine::KvMachine;
use raft_core::core::NodeId;
use raft_core::members::{Ask, Conf, Question};
use raft_core::recovery::{self, ANSWER_TIMEOUT, RecoverError, Recoverable, Survivor, Undone};

use super::host::{self, replica_config};
use super::options::Options;

/// The directory of a stopped node, read and locked. Dropping it changes nothing.
pub struct Recovery {
    pub(super) directory: Recoverable<KvMachine, Volume>,
    conf: Conf,
    config: Config,
    ignores_members: bool,
}

impl Recovery {
    /// Reads the directory of node `id`, and applies all entries of its log in memory.
    ///
    /// # Errors
    /// If the node runs or is a witness, or its directory is empty or damaged.
    pub fn open(config: &Config, id: u64) -> Result<Recovery, RecoverError> {
        Recovery::open_on(Volume::REAL, config, id)
    }

    pub(crate) fn open_on(volume: Volume, config: &Config, id: u64) -> Result<Recovery, RecoverError> {
        config.nodes.get(&id).ok_or(RecoverError::UnknownNode(id))?;
        if config.is_witness(id) {
            return Err(RecoverError::Refused(format!(
                "node {id} is a witness, and a recovery loads all data. On a machine with enough memory, remove \
                 node{id}witness from the configuration file first"
            )));
        }
        let path = directory::path(&config.settings.data, NodeId(id));
        let replica = replica_config(&config.settings, NodeId(id), config, path);
        let directory = Recoverable::open(replica, KvMachine::new(), Arc::new(volume))?;
        Ok(Recovery {
            directory,
            conf: host::conf(config, NodeId(id), Options::default()),
            config: config.clone(),
            ignores_members: false,
        })
    }

    /// What the directory holds.
    pub fn survivor(&self) -> &Survivor {
        &self.directory.survivor
    }

    /// The number of keys in all databases. Functions, scripts and users do not count.
    pub fn keys(&self) -> u64 {
        let view = self.directory.machine.store().view();
        view.summary().keys.saturating_sub(view.hidden().keys)
    }

    /// Whether the cluster is a shard of a larger store.
    pub fn is_shard(&self) -> bool {
        self.directory.machine.store().routes().is_some()
    }

    /// Whether the node is the only voter already, so that [`Recovery::run`] changes nothing.
    pub fn is_needless(&self) -> bool {
        self.directory.is_only_voter(&self.conf)
    }

    /// Lets the recovery go ahead whatever the other members say. Those that meet the recovered
    /// node stop, even if they have a leader and later writes.
    pub fn ignore_members(self) -> Recovery {
        Recovery { ignores_members: true, ..self }
    }

    /// Asks the other members whether the cluster needs this recovery.
    ///
    /// # Errors
    /// [`RecoverError::Refused`] if a leader, a majority, a newer log or a recovered node answers.
    pub fn check(&self) -> Result<(), RecoverError> {
        if self.ignores_members || self.is_needless() {
            return Ok(());
        }
        let unable =
            |error: NodeError| RecoverError::Refused(format!("the other members cannot be asked: {error}"));
        let config = &self.config;
        let own = self.conf.id;
        let tls = certificates::load(config, own.0).map_err(unable)?;
        let channel = channel_config(&config.settings, tls.as_ref());
        let credentials = config.settings.credentials();
        let credentials = credentials
            .map_err(|source| unable(NodeError::System { action: "read the cluster secret", source }))?;
        let check = self.directory.check(&self.conf);
        let inquire = move || check(asker(own, channel, credentials));
        let objection = match fiber_runtime::try_current() {
            Some(_) => inquire(),
            None => {
                let runtime = kv_process::runtime::start(Runtime::builder().workers(1))?;
                let objection = runtime.block_on(inquire);
                runtime.stop(Duration::ZERO);
                objection
            }
        };
        objection.map_or(Ok(()), |reason| Err(RecoverError::Refused(reason)))
    }

    /// Makes the node the only member of a new cluster, at its addresses in the conf file. Returns
    /// the number of that cluster.
    ///
    /// # Errors
    /// As [`Recovery::check`]. Or the directory cannot be written: it may be recovered again.
    pub fn run(mut self) -> Result<u64, RecoverError> {
        self.check()?;
        self.directory.machine.mark_recovered(self.directory.survivor.last.index + 1, random::nonzero());
        self.directory.recover(&self.conf, self.ignores_members)
    }

    /// Undoes the recovery that has made `cluster`, in the directory of the stopped node `id`: the
    /// recovered one, or one that it has stopped. Deletes no data.
    ///
    /// # Errors
    /// The node runs, or its files cannot be moved. Unless it `ignores_members`, also if the
    /// recovered cluster has further members. If there is nothing to undo, also if the directory
    /// has no data, or belongs to another recovery.
    pub fn undo(
        config: &Config,
        id: u64,
        cluster: u64,
        ignores_members: bool,
    ) -> Result<Undone, RecoverError> {
        config.nodes.get(&id).ok_or(RecoverError::UnknownNode(id))?;
        let path = directory::path(&config.settings.data, NodeId(id));
        let replica = replica_config(&config.settings, NodeId(id), config, path);
        let dir = replica.dir.clone();
        let undone =
            recovery::undo(replica, KvMachine::new(), &Arc::new(Volume::REAL), cluster, ignores_members)?;
        if undone == Undone::Nothing {
            recovery::check_unaffected(&Volume::REAL, &dir, cluster)?;
        }
        Ok(undone)
    }
}

/// Asks as node `own` would, without introducing it. Called in a fiber.
fn asker(own: NodeId, channel: ChannelConfig, credentials: Credentials) -> impl Ask {
    let pool = Pool::new(PoolConfig { channel, ..PoolConfig::default() });
    let pool = Arc::new(pool.with_login(credentials.into_login(Some(own.0))));
    move |id: NodeId, address: &str| {
        let target = target_at(address).ok_or_else(|| format!("{address:?} is not an address"))?;
        // A slow name server must not make a running member look dead. The channel reuses a slow
        // answer.
        look_up(address).map_err(|error| format!("cannot look up {address}: {error}"))?;
        ask_over(pool.channel_to(&target), own, id, &Question::default(), time::now() + ANSWER_TIMEOUT)
    }
}
