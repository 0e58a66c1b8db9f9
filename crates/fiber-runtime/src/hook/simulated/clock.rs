//! `clock_gettime` and its relatives, which show the clocks of a simulated fiber's host.
//!
//! `Instant::now` equals [`crate::time::now`] there, and `SystemTime::now` equals
//! [`crate::time::date`]. Allocators read the clock, so nothing here allocates or suspends.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicPtr, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use libc::{c_int, c_void, clockid_t, time_t, timespec, timeval};

use super::{kernel, with_active};
use crate::engine::clock;
use crate::engine::scheduler::simulated::SimState;
use crate::hook::libc_symbol::LibcSymbol;

pub(super) const SYMBOLS: &[*const ()] = &[clock_gettime as _, gettimeofday as _, time as _];

/// After this many readings in one step, each one takes [`BUSY_NANOS`]. Otherwise a loop that waits
/// for the clock would never end.
const BUSY_READINGS: u64 = 100_000;
const BUSY_NANOS: u64 = 10_000;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
const ZERO: timespec = timespec { tv_sec: 0, tv_nsec: 0 };

thread_local! {
    /// The reading of `CLOCK_MONOTONIC` at the instant [`clock::base`].
    static BASE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// Makes the clocks show zero, because an `Instant` reveals only its distance from another.
    static SHOWS_ZERO: Cell<bool> = const { Cell::new(false) };
    /// The last step that has read a clock, and the number of its readings.
    static READINGS: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

pub(super) fn begin_run() {
    SHOWS_ZERO.set(true);
    let zero = Instant::now();
    SHOWS_ZERO.set(false);
    BASE.set(clock::base() - zero);
    READINGS.set((0, 0));
}

/// # Safety
/// The conditions of libc's `clock_gettime` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let simulated = if SHOWS_ZERO.get() { Some(ZERO) } else { read_simulated(clock) };
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        let Some(now) = simulated else { return read_real(clock, time) };
        time.write(now);
    }
    0
}

/// # Safety
/// The conditions of libc's `gettimeofday` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn gettimeofday(time: *mut timeval, zone: *mut c_void) -> c_int {
    let now = date();
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        if !time.is_null() {
            time.write(timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1000 });
        }
        if zone.is_null() { 0 } else { kernel(libc::SYS_gettimeofday, [0, zone as usize]) as c_int }
    }
}

/// # Safety
/// The conditions of libc's `time` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn time(copy: *mut time_t) -> time_t {
    let seconds = date().tv_sec;
    if !copy.is_null() {
        // SAFETY: the caller meets this function's conditions.
        unsafe { copy.write(seconds) };
    }
    seconds
}

fn date() -> timespec {
    let mut now = ZERO;
    // SAFETY: the timespec lives through the call, and this clock exists.
    unsafe { clock_gettime(libc::CLOCK_REALTIME, &raw mut now) };
    now
}

/// Returns `None` if the caller gets the real clock. Clocks of CPU time are always real.
fn read_simulated(clock: clockid_t) -> Option<timespec> {
    let signed = |time: Duration| time.as_nanos().cast_signed();
    let nanos = with_active(|sim, fiber| {
        count_reading(sim);
        let host = sim.try_clock(fiber.host())?;
        Some(match clock {
            libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_MONOTONIC_RAW => {
                signed(BASE.get()) + i128::from(host.reading_at(sim.now()))
            }
            libc::CLOCK_BOOTTIME => host.reading_at(sim.now()).into(),
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_TAI => {
                let since_epoch = host.date_at(sim.now()).duration_since(UNIX_EPOCH);
                since_epoch.map_or_else(|before| -signed(before.duration()), signed)
            }
            _ => return None,
        })
    })??;
    Some(timespec {
        tv_sec: nanos.div_euclid(NANOS_PER_SECOND) as i64,
        tv_nsec: nanos.rem_euclid(NANOS_PER_SECOND) as i64,
    })
}

fn count_reading(sim: &SimState) {
    let (step, count) = READINGS.get();
    let count = if step == sim.steps() { count + 1 } else { 1 };
    READINGS.set((sim.steps(), count));
    if count > BUSY_READINGS {
        sim.spend(BUSY_NANOS);
    }
}

/// Calls libc's function, which needs no system call. The kernel answers until that function is
/// found: the search may allocate, and the allocator may read the clock.
///
/// # Safety
/// The conditions of libc's `clock_gettime` apply.
unsafe fn read_real(clock: clockid_t, time: *mut timespec) -> c_int {
    type Read = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
    static FOUND: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    static IS_SOUGHT: AtomicBool = AtomicBool::new(false);

    // Relaxed, here and below: the function has been there all the time.
    let found = FOUND.load(Ordering::Relaxed);
    if !found.is_null() {
        // SAFETY: libc's function has this type, and the caller meets its conditions.
        return unsafe { std::mem::transmute::<*mut c_void, Read>(found)(clock, time) };
    }
    let is_first = !IS_SOUGHT.swap(true, Ordering::Relaxed);
    if is_first && let Some(address) = LibcSymbol::new(c"clock_gettime").address() {
        FOUND.store(address.cast_mut(), Ordering::Relaxed);
    }
    // SAFETY: the caller meets this function's conditions.
    unsafe { kernel(libc::SYS_clock_gettime, [clock as usize, time as usize]) as c_int }
}
