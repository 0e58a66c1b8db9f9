//! A *witness* votes and stores the log like any member, but has no state to serve clients from.
//! Votes and commitment are unchanged. This file only decides when a witness campaigns, and to whom
//! it transfers the leadership.
//!
//! A witness is always [stalled](super::stalls), so no leader transfers to it, and it campaigns
//! late. It campaigns at the usual time if a candidate's log is behind its own, because that
//! candidate cannot win. As the leader it replicates its log or its snapshot, and transfers to the
//! first data node that has the whole log and a working link. If that node does not take over, the
//! next one gets its turn.
//!
//! A witness cannot take a snapshot, so it asks its leader for one. The request is the answer to a
//! heartbeat, with a token of [`stalls`](super::stalls).

use bytes::Bytes;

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
    /// The nodes to which it has tried to transfer in this term, with the latest one last.
    tried: Vec<NodeId>,
    /// Ticks for which it has led, and no data node has been catching up.
    quiet_ticks: u32,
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

    /// Asks the leader once for a snapshot that includes the entry `wanted`. Any follower may.
    pub(crate) fn ask_for_snapshot(&mut self, wanted: Index) {
        if let Some(leader) = self.leader.filter(|leader| *leader != self.config.id) {
            let read_token = WANTS_SNAPSHOT | (wanted & INDEX);
            self.send(leader, Body::HeartbeatResponse(HeartbeatResponse { read_token }));
        }
    }

    /// As a leader: takes the peers that have asked for a snapshot, each with the entry that the
    /// snapshot must include.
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
        let is_feeding = self.witness.is_some() && self.data_voters().any(|id| self.is_catching_up(id));
        let Some(witness) = &mut self.witness else { return };
        witness.needed_ticks = witness.needed_ticks.saturating_sub(1);
        witness.asking_ticks = witness.asking_ticks.saturating_sub(1);
        if matches!(self.role, RoleState::Leader(_)) {
            witness.led_ticks = witness.led_ticks.saturating_add(1);
            witness.resting_ticks = witness.resting_ticks.saturating_sub(1);
            witness.quiet_ticks = if is_feeding { 0 } else { witness.quiet_ticks.saturating_add(1) };
            return self.transfer_to_data_node(timeout_ticks.saturating_mul(TRANSFER_TIMEOUTS));
        }
        witness.led_ticks = 0;
        witness.resting_ticks = 0;
        witness.quiet_ticks = 0;
        witness.tried.clear();
        if let (Some(wanted), Some(leader), 0) = (witness.wanted, self.leader, witness.asking_ticks) {
            witness.asking_ticks = timeout_ticks;
            let read_token = WANTS_SNAPSHOT | (wanted & INDEX);
            self.send(leader, Body::HeartbeatResponse(HeartbeatResponse { read_token }));
        }
    }

    fn data_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.membership().members().iter().filter(|member| member.is_data_voter()).map(|member| member.id)
    }

    /// Even a stalled data node is a better leader than a witness, but the others get `wait` ticks
    /// to catch up first. A node whose link fails gets its turn only if no other one works.
    /// A node that stands back refuses, until the others have had their time to take over.
    fn transfer_to_data_node(&mut self, wait: u32) {
        let (RoleState::Leader(leader), Some(witness)) = (&self.role, &self.witness) else { return };
        if leader.transferring().is_some() || witness.resting_ticks > 0 {
            return;
        }
        let has_waited = witness.led_ticks >= wait;
        let one_works = witness.quiet_ticks == 0 || self.data_voters().any(|id| self.has_sound_link(id));
        let has_log = |id| {
            leader.find(id).is_some_and(|it| it.recent_active && it.match_index == self.log.last().index)
        };
        let ready = self.data_voters().filter(|id| {
            has_log(*id)
                && (has_waited || !leader.stalls.is_stalled(*id))
                && (self.has_sound_link(*id) || has_waited && !one_works)
        });
        let last_try = |id: NodeId| witness.tried.iter().position(|tried| *tried == id);
        let rank = |id: &NodeId| (last_try(*id), leader.stalls.is_stalled(*id));
        let Some(to) = ready.min_by_key(rank) else { return };
        if last_try(to).is_some() && witness.quiet_ticks >= self.trial_timeout() {
            self.end_rest_of(to);
        }
        if let Some(witness) = &mut self.witness {
            witness.resting_ticks = wait;
            witness.tried.retain(|id| *id != to);
            witness.tried.push(to);
        }
        self.begin_transfer(to);
    }
}
