//! The network of a simulation: it loses, delays, doubles, reorders and cuts off messages, all
//! drawn from the seed.
//!
//! ```text
//!   owner fiber of node 1 -- send --> [in flight: (arrival, message)] -- network fiber, at the arrival --> deliver
//!   snapshot fiber of node 1 -- chunk --> waits for the trip -> a fiber in node 2's group takes it -> waits for the trip
//! ```
//!
//! Messages in flight survive the crash of their sender, as packets do. A message is lost if its
//! receiver is down when it arrives, or if the link is cut when it is sent or when it arrives.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fiber_runtime::sim::Group;
use fiber_runtime::sync::oneshot;
use fiber_runtime::{Fiber, time};

use crate::core::{Index, Member, Message, NodeId, PROTOCOL};
use crate::replica::{Dropped, ForwardError, Forwarded, ReadMessage, Transport, TransportError};
use crate::snapshot::{SnapshotAck, SnapshotChunk};

use super::addresses::Addresses;
use super::faults::FaultOptions;
use super::links::Links;
use super::rng::Rng;

/// The receiving side of a node.
pub trait Receiver: Send + Sync + 'static {
    /// Takes a message. Must not block.
    fn deliver(&self, message: Message);

    /// Takes a message for a read point. Must not block. The default drops it.
    fn deliver_read(&self, message: ReadMessage) {
        let _ = message;
    }

    /// Takes a piece of a snapshot; may block. `None` if the node stops meanwhile.
    fn deliver_chunk(&self, chunk: SnapshotChunk) -> Option<SnapshotAck>;

    /// Takes a forwarded request; may block. The default refuses it.
    ///
    /// # Errors
    /// As [`Replica::deliver_forwarded`](crate::replica::Replica::deliver_forwarded).
    fn deliver_forwarded(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        let _ = (request, deadline);
        Err(ForwardError::Unsupported)
    }
}

/// Called to crash a node from inside the network.
pub type CrashRequest = Box<dyn Fn(NodeId) + Send>;

/// A running node in the network.
#[derive(Clone)]
struct Port {
    group: Group,
    receiver: Arc<dyn Receiver>,
}

/// A message of either kind.
#[derive(Clone)]
enum Parcel {
    Raft(Message),
    Read(ReadMessage),
}

impl Parcel {
    /// The sender and the receiver.
    fn ends(&self) -> (NodeId, NodeId) {
        match self {
            Parcel::Raft(message) => (message.from, message.to),
            Parcel::Read(message) => (message.from, message.to),
        }
    }
}

/// A message in flight, ordered by arrival.
struct InFlight {
    arrival: Instant,
    order: u64,
    message: Parcel,
}

impl PartialEq for InFlight {
    fn eq(&self, other: &Self) -> bool {
        (self.arrival, self.order) == (other.arrival, other.order)
    }
}

impl Eq for InFlight {}

impl PartialOrd for InFlight {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for InFlight {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.arrival, self.order).cmp(&(other.arrival, other.order))
    }
}

struct State {
    rng: Rng,
    faults: FaultOptions,
    links: Links,
    /// The time that each direction of a link takes in addition.
    distances: BTreeMap<(NodeId, NodeId), Duration>,
    ports: BTreeMap<NodeId, Port>,
    in_flight: BinaryHeap<Reverse<InFlight>>,
    order: u64,
    carrier: Option<Fiber>,
    crash_request: Option<CrashRequest>,
    delivered: u64,
}

/// See the module's documentation.
pub struct SimNetwork {
    state: Mutex<State>,
}

impl std::fmt::Debug for SimNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimNetwork").field("links", &self.state().links).finish_non_exhaustive()
    }
}

impl SimNetwork {
    /// Makes a network with these faults. Call it in a simulation: it spawns the fiber that carries
    /// messages.
    pub fn new(seed: u64, faults: FaultOptions) -> Arc<SimNetwork> {
        let network = Arc::new(SimNetwork {
            state: Mutex::new(State {
                rng: Rng::new(seed, "network"),
                faults,
                links: Links::new(),
                distances: BTreeMap::new(),
                ports: BTreeMap::new(),
                in_flight: BinaryHeap::new(),
                order: 0,
                carrier: None,
                crash_request: None,
                delivered: 0,
            }),
        });
        let carried = Arc::clone(&network);
        let carrier = fiber_runtime::spawn(move || carried.carry());
        network.state().carrier = Some(carrier.fiber().clone());
        carrier.detach();
        network
    }

    /// Makes a node reachable.
    pub fn attach(&self, id: NodeId, group: Group, receiver: Arc<dyn Receiver>) {
        self.state().ports.insert(id, Port { group, receiver });
    }

    /// Makes a node unreachable.
    pub fn detach(&self, id: NodeId) {
        let port = self.state().ports.remove(&id);
        drop(port); // Outside of the lock: the receiver may be the last handle of a replica.
    }

    /// Changes the cuts between nodes.
    pub fn with_links<T>(&self, change: impl FnOnce(&mut Links) -> T) -> T {
        change(&mut self.state().links)
    }

    /// Delays everything from `from` to `to` by `distance`.
    pub fn set_distance(&self, from: NodeId, to: NodeId, distance: Duration) {
        self.state().distances.insert((from, to), distance);
    }

    /// The usual time from `from` to `to` and back, as a transport would measure it.
    fn round_trip_between(&self, from: NodeId, to: NodeId) -> Duration {
        let state = self.state();
        state.distance(from, to)
            + state.distance(to, from)
            + state.faults.delay.start
            + state.faults.delay.end
    }

    /// Changes the faults from now on.
    pub fn set_faults(&self, faults: FaultOptions) {
        self.state().faults = faults;
    }

    /// Sets the function that crashes a node right after it sent a message.
    pub fn on_crash_request(&self, request: CrashRequest) {
        self.state().crash_request = Some(request);
    }

    /// How many messages arrived.
    pub fn delivered(&self) -> u64 {
        self.state().delivered
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // There is one thread, and no fiber suspends while it holds the guard.
        self.state.lock().expect("no fiber panics while it holds the network")
    }

    /// The body of the network fiber.
    fn carry(&self) {
        loop {
            let now = time::now();
            let (due, next) = {
                let mut state = self.state();
                let mut due = Vec::new();
                while state.in_flight.peek().is_some_and(|Reverse(first)| first.arrival <= now) {
                    let Reverse(InFlight { message, .. }) = state.in_flight.pop().expect("one was just seen");
                    let (from, to) = message.ends();
                    if state.links.passes(from, to)
                        && let Some(port) = state.ports.get(&to)
                    {
                        due.push((Arc::clone(&port.receiver), message));
                    }
                }
                state.delivered += due.len() as u64;
                (due, state.in_flight.peek().map(|Reverse(first)| first.arrival))
            };
            let idle = due.is_empty();
            for (receiver, message) in due {
                match message {
                    Parcel::Raft(message) => receiver.deliver(message),
                    Parcel::Read(message) => receiver.deliver_read(message),
                }
            }
            if idle {
                fiber_runtime::park_until(next);
            }
        }
    }

    /// Carries a call or its answer one way, and waits for its arrival.
    ///
    /// # Errors
    /// If it is lost: at `deadline`, as a loss is not reported earlier.
    fn trip(&self, from: NodeId, to: NodeId, deadline: Instant) -> Result<(), TransportError> {
        let (lost, delay) = {
            let mut state = self.state();
            let faults = state.faults.clone();
            let lost = state.rng.chance(faults.loss) || !state.links.passes(from, to);
            (lost, state.rng.duration(&faults.delay) + state.distance(from, to))
        };
        time::sleep_until(deadline.min(time::now() + delay));
        if !lost && self.state().links.passes(from, to) && time::now() < deadline {
            return Ok(());
        }
        time::sleep_until(deadline);
        Err(TransportError { to, reason: "timed out".to_owned() })
    }
}

impl State {
    fn distance(&self, from: NodeId, to: NodeId) -> Duration {
        self.distances.get(&(from, to)).copied().unwrap_or_default()
    }

    fn send(&mut self, message: Parcel) -> Result<(), Dropped> {
        let (faults, (from, to)) = (self.faults.clone(), message.ends());
        if !self.links.passes(from, to) || !self.ports.contains_key(&to) {
            // In half of the cases the loss is reported to the sender, as when a connection is
            // refused.
            return if self.rng.chance(0.5) { Err(Dropped) } else { Ok(()) };
        }
        if self.rng.chance(faults.loss) {
            return Ok(());
        }
        if self.rng.chance(faults.duplication) {
            let delay = self.rng.duration(&faults.straggling_delay);
            self.fly(delay, message.clone());
        }
        let straggles = self.rng.chance(faults.straggling);
        let delay = self.rng.duration(if straggles { &faults.straggling_delay } else { &faults.delay });
        self.fly(delay, message);
        if let Some(carrier) = &self.carrier {
            carrier.unpark();
        }
        Ok(())
    }

    fn fly(&mut self, delay: Duration, message: Parcel) {
        self.order += 1;
        let (from, to) = message.ends();
        let arrival = time::now() + delay + self.distance(from, to);
        self.in_flight.push(Reverse(InFlight { arrival, order: self.order, message }));
    }
}

/// One node's end of the network: it knows the round-trip times from there, and sends only to the
/// addresses that the node knows.
pub(super) struct End {
    pub(super) network: Arc<SimNetwork>,
    pub(super) addresses: Arc<Addresses>,
    pub(super) node: NodeId,
}

impl End {
    /// Returns the network if this node knows where `to` is.
    fn towards(&self, to: NodeId) -> Option<&SimNetwork> {
        self.addresses.knows(self.node, to).then_some(&*self.network)
    }
}

impl Transport for End {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        self.towards(message.to).ok_or(Dropped)?.send(message)
    }

    fn send_read(&self, message: ReadMessage) -> Result<(), Dropped> {
        self.towards(message.to).ok_or(Dropped)?.state().send(Parcel::Read(message))
    }

    fn round_trip(&self, to: NodeId) -> Option<Duration> {
        Some(self.network.round_trip_between(self.node, to))
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, deadline: Instant) -> Result<SnapshotAck, TransportError> {
        let unknown = TransportError { to: chunk.to, reason: "its address is not known".to_owned() };
        self.towards(chunk.to).ok_or(unknown)?.snapshot_chunk(chunk, deadline)
    }

    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        self.towards(request.to).ok_or(ForwardError::Unreachable)?.forward(request, deadline)
    }

    fn protocol(&self, from: NodeId, to: &Member, deadline: Instant) -> Result<u16, TransportError> {
        self.network.protocol(from, to, deadline)
    }
}

impl Transport for SimNetwork {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        let mut state = self.state();
        let crashes = state.faults.crash_after(&message);
        if state.rng.chance(crashes)
            && let Some(request) = &state.crash_request
        {
            request(message.from);
        }
        state.send(Parcel::Raft(message))
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, deadline: Instant) -> Result<SnapshotAck, TransportError> {
        let (from, to) = (chunk.from, chunk.to);
        self.trip(from, to, deadline)?;
        let (port, again) = {
            let mut state = self.state();
            let faults = state.faults.clone();
            let again = state.rng.chance(faults.duplication);
            let again = again.then(|| state.rng.duration(&faults.straggling_delay));
            (state.ports.get(&to).cloned(), again)
        };
        let Some(Port { group, receiver }) = port else {
            return Err(TransportError { to, reason: "connection refused".to_owned() });
        };
        if let Some(delay) = again {
            let (receiver, chunk) = (Arc::clone(&receiver), chunk.clone());
            group
                .spawn(move || {
                    time::sleep(delay);
                    let _ = receiver.deliver_chunk(chunk); // The answer to a copy is not needed.
                })
                .detach();
        }
        let (answer, answered) = oneshot::channel();
        group
            .spawn(move || {
                if let Some(ack) = receiver.deliver_chunk(chunk) {
                    let _ = answer.send(ack); // The sender may have given up.
                }
            })
            .detach();
        let gone = |_| TransportError { to, reason: "no answer".to_owned() };
        let ack = answered.recv_until(deadline).map_err(gone)?;
        self.trip(to, from, deadline)?;
        Ok(ack)
    }

    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        let (from, to) = (request.from, request.to);
        let lost = |error: TransportError| ForwardError::OutcomeUnknown(error.to_string());
        self.trip(from, to, deadline).map_err(lost)?;
        let port = self.state().ports.get(&to).cloned();
        let Port { group, receiver } = port.ok_or(ForwardError::Unreachable)?;
        let (answer, answered) = oneshot::channel();
        // The sender may have given up.
        group.spawn(move || drop(answer.send(receiver.deliver_forwarded(request, deadline)))).detach();
        let gone = |_| ForwardError::OutcomeUnknown("no answer".to_owned());
        let result = answered.recv_until(deadline).map_err(gone)?;
        self.trip(to, from, deadline).map_err(lost)?;
        result
    }

    fn protocol(&self, _: NodeId, _: &Member, _: Instant) -> Result<u16, TransportError> {
        Ok(PROTOCOL)
    }
}
