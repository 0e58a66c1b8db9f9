//! Socket calls of a fiber, which behave like those of a blocking socket: `O_NONBLOCK`,
//! `SO_RCVTIMEO` and `SO_SNDTIMEO` decide how long they wait, and a send that has begun continues
//! until everything is sent.

pub(crate) mod accept;
pub(super) mod several;
pub(super) mod symbols;

use std::os::fd::RawFd;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use libc::{c_int, c_void, iovec, linger, msghdr, sockaddr, socklen_t, timeval};

use crate::engine::fiber::cancel::Shield;
use crate::engine::reactor::{Interest, blocking_mode};
use crate::hook::backoff;
use crate::hook::stream::vectors::{self, MOST, Window};
use crate::net::op::{self, Stop};
use crate::{sys, time};

/// Whether a socket of the process was ever set to linger at its end. While none was, `close` does
/// not ask.
static LINGER_IN_USE: AtomicBool = AtomicBool::new(false);

/// Whether a socket of the process was ever set to wait for more than one byte.
static LOW_WATER_IN_USE: AtomicBool = AtomicBool::new(false);

/// The deadline of one call. It is determined when the call first has to wait, and applies to all
/// its waits.
pub(crate) struct CallDeadline {
    fd: RawFd,
    /// `SO_RCVTIMEO` or `SO_SNDTIMEO`.
    option: c_int,
    found: Option<Result<Option<Instant>, Stop>>,
}

impl CallDeadline {
    pub(crate) fn new(fd: RawFd, option: c_int) -> Self {
        Self { fd, option, found: None }
    }

    pub(crate) fn get(&mut self) -> Result<Option<Instant>, Stop> {
        let (fd, option) = (self.fd, self.option);
        let interest = if option == libc::SO_RCVTIMEO { Interest::Read } else { Interest::Write };
        *self.found.get_or_insert_with(|| {
            let timeout = blocking_mode::timeout(fd, interest, || {
                must_block(fd)?;
                // The kernel is asked, because clones and accepted sockets inherit their timeouts,
                // and other processes may have set them.
                Ok(timeout(fd, option))
            })?;
            Ok(timeout.and_then(|timeout| time::now().checked_add(timeout)))
        })
    }
}

/// Fails with `EAGAIN` if the user has set `O_NONBLOCK`.
pub(crate) fn must_block(fd: RawFd) -> Result<(), Stop> {
    if is_nonblocking(fd)? { Err(Stop::Errno(libc::EAGAIN)) } else { Ok(()) }
}

/// Whether the user set `O_NONBLOCK`.
fn is_nonblocking(fd: RawFd) -> Result<bool, Stop> {
    // SAFETY: F_GETFL reads flags and has no argument.
    let flags = op::check(unsafe { sys::fcntl_raw(fd, libc::F_GETFL, 0) })?;
    Ok(flags as c_int & libc::O_NONBLOCK != 0)
}

/// Returns an option of level `SOL_SOCKET`, or `None` if the descriptor is not a socket.
///
/// # Safety
/// The option's value is a `T`, for which any bytes are valid.
unsafe fn option_of<T>(fd: RawFd, option: c_int, mut value: T) -> Option<T> {
    let mut length = size_of::<T>() as socklen_t;
    // SAFETY: value and length live through the call, and the length is the value's.
    let asked = unsafe {
        sys::syscall6(
            libc::SYS_getsockopt,
            fd as usize,
            libc::SOL_SOCKET as usize,
            option as usize,
            &raw mut value as usize,
            &raw mut length as usize,
            0,
        )
    };
    op::check(asked).ok().map(|_| value)
}

/// Records that some socket was set to linger, so that its close may wait for unsent data.
pub(crate) fn linger_is_in_use() {
    // Relaxed: a thread that closes such a socket has already synchronised with the thread that set
    // the option.
    LINGER_IN_USE.store(true, Ordering::Relaxed);
}

/// Closes a lingering socket on a thread of the blocking pool, while the fiber parks. Returns
/// `None` if the caller should close it itself, because the close does not wait or the caller may
/// not yield.
///
/// # Safety
/// The conditions of libc's `close` apply: the caller owns the descriptor.
pub(crate) unsafe fn close_lingering(fd: RawFd) -> Option<Result<usize, Stop>> {
    if !LINGER_IN_USE.load(Ordering::Relaxed) || !crate::hook::is_cooperative() || !backoff::may_yield() {
        return None;
    }
    // SAFETY: the option is a `linger`, which is two numbers.
    let linger = unsafe { option_of(fd, libc::SO_LINGER, linger { l_onoff: 0, l_linger: 0 }) }?;
    if linger.l_onoff == 0 || linger.l_linger == 0 {
        return None;
    }
    // The shield ensures that nothing unwinds through the hook.
    let _shield = Shield::raise();
    // SAFETY: the caller meets this function's conditions.
    Some(op::check(crate::engine::blocking::offload(move || unsafe { sys::close_raw(fd) })))
}

/// Returns a socket's own timeout, or `None` if it has none or is not a socket.
fn timeout(fd: RawFd, option: c_int) -> Option<Duration> {
    // SAFETY: both timeouts are a `timeval`, which is two numbers.
    let value = unsafe { option_of(fd, option, timeval { tv_sec: 0, tv_usec: 0 }) }?;
    let timeout = Duration::from_secs(value.tv_sec.try_into().ok()?)
        + Duration::from_micros(value.tv_usec.try_into().ok()?);
    (!timeout.is_zero()).then_some(timeout)
}

/// Records that some socket was given an `SO_RCVLOWAT`.
pub(crate) fn low_water_is_in_use() {
    // Relaxed: a thread that reads such a socket has already synchronised with the thread that set
    // the option.
    LOW_WATER_IN_USE.store(true, Ordering::Relaxed);
}

/// Waits until a TCP socket has as many bytes as its `SO_RCVLOWAT` says, if there is `room` for
/// them. `poll` respects the option for TCP only. After a time-out the receive takes what is there.
fn await_low_water(fd: RawFd, room: usize, deadline: &mut CallDeadline) -> Result<(), Stop> {
    if !LOW_WATER_IN_USE.load(Ordering::Relaxed) {
        return Ok(());
    }
    let wanted = sys::socket_option(fd, libc::SO_RCVLOWAT).map_or(1, |bytes| bytes as usize);
    let Ok(until) = deadline.get() else { return Ok(()) };
    if wanted <= 1 || wanted > room {
        return Ok(());
    }
    match op::until_ready(fd, Interest::Read, until) {
        Err(Stop::TimedOut) => Ok(()),
        waited => waited,
    }
}

fn is_stream(fd: RawFd) -> bool {
    sys::socket_option(fd, libc::SO_TYPE).is_ok_and(|kind| kind == libc::SOCK_STREAM)
}

/// # Safety
/// The conditions of libc's `recvfrom` apply.
pub(crate) unsafe fn recvfrom(
    fd: RawFd,
    (buffer, length): (*mut c_void, usize),
    flags: c_int,
    address: (*mut sockaddr, *mut socklen_t),
) -> Result<usize, Stop> {
    if flags & (libc::MSG_DONTWAIT | libc::MSG_ERRQUEUE) != 0 {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { sys::recvfrom_raw(fd, buffer, length, flags, address.0, address.1) });
    }
    // The kernel's own limit, so that the loop does not exceed it.
    let length = length.min(MOST);
    let mut deadline = CallDeadline::new(fd, libc::SO_RCVTIMEO);
    await_low_water(fd, length, &mut deadline)?;
    let mut received = 0;
    loop {
        let rest = (buffer.wrapping_byte_add(received), length - received);
        // SAFETY: the caller's guarantee covers the part of the buffer that is not filled yet.
        match unsafe { op::recvfrom(fd, rest, flags, address, || deadline.get()) } {
            Ok(count) if count > 0 && received + count < length && flags & libc::MSG_WAITALL != 0 => {
                match goes_on(fd, flags, &mut deadline) {
                    GoesOn::After => received += count,
                    GoesOn::Anew => {}
                    GoesOn::No => return Ok(received + count),
                }
            }
            Ok(count) => return Ok(received + count),
            Err(_) if received > 0 => return Ok(received),
            Err(stop) => return Err(stop),
        }
    }
}

/// # Safety
/// The conditions of libc's `recvmsg` apply.
pub(crate) unsafe fn recvmsg(fd: RawFd, message: *mut msghdr, flags: c_int) -> Result<usize, Stop> {
    if flags & (libc::MSG_DONTWAIT | libc::MSG_ERRQUEUE) != 0 {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { sys::recvmsg_raw(fd, message, flags) });
    }
    let mut deadline = CallDeadline::new(fd, libc::SO_RCVTIMEO);
    // SAFETY: the caller meets this function's conditions. A message of zeros is valid, too.
    let asked = unsafe { message.as_ref().map_or_else(|| std::mem::zeroed(), |message| *message) };
    // SAFETY: the caller meets this function's conditions.
    let mut received = unsafe { op::recvmsg(fd, message, flags, || deadline.get()) }?;
    if flags & libc::MSG_WAITALL == 0 || received == 0 {
        return Ok(received);
    }
    // SAFETY: the kernel has accepted the message, so its buffers can be read, and it can be
    // written to.
    let (buffers, message) = unsafe { (vectors::buffers((asked.msg_iov, asked.msg_iovlen)), &mut *message) };
    let length = vectors::total(buffers);
    while received < length && message.msg_controllen == 0 {
        let part = match goes_on(fd, flags, &mut deadline) {
            GoesOn::After => Window::after(received, buffers, length - received),
            GoesOn::Anew => Window::after(0, buffers, length),
            GoesOn::No => break,
        };
        let (vectors, count) = part.as_raw();
        // Descriptors that come with the rest go where the caller wants them, and end the wait as
        // they do in the kernel.
        let mut rest = msghdr { msg_iov: vectors.cast_mut(), msg_iovlen: count, ..asked };
        // SAFETY: parts of the caller's buffers, its buffer for control data, and its buffer for
        // the address.
        match unsafe { op::recvmsg(fd, &raw mut rest, flags, || deadline.get()) } {
            Ok(0) | Err(_) => break,
            Ok(count) if flags & libc::MSG_PEEK != 0 => received = received.max(count),
            Ok(count) => received += count,
        }
        message.msg_controllen = rest.msg_controllen;
        message.msg_flags |= rest.msg_flags;
    }
    Ok(received)
}

/// How a receive with `MSG_WAITALL` continues after it has got some of its bytes.
enum GoesOn {
    /// It receives the bytes that follow.
    After,
    /// It starts again from the front, because it only peeks.
    Anew,
    /// It ends with the bytes that it has.
    No,
}

/// Decides how a receive with `MSG_WAITALL` continues, which has got fewer bytes than it wants.
fn goes_on(fd: RawFd, flags: c_int, deadline: &mut CallDeadline) -> GoesOn {
    if flags & libc::MSG_PEEK == 0 {
        return if is_stream(fd) { GoesOn::After } else { GoesOn::No };
    }
    // Only TCP lets a peek wait for all bytes.
    if !sys::socket_option(fd, libc::SO_PROTOCOL).is_ok_and(|protocol| protocol == libc::IPPROTO_TCP) {
        return GoesOn::No;
    }
    // The end of the stream is checked before the wait. An end that arrives after the check causes
    // an edge, which ends the wait.
    match (op::is_ready(fd, libc::POLLRDHUP), deadline.get()) {
        (Ok(false), Ok(deadline)) if op::wait(fd, Interest::Read, deadline).is_ok() => GoesOn::Anew,
        _ => GoesOn::No,
    }
}

/// `readv` by way of `now`, which reads without waiting.
///
/// # Safety
/// The conditions of libc's `readv` apply.
pub(crate) unsafe fn readv(
    fd: RawFd,
    buffers: (*const iovec, usize),
    mut now: impl FnMut() -> isize,
) -> Result<usize, Stop> {
    let mut deadline = CallDeadline::new(fd, libc::SO_RCVTIMEO);
    // SAFETY: this is called only after the kernel has accepted the buffers.
    let room = || vectors::total(unsafe { vectors::buffers(buffers) });
    op::receive(fd, 0, room, || deadline.get(), |_| now())
}

/// `writev` by way of `now`, which begins to write without waiting.
///
/// # Safety
/// The conditions of libc's `writev` apply.
pub(crate) unsafe fn writev(
    fd: RawFd,
    buffers: (*const iovec, usize),
    now: impl FnMut() -> isize,
) -> Result<usize, Stop> {
    let mut deadline = CallDeadline::new(fd, libc::SO_SNDTIMEO);
    let first = op::drive(fd, Interest::Write, || deadline.get(), now)?;
    // SAFETY: the kernel has accepted the buffers; the caller leaves them alone during the call.
    Ok(unsafe { send_rest(fd, vectors::buffers(buffers), first, 0, &mut deadline) })
}

/// # Safety
/// The conditions of libc's `sendto` apply.
pub(crate) unsafe fn sendto(
    fd: RawFd,
    (buffer, length): (*const c_void, usize),
    flags: c_int,
    address: (*const sockaddr, socklen_t),
) -> Result<usize, Stop> {
    if flags & libc::MSG_DONTWAIT != 0 {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { sys::sendto_raw(fd, buffer, length, flags, address.0, address.1) });
    }
    let length = length.min(MOST);
    let (mut flags, mut address) = (flags, address);
    let mut deadline = CallDeadline::new(fd, libc::SO_SNDTIMEO);
    let mut sent = 0;
    loop {
        let rest = (buffer.wrapping_byte_add(sent), length - sent);
        // SAFETY: the caller's guarantee covers the part of the buffer that is not sent yet.
        match unsafe { op::sendto(fd, rest, flags, address, || deadline.get()) } {
            // Only a stream is sent in parts.
            Ok(count) if count > 0 && sent + count < length => {
                sent += count;
                if flags & libc::MSG_FASTOPEN != 0 {
                    (flags, address) = (flags & !libc::MSG_FASTOPEN, (ptr::null(), 0));
                }
            }
            Ok(count) => return Ok(sent + count),
            Err(stop) if has_begun_to_connect(stop, flags) && deadline.get().is_ok() => {
                // SAFETY: the caller meets this function's conditions.
                unsafe { connect(fd, address) }?;
                (flags, address) = (flags & !libc::MSG_FASTOPEN, (ptr::null(), 0));
            }
            Err(_) if sent > 0 => return Ok(sent),
            Err(stop) => return Err(stop),
        }
    }
}

/// Whether a send with `MSG_FASTOPEN` has sent nothing and goes on as a `connect`: the peer has
/// given no cookie yet. The caller waits for that unless the descriptor has `O_NONBLOCK`.
fn has_begun_to_connect(stop: Stop, flags: c_int) -> bool {
    flags & libc::MSG_FASTOPEN != 0 && stop == Stop::Errno(libc::EINPROGRESS)
}

/// # Safety
/// The conditions of libc's `sendmsg` apply.
pub(crate) unsafe fn sendmsg(fd: RawFd, message: *const msghdr, flags: c_int) -> Result<usize, Stop> {
    if flags & libc::MSG_DONTWAIT != 0 {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { sys::sendmsg_raw(fd, message, flags) });
    }
    let mut deadline = CallDeadline::new(fd, libc::SO_SNDTIMEO);
    // SAFETY: the caller meets this function's conditions.
    let mut first = unsafe { op::sendmsg(fd, message, flags, || deadline.get()) };
    let connected = flags & !libc::MSG_FASTOPEN;
    if let Err(stop) = first
        && has_begun_to_connect(stop, flags)
        && deadline.get().is_ok()
    {
        // SAFETY: the caller meets this function's conditions. The kernel accepted the message, so
        // it can be read.
        unsafe {
            connect(fd, ((*message).msg_name.cast(), (*message).msg_namelen))?;
            let message = msghdr { msg_name: ptr::null_mut(), msg_namelen: 0, ..*message };
            first = op::sendmsg(fd, &raw const message, connected, || deadline.get());
        }
    }
    let (first, flags) = (first?, connected);
    // SAFETY: the kernel accepted the message, so its buffers can be read; the caller leaves them
    // alone during the call.
    let buffers = unsafe { vectors::buffers(((*message).msg_iov, (*message).msg_iovlen)) };
    // SAFETY: the caller meets this function's conditions.
    Ok(unsafe { send_rest(fd, buffers, first, flags, &mut deadline) })
}

/// Sends what is left of a stream's buffers after `sent` bytes of them, and returns how much was
/// sent in all. Control data and address went with the first part.
///
/// # Safety
/// The buffers can be read.
pub(crate) unsafe fn send_rest(
    fd: RawFd,
    buffers: &[iovec],
    mut sent: usize,
    flags: c_int,
    deadline: &mut CallDeadline,
) -> usize {
    loop {
        let window = Window::after(sent, buffers, MOST.saturating_sub(sent));
        if window.is_empty() {
            return sent;
        }
        let (vectors, count) = window.as_raw();
        let message = op::plain_message(vectors.cast_mut(), count);
        // SAFETY: each of the window's vectors is a part of a buffer of the caller's.
        match unsafe { op::sendmsg(fd, &raw const message, flags, || deadline.get()) } {
            Ok(count) if count > 0 => sent += count,
            Ok(_) | Err(_) => return sent,
        }
    }
}

/// # Safety
/// The conditions of libc's `connect` apply.
pub(crate) unsafe fn connect(fd: RawFd, address: (*const sockaddr, socklen_t)) -> Result<usize, Stop> {
    // SAFETY: the caller meets this function's conditions.
    let plain = || unsafe { sys::connect_raw(fd, address.0, address.1) };
    let deadline = match CallDeadline::new(fd, libc::SO_SNDTIMEO).get() {
        Err(Stop::Errno(libc::EAGAIN)) => return op::check(plain()),
        deadline => deadline?,
    };
    // `connect` has no flag for not waiting, so the open file is made non-blocking during the call.
    // FIONBIO changes only O_NONBLOCK, whatever other flags another thread sets at that moment.
    let without_waiting = || {
        if let error @ ..0 = set_nonblocking(fd, true) {
            return error;
        }
        let outcome = plain();
        set_nonblocking(fd, false);
        outcome
    };
    // A TCP socket needs a further `connect` that collects the outcome, to be in the same state as
    // after a blocking one. After a failure it can then be connected again, and after a success it
    // cannot.
    let outcome = || match sys::socket_option(fd, libc::SO_PROTOCOL) {
        Ok(libc::IPPROTO_TCP | libc::IPPROTO_MPTCP) => op::check(without_waiting()).map(drop),
        _ => op::take_error(fd),
    };
    op::connect(fd, || Ok(deadline), without_waiting, outcome).map(|()| 0)
}

fn set_nonblocking(fd: RawFd, nonblocking: bool) -> isize {
    let argument = c_int::from(nonblocking);
    // SAFETY: FIONBIO reads one int, which lives through the call.
    unsafe { sys::ioctl_raw(fd, libc::FIONBIO as usize, &raw const argument as usize) }
}
