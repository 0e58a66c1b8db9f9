//! The extra check of libc's fortified functions, such as `__poll_chk`. Programs built with
//! `_FORTIFY_SOURCE` pass the size of their buffer to these functions.

use crate::sys;

/// Ends the process if more is `wanted` than there is `room` for, as libc does.
#[inline]
pub(crate) fn check(wanted: usize, room: usize) {
    if wanted > room {
        overflow();
    }
}

#[cold]
fn overflow() -> ! {
    // The message is written by a raw system call, because memory may already be corrupt.
    let _ = sys::write(2, b"*** buffer overflow detected ***: terminated\n");
    sys::thread_end::abort()
}
