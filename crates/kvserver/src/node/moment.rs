//! A view of the whole state at one moment, for operations that read all of it. And waits for the
//! node's own state, so that no reply comes before the node shows what the reply says.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::{Error, ReadMode, Refusal};
use kv_store::keyspace::Pin;
use raft_core::core::{NodeId, Role};

use super::Node;

/// How long a reply waits for the node's own state. A node that was removed may never get it.
const OWN_STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause between two looks at the own state.
const PAUSE: Duration = Duration::from_millis(2);

impl Node {
    /// Waits a short time until this node has applied what was acknowledged before the call.
    pub(crate) fn await_own_state(&self, deadline: Instant) {
        let leader = self.group.replica.get().and_then(|replica| replica.standing().2);
        if let Some(leader) = leader.filter(|leader| *leader != self.id) {
            // The request has succeeded either way.
            let _ = self.catch_up_with(leader, self.patience(deadline));
        }
    }

    /// Waits a short time until this node knows that `leader` leads.
    pub(crate) fn await_own_leader(&self, leader: NodeId, deadline: Instant) {
        let deadline = self.patience(deadline);
        let is_behind =
            || self.group.replica.get().is_some_and(|replica| replica.standing().2 != Some(leader));
        while is_behind() && time::now() < deadline {
            time::sleep(PAUSE);
        }
    }

    /// Returns a view that includes every write that was acknowledged before the call.
    pub(crate) fn state_now(&self, deadline: Instant) -> Result<Pin, Error> {
        if self.is_stopping() {
            return Err(Error::refused(Refusal::Stopping));
        }
        let replica = self.group.replica.get().ok_or(Error::refused(Refusal::Starting))?;
        let status = replica.status();
        if status.role == Role::Leader {
            self.group.confirm(deadline, ReadMode::Configured)?;
        } else {
            let leader = self.leader_now(status.leader).ok_or(Error::refused(Refusal::NoLeader))?;
            self.catch_up_with(leader, deadline)?;
            let pin = self.group.store.view().pin_one();
            // A leader with a lease reads its own state, which must not be older than what was
            // shown here.
            self.await_applied_at(leader, pin.revision(), deadline)?;
            return Ok(pin);
        }
        Ok(self.group.store.view().pin_one())
    }

    /// Returns the end of a wait that leaves time for the reply before `deadline`.
    fn patience(&self, deadline: Instant) -> Instant {
        let now = time::now();
        self.group.call_deadline(OWN_STATE_TIMEOUT).min(now + deadline.saturating_duration_since(now) / 2)
    }
}
