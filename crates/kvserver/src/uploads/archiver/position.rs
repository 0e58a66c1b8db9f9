//! `Position`: where a timeline ends, and what the clock has shown there.

use std::fmt;
use std::time::Instant;

use kv_archive::clock::TOLERANCE_MS;
use kv_archive::format::{Link, Name};
use raft_core::core::Index;

/// Where a timeline ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    /// Its newest log object.
    pub(super) name: Name,
    /// Of the last entry of that object. No entry has the default.
    pub(super) link: Link,
    /// Whether this node has uploaded it, so that the timeline is known to be its history.
    pub(super) is_own: bool,
}

impl Position {
    pub(super) fn parse(text: &str) -> Option<Position> {
        let [name, term, checksum] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        let link = Link { term: term.parse().ok()?, checksum: checksum.parse().ok()? };
        Some(Position { name: Name::parse(name)?, link, is_own: false })
    }

    /// A later position has a higher one. A time after `now_ms` is from before a set-back.
    pub(super) fn order(&self, now_ms: u64) -> (u64, Index, u64) {
        let Name { timeline, last, time_ms, .. } = self.name;
        (timeline.began_ms, last, if time_ms > now_ms + 2 * TOLERANCE_MS { 0 } else { time_ms })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name, self.link.term, self.link.checksum)
    }
}

/// What the clock has shown since the last object with entries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shown {
    /// The time of that object, and when this node has uploaded it.
    pub(super) origin: Option<(u64, Instant)>,
    pub(super) peak_ms: u64,
}

impl Shown {
    /// Returns the time from which the clock was set back to `time_ms`, unless that has only undone
    /// a jump without entries.
    pub(super) fn set_back_from(self, time_ms: u64, now: Instant) -> Option<u64> {
        let expected_ms =
            self.origin.map(|(ms, at)| ms + now.saturating_duration_since(at).as_millis() as u64);
        let is_steady = expected_ms.is_some_and(|expected_ms| time_ms + TOLERANCE_MS >= expected_ms);
        (self.peak_ms > time_ms + TOLERANCE_MS && !is_steady).then_some(self.peak_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_set_back_leaves_its_peak_unless_it_undoes_a_jump_without_entries() {
        let at = Instant::now();
        let after = |origin_ms, peak_ms, time_ms| {
            Shown { origin: Some((origin_ms, at)), peak_ms }
                .set_back_from(time_ms, at + Duration::from_secs(10))
        };
        assert_eq!(after(100_000, 108_000, 110_000), None);
        assert_eq!(after(100_000, 108_000, 50_000), Some(108_000));
        assert_eq!(after(900_000, 908_000, 110_000), Some(908_000));
        assert_eq!(after(100_000, 908_000, 110_000), None);
    }
}
