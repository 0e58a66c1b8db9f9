//! `Pace`: how much of a move is in flight, and how much may be left when its slots are frozen.
//!
//! Both follow from the delay of a batch: how much longer it takes than the fastest one. That is
//! the time for which it occupies the link and the executor, and so holds up clients.

use std::time::Duration;

use kv_values::tunable::Tunable;

/// The delay that a batch should have, and the rest of a move at its freeze.
const SLICE: Duration = Duration::from_millis(25);

/// The bytes that are sent at once, however slow the shard is.
const MIN_BYTES: usize = 64 << 10;

/// Most weight in flight. At the target its changes take up to three times as much, and what
/// passes their share of the budget, 16 MiB or more by default, must be sent again.
const MAX_WINDOW: Tunable = Tunable::new(5 << 20, &[5 << 20, 1 << 10]);

/// The first batch of keys, on a link of which nothing is known.
const FIRST_WINDOW: usize = 2 * MIN_BYTES;

/// The largest factor by which the load of a measured batch is extrapolated.
const MAX_GROWTH: usize = 8;

/// The cost of storing a key or an element, as the bytes that take equally long.
const RECORD_BYTES: usize = 256;

/// Effects, measured in two ways.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) bytes: usize,
    /// Keys and elements.
    pub(super) records: usize,
}

#[derive(Debug)]
pub(super) struct Pace {
    /// A round trip with a commit.
    fastest: Duration,
    /// The weight whose delay is one [`SLICE`].
    per_slice: usize,
    /// The weight of the next batch.
    window: usize,
}

impl Load {
    pub(super) fn add(&mut self, more: Load) {
        self.bytes += more.bytes;
        self.records += more.records;
    }

    pub(super) fn weight(self) -> usize {
        self.bytes.max(self.records * RECORD_BYTES)
    }
}

impl Pace {
    pub(super) fn new() -> Pace {
        Pace { fastest: Duration::MAX, per_slice: FIRST_WINDOW, window: FIRST_WINDOW }
    }

    /// Learns from a batch. The first one is empty.
    pub(super) fn note(&mut self, batch: Load, took: Duration) {
        self.fastest = self.fastest.min(took);
        if batch.weight() < MIN_BYTES {
            return;
        }
        let delay = took - self.fastest;
        let adapt = |known: usize, allowed: Duration| {
            let factor = allowed.div_duration_f64(delay).min(MAX_GROWTH as f64);
            let estimate = (batch.weight() as f64 * factor) as usize;
            if delay > allowed { estimate } else { estimate.max(known) }
        };
        self.per_slice = adapt(self.per_slice, SLICE);
        // On a long way a batch may take longer, or the link would be idle most of the time.
        self.window = adapt(self.window, SLICE.max(2 * self.fastest));
    }

    pub(super) fn is_full(&self, batch: Load) -> bool {
        batch.weight() >= self.window.max(MIN_BYTES).min(MAX_WINDOW.get())
    }

    /// Whether `load` is likely to have a delay of no more than `slices` times [`SLICE`].
    pub(super) fn takes(&self, load: Load, slices: usize) -> bool {
        load.bytes <= slices * MIN_BYTES || load.weight() <= slices * self.per_slice
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pace after three batches to a shard that takes `bytes_per_ms`.
    fn learnt(round_trip_ms: u64, bytes_per_ms: usize) -> Pace {
        let mut pace = Pace::new();
        pace.note(Load::default(), Duration::from_millis(round_trip_ms));
        for _ in 0..3 {
            let took = Duration::from_millis(round_trip_ms + (pace.window / bytes_per_ms) as u64);
            pace.note(bytes(pace.window), took);
        }
        pace
    }

    fn bytes(bytes: usize) -> Load {
        Load { bytes, records: 1 }
    }

    #[test]
    fn a_far_shard_gets_large_batches_and_a_small_rest() {
        let pace = learnt(80, 40_000);
        assert!(!pace.is_full(bytes(4 << 20)) && pace.is_full(bytes(8 << 20)), "{pace:?}");
        assert!(pace.takes(bytes(900_000), 1) && !pace.takes(bytes(1_100_000), 1), "{pace:?}");
    }

    #[test]
    fn a_slow_link_gets_small_batches() {
        assert!(learnt(10, 100).is_full(bytes(MIN_BYTES)));
    }
}
