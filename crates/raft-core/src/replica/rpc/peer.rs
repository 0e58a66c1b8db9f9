//! The two connections to a peer, and the measurement of its round-trip time (RTT).
//!
//! | connection | carries |
//! |---|---|
//! | data | entries, snapshots, forwarded requests |
//! | control | heartbeats, votes, read points, all answers, and the measurement |
//!
//! On a far link, a large entry keeps a TCP connection busy for several round trips. A heartbeat
//! behind it would come too late. Receivers do not distinguish the connections, and Raft allows the
//! reordering between them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fiber_rpc::{CallError, CallOptions, Caller, Channel, Code, Readiness, Request, Target};
use fiber_runtime::time;

use crate::core::{NodeId, PROTOCOL};
use crate::replica::addresses::Probe;
use crate::replica::{WORKER, codec};

use super::{SERVICE, VERSION};

/// The RTT is the shortest of `SAMPLES` measurements: a pause of either process is no distance.
const SAMPLES: usize = 3;

/// A node that messages are sent to. All orderings are relaxed: each number stands alone.
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) data: Channel,
    control: Channel,
    /// In nanoseconds; 0 before the first measurement.
    round_trip: AtomicU64,
    /// If a closed peer comes back, it gets a new `Peer`.
    is_closed: AtomicBool,
}

/// The last measurements of the RTT.
pub(super) struct Samples([Duration; SAMPLES]);

impl Peer {
    /// Makes a peer that is not connected yet.
    pub(super) fn new(id: NodeId, channel: impl Fn() -> Channel) -> Peer {
        Peer {
            id,
            data: channel(),
            control: channel(),
            round_trip: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
        }
    }

    pub(super) fn connect(&self) {
        self.data.connect_on(WORKER);
        self.control.connect_on(WORKER);
    }

    pub(super) fn is_connected(&self) -> bool {
        self.control.readiness() == Readiness::Ready
    }

    pub(super) fn set_target(&self, target: Target) {
        self.data.set_target(target.clone());
        self.control.set_target(target);
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.control.close();
        self.data.close();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// The channel for small and urgent messages: that for data while it has no connection.
    pub(super) fn control(&self) -> &Channel {
        if self.is_connected() { &self.control } else { &self.data }
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        let nanos = self.round_trip.load(Ordering::Relaxed);
        (nanos > 0).then(|| Duration::from_nanos(nanos))
    }

    /// Asks the peer for its protocol, and measures the RTT.
    pub(super) fn probe(
        &self,
        cluster: u64,
        from: NodeId,
        options: CallOptions,
        samples: &mut Samples,
    ) -> Probe {
        let ask = |channel| ask_protocol(channel, cluster, from, self.id, options.clone());
        let was_connected = self.is_connected();
        let began = time::now();
        let answer = ask(&self.control);
        if !matches!(answer, Err(NoProtocol::Silent(_))) {
            let answered = time::now();
            let mut sample = answered.saturating_duration_since(began);
            // The time to connect is no distance.
            if !was_connected && answer.is_ok() && ask(&self.control).is_ok() {
                sample = time::now().saturating_duration_since(answered);
            }
            let shortest = samples.add(sample);
            self.round_trip.store((shortest.as_nanos() as u64).max(1), Ordering::Relaxed);
        }
        match answer {
            Ok(_) => {}
            Err(NoProtocol::Refused(_)) => return Probe::Refused,
            Err(NoProtocol::Busy(_) | NoProtocol::Silent(_)) => return Probe::Silent,
        }
        // The channels connect at different times, so they may have chosen different addresses.
        let is_elsewhere =
            self.data.readiness() == Readiness::Ready && self.data.peer() != self.control.peer();
        match is_elsewhere.then(|| ask(&self.data)) {
            Some(Err(NoProtocol::Refused(_))) => Probe::Refused,
            _ => Probe::Answered,
        }
    }
}

impl Samples {
    pub(super) fn new() -> Samples {
        Samples([Duration::MAX; SAMPLES])
    }

    /// Replaces the oldest measurement, and returns the shortest.
    fn add(&mut self, sample: Duration) -> Duration {
        self.0.rotate_right(1);
        self.0[0] = sample;
        self.0.into_iter().fold(sample, Duration::min)
    }
}

/// Why the protocol of a node is not known.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoProtocol {
    /// The process is another node, or has no replica.
    #[error("{0}")]
    Refused(String),
    /// The process has answered that it is at a limit.
    #[error(transparent)]
    Busy(CallError),
    #[error(transparent)]
    Silent(CallError),
}

/// Asks the node at the other end of `channel` for the newest protocol that it knows.
pub(super) fn ask_protocol(
    channel: &Channel,
    cluster: u64,
    from: NodeId,
    to: NodeId,
    options: CallOptions,
) -> Result<u16, NoProtocol> {
    let question = codec::encode_protocol(cluster, from, to, PROTOCOL);
    match channel.unary(Request::new(SERVICE, VERSION, question, options)) {
        Ok(answer) => codec::decode_protocol(cluster, answer.payload)
            .map(|(_, _, protocol)| protocol)
            .map_err(|error| NoProtocol::Refused(error.to_string())),
        Err(CallError::Remote(status)) => match status.code() {
            Code::Overloaded | Code::DeadlineExceeded => Err(NoProtocol::Busy(CallError::Remote(status))),
            _ => Err(NoProtocol::Refused(CallError::Remote(status).to_string())),
        },
        Err(error) => Err(NoProtocol::Silent(error)),
    }
}

/// The peers whose channels the application has borrowed. The list only grows, so that the
/// references stay valid without a lock.
#[derive(Default)]
pub(super) struct Borrowed(OnceLock<(Arc<Peer>, Box<Borrowed>)>);

impl Borrowed {
    /// Returns the open peer with this ID, if the list has it.
    pub(super) fn get(&self, id: NodeId) -> Option<&Peer> {
        let links = std::iter::successors(self.0.get(), |(_, next)| next.0.get());
        links.map(|(peer, _)| &**peer).find(|peer| peer.id == id && !peer.is_closed())
    }

    /// Adds `peer` unless the list has it.
    pub(super) fn insert(&self, peer: &Arc<Peer>) -> &Peer {
        let mut rest = self;
        loop {
            let (first, next) = rest.0.get_or_init(|| (Arc::clone(peer), Box::default()));
            if Arc::ptr_eq(first, peer) {
                return first;
            }
            rest = next;
        }
    }
}
