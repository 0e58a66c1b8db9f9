//! What clients learn from this node's own log: watches, and the notices for Redis clients.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_protocol::command::{Error, Refusal};
use raft_core::core::Role;

use super::Node;
use crate::config::LeaseUse;

/// Changes within this time are sent together.
const PAUSE: Duration = Duration::from_millis(1);

/// The pause is longer if there are many watches, because each of them looks at the changes.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(10);

/// How long a leader may take to apply what this node has applied.
const PATIENCE: Duration = Duration::from_secs(2);

impl Node {
    /// Waits until the leader has applied entry `index` as well, if it may read its own state under
    /// a lease. Otherwise a client that was told of the change could read an older value there.
    pub(crate) fn await_leader(&self, index: u64) -> Result<(), Error> {
        let is_known = || self.applied_at_leader.load(Ordering::Relaxed) >= index;
        if self.config.settings.read_mode == LeaseUse::Never || is_known() {
            return Ok(());
        }
        let replica = self.group.replica.get().ok_or(Error::refused(Refusal::Starting))?;
        let (role, _, leader) = replica.standing();
        if role != Role::Leader {
            let leader = self.leader_now(leader).ok_or(Error::refused(Refusal::NoLeader))?;
            self.await_applied_at(leader, index, self.group.call_deadline(PATIENCE))?;
            // Later leaders have applied it before they have a lease.
            self.applied_at_leader.fetch_max(index, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Wakes the watches when keys have changed. Returns when the node stops.
pub(super) fn tell_watches(node: &Node) {
    while !node.is_stopping() {
        let watches = node.group.store.changes().relay();
        node.pause(PAUSE + PAUSE_PER_WATCH * u32::try_from(watches).unwrap_or(u32::MAX));
    }
    // They end.
    node.group.store.changes().wake_all();
}
