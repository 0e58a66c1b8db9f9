//! The numbers that `CONFIG SET` changes for the listener. Each node follows the values that are
//! kept with the data.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI64, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setting {
    /// Microseconds from which on a command goes into the slow log; -1 for none.
    SlowThreshold,
    SlowEntries,
    /// Milliseconds from which on a command is an event of `LATENCY`; 0 for none.
    LatencyThreshold,
    /// Milliseconds of a script after which other commands get `BUSY`; 0 if they wait.
    BusyThreshold,
    /// 0 is no limit.
    TrackedKeys,
    Denials,
}

pub(super) struct Row {
    /// It is kept under the first one.
    pub(super) names: &'static [&'static str],
    pub(super) default: i64,
    pub(super) range: RangeInclusive<i64>,
}

/// In the order of [`Setting`]. The defaults are those of Redis, but for `BUSY`: here a script ends
/// at `request_timeout_ms`, and holds up only writes.
#[rustfmt::skip]
pub(super) const ROWS: [Row; 6] = [
    Row { names: &["slowlog-log-slower-than"], default: 10_000, range: -1..=i64::MAX },
    Row { names: &["slowlog-max-len"], default: 128, range: 0..=10_000 },
    Row { names: &["latency-monitor-threshold"], default: 0, range: 0..=i64::MAX },
    Row { names: &["busy-reply-threshold", "lua-time-limit"], default: 0, range: 0..=i64::MAX },
    Row { names: &["tracking-table-max-keys"], default: 1_000_000, range: 0..=i64::MAX },
    Row { names: &["acllog-max-len"], default: 128, range: 0..=10_000 },
];

/// Returns the row that has a name, and its index.
pub(super) fn find(name: &str) -> Option<(usize, &'static Row)> {
    const ALL: &[Row] = &ROWS;
    ALL.iter().enumerate().find(|(_, row)| row.names.contains(&name))
}

/// Relaxed: no other data depends on them.
pub(super) struct Settings([AtomicI64; ROWS.len()]);

impl Default for Settings {
    fn default() -> Settings {
        Settings(ROWS.map(|row| AtomicI64::new(row.default)))
    }
}

impl Settings {
    pub(super) fn get(&self, setting: Setting) -> i64 {
        self.0[setting as usize].load(Ordering::Relaxed)
    }

    /// Returns whether the value has changed.
    pub(super) fn set(&self, index: usize, value: i64) -> bool {
        self.0[index].swap(value, Ordering::Relaxed) != value
    }

    /// All names, each with its value.
    pub(super) fn all(&self) -> impl Iterator<Item = (&'static str, i64)> {
        let rows = ROWS.into_iter().zip(&self.0);
        rows.flat_map(|(row, value)| row.names.iter().map(|name| (*name, value.load(Ordering::Relaxed))))
    }
}
