//! `Placement` decides whether the calls of a method may share the workers with connections.
//!
//! A started fiber cannot leave its thread, and nothing preempts it. So a handler that computes or
//! blocks on a worker stops the connections there, with their pings and Raft's heartbeats. Calls
//! therefore run on [handler threads](super::handler_threads), which costs two wake-ups of a
//! thread. Only a method that is called often and has been quick saves those on the workers.
//!
//! Quick calls also leave the workers while many of them wait. A reader that shares its worker with
//! them would leave requests in the socket, where nothing sheds them and no deadline counts.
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
/// Shorter calls stay on the workers however many wait: a refusal would cost nearly as much.
const TRIVIAL: u64 = MILLI / 100;
/// A run of this length keeps the method from the workers for [`SUSPENSION`] times as long. A
/// pause of a virtual machine looks the same, so the suspension ends.
const SLOW: u64 = 10 * MILLI;
const SUSPENSION: u64 = 200;
/// One slow run after this number of brief calls is taken for such a pause.
const CALLS_PER_PAUSE: u64 = 10_000;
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
    /// The value of `brief_calls` at the last slow run.
    brief_before_slow: u64,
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
    /// The method has `in_flight` further calls. `longest_now` returns for how long a call in
    /// progress has been holding a worker.
    #[inline]
    pub(super) fn note_call(
        &mut self,
        now: u64,
        held: u64,
        longest: u64,
        in_flight: u64,
        longest_now: impl FnOnce() -> u64,
    ) {
        self.least_run = longest.min(2 * self.least_run + QUICK);
        self.calls += 1;
        if longest < SLOW {
            self.brief_calls += 1;
            self.held += held;
        } else if longest < VERY_SLOW && self.brief_calls >= self.brief_before_slow + CALLS_PER_PAUSE {
            self.brief_before_slow = self.brief_calls;
        } else {
            self.brief_before_slow = self.brief_calls;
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
            let mean = self.held / self.calls;
            let is_crowded = mean >= TRIVIAL && mean.saturating_mul(in_flight) >= SLOW;
            // The first slow call may still run, and further ones must not take the other workers.
            self.trusted_until = if !is_crowded && longest_now() < SLOW { now + TRUST } else { 0 };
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
        in_flight: u64,
    }

    impl Called {
        /// Ends `calls` calls that hold their thread for `micros`, one in each `every_micros`.
        /// Returns how many of them ran on the workers.
        fn calls(&mut self, calls: u64, micros: u64, every_micros: u64) -> u64 {
            let mut trusted = 0;
            for _ in 0..calls {
                trusted += u64::from(self.placement.is_trusted(self.now));
                self.now += every_micros * 1000;
                let held = micros * 1000;
                self.placement.note_call(self.now, held, held, self.in_flight, || self.longest_now);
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
    fn quick_calls_leave_the_workers_while_many_of_them_wait() {
        for (micros, stays) in [(1, true), (100, false)] {
            let mut method = Called::default();
            method.calls(1000, micros, 100);
            method.in_flight = 20_000;
            method.calls(SHORTEST_TRIAL / 100_000, micros, 100);
            assert_eq!(method.calls(1000, micros, 100), if stays { 1000 } else { 0 });
            method.in_flight = 10;
            assert!(method.calls(1000, micros, 100) >= 1000 - CALLS_IN_TRIAL);
        }
    }

    #[test]
    fn rare_pauses_of_the_machine_leave_a_method_on_the_workers() {
        let mut method = Called::default();
        method.calls(CALLS_IN_TRIAL, 5, 20);
        for _ in 0..3 {
            assert_eq!(method.calls(CALLS_PER_PAUSE, 5, 20), CALLS_PER_PAUSE);
            method.calls(1, 30_000, 30_000);
        }
        method.calls(1, 30_000, 30_000);
        assert_eq!(method.calls(1000, 5, 20), 0);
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
