//! A *witness* votes and stores the log like any member, but has no state to serve clients from.
//! Votes and commitment are unchanged. This file only decides when a witness campaigns, and to whom
//! it transfers the leadership.
//!
//! A witness is always [stalled](super::stalls), so no leader transfers to it, and it campaigns
//! late. It campaigns at the usual time if a candidate's log is behind its own, because that
//! candidate cannot win. As the leader it replicates its log or its snapshot, and transfers to the
//! first data node that has the whole log.
//!
//! A witness cannot take a snapshot, so it asks its leader for one. The request is the answer to a
//! heartbeat, with a token of [`stalls`](super::stalls).

use bytes::Bytes;

use crate::core::membership::Member;
use crate::core::message::{Body, HeartbeatResponse, ReadToken};
use crate::core::types::{EntryId, EntryKind, Index, NodeId};

use super::stalls::{INDEX, WANTS_SNAPSHOT};
use super::{Core, RoleState};

/// Election timeouts for which a witness leaves the election to others, also to stalled ones.
const CAMPAIGN_DELAY_TIMEOUTS: u32 = 8;

/// Election timeouts for which a witness that leads waits for a data node that is not stalled. It
/// also begins at most one transfer in this time, so that the members can change in between.
const TRANSFER_TIMEOUTS: u32 = 2;

/// The state of a node that is a witness.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// Ticks for which it campaigns at the usual time.
    needed_ticks: u32,
    /// Ticks since it became the leader, and until it may begin the next transfer.
    led_ticks: u32,
    resting_ticks: u32,
    /// The entry that the next snapshot must include, and the ticks until it asks again.
    wanted: Option<Index>,
    asking_ticks: u32,
}

#[cfg(feature = "replica")]
impl Core {
    pub(crate) fn act_as_witness(&mut self) {
        self.witness = Some(Witness::default());
    }

    /// Sets the entry that a snapshot from the leader must include; `None` if none is needed.
    pub(crate) fn want_snapshot(&mut self, wanted: Option<Index>) {
        if let Some(witness) = self.witness.as_mut().filter(|witness| witness.wanted != wanted) {
            witness.wanted = wanted;
            witness.asking_ticks = 0;
        }
    }

    /// As a leader: takes the witnesses that have asked for a snapshot, each with the entry that
    /// the snapshot must include.
    pub(crate) fn take_snapshot_requests(&mut self) -> Vec<(NodeId, Index)> {
        match &mut self.role {
            RoleState::Leader(leader) => std::mem::take(&mut leader.snapshot_requests),
            _ => Vec::new(),
        }
    }
}

impl Core {
    /// Whether the list of members has this node as a witness.
    pub(crate) fn is_listed_witness(&self, id: NodeId) -> bool {
        self.membership().get(id).is_some_and(|member| member.witness)
    }

    /// Ticks that a witness waits longer before it campaigns. `None` on other nodes.
    pub(super) fn witness_delay(&self) -> Option<u32> {
        let is_needed = self.witness.as_ref()?.needed_ticks > 0;
        Some(if is_needed { 0 } else { self.timeout_ticks().saturating_mul(CAMPAIGN_DELAY_TIMEOUTS) })
    }

    /// Called when a node whose log ends at `last` asks for a vote.
    pub(super) fn note_candidate(&mut self, last: EntryId) {
        let ticks = self.timeout_ticks().saturating_mul(2);
        if let Some(witness) = self.witness.as_mut().filter(|_| !self.log.is_up_to_date(last)) {
            witness.needed_ticks = ticks;
        }
    }

    pub(super) fn note_snapshot_request(&mut self, from: NodeId, token: ReadToken) {
        // The token has the low bits of an index that is at most one past this log.
        let end = self.log.last().index + 1;
        let wanted = end.saturating_sub(end.wrapping_sub(token) & INDEX);
        if let RoleState::Leader(leader) = &mut self.role {
            leader.snapshot_requests.retain(|(id, _)| *id != from);
            leader.snapshot_requests.push((from, wanted));
            if wanted == end && leader.transferring().is_none() {
                // The witness has lost a snapshot of the whole log, and only a newer one replaces
                // it.
                self.append(EntryKind::Noop, Bytes::new());
            }
        }
    }

    pub(super) fn tick_witness(&mut self) {
        let timeout_ticks = self.timeout_ticks();
        let Some(witness) = &mut self.witness else { return };
        witness.needed_ticks = witness.needed_ticks.saturating_sub(1);
        witness.asking_ticks = witness.asking_ticks.saturating_sub(1);
        if matches!(self.role, RoleState::Leader(_)) {
            witness.led_ticks = witness.led_ticks.saturating_add(1);
            witness.resting_ticks = witness.resting_ticks.saturating_sub(1);
            return self.transfer_to_data_node(timeout_ticks.saturating_mul(TRANSFER_TIMEOUTS));
        }
        witness.led_ticks = 0;
        witness.resting_ticks = 0;
        if let (Some(wanted), Some(leader), 0) = (witness.wanted, self.leader, witness.asking_ticks) {
            witness.asking_ticks = timeout_ticks;
            let read_token = WANTS_SNAPSHOT | (wanted & INDEX);
            self.send(leader, Body::HeartbeatResponse(HeartbeatResponse { read_token }));
        }
    }

    /// Even a stalled data node is a better leader than a witness, but the others get `wait` ticks
    /// to catch up first.
    fn transfer_to_data_node(&mut self, wait: u32) {
        let (RoleState::Leader(leader), Some(witness)) = (&self.role, &mut self.witness) else { return };
        if leader.transferring().is_some() || witness.resting_ticks > 0 {
            return;
        }
        let members = self.members.current();
        let ready = leader.peers.iter().filter(|(id, progress)| {
            members.get(*id).is_some_and(Member::is_data_voter)
                && progress.recent_active
                && progress.match_index == self.log.last().index
                && (witness.led_ticks >= wait || !leader.stalls.is_stalled(*id))
        });
        if let Some(to) = ready.map(|(id, _)| *id).min_by_key(|id| leader.stalls.is_stalled(*id)) {
            witness.resting_ticks = wait;
            self.begin_transfer(to);
        }
    }
}
