//! Starts the parts of a node in order: listeners, the replica, and the fibers that serve the node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{ChannelConfig, Pool, PoolConfig, Server, ServerLimits};
use fiber_runtime::sync::WaitGroup;
use fiber_runtime::{FiberBuilder, JoinHandle};
use kv_client::Credentials;
use kv_protocol::slots::Permit;
use kv_protocol::wire::proto::{KvClockServer, KvOwnersServer, KvRelayServer, KvShardsServer};
use kv_store::tunable::Tunable;
use raft_core::core::NodeId;
use raft_core::replica::{ReplicaConfig, RpcTransport};
use xxhash_rust::xxh3::xxh3_64;

use super::backups::write_backups;
use super::comparison::{StateService, compare_states};
use super::dashboard::{HistoryService, record_history};
use super::descriptors::{ConnectionLimits, MEMBER_CONNECTIONS, limit_connections};
use super::health::observe_members;
use super::host::NodeHost;
use super::jobs::watch_jobs;
use super::names::{listen_addresses, target_at};
use super::openings::Openings;
use super::outside::follow_members;
use super::peers::{LateRaftService, PeerService};
use super::process::{NodeError, Options};
use super::running::Running;
use super::shards::{ShardsService, audit_shards, probe_shards, record_members, renew_permit};
use super::storage::check_storage;
use super::surroundings::ClockService;
use super::vanished::leave_vanished_leaders;
use super::volume::Volume;
use super::watches::tell_watches;
use super::{Node, certificates, directory};
use crate::api::NodeApi;
use crate::config::{ClusterSecret, Config, NodeTls, Password, Settings, SyncMode, TlsClients};
use crate::members::Agent;
use crate::service::KvService;
use crate::service::gate::Gate;
use crate::service::login::LoginService;
use crate::traces::Traces;
use crate::{http, resp};

/// What a frame with one entry takes beside it, at most.
const FRAME_OVERHEAD: usize = 64 << 10;
/// Smaller segments of the log would cost more syncs than they free space.
const SMALLEST_SEGMENT: Tunable = Tunable::new(4 << 20, &[32 << 10]);
/// Alignment of the batches of the log.
const BLOCK_BYTES: Tunable = Tunable::new(4096, &[512]);
/// A snapshot is due after so many entries, however small they are.
const SNAPSHOT_ENTRIES: Tunable = Tunable::new(1_000_000, &[1_000_000, 50]);
/// Size of the parts in which a snapshot is sent.
const CHUNK_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 2 << 10]);

/// Starts everything, in order. Called in a fiber.
#[cfg(test)]
pub(super) fn start(config: Config, id: NodeId) -> Result<Running, NodeError> {
    start_with(config, id, Options::default())
}

/// The same with options.
#[cfg(test)]
pub(super) fn start_with(config: Config, id: NodeId, options: Options) -> Result<Running, NodeError> {
    start_on(Volume::REAL, config, id, options)
}

/// Starts everything, in order. A node without data may have to wait for others before it takes
/// part; it does so on a fiber of its own. Called in a fiber.
pub(super) fn start_on(
    volume: Volume,
    config: Config,
    id: NodeId,
    options: Options,
) -> Result<Running, NodeError> {
    let addresses = listen_addresses(&config, id.0)?;
    let settings = config.settings.clone();
    let tls = certificates::load(&config, id.0)?;
    let path = directory::prepare(&volume, &settings.data, id)?;
    let has_data = directory::has_data(&volume, &path)
        .map_err(|source| NodeError::Data { path: path.clone(), source })?;

    let channels = channel_config(&settings, tls.as_ref());
    // Every connection to another node comes from the pool or the transport, and begins with this.
    let secret = load_secret(&settings)?;
    let login = Credentials::Secret(secret.clone()).into_login(Some(id.0));
    let pool = Pool::new(PoolConfig { channel: channels.clone(), ..PoolConfig::default() })
        .with_login(login.clone());
    let cluster = xxh3_64(settings.cluster.as_bytes());
    let transport = Arc::new(RpcTransport::with_login(cluster, &BTreeMap::new(), &channels, login));
    let node = Arc::new(Node::new(id, options, config.clone(), volume, Arc::clone(&transport), pool));
    node.group.confine_budget(settings.budget_range());
    node.group.store.changes().set_limit(settings.watch_history_bytes);
    if let Some(traces) = Traces::start(&settings, id.0, &node.metrics).map_err(no_traces)? {
        assert!(node.traces.set(traces).is_ok(), "a node starts once");
    }
    if let Some(tls) = &tls {
        assert!(node.tls.set(tls.clone()).is_ok(), "a node starts once");
    }
    node.group.permits.set(Permit::none(), node.started);
    let limits = limit_connections(&settings, config.nodes.len() - 1);
    let http = match addresses.http {
        None => None,
        Some(address) => Some(open_http(address, &node, &settings, limits, tls.as_ref())?),
    };
    let resp = match addresses.resp {
        None => None,
        Some(address) => Some(open_resp(address, &node, &settings, limits, tls.as_ref())?),
    };

    let openings = Openings::new(&settings, load_password(&settings)?, secret, addresses.rpc, addresses.resp);
    assert!(node.openings.set(openings).is_ok(), "a node starts once");
    if let Some(warning) = node.peer_port_warning() {
        tracing::warn!("{warning}");
    } else if let Some(rpc) = node.open_listeners().iter().find(|place| place.starts_with("rpc")) {
        tracing::warn!("any client that reaches {rpc} can read and write: set cluster_secret, or tls_cert");
    }
    if settings.sync == SyncMode::None {
        tracing::warn!("sync=none: a power failure loses acknowledged writes");
    }
    let place = |peer: &u64| Some((NodeId(*peer), target_at(&config.member(*peer)?.rpc)?));
    let peers = config.nodes.keys().filter_map(place).filter(|(peer, _)| *peer != id);
    peers.for_each(|(peer, target)| transport.set_target(peer, target));
    for (peer, channel) in
        config.nodes.keys().filter_map(|peer| Some((peer, transport.channel(NodeId(*peer))?)))
    {
        node.diagnostics().clone().channel(format!("raft to node {peer}"), channel);
    }
    let host = NodeHost { node: Arc::clone(&node) };
    let mut agent = Agent::open(Arc::new(host), has_data).map_err(|error| node.failure(error))?;

    let member = Arc::clone(&node);
    let rpc = Server::builder()
        .interceptor(Gate::new(Arc::<Node>::clone(&node), &node.metrics))
        .service(LoginService::new(Arc::<Node>::clone(&node)))
        .reflection(true)
        .diagnostics(node.diagnostics().clone())
        .service(LateRaftService(Arc::clone(&node)))
        .service(PeerService::new(Arc::clone(&node)))
        .service(PeerService::meetings(Arc::clone(&node)))
        .service(PeerService::lineage(Arc::clone(&node)))
        .service(KvClockServer::new(ClockService(Arc::clone(&node.group))))
        .service(HistoryService::new(Arc::clone(&node)))
        .service(StateService::new(Arc::clone(&node)))
        .service(KvService::new(Arc::clone(&node)))
        .service(KvService::scans(Arc::clone(&node)))
        .service(KvService::streams(Arc::clone(&node)))
        .service(KvService::programs(Arc::clone(&node)))
        .service(KvService::members(Arc::clone(&node)))
        .service(KvService::health(Arc::clone(&node)))
        .service(KvService::backups(Arc::clone(&node)))
        .service(KvOwnersServer::new(ShardsService(Arc::clone(&node))))
        .service(KvRelayServer::new(ShardsService(Arc::clone(&node))))
        .service(KvShardsServer::new(ShardsService(Arc::clone(&node))))
        .service(KvService::watches(Arc::clone(&node)))
        .workers(crate::runtime::client_workers())
        .limits(server_limits(&settings, limits))
        .overflow(MEMBER_CONNECTIONS, move |address| member.has_peer_at(address))
        .plaintext(settings.rpc_plaintext);
    let rpc = match &tls {
        None => rpc,
        Some(tls) => rpc.tls(tls.rpc.clone()),
    };
    let rpc = match node.traces() {
        None => rpc,
        Some(traces) => rpc.interceptor(traces.server()),
    };
    let rpc = rpc.bind(addresses.rpc).map_err(|source| NodeError::Listen {
        door: "rpc",
        address: addresses.rpc,
        source,
    });
    let rpc = match rpc {
        Ok(server) => server.spawn(),
        Err(error) => {
            node.begin_stop();
            if let Some(replica) = node.group.replica.get() {
                replica.clone().stop();
            }
            return Err(error);
        }
    };
    let text = |address: Option<SocketAddr>| address.map_or("-".to_owned(), |address| address.to_string());
    tracing::info!(rpc = %addresses.rpc, resp = text(addresses.resp), http = text(addresses.http), "listening");
    let under_way = WaitGroup::new();
    let begun = agent.begin();
    let (token, member) = (under_way.enter(), Arc::clone(&node));
    let run = move || {
        let _token = token;
        agent.run().map_err(|error| member.failure(error))
    };
    let agent = begun.is_ok().then(|| FiberBuilder::new().name("members").spawn(run));
    type Body = fn(&Arc<Node>);
    let fibers: [(_, Body); _] = [
        ("follow-members", follow_members),
        ("observe-members", |node| observe_members(node)),
        ("tell-watches", |node| tell_watches(node)),
        ("leave-vanished", |node| leave_vanished_leaders(node)),
        ("watch-jobs", |node| watch_jobs(node)),
        ("check-storage", |node| check_storage(node)),
        ("write-backups", write_backups),
        ("probe-shards", probe_shards),
        ("move-slots", |node| node.with_shards(|shards| shards.drive())),
        ("keep-copies", |node| node.with_shards(|shards| shards.keep_copies())),
        ("audit-shards", audit_shards),
        ("renew-permit", renew_permit),
        ("watch-freezes", |node| node.with_shards(|shards| shards.watch_freezes())),
        ("record-members", record_members),
    ];
    for (name, run) in fibers {
        let node = Arc::clone(&node);
        FiberBuilder::new().name(name).spawn(move || run(&node)).detach();
    }
    let (member, listener) = (Arc::clone(&node), resp.as_ref().map(|(handle, _)| handle.clone()));
    FiberBuilder::new().name("record-history").spawn(move || record_history(&member, listener)).detach();
    let member = Arc::clone(&node);
    let comparing = Some(FiberBuilder::new().name("compare-states").spawn(move || compare_states(&member)));
    let running = Running { node, agent, comparing, under_way, resp, http, rpc };
    if let Err(error) = begun {
        let error = running.node.failure(error);
        running.stop(Duration::ZERO);
        return Err(error);
    }
    Ok(running)
}

pub(super) fn no_traces(reason: String) -> NodeError {
    NodeError::System { action: "send traces", source: io::Error::new(io::ErrorKind::InvalidInput, reason) }
}

/// Whether all Redis clients must show a certificate.
fn shows_certificates(settings: &Settings) -> bool {
    settings.has_tls() && settings.tls_clients == TlsClients::All
}

pub(super) fn load_password(settings: &Settings) -> Result<Password, NodeError> {
    settings.client_password().map_err(|source| NodeError::System { action: "read the password", source })
}

pub(super) fn load_secret(settings: &Settings) -> Result<ClusterSecret, NodeError> {
    settings
        .read_cluster_secret()
        .map_err(|source| NodeError::System { action: "read the cluster secret", source })
}

fn open_http(
    address: SocketAddr,
    node: &Arc<Node>,
    settings: &Settings,
    limits: ConnectionLimits,
    tls: Option<&NodeTls>,
) -> Result<(http::ServerHandle, JoinHandle<()>), NodeError> {
    let config = http::Config {
        max_connections: limits.http,
        request_timeout: settings.request_timeout_ms,
        ..http::Config::default()
    };

    let server = http::Server::open(address, config, Arc::<Node>::clone(node), &node.metrics)
        .map_err(|source| NodeError::Listen { door: "http", address, source })?;

    let server = match tls {
        None => server,
        Some(tls) => server.tls(tls.clients.clone()),
    };
    let handle = server.handle();
    Ok((handle, FiberBuilder::new().name("http").spawn(move || server.serve())))
}

fn open_resp(
    address: SocketAddr,
    node: &Arc<Node>,
    settings: &Settings,
    limits: ConnectionLimits,
    tls: Option<&NodeTls>,
) -> Result<(resp::ServerHandle, JoinHandle<()>), NodeError> {
    let config = resp::Config {
        limits: resp::Limits {
            arguments: 2 * settings.max_command_keys + 8,
            bulk_bytes: 2 * settings.max_value_bytes.max(settings.max_key_bytes),
            request_bytes: 2 * settings.max_command_bytes,
            batch_requests: settings.max_pipeline,
            ..resp::Limits::default()
        },
        max_clients: limits.resp,
        request_timeout: settings.request_timeout_ms,
        idle_timeout: Some(settings.idle_timeout_ms).filter(|timeout| !timeout.is_zero()),
        keepalive: Some(settings.keepalive_ms).filter(|time| !time.is_zero()),
        max_client_backlog_bytes: settings.max_client_backlog_bytes,
        max_backlog_bytes: settings.max_backlog_bytes,
        max_memory: settings.max_memory,
        ..resp::Config::default()
    };

    let server = resp::Server::open(address, config, Arc::<Node>::clone(node), &node.metrics)
        .map_err(|source| NodeError::Listen { door: "resp", address, source })?;

    let password = load_password(settings)?;
    // A certificate that every client must show is as good as a password.
    let is_protected = settings.protected_mode && !shows_certificates(settings);
    if !is_protected
        && password.reveal().is_none()
        && !address.ip().is_loopback()
        && !shows_certificates(settings)
    {
        tracing::warn!(%address, "any client that reaches the Redis port can read and write: set password_file");
    }
    let server = server.access(password, is_protected).traces(node.traces().cloned());
    let server = server.monitors(Arc::clone(&node.monitors));
    let server = match tls {
        None => server,
        Some(tls) => server.tls(tls.clients.clone()),
    };
    node.group.set_listener(server.for_scripts());
    let handle = server.handle();
    Ok((handle, FiberBuilder::new().name("resp").spawn(move || server.serve())))
}

pub(super) fn channel_config(settings: &Settings, tls: Option<&NodeTls>) -> ChannelConfig {
    let mut config = ChannelConfig::lan();
    config.tls = tls.map(|tls| tls.peers.clone());
    // A node that was started again is to be heard soon.
    config.backoff.max = Duration::from_millis(200);
    config.frame.max_payload = settings.max_frame_bytes;
    // What follows the largest command fits beside it.
    config.outbox_bytes = config.outbox_bytes.max(settings.max_frame_bytes);
    config
}

fn server_limits(settings: &Settings, connections: ConnectionLimits) -> ServerLimits {
    let mut limits = ServerLimits { max_connections: connections.rpc, ..ServerLimits::default() };
    limits.frame.max_payload = settings.max_frame_bytes;
    limits
}

pub(super) fn replica_config(
    settings: &Settings,
    id: NodeId,
    config: &Config,
    path: PathBuf,
) -> ReplicaConfig {
    let voters = config.nodes.keys().map(|id| NodeId(*id)).collect();
    let mut replica = ReplicaConfig::new(id, voters, path);
    replica.tick = settings.tick_ms;
    replica.snapshot_log_bytes = settings.snapshot_log_bytes as u64;
    replica.snapshot_entries = SNAPSHOT_ENTRIES.get() as u64;
    // Whole segments are removed, so several must fit into what is kept.
    let smallest = SMALLEST_SEGMENT.get() as u64;
    replica.segment_bytes = (replica.snapshot_log_bytes / 4).clamp(smallest, replica.segment_bytes);
    replica.fill_bytes = smallest / 4;
    replica.block_bytes = BLOCK_BYTES.get() as u32;
    // An older snapshot is of no use without the log after it, which is gone.
    replica.snapshots.keep = 1;
    replica.snapshot_wal_bytes = (4 * replica.snapshot_log_bytes).max(2 * replica.segment_bytes);
    replica.max_pending_bytes = settings.max_inflight_bytes;
    replica.max_command_bytes = settings.max_frame_bytes - FRAME_OVERHEAD;
    // A part of a snapshot must fit into a frame.
    replica.chunk_bytes = CHUNK_BYTES.get().min(settings.max_frame_bytes / 2);
    replica.core.max_append_bytes = replica.core.max_append_bytes.min(settings.max_frame_bytes / 2);
    replica.core.heartbeat_ticks = settings.heartbeat_ticks();
    replica.core.election_ticks = settings.election_ticks();
    replica.core.trailing_entries = settings.trailing_entries as u64;
    replica.core.trailing_bytes = settings.trailing_bytes;
    replica.core.max_uncommitted_bytes = settings.max_inflight_bytes;
    // Nodes that start together must not campaign together.
    replica.core.seed = fiber_runtime::random();
    replica
}
