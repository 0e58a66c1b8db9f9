//! A leader that stops or fails transfers its leadership.

use std::time::Duration;

use raft_core::core::NodeId;

use super::Group;

/// Time limit for the transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

impl Group {
    /// Makes the node avoid the leadership for good. It still serves.
    pub fn begin_drain(&self) {
        self.drain.begin();
        self.replica.get().inspect(|replica| replica.decline_leadership(true));
    }

    #[inline]
    pub fn is_draining(&self) -> bool {
        self.drain.has_begun()
    }

    /// Transfers the leadership to a voter that can serve and is none of `except`, so that no
    /// client waits for an election timeout. Waits for that for about [`TRANSFER_TIMEOUT`].
    pub fn transfer_leadership(&self, except: &[NodeId]) {
        if self.leads()
            && let Err(error) = self.replica().step_aside(except, self.call_deadline(TRANSFER_TIMEOUT))
        {
            tracing::debug!(
                target: "kvserver::group::transfer",
                %error,
                "the leadership was not transferred"
            );
        }
    }
}
