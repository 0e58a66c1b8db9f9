//! The node as a member of a shard.
//!
//! - `leaders`: finds the leaders of the other shards. `remote`: the calls to them.
//! - `lineups`: the members and leaders in the map.
//! - `requests`: the requests of clerks. `backup`: one backup of all shards.
//! - `wishes`: what operators ask for and see. `joining`: the checks of a new shard.
//! - `forecast`: what a report says about the moves that are left.
//! - `auditor`: checks that each slot has one owner. `inquiries`: how nodes learn the result.
//! - `service`: `KvShards`.

mod auditor;
mod backup;
mod forecast;
mod inquiries;
mod joining;
mod leaders;
mod lineups;
mod remote;
mod requests;
mod service;
mod wishes;

use std::time::Instant;

use kv_protocol::command::{Error, Origin, Program};
use kv_protocol::slots::{Ownership, ShardId};
use kv_protocol::wire::shards::Description;

use super::Node;
use crate::api::NodeApi;
use crate::group::{Answer, Forwarding, Group, RequestOptions};
use crate::metrics::Text;
use crate::shards::{Chore, Host, KnownScripts, Port, Shards};

pub(super) use auditor::audit_shards;
pub(super) use inquiries::{Hearsay, renew_permit};
pub(super) use leaders::{Remotes, probe_shards};
pub(super) use lineups::record_members;
pub(super) use service::ShardsService;

/// A node, and how far the requests of one caller may go in its own shard.
pub(super) struct Member<'a>(pub(super) &'a Node, pub(super) Forwarding);

impl Host for Member<'_> {
    fn group(&self) -> &Group {
        &self.0.group
    }

    fn known_scripts(&self) -> &KnownScripts {
        &self.0.known_scripts
    }

    fn run_here(&self, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        let shard = self.0.group.store.routes().map_or(0, |it| identity(it.own.cluster, it.own.shard));
        let origin = Origin { shard, ..options.origin };
        self.0.execute_first(batch, RequestOptions { origin, forwarding: self.1, ..options })
    }

    fn run_there(&self, shard: ShardId, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        self.0.run_remote(shard, batch, options)
    }

    fn await_leader(&self, shard: ShardId, deadline: Instant) -> Result<(), Error> {
        self.0.await_remote_leader(shard, deadline)
    }

    fn has_client_left(&self, client: u64, since: Instant) -> bool {
        self.0.has_client_left(client, since)
    }

    fn perform_there(&self, shard: ShardId, chore: &Chore) -> Result<(), String> {
        self.0.perform_remote(shard, chore)
    }
}

/// What a node of another shard names in its calls. It is not 0.
pub(super) fn identity(cluster: u64, shard: ShardId) -> u64 {
    (cluster << 16 | u64::from(shard)) | 1 << 63
}

impl Node {
    /// Executes the first programs of a client's batch, in whichever shards have their keys.
    pub(super) fn route_programs(
        &self,
        batch: &[Program],
        options: RequestOptions,
        port: Port,
    ) -> Vec<Answer<Program>> {
        Shards(&Member(self, options.forwarding)).run(batch, options, port)
    }

    /// Calls `work` with the shards as the node's own fibers reach them.
    pub(super) fn with_shards<T>(&self, work: impl FnOnce(Shards<'_>) -> T) -> T {
        work(Shards(&Member(self, Forwarding::ThroughOthers)))
    }

    pub(super) fn description(&self) -> Description {
        Description {
            name: self.config.settings.cluster.clone(),
            port_offset: self.config.settings.later().cluster_port_offset,
            hazards: self.group.store.routes().is_none().then(|| self.hazards.summary()),
            has_password: self.has_conf_password(),
            used_memory: self.group.store.view().memory_bytes(),
            max_memory: self.group.memory_limit(),
            clock_ms: Some(self.group.clock_ms()),
            ownership: self.group.store.routes().map(|routes| Ownership::clone(&routes.own)),
            ..Description::of(self.status(), &self.health())
        }
    }

    /// How many keys of each database are of other shards.
    pub(super) fn foreign_keys(&self) -> impl Iterator<Item = u64> {
        let estimate = self.group.store.routes().and_then(|routes| routes.own.foreign);
        estimate.into_iter().flat_map(|it| self.group.store.view().foreign_keys().unwrap_or(it))
    }

    pub(super) fn write_shard(&self, text: &mut Text<'_>) {
        let Some(routes) = self.group.store.routes() else { return };
        let (load, is_moving) = (&self.group.load, routes.own.is_moving() || routes.own.foreign.is_some());
        let (slot, share) = load.busiest();
        text.gauge("kv_shard_id", "The shard of this node.", u64::from(routes.own.shard));
        text.gauge("kv_shard_slots", "Slots that the shard owns.", routes.own.slots.len());
        text.gauge("kv_shard_moving", "1 while slots move to or from the shard.", u64::from(is_moving));
        text.gauge(
            "kv_shard_breaches",
            "Known breaches of the rule that one shard serves each slot.",
            self.breaches(&routes.map).len(),
        );
        text.counter(
            "kv_shard_writes_total",
            "Writes of clients that this node executed as the leader.",
            load.writes(),
        );
        text.gauge(
            "kv_shard_busiest_slot",
            "The slot with most of the last 7,000 such writes.",
            u64::from(slot),
        );
        text.gauge("kv_shard_busiest_slot_share", "Its share of them, from 0 to 1.", share);
    }
}
