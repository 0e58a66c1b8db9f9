//! Which members are up: the one source for `CLUSTER`, `INFO`, `ROLE`, `WAIT`, `kvctl` and metrics.
//!
//! ```text
//!   the leader               a member is down when it has answered no Raft message for the limit
//!   a follower               asks the leader, twice a second
//!   a node without a leader  keeps what it knew; after the limit it is cut off, and no member is up
//! ```
//!
//! The limit is the election timeout, at least [`SHORTEST_LIMIT`], and six round trips.
//! A voter is also down while its log is not [current](super::lag): it helps to commit nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_config::Config;
use kv_process::metrics::Text;
use kv_process::metrics::text::labels;
use kv_process::runtime::spawn_for;
use kv_protocol::command::{Health, MemberHealth};
use kv_protocol::wire::ask_health;
use kv_protocol::wire::proto::MemberEntry;
use raft_core::core::{NodeId, PeerStatus, Role};
use raft_core::replica::Replica;

use super::connections::Peers;
use super::lag::Lag;
use super::view::MemberView;
use crate::group::Group;

/// Pause between two looks at the members.
const PERIOD: Duration = Duration::from_millis(500);

/// A shorter silence is a busy machine, or an election.
const SHORTEST_LIMIT: Duration = Duration::from_secs(1);

struct Observed {
    /// A member without an entry is new, and counts as up.
    peers: BTreeMap<u64, Peer>,
    /// When this node last led, heard a leader, or got a report.
    last_contact: Instant,
    /// The leader, if it has reported that it cannot serve.
    hindered_leader: Option<NodeId>,
    own_lag: Lag,
    /// On the leader: those of the other voters.
    lags: BTreeMap<u64, Lag>,
    /// See [`FailureDetector::misses_leader`].
    misses_leader: bool,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    is_up: bool,
    match_index: u64,
    /// As the leader has reported it.
    round_trip_us: u64,
    /// On the leader: the first look after its last answer.
    silent_since: Option<Instant>,
}

impl Observed {
    fn new(now: Instant) -> Observed {
        Observed {
            peers: BTreeMap::new(),
            last_contact: now,
            hindered_leader: None,
            own_lag: Lag::new(now),
            lags: BTreeMap::new(),
            misses_leader: false,
        }
    }

    /// Takes a look of the leader. A member that was down under the former leader stays down until
    /// it answers.
    fn note_progress(&mut self, peers: &[PeerStatus], now: Instant, limit: Duration) {
        let observe = |peer: &PeerStatus| {
            let before = self.peers.get(&peer.id.0);
            let silent_since =
                (!peer.recent_active).then(|| before.and_then(|before| before.silent_since).unwrap_or(now));
            let was_up = before.is_none_or(|before| before.is_up);
            let is_up = silent_since.is_none_or(|since| was_up && now < since + limit);
            (peer.id.0, Peer { is_up, match_index: peer.match_index, round_trip_us: 0, silent_since })
        };
        self.peers = peers.iter().map(observe).collect();
    }

    fn note_report(&mut self, members: &[MemberHealth]) {
        let peer = |member: &MemberHealth| {
            (
                member.id,
                Peer {
                    is_up: member.is_up,
                    match_index: member.match_index,
                    round_trip_us: member.round_trip_us,
                    silent_since: None,
                },
            )
        };
        self.peers = members.iter().map(peer).collect();
    }
}

/// Knows which members are up.
pub struct FailureDetector {
    config: Arc<Config>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    observed: Spin<Observed>,
}

impl FailureDetector {
    pub fn new(
        config: &Arc<Config>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
    ) -> Arc<FailureDetector> {
        Arc::new(FailureDetector {
            config: Arc::clone(config),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            observed: Spin::new(Observed::new(time::now())),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "observe-members", |it| it.observe_members());
    }

    /// Whether the log of this node is [current](super::lag).
    #[inline]
    pub fn has_current_log(&self) -> bool {
        !self.observed.lock(|observed| observed.own_lag).exceeds(self.group.max_lag(), time::now())
    }

    /// The leader of this node, if it has reported that it loads or is stalled.
    pub fn hindered_leader(&self) -> Option<NodeId> {
        let leader = self.group.replica.get()?.standing().2;
        self.observed.lock(|observed| observed.hindered_leader).filter(|id| Some(*id) == leader)
    }

    /// Whether the leader has left the last question unanswered, and has sent no Raft message
    /// meanwhile. That shows a dead leader long before the election timeout does.
    pub(crate) fn misses_leader(&self) -> bool {
        self.observed.lock(|observed| observed.misses_leader)
    }

    /// The zones of the members that have one, as the log of this node records them.
    pub(crate) fn zones(&self) -> Vec<(u64, String)> {
        let listed = self.group.replica.get().map(Replica::members).unwrap_or_default();
        let with_zone = listed.members().iter().filter(|member| !member.zone.is_empty());
        with_zone.map(|member| (member.id.0, member.zone.clone())).collect()
    }

    /// Compares the logs with that of the leader. `report` is its answer to a question at `asked`.
    fn measure_lags(&self, report: Option<&[MemberHealth]>, asked: Instant) {
        let Some(raft) = self.group.replica.get().map(Replica::status) else { return };
        let leaders_index = match raft.role {
            Role::Leader => Some(raft.last_log_index),
            // A node that hears no leader gets no entries, whoever has answered.
            _ => raft.leader.and(report).and_then(|members| members.iter().map(|it| it.match_index).max()),
        };
        let members = self.members.member_entries();
        let votes = |peer: &&PeerStatus| {
            raft.role == Role::Leader && members.iter().any(|it| it.id == peer.id.0 && it.votes)
        };
        self.observed.lock(|observed| {
            if let Some(index) = leaders_index {
                observed.own_lag.note(raft.applied_index.min(raft.persisted_index), index, asked);
            }
            let measure = |peer: &PeerStatus| {
                let mut lag = observed.lags.get(&peer.id.0).copied().unwrap_or(Lag::new(asked));
                lag.note(peer.match_index, raft.last_log_index, asked);
                (peer.id.0, lag)
            };
            observed.lags = raft.peers.iter().filter(votes).map(measure).collect();
        });
    }

    /// Returns which members are up, without waiting for anything.
    pub fn health_now(&self) -> Health {
        let now = time::now();
        let limit = self.silence_limit();
        let raft = self.group.replica.get().map(Replica::status);
        let leader = raft.as_ref().and_then(|raft| raft.leader);
        let (peers, last_contact, mut lags) = self.observed.lock(|observed| {
            if let Some(raft) = raft.as_ref().filter(|raft| raft.role == Role::Leader) {
                observed.note_progress(&raft.peers, now, limit);
            }
            (observed.peers.clone(), observed.last_contact, observed.lags.clone())
        });
        lags.retain(|_, lag| lag.exceeds(self.group.max_lag(), now));
        let is_cut_off = leader.is_none() && now >= last_contact + limit;
        let newest = peers.values().map(|peer| peer.match_index).max().unwrap_or(0);
        let member = |&MemberEntry { id, votes, .. }: &MemberEntry| {
            let (is_up, match_index) = match (peers.get(&id), &raft) {
                (_, Some(raft)) if id == self.group.id().0 => (true, raft.persisted_index),
                (Some(peer), _) => (peer.is_up || leader == Some(NodeId(id)), peer.match_index),
                (None, _) => (true, 0),
            };
            let (last, round_trip_us) = match raft.as_ref().filter(|raft| raft.role == Role::Leader) {
                Some(raft) => (raft.last_log_index, self.round_trip_to(NodeId(id)).as_micros() as u64),
                None => (newest, peers.get(&id).map_or(0, |peer| peer.round_trip_us)),
            };
            let mut member = MemberHealth::down(id);
            member.votes = votes;
            member.match_index = match_index;
            member.round_trip_us = round_trip_us;
            member.lag = last.saturating_sub(match_index);
            member.is_up = is_up && !is_cut_off && (member.lag == 0 || !lags.contains_key(&id));
            member
        };
        let mut members: Vec<MemberHealth> = self.members.member_entries().iter().map(member).collect();
        if members.is_empty() {
            // The node is no member yet, and has heard none.
            members = self.config.nodes.keys().copied().map(MemberHealth::down).collect();
        }
        let listed = self.group.replica.get().map(Replica::members).unwrap_or_default();
        let mut health = Health::default();
        health.is_cut_off = is_cut_off;
        health.members = members;
        health.zones = self.zones().into_iter().collect();
        health.witnesses = listed.members().iter().filter(|it| it.witness).map(|it| it.id.0).collect();
        health
    }

    /// Zero if it is not known.
    fn round_trip_to(&self, id: NodeId) -> Duration {
        self.group.replica.get().and_then(|replica| replica.round_trip(id)).unwrap_or_default()
    }

    /// The other members, each with the round trip from this node.
    fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        let members = self.group.replica.get().map(Replica::members).unwrap_or_default();
        let others = members.members().iter().map(|member| member.id).filter(|id| *id != self.group.id());
        others.map(|id| (id, self.round_trip_to(id))).collect()
    }

    /// Writes what the leader knows about each other member. Other nodes write only their round
    /// trips.
    pub(crate) fn write_health(&self, text: &mut Text<'_>) {
        let leads = self.group.replica.get().map(Replica::status).filter(|raft| raft.role == Role::Leader);
        let (peers, last_index) = leads.map_or((Vec::new(), 0), |raft| (raft.peers, raft.last_log_index));
        let health = self.health_now();
        let mut family = |name: &str, help: &str, value: &dyn Fn(&PeerStatus) -> u64| {
            text.family(name, help, "gauge");
            for peer in &peers {
                text.sample(name, &labels(&[("peer", &peer.id.to_string())]), value(peer));
            }
        };
        family("kv_raft_peer_up", "As a leader: 1 if a peer answers.", &|peer| {
            u64::from(!health.is_down(peer.id.0))
        });
        family("kv_raft_peer_lag_entries", "As a leader: entries of the log that a peer lacks.", &|peer| {
            last_index.saturating_sub(peer.match_index)
        });
        family("kv_raft_peer_match_index", "As a leader: how far a peer's log agrees.", &|peer| {
            peer.match_index
        });
        let name = "kv_raft_peer_round_trip_seconds";
        text.family(name, "The round trip from this node to a peer.", "gauge");
        for (id, round_trip) in self.round_trips().into_iter().filter(|(_, it)| !it.is_zero()) {
            text.sample(name, &labels(&[("peer", &id.to_string())]), round_trip.as_secs_f64());
        }
        let spare = health.spare_voters().map_or(-1, |spare| spare as i64);
        text.gauge("kv_raft_spare_voters", "Voters that may still fail; -1 without a majority.", spare);
    }

    fn silence_limit(&self) -> Duration {
        self.config.settings.election_ms.max(SHORTEST_LIMIT) + self.group.round_trip() * 6
    }

    /// Takes a look as the leader, and logs the changes against `gone`. Returns the pause until the
    /// next look.
    fn observe_peers(&self, peers: &[PeerStatus], gone: &mut BTreeSet<u64>) -> Duration {
        let now = time::now();
        let limit = self.silence_limit();
        let peers = self.observed.lock(|observed| {
            observed.note_progress(peers, now, limit);
            observed.peers.clone()
        });
        gone.retain(|id| peers.contains_key(id));
        let mut pause = PERIOD;
        for (id, peer) in peers {
            match peer.silent_since {
                None if gone.remove(&id) => tracing::info!(
                    target: "kvserver::peers::health",
                    member = id,
                    "a member is up again"
                ),
                None => {}
                // Raft forgets who has answered once in each election timeout. A look after the
                // next heartbeat distinguishes that from silence.
                Some(since) if now < since + limit => pause = pause.min(self.config.settings.heartbeat_ms),
                Some(_) if gone.insert(id) => {
                    tracing::warn!(
                        target: "kvserver::peers::health",
                        member = id,
                        "a member is down: it does not answer the leader"
                    );
                }
                Some(_) => {}
            }
        }
        pause
    }

    /// Asks the leader which members are up, through another member if this node does not hear it.
    pub fn ask_for_health(&self, leader: Option<NodeId>) -> Option<Vec<MemberHealth>> {
        let asked =
            self.members.leader_now(leader).or_else(|| self.members.proxy().map(|target| target.to))?;
        let channel = self.peers.counted_to(&self.members.target(asked)?);
        Some(ask_health(channel, self.group.call_deadline(PERIOD)).ok()?.members)
    }

    /// Keeps the observations up to date. Returns when the node stops.
    fn observe_members(&self) {
        let mut gone = BTreeSet::new();
        while !self.group.is_stopping() {
            self.group.set_round_trip(
                self.group.replica.get().map(Replica::longest_round_trip).unwrap_or_default(),
            );
            let raft = self.group.replica.get().map(Replica::status);
            let leader = raft.as_ref().and_then(|raft| raft.leader);
            let received = raft.as_ref().map(|raft| raft.counters.received);
            let asked = time::now();
            let (pause, report) = match raft.filter(|raft| raft.role == Role::Leader) {
                Some(raft) => (self.observe_peers(&raft.peers, &mut gone), None),
                None => {
                    gone.clear();
                    let forget = |peer: &mut Peer| peer.silent_since = None;
                    self.observed.lock(|observed| observed.peers.values_mut().for_each(forget));
                    (PERIOD, self.ask_for_health(leader))
                }
            };
            let misses_leader = report.is_none()
                && leader.is_some_and(|leader| leader != self.group.id())
                && self.group.replica.get().map(|replica| replica.status().counters.received) == received;
            self.observed.lock(|observed| {
                observed.misses_leader = misses_leader;
                let is_down = |id: &NodeId| report.iter().flatten().any(|it| it.id == id.0 && !it.is_up);
                observed.hindered_leader = leader.filter(is_down);
                if let Some(members) = &report {
                    observed.note_report(members);
                }
                if leader.is_some() || report.is_some() {
                    // The leader may be heard until the next look.
                    observed.last_contact = time::now() + pause;
                }
            });
            self.measure_lags(report.as_deref(), asked);
            self.group.observe_users(self.observed.lock(|observed| observed.own_lag.current_at()));
            self.group.stop.tick(pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_core::core::ReplicationState;

    use super::*;

    #[test]
    fn a_member_is_down_after_the_limit_and_up_with_its_next_answer() {
        let start = Instant::now();
        let mut observed = Observed::new(start);
        let look = |observed: &mut Observed, milliseconds, recent_active| {
            let id = NodeId(1);
            let state = ReplicationState::Replicate;
            let peer = PeerStatus { id, match_index: 0, next_index: 1, state, inflight: 0, recent_active };
            observed.note_progress(&[peer], start + Duration::from_millis(milliseconds), SHORTEST_LIMIT);
            observed.peers[&1].is_up
        };
        let looks = [(0, false), (50, true), (5000, false), (5999, false), (6000, false), (6050, true)];
        let verdicts = looks.map(|(at, has_answered)| look(&mut observed, at, has_answered));
        assert_eq!(verdicts, [true, true, true, true, false, true]);

        observed.note_report(&[MemberHealth::down(1)]);
        assert!(!look(&mut observed, 7000, false), "a new leader does not revive a member");
    }
}
