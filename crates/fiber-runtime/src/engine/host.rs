//! A simulated machine as the scheduler sees it: its clocks, and whether its fibers may run.
//! Its sockets are in [`super::network`].

use std::ptr::NonNull;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::fiber::group::GroupCore;
use super::fiber::header::Header;

/// The number of a host in its simulation.
pub(crate) type HostId = usize;

/// The host of all fibers that were not spawned on another one.
pub(crate) const DEFAULT_HOST: HostId = 0;

/// A simulation begins at 2030-01-01 00:00:00 UTC.
const FIRST_DATE: Duration = Duration::from_secs(1_893_456_000);

/// The rate of a clock without drift.
pub(crate) const MILLION: u32 = 1_000_000;

/// The state of one simulated host.
pub(crate) struct HostState {
    /// The fibers since the host was last started.
    pub(crate) process: Arc<GroupCore>,
    pub(crate) clock: HostClock,
    /// The ready fibers of a frozen host, with the runtime's references to them. `None` unless the
    /// host is frozen.
    pub(crate) frozen: Option<Vec<NonNull<Header>>>,
}

impl HostState {
    /// Returns a host of a simulation that began at the virtual time `begin`.
    pub(crate) fn new(id: HostId, name: &str, begin: u64) -> Self {
        let clock = HostClock {
            since: begin,
            reading: begin,
            date: SystemTime::UNIX_EPOCH + FIRST_DATE,
            rate: MILLION,
        };
        HostState { process: Arc::new(GroupCore::process(name.to_owned(), id)), clock, frozen: None }
    }
}

/// The monotonic clock and the date of a host, as functions of virtual time in nanoseconds.
#[derive(Clone, Copy)]
pub(crate) struct HostClock {
    /// The virtual time of the last adjustment.
    since: u64,
    /// The monotonic clock at that time.
    reading: u64,
    /// The date at that time.
    date: SystemTime,
    /// Nanoseconds of this clock in a million virtual ones. Not zero.
    rate: u32,
}

impl HostClock {
    /// Returns the monotonic clock at the virtual time `now`.
    pub(crate) fn reading_at(&self, now: u64) -> u64 {
        let passed = u128::from(now.saturating_sub(self.since)) * u128::from(self.rate) / u128::from(MILLION);
        self.reading.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    /// Returns the first virtual time at which the monotonic clock shows `reading`.
    pub(crate) fn time_of(&self, reading: u64) -> u64 {
        let ahead = u128::from(reading.saturating_sub(self.reading)) * u128::from(MILLION);
        self.since.saturating_add(u64::try_from(ahead.div_ceil(u128::from(self.rate))).unwrap_or(u64::MAX))
    }

    pub(crate) fn date_at(&self, now: u64) -> SystemTime {
        self.date + Duration::from_nanos(self.reading_at(now) - self.reading)
    }

    pub(crate) fn with_date(&self, now: u64, date: SystemTime) -> Self {
        HostClock { since: now, reading: self.reading_at(now), date, rate: self.rate }
    }

    pub(crate) fn with_rate(&self, now: u64, rate: u32) -> Self {
        HostClock { since: now, reading: self.reading_at(now), date: self.date_at(now), rate }
    }
}
