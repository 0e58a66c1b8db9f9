//! Services: named sets of methods that a server offers.

pub(crate) mod cancellation;
pub(crate) mod streams;

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::{CancelToken, time};

pub use self::streams::{Incoming, Outgoing};

use self::cancellation::Cancellation;
use crate::metadata::{Metadata, MetadataEntry};
use crate::reflection::Descriptor;
use crate::reflection::MethodKind;
use crate::status::Status;
use crate::tls::PeerIdentity;

/// Where a method runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dispatch {
    /// On the fiber that reads the connection, before the next frame is decoded. This needs no
    /// switch and no allocation, and keeps the order. The method must not block, as it would hold
    /// up every other call of its connection.
    Inline,
    /// In a fiber of its own on the connection's worker. It may block; calls of one connection then
    /// run at the same time and end in any order. For methods that only wait: a computation here
    /// delays the connections of that worker.
    Local,
    /// In a fiber of its own, where it may block or compute. The call runs on a
    /// [handler thread](crate::ServerBuilder::handler_threads), so it delays no connection and no
    /// other method. While the method is frequent and quick, it runs on any worker.
    Fiber,
}

/// A named set of methods. Generated for a `.proto` service by fiber-rpc-build, or written by hand
/// over raw bytes.
///
/// ```
/// use fiber_rpc::{Bytes, CallContext, Service, Status};
///
/// struct Echo;
///
/// impl Service for Echo {
///     fn name(&self) -> &str {
///         "moon.Echo"
///     }
///     fn call(&self, _cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
///         match method {
///             "Echo" => Ok(payload),
///             _ => Err(Status::unknown_method(self.name(), method)),
///         }
///     }
/// }
/// ```
pub trait Service: Send + Sync + 'static {
    /// The full name that calls carry, for example `moon.Raft`.
    fn name(&self) -> &str;

    /// Where a method runs; a fiber of its own unless overridden.
    fn dispatch(&self, method: &str) -> Dispatch {
        let _ = method;
        Dispatch::Fiber
    }

    /// The methods and their schemas, for reflection and metrics. `None` if they are not known;
    /// such a service works without restrictions. Generated services have one.
    fn descriptor(&self) -> Option<&'static Descriptor> {
        None
    }

    /// How many messages a method receives and returns. By default as its descriptor says, and one
    /// each without a descriptor.
    fn method_kind(&self, method: &str) -> MethodKind {
        self.descriptor()
            .and_then(|descriptor| descriptor.method(method))
            .map_or_else(MethodKind::default, |it| it.kind)
    }

    /// Most bytes of the arguments, or of one message, that a method accepts. By default the
    /// server's limit, which also bounds this value. Larger ones are refused before the method sees
    /// them.
    fn max_message(&self, method: &str) -> Option<usize> {
        let _ = method;
        None
    }

    /// Whether a call is interrupted when its caller cancels it or its deadline passes. By default
    /// it is not: the method runs to its end, and may ask [`CallContext::is_cancelled`].
    ///
    /// In an interrupted method a native wait unwinds and a hooked call fails (see
    /// [`fiber_runtime::with_deadline`] and [`fiber_runtime::Fiber::cancel`]). That poisons locks
    /// of std and leaves the connections of blocking clients in an unknown state, so return true
    /// only for code that is written for it. [`Dispatch::Inline`] methods are never interrupted.
    fn is_interruptible(&self, method: &str) -> bool {
        let _ = method;
        false
    }

    /// Called once, when the server of this service has bound `address`. A service that wraps
    /// another one passes the call on.
    fn listens_on(&self, address: SocketAddr) {
        let _ = address;
    }

    /// Executes one call. The result of a one-way call is dropped.
    ///
    /// The payload shares the connection's read buffer: copy the parts that are kept for long.
    ///
    /// # Errors
    /// A [`Status`] goes to the caller as [`CallError::Remote`](crate::CallError::Remote).
    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status>;

    /// Executes a call of a streaming method, in a fiber of its own. The call ends when this
    /// returns.
    ///
    /// # Errors
    /// A [`Status`] ends the stream of the caller after the messages that were sent.
    fn stream(
        &self,
        cx: &CallContext,
        method: &str,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        let _ = (cx, incoming, outgoing);
        Err(Status::unknown_method(self.name(), method))
    }
}

/// See [`CallContext::connection_state`].
pub(crate) type ConnectionState = OnceLock<Box<dyn Any + Send + Sync>>;

/// The owner of a [`ConnectionState`]. On a server it is the connection itself, whose reference
/// count is in the CPU's cache when a call begins.
pub(crate) trait StateOwner: Send + Sync {
    fn state(&self) -> &ConnectionState;

    /// Queues metadata for the start of a call's response. Returns it if responses have no start.
    fn send_header(&self, _call_id: u64, entry: MetadataEntry) -> Option<MetadataEntry> {
        Some(entry)
    }
}

impl StateOwner for ConnectionState {
    fn state(&self) -> &ConnectionState {
        self
    }
}

impl fmt::Debug for dyn StateOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state().fmt(f)
    }
}

/// The properties of a call that its service can see.
#[derive(Debug)]
pub struct CallContext {
    pub(crate) peer: SocketAddr,
    pub(crate) deadline: Option<Instant>,
    pub(crate) one_way: bool,
    pub(crate) call_id: u64,
    pub(crate) connection_state: Arc<dyn StateOwner>,
    pub(crate) trace_context: Bytes,
    pub(crate) metadata: Metadata,
    pub(crate) peer_identity: Option<Arc<PeerIdentity>>,
    /// Metadata that is sent with the reply.
    pub(crate) reply: Spin<Metadata>,
    pub(crate) cancellation: Cancellation,
}

// A panic leaves nothing half changed that a context shares: the state of the connection is set
// once, and its table of calls changes under a lock that runs no foreign code.
impl std::panic::UnwindSafe for CallContext {}

impl CallContext {
    /// Makes a context to call a service without a connection, for tests.
    pub fn new(peer: SocketAddr, deadline: Option<Instant>) -> CallContext {
        CallContext {
            peer,
            deadline,
            one_way: false,
            call_id: 0,
            connection_state: Arc::new(ConnectionState::new()),
            trace_context: Bytes::new(),
            metadata: Metadata::new(),
            peer_identity: None,
            reply: Spin::new(Metadata::new()),
            cancellation: Cancellation::default(),
        }
    }

    /// The caller's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// The identity that the caller proved by its certificate; `None` without TLS, and for a client
    /// without a certificate.
    pub fn peer_identity(&self) -> Option<&PeerIdentity> {
        self.peer_identity.as_deref()
    }

    /// Returns a value that all calls of this connection share, such as the result of a
    /// [`Login`](crate::Login). It begins as the default, and is dropped with the connection.
    ///
    /// # Panics
    /// If another type was asked for on this connection: a server has one.
    pub fn connection_state<T: Any + Default + Send + Sync>(&self) -> &T {
        let state = self.connection_state.state().get().unwrap_or_else(|| {
            // Made before, so that no fiber waits inside the lock.
            let new = Box::<T>::default();
            self.connection_state.state().get_or_init(|| new)
        });
        state.downcast_ref().expect("the connections of a server have one type of state")
    }

    /// When the caller stops waiting, by this machine's clock; `None` if it waits for ever.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Time left until the deadline; zero once it has passed, `None` without one.
    pub fn remaining(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(time::now()))
    }

    /// Whether the caller has gone: it cancelled the call, its deadline passed, or the connection
    /// was closed. A long method can ask between its steps, and return early.
    ///
    /// A client that only ends its direction of the connection still waits for its unary calls, for
    /// up to [`ServerLimits::write_timeout`](crate::ServerLimits::write_timeout). One-way calls are
    /// never cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.cancellation.is_cancelled() || self.remaining() == Some(Duration::ZERO)
    }

    /// Returns a token that is cancelled when the caller has gone ([`is_cancelled`]), and at the
    /// latest when the call ends. Wait for it beside other events with
    /// [`select!`](fiber_runtime::select), or bind the call's helper fibers to it.
    ///
    /// [`is_cancelled`]: Self::is_cancelled
    pub fn cancel_token(&self) -> CancelToken {
        self.cancellation.token(self.deadline)
    }

    /// Whether the caller does not wait for a result.
    pub fn is_one_way(&self) -> bool {
        self.one_way
    }

    /// The metadata that the caller sent beside the arguments.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Sends a name and its value back beside the reply, or at the end of a stream. A gRPC client
    /// finds them in the trailers, also if the call fails. A channel gets none with a failure.
    pub fn reply_metadata(&self, name: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (name, value) = (name.into(), value.into());
        self.reply.lock(|metadata| metadata.push(name, value));
    }

    /// As [`reply_metadata`](Self::reply_metadata), but a gRPC client finds the entry in the
    /// headers of the response, unless a message of its stream was sent before.
    pub fn reply_header(&self, name: impl Into<Bytes>, value: impl Into<Bytes>) {
        let entry = MetadataEntry { name: name.into(), value: value.into() };
        if let Some(entry) = self.connection_state.send_header(self.call_id, entry) {
            self.reply_metadata(entry.name, entry.value);
        }
    }

    /// The W3C trace context of the caller, empty without one.
    pub fn trace_context(&self) -> &Bytes {
        &self.trace_context
    }
}
