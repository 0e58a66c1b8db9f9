//! `accept` in a fiber, and in threads that may share its listener.
//!
//! A blocking descriptor has no `accept` that does not wait. So the caller asks whether a
//! connection is there, and then takes it. If another took it in between, the call would block the
//! worker. Callers of one listener therefore take turns:
//!
//! ```text
//!   take the listener's turn     another caller keeps it for long: sleep, and try again
//!   poll: a connection?          no: give the turn back, park until there is one
//!   accept4                      returns at once
//!   give the turn back
//! ```
//! Another *process* that accepts from the same listener takes no turns. If it is faster, `accept4`
//! blocks until the next connection, with the turn taken. Other listeners have turns of their own,
//! and callers that sleep use no processor meanwhile.

use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libc::{c_int, sockaddr, socklen_t};

use crate::hook::socket::{CallDeadline, must_block};
use crate::net::op::{self, Stop};
use crate::{sys, time};

/// The number of turns over which listeners are spread.
const TURNS: usize = 64;
/// How often a caller checks for its turn before it sleeps. Half of these checks yield the
/// processor.
const LOOKS: u32 = 128;
/// How long a caller sleeps before it checks for its turn again.
const BACK_OFF: Duration = Duration::from_millis(1);

static TAKEN: [AtomicBool; TURNS] = [const { AtomicBool::new(false) }; TURNS];

/// Whether a fiber has ever accepted through its hook: from then on threads take turns as well.
static FIBERS_ACCEPT: AtomicBool = AtomicBool::new(false);

pub(crate) fn do_fibers_accept() -> bool {
    // Relaxed: a thread that misses the first store accepts as it did before.
    FIBERS_ACCEPT.load(Ordering::Relaxed)
}

/// Frees all turns in a forked child, where no other thread accepts, whatever the parent's threads
/// were doing.
pub(crate) fn forget() {
    TAKEN.iter().for_each(|taken| taken.store(false, Ordering::Relaxed));
    FIBERS_ACCEPT.store(false, Ordering::Relaxed);
}

/// The right to take a connection from a listener, until it is dropped.
struct Turn(&'static AtomicBool);

impl Turn {
    /// Takes the turn of a listener. Returns `None` if another caller holds it for longer than a
    /// non-blocking call would take.
    fn take(listener: u64) -> Option<Turn> {
        let taken = &TAKEN[(listener.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58) as usize];
        for look in 0..LOOKS {
            // Acquire pairs with the Release in `drop`, so this caller sees that the previous
            // holder has taken its connections.
            if taken.compare_exchange(false, true, Ordering::Acquire, Ordering::Relaxed).is_ok() {
                return Some(Turn(taken));
            }
            if look < LOOKS / 2 {
                std::hint::spin_loop();
            } else {
                sys::sched_yield();
            }
        }
        None
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// The inode of the listener's file, which duplicates of the descriptor share.
fn inode(fd: RawFd) -> Result<u64, Stop> {
    let mut status = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: the kernel fills in a `stat`, which has the same layout as libc's.
    op::check(unsafe {
        sys::syscall6(libc::SYS_fstat, fd as usize, ptr::from_mut(&mut status) as usize, 0, 0, 0, 0)
    })?;
    // SAFETY: the call succeeded, so the status is filled in.
    Ok(unsafe { status.assume_init() }.st_ino)
}

/// Fails if the descriptor does not listen. Such a descriptor never becomes ready, whereas the
/// plain call would fail at once.
fn must_listen(fd: RawFd) -> Result<(), Stop> {
    let ask = |option| sys::socket_option(fd, option).map_err(op::stop_of);
    if ask(libc::SO_ACCEPTCONN)? != 0 {
        return Ok(());
    }
    match (ask(libc::SO_DOMAIN)?, ask(libc::SO_TYPE)?) {
        (libc::AF_INET | libc::AF_INET6 | libc::AF_UNIX, libc::SOCK_STREAM | libc::SOCK_SEQPACKET) => {
            Err(Stop::Errno(libc::EINVAL))
        }
        (libc::AF_INET | libc::AF_INET6 | libc::AF_UNIX, _) => Err(Stop::Errno(libc::EOPNOTSUPP)),
        // Some families (Bluetooth) never say that they listen.
        _ => Ok(()),
    }
}

/// Accepts a connection in a fiber, or in a thread that may share its listener with one.
///
/// # Safety
/// The conditions of libc's `accept4` apply.
pub(crate) unsafe fn accept(
    fd: RawFd,
    (address, address_length): (*mut sockaddr, *mut socklen_t),
    flags: c_int,
) -> Result<usize, Stop> {
    /// This error means that another caller has the listener's turn. `accept4` itself never returns
    /// it.
    const TURN_IS_TAKEN: c_int = libc::EBUSY;

    // SAFETY: the caller meets this function's conditions.
    let take = || unsafe { sys::accept4_raw(fd, address, address_length, flags) };
    if flags & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) != 0 {
        // The kernel refuses this call at once, so it cannot block.
        return op::check(take());
    }
    if !do_fibers_accept() {
        FIBERS_ACCEPT.store(true, Ordering::Relaxed);
    }
    let listener = inode(fd)?;
    let mut deadline = CallDeadline::new(fd, libc::SO_RCVTIMEO);
    loop {
        let find_deadline = || must_listen(fd).and_then(|()| deadline.get());
        let outcome = op::accept(fd, find_deadline, || {
            let Some(_turn) = Turn::take(listener) else { return -(TURN_IS_TAKEN as isize) };
            match op::is_ready(fd, libc::POLLIN) {
                Ok(true) => take(),
                Ok(false) | Err(Stop::TimedOut) => -(libc::EAGAIN as isize),
                Err(Stop::Errno(errno)) => -(errno as isize),
            }
        });
        if outcome != Err(Stop::Errno(TURN_IS_TAKEN)) {
            return outcome;
        }
        if must_block(fd).is_err() {
            // On a non-blocking listener, the call returns at once with or without a turn.
            // Returning EAGAIN for lack of a turn would make the caller wait for the next
            // connection, although one is already waiting.
            return op::accept(fd, || Err(Stop::Errno(libc::EAGAIN)), take);
        }
        if deadline.get()?.is_some_and(|deadline| deadline <= time::now()) {
            return Err(Stop::TimedOut);
        }
        op::sleep_until(time::now() + BACK_OFF)?;
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;
    use std::time::Duration;

    use super::{FIBERS_ACCEPT, Ordering, Turn, inode};
    use crate::{Runtime, spawn_local, time};

    /// A listener of another test may share the turn, and hold it.
    fn await_turn(listener: &TcpListener) -> Turn {
        let listener = inode(listener.as_raw_fd()).unwrap();
        std::iter::repeat_with(|| Turn::take(listener)).flatten().next().unwrap()
    }

    #[test]
    fn a_listener_that_does_not_block_gives_its_connection_without_a_turn() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _turn = await_turn(&listener);
        crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
            listener.accept().unwrap();
            assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        });
    }

    #[test]
    fn a_caller_that_blocks_with_its_turn_holds_up_no_other_listener_and_no_worker() {
        FIBERS_ACCEPT.store(true, Ordering::Relaxed);
        let listeners: Vec<TcpListener> = (0..4).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let _clients: Vec<_> = listeners
            .iter()
            .map(|listener| TcpStream::connect(listener.local_addr().unwrap()).unwrap())
            .collect();
        let blocked = &listeners[0];
        let turn = await_turn(blocked);
        // Few listeners share a turn, so one of three others is free.
        let free =
            listeners[1..].iter().find(|listener| Turn::take(inode(listener.as_raw_fd()).unwrap()).is_some());
        free.expect("listeners have turns of their own").accept().unwrap();
        crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
            let listener = blocked.try_clone().unwrap();
            let accepting = spawn_local(move || listener.accept().map(drop));
            // The fiber checks for its turn from time to time, and sleeps in between.
            time::sleep(Duration::from_millis(5));
            assert!(!accepting.is_finished());
            drop(turn);
            accepting.join().unwrap().unwrap();
        });
    }
}
