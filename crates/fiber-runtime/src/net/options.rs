//! The addresses and options of a socket, be it the kernel's or a simulated one.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockAddr, TcpKeepalive};

use super::endpoint::Endpoint;
use super::op;
use crate::engine::network::Network;

/// The times of keepalive that Linux takes, in seconds.
const KEEPALIVE_SECONDS: std::ops::RangeInclusive<u64> = 1..=32_767;

/// Defines the accessors of options. Each row has the field of a simulated socket, and the setter
/// and the getter of `socket2`.
macro_rules! options {
    ($($field:ident: $value:ty => $set:ident $(, $get:ident)?;)*) => {$(
        pub(super) fn $set(&self, value: $value) -> io::Result<()> {
            match self.simulated() {
                Some(socket) => socket.call(|network, id| network.socket(id).map(|it| it.options.$field = value)),
                None => self.socket().$set(value),
            }
        }

        $(pub(super) fn $get(&self) -> io::Result<$value> {
            match self.simulated() {
                Some(socket) => socket.call(|network, id| Ok(network.socket(id)?.options.$field)),
                None => self.socket().$get(),
            }
        })?
    )*};
}

impl Endpoint {
    options! {
        linger: Option<Duration> => set_linger, linger;
        nodelay: bool => set_tcp_nodelay, tcp_nodelay;
        recv_buffer_size: usize => set_recv_buffer_size, recv_buffer_size;
        reuse_address: bool => set_reuse_address;
        reuse_port: bool => set_reuse_port;
        send_buffer_size: usize => set_send_buffer_size, send_buffer_size;
        ttl: u32 => set_ttl_v4, ttl_v4;
        unsent_limit: u32 => set_tcp_notsent_lowat;
    }

    pub(super) fn set_keepalive(&self, times: Option<(Duration, Duration)>) -> io::Result<()> {
        let is_valid = |time: Duration| KEEPALIVE_SECONDS.contains(&time.as_secs());
        match (self.simulated(), times) {
            (None, None) => self.socket().set_keepalive(false),
            (None, Some((idle, interval))) => {
                self.socket().set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(interval))
            }
            (Some(_), Some((idle, interval))) if !is_valid(idle) || !is_valid(interval) => {
                Err(io::Error::from_raw_os_error(libc::EINVAL))
            }
            (Some(socket), _) => socket.call(|network, id| {
                network.socket(id)?.options.keepalive = times;
                network.start_keepalive(id);
                Ok(())
            }),
        }
    }

    pub(super) fn keepalive(&self) -> io::Result<bool> {
        match self.simulated() {
            Some(socket) => socket.call(|network, id| Ok(network.socket(id)?.options.keepalive.is_some())),
            None => self.socket().keepalive(),
        }
    }

    pub(super) fn take_error(&self) -> io::Result<Option<io::Error>> {
        match self.simulated() {
            Some(socket) => socket
                .call(|network, id| Ok(network.socket(id)?.error.take().map(io::Error::from_raw_os_error))),
            None => self.socket().take_error(),
        }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self.simulated() {
            Some(socket) => socket.call(|network, id| Ok(network.socket(id)?.local)),
            None => inet(&self.socket().local_addr()?),
        }
    }

    pub(super) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self.simulated() {
            Some(socket) => socket.call(Network::peer_addr),
            None => inet(&self.socket().peer_addr()?),
        }
    }

    pub(super) fn is_peer_closed(&self) -> bool {
        match self.simulated() {
            Some(socket) => socket.call(Network::has_input_ended).unwrap_or(true),
            None => op::is_shut_down(self.fd()),
        }
    }

    pub(super) fn is_any_peer_closed<'a>(endpoints: impl Iterator<Item = &'a Endpoint>) -> bool {
        let mut asked = Vec::with_capacity(endpoints.size_hint().0);
        for endpoint in endpoints {
            if endpoint.simulated().is_none() {
                asked.push(op::shutdown_of(endpoint.fd()));
            } else if endpoint.is_peer_closed() {
                return true;
            }
        }
        !asked.is_empty() && op::is_any_shut_down(&mut asked)
    }
}

pub(super) fn inet(address: &SockAddr) -> io::Result<SocketAddr> {
    address.as_socket().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "not an internet address"))
}
