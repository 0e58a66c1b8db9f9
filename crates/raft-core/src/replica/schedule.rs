//! Decides when a snapshot is due.
//!
//! A snapshot costs as many bytes as the state has. So beside the limits of the configuration, the
//! log since the last snapshot must be as large as that snapshot:
//!
//! | the state | the next snapshot is due at | bytes written for a byte of commands |
//! |---|---|---|
//! | keeps its size | commands of the snapshot's size | 2 |
//! | grows with each command | twice that, since the next one will be larger | 2.5 at most |
//!
//! Small batches take whole blocks of the log. Then a snapshot is due when the log on disk has
//! twice its size, so it adds half of what the log writes.
//!
//! A short command may build a large value. So a snapshot is also due by what a replay would
//! allocate, however short the log is.

use std::time::{Duration, Instant};

use super::config::ReplicaConfig;

/// A small state is saved when the commands take this multiple of its size, even before the limits
/// of the configuration: it costs little, and a start is quicker.
const LOG_TO_SMALL_SNAPSHOT: u64 = 8;

/// The bytes of commands below which no snapshot is due, unless the configuration says so.
const MIN_LOG_BYTES: u64 = 8 << 20;

/// A snapshot is due when a replay would allocate this multiple of its size, and at least
/// [`MIN_REPLAY_BYTES`], which take some seconds.
const REPLAY_TO_SNAPSHOT: u64 = 16;
const MIN_REPLAY_BYTES: u64 = 1 << 30;

/// A snapshot for a peer is worth its cost when the log since the last one has this part of its
/// size.
const FAIR_SHARE: u64 = 8;

/// After a snapshot for a peer that was not worth its cost, the next such one waits for this time,
/// and for one more second for each [`REST_BYTES`] of its size.
const REST: Duration = Duration::from_secs(30);
const REST_BYTES: u64 = 16 << 20;

/// The sizes of the last two snapshots; 0 for none.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    last: u64,
    before: u64,
}

/// The log since the last snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Since {
    pub(super) entries: u64,
    pub(super) command_bytes: u64,
    pub(super) wal_bytes: u64,
}

impl Sizes {
    /// The sizes of a node that has found or received a snapshot of `bytes`.
    pub(super) fn new(bytes: u64) -> Sizes {
        Sizes { last: bytes, before: bytes }
    }

    /// Notes the next own snapshot.
    pub(super) fn saved(&mut self, bytes: u64) {
        *self = Sizes { last: bytes, before: self.last };
    }

    pub(super) fn is_due(self, config: &ReplicaConfig, since: Since) -> bool {
        let small = self.last.saturating_mul(LOG_TO_SMALL_SNAPSHOT).max(MIN_LOG_BYTES);
        let is_wanted = since.entries >= config.snapshot_entries
            || since.command_bytes >= small.min(config.snapshot_log_bytes)
            || since.wal_bytes >= config.snapshot_wal_bytes;
        let grows = self.last > self.before + self.before / 2;
        let is_worth_it = !grows && since.command_bytes >= self.last
            || since.command_bytes.max(since.wal_bytes) / 2 >= self.last;
        is_wanted && is_worth_it
    }

    /// Whether a snapshot is due by [`replay_bytes`](super::StateMachine::replay_bytes).
    pub(super) fn is_quicker_than_replay(self, replay_bytes: u64) -> bool {
        replay_bytes >= self.last.saturating_mul(REPLAY_TO_SNAPSHOT).max(MIN_REPLAY_BYTES)
    }

    /// Whether the snapshot that is being written should hurry: the log has a quarter of the size
    /// at which the next one is due.
    pub(super) fn is_late(self, config: &ReplicaConfig, since: Since) -> bool {
        self.is_due(
            config,
            Since { entries: 0, command_bytes: since.command_bytes * 4, wal_bytes: since.wal_bytes * 2 },
        )
    }
}

/// Limits the snapshots that a leader takes because peers ask for them. Whatever a peer asks for,
/// that work stays in proportion to the writes.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    rests_until: Option<Instant>,
}

impl Allowance {
    /// Whether a snapshot may begin `now`, after `wal_bytes` of log since the last one. A peer that
    /// has lost its snapshot needs one even without new writes.
    pub(super) fn permits(&mut self, sizes: Sizes, wal_bytes: u64, now: Instant) -> bool {
        if wal_bytes >= sizes.last / FAIR_SHARE {
            return true;
        }
        let has_rested = self.rests_until.is_none_or(|until| now >= until);
        if has_rested {
            self.rests_until = Some(now + REST + Duration::from_secs(sizes.last / REST_BYTES));
        }
        has_rested
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::NodeId;

    const MB: u64 = 1_000_000;

    /// Writes `total` bytes of commands of 100 bytes into a state that grows up to `data`. A byte
    /// takes `padding` bytes of the log. Returns the most that snapshots have written at any time
    /// for each byte of the log, and the longest log for each byte of the state.
    fn run(start: u64, data: u64, total: u64, padding: u64) -> (f64, f64) {
        let mut config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "");
        (config.snapshot_log_bytes, config.snapshot_wal_bytes) = (64 << 20, 256 << 20);
        let (mut sizes, mut since, step) = (Sizes::new(start), Since::default(), MB / 10);
        let (mut snapshots, mut worst, mut longest) = (0, 0.0_f64, 0.0_f64);
        for written in (step..=total).step_by(step as usize) {
            let state = data.min(start + written);
            since.entries += step / 100;
            since.command_bytes += step;
            since.wal_bytes += step * padding;
            if sizes.is_due(&config, since) {
                snapshots += state;
                worst = worst.max(snapshots as f64 / (written * padding) as f64);
                longest = longest.max(since.wal_bytes as f64 / state as f64);
                sizes.saved(state);
                since = Since::default();
            }
        }
        (worst, longest)
    }

    #[test]
    fn snapshots_of_a_state_of_any_size_write_no_more_than_the_log() {
        for data in [10 * MB, 100 * MB, 1000 * MB, 4000 * MB] {
            let (written, longest) = run(data, data, 10 * data, 1);
            assert!(written > 0.0 && written <= 1.0, "{data}: {written}");
            assert!(data < 100 * MB || longest < 1.01, "{data}: {longest}");
        }
    }

    #[test]
    fn snapshots_of_a_growing_state_write_one_and_a_half_times_the_log() {
        let (written, longest) = run(0, u64::MAX, 10_000 * MB, 1);
        assert!(written > 1.0 && written <= 1.51 && longest <= 1.0, "{written}, {longest}");
    }

    #[test]
    fn small_batches_leave_a_log_of_twice_the_state() {
        let (written, longest) = run(1000 * MB, 1000 * MB, 500 * MB, 40);
        assert!(written > 0.0 && written <= 0.5 && longest < 2.01, "{written}, {longest}");
    }
}
