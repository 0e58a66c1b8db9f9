//! The rule for the disk: when a snapshot is urgent, how fast the log may grow, and when the disk
//! is full. It is a pure function, which `kv_admin::space` feeds and obeys.
//!
//! ```text
//!   | newest snapshot |   log   |   room   |   next snapshot   | reserve |
//!                               └─ the log may grow by this ─┘            full: half of it is gone
//! ```
//!
//! The next snapshot begins when the log is as large as the room. Writers may then fill the room in
//! the time that the rest of the snapshot takes, and no sooner. The snapshot frees the log before
//! it, which is the room for the next one.
//!
//! A large disk has a second limit of the same kind, so that the log stays within the formula of
//! the manual, and within `snapshot_replay_ms` if that is set.
//!
//! A limit that depended on the free space alone would let writers run at full speed first, and
//! nearly stop them for the rest of a long snapshot. A delay is at most 1 s, because a timeout is
//! no better than a refusal.
//!
//! | the log is limited by | whose log counts |
//! |---|---|
//! | the free space, less the rest of the snapshot and a reserve of an eighth of a snapshot and 32 MiB | The leader's, and those of the fastest majority. A follower does not count if its disk is full or far below the formulas, or if its snapshots fail or hang. |
//! | twice the data and 4 `snapshot_log_bytes` | The leader's. |
//! | the time of its replay | The leader's. |

use std::time::Duration;

use kv_store::keyspace::{RestartTime, Summary};
use kv_values::tunable::Tunable;
use raft_core::replica::{DiskPressure, Release};

/// Room for the log: the bytes that may be written between two checks, and the next segments.
const LOG_ROOM: Tunable = Tunable::new(32 << 20, &[64 << 10]);

/// What a snapshot takes for a key beside its name and value: type, lengths, revision and expiry.
const KEY_BYTES: u64 = 16;

/// On a large disk the log may always have this size.
const MIN_LOG_LIMIT: u64 = 32 << 20;

/// The expected speed of a snapshot, in bytes a second. The guess weighs as much as
/// [`GUESS_SECONDS`] of its real progress.
const GUESSED_SPEED: f64 = (128 << 20) as f64;
const GUESS_SECONDS: f64 = 0.25;

/// The margin by which the room on the disk must outlast the snapshot: its files are freed with a
/// delay, and the leader learns of a follower's room with a delay.
const DISK_MARGIN_SECONDS: f64 = 1.0;

/// The margin by which the log's room below its limit must outlast the snapshot, on a large disk.
/// That limit may be passed without harm.
const LIMIT_MARGIN_SECONDS: f64 = 0.2;

/// The rate, in bytes a second, at which the log may always grow. A rate of [`UNLIMITED_RATE`] is
/// no limit.
const MIN_RATE: u64 = 256 << 10;
const UNLIMITED_RATE: u64 = 1 << 30;

/// What a node knows about its disk. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    pub free: u64,
    pub total: u64,
    /// What counts as free beside `free`: the file of the next snapshot so far, older snapshots,
    /// and obsolete files of the log.
    pub reclaimable: u64,
    /// See [`snapshot_bytes`].
    pub snapshot: u64,
    /// The segments that stay until the next snapshot is complete.
    pub log: u64,
    /// The part of the log that no snapshot covers.
    pub uncovered: u64,
    /// The smaller of [`log_limit`] and [`replay_limit`].
    pub log_limit: u64,
    pub stage: Stage,
}

/// The state of the next snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It has not begun. For the time `blocked`, files that will be freed have taken its room.
    Idle { blocked: Duration },
    /// It has written `bytes` in the time `elapsed`.
    Saving { bytes: u64, elapsed: Duration },
}

impl Default for Stage {
    fn default() -> Stage {
        Stage::Idle { blocked: Duration::ZERO }
    }
}

/// What a node does until its next check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// With fewer free bytes the disk is full.
    pub min_free: u64,
    pub starts_snapshot: bool,
    /// The snapshot in progress pauses less, because the log nears its limit.
    pub hurries_snapshot: bool,
    pub pressure: DiskPressure,
    pub release: Option<Release>,
    /// Bytes a second by which the log may grow if this node leads; `None` is no limit.
    pub own_rate: Option<u64>,
    /// The limit that this node asks of its leader. A follower with a disk that is too small asks
    /// for none, because it would slow the cluster for ever.
    pub asked_rate: Option<u64>,
    pub pauses_catch_up: bool,
    /// The bytes of log after which a follower pauses even before its next check, and even if the
    /// majority needs it. The rest of its room is for the snapshot that ends the pause.
    pub pauses_after: Option<u64>,
}

/// Applies the rule of this module.
pub fn plan(facts: &Facts) -> Plan {
    let Facts { free, total, reclaimable, snapshot, log, uncovered, log_limit, stage } = *facts;
    let needed = needed_bytes(snapshot, total);
    let reserve = needed - snapshot;
    let available = free + reclaimable;
    let room = available.saturating_sub(needed);
    // Files that will be freed do not help a log that has no room now.
    let log_floor = needed_bytes(0, total) / 4;
    let min_free = (needed - reserve / 2).saturating_sub(reclaimable).max(log_floor);

    let is_saving = matches!(stage, Stage::Saving { .. });
    let is_worth_it = uncovered >= (room / 2).max(reserve / 16);
    let is_due = log >= room && is_worth_it || uncovered >= log_limit / 4 * 3;
    let pressure = if available >= snapshot && free < available.min(needed) {
        DiskPressure::NoSnapshot
    } else if available < needed + snapshot {
        DiskPressure::OneSnapshot
    } else {
        DiskPressure::None
    };
    let is_blocked = is_due && !is_saving && pressure == DiskPressure::NoSnapshot;

    let time = Forecast::new(snapshot, stage, is_due);
    let (promised, limit_rate) = match stage {
        Stage::Idle { .. } => (0, u64::MAX),
        Stage::Saving { bytes, .. } => {
            let below_limit = log_limit.saturating_sub(uncovered);
            (snapshot.saturating_sub(bytes), time.rate(below_limit, log_limit / 8, LIMIT_MARGIN_SECONDS))
        }
    };
    // A file system may free more slowly than the log and the snapshot write.
    let present_room = room.min(free.saturating_sub(promised + log_floor));
    let disk_rate = time.rate(present_room, reserve / 4, DISK_MARGIN_SECONDS);
    let as_limit = |rate: u64| (rate < UNLIMITED_RATE).then_some(rate.max(MIN_RATE));
    let is_large_enough = (available + log).saturating_sub(needed) >= snapshot / 4 + log_floor;
    let can_recover = is_large_enough && available >= snapshot && free >= log_floor;
    let awaits_snapshot = is_saving || is_due;
    let overdrawn = if awaits_snapshot { needed.saturating_sub(available) } else { 0 };
    Plan {
        min_free,
        starts_snapshot: is_due && !is_saving && !is_blocked && available >= snapshot,
        hurries_snapshot: is_saving && uncovered >= log_limit / 5 * 4,
        pressure,
        release: if room == 0 { Some(Release::All) } else { is_blocked.then_some(Release::Unused) },
        own_rate: as_limit(disk_rate.min(limit_rate)),
        asked_rate: as_limit(disk_rate).filter(|_| can_recover),
        pauses_catch_up: room == 0 && can_recover && awaits_snapshot,
        pauses_after: can_recover.then_some((room + reserve / 4).saturating_sub(overdrawn)),
    }
}

/// Returns how large the history for readers of changes may be, if it has `bytes` now. It leaves
/// the room for two snapshots and for the log, so it causes no snapshot and slows no writer.
pub fn history_limit(facts: &Facts, bytes: u64, percent: u64) -> u64 {
    let reserve = 2 * needed_bytes(facts.snapshot, facts.total) + facts.log_limit.min(facts.total / 4);
    (facts.free + facts.reclaimable + bytes).saturating_sub(reserve).min(facts.total / 100 * percent)
}

/// The seconds that the next snapshot takes: from now on, and in all.
struct Forecast {
    rest: f64,
    whole: f64,
}

impl Forecast {
    fn new(snapshot: u64, stage: Stage, is_due: bool) -> Forecast {
        let guessed = snapshot as f64 / GUESSED_SPEED;
        match stage {
            Stage::Idle { .. } if !is_due => Forecast { rest: 0.0, whole: guessed },
            // A transfer may hold the room. One that has taken long is likely to take longer.
            Stage::Idle { blocked } => {
                let rest = guessed + 2.0 * blocked.as_secs_f64();
                Forecast { rest, whole: rest }
            }
            Stage::Saving { bytes, elapsed } => {
                let elapsed = elapsed.as_secs_f64();
                let speed = (bytes as f64 + GUESSED_SPEED * GUESS_SECONDS) / (elapsed + GUESS_SECONDS);
                let rest = snapshot.saturating_sub(bytes).max(snapshot / 32) as f64 / speed;
                Forecast { rest, whole: elapsed + rest }
            }
        }
    }

    /// Returns the bytes a second at which `room` lasts until `margin` seconds after the snapshot.
    /// If there is no room, writers still get `least` bytes during the whole snapshot.
    fn rate(&self, room: u64, least: u64, margin: f64) -> u64 {
        (room as f64 / (self.rest + margin)).max(least as f64 / (self.whole + margin)) as u64
    }
}

/// Returns the size of a snapshot of this state, or a little more.
pub fn snapshot_bytes(summary: &Summary) -> u64 {
    snapshot_bytes_of(summary.keys, summary.live_bytes)
}

/// As [`snapshot_bytes`], from the figures in the status of a node.
pub fn snapshot_bytes_of(keys: u64, live_bytes: u64) -> u64 {
    live_bytes + KEY_BYTES * keys
}

/// Whether a witness with a full disk should fetch a snapshot of `bytes`, which replaces `replaced`
/// bytes of its files. The leader saves and sends all data for it, so it must free a fair part.
pub fn is_worth_fetching(bytes: u64, replaced: u64) -> bool {
    replaced >= bytes + bytes / 4 + LOG_ROOM.get() as u64 / 32
}

/// Returns the room that a node keeps for making room: a snapshot and a reserve.
pub fn needed_bytes(snapshot_bytes: u64, total: u64) -> u64 {
    snapshot_bytes + snapshot_bytes / 8 + (LOG_ROOM.get() as u64).min(total / 8)
}

/// Returns the part of the manual's formula that is for the log. `data_bytes` is the memory of the
/// data.
pub fn log_limit(data_bytes: u64, snapshot_log_bytes: u64) -> u64 {
    (2 * data_bytes + 4 * snapshot_log_bytes).max(MIN_LOG_LIMIT)
}

/// Returns the size at which a log like the present one, of `uncovered` bytes, makes a restart take
/// twice as long as the load of a snapshot. A replay may always take the time `least`. If that is
/// zero, there is no limit.
pub fn replay_limit(uncovered: u64, time: RestartTime, least: Duration) -> u64 {
    // Data that has grown would also take longer to load.
    let allowed = least.max(2 * time.load.max(time.next_load) - time.load);
    // The beginning of a log says little about its rest.
    if least.is_zero() || time.replay <= allowed / 4 || uncovered == 0 {
        return u64::MAX;
    }
    (uncovered as f64 * allowed.div_duration_f64(time.replay)) as u64
}

#[cfg(test)]
mod tests;
