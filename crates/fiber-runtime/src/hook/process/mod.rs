//! Waits for child processes. The call does not block (`WNOHANG`), and is repeated when the state
//! of the child may have changed. The `pidfd` of a child shows its end. There is no event for
//! stops, for tracers, and for "any child", because the handler for `SIGCHLD` belongs to the
//! program. In these cases the call is repeated with back-off.

pub(super) mod symbols;
pub(super) mod thread;

use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use libc::{c_int, id_t, idtype_t, pid_t, rusage, siginfo_t};

use crate::engine::reactor;
use crate::hook::backoff;
use crate::hook::socket;
use crate::net::op::{self, Stop};
use crate::sys;

/// Makes the plain system call `wait4`.
///
/// # Safety
/// The conditions of libc's `wait4` apply.
pub(crate) unsafe fn wait4_raw(pid: pid_t, status: *mut c_int, options: c_int, usage: *mut rusage) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        sys::syscall6(libc::SYS_wait4, pid as usize, status as usize, options as usize, usage as usize, 0, 0)
    }
}

/// Makes the plain system call `waitid`.
///
/// # Safety
/// The conditions of libc's `waitid` apply.
pub(crate) unsafe fn waitid_raw(kind: idtype_t, id: id_t, info: *mut siginfo_t, options: c_int) -> isize {
    // SAFETY: the caller meets this function's conditions; the usage of resources is not asked for.
    unsafe {
        sys::syscall6(libc::SYS_waitid, kind as usize, id as usize, info as usize, options as usize, 0, 0)
    }
}

/// # Safety
/// The conditions of libc's `wait4` apply.
pub(crate) unsafe fn wait4(
    pid: pid_t,
    status: *mut c_int,
    options: c_int,
    usage: *mut rusage,
) -> Result<usize, Stop> {
    // SAFETY: the caller meets this function's conditions.
    let look = || unsafe { wait4_raw(pid, status, options | libc::WNOHANG, usage) };
    if options & libc::WNOHANG != 0 {
        return op::check(look());
    }
    if !backoff::may_yield() {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { wait4_raw(pid, status, options, usage) });
    }
    let news = || Some(op::check(look())).filter(|outcome| *outcome != Ok(0));
    wait_for(u32::try_from(pid).ok(), news)
}

/// # Safety
/// The conditions of libc's `waitid` apply.
pub(crate) unsafe fn waitid(
    kind: idtype_t,
    id: id_t,
    info: *mut siginfo_t,
    options: c_int,
) -> Result<usize, Stop> {
    let waits_by_itself = options & libc::WNOHANG != 0
        || !backoff::may_yield()
        // With a pidfd that has O_NONBLOCK, the call does not wait.
        || kind == libc::P_PIDFD && socket::must_block(id as RawFd).is_err();
    if waits_by_itself {
        // SAFETY: the caller meets this function's conditions.
        return op::check(unsafe { waitid_raw(kind, id, info, options) });
    }
    let mut own = MaybeUninit::<siginfo_t>::zeroed();
    let status = if info.is_null() { own.as_mut_ptr() } else { info };
    let news = || {
        // SAFETY: the caller meets this function's conditions, or our own.
        match op::check(unsafe { waitid_raw(kind, id, status, options | libc::WNOHANG) }) {
            // SAFETY: the kernel has filled it in, with a process's number if a child has changed
            // its state.
            Ok(_) if unsafe { (*status).si_pid() } == 0 => None,
            outcome => Some(outcome),
        }
    };
    match kind {
        libc::P_PID => wait_for(Some(id), news),
        libc::P_PIDFD => backoff::until_notified(Some(id as RawFd), news)?,
        _ => wait_for(None, news),
    }
}

/// Waits until one child, or any child, changes its state. `news` checks that without blocking.
fn wait_for(pid: Option<u32>, mut news: impl FnMut() -> Option<Result<usize, Stop>>) -> Result<usize, Stop> {
    /// The pidfd of a child. Its drop notifies the reactor that the descriptor is closed.
    struct Notifier(OwnedFd);

    impl Drop for Notifier {
        fn drop(&mut self) {
            reactor::closing(self.0.as_raw_fd());
        }
    }

    // The child is checked before a pidfd is opened for it, because it may have ended, or may not
    // be a child of this process.
    if let Some(outcome) = news() {
        return outcome;
    }
    let notifier = pid.filter(|&pid| pid != 0).and_then(|pid| sys::pidfd(pid).ok()).map(Notifier);
    backoff::until_notified(notifier.as_ref().map(|notifier| notifier.0.as_raw_fd()), news)?
}
