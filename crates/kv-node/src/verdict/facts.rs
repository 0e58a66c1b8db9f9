//! `Facts`: what the members of all shards have answered at about one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use kv_process::background::Job;
use kv_protocol::command::{BackupStatus, Health, NodeStatus, Role};
use kv_protocol::slots::{Breach, ShardId};
use serde::{Deserialize, Serialize};

use crate::peers::full_status::FullStatus;

#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub is_sharded: bool,
    pub shards: Vec<ShardFacts>,
    pub breaches: Vec<Breach>,
    /// Why the last attempt to move slots has failed; usually empty.
    pub move_problem: String,
    /// The node that has asked, if it has not applied enough of its log to know the shards.
    pub starting_node: Option<u64>,
    /// The node that has asked, if it is no member, and its words about that.
    pub outsider: Option<(u64, String)>,
}

#[derive(Clone, Debug, Default)]
pub struct ShardFacts {
    pub id: ShardId,
    /// The key `cluster` of its configuration.
    pub name: String,
    /// Its members.
    pub nodes: Vec<NodeFacts>,
    /// What its leader reports. Empty without a leader.
    pub health: Health,
}

#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    pub id: u64,
    /// `None` if it does not answer.
    pub status: Option<FullStatus>,
    /// If the node does not answer, these are the last vitals that are known.
    pub vitals: Option<Vitals>,
    pub refusal: Option<Refusal>,
}

/// The step at which a connection to a running node fails, with the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    Handshake(String),
    Login(String),
}

/// What a node says about itself beside its status.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// The present time, by the clock of the cluster.
    pub(crate) time_ms: u64,
    /// What counts against `max_memory`, and that limit; 0 is none.
    pub(crate) used_memory: u64,
    pub(crate) max_memory: u64,
    /// Whether keys are evicted at that limit.
    pub(crate) evicts: bool,
    /// The memory of the machine or the container.
    pub(crate) usable_memory: u64,
    /// The used part of `memory_budget`.
    pub(crate) used_budget: u64,
    pub(crate) disk_free: u64,
    pub(crate) disk_total: u64,
    #[serde(flatten)]
    pub(crate) certificate: CertificateFacts,
    /// When the certificates of the members expire, as far as it has heard. An asker that has just
    /// started cannot learn that from a node whose certificate has expired.
    pub(crate) member_expiries_ms: Vec<(u64, u64)>,
    pub(crate) backup: Option<BackupStatus>,
    pub(crate) backup_interval_ms: u64,
    /// Whether it has lately refused a write at `max_memory`.
    pub(crate) has_refused_write: bool,
    /// The requests of its clients in the last sample, and those of them that have failed.
    pub(crate) requests: u64,
    pub(crate) failed: u64,
    /// The members that do not vote.
    pub(crate) learners: Vec<u64>,
    /// The parts of its note that are about background jobs, by the name of the job.
    pub failing_jobs: BTreeMap<String, String>,
    pub is_sharded: bool,
    /// Whether it loads a snapshot or replays its log. Its note has the progress.
    pub(crate) is_loading: bool,
    /// The Redis server that is kept as a replica after a take-over, and whether it follows this
    /// node.
    pub(crate) way_back: Option<(String, bool)>,
    /// The part of its note that is about a state hash that differs or has differed.
    pub(crate) state_note: Option<String>,
    pub(crate) flushes: FlushTimes,
    pub(crate) drift: Drift,
    /// The members that have a zone. Without a leader, only these say which.
    pub(crate) zones: Vec<(u64, String)>,
    /// Whether it hears nothing from the leader that it still names.
    pub(crate) misses_leader: bool,
    /// On a leader: the voters for whose links its writes wait. No disk counts in that measure.
    pub(crate) slow_links: Vec<u64>,
    /// On a leader: whether writes wait because its memory grows too fast.
    pub(crate) delays_writes_for_memory: bool,
}

/// The certificates that a node uses.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CertificateFacts {
    #[serde(rename = "certificate_expiry_ms")]
    pub(crate) expiry_ms: Option<u64>,
    /// Describes the certificate that expires then.
    #[serde(rename = "certificate_expiring")]
    pub(crate) expiring: Option<String>,
    /// The addresses for clients that its certificate lacks.
    #[serde(rename = "certificate_missing_hosts")]
    pub(crate) missing_hosts: Vec<String>,
}

/// The medians of the fsync times of the log in the last periods of the dashboard.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FlushTimes {
    /// `None` unless there are enough periods to call a disk slow.
    pub(crate) lowest_us: Option<u64>,
    pub(crate) highest_us: Option<u64>,
}

/// How the configuration of a node differs from that of others. It has no maps by ID: serde cannot
/// read those where [`Vitals`] are flattened.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Drift {
    /// The other members that differ, each with the keys.
    pub(crate) members: Vec<(u64, Vec<String>)>,
    /// On the leader of a later shard: the keys that differ from shard 0.
    pub(crate) first_shard: Vec<String>,
    /// For how long `members` and `first_shard` have not changed.
    pub(crate) unchanged_ms: u64,
    /// The members whose peer port is on loopback, while they have peers on other machines.
    pub(crate) loopbacks: Vec<(u64, SocketAddr)>,
}

impl Drift {
    pub(super) fn has_differences(&self) -> bool {
        !self.members.is_empty() || !self.first_shard.is_empty()
    }
}

impl Vitals {
    /// Returns when the certificate of each member expires, by the vitals of some members. The word
    /// of a member itself comes before that of the others.
    pub fn expiries_ms<'a>(known: impl Iterator<Item = (u64, &'a Vitals)> + Clone) -> BTreeMap<u64, u64> {
        let mut expiries_ms = BTreeMap::new();
        for &(id, heard_ms) in known.clone().flat_map(|(_, vitals)| &vitals.member_expiries_ms) {
            let latest_ms = expiries_ms.entry(id).or_insert(heard_ms);
            *latest_ms = heard_ms.max(*latest_ms);
        }
        expiries_ms.extend(known.filter_map(|(id, vitals)| Some((id, vitals.certificate.expiry_ms?))));
        expiries_ms
    }

    /// The zone of a member of the node's shard.
    pub fn zone_of(&self, id: u64) -> Option<&str> {
        self.zones.iter().find(|(other, _)| *other == id).map(|(_, zone)| &**zone)
    }

    /// Whether the node loads or is stalled.
    pub fn is_hindered(&self) -> bool {
        self.is_loading || Job::STAGES.iter().any(|job| self.failing_jobs.contains_key(job.name()))
    }
}

impl Facts {
    /// Whether some node says that the store has shards.
    pub fn has_sharded_node(&self) -> bool {
        self.nodes().any(|node| node.vitals.as_ref().is_some_and(|vitals| vitals.is_sharded))
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &NodeFacts> {
        self.shards.iter().flat_map(|shard| &shard.nodes)
    }
}

impl ShardFacts {
    pub(crate) fn answering(&self) -> impl Iterator<Item = (&NodeFacts, &FullStatus)> {
        self.nodes.iter().filter_map(|node| Some((node, node.status.as_ref()?)))
    }

    /// The node that knows the shard best: the newest leader, if that answers.
    pub fn newest(&self) -> Option<&NodeFacts> {
        self.answering().max_by_key(|(_, status)| ShardFacts::recency(status)).map(|(node, _)| node)
    }

    /// The node that knows the keys best.
    pub(crate) fn newest_data_node(&self) -> Option<&NodeFacts> {
        let data_nodes = self.answering().filter(|(_, status)| !status.is_witness);
        data_nodes.max_by_key(|(_, status)| ShardFacts::recency(status)).map(|(node, _)| node)
    }

    /// The witnesses, as the node that knows the shard best lists them. If no node answers, they
    /// are those of `health`.
    pub fn witnesses(&self) -> BTreeSet<u64> {
        match self.newest().and_then(|node| node.status.as_ref()) {
            Some(newest) => newest.witnesses.iter().map(|member| member.id).collect(),
            None => self.health.witnesses.clone(),
        }
    }

    pub(super) fn node(&self, id: u64) -> Option<&NodeFacts> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The zone of a member, also without a leader.
    pub fn zone_of(&self, id: u64) -> Option<&str> {
        let reported = self.health.zones.get(&id).map(String::as_str);
        reported.or_else(|| self.newest()?.vitals.as_ref()?.zone_of(id))
    }

    /// Orders the answers of the members of a shard by how much they know.
    pub fn recency(status: &NodeStatus) -> impl Ord + use<> {
        (status.leader_id.is_some(), status.term, status.role == Role::Leader, status.commit_index)
    }

    /// The node that the members name as their leader, whether or not it can lead.
    pub(super) fn named_leader(&self) -> Option<u64> {
        self.newest()?.status.as_ref()?.leader_id
    }

    /// Whether neither the asker nor any follower hears `leader`.
    pub(super) fn is_gone(&self, leader: u64) -> bool {
        let misses = |node: &NodeFacts| node.vitals.as_ref().is_some_and(|vitals| vitals.misses_leader);
        self.answering().all(|(node, it)| node.id != leader && (it.leader_id != Some(leader) || misses(node)))
    }

    /// Whether the shard has a leader that executes requests. A full disk holds the stages up to
    /// the commit, but reads go on.
    pub(super) fn serves(&self) -> bool {
        let serves_nothing = |node: &NodeFacts| {
            let Some((status, vitals)) = node.status.as_ref().zip(node.vitals.as_ref()) else { return false };
            let is_stalled = |job: &Job| vitals.failing_jobs.contains_key(job.name());
            let is_excused = |job: &Job| status.disk_full && !matches!(job, Job::Apply | Job::Replies);
            vitals.is_loading || Job::STAGES.iter().any(|job| is_stalled(job) && !is_excused(job))
        };
        self.leader().is_some_and(|leader| !self.node(leader).is_some_and(serves_nothing))
    }

    /// The leader, unless it is gone, or reports that no majority answers it.
    pub fn leader(&self) -> Option<u64> {
        let newest = self.newest()?;
        // A leader that cannot serve reports itself as down.
        let has_majority =
            self.health.members.is_empty() || self.health.spare_voters().is_some() || newest.is_hindered();
        self.named_leader().filter(|leader| has_majority && !self.is_gone(*leader))
    }

    pub fn votes(&self, id: u64) -> bool {
        let vitals = self.newest().and_then(|node| node.vitals.as_ref());
        let is_learner = vitals.is_some_and(|vitals| vitals.learners.contains(&id));
        self.health.get(id).map_or(!is_learner, |member| member.votes)
    }

    /// Whether a member answers the leader. Without a leader: whether it answers at all.
    pub fn is_up(&self, node: &NodeFacts) -> bool {
        match (self.leader(), self.health.get(node.id)) {
            (None, _) => node.status.is_some(),
            (Some(leader), _) if leader == node.id && node.is_hindered() => true,
            (Some(_), Some(member)) => member.is_up,
            (Some(_), None) => node.status.as_ref().is_some_and(|status| status.leader_id.is_some()),
        }
    }

    /// The entries that a member lacks. A leader does not know that of a member that has not
    /// answered since its election.
    pub fn lag(&self, id: u64) -> Option<u64> {
        self.health.get(id).filter(|member| member.match_index > 0).map(|member| member.lag)
    }
}

impl NodeFacts {
    /// A witness that leads reports that as loading, but it leads only after a failure.
    pub(crate) fn is_starting(&self) -> bool {
        self.status.as_ref().is_some_and(|status| match status.role {
            Role::Starting => true,
            Role::Leader if status.is_witness => false,
            _ => self.is_loading(),
        })
    }

    pub(super) fn is_loading(&self) -> bool {
        self.status.is_some() && self.vitals.as_ref().is_some_and(|vitals| vitals.is_loading)
    }

    /// Whether it answers, and says that it loads or is stalled.
    pub(crate) fn is_hindered(&self) -> bool {
        self.status.is_some() && self.vitals.as_ref().is_some_and(Vitals::is_hindered)
    }

    /// Whether it takes part in Raft, and hears no leader. A node whose state differs names none.
    pub(super) fn is_cut_off(&self) -> bool {
        let differs = self.vitals.as_ref().is_some_and(|vitals| vitals.state_note.is_some());
        !differs && !self.is_starting() && self.status.as_ref().is_some_and(|it| it.leader_id.is_none())
    }

    /// Whether it says that the voters with data are no majority.
    pub(super) fn lacks_majority(&self) -> bool {
        self.status.as_ref().is_some_and(FullStatus::lacks_majority)
    }
}
