//! `read`, `write` and their vectored forms of a fiber: on sockets the calls of
//! [`crate::hook::socket`], and on what can be waited for but has no flags word in its calls
//! (pipes, and files without a name: eventfd, timerfd, inotify, ...) `preadv2` and `pwritev2` with
//! `RWF_NOWAIT`. One system call if the operation is ready.
//!
//! [`Kind`] says what kind of file a descriptor is. It may be wrong about one that was closed
//! without the hooks. A socket call then fails with `ENOTSOCK`, and the kernel is asked again. The
//! calls for streams also work on sockets and files, except that a read of a file may be short if
//! not all of the file is in memory.

use std::os::fd::RawFd;
use std::ptr;

use libc::{c_int, c_void, iovec};

use crate::engine::reactor::{Interest, blocking_mode};
use crate::hook::socket;
use crate::hook::stream::kind::Kind;
use crate::hook::stream::vectors::{self, MOST, Window};
use crate::net::op::{self, Stop};
use crate::sys;

/// The kernel takes no more buffers than this in one call (`UIO_MAXIOV`). A call with more is left
/// to the kernel, which refuses it.
const MAX_BUFFERS: usize = 1024;

/// A pipe with any room has room for this much (`PIPE_BUF`), and takes it in one piece.
const PIPE_ROOM: usize = 4096;

/// Standard input, output and error stay plain: `println!` holds a lock that knows its owner by
/// thread, and a fiber that switched inside would let the next one in.
pub(crate) fn is_candidate(fd: RawFd) -> bool {
    fd > 2
}

/// Works as [`is_candidate`], for as many buffers as the kernel takes.
pub(crate) fn is_suitable_count(fd: RawFd, count: usize) -> bool {
    is_candidate(fd) && (1..=MAX_BUFFERS).contains(&count)
}

/// Works as [`is_candidate`], and also requires a length that the kernel accepts. A length of zero
/// passes, because it may be an empty datagram.
pub(crate) fn is_suitable_length(fd: RawFd, length: usize) -> bool {
    is_candidate(fd) && isize::try_from(length).is_ok()
}

/// # Safety
/// The conditions of libc's `read` apply.
pub(crate) unsafe fn read(fd: RawFd, (buffer, length): (*mut c_void, usize)) -> Result<usize, Stop> {
    let mut kind = Kind::of(fd)?;
    if kind == Kind::Socket {
        // SAFETY: the caller meets this function's conditions.
        match unsafe { socket::recvfrom(fd, (buffer, length), 0, (ptr::null_mut(), ptr::null_mut())) } {
            Err(Stop::Errno(libc::ENOTSOCK)) => kind = Kind::ask(fd)?,
            outcome => return outcome,
        }
    }
    // SAFETY: the caller meets this function's conditions.
    let plain = || unsafe { sys::read_raw(fd, buffer, length) };
    if kind == Kind::Plain {
        return op::check(plain());
    }
    let vector = iovec { iov_base: buffer, iov_len: length };
    let knows = !matches!(kind, Kind::Stream { coarse_read: true, .. });
    // SAFETY: the caller's guarantee covers the buffer, which is the only vector.
    read_stream(fd, knows, || unsafe { read_now(fd, (&raw const vector, 1)) }, plain)
}

/// # Safety
/// The conditions of libc's `readv` apply.
pub(crate) unsafe fn readv(fd: RawFd, buffers: (*const iovec, usize)) -> Result<usize, Stop> {
    // SAFETY: the caller meets this function's conditions.
    let plain = || unsafe { sys::readv_raw(fd, buffers.0, buffers.1 as c_int) };
    // SAFETY: the caller meets this function's conditions.
    let now = || unsafe { read_now(fd, buffers) };
    match Kind::of(fd)? {
        Kind::Plain => op::check(plain()),
        // SAFETY: the caller meets this function's conditions.
        Kind::Socket => match unsafe { socket::readv(fd, buffers, now) } {
            // Before Linux 6.5, sockets do not support `RWF_NOWAIT`.
            Err(Stop::Errno(libc::EOPNOTSUPP)) => {
                // SAFETY: the caller meets this function's conditions; the kernel has looked at
                // them.
                if vectors::total(unsafe { vectors::buffers(buffers) }) == 0 {
                    // `readv` returns at once for empty buffers, whereas `recvmsg` would wait.
                    return Ok(0);
                }
                let mut message = op::plain_message(buffers.0.cast_mut(), buffers.1);
                // SAFETY: the caller meets this function's conditions.
                unsafe { socket::recvmsg(fd, &raw mut message, 0) }
            }
            outcome => outcome,
        },
        // `RWF_NOWAIT` is tried even if the file is known to lack it, so that the kernel validates
        // the vectors before this code reads them.
        Kind::Stream { .. } => read_stream(fd, true, now, plain),
    }
}

/// # Safety
/// The conditions of libc's `write` apply.
pub(crate) unsafe fn write(fd: RawFd, (buffer, length): (*const c_void, usize)) -> Result<usize, Stop> {
    let mut kind = Kind::of(fd)?;
    if kind == Kind::Socket {
        // SAFETY: the caller meets this function's conditions.
        match unsafe { socket::sendto(fd, (buffer, length), 0, (ptr::null(), 0)) } {
            Err(Stop::Errno(libc::ENOTSOCK)) => kind = Kind::ask(fd)?,
            outcome => return outcome,
        }
    }
    // A write of no bytes to a stream never waits, and some streams refuse it, so it is a plain
    // call.
    if kind == Kind::Plain || length == 0 {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { sys::write_raw(fd, buffer, length) });
    }
    let vector = iovec { iov_base: buffer.cast_mut(), iov_len: length };
    let knows = !matches!(kind, Kind::Stream { coarse_write: true, .. });
    // SAFETY: the caller's guarantee covers the buffer, which is the only vector.
    unsafe { write_stream(fd, knows, (&raw const vector, 1)) }
}

/// # Safety
/// The conditions of libc's `writev` apply.
pub(crate) unsafe fn writev(fd: RawFd, buffers: (*const iovec, usize)) -> Result<usize, Stop> {
    match Kind::of(fd)? {
        // SAFETY: the caller meets this function's conditions.
        Kind::Plain => return op::check(unsafe { sys::writev_raw(fd, buffers.0, buffers.1 as c_int) }),
        Kind::Socket => {
            // SAFETY: the caller meets this function's conditions.
            match unsafe { socket::writev(fd, buffers, || write_now(fd, buffers)) } {
                // Sockets lack `RWF_NOWAIT` before Linux 6.5. `writev` with only empty buffers
                // sends no datagram, whereas `sendmsg` would.
                Err(Stop::Errno(libc::EOPNOTSUPP)) => {
                    // SAFETY: the caller meets this function's conditions; the kernel has looked at
                    // them.
                    if vectors::total(unsafe { vectors::buffers(buffers) }) == 0 {
                        return Ok(0);
                    }
                    let message = op::plain_message(buffers.0.cast_mut(), buffers.1);
                    // SAFETY: the caller meets this function's conditions.
                    return unsafe { socket::sendmsg(fd, &raw const message, 0) };
                }
                outcome => return outcome,
            }
        }
        Kind::Stream { .. } => {}
    }
    // SAFETY: the caller meets this function's conditions. As in `readv`, the kernel looks at the
    // vectors first.
    unsafe { write_stream(fd, true, buffers) }
}

/// Reads with `now`, or with `plain` if the file does not support reading without waiting.
fn read_stream(
    fd: RawFd,
    knows: bool,
    now: impl Fn() -> isize,
    plain: impl Fn() -> isize,
) -> Result<usize, Stop> {
    if knows {
        match op::drive(fd, Interest::Read, find_deadline(fd, Interest::Read), now) {
            Err(Stop::Errno(libc::EOPNOTSUPP)) => Kind::found_coarse(fd, Interest::Read),
            Err(Stop::Errno(libc::EPERM)) => return op::check(plain()),
            outcome => return outcome,
        }
    }
    when_ready(fd, Interest::Read, plain)
}

/// Writes until everything is written, as a blocking pipe does. Each call writes as much as the
/// file has room for, so a write of up to `PIPE_BUF` bytes stays atomic.
///
/// # Safety
/// The conditions of libc's `writev` apply. If `knows` is false, which means that the file cannot
/// write without waiting, the vectors must be readable.
unsafe fn write_stream(fd: RawFd, mut knows: bool, whole: (*const iovec, usize)) -> Result<usize, Stop> {
    let mut written = 0;
    loop {
        let rest;
        let part = if written == 0 {
            whole
        } else {
            // SAFETY: the caller meets this function's conditions; the kernel has accepted the
            // buffers.
            rest = Window::after(written, unsafe { vectors::buffers(whole) }, MOST - written);
            rest.as_raw()
        };
        let (asked, outcome) = if knows {
            // SAFETY: the caller's guarantee covers the part that is not written yet.
            (
                0,
                op::drive(fd, Interest::Write, find_deadline(fd, Interest::Write), || unsafe {
                    write_now(fd, part)
                }),
            )
        } else {
            // SAFETY: the caller meets this function's conditions, or the kernel has accepted them
            // when it was asked before.
            unsafe { write_piece(fd, part) }
        };
        match outcome {
            Err(Stop::Errno(libc::EOPNOTSUPP)) if knows => {
                Kind::found_coarse(fd, Interest::Write);
                knows = false;
                continue;
            }
            // If the file took less than it had room for, it takes no more.
            Ok(count) if count == 0 || count < asked => return Ok(written + count),
            Ok(count) => written += count,
            Err(_) if written > 0 => return Ok(written),
            Err(stop) => return Err(stop),
        }
        // SAFETY: the kernel has accepted the buffers.
        if written >= vectors::total(unsafe { vectors::buffers(whole) }) {
            return Ok(written);
        }
    }
}

/// Writes as much as a ready pipe has room for, with a plain call. Returns the number of bytes that
/// were offered, and the result of the call.
///
/// # Safety
/// The conditions of libc's `writev` apply, and the vectors can be read.
unsafe fn write_piece(fd: RawFd, part: (*const iovec, usize)) -> (usize, Result<usize, Stop>) {
    // SAFETY: the caller meets this function's conditions.
    let buffers = unsafe { vectors::buffers(part) };
    let piece = Window::after(0, buffers, PIPE_ROOM);
    // The write is split only if it would otherwise block.
    let fits = vectors::total(buffers) <= PIPE_ROOM || socket::must_block(fd).is_err();
    let (vectors, count) = if fits { part } else { piece.as_raw() };
    // SAFETY: the caller meets this function's conditions, or the window has written them.
    let asked = vectors::total(unsafe { vectors::buffers((vectors, count)) });
    let plain = || {
        // SAFETY: the caller meets this function's conditions.
        if unsafe { is_too_much(fd, buffers) } {
            return -(libc::EAGAIN as isize);
        }
        // SAFETY: the caller's guarantee covers a part of the buffers.
        unsafe { sys::writev_raw(fd, vectors, count as c_int) }
    };
    (asked, when_ready(fd, Interest::Write, plain))
}

/// Whether the buffers hold a number for which an eventfd has no room. An eventfd reports that it
/// is writable as soon as it has room for 1, and then blocks a larger write. The check reads the
/// counter from `/proc`, so it is made only for numbers far larger than programs count up to.
///
/// # Safety
/// The buffers can be read.
#[cold]
unsafe fn is_too_much(fd: RawFd, buffers: &[iovec]) -> bool {
    const PREFIX: &str = "eventfd-count:";

    let [buffer] = buffers else { return false };
    if buffer.iov_len != size_of::<u64>() || buffer.iov_base.is_null() {
        return false;
    }
    // SAFETY: the buffer has eight bytes.
    let number = unsafe { buffer.iov_base.cast::<u64>().read_unaligned() };
    if number <= u64::from(u32::MAX) || number == u64::MAX {
        return false;
    }
    let state = std::fs::read_to_string(format!("/proc/self/fdinfo/{fd}")).unwrap_or_default();
    let count = state.lines().find_map(|line| line.strip_prefix(PREFIX));
    let count = count.and_then(|count| u64::from_str_radix(count.trim(), 16).ok());
    count.is_some_and(|count| u64::MAX - count <= number)
}

/// Makes a `plain` call once the file is ready. Two fibers or threads that read the same file may
/// both find it ready, and the second then blocks. So this is only for files that cannot be used
/// without waiting in any other way.
fn when_ready(fd: RawFd, interest: Interest, plain: impl Fn() -> isize) -> Result<usize, Stop> {
    let events = match interest {
        Interest::Read => libc::POLLIN,
        Interest::Write => libc::POLLOUT,
    };
    let outcome = op::drive(fd, interest, find_deadline(fd, interest), || match op::is_ready(fd, events) {
        Ok(false) => -(libc::EAGAIN as isize),
        Ok(true) | Err(_) => plain(),
    });
    match outcome {
        // epoll does not support this kind of file, so the reactor cannot wait for it.
        Err(Stop::Errno(libc::EPERM)) => op::check(plain()),
        outcome => outcome,
    }
}

/// Returns no deadline, because these files have no timeouts. Fails if the user has set
/// `O_NONBLOCK`.
fn find_deadline(fd: RawFd, interest: Interest) -> impl op::FindDeadline {
    move || blocking_mode::timeout(fd, interest, || socket::must_block(fd).map(|()| None)).map(|_| None)
}

/// Calls `preadv2` without waiting. The offset -1, in both of its halves, selects the file's
/// current position.
///
/// # Safety
/// The conditions of libc's `readv` apply.
unsafe fn read_now(fd: RawFd, buffers: (*const iovec, usize)) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe { call_now(libc::SYS_preadv2, fd, buffers) }
}

/// Works as [`read_now`], for writing.
///
/// # Safety
/// The conditions of libc's `writev` apply.
unsafe fn write_now(fd: RawFd, buffers: (*const iovec, usize)) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe { call_now(libc::SYS_pwritev2, fd, buffers) }
}

/// # Safety
/// As for the system call of that number, which is one of the two above.
unsafe fn call_now(number: libc::c_long, fd: RawFd, (vectors, count): (*const iovec, usize)) -> isize {
    let (fd, everywhere, flags) = (fd as usize, usize::MAX, libc::RWF_NOWAIT as usize);
    // SAFETY: the caller meets this function's conditions.
    let result = unsafe { sys::syscall6(number, fd, vectors as usize, count, everywhere, everywhere, flags) };
    // Emulators and sandboxes may lack the whole call, which is treated like a lack of the flag.
    if result == -(libc::ENOSYS as isize) { -(libc::EOPNOTSUPP as isize) } else { result }
}
