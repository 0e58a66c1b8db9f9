//! One node: its replica, its store, its listeners, and the order in which they start and stop.
//!
//! ```text
//!   start:  data directory, listeners ──► HTTP (answers "starting") ──► replica recovers ──► rpc, then Redis clients
//!   stop:   Redis and HTTP clients ──► hand over leadership ──► rpc ──► replica ──► runtime
//! ```
//!
//! The listeners are opened before anything else, so that a port that is taken is one clear line
//! and nothing has happened yet.

mod backups;

mod certificates;

mod clients;

mod comparison;

mod dashboard;

mod descriptors;

mod directory;

mod disk;

mod execute;

mod health;

mod lag;

mod host;

mod introduction;

mod jobs;

mod link;
mod manager;

mod members;

mod moment;

mod names;

mod openings;

mod outside;

mod overview;

mod peers;

mod process;

mod reads;
mod recovery;

mod reload;

mod routes;

mod running;

mod scan;

mod service;

mod settings;

mod shards;

mod signals;

#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod sim;

mod sizing;

mod space;

mod startup;

mod status;

mod storage;

mod supervisor;

mod survey;

mod surroundings;

mod vanished;

mod volume;

mod watches;

#[cfg(test)]
mod tests;

pub use certificates::check_certificates;
pub use process::{NodeError, Options, check, run, run_reloading, run_with, warnings};
pub use recovery::Recovery;
pub use signals::stop_signals;

pub use crate::members::{Occasion, RecoverError, Survivor, Undone, VOTE_FLAG};

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::diagnostics::Diagnostics;
use fiber_rpc::intercept::Intercepted;
use fiber_rpc::metrics::CallMetrics;
use fiber_rpc::{Caller, Channel, Pool};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::command::since::USERS_SINCE;
use kv_protocol::command::stop::OUT_OF_MEMORY;
use kv_protocol::command::{DatabaseCounts, Error, Health, KeyPage, NodeStatus, Program, ReadMode, Request};
use kv_protocol::slots::FIRST_SHARD;
use kv_protocol::wire::programs::ProgramAnswer;
use kv_protocol::wire::requests::Answer;
use kv_store::keyspace::RESERVED_DATABASE;
use kv_store::machine::KvMachine;
use kv_store::redis::monitor::Monitors;
use raft_core::core::NodeId;
use raft_core::replica::{RaftService, Replica, RpcTransport};

use crate::api::NodeApi;
use crate::config::{Config, NodeTls};
use crate::group::{Group, Scripts};
use crate::hazards::Hazards;
use crate::members::Roster;
use crate::metrics::{Counter, Registry};
use crate::peers::ticks::{Reading, TickClock};
use crate::shards::{KnownScripts, Port};
use crate::traces::Traces;
use surroundings::Surroundings;

/// The size of a frame without the answers, at most.
const REPLY_OVERHEAD: usize = 64 << 10;

/// One node of a cluster. Its listeners share it.
pub struct Node {
    id: NodeId,
    config: Config,
    group: Arc<Group>,
    findings: comparison::Findings,
    /// Redis clients that are shown the commands of others.
    monitors: Arc<Monitors>,
    /// With leases: the index that a leader had applied when it last reported to a watch.
    applied_at_leader: AtomicU64,
    /// An index that no answer to a forwarded program has gone beyond.
    shown_by_leader: AtomicU64,
    /// Until this uptime, linearizable reads go to the leader.
    rests_until_ms: AtomicU64,
    /// Its place in the cluster.
    roster: Arc<Roster<KvMachine>>,
    /// Set with the replica.
    raft: OnceLock<RaftService<KvMachine>>,
    space: Arc<space::Space>,
    backups: backups::Backups,
    forwards: vanished::Forwards,
    tick_clock: TickClock,
    /// The clock of the member that this node has last forwarded a write to.
    leader_clock: Spin<Option<Reading>>,
    clients: clients::Clients,
    observations: health::Observations,
    history: Spin<dashboard::History>,
    /// Set at the start, if the node speaks TLS.
    tls: OnceLock<NodeTls>,
    /// Set when the node listens.
    openings: OnceLock<openings::Openings>,
    /// The members as another one tells them, if no leader talks to this node.
    report: Spin<Option<Arc<outside::Report>>>,
    /// A request of this node did not find the leader.
    misses_leader: AtomicBool,
    /// Requests of this node do not reach that one.
    #[cfg(test)]
    cut_off_from: Spin<Option<NodeId>>,
    transport: Arc<RpcTransport>,
    /// Connections to the other nodes, for forwarding.
    pool: Pool,
    remotes: shards::Remotes,
    hearsay: shards::Hearsay,
    known_scripts: KnownScripts,
    started: Instant,
    metrics: Registry,
    clerk_metrics: service::ClerkMetrics,
    forwarded: Arc<Counter>,
    hazards: Arc<Hazards>,
    follower_reads: Arc<Counter>,
    local_reads: Arc<Counter>,
    /// Calls to the other nodes, by method.
    calls: CallMetrics,
    /// What `/metrics` and `rpcctl` show of the RPC between the nodes.
    diagnostics: Diagnostics,
    /// Set before the node serves, if there is a collector.
    traces: OnceLock<Traces>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.id).field("stopping", &self.is_stopping()).finish()
    }
}

impl Node {
    /// A node that has not recovered yet: it refuses every request.
    pub(crate) fn new(
        id: NodeId,
        options: Options,
        config: Config,
        volume: volume::Volume,
        transport: Arc<RpcTransport>,
        pool: Pool,
    ) -> Node {
        let metrics = Registry::new();
        let forwarded =
            metrics.counter("kv_forwarded_total", "Batches of requests forwarded to the leader.", &[]);
        let [follower_reads, local_reads] = ["linearizable", "local"].map(|kind| {
            let help =
                "Batches of reads answered from this node's state: linearizable as a follower, or local.";
            metrics.counter("kv_replica_reads_total", help, &[("kind", kind)])
        });
        let calls = CallMetrics::new();
        let diagnostics = Diagnostics::new().pool("forward", &pool).calls(&calls);
        let path = directory::path(&config.settings.data, id);
        let roster = Arc::new(Roster::new(host::conf(&config, id, options), path, Arc::new(volume.clone())));
        let hazards = Arc::new(Hazards::new(&metrics));
        let monitors = Arc::<Monitors>::default();
        let space = Arc::new(space::Space::new(volume));
        let host = Surroundings {
            id,
            transport: Arc::clone(&transport),
            space: Arc::clone(&space),
            failures: metrics.failures.clone(),
        };
        let group_config = surroundings::group_config(&config.settings, id, options);
        Node {
            id,
            group: Group::start(
                group_config,
                host,
                Scripts::new(Arc::clone(&monitors), Arc::clone(&hazards)),
            ),
            config,
            findings: comparison::Findings::default(),
            monitors,
            applied_at_leader: AtomicU64::new(0),
            shown_by_leader: AtomicU64::new(0),
            rests_until_ms: AtomicU64::new(0),
            roster,
            raft: OnceLock::new(),
            space,
            backups: backups::Backups::default(),
            tick_clock: TickClock::start(),
            leader_clock: Spin::default(),
            clients: clients::Clients::default(),
            forwards: vanished::Forwards::default(),
            observations: health::Observations::new(),
            history: Spin::default(),
            tls: OnceLock::new(),
            openings: OnceLock::new(),
            report: Spin::new(None),
            misses_leader: AtomicBool::new(false),
            #[cfg(test)]
            cut_off_from: Spin::new(None),
            transport,
            pool,
            remotes: shards::Remotes::default(),
            hearsay: shards::Hearsay::default(),
            known_scripts: KnownScripts::default(),
            started: time::now(),
            clerk_metrics: service::ClerkMetrics::new(&metrics),
            hazards,
            metrics,
            forwarded,
            follower_reads,
            local_reads,
            calls,
            diagnostics,
            traces: OnceLock::new(),
        }
    }

    pub(crate) fn api(&self) -> &dyn NodeApi {
        self
    }

    /// The figures of the calls between the nodes.
    pub(crate) fn diagnostics(&self) -> &Diagnostics {
        &self.diagnostics
    }

    /// The traces of this node. Nothing without a collector.
    pub(crate) fn traces(&self) -> Option<&Traces> {
        self.traces.get()
    }

    /// A connection to another node for commands: counted, and traced if they are.
    fn commands_over(&self, channel: Channel) -> impl Caller + Clone + use<> {
        let counted = Intercepted::new(channel, self.calls.clone());
        Intercepted::new(counted, self.traces().map(Traces::client))
    }

    /// From now on requests are refused.
    pub(crate) fn begin_stop(&self) {
        self.group.close();
        self.roster.stop();
        self.forwards.stop();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.group.stop.has_begun()
    }

    /// Waits for so long, or until the node stops.
    pub(crate) fn pause(&self, length: Duration) {
        self.group.stop.sleep(length);
    }

    /// Where the known leader listens for clerks.
    pub(crate) fn leader_address(&self) -> Option<SocketAddr> {
        self.address(self.leader_now(self.group.replica.get()?.standing().2)?)
    }

    /// Bytes that the answers to one call may take.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.config.settings.max_frame_bytes - REPLY_OVERHEAD
    }
}
