//! The size of a page of memory: 4 KiB on x86-64, and 4, 16 or 64 KiB on aarch64.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Returns the bytes of a page on this machine, a power of two.
#[inline]
pub(crate) fn page_size() -> usize {
    // Relaxed: every thread that finds zero asks, and gets the same answer.
    static BYTES: AtomicUsize = AtomicUsize::new(0);

    #[cold]
    fn ask() -> usize {
        // SAFETY: the call has no conditions.
        let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
        let bytes = usize::try_from(bytes).expect("Linux gives each program its page size");
        BYTES.store(bytes, Ordering::Relaxed);
        bytes
    }

    match BYTES.load(Ordering::Relaxed) {
        0 => ask(),
        bytes => bytes,
    }
}
