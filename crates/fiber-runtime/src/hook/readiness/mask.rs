//! The signal mask that `ppoll`, `pselect` and `epoll_pwait` set for the time of their wait.
//!
//! A mask belongs to the thread, but a fiber that waits is not on its worker's thread. A mask that
//! blocks more signals has no effect, because no signal interrupts the wait of a fiber. With a mask
//! that unblocks signals, a program receives these signals only during the call. It would miss them
//! if other fibers ran meanwhile with the thread's own mask. So such a call is plain, and blocks
//! the worker. To wait for signals in a fiber, use `signal::Signals`.

use std::ptr;

use libc::sigset_t;

use crate::sys;

/// The size of the kernel's set of signals. libc's set is longer.
pub(crate) const SIZE: usize = 8;

/// Whether a wait with this mask would let in a signal that the calling thread blocks.
///
/// # Safety
/// `mask` is null or points to a set.
pub(crate) unsafe fn lets_in(mask: *const sigset_t) -> bool {
    // SAFETY: the caller meets this function's conditions; the kernel's set is the first word of
    // libc's.
    let Some(during) = (unsafe { mask.cast::<u64>().as_ref() }) else { return false };
    let mut now = 0u64;
    // SAFETY: no set is given, and the kernel writes the current one, for which there is room.
    unsafe { sys::syscall6(libc::SYS_rt_sigprocmask, 0, 0, ptr::from_mut(&mut now) as usize, SIZE, 0, 0) };
    now & !during != 0
}
