//! Hooks the registration of destructors of thread-locals. A thread-local that a fiber has for
//! itself is destroyed at the end of that fiber.
//!
//! The hook is left out where libc is linked statically, because it could not reach libc's own
//! definition.
#![cfg_attr(target_feature = "crt-static", allow(dead_code, reason = "nothing is defined there"))]

use libc::{c_int, c_void};

use crate::engine::fiber::thread_locals;
use crate::engine::scheduler::simulated::borrows;
use crate::hook::initialiser;
use crate::hook::libc_symbol::LibcSymbol;
use crate::hook::symbols::Symbol;
use crate::sys::thread_end::{self, Destroy};

/// The libc functions that this file defines.
#[cfg(not(target_feature = "crt-static"))]
pub(crate) const SYMBOLS: &[Symbol] =
    &[Symbol::new("__cxa_thread_atexit_impl", __cxa_thread_atexit_impl as *const ())];

/// The libc functions that this file defines.
#[cfg(target_feature = "crt-static")]
pub(crate) const SYMBOLS: &[Symbol] = &[];

type Register = unsafe extern "C" fn(Destroy, *mut u8, *mut c_void) -> c_int;

/// # Safety
/// The conditions of libc's `__cxa_thread_atexit_impl` apply: `destroy` may be called with `object`
/// at the end of the thread, or of the fiber.
#[cfg_attr(not(target_feature = "crt-static"), unsafe(no_mangle))]
unsafe extern "C" fn __cxa_thread_atexit_impl(destroy: Destroy, object: *mut u8, dso: *mut c_void) -> c_int {
    if thread_locals::keep(destroy, object) {
        return 0;
    }
    initialiser::check(object.addr());
    thread_end::count_registration();
    let (destroy, object) =
        if cfg!(feature = "sim") { unless_borrowed(destroy, object) } else { (destroy, object) };
    match libc_register() {
        // SAFETY: the caller meets this function's conditions.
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

/// Returns a destructor and its object that call `destroy` with `object`, unless a fiber that a
/// simulation has leaked borrows it by then.
fn unless_borrowed(destroy: Destroy, object: *mut u8) -> (Destroy, *mut u8) {
    /// # Safety
    /// `pair` was allocated by the code below, and the thread is ending.
    unsafe extern "C" fn destroy_pair(pair: *mut u8) {
        // SAFETY: the caller meets this function's conditions; libc calls a destructor once.
        unsafe {
            let (destroy, object) = pair.cast::<(Destroy, *mut u8)>().read();
            libc::free(pair.cast());
            if !borrows::is_kept(object.addr()) {
                destroy(object);
            }
        }
    }

    // SAFETY: the memory has room for the pair. It comes from libc's allocator, because the global
    // allocator may be the caller.
    unsafe {
        let pair = libc::malloc(size_of::<(Destroy, *mut u8)>()).cast::<(Destroy, *mut u8)>();
        if pair.is_null() {
            return (destroy, object);
        }
        pair.write((destroy, object));
        (destroy_pair, pair.cast())
    }
}
