//! Hooks the calls that close or change a descriptor. They act in plain threads, too, because
//! fibers may be waiting for that descriptor.

use std::os::fd::RawFd;
use std::ptr;

use libc::{c_int, c_void, linger, socklen_t};

use crate::engine::reactor::{self, blocking_mode};
use crate::engine::scheduler::simulated::files;
use crate::hook::lock;
use crate::hook::outcome::{Errno, plain};
use crate::hook::self_test::Probe;
#[cfg(feature = "sim-std")]
use crate::hook::simulated;
use crate::hook::socket;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;
use crate::sys;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("close", close as *const ()),
    Symbol::new("dup2", dup2 as *const ()),
    Symbol::new("dup3", dup3 as *const ()),
    Symbol::new("setsockopt", setsockopt as *const ()),
    Symbol::new("fcntl", fcntl as *const ()),
    Symbol::new("fcntl64", fcntl64 as *const ()),
    Symbol::new("ioctl", ioctl as *const ()),
];

/// # Safety
/// The conditions of libc's `close` apply: the caller owns the descriptor.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn close(fd: c_int) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        return simulated::descriptor::close(fd);
    }
    if fd >= 0 {
        // Plain threads do this, too, because fibers may wait for a descriptor that a thread
        // closes.
        reactor::closing(fd as RawFd);
    }
    if files::closing(fd) {
        // A simulation has already closed this descriptor. The kernel has given the number to
        // another file only if the process had no lower one left, and then this call is more likely
        // for that file.
        // SAFETY: the caller meets this function's conditions.
        unsafe { sys::close_raw(fd) };
        return 0;
    }
    Probe::Close.arrived();
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    if let Some(closed) = unsafe { socket::close_lingering(fd) } {
        return errno.finish(closed, 0);
    }
    // SAFETY: the caller meets this function's conditions.
    plain(unsafe { sys::close_raw(fd) }) as c_int
}

/// # Safety
/// The conditions of libc's `dup2` apply: the caller owns `new`, whose file is closed.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn dup2(old: c_int, new: c_int) -> c_int {
    if old == new {
        // Nothing is closed; the call only says whether the descriptor is open.
        // SAFETY: F_GETFD reads flags and has no argument.
        let open = plain(unsafe { sys::fcntl_raw(old, libc::F_GETFD, 0) });
        return if open < 0 { -1 } else { new };
    }
    // SAFETY: the caller meets this function's conditions.
    unsafe { dup3(old, new, 0) }
}

/// # Safety
/// The conditions of libc's `dup3` apply: the caller owns `new`, whose file is closed.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn dup3(old: c_int, new: c_int, flags: c_int) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(old) || simulated::owns(new) {
        return simulated::refuse("dup2 or dup3 on a socket", "Use dup");
    }
    // Fibers may wait for the file that is replaced, so they are woken as by `close`. If the call
    // fails, that file stays.
    let is_foreign = files::is_foreign(new);
    if new >= 0 && is_replaced(old, new, flags) {
        reactor::closing(new as RawFd);
        files::closing(new);
    }
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { sys::dup3_raw(old, new, flags) };
    if outcome >= 0 && !is_foreign {
        files::adopt_in_place(new);
    }
    plain(outcome) as c_int
}

/// Whether `dup3` gets as far as closing `new`.
fn is_replaced(old: c_int, new: c_int, flags: c_int) -> bool {
    // SAFETY: F_GETFD reads flags and has no argument.
    old != new && flags & !libc::O_CLOEXEC == 0 && unsafe { sys::fcntl_raw(old, libc::F_GETFD, 0) } >= 0
}

/// The options that set a socket's timeouts. The last two, `SO_RCVTIMEO_NEW` and `SO_SNDTIMEO_NEW`,
/// have 64 bits on any machine.
const TIMEOUTS: [c_int; 4] = [libc::SO_RCVTIMEO, libc::SO_SNDTIMEO, 66, 67];

/// # Safety
/// The conditions of libc's `setsockopt` apply.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn setsockopt(
    fd: c_int,
    level: c_int,
    option: c_int,
    value: *const c_void,
    length: socklen_t,
) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::options::set(fd, (level, option), value, length) };
    }
    if level == libc::SOL_TCP && option == libc::TCP_ULP {
        reactor::socket_buffer::layered();
    }
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { sys::setsockopt_raw(fd, level, option, value, length) };
    if level == libc::SOL_SOCKET && TIMEOUTS.contains(&option) {
        blocking_mode::changed();
    }
    if (level, option) == (libc::SOL_SOCKET, libc::SO_RCVLOWAT) {
        socket::low_water_is_in_use();
    }
    if (level, option) == (libc::SOL_SOCKET, libc::SO_LINGER) && outcome >= 0 {
        // SAFETY: the kernel has just read it from there, at any alignment.
        let lingers = unsafe { value.cast::<linger>().read_unaligned() }.l_linger > 0;
        if lingers {
            socket::linger_is_in_use();
        }
    }
    plain(outcome) as c_int
}

/// libc's `fcntl` is variadic, and this one is not. The same instructions can call both, because on
/// x86-64 and aarch64 Linux, a variadic call passes its integers and pointers in the same registers
/// as a call with fixed arguments. Like libc's, this function passes the third argument on, whether
/// the command has one or not.
///
/// # Safety
/// The conditions of libc's `fcntl` apply.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn fcntl(fd: c_int, command: c_int, argument: usize) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        return simulated::options::fcntl(fd, command, argument);
    }
    match command {
        libc::F_SETFL => {
            // SAFETY: the caller meets this function's conditions.
            let outcome = unsafe { sys::fcntl_raw(fd, command, argument) };
            if outcome >= 0 && argument as c_int & libc::O_NONBLOCK != 0 {
                blocking_mode::changed();
            }
            plain(outcome) as c_int
        }
        libc::F_GETOWN => owner(fd),
        // SAFETY: the caller meets this function's conditions; the descriptor is new.
        libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => unsafe {
            files::adopt(plain(sys::fcntl_raw(fd, command, argument)) as c_int)
        },
        // SAFETY: the command reads flags and has no argument.
        libc::F_GETFD => match unsafe { sys::fcntl_raw(fd, command, 0) } {
            // A debug build of `std` makes this call before it closes a descriptor, and aborts at
            // an error.
            ..0 if files::is_revoked(fd) => libc::FD_CLOEXEC,
            outcome => plain(outcome) as c_int,
        },
        libc::F_SETLKW | libc::F_OFD_SETLKW if in_fiber(Probe::Other) => {
            let errno = Errno::save();
            // SAFETY: the caller meets this function's conditions.
            errno.finish(unsafe { lock::set_and_wait(fd, command, argument) }, libc::ETIMEDOUT)
        }
        // SAFETY: the caller meets this function's conditions.
        _ => plain(unsafe { lock::fcntl_raw(fd, command, argument) }) as c_int,
    }
}

/// An alias of `fcntl`: file offsets have 64 bits on these machines in any case.
///
/// # Safety
/// The conditions of libc's `fcntl64` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn fcntl64(fd: c_int, command: c_int, argument: usize) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    unsafe { fcntl(fd, command, argument) }
}

/// The owner of a descriptor's signals. The result of the kernel's F_GETOWN is negative both for a
/// process group and for an error, which is why libc asks in another way, too.
fn owner(fd: c_int) -> c_int {
    const F_GETOWN_EX: c_int = 16;
    const F_OWNER_PGRP: c_int = 2;

    let mut owner: [c_int; 2] = [0; 2];
    // SAFETY: the kernel writes a kind and a number, for which there is room.
    match plain(unsafe { sys::fcntl_raw(fd, F_GETOWN_EX, &raw mut owner as usize) }) {
        0.. if owner[0] == F_OWNER_PGRP => -owner[1],
        0.. => owner[1],
        _ => -1,
    }
}

/// libc's `ioctl` is variadic. [`fcntl`] explains why fixed arguments work.
///
/// # Safety
/// The conditions of libc's `ioctl` apply.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn ioctl(fd: c_int, request: libc::c_ulong, argument: usize) -> c_int {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::options::ioctl(fd, request, argument) };
    }
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { sys::ioctl_raw(fd, request as usize, argument) };
    // The kernel looks at 32 bits of the request.
    if request as u32 == libc::FIONBIO as u32 && outcome >= 0 {
        // SAFETY: the kernel has just read this number.
        let nonblocking = unsafe { *ptr::with_exposed_provenance::<c_int>(argument) };
        if nonblocking != 0 {
            blocking_mode::changed();
        }
    }
    plain(outcome) as c_int
}
