//! Defines the hooks that read from and write to any file.

use libc::{c_int, c_void, iovec, size_t, ssize_t};

use crate::hook::fortify;
use crate::hook::outcome::{Errno, plain};
use crate::hook::self_test::Probe;
#[cfg(feature = "sim-std")]
use crate::hook::simulated;
use crate::hook::stream::{abort, anonymous};
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;
use crate::sys;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("read", read as *const ()),
    Symbol::new("readv", readv as *const ()),
    Symbol::new("write", write as *const ()),
    Symbol::new("writev", writev as *const ()),
    Symbol::new("__read_chk", __read_chk as *const ()),
];

/// # Safety
/// The conditions of libc's `read` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn read(fd: c_int, buffer: *mut c_void, length: size_t) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::recv(fd, (buffer, length), 0, std::ptr::null_mut()) };
    }
    // A read of no bytes never waits.
    if length == 0 || !anonymous::is_suitable_length(fd, length) || !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::read_raw(fd, buffer, length) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { anonymous::read(fd, (buffer, length)) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `read` apply; the buffer has `room` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn __read_chk(fd: c_int, buffer: *mut c_void, length: size_t, room: size_t) -> ssize_t {
    fortify::check(length, room);
    // SAFETY: the caller meets this function's conditions.
    unsafe { read(fd, buffer, length) }
}

/// # Safety
/// The conditions of libc's `readv` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn readv(fd: c_int, vectors: *const iovec, count: c_int) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::readv(fd, (vectors, count as usize), 0) };
    }
    let Some(suitable) = usize::try_from(count).ok().filter(|&count| anonymous::is_suitable_count(fd, count))
    else {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::readv_raw(fd, vectors, count) });
    };
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::readv_raw(fd, vectors, count) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { anonymous::readv(fd, (vectors, suitable)) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `write` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, length: size_t) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::send(fd, (buffer, length), 0) };
    }
    if !anonymous::is_suitable_length(fd, length) || !in_fiber(Probe::Other) {
        if fd == libc::STDERR_FILENO {
            // SAFETY: the caller meets this function's conditions.
            unsafe { abort::prevent_in_simulation(buffer, length) };
        }
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::write_raw(fd, buffer, length) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { anonymous::write(fd, (buffer, length)) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `writev` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn writev(fd: c_int, vectors: *const iovec, count: c_int) -> ssize_t {
    #[cfg(feature = "sim-std")]
    if simulated::owns(fd) {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { simulated::transfer::writev(fd, (vectors, count as usize), 0) };
    }
    let Some(suitable) = usize::try_from(count).ok().filter(|&count| anonymous::is_suitable_count(fd, count))
    else {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::writev_raw(fd, vectors, count) });
    };
    if !in_fiber(Probe::Other) {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { sys::writev_raw(fd, vectors, count) });
    }
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { anonymous::writev(fd, (vectors, suitable)) };
    errno.finish(outcome, libc::EAGAIN)
}
