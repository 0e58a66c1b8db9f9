//! Defines the hooks that wait for one of several descriptors.

use std::ptr;
use std::time::{Duration, Instant};

use libc::{c_int, epoll_event, fd_set, nfds_t, pollfd, sigset_t, size_t, timespec, timeval};

use crate::hook::fortify;
use crate::hook::outcome::{Errno, plain};
use crate::hook::readiness::epoll;
use crate::hook::readiness::mask;
use crate::hook::readiness::poll as polling;
use crate::hook::readiness::select as selecting;
use crate::hook::self_test::Probe;
#[cfg(feature = "sim-std")]
use crate::hook::simulated;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;
use crate::hook::time as sleeping;
use crate::time;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("poll", poll as *const ()),
    Symbol::new("ppoll", ppoll as *const ()),
    Symbol::new("__poll_chk", __poll_chk as *const ()),
    Symbol::new("__ppoll_chk", __ppoll_chk as *const ()),
    Symbol::new("select", select as *const ()),
    Symbol::new("pselect", pselect as *const ()),
    Symbol::new("epoll_wait", epoll_wait as *const ()),
    Symbol::new("epoll_pwait", epoll_pwait as *const ()),
    Symbol::new("epoll_pwait2", epoll_pwait2 as *const ()),
];

/// # Safety
/// The conditions of libc's `poll` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn poll(fds: *mut pollfd, count: nfds_t, timeout_ms: c_int) -> c_int {
    // A negative timeout means no timeout.
    let mut timeout = u32::try_from(timeout_ms).ok().map(|millis| timespec {
        tv_sec: (millis / 1_000).into(),
        tv_nsec: (millis % 1_000 * 1_000_000).into(),
    });
    // SAFETY: the caller meets this function's conditions; there is no mask.
    unsafe { poll_for((fds, count), timeout.as_mut(), ptr::null()) }
}

/// # Safety
/// The conditions of libc's `ppoll` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn ppoll(
    fds: *mut pollfd,
    count: nfds_t,
    timeout: *const timespec,
    signals: *const sigset_t,
) -> c_int {
    // The timeout is copied, because libc leaves the caller's value unchanged.
    // SAFETY: the caller meets this function's conditions.
    let mut timeout = unsafe { timeout.as_ref() }.copied();
    // SAFETY: the caller meets this function's conditions.
    unsafe { poll_for((fds, count), timeout.as_mut(), signals) }
}

/// `poll` of programs built with `_FORTIFY_SOURCE`: `size` is how many bytes there are at `fds`.
///
/// # Safety
/// The conditions of libc's `poll` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn __poll_chk(fds: *mut pollfd, count: nfds_t, timeout_ms: c_int, size: size_t) -> c_int {
    fortify::check(count as usize, size / size_of::<pollfd>());
    // SAFETY: the caller meets this function's conditions.
    unsafe { poll(fds, count, timeout_ms) }
}

/// `ppoll` of programs built with `_FORTIFY_SOURCE`: `size` is how many bytes there are at `fds`.
///
/// # Safety
/// The conditions of libc's `ppoll` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn __ppoll_chk(
    fds: *mut pollfd,
    count: nfds_t,
    timeout: *const timespec,
    signals: *const sigset_t,
    size: size_t,
) -> c_int {
    fortify::check(count as usize, size / size_of::<pollfd>());
    // SAFETY: the caller meets this function's conditions.
    unsafe { ppoll(fds, count, timeout, signals) }
}

/// The common part of all forms of `poll`.
///
/// # Safety
/// The conditions of libc's `ppoll` apply.
#[inline(always)]
unsafe fn poll_for(
    (fds, count): (*mut pollfd, nfds_t),
    timeout: Option<&mut timespec>,
    signals: *const sigset_t,
) -> c_int {
    #[cfg(feature = "sim-std")]
    // SAFETY: the caller meets this function's conditions.
    if let Some(ready) = unsafe { simulated::poll::poll(fds, count as usize, timeout.as_deref()) } {
        return ready;
    }
    let fds = (fds, count as usize);
    // SAFETY: the caller meets this function's conditions.
    let Some(deadline) = (unsafe { fiber_deadline(timeout.as_deref(), signals) }) else {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { polling::plain(fds, timeout, signals) }) as c_int;
    };
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { polling::poll(fds, deadline) };
    errno.finish(outcome, libc::EAGAIN)
}

/// Returns the deadline of the calling fiber's wait, where the inner `None` is for ever. Returns
/// `None` if the call must be plain: outside fibers, with a timeout of zero or one that the kernel
/// refuses, and with a mask that unblocks signals.
///
/// # Safety
/// `signals` is null or points to a set.
#[inline(always)]
unsafe fn fiber_deadline(timeout: Option<&timespec>, signals: *const sigset_t) -> Option<Option<Instant>> {
    let wanted = match timeout.map(sleeping::duration) {
        Some(None | Some(Duration::ZERO)) => return None,
        wanted => wanted.flatten(),
    };
    // SAFETY: the caller meets this function's conditions.
    if !in_fiber(Probe::Other) || unsafe { mask::lets_in(signals) } {
        return None;
    }
    // A timeout that is too long for the clock never expires.
    Some(wanted.and_then(|wanted| time::now().checked_add(wanted)))
}

/// # Safety
/// The conditions of libc's `select` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn select(
    count: c_int,
    read: *mut fd_set,
    write: *mut fd_set,
    except: *mut fd_set,
    timeout: *mut timeval,
) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    let Some(timeout) = (unsafe { timeout.as_mut() }) else {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { select_for(count, [read, write, except], None, ptr::null()) };
    };
    if timeout.tv_sec < 0 || timeout.tv_usec < 0 {
        return plain(-(libc::EINVAL as isize)) as c_int;
    }
    // The kernel's `select` and libc's accept more than a million microseconds, so this does, too.
    let mut left = timespec {
        tv_sec: timeout.tv_sec.saturating_add(timeout.tv_usec / 1_000_000),
        tv_nsec: timeout.tv_usec % 1_000_000 * 1_000,
    };
    // SAFETY: the caller meets this function's conditions.
    let ready = unsafe { select_for(count, [read, write, except], Some(&mut left), ptr::null()) };
    *timeout = timeval { tv_sec: left.tv_sec, tv_usec: left.tv_nsec / 1_000 };
    ready
}

/// # Safety
/// The conditions of libc's `pselect` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn pselect(
    count: c_int,
    read: *mut fd_set,
    write: *mut fd_set,
    except: *mut fd_set,
    timeout: *const timespec,
    signals: *const sigset_t,
) -> c_int {
    // The timeout is copied, because libc leaves the caller's value unchanged.
    // SAFETY: the caller meets this function's conditions.
    let mut timeout = unsafe { timeout.as_ref() }.copied();
    // SAFETY: the caller meets this function's conditions.
    unsafe { select_for(count, [read, write, except], timeout.as_mut(), signals) }
}

/// What the forms of `select` have in common. Leaves in `timeout` what is left of it, as Linux
/// does.
///
/// # Safety
/// The conditions of libc's `pselect` apply.
#[inline(always)]
unsafe fn select_for(
    count: c_int,
    sets: selecting::Sets,
    mut timeout: Option<&mut timespec>,
    signals: *const sigset_t,
) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    if let Some(deadline) = unsafe { fiber_deadline(timeout.as_deref(), signals) } {
        let errno = Errno::save();
        // SAFETY: the caller meets this function's conditions.
        let outcome = unsafe { selecting::select(count, sets, deadline) };
        if let (Some(timeout), Some(deadline)) = (timeout.as_deref_mut(), deadline) {
            let left = deadline.saturating_duration_since(time::now());
            *timeout = timespec { tv_sec: left.as_secs() as i64, tv_nsec: left.subsec_nanos().into() };
        }
        if let Some(outcome) = outcome.transpose() {
            return errno.finish(outcome, libc::EAGAIN);
        }
    }
    // SAFETY: the caller meets this function's conditions.
    plain(unsafe { selecting::plain(count, sets, timeout, signals) }) as c_int
}

/// # Safety
/// The conditions of libc's `epoll_wait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    epoll: c_int,
    events: *mut epoll_event,
    most: c_int,
    timeout_ms: c_int,
) -> c_int {
    // SAFETY: the caller meets this function's conditions; there is no mask.
    unsafe { epoll_pwait(epoll, events, most, timeout_ms, ptr::null()) }
}

/// # Safety
/// The conditions of libc's `epoll_pwait` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_pwait(
    epoll: c_int,
    events: *mut epoll_event,
    most: c_int,
    timeout_ms: c_int,
    signals: *const sigset_t,
) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    if timeout_ms == 0 || !in_fiber(Probe::Other) || unsafe { mask::lets_in(signals) } {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { epoll::plain(epoll, (events, most), timeout_ms, signals) }) as c_int;
    }
    let errno = Errno::save();
    // A negative timeout means no timeout.
    let deadline = u64::try_from(timeout_ms).ok().map(|millis| time::now() + Duration::from_millis(millis));
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { epoll::wait(epoll, (events, most), deadline) };
    errno.finish(outcome, libc::EAGAIN)
}

/// # Safety
/// The conditions of libc's `epoll_pwait2` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_pwait2(
    epoll: c_int,
    events: *mut epoll_event,
    most: c_int,
    timeout: *const timespec,
    signals: *const sigset_t,
) -> c_int {
    // SAFETY: the caller meets this function's conditions.
    let Some(deadline) = (unsafe { fiber_deadline(timeout.as_ref(), signals) }) else {
        // SAFETY: the caller meets this function's conditions.
        return plain(unsafe { epoll::plain_precise(epoll, (events, most), timeout, signals) }) as c_int;
    };
    let errno = Errno::save();
    // SAFETY: the caller meets this function's conditions.
    let outcome = unsafe { epoll::wait(epoll, (events, most), deadline) };
    errno.finish(outcome, libc::EAGAIN)
}
