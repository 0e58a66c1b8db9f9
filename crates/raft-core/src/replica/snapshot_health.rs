//! Shows what fails about the snapshots of a running replica, and replaces one that is lost.
//!
//! The log before the newest snapshot is gone. If that file is removed or damaged, only the memory
//! of the node has its state, and the next start is refused.

use std::collections::BTreeMap;

use crate::core::{Index, NodeId};
use crate::snapshot::SnapshotError;

use super::event::ReplicaEvent;
use super::handle::Replica;
use super::state_machine::StateMachine;

/// The errors of the background work on snapshots. A success clears the error of its kind. A new
/// role or leader clears those of transfers, and so does a receiver that catches up by the log.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SnapshotFailures {
    /// Own snapshots that could not be saved since the start.
    pub failed_saves: u64,
    /// Why the last own snapshot was not saved, or that its saving hangs.
    pub save: Option<String>,
    /// Why the snapshot of the leader was not stored.
    pub receive: Option<String>,
    /// The last entry of that snapshot.
    pub(super) receive_index: Index,
    /// Why a peer that could take a snapshot did not get it.
    pub send: BTreeMap<NodeId, String>,
    /// Why old snapshots were not removed.
    pub prune: Option<String>,
}

/// How much of the file [`Replica::check_snapshot`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotCheck {
    /// The snapshot's header and its trailer. That finds a file that is removed or cut short.
    Ends,
    /// All of it, for its checksum.
    Whole,
}

impl<S: StateMachine> Replica<S> {
    /// Returns what fails about the snapshots now.
    pub fn snapshot_failures(&self) -> SnapshotFailures {
        let mut failures = self.shared.snapshot_failures.lock(|failures| failures.clone());
        let reached = if self.is_witness() { self.newest_snapshot().index } else { self.shared.applied() };
        if reached >= failures.receive_index {
            failures.receive = None;
        }
        failures.save = self.shared.hangs.lock(|hangs| hangs.save.clone()).or(failures.save);
        failures
    }

    /// Checks the snapshot that the next start needs, if there is one. If it is missing or damaged,
    /// a new one is saved in the background. Call it in a fiber, now and then and before a stop.
    ///
    /// # Errors
    /// Why the snapshot cannot be read, until a new one is durable.
    pub fn check_snapshot(&self, check: SnapshotCheck) -> Result<(), SnapshotError> {
        let newest = || self.shared.newest_snapshot.lock(|newest| *newest);
        let id = newest();
        let Some(opened) = self.opened.get().filter(|_| id.index > 0) else { return Ok(()) };
        let result = self.shared.stop_on_panic("snapshot-check", || opened.snapshots.check(id, check));
        if newest() != id {
            // The file may have been pruned meanwhile.
            return Ok(());
        }
        if result.as_ref().is_err_and(SnapshotError::is_damage) {
            // If the queue is full, the next check sends it.
            let _ = self.events.try_send(ReplicaEvent::SnapshotLost(id));
        }
        result
    }
}
