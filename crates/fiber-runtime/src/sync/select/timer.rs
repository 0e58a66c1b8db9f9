//! Arms that become ready by themselves.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::arm::Caller;
use super::{Operation, Selectable};
use crate::time::{self, Interval};

/// A time to wait for, and what makes the arm's outcome of it.
struct Timer<F> {
    due: Cell<Due>,
    outcome: F,
}

#[derive(Clone, Copy)]
enum Due {
    /// This long after the first look.
    After(Duration),
    At(Instant),
    /// At a time that the clock cannot express.
    Never,
}

/// Ready `duration` after it is first waited for.
pub fn after(duration: Duration) -> impl Operation<Outcome = ()> {
    // The clock is not read here but at the arm's first check, which saves one reading.
    Timer { due: Cell::new(Due::After(duration)), outcome: || () }
}

/// Ready at `deadline` of [`crate::time::now`].
pub fn at(deadline: Instant) -> impl Operation<Outcome = ()> {
    Timer { due: Cell::new(Due::At(deadline)), outcome: || () }
}

impl Interval {
    /// For `select!`, as `tick(interval) =>`: the next tick, as [`Interval::tick`] waits for it.
    pub fn tick_arm(&mut self) -> impl Operation<Outcome = Instant> + '_ {
        Timer { due: Cell::new(Due::At(self.next_tick())), outcome: || self.advance() }
    }
}

impl<F> super::Arm for Timer<F> {
    fn attempt(&self) -> bool {
        match self.due.get() {
            Due::After(duration) => {
                self.due.set(time::now().checked_add(duration).map_or(Due::Never, Due::At));
                duration.is_zero()
            }
            Due::At(deadline) => deadline <= time::now(),
            Due::Never => false,
        }
    }

    unsafe fn enter(&self, _who: &Caller) -> bool {
        // `attempt` has just looked, and the caller sleeps no longer than until `deadline`.
        false
    }

    fn is_woken(&self) -> bool {
        false
    }

    fn leave(&self) {}

    fn deadline(&self) -> Option<Instant> {
        match self.due.get() {
            Due::At(deadline) => Some(deadline),
            Due::After(_) | Due::Never => None,
        }
    }
}

impl<F> Selectable for Timer<F> {}

impl<T, F: FnOnce() -> T> Operation for Timer<F> {
    type Outcome = T;

    fn into_outcome(self) -> T {
        (self.outcome)()
    }
}
