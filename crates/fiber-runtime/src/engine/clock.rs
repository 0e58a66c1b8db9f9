//! The clock of fibers: the system's monotonic one, or that of a simulation.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;

/// The instant from which workers count nanoseconds: the first time the process asked.
pub(crate) fn base() -> Instant {
    static BASE: OnceLock<Instant> = OnceLock::new();
    *BASE.get_or_init(Instant::now)
}

/// Returns the nanoseconds of a duration. The largest u64, about 584 years, stands for "never".
#[inline]
pub(crate) fn saturating_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Translates between [`Instant`] and a worker's nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    base: Instant,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Clock { base: base() }
    }

    /// Returns the nanoseconds from the base to `instant`, or zero if `instant` is earlier.
    #[inline]
    pub(crate) fn nanos(&self, instant: Instant) -> u64 {
        saturating_nanos(instant.saturating_duration_since(self.base))
    }

    /// The instant `nanos` after the base.
    #[inline]
    pub(crate) fn instant(&self, nanos: u64) -> Instant {
        self.base + Duration::from_nanos(nanos)
    }

    /// The system's time.
    #[inline]
    pub(crate) fn system_nanos(&self) -> u64 {
        self.nanos(Instant::now())
    }
}

/// The time since the machine was booted. Unlike that of [`now`] it goes on while the machine is
/// suspended. Virtual in a simulation.
pub fn since_boot() -> Duration {
    if Worker::with_current(|worker| worker.sim().is_some()).unwrap_or(false) {
        return now().saturating_duration_since(base());
    }
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a timespec that lives during the call.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert_eq!(result, 0, "Linux has had this clock since version 2.6.39");
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

/// Returns a number that changes with each tick of the kernel, so every 1 to 10 ms. It costs a
/// fraction of [`Instant::now`], because it reads no counter of the CPU.
#[inline(always)]
pub(crate) fn kernel_tick() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a timespec that lives during the call. Linux has had this clock
    // since version 2.6.32, so the call does not fail.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC_COARSE, &raw mut time) };
    (time.tv_sec ^ time.tv_nsec).cast_unsigned()
}

/// The current time: virtual in a simulation, `Instant::now()` elsewhere.
#[inline]
pub fn now() -> Instant {
    Worker::with_current(|worker| worker.now()).unwrap_or_else(Instant::now)
}

/// Returns what [`now`] has last returned to this fiber, unless the fiber was suspended since.
/// Otherwise, and outside fibers, it is [`now`].
///
/// So the layers of a server can each stamp a request, and share one reading of the clock. The
/// result lacks the time that the fiber has worked since that reading: use [`now`] to end a
/// measurement, and to wait for a deadline in a loop.
#[inline]
pub fn recent() -> Instant {
    Worker::with_current(|worker| worker.recent()).unwrap_or_else(Instant::now)
}

/// Returns the date: `SystemTime::now()`, or in a simulation the date of the caller's host. A
/// simulation begins at 2030-01-01 00:00:00 UTC. Unlike [`now`], the date may jump backwards.
#[inline]
pub fn date() -> SystemTime {
    SimState::with_current(|worker, sim| sim.host(worker.current_host()).clock.date_at(sim.now()))
        .unwrap_or_else(SystemTime::now)
}
