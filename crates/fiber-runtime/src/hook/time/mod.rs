//! Computes the end of a sleep from the arguments of the libc call.
//! [`crate::engine::fiber::sleep`] does the sleep.

pub(super) mod symbols;

use std::time::{Duration, Instant};

use libc::{c_int, clockid_t, timespec};

use crate::time;

/// Returns until when a fiber sleeps. Returns `None` if the call should go to the kernel, as for an
/// invalid time or a clock that does not run steadily.
///
/// # Safety
/// `request` is null or points to a timespec.
pub(crate) unsafe fn deadline(clock: clockid_t, flags: c_int, request: *const timespec) -> Option<Instant> {
    // SAFETY: the caller meets this function's conditions.
    let request = unsafe { request.as_ref() }?;
    let wanted = duration(request)?;
    if !matches!(clock, libc::CLOCK_MONOTONIC | libc::CLOCK_REALTIME | libc::CLOCK_BOOTTIME) {
        return None;
    }
    let from_now = match flags {
        0 => wanted,
        libc::TIMER_ABSTIME => wanted.saturating_sub(clock_now(clock)?),
        _ => return None,
    };
    // A real wait ends after its deadline. `Condvar::wait_timeout_while` spins until it has.
    #[cfg(feature = "sim-std")]
    let from_now = from_now.saturating_add(Duration::from_nanos(super::simulated::is_active().into()));
    // A sleep that is too long for the clock gets this length, which is as good as for ever.
    let for_ever = Duration::from_secs(u32::MAX.into());
    time::now().checked_add(from_now).or_else(|| time::now().checked_add(for_ever))
}

/// Converts a timespec. Returns `None` if the kernel would refuse it.
pub(crate) fn duration(time: &timespec) -> Option<Duration> {
    let nanos = u32::try_from(time.tv_nsec).ok().filter(|&nanos| nanos < 1_000_000_000)?;
    Some(Duration::new(u64::try_from(time.tv_sec).ok()?, nanos))
}

/// The time of an absolute sleep's clock, real or simulated, as the caller has read it to compute
/// its request.
fn clock_now(clock: clockid_t) -> Option<Duration> {
    let mut now = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the timespec lives through the call, which does not block.
    match unsafe { libc::clock_gettime(clock, &raw mut now) } {
        0 => duration(&now),
        _ => None,
    }
}
