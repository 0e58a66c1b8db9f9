//! Faults of the simulated network, and TCP keepalive, which detects the silent ones.

use libc::c_int;

use super::orphans::Orphans;
use super::output::Segment;
use super::packets::{Event, Packet};
use super::socket::SocketId;
use super::{Link, Network};
use crate::engine::clock::saturating_nanos;
use crate::engine::host::HostId;

/// The number of unanswered keepalive probes after which a connection fails, as in Linux.
const KEEPALIVE_PROBES: u32 = 9;

impl Network {
    pub(crate) fn cut(&mut self, link: Link) {
        self.cuts.insert(link);
        for id in self.connections_between(link.0, link.1) {
            self.start_keepalive(id);
        }
    }

    pub(crate) fn heal(&mut self, link: Link) {
        self.cuts.remove(&link);
        self.defects.remove(&link);
        self.stalled.retain(|from, to| (from.host, *to) != link);
        self.retransmit();
    }

    pub(crate) fn heal_all(&mut self) {
        self.cuts.clear();
        self.defects.clear();
        self.stalled.clear();
        self.retransmit();
    }

    /// Resets both ends of each connection between two hosts. They discard what still arrives.
    pub(crate) fn reset(&mut self, one: HostId, other: HostId) {
        for id in self.connections_between(one, other) {
            self.socket(id).expect("the socket was just listed").reset();
        }
        self.interfaces[one].orphans.retain(|orphan| orphan.peer.host != other);
        self.interfaces[other].orphans.retain(|orphan| orphan.peer.host != one);
    }

    /// Closes the sockets of a host, as its kernel does when the process is killed.
    pub(crate) fn kill(&mut self, host: HostId) {
        for id in self.sockets_where(|socket| socket.id.host == host) {
            self.close(id);
        }
    }

    /// Takes a host down. Its sockets vanish, and so do its packets that have not arrived.
    pub(crate) fn crash(&mut self, host: HostId) {
        self.interfaces[host].is_up = false;
        self.interfaces[host].orphans = Orphans::default();
        for id in self.sockets_where(|socket| socket.id.host == host) {
            self.remove(id);
        }
        for packet in self.take_packets(|packet| packet.link().0 == host) {
            match packet {
                Packet::SynReply { client, server } => self.send_syn(client, server, 0),
                // The reset is lost, so the peer retransmits the segment that caused it.
                Packet::Segment { from, to, segment: Segment::Reset } => self.send_probe(to, from),
                Packet::Syn { .. } | Packet::Segment { .. } => {}
            }
        }
        for id in self.sockets_where(|socket| socket.is_connected_to(host)) {
            let connection = self.connection(id).expect("the connection was just listed");
            if !connection.is_aborted && connection.output.is_stalled() {
                let peer = connection.peer;
                self.send_probe(id, peer);
            }
            self.start_keepalive(id);
        }
    }

    pub(crate) fn boot(&mut self, host: HostId) {
        self.interfaces[host].is_up = true;
        self.resolver(host).lookups = std::sync::Arc::default();
        self.retransmit();
    }

    /// Returns whether a packet on `link` arrives.
    pub(super) fn carries(&self, link: Link) -> bool {
        self.interfaces[link.1].is_up && !self.cuts.contains(&link)
    }

    /// Sends the reset of a socket that aborts. Nothing is retransmitted from then on: if a fault
    /// stops the socket's packets, all of them are lost.
    pub(super) fn send_reset(&mut self, id: SocketId, peer: SocketId) {
        let is_own = |packet: &Packet| matches!(packet, Packet::Segment { from, .. } if *from == id);
        if !self.carries((id.host, peer.host)) || self.held.iter().any(is_own) {
            self.take_packets(is_own);
        }
        self.stalled.remove(&id);
        self.send(id, peer, Segment::Reset);
    }

    /// Sends an empty segment, which a host that has lost the connection answers with a reset.
    pub(super) fn send_probe(&mut self, from: SocketId, to: SocketId) {
        self.send(from, to, Segment::Data(Vec::new()));
    }

    /// Makes the held packets due, before all that were sent after them.
    fn retransmit(&mut self) {
        for packet in self.held.drain(..).rev() {
            self.events.push_front((self.now, Event::Arrival(packet)));
        }
    }

    fn take_packets(&mut self, is_wanted: impl Fn(&Packet) -> bool) -> Vec<Packet> {
        let mut taken: Vec<Packet> = self.held.extract_if(.., |packet| is_wanted(packet)).collect();
        for (due, event) in std::mem::take(&mut self.events) {
            match event {
                Event::Arrival(packet) if is_wanted(&packet) => taken.push(packet),
                event => self.events.push_back((due, event)),
            }
        }
        taken
    }

    fn connections_between(&self, one: HostId, other: HostId) -> Vec<SocketId> {
        self.sockets_where(|it| {
            (it.id.host == one && it.is_connected_to(other))
                || (it.id.host == other && it.is_connected_to(one))
        })
    }

    /// Probes the peer after the idle time, if the socket has keepalive. Probing ends at the first
    /// answer, and each fault starts it again. So a healthy connection does not hide a deadlock.
    pub(crate) fn start_keepalive(&mut self, id: SocketId) {
        let Some((idle, _)) = self.socket(id).ok().and_then(|socket| socket.options.keepalive) else {
            return;
        };
        let Some(connection) = self.connection(id).ok().filter(|it| !it.is_probing) else { return };
        connection.is_probing = true;
        self.schedule_probe(id, self.now.saturating_add(saturating_nanos(idle)), 0);
    }

    fn schedule_probe(&mut self, socket: SocketId, due: u64, unanswered: u32) {
        self.schedule(due, Event::Keepalive { socket, unanswered });
    }

    pub(super) fn probe(&mut self, id: SocketId, unanswered: u32) -> Result<(), c_int> {
        let peer = self.connection(id)?.peer;
        let Some((idle, interval)) = self.socket(id)?.options.keepalive else {
            self.connection(id)?.is_probing = false;
            return Ok(());
        };
        let hears_peer = self.carries((peer.host, id.host));
        let idle_at = self.socket(id)?.last_arrival.saturating_add(saturating_nanos(idle));
        if hears_peer && self.carries((id.host, peer.host)) {
            self.connection(id)?.is_probing = false;
            if !self.connection(peer).is_ok_and(|it| !it.is_aborted) {
                self.send_probe(id, peer);
            }
        } else if hears_peer && self.now < idle_at {
            self.schedule_probe(id, idle_at, 0);
        } else if unanswered < KEEPALIVE_PROBES {
            self.schedule_probe(id, self.now.saturating_add(saturating_nanos(interval)), unanswered + 1);
        } else {
            self.socket(id)?.abort(libc::ETIMEDOUT);
            self.send_reset(id, peer);
        }
        Ok(())
    }
}
