//! Links that half work: they drop long packets, lose some, or are narrow.
//!
//! TCP delivers in order. So a packet that never passes stalls its connection, and a lost one
//! delays all that follow it.

use super::output::Segment;
use super::packets::Packet;
use super::{Link, Network};
use crate::engine::host::HostId;

/// On a narrow or lossy link, bytes travel in packets of this size.
const PACKET_BYTES: usize = 1460;

/// The first retransmission timeout of Linux. It doubles with each further loss.
const RETRANSMISSION_NANOS: u64 = 200_000_000;

/// A packet is lost at most this often in a row.
const MAX_LOSSES: u32 = 9;

/// What is wrong with one direction between two hosts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Defects {
    pub(crate) max_packet_bytes: Option<usize>,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) loss_percent: u8,
    /// Shorter packets are never lost.
    pub(crate) min_lost_bytes: usize,
}

impl Network {
    /// Holds the packets of one connection between two hosts, in both directions. Returns whether
    /// there is one.
    pub(crate) fn stall_connection(&mut self, one: HostId, other: HostId) -> bool {
        let ends = self.sockets_where(|it| it.id.host == one && it.is_connected_to(other));
        if ends.is_empty() {
            return false;
        }
        let id = ends[self.random.below(ends.len())];
        let peer = self.connection(id).expect("the connection was just listed").peer;
        self.stalled.extend([(id, peer.host), (peer, id.host)]);
        true
    }

    /// Returns whether `packet` is too long for its link, or follows one that has not passed.
    pub(super) fn stalls(&mut self, packet: &Packet) -> bool {
        let Packet::Segment { from, to, segment } = packet else { return false };
        let limit = self.defects.get(&packet.link()).and_then(|defects| defects.max_packet_bytes);
        if matches!((segment, limit), (Segment::Data(bytes), Some(limit)) if bytes.len() > limit) {
            self.stalled.insert(*from, to.host);
        }
        self.stalled.contains_key(from)
    }

    /// Returns the size to which the packets of a link are cut, if they are.
    pub(super) fn packet_bytes(&self, link: Link) -> Option<usize> {
        let defects = self.defects.get(&link)?;
        (defects.bytes_per_second.is_some() || defects.loss_percent > 0).then_some(PACKET_BYTES)
    }

    /// Returns how long a packet of `bytes` occupies its connection.
    pub(super) fn transmission_nanos(&self, link: Link, bytes: usize) -> u64 {
        let rate = self.defects.get(&link).and_then(|defects| defects.bytes_per_second);
        rate.map_or(0, |rate| bytes as u64 * 1_000_000_000 / rate)
    }

    /// Draws the time that the retransmissions of a packet of `bytes` take.
    pub(super) fn draw_loss_nanos(&self, link: Link, bytes: usize) -> u64 {
        let defects = self.defects.get(&link).filter(|defects| bytes >= defects.min_lost_bytes);
        let percent = defects.map_or(0, |defects| usize::from(defects.loss_percent));
        let is_lost = |_: &u32| percent > 0 && self.random.below(100) < percent;
        (0..MAX_LOSSES).take_while(is_lost).map(|losses| RETRANSMISSION_NANOS << losses).sum()
    }
}
