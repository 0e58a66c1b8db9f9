//! The network of a simulation: the TCP of all its hosts, and the links between them.
//!
//! ```text
//!   write ──► send queue ──► packet ──► events, by time ──► the peer's input ──► read
//!                                         │        ▲
//!                       link cut, or host down    heal, or boot
//!                                         ▼        │
//!                                           held
//! ```
//! Nothing here waits or has a fiber of its own. A call that cannot go on returns `EAGAIN`, as the
//! kernel's does, and the scheduler calls [`Network::advance_to`] when virtual time passes.
//!
//! - [`socket`]: the state of a socket. [`calls`]: what a program does with it.
//! - [`output`]: the send queue. [`orphans`]: what a close leaves. [`ports`]: who may bind.
//! - [`packets`]: what travels, and what happens when it arrives. [`faults`]: cuts and crashes.
//! - [`defects`]: links that half work.

mod calls;
mod defects;
mod faults;
mod orphans;
mod output;
mod packets;
mod ports;
pub(crate) mod socket;
#[cfg(feature = "sim-std")]
mod status;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;

pub(crate) use self::defects::Defects;
use self::orphans::{Orphan, Orphans};
use self::packets::{Event, Packet};
use self::ports::Claim;
use self::socket::{Socket, SocketId};
use super::host::HostId;
use super::lookups::Lookups;
use crate::random::Random;

/// The address of the default host. The others follow it.
const FIRST_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
/// The ports that stand in for port 0, as in Linux.
const EPHEMERAL_PORTS: Range<u16> = 32_768..61_000;
const DEFAULT_LATENCY_NANOS: RangeInclusive<u64> = 50_000..=500_000;
const DEFAULT_BUFFER_BYTES: usize = 256 * 1024;

/// One direction between two hosts: from, to.
pub(crate) type Link = (HostId, HostId);

/// The sockets of all simulated hosts, and the packets in flight between them.
///
/// # Invariants
/// `events` is sorted by time. The packets for one socket arrive in the order in which they were
/// sent. A packet is in `held` only while its link does not carry, or its sender is stalled.
pub(crate) struct Network {
    now: u64,
    /// The network has its own random sequence, so that traffic does not change the numbers that
    /// user code draws.
    random: Random,
    /// The interface of each host, indexed by [`HostId`].
    interfaces: Vec<Interface>,
    sockets: Slab<Socket>,
    next_serial: u64,
    events: VecDeque<(u64, Event)>,
    held: Vec<Packet>,
    cuts: BTreeSet<Link>,
    pub(crate) defects: BTreeMap<Link, Defects>,
    /// The sockets whose packets are held, each with the host of its peer.
    stalled: BTreeMap<SocketId, HostId>,
    pub(crate) latency_nanos: RangeInclusive<u64>,
    pub(crate) link_latency_nanos: BTreeMap<Link, RangeInclusive<u64>>,
    /// Bytes that a new connection takes in each direction before a write waits for the reader.
    /// Half of them are the writer's send queue, and half the reader's receive buffer.
    pub(crate) buffer_bytes: usize,
    /// Whether some reads, writes and packets are cut.
    pub(crate) splits: bool,
}

/// A host as the network sees it.
struct Interface {
    name: String,
    is_up: bool,
    /// The sockets that have called `bind`.
    bound: Vec<(SocketAddr, SocketId)>,
    orphans: Orphans,
    next_port: u16,
    resolver: Resolver,
}

/// How a host looks up names.
#[derive(Default)]
pub(crate) struct Resolver {
    /// How long its name server takes for an answer.
    pub(crate) delay: Duration,
    /// The lookups of the host's current process.
    pub(crate) lookups: Arc<Lookups>,
}

impl Network {
    pub(crate) fn new(seed: u64, now: u64) -> Self {
        Network {
            now,
            random: Random::new(seed),
            interfaces: Vec::new(),
            sockets: Slab::new(),
            next_serial: 0,
            events: VecDeque::new(),
            held: Vec::new(),
            cuts: BTreeSet::new(),
            defects: BTreeMap::new(),
            stalled: BTreeMap::new(),
            latency_nanos: DEFAULT_LATENCY_NANOS,
            link_latency_nanos: BTreeMap::new(),
            splits: true,
            buffer_bytes: DEFAULT_BUFFER_BYTES,
        }
    }

    pub(crate) fn add_host(&mut self, name: &str) -> HostId {
        let next_port = EPHEMERAL_PORTS.start;
        self.interfaces.push(Interface {
            name: name.to_owned(),
            is_up: true,
            bound: Vec::new(),
            orphans: Orphans::default(),
            next_port,
            resolver: Resolver::default(),
        });
        self.interfaces.len() - 1
    }

    pub(crate) fn resolver(&mut self, host: HostId) -> &mut Resolver {
        &mut self.interfaces[host].resolver
    }

    /// Returns the address of the newest host with this name.
    pub(crate) fn look_up(&self, name: &str) -> Option<IpAddr> {
        if name.eq_ignore_ascii_case("localhost") {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        self.interfaces.iter().rposition(|host| host.name.eq_ignore_ascii_case(name)).map(ip_of)
    }

    /// Returns the host that `from` reaches at `ip`.
    fn route(&self, from: HostId, ip: IpAddr) -> Option<HostId> {
        if ip.is_loopback() || ip.is_unspecified() {
            return Some(from);
        }
        let IpAddr::V4(ip) = ip else { return None };
        let host = ip.to_bits().checked_sub(FIRST_IP.to_bits())? as usize;
        (host < self.interfaces.len()).then_some(host)
    }

    fn orphan(&mut self, id: SocketId) -> Option<&mut Orphan> {
        self.interfaces[id.host].orphans.get(id, self.now)
    }

    /// Returns the claims of all other sockets and orphans on the host of `id`.
    fn claims_beside(&self, id: SocketId) -> Vec<Claim> {
        let interface = &self.interfaces[id.host];
        let is_bound = |socket: &Socket| interface.bound.iter().any(|(_, bound)| *bound == socket.id);
        let sockets = self.sockets.iter().map(|(_, socket)| socket);
        sockets
            .filter(|it| it.id.host == id.host && it.id != id && (it.needs_port() || is_bound(it)))
            .map(Socket::claim)
            .chain(interface.orphans.claims(self.now))
            .collect()
    }
}

impl Interface {
    /// Returns the next ephemeral port that is neither bound nor in `claims`.
    fn take_free_port(&mut self, claims: &[Claim]) -> Option<u16> {
        let mut ports = (self.next_port..EPHEMERAL_PORTS.end).chain(EPHEMERAL_PORTS.start..self.next_port);
        let bound = self.bound.iter().map(|(address, _)| address.port());
        let taken: BTreeSet<u16> = bound.chain(claims.iter().map(|claim| claim.address.port())).collect();
        let port = ports.find(|port| !taken.contains(port))?;
        self.next_port = port + 1;
        Some(port)
    }
}

pub(crate) fn ip_of(host: HostId) -> IpAddr {
    Ipv4Addr::from_bits(FIRST_IP.to_bits() + host as u32).into()
}
