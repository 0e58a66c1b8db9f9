//! `Base`: the Raft group with its storage, and the connections to the other members.

use std::sync::Arc;

use fiber_runtime::time;
use kv_config::{ClusterSecret, Config, NodeTls};
use kv_node::error::{NodeError, no_traces};
use kv_node::group::cross_slot::CrossSlotCounters;
use kv_node::group::{Group, Scripts};
use kv_node::peers::connections::Peers;
use kv_node::peers::health::FailureDetector;
use kv_node::peers::view::MemberView;
use kv_node::storage::directory;
use kv_node::storage::space::Space;
use kv_node::storage::volume::Volume;
use kv_node::topology::check_result::CheckResult;
use kv_node::traces::Traces;
use kv_process::metrics::Registry;
use kv_process::metrics::clerks::ClerkMetrics;
use kv_protocol::slots::Permit;
use kv_store::redis::monitor::Monitors;
use raft_core::core::NodeId;
use raft_core::replica::Roster;

use crate::daemon::environment::Environment;
use crate::daemon::{Options, environment, host, resident};

/// The parts that all later stages use.
pub struct Base {
    pub(crate) id: NodeId,
    pub(crate) config: Arc<Config>,
    pub(crate) metrics: Arc<Registry>,
    pub(crate) clerk_metrics: Arc<ClerkMetrics>,
    pub(crate) cross_slot: Arc<CrossSlotCounters>,
    pub(crate) monitors: Arc<Monitors>,
    pub(crate) check_result: Arc<CheckResult>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) space: Arc<Space>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) group: Arc<Group>,
    pub(crate) members: Arc<MemberView>,
    pub(crate) detector: Arc<FailureDetector>,
}

impl Base {
    pub(crate) fn new(
        id: NodeId,
        options: Options,
        config: Arc<Config>,
        volume: Volume,
        tls: Option<&NodeTls>,
        secret: ClusterSecret,
    ) -> Result<Base, NodeError> {
        let settings = &config.settings;
        let metrics = Arc::new(Registry::new());
        let traces = Traces::start(settings, id.0, &metrics).map_err(no_traces)?;
        let clerk_metrics = Arc::new(ClerkMetrics::new(&metrics));
        let cross_slot = Arc::new(CrossSlotCounters::new(&metrics, settings.split_requests));
        let monitors = Arc::<Monitors>::default();
        let check_result = Arc::<CheckResult>::default();
        let path = directory::path(&settings.data, id);
        let roster = Arc::new(Roster::new(host::conf(&config, id, options), path, Arc::new(volume.clone())));
        let space = Arc::new(Space::new(volume));
        let peers = Peers::new(id, options.application(), &config, tls, secret, traces);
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
        Ok(Base {
            id,
            config,
            metrics,
            clerk_metrics,
            cross_slot,
            monitors,
            check_result,
            roster,
            space,
            peers,
            group,
            members,
            detector,
        })
    }
}
