//! Bytes from one descriptor to another within the kernel: `splice`, `tee`, `sendfile`.
//!
//! The flag `SPLICE_F_NONBLOCK` keeps calls on pipes from blocking. Sockets have only `O_NONBLOCK`
//! for that, which belongs to the user. So the fiber waits until a socket is ready, and then
//! transfers at most as much as the socket can take or give without blocking. A large transfer is
//! sent in parts. A socket is writable when at least a third of its buffer is free, and a part is
//! an eighth of the buffer.
//!
//! If two fibers or threads write to the same socket, or read from it, at the same time, one can
//! find it full or empty although it was ready before. Then its call blocks the worker. The same
//! can happen if the system has no more memory for sockets.
//!
//! `copy_file_range` is between regular files, which are always ready: it is not hooked.

pub(super) mod symbols;

use std::os::fd::RawFd;

use libc::{c_int, c_uint};

use crate::engine::fiber::{cancel, park};
use crate::engine::reactor::Interest;
use crate::hook::backoff;
use crate::hook::socket::{self, CallDeadline};
use crate::hook::stream::anonymous::is_candidate;
use crate::hook::stream::kind::Kind;
use crate::hook::stream::vectors::MOST;
use crate::net::op::{self, Stop};
use crate::sys;

/// How a transfer waits for one of its two descriptors.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// A blocking socket. The fiber waits until it is ready before each call.
    Socket,
    /// A pipe. A flag keeps the call from waiting.
    Pipe,
    /// A file, or a socket with `O_NONBLOCK`, which needs no wait.
    Ready,
}

impl End {
    fn of(fd: RawFd) -> Result<End, Stop> {
        Ok(match Kind::of(fd)? {
            Kind::Socket if socket::must_block(fd).is_ok() => End::Socket,
            Kind::Socket | Kind::Plain => End::Ready,
            Kind::Stream { .. } => End::Pipe,
        })
    }
}

/// Whether [`splice`] and [`sendfile`] handle a transfer between these descriptors. Other transfers
/// are plain calls.
pub(crate) fn is_candidate_pair(from: RawFd, to: RawFd) -> bool {
    is_candidate(from) && is_candidate(to) && backoff::may_yield()
}

/// `splice` or `tee` of `length` bytes by `call`, which takes a length and flags.
pub(crate) fn splice(
    from: RawFd,
    to: RawFd,
    length: usize,
    flags: c_uint,
    call: impl Fn(usize, c_uint) -> isize,
) -> Result<usize, Stop> {
    stop_of_call()?;
    let ends = (End::of(from)?, End::of(to)?);
    let waits = ends != (End::Ready, End::Ready) && length > 0;
    if !waits || is_without_pipe(from, to, ends)? {
        return op::check(call(length, flags));
    }
    let length = length.min(MOST);
    let mut deadlines =
        (CallDeadline::new(from, libc::SO_RCVTIMEO), CallDeadline::new(to, libc::SO_SNDTIMEO));
    let mut moved = 0;
    loop {
        let part = (length - moved).min(part_of(to, ends.1));
        let outcome = make_ready(from, to, ends, &mut deadlines)
            .and_then(|()| op::check(call(part, flags | libc::SPLICE_F_NONBLOCK)));
        match outcome {
            // A short transfer ends the call, because the source has no more data or the target has
            // no more room.
            Ok(count) if count < part => return done(moved + count),
            Ok(count) if moved + count == length || ends.1 != End::Socket => return done(moved + count),
            Ok(count) => moved += count,
            Err(Stop::Errno(libc::EINTR)) => {}
            Err(_) if moved > 0 => return done(moved),
            // The pipe was empty or full.
            Err(Stop::Errno(libc::EAGAIN)) if flags & libc::SPLICE_F_NONBLOCK == 0 => {
                wait_for_pipe(from, to, ends)?;
            }
            Err(stop) => return Err(stop),
        }
    }
}

/// Whether neither descriptor is a pipe, which is an error that the kernel returns at once. The
/// recorded kinds may be outdated, so they are not used.
fn is_without_pipe(from: RawFd, to: RawFd, ends: (End, End)) -> Result<bool, Stop> {
    let is_stream = |fd| Kind::ask(fd).map(|kind| matches!(kind, Kind::Stream { .. }));
    Ok(ends.0 != End::Pipe && ends.1 != End::Pipe && !is_stream(from)? && !is_stream(to)?)
}

/// `sendfile` of `length` bytes by `call`, which takes a length.
pub(crate) fn sendfile(to: RawFd, length: usize, call: impl Fn(usize) -> isize) -> Result<usize, Stop> {
    stop_of_call()?;
    let end = End::of(to)?;
    let waits = match end {
        End::Socket => true,
        End::Pipe => is_for_writing(to)? && socket::must_block(to).is_ok(),
        End::Ready => false,
    };
    if !waits || length == 0 {
        return op::check(call(length));
    }
    let length = length.min(MOST);
    let mut deadline = CallDeadline::new(to, libc::SO_SNDTIMEO);
    let mut moved = 0;
    loop {
        let part = (length - moved).min(part_of(to, end));
        let outcome = until(to, Interest::Write, &mut deadline).and_then(|()| op::check(call(part)));
        match outcome {
            // The call ends at the end of the file. A pipe gets only one part, which is as much as
            // it has room for.
            Ok(count) if count < part || end == End::Pipe => return done(moved + count),
            Ok(count) if moved + count == length => return done(length),
            Ok(count) => moved += count,
            Err(Stop::Errno(libc::EINTR)) => {}
            Err(_) if moved > 0 => return done(moved),
            Err(stop) => return Err(stop),
        }
    }
}

/// Whether the descriptor is open for writing. The reading end of a pipe would never become
/// writable.
fn is_for_writing(fd: RawFd) -> Result<bool, Stop> {
    // SAFETY: F_GETFL reads flags and has no argument.
    let flags = op::check(unsafe { sys::fcntl_raw(fd, libc::F_GETFL, 0) })?;
    Ok(flags as c_int & libc::O_ACCMODE != libc::O_RDONLY)
}

fn stop_of_call() -> Result<(), Stop> {
    match cancel::stop_of_call() {
        Some(stop) => {
            park::yield_uncancelled();
            Err(stop)
        }
        None => Ok(()),
    }
}

/// Counts a transfer that did not wait. After some of them the fiber yields.
fn done(moved: usize) -> Result<usize, Stop> {
    park::operation_budget(|| true);
    Ok(moved)
}

/// How much may go in one call.
fn part_of(to: RawFd, end: End) -> usize {
    match end {
        End::Socket => {
            let buffer = sys::socket_option(to, libc::SO_SNDBUF).unwrap_or(0);
            usize::try_from(buffer / 8).unwrap_or(0).max(1)
        }
        End::Pipe | End::Ready => usize::MAX,
    }
}

/// Waits until the sockets among the two are ready.
fn make_ready(
    from: RawFd,
    to: RawFd,
    ends: (End, End),
    deadlines: &mut (CallDeadline, CallDeadline),
) -> Result<(), Stop> {
    if ends.0 == End::Socket {
        until(from, Interest::Read, &mut deadlines.0)?;
    }
    if ends.1 == End::Socket {
        until(to, Interest::Write, &mut deadlines.1)?;
    }
    Ok(())
}

/// Waits until `fd` is ready.
fn until(fd: RawFd, interest: Interest, deadline: &mut CallDeadline) -> Result<(), Stop> {
    let events = match interest {
        Interest::Read => libc::POLLIN,
        Interest::Write => libc::POLLOUT,
    };
    while !op::is_ready(fd, events)? {
        op::wait(fd, interest, deadline.get()?)?;
    }
    Ok(())
}

/// Waits for the pipe that the call has found empty or full. Fails with `EAGAIN` instead if the
/// target is a non-blocking pipe, or if both are pipes and the source is non-blocking.
fn wait_for_pipe(from: RawFd, to: RawFd, ends: (End, End)) -> Result<(), Stop> {
    let both = ends == (End::Pipe, End::Pipe);
    if both {
        socket::must_block(from)?;
    }
    if ends.1 == End::Pipe {
        socket::must_block(to)?;
    }
    if ends.0 == End::Pipe && !op::is_ready(from, libc::POLLIN)? {
        return op::wait(from, Interest::Read, None);
    }
    if ends.1 == End::Pipe && !op::is_ready(to, libc::POLLOUT)? {
        return op::wait(to, Interest::Write, None);
    }
    if ends.0 == End::Ready || ends.1 == End::Ready {
        // The pipe is ready, so the error came from the other descriptor, which is a socket that
        // the user has made non-blocking.
        return Err(Stop::Errno(libc::EAGAIN));
    }
    // Another reader or writer has changed the pipe meanwhile, so the call is retried after a
    // yield.
    park::yield_uncancelled();
    Ok(())
}

/// Makes the plain system call `splice`.
///
/// # Safety
/// The conditions of libc's `splice` apply.
pub(crate) unsafe fn splice_raw(
    (from, from_offset): (RawFd, *mut libc::loff_t),
    (to, to_offset): (RawFd, *mut libc::loff_t),
    length: usize,
    flags: c_uint,
) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        sys::syscall6(
            libc::SYS_splice,
            from as usize,
            from_offset as usize,
            to as usize,
            to_offset as usize,
            length,
            flags as usize,
        )
    }
}

/// Makes the plain system call `tee`.
pub(crate) fn tee_raw(from: RawFd, to: RawFd, length: usize, flags: c_uint) -> isize {
    // SAFETY: the arguments are plain numbers, and the call touches no memory of this process.
    unsafe { sys::syscall6(libc::SYS_tee, from as usize, to as usize, length, flags as usize, 0, 0) }
}

/// Makes the plain system call `sendfile`.
///
/// # Safety
/// The conditions of libc's `sendfile` apply.
pub(crate) unsafe fn sendfile_raw(to: c_int, from: c_int, offset: *mut libc::off_t, length: usize) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe { sys::syscall6(libc::SYS_sendfile, to as usize, from as usize, offset as usize, length, 0, 0) }
}
