//! A TCP socket of a simulation: makes the calls of [`crate::engine::network`], and parks where
//! they would block. [`super::op`] does the same for the kernel's sockets.

use std::fmt;
use std::io::{self, IoSlice, IoSliceMut, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use libc::c_int;
use socket2::Domain;

use super::endpoint::native;
use super::op::{FindDeadline, Stop};
use crate::engine::fiber::{self, cancel, group, park};
use crate::engine::network::Network;
use crate::engine::network::socket::{GONE, SocketId};
use crate::engine::reactor::Interest;
use crate::engine::scheduler::simulated::{RunId, SimState};
use crate::engine::waiter::{self, Woken};

/// Owns a socket of the simulated network. Its calls are not inlined, so that they do not weigh on
/// those of the kernel's sockets.
pub(super) struct SimSocket {
    run: RunId,
    id: SocketId,
}

impl SimSocket {
    /// Opens a socket on the caller's host. Returns `None` outside a simulation.
    pub(super) fn open(domain: Domain) -> Option<io::Result<Self>> {
        SimState::with_current(|worker, sim| {
            let any: IpAddr = match domain {
                Domain::IPV4 => Ipv4Addr::UNSPECIFIED.into(),
                Domain::IPV6 => Ipv6Addr::UNSPECIFIED.into(),
                _ => return Err(unsupported("Unix")),
            };
            if group::has_process_ended() {
                return Err(io::Error::from_raw_os_error(GONE));
            }
            let id = sim.with_network(|network| network.open(worker.current_host(), SocketAddr::new(any, 0)));
            Ok(SimSocket { run: sim.run(), id })
        })
    }

    /// Makes a call that never waits.
    #[cold]
    #[inline(never)]
    pub(super) fn call<T>(
        &self,
        call: impl FnOnce(&mut Network, SocketId) -> Result<T, c_int>,
    ) -> io::Result<T> {
        self.attempt(call).map_err(io::Error::from_raw_os_error)
    }

    pub(super) fn connect(&self, address: SocketAddr, deadline: Option<Instant>) -> io::Result<()> {
        if let Some(stop) = cancel::stop_of_call() {
            return Err(stop.into());
        }
        self.call(|network, id| network.connect(id, address))?;
        self.drive(
            Interest::Write,
            "simulated connect",
            || Ok(deadline),
            |network, id| {
                let socket = network.socket(id)?;
                if socket.is_ready(Interest::Write) {
                    socket.error.take().map_or(Ok(()), Err)
                } else {
                    Err(libc::EAGAIN)
                }
            },
        )
    }

    pub(super) fn accept(&self, find_deadline: impl FindDeadline) -> io::Result<(Self, SocketAddr)> {
        self.drive(Interest::Read, "simulated accept", find_deadline, |network, id| {
            network.accept(id).map(|(id, address)| (SimSocket { run: self.run, id }, address))
        })
    }

    #[cold]
    #[inline(never)]
    pub(super) fn recv(
        &self,
        buffer: &mut [u8],
        flags: c_int,
        find_deadline: impl FindDeadline,
    ) -> io::Result<usize> {
        let call = if flags & libc::MSG_PEEK == 0 { Network::read } else { Network::peek };
        self.drive(Interest::Read, "simulated read", find_deadline, |network, id| {
            call(network, id, buffer.len(), &mut |bytes| buffer[..bytes.len()].copy_from_slice(bytes))
        })
    }

    #[cold]
    #[inline(never)]
    pub(super) fn recv_append(
        &self,
        buffer: &mut Vec<u8>,
        max: usize,
        rest: &mut [u8],
        find_deadline: impl FindDeadline,
    ) -> io::Result<usize> {
        self.drive(Interest::Read, "simulated read", find_deadline, |network, id| {
            network.read(id, max + rest.len(), &mut |bytes| {
                let (first, second) = bytes.split_at(bytes.len().min(max));
                buffer.extend_from_slice(first);
                rest[..second.len()].copy_from_slice(second);
            })
        })
    }

    #[cold]
    #[inline(never)]
    pub(super) fn recv_vectored(
        &self,
        buffers: &mut [IoSliceMut<'_>],
        find_deadline: impl FindDeadline,
    ) -> io::Result<usize> {
        let room = buffers.iter().map(|buffer| buffer.len()).sum();
        self.drive(Interest::Read, "simulated read", find_deadline, |network, id| {
            network.read(id, room, &mut |mut bytes| drop(bytes.read_vectored(buffers)))
        })
    }

    #[cold]
    #[inline(never)]
    pub(super) fn send(&self, buffer: &[u8], find_deadline: impl FindDeadline) -> io::Result<usize> {
        self.send_vectored(&[IoSlice::new(buffer)], find_deadline)
    }

    #[cold]
    #[inline(never)]
    pub(super) fn send_vectored(
        &self,
        buffers: &[IoSlice<'_>],
        find_deadline: impl FindDeadline,
    ) -> io::Result<usize> {
        self.drive(Interest::Write, "simulated write", find_deadline, |network, id| {
            network.write(id, buffers)
        })
    }

    pub(super) fn as_fd(&self) -> BorrowedFd<'_> {
        // The number of a socket that is gone may be another socket's by now.
        let fd = self.attempt(|network, id| network.socket(id).map(|_| id.fd())).unwrap_or(-libc::EBADF);
        // SAFETY: the number is below -1, so it is never a descriptor that other code owns: every
        // system call refuses it.
        unsafe { BorrowedFd::borrow_raw(fd) }
    }

    /// Repeats `call` until it does something other than "would block".
    fn drive<T>(
        &self,
        interest: Interest,
        label: &'static str,
        find_deadline: impl FindDeadline,
        mut call: impl FnMut(&mut Network, SocketId) -> Result<T, c_int>,
    ) -> io::Result<T> {
        let limit = find_deadline();
        // As with the kernel's sockets, a write that may not wait neither yields nor unwinds.
        if interest == Interest::Write && limit.is_err() {
            return self.call(call);
        }
        let mut stop = cancel::stop_of_call().filter(|&stop| stop != Stop::TimedOut || limit.is_ok());
        let outcome = loop {
            if let Some(stop) = stop {
                break Err(stop);
            }
            match self.attempt(&mut call) {
                Err(libc::EAGAIN) => {
                    stop = limit.and_then(|until| wait(&[self], interest, label, until)).err()
                }
                outcome => break outcome.map_err(Stop::Errno),
            }
        };
        if outcome.is_ok() {
            park::operation_budget(|| true);
        }
        group::unwind_if_process_ended();
        native(outcome)
    }

    /// Fails with `EBADF` outside the socket's own simulation.
    fn attempt<T>(&self, call: impl FnOnce(&mut Network, SocketId) -> Result<T, c_int>) -> Result<T, c_int> {
        let outcome = SimState::with_current(|_, sim| {
            if sim.run() == self.run {
                sim.with_network(|network| call(network, self.id))
            } else {
                Err(libc::EBADF)
            }
        });
        outcome.unwrap_or(Err(libc::EBADF))
    }

    fn is_ready(&self, interest: Interest) -> bool {
        self.attempt(|network, id| Ok(network.socket(id)?.is_ready(interest))).unwrap_or(true)
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        let _ = self.attempt(|network, id| {
            network.close(id);
            Ok(())
        });
    }
}

impl fmt::Debug for SimSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

/// Waits for the end of one of several connects, at most `until`. Returns which have ended.
pub(super) fn wait_for_connects(sockets: &[&SimSocket], until: Option<Instant>) -> io::Result<Vec<bool>> {
    if !sockets.iter().any(|socket| socket.is_ready(Interest::Write)) {
        // Reaching `until` is no error. `stop_of_call` reports every other reason for which the
        // wait may end.
        let _ = wait(sockets, Interest::Write, "simulated connect", until);
    }
    group::unwind_if_process_ended();
    match cancel::stop_of_call() {
        Some(stop) => Err(stop.into()),
        None => Ok(sockets.iter().map(|socket| socket.is_ready(Interest::Write)).collect()),
    }
}

/// Waits until one of `sockets` may be ready.
fn wait(
    sockets: &[&SimSocket],
    interest: Interest,
    label: &'static str,
    until: Option<Instant>,
) -> Result<(), Stop> {
    let me = fiber::current();
    for socket in sockets {
        let _ =
            socket.attempt(|network, id| network.socket(id).map(|it| it.add_waiter(interest, me.clone())));
    }
    let woken = waiter::wait(label, until);
    for socket in sockets {
        let _ = socket.attempt(|network, id| network.socket(id).map(|it| it.remove_waiter(&me)));
    }
    match woken {
        Woken::Signal => Ok(()),
        Woken::TimedOut => Err(Stop::TimedOut),
        Woken::Cancelled => Err(cancel::stop_of_call().unwrap_or(Stop::TimedOut)),
    }
}

/// Returns how long a lookup takes on the caller's host, and `None` outside a simulation.
pub(super) fn lookup_time() -> Option<Duration> {
    SimState::with_current(|worker, sim| sim.with_network(|it| it.resolver(worker.current_host()).delay))
}

/// Looks a name up among the simulation's hosts, at once. Returns `None` outside a simulation.
pub(super) fn look_up(name: &str) -> Option<io::Result<Vec<SocketAddr>>> {
    SimState::with_current(|_, sim| match sim.with_network(|network| network.look_up(name)) {
        Some(ip) => Ok(vec![SocketAddr::new(ip, 0)]),
        None => Err(io::Error::other(format!("the simulation has no host named {name:?}"))),
    })
}

/// Fails in a simulation, which has no sockets of this kind.
pub(super) fn refuse(kind: &str) -> io::Result<()> {
    SimState::with_current(|_, _| Err(unsupported(kind))).unwrap_or(Ok(()))
}

fn unsupported(kind: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("{kind} sockets are not simulated, only TCP is"))
}
