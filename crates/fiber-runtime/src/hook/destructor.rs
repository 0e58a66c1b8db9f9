//! Destructors of thread-locals: those that a fiber has for itself are the fiber's. And `exit`,
//! which calls those of its thread.
//!
//! Not where libc is linked statically: its own definition could not be reached behind ours.
#![cfg_attr(target_feature = "crt-static", allow(dead_code, reason = "nothing is defined there"))]

use libc::{c_int, c_void};

use crate::engine::fiber::thread_locals;
use crate::hook::initialiser;
use crate::hook::libc_symbol::LibcSymbol;
use crate::hook::symbols::Symbol;
use crate::sys::thread_end::{self, Destroy};

/// The libc functions that this file defines.
#[cfg(not(target_feature = "crt-static"))]
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("__cxa_thread_atexit_impl", __cxa_thread_atexit_impl as *const ()),
    Symbol::new("exit", exit as *const ()),
];

/// The libc functions that this file defines.
#[cfg(target_feature = "crt-static")]
pub(crate) const SYMBOLS: &[Symbol] = &[];

type Register = unsafe extern "C" fn(Destroy, *mut u8, *mut c_void) -> c_int;

/// # Safety
/// As for libc's `__cxa_thread_atexit_impl`: `destroy` may be called with `object` at the end of
/// the thread, or of the fiber.
#[cfg_attr(not(target_feature = "crt-static"), unsafe(no_mangle))]
unsafe extern "C" fn __cxa_thread_atexit_impl(destroy: Destroy, object: *mut u8, dso: *mut c_void) -> c_int {
    if thread_locals::keep(destroy, object) {
        return 0;
    }
    initialiser::check(object.addr());
    thread_end::count_registration();
    match libc_register() {
        // SAFETY: the caller's promise.
        Some(register) => unsafe { register(destroy, object, dso) },
        None => -1,
    }
}

/// libc's own definition. It does not call back into a hook.
fn libc_register() -> Option<Register> {
    static REGISTER: LibcSymbol = LibcSymbol::new(c"__cxa_thread_atexit_impl");

    // SAFETY: libc's function of that name has this type.
    REGISTER.address().map(|address| unsafe { std::mem::transmute::<*const c_void, Register>(address) })
}

/// # Safety
/// As for libc's `exit`.
#[cfg(not(target_feature = "crt-static"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn exit(status: c_int) -> ! {
    static EXIT: LibcSymbol = LibcSymbol::new(c"exit");

    thread_end::begin_exit();
    match EXIT.address() {
        // SAFETY: libc's function of that name has this type, and the caller's promise is its
        // condition.
        Some(address) => unsafe {
            std::mem::transmute::<*const c_void, unsafe extern "C" fn(c_int) -> !>(address)(status)
        },
        // SAFETY: ends the process.
        None => unsafe { libc::_exit(status) },
    }
}
