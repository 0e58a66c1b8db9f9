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
use std::sync::Arc;

use fiber_runtime::time;
use kv_admin::auditor::Auditor;
use kv_admin::comparison::ConsistencyCheck;
use kv_admin::dashboard::Dashboard;
use kv_admin::dashboard::journal::Journal;
use kv_admin::dashboard::survey::Surveyor;
use kv_admin::jobs::JobWatch;
use kv_admin::members::MemberChanges;
use kv_admin::resharding::Resharder;
use kv_admin::settings::StoredSettings;
use kv_admin::sharing::Sharing;
use kv_admin::space::SpaceWatch;
use kv_config::{Config, NodeAddresses, NodeTls};
use kv_listeners::api::NodeApi;
use kv_listeners::resp::lifecycle::Lifecycle;
use kv_listeners::resp::rdb_file::RdbFile;
use kv_node::auth::certificates::Certificates;
use kv_node::auth::credentials::NodeCredentials;
use kv_node::auth::users::Auth;
use kv_node::changes::{ChangeFeed, ChangeSource};
use kv_node::drift::DriftCheck;
use kv_node::error::{NodeError, no_traces};
use kv_node::forward::barrier::ReadBarrier;
use kv_node::forward::clients::Clients;
use kv_node::forward::dispatcher::Dispatcher;
use kv_node::forward::forwarder::{Forwarded, Forwarder};
use kv_node::forward::gatherer::Gatherer;
use kv_node::forward::in_flight::InFlight;
use kv_node::forward::leaders::LeaderCache;
use kv_node::forward::reads::FollowerReads;
use kv_node::forward::receipts::ReplyRecovery;
use kv_node::group::cross_slot::CrossSlotCounters;
use kv_node::group::{Group, Scripts};
use kv_node::members::Roster;
use kv_node::peers::connections::Peers;
use kv_node::peers::health::FailureDetector;
use kv_node::peers::ticks::TickClock;
use kv_node::peers::view::MemberView;
use kv_node::shards::Shards;
use kv_node::shards::clerks::ClerkRouter;
use kv_node::status::StatusReporter;
use kv_node::storage::check::StorageCheck;
use kv_node::storage::directory;
use kv_node::storage::space::Space;
use kv_node::storage::volume::Volume;
use kv_node::topology::backup::Dumper;
use kv_node::topology::check_result::CheckResult;
use kv_node::topology::corrections::Corrector;
use kv_node::topology::inquiries::Inquiries;
use kv_node::topology::replica_sets::Topology;
use kv_node::traces::Traces;
use kv_process::metrics::Registry;
use kv_process::metrics::clerks::ClerkMetrics;
use kv_protocol::slots::Permit;
use kv_store::machine::KvMachine;
use kv_store::redis::monitor::Monitors;
use raft_core::core::NodeId;

use crate::service::KvService;
use crate::service::peers::{LateRaftService, PeerService};
use crate::service::shards::ShardsService;
use crate::uploads::archiver::Archiver;
use crate::uploads::backups::Backups;
use crate::uploads::buckets::open_buckets;
use api::Api;
use environment::Environment;
use host::NodeHost;

/// One node of a cluster. It builds its parts in order, each from those before it.
pub struct Node {
    id: NodeId,
    pub(crate) config: Arc<Config>,
    group: Arc<Group>,
    monitors: Arc<Monitors>,
    metrics: Arc<Registry>,
    space: Arc<Space>,
    roster: Arc<Roster<KvMachine>>,
    peers: Arc<Peers>,
    members: Arc<MemberView>,
    detector: Arc<FailureDetector>,
    leaders: Arc<LeaderCache>,
    in_flight: Arc<InFlight>,
    shards: Arc<Shards>,
    auth: Arc<Auth>,
    certificates: Arc<Certificates>,
    drift: Arc<DriftCheck>,
    topology: Arc<Topology>,
    inquiries: Arc<Inquiries>,
    reporter: Arc<StatusReporter>,
    auditor: Arc<Auditor>,
    dashboard: Arc<Dashboard>,
    job_watch: Arc<JobWatch>,
    storage_check: Arc<StorageCheck>,
    backups: Option<Arc<Backups>>,
    sharing: Arc<Sharing>,
    archiver: Option<Arc<Archiver>>,
    lifecycle: Arc<Lifecycle>,
    stored_settings: Arc<StoredSettings>,
    rdb_file: Option<Arc<RdbFile>>,
    consistency: Arc<ConsistencyCheck>,
    api: Arc<NodeApi>,
    #[cfg(feature = "sim")]
    calls: Api,
    host: Arc<NodeHost>,
    raft: LateRaftService,
    change_source: ChangeSource,
    peer_service: PeerService,
    shards_service: ShardsService,
    pub(crate) service: KvService,
    #[cfg(test)]
    barrier: Arc<ReadBarrier>,
    #[cfg(test)]
    changes: Arc<MemberChanges>,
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
        let sharing = Sharing::new(archive.clone());
        let metrics = Arc::new(Registry::new());
        let traces = Traces::start(settings, id.0, &metrics).map_err(no_traces)?;
        let clerk_metrics = Arc::new(ClerkMetrics::new(&metrics));
        let cross_slot = Arc::new(CrossSlotCounters::new(&metrics));
        let monitors = Arc::<Monitors>::default();
        let check_result = Arc::<CheckResult>::default();

        // The Raft group.
        let path = directory::path(&settings.data, id);
        let roster = Arc::new(Roster::new(host::conf(&config, id, options), path, Arc::new(volume.clone())));
        let space = Arc::new(Space::new(volume));
        let peers =
            Peers::new(id, options.application(), &config, tls.as_ref(), credentials.secret.clone(), traces);
        let environment = Environment {
            id,
            transport: Arc::clone(peers.transport()),
            space: Arc::clone(&space),
            failures: metrics.failures.clone(),
        };
        let scripts = Scripts::new(
            Arc::clone(&monitors),
            Arc::clone(&cross_slot),
            config.settings.rename_commands.clone(),
        );
        let group = Group::start(environment::group_config(&config, id, options), environment, scripts);
        group.confine_budget(settings.budget_range());
        resident::follow(&group, settings);
        group.store.changes().set_limit(settings.watch_history_bytes);
        group.permits.set(Permit::none(), time::now());
        let members = MemberView::new(&config, &roster, &peers, &group);
        let detector = FailureDetector::new(&config, &peers, &group, &members);

        // The way of a request, from its end.
        let clients = Clients::new(&group);
        let leaders = LeaderCache::new(&peers, &group);
        let in_flight = InFlight::new(&peers, &group, &members, &leaders);
        let recovery = ReplyRecovery::new(&peers, &group, &leaders);
        let forwarder = Arc::new(Forwarder {
            roster: Arc::clone(&roster),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            members: Arc::clone(&members),
            leaders: Arc::clone(&leaders),
            in_flight: Arc::clone(&in_flight),
            recovery: Arc::clone(&recovery),
            forwarded: Forwarded::new(&metrics),
        });
        let reads = FollowerReads::new(&config, &group, &forwarder, &metrics);
        let barrier = ReadBarrier::new(&config, &peers, &group, &members, &forwarder);
        let dispatcher = Dispatcher::new(&config, &peers, &group, &clients, &leaders, &forwarder, &reads);
        let gatherer = Gatherer::new(&group, &dispatcher);
        let shards = Shards::new(&group, Arc::new(gatherer));
        let clerks = ClerkRouter::new(&config, &group, &shards, &forwarder, &dispatcher);
        let auth = Auth::new(&config, addresses, credentials, &peers, &group, &members, &dispatcher);
        let certificates = Certificates::new(tls, &config, id.0)?;

        // The owners of slots.
        let topology = Arc::new(Topology {
            config: Arc::clone(&config),
            cross_slot: Arc::clone(&cross_slot),
            check_result: Arc::clone(&check_result),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            shards: Arc::clone(&shards),
            members: Arc::clone(&members),
            detector: Arc::clone(&detector),
            leaders: Arc::clone(&leaders),
            auth: Arc::clone(&auth),
        });
        let corrector = Corrector::new(&peers, &group, &shards);
        let inquiries = Inquiries::new(&config, &peers, &group, &members, &corrector);
        let auditor = Auditor::new(&group, &shards, &corrector, &inquiries);
        let resharder = Arc::new(Resharder {
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            shards: Arc::clone(&shards),
            leaders: Arc::clone(&leaders),
            barrier: Arc::clone(&barrier),
            auth: Arc::clone(&auth),
            topology: Arc::clone(&topology),
            corrector: Arc::clone(&corrector),
            inquiries: Arc::clone(&inquiries),
            sharing: Arc::clone(&sharing),
        });
        let dumper = Dumper::new(&peers, &group, &shards, &barrier, &topology, &inquiries);

        // Reports and upkeep.
        let journal = Journal::new(&group);
        let drift = DriftCheck::new(&config, addresses.rpc, &peers, &group, &members, &auth);
        let reporter = Arc::new(StatusReporter {
            config: Arc::clone(&config),
            metrics: Arc::clone(&metrics),
            check_result: Arc::clone(&check_result),
            space: Arc::clone(&space),
            roster: Arc::clone(&roster),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            members: Arc::clone(&members),
            detector: Arc::clone(&detector),
            auth: Arc::clone(&auth),
            certificates: Arc::clone(&certificates),
            drift: Arc::clone(&drift),
            inquiries: Arc::clone(&inquiries),
            started: time::now(),
            reported: Default::default(),
        });
        let surveyor = Surveyor::new(&config, &peers, &group, &members, &inquiries, &journal, &reporter);
        let dashboard = Arc::new(Dashboard {
            config: Arc::clone(&config),
            metrics: Arc::clone(&metrics),
            clerk_metrics: Arc::clone(&clerk_metrics),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            members: Arc::clone(&members),
            detector: Arc::clone(&detector),
            journal: Arc::clone(&journal),
            reporter: Arc::clone(&reporter),
            surveyor,
            other_shards: Default::default(),
        });
        let job_watch = JobWatch::new(&roster, &group, &certificates);
        let space_watch = SpaceWatch::new(&config, &space, &group, &members, &journal);
        let storage_check = StorageCheck::new(&config, &space, &group);
        let backups =
            backups.map(|bucket| Backups::new(&config, &group, &dumper, &journal, &reporter, bucket));
        let archiver = archive
            .map(|bucket| Archiver::new(&config, &space, &group, &shards, &reporter, &sharing, bucket));
        let lifecycle = Arc::new(Lifecycle::new(options.is_redis_server, options.loads));
        let rdb_file = RdbFile::new(&config, &group, &barrier, &lifecycle).filter(|_| !is_witness);
        let consistency =
            ConsistencyCheck::new(&config, &check_result, &space, &roster, &peers, &group, &reporter);
        let changes = MemberChanges::new(&config, &roster, &peers, &group, &members, &forwarder, &sharing);
        let stored_settings = StoredSettings::new(&config, &group, &shards, &barrier, &space);

        // What the listeners serve.
        let raft = LateRaftService::new(&roster);
        let change_source = ChangeSource {
            group: Arc::clone(&group),
            barrier: Arc::clone(&barrier),
            frame_bytes: settings.max_frame_bytes,
        };
        let feed = ChangeFeed {
            source: change_source.clone(),
            peers: Arc::clone(&peers),
            topology: Arc::clone(&topology),
            asked: Default::default(),
        };
        let calls = Api {
            config: Arc::clone(&config),
            cross_slot: Arc::clone(&cross_slot),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            shards: Arc::clone(&shards),
            clients: Arc::clone(&clients),
            members: Arc::clone(&members),
            detector: Arc::clone(&detector),
            leaders: Arc::clone(&leaders),
            forwarder: Arc::clone(&forwarder),
            reads,
            barrier: Arc::clone(&barrier),
            dispatcher: Arc::clone(&dispatcher),
            auth: Arc::clone(&auth),
            topology: Arc::clone(&topology),
            resharder: Arc::clone(&resharder),
            reporter: Arc::clone(&reporter),
            dashboard: Arc::clone(&dashboard),
            changes: Arc::clone(&changes),
            feed: Arc::new(feed),
            stored_settings: Arc::clone(&stored_settings),
            lifecycle: Arc::clone(&lifecycle),
        };
        let service = KvService {
            config: Arc::clone(&config),
            clerk_metrics: Arc::clone(&clerk_metrics),
            cross_slot: Arc::clone(&cross_slot),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            shards: Arc::clone(&shards),
            members: Arc::clone(&members),
            detector: Arc::clone(&detector),
            leaders: Arc::clone(&leaders),
            forwarder: Arc::clone(&forwarder),
            barrier: Arc::clone(&barrier),
            dispatcher: Arc::clone(&dispatcher),
            clerks: Arc::clone(&clerks),
            auth: Arc::clone(&auth),
            dumper: Arc::clone(&dumper),
            journal: Arc::clone(&journal),
            reporter: Arc::clone(&reporter),
            changes: Arc::clone(&changes),
            lifecycle: Arc::clone(&lifecycle),
            tick_clock: Arc::new(TickClock::start()),
        };
        let shards_service = ShardsService {
            config: Arc::clone(&config),
            group: Arc::clone(&group),
            shards: Arc::clone(&shards),
            recovery: Arc::clone(&recovery),
            clerks: Arc::clone(&clerks),
            topology: Arc::clone(&topology),
            inquiries: Arc::clone(&inquiries),
            resharder: Arc::clone(&resharder),
        };
        let peer_service = PeerService::new(&roster, &group, &members, peers.releases());
        let host = Arc::new(NodeHost {
            config: Arc::clone(&config),
            metrics: Arc::clone(&metrics),
            space: Arc::clone(&space),
            roster: Arc::clone(&roster),
            peers: Arc::clone(&peers),
            group: Arc::clone(&group),
            members: Arc::clone(&members),
            space_watch,
            raft: raft.clone(),
        });
        Ok(Node {
            id,
            config,
            group,
            monitors,
            metrics,
            space,
            roster,
            peers,
            members,
            detector,
            leaders,
            in_flight,
            shards,
            auth,
            certificates,
            drift,
            topology,
            inquiries,
            auditor,
            dashboard,
            job_watch,
            storage_check,
            backups,
            sharing,
            archiver,
            reporter,
            lifecycle,
            stored_settings,
            rdb_file,
            consistency,
            api: NodeApi::new(Box::new(calls.clone()), Box::new(calls.clone())),
            #[cfg(feature = "sim")]
            calls,
            host,
            raft,
            change_source,
            peer_service,
            shards_service,
            service,
            #[cfg(test)]
            barrier,
            #[cfg(test)]
            changes,
        })
    }

    /// Starts the background fibers of the parts. They end after [`Node::begin_stop`].
    fn start(&self) {
        self.members.start();
        self.detector.start();
        self.in_flight.start();
        self.job_watch.start();
        self.auth.start();
        self.drift.start();
        self.storage_check.start();
        self.backups.iter().for_each(Backups::start);
        self.archiver.iter().for_each(Archiver::start);
        self.rdb_file.iter().for_each(RdbFile::start);
        if self.group.config.is_witness {
            return;
        }
        self.leaders.start();
        self.shards.start();
        self.auditor.start();
        self.inquiries.start();
        self.topology.start();
        // `redis-server` applies the settings of its configuration at each start.
        if !self.lifecycle.is_redis_server {
            self.stored_settings.start();
        }
    }

    /// From now on requests are refused.
    fn begin_stop(&self) {
        self.group.close();
        self.roster.stop();
        self.in_flight.stop();
    }

    /// The node as its listeners see it.
    pub fn api(&self) -> &NodeApi {
        &self.api
    }
}
