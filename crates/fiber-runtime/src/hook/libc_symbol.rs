//! libc's own definition of a function that is defined here as well.
//!
//! A call by name reaches the hook. `dlsym(RTLD_NEXT)` finds libc's definition once, at the first
//! call. That may allocate, so the hook of a function that an allocator calls must expect to be
//! entered again.
//! A statically linked program has no second definition to find.

use std::ffi::{CStr, c_void};
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};

use crate::sys::errno;

/// A function of libc, by its name.
pub(crate) struct LibcSymbol {
    name: &'static CStr,
    /// The version of glibc that has it, if there are several of this name.
    version: Option<&'static CStr>,
    /// The symbol's address, once it was looked up.
    found: AtomicPtr<c_void>,
}

impl LibcSymbol {
    pub(crate) const fn new(name: &'static CStr) -> Self {
        LibcSymbol { name, version: None, found: AtomicPtr::new(ptr::null_mut()) }
    }

    /// Names one version of a function of which glibc has several. `dlsym` alone would find the
    /// oldest.
    #[cfg(not(target_feature = "crt-static"))]
    pub(crate) const fn versioned(name: &'static CStr, version: &'static CStr) -> Self {
        LibcSymbol { version: Some(version), ..LibcSymbol::new(name) }
    }

    /// `None` if this C library does not have it.
    pub(crate) fn address(&self) -> Option<*const c_void> {
        // Relaxed: every thread finds the same address, and the function has been there all the
        // time.
        let mut found = self.found.load(Ordering::Relaxed);
        if found.is_null() {
            let before = errno::get();
            found = self.look_up();
            errno::set(before);
            self.found.store(found, Ordering::Relaxed);
        }
        (!found.is_null()).then_some(found.cast_const())
    }

    /// Returns what an earlier call of [`address`](Self::address) has found.
    #[cfg(not(target_feature = "crt-static"))]
    #[inline]
    pub(crate) fn found(&self) -> Option<*const c_void> {
        let found = self.found.load(Ordering::Relaxed);
        (!found.is_null()).then_some(found.cast_const())
    }

    fn look_up(&self) -> *mut c_void {
        #[cfg(target_env = "gnu")]
        if let Some(version) = self.version {
            // SAFETY: both strings end in a zero byte; the call looks at loaded objects.
            let found = unsafe { libc::dlvsym(libc::RTLD_NEXT, self.name.as_ptr(), version.as_ptr()) };
            if !found.is_null() {
                return found;
            }
        }
        // SAFETY: as above.
        unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr()) }
    }
}
