//! Settings of a log, and what a new one begins with.

use std::time::Duration;

use crate::core::{HardState, NodeId};

use super::error::WalError;
use super::identity::Identity;
use super::segment::{self, MAX_SEGMENT_BYTES};

/// Pause before a write is retried that found no room on the disk.
pub(super) const ROOM_PAUSE: Duration = Duration::from_millis(100);

/// Settings of a log.
#[derive(Clone, Debug)]
pub struct WalConfig {
    /// The node that the log belongs to; a log of another node is refused.
    pub node: NodeId,
    /// Size of a segment; a batch that does not fit goes into the next one. At most 1 GiB.
    pub segment_bytes: u64,
    /// How far ahead of the log a segment is filled with zeros and synced, so that the sync of a
    /// batch changes no metadata of the file. A step costs one extra sync. Equal to `segment_bytes`
    /// to fill each segment at once. Batches of a quarter of it and more get room without zeros.
    pub fill_bytes: u64,
    /// Batches start at multiples of this: the unit in which the disk writes. A power of two, 512
    /// to 65536. Fixed when a log is made.
    pub block_bytes: u32,
    /// Identity of a log that does not exist yet: the incarnation of its directory. Salts its
    /// checksums. Must be random.
    pub new_store_id: u64,
}

impl WalConfig {
    /// Defaults for `node`.
    pub fn new(node: NodeId, new_store_id: u64) -> WalConfig {
        WalConfig { node, segment_bytes: 64 << 20, fill_bytes: 1 << 20, block_bytes: 4096, new_store_id }
    }

    /// Checks the ranges that the fields name.
    pub(super) fn validate(&self) -> Result<(), WalError> {
        let fail = |message: String| Err(WalError::Config(message));
        if !segment::valid_block_bytes(self.block_bytes) {
            return fail(format!("block_bytes ({}) must be a power of two in 512..=65536", self.block_bytes));
        }
        let smallest = u64::from(self.block_bytes) * 4;
        if !(smallest..=MAX_SEGMENT_BYTES).contains(&self.segment_bytes) {
            return fail(format!(
                "segment_bytes ({}) must be in {smallest}..={MAX_SEGMENT_BYTES}",
                self.segment_bytes
            ));
        }
        if self.fill_bytes == 0 || self.fill_bytes > self.segment_bytes {
            return fail(format!(
                "fill_bytes ({}) must be in 1..={} (segment_bytes)",
                self.fill_bytes, self.segment_bytes
            ));
        }
        Ok(())
    }
}

/// The initial state of a log that does not exist yet.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Beginning {
    /// The owner of the log.
    pub identity: Option<Identity>,
    /// The first term.
    pub hard_state: HardState,
}
