//! Starts the parts of a node in order: listeners, the replica, and the fibers that serve the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{Server, ServerLimits};
use fiber_runtime::{FiberBuilder, JoinHandle, time};
use kv_admin::comparison::StateService;
use kv_admin::dashboard::HistoryService;
use kv_config::{Config, NodeTls, Settings, SyncMode};
use kv_listeners::listener::Socket;
use kv_listeners::{http, resp};
use kv_node::auth::certificates;
use kv_node::drift::DriftService;
use kv_node::error::NodeError;
use kv_node::storage::directory;
use kv_node::storage::ledger::Ledger;
use kv_node::storage::volume::Volume;
use kv_protocol::wire::proto;
use kv_store::machine::KvMachine;
use raft_core::core::NodeId;
use raft_core::replica::{RaftService, Replica, has_data};
use xxhash_rust::xxh3::xxh3_64;

use super::descriptors::{ConnectionLimits, MEMBER_CONNECTIONS, limit_connections};
use super::environment::ClockService;
use super::host::start_failure;
use super::names::listen_addresses;
use super::options::Options;
use super::running::Running;
use super::{Node, sockets};
use crate::service::admission::PeerAdmission;
use crate::service::archive::ArchiveService;
use crate::service::changes::FeedService;
use crate::service::clients::ClientsService;
use crate::service::gate::Gate;
use crate::service::login::LoginService;
use crate::service::relay::Services;

/// Starts everything, in order. Called in a fiber.
#[cfg(test)]
pub(crate) fn start(config: Config, id: NodeId) -> Result<Running, NodeError> {
    start_with(config, id, Options::default())
}

/// Starts all parts of a node in order, with `options`. Called in a fiber.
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
    let has_data =
        has_data(&volume, &path).map_err(|source| NodeError::Data { path: path.clone(), source })?;

    if !has_data && !options.joins && !options.is_redis_server {
        directory::check_for_redis(&settings)?;
    }
    if has_data && !options.is_redis_server {
        // Otherwise `redis-server` would take a file of Redis for newer than the coming writes.
        Ledger::forget_stop(&path).map_err(|source| NodeError::Data { path: path.clone(), source })?;
    }

    let config = Arc::new(config);
    let node = Arc::new(Node::new(id, options, Arc::clone(&config), volume, addresses, tls.clone())?);
    if has_data {
        node.cross_slot.note_gap();
    }
    let limits = limit_connections(&settings, config.nodes.len() - 1);
    let http = match addresses.http {
        None => None,
        Some(address) => Some(open_http(address, &node, &settings, limits, tls.as_ref())?),
    };
    let is_witness = config.is_witness(id.0);
    let sockets = match is_witness {
        true => Vec::new(),
        false => sockets::open(addresses.resp, &settings, node.requests.certificates.resp.as_ref())?,
    };
    let resp = match sockets.is_empty() {
        true => None,
        false => Some(open_resp(sockets, &node, &settings, limits, tls.as_ref())?),
    };

    if let Some(warning) = node.requests.auth.configured_secret().warning() {
        tracing::warn!("{warning}");
    }
    let protected = config.protected_ports(id.0);
    if !settings.has_password() && !protected.is_empty() {
        let ports = protected.join(" and the ");
        tracing::info!("until the user default has a password, other machines are refused at the {ports}");
    }
    if settings.sync == SyncMode::None {
        tracing::warn!("sync=none: a power failure loses acknowledged writes");
    }
    node.peers.connect(&config);
    let replica = node.services.host.start().map_err(|error| start_failure(&config, id, error.into()))?;

    let clients = ClientsService {
        renames: node.config.settings.rename_commands.clone(),
        listener: resp.as_ref().map(|(handle, _)| handle.clone()),
        auth: Arc::clone(&node.requests.auth),
        node: Arc::clone(&node.services.api),
        peers: Arc::clone(&node.peers),
        leaving: Arc::clone(&node.leaving),
    };
    let rpc = open_rpc(addresses.rpc, &node, &replica, clients, limits, tls.as_ref());
    let rpc = match rpc {
        Ok(handle) => handle,
        Err(error) => {
            node.begin_stop();
            replica.stop();
            return Err(error);
        }
    };
    let text = |address: Option<SocketAddr>| address.map_or("-".to_owned(), |address| address.to_string());
    tracing::info!(rpc = %addresses.rpc, resp = text(addresses.resp), http = text(addresses.http), "listening");
    // The start of a node that need not wait for others ends with an open log or an error.
    let waits = config.nodes.len() == 1 || options.joins && !replica.is_open();
    while waits && !node.roster.has_decided() && replica.status().stopped.is_none() {
        time::sleep(Duration::from_millis(1));
    }
    node.start();
    let dashboard = Arc::clone(&node.reports.dashboard);
    let listener = resp.as_ref().map(|(handle, _)| handle.statistics());
    kv_process::runtime::in_background("record-history")
        .spawn(move || dashboard.record_history(listener))
        .detach();
    let consistency = Arc::clone(&node.upkeep.consistency);
    let compare = move || consistency.compare_states();
    let comparing =
        (!is_witness).then(|| kv_process::runtime::in_background("compare-states").spawn(compare));
    let has_failed = waits && replica.status().stopped.is_some();
    let running = Running { node, replica, comparing, resp, http, rpc };
    if has_failed && let Some(error) = running.replica.wait_fatal() {
        let error = start_failure(&running.node.config, id, error);
        running.stop(Duration::ZERO);
        return Err(error);
    }
    Ok(running)
}

fn open_rpc(
    address: SocketAddr,
    node: &Node,
    replica: &Replica<KvMachine>,
    clients: ClientsService,
    limits: ConnectionLimits,
    tls: Option<&NodeTls>,
) -> Result<fiber_rpc::ServerHandle, NodeError> {
    let settings = &node.config.settings;
    let members = Arc::clone(&node.members);
    let stored_settings = Arc::clone(&node.upkeep.stored_settings);
    let gate = Gate::new(
        Arc::clone(&node.requests.auth),
        stored_settings,
        node.group.config.is_witness,
        &node.metrics,
    );
    let server = Server::builder()
        .admission(PeerAdmission {
            gate: gate.clone(),
            is_witness: node.group.config.is_witness,
            budget: Arc::clone(&node.group.store.budget),
        })
        .interceptor(gate)
        .grpc(false)
        .reflection(true)
        .diagnostics(node.peers.diagnostics().clone());
    let mut rpc = Services::of(server, &node.services.service.forwarder)
        .service(LoginService::new(Arc::clone(&node.requests.auth)))
        .service(RaftService::new(replica.clone(), xxh3_64(settings.cluster.as_bytes())))
        .service(proto::KvPeerServer::new(node.services.peer_service.clone()))
        .service(proto::KvMeetingServer::new(node.services.peer_service.clone()))
        .service(proto::KvLineageServer::new(node.services.peer_service.clone()))
        .service(proto::KvClockServer::new(ClockService(Arc::clone(&node.group))))
        .service(proto::KvClientsServer::new(clients))
        .service(proto::KvHistoryServer::new(HistoryService(Arc::clone(&node.reports.dashboard))))
        .service(proto::KvStateServer::new(StateService(Arc::clone(&node.group))))
        .service(node.services.change_source.clone())
        .service(FeedService {
            feed: Arc::clone(&node.services.feed),
            auth: Arc::clone(&node.requests.auth),
            renames: settings.rename_commands.clone(),
        })
        .service(DriftService(Arc::clone(&node.reports.drift)))
        .service(ArchiveService {
            sharing: Arc::clone(&node.owners.sharing),
            archiver: node.upkeep.archiver.clone(),
        })
        .service(proto::KvServer::new(node.services.service.clone()))
        .service(proto::KvStreamServer::new(node.services.service.clone()))
        .service(proto::KvProgramServer::new(node.services.service.clone()))
        .service(proto::KvMembersServer::new(node.services.service.clone()))
        .service(proto::KvHealthServer::new(node.services.service.clone()))
        .service(proto::KvBackupServer::new(node.services.service.clone()))
        .service(proto::KvWatchServer::new(node.services.service.clone()))
        .service(proto::KvOwnersServer::new(node.services.shards_service.clone()))
        .service(proto::KvRelayServer::new(node.services.shards_service.clone()))
        .service(proto::KvShardsServer::new(node.services.shards_service.clone()))
        .into_server()
        .packed_connections(kv_process::runtime::PACKED_PEER_CONNECTIONS)
        // The handlers pass their work to the executor or offload it. Further threads would have
        // heaps that the defragmenter does not visit, and descriptors that no listener has left.
        .handler_threads(0)
        // The other services carry the cluster's own calls, and waits for changes.
        .sheds(|service, _| service == "moon.kv.Kv")
        .limits(server_limits(settings, limits))
        .overflow(MEMBER_CONNECTIONS, move |address| members.has_peer_at(address))
        .plaintext(settings.rpc_plaintext);
    if let Some(tls) = tls {
        rpc = rpc.tls(tls.rpc.clone());
    }
    if let Some(traces) = node.peers.traces() {
        rpc = rpc.interceptor(traces.server());
    }
    let server = rpc.bind(address).map_err(|source| NodeError::Listen { door: "rpc", address, source })?;
    Ok(server.spawn())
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

    let server = http::Server::open(address, config, Arc::clone(&node.services.api), &node.metrics)
        .map_err(|source| NodeError::Listen { door: "http", address, source })?;

    let server = match tls {
        None => server,
        Some(tls) => server.tls(tls.clients.clone()),
    };
    let handle = server.handle();
    Ok((handle, FiberBuilder::new().name("http").spawn(move || server.serve())))
}

fn open_resp(
    sockets: Vec<Socket>,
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
        max_subscriber_backlog_bytes: settings.max_subscriber_backlog_bytes,
        soft_subscriber_backlog_bytes: settings.soft_subscriber_backlog_bytes,
        soft_subscriber_backlog_time: settings.soft_subscriber_backlog_ms,
        ..resp::Config::default()
    };

    let port = sockets[0].local_addr().map_or(0, |address| address.port());
    let server = resp::Server::on(sockets, config, Arc::clone(&node.services.api), &node.metrics)
        .map_err(|source| NodeError::System { action: "listen for Redis clients", source })?;

    let server = server
        .access(node.requests.auth.conf_password(), settings.protects_redis_port(port))
        .traces(node.peers.traces().cloned());
    let server = server.monitors(Arc::clone(&node.monitors));
    let server = server.saving(Arc::clone(&node.upkeep.lifecycle), node.upkeep.rdb_file.clone());
    let only_tls = node.requests.certificates.resp.as_ref().filter(|_| port == settings.resp_tls_port);
    let server = match tls.map(|tls| &tls.clients).or(only_tls) {
        None => server,
        Some(tls) => server.tls(tls.clone()),
    };
    node.group.set_listener(server.for_scripts());
    let handle = server.handle();
    // Without a load, new connections begin on this worker, so accepting wakes no other thread.
    let worker = kv_process::runtime::HOME;
    Ok((handle, FiberBuilder::new().name("resp").worker(worker).spawn(move || server.serve())))
}

fn server_limits(settings: &Settings, connections: ConnectionLimits) -> ServerLimits {
    let mut limits = ServerLimits { max_connections: connections.rpc, ..ServerLimits::default() };
    limits.frame.max_payload = settings.max_frame_bytes;
    limits
}
