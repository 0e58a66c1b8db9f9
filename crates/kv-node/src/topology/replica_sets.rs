//! Keeps the [`ReplicaSet`] of each shard in the map, and reads it for cluster clients.
//!
//! A new leader records its own shard. The leader of shard 0 records all other changes, and the
//! shards that fall silent. While shard 0 is down, nodes ask the shards themselves.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_config::Config;
use kv_process::background::Job;
use kv_process::runtime::{at_once, spawn_for};
use kv_protocol::command::NodeStatus;
use kv_protocol::slots::{FIRST_SHARD, Map, Ownership, ReplicaSet, Routes, Shard, ShardId};
use kv_protocol::wire::shards::{self, Description};
use raft_core::core::NodeId;
use raft_core::replica::Replica;

use crate::auth::users::Auth;
use crate::forward::leaders::LeaderCache;
use crate::group::Group;
use crate::group::cross_slot::CrossSlotCounters;
use crate::peers::connections::Peers;
use crate::peers::health::FailureDetector;
use crate::peers::view::MemberView;
use crate::shards::Shards;
use crate::topology::check_result::CheckResult;

/// Pause between two looks of a leader whether the map names it.
const REPORT_PERIOD: Duration = Duration::from_millis(50);

/// Shard 0 polls all shards at this interval, and a node with cluster clients polls shard 0.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// How long the result of a poll is cached.
const AGE: Duration = Duration::from_millis(200);

/// How long a loading node waits for the slot map of its leader.
const LEADER_MAP_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a loading node without a leader waits for the slot maps of all members. Some of them
/// are likely to be down.
const MEMBER_MAP_TIMEOUT: Duration = Duration::from_millis(100);

/// Describes the shards: their members, leaders and sizes.
pub struct Topology {
    pub config: Arc<Config>,
    pub cross_slot: Arc<CrossSlotCounters>,
    pub check_result: Arc<CheckResult>,
    pub peers: Arc<Peers>,
    pub group: Arc<Group>,
    pub shards: Arc<Shards>,
    pub members: Arc<MemberView>,
    pub detector: Arc<FailureDetector>,
    pub leaders: Arc<LeaderCache>,
    pub auth: Arc<Auth>,
}

impl Topology {
    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "record-members", Self::record_members);
    }

    pub fn description(&self) -> Description {
        let (term, leader) = self
            .group
            .replica
            .get()
            .map(Replica::standing)
            .map_or((0, None), |(_, term, leader)| (term, leader));
        let status = NodeStatus {
            id: self.group.id().0,
            leader_id: if self.check_result.differs() {
                None
            } else {
                self.members.serving_leader(leader).map(|id| id.0)
            },
            term,
            members: self.members.members_now(),
            keys: self.group.key_count(),
            ..NodeStatus::default()
        };
        Description {
            name: self.config.settings.cluster.clone(),
            witnesses: self.members.witnesses_now(),
            port_offset: self.config.settings.cluster_port_offset,
            cross_slot: self.group.store.routes().is_none().then(|| self.cross_slot.summary()),
            has_counted_all: !self.cross_slot.has_gap() && self.members.is_founder(),
            has_source: self.group.store.view().has_source(),
            has_password: self.auth.has_conf_password(),
            used_memory: self.group.store.view().memory_bytes(),
            max_memory: self.group.memory.limit(),
            clock_ms: Some(self.group.clock_ms()),
            ownership: self.group.store.routes().map(|routes| Ownership::clone(&routes.own)),
            ..Description::of(status, &self.detector.health_now())
        }
    }

    /// Describes a shard, with an answer that is less than `age` old. If none of its nodes answers,
    /// it is the last one with all members down.
    pub(super) fn describe_shard(&self, shard: ShardId, age: Duration) -> Option<Arc<Description>> {
        if self.group.store.routes().is_none_or(|routes| routes.own.shard == shard) {
            return Some(Arc::new(self.description()));
        }
        self.leaders.known(shard, age).into_description()
    }

    /// Returns the description of each shard in `map`, as [`Self::describe_shard`] does.
    pub fn describe_all(&self, map: &Map, age: Duration) -> Vec<(ShardId, Option<Arc<Description>>)> {
        at_once(&map.shards, |(id, listed)| {
            let cached = self.describe_shard(*id, age);
            let ownership = cached.as_ref().and_then(|it| it.ownership.as_ref());
            // It may be from before a move that the map has recorded.
            let is_outdated = ownership.is_some_and(|it| it.slots != listed.slots);
            (*id, if is_outdated { self.describe_shard(*id, Duration::ZERO) } else { cached })
        })
    }

    /// See `Cluster::describe`.
    pub fn describe_for_client(&self, shard: ShardId) -> Option<Arc<Description>> {
        let known = self.leaders.remote(shard).known();
        if known.is_down() { known.into_description() } else { self.describe_shard(shard, AGE) }
    }

    /// See `Cluster::lacks_slot_map`.
    pub fn lacks_slot_map(&self) -> bool {
        if self.group.has_caught_up_once() {
            return false;
        }
        let is_other = |id: &NodeId| *id != self.group.id();
        let members = || self.members.members_now().into_iter().map(|it| NodeId(it.id));
        let (asked, timeout) = match self.members.known_leader().filter(is_other) {
            Some(leader) => (vec![leader], LEADER_MAP_TIMEOUT),
            None => (members().filter(is_other).collect(), MEMBER_MAP_TIMEOUT),
        };
        let deadline = self.group.call_deadline(timeout);
        let map_of = |id| shards::map(self.peers.channel_to(&self.members.target(id)?), deadline).ok()?;
        let maps = at_once(asked, map_of);
        let own = self.group.store.routes();
        maps.iter().flatten().any(|map| own.as_ref().is_none_or(|own| lacks_shard(&own.map, map)))
    }

    /// See `Cluster::replica_set`.
    pub fn replica_set_of(&self, routes: &Routes, shard: ShardId) -> ReplicaSet {
        if shard == routes.own.shard {
            return self.description().replica_set();
        }
        let listed = routes.map.shards.get(&shard);
        if let Some(listed) = listed.filter(|_| self.is_map_kept(routes) && self.names_leader(routes, shard))
        {
            return listed.replica_set.clone();
        }
        match (self.describe_for_client(shard), listed) {
            (Some(description), _) => description.replica_set(),
            (None, Some(listed)) if listed.replica_set.members.is_empty() => {
                ReplicaSet::of_peer_ports(&listed.nodes)
            }
            (None, Some(listed)) => listed.replica_set.clone().silent(),
            (None, None) => ReplicaSet::default(),
        }
    }

    /// Whether the map names the present leader of a shard, as far as this node knows.
    fn names_leader(&self, routes: &Routes, shard: ShardId) -> bool {
        let recorded = routes.map.shards.get(&shard).map(|it| &it.replica_set);
        let Some(recorded) = recorded.filter(|it| it.leader.is_some()) else { return false };
        if shard == routes.own.shard {
            let standing = self.group.replica.get().map(|replica| replica.standing());
            return standing.is_some_and(|(_, term, leader)| term == recorded.term && leader.is_some());
        }
        let known = self.leaders.remote(shard).known();
        !known.is_down() && known.former.is_none_or(|it| it.term <= recorded.term)
    }

    /// Whether shard 0 has a leader that has recorded its own replica set.
    /// It does not wait, so the answer may be right only at the next call.
    fn is_map_kept(&self, routes: &Routes) -> bool {
        if routes.own.shard != FIRST_SHARD {
            self.leaders.remote(FIRST_SHARD).refresh(POLL_PERIOD);
        }
        self.names_leader(routes, FIRST_SHARD)
    }

    /// As a leader, records the replica set of its shard, unless the map names this leader.
    fn report_replica_set(&self, routes: &Routes) -> Result<(), String> {
        let own = routes.own.shard;
        if self.names_leader(routes, own) || (own != FIRST_SHARD && !self.is_map_kept(routes)) {
            return Ok(());
        }
        let description = self.description();
        let addresses = description.addresses();
        // The map may mean other nodes by now.
        match routes.map.shards.get(&own).filter(|it| it.nodes.iter().any(|node| addresses.contains(node))) {
            Some(listed) => {
                self.record(&routes.map, &[(own, listed.nodes.clone(), description.replica_set())])
            }
            None => Ok(()),
        }
    }

    /// As the leader of shard 0, records the members and replica sets that have changed.
    fn poll_replica_sets(&self, map: &Map) -> Result<(), String> {
        let mut changes = Vec::new();
        for (id, description) in self.describe_all(map, AGE) {
            let listed = &map.shards[&id];
            let (nodes, replica_set) = match description {
                Some(it) if it.leader == Some(it.node) && !it.addresses().is_empty() => {
                    (it.addresses(), it.replica_set())
                }
                _ => (listed.nodes.clone(), listed.replica_set.clone().silent()),
            };
            if nodes != listed.nodes || replica_set != listed.replica_set {
                changes.push((id, nodes, replica_set));
            }
        }
        if changes.is_empty() { Ok(()) } else { self.record(map, &changes) }
    }

    /// Sets the peer ports and replica sets of shards, except where they have changed since `seen`.
    pub(crate) fn record(
        &self,
        seen: &Map,
        changes: &[(ShardId, Vec<String>, ReplicaSet)],
    ) -> Result<(), String> {
        let change = |map: &mut Map| {
            for (id, nodes, replica_set) in changes {
                let seen = &seen.shards[id];
                let shard = map.shards.get_mut(id);
                if let Some(shard) =
                    shard.filter(|it| it.nodes == seen.nodes && it.replica_set == seen.replica_set)
                {
                    shard.nodes.clone_from(nodes);
                    shard.replica_set.clone_from(replica_set);
                }
            }
            Ok(())
        };
        self.shards.change_map(change).map(drop)
    }

    /// Records members and leaders in the map while this node leads a shard, until it stops.
    /// A map that has gone back is left alone: changes would make it look newer than its copies.
    fn record_members(self: &Arc<Self>) {
        let mut next_poll = time::now();
        while !self.group.is_stopping() {
            let Some(routes) = self.group.store.routes() else {
                self.group.stop.tick(POLL_PERIOD / 2);
                continue;
            };
            let leads =
                self.group.leads() && routes.own.is_active() && self.group.permits.is_newest(&routes.map);
            let reported = if leads { self.report_replica_set(&routes) } else { Ok(()) };
            self.group.failures.note(Job::ReplicaSet, &reported);
            if time::now() >= next_poll {
                let polls = leads && routes.own.shard == FIRST_SHARD;
                let polled = if polls { self.poll_replica_sets(&routes.map) } else { Ok(()) };
                // The poll is a second instance of the job.
                self.group.failures.set_for(Job::ReplicaSet, 1, polled.err());
                next_poll = time::now() + if polls { POLL_PERIOD } else { Duration::ZERO };
            }
            self.group.stop.tick(REPORT_PERIOD);
        }
    }
}

/// Whether a client with the map `own` would pass over a shard of `other`. Redirections correct
/// all other differences.
fn lacks_shard(own: &Map, other: &Map) -> bool {
    let is_hidden = |(id, shard): (&ShardId, &Shard)| {
        own.shards.get(id).is_none_or(|known| known.slots.is_empty() && !shard.slots.is_empty())
    };
    own.rank() < other.rank() && other.shards.iter().any(is_hidden)
}
