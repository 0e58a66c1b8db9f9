//! Sends signals.

use std::io;

use libc::c_int;

/// Sends `signal` to process `pid`.
///
/// # Safety
/// `pid` is the caller's own process, or a child that has not been reaped, so that the ID cannot
/// have been reused.
pub(crate) unsafe fn kill(pid: u32, signal: c_int) -> io::Result<()> {
    // SAFETY: the arguments are plain numbers, and the caller guarantees that `pid` is a process
    // that it may signal.
    super::raw::check(unsafe {
        super::raw::syscall6(libc::SYS_kill, pid as usize, signal as usize, 0, 0, 0, 0)
    })
    .map(drop)
}

/// Sends `signal` to the calling thread. If it is not blocked, its handler has run when this
/// returns.
pub(crate) fn raise(signal: c_int) -> io::Result<()> {
    // SAFETY: the arguments are plain numbers: this process, and a thread of it that is alive, for
    // it makes the call.
    super::raw::check(unsafe {
        let thread = super::raw::syscall6(libc::SYS_gettid, 0, 0, 0, 0, 0, 0);
        let process = std::process::id() as usize;
        super::raw::syscall6(libc::SYS_tgkill, process, thread as usize, signal as usize, 0, 0, 0)
    })
    .map(drop)
}
