//! Settings of a replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::Observer;
use crate::core::{Config, NodeId};
use crate::members::Occasion;
use crate::snapshot::SnapshotStoreConfig;
use crate::wal::WalConfig;

/// Settings of one replica. Each limit says what happens when it is reached.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// Settings of the protocol.
    pub core: Config,
    /// The directory of this node: `wal/` and `snapshots/` live in it.
    pub dir: PathBuf,
    /// Length of a tick of the core.
    pub tick: Duration,
    /// Size of a log segment; see [`WalConfig`](crate::wal::WalConfig).
    pub segment_bytes: u64,
    /// How far a segment is filled ahead; see [`WalConfig`](crate::wal::WalConfig).
    pub fill_bytes: u64,
    /// Alignment of log batches; see [`WalConfig`](crate::wal::WalConfig).
    pub block_bytes: u32,
    /// A snapshot is taken after this many entries since the last one. This limit and the next two
    /// are lower bounds: a snapshot also waits until the log since the last one is as large as that
    /// snapshot, or twice as large while the state grows.
    pub snapshot_entries: u64,
    /// ... or after this many bytes of commands: earlier if that is eight times the size of the
    /// last snapshot, but not before 8 MiB,
    pub snapshot_log_bytes: u64,
    /// ... or after this many bytes of log, which is more: each batch takes whole blocks. The
    /// log on disk stays below this size or twice that of the last snapshot, whichever is more.
    pub snapshot_wal_bytes: u64,
    /// How many snapshots are kept and how large they may be.
    pub snapshots: SnapshotStoreConfig,
    /// Bytes of a chunk of a snapshot. On far links, chunks of up to 16 MiB in all are in flight.
    pub chunk_bytes: usize,
    /// How long a chunk may take before it is sent again, with up to four times as much time.
    pub chunk_timeout: Duration,
    /// Events that wait for the replica. Messages beyond are dropped, and proposals wait.
    pub max_queued_events: usize,
    /// Bytes of messages that wait for the replica. Messages beyond are dropped.
    pub max_queued_bytes: usize,
    /// Commands that wait for their result. Proposals beyond are refused as overloaded.
    pub max_pending_commands: usize,
    /// Bytes of those commands; likewise.
    pub max_pending_bytes: usize,
    /// The largest command. Larger ones are refused.
    pub max_command_bytes: usize,
    /// Bytes of commands that are given to the core as one proposal.
    pub max_merged_bytes: usize,
    /// Lets a node without data vote, on the one occasion that its status names. After the loss of
    /// a majority, that gives up the commands which only the lost directories had.
    pub vote_without_data: Option<Occasion>,
    /// Sees every step of the core. `None` except in the simulator.
    pub observer: Option<Arc<dyn Observer>>,
}

impl ReplicaConfig {
    /// Defaults for node `id` of `voters` with its data in `dir`: ticks of 10 ms, so elections
    /// after 150 to 300 ms.
    pub fn new(id: NodeId, voters: Vec<NodeId>, dir: impl Into<PathBuf>) -> ReplicaConfig {
        ReplicaConfig {
            core: Config::new(id, voters),
            dir: dir.into(),
            tick: Duration::from_millis(10),
            segment_bytes: 64 << 20,
            fill_bytes: 1 << 20,
            block_bytes: 4096,
            snapshot_entries: 1_000_000,
            snapshot_log_bytes: 256 << 20,
            snapshot_wal_bytes: 512 << 20,
            snapshots: SnapshotStoreConfig::default(),
            chunk_bytes: 1 << 20,
            chunk_timeout: Duration::from_secs(10),
            max_queued_events: 4096,
            max_queued_bytes: 128 << 20,
            max_pending_commands: 1 << 16,
            max_pending_bytes: 256 << 20,
            max_command_bytes: 16 << 20,
            max_merged_bytes: 4 << 20,
            vote_without_data: None,
            observer: None,
        }
    }

    /// The settings of the log, without the number of a new one.
    pub(crate) fn wal(&self) -> WalConfig {
        let ReplicaConfig { segment_bytes, fill_bytes, block_bytes, .. } = *self;
        WalConfig { node: self.core.id, segment_bytes, fill_bytes, block_bytes, new_store_id: 0 }
    }

    /// Checks the fields.
    ///
    /// # Errors
    /// A description of the invalid field or setting.
    pub fn validate(&self) -> Result<(), String> {
        self.core.validate().map_err(|error| error.to_string())?;
        let positive = [
            ("tick", self.tick.as_nanos() as u64),
            ("snapshot_entries", self.snapshot_entries),
            ("snapshot_log_bytes", self.snapshot_log_bytes),
            ("snapshot_wal_bytes", self.snapshot_wal_bytes),
            ("chunk_bytes", self.chunk_bytes as u64),
            ("chunk_timeout", self.chunk_timeout.as_nanos() as u64),
            ("max_queued_events", self.max_queued_events as u64),
            ("max_queued_bytes", self.max_queued_bytes as u64),
            ("max_pending_commands", self.max_pending_commands as u64),
            ("max_pending_bytes", self.max_pending_bytes as u64),
            ("max_command_bytes", self.max_command_bytes as u64),
            ("max_merged_bytes", self.max_merged_bytes as u64),
        ];
        if let Some((name, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err(format!("{name} must not be zero"));
        }
        if self.max_command_bytes > MAX_COMMAND_BYTES {
            return Err(format!(
                "max_command_bytes ({}) exceeds {MAX_COMMAND_BYTES}",
                self.max_command_bytes
            ));
        }
        Ok(())
    }
}

/// The largest command that fits into one batch of the log, with a reserve.
const MAX_COMMAND_BYTES: usize = 64 << 20;
