//! The descriptors of simulated sockets, and how a call on one waits.
//!
//! Their numbers are far above those of the kernel. So a leaked fiber holds no real descriptor, and
//! a call that bypasses the hooks fails with `EBADF`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use libc::c_int;

use super::{finish, kernel};
use crate::engine::fiber::{self, cancel, foreign, park};
use crate::engine::network::Network;
use crate::engine::network::socket::{Socket, SocketId};
use crate::engine::reactor::{Interest, block};
use crate::engine::scheduler::simulated::SimState;
use crate::engine::waiter::{self, Woken};
use crate::net::op::Stop;
use crate::time;

pub(super) const SYMBOLS: &[*const ()] = &[dup as _];

/// A process uses no number twice, because a socket may outlive its run and change its thread.
/// After the last one, calls fail with `EMFILE`.
const NUMBERS: Range<c_int> = 1_100_000_000..2_000_000_000;

/// After this many non-blocking calls have found nothing at one virtual time, a call takes
/// [`BUSY_PAUSE`]. Otherwise a loop that polls would stop the clock.
const BUSY_CALLS: u32 = 16;
const BUSY_PAUSE: Duration = Duration::from_millis(1);

thread_local! {
    static OPEN: RefCell<BTreeMap<c_int, Rc<OpenSocket>>> = const { RefCell::new(BTreeMap::new()) };
}

/// What the duplicates of a descriptor share. The socket is closed with the last of them.
pub(super) struct OpenSocket {
    id: SocketId,
    pub(super) is_nonblocking: Cell<bool>,
    pub(super) settings: Cell<Settings>,
    /// The time at which a non-blocking call has last found nothing, and the number of such calls
    /// at that time.
    misses: Cell<Option<(Instant, u32)>>,
}

/// The options that the network does not keep. An accepted socket inherits them.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    /// Zero means no timeout, as for `write_timeout`.
    pub(super) read_timeout: Duration,
    pub(super) write_timeout: Duration,
    /// The idle time and the interval that apply once keepalive is on.
    pub(super) keepalive: (Duration, Duration),
    pub(super) is_ipv6: bool,
}

impl Default for Settings {
    /// Returns the defaults of Linux.
    fn default() -> Self {
        let keepalive = (Duration::from_secs(7200), Duration::from_secs(75));
        Settings { read_timeout: Duration::ZERO, write_timeout: Duration::ZERO, keepalive, is_ipv6: false }
    }
}

impl OpenSocket {
    /// Gives a socket its first descriptor. `flags` are those of `socket` and `accept4`.
    pub(super) fn register(id: SocketId, flags: c_int, settings: Settings) -> Result<usize, c_int> {
        let is_nonblocking = Cell::new(flags & libc::SOCK_NONBLOCK != 0);
        Rc::new(OpenSocket { id, is_nonblocking, settings: Cell::new(settings), misses: Cell::new(None) })
            .add_descriptor()
    }

    pub(super) fn of(fd: c_int) -> Result<Rc<Self>, c_int> {
        OPEN.try_with(|open| open.borrow().get(&fd).cloned()).ok().flatten().ok_or(libc::EBADF)
    }

    pub(super) fn add_descriptor(self: Rc<Self>) -> Result<usize, c_int> {
        static NEXT: AtomicI64 = AtomicI64::new(NUMBERS.start as i64);

        // Relaxed: each number is used once, and orders nothing else.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let fd = c_int::try_from(number).ok().filter(|&fd| owns(fd)).ok_or(libc::EMFILE)?;
        OPEN.with_borrow_mut(|open| open.insert(fd, self));
        Ok(fd as usize)
    }

    /// Returns `address` as this socket reports it: an IPv6 socket maps IPv4 to `::ffff:a.b.c.d`.
    pub(super) fn in_own_family(&self, address: SocketAddr) -> SocketAddr {
        match address {
            SocketAddr::V4(it) if self.settings.get().is_ipv6 => (it.ip().to_ipv6_mapped(), it.port()).into(),
            _ => address,
        }
    }

    /// Makes a call that never waits.
    pub(super) fn call<T>(
        &self,
        call: impl FnOnce(&mut Network, SocketId) -> Result<T, c_int>,
    ) -> Result<T, c_int> {
        SimState::with_current(|_, sim| sim.with_network(|network| call(network, self.id)))
            .unwrap_or(Err(libc::EBADF))
    }

    pub(super) fn with_socket<T>(&self, body: impl FnOnce(&mut Socket) -> T) -> Result<T, c_int> {
        self.call(|network, id| network.socket(id).map(body))
    }

    /// Repeats `call` while it fails with `EAGAIN`, as long as the socket's mode, its timeout and
    /// the `flags` of `recv` or `send` allow.
    pub(super) fn drive<T>(
        &self,
        label: &'static str,
        interest: Interest,
        flags: c_int,
        mut call: impl FnMut(&mut Network, SocketId) -> Result<T, c_int>,
    ) -> Result<T, c_int> {
        let may_wait = !self.is_nonblocking.get() && flags & libc::MSG_DONTWAIT == 0;
        let Settings { read_timeout, write_timeout, .. } = self.settings.get();
        let timeout = if interest == Interest::Read { read_timeout } else { write_timeout };
        let deadline = time::now().checked_add(timeout).filter(|_| !timeout.is_zero());
        foreign::wait(label, foreign::Kind::Event, None, || {
            // The budget is charged before the call, so that a loop that ignores errors yields,
            // too.
            park::operation_budget(|| true);
            loop {
                match cancel::stop_of_call() {
                    Some(Stop::Errno(errno)) => return Err(errno),
                    Some(Stop::TimedOut) if may_wait => return Err(libc::EAGAIN),
                    _ => {}
                }
                match self.call(&mut call) {
                    Err(libc::EAGAIN) => {}
                    outcome => return outcome,
                }
                if !may_wait {
                    self.note_miss();
                    return Err(libc::EAGAIN);
                }
                // A packet without latency has arrived since the call.
                if self.with_socket(|socket| socket.is_ready(interest))? {
                    continue;
                }
                if deadline.is_some_and(|deadline| deadline <= time::now()) {
                    return Err(libc::EAGAIN);
                }
                wait(&[(self, interest)], label, deadline);
            }
        })
    }

    /// Counts a non-blocking call that has found nothing: see [`BUSY_CALLS`].
    pub(super) fn note_miss(&self) {
        let now = time::now();
        let count = self.misses.get().filter(|(time, _)| *time == now).map_or(1, |(_, count)| count + 1);
        self.misses.set(Some((now, count)));
        if count > BUSY_CALLS {
            // The next call reports a cancellation.
            let _ = block::sleep_until(now + BUSY_PAUSE);
        }
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        SimState::with_current(|_, sim| sim.with_network(|network| network.close(self.id)));
    }
}

/// Waits until a socket may be ready, the deadline passes, or the fiber is cancelled.
pub(super) fn wait(wanted: &[(&OpenSocket, Interest)], label: &'static str, deadline: Option<Instant>) {
    let me = fiber::current();
    // The caller's next attempt reports a socket that is gone.
    for (open, interest) in wanted {
        let _ = open.call(|network, id| {
            // Keepalive starts here and not in `setsockopt`, because programs set its times after
            // they have turned it on.
            network.start_keepalive(id);
            network.socket(id).map(|socket| socket.add_waiter(*interest, me.clone()))
        });
    }
    let _: Woken = waiter::wait(label, deadline);
    for (open, _) in wanted {
        let _ = open.with_socket(|socket| socket.remove_waiter(&me));
    }
}

/// Whether `fd` is the number of a simulated socket, open or not.
#[inline]
pub(crate) fn owns(fd: c_int) -> bool {
    NUMBERS.contains(&fd)
}

pub(crate) fn close(fd: c_int) -> c_int {
    finish(|| {
        OPEN.try_with(|open| open.borrow_mut().remove(&fd)).ok().flatten().map(|_| 0).ok_or(libc::EBADF)
    })
}

pub(super) fn forget_all() {
    drop(OPEN.take());
}

#[unsafe(no_mangle)]
extern "C" fn dup(fd: c_int) -> c_int {
    if owns(fd) {
        return finish(|| OpenSocket::of(fd)?.add_descriptor());
    }
    // SAFETY: the call has no pointer.
    unsafe { kernel(libc::SYS_dup, [fd as usize]) as c_int }
}
