//! Random choices, all from the seed of the simulation.

use std::ops::Range;
use std::time::Duration;

use fiber_runtime::sim::random_u64;
use fiber_runtime::time;

pub(crate) fn below(bound: usize) -> usize {
    (random_u64() % bound as u64) as usize
}

pub(crate) fn one_in(count: usize) -> bool {
    below(count) == 0
}

pub(crate) fn pick<T: Clone>(choices: &[T]) -> T {
    choices[below(choices.len())].clone()
}

pub(crate) fn millis(range: Range<u64>) -> Duration {
    Duration::from_micros(range.start * 1000 + random_u64() % ((range.end - range.start) * 1000))
}

/// Sleeps for some milliseconds of virtual time.
pub(crate) fn pause(range: Range<u64>) {
    time::sleep(millis(range));
}
