//! One accepted connection: its admission, its fibers, and its state.

mod close;
#[cfg(feature = "tls")]
mod encrypted;
#[cfg(feature = "grpc")]
mod grpc;
mod inbound;
mod outbound;
mod stranger;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fiber_runtime::net::TcpStream;
use fiber_runtime::sync::OnceCell;
use fiber_runtime::{CancelToken, FiberBuilder, stacks, time};

pub(super) use self::outbound::Outbound;

use super::fairness::{PeerKey, Share, is_fair};
use super::running::Running;
use super::{ServerLimits, Shared, Stage};
use crate::disconnect::Disconnect;
use crate::flow::ConnectionFlow;
use crate::frame::{FrameLimits, LONG};
use crate::frame_io::Sending;
use crate::handshake::{Peer, Windows};
#[cfg(feature = "grpc")]
use crate::metadata::MetadataEntry;
use crate::outbox::Outbox;
use crate::service::cancellation::OpenCalls;
use crate::service::{ConnectionState, StateOwner};
use crate::signalled::Signalled;
use crate::status::Status;
use crate::tls::PeerIdentity;
use crate::transport::{Transport, send_soon};

/// TCP probes a peer that has been silent for the idle timeout, but at most for this time. It then
/// repeats the probe every [`KEEPALIVE_INTERVAL`], nine times.
const LONGEST_SILENCE: Duration = Duration::from_secs(3600);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The percentage of [`stacks`] that new connections leave to calls and to the program.
const STACK_RESERVE: u8 = 4;

pub(super) struct Connection {
    id: u64,
    pub(super) peer: SocketAddr,
    /// The key of the peer, under which all its connections are counted.
    pub(super) key: PeerKey,
    pub(super) share: Arc<Share>,
    stream: Transport,
    /// The peer's identity, known after the TLS handshake.
    identity: OnceCell<Arc<PeerIdentity>>,
    state: ConnectionState,
    frame_limits: FrameLimits,
    pub(super) windows: Windows,
    /// The content of the client's greeting, after it has arrived.
    client: OnceLock<(Peer, ConnectionFlow)>,
    sending: Sending<Outbound>,
    pub(super) running: Signalled<Running>,
    /// Whether the reader runs a call itself. Relaxed: it is used for reports only.
    pub(super) runs_inline: AtomicBool,
}

/// A counted connection. Its drop reverts the count, however the connection ends.
pub(super) struct Admitted {
    shared: Arc<Shared>,
    connection: Arc<Connection>,
}

/// Counts a new connection, or returns why it is refused.
pub(super) fn admit(
    shared: &Arc<Shared>,
    stream: &TcpStream,
    peer: SocketAddr,
) -> Result<Admitted, &'static str> {
    let limits = &shared.limits;
    // If the socket is closed already, the first read finds out.
    let _ = send_soon(stream);
    let _ = stream.set_write_timeout(Some(limits.write_timeout));
    // A connection with running calls may stay silent, and a machine that has vanished is silent
    // for ever. So the kernel probes the peer.
    let idle = limits.idle_timeout.clamp(Duration::from_secs(1), LONGEST_SILENCE);
    let _ = stream.set_keepalive(Some((idle, KEEPALIVE_INTERVAL)));
    let stream = stream.try_clone().map_err(|_| "no descriptor for the connection")?;
    let stream = Transport::accepted(stream, shared.tls.as_ref()).map_err(|error| {
        if shared.warnings.is_due(&error) {
            tracing::warn!(%peer, %error, "a connection is refused");
        }
        "no TLS session for the connection"
    })?;
    let outbox = Outbox::new(limits.reply_queue_frames, limits.reply_queue_bytes, LONG);
    let overflow = shared.overflow.as_ref().filter(|overflow| (overflow.is_for)(peer.ip().to_canonical()));
    let (overflow_places, mut replaced) = (overflow.map(|overflow| overflow.places), None);
    let lacks_stacks = stacks::check_reserve(STACK_RESERVE).err().map(|_| "no stacks for more connections");
    let connection = shared.state.update_if(|state| {
        if state.stage != Stage::Serving {
            return (Err("the server is stopping"), false);
        }
        let key = PeerKey::of(peer.ip());
        let refusal = refusal(limits, state.peers.connections(key), state.connections.len()).or(lacks_stacks);
        if let Some(refusal) = refusal {
            match overflow_places.and_then(|places| state.overflow_place(places, state.last_id + 1)) {
                Some(place) => replaced = place.taken_from,
                None => return (Err(refusal), false),
            }
        }
        state.last_id += 1;
        let connection = Arc::new(Connection {
            id: state.last_id,
            peer,
            key,
            share: state.peers.enter(key),
            stream,
            identity: OnceCell::new(),
            state: ConnectionState::default(),
            frame_limits: limits.frame,
            windows: limits.windows,
            client: OnceLock::new(),
            sending: Sending::new(outbox),
            running: Signalled::new(Running::default()),
            runs_inline: AtomicBool::new(false),
        });
        state.connections.insert(connection.id, Arc::clone(&connection));
        (Ok(connection), false)
    });
    if let Some(replaced) = replaced {
        replaced.close_now();
    }
    let counters = &shared.counters;
    let counter = if connection.is_ok() { &counters.accepted } else { &counters.refused };
    counter.fetch_add(1, Ordering::Relaxed);
    Ok(Admitted { shared: Arc::clone(shared), connection: connection? })
}

/// Returns why a peer with `held` connections gets no further one, if all together have `taken`.
fn refusal(limits: &ServerLimits, held: usize, taken: usize) -> Option<&'static str> {
    if taken >= limits.max_connections {
        Some("too many connections")
    } else if held >= limits.max_connections_per_peer {
        Some("too many connections of this peer")
    } else if !is_fair(held, 1, taken, limits.max_connections) {
        Some("this peer has more than its share of connections")
    } else {
        None
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.connection.close_now();
        let gone = self.shared.state.update(|state| {
            state.peers.leave(self.connection.key);
            state.overflow.retain(|id| *id != self.connection.id);
            state.connections.remove(&self.connection.id)
        });
        // The socket may close here, outside the lock.
        drop(gone);
    }
}

impl Admitted {
    /// Body of the connection's reader fiber.
    pub(super) fn run(self) {
        let (shared, connection) = (&self.shared, &self.connection);
        #[cfg(feature = "tls")]
        if let Err(error) = connection.tls_handshake(shared) {
            shared.counters.handshakes_failed.fetch_add(1, Ordering::Relaxed);
            if shared.warnings.is_due(&error) {
                tracing::warn!(server = %shared.local_addr, peer = %connection.peer, %error, "a TLS handshake failed");
            }
            return;
        }
        let since = time::now();
        #[cfg(feature = "grpc")]
        if shared.serves_grpc && connection.speaks_http2(since + shared.limits.handshake_timeout) {
            return connection.serve_grpc(shared, since + shared.limits.handshake_timeout);
        }
        let builder = FiberBuilder::new().name(format!("rpc writer of {}", connection.peer));
        let writer = builder.spawn_local({
            let connection = Arc::clone(connection);
            move || connection.write()
        });
        let cause = connection.read_frames(shared, since);
        connection.outbox().release_writer();
        // Fibers that wait for credit or messages of this peer would wait for ever.
        connection.end_streams();
        tracing::debug!(peer = %connection.peer, %cause, "connection ends");
        match cause {
            Disconnect::Eof => connection.drain(shared),
            Disconnect::Frame(_) | Disconnect::Window { .. } | Disconnect::NumberInUse { .. } => {
                shared.counters.malformed.fetch_add(1, Ordering::Relaxed);
                connection.close_with_status(Status::invalid_argument(cause.to_string()));
            }
            Disconnect::Rejected(rejection) => {
                shared.counters.foreign.fetch_add(1, Ordering::Relaxed);
                connection.close_with_status(rejection.status());
            }
            Disconnect::OtherProtocol(_) => {
                shared.counters.foreign.fetch_add(1, Ordering::Relaxed);
                if shared.warnings.is_due(&cause) {
                    tracing::warn!(peer = %connection.peer, %cause, "refusing a connection");
                }
                connection.close_now();
            }
            _ => connection.close_now(),
        }
        // It ends because the outbox is finished or closed.
        let _ = writer.join();
    }
}

impl Connection {
    pub(super) fn outbox(&self) -> &Outbox<Outbound> {
        &self.sending.outbox
    }

    /// The identity that the peer has proved.
    pub(super) fn peer_identity(&self) -> Option<Arc<PeerIdentity>> {
        self.identity.get().cloned()
    }

    /// The client's greeting. Only calls use it, and they come after the greeting.
    pub(super) fn client(&self) -> &Peer {
        &self.greeted().0
    }

    /// The credit that its streams share.
    pub(super) fn flow(&self) -> &ConnectionFlow {
        &self.greeted().1
    }

    /// Whether the client's greeting has arrived.
    pub(super) fn has_greeted(&self) -> bool {
        self.client.get().is_some()
    }

    fn greeted(&self) -> &(Peer, ConnectionFlow) {
        self.client.get().expect("the greeting is the first frame of a connection")
    }

    /// Called when a message was taken out of a stream, or dropped: grants the client as much
    /// credit again.
    pub(super) fn return_credit(&self, cost: u64) {
        if cost > 0
            && let Some(credit) = self.flow().take(cost)
        {
            self.push(Outbound::Window { call_id: 0, credit });
        }
    }

    /// Calls that run in fibers of their own.
    pub(super) fn calls_running(&self) -> usize {
        self.running.read(|running| running.calls)
    }

    /// Calls that have no answer yet, wherever they run.
    pub(super) fn calls_unfinished(&self) -> usize {
        self.calls_running() + usize::from(self.runs_inline.load(Ordering::Relaxed))
    }
}

impl StateOwner for Connection {
    fn state(&self) -> &ConnectionState {
        &self.state
    }

    #[cfg(feature = "grpc")]
    fn send_header(&self, call_id: u64, entry: MetadataEntry) -> Option<MetadataEntry> {
        if !self.client().is_grpc {
            return Some(entry);
        }
        self.push(Outbound::Header { call_id, entry });
        None
    }
}

impl OpenCalls for Connection {
    fn is_cancelled(&self, call_id: u64) -> bool {
        self.running.read(|running| running.is_cancelled(call_id))
    }

    fn bind(&self, call_id: u64, token: &CancelToken) {
        if !self.running.with(|running| running.bind(call_id, token)) {
            token.cancel();
        }
    }
}
