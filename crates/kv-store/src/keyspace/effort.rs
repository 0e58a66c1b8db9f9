//! `Effort` estimates how long a restart takes: the load of the newest snapshot, and the replay of
//! the entries after it. A node bounds its log by that.
//!
//! The estimate counts work, and reads no clock. So a busy machine causes no further snapshots, a
//! leader knows what a replay costs although it applies more cheaply, and a simulation repeats.
//! The weights are nanoseconds of one server core in a store that exceeds the CPU's cache.
//! `bench/restarts` shows whether they hold.
//!
//! A replay is compared with the CPU time of a load. Against its wall time, more cores would mean
//! more snapshots.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::edit::Edit;
use kv_protocol::turn;
use kv_values::value::Kind;

use super::summary::Summary;

/// To load a key, its TTL, and a KiB of memory.
const LOAD_KEY_NS: u64 = 80;
const LOAD_TTL_NS: u64 = 20;
const LOAD_KIB_NS: u64 = 1700;

/// To read a KiB of the log twice: when it is opened, and for the replay.
const LOG_KIB_NS: u64 = 900;

/// To replay an entry, and for each KiB that it allocates.
const ENTRY_NS: u64 = 200;
const ALLOCATED_KIB_NS: u64 = 600;

/// To write a key. A TTL and a removal add to that.
const WRITE_NS: u64 = 600;
const TTL_NS: u64 = 100;
const REMOVAL_NS: u64 = 1200;

/// See the module's documentation. Only the state machine counts, and the counts publish nothing.
#[derive(Debug, Default)]
pub(crate) struct Effort {
    writes: AtomicU64,
    /// All work but that for entries, writes and the bytes of the log.
    other_ns: AtomicU64,
    snapshot: Spin<Mark>,
}

/// The counts at one state, and the time to load that state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mark {
    index: u64,
    writes: u64,
    other_ns: u64,
    load_ns: u64,
}

/// The estimated CPU time of the parts of a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestartTime {
    /// To load the newest snapshot.
    pub load: Duration,
    /// To replay the log after that snapshot.
    pub replay: Duration,
    /// To load a snapshot of the present state.
    pub next_load: Duration,
}

impl Effort {
    /// Counts writes of keys, and the [`edits_ns`] that have led to them.
    #[inline]
    pub(crate) fn note_writes(&self, keys: usize, edits_ns: u64) {
        add(&self.writes, keys as u64);
        add(&self.other_ns, edits_ns);
    }

    /// Counts the bytes that entries have allocated, and the keys that have been removed.
    #[inline]
    pub(crate) fn note_memory(&self, allocated: usize, removals: usize) {
        add(&self.other_ns, allocated as u64 * ALLOCATED_KIB_NS / 1024 + removals as u64 * REMOVAL_NS);
    }

    /// Returns the mark of the present state, which has this summary.
    pub(crate) fn mark(&self, summary: &Summary) -> Mark {
        let load_ns = |counts: &DatabaseCounts| {
            counts.keys * LOAD_KEY_NS + counts.ending * LOAD_TTL_NS + counts.record_bytes / 1024 * LOAD_KIB_NS
        };
        Mark {
            index: summary.applied_index,
            writes: self.writes.load(Relaxed),
            other_ns: self.other_ns.load(Relaxed),
            load_ns: summary.databases.iter().map(load_ns).sum(),
        }
    }

    /// Notes that a restart begins with the state of `mark`.
    pub(crate) fn note_snapshot(&self, mark: Mark) {
        self.snapshot.lock(|snapshot| *snapshot = mark);
    }

    pub(super) fn restart_time(&self, summary: &Summary, log_bytes: u64) -> RestartTime {
        let snapshot = self.snapshot.lock(|snapshot| *snapshot);
        let now = self.mark(summary);
        // Writes are taken to have TTLs as often as the stored keys.
        let ttls: u64 = summary.databases.iter().map(|counts| counts.ending).sum();
        let write_ns = WRITE_NS + TTL_NS * ttls / summary.keys.max(1);
        let replay_ns = now.index.saturating_sub(snapshot.index) * ENTRY_NS
            + (now.writes - snapshot.writes) * write_ns
            + (now.other_ns - snapshot.other_ns)
            + log_bytes / 1024 * LOG_KIB_NS;
        let [load, replay, next_load] = [snapshot.load_ns, replay_ns, now.load_ns].map(Duration::from_nanos);
        RestartTime { load, replay, next_load }
    }
}

/// Returns the time to replay edits of a collection.
#[inline(always)]
pub(super) fn edits_ns(kind: Kind, edits: &[u8]) -> u64 {
    /// Fewer bytes count as one edit, which saves most commands the time to read them.
    const FEW_BYTES: usize = 48;
    let each_ns = match kind {
        // They are mostly edited at their ends, which the allocated bytes pay for.
        Kind::List | Kind::Stream | Kind::Pieces if edits.len() < 4 * FEW_BYTES => return 0,
        Kind::List | Kind::Stream | Kind::Pieces => 100,
        Kind::Hash | Kind::Set => 600,
        Kind::SortedSet => 2500,
    };
    if edits.len() < FEW_BYTES { each_ns } else { each_ns * count_edits(edits) }
}

#[inline(never)]
fn count_edits(edits: &[u8]) -> u64 {
    turn::paced(Edit::all(edits).map_while(Result::ok)).count() as u64
}

#[inline(always)]
fn add(count: &AtomicU64, more: u64) {
    count.store(count.load(Relaxed) + more, Relaxed);
}
