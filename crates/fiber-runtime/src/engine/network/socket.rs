//! A simulated TCP socket: its states, its options, and the fibers that wait for it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::time::Duration;

use libc::c_int;

use super::Network;
use super::output::Output;
use super::ports::Claim;
use crate::engine::fiber::Fiber;
use crate::engine::host::HostId;
use crate::engine::reactor::Interest;

/// The error of a call on a socket whose process has crashed or was killed.
pub(crate) const GONE: c_int = libc::ECONNABORTED;

/// Names a socket, and no other one after that socket is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SocketId {
    slot: usize,
    serial: u64,
    pub(super) host: HostId,
}

impl SocketId {
    /// Returns the number by which `select!` finds the socket. It is far below zero, so the kernel
    /// refuses it.
    pub(crate) fn fd(self) -> RawFd {
        RawFd::MIN + self.slot as RawFd
    }
}

pub(crate) struct Socket {
    pub(super) id: SocketId,
    /// The local address. Its port is 0 until the socket is bound or connects.
    pub(crate) local: SocketAddr,
    pub(super) state: State,
    /// The pending error (`SO_ERROR`), which the next call reports once.
    pub(crate) error: Option<c_int>,
    pub(crate) options: Options,
    /// When the last packet for this socket arrives, or has arrived.
    pub(super) last_arrival: u64,
    waiters: Vec<(Interest, Fiber)>,
}

pub(super) enum State {
    Idle,
    Listening { queue: VecDeque<SocketId>, backlog: usize },
    Connecting { remote: SocketAddr },
    Connected(Connection),
}

/// One end of a connection.
pub(super) struct Connection {
    pub(super) peer: SocketId,
    pub(super) remote: SocketAddr,
    /// The receive buffer: bytes that have arrived.
    pub(super) input: VecDeque<u8>,
    /// The size of the receive buffer. The peer sends nothing while the buffer is full.
    pub(super) input_capacity: usize,
    pub(super) output: Output,
    pub(super) is_read_shut: bool,
    /// Whether this end shut its output before the peer's FIN arrived, which leads to TIME_WAIT.
    pub(super) is_active_closer: bool,
    pub(super) has_received_fin: bool,
    pub(super) is_aborted: bool,
    /// Whether a keepalive event is scheduled.
    pub(super) is_probing: bool,
}

/// The options of a socket. Only `keepalive`, `reuse_address`, `reuse_port` and a `linger` of zero
/// have an effect. An accepted socket inherits the options of its listener.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    /// The idle time before the first keepalive probe, and the interval between probes.
    pub(crate) keepalive: Option<(Duration, Duration)>,
    pub(crate) linger: Option<Duration>,
    pub(crate) reuse_port: bool,
    pub(crate) reuse_address: bool,
    pub(crate) nodelay: bool,
    pub(crate) unsent_limit: u32,
    pub(crate) send_buffer_size: usize,
    pub(crate) recv_buffer_size: usize,
    pub(crate) ttl: u32,
}

impl Network {
    /// Opens a socket. `local` has the unspecified address of its family, and port 0.
    pub(crate) fn open(&mut self, host: HostId, local: SocketAddr) -> SocketId {
        let id = SocketId { slot: self.sockets.vacant_key(), serial: self.next_serial, host };
        self.next_serial += 1;
        let options = Options {
            send_buffer_size: self.buffer_bytes,
            recv_buffer_size: self.buffer_bytes,
            ttl: 64,
            ..Options::default()
        };
        let waiters = Vec::new();
        self.sockets.insert(Socket {
            id,
            local,
            state: State::Idle,
            error: None,
            options,
            last_arrival: 0,
            waiters,
        });
        id
    }

    pub(crate) fn socket(&mut self, id: SocketId) -> Result<&mut Socket, c_int> {
        match self.sockets.get_mut(id.slot) {
            Some(socket) if socket.id.serial == id.serial => Ok(socket),
            _ => Err(GONE),
        }
    }

    pub(super) fn connection(&mut self, id: SocketId) -> Result<&mut Connection, c_int> {
        match &mut self.socket(id)?.state {
            State::Connected(connection) => Ok(connection),
            _ => Err(libc::ENOTCONN),
        }
    }

    /// Returns the open socket whose [`SocketId::fd`] is `fd`.
    pub(crate) fn socket_of_fd(&mut self, fd: RawFd) -> Option<&mut Socket> {
        self.sockets.get_mut(fd.abs_diff(RawFd::MIN) as usize)
    }

    /// Removes a socket, and sends nothing.
    pub(super) fn remove(&mut self, id: SocketId) {
        self.interfaces[id.host].bound.retain(|(_, bound)| *bound != id);
        self.sockets.remove(id.slot).wake_all();
    }

    pub(super) fn sockets_where(&self, is_wanted: impl Fn(&Socket) -> bool) -> Vec<SocketId> {
        self.sockets.iter().filter(|(_, socket)| is_wanted(socket)).map(|(_, socket)| socket.id).collect()
    }
}

impl Socket {
    /// Returns whether a call of this direction would not wait.
    pub(crate) fn is_ready(&self, interest: Interest) -> bool {
        match (&self.state, interest) {
            (State::Idle, _) => true,
            (State::Listening { queue, .. }, Interest::Read) => !queue.is_empty(),
            (State::Listening { .. }, Interest::Write) | (State::Connecting { .. }, _) => false,
            (State::Connected(it), Interest::Read) => !it.input.is_empty() || it.has_input_ended(),
            (State::Connected(it), Interest::Write) => it.output.room() > 0 || it.has_output_ended(),
        }
    }

    /// Wakes `fiber` whenever the socket may have become ready, until [`Socket::remove_waiter`].
    pub(crate) fn add_waiter(&mut self, interest: Interest, fiber: Fiber) {
        let waiter = (interest, fiber);
        if !self.waiters.contains(&waiter) {
            self.waiters.push(waiter);
        }
    }

    pub(crate) fn remove_waiter(&mut self, fiber: &Fiber) {
        self.waiters.retain(|(_, waiter)| waiter != fiber);
    }

    pub(super) fn wake(&self, interest: Interest) {
        for (wanted, fiber) in &self.waiters {
            if *wanted == interest {
                fiber.wake();
            }
        }
    }

    pub(super) fn wake_all(&self) {
        self.waiters.iter().for_each(|(_, fiber)| fiber.wake());
    }

    /// Ends the connection, or the attempt to connect. Input that has arrived stays readable,
    /// and the send queue is lost.
    pub(super) fn abort(&mut self, errno: c_int) {
        match &mut self.state {
            State::Connecting { .. } => self.state = State::Idle,
            State::Connected(connection) if !connection.is_closed() => {
                connection.is_aborted = true;
                connection.output = Output::default();
            }
            _ => return,
        }
        self.error = Some(errno);
        self.wake_all();
    }

    /// Aborts with the error that Linux reports for a reset in this state.
    pub(super) fn reset(&mut self) {
        self.abort(match &self.state {
            State::Connecting { .. } => libc::ECONNREFUSED,
            State::Connected(it) if it.has_received_fin && !it.output.is_shut() => libc::EPIPE,
            _ => libc::ECONNRESET,
        });
    }

    pub(super) fn claim(&self) -> Claim {
        Claim {
            address: self.local,
            reuse_address: self.options.reuse_address,
            reuse_port: self.options.reuse_port,
            is_listening: matches!(self.state, State::Listening { .. }),
        }
    }

    /// Returns whether the state of the socket holds its port, even without a call of `bind`.
    pub(super) fn needs_port(&self) -> bool {
        match &self.state {
            State::Idle => false,
            State::Listening { .. } | State::Connecting { .. } => true,
            State::Connected(it) => !it.is_closed() || (it.is_active_closer && !it.is_aborted),
        }
    }

    /// Returns the peer's address while the socket connects, or is connected.
    pub(super) fn remote(&self) -> Option<SocketAddr> {
        match &self.state {
            State::Connecting { remote } => Some(*remote),
            State::Connected(connection) if !connection.is_closed() => Some(connection.remote),
            _ => None,
        }
    }

    pub(super) fn is_connected_to(&self, host: HostId) -> bool {
        matches!(&self.state, State::Connected(connection) if connection.peer.host == host)
    }
}

impl Connection {
    pub(super) fn new(peer: SocketId, remote: SocketAddr, buffer_bytes: usize) -> Self {
        let input_capacity = buffer_bytes.div_ceil(2);
        Connection {
            peer,
            remote,
            input: VecDeque::new(),
            input_capacity,
            output: Output::new(buffer_bytes - input_capacity, input_capacity),
            is_read_shut: false,
            is_active_closer: false,
            has_received_fin: false,
            is_aborted: false,
            is_probing: false,
        }
    }

    pub(super) fn has_input_ended(&self) -> bool {
        self.has_received_fin || self.is_read_shut || self.is_aborted
    }

    pub(super) fn has_output_ended(&self) -> bool {
        self.output.is_shut() || self.is_aborted
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_aborted || (self.output.has_sent_fin() && self.has_received_fin)
    }
}
