//! `Freezes`: notices that the whole process has stood still, as under `SIGSTOP` or in a paused
//! virtual machine. The requests that it reads next may have waited for all that time.

use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;

/// A longer time between two signs of life is a freeze. It counts as recent for as long again.
const SHORTEST: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Freezes(Spin<Times>);

#[derive(Default)]
struct Times {
    next_sign_by: Option<Instant>,
    recent_until: Option<Instant>,
}

impl Freezes {
    /// Notes a sign of life. The watchdog calls it at each look.
    pub(super) fn note_life(&self, now: Instant) {
        self.0.lock(|times| {
            if times.next_sign_by.is_some_and(|by| now > by) {
                times.recent_until = Some(now + SHORTEST);
            }
            times.next_sign_by = Some(now + SHORTEST);
        });
    }

    /// Whether a freeze has just ended, also if the watchdog has not run since.
    #[inline]
    pub fn is_recent(&self, now: Instant) -> bool {
        self.0.lock(|times| {
            times.next_sign_by.is_some_and(|by| now > by)
                || times.recent_until.is_some_and(|until| now < until)
        })
    }
}
