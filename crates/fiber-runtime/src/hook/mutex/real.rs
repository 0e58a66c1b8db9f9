//! libc's own functions for locks. None of them calls back into a hook.

use std::cell::Cell;
use std::ffi::{CStr, c_void};
use std::mem::transmute;
use std::sync::atomic::{AtomicBool, Ordering};

use libc::{c_int, clockid_t, timespec};

use crate::hook::libc_symbol::LibcSymbol;

/// The routine of `pthread_once`. One in C++ may throw.
pub(super) type Routine = unsafe extern "C-unwind" fn();

/// Defines a function for each symbol, and [`SYMBOLS`] with all of them.
macro_rules! functions {
    ($($name:ident = $symbol:literal ($($argument:ident: $type:ty),*);)*) => {
        #[allow(non_camel_case_types, reason = "the variants have the names of the functions")]
        enum Index { $($name),* }

        static SYMBOLS: [LibcSymbol; [$($symbol as &CStr),*].len()] = [$(LibcSymbol::new($symbol)),*];

        $(
            /// # Safety
            /// The conditions of libc's function apply.
            #[inline]
            pub(super) unsafe fn $name(lock: *mut c_void $(, $argument: $type)*) -> c_int {
                type Function = unsafe extern "C-unwind" fn(*mut c_void $(, $type)*) -> c_int;

                match address(&SYMBOLS[Index::$name as usize]) {
                    // SAFETY: libc's function has this type, and the caller meets its conditions.
                    Ok(address) => unsafe { transmute::<*const c_void, Function>(address)(lock $(, $argument)*) },
                    Err(result) => result,
                }
            }
        )*
    };
}

functions! {
    mutex_lock = c"pthread_mutex_lock"();
    mutex_trylock = c"pthread_mutex_trylock"();
    mutex_timedlock = c"pthread_mutex_timedlock"(end: *const timespec);
    mutex_clocklock = c"pthread_mutex_clocklock"(clock: clockid_t, end: *const timespec);
    mutex_unlock = c"pthread_mutex_unlock"();
    rwlock_rdlock = c"pthread_rwlock_rdlock"();
    rwlock_tryrdlock = c"pthread_rwlock_tryrdlock"();
    rwlock_timedrdlock = c"pthread_rwlock_timedrdlock"(end: *const timespec);
    rwlock_clockrdlock = c"pthread_rwlock_clockrdlock"(clock: clockid_t, end: *const timespec);
    rwlock_wrlock = c"pthread_rwlock_wrlock"();
    rwlock_trywrlock = c"pthread_rwlock_trywrlock"();
    rwlock_timedwrlock = c"pthread_rwlock_timedwrlock"(end: *const timespec);
    rwlock_clockwrlock = c"pthread_rwlock_clockwrlock"(clock: clockid_t, end: *const timespec);
    rwlock_unlock = c"pthread_rwlock_unlock"();
    spin_lock = c"pthread_spin_lock"();
    spin_trylock = c"pthread_spin_trylock"();
    spin_unlock = c"pthread_spin_unlock"();
    once = c"pthread_once"(routine: Routine);
    // Two of these return nothing, and their callers ignore the register of the result.
    lock_stream = c"flockfile"();
    try_lock_stream = c"ftrylockfile"();
    unlock_stream = c"funlockfile"();
}

/// Whether all symbols have been looked up.
static ARE_FOUND: AtomicBool = AtomicBool::new(false);

/// Returns the address of a function, or else the result that its caller gets.
#[inline]
fn address(symbol: &LibcSymbol) -> Result<*const c_void, c_int> {
    // Acquire pairs with the Release in `look_up`.
    if !ARE_FOUND.load(Ordering::Acquire) && !look_up() {
        return Err(0);
    }
    symbol.found().ok_or(libc::ENOSYS)
}

/// Looks all symbols up. Returns false if the caller is inside such a search.
///
/// `dlsym` may allocate, and the allocator may take a lock. That happens before the first thread is
/// started, which allocates as well. So these inner calls can succeed without locking.
#[cold]
fn look_up() -> bool {
    thread_local!(static IS_SEARCHING: Cell<bool> = const { Cell::new(false) });

    if IS_SEARCHING.replace(true) {
        return false;
    }
    SYMBOLS.iter().for_each(|symbol| _ = symbol.address());
    ARE_FOUND.store(true, Ordering::Release);
    IS_SEARCHING.set(false);
    true
}
