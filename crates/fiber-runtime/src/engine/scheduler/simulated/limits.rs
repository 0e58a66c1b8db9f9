//! The limits that end a simulation which cannot end by itself. A step is one resume of a fiber.
//!
//! A deadlock is certain only if no timer is armed. Beside a heartbeat it looks like a long run,
//! and only a limit ends it.

use std::cell::Cell;
use std::time::Duration;

use crate::engine::fiber::foreign;
use crate::engine::fiber::header::Header;
use crate::engine::waiter::{JOIN, JOIN_SET, SCOPE, STD_SCOPE};

const DEFAULT_STEPS: u64 = 10_000_000;
const DEFAULT_STALLED_STEPS: u64 = 1_000_000;
/// If the user has set no limit on steps, the run fails when one wait of the first fiber without a
/// deadline exceeds both this limit and the next. That finds most deadlocks long before
/// [`DEFAULT_STEPS`]. In a join or a scope, the wait counts from the last step of a fiber that is
/// being joined, or that belongs to a scope or a set.
const WAIT_STEPS: u64 = 50_000;
const WAIT_TIME: Duration = Duration::from_secs(3600);
/// A deadline that is further away counts as none. An unlimited RPC call has such a deadline.
const FAR: Duration = Duration::from_secs(100 * 86_400);

/// The limits of a run. At each of them the run fails.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) steps: Option<u64>,
    /// The most steps in a row at one virtual time.
    pub(crate) stalled_steps: u64,
    pub(crate) time: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { steps: None, stalled_steps: DEFAULT_STALLED_STEPS, time: None }
    }
}

/// A point of a run, counted from its start.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    pub(super) steps: u64,
    pub(super) time: Duration,
}

/// Compares a run with its limits.
#[derive(Default)]
pub(super) struct Watchdog {
    limits: Limits,
    /// The first check that has seen the present virtual time.
    clock_moved: Cell<Moment>,
    pub(super) first_fiber_ran: Cell<Moment>,
    pub(super) joined_fiber_ran: Cell<Moment>,
}

impl Watchdog {
    pub(super) fn new(limits: Limits) -> Self {
        Watchdog { limits, ..Watchdog::default() }
    }

    /// Returns the message of a limit on steps that the run has exceeded.
    pub(super) fn check_steps(&self, now: Moment) -> Option<String> {
        if now.time != self.clock_moved.get().time {
            self.clock_moved.set(now);
        }
        let Limits { steps, stalled_steps, .. } = self.limits;
        if now.steps - self.clock_moved.get().steps > stalled_steps {
            return Some(format!(
                "livelock: the clock has not moved for {stalled_steps} steps (Sim::stall_limit). Virtual time \
                 passes only while all fibers wait, so a loop that polls must sleep"
            ));
        }
        let most = steps.unwrap_or(DEFAULT_STEPS);
        (now.steps > most).then(|| format!("the run has not ended after {most} steps (Sim::step_limit)"))
    }

    /// Returns a message if `first`, the first fiber of the run, has waited for too long.
    pub(super) fn check_wait(&self, now: Moment, first: &Header) -> Option<String> {
        // Only `std` knows which threads belong to its scope.
        if self.limits.steps.is_some() || foreign::wait_of(first).is_some_and(|wait| wait.label == STD_SCOPE)
        {
            return None;
        }
        let mut ran = self.first_fiber_ran.get();
        if matches!(first.label.get(), JOIN | JOIN_SET | SCOPE) {
            ran = ran.max(self.joined_fiber_ran.get());
        }
        let is_long = now.steps - ran.steps > WAIT_STEPS && now.time - ran.time > WAIT_TIME;
        let deadline = Duration::from_nanos(first.timer.deadline_nanos().saturating_sub(super::BEGIN_NANOS));
        let has_deadline = first.timer.is_armed() && deadline <= now.time + FAR;
        (is_long && !has_deadline).then(|| {
            format!(
                "probably a deadlock: the first fiber has waited for more than {WAIT_TIME:?} and {WAIT_STEPS} \
                 steps (Sim::step_limit allows more)"
            )
        })
    }

    /// Returns the message of the time limit, if the clock must not move to `time`.
    pub(super) fn check_time(&self, time: Duration) -> Option<String> {
        let limit = self.limits.time.filter(|&limit| time > limit)?;
        Some(format!("the run has not ended after {limit:?} of virtual time (Sim::time_limit)"))
    }
}
