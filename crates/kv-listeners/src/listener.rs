//! `Listener`: the common part of the listeners for Redis and for HTTP. It accepts connections up
//! to a limit, lists them, and ends them.
//!
//! One fiber accepts, each connection is a fiber of its own. A connection is *idle* while it waits
//! for a request and *busy* while it answers one. At shutdown idle connections end at once, busy
//! ones after their reply:
//!
//! ```text
//!            begin()                 close()
//!   Idle ──────────────► Busy    Idle ────────► Closing
//!        ◄──────────────              (by the one who stops the server)
//!             end()
//! ```
//!
//! Only one side can leave `Idle`, so no request is cut off between its arrival and its reply.
//!
//! At the limit of connections a new one is refused. A listener that must always answer, as HTTP
//! must for monitoring, closes the connection that was idle for longest instead ([`Full`]).

use std::io::{self, Read as _};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_rpc::tls::ServerTls;
use fiber_runtime::net::{TcpListener, TcpStream, UnixListener};
use fiber_runtime::sync::Spin;
use fiber_runtime::{Cancelled, Fiber, FiberBuilder, time};
use kv_process::background::{Failures, Job};
use kv_process::metrics::{Counter, Gauge, Registry};
use kv_process::net::stream::{Stream, Traffic};
use kv_process::runtime::placement::{Placement, Seat};
use kv_process::runtime::stop::Stop;
use kv_process::runtime::{HOME, has_stack_for_client};
use rustc_hash::FxHashMap;

const IDLE: u8 = 0;
const BUSY: u8 = 1;
const CLOSING: u8 = 2;

/// How long accepting pauses after an error that is likely to come again, such as "too many open
/// files".
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// While accepting goes on failing, the log says so this often.
const ACCEPT_REPORT: Duration = Duration::from_secs(60);

/// Connections that are given up when the process cannot open more files: the log needs some to go
/// on.
const GIVEN_UP: usize = 32;

/// Time without a request after which a connection that has made requests may be closed for a new
/// one.
const SPARED: Duration = Duration::from_secs(5);

/// How long an idle connection may take to close. It needs as long as its worker is busy with
/// others.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// What happens to a new connection when there are as many as the limit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    /// It is refused. So is a connection for which the node has no stack to spare.
    Refuse,
    /// It takes the place of the connection that was idle for longest: of one that never made a
    /// request, or none for some seconds. It is refused if there is no such connection.
    CloseIdlest,
}

/// How long, and over how many bytes, a client whose connection ends is still listened to.
const LINGER: (Duration, usize) = (Duration::from_secs(1), 1024 * 1024);

/// How a listener treats its connections.
pub(crate) struct ListenerOptions {
    /// Its name in the metrics, as the label `door`.
    pub(crate) name: &'static str,
    /// Connections at a time.
    pub(crate) limit: usize,
    /// What happens at the limit.
    pub(crate) full: Full,
    /// Sent to a client that is refused.
    pub(crate) refusal: &'static [u8],
    /// Idle time after which the kernel probes the client's machine; a machine that is unresponsive
    /// loses its connection after about twice the time. `None` does not probe.
    pub(crate) keepalive: Option<Duration>,
    /// Without it, a connection stays on the worker that had the fewest fibers.
    pub(crate) placement: Option<Placement>,
}

/// Probes that a client's machine may leave unanswered; the default of Linux.
const KEEPALIVE_PROBES: u32 = 9;

/// A socket that accepts connections.
pub enum Socket {
    Tcp(TcpListener),
    /// A port with TLS beside ports without it.
    Tls(TcpListener, ServerTls),
    /// With the address that its connections show as their local one. Their peer is 127.0.0.1:0.
    Unix(UnixListener, SocketAddr),
}

impl From<TcpListener> for Socket {
    fn from(socket: TcpListener) -> Socket {
        Socket::Tcp(socket)
    }
}

impl Socket {
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Socket::Tcp(socket) | Socket::Tls(socket, _) => socket.local_addr(),
            Socket::Unix(_, address) => Ok(*address),
        }
    }

    /// Returns a connection and its peer.
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Socket::Tcp(socket) | Socket::Tls(socket, _) => socket.accept(),
            // The calls of a `TcpStream` that move bytes work on any stream socket.
            Socket::Unix(socket, _) => {
                let stream = socket.accept()?.as_fd().try_clone_to_owned()?;
                Ok((stream.into(), SocketAddr::from(([127, 0, 0, 1], 0))))
            }
        }
    }

    /// Wakes the accepting fiber. An error means that it was awake already.
    fn shutdown(&self) -> io::Result<()> {
        match self {
            Socket::Tcp(socket) | Socket::Tls(socket, _) => socket.shutdown(),
            Socket::Unix(socket, _) => socket.shutdown(),
        }
    }
}

/// One connection. `T` is the state that the listener keeps for it.
pub(crate) struct Connection<T> {
    pub(crate) id: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) opened: Instant,
    pub(crate) data: T,
    /// `None` before the first request.
    last_request: Spin<Option<Instant>>,
    state: AtomicU8,
    /// It ends, and other clients do not see it any more. Relaxed: no other data depends on it.
    has_left: AtomicBool,
    fiber: OnceLock<Fiber>,
    /// The last fiber that has served it on another worker.
    borrower: Spin<Option<Fiber>>,
    /// Where the [`Placement`] of its listener has put its first fiber.
    pub(crate) seat: Seat,
}

impl<T> Connection<T> {
    /// Marks the arrival of a request. False when the server is stopping: then it must not be
    /// executed.
    #[inline]
    pub(crate) fn begin(&self) -> bool {
        let now = time::now();
        self.last_request.lock(|last| {
            *last = Some(now);
            self.leave_idle(BUSY)
        })
    }

    /// Returns whether it was idle. The caller holds the lock of `last_request`.
    #[inline]
    fn leave_idle(&self, state: u8) -> bool {
        // Pairs with `end`.
        let is_idle = self.state.load(Ordering::Acquire) == IDLE;
        if is_idle {
            self.state.store(state, Ordering::Release);
        }
        is_idle
    }

    /// The first fiber of the connection. Cancelling it also cancels a borrower.
    pub(crate) fn owner(&self) -> Fiber {
        self.fiber.get().expect("it is set before the client is served").clone()
    }

    /// Notes that the calling fiber serves it from now on. False if it was killed meanwhile.
    pub(crate) fn lend(&self) -> bool {
        drop(self.borrower.lock(|borrower| borrower.replace(fiber_runtime::current())));
        !self.has_left()
    }

    /// Marks that the reply was sent.
    pub(crate) fn end(&self) {
        self.state.store(IDLE, Ordering::Release);
    }

    /// Whether it still answers a request that had arrived by `moment`.
    pub(crate) fn is_busy_since(&self, moment: Instant) -> bool {
        self.state.load(Ordering::Acquire) == BUSY && self.last_request.lock(|last| *last) <= Some(moment)
    }

    /// Time since the last request.
    pub(crate) fn idle_for(&self) -> Duration {
        time::now().saturating_duration_since(self.last_request.lock(|last| *last).unwrap_or(self.opened))
    }

    /// Ends the connection if it is idle. Returns whether it was.
    pub(crate) fn close(&self) -> bool {
        let was_idle = self.last_request.lock(|_| self.leave_idle(CLOSING));
        if was_idle {
            self.cancel();
        }
        was_idle
    }

    /// Marks that the connection executes no more requests.
    pub(crate) fn leave(&self) {
        self.has_left.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }

    /// Ends the connection, whatever it does.
    pub(crate) fn kill(&self) {
        self.leave();
        if !self.close() {
            self.cancel();
        }
    }

    /// Whether a new connection may take the place of this one.
    fn is_surplus(&self) -> bool {
        let never_used = self.last_request.lock(|last| last.is_none());
        self.state.load(Ordering::Acquire) == IDLE && (never_used || self.idle_for() >= SPARED)
    }

    fn cancel(&self) {
        // The first fiber would pass it on only when its own worker runs it.
        let borrower = self.borrower.lock(|borrower| borrower.clone());
        borrower.iter().chain(self.fiber.get()).for_each(Fiber::cancel);
    }
}

/// The connections of one listener.
pub(crate) struct Listener<T> {
    connections: Spin<FxHashMap<u64, Arc<Connection<T>>>>,
    stop: Stop,
    sockets: Spin<Vec<Arc<Socket>>>,
    /// Set before accepting begins, if clients must speak TLS.
    tls: OnceLock<ServerTls>,
    next_id: AtomicU64,
    options: ListenerOptions,
    /// The limit of the terms, or less if the process cannot open as many files.
    limit: AtomicUsize,
    open: Arc<Gauge>,
    pub(crate) accepted: Arc<Counter>,
    pub(crate) refused: Arc<Counter>,
    pub(crate) traffic: Arc<Traffic>,
    not_encrypted: Arc<Counter>,
    pub(crate) failures: Failures,
}

/// Takes a connection off the list when its fiber ends, in whatever way.
struct Listed<T> {
    listener: Arc<Listener<T>>,
    id: u64,
}

impl<T> Drop for Listed<T> {
    fn drop(&mut self) {
        let connection = self.listener.connections.lock(|connections| connections.remove(&self.id));
        drop(connection);
        self.listener.open.add(-1);
    }
}

impl<T: Send + Sync + 'static> Listener<T> {
    /// A listener without connections, which are counted in `metrics`.
    pub(crate) fn new(options: ListenerOptions, metrics: &Registry) -> Arc<Self> {
        // Released metrics keep the name of their label.
        let labels = &[("door", options.name)];
        let listener_label = &[("listener", options.name)];
        Arc::new(Listener {
            connections: Spin::new(FxHashMap::default()),
            stop: Stop::default(),
            sockets: Spin::default(),
            tls: OnceLock::new(),
            next_id: AtomicU64::new(1),
            limit: AtomicUsize::new(options.limit),
            options,
            failures: metrics.failures.clone(),
            open: metrics.gauge("kv_connections", "Open client connections.", labels),
            accepted: metrics.counter(
                "kv_connections_accepted_total",
                "Client connections accepted.",
                labels,
            ),
            refused: metrics.counter(
                "kv_connections_refused_total",
                "Client connections refused because there were too many.",
                labels,
            ),
            traffic: Arc::new(Traffic {
                received: metrics.counter(
                    "kv_network_received_bytes_total",
                    "Bytes received from clients.",
                    listener_label,
                ),
                sent: metrics.counter(
                    "kv_network_sent_bytes_total",
                    "Bytes sent to clients.",
                    listener_label,
                ),
            }),
            not_encrypted: metrics.counter(
                "kv_tls_handshakes_failed_total",
                "Client connections that were closed because the TLS handshake failed.",
                labels,
            ),
        })
    }

    /// Clients must speak TLS from now on. Called once, before the server accepts.
    pub(crate) fn encrypt(&self, tls: ServerTls) {
        assert!(self.tls.set(tls).is_ok(), "a listener has one certificate");
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.tls.get().is_some()
    }

    pub(crate) fn placement(&self) -> Option<&Placement> {
        self.options.placement.as_ref()
    }

    /// Lets the placement follow the load, until the server stops.
    pub(crate) fn start_placement(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let follow = move || this.placement().into_iter().for_each(|it| it.follow_load(&this.stop));
        FiberBuilder::new().name("placement").worker(HOME).spawn(follow).detach();
    }

    /// How many connections there are.
    pub(crate) fn len(&self) -> usize {
        self.connections.lock(|connections| connections.len())
    }

    /// Whether the connection with this number is open.
    pub(crate) fn has(&self, id: u64) -> bool {
        self.connections.lock(|connections| connections.get(&id).is_some_and(|it| !it.has_left()))
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Connection<T>>> {
        self.connections.lock(|connections| connections.get(&id).cloned())
    }

    /// Gives the next connection this ID, and counts on from there.
    pub(crate) fn number_from(&self, id: u64) {
        self.next_id.store(id, Ordering::Relaxed);
    }

    /// The ID of the next connection.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id.load(Ordering::Relaxed)
    }

    /// The connections, oldest first.
    pub(crate) fn list(&self) -> Vec<Arc<Connection<T>>> {
        let mut list: Vec<_> = self.connections.lock(|connections| connections.values().cloned().collect());
        list.sort_unstable_by_key(|connection| connection.id);
        list
    }

    /// Whether [`Listener::stop`] was called.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.has_begun()
    }

    /// Waits for `length`, or until the server stops.
    pub(crate) fn pause(&self, length: Duration) {
        self.stop.sleep(length);
    }

    /// Accepts until the server is stopped; runs `serve` on a fiber for each connection.
    pub(crate) fn accept(
        self: &Arc<Self>,
        socket: impl Into<Socket>,
        make: impl Fn() -> T,
        serve: impl Fn(&Stream, &Connection<T>) + Send + Sync + 'static,
    ) {
        let socket = Arc::new(socket.into());
        self.sockets.lock(|sockets| sockets.push(Arc::clone(&socket)));
        let serve = Arc::new(serve);
        let mut reported: Option<Instant> = None;
        let port = socket.local_addr().map_or(0, |address| address.port().into());
        while !self.is_stopping() {
            match socket.accept() {
                Ok((stream, peer)) => {
                    self.failures.set_for(Job::Accept, port, None);
                    self.welcome(&socket, stream, peer, make(), &serve);
                }
                Err(error) if is_passing(&error) => {}
                Err(error) if self.is_stopping() || Cancelled::is_in(&error) => return,
                Err(error) => {
                    self.failures.set_for(Job::Accept, port, Some(format!("port {port}: {error}")));
                    let closed = if error.raw_os_error() == Some(libc::EMFILE) { self.shrink() } else { 0 };
                    if reported.is_none_or(|at| time::now() >= at + ACCEPT_REPORT) {
                        reported = Some(time::now());
                        tracing::warn!(
                            target: "kvserver::listener",
                            %error,
                            idle_connections_closed = closed,
                            "cannot accept connections"
                        );
                    }
                    time::sleep(ACCEPT_PAUSE);
                }
            }
        }
    }

    /// The process cannot open more files: closes connections that were idle for longest, and from
    /// now on serves as many fewer, so that the log can go on. Returns how many it closed.
    fn shrink(&self) -> usize {
        let mut connections = self.list();
        let limit = connections.len().saturating_sub(GIVEN_UP).max(GIVEN_UP);
        self.limit.fetch_min(limit, Ordering::Relaxed);
        connections.sort_by_cached_key(|connection| std::cmp::Reverse(connection.idle_for()));
        connections.iter().filter(|connection| connection.close()).take(GIVEN_UP).count()
    }

    /// Makes room for a new connection: closes the one that was idle for longest, if there is one
    /// that may be closed. Returns whether there is room.
    fn make_room(&self) -> bool {
        let connections = self.list();
        let surplus = connections.iter().filter(|connection| connection.is_surplus());
        let idlest = surplus.max_by_key(|connection| connection.idle_for());
        if !idlest.is_some_and(|connection| connection.close()) {
            return false;
        }
        drop(connections);
        // Its descriptor must be free before the next one is taken.
        let deadline = time::now() + CLOSE_TIME;
        while self.is_full() && time::now() < deadline {
            time::sleep(Duration::from_millis(1));
        }
        !self.is_full()
    }

    fn is_full(&self) -> bool {
        self.len() >= self.limit.load(Ordering::Relaxed)
    }

    #[cold]
    fn refuse(&self, mut stream: &TcpStream, has_tls: bool) {
        self.refused.increment();
        if has_tls {
            return; // a handshake only to say no costs too much
        }
        // A fresh socket takes this without waiting; the deadline is for the one that does not.
        stream.set_write_deadline(Some(time::now() + Duration::from_millis(10)));
        let _ = io::Write::write_all(&mut stream, self.options.refusal);
    }

    fn welcome(
        self: &Arc<Self>,
        socket: &Socket,
        stream: TcpStream,
        peer: SocketAddr,
        data: T,
        serve: &Arc<impl Fn(&Stream, &Connection<T>) + Send + Sync + 'static>,
    ) {
        let is_tcp = !matches!(socket, Socket::Unix(..));
        let tls = match socket {
            Socket::Tcp(_) => self.tls.get().cloned(),
            Socket::Tls(_, tls) => Some(tls.clone()),
            Socket::Unix(..) => None,
        };
        if self.is_full() && !(self.options.full == Full::CloseIdlest && self.make_room()) {
            return self.refuse(&stream, tls.is_some());
        }
        let Ok(local) = (if is_tcp { stream.local_addr() } else { socket.local_addr() }) else { return };
        // A listener on `::` shows IPv4 addresses as `::ffff:192.0.2.1`.
        let [peer, local] = [peer, local].map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
        let _ = stream.set_nodelay(true); // without it the connection works, only slower
        if let Some(idle) = self.options.keepalive {
            // The kernel counts whole seconds. A socket that refuses is at its end already.
            let idle = idle.max(Duration::from_secs(1));
            let interval = (idle / KEEPALIVE_PROBES).max(Duration::from_secs(1));
            let _ = stream.set_keepalive(Some((idle, interval)));
        }
        let seat = self.placement().map(|it| it.first_seat(self.len()));
        let builder = seat.map_or_else(|| FiberBuilder::new().balanced(), Seat::fiber);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection {
            id,
            peer,
            local,
            opened: time::now(),
            data,
            last_request: Spin::new(None),
            has_left: AtomicBool::new(false),
            state: AtomicU8::new(IDLE),
            fiber: OnceLock::new(),
            borrower: Spin::new(None),
            seat: seat.unwrap_or_default(),
        });
        self.connections.lock(|connections| connections.insert(id, connection.clone()));
        self.open.add(1);
        self.accepted.increment();
        let listed = Listed { listener: self.clone(), id };
        let serve = serve.clone();
        let served = builder.name("client").spawn({
            let connection = connection.clone();
            move || {
                // Set on both sides: here before `is_stopping` is read, so that `stop` finds
                // every connection, and below before the next connection is accepted, which may
                // take the place of this one.
                let _ = connection.fiber.set(fiber_runtime::current());
                if listed.listener.is_stopping() {
                    return;
                }
                // Checked here, because a fiber takes its stack when it starts.
                if listed.listener.options.full == Full::Refuse && !has_stack_for_client() {
                    return listed.listener.refuse(&stream, tls.is_some());
                }
                match Stream::accept(stream, tls.as_ref(), Arc::clone(&listed.listener.traffic)) {
                    Ok(stream) => serve(&stream, &connection),
                    Err(error) => {
                        listed.listener.not_encrypted.increment();
                        tracing::info!(
                            target: "kvserver::listener",
                            peer = %connection.peer,
                            %error,
                            "client refused"
                        );
                    }
                }
            }
        });
        let _ = connection.fiber.set(served.fiber().clone());
        served.detach();
    }

    /// Closes the listening sockets. From now on [`Listener::is_stopping`].
    pub(crate) fn stop_accepting(&self) {
        self.stop.begin();
        for socket in self.sockets.lock(|sockets| sockets.clone()) {
            let _ = socket.shutdown();
        }
    }

    /// Stops accepting, ends idle connections, and waits for busy ones until `deadline` before it
    /// ends them too.
    pub(crate) fn stop(&self, deadline: Instant) {
        self.stop_accepting();
        self.end_connections(deadline, |_| true);
    }

    /// Ends the chosen connections: idle ones at once, and busy ones by `deadline`.
    pub(crate) fn end_connections(&self, deadline: Instant, is_chosen: impl Fn(&T) -> bool) {
        let chosen = || Vec::from_iter(self.list().into_iter().filter(|it| is_chosen(&it.data)));
        while !chosen().is_empty() && time::now() < deadline {
            for connection in chosen() {
                connection.close();
            }
            time::sleep(Duration::from_millis(1));
        }
        chosen().iter().for_each(|connection| connection.cancel());
    }
}

/// Ends a connection so that the last reply arrives. Closing a socket that has unread input resets
/// the connection, and the reset can overtake the reply; so the rest of the input is read away
/// first, within limits.
pub(crate) fn linger(stream: &Stream) {
    let (time, mut bytes) = LINGER;
    stream.set_write_deadline(Some(time::now() + time));
    if stream.shutdown(Shutdown::Write).is_err() {
        return;
    }
    stream.set_read_deadline(Some(time::now() + time));
    let mut scratch = [0; 4096];
    while bytes > 0 {
        match (&mut &*stream).read(&mut scratch) {
            Ok(0) | Err(_) => return,
            Ok(read) => bytes = bytes.saturating_sub(read),
        }
    }
}

/// Whether the next accept may well succeed: the client went away in the meantime, or a signal
/// came.
fn is_passing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}
