//! `epoll_wait` of a fiber: an event loop that knows nothing of fibers (mio's, tokio's, a C
//! library's) parks its fiber.
//!
//! An epoll descriptor is readable while it has events to give, and can itself be registered with
//! an epoll instance. So the hook polls the instance without waiting. If it has no events, the
//! fiber waits for its descriptor in the worker's own epoll instance. The kernel passes an edge on
//! for every event that arrives, whether earlier ones were taken or not, so nothing is lost, and
//! several fibers may wait for one instance: all are woken, and those that find nothing wait again.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use libc::{c_int, epoll_event, sigset_t, timespec};

use crate::engine::fiber::thread_locals;
use crate::engine::fiber::{deadline as scope, park};
use crate::engine::reactor::Interest;
use crate::hook::readiness::mask;
use crate::net::op::{self, Stop};
use crate::{sys, time};

/// How long a fiber sleeps between two polls of an instance that cannot be waited for.
const PAUSE: Duration = Duration::from_millis(1);

/// `epoll_pwait` as a plain system call (aarch64 has no `epoll_wait`).
///
/// # Safety
/// The conditions of libc's `epoll_pwait` apply.
pub(crate) unsafe fn plain(
    epoll: RawFd,
    (events, most): (*mut epoll_event, c_int),
    timeout_ms: c_int,
    signals: *const sigset_t,
) -> isize {
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        sys::syscall6(
            libc::SYS_epoll_pwait,
            epoll as usize,
            events as usize,
            most as usize,
            timeout_ms as usize,
            signals as usize,
            mask::SIZE,
        )
    }
}

/// `epoll_pwait2` as a plain system call.
///
/// # Safety
/// The conditions of libc's `epoll_pwait2` apply.
pub(crate) unsafe fn plain_precise(
    epoll: RawFd,
    (events, most): (*mut epoll_event, c_int),
    timeout: *const timespec,
    signals: *const sigset_t,
) -> isize {
    /// The number of the system call, which is equal on all architectures.
    const EPOLL_PWAIT2: libc::c_long = 441;

    // SAFETY: the caller meets this function's conditions.
    unsafe {
        sys::syscall6(
            EPOLL_PWAIT2,
            epoll as usize,
            events as usize,
            most as usize,
            timeout as usize,
            signals as usize,
            mask::SIZE,
        )
    }
}

/// Waits for events. Returns none if `deadline`, or the deadline of a scope, passes first.
///
/// # Safety
/// The conditions of libc's `epoll_wait` apply.
pub(crate) unsafe fn wait(
    epoll: RawFd,
    events: (*mut epoll_event, c_int),
    deadline: Option<Instant>,
) -> Result<usize, Stop> {
    let (deadline, _) = scope::bound(deadline);
    loop {
        // SAFETY: the caller meets this function's conditions.
        let count = op::check(unsafe { plain(epoll, events, 0, std::ptr::null()) })?;
        let is_over = deadline.is_some_and(|deadline| deadline <= time::now());
        if count > 0 || is_over {
            // A loop that always has events must yield, too.
            park::operation_budget(|| true);
            return Ok(count);
        }
        if !LOOKED.load(Ordering::Relaxed) {
            look_for_thread_locals();
        }
        match op::wait(epoll, Interest::Read, deadline) {
            Ok(()) | Err(Stop::TimedOut) => {}
            // The instance cannot be registered: it nests epoll instances five deep, or contains
            // the worker's own, or the user's limit of watches is reached.
            Err(Stop::Errno(libc::ELOOP | libc::EINVAL | libc::ENOSPC | libc::ENOMEM)) => {
                let pause = time::now() + PAUSE;
                match op::sleep_until(deadline.map_or(pause, |deadline| deadline.min(pause))) {
                    Ok(()) | Err(Stop::TimedOut) => {}
                    Err(stop) => return Err(stop),
                }
            }
            Err(stop) => return Err(stop),
        }
    }
}

/// Whether an event loop has already waited in a fiber, so that the check below has been made.
static LOOKED: AtomicBool = AtomicBool::new(false);

/// Warns if fibers cannot have thread-locals of their own. An event loop is waiting in a fiber, so
/// another one may soon run on the same thread, and would see the first one's thread-locals.
#[cold]
fn look_for_thread_locals() {
    if LOOKED.swap(true, Ordering::Relaxed) {
        return;
    }
    let Err(error) = thread_locals::found() else { return };
    // The warning is given outside the hook, because a subscriber may do things that a hook must
    // not.
    let say = move || {
        tracing::warn!(
            %error,
            "an event loop waits in a fiber: other event loops of the same worker share its thread-locals, and may fail"
        );
    };
    crate::trace::report_on_thread(say);
}
