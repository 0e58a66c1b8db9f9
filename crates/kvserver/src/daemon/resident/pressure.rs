//! `Pressure`: the rule for the [throttle](kv_node::group::memory_throttle), as a pure function of
//! samples.
//!
//! A snapshot keeps replaced values until it has written them, and defragmentation needs time. Both
//! free memory by themselves, so writes only have to be slower than they are. Above a line, the
//! resident size may therefore grow only at a fixed rate. Writes that add no memory are not slowed.
//!
//! Slowing the writes also covers backups and the nodes of trees, and needs no other snapshot
//! format.

use std::time::Duration;

use kv_values::tunable::Tunable;

/// The line is this share of the data, the used budget and [`BASE_BYTES`]. The rest of the formula
/// in `docs/operate/sizing.md` is room for the growth above it.
const DATA_PERCENT: u64 = 130;
const BASE_BYTES: Tunable = Tunable::new(48 << 20, &[1 << 20, 0, 48 << 20]);

/// The growth above the line in a second. A larger debt is forgiven, so the throttle holds no
/// longer.
const RATE_BYTES: Tunable = Tunable::new(8 << 20, &[512 << 10, 32 << 10, 8 << 20]);

/// From this further share of the data on, the rate is divided.
const SLOWER_PERCENT: u64 = 10;
const SLOWER_DIVISOR: u64 = 4;

/// The line follows the largest size of the data, until nothing has freed memory for this time.
const CALM: Duration = Duration::from_secs(60);

/// The memory of a node at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) resident: u64,
    /// The data, or `max_memory` if that is more.
    pub(super) data: u64,
    /// The used budget without the replaced values.
    pub(super) buffers: u64,
    /// The resident size at which the container is nearly full.
    pub(super) container: Option<u64>,
    /// A long pin keeps replaced values, or defragmentation runs.
    pub(super) will_free: bool,
    /// The most that the copies of a running defragmentation add. That is no growth of writers.
    pub(super) copies: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Pressure {
    peak_data: u64,
    /// The bytes above the line for which time has paid.
    paid: u64,
    calm: Duration,
}

impl Pressure {
    /// Takes a sample, `elapsed` after the last one. Returns whether writes are to wait.
    pub(super) fn throttles(&mut self, sample: Sample, elapsed: Duration) -> bool {
        self.calm = if sample.will_free { Duration::ZERO } else { self.calm + elapsed };
        if self.calm >= CALM {
            *self = Pressure::default();
        }
        self.peak_data = self.peak_data.max(sample.data);
        let line =
            (self.peak_data / 100 * DATA_PERCENT).saturating_add(sample.buffers + BASE_BYTES.get() as u64);
        let excess = sample.resident.saturating_sub(line.min(sample.container.unwrap_or(u64::MAX)));
        if !sample.will_free || excess == 0 {
            self.paid = excess;
        }
        let room = sample.container.map_or(u64::MAX, |most| most.saturating_sub(sample.resident));
        let excess = excess.saturating_sub(sample.copies.min(room));
        if excess > self.paid {
            let is_far = excess > self.peak_data / 100 * SLOWER_PERCENT;
            let rate = RATE_BYTES.get() as u64 / if is_far { SLOWER_DIVISOR } else { 1 };
            let earned = (elapsed.as_secs_f64() * rate as f64) as u64;
            self.paid = (self.paid + earned).clamp(excess.saturating_sub(rate), excess);
        }
        excess > self.paid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const PERIOD: Duration = Duration::from_millis(10);

    /// Adds `step` to the resident size in each period without the throttle, for ten seconds.
    /// Returns the growth in MiB, and the periods with the throttle.
    fn run(mut sample: Sample, step: u64) -> (u64, usize) {
        let mut pressure = Pressure::default();
        pressure.throttles(Sample { will_free: false, ..sample }, PERIOD);
        let first = sample.resident;
        let mut throttled = 0;
        for _ in 0..1000 {
            if pressure.throttles(sample, PERIOD) { throttled += 1 } else { sample.resident += step }
        }
        ((sample.resident - first) / MIB, throttled)
    }

    #[test]
    fn only_growth_above_the_line_is_slowed_and_only_while_memory_will_be_freed() {
        let saving = Sample { resident: 1000 * MIB, data: 1000 * MIB, will_free: true, ..Sample::default() };
        assert!((415..=430).contains(&run(saving, 4 * MIB).0), "348 MiB at once, and 8 MiB a second");
        assert!((170..=185).contains(&run(Sample { container: Some(1100 * MIB), ..saving }, 4 * MIB).0));
        assert!((19..=22).contains(&run(Sample { resident: 1450 * MIB, ..saving }, MIB).0));
        assert_eq!(run(Sample { will_free: false, ..saving }, 4 * MIB), (4000, 0));
        assert_eq!(run(Sample { resident: 3000 * MIB, ..saving }, 0), (0, 0), "as with many connections");
        assert_eq!(run(Sample { data: i64::MAX as u64, ..saving }, 4 * MIB), (4000, 0));
    }

    #[test]
    fn the_copies_of_a_defragmentation_slow_no_writer_unless_the_container_is_full() {
        let above = Sample { resident: 1450 * MIB, data: 1000 * MIB, will_free: true, ..Sample::default() };
        let copying = Sample { copies: 128 * MIB, ..above };
        assert!(run(above, MIB / 8).1 > 0);
        assert_eq!(run(copying, MIB / 8), (125, 0));
        assert!((140..=150).contains(&run(copying, MIB).0), "writers are slowed after them");
        assert!(run(Sample { container: Some(1450 * MIB), ..copying }, MIB / 8).1 > 0);
    }
}
