//! Shows which background jobs of a replica fail or hang. `owner/watchdog` finds those that hang.

use std::time::Duration;

use crate::core::NodeId;

use super::handle::Replica;
use super::snapshot_health::SnapshotFailures;
use super::state_machine::StateMachine;

/// The last failure of each background job. A success of the job clears it. A job hangs if it has
/// work and makes no progress for the [stall timeout](super::Prepared::with_stall_timeout).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Failures {
    /// The state machine hangs; the text names the method.
    pub apply: Option<String>,
    /// A write to the log hangs.
    pub log: Option<String>,
    /// Large messages do not pass between this node and the voters that the text names, or writes
    /// wait for them. Only a leader notices that, and a node that has given way for it.
    pub links: Option<String>,
    /// On a leader whose writes have waited for its links for seconds: the voters with slow links.
    pub slow_links: Vec<NodeId>,
    /// This node gives way because of its slow links, or has done so and still stands back.
    pub has_slow_links: bool,
    /// This node has given up the leadership because of its slow disk, and still stands aside.
    pub has_slow_disk: bool,
    /// Why old entries were not read for a follower.
    pub log_read: Option<String>,
    /// The failures of snapshots.
    pub snapshots: SnapshotFailures,
}

impl<S: StateMachine> Replica<S> {
    /// Returns what fails or hangs while the replica runs. If it has stopped,
    /// [`ReplicaStatus::stopped`](super::ReplicaStatus::stopped) has the reason.
    pub fn failures(&self) -> Failures {
        let Hangs { apply, log, links, slow_links, has_slow_links, has_slow_disk, .. } =
            self.shared.hangs.lock(|hangs| hangs.clone());
        let log_read = self.shared.log_read_failure.lock(|failure| failure.clone());
        Failures {
            apply,
            log,
            links,
            slow_links,
            has_slow_links,
            has_slow_disk,
            log_read,
            snapshots: self.snapshot_failures(),
        }
    }
}

/// The jobs that hang, each with a description.
#[derive(Clone, Default)]
pub(super) struct Hangs {
    pub(super) apply: Option<String>,
    pub(super) log: Option<String>,
    pub(super) save: Option<String>,
    pub(super) links: Option<String>,
    pub(super) slow_links: Vec<NodeId>,
    pub(super) stands_back: bool,
    pub(super) has_slow_links: bool,
    pub(super) has_slow_disk: bool,
}

/// What the state machine does.
#[derive(Clone, Copy, Default)]
pub(super) enum Activity {
    /// It applies entries, or waits for them.
    #[default]
    Apply,
    Freeze {
        last_took: Duration,
    },
    Restore,
}
