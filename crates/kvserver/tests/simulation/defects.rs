//! Links that half work. Each defect hits the links between one machine and the other nodes, until
//! [`Cluster::reconnect`]. Clients still reach the machine.

use std::sync::Arc;

use fiber_runtime::sim::{Host, network};

use crate::cluster::{Cluster, Defect};
use crate::machine::Machine;

/// The longest packet that a tunnel with a wrong MTU passes.
const SHORT_PACKET_BYTES: usize = 1400;

/// The shortest packet that a bad cable loses.
const LONG_PACKET_BYTES: usize = 1000;

/// The packets of a machine that a defect hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Out,
    In,
    Both,
}

pub(crate) const DIRECTIONS: [Direction; 3] = [Direction::Out, Direction::In, Direction::Both];

/// New connections get the default buffers from now on. Those of 4 KiB can cut a whole long message
/// into short packets, which pass.
pub(crate) fn pass_short_packets(cluster: &Cluster, machine: &Machine, direction: Direction) {
    network::set_buffer_bytes(256 << 10);
    keep(cluster, machine, direction, move |from, to| network::limit_packets(from, to, SHORT_PACKET_BYTES));
}

pub(crate) fn lose_packets(cluster: &Cluster, machine: &Machine, direction: Direction, percent: u8) {
    keep(cluster, machine, direction, move |from, to| network::lose_packets(from, to, percent));
}

/// Heartbeats pass, so they cause no election.
pub(crate) fn lose_long_packets(cluster: &Cluster, machine: &Machine, direction: Direction, percent: u8) {
    keep(cluster, machine, direction, move |from, to| {
        network::lose_long_packets(from, to, percent, LONG_PACKET_BYTES)
    });
}

pub(crate) fn narrow(cluster: &Cluster, machine: &Machine, direction: Direction, bytes_per_second: u64) {
    keep(cluster, machine, direction, move |from, to| network::limit_rate(from, to, bytes_per_second));
}

/// Stalls one connection to each other node. New connections work.
pub(crate) fn stall_connections(cluster: &Cluster, machine: &Machine) {
    visit(cluster, machine, Direction::Out, |from, to| {
        network::stall_connection(from, to);
    });
}

/// Harms the links, and again when the repair of another machine has healed one of them.
fn keep(
    cluster: &Cluster,
    machine: &Machine,
    direction: Direction,
    harm: impl Fn(&Host, &Host) + Copy + Send + Sync + 'static,
) {
    visit(cluster, machine, direction, |from, to| {
        let [from, to] = [from.clone(), to.clone()];
        let defect: Defect = Arc::new(move || harm(&from, &to));
        defect();
        cluster.defects.lock(|defects| defects.push((machine.host.ip(), defect)));
    });
}

fn visit(cluster: &Cluster, machine: &Machine, direction: Direction, harm: impl Fn(&Host, &Host)) {
    cluster.links_of(machine, |from, to| {
        let own = if from.host.ip() == machine.host.ip() { Direction::Out } else { Direction::In };
        if direction == own || direction == Direction::Both {
            harm(&from.host, &to.host);
        }
    });
}
