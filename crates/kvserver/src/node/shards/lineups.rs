//! Keeps the [`Lineup`] of each shard in the map, and reads it for cluster clients.
//!
//! A new leader records its own shard. The leader of shard 0 records all other changes, and the
//! shards that fall silent. While shard 0 is down, nodes ask the shards themselves.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_protocol::slots::{FIRST_SHARD, Lineup, Map, Routes, ShardId};
use kv_protocol::wire::shards::Description;

use crate::background::Job;
use crate::node::Node;

/// Pause between two looks of a leader whether the map names it.
const REPORT_PERIOD: Duration = Duration::from_millis(50);

/// Shard 0 surveys all shards at this interval, and a node with cluster clients surveys shard 0.
const SURVEY_PERIOD: Duration = Duration::from_secs(1);

/// The result of a survey is used for so long.
const AGE: Duration = Duration::from_millis(200);

impl Node {
    /// See [`NodeApi::describe`](crate::api::NodeApi::describe).
    pub(in crate::node) fn describe_for_client(&self, shard: ShardId) -> Option<Arc<Description>> {
        let known = self.remote(shard).known();
        if known.is_down() { known.into_description() } else { self.describe_shard(shard, AGE) }
    }

    /// See [`NodeApi::lineup`](crate::api::NodeApi::lineup).
    pub(in crate::node) fn lineup_of(&self, routes: &Routes, shard: ShardId) -> Lineup {
        if shard == routes.own.shard {
            return self.description().lineup();
        }
        let listed = routes.map.shards.get(&shard);
        if let Some(listed) = listed.filter(|_| self.is_map_kept(routes) && self.names_leader(routes, shard))
        {
            return listed.lineup.clone();
        }
        match (self.describe_for_client(shard), listed) {
            (Some(description), _) => description.lineup(),
            (None, Some(listed)) if listed.lineup.members.is_empty() => Lineup::of_peer_ports(&listed.nodes),
            (None, Some(listed)) => listed.lineup.clone().silent(),
            (None, None) => Lineup::default(),
        }
    }

    /// Whether the map names the present leader of a shard, as far as this node knows.
    fn names_leader(&self, routes: &Routes, shard: ShardId) -> bool {
        let recorded = routes.map.shards.get(&shard).map(|it| &it.lineup);
        let Some(recorded) = recorded.filter(|it| it.leader.is_some()) else { return false };
        if shard == routes.own.shard {
            let standing = self.group.replica.get().map(|replica| replica.standing());
            return standing.is_some_and(|(_, term, leader)| term == recorded.term && leader.is_some());
        }
        let known = self.remote(shard).known();
        !known.is_down() && known.former.is_none_or(|it| it.term <= recorded.term)
    }

    /// Whether shard 0 has a leader that records lineups, which one of 0.3.0 does not. It does not
    /// wait, so the answer may be right only at the next call.
    fn is_map_kept(&self, routes: &Routes) -> bool {
        if routes.own.shard != FIRST_SHARD {
            self.remote(FIRST_SHARD).refresh(SURVEY_PERIOD);
        }
        self.names_leader(routes, FIRST_SHARD)
    }

    /// As a leader, records the lineup of its shard, unless the map names this leader.
    fn report_lineup(&self, routes: &Routes) -> Result<(), String> {
        let own = routes.own.shard;
        if self.names_leader(routes, own) || (own != FIRST_SHARD && !self.is_map_kept(routes)) {
            return Ok(());
        }
        let description = self.description();
        let places = description.places();
        // The map may mean other nodes by now.
        match routes.map.shards.get(&own).filter(|it| it.nodes.iter().any(|node| places.contains(node))) {
            Some(listed) => self.record(&routes.map, &[(own, listed.nodes.clone(), description.lineup())]),
            None => Ok(()),
        }
    }

    /// As the leader of shard 0, records the members and lineups that have changed.
    fn survey_lineups(&self, map: &Map) -> Result<(), String> {
        let mut changes = Vec::new();
        for (id, description) in self.describe_all(map, AGE) {
            let listed = &map.shards[&id];
            let (nodes, lineup) = match description {
                Some(it) if it.leader == Some(it.node) && !it.places().is_empty() => {
                    (it.places(), it.lineup())
                }
                _ => (listed.nodes.clone(), listed.lineup.clone().silent()),
            };
            if nodes != listed.nodes || lineup != listed.lineup {
                changes.push((id, nodes, lineup));
            }
        }
        if changes.is_empty() { Ok(()) } else { self.record(map, &changes) }
    }

    /// Sets the peer ports and lineups of shards, except where they have changed since `seen`.
    fn record(&self, seen: &Map, changes: &[(ShardId, Vec<String>, Lineup)]) -> Result<(), String> {
        let change = |map: &mut Map| {
            for (id, nodes, lineup) in changes {
                let seen = &seen.shards[id];
                let shard = map.shards.get_mut(id);
                if let Some(shard) = shard.filter(|it| it.nodes == seen.nodes && it.lineup == seen.lineup) {
                    shard.nodes.clone_from(nodes);
                    shard.lineup.clone_from(lineup);
                }
            }
            Ok(())
        };
        self.with_shards(|shards| shards.change_map(change)).map(drop)
    }
}

/// Records members and leaders in the map while this node leads a shard, until it stops.
/// A map that has gone back is left alone: changes would make it look newer than its copies.
pub(in crate::node) fn record_members(node: &Arc<Node>) {
    let mut next_survey = time::now();
    while !node.is_stopping() {
        let Some(routes) = node.group.store.routes() else {
            node.group.stop.tick(SURVEY_PERIOD / 2);
            continue;
        };
        let leads = node.group.leads() && routes.own.is_active() && node.group.permits.is_newest(&routes.map);
        let reported = if leads { node.report_lineup(&routes) } else { Ok(()) };
        node.group.failures.note(Job::ShardLineup, &reported);
        if time::now() >= next_survey {
            let surveys = leads && routes.own.shard == FIRST_SHARD;
            let surveyed = if surveys { node.survey_lineups(&routes.map) } else { Ok(()) };
            // The survey is a second instance of the job.
            node.group.failures.set_for(Job::ShardLineup, 1, surveyed.err());
            next_survey = time::now() + if surveys { SURVEY_PERIOD } else { Duration::ZERO };
        }
        node.group.stop.tick(REPORT_PERIOD);
    }
}
