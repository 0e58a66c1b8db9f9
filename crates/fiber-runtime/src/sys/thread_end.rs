//! Destructors of the calling thread, in the order that the C library keeps: the newest runs first.

use std::cell::Cell;

#[cfg(target_env = "gnu")]
use libc::{c_int, c_void};

/// A function that is called at the end of the thread, with the object that was registered.
pub(crate) type Destroy = unsafe extern "C" fn(*mut u8);

#[cfg(target_env = "gnu")]
unsafe extern "C" {
    /// With the hooks in place, this is the function of [`crate::hook`], which counts the
    /// registration and passes it on to libc.
    fn __cxa_thread_atexit_impl(destroy: Destroy, object: *mut u8, dso: *mut c_void) -> c_int;
    static __dso_handle: u8;
}

/// Has `destroy` called with `object` at the end of the calling thread, before the destructors of
/// the thread-locals that exist now.
///
/// Other C libraries than glibc have no such list: there, nothing is called.
///
/// # Safety
/// `destroy` may be called with `object` at that time.
pub(crate) unsafe fn register(destroy: Destroy, object: *mut u8) {
    #[cfg(target_env = "gnu")]
    // SAFETY: the caller meets this function's conditions. The handle is that of the object this
    // code is in, which stays loaded until then. The call fails only for lack of memory, and libc
    // then aborts the process itself.
    unsafe {
        __cxa_thread_atexit_impl(destroy, object, (&raw const __dso_handle).cast_mut().cast())
    };
    #[cfg(not(target_env = "gnu"))]
    let _ = (destroy, object);
}

thread_local! {
    /// See [`registrations`].
    static REGISTRATIONS: Cell<u32> = const { Cell::new(0) };
    /// See [`is_exit`].
    static EXITS: Cell<bool> = const { Cell::new(false) };
}

/// Returns how many destructors the calling thread has registered through the hook; always the same
/// where that is not in place.
pub(crate) fn registrations() -> u32 {
    REGISTRATIONS.get()
}

/// Counts a destructor that the calling thread registers.
#[cfg(feature = "hook")]
pub(crate) fn count_registration() {
    REGISTRATIONS.set(REGISTRATIONS.get().wrapping_add(1));
}

/// Returns whether the calling thread's destructors run because it has called `exit`, and the
/// process ends.
pub(crate) fn is_exit() -> bool {
    EXITS.get()
}

/// Notes that the calling thread calls `exit`.
#[cfg(feature = "hook")]
pub(crate) fn begin_exit() {
    EXITS.set(true);
}

/// Aborts the process, also in a simulated host.
#[cfg(feature = "hook")]
pub(crate) fn abort() -> ! {
    begin_exit();
    std::process::abort()
}

/// Whether the calling thread is the process's first, with whose end the process ends.
pub(crate) fn is_main_thread() -> bool {
    u32::try_from(super::thread_id()) == Ok(std::process::id())
}
