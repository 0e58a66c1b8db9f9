//! `Schedule`: decides when the defragmenter looks for fragments. Each look visits all areas of the
//! allocator, so an excess that stays causes ever fewer of them.

use std::time::{Duration, Instant};

/// Passes begin at this size, which leaves time until the manual's 1.25 and 64 MiB.
const BEGIN: Line = Line { percent: 115, bytes: 40 << 20 };

/// More unused memory than at the end of the last pass ends a delay.
const GROWTH: Line = Line { percent: 5, bytes: 16 << 20 };

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(20);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Schedule {
    rest: Option<Rest>,
}

/// The state of a node at one moment.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) now: Instant,
    pub(super) resident_bytes: u64,
    pub(super) counted_bytes: u64,
    pub(super) revision: u64,
}

/// A size that follows the counted memory.
pub(super) struct Line {
    pub(super) percent: u64,
    pub(super) bytes: u64,
}

/// The state after a look, while too much is still resident.
struct Rest {
    until: Instant,
    /// Doubles with each look.
    delay: Duration,
    /// No pass was needed: the excess is outside the areas, for instance in the stacks of clients.
    is_outside: bool,
    unused_bytes: u64,
    /// The revision, if only a write can make another pass useful.
    revision: Option<u64>,
}

impl Schedule {
    /// Ends the rest if the excess has gone, or has grown.
    pub(super) fn note(&mut self, sample: Sample) {
        let Some(rest) = &mut self.rest else { return };
        if rest.is_outside {
            // Fragments must not take the place of an excess that has gone.
            rest.unused_bytes = rest.unused_bytes.min(sample.unused_bytes());
        }
        let has_grown = sample.unused_bytes() > rest.unused_bytes + GROWTH.at(sample.counted_bytes);
        if has_grown || !sample.has_excess() {
            self.rest = None;
        }
    }

    /// Whether a look is due, after the sample was [noted](Schedule::note).
    pub(super) fn is_due(&self, sample: Sample) -> bool {
        let has_ended = |rest: &Rest| sample.now >= rest.until && rest.revision != Some(sample.revision);
        sample.has_excess() && self.rest.as_ref().is_none_or(has_ended)
    }

    /// Begins the rest after a look. `sample` has the revision from before that look. The end of a
    /// long pin frees memory without a write.
    pub(super) fn rest(&mut self, sample: Sample, has_made_pass: bool, has_long_pin: bool) {
        let delay = self.rest.as_ref().map_or(MIN_DELAY, |rest| MAX_DELAY.min(2 * rest.delay));
        self.rest = Some(Rest {
            until: sample.now + if has_made_pass { delay } else { MAX_DELAY },
            delay,
            is_outside: !has_made_pass,
            unused_bytes: sample.unused_bytes(),
            revision: (delay == MAX_DELAY && !has_long_pin).then_some(sample.revision),
        });
    }
}

impl Sample {
    fn has_excess(self) -> bool {
        self.resident_bytes > BEGIN.at(self.counted_bytes)
    }

    fn unused_bytes(self) -> u64 {
        self.resident_bytes.saturating_sub(self.counted_bytes)
    }
}

impl Line {
    pub(super) fn at(&self, counted_bytes: u64) -> u64 {
        counted_bytes * self.percent / 100 + self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with 100 MiB of data. The functions get the second.
    struct Node {
        resident_mib: fn(u64) -> u64,
        revision: fn(u64) -> u64,
        has_fragments: bool,
        has_long_pin: bool,
    }

    const IDLE: Node =
        Node { resident_mib: |_| 300, revision: |_| 1, has_fragments: true, has_long_pin: false };

    /// Returns the seconds of the looks in one minute.
    fn looks(node: Node) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        let mut looks = Vec::new();
        for second in 0..60 {
            let sample = Sample {
                now: start + Duration::from_secs(second),
                resident_bytes: (node.resident_mib)(second) << 20,
                counted_bytes: 100 << 20,
                revision: (node.revision)(second),
            };
            schedule.note(sample);
            if schedule.is_due(sample) {
                schedule.rest(sample, node.has_fragments, node.has_long_pin);
                looks.push(second);
            }
        }
        looks
    }

    #[test]
    fn looks_become_rare_and_then_need_a_write_or_a_long_pin() {
        assert_eq!(looks(IDLE), [0, 1, 3, 7, 15, 31]);
        assert_eq!(looks(Node { revision: |second| second / 55, ..IDLE }), [0, 1, 3, 7, 15, 31, 55]);
        assert_eq!(looks(Node { has_long_pin: true, ..IDLE }), [0, 1, 3, 7, 15, 31, 51]);
    }

    #[test]
    fn an_excess_that_returns_begins_with_the_shortest_delay() {
        let resident_mib = |second| if (5..55).contains(&second) { 155 } else { 156 };
        assert_eq!(looks(Node { resident_mib, ..IDLE }), [0, 1, 3, 55, 56, 58]);
    }

    #[test]
    fn an_excess_outside_the_allocator_has_the_longest_delay_at_once() {
        assert_eq!(looks(Node { has_fragments: false, ..IDLE }), [0, 20, 40]);
    }

    #[test]
    fn growth_ends_a_delay_even_in_the_place_of_an_excess_outside_the_allocator() {
        let resident_mib = |second| if second == 4 { 200 } else { 300 };
        assert_eq!(looks(Node { resident_mib, has_fragments: false, ..IDLE }), [0, 5, 25, 45]);
    }
}
