//! The listener for Redis clients: its start, its ports and its end.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fiber_rpc::tls::ServerTls;
use fiber_runtime::net::TcpListener;
use fiber_runtime::{FiberBuilder, time};
use kv_store::redis::Spec;
use kv_store::redis::monitor::Monitors;
use kv_store::redis::session::Listener;

use super::client::Client;
use super::local::information;
use super::local::sentinel::SentinelWatch;
use super::push::blocked::End;
use super::state::Door;
use super::{Statistics, connection};
use crate::api::NodeApi;
use crate::background::Job;
use crate::conf::Password;
use crate::listener::{Front, Full, Terms};
use crate::metrics::Registry;
use crate::runtime::spawn_for;
use crate::traces::Traces;

pub use super::config::Config;

/// The Redis door of one node.
pub struct Server {
    listener: TcpListener,
    door: Arc<Door>,
}

impl Server {
    /// Listens on `address`. Called in a fiber.
    pub(crate) fn open(
        address: SocketAddr,
        config: Config,
        node: Arc<dyn NodeApi>,
        metrics: &Registry,
    ) -> io::Result<Server> {
        let listener = TcpListener::bind(address)?;
        let refusal = b"-ERR max number of clients reached\r\n";
        let terms = Terms {
            door: "resp",
            limit: config.max_clients,
            full: Full::Refuse,
            refusal,
            keepalive: config.keepalive,
        };
        let front = Front::new(terms, metrics);
        let door = Door::new(listener.local_addr()?, config, node, front, metrics);
        Ok(Server { listener, door: Arc::new(door) })
    }

    /// Serves clients that give the password, until `ACL SETUSER` gives the user `default` another
    /// one. With `is_protected` and without a password, serves only those of this machine. Called
    /// before [`Server::handle`].
    ///
    /// # Panics
    /// The server has handles.
    pub fn access(mut self, password: Password, is_protected: bool) -> Server {
        let door = Arc::get_mut(&mut self.door).expect("nothing shares the server yet");
        door.access.set_password(password);
        door.access.protect(is_protected);
        self
    }

    /// Traces commands. Called before [`Server::handle`].
    pub(crate) fn traces(mut self, traces: Option<Traces>) -> Server {
        Arc::get_mut(&mut self.door).expect("nothing shares the server yet").traces = traces;
        self
    }

    /// Lets scripts show their commands to the same clients. Called before [`Server::handle`].
    pub(crate) fn monitors(mut self, monitors: Arc<Monitors>) -> Server {
        Arc::get_mut(&mut self.door).expect("nothing shares the server yet").monitors = monitors;
        self
    }

    /// Returns what scripts reach of it. Like a handle, it shares the server.
    pub(crate) fn for_scripts(&self) -> Box<dyn Listener> {
        let port = self.listener.local_addr().map_or(0, |address| address.port());
        Box::new(ForScripts { door: Arc::downgrade(&self.door), port })
    }

    /// Where it listens.
    ///
    /// # Errors
    /// That of the system call.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves clients that speak TLS, and no others.
    pub fn tls(self, tls: ServerTls) -> Server {
        self.door.front.encrypt(tls);
        self
    }

    /// A handle that can stop the server.
    pub fn handle(&self) -> ServerHandle {
        ServerHandle { door: self.door.clone() }
    }

    /// Serves until [`ServerHandle::shutdown`]. Called in a fiber.
    pub fn serve(self) {
        let door = &self.door;
        let sentinel = SentinelWatch::new(
            &door.node,
            &door.timeouts,
            &door.front,
            &door.is_sentinel,
            &door.subscriptions,
        );
        spawn_for(&sentinel, "sentinel", |sentinel| sentinel.act_as_sentinel());
        spawn_for(door, "follow-users", |door| door.follow_users());
        spawn_for(door, "follow-shards", follow_shards);
        door.leases.start();
        door.delivery.start();
        door.orphans.start();
        accept(door, self.listener);
    }
}

/// Stops a [`Server`] from elsewhere.
#[derive(Clone)]
pub struct ServerHandle {
    door: Arc<Door>,
}

impl ServerHandle {
    /// From now on, the conf file has another password. Clients that have logged in stay so.
    pub fn set_password(&self, password: Password) {
        self.door.access.set_password(password);
    }

    /// Accepts no more clients, ends idle connections, lets busy ones finish their batch within
    /// `grace`, then ends them too.
    pub fn shutdown(&self, grace: Duration) {
        let door = &self.door;
        door.front.begin_stop();
        door.pause.end();
        door.blocked.unblock(None, End::Stopping);
        let deadline = time::now() + grace;
        door.front.stop(deadline);
        door.leases.stop_leases(deadline.min(time::now() + door.timeouts.remote()));
        door.orphans.wake();
        if let Some(notices) = door.node.raft_group().map(|group| &group.store.notices) {
            notices.wake();
            notices.shards.notify_one();
        }
    }
}

struct ForScripts {
    /// Weak: the listener holds the node, which holds this.
    door: Weak<Door>,
    port: u16,
}

impl Listener for ForScripts {
    fn info(&self, sections: &[String]) -> Option<String> {
        Some(information::text(&*self.door.upgrade()?, self.port, sections))
    }

    fn note_call(&self, spec: &Spec, took: Duration, has_failed: bool) {
        self.door.upgrade().inspect(|door| door.statistics.latencies.count_call(spec, took, has_failed));
    }

    fn note_error(&self, message: &str) {
        let code = message.split(' ').next().unwrap_or_default();
        self.door.upgrade().inspect(|door| door.statistics.errors.note(vec![code.into()]));
    }
}

impl ServerHandle {
    pub(crate) fn statistics(&self) -> Arc<Statistics> {
        Arc::clone(&self.door.statistics)
    }
}

fn accept(door: &Arc<Door>, listener: TcpListener) {
    let shared = Arc::clone(door);
    door.front.accept(listener, Client::default, move |stream, it| connection::serve(&shared, stream, it));
}

/// Once the cluster has shards: opens the cluster port, and follows the map until the server
/// stops.
fn follow_shards(door: &Arc<Door>) {
    /// Pause between two looks at the map, and between two attempts to listen.
    const PERIOD: Duration = Duration::from_millis(50);
    const RETRY: Duration = Duration::from_secs(5);
    let Some(group) = door.node.raft_group() else { return };
    while group.store.routes().is_none() && !door.front.is_stopping() {
        group.store.notices.shards.wait_until(time::now() + RETRY);
    }
    let offset = door.node.settings().map_or(0, |it| it.cluster_port_offset);
    let mut listens_at = (offset > 0).then(time::now);
    while !door.front.is_stopping() {
        door.leases.follow_map();
        group.store.notices.relay.forget_readers();
        if listens_at.is_some_and(|at| time::now() >= at) {
            listens_at = None;
            let port = door.address.port().checked_add(offset).ok_or(io::Error::other("it is above 65535"));
            match port.and_then(|port| TcpListener::bind(SocketAddr::new(door.address.ip(), port))) {
                Ok(listener) => {
                    door.front.failures.clear(Job::Accept);
                    let door = Arc::clone(door);
                    FiberBuilder::new().name("resp-cluster").spawn(move || accept(&door, listener)).detach();
                }
                Err(error) => {
                    let port = u32::from(door.address.port()) + u32::from(offset);
                    tracing::error!(%error, port, "cannot listen for cluster clients: see cluster_port_offset");
                    door.front.failures.set(Job::Accept, Some(format!("cluster port {port}: {error}")));
                    listens_at = Some(time::now() + RETRY);
                }
            }
        }
        door.front.pause(PERIOD);
    }
}
