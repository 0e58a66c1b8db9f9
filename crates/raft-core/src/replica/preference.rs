//! Transfers the leadership to a member of higher [priority](Member::priority).
//!
//! A leader transfers to the voter of the highest priority that keeps up with it and can serve. A
//! node that loses the leadership does not get it again for a while. This time doubles each time
//! the node soon loses it again, so a node that cannot lead costs clients little. Every node
//! records the leaders, because the next leader needs this information as well.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::core::{Core, Index, Member, NodeId, ReplicationState, Role};

use super::transport::Transport;

/// Shortest time, in election timeouts, in which a node that lost the leadership does not get it
/// back.
const SHORTEST_REST: u32 = 10;

/// The longest such time.
const LONGEST_REST: Duration = Duration::from_secs(3600);

/// If a node has led for this many times its last rest, its next rest is the shortest one again.
const GOOD_REIGN: u32 = 100;

/// How well a voter keeps up. A round ends when the voter holds all entries that the leader's log
/// had when the round began.
struct Trial {
    /// All rounds since then were short.
    since: Instant,
    /// The last time at which the voter counted as heard. Each CheckQuorum resets that.
    heard: Instant,
    round_began: Instant,
    /// The last entry of the leader's log at that time.
    last: Index,
}

/// A node that has lost the leadership.
struct Rest {
    end: Instant,
    length: Duration,
}

/// See the module's documentation.
pub(super) struct Preference {
    id: NodeId,
    election_timeout: Duration,
    /// The last known leader, and since when it leads.
    leader: Option<(NodeId, Instant)>,
    rests: BTreeMap<NodeId, Rest>,
    trials: BTreeMap<NodeId, Trial>,
    /// The node to which the leadership is being handed because of its priority.
    transferee: Option<NodeId>,
}

impl Preference {
    pub(super) fn new(id: NodeId, election_timeout: Duration) -> Preference {
        Preference {
            id,
            election_timeout,
            leader: None,
            rests: BTreeMap::new(),
            trials: BTreeMap::new(),
            transferee: None,
        }
    }

    /// Records the leader, and starts a transfer if another voter should lead and keeps up.
    pub(super) fn work(&mut self, core: &mut Core, transport: &dyn Transport, now: Instant) {
        self.watch(core, now);
        if core.role() != Role::Leader {
            self.end_trials();
            self.transferee = None;
            return;
        }
        if core.transferring().is_some() {
            return;
        }
        if let Some(transferee) = self.transferee.take() {
            // The node did not take over.
            self.rest(transferee, Duration::ZERO, now);
        }
        if let Some(transferee) = self.ready(core, transport, now)
            && core.transfer(transferee).is_ok()
        {
            let id = self.id;
            tracing::info!(%id, heir = %transferee, "transferring the leadership to a member of higher priority");
            self.transferee = Some(transferee);
        }
    }

    fn end_trials(&mut self) {
        // Each round comes here, and clearing an empty tree is not free.
        if !self.trials.is_empty() {
            self.trials.clear();
        }
    }

    /// Records a change of the leader.
    fn watch(&mut self, core: &Core, now: Instant) {
        let Some(leader) = core.leader() else { return };
        match self.leader {
            Some((before, _)) if before == leader => return,
            // A node that was replaced by one of higher priority has not failed, so it gets no
            // rest.
            Some((before, since)) if priority(core, before) >= priority(core, leader) => {
                self.rest(before, now.saturating_duration_since(since), now);
            }
            _ => {}
        }
        self.leader = Some((leader, now));
    }

    /// Called when node `id` has lost the leadership after `reign`.
    fn rest(&mut self, id: NodeId, reign: Duration, now: Instant) {
        let shortest = self.election_timeout * SHORTEST_REST;
        let length = match self.rests.get(&id) {
            Some(last) if reign < last.length * GOOD_REIGN => (last.length * 2).min(LONGEST_REST),
            _ => shortest,
        };
        self.rests.insert(id, Rest { end: now + length, length });
    }

    /// Returns the voter that should lead, if it keeps up.
    fn ready(&mut self, core: &Core, transport: &dyn Transport, now: Instant) -> Option<NodeId> {
        let members = core.membership();
        let own = priority(core, self.id);
        let rests = |id| self.rests.get(&id).is_some_and(|rest| now < rest.end);
        let better = |member: &&Member| member.is_data_voter() && member.priority > own && !rests(member.id);
        if members.is_joint() || !members.members().iter().any(|member| better(&member)) {
            self.end_trials();
            return None;
        }
        let status = core.status();
        self.trials.retain(|id, _| members.get(*id).as_ref().is_some_and(better));
        let mut transferee: Option<&Member> = None;
        for member in members.members().iter().filter(better) {
            let begin = Trial { since: now, heard: now, round_began: now, last: status.last.index };
            let trial = self.trials.entry(member.id).or_insert(begin);
            let peer = status.peers.iter().find(|peer| peer.id == member.id);
            if peer.is_some_and(|peer| peer.recent_active) {
                trial.heard = now;
            }
            let limit = self.election_timeout / 2 + transport.round_trip(member.id).unwrap_or_default() * 2;
            let is_fed = peer.is_some_and(|peer| peer.state == ReplicationState::Replicate);
            let is_ready = is_fed && !core.is_peer_stalled(member.id) && core.has_sound_link(member.id);
            if !is_ready || now.saturating_duration_since(trial.heard.min(trial.round_began)) > limit {
                trial.since = now;
            }
            if peer.is_none_or(|peer| peer.match_index < trial.last) {
                continue;
            }
            (trial.round_began, trial.last) = (now, status.last.index);
            let keeps_up = now.saturating_duration_since(trial.since) >= limit * 2;
            if keeps_up && transferee.is_none_or(|transferee| transferee.priority < member.priority) {
                transferee = Some(member);
            }
        }
        transferee.map(|transferee| transferee.id)
    }
}

/// Returns the priority of a node; for a node that is not a member, that of new members.
fn priority(core: &Core, id: NodeId) -> i8 {
    core.membership().get(id).map_or(0, |member| member.priority)
}
