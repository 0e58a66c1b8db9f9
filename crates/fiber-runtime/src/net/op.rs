//! Socket operations on raw descriptors: try the system call, and park where it would have blocked.
//!
//! The types of [`super`] and the libc symbols of [`crate::hook`] both use these functions. They
//! pass a closure that returns how long the operation may wait. It is called only if the first
//! attempt would block. So an operation that is ready costs one system call, and does not read the
//! clock.

use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use libc::{c_int, c_void, iovec, msghdr, pollfd, sockaddr, socklen_t};

use crate::engine::fiber::{cancel, park};
#[cfg(feature = "hook")]
pub(crate) use crate::engine::reactor::block::stop_of;
pub(crate) use crate::engine::reactor::block::{Stop, check, is_ready, poll, sleep_until, until_ready, wait};
use crate::engine::reactor::{self, Interest, socket_buffer};
use crate::{sys, time};

/// Called before the first wait of an operation: returns its deadline, or why it must not wait.
pub(crate) trait FindDeadline: FnOnce() -> Result<Option<Instant>, Stop> {}

impl<F: FnOnce() -> Result<Option<Instant>, Stop>> FindDeadline for F {}

/// Repeats `attempt` until it does something other than "would block", waiting for `interest` in
/// between.
#[inline]
pub(crate) fn drive(
    fd: RawFd,
    interest: Interest,
    find_deadline: impl FindDeadline,
    attempt: impl FnMut() -> isize,
) -> Result<usize, Stop> {
    drive_from(false, fd, interest, find_deadline, attempt, |_| {})
}

/// Works as [`drive`] for a receive. Waits first if the socket is known to be empty. After success,
/// `room` returns for how many bytes there was room. `attempt` gets `MSG_DONTWAIT`, or no flag
/// where the call does not wait in any case.
#[inline]
pub(crate) fn receive(
    fd: RawFd,
    flags: c_int,
    room: impl FnOnce() -> usize,
    find_deadline: impl FindDeadline,
    mut attempt: impl FnMut(c_int) -> isize,
) -> Result<usize, Stop> {
    const WOULD_BLOCK: isize = -(libc::EAGAIN as isize);

    let socket_buffer = socket_buffer::is_drained(fd, flags);
    let mut has_waited = socket_buffer;
    let attempt = || match attempt(libc::MSG_DONTWAIT) {
        WOULD_BLOCK if std::mem::replace(&mut has_waited, true) && is_shut_down(fd) => {
            // The kernel does not repeat the event, so it is remembered for the next receive, which
            // must end as well.
            reactor::remember_edge(fd);
            match attempt(0) {
                WOULD_BLOCK => 0,
                result => result,
            }
        }
        result => result,
    };
    drive_from(socket_buffer, fd, Interest::Read, find_deadline, attempt, |count| {
        if count > 0 {
            socket_buffer::received(fd, flags, count, room());
        }
    })
}

/// Whether the socket is shut down, so that nothing can arrive any more. After a shutdown, a
/// datagram socket returns no data to a blocking receive, but "would block" to a non-blocking one.
/// That is rare, so this check is made only after a wait that has brought no data.
#[cold]
pub(super) fn is_shut_down(fd: RawFd) -> bool {
    is_any_shut_down(&mut [shutdown_of(fd)])
}

/// Returns the poll entry with which [`is_any_shut_down`] checks a socket.
pub(super) fn shutdown_of(fd: RawFd) -> pollfd {
    pollfd { fd, events: libc::POLLRDHUP, revents: 0 }
}

/// Whether one of several sockets [is shut down](is_shut_down).
pub(super) fn is_any_shut_down(asked: &mut [pollfd]) -> bool {
    poll(asked, Some(Duration::ZERO)).is_ok() && asked.iter().any(|it| it.revents & libc::POLLRDHUP != 0)
}

/// The loop behind [`drive`]. With `wait_first`, the first attempt comes after a wait; `done` is
/// notified of the result before another fiber runs.
#[inline]
fn drive_from(
    wait_first: bool,
    fd: RawFd,
    interest: Interest,
    find_deadline: impl FindDeadline,
    mut attempt: impl FnMut() -> isize,
    done: impl FnOnce(usize),
) -> Result<usize, Stop> {
    let mut find_deadline = Some(find_deadline);
    let mut limit = None;
    if let Some(stop) = cancel::stop_of_call() {
        // A deadline applies only to calls that wait. A polling loop would take the timeout's
        // "would block" for that of the kernel, and never end. Also, by rule R3, a signal handler's
        // write to a non-blocking descriptor must work in a cancelled fiber.
        let may_try = stop == Stop::TimedOut || interest == Interest::Write;
        let waits = !may_try
            || find_deadline.take().is_none_or(|find_deadline| limit.insert(find_deadline()).is_ok());
        if waits {
            // Yields first: the caller may be a loop that only makes libc calls, and these cannot
            // unwind it.
            park::yield_uncancelled();
            return Err(stop);
        }
    }
    if wait_first && let Some(find_deadline) = find_deadline.take() {
        // A call that must not wait makes its attempt at once. A call whose wait has timed out
        // makes it too, because an event may be about to arrive.
        if let Ok(deadline) = *limit.insert(find_deadline()) {
            match wait(fd, interest, deadline) {
                Ok(()) | Err(Stop::TimedOut) => {}
                Err(stop) => return Err(stop),
            }
        }
    }
    loop {
        match check(attempt()) {
            Err(Stop::Errno(libc::EINTR)) => {}
            Err(Stop::Errno(libc::EAGAIN)) => {
                if let Some(find_deadline) = find_deadline.take() {
                    limit = Some(find_deadline());
                }
                wait(fd, interest, limit.unwrap_or(Ok(None))?)?;
            }
            Ok(result) => {
                done(result);
                park::operation_budget(|| match find_deadline.take() {
                    // A write to a non-blocking descriptor does not yield, because the caller may
                    // be a signal handler (rule R3 of the soundness rules).
                    Some(find_deadline) if matches!(interest, Interest::Write) => find_deadline().is_ok(),
                    Some(_) => true,
                    None => interest == Interest::Read || !matches!(limit, Some(Err(_))),
                });
                return Ok(result);
            }
            stop => return stop,
        }
    }
}

/// Calls `recvfrom(2)`, and waits where it would block.
///
/// # Safety
/// The conditions of libc's `recvfrom` apply.
pub(crate) unsafe fn recvfrom(
    fd: RawFd,
    (buffer, length): (*mut c_void, usize),
    flags: c_int,
    (address, address_length): (*mut sockaddr, *mut socklen_t),
    find_deadline: impl FindDeadline,
) -> Result<usize, Stop> {
    receive(
        fd,
        flags,
        || length,
        find_deadline,
        |waiting| {
            // SAFETY: the caller meets this function's conditions.
            unsafe { sys::recvfrom_raw(fd, buffer, length, flags | waiting, address, address_length) }
        },
    )
}

/// Calls `sendto(2)`, and waits where it would block. It may send only a part of the bytes.
///
/// # Safety
/// The conditions of libc's `sendto` apply.
pub(crate) unsafe fn sendto(
    fd: RawFd,
    (buffer, length): (*const c_void, usize),
    flags: c_int,
    (address, address_length): (*const sockaddr, socklen_t),
    find_deadline: impl FindDeadline,
) -> Result<usize, Stop> {
    drive(fd, Interest::Write, find_deadline, || {
        // SAFETY: the caller meets this function's conditions.
        unsafe { sys::sendto_raw(fd, buffer, length, flags | libc::MSG_DONTWAIT, address, address_length) }
    })
}

/// Calls `recvmsg(2)`, and waits where it would block.
///
/// # Safety
/// The conditions of libc's `recvmsg` apply.
pub(crate) unsafe fn recvmsg(
    fd: RawFd,
    message: *mut msghdr,
    flags: c_int,
    find_deadline: impl FindDeadline,
) -> Result<usize, Stop> {
    let room = || {
        // SAFETY: the kernel has accepted the message, so its buffers can be read.
        let buffers = unsafe { std::slice::from_raw_parts((*message).msg_iov, (*message).msg_iovlen) };
        buffers.iter().fold(0, |total: usize, buffer| total.saturating_add(buffer.iov_len))
    };
    // SAFETY: the caller meets this function's conditions.
    receive(fd, flags, room, find_deadline, |waiting| unsafe {
        sys::recvmsg_raw(fd, message, flags | waiting)
    })
}

/// Calls `sendmsg(2)`, and waits where it would block. It may send only a part of the bytes.
///
/// # Safety
/// The conditions of libc's `sendmsg` apply.
pub(crate) unsafe fn sendmsg(
    fd: RawFd,
    message: *const msghdr,
    flags: c_int,
    find_deadline: impl FindDeadline,
) -> Result<usize, Stop> {
    // SAFETY: the caller meets this function's conditions.
    drive(fd, Interest::Write, find_deadline, || unsafe {
        sys::sendmsg_raw(fd, message, flags | libc::MSG_DONTWAIT)
    })
}

/// Returns a message header with buffers, but without an address or control data.
pub(crate) fn plain_message(buffers: *mut iovec, count: usize) -> msghdr {
    // SAFETY: a msghdr of zeros is valid: no address, no buffers, no control data.
    let mut message: msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = buffers;
    message.msg_iovlen = count;
    message
}

/// Whether the error means that the process or the system has run out of descriptors, or of memory
/// for sockets.
pub(crate) fn is_shortage(errno: c_int) -> bool {
    matches!(errno, libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM)
}

/// Accepts a connection by `attempt`, which must not block. A shortage of descriptors or memory is
/// reported only after a pause. Otherwise a loop that retries at once would starve the fibers that
/// could end the shortage by closing a descriptor.
pub(crate) fn accept(
    fd: RawFd,
    find_deadline: impl FindDeadline,
    attempt: impl FnMut() -> isize,
) -> Result<usize, Stop> {
    const PAUSE: Duration = Duration::from_millis(1);

    let outcome = drive(fd, Interest::Read, find_deadline, attempt);
    if let Err(Stop::Errno(errno)) = outcome
        && is_shortage(errno)
    {
        // A fiber that is cancelled meanwhile learns of it from its next call.
        let _ = sleep_until(time::now() + PAUSE);
    }
    outcome
}

/// Connects by `attempt`, which is a `connect(2)` that must not block. If the connect continues in
/// the background, `outcome` is called for its result when `poll(2)` reports its end.
pub(crate) fn connect(
    fd: RawFd,
    find_deadline: impl FindDeadline,
    mut attempt: impl FnMut() -> isize,
    mut outcome: impl FnMut() -> Result<(), Stop>,
) -> Result<(), Stop> {
    /// The pause before a retry if the queue of a Unix socket's listener is full. The kernel has no
    /// event for room in that queue.
    const FULL_QUEUE_NAP: Duration = Duration::from_millis(1);

    if let Some(stop) = cancel::stop_of_call() {
        return Err(stop);
    }
    let mut find_deadline = Some(find_deadline);
    let mut deadline = None;
    loop {
        match check(attempt()) {
            Ok(_) => return Ok(()),
            // EALREADY means that an earlier call has begun the connect. A blocking call waits for
            // its end, too.
            Err(Stop::Errno(errno @ (libc::EINPROGRESS | libc::EALREADY | libc::EINTR | libc::EAGAIN))) => {
                if let Some(find_deadline) = find_deadline.take() {
                    deadline = find_deadline()?;
                }
                if errno != libc::EAGAIN {
                    break;
                }
            }
            Err(stop) => return Err(stop),
        }
        if deadline.is_some_and(|deadline| deadline <= time::now()) {
            return Err(Stop::TimedOut);
        }
        sleep_until(time::now() + FULL_QUEUE_NAP)?;
    }
    loop {
        // Readiness may be reported too early, so the socket is polled again.
        while !is_ready(fd, libc::POLLOUT)? {
            wait(fd, Interest::Write, deadline)?;
        }
        match outcome() {
            // The socket was reported for another entry of its error queue, and the connect goes
            // on.
            Err(Stop::Errno(libc::EALREADY | libc::EINPROGRESS)) => wait(fd, Interest::Write, deadline)?,
            outcome => return outcome,
        }
    }
}

/// Takes the error that a socket holds (`SO_ERROR`), as a result.
pub(crate) fn take_error(fd: RawFd) -> Result<(), Stop> {
    match sys::socket_option(fd, libc::SO_ERROR) {
        Ok(0) => Ok(()),
        Ok(errno) => Err(Stop::Errno(errno)),
        Err(error) => Err(Stop::Errno(error.raw_os_error().unwrap_or(libc::EIO))),
    }
}

#[cfg(test)]
mod tests;
