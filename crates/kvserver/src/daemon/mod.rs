//! One node: its replica, its store, its listeners, and the order in which they start and stop.
//!
//! ```text
//!   start:  data directory, listeners ──► HTTP (answers "starting") ──► replica recovers ──► rpc, then Redis clients
//!   stop:   Redis and HTTP clients ──► transfer leadership ──► rpc ──► replica ──► runtime
//! ```
//!
//! The listeners are opened before anything else, so that a port that is taken is one clear line
//! and nothing has happened yet.

mod api;
mod descriptors;
mod environment;
mod host;
mod loading;
mod manager;
mod names;
mod options;
mod parts;
mod process;
mod recovery;
mod reload;
mod repair;
mod resident;
mod running;
mod signals;
mod sizing;
mod sockets;
mod startup;
mod stop_guard;
mod supervisor;

#[cfg(feature = "sim")]
pub mod embedded;
#[cfg(feature = "sim")]
pub mod sim;

#[cfg(test)]
mod tests;

pub(crate) use loading::Loading;
pub(crate) use manager::Starting;
pub use options::Options;
pub(crate) use process::run_process;
pub use process::{check, run_node, warnings};
pub use recovery::Recovery;
pub use signals::stop_signals;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use kv_config::{Config, NodeAddresses, NodeTls};
use kv_listeners::api::NodeApi;
use kv_listeners::resp::rdb_file::RdbFile;
use kv_node::auth::credentials::NodeCredentials;
use kv_node::error::NodeError;
use kv_node::storage::volume::Volume;
use raft_core::core::NodeId;

use crate::service::clients::Leaving;
use crate::uploads::archiver::Archiver;
use crate::uploads::backups::Backups;
use crate::uploads::buckets::open_buckets;
use parts::{Base, Owners, Reports, Requests, Services, Upkeep};

/// One node of a cluster. It dereferences to its [`Base`], which all other parts use.
pub struct Node {
    base: Base,
    requests: Requests,
    owners: Owners,
    reports: Reports,
    upkeep: Upkeep,
    services: Services,
    leaving: Arc<Leaving>,
}

impl Deref for Node {
    type Target = Base;

    fn deref(&self) -> &Base {
        &self.base
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.id).field("stopping", &self.group.is_stopping()).finish()
    }
}

impl Node {
    /// A node that has not recovered yet: it refuses every request.
    fn new(
        id: NodeId,
        options: Options,
        config: Arc<Config>,
        volume: Volume,
        addresses: NodeAddresses,
        tls: Option<NodeTls>,
    ) -> Result<Node, NodeError> {
        let settings = &config.settings;
        let credentials = NodeCredentials::load(&config, id, &volume, options.is_redis_server)?;
        let is_witness = config.is_witness(id.0);
        let (backups, archive) = if is_witness { (None, None) } else { open_buckets(settings)? };
        let base = Base::new(id, options, config, volume, tls.as_ref(), credentials.secret.clone())?;
        let requests = Requests::new(&base, tls, addresses, credentials)?;
        let owners = Owners::new(&base, &requests, archive.clone());
        let reports = Reports::new(&base, &requests, &owners, addresses);
        let upkeep = Upkeep::new(&base, &requests, &owners, &reports, options, (backups, archive));
        let services = Services::new(&base, &requests, &owners, &reports, &upkeep);
        Ok(Node { base, requests, owners, reports, upkeep, services, leaving: Arc::default() })
    }

    /// Starts the background fibers of the parts. They end after [`Node::begin_stop`].
    fn start(&self) {
        self.members.start();
        self.detector.start();
        self.requests.in_flight.start();
        self.upkeep.job_watch.start();
        self.requests.auth.start();
        self.reports.drift.start();
        self.upkeep.storage_check.start();
        self.upkeep.backups.iter().for_each(Backups::start);
        self.upkeep.archiver.iter().for_each(Archiver::start);
        self.upkeep.rdb_file.iter().for_each(RdbFile::start);
        if self.group.config.is_witness {
            return;
        }
        self.requests.leaders.start();
        self.requests.shards.start();
        self.owners.auditor.start();
        self.owners.inquiries.start();
        self.owners.topology.start();
        // `redis-server` applies the settings of its configuration at each start.
        if !self.upkeep.lifecycle.is_redis_server {
            self.upkeep.stored_settings.start();
        }
    }

    /// From now on requests are refused.
    fn begin_stop(&self) {
        self.group.close();
        self.roster.stop();
        self.requests.in_flight.stop();
    }

    /// The node as its listeners see it.
    pub fn api(&self) -> &NodeApi {
        &self.services.api
    }
}
