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

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Caller, Channel, Code, Readiness, Target};
use fiber_runtime::{FiberBuilder, Handle, time};

use crate::core::{NodeId, PROTOCOL};
use crate::replica::{WORKER, codec};

use super::{SERVICE, VERSION};

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_millis(500);

/// How often a peer without a connection is looked at: a new connection is measured soon.
const UNCONNECTED_INTERVAL: Duration = Duration::from_millis(100);

/// A measurement without an answer ends after this time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The RTT is the shortest of `SAMPLES` measurements: a pause of either process is no distance.
const SAMPLES: usize = 3;

/// The first protocol with read points.
const READ_PROTOCOL: u16 = 2;

/// A node that messages are sent to.
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) data: Channel,
    link: Arc<Link>,
    /// The peer has left. If it comes back, it gets a new entry.
    pub(super) is_gone: AtomicBool,
    next: Peers,
}

/// The control connection, and what is measured on it. All orderings are relaxed: each number
/// stands alone.
struct Link {
    channel: Channel,
    /// In nanoseconds; 0 before the first measurement.
    round_trip: AtomicU64,
    /// The protocol of the peer's last answer; the own one before the first.
    protocol: AtomicU16,
    is_closed: AtomicBool,
}

impl Peer {
    /// Makes a peer that is not connected yet.
    pub(super) fn new(id: NodeId, channel: impl Fn() -> Channel) -> Peer {
        let link = Link {
            channel: channel(),
            round_trip: AtomicU64::new(0),
            protocol: AtomicU16::new(PROTOCOL),
            is_closed: AtomicBool::new(false),
        };
        Peer {
            id,
            data: channel(),
            link: Arc::new(link),
            is_gone: AtomicBool::new(false),
            next: Peers::default(),
        }
    }

    /// Connects, and starts the fiber that measures. It ends when the peer is closed or dropped.
    pub(super) fn start(&self, runtime: &Handle, cluster: u64) {
        self.data.connect_on(WORKER);
        self.link.channel.connect_on(WORKER);
        let (link, id) = (Arc::downgrade(&self.link), self.id);
        let builder = FiberBuilder::new().name(format!("round-trip-to-{id}")).worker(WORKER);
        drop(runtime.spawn_with(builder, move || measure(&link, cluster, id)));
    }

    pub(super) fn set_target(&self, target: Target) {
        self.data.set_target(target.clone());
        self.link.channel.set_target(target);
    }

    pub(super) fn close(&self) {
        self.link.is_closed.store(true, Ordering::Relaxed);
        self.link.channel.close();
        self.data.close();
    }

    /// The channel for small and urgent messages: that for data while it has no connection.
    pub(super) fn control(&self) -> &Channel {
        if self.link.channel.readiness() == Readiness::Ready { &self.link.channel } else { &self.data }
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        let nanos = self.link.round_trip.load(Ordering::Relaxed);
        (nanos > 0).then(|| Duration::from_nanos(nanos))
    }

    /// False if the peer runs a release without read points.
    pub(super) fn may_know_read_points(&self) -> bool {
        self.link.protocol.load(Ordering::Relaxed) >= READ_PROTOCOL
    }
}

/// Asks the peer for its protocol again and again. Every release answers that, if only with an
/// error.
fn measure(link: &Weak<Link>, cluster: u64, to: NodeId) {
    // The receiver only checks that the sender is not itself.
    let from = NodeId(!to.0);
    let (mut samples, mut count) = ([Duration::MAX; SAMPLES], 0);
    while let Some(link) = link.upgrade().filter(|link| !link.is_closed.load(Ordering::Relaxed)) {
        if link.channel.readiness() != Readiness::Ready {
            drop(link);
            time::sleep(UNCONNECTED_INTERVAL);
            continue;
        }
        let began = time::now();
        let answer = ask_protocol(&link.channel, cluster, from, to, began + TIMEOUT);
        if let Ok(protocol) = answer {
            link.protocol.store(protocol, Ordering::Relaxed);
        }
        if matches!(answer, Ok(_) | Err(NoProtocol::Refused(_))) {
            samples[count % SAMPLES] = time::now().saturating_duration_since(began);
            count += 1;
            let shortest = samples.into_iter().fold(TIMEOUT, Duration::min);
            link.round_trip.store((shortest.as_nanos() as u64).max(1), Ordering::Relaxed);
        }
        drop(link);
        time::sleep_until(began + INTERVAL);
    }
}

/// Why the protocol of a node is not known.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoProtocol {
    /// It has answered with something else.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Silent(CallError),
}

/// Asks the node at the other end of `channel` for the newest protocol that it knows.
pub(super) fn ask_protocol(
    channel: &Channel,
    cluster: u64,
    from: NodeId,
    to: NodeId,
    deadline: Instant,
) -> Result<u16, NoProtocol> {
    match channel.call(SERVICE, VERSION, codec::encode_protocol(cluster, from, to, PROTOCOL), deadline) {
        Ok(answer) => codec::decode_protocol(cluster, answer)
            .map(|(_, _, protocol)| protocol)
            .map_err(|error| NoProtocol::Refused(error.to_string())),
        Err(CallError::Remote(status)) if status.code() == Code::UnknownMethod => Ok(0),
        Err(error @ CallError::Remote(_)) => Err(NoProtocol::Refused(error.to_string())),
        Err(error) => Err(NoProtocol::Silent(error)),
    }
}

/// A list that only grows, so that references to channels stay valid without a lock. It has one
/// entry for each time that a peer was added.
#[derive(Default)]
pub(super) struct Peers(OnceLock<Box<Peer>>);

impl Peers {
    fn iter(&self) -> impl Iterator<Item = &Peer> {
        std::iter::successors(self.0.get().map(|peer| &**peer), |peer| peer.next.0.get().map(|next| &**next))
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&Peer> {
        self.present().find(|peer| peer.id == id)
    }

    pub(super) fn present(&self) -> impl Iterator<Item = &Peer> {
        self.iter().filter(|peer| !peer.is_gone.load(Ordering::Acquire))
    }

    pub(super) fn push(&self, peer: Peer) {
        let mut peer = Box::new(peer);
        let mut end = self;
        while let Err(refused) = end.0.set(peer) {
            peer = refused;
            end = &end.0.get().expect("it is set, so the new peer was refused").next;
        }
    }
}
