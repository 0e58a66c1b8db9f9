//! The node behind the services of its peer port.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Status;
use fiber_runtime::time;
use kv_protocol::command::backend::Capacity;
use kv_protocol::command::{Error, KeyPage, Program, Refusal, Request};
use kv_protocol::slots::{Elsewhere, Ownership, ShardId};
use kv_protocol::wire::Extent;
use kv_protocol::wire::proto::{self, ChangeMemberRequest, MemberEntry, TransferRequest};
use kv_store::acl::Directory;
use kv_store::keyspace::Pin;
use kv_store::keyspace::dump::Parts;
use kv_store::redis::{CROSS_SLOT, Route};
use raft_core::core::NodeId;

use super::Node;
use super::names::peer;
use super::routes::Routed;
use super::shards::identity;
use crate::config::ClusterSecret;
use crate::group::{Answer, Forwarding, Group, RequestOptions};
use crate::metrics::{Counter, Histogram, Registry};
use crate::peers::ticks::TickClock;
use crate::service::{Host, KvService};
use crate::shards::Port;
use crate::traces::Traces;

impl KvService {
    /// The service of `node`, to be given to a server.
    pub fn new(node: Arc<Node>) -> proto::KvServer<KvService> {
        proto::KvServer::new(KvService { node })
    }

    /// The service that gives other nodes pages of keys, to be given to the same server.
    pub fn scans(node: Arc<Node>) -> proto::KvScanServer<KvService> {
        proto::KvScanServer::new(KvService { node })
    }

    /// The service of `node` for answers of any size, to be given to the same server.
    pub fn streams(node: Arc<Node>) -> proto::KvStreamServer<KvService> {
        proto::KvStreamServer::new(KvService { node })
    }

    /// The service of `node` for backups, to be given to the same server.
    pub fn backups(node: Arc<Node>) -> proto::KvBackupServer<KvService> {
        proto::KvBackupServer::new(KvService { node })
    }

    /// The service of `node` for watches, to be given to the same server.
    pub fn watches(node: Arc<Node>) -> proto::KvWatchServer<KvService> {
        proto::KvWatchServer::new(KvService { node })
    }

    /// The service of `node` for programs, to be given to the same server.
    pub fn programs(node: Arc<Node>) -> proto::KvProgramServer<KvService> {
        proto::KvProgramServer::new(KvService { node })
    }

    /// The service that reports which members are up, to be given to the same server.
    pub fn health(node: Arc<Node>) -> proto::KvHealthServer<KvService> {
        proto::KvHealthServer::new(KvService { node })
    }

    /// The service for operators, to be given to the same server.
    pub fn members(node: Arc<Node>) -> proto::KvMembersServer<KvService> {
        proto::KvMembersServer::new(KvService { node })
    }
}

/// The requests of `kvctl` and of the Rust client.
pub(super) struct ClerkMetrics {
    pub(super) duration: Arc<Histogram>,
    pub(super) errors: Arc<Counter>,
}

impl ClerkMetrics {
    pub(super) fn new(registry: &Registry) -> ClerkMetrics {
        let help = "Latency of the requests of clients of the peer port.";
        let duration = registry.histogram("kv_clerk_request_duration_seconds", help, &[]);
        let help = "Requests of clients of the peer port that failed.";
        ClerkMetrics { duration, errors: registry.counter("kv_clerk_request_errors_total", help, &[]) }
    }
}

impl Node {
    /// Executes requests from the peer port, and counts them unless the node of their client has.
    fn counted<T: Routed>(
        &self,
        batch: &[T],
        forwarding: Forwarding,
        execute: impl FnOnce() -> Vec<Answer<T>>,
    ) -> Vec<Answer<T>> {
        if self.config.settings.forward && matches!(forwarding, Forwarding::Off) {
            return execute();
        }
        let (start, ClerkMetrics { duration, errors }) = (time::now(), &self.clerk_metrics);
        let answers = execute();
        duration.observe_many(time::now().saturating_duration_since(start), answers.len() as u64);
        // After these two, a clerk goes to the owner, or deletes slot by slot.
        let is_detour =
            |error: &Error| matches!(error, Error::Moved { .. } | Error::Migrating { .. } | Error::CrossSlot);
        let failures = answers.iter().filter_map(|it| it.as_ref().err()).filter(|error| !is_detour(error));
        errors.add(failures.count() as u64);
        batch.iter().take(answers.len()).for_each(|operation| operation.note_hazard(&self.hazards));
        answers
    }

    /// Executes the first operations of another node, unless it means another shard.
    fn execute_for_node<T: Routed>(&self, batch: &[T], options: RequestOptions) -> Vec<Answer<T>> {
        // The caller looks for another incarnation. A suspended shard 0 still changes its map.
        let is_available = |own: &Ownership| {
            own.is_active() || (own.is_suspended() && batch.iter().all(|it| it.route() == Route::Any))
        };
        let is_meant =
            |own: &Ownership| identity(own.cluster, own.shard) == options.origin.shard && is_available(own);
        if options.origin.shard != 0 && !self.group.store.routes().is_some_and(|routes| is_meant(&routes.own))
        {
            return vec![Err(Error::refused(Refusal::NotLeader))];
        }
        self.execute_first(batch, options)
    }
}

impl Host for Node {
    fn group(&self) -> &Group {
        &self.group
    }

    fn tick_clock(&self) -> &TickClock {
        &self.tick_clock
    }

    fn traces(&self) -> Option<&Traces> {
        self.traces.get()
    }

    fn reply_bytes(&self) -> usize {
        Node::reply_bytes(self)
    }

    fn leader_text(&self, shard: Option<ShardId>) -> String {
        let address = match shard.zip(self.group.store.routes()) {
            Some((shard, routes)) if shard != routes.own.shard => {
                let leader = self.remote_leader(shard).filter(|_| routes.map.shards.contains_key(&shard));
                leader.and_then(|leader| peer(&self.pool.channel_to(&leader)))
            }
            _ => self.leader_address(),
        };
        address.map(|address| address.to_string()).unwrap_or_default()
    }

    fn is_shard(&self, meant: u64) -> bool {
        self.group.store.routes().is_some_and(|it| identity(it.own.cluster, it.own.shard) == meant)
    }

    fn status_text(&self) -> String {
        let capacity =
            Capacity::new(self.config.settings.limits(), self.group.memory_limit(), self.cluster_time_ms());
        let mut json = serde_json::json!(self.status_now());
        json["capacity"] = serde_json::json!(capacity);
        let cluster = self.group.replica.get().map(|replica| replica.cluster()).filter(|id| *id != 0);
        json["cluster_id"] = cluster.map(|id| format!("{id:016x}")).into();
        json.to_string()
    }

    fn route_requests(
        &self,
        batch: &[Request],
        sessions: ShardId,
        options: RequestOptions,
    ) -> Vec<Answer<Request>> {
        self.counted(batch, options.forwarding, || Node::route_requests(self, batch, sessions, options))
    }

    fn execute_requests(&self, batch: &[Request], options: RequestOptions) -> Vec<Answer<Request>> {
        self.execute_for_node(batch, options)
    }

    fn execute_programs(&self, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        if options.origin.shard != 0 || self.group.store.routes().is_none() {
            return self.execute_for_node(batch, options);
        }
        // The other node takes this shard for the whole cluster. It waits until it knows better.
        let is_for_one = |program: &&Program| matches!(Route::of(program, true), Route::Any | Route::Slot(_));
        match batch.iter().take_while(is_for_one).count() {
            0 => vec![Err(Error::Migrating { slot: 0 })],
            count => self.execute_for_node(&batch[..count], options),
        }
    }

    fn route_programs(&self, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        self.counted(batch, options.forwarding, || Node::route_programs(self, batch, options, Port::Plain))
    }

    fn page(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error> {
        self.scan_keys(from, limit, options)
    }

    fn current_state(&self, deadline: Instant) -> Result<Pin, Error> {
        self.state_now(deadline)
    }

    fn dump(&self, extent: Extent, patience: Duration) -> Result<Parts, String> {
        self.dump_all(extent, patience)
    }

    fn await_visible(&self, index: u64) -> Result<(), Error> {
        self.await_leader(index)
    }

    fn secret(&self) -> &ClusterSecret {
        self.cluster_secret()
    }

    fn applied_users(&self) -> Arc<Directory> {
        self.known_users()
    }

    fn newest_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error> {
        self.current_users(deadline)
    }

    fn list_members(&self) -> Vec<MemberEntry> {
        self.member_entries()
    }

    fn change(&self, request: &ChangeMemberRequest, deadline: Instant) -> Result<(), Status> {
        self.change_member(request, deadline).map(|()| self.await_own_state(deadline))
    }

    fn transfer(&self, request: &TransferRequest, deadline: Instant) -> Result<(), Status> {
        self.move_leadership(request, deadline).map(|()| self.await_own_leader(NodeId(request.to), deadline))
    }
}
