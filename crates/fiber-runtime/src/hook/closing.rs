//! Hooks the calls that close descriptors inside libc or the kernel, without a call of `close`.
//! Fibers that wait for these descriptors are woken as they are by `close`, and the next file with
//! the same number is registered again.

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

/// The libc functions that this file defines in this build. The functions for streams are left out,
/// because their hooks could not reach libc's own.
#[cfg(target_feature = "crt-static")]
pub(crate) const SYMBOLS: &[Symbol] = &[Symbol::new("close_range", close_range as *const ())];

/// # Safety
/// The conditions of libc's `close_range` apply: the caller owns the descriptors.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn close_range(first: c_uint, last: c_uint, flags: c_int) -> c_int {
    // With flags, the descriptors are not closed yet, or are closed only for the calling thread.
    if flags == 0 && first <= last {
        reactor::closing_range(first, last);
    }
    let (first, last, flags) = (first as usize, last as usize, flags as usize);
    // SAFETY: the caller meets this function's conditions.
    plain(unsafe { sys::syscall6(libc::SYS_close_range, first, last, flags, 0, 0, 0) }) as c_int
}

/// # Safety
/// The conditions of libc's `closefrom` apply: the caller owns the descriptors.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn closefrom(first: c_int) {
    static CLOSE_FROM: LibcSymbol = LibcSymbol::new(c"closefrom");

    let least = c_uint::try_from(first).unwrap_or(0);
    reactor::closing_range(least, c_uint::MAX);
    match CLOSE_FROM.address() {
        // SAFETY: libc's function of that name has this type, and the caller meets its conditions.
        Some(address) => unsafe {
            std::mem::transmute::<*const c_void, unsafe extern "C" fn(c_int)>(address)(first);
        },
        // musl has no `closefrom`.
        // SAFETY: as above.
        None => drop(unsafe { close_range(least, c_uint::MAX, 0) }),
    }
}

/// # Safety
/// The conditions of libc's `fclose` apply.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn fclose(stream: *mut FILE) -> c_int {
    static CLOSE: LibcSymbol = LibcSymbol::new(c"fclose");

    // SAFETY: the caller meets this function's conditions.
    unsafe { close_stream(&CLOSE, stream) }
}

/// # Safety
/// The conditions of libc's `pclose` apply.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn pclose(stream: *mut FILE) -> c_int {
    static CLOSE: LibcSymbol = LibcSymbol::new(c"pclose");

    // SAFETY: the caller meets this function's conditions.
    unsafe { close_stream(&CLOSE, stream) }
}

/// # Safety
/// `close` is one of libc's functions that end a stream, and may be called with this one.
#[cfg(not(target_feature = "crt-static"))]
unsafe fn close_stream(close: &LibcSymbol, stream: *mut FILE) -> c_int {
    if !stream.is_null() {
        let before = errno::get();
        // SAFETY: the caller meets this function's conditions: the stream is open.
        let fd = unsafe { libc::fileno(stream) };
        errno::set(before);
        if fd >= 0 {
            reactor::closing(fd);
            files::closing(fd);
        }
    }
    let Some(close) = close.address() else { return libc::EOF };
    // SAFETY: both functions of that kind have this type, and the caller meets their conditions.
    unsafe { std::mem::transmute::<*const c_void, unsafe extern "C" fn(*mut FILE) -> c_int>(close)(stream) }
}
