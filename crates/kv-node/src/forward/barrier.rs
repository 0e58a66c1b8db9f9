//! A view of the whole state at one moment, for operations that read all of it. And waits for the
//! node's own state, so that no reply comes before the node shows what the reply says.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_config::{Config, LeaseUse};
use kv_process::net::attempts::Attempts;
use kv_protocol::command::{Error, Read, ReadMode, Refusal, Request};
use kv_protocol::slots::Redirect;
use kv_protocol::source::Phase;
use kv_store::keyspace::{Pin, View};
use raft_core::core::{NodeId, Role};

use super::batch::{ForwardedBatch, Resend};
use super::forwarder::Forwarder;
use crate::group::{Forwarding, Group, Operations, RequestOptions};
use crate::peers::connections::Peers;
use crate::peers::view::MemberView;

/// How long a reply waits for the node's own state. A node that was removed may never get it.
const OWN_STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause between two looks at the own state.
const PAUSE: Duration = Duration::from_millis(2);

/// How long a leader may take to apply what this node has applied.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long a walk waits for the next leader, and the pause between its attempts.
const LEADER_WAIT: Duration = Duration::from_secs(2);
const LEADER_PAUSE: Duration = Duration::from_millis(20);

/// Waits until the state of this node, or that of its leader, is recent enough.
pub struct ReadBarrier {
    config: Arc<Config>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    forwarder: Arc<Forwarder>,
    /// With leases: the index that a leader had applied when it last reported to a watch.
    applied_at_leader: AtomicU64,
}

impl ReadBarrier {
    pub fn new(
        config: &Arc<Config>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        forwarder: &Arc<Forwarder>,
    ) -> Arc<ReadBarrier> {
        Arc::new(ReadBarrier {
            config: Arc::clone(config),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            forwarder: Arc::clone(forwarder),
            applied_at_leader: AtomicU64::new(0),
        })
    }

    /// Waits a short time until this node has applied what was acknowledged before the call.
    pub fn await_own_state(&self, deadline: Instant) {
        let leader = self.group.replica.get().and_then(|replica| replica.standing().2);
        if let Some(leader) = leader.filter(|leader| *leader != self.group.id()) {
            // The request has succeeded either way.
            let _ = self.catch_up_with(leader, self.wait_deadline(deadline));
        }
    }

    /// Waits a short time until this node knows that `leader` leads.
    pub fn await_own_leader(&self, leader: NodeId, deadline: Instant) {
        let deadline = self.wait_deadline(deadline);
        let is_behind =
            || self.group.replica.get().is_some_and(|replica| replica.standing().2 != Some(leader));
        while is_behind() && time::now() < deadline {
            time::sleep(PAUSE);
        }
    }

    /// Returns a state that includes every write that was acknowledged before the call, for a walk
    /// over all keys.
    pub fn state_now(&self, deadline: Instant) -> Result<Pin, Error> {
        let pin = self.pin_now(deadline, View::pin_long)?;
        match pin.source() {
            Some(source) if source.phase == Phase::Copying => Err(Error::Rejected {
                message: format!("the store has only a part of its keys: it is {source}"),
            }),
            _ => Ok(pin),
        }
    }

    /// As [`ReadBarrier::state_now`], but outlasts a change of the leader. It is for clients that
    /// cannot turn to another node.
    pub fn await_state(&self, deadline: Instant) -> Result<Pin, Error> {
        let mut attempts = Attempts::until(deadline.min(self.group.call_deadline(LEADER_WAIT)), LEADER_PAUSE);
        loop {
            match self.state_now(deadline) {
                Err(error) if error.is_transient() && !self.group.is_stopping() => attempts.pause(error)?,
                result => return result,
            }
        }
    }

    /// Returns the revision of such a state.
    pub fn revision_now(&self, deadline: Instant) -> Result<u64, Error> {
        self.pin_now(deadline, View::pin_one).map(|pin| pin.revision())
    }

    fn pin_now(&self, deadline: Instant, pin: fn(&View) -> Pin) -> Result<Pin, Error> {
        if self.group.is_stopping() {
            return Err(Error::refused(Refusal::Stopping));
        }
        let replica = self.group.replica.get().ok_or(Error::refused(Refusal::Starting))?;
        let status = replica.status();
        if status.role == Role::Leader {
            self.group.confirm(deadline, ReadMode::Configured)?;
        } else if replica.is_distrusted() {
            return Err(Error::NotExecuted { reason: Refusal::NotLeader, leader: status.leader });
        } else {
            let leader = self.members.leader_now(status.leader).ok_or(Error::refused(Refusal::NoLeader))?;
            self.catch_up_with(leader, deadline)?;
            let pin = pin(&self.group.keys()?);
            // A leader with a lease reads its own state, which must not be older than what was
            // shown here.
            self.await_applied_at(leader, pin.revision(), deadline)?;
            return Ok(pin);
        }
        Ok(pin(&self.group.keys()?))
    }

    /// Returns the end of a wait that leaves time for the reply before `deadline`.
    pub(crate) fn wait_deadline(&self, deadline: Instant) -> Instant {
        let now = time::now();
        self.group.call_deadline(OWN_STATE_TIMEOUT).min(now + deadline.saturating_duration_since(now) / 2)
    }

    /// Waits until the leader has applied entry `index` as well, if it may read its own state under
    /// a lease. Otherwise a client that was notified of the change could read an older value there.
    pub fn await_leader(&self, index: u64) -> Result<(), Error> {
        let is_known = || self.applied_at_leader.load(Ordering::Relaxed) >= index;
        if self.config.settings.read_mode == LeaseUse::Never || is_known() {
            return Ok(());
        }
        let replica = self.group.replica.get().ok_or(Error::refused(Refusal::Starting))?;
        let (role, _, leader) = replica.standing();
        if role != Role::Leader {
            let leader = self.members.leader_now(leader).ok_or(Error::refused(Refusal::NoLeader))?;
            self.await_applied_at(leader, index, self.group.call_deadline(TIMEOUT))?;
            // Later leaders have applied it before they have a lease.
            self.applied_at_leader.fetch_max(index, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Waits until this node has applied everything that was acknowledged before the call, as its
    /// leader reports.
    pub fn catch_up_with(&self, leader: NodeId, deadline: Instant) -> Result<(), Error> {
        let unreachable = || Error::NotExecuted { reason: Refusal::LeaderUnreachable, leader: Some(leader) };
        let began = time::now();
        let options = RequestOptions::new(deadline, 1, ReadMode::Configured, Forwarding::Off);
        let batch = ForwardedBatch {
            operations: Operations::from(&[Request::Read(Read::Count)]),
            group: &self.group,
            peers: &self.peers,
            admit: &|| Ok(1),
            resend: Resend::Allowed.into(),
        };
        let answer = self.forwarder.send_once(leader, &batch, options)?.remove(0);
        // A shard refuses the read, but only after the barrier.
        if Redirect::of(&answer).is_none() {
            answer?;
        }
        let status = self.members.status_at(leader, deadline)?;
        let since = time::now().saturating_duration_since(began);
        if u128::from(status.uptime_ms) <= since.as_millis() {
            // It has started since the read, and may not have applied as much again.
            return Err(unreachable());
        }
        while self.group.applied_index() < status.applied_index {
            if time::now() >= deadline {
                return Err(Error::refused(Refusal::DeadlineExceeded));
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }

    /// Waits until another node has applied everything up to `index`.
    fn await_applied_at(&self, node: NodeId, index: u64, deadline: Instant) -> Result<(), Error> {
        while self.members.status_at(node, deadline)?.applied_index < index {
            if time::now() >= deadline {
                return Err(Error::refused(Refusal::DeadlineExceeded));
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }
}
