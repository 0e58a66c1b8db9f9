//! Packets and timers of simulated TCP: when they are due, and what they do then.

use std::net::SocketAddr;

use libc::c_int;

use super::output::Segment;
use super::ports::covers;
use super::socket::{Connection, SocketId, State};
use super::{Link, Network};
use crate::engine::host::HostId;
use crate::engine::reactor::Interest;

/// A connect that finds the listener's backlog full is repeated after this time.
const SYN_RETRY_NANOS: u64 = 1_000_000_000;

pub(super) enum Event {
    Arrival(Packet),
    ConnectTimeout(SocketId),
    Keepalive { socket: SocketId, unanswered: u32 },
}

pub(super) enum Packet {
    Syn {
        client: SocketId,
        server: HostId,
    },
    /// Accepts or refuses a connection. The handshake has no third packet, so both ends exist when
    /// this one arrives.
    SynReply {
        client: SocketId,
        server: HostId,
    },
    Segment {
        from: SocketId,
        to: SocketId,
        segment: Segment,
    },
}

impl Packet {
    pub(super) fn link(&self) -> Link {
        match self {
            Packet::Syn { client, server } => (client.host, *server),
            Packet::SynReply { client, server } => (*server, client.host),
            Packet::Segment { from, to, .. } => (from.host, to.host),
        }
    }

    pub(super) fn is_handshake_of(&self, id: SocketId) -> bool {
        matches!(self, Packet::Syn { client, .. } | Packet::SynReply { client, .. } if *client == id)
    }
}

impl Network {
    /// Returns when the next event is due.
    pub(crate) fn next_event(&self) -> Option<u64> {
        self.events.front().map(|(due, _)| *due)
    }

    /// Carries out the events that are due at `now`.
    pub(crate) fn advance_to(&mut self, now: u64) {
        self.now = now;
        while let Some((_, event)) = self.events.pop_front_if(|(due, _)| *due <= now) {
            // An event fails if its socket is closed, and then there is nothing to do.
            let _ = self.carry_out(event);
        }
    }

    pub(super) fn schedule(&mut self, due: u64, event: Event) {
        let place = self.events.partition_point(|(other, _)| *other <= due);
        self.events.insert(place, (due, event));
    }

    pub(super) fn send(&mut self, from: SocketId, to: SocketId, segment: Segment) {
        match (self.packet_bytes((from.host, to.host)), &segment) {
            (Some(size), Segment::Data(bytes)) if bytes.len() > size => {
                bytes.chunks(size).for_each(|part| self.send_packet(from, to, Segment::Data(part.to_vec())));
            }
            _ => self.send_packet(from, to, segment),
        }
    }

    fn send_packet(&mut self, from: SocketId, to: SocketId, segment: Segment) {
        let link = (from.host, to.host);
        let bytes = if let Segment::Data(bytes) = &segment { bytes.len() } else { 0 };
        let transmission = self.transmission_nanos(link, bytes);
        let mut due = self.draw_arrival(link, bytes);
        if let Ok(receiver) = self.socket(to) {
            due = due.max(receiver.last_arrival).saturating_add(transmission);
            receiver.last_arrival = due;
        }
        self.schedule(due, Event::Arrival(Packet::Segment { from, to, segment }));
    }

    pub(super) fn send_syn(&mut self, client: SocketId, server: HostId, delay_nanos: u64) {
        let due = self.draw_arrival((client.host, server), 0).saturating_add(delay_nanos);
        self.schedule(due, Event::Arrival(Packet::Syn { client, server }));
    }

    fn draw_arrival(&self, link: Link, bytes: usize) -> u64 {
        let latency = self.link_latency_nanos.get(&link).unwrap_or(&self.latency_nanos);
        let jitter = self.random.below_or_equal(latency.end() - latency.start());
        self.now.saturating_add(latency.start() + jitter).saturating_add(self.draw_loss_nanos(link, bytes))
    }

    fn carry_out(&mut self, event: Event) -> Result<(), c_int> {
        let stalls = matches!(&event, Event::Arrival(packet) if self.stalls(packet));
        match event {
            Event::Arrival(packet) if stalls || !self.carries(packet.link()) => self.held.push(packet),
            Event::Arrival(Packet::Syn { client, server }) => {
                let due = self.draw_arrival((server, client.host), 0);
                self.schedule(due, Event::Arrival(Packet::SynReply { client, server }));
            }
            Event::Arrival(Packet::SynReply { client, server }) => self.establish(client, server)?,
            Event::Arrival(Packet::Segment { from, to, segment }) => self.receive(from, to, segment)?,
            Event::ConnectTimeout(id) => {
                let socket = self.socket(id)?;
                if matches!(socket.state, State::Connecting { .. }) {
                    socket.abort(libc::ETIMEDOUT);
                }
            }
            Event::Keepalive { socket, unanswered } => self.probe(socket, unanswered)?,
        }
        Ok(())
    }

    /// Ends the handshake of `client`.
    fn establish(&mut self, client: SocketId, server: HostId) -> Result<(), c_int> {
        let &mut super::Socket { state: State::Connecting { remote }, local, .. } = self.socket(client)?
        else {
            return Ok(());
        };
        let Some(listener) = self.choose_listener(server, remote) else {
            self.socket(client)?.reset();
            return Ok(());
        };
        let accepted = self.open(server, remote);
        self.socket(accepted)?.options = self.socket(listener)?.options;
        let listener = self.socket(listener)?;
        match &mut listener.state {
            State::Listening { queue, backlog } if queue.len() <= *backlog => queue.push_back(accepted),
            _ => {
                self.remove(accepted);
                self.send_syn(client, server, SYN_RETRY_NANOS);
                return Ok(());
            }
        }
        listener.wake(Interest::Read);
        for (id, peer, address) in [(client, accepted, remote), (accepted, client, local)] {
            let connection = Connection::new(peer, address, self.buffer_bytes);
            self.socket(id)?.last_arrival = self.now;
            self.socket(id)?.state = State::Connected(connection);
        }
        self.socket(client)?.wake_all();
        Ok(())
    }

    fn choose_listener(&mut self, host: HostId, address: SocketAddr) -> Option<SocketId> {
        let mut found = self.interfaces[host].bound.clone();
        found.retain(|&(bound, id)| {
            covers(bound, address)
                && self.socket(id).is_ok_and(|it| matches!(it.state, State::Listening { .. }))
        });
        (!found.is_empty()).then(|| found[self.random.below(found.len())].1)
    }

    fn receive(&mut self, from: SocketId, to: SocketId, segment: Segment) -> Result<(), c_int> {
        let now = self.now;
        if let Some(orphan) = self.orphan(to) {
            match segment {
                Segment::Fin => {
                    orphan.last_progress = now;
                    self.send(to, from, Segment::FinAck);
                }
                Segment::FinAck => {}
                Segment::Reset => self.interfaces[to.host].orphans.remove(to),
                Segment::Data(bytes) if bytes.is_empty() => {}
                Segment::Data(_) => {
                    self.interfaces[to.host].orphans.remove(to);
                    self.send_reset(to, from);
                }
            }
            return Ok(());
        }
        let connection = self.connection(to).ok().filter(|connection| !connection.is_aborted);
        match (segment, connection) {
            (Segment::FinAck, _) => {}
            (Segment::Reset, _) => self.socket(to)?.reset(),
            (Segment::Data(_) | Segment::Fin, None) => self.send(to, from, Segment::Reset),
            (Segment::Data(_), Some(connection))
                if connection.is_read_shut && connection.output.is_shut() =>
            {
                self.socket(to)?.reset();
                self.send_reset(to, from);
            }
            (Segment::Data(bytes), Some(connection)) => {
                connection.input.extend(&bytes);
                self.socket(to)?.wake(Interest::Read);
            }
            (Segment::Fin, Some(connection)) => {
                connection.has_received_fin = true;
                self.socket(to)?.wake(Interest::Read);
            }
        }
        Ok(())
    }
}
