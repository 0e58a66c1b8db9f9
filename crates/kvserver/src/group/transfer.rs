//! A leader that stops or fails transfers its leadership.

use std::time::Duration;

use fiber_runtime::time;
use raft_core::core::{Member, NodeId, Role};

use super::Group;

/// Time limit for the transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

impl Group {
    /// Transfers the leadership to the follower with the longest log, so that no client waits for
    /// an election timeout. Waits for that for [`TRANSFER_TIMEOUT`] at most.
    pub(crate) fn transfer_leadership(&self, except: Option<NodeId>) {
        let Some(replica) = self.replica.get() else { return };
        let status = replica.status();
        if status.role != Role::Leader {
            return;
        }
        let members = replica.members();
        let votes = |id| members.get(id).is_some_and(Member::votes) && Some(id) != except;
        let alive = status.peers.iter().filter(|peer| peer.recent_active && votes(peer.id));
        let Some(transferee) = alive.max_by_key(|peer| peer.match_index) else { return };
        replica.transfer_leadership(transferee.id);
        let deadline = self.call_deadline(TRANSFER_TIMEOUT);
        while replica.status().role == Role::Leader && time::now() < deadline && !self.is_stopping() {
            self.stop.sleep(Duration::from_millis(5));
        }
    }
}
