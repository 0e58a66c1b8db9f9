//! `YieldClock`: notices at a yield that the kernel has ticked, which it does every 1 to 10 ms.
//!
//! Reading the coarse clock costs half as much as a yield. That matters only for fibers that do
//! almost nothing between their yields, so among those, only every [`STORM_STRIDE`]th yield reads
//! the clock.
//!
//! A worker polls its sockets and timers after a number of switches that follows from earlier ones,
//! which is too late when long runs begin. So a tick causes a poll, too. The exact clock would cost
//! more than the switch, and a thread that sets a flag would wake an idle process.

use std::cell::Cell;

use crate::engine::clock::kernel_tick;

/// If runs take less than this on average, the worker is in a storm of switches.
const STORM_RUN_NANOS: u64 = 250;

/// During a storm one yield in `STORM_STRIDE` reads the clock.
const STORM_STRIDE: u32 = 4;

/// The kernel's tick at the last reading, and how often yields read it.
#[derive(Default)]
pub(super) struct YieldClock {
    /// The tick at the last reading.
    tick: Cell<u64>,
    /// Yields to skip before the next reading, and after each further one.
    skips_left: Cell<u32>,
    skips: Cell<u32>,
}

impl YieldClock {
    /// Called at each yield. Returns whether it has read the clock and found a new tick.
    #[inline(always)]
    pub(super) fn has_ticked(&self) -> bool {
        if let Some(left) = self.skips_left.get().checked_sub(1) {
            self.skips_left.set(left);
            return false;
        }
        self.skips_left.set(self.skips.get());
        let tick = kernel_tick();
        tick != self.tick.replace(tick)
    }

    /// Called at each look, with the runs since the last one and their time.
    pub(super) fn note_runs(&self, runs: u32, spent_nanos: u64) {
        if spent_nanos < u64::from(runs) * STORM_RUN_NANOS {
            self.skips.set(STORM_STRIDE - 1);
        } else {
            self.skips.set(0);
            self.skips_left.set(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_yield_reads_the_clock_unless_runs_are_very_short() {
        let clock = YieldClock::default();
        let readings = |run_nanos: u64| {
            clock.note_runs(10, 10 * run_nanos);
            let reads = |_: &u32| {
                clock.tick.set(u64::MAX);
                clock.has_ticked()
            };
            (0..10).filter(reads).count()
        };
        assert_eq!([20, 250].map(readings), [3, 10]);
    }
}
