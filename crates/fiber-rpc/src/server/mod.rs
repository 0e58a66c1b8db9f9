//! Servers: accept, decode, dispatch, reply.
//!
//! ```text
//!  accept fiber ──► reader fiber of each connection ──► Inline: the method runs here ──────────────────┐
//!                     (decodes, checks limits)     └──► Local, Fiber: the method runs in its own fiber ─┤
//!                                                                                                      ▼
//!                   socket ◄── writer fiber of the connection ◄────────────────────────── outbox of replies
//! ```
//!
//! A call that gets a fiber first passes `methods`, which sheds it if it would miss its deadline,
//! and sends it to `handler_threads` unless its method is frequent and quick.
//!
//! All frames in the read buffer are handled before one write sends the replies. While a peer does
//! not read its replies, its requests are not read either.

mod accept;
mod admission;
mod around;
mod dispatch;
mod fairness;
#[cfg(feature = "grpc")]
pub(crate) mod grpc_services;
mod handler_threads;
mod limits;
mod methods;
mod overflow;
mod placement;
mod reserved;
mod running;
mod server_stream;
mod session;
mod shedding;
mod turns;
mod warnings;

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fiber_runtime::net::TcpListener;
use fiber_runtime::{FiberBuilder, time};
use rustc_hash::FxHashMap;

pub use self::admission::{Admission, Reservation};
pub use self::limits::ServerLimits;
pub use crate::service::{Incoming, Outgoing};

use self::dispatch::StartableCall;
use self::fairness::Peers;
use self::handler_threads::HandlerThreads;
use self::methods::{Common, Methods, Sheds};
use self::overflow::Overflow;
use self::session::Connection;
use self::turns::Turns;
use self::warnings::Warnings;
use crate::intercept::Interceptor;
use crate::metrics::CallMetrics;
use crate::service::Service;
use crate::signalled::Signalled;
use crate::tls::{Plaintext, ServerTls};

/// How long a stopping server waits until peers without calls close their connections.
const LINGER: Duration = Duration::from_secs(1);

/// Collects services and limits; made by [`Server::builder`].
pub struct ServerBuilder {
    services: FxHashMap<Box<[u8]>, Arc<dyn Service>>,
    limits: ServerLimits,
    overflow: Option<Overflow>,
    admission: Option<Box<dyn Admission>>,
    interceptors: Vec<Box<dyn Interceptor>>,
    metrics: Option<CallMetrics>,
    /// Makes a service that describes all the others.
    pub(crate) last_service: Option<Describe>,
    /// A service that shows the server itself.
    pub(crate) own_service: Option<Arc<dyn OwnService>>,
    tls: Option<ServerTls>,
    plaintext: Plaintext,
    workers: Range<usize>,
    packed_connections: usize,
    handler_threads: Option<usize>,
    sheds: Sheds,
    serves_grpc: bool,
}

type Describe = fn(&[Arc<dyn Service>]) -> Arc<dyn Service>;

/// A service that needs a handle on its server.
pub(crate) trait OwnService: Send + Sync {
    fn service(&self) -> Arc<dyn Service>;

    /// Called once the server is bound.
    fn served_by(&self, server: WeakServer);
}

/// A weak handle on a server, held by its own services.
pub(crate) struct WeakServer(Weak<Shared>);

impl WeakServer {
    pub(crate) fn upgrade(&self) -> Option<ServerHandle> {
        self.0.upgrade().map(|shared| ServerHandle { shared })
    }
}

impl Default for ServerBuilder {
    fn default() -> ServerBuilder {
        ServerBuilder {
            services: FxHashMap::default(),
            limits: ServerLimits::default(),
            overflow: None,
            admission: None,
            interceptors: Vec::new(),
            metrics: Some(CallMetrics::new()),
            last_service: None,
            own_service: None,
            tls: None,
            plaintext: Plaintext::default(),
            workers: 0..usize::MAX,
            packed_connections: 0,
            handler_threads: None,
            sheds: Box::new(|_, _| true),
            serves_grpc: true,
        }
    }
}

impl ServerBuilder {
    /// Adds a service.
    ///
    /// # Panics
    /// If there is a service of that name already.
    pub fn service(mut self, service: impl Service) -> ServerBuilder {
        self.add(Arc::new(service));
        self
    }

    fn add(&mut self, service: Arc<dyn Service>) {
        let name = service.name().to_owned();
        let before = self.services.insert(name.as_bytes().into(), service);
        assert!(before.is_none(), "service {name} is added twice");
    }

    /// Replaces the default limits.
    pub fn limits(mut self, limits: ServerLimits) -> ServerBuilder {
        self.limits = limits;
        self
    }

    /// Admits up to `places` connections beyond the limits, from addresses that `is_for` accepts.
    /// So clients cannot keep the members of a cluster from reaching each other. If all places are
    /// taken, a new connection replaces one that has not sent its greeting.
    pub fn overflow(
        mut self,
        places: usize,
        is_for: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> ServerBuilder {
        self.overflow = Some(Overflow { places, is_for: Box::new(is_for) });
        self
    }

    /// Makes connections log in before they may call other services or send long messages.
    pub fn admission(mut self, admission: impl Admission) -> ServerBuilder {
        self.admission = Some(Box::new(admission));
        self
    }

    /// Adds an interceptor, which sees every call before its service does. Interceptors run in the
    /// order in which they were added. See [`intercept`](crate::intercept).
    pub fn interceptor(mut self, interceptor: impl Interceptor) -> ServerBuilder {
        self.interceptors.push(Box::new(interceptor));
        self
    }

    /// Counts calls in this table: one of another size, or one that several servers share. `None`
    /// turns counting off. By default a server has a table of its own, [`ServerHandle::metrics`].
    pub fn metrics(mut self, metrics: impl Into<Option<CallMetrics>>) -> ServerBuilder {
        self.metrics = metrics.into();
        self
    }

    /// Serves over TLS only.
    pub fn tls(mut self, tls: ServerTls) -> ServerBuilder {
        self.tls = Some(tls);
        self
    }

    /// Sets where a server without TLS may listen. Default: on loopback addresses only.
    pub fn plaintext(mut self, plaintext: Plaintext) -> ServerBuilder {
        self.plaintext = plaintext;
        self
    }

    /// Serves connections on these workers only, counted from 0. Workers that do not exist are
    /// ignored, and if none of them exists, all are used. By default all are used. A connection
    /// goes to the one with the lowest load. Methods with
    /// [`Dispatch::Fiber`](crate::Dispatch::Fiber) still run on any worker, or on a handler thread.
    pub fn workers(mut self, workers: Range<usize>) -> ServerBuilder {
        self.workers = workers;
        self
    }

    /// Serves a new connection on the first of the [workers](ServerBuilder::workers) if fewer than
    /// `connections` others are open. Its calls then wake no thread to reach a fiber of that
    /// worker. Default 0.
    pub fn packed_connections(mut self, connections: usize) -> ServerBuilder {
        self.packed_connections = connections;
        self
    }

    /// Sets the most threads that run methods with [`Dispatch::Fiber`](crate::Dispatch::Fiber)
    /// beside the workers. They start when they are needed, and take up to three descriptors each.
    /// Default: 64, and two more for each worker.
    ///
    /// A call that finds no thread runs on the workers, where a computation delays connections. So
    /// 0 suits only a program whose handlers [`offload`](fiber_runtime::offload) all long work.
    pub fn handler_threads(mut self, most: usize) -> ServerBuilder {
        self.handler_threads = Some(most);
        self
    }

    /// Sheds only the methods for which `filter` returns true. It gets the names of the service and
    /// the method. By default all are shed: see [`ServerLimits`](ServerLimits#overload).
    ///
    /// Exempt a method whose callers queue on purpose, such as consumers that wait for jobs.
    pub fn sheds(mut self, filter: impl Fn(&str, &str) -> bool + Send + Sync + 'static) -> ServerBuilder {
        self.sheds = Box::new(filter);
        self
    }

    /// Sets whether the server answers gRPC, too, if the feature `grpc` is on. Default: yes. Any
    /// crate of a program can turn a feature on, so a port that must stay as it is says no.
    pub fn grpc(mut self, serves_grpc: bool) -> ServerBuilder {
        self.serves_grpc = serves_grpc;
        self
    }

    /// Listens on `address`; port 0 lets the system choose. Connections wait until
    /// [`Server::serve`] is called.
    ///
    /// # Errors
    /// The errors of the operating system, for example an address in use; `PermissionDenied` if a
    /// server without TLS may not listen on the address.
    pub fn bind(self, address: SocketAddr) -> io::Result<Server> {
        if self.tls.is_none() {
            self.plaintext.check(address)?;
        }
        let listener = TcpListener::bind(address)?;
        let local_addr = listener.local_addr()?;
        let mut builder = self;
        if let Some(own) = &builder.own_service {
            builder.add(own.service());
        }
        if let Some(describe) = builder.last_service {
            builder.add(describe(&Vec::from_iter(builder.services.values().cloned())));
        }
        builder.services.values().for_each(|service| service.listens_on(local_addr));
        if let Some(metrics) = &builder.metrics {
            for service in builder.services.values() {
                let methods = service.descriptor().map_or(&[][..], |descriptor| descriptor.methods);
                metrics.expect(service.name(), methods.iter().map(|method| method.name));
            }
        }
        #[cfg(feature = "grpc")]
        let health = builder.add_grpc_services();
        // Virtual time stands still while a handler computes, so a simulation needs no threads.
        let has_threads = builder.handler_threads != Some(0) && !fiber_runtime::sim::is_simulated();
        let common = Arc::new(Common::new(builder.sheds));
        let methods = |(name, service)| (name, Methods::new(service, Arc::clone(&common)));
        let shared = Shared {
            services: builder.services.into_iter().map(methods).collect(),
            handler_threads: has_threads.then(|| Arc::new(HandlerThreads::new(builder.handler_threads))),
            warnings: Warnings::default(),
            limits: builder.limits,
            overflow: builder.overflow,
            admission: builder.admission,
            interceptors: builder.interceptors,
            metrics: builder.metrics,
            tls: builder.tls,
            #[cfg(feature = "grpc")]
            serves_grpc: builder.serves_grpc,
            #[cfg(feature = "grpc")]
            health,
            workers: builder.workers,
            packed_connections: builder.packed_connections,
            listener,
            local_addr,
            state: Signalled::new(State {
                connections: FxHashMap::default(),
                peers: Peers::default(),
                overflow: Vec::new(),
                last_id: 0,
                stage: Stage::Serving,
            }),
            calls: AtomicUsize::new(0),
            call_bytes: AtomicUsize::new(0),
            turns: Arc::new(Turns::new()),
            counters: Counters::default(),
        };
        let shared = Arc::new(shared);
        if let Some(own) = builder.own_service {
            own.served_by(WeakServer(Arc::downgrade(&shared)));
        }
        Ok(Server { shared })
    }
}

impl fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerBuilder").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// A bound server. Serving blocks a fiber; a [`ServerHandle`] stops it.
pub struct Server {
    shared: Arc<Shared>,
}

/// Watches and stops a [`Server`]. Cheap to clone. The server goes on when all handles are gone.
#[derive(Clone)]
pub struct ServerHandle {
    shared: Arc<Shared>,
}

struct Shared {
    services: FxHashMap<Box<[u8]>, Methods>,
    handler_threads: Option<Arc<HandlerThreads<StartableCall>>>,
    warnings: Warnings,
    limits: ServerLimits,
    overflow: Option<Overflow>,
    admission: Option<Box<dyn Admission>>,
    interceptors: Vec<Box<dyn Interceptor>>,
    metrics: Option<CallMetrics>,
    tls: Option<ServerTls>,
    #[cfg(feature = "grpc")]
    serves_grpc: bool,
    #[cfg(feature = "grpc")]
    health: grpc_services::health::Statuses,
    workers: Range<usize>,
    packed_connections: usize,
    listener: TcpListener,
    local_addr: SocketAddr,
    state: Signalled<State>,
    /// Calls that run in fibers, over all connections.
    calls: AtomicUsize,
    /// Bytes of their arguments.
    call_bytes: AtomicUsize,
    /// The order in which calls start.
    turns: Arc<Turns<StartableCall>>,
    counters: Counters,
}

struct State {
    connections: FxHashMap<u64, Arc<Connection>>,
    peers: Peers,
    /// The connections beyond the limits, the oldest first.
    overflow: Vec<u64>,
    last_id: u64,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Serving,
    Stopping,
    Stopped,
}

#[derive(Default)]
struct Counters {
    accepted: AtomicU64,
    refused: AtomicU64,
    calls: AtomicU64,
    overloaded: AtomicU64,
    malformed: AtomicU64,
    handshakes_failed: AtomicU64,
    foreign: AtomicU64,
    cancelled: AtomicU64,
    expired: AtomicU64,
}

/// Figures of a server since it was bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerStats {
    /// Connections open now.
    pub connections: usize,
    /// Connections accepted.
    pub accepted: u64,
    /// Connections refused at [`ServerLimits::max_connections`], at
    /// [`ServerLimits::max_connections_per_peer`], or because their peer had more than its share.
    pub refused: u64,
    /// Calls received, one-way ones included.
    pub calls: u64,
    /// Calls that run in fibers now.
    pub calls_running: usize,
    /// Bytes of arguments that these calls hold, and of replies that wait for their peers to read.
    pub call_bytes: usize,
    /// Calls refused at a limit, or shed because they would have missed their deadlines.
    pub overloaded: u64,
    /// Connections ended by a malformed frame.
    pub malformed: u64,
    /// Connections whose TLS handshake failed.
    pub handshakes_failed: u64,
    /// Connections that did not begin with a greeting of this protocol.
    pub foreign: u64,
    /// Running calls that were cancelled by their callers.
    pub cancelled: u64,
    /// Calls dropped because their deadline had passed before they started.
    pub expired: u64,
}

/// The result of [`ServerHandle::shutdown`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownReport {
    /// Calls that still ran at the deadline; their callers do not know the outcome.
    pub abandoned_calls: usize,
    /// Connections that were closed because of that, or because their peers did not close them.
    pub cut_connections: usize,
}

impl Shared {
    /// Returns the most bytes of arguments, or of one message, that a method accepts.
    fn limit_of_method(&self, service: &dyn Service, method: &str) -> usize {
        let most = self.limits.frame.max_payload;
        service.max_message(method).map_or(most, |limit| limit.min(most))
    }

    /// Returns the most bytes that a method accepts, by names that may not exist.
    fn limit_of(&self, service: &[u8], method: &[u8]) -> usize {
        match (self.services.get(service), std::str::from_utf8(method)) {
            (Some(methods), Ok(method)) => self.limit_of_method(&*methods.service, method),
            _ => self.limits.frame.max_payload,
        }
    }
}

impl Server {
    /// Starts with no service and the default limits.
    pub fn builder() -> ServerBuilder {
        ServerBuilder::default()
    }

    /// The address that the server listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.local_addr
    }

    /// Returns a handle that stops the server and shows its figures.
    pub fn handle(&self) -> ServerHandle {
        ServerHandle { shared: Arc::clone(&self.shared) }
    }

    /// Accepts and serves until [`ServerHandle::shutdown`] has ended. Blocks the calling fiber.
    pub fn serve(self) {
        accept::run(&self.shared);
        self.shared.state.wait(None, |state| (state.stage == Stage::Stopped).then_some(()));
    }

    /// As [`serve`](Self::serve), in a fiber of the current runtime.
    pub fn spawn(self) -> ServerHandle {
        let handle = self.handle();
        let builder = FiberBuilder::new().name(format!("rpc server on {}", self.local_addr()));
        drop(builder.spawn(move || self.serve()));
        handle
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.handler_threads.iter().for_each(|threads| threads.close());
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("local_addr", &self.local_addr()).finish_non_exhaustive()
    }
}

impl ServerHandle {
    /// The address that the server listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.local_addr
    }

    /// Figures since the server was bound.
    pub fn stats(&self) -> ServerStats {
        let (shared, counters) = (&self.shared, &self.shared.counters);
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ServerStats {
            connections: shared.state.read(|state| state.connections.len()),
            accepted: load(&counters.accepted),
            refused: load(&counters.refused),
            calls: load(&counters.calls),
            calls_running: shared.calls.load(Ordering::Relaxed),
            call_bytes: shared.call_bytes.load(Ordering::Relaxed),
            overloaded: load(&counters.overloaded),
            malformed: load(&counters.malformed),
            handshakes_failed: load(&counters.handshakes_failed),
            foreign: load(&counters.foreign),
            cancelled: load(&counters.cancelled),
            expired: load(&counters.expired),
        }
    }

    /// The figures of each method; `None` if counting is turned off.
    pub fn metrics(&self) -> Option<&CallMetrics> {
        self.shared.metrics.as_ref()
    }

    /// Stops in order, at most until `deadline`:
    ///
    /// 1. no more connections are accepted, and every peer gets a go-away;
    /// 2. calls that were received are finished and answered, new ones are answered with
    ///    unavailable, and channels send them to their next server;
    /// 3. peers without calls close their side (channels do at once), or are disconnected a second
    ///    later;
    /// 4. at the deadline all remaining connections are closed.
    ///
    /// A second call waits for the first. If its own deadline comes earlier, the server stops at
    /// that one: so a long shutdown can still be shortened.
    pub fn shutdown(&self, deadline: Instant) -> ShutdownReport {
        let shared = &*self.shared;
        let connections = shared.state.update(|state| {
            let first = state.stage == Stage::Serving;
            state.stage = state.stage.max_with_stopping();
            first.then(|| state.connections.values().cloned().collect::<Vec<_>>())
        });
        match connections {
            Some(connections) => self.drain(connections, deadline),
            None => {
                let stopped = |state: &mut State| (state.stage == Stage::Stopped).then_some(());
                if shared.state.wait(Some(deadline), stopped).is_some() {
                    return ShutdownReport { abandoned_calls: 0, cut_connections: 0 };
                }
            }
        }
        let left: Vec<_> = shared.state.read(|state| state.connections.values().cloned().collect());
        let report = ShutdownReport {
            abandoned_calls: left.iter().map(|connection| connection.calls_unfinished()).sum(),
            cut_connections: left.len(),
        };
        for connection in left {
            connection.close_now();
        }
        shared.state.update(|state| state.stage = Stage::Stopped);
        report
    }

    /// Steps 1 to 3 of a shutdown.
    fn drain(&self, connections: Vec<Arc<Connection>>, deadline: Instant) {
        let shared = &*self.shared;
        // Wakes the accept fiber. The listener may have failed by itself.
        let _ = shared.listener.shutdown();
        for connection in &connections {
            connection.go_away();
        }
        #[cfg(feature = "grpc")]
        shared.health.stop();
        for connection in &connections {
            connection.wait_idle(deadline);
        }
        drop(connections);
        let linger = deadline.min(time::now() + LINGER);
        shared.state.wait(Some(linger), |state| state.connections.is_empty().then_some(()));
    }
}

impl fmt::Debug for ServerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerHandle").field("local_addr", &self.local_addr()).finish_non_exhaustive()
    }
}

impl Stage {
    fn max_with_stopping(self) -> Stage {
        if self == Stage::Serving { Stage::Stopping } else { self }
    }
}
