//! The listener for Redis clients: its start, its ports and its end.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::tls::ServerTls;
use fiber_runtime::net::TcpListener;
use fiber_runtime::{FiberBuilder, time};
use kv_config::Password;
use kv_node::traces::Traces;
use kv_process::background::Job;
use kv_process::metrics::{Registry, Sample};
use kv_process::runtime::placement::Placement;
use kv_process::runtime::spawn_for;
use kv_protocol::wire::hot_keys::KeyTotals;
use kv_protocol::wire::proto::ClientsResponse;
use kv_store::acl::Sight;
use kv_store::redis::monitor::Monitors;
use kv_store::redis::{NO_SUCH_DATABASE, Spec, session};

use super::client::Client;
use super::hold::{HOLD, interrupt_pipelines};
use super::local::hot_keys;
use super::local::{connections, information, pausing, sentinel};
use super::push::blocked::End;
use super::push::redirects::{INVALIDATE, PREPARE};
use super::push::roll_call;
use super::state::ServerState;
use super::{Statistics, connection, drain, replication};
use crate::api::NodeApi;
use crate::listener::{Full, Listener, ListenerOptions, Socket};
use crate::resp::lifecycle::Lifecycle;
use crate::resp::rdb_file::RdbFile;

pub use super::config::Config;

/// The Redis listener of one node.
pub struct Server {
    /// At least one. The first has the address of the server.
    sockets: Vec<Socket>,
    state: Arc<ServerState>,
}

impl Server {
    /// Listens on `address`. Called in a fiber.
    pub fn open(
        address: SocketAddr,
        config: Config,
        node: Arc<NodeApi>,
        metrics: &Registry,
    ) -> io::Result<Server> {
        Server::on(vec![TcpListener::bind(address)?.into()], config, node, metrics)
    }

    /// Listens on sockets that are open.
    pub fn on(
        mut sockets: Vec<Socket>,
        config: Config,
        node: Arc<NodeApi>,
        metrics: &Registry,
    ) -> io::Result<Server> {
        let refusal = b"-ERR max number of clients reached\r\n";
        let options = ListenerOptions {
            name: "resp",
            limit: config.max_clients,
            full: Full::Refuse,
            refusal,
            keepalive: config.keepalive,
            placement: Placement::new(),
        };
        let listener = Listener::new(options, metrics);
        let state = ServerState::new(sockets[0].local_addr()?, config, node, listener, metrics);
        if let Socket::Tcp(_) = sockets[0] {
            sockets.extend(state.ports.listen(state.address)?.into_iter().map(Socket::Tcp));
        }
        Ok(Server { sockets, state: Arc::new(state) })
    }

    /// Serves clients that give the password, until `ACL SETUSER` gives the user `default` another
    /// one. With `is_protected` and without a password, serves only those of this machine. Called
    /// before [`Server::handle`].
    ///
    /// # Panics
    /// The server has handles.
    pub fn access(mut self, password: Password, is_protected: bool) -> Server {
        let state = Arc::get_mut(&mut self.state).expect("nothing shares the server yet");
        state.access.set_password(password);
        state.access.protect(is_protected);
        self
    }

    /// Traces commands. Called before [`Server::handle`].
    pub fn traces(mut self, traces: Option<Traces>) -> Server {
        Arc::get_mut(&mut self.state).expect("nothing shares the server yet").traces = traces;
        self
    }

    /// Lets scripts show their commands to the same clients. Called before [`Server::handle`].
    pub fn monitors(mut self, monitors: Arc<Monitors>) -> Server {
        Arc::get_mut(&mut self.state).expect("nothing shares the server yet").monitors = monitors;
        self
    }

    /// Lets clients save the keys and stop the node. Called before [`Server::handle`].
    pub fn saving(mut self, lifecycle: Arc<Lifecycle>, rdb_file: Option<Arc<RdbFile>>) -> Server {
        let state = Arc::get_mut(&mut self.state).expect("nothing shares the server yet");
        state.lifecycle = lifecycle;
        state.rdb_file = rdb_file;
        self
    }

    /// Returns what scripts reach of it. Like a handle, it shares the server.
    pub fn for_scripts(&self) -> Box<dyn session::Listener> {
        Box::new(ForScripts { state: Arc::downgrade(&self.state) })
    }

    /// Where it listens.
    ///
    /// # Errors
    /// That of the system call.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets[0].local_addr()
    }

    /// Serves clients that speak TLS, and no others.
    pub fn tls(self, tls: ServerTls) -> Server {
        self.state.listener.encrypt(tls);
        self
    }

    /// A handle that can stop the server.
    pub fn handle(&self) -> ServerHandle {
        ServerHandle { state: self.state.clone() }
    }

    /// Serves until [`ServerHandle::shutdown`]. Called in a fiber.
    pub fn serve(self) {
        let state = &self.state;
        spawn_for(state, "sentinel", |state| sentinel::watch::act_as_sentinel(state));
        spawn_for(state, "follow-users", |state| state.follow_users());
        spawn_for(state, "roll-call", |state| roll_call::call_rolls(&state.registrar, &state.other_nodes));
        spawn_for(state, "follow-shards", follow_shards);
        state.listener.start_placement();
        state.registrar.start();
        state.delivery.start();
        state.orphans.start();
        state.redirects.start();
        let mut sockets = self.sockets;
        for socket in sockets.split_off(1) {
            let state = Arc::clone(state);
            FiberBuilder::new().name("resp").spawn(move || accept(&state, socket)).detach();
        }
        accept(state, sockets.remove(0));
    }
}

/// Stops a [`Server`] from elsewhere.
#[derive(Clone)]
pub struct ServerHandle {
    state: Arc<ServerState>,
}

impl ServerHandle {
    /// From now on, the conf file has another password. Clients that have logged in stay so.
    pub fn set_password(&self, password: Password) {
        self.state.access.set_password(password);
    }

    /// Accepts no more clients, ends idle connections, lets busy ones finish their batch within
    /// `grace`, then ends them too. Redis replicas end last, when they have all writes.
    pub fn shutdown(&self, grace: Duration) {
        let state = &self.state;
        state.listener.stop_accepting();
        state.last_replies.begin();
        state.pause.end();
        let interrupted = interrupt_pipelines(&state.blocked, &state.listener.list());
        state.blocked.unblock_each(|id| !interrupted.contains(&id), End::Stopping);
        let began = time::now();
        let deadline = began + grace;
        state.listener.end_connections(deadline, |client| !client.is_replica());
        if !grace.is_zero() {
            replication::await_replicas(state, began);
        }
        state.listener.stop(deadline);
        state.registrar.stop_all(deadline.min(time::now() + state.timeouts.remote()));
        state.orphans.wake();
        state.redirects.wake();
        state.node.store().apply_events.wake();
        state.node.store().apply_events.shards.notify_one();
        state.node.roll_calls().wanted.notify_one();
    }
}

struct ForScripts {
    /// Weak: the listener holds the node, which holds this.
    state: Weak<ServerState>,
}

impl session::Listener for ForScripts {
    fn info(&self, sections: &[String]) -> Option<String> {
        let state = self.state.upgrade()?;
        Some(information::text(&state, state.address, sections))
    }

    fn last_save(&self) -> Option<u64> {
        Some(self.state.upgrade()?.last_save())
    }

    fn note_call(&self, spec: &Spec, took: Duration, has_failed: bool) {
        self.state
            .upgrade()
            .inspect(|state| state.statistics.latencies.count_call(spec, Sample::of(took), has_failed));
    }

    fn no_such_database(&self, number: i64) -> &'static str {
        self.state.upgrade().map_or(NO_SUCH_DATABASE, |state| state.lifecycle.no_such_database(number))
    }

    fn note_error(&self, message: &str) {
        let code = message.split(' ').next().unwrap_or_default();
        self.state.upgrade().inspect(|state| state.statistics.errors.note(vec![code.into()]));
    }
}

impl ServerHandle {
    pub fn statistics(&self) -> Arc<Statistics> {
        Arc::clone(&self.state.statistics)
    }

    /// Sends the clients to other nodes before a graceful shutdown. Called in a fiber.
    pub fn drain(&self, length: Duration) {
        drain::drain(&self.state, length);
    }

    /// Answers what another node asks about the clients of this one.
    ///
    /// # Errors
    /// The question is not known.
    pub fn answer_node(&self, words: &[Bytes]) -> Result<ClientsResponse, String> {
        let counted = |count| ClientsResponse { count, ..ClientsResponse::default() };
        match words {
            [name, rest @ ..] if name == INVALIDATE => self.state.redirects.receive(rest),
            [name, id] if name == PREPARE => {
                self.state.redirects.prepare_here(id);
                Ok(counted(0))
            }
            [name] if name == HOLD => Ok(counted(sentinel::watch::hold_writes(&self.state))),
            [name] if name == drain::DRAINS => Ok(counted(drain::is_draining(&self.state).into())),
            [name] if name == sentinel::mark::QUESTION => {
                Ok(counted(self.state.sentinel_clients.has_own().into()))
            }
            [name, rest @ ..] if name == roll_call::REPORT => {
                roll_call::answer(&self.state.registrar, rest).map(|()| counted(0))
            }
            [name, order] if name == pausing::QUESTION => pausing::answer_node(&self.state, order),
            [name, order] if name == hot_keys::QUESTION => hot_keys::answer_node(&self.state, order),
            _ => connections::answer_node(&self.state, words),
        }
    }

    /// Returns the requests for the hottest keys, for `kvctl top`. The first call begins to count.
    pub fn hot_keys(&self, sight: &Sight<'_>) -> KeyTotals {
        self.state.hot_keys.for_top(sight)
    }
}

fn accept(state: &Arc<ServerState>, socket: impl Into<Socket>) {
    let shared = Arc::clone(state);
    state.listener.accept(socket, Client::default, move |stream, it| connection::serve(&shared, stream, it));
}

/// Once the cluster has shards: opens the cluster port unless it is open, and follows the map
/// until the server stops.
fn follow_shards(state: &Arc<ServerState>) {
    /// Pause between two looks at the map, and between two attempts to listen.
    const PERIOD: Duration = Duration::from_millis(50);
    const RETRY: Duration = Duration::from_secs(5);
    while state.node.store().routes().is_none() && !state.listener.is_stopping() {
        state.node.store().apply_events.shards.wait_until(time::now() + RETRY);
    }
    let offset = state.node.settings().cluster_port_offset;
    let mut listens_at = (offset > 0 && !state.ports.is_strict).then(time::now);
    while !state.listener.is_stopping() {
        state.registrar.follow_map();
        state.node.store().apply_events.relay.forget_readers(time::now());
        if listens_at.is_some_and(|at| time::now() >= at) {
            listens_at = None;
            let port = state.address.port().checked_add(offset).ok_or(io::Error::other("it is above 65535"));
            match port.and_then(|port| TcpListener::bind(SocketAddr::new(state.address.ip(), port))) {
                Ok(socket) => {
                    state.listener.failures.clear(Job::Accept);
                    let state = Arc::clone(state);
                    FiberBuilder::new().name("resp-cluster").spawn(move || accept(&state, socket)).detach();
                }
                Err(error) => {
                    let port = u32::from(state.address.port()) + u32::from(offset);
                    tracing::error!(
                        target: "kvserver::resp::server",
                        %error,
                        port,
                        "cannot listen for cluster clients: see cluster_port_offset"
                    );
                    state.listener.failures.set(Job::Accept, Some(format!("cluster port {port}: {error}")));
                    listens_at = Some(time::now() + RETRY);
                }
            }
        }
        state.listener.pause(PERIOD);
    }
}
