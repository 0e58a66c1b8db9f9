//! `ServerState`: the parts that all connections of the listener share. It builds them in order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Mutex;
use kv_config::stored::{POLICY_NAMES, POLICY_SETTING, ROWS, Row};
use kv_node::shards::Port;
use kv_node::traces::Traces;
use kv_process::metrics::Registry;
use kv_process::runtime::stop::Stop;
use kv_store::redis::monitor::Monitors;
use kv_store::redis::renames::Renames;
use kv_values::budget::Budget;

use super::access::Access;
use super::client::Client;
use super::config::{Config, Timeouts};
use super::hold::Hold;
use super::hot_keys::HotKeys;
use super::metrics::Metrics;
use super::other_nodes::OtherNodes;
use super::pause::Pause;
use super::ports::{PortKind, Ports};
use super::push::blocked::Blocked;
use super::push::delivery::Delivery;
use super::push::orphans::Orphans;
use super::push::queue::PushQueues;
use super::push::redirects::Redirects;
use super::push::registrar::Registrar;
use super::push::registration::Registration;
use super::push::relay::Relay;
use super::push::revoker::Revoker;
use super::push::subscriptions::Subscriptions;
use super::push::tracking::TrackingTable;
use super::sentinel_clients::SentinelClients;
use super::settings::{Setting, Settings};
use super::{Statistics, client_ids};
use crate::api::NodeApi;
use crate::listener::Listener;
use crate::resp::lifecycle::Lifecycle;
use crate::resp::rdb_file::RdbFile;

/// How often connections are looked at whose user may be gone.
const PERIOD: Duration = Duration::from_millis(100);

/// The pause between two checks for removed users while there are no clients.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

pub(super) struct ServerState {
    pub(super) node: Arc<NodeApi>,
    pub(super) config: Arc<Config>,
    pub(super) timeouts: Arc<Timeouts>,
    pub(super) settings: Arc<Settings>,
    pub(super) budget: Arc<Budget>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) listener: Arc<Listener<Client>>,
    pub(super) statistics: Arc<Statistics>,
    pub(super) blocked: Arc<Blocked>,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) push_queues: Arc<PushQueues>,
    pub(super) other_nodes: Arc<OtherNodes>,
    pub(super) redirects: Arc<Redirects>,
    pub(super) tracking_table: Arc<TrackingTable>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) relay: Arc<Relay>,
    pub(super) registrar: Arc<Registrar>,
    pub(super) orphans: Arc<Orphans>,
    pub(super) access: Arc<Access>,
    pub(super) revoker: Arc<Revoker>,
    pub(super) pause: Pause,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) rdb_file: Option<Arc<RdbFile>>,
    pub(super) monitors: Arc<Monitors>,
    /// There if commands are traced.
    pub(super) traces: Option<Traces>,
    pub(super) sentinel_clients: SentinelClients,
    /// The node that this one names as the master. The lock is held while that changes.
    pub(super) master: Mutex<Option<u64>>,
    pub(super) hold: Hold,
    pub(super) hot_keys: HotKeys,
    /// Once it has begun, each connection ends after its next reply.
    pub(super) last_replies: Stop,
    /// The memory that the process had taken before it had data or clients.
    pub(super) startup_bytes: u64,
    /// When the listener has started, in seconds since 1970.
    started_at: u64,
    /// It differs for each start of a node. Tools notice a restart by it.
    pub(super) run_id: u64,
    /// The listener for plain clients.
    pub(super) address: SocketAddr,
    pub(super) ports: Ports,
    pub(super) renames: Renames,
    first_client_id: u64,
}

impl ServerState {
    pub(super) fn new(
        address: SocketAddr,
        config: Config,
        node: Arc<NodeApi>,
        listener: Arc<Listener<Client>>,
        registry: &Registry,
    ) -> ServerState {
        let first_client_id = client_ids::first(node.id().0);
        listener.number_from(first_client_id);
        let budget = Arc::clone(node.current_budget());
        let config = Arc::new(config);
        let timeouts = Timeouts::new(&node, &config);
        let settings = Arc::<Settings>::default();
        let metrics = Arc::new(Metrics::new(registry));
        let access = Arc::new(Access::new(&node, &timeouts));
        let statistics = Statistics::new(&node, &settings, &metrics, registry, &listener);

        let stop = Arc::<Stop>::default();
        let blocked = Arc::new(Blocked::new(node.blocked_sockets()));
        let subscriptions = Arc::<Subscriptions>::default();
        let own = Registration::new(None, &blocked);
        let push_queues = PushQueues::new(&config, &budget, &metrics);
        let other_nodes = OtherNodes::new(&node, &timeouts);
        let redirects = Redirects::new(&budget, &listener, &stop, &push_queues, &other_nodes);
        let tracking_table =
            TrackingTable::new(&node, &settings, &budget, &access, &listener, &push_queues, &redirects);
        let revoker = Revoker::new(&access, &listener, &push_queues, &tracking_table);
        let delivery = Arc::new(Delivery {
            node: Arc::clone(&node),
            listener: Arc::clone(&listener),
            stop: Arc::clone(&stop),
            blocked: Arc::clone(&blocked),
            subscriptions: Arc::clone(&subscriptions),
            own: Arc::clone(&own),
            tracking_table: Arc::clone(&tracking_table),
            revoker: Arc::clone(&revoker),
        });
        let relay = Arc::new(Relay {
            node: Arc::clone(&node),
            timeouts: Arc::clone(&timeouts),
            listener: Arc::clone(&listener),
            stop: Arc::clone(&stop),
            blocked: Arc::clone(&blocked),
            subscriptions: Arc::clone(&subscriptions),
            tracking_table: Arc::clone(&tracking_table),
            delivery: Arc::clone(&delivery),
        });
        let registrar = Arc::new(Registrar {
            node: Arc::clone(&node),
            timeouts: Arc::clone(&timeouts),
            metrics: Arc::clone(&metrics),
            listener: Arc::clone(&listener),
            stop: Arc::clone(&stop),
            blocked: Arc::clone(&blocked),
            subscriptions: Arc::clone(&subscriptions),
            own: Arc::clone(&own),
            tracking_table: Arc::clone(&tracking_table),
            relay: Arc::clone(&relay),
            others: Default::default(),
        });
        let orphans = Orphans::new(&metrics, &listener, &stop, &registrar);
        let ports = Ports::new(address.port(), node.settings());
        ServerState {
            renames: node.settings().rename_commands.clone(),
            node,
            config,
            timeouts,
            settings,
            budget,
            metrics,
            listener,
            statistics,
            blocked,
            subscriptions,
            push_queues,
            other_nodes,
            redirects,
            tracking_table,
            delivery,
            relay,
            registrar,
            orphans,
            access,
            revoker,
            pause: Pause::default(),
            lifecycle: Arc::default(),
            rdb_file: None,
            monitors: Arc::default(),
            traces: None,
            sentinel_clients: SentinelClients::default(),
            master: Mutex::new(None),
            hot_keys: HotKeys::default(),
            hold: Hold::default(),
            last_replies: Stop::default(),
            startup_bytes: kv_process::metrics::process::resident().anonymous_bytes,
            started_at: kv_process::runtime::date::unix_time().as_secs(),
            run_id: fiber_runtime::random(),
            address,
            ports,
            first_client_id,
        }
    }

    /// Whether another node has given out a client ID, or this one before a restart.
    pub(super) fn is_foreign(&self, id: u64) -> bool {
        client_ids::node(id).is_some() && !(self.first_client_id..self.listener.next_id()).contains(&id)
    }

    /// What `INFO` and `HELLO` call the mode of the listener with a port.
    pub(super) fn mode_of(&self, port: u16) -> &'static str {
        match self.ports.kind(port) {
            PortKind::Plain | PortKind::Replica => "standalone",
            PortKind::Cluster => "cluster",
            PortKind::Sentinel => "sentinel",
        }
    }

    /// How the commands of a port reach their shards.
    pub(super) fn port_of(&self, port: u16) -> Port {
        if self.ports.kind(port) == PortKind::Cluster { Port::Cluster } else { Port::Plain }
    }

    /// When the RDB file was written, in seconds since 1970. As in Redis, that is the time of the
    /// start until the first save.
    pub(super) fn last_save(&self) -> u64 {
        self.rdb_file.as_ref().map_or(self.started_at, |file| file.status().saved_at)
    }

    /// The name of the policy of eviction.
    pub(super) fn policy(&self) -> &'static str {
        POLICY_NAMES.get(self.node.setting(POLICY_SETTING).unwrap_or(0) as usize).unwrap_or(&POLICY_NAMES[0])
    }

    /// Follows the users, for the sake of idle connections, and the settings, until the server
    /// stops.
    pub(super) fn follow_users(&self) {
        while !self.listener.is_stopping() {
            // Without clients there is no connection to end.
            self.listener.pause(if self.listener.len() == 0 { IDLE_PERIOD } else { PERIOD });
            self.access.knew_users();
            self.follow_settings();
            self.follow_pause();
            self.revoker.enforce();
        }
    }

    /// Continues a pause of all commands that has begun before this node's start.
    pub(super) fn follow_pause(&self) {
        let has_caught_up = !self.pause.is_known() && self.node.is_caught_up();
        self.pause.follow_log(self.node.recorded_pause_of_all());
        if has_caught_up {
            self.pause.note_known();
        }
    }

    /// Takes over what `CONFIG SET` has changed at any node.
    pub(super) fn follow_settings(&self) {
        for (index, Row { names, .. }) in ROWS.iter().enumerate() {
            self.node.setting(names[0]).into_iter().for_each(|value| self.change_setting(index, value));
        }
    }

    pub(super) fn change_setting(&self, index: usize, value: i64) {
        let has_changed = self.settings.set(index, value);
        if has_changed {
            self.statistics.slow.trim(self.settings.get(Setting::SlowEntries) as usize);
            self.tracking_table.trim();
        }
    }
}
