//! Defines the hooks that send, receive, accept and connect.

use std::ptr;

use libc::{c_int, c_uint, c_void, mmsghdr, msghdr, size_t, sockaddr, socklen_t, ssize_t, timespec};

use crate::engine::scheduler::simulated::files;
use crate::hook::fortify;
use crate::hook::outcome::{Errno, plain};
use crate::hook::self_test::Probe;
#[cfg(feature = "sim-std")]
use crate::hook::simulated;
use crate::hook::socket;
use crate::hook::socket::accept as accepting;
use crate::hook::socket::several;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;
use crate::sys;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("recv", recv as *const ()),
    Symbol::new("recvfrom", recvfrom as *const ()),
    Symbol::new("recvmsg", recvmsg as *const ()),
    Symbol::new("recvmmsg", recvmmsg as *const ()),
    Symbol::new("__recv_chk", __recv_chk as *const ()),
    Symbol::new("__recvfrom_chk", __recvfrom_chk as *const ()),
    Symbol::new("send", send as *const ()),
    Symbol::new("sendto", sendto as *const ()),
    Symbol::new("sendmsg", sendmsg as *const ()),
    Symbol::new("sendmmsg", sendmmsg as *const ()),
    Symbol::new("accept", accept as *const ()),
    Symbol::new("accept4", accept4 as *const ()),
    Symbol::new("connect", connect as *const ()),
];

/// # Safety
/// The conditions of libc's `recv` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn recv(fd: c_int, buffer: *mut c_void, length: size_t, flags: c_int) -> ssize_t {
    // SAFETY: the caller meets this function's conditions; no address is asked for.
    unsafe { recvfrom(fd, buffer, length, flags, ptr::null_mut(), ptr::null_mut()) }
}

/// # Safety
/// The conditions of libc's `recvfrom` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn recvfrom(
    fd: c_int,
    buffer: *mut c_void,
    length: size_t,
    flags: c_int,
    address: *mut sockaddr,
    address_length: *mut socklen_t,
) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::recv(fd, (buffer, length), flags, address_length) };
    }
    if !in_fiber(Probe::Recv) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::recvfrom_raw(fd, buffer, length, flags, address, address_length) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { socket::recvfrom(fd, (buffer, length), flags, (address, address_length)) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `recv` apply; the buffer has `room` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn __recv_chk(
    fd: c_int,
    buffer: *mut c_void,
    length: size_t,
    room: size_t,
    flags: c_int,
) -> ssize_t {
    fortify::check(length, room);
    // SAFETY: the caller meets this function's conditions.
    unsafe { recv(fd, buffer, length, flags) }
}

/// # Safety
/// The conditions of libc's `recvfrom` apply; the buffer has `room` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn __recvfrom_chk(
    fd: c_int,
    buffer: *mut c_void,
    length: size_t,
    room: size_t,
    flags: c_int,
    address: *mut sockaddr,
    address_length: *mut socklen_t,
) -> ssize_t {
    fortify::check(length, room);
    // SAFETY: the caller meets this function's conditions.
    unsafe { recvfrom(fd, buffer, length, flags, address, address_length) }
}

/// # Safety
/// The conditions of libc's `recvmsg` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn recvmsg(fd: c_int, message: *mut msghdr, flags: c_int) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::recvmsg(fd, message, flags) };
    }
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::recvmsg_raw(fd, message, flags) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { socket::recvmsg(fd, message, flags) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `send` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn send(fd: c_int, buffer: *const c_void, length: size_t, flags: c_int) -> ssize_t {
    // SAFETY: the caller meets this function's conditions; no address is given.
    unsafe { sendto(fd, buffer, length, flags, ptr::null(), 0) }
}

/// # Safety
/// The conditions of libc's `sendto` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn sendto(
    fd: c_int,
    buffer: *const c_void,
    length: size_t,
    flags: c_int,
    address: *const sockaddr,
    address_length: socklen_t,
) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::send(fd, (buffer, length), flags) };
    }
    if !in_fiber(Probe::Send) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::sendto_raw(fd, buffer, length, flags, address, address_length) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { socket::sendto(fd, (buffer, length), flags, (address, address_length)) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `sendmsg` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn sendmsg(fd: c_int, message: *const msghdr, flags: c_int) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::sendmsg(fd, message, flags) };
    }
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::sendmsg_raw(fd, message, flags) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { socket::sendmsg(fd, message, flags) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `recvmmsg` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn recvmmsg(
    fd: c_int,
    messages: *mut mmsghdr,
    count: c_uint,
    flags: c_int,
    timeout: *mut timespec,
) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        return simulated::refuse("recvmmsg", "Use recv");
    }
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { several::recvmmsg_raw(fd, (messages, count), flags, timeout) }) as c_int;
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { several::recvmmsg(fd, (messages, count), flags, timeout) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `sendmmsg` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn sendmmsg(fd: c_int, messages: *mut mmsghdr, count: c_uint, flags: c_int) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        return simulated::refuse("sendmmsg", "Use send");
    }
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { several::sendmmsg_raw(fd, (messages, count), flags) }) as c_int;
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { several::sendmmsg(fd, (messages, count), flags) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `accept` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn accept(fd: c_int, address: *mut sockaddr, address_length: *mut socklen_t) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    unsafe { accept4(fd, address, address_length, 0) }
}

/// # Safety
/// The conditions of libc's `accept4` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    fd: c_int,
    address: *mut sockaddr,
    address_length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::connection::accept(fd, address, address_length, flags) };
    }
    let plainly = !in_fiber(Probe::Accept) && (!accepting::do_fibers_accept() || !may_take_turns());
    if plainly {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { files::adopt(plain(sys::accept4_raw(fd, address, address_length, flags)) as c_int) };
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { accepting::accept(fd, (address, address_length), flags) };
    // SAFETY: the descriptor is new.
    unsafe { files::adopt(errno.finish(outcome, libc::EAGAIN)) }
}

/// # Safety
/// The conditions of libc's `connect` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn connect(fd: c_int, address: *const sockaddr, address_length: socklen_t) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::connection::connect(fd, address, address_length) };
    }
    if !in_fiber(Probe::Connect) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::connect_raw(fd, address, address_length) }) as c_int;
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { socket::connect(fd, (address, address_length)) };
    // The kernel returns this error for a connect that outlasts SO_SNDTIMEO.
    errno.finish(outcome, libc::EINPROGRESS)
}

/// Whether a caller whose call is not hooked still takes turns with fibers. A plain thread does. A
/// fiber that has switched its hooks off does not, because it would block its worker in any case.
fn may_take_turns() -> bool {
    !crate::engine::fiber::in_fiber() && !crate::hook::is_off_for_thread()
}
