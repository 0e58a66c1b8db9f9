//! `Placement` decides whether the calls of a method may share the workers with connections.
//!
//! A started fiber cannot leave its thread, and nothing preempts it. So a handler that computes or
//! blocks on a worker stops the connections there, with their pings and Raft's heartbeats. Calls
//! therefore run on [handler threads](super::handler_threads), which costs two wake-ups of a
//! thread. Only a method that is called often and has been quick saves those on the workers.
//!
//! One case remains: the first slow call of such a method holds a worker, because nothing shows in
//! advance that this call differs. The method then leaves the workers.
//!
//! This module reads no clock. All times are nanoseconds.

const MILLI: u64 = 1_000_000;

/// A method earns the workers with this number of quick calls within [`TRUST`].
const CALLS_IN_TRIAL: u64 = 32;
/// How long a passed trial lets calls start on the workers.
const TRUST: u64 = 100 * MILLI;
/// The shortest trial of a method that is on the workers already.
const SHORTEST_TRIAL: u64 = 10 * MILLI;
/// Quick calls hold their thread for at most this time on average.
const QUICK: u64 = MILLI / 4;
/// A run of this length keeps the method from the workers for [`SUSPENSION`] times as long. A
/// pause of a virtual machine looks the same, so the suspension ends.
const SLOW: u64 = 10 * MILLI;
const SUSPENSION: u64 = 200;
/// A run of this length keeps the method from the workers for ever.
const VERY_SLOW: u64 = 100 * MILLI;

/// What the calls of one method have shown.
#[derive(Debug, Default)]
pub(super) struct Placement {
    trusted_until: u64,
    suspended_until: u64,
    /// The present trial: its beginning, its calls, and how long they have held their threads.
    began: u64,
    calls: u64,
    held: u64,
    /// The lowest of the recent calls' longest runs.
    least_run: u64,
    /// The calls so far without a slow run, and those with a very slow one.
    brief_calls: u64,
    long_calls: u64,
}

impl Placement {
    /// Whether a call that arrives at `now` runs on the workers.
    pub(super) fn is_trusted(&self, now: u64) -> bool {
        now < self.trusted_until
    }

    /// Returns a run that nearly every call of the method reaches.
    pub(super) fn least_run(&self) -> u64 {
        self.least_run
    }

    /// Whether the method has very slow calls among many brief ones.
    pub(super) fn is_uneven(&self) -> bool {
        self.long_calls > 0 && self.brief_calls > 4 * self.long_calls
    }

    /// Counts a call that has held its thread for `held` in all, and for `longest` at once.
    /// `longest_now` returns for how long a call in progress has been holding a worker.
    #[inline]
    pub(super) fn note_call(&mut self, now: u64, held: u64, longest: u64, longest_now: impl FnOnce() -> u64) {
        self.least_run = longest.min(2 * self.least_run + QUICK);
        self.calls += 1;
        self.held += held;
        if longest < SLOW {
            self.brief_calls += 1;
        } else {
            self.long_calls += u64::from(longest >= VERY_SLOW);
            let until = if longest >= VERY_SLOW { u64::MAX } else { now + SUSPENSION * longest };
            self.suspended_until = self.suspended_until.max(until);
        }
        let age = now.saturating_sub(self.began);
        if now < self.suspended_until || self.held > QUICK * self.calls.max(CALLS_IN_TRIAL) {
            self.trusted_until = 0;
        } else if age <= TRUST {
            if self.calls < CALLS_IN_TRIAL || (self.is_trusted(now) && age < SHORTEST_TRIAL) {
                return;
            }
            // The first slow call may still run, and further ones must not take the other workers.
            self.trusted_until = if longest_now() < SLOW { now + TRUST } else { 0 };
        }
        self.began = now;
        self.calls = 0;
        self.held = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A method and its clock.
    #[derive(Default)]
    struct Called {
        placement: Placement,
        now: u64,
        /// How long a call in progress has been holding a worker.
        longest_now: u64,
    }

    impl Called {
        /// Ends `calls` calls that hold their thread for `micros`, one in each `every_micros`.
        /// Returns how many of them ran on the workers.
        fn calls(&mut self, calls: u64, micros: u64, every_micros: u64) -> u64 {
            let mut trusted = 0;
            for _ in 0..calls {
                trusted += u64::from(self.placement.is_trusted(self.now));
                self.now += every_micros * 1000;
                self.placement.note_call(self.now, micros * 1000, micros * 1000, || self.longest_now);
            }
            trusted
        }
    }

    #[test]
    fn only_frequent_quick_calls_run_on_the_workers() {
        assert_eq!(Called::default().calls(10_000, 5, 20), 10_000 - CALLS_IN_TRIAL);
        assert_eq!(Called::default().calls(10_000, 5, 2000), 10_000 - CALLS_IN_TRIAL);
        assert_eq!(Called::default().calls(10_000, 5, 5000), 0);
        assert_eq!(Called::default().calls(10_000, 300, 300), 0);
    }

    #[test]
    fn only_very_slow_calls_among_brief_ones_make_a_method_uneven() {
        for (usual_micros, is_uneven) in [(5, true), (20_000, false), (500_000, false)] {
            let mut method = Called::default();
            method.calls(100, usual_micros, 1000);
            method.calls(1, 500_000, 1000);
            assert_eq!(method.placement.is_uneven(), is_uneven, "{usual_micros} us");
        }
    }

    #[test]
    fn a_method_leaves_the_workers_when_it_rests() {
        let mut method = Called::default();
        method.calls(1000, 5, 20);
        method.now += TRUST;
        assert_eq!(method.calls(CALLS_IN_TRIAL, 5, 20), 0);
    }

    #[test]
    fn a_slow_call_suspends_the_method_and_a_very_slow_one_for_ever() {
        for (micros, comes_back) in [(10_000, true), (100_000, false)] {
            let mut method = Called::default();
            method.calls(1000, 5, 20);
            assert_eq!(method.calls(1, micros, micros), 1);
            assert_eq!(method.calls(1900, 5, 1000), 0);
            assert_eq!(method.calls(100_000, 5, 1000) > 0, comes_back);
        }
    }

    #[test]
    fn a_method_leaves_the_workers_while_its_first_slow_call_still_runs() {
        let mut method = Called::default();
        method.calls(1000, 5, 20);
        method.longest_now = SLOW;
        method.calls(SHORTEST_TRIAL / 20_000, 5, 20);
        assert_eq!(method.calls(10_000, 5, 20), 0);
    }
}
