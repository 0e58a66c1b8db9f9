//! The calls that read from and write to simulated sockets.

use std::io::IoSlice;
use std::slice;

use libc::{c_int, c_void, iovec, msghdr, socklen_t};

use super::descriptor::OpenSocket;
use super::{finish, refuse};
use crate::engine::network::Network;
use crate::engine::network::socket::SocketId;
use crate::engine::reactor::Interest;

/// An array of buffers, and its length.
type Vectors = (*const iovec, usize);

/// # Safety
/// The conditions of libc's `recvfrom` apply.
pub(crate) unsafe fn recv(
    fd: c_int,
    (iov_base, iov_len): (*mut c_void, usize),
    flags: c_int,
    address_length: *mut socklen_t,
) -> isize {
    // SAFETY: the caller meets this function's conditions. TCP reports no address of the sender.
    unsafe {
        if let Some(length) = address_length.as_mut() {
            *length = 0;
        }
        readv(fd, (&iovec { iov_base, iov_len }, 1), flags)
    }
}

/// # Safety
/// The conditions of libc's `recvmsg` apply.
pub(crate) unsafe fn recvmsg(fd: c_int, message: *mut msghdr, flags: c_int) -> isize {
    // SAFETY: the caller meets this function's conditions.
    let Some(message) = (unsafe { message.as_mut() }) else { return finish(|| Err(libc::EFAULT)) };
    message.msg_namelen = 0;
    message.msg_controllen = 0;
    message.msg_flags = 0;
    // SAFETY: the caller meets this function's conditions.
    unsafe { readv(fd, (message.msg_iov, message.msg_iovlen as _), flags) }
}

/// # Safety
/// The conditions of libc's `readv` apply.
pub(crate) unsafe fn readv(fd: c_int, vectors: Vectors, flags: c_int) -> isize {
    let is_peek = flags & libc::MSG_PEEK != 0;
    let read = if is_peek { Network::peek } else { Network::read };
    let step = |network: &mut Network, id, rest: &[iovec]| {
        read(network, id, length_of(rest), &mut |mut bytes| {
            for buffer in rest {
                let part;
                (part, bytes) = bytes.split_at(bytes.len().min(buffer.iov_len));
                // SAFETY: the caller meets this function's conditions. The buffer may be
                // uninitialised, so it is no slice.
                unsafe { buffer.iov_base.cast::<u8>().copy_from(part.as_ptr(), part.len()) };
            }
        })
    };
    let wants_all = flags & libc::MSG_WAITALL != 0 && !is_peek;
    // SAFETY: the caller meets this function's conditions.
    unsafe { transfer(fd, vectors, Interest::Read, flags, wants_all, step) }
}

/// # Safety
/// The conditions of libc's `send` apply.
pub(crate) unsafe fn send(fd: c_int, (buffer, iov_len): (*const c_void, usize), flags: c_int) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe { writev(fd, (&iovec { iov_base: buffer.cast_mut(), iov_len }, 1), flags) }
}

/// # Safety
/// The conditions of libc's `sendmsg` apply.
pub(crate) unsafe fn sendmsg(fd: c_int, message: *const msghdr, flags: c_int) -> isize {
    // SAFETY: the caller meets this function's conditions.
    let Some(message) = (unsafe { message.as_ref() }) else { return finish(|| Err(libc::EFAULT)) };
    // SAFETY: the caller meets this function's conditions.
    unsafe { writev(fd, (message.msg_iov, message.msg_iovlen as _), flags) }
}

/// Writes everything, as a blocking socket of Linux does, unless a timeout or an error comes first.
///
/// # Safety
/// The conditions of libc's `writev` apply.
pub(crate) unsafe fn writev(fd: c_int, vectors: Vectors, flags: c_int) -> isize {
    // SAFETY: the caller meets this function's conditions; `transfer` leaves out empty buffers,
    // which may be null.
    let bytes = |it: &iovec| IoSlice::new(unsafe { slice::from_raw_parts(it.iov_base.cast(), it.iov_len) });
    let step = |network: &mut Network, id, rest: &[iovec]| {
        network.write(id, &rest.iter().map(bytes).collect::<Vec<_>>())
    };
    // SAFETY: the caller meets this function's conditions.
    unsafe { transfer(fd, vectors, Interest::Write, flags, true, step) }
}

/// Answers `sendfile` and `splice` with `EINVAL`. Their callers then use `read` and `write`.
pub(crate) fn decline_copy() -> isize {
    finish(|| Err(libc::EINVAL))
}

/// Calls `step` with the rest of the buffers until it has moved some bytes, or with `wants_all` all
/// of them. After the first byte, an error only ends the call, and the next call reports it.
///
/// # Safety
/// `vectors` points to as many buffers as its length says.
unsafe fn transfer(
    fd: c_int,
    (vectors, count): Vectors,
    interest: Interest,
    flags: c_int,
    wants_all: bool,
    step: impl Fn(&mut Network, SocketId, &[iovec]) -> Result<usize, c_int>,
) -> isize {
    if flags & (libc::MSG_OOB | libc::MSG_ERRQUEUE | libc::MSG_FASTOPEN) != 0 {
        return refuse("recv or send with MSG_OOB, MSG_ERRQUEUE or MSG_FASTOPEN", "Leave the flag out")
            as isize;
    }
    let label = if interest == Interest::Read { "simulated read" } else { "simulated write" };
    finish(|| {
        if count > libc::UIO_MAXIOV as usize {
            return Err(libc::EINVAL);
        }
        // SAFETY: the caller meets this function's conditions.
        let mut rest: Vec<iovec> = (0..count).map(|index| unsafe { vectors.add(index).read() }).collect();
        advance(&mut rest, 0);
        let mut done = 0;
        let outcome = OpenSocket::of(fd)?.drive(label, interest, flags, |network, id| {
            loop {
                let socket = network.socket(id)?;
                if socket.is_connecting() {
                    return Err(libc::EAGAIN);
                }
                if done > 0 && socket.error.is_some() {
                    return Ok(());
                }
                let moved = match step(network, id, &rest) {
                    Err(libc::EAGAIN) if rest.is_empty() => 0,
                    outcome => outcome?,
                };
                done += moved;
                advance(&mut rest, moved);
                if moved == 0 || rest.is_empty() || !wants_all {
                    return Ok(());
                }
            }
        });
        if done > 0 { Ok(done) } else { outcome.map(|()| 0) }
    })
}

fn length_of(buffers: &[iovec]) -> usize {
    buffers.iter().map(|buffer| buffer.iov_len).sum()
}

/// Removes the first `bytes` bytes from `buffers`, and all buffers that are empty then.
fn advance(buffers: &mut Vec<iovec>, mut bytes: usize) {
    buffers.retain_mut(|buffer| {
        let part = bytes.min(buffer.iov_len);
        bytes -= part;
        buffer.iov_base = buffer.iov_base.wrapping_byte_add(part);
        buffer.iov_len -= part;
        buffer.iov_len > 0
    });
}
