//! The node behind its listener for Redis clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_protocol::command::since::{TYPES_SINCE, USERS_SINCE};
use kv_protocol::command::stop::OUT_OF_MEMORY;
use kv_protocol::command::{
    DatabaseCounts, Error, Health, KeyPage, NodeStatus, Origin, Program, ReadMode, Refusal, Request,
};
use kv_protocol::slots::{FIRST_SHARD, Lineup, Routes, ShardId, Slots};
use kv_protocol::wire::programs::ProgramAnswer;
use kv_protocol::wire::proto::{RelayRequest, RelayResponse};
use kv_protocol::wire::shards::Description;
use kv_store::budget::Budget;
use kv_store::keyspace::RESERVED_DATABASE;
use kv_store::keyspace::notices::{Notice, Notices};
use raft_core::replica::Replica;

use super::Node;
use super::shards::Member;
use crate::api::{LocalReads, NodeApi};
use crate::config::Settings;
use crate::group::{Answer, Forwarding, Group, RequestOptions, Sockets};
use crate::hazards::Hazards;
use crate::shards::{Host as _, Port, Shards};
use crate::stream::Stream;

impl NodeApi for Node {
    fn run(&self, programs: &[Program], options: RequestOptions, port: Port) -> Vec<Answer<Program>> {
        self.route_programs(programs, options, port)
    }

    fn execute(&self, batch: &[Request], options: RequestOptions) -> Vec<Answer<Request>> {
        self.route_requests(batch, FIRST_SHARD, options)
    }

    fn scan(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error> {
        self.scan_keys(from, limit, options)
    }

    fn read_local(
        &self,
        programs: &[Program],
        local: &mut LocalReads,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>> {
        self.read_locally(programs, local, options)
    }

    fn takes_programs(&self) -> bool {
        self.group.understands(Program::SINCE)
    }

    fn users(&self) -> Option<Bytes> {
        self.group.store.view().users()
    }

    fn knows_users(&self) -> bool {
        self.group.replica.get().is_some_and(Replica::caught_up)
    }

    fn keeps_users(&self) -> Result<(), Error> {
        let is_known = self.group.version() >= USERS_SINCE;
        if is_known { Ok(()) } else { Err(self.group.refusal_for_version(USERS_SINCE)) }
    }

    fn status(&self) -> NodeStatus {
        self.status_now()
    }

    fn warnings(&self) -> Vec<String> {
        self.peer_port_warning().into_iter().map(str::to_owned).collect()
    }

    fn failing_jobs(&self) -> BTreeMap<&'static str, String> {
        self.group
            .failures
            .lasting()
            .into_iter()
            .map(|failure| (failure.job.name(), failure.reason))
            .collect()
    }

    fn health(&self) -> Health {
        self.health_now()
    }

    fn forwards(&self) -> bool {
        self.config.settings.forward
    }

    fn cluster(&self) -> Vec<NodeStatus> {
        self.overview()
    }

    fn databases(&self) -> Vec<DatabaseCounts> {
        let mut databases = self.group.store.summary().databases.to_vec();
        let last = &mut databases[usize::from(RESERVED_DATABASE)];
        last.keys = last.keys.saturating_sub(self.group.store.view().hidden_keys());
        last.ending = last.ending.saturating_sub(self.group.store.view().kept_replies());
        for (counts, foreign) in databases.iter_mut().zip(self.foreign_keys()) {
            counts.keys = counts.keys.saturating_sub(foreign);
        }
        databases
    }

    fn shards(&self) -> Option<serde_json::Value> {
        self.group.store.routes().map(|_| serde_json::json!(self.report_shards(false)))
    }

    fn remembered_scripts(&self) -> usize {
        self.group.store.view().scripts() as usize
    }

    fn ended_keys(&self) -> u64 {
        self.group.store.summary().ended_keys
    }

    fn max_memory(&self) -> Option<u64> {
        Some(self.group.memory_limit())
    }

    fn refusal_to_queue(&self) -> Option<&'static str> {
        // With shards, the transaction may be for another one.
        let is_full = self.group.is_beyond_memory() && self.group.leads();
        (is_full && self.group.store.routes().is_none()).then_some(OUT_OF_MEMORY)
    }

    fn set_max_memory(&self, bytes: u64) {
        self.group.set_own_memory_limit(bytes);
    }

    fn setting(&self, name: &str) -> Option<i64> {
        self.group.store.view().setting(name)
    }

    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<bool, Error> {
        self.store_settings(settings, deadline)
    }

    fn metrics(&self, out: &mut String) {
        self.write_metrics(out);
    }

    fn ready(&self) -> Result<(), String> {
        self.readiness()
    }

    fn raft_group(&self) -> Option<&Arc<Group>> {
        Some(&self.group)
    }

    fn settings(&self) -> Option<&Settings> {
        Some(&self.config.settings)
    }

    fn hazards(&self) -> Option<&Hazards> {
        Some(&self.hazards)
    }

    fn dashboard_overview(&self) -> Option<serde_json::Value> {
        Some(self.overview_json())
    }

    fn dashboard_history(&self) -> Option<serde_json::Value> {
        Some(self.history_json())
    }

    fn leader(&self) -> Option<u64> {
        Some(self.leader_now(self.group.replica.get()?.standing().2)?.0)
    }

    fn reaches_leader(&self) -> bool {
        self.leader().is_some() || self.detour().is_some()
    }

    fn has_current_log(&self) -> bool {
        Node::has_current_log(self)
    }

    fn announce(&self, index: u64) {
        // Without a leader there is no read under a lease.
        let _ = self.await_leader(index);
    }

    fn shown_index(&self) -> u64 {
        self.newest_shown()
    }

    fn members_with(&self, index: u64) -> usize {
        let members = if self.group.leads() {
            self.health_now().members
        } else {
            self.ask_for_health(self.group.replica.get().and_then(|it| it.standing().2)).unwrap_or_default()
        };
        members.iter().filter(|member| member.match_index >= index).count()
    }

    fn outside(&self) -> Option<String> {
        Node::outside(self)
    }

    fn add_client(&self, client: u64, stream: Stream) {
        self.clients.add(client, stream);
    }

    fn remove_client(&self, client: u64) {
        self.clients.remove(client);
    }

    fn has_client_left(&self, client: u64, since: Instant) -> bool {
        Node::has_client_left(self, client, since)
    }

    fn describe(&self, shard: ShardId) -> Option<Arc<Description>> {
        self.describe_for_client(shard)
    }

    fn lineup(&self, routes: &Routes, shard: ShardId) -> Lineup {
        self.lineup_of(routes, shard)
    }

    fn unreached_slots(&self) -> Slots {
        self.slots_of_silent_shards()
    }

    fn run_in(&self, shard: Option<ShardId>, program: Program, deadline: Instant) -> ProgramAnswer {
        let (member, batch, options) =
            (Member(self, Forwarding::ThroughOthers), [program], RequestOptions::until(deadline));
        match shard {
            None => member.run_here(&batch, options).remove(0),
            // Until the node has the map, it would take any shard for its own.
            Some(_) if self.group.store.routes().is_none() => Err(Error::refused(Refusal::Starting)),
            Some(shard) => Shards(&member).run_in(shard, &batch, options).remove(0),
        }
    }

    fn relayed(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, Notice)>, RelayResponse), Error> {
        self.remote_notices(shard, request, deadline)
    }
}
