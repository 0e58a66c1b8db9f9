//! The listener of the Redis door, its settings and its metrics.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use fiber_rpc::tls::ServerTls;
use fiber_runtime::net::TcpListener;
use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{Backend, KvError};
use kv_protocol::slots::{Elsewhere, Routes};
use kv_store::budget::Budget;
use kv_store::redis::{self, monitor::Monitors, session::Listener};

use super::Link;
use super::access::Access;
use super::blocked::{Blocked, End};
use super::caches::Caches;
use super::connection;
use super::decode::Limits;
use super::feed::Feed;
use super::latency::Latencies;
use super::lease::Leases;
use super::local::Client;
use super::pause::Pause;
use super::settings::Settings;
use super::slow::SlowLog;
use super::statistics::ForScripts;
use super::subscriptions::Subscriptions;
use super::totals::{Errors, Totals};
use crate::background::Job;
use crate::config::Password;
use crate::front::{Front, Full, Terms};
use crate::metrics::{Counter, Gauge, Histogram, Registry};
use crate::shards::Port;
use crate::traces::Traces;

/// Settings of the Redis door.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// How large requests may be. A larger one is answered with an error; what Redis calls a
    /// protocol error ends the connection.
    pub limits: Limits,
    /// Connections at a time; those that come then are told so and closed.
    pub max_clients: usize,
    /// Time for one batch of requests, from its last byte to its answers.
    pub request_timeout: Duration,
    /// Time that a client may stay silent between requests; `None` is for ever, as in Redis.
    pub idle_timeout: Option<Duration>,
    /// Time without a byte after which the kernel probes whether the client's machine is still
    /// there; a connection to a machine that has vanished ends after about twice the time. `None`
    /// does not probe.
    pub keepalive: Option<Duration>,
    /// Time for a request from its first byte to its last, on top of what its bytes take at the
    /// lowest rate.
    pub partial_timeout: Duration,
    /// Time for a client to read its replies, on top of what they take at the lowest rate.
    pub write_timeout: Duration,
    /// The lowest rate, in bytes a second, at which a client may send and read.
    pub min_bytes_per_second: u64,
    /// Most bytes of requests and replies that wait for one client which sends without reading.
    /// Beyond it the client gets an error and is disconnected.
    pub max_client_backlog_bytes: usize,
    /// The same for all clients together.
    pub max_backlog_bytes: usize,
    /// The limit on memory that `CONFIG GET` and `INFO` show; 0 is none.
    pub max_memory: usize,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            limits: Limits::default(),
            max_clients: 10_000,
            request_timeout: Duration::from_secs(5),
            idle_timeout: None,
            keepalive: Some(Duration::from_secs(300)),
            partial_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            min_bytes_per_second: 16 * 1024,
            max_client_backlog_bytes: 512 * 1024 * 1024,
            max_backlog_bytes: 1024 * 1024 * 1024,
            max_memory: 0,
        }
    }
}

impl Config {
    /// The time that `bytes` take at the lowest rate that is accepted.
    pub(super) fn at_lowest_rate(&self, bytes: usize) -> Duration {
        Duration::from_millis(bytes as u64 * 1000 / self.min_bytes_per_second.max(1))
    }

    /// The time that a client has for taking `bytes` of replies.
    pub(super) fn time_to_send(&self, bytes: usize) -> Duration {
        self.write_timeout + self.at_lowest_rate(bytes)
    }
}

/// What all connections of the door share.
pub(super) struct Door {
    pub(super) config: Config,
    pub(super) backend: Arc<dyn Backend>,
    /// That of the node, if the backend is one.
    pub(super) budget: Arc<Budget>,
    pub(super) front: Arc<Front<Client>>,
    pub(super) metrics: Metrics,
    pub(super) slow: SlowLog,
    pub(super) latencies: Latencies,
    pub(super) settings: Settings,
    pub(super) monitors: Arc<Monitors>,
    pub(super) access: Access,
    /// For the rate that `INFO` tells.
    pub(super) rate: Spin<Rate>,
    /// The counts at the last `CONFIG RESETSTAT`.
    pub(super) reset_at: Spin<Arc<Totals>>,
    pub(super) errors: Errors,
    /// There if commands are traced.
    pub(super) traces: Option<Traces>,
    /// There if the backend is a node.
    pub(super) link: Option<Arc<dyn Link>>,
    pub(super) first_client_id: u64,
    /// A client has asked for the master.
    pub(super) is_sentinel: AtomicBool,
    /// The memory that the process had taken before it had data or clients.
    pub(super) startup_bytes: u64,
    /// It differs for each start of a node. Tools notice a restart by it.
    pub(super) run_id: u64,
    /// The listener for plain clients.
    address: SocketAddr,
    pub(super) leases: Leases,
    pub(super) blocked: Blocked,
    pub(super) subscriptions: Subscriptions,
    pub(super) caches: Caches,
    /// By the number of the connection.
    pub(super) feeds: Spin<BTreeMap<u64, Arc<Feed>>>,
    pub(super) pause: Pause,
}

/// Commands per second between two looks that are at least a second apart.
#[derive(Debug)]
pub(super) struct Rate {
    at: Instant,
    commands: u64,
    per_second: u64,
}

impl Door {
    fn accept(self: &Arc<Self>, listener: TcpListener) {
        let door = Arc::clone(self);
        self.front.accept(listener, Client::default, move |stream, it| connection::serve(&door, stream, it));
    }

    /// `None` in a cluster without shards.
    pub(super) fn routes(&self) -> Option<Arc<Routes>> {
        self.link.as_ref()?.routes()
    }

    /// What `INFO` and `HELLO` call the mode of the listener with a port.
    pub(super) fn mode_of(&self, port: u16) -> &'static str {
        if self.port_of(port) == Port::Cluster { "cluster" } else { "standalone" }
    }

    /// Which listener has a port.
    pub(super) fn port_of(&self, port: u16) -> Port {
        if port == self.address.port() { Port::Plain } else { Port::Cluster }
    }

    /// Once the cluster has shards: opens the cluster port, and follows the map until the server
    /// stops.
    fn follow_shards(self: &Arc<Self>) {
        /// Pause between two looks at the map, and between two attempts to listen.
        const PERIOD: Duration = Duration::from_millis(50);
        const RETRY: Duration = Duration::from_secs(5);
        let Some(link) = &self.link else { return };
        while link.routes().is_none() && !self.front.is_stopping() {
            link.notices().shards.wait_until(time::now() + RETRY);
        }
        let offset = link.cluster_port_offset();
        let mut listens_at = Some(time::now()).filter(|_| offset > 0);
        while !self.front.is_stopping() {
            self.follow_map();
            link.notices().relay.forget_readers(time::now());
            if listens_at.take_if(|at| time::now() >= *at).is_some() {
                let port =
                    self.address.port().checked_add(offset).ok_or(io::Error::other("it is above 65535"));
                match port.and_then(|port| TcpListener::bind(SocketAddr::new(self.address.ip(), port))) {
                    Ok(listener) => {
                        self.front.failures.clear(Job::Accept);
                        let door = Arc::clone(self);
                        FiberBuilder::new()
                            .name("resp-cluster")
                            .spawn(move || door.accept(listener))
                            .detach();
                    }
                    Err(error) => {
                        let port = u32::from(self.address.port()) + u32::from(offset);
                        tracing::error!(%error, port, "cannot listen for cluster clients: see cluster_port_offset");
                        self.front.failures.set(Job::Accept, Some(format!("cluster port {port}: {error}")));
                        listens_at = Some(time::now() + RETRY);
                    }
                }
            }
            self.front.pause(PERIOD);
        }
    }

    /// The most bytes that keys and values may take; 0 is no limit.
    pub(super) fn max_memory(&self) -> u64 {
        self.backend.max_memory().unwrap_or(self.config.max_memory as u64)
    }

    /// The time for a batch. On a far link, TCP needs many round trips for the first large value.
    pub(super) fn request_timeout(&self) -> Duration {
        self.config.request_timeout + self.link.as_ref().map_or(Duration::ZERO, |link| link.round_trip() * 24)
    }

    /// Commands per second of late.
    pub(super) fn commands_per_second(&self) -> u64 {
        let (now, commands) = (time::now(), self.metrics.commands());
        self.rate.lock(|rate| {
            let since = now.saturating_duration_since(rate.at).as_millis() as u64;
            if since >= 1000 {
                let per_second = (commands - rate.commands) * 1000 / since;
                *rate = Rate { at: now, commands, per_second };
            }
            rate.per_second
        })
    }
}

/// What the door counts.
pub(super) struct Metrics {
    /// By the `id` of the command.
    pub(super) requests: Vec<Arc<Counter>>,
    /// Nanoseconds that the node took for them, by the `id` of the command.
    pub(super) times: Vec<Arc<Counter>>,
    pub(super) unknown: Arc<Counter>,
    pub(super) protocol_errors: Arc<Counter>,
    pub(super) duration: Arc<Histogram>,
    /// Reads that have found a key, and those that have found none.
    pub(super) hits: Arc<Counter>,
    pub(super) misses: Arc<Counter>,
    /// Requests and replies that wait for clients which send without reading.
    pub(super) backlog_bytes: Arc<Gauge>,
    /// Wrong passwords.
    pub(super) wrong_passwords: Arc<Counter>,
    pub(super) error_replies: Arc<Counter>,
    /// Those of clients and of orphans.
    pub(super) tickets: Arc<Gauge>,
    /// Replies that have taken something for a client that has left.
    pub(super) undelivered: Arc<Counter>,
    pub(super) not_given_back: Arc<Counter>,
    not_appended: Arc<Counter>,
    outcome_unknown: Arc<Counter>,
    invalid: Arc<Counter>,
}

impl Metrics {
    fn new(registry: &Registry) -> Self {
        let requests = |command| {
            registry.counter(
                "kv_requests_total",
                "Requests of Redis clients, by command.",
                &[("command", command)],
            )
        };
        let times = |command| {
            registry.seconds(
                "kv_request_seconds_total",
                "Time of the requests that went to the node, by command: the latencies added up.",
                &[("command", command)],
            )
        };
        let errors = |kind| {
            registry.counter(
                "kv_request_errors_total",
                "Requests that failed, by kind: not_appended is safe to retry, outcome_unknown may have taken effect, invalid is beyond a limit.",
                &[("kind", kind)],
            )
        };
        let lookups = |result| {
            registry.counter(
                "kv_lookups_total",
                "Values that GET and MGET have asked for, by whether they were there.",
                &[("result", result)],
            )
        };
        Metrics {
            hits: lookups("hit"),
            misses: lookups("miss"),
            requests: redis::commands().map(|spec| requests(spec.name)).collect(),
            times: redis::commands().map(|spec| times(spec.name)).collect(),
            unknown: requests("unknown"),
            protocol_errors: registry.counter(
                "kv_protocol_errors_total",
                "Connections of Redis clients that were closed because they broke the protocol.",
                &[],
            ),
            duration: registry.histogram(
                "kv_request_duration_seconds",
                "Time from decoding to answer of the requests that went to the node.",
                &[],
            ),
            backlog_bytes: registry.gauge(
                "kv_client_backlog_bytes",
                "Bytes of requests and replies that wait for Redis clients which send without reading.",
                &[],
            ),
            wrong_passwords: registry.counter(
                "kv_wrong_passwords_total",
                "Attempts of Redis clients to log in with a wrong password.",
                &[],
            ),
            error_replies: registry.counter("kv_error_replies_total", "Error replies to Redis clients.", &[]),
            tickets: registry.gauge(
                "kv_blocking_requests",
                "Blocking commands in progress, with those that are cancelled for clients that have left.",
                &[],
            ),
            undelivered: registry.counter(
                "kv_undelivered_replies_total",
                "Replies of blocking commands that have taken something for a client that has left.",
                &[],
            ),
            not_given_back: registry.counter(
                "kv_give_back_failures_total",
                "Undelivered replies whose elements were not given back.",
                &[],
            ),
            not_appended: errors("not_appended"),
            outcome_unknown: errors("outcome_unknown"),
            invalid: errors("invalid"),
        }
    }

    /// Requests of all commands.
    pub(super) fn commands(&self) -> u64 {
        self.requests.iter().map(|counter| counter.get()).sum()
    }

    pub(super) fn note_error(&self, error: &KvError) {
        match error {
            KvError::NotAppended { .. } => self.not_appended.increment(),
            KvError::OutcomeUnknown { .. } => self.outcome_unknown.increment(),
            // A redirect is no failure.
            _ if Elsewhere::of_error(error).is_some_and(|it| it.owner.is_some()) => {}
            KvError::Invalid { .. } => self.invalid.increment(),
        }
    }
}

/// The Redis door of one node.
pub struct Server {
    listener: TcpListener,
    door: Arc<Door>,
}

impl Server {
    /// Listens on `address`. Called in a fiber.
    ///
    /// # Errors
    /// That of the bind.
    pub fn bind(
        address: SocketAddr,
        config: Config,
        backend: Arc<dyn Backend>,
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
        let rate = Spin::new(Rate { at: time::now(), commands: 0, per_second: 0 });
        let metrics = Metrics::new(metrics);
        let door = Door {
            config,
            backend,
            budget: Arc::default(),
            front,
            metrics,
            slow: SlowLog::default(),
            monitors: Arc::default(),
            access: Access::default(),
            rate,
            reset_at: Spin::default(),
            errors: Errors::default(),
            traces: None,
            link: None,
            first_client_id: 1,
            is_sentinel: AtomicBool::new(false),
            run_id: fiber_runtime::random(),
            startup_bytes: crate::metrics::process::kernel_bytes("/proc/self/status", "RssAnon:"),
            latencies: Latencies::default(),
            settings: Settings::default(),
            address: listener.local_addr()?,
            leases: Leases::default(),
            blocked: Blocked::default(),
            subscriptions: Subscriptions::default(),
            caches: Caches::default(),
            feeds: Spin::default(),
            pause: Pause::default(),
        };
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
        door.access = Access { password: Spin::new(password), is_protected, ..Access::default() };
        self
    }

    /// Traces commands. Called before [`Server::handle`].
    pub(crate) fn traces(mut self, traces: Option<Traces>) -> Server {
        Arc::get_mut(&mut self.door).expect("nothing shares the server yet").traces = traces;
        self
    }

    /// Serves blocking commands, pub/sub and client-side caching. Called before [`Server::handle`].
    pub(crate) fn link(mut self, link: Arc<dyn Link>) -> Server {
        let door = Arc::get_mut(&mut self.door).expect("nothing shares the server yet");
        door.first_client_id = super::client_ids::first(link.node());
        door.front.number_from(door.first_client_id);
        door.blocked.sockets = link.sockets();
        door.budget = Arc::clone(link.current_budget());
        door.link = Some(link);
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
        type Body = fn(&Arc<Door>);
        let fibers: [(_, Body); 7] = [
            ("sentinel", |door| door.act_as_sentinel()),
            ("follow-users", |door| door.follow_users()),
            ("keep-lease", |door| door.keep_lease(&door.leases.own)),
            ("deliver-notices", |door| door.deliver_notices()),
            ("follow-shards", Door::follow_shards),
            ("watch-lag", |door| door.watch_lag()),
            ("orphans", Door::settle_orphans),
        ];
        for (name, run) in fibers {
            let door = self.door.clone();
            FiberBuilder::new().name(name).spawn(move || run(&door)).detach();
        }
        self.door.accept(self.listener);
    }
}

/// Stops a [`Server`] from elsewhere.
#[derive(Clone)]
pub struct ServerHandle {
    pub(super) door: Arc<Door>,
}

impl ServerHandle {
    /// From now on, the conf file has another password. Clients that have logged in stay so.
    pub fn set_password(&self, password: Password) {
        let old = self.door.access.password.lock(|own| std::mem::replace(own, password));
        drop(old);
        self.door.access.note_change();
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
        door.stop_leases(deadline.min(time::now() + door.remote_timeout()));
        for notices in door.link.iter().map(|link| link.notices()) {
            notices.wake();
            notices.shards.notify_one();
        }
    }
}
