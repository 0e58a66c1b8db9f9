//! The node behind its listener for Redis clients.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kv_protocol::command::since::TYPES_SINCE;
use kv_protocol::command::{KvError, Origin, Program, ReadMode, Refusal};
use kv_protocol::slots::{Lineup, Routes, ShardId, Slots};
use kv_protocol::wire::programs::ProgramAnswer;
use kv_protocol::wire::proto::{RelayRequest, RelayResponse};
use kv_protocol::wire::shards::Description;
use kv_store::budget::Budget;
use kv_store::keyspace::notices::{Notice, Notices};

use super::Node;
use super::shards::Member;
use crate::group::Sockets;
use crate::hazards::Hazards;
use crate::resp::{Link, LocalReads, Sender};
use crate::service::{ExecuteOptions, Forwarding};
use crate::shards::{Host as _, Shards, terms_until};
use crate::stream::Stream;

impl Link for Node {
    fn node(&self) -> u64 {
        self.id.0
    }

    fn leader(&self) -> Option<u64> {
        Some(self.leader_now(self.group.replica.get()?.standing().2)?.0)
    }

    fn reaches_leader(&self) -> bool {
        Link::leader(self).is_some() || self.detour().is_some()
    }

    fn has_current_log(&self) -> bool {
        Node::has_current_log(self)
    }

    fn max_lag(&self) -> Duration {
        Node::max_lag(self)
    }

    fn ticket_base(&self) -> u64 {
        self.group.store.receipts.base()
    }

    fn sockets(&self) -> Arc<Sockets> {
        Arc::clone(&self.group.sockets)
    }

    fn cluster_name(&self) -> &str {
        &self.config.settings.cluster
    }

    fn server_name(&self) -> &str {
        &self.config.settings.later().hello_server
    }

    fn notices(&self) -> &Notices {
        &self.group.store.notices
    }

    fn announce(&self, index: u64) {
        // Without a leader there is no read under a lease.
        let _ = self.await_leader(index);
    }

    fn has_types(&self) -> bool {
        self.group.understands(TYPES_SINCE)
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

    fn evicted_keys(&self) -> u64 {
        self.group.evicted.load(Ordering::Relaxed)
    }

    fn current_budget(&self) -> &Arc<Budget> {
        self.group.current_budget()
    }

    fn round_trip(&self) -> Duration {
        self.group.round_trip()
    }

    fn slow_script(&self, least: Duration) -> Option<bool> {
        self.group.slow_script(least)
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

    fn run_as(
        &self,
        Sender { client, port, is_named }: Sender,
        programs: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<ProgramAnswer> {
        let author = if is_named { self.group.store.receipts.author(client) } else { 0 };
        let origin = Origin { author, client, ..Origin::default() };
        let options = ExecuteOptions::new(deadline, reply_bytes, mode, self.forwarding());
        self.route_programs(programs, ExecuteOptions { origin, ..options }, port)
    }

    fn routes(&self) -> Option<Arc<Routes>> {
        self.group.store.routes()
    }

    fn hazards(&self) -> &Hazards {
        &self.hazards
    }

    fn cluster_port_offset(&self) -> u16 {
        self.config.settings.later().cluster_port_offset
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
        let (member, batch, terms) =
            (Member(self, Forwarding::ThroughOthers), [program], terms_until(deadline));
        match shard {
            None => member.run_here(&batch, terms).remove(0),
            // Until the node has the map, it would take any shard for its own.
            Some(_) if self.group.store.routes().is_none() => Err(KvError::refused(Refusal::Starting)),
            Some(shard) => Shards(&member).run_in(shard, &batch, terms).remove(0),
        }
    }

    fn relayed(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, Notice)>, RelayResponse), KvError> {
        self.remote_notices(shard, request, deadline)
    }

    fn read_local(
        &self,
        programs: &[Program],
        local: &mut LocalReads,
        deadline: Instant,
        reply_bytes: usize,
    ) -> Option<Vec<ProgramAnswer>> {
        let options = ExecuteOptions::new(deadline, reply_bytes, ReadMode::Configured, self.forwarding());
        self.read_locally(programs, local, options.terms())
    }
}
