//! The calls that open, connect and shut down simulated sockets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};

use libc::{c_int, sockaddr, socklen_t};

use super::descriptor::{OpenSocket, Settings};
use super::{address, finish, is_active, kernel, owns, refuse, with_active};
use crate::engine::fiber::group;
use crate::engine::network::Network;
use crate::engine::network::socket::GONE;
use crate::engine::reactor::Interest;

pub(super) const SYMBOLS: &[*const ()] =
    &[socket as _, bind as _, listen as _, shutdown as _, getsockname as _, getpeername as _];

/// The default of `net.core.somaxconn`. A larger or negative backlog is replaced by it.
const MOST_BACKLOG: u32 = 4096;

#[unsafe(no_mangle)]
extern "C" fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
    const REMEDY: &str = "Use TCP, or use a real socket inside fiber_runtime::hook::disabled";

    if !is_active() {
        // SAFETY: the call has no pointer.
        return unsafe { kernel(libc::SYS_socket, [domain, kind, protocol].map(|it| it as usize)) as c_int };
    }
    let any: IpAddr = match (domain, kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC), protocol) {
        (libc::AF_INET, libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => Ipv4Addr::UNSPECIFIED.into(),
        (libc::AF_INET6, libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => Ipv6Addr::UNSPECIFIED.into(),
        (libc::AF_INET | libc::AF_INET6, libc::SOCK_DGRAM, _) => {
            return refuse("socket for UDP (UdpSocket)", REMEDY);
        }
        (libc::AF_UNIX, ..) => return refuse("socket for a Unix socket", REMEDY),
        _ => return refuse("socket for another protocol than TCP", REMEDY),
    };
    finish(|| {
        if group::has_process_ended() {
            return Err(GONE);
        }
        let id =
            with_active(|sim, fiber| sim.with_network(|it| it.open(fiber.host(), SocketAddr::new(any, 0))));
        OpenSocket::register(
            id.ok_or(GONE)?,
            kind,
            Settings { is_ipv6: any.is_ipv6(), ..Settings::default() },
        )
    })
}

/// # Safety
/// The conditions of libc's `bind` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn bind(fd: c_int, local: *const sockaddr, length: socklen_t) -> c_int {
    if !owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { kernel(libc::SYS_bind, [fd as usize, local as usize, length as usize]) as c_int };
    }
    // SAFETY: the caller meets this function's conditions.
    let local = unsafe { address::read(local, length) };
    finish(|| OpenSocket::of(fd)?.call(|network, id| network.bind(id, local?)).map(|()| 0))
}

#[unsafe(no_mangle)]
extern "C" fn listen(fd: c_int, backlog: c_int) -> c_int {
    if !owns(fd) {
        // SAFETY: the call has no pointer.
        return unsafe { kernel(libc::SYS_listen, [fd as usize, backlog as usize]) as c_int };
    }
    finish(|| {
        OpenSocket::of(fd)?.call(|network, id| {
            if !network.socket(id)?.is_listening() {
                network.socket(id)?.check_unused().map_err(|_| libc::EINVAL)?;
                network.listen(id, backlog.cast_unsigned().min(MOST_BACKLOG) as usize)?;
            }
            Ok(0)
        })
    })
}

/// # Safety
/// The conditions of libc's `accept4` apply.
pub(crate) unsafe fn accept(fd: c_int, peer: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int {
    finish(|| {
        let listener = OpenSocket::of(fd)?;
        let (id, remote) = listener.drive("simulated accept", Interest::Read, 0, Network::accept)?;
        // SAFETY: the caller meets this function's conditions.
        unsafe { address::write(listener.in_own_family(remote), peer, length) };
        OpenSocket::register(id, flags, listener.settings.get())
    })
}

/// # Safety
/// The conditions of libc's `connect` apply.
pub(crate) unsafe fn connect(fd: c_int, remote: *const sockaddr, length: socklen_t) -> c_int {
    finish(|| {
        // SAFETY: the caller meets this function's conditions.
        let mut unsent = Some(unsafe { address::read(remote, length) }?);
        let outcome = OpenSocket::of(fd)?.drive("simulated connect", Interest::Write, 0, |network, id| {
            if let Some(remote) = unsent.take() {
                network.socket(id)?.check_unused()?;
                network.connect(id, remote)?;
            }
            let socket = network.socket(id)?;
            if socket.is_connecting() { Err(libc::EAGAIN) } else { socket.error.take().map_or(Ok(0), Err) }
        });
        outcome.map_err(|errno| if errno == libc::EAGAIN { libc::EINPROGRESS } else { errno })
    })
}

#[unsafe(no_mangle)]
extern "C" fn shutdown(fd: c_int, how: c_int) -> c_int {
    if !owns(fd) {
        // SAFETY: the call has no pointer.
        return unsafe { kernel(libc::SYS_shutdown, [fd as usize, how as usize]) as c_int };
    }
    finish(|| {
        let how = match how {
            libc::SHUT_RD => Shutdown::Read,
            libc::SHUT_WR => Shutdown::Write,
            libc::SHUT_RDWR => Shutdown::Both,
            _ => return Err(libc::EINVAL),
        };
        OpenSocket::of(fd)?.call(|network, id| network.shutdown(id, how)).map(|()| 0)
    })
}

/// # Safety
/// The conditions of libc's `getsockname` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(fd: c_int, local: *mut sockaddr, length: *mut socklen_t) -> c_int {
    // SAFETY: the caller meets the conditions of both calls.
    unsafe {
        if !owns(fd) {
            return kernel(libc::SYS_getsockname, [fd as usize, local as usize, length as usize]) as c_int;
        }
        finish(|| {
            let open = OpenSocket::of(fd)?;
            address::write(open.in_own_family(open.with_socket(|socket| socket.local)?), local, length);
            Ok(0)
        })
    }
}

/// # Safety
/// The conditions of libc's `getpeername` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn getpeername(fd: c_int, peer: *mut sockaddr, length: *mut socklen_t) -> c_int {
    // SAFETY: the caller meets the conditions of both calls.
    unsafe {
        if !owns(fd) {
            return kernel(libc::SYS_getpeername, [fd as usize, peer as usize, length as usize]) as c_int;
        }
        finish(|| {
            let open = OpenSocket::of(fd)?;
            address::write(open.in_own_family(open.call(Network::peer_addr)?), peer, length);
            Ok(0)
        })
    }
}
