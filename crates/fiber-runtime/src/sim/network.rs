//! The links between the [`Host`]s of a simulation: latency, buffers and faults.
//!
//! Every function panics outside a simulation, and for a host of another simulation.
//!
//! ```
//! use std::{io::ErrorKind, time::Duration};
//! use fiber_runtime::net::TcpStream;
//! use fiber_runtime::sim::{Host, Sim, network};
//!
//! // SAFETY: no fiber waits while it uses a thread-local.
//! unsafe { Sim::with_seed(1) }.run(|| {
//!     let client = Host::new("client");
//!     let server = Host::new("server");
//!     let connect = || TcpStream::connect("server:80").unwrap_err().kind();
//!     network::set_latency(Duration::from_millis(1)..=Duration::from_millis(30));
//!     assert_eq!(client.spawn(connect).join().unwrap(), ErrorKind::ConnectionRefused);
//!     network::cut(&client, &server);
//!     assert_eq!(client.spawn(connect).join().unwrap(), ErrorKind::TimedOut);
//! });
//! ```

use std::ops::RangeInclusive;
use std::time::Duration;

use super::Host;
use crate::engine::clock::saturating_nanos;
use crate::engine::network::{Defects, Network};
use crate::engine::scheduler::simulated::SimState;

/// Sets how long a packet travels one way, also within a host. The seed draws a time for each
/// packet, and the bytes of a connection stay in order. With zero, the peer sees bytes and the end
/// of the stream as soon as the call returns. Default: 50 to 500 microseconds.
///
/// # Panics
/// Panics if the range is empty.
pub fn set_latency(latency: RangeInclusive<Duration>) {
    with_network(|network| network.latency_nanos = nanos(&latency));
}

/// Sets the latency of one direction between two hosts. It takes precedence over [`set_latency`].
///
/// # Panics
/// Panics if the range is empty.
pub fn set_link_latency(from: &Host, to: &Host, latency: RangeInclusive<Duration>) {
    with_network(|network| network.link_latency_nanos.insert((from.id(), to.id()), nanos(&latency)));
}

/// Sets how many unread bytes each direction of a new connection holds. Then a write waits.
/// Default: 256 KiB.
///
/// # Panics
/// Panics if `bytes` is zero.
pub fn set_buffer_bytes(bytes: usize) {
    assert!(bytes > 0, "a connection buffers at least one byte");
    with_network(|network| network.buffer_bytes = bytes);
}

/// Sets whether one in eight reads, writes and packets is cut at a random byte. Without that, a
/// write that fits into the peer's receive buffer arrives in one piece. Default: true.
pub fn set_splits(splits: bool) {
    with_network(|network| network.splits = splits);
}

/// Sets how long each lookup of a name takes on `host`, as when its first name server is down. It
/// applies to lookups that begin from now on, also after a restart of the host. Default: zero.
pub fn set_lookup_time(host: &Host, time: Duration) {
    with_network(|network| network.resolver(host.id()).delay = time);
}

/// Cuts one direction between two hosts, without any error at either end. Bytes are held, as by
/// retransmission, and arrive at [`heal`]. Connects time out, whichever of the two hosts begins
/// them.
pub fn cut(from: &Host, to: &Host) {
    with_network(|network| network.cut((from.id(), to.id())));
}

/// Lets one direction drop packets of more than `bytes`, as a tunnel with a wrong MTU does. A
/// longer write stalls its direction of its connection until [`heal`]. Other connections go on.
/// [`set_splits`] and a small [`set_buffer_bytes`] can cut a write into packets that pass.
pub fn limit_packets(from: &Host, to: &Host, bytes: usize) {
    with_defects(from, to, |defects| defects.max_packet_bytes = Some(bytes));
}

/// Limits the throughput of each connection in one direction, until [`heal`].
///
/// # Panics
/// Panics if `bytes_per_second` is zero.
pub fn limit_rate(from: &Host, to: &Host, bytes_per_second: u64) {
    assert!(bytes_per_second > 0, "a link without throughput is a cut");
    with_defects(from, to, |defects| defects.bytes_per_second = Some(bytes_per_second));
}

/// Lets one direction lose packets, until [`heal`]. A lost packet is retransmitted after 200 ms,
/// and after twice the time with each further loss. Later bytes of its connection wait for it.
///
/// # Panics
/// Panics if `percent` is 100 or more.
pub fn lose_packets(from: &Host, to: &Host, percent: u8) {
    lose_long_packets(from, to, percent, 0);
}

/// As [`lose_packets`], for the packets with at least `bytes` of data. A bad cable hits those most.
///
/// # Panics
/// Panics if `percent` is 100 or more.
pub fn lose_long_packets(from: &Host, to: &Host, percent: u8, bytes: usize) {
    assert!(percent < 100, "a link that loses {percent} % is a cut");
    with_defects(from, to, |defects| {
        defects.loss_percent = percent;
        defects.min_lost_bytes = bytes;
    });
}

/// Stalls one of the connections between two hosts, as a firewall that has forgotten it does. The
/// seed chooses it. [`heal`] frees each direction. Returns false if there is no connection.
pub fn stall_connection(one: &Host, other: &Host) -> bool {
    with_network(|network| network.stall_connection(one.id(), other.id()))
}

/// Ends the [`cut`] of one direction, and its limits, losses and stalls.
pub fn heal(from: &Host, to: &Host) {
    with_network(|network| network.heal((from.id(), to.id())));
}

/// Does what [`heal`] does, for all links.
pub fn heal_all() {
    with_network(Network::heal_all);
}

/// Resets all connections between two hosts, at both ends. Bytes in flight are lost.
pub fn reset(one: &Host, other: &Host) {
    with_network(|network| network.reset(one.id(), other.id()));
}

fn with_network<T>(change: impl FnOnce(&mut Network) -> T) -> T {
    SimState::with_current(|_, sim| sim.with_network(change)).expect("sim::network is used in a simulation")
}

fn with_defects(from: &Host, to: &Host, change: impl FnOnce(&mut Defects)) {
    with_network(|network| change(network.defects.entry((from.id(), to.id())).or_default()));
}

fn nanos(latency: &RangeInclusive<Duration>) -> RangeInclusive<u64> {
    assert!(!latency.is_empty(), "the range of latency {latency:?} is empty");
    saturating_nanos(*latency.start())..=saturating_nanos(*latency.end())
}
