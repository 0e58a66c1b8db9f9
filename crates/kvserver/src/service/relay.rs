//! `Relay`: a witness passes the calls of a data node on to the leader, which that node does not
//! reach.
//!
//! ```text
//!   follower ── call with an origin ──► witness ── the same bytes ──► leader
//!            ◄── part by part ─────────         ◄── part by part ───
//! ```
//!
//! The relay does not know the services. It passes on [each call](super::gate::is_relayed) that
//! needs data and names an origin, once. The caller retries, as it does with the leader.
//!
//! The relay never holds a whole reply, and the leader sends no more than the window of a
//! connection. So its memory depends neither on the size of replies nor on the number of clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use fiber_rpc::reflection::Descriptor;
use fiber_rpc::service::{Incoming, Outgoing};
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller as _, Channel, ClientStream, Code, Dispatch, MethodKind,
    Request, ServerBuilder, Service, Status,
};
use fiber_runtime::sync::Semaphore;
use fiber_runtime::time;
use kv_node::forward::batch::must_lead;
use kv_node::forward::decision::Retry;
use kv_node::forward::forwarder::{Destination, Forwarder, LeaderCall, LeaderRequest};
use kv_node::group::{Forwarding, RequestOptions};
use kv_protocol::command::{Error, Refusal};
use kv_protocol::wire::ASK_A_DATA_NODE;

use super::DEFAULT_DEADLINE;
use super::gate::is_relayed;

/// The bytes of the streaming calls in progress from which on a further one is refused, and what
/// each of them counts beside its request.
const STREAMS_BYTES: usize = 8 << 20;
const STREAM_BYTES: usize = 16 << 10;

/// The limit for unary calls, and the room that each of them keeps for its reply. They have their
/// own limit, because those of `CHANGES` wait for seconds.
const UNARY_CALLS_BYTES: usize = 32 << 20;
const UNARY_CALL_BYTES: usize = 256 << 10;

/// The parts of replies that are being passed on. Further ones wait in their windows.
const MAX_PARTS: usize = 4;

/// Adds the services of a node to its server. On a witness, each gets the relay.
pub(crate) struct Services {
    server: ServerBuilder,
    relay: Option<Arc<Relay>>,
}

impl Services {
    pub(crate) fn of(server: ServerBuilder, forwarder: &Arc<Forwarder>) -> Services {
        let relay = forwarder.group.config.is_witness.then(|| Relay {
            forwarder: Arc::clone(forwarder),
            streams: Account::new(STREAMS_BYTES),
            unary_calls: Account::new(UNARY_CALLS_BYTES),
            parts: Semaphore::new(MAX_PARTS),
        });
        Services { server, relay: relay.map(Arc::new) }
    }

    pub(crate) fn service(self, service: impl Service) -> Services {
        let server = match self.relay.clone() {
            Some(relay) => self.server.service(Relayed { service, relay }),
            None => self.server.service(service),
        };
        Services { server, ..self }
    }

    pub(crate) fn into_server(self) -> ServerBuilder {
        self.server
    }
}

struct Relay {
    forwarder: Arc<Forwarder>,
    streams: Account,
    unary_calls: Account,
    parts: Semaphore,
}

impl Relay {
    fn unary(&self, cx: &CallContext, service: &str, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        let _held = self.unary_calls.hold(UNARY_CALL_BYTES + payload.len())?;
        self.at_leader(service, &payload, &|leader| {
            let reply = leader.unary(request(cx, service, method, payload.clone()));
            reply.map(|reply| reply.payload).map_err(status)
        })
    }

    /// Passes on a call with one request and a stream of replies.
    fn stream(
        &self,
        cx: &CallContext,
        service: &str,
        method: &str,
        payload: &Bytes,
        replies: &Outgoing,
    ) -> Result<(), Status> {
        let _held = self.streams.hold(STREAM_BYTES + payload.len())?;
        self.at_leader(service, payload, &|leader| {
            let opening = request(cx, service, method, Bytes::new());
            let deadline = opening.options.deadline;
            let ClientStream { sender, mut receiver } = leader.open(opening).map_err(status)?;
            sender.send(payload.clone()).and_then(|()| sender.finish()).map_err(status)?;
            // A call that had a permit while it waited for its part could keep the others from
            // emptying the window.
            while receiver.wait_until(deadline) {
                let _permit = self.parts.acquire();
                match receiver.recv().map_err(status)? {
                    Some(part) => replies.send(part)?,
                    None => return Ok(()),
                }
            }
            Err(Status::new(Code::DeadlineExceeded, "the leader has not answered in time"))
        })
    }

    /// Calls `call` with the connection to the leader, unless the caller takes this node for it.
    fn at_leader<T>(
        &self,
        service: &str,
        payload: &Bytes,
        call: &dyn Fn(&Channel) -> Result<T, Status>,
    ) -> Result<T, Status> {
        if must_lead(service, payload) {
            return Err(Status::not_executed(Code::Unavailable, ASK_A_DATA_NODE));
        }
        // With this deadline the forwarder makes one attempt.
        let options =
            RequestOptions { forwarding: Forwarding::ToLeader, ..RequestOptions::until(time::now()) };
        let sent = self.forwarder.send(Destination::Own, &Attempt(call), options);
        sent.map_err(|error| Status::not_executed(Code::Unavailable, error.to_string()))?
    }
}

/// Makes the request to the leader, with the deadline, the metadata and the trace of the caller.
fn request(cx: &CallContext, service: &str, method: &str, payload: Bytes) -> Request {
    let mut options = CallOptions::new(cx.deadline().unwrap_or_else(|| time::now() + DEFAULT_DEADLINE));
    options.metadata = cx.metadata().clone();
    options.trace_context = cx.trace_context().clone();
    Request::new(service.to_owned(), method.to_owned(), payload, options)
}

/// Converts an error so that the caller still knows whether its call may have been executed.
fn status(error: CallError) -> Status {
    match error {
        CallError::Remote(status) => status,
        error if error.is_not_executed() => Status::not_executed(Code::Unavailable, error.to_string()),
        error => Status::new(Code::Unavailable, error.to_string()),
    }
}

/// One call to the leader.
struct Attempt<'a, T>(&'a dyn Fn(&Channel) -> T);

impl<T> LeaderRequest for Attempt<'_, T> {
    type Output = T;

    fn retry(&self) -> Retry {
        Retry::Never
    }

    fn local(&self, _: RequestOptions) -> Result<T, Error> {
        Err(Error::refused(Refusal::NoLeader))
    }

    fn remote(&self, call: &LeaderCall<'_>) -> Result<T, Error> {
        Ok(self.0(&call.channel))
    }
}

/// The bytes that calls hold. Below the limit a call of any size is admitted, so that small ones
/// cannot keep a large one out.
struct Account {
    limit: usize,
    /// Relaxed: it publishes nothing.
    held: AtomicUsize,
}

/// Holds bytes of an [`Account`] until it is dropped.
struct Held<'a>(&'a Account, usize);

impl Account {
    fn new(limit: usize) -> Account {
        Account { limit, held: AtomicUsize::new(0) }
    }

    fn hold(&self, bytes: usize) -> Result<Held<'_>, Status> {
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let held = Held(self, bytes);
        if before >= self.limit {
            return Err(Status::not_executed(Code::Overloaded, "the witness passes on too many requests"));
        }
        Ok(held)
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.held.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// A service of a witness.
struct Relayed<S> {
    service: S,
    relay: Arc<Relay>,
}

impl<S: Service> Service for Relayed<S> {
    fn name(&self) -> &str {
        self.service.name()
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        self.service.dispatch(method)
    }

    fn descriptor(&self) -> Option<&'static Descriptor> {
        self.service.descriptor()
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        self.service.method_kind(method)
    }

    fn max_message(&self, method: &str) -> Option<usize> {
        self.service.max_message(method)
    }

    fn is_interruptible(&self, method: &str) -> bool {
        self.service.is_interruptible(method)
    }

    fn listens_on(&self, address: SocketAddr) {
        self.service.listens_on(address);
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        if is_relayed(cx, self.name(), method) {
            return self.relay.unary(cx, self.name(), method, payload);
        }
        self.service.call(cx, method, payload)
    }

    fn stream(
        &self,
        cx: &CallContext,
        method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        if !is_relayed(cx, self.name(), method) {
            return self.service.stream(cx, method, incoming, outgoing);
        }
        let payload = incoming.recv()?.ok_or_else(|| Status::invalid_argument("the call has no request"))?;
        self.relay.stream(cx, self.name(), method, &payload, &outgoing)
    }
}
