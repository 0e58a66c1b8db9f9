//! Calls that close descriptors inside libc or the kernel, by no call of `close`. Fibers that wait
//! for these descriptors are woken as they are by `close`; and the next file of the same number is
//! registered anew.

#[cfg(not(target_feature = "crt-static"))]
use libc::{FILE, c_void};
use libc::{c_int, c_uint};

use crate::engine::reactor;
#[cfg(not(target_feature = "crt-static"))]
use crate::engine::scheduler::simulated::files;
#[cfg(not(target_feature = "crt-static"))]
use crate::hook::libc_symbol::LibcSymbol;
use crate::hook::outcome::plain;
use crate::hook::symbols::Symbol;
use crate::sys;
#[cfg(not(target_feature = "crt-static"))]
use crate::sys::errno;

/// The libc functions that this file defines.
#[cfg(not(target_feature = "crt-static"))]
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("fclose", fclose as *const ()),
    Symbol::new("pclose", pclose as *const ()),
    Symbol::new("closefrom", closefrom as *const ()),
    Symbol::new("close_range", close_range as *const ()),
];

/// What is defined here: libc's own streams could not be reached behind ours.
#[cfg(target_feature = "crt-static")]
pub(crate) const SYMBOLS: &[Symbol] = &[Symbol::new("close_range", close_range as *const ())];

/// # Safety
/// As for libc's `close_range`: the caller owns the descriptors.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn close_range(first: c_uint, last: c_uint, flags: c_int) -> c_int {
    // With flags they are not closed yet, or closed for the calling thread alone.
    if flags == 0 && first <= last {
        reactor::closing_range(first, last);
    }
    let (first, last, flags) = (first as usize, last as usize, flags as usize);
    // SAFETY: the caller's promise.
    plain(unsafe { sys::syscall6(libc::SYS_close_range, first, last, flags, 0, 0, 0) }) as c_int
}

/// # Safety
/// As for libc's `closefrom`: the caller owns the descriptors.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn closefrom(first: c_int) {
    static CLOSE_FROM: LibcSymbol = LibcSymbol::new(c"closefrom");

    let least = c_uint::try_from(first).unwrap_or(0);
    reactor::closing_range(least, c_uint::MAX);
    match CLOSE_FROM.address() {
        // SAFETY: libc's function of that name has this type, and the caller's promise is its
        // condition.
        Some(address) => unsafe {
            std::mem::transmute::<*const c_void, unsafe extern "C" fn(c_int)>(address)(first);
        },
        // musl has none.
        // SAFETY: as above.
        None => drop(unsafe { close_range(least, c_uint::MAX, 0) }),
    }
}

/// # Safety
/// As for libc's `fclose`.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn fclose(stream: *mut FILE) -> c_int {
    static CLOSE: LibcSymbol = LibcSymbol::new(c"fclose");

    // SAFETY: the caller's promise.
    unsafe { close_stream(&CLOSE, stream) }
}

/// # Safety
/// As for libc's `pclose`.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn pclose(stream: *mut FILE) -> c_int {
    static CLOSE: LibcSymbol = LibcSymbol::new(c"pclose");

    // SAFETY: the caller's promise.
    unsafe { close_stream(&CLOSE, stream) }
}

/// # Safety
/// `close` is one of libc's functions that end a stream, and may be called with this one.
#[cfg(not(target_feature = "crt-static"))]
unsafe fn close_stream(close: &LibcSymbol, stream: *mut FILE) -> c_int {
    if !stream.is_null() {
        let before = errno::get();
        // SAFETY: the caller's promise: the stream is open.
        let fd = unsafe { libc::fileno(stream) };
        errno::set(before);
        if fd >= 0 {
            reactor::closing(fd);
            files::closing(fd);
        }
    }
    let Some(close) = close.address() else { return libc::EOF };
    // SAFETY: both functions of that kind have this type, and the caller's promise is their
    // condition.
    unsafe { std::mem::transmute::<*const c_void, unsafe extern "C" fn(*mut FILE) -> c_int>(close)(stream) }
}
