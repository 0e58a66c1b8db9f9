//! Orphans: connections that their program has closed, and that the kernel still keeps.
//!
//! An orphan sends the rest of its send queue, holds its port, and answers input with a reset.
//! It expires without a packet, so it needs no timer and never keeps a simulation running.

use std::collections::BTreeMap;

use super::output::Output;
use super::ports::Claim;
use super::socket::SocketId;

/// The length of TIME_WAIT in Linux, and the default of `tcp_fin_timeout` for FIN_WAIT2.
const TIME_WAIT_NANOS: u64 = 60_000_000_000;
/// An orphan discards its send queue if the peer reads nothing for this time. Linux gives up
/// slightly later, when the interval of its zero window probes has reached the maximum.
const STALL_NANOS: u64 = 300_000_000_000;

pub(super) struct Orphan {
    pub(super) peer: SocketId,
    pub(super) claim: Claim,
    pub(super) output: Output,
    /// Whether the orphan passes through TIME_WAIT.
    pub(super) is_active_closer: bool,
    /// When the socket was closed, last sent something, or received the FIN.
    pub(super) last_progress: u64,
}

impl Orphan {
    fn is_alive(&self, now: u64) -> bool {
        let idle = now - self.last_progress;
        if self.output.has_sent_fin() {
            self.is_active_closer && idle < TIME_WAIT_NANOS
        } else {
            idle < STALL_NANOS
        }
    }
}

/// The orphans of one host.
#[derive(Default)]
pub(super) struct Orphans {
    by_socket: BTreeMap<SocketId, Orphan>,
    /// Expired orphans are removed when the map has grown to this length.
    sweep_at: usize,
}

impl Orphans {
    pub(super) fn insert(&mut self, id: SocketId, orphan: Orphan, now: u64) {
        if self.by_socket.len() >= self.sweep_at {
            self.retain(|orphan| orphan.is_alive(now));
            self.sweep_at = 2 * self.by_socket.len();
        }
        self.by_socket.insert(id, orphan);
    }

    pub(super) fn get(&mut self, id: SocketId, now: u64) -> Option<&mut Orphan> {
        self.by_socket.get_mut(&id).filter(|orphan| orphan.is_alive(now))
    }

    pub(super) fn remove(&mut self, id: SocketId) {
        self.by_socket.remove(&id);
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&Orphan) -> bool) {
        self.by_socket.retain(|_, orphan| is_kept(orphan));
    }

    pub(super) fn claims(&self, now: u64) -> impl Iterator<Item = Claim> {
        self.by_socket.values().filter(move |orphan| orphan.is_alive(now)).map(|orphan| orphan.claim)
    }
}
