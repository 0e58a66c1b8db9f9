//! The numbers that `CONFIG SET` changes for the listener. Each node follows the values that are
//! kept with the data.

use std::sync::atomic::{AtomicI64, Ordering};

use kv_config::stored::ROWS;

/// In the order of [`ROWS`].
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
