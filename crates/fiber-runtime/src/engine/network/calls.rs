//! The system calls of simulated TCP, with the error numbers of Linux. None of them waits.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::time::Duration;

use libc::c_int;

use super::orphans::Orphan;
use super::output::{Output, Segment};
use super::packets::Event;
use super::ports::Claim;
use super::socket::{SocketId, State};
use super::{Network, ip_of};
use crate::engine::reactor::Interest;

/// One in `SPLIT_ONE_IN` reads, writes and packets is cut at a random byte.
const SPLIT_ONE_IN: usize = 8;
/// A connect without an answer fails after this time, as in Linux.
const CONNECT_TIMEOUT_NANOS: u64 = 127_000_000_000;

impl Network {
    pub(crate) fn bind(&mut self, id: SocketId, mut address: SocketAddr) -> Result<(), c_int> {
        if self.socket(id)?.local.port() != 0 {
            return Err(libc::EINVAL);
        }
        if self.route(id.host, address.ip()) != Some(id.host) {
            return Err(libc::EADDRNOTAVAIL);
        }
        let others = self.claims_beside(id);
        if address.port() == 0 {
            address.set_port(self.interfaces[id.host].take_free_port(&others).ok_or(libc::EADDRINUSE)?);
        }
        let claim = Claim { address, ..self.socket(id)?.claim() };
        if others.iter().any(|other| other.excludes(&claim)) {
            return Err(libc::EADDRINUSE);
        }
        self.interfaces[id.host].bound.push((address, id));
        self.socket(id)?.local = address;
        Ok(())
    }

    pub(crate) fn listen(&mut self, id: SocketId, backlog: usize) -> Result<(), c_int> {
        let local = self.socket(id)?.local;
        if local.port() == 0 {
            self.bind(id, local)?;
        }
        // With `SO_REUSEADDR`, several sockets may bind an address, but only one may listen.
        let claim = self.socket(id)?.claim();
        if self.claims_beside(id).iter().any(|other| other.excludes(&claim)) {
            return Err(libc::EADDRINUSE);
        }
        self.socket(id)?.state = State::Listening { queue: VecDeque::new(), backlog };
        Ok(())
    }

    pub(crate) fn accept(&mut self, id: SocketId) -> Result<(SocketId, SocketAddr), c_int> {
        let State::Listening { queue, .. } = &mut self.socket(id)?.state else { return Err(libc::EINVAL) };
        let accepted = queue.pop_front().ok_or(libc::EAGAIN)?;
        Ok((accepted, self.connection(accepted)?.remote))
    }

    /// Begins to connect. The socket becomes writable when the attempt has ended.
    pub(crate) fn connect(&mut self, id: SocketId, mut remote: SocketAddr) -> Result<(), c_int> {
        let mut local = self.socket(id)?.local;
        let host = self.route(id.host, remote.ip()).ok_or(libc::EHOSTUNREACH)?;
        let loopback: IpAddr =
            if remote.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        if remote.ip().is_unspecified() {
            remote.set_ip(loopback);
        }
        if local.ip().is_unspecified() {
            local.set_ip(if remote.ip().is_loopback() { loopback } else { ip_of(id.host) });
        }
        if local.port() == 0 {
            local.set_port(self.interfaces[id.host].take_free_port(&[]).ok_or(libc::EADDRNOTAVAIL)?);
        } else if self
            .sockets
            .iter()
            .any(|(_, it)| it.id.host == id.host && it.local == local && it.remote() == Some(remote))
        {
            return Err(libc::EADDRNOTAVAIL);
        }
        let socket = self.socket(id)?;
        socket.local = local;
        socket.state = State::Connecting { remote };
        self.send_syn(id, host, 0);
        self.schedule(self.now.saturating_add(CONNECT_TIMEOUT_NANOS), Event::ConnectTimeout(id));
        Ok(())
    }

    /// Passes at most `room` bytes of input to `copy`, and returns their number.
    pub(crate) fn peek(
        &mut self,
        id: SocketId,
        room: usize,
        copy: &mut dyn FnMut(&[u8]),
    ) -> Result<usize, c_int> {
        let connection = self.connection(id)?;
        if !connection.input.is_empty() {
            let count = connection.input.len().min(room);
            copy(&connection.input.make_contiguous()[..count]);
            return Ok(count);
        }
        if connection.has_received_fin {
            return Ok(0);
        }
        if !connection.has_input_ended() {
            return Err(libc::EAGAIN);
        }
        self.socket(id)?.error.take().map_or(Ok(0), Err)
    }

    /// Works as [`Network::peek`], and takes the bytes.
    pub(crate) fn read(
        &mut self,
        id: SocketId,
        room: usize,
        copy: &mut dyn FnMut(&[u8]),
    ) -> Result<usize, c_int> {
        let available = self.connection(id)?.input.len().min(room);
        let count = self.peek(id, self.split(available), copy)?;
        let connection = self.connection(id)?;
        if count == 0 {
            return Ok(0);
        }
        let was_full = connection.input.len() == connection.input_capacity && !connection.has_input_ended();
        connection.input.drain(..count);
        let peer = connection.peer;
        if let Some(output) = self.output(peer) {
            // Acknowledgements are not simulated: the writer has its room back at once.
            output.open_window(count);
            self.transmit(peer, id);
        } else if was_full {
            // A host that has lost the connection answers the window update with a reset.
            self.send_probe(id, peer);
        }
        if let Ok(writer) = self.socket(peer) {
            writer.wake(Interest::Write);
        }
        Ok(count)
    }

    pub(crate) fn write(&mut self, id: SocketId, buffers: &[IoSlice<'_>]) -> Result<usize, c_int> {
        let connection = self.connection(id)?;
        if connection.has_output_ended() {
            return Err(self.socket(id)?.error.take().unwrap_or(libc::EPIPE));
        }
        let offered: usize = buffers.iter().map(|buffer| buffer.len()).sum();
        if offered == 0 {
            return Ok(0);
        }
        if connection.output.room() == 0 {
            return Err(libc::EAGAIN);
        }
        let peer = connection.peer;
        let fitting = offered.min(connection.output.room());
        let count = self.split(fitting);
        let output = &mut self.connection(id)?.output;
        let mut left = count;
        for buffer in buffers {
            let part = &buffer[..buffer.len().min(left)];
            output.push(part);
            left -= part.len();
        }
        self.transmit(id, peer);
        Ok(count)
    }

    /// Returns the output of a connection or an orphan that can still send.
    fn output(&mut self, id: SocketId) -> Option<&mut Output> {
        if self.socket(id).is_ok() {
            self.connection(id).ok().filter(|it| !it.is_aborted).map(|it| &mut it.output)
        } else {
            self.orphan(id).map(|orphan| &mut orphan.output)
        }
    }

    /// Sends as much of the send queue of `from` as the peer has room for.
    fn transmit(&mut self, from: SocketId, to: SocketId) {
        let now = self.now;
        if let Some(orphan) = self.orphan(from).filter(|it| !it.output.has_sent_fin()) {
            orphan.last_progress = now;
        }
        while let Some(mut segment) = self.output(from).and_then(Output::pop) {
            let rest = match &mut segment {
                Segment::Data(bytes) => bytes.split_off(self.split(bytes.len())),
                Segment::Fin | Segment::FinAck | Segment::Reset => Vec::new(),
            };
            self.send(from, to, segment);
            if !rest.is_empty() {
                self.send(from, to, Segment::Data(rest));
            }
        }
    }

    /// Returns `count`, or sometimes a smaller number that is not zero.
    fn split(&self, count: usize) -> usize {
        if self.splits && count > 1 && self.random.below(SPLIT_ONE_IN) == 0 {
            1 + self.random.below(count - 1)
        } else {
            count
        }
    }

    pub(crate) fn shutdown(&mut self, id: SocketId, how: Shutdown) -> Result<(), c_int> {
        let socket = self.socket(id)?;
        socket.wake_all();
        match &mut socket.state {
            State::Listening { queue, .. } => {
                let queue = std::mem::take(queue);
                socket.state = State::Idle;
                self.interfaces[id.host].bound.retain(|(_, bound)| *bound != id);
                for unaccepted in queue {
                    self.close_with_reset(unaccepted);
                }
            }
            State::Connected(connection) if !connection.is_closed() => {
                connection.is_read_shut |= how != Shutdown::Write;
                if how != Shutdown::Read && !connection.output.is_shut() {
                    connection.output.shut();
                    connection.is_active_closer = !connection.has_received_fin;
                    let peer = connection.peer;
                    self.transmit(id, peer);
                }
            }
            _ => return Err(libc::ENOTCONN),
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, id: SocketId) {
        let Ok(socket) = self.socket(id) else { return };
        let is_abortive = socket.options.linger == Some(Duration::ZERO);
        match &socket.state {
            State::Connected(it) if !it.is_closed() && (is_abortive || !it.input.is_empty()) => {
                return self.close_with_reset(id);
            }
            State::Connected(_) | State::Listening { .. } => {
                // The shutdown fails if the connection has ended, and then there is nothing to
                // send.
                let _ = self.shutdown(id, Shutdown::Both);
                self.leave_orphan(id);
            }
            State::Idle | State::Connecting { .. } => self.held.retain(|packet| !packet.is_handshake_of(id)),
        }
        self.remove(id);
    }

    /// Keeps the send queue and the port of a connection that its program closes.
    fn leave_orphan(&mut self, id: SocketId) {
        let now = self.now;
        let Some(socket) = self.socket(id).ok().filter(|socket| socket.needs_port()) else { return };
        let claim = socket.claim();
        let State::Connected(connection) = &mut socket.state else { return };
        let orphan = Orphan {
            peer: connection.peer,
            claim,
            output: std::mem::take(&mut connection.output),
            is_active_closer: connection.is_active_closer,
            last_progress: now,
        };
        self.interfaces[id.host].orphans.insert(id, orphan, now);
    }

    fn close_with_reset(&mut self, id: SocketId) {
        let Ok(connection) = self.connection(id) else { return };
        if !connection.is_closed() {
            let peer = connection.peer;
            self.send_reset(id, peer);
        }
        self.remove(id);
    }

    pub(crate) fn peer_addr(&mut self, id: SocketId) -> Result<SocketAddr, c_int> {
        let connection = self.connection(id)?;
        if connection.is_closed() { Err(libc::ENOTCONN) } else { Ok(connection.remote) }
    }

    /// Returns what `POLLRDHUP` says.
    pub(crate) fn has_input_ended(&mut self, id: SocketId) -> Result<bool, c_int> {
        Ok(self.connection(id)?.has_input_ended())
    }
}
