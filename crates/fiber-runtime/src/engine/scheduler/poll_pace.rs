//! `PollPace`: how often a worker that has ready fibers asks the kernel for events.
//!
//! A poll is a system call. It gains nothing if there are no events, and little if the fibers that
//! it wakes join a long queue. In both cases the worker polls less often.
//!
//! An event then waits up to 0.4 ms instead of 0.1 ms, even for a fiber of high priority. A worker
//! that has never had such a fiber also runs a long ready queue first: at most 61 fibers, or about
//! 4 ms. That adds to the waits for timers and events, and after `yield_last`.

use std::cell::Cell;

/// The bounds of the pause between two polls.
const MIN_PAUSE_NANOS: u64 = 100_000;
const MAX_PAUSE_NANOS: u64 = 400_000;

/// The number of ready fibers at which the pause is the longest.
const LONG_QUEUE: usize = 16;

/// Decides when a busy worker polls for events.
pub(crate) struct PollPace {
    pause_nanos: Cell<u64>,
}

impl PollPace {
    pub(super) fn new() -> Self {
        PollPace { pause_nanos: Cell::new(MIN_PAUSE_NANOS) }
    }

    /// Returns whether a worker with `ready` fibers polls, `elapsed_nanos` after its last poll.
    pub(super) fn is_due(&self, elapsed_nanos: u64, ready: usize) -> bool {
        elapsed_nanos >= if ready < LONG_QUEUE { self.pause_nanos.get() } else { MAX_PAUSE_NANOS }
    }

    /// Called after each poll, with the number of its events.
    pub(crate) fn note_poll(&self, events: u64) {
        let doubled = (2 * self.pause_nanos.get()).min(MAX_PAUSE_NANOS);
        self.pause_nanos.set(if events == 0 { doubled } else { MIN_PAUSE_NANOS });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pause_micros(pace: &PollPace, ready: usize) -> Option<u64> {
        (0..10_000).find(|micros| pace.is_due(micros * 1000, ready))
    }

    #[test]
    fn empty_polls_lengthen_the_pause_up_to_its_bound_and_an_event_resets_it() {
        let pace = PollPace::new();
        for (events, micros) in [(0, 200), (0, 400), (0, 400), (1, 100)] {
            pace.note_poll(events);
            assert_eq!(pause_micros(&pace, 1), Some(micros));
        }
    }

    #[test]
    fn worker_with_a_long_queue_polls_after_the_longest_pause() {
        assert_eq!(pause_micros(&PollPace::new(), 10_000), Some(400));
    }
}
