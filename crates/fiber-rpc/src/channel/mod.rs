//! Channels: one peer, one connection for new calls, many calls at once.
//!
//! ```text
//!  caller ── open a call, queue it ─────►  outbox ──► writer fiber ──► socket
//!     ▲                                                                   │
//!     └────────── oneshot ◄── calls by id ◄── reader fiber ◄──────────────┘
//!
//!  driver fiber: connects, pings, declares the peer gone, reconnects with back-off
//! ```
//!
//! [`Channel`] is a cheap handle on `Shared`; the fibers hold `Shared`, too, and end when the last
//! handle is dropped.

mod call_table;
pub(crate) mod caller;
mod changes;
mod client_stream;
mod config;
mod driver;
pub(crate) mod future;
#[cfg(feature = "grpc")]
mod grpc;
mod login;
pub(crate) mod names;
pub(crate) mod pending;
mod ping;
mod queued;
mod session;
mod state;
mod stats;
mod stream_attempt;
mod supervisor;

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::{Spin, oneshot};
use fiber_runtime::{Handle, time};

pub use self::changes::{StateChange, StateChanges};
pub use self::client_stream::{ClientStream, StreamEnd, StreamReceiver, StreamSender};
pub use self::config::{ChannelConfig, Protocol};
pub use self::login::{Login, LoginCalls};
pub use self::stats::ChannelStats;

use self::call_table::{GaveUp, Outcome, Unsent};
use self::caller::{Caller, Readiness};
use self::changes::History;
use self::pending::PendingCall;
use self::session::{Connection, Outbound};
use self::state::{Phase, State};
use self::stats::Counters;
use crate::compress::Compression;
use crate::error::{CallError, NotSent, Unknown};
use crate::frame::{HeaderRef, Kind};
use crate::health::ChannelState;
use crate::message::Message;
use crate::outbox;
use crate::request::{CallOptions, Reply, Request};
use crate::signalled::Signalled;
use crate::target::Target;

/// How often a call is sent again after it has raced with a go-away. Then it fails as not executed.
const MAX_RESENDS: usize = 3;

/// A client of one peer: calls with replies, and one-way sends.
///
/// It connects on first use (or on [`connect`](Self::connect)) and multiplexes all calls over that
/// connection. It checks the peer with pings, and reconnects without end. Cloning is cheap; when
/// the last clone is dropped its connections are closed.
///
/// When the server begins a graceful shutdown, the channel connects again at once. Open calls and
/// streams end on the old connection, and new ones use the new connection. A call that the old
/// server has refused because of its shutdown is sent again. The channel retries no other call: see
/// [`CallError`].
///
/// All methods work in fibers of any worker and in plain threads.
#[derive(Clone)]
pub struct Channel {
    handle: Arc<Owner>,
}

/// Closes the channel when the last handle is dropped.
struct Owner {
    shared: Arc<Shared>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.close();
    }
}

pub(crate) struct Shared {
    /// See [`Channel::peer`].
    peer: Spin<SocketAddr>,
    config: ChannelConfig,
    runtime: Handle,
    state: Signalled<State>,
    /// Callers inside [`Channel::call`], those that wait for a connection included.
    in_call: AtomicUsize,
    counters: Counters,
    login: OnceLock<Arc<dyn Login>>,
}

impl Channel {
    /// Makes a channel to `peer`. It connects on first use.
    ///
    /// # Panics
    /// Outside a runtime: the channel's fibers need one. Inside, it may be used by plain threads,
    /// too.
    pub fn new(peer: SocketAddr, config: ChannelConfig) -> Channel {
        let runtime = Handle::try_current().expect("Channel::new is called in a fiber of a runtime");
        Channel::new_on(runtime, peer, config)
    }

    /// As [`new`](Self::new), from anywhere: the channel's fibers run on `runtime`.
    pub fn new_on(runtime: Handle, peer: SocketAddr, config: ChannelConfig) -> Channel {
        Channel::to_on(runtime, peer.into(), config)
    }

    /// Makes a channel to a peer that has a host name, or several places. It connects on first use.
    ///
    /// ```
    /// # use fiber_rpc::{Channel, ChannelConfig};
    /// # fn in_a_fiber() -> Result<(), fiber_rpc::InvalidTarget> {
    /// let channel = Channel::to("db1.example:7000".parse()?, ChannelConfig::default());
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// As [`new`](Self::new).
    pub fn to(target: Target, config: ChannelConfig) -> Channel {
        let runtime = Handle::try_current().expect("Channel::to is called in a fiber of a runtime");
        Channel::to_on(runtime, target, config)
    }

    /// As [`to`](Self::to), from anywhere: the channel's fibers run on `runtime`.
    pub fn to_on(runtime: Handle, target: Target, config: ChannelConfig) -> Channel {
        let peer = Spin::new(target.first_address());
        let state = State {
            target,
            phase: Phase::Idle,
            draining: Vec::new(),
            driver: None,
            health: ChannelState::Disconnected,
            history: History::default(),
            refusal: None,
        };
        let shared = Shared {
            peer,
            config,
            runtime,
            state: Signalled::new(state),
            in_call: AtomicUsize::new(0),
            counters: Counters::default(),
            login: OnceLock::new(),
        };
        Channel { handle: Arc::new(Owner { shared: Arc::new(shared) }) }
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    /// The peer's address: that of the connection, or without one that of the first place that has
    /// an address. It is 0.0.0.0:0 until a name has been looked up.
    pub fn peer(&self) -> SocketAddr {
        self.shared().peer()
    }

    /// The places that the channel connects to.
    pub fn target(&self) -> Target {
        self.shared().target()
    }

    /// Replaces the places, for all handles. The connection stays if `target` has its place.
    /// Otherwise it ends, and calls in flight have an unknown outcome.
    pub fn set_target(&self, target: Target) {
        self.shared().set_target(target);
    }

    /// Starts connecting, without waiting, if nothing has started it before.
    pub fn connect(&self) {
        self.shared().start();
    }

    /// Like [`Channel::connect`], with the channel's fibers on `worker`, counted from 0. A fiber of
    /// that worker sends without waking another thread.
    ///
    /// # Panics
    /// When the worker does not exist.
    pub fn connect_on(&self, worker: usize) {
        self.shared().start_on(Some(worker));
    }

    /// Calls a method and waits for its reply, at most until `deadline` (of [`time::now`]'s clock).
    ///
    /// While the channel makes its first connection, or a new one after a back-off or a go-away,
    /// the call waits for it; during a back-off it fails at once. When the outbox is full it waits
    /// for room.
    ///
    /// # Errors
    /// See [`CallError`]; only [`CallError::NotSent`] is safe to retry.
    pub fn call(
        &self,
        service: impl Into<Cow<'static, str>>,
        method: impl Into<Cow<'static, str>>,
        payload: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.unary(Request::new(service, method, payload, deadline)).map(|reply| reply.payload)
    }

    /// Sends a message that is not answered, without waiting for anything. Success means that the
    /// message was queued, not that it arrives.
    ///
    /// # Errors
    /// [`CallError::NotSent`] if there is no connection now, or the outbox is full.
    pub fn send(
        &self,
        service: impl Into<Cow<'static, str>>,
        method: impl Into<Cow<'static, str>>,
        payload: Bytes,
    ) -> Result<(), CallError> {
        // A send does not wait, so its deadline is ignored.
        self.one_way(Request::new(service, method, payload, CallOptions::new(time::now())))
    }

    /// Like [`Caller::one_way`], but the fiber that writes the message calls `payload` to make its
    /// payload. So the caller does not pay for the encoding, and a queued message needs no encoded
    /// copy of its data. `payload` returns at most `max_bytes`, and neither waits nor panics. It is
    /// not called if the connection ends first.
    ///
    /// # Errors
    /// As [`Channel::send`]. The limits apply to `max_bytes`.
    pub fn one_way_with(
        &self,
        mut request: Request,
        max_bytes: usize,
        payload: impl FnOnce() -> Bytes + Send + 'static,
    ) -> Result<(), CallError> {
        let shared = self.shared();
        let send = || {
            let connection = shared.connection_for_message(&request, max_bytes)?;
            let (wanted, in_order) = (shared.compression(&connection, &request), request.options.in_order);
            request.payload = Bytes::new();
            let size = Unsent::size_of(&request, max_bytes);
            let make = move || Unsent { request, message: Message::packed(payload(), wanted), stream: false };
            queue_message(&connection, Outbound::Unencoded(Box::new(make)), size, in_order)
        };
        send().map_err(|reason| CallError::NotSent { peer: shared.peer(), reason })
    }

    /// The state of the peer as the channel sees it now.
    pub fn state(&self) -> ChannelState {
        self.shared().state.read(|state| state.health)
    }

    /// Returns how a running peer has refused the last attempt to connect: with the code of a
    /// failed login, or with `InvalidArgument` if the TLS settings do not match. Returns `None` if
    /// the attempt has succeeded, or has got no answer.
    #[doc(hidden)]
    pub fn refusal(&self) -> Option<crate::status::Code> {
        self.shared().state.read(|state| state.refusal)
    }

    /// Waits until the state is no longer `from`, and returns it; `None` once `deadline` has
    /// passed.
    pub fn wait_state_change(&self, from: ChannelState, deadline: Instant) -> Option<ChannelState> {
        self.shared().state.wait(Some(deadline), |state| (state.health != from).then_some(state.health))
    }

    /// Waits until the state is `wanted`; `false` once `deadline` has passed.
    pub fn wait_state(&self, wanted: ChannelState, deadline: Instant) -> bool {
        self.shared().state.wait(Some(deadline), |state| (state.health == wanted).then_some(())).is_some()
    }

    /// Subscribes to the changes of the state from now on, each with its cause.
    pub fn state_changes(&self) -> StateChanges {
        StateChanges::new(Arc::clone(self.shared()))
    }

    /// Callers that wait for a reply now.
    pub fn in_flight(&self) -> usize {
        // Relaxed: an estimate of load.
        self.shared().in_call.load(Ordering::Relaxed)
    }

    /// Figures since the channel was made.
    pub fn stats(&self) -> ChannelStats {
        let shared = self.shared();
        let connection = shared.state.read(|state| match &state.phase {
            Phase::Connected(connection) => Some(Arc::clone(connection)),
            _ => None,
        });
        let (outbox_frames, outbox_bytes) =
            connection.map_or((0, 0), |connection| connection.outbox().queued());
        let counters = &shared.counters;
        ChannelStats {
            calls_in_flight: self.in_flight(),
            calls: counters.calls.load(Ordering::Relaxed),
            connects: counters.connects.load(Ordering::Relaxed),
            connect_failures: counters.connect_failures.load(Ordering::Relaxed),
            pings: counters.pings.load(Ordering::Relaxed),
            late_replies: counters.late_replies.load(Ordering::Relaxed),
            state_changes: counters.state_changes.load(Ordering::Relaxed),
            outbox_frames,
            outbox_bytes,
        }
    }

    /// Closes the connections for all handles, permanently. Calls in flight end with an unknown
    /// outcome.
    pub fn close(&self) {
        self.shared().close();
    }

    /// Whether [`close`](Self::close) was called.
    pub(crate) fn is_closed(&self) -> bool {
        self.shared().state.read(|state| matches!(state.phase, Phase::Closed))
    }

    /// Whether there is no other handle on this channel. The pool checks it before it discards a
    /// channel.
    pub(crate) fn is_unshared(&self) -> bool {
        Arc::strong_count(&self.handle) == 1
    }
}

impl Caller for Channel {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        let shared = self.shared();
        Counters::add(&shared.counters.calls);
        let _in_call = InCall::enter(&shared.in_call);
        shared.call(request).map_err(|failure| shared.failed(failure))
    }

    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        let shared = self.shared();
        shared.open(request).map_err(|failure| shared.failed(failure))
    }

    fn one_way(&self, request: Request) -> Result<(), CallError> {
        let shared = self.shared();
        shared.send(request).map_err(|reason| CallError::NotSent { peer: shared.peer(), reason })
    }

    fn call_async(&self, request: Request) -> PendingCall {
        self.start_call(request)
    }

    fn connect(&self) {
        Channel::connect(self);
    }

    fn readiness(&self) -> Readiness {
        self.shared().state.read(|state| match &state.phase {
            Phase::Connected(connection) if connection.is_going_away() => Readiness::Connecting,
            Phase::Connected(_) => Readiness::Ready,
            Phase::Idle | Phase::Connecting => Readiness::Connecting,
            Phase::Waiting { .. } | Phase::Closed => Readiness::Unavailable,
        })
    }

    fn runtime(&self) -> Option<Handle> {
        Some(self.shared().runtime.clone())
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel")
            .field("target", &self.target())
            .field("peer", &self.peer())
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

struct InCall<'a>(&'a AtomicUsize);

impl InCall<'_> {
    fn enter(counter: &AtomicUsize) -> InCall<'_> {
        counter.fetch_add(1, Ordering::Relaxed);
        InCall(counter)
    }
}

impl Drop for InCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A failure before the peer's address is added to it.
enum Failure {
    NotSent(NotSent),
    Unknown(Unknown),
    Whole(CallError),
}

impl From<NotSent> for Failure {
    fn from(reason: NotSent) -> Failure {
        Failure::NotSent(reason)
    }
}

impl Failure {
    fn at(self, peer: SocketAddr) -> CallError {
        match self {
            Failure::NotSent(reason) => CallError::NotSent { peer, reason },
            Failure::Unknown(reason) => CallError::OutcomeUnknown { peer, reason },
            Failure::Whole(error) => error,
        }
    }
}

/// Removes a call from the table when its caller ends without an outcome, by a panic or a
/// cancellation.
struct OpenCall<C: Deref<Target = Connection>> {
    connection: C,
    id: u64,
    /// The call has its outcome.
    over: bool,
}

impl<C: Deref<Target = Connection>> Drop for OpenCall<C> {
    fn drop(&mut self) {
        if !self.over && self.connection.calls.give_up(self.id) == GaveUp::Sent {
            self.connection.cancel(self.id);
        }
        self.connection.call_ended();
    }
}

impl Shared {
    fn peer(&self) -> SocketAddr {
        self.peer.lock(|peer| *peer)
    }

    fn set_peer(&self, address: SocketAddr) {
        self.peer.lock(|peer| *peer = address);
    }

    /// Makes the error for the caller. It yields first: a call may fail at once, and a caller that
    /// repeats it in a loop would otherwise starve the fibers that reconnect on the same worker.
    fn failed(&self, failure: Failure) -> CallError {
        fiber_runtime::yield_now();
        failure.at(self.peer())
    }

    fn call(self: &Arc<Shared>, request: Request) -> Result<Reply, Failure> {
        let mut resends = 0;
        loop {
            let connection = self.ready(&request)?;
            match self.call_on(&connection, request.clone()).map_err(|failure| failure.at(connection.peer)) {
                Err(error) if resends < MAX_RESENDS && connection.has_turned_away(&error) => resends += 1,
                outcome => return outcome.map_err(Failure::Whole),
            }
        }
    }

    fn call_on(&self, connection: &Connection, request: Request) -> Result<Reply, Failure> {
        let (deadline, began) = (request.options.deadline, time::now());
        let unsent = self.packed(connection, request);
        let size = unsent.size();
        let (id, reply) = connection.calls.open().map_err(|refused| self.refused(refused))?;
        let mut open = OpenCall { connection, id, over: false };
        let mut item = Some(Outbound::Call(id, unsent));
        // If the outbox is closed the connection has ended, and the outcome is in `reply` or soon
        // will be.
        while let Err(outbox::Refused::Full { queued, bytes }) = connection.outbox().offer(&mut item, size) {
            if !connection.outbox().wait_room(size, Some(deadline)) {
                return Err(NotSent::OutboxFull { queued, bytes }.into());
            }
        }
        let outcome = reply.recv_until(deadline);
        open.over = true;
        match outcome {
            Ok(outcome) => {
                connection.calls.recycle(reply);
                self.reply(outcome)
            }
            Err(_) => self.past_deadline(connection, id, began, &reply),
        }
    }

    /// The outcome of a call whose deadline has passed.
    fn past_deadline(
        &self,
        connection: &Connection,
        id: u64,
        began: Instant,
        reply: &oneshot::Receiver<Outcome>,
    ) -> Result<Reply, Failure> {
        match connection.calls.give_up(id) {
            GaveUp::Unsent => Err(NotSent::DeadlineExceeded.into()),
            GaveUp::Sent => {
                connection.cancel(id);
                connection.missed_deadline(began);
                Err(Failure::Unknown(Unknown::DeadlineExceeded))
            }
            // The reply arrived at the same time as the deadline passed; the reply was first.
            GaveUp::TooLate => match reply.recv_until(time::now() + std::time::Duration::from_secs(1)) {
                Ok(outcome) => self.reply(outcome),
                Err(_) => Err(Failure::Unknown(Unknown::DeadlineExceeded)),
            },
        }
    }

    /// Checks the request as far as this side can, and finds the connection for it.
    fn ready(self: &Arc<Shared>, request: &Request) -> Result<Arc<Connection>, Failure> {
        self.check_size(request)?;
        if request.options.deadline <= time::now() {
            return Err(NotSent::DeadlineExceeded.into());
        }
        let connection = self.connection(request.options.deadline)?;
        check_peer(&connection, request)?;
        Ok(connection)
    }

    fn refused(&self, refused: call_table::Refused) -> NotSent {
        match refused {
            call_table::Refused::TooManyCalls => NotSent::TooManyCalls { limit: self.config.max_calls },
            call_table::Refused::Ended(cause) => NotSent::Disconnected { cause },
        }
    }

    /// Returns how the arguments of this call are compressed.
    fn compression(&self, connection: &Connection, request: &Request) -> Compression {
        let wanted = request.options.compression.unwrap_or(self.config.compression);
        if connection.server.can_undo(wanted) { wanted } else { Compression::None }
    }

    /// Packs the request for sending. Compression happens here, in the caller's fiber.
    fn packed(&self, connection: &Connection, mut request: Request) -> Unsent {
        let wanted = self.compression(connection, &request);
        let message = Message::packed(std::mem::take(&mut request.payload), wanted);
        Unsent { request, message, stream: false }
    }

    fn reply(&self, outcome: Outcome) -> Result<Reply, Failure> {
        outcome.and_then(|arrived| arrived.reply(self.config.frame.max_payload)).map_err(Failure::Whole)
    }

    fn send(self: &Arc<Shared>, request: Request) -> Result<(), NotSent> {
        let connection = self.connection_for_message(&request, request.payload.len())?;
        let unsent = self.packed(&connection, request);
        let (size, in_order) = (unsent.size(), unsent.request.options.in_order);
        queue_message(&connection, Outbound::OneWay(unsent), size, in_order)
    }

    /// Returns the connection that takes a one-way message with a payload of `size` bytes.
    fn connection_for_message(
        self: &Arc<Shared>,
        request: &Request,
        size: usize,
    ) -> Result<Arc<Connection>, NotSent> {
        if self.config.protocol != Protocol::Native {
            return Err(NotSent::Unsupported { cause: "gRPC has no one-way calls".into() });
        }
        check_limits(request, size, self.config.frame.max_payload, self.config.frame.max_header)?;
        let connection = self.state.read(|state| match &state.phase {
            Phase::Connected(connection) => Ok(Arc::clone(connection)),
            Phase::Closed => Err(NotSent::Closed),
            Phase::Waiting { cause } => Err(NotSent::Disconnected { cause: Arc::clone(cause) }),
            Phase::Idle | Phase::Connecting => Err(NotSent::Disconnected { cause: "connecting".into() }),
        });
        let connection = connection.inspect_err(|_| self.start())?;
        if connection.is_going_away() {
            return Err(NotSent::GoingAway);
        }
        check_limits(request, size, connection.server.max_message, connection.server.max_header)?;
        Ok(connection)
    }

    fn check_size(&self, request: &Request) -> Result<(), NotSent> {
        let limits = &self.config.frame;
        check_limits(request, request.payload.len(), limits.max_payload, limits.max_header)
    }
}

fn queue_message(
    connection: &Connection,
    item: Outbound,
    size: usize,
    in_order: bool,
) -> Result<(), NotSent> {
    let outbox = connection.outbox();
    let is_free = if in_order { outbox.check_behind(size) } else { Ok(()) };
    is_free.and_then(|()| outbox.push(item, size)).map_err(|refused| match refused {
        outbox::Refused::Full { queued, bytes } => NotSent::OutboxFull { queued, bytes },
        outbox::Refused::Closed => NotSent::Disconnected { cause: "the connection just ended".into() },
    })
}

/// Checks the request against the limits of the server.
fn check_peer(connection: &Connection, request: &Request) -> Result<(), NotSent> {
    check_limits(request, request.payload.len(), connection.server.max_message, connection.server.max_header)
}

/// Checks the header of `request`, and a payload of `size` bytes.
fn check_limits(
    request: &Request,
    size: usize,
    max_payload: usize,
    max_header: usize,
) -> Result<(), NotSent> {
    if size > max_payload {
        return Err(NotSent::TooLarge { size, limit: max_payload });
    }
    check_header(request, max_header)
}

fn check_header(request: &Request, limit: usize) -> Result<(), NotSent> {
    let options = &request.options;
    let metadata: usize = options.metadata.iter().map(|(name, value)| name.len() + value.len() + 24).sum();
    let names = request.service.len() + request.method.len() + options.trace_context.len();
    // An upper bound for almost every call: all numeric fields together take less than a hundred
    // bytes.
    if names + metadata + 120 <= limit {
        return Ok(());
    }
    let header = HeaderRef {
        service_name: request.service.as_bytes(),
        method_name: request.method.as_bytes(),
        args_size: u64::MAX,
        original_size: u64::MAX,
        compression: u32::MAX,
        deadline_us: u64::MAX,
        flags: u32::MAX,
        message_size: u64::MAX,
        trace_context: &options.trace_context,
        metadata: options.metadata.entries(),
        ..HeaderRef::new(Kind::OneWay, u64::MAX)
    };
    let size = header.encoded_len();
    if size > limit { Err(NotSent::TooLarge { size, limit }) } else { Ok(()) }
}
