//! The end of a node or a listener, as its fibers learn of it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Notify;
use fiber_runtime::time;

/// Whether something stops. It does so once.
pub struct Stop {
    has_begun: AtomicBool,
    begun: Notify,
    /// See [`Stop::tick`].
    origin: Instant,
}

impl Default for Stop {
    fn default() -> Stop {
        Stop { has_begun: AtomicBool::new(false), begun: Notify::new(), origin: time::now() }
    }
}

impl Stop {
    /// Ends all sleeps, those to come as well.
    #[inline]
    pub fn begin(&self) {
        self.has_begun.store(true, Ordering::Release);
        self.begun.notify_all();
    }

    #[inline]
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Sleeps for `length`, or until the stop begins.
    #[inline]
    pub fn sleep(&self, length: Duration) {
        let begun = self.begun.notified();
        if !self.has_begun() {
            begun.wait_until(time::now() + length);
        }
    }

    /// Sleeps until the next multiple of `period`, or until the stop begins. Fibers that poll in
    /// this way wake together, so an idle node wakes once for all of them.
    #[inline]
    pub fn tick(&self, period: Duration) {
        let passed = time::now().saturating_duration_since(self.origin).as_nanos() % period.as_nanos();
        self.sleep(period - Duration::from_nanos(passed as u64));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fiber_runtime::Runtime;

    use super::*;

    #[test]
    fn ticks_end_together_whenever_they_began() {
        crate::testing::simulation(0).run(|| {
            let stop = Stop::default();
            for (work_ms, period_ms, end_ms) in [(0, 500, 500), (130, 500, 1000), (70, 1000, 2000)] {
                time::sleep(Duration::from_millis(work_ms));
                stop.tick(Duration::from_millis(period_ms));
                assert_eq!((time::now() - stop.origin).as_millis(), end_ms);
            }
        });
    }

    #[test]
    fn a_sleep_ends_with_its_time_or_when_the_stop_begins() {
        let runtime = crate::runtime::start(Runtime::builder().workers(1)).unwrap();
        runtime.block_on(|| {
            let stop = Arc::new(Stop::default());
            let start = time::now();
            stop.sleep(Duration::from_millis(20));
            assert!(time::now() >= start + Duration::from_millis(20));

            let sleeper = {
                let stop = Arc::clone(&stop);
                fiber_runtime::spawn(move || stop.sleep(Duration::from_secs(3600)))
            };
            fiber_runtime::yield_now();
            assert!(!stop.has_begun() && !sleeper.is_finished());
            stop.begin();
            sleeper.join().unwrap();
            stop.sleep(Duration::from_secs(3600));
        });
    }
}
