//! `Api` passes each call of the listeners to the part of the node that answers it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::{CallError, Code};
use fiber_runtime::time;
use kv_admin::dashboard::Dashboard;
use kv_admin::members::MemberChanges;
use kv_admin::resharding::Resharder;
use kv_admin::settings::StoredSettings;
use kv_config::{Config, Settings};
use kv_listeners::api::{Administer, Cluster, Run, Serve, Silence, Status};
use kv_listeners::resp::lifecycle::Lifecycle;
use kv_node::auth::users::Auth;
use kv_node::changes::ChangeFeed;
use kv_node::forward::barrier::ReadBarrier;
use kv_node::forward::clients::Clients;
use kv_node::forward::dispatcher::Dispatcher;
use kv_node::forward::forwarder::Forwarder;
use kv_node::forward::reads::{FollowerReads, LocalReads};

use kv_node::group::cross_slot::CrossSlotCounters;
use kv_node::group::{Answer, Answers, Group, MemoryLimit, RequestOptions, RollCalls, Sockets};
use kv_node::peers::connections::Peers;
use kv_node::peers::health::FailureDetector;
use kv_node::peers::view::MemberView;

use kv_node::shards::{Port, Shards};
use kv_node::status::{RedisReplicas, StatusReporter};
use kv_node::topology::replica_sets::Topology;
use kv_process::net::stream::Stream;

use kv_protocol::command::stop::OUT_OF_MEMORY;
use kv_protocol::command::{DatabaseCounts, Error, Health, Member, NodeStatus, Program, Refusal};
use kv_protocol::slots::{ReplicaSet, Routes, ShardId};
use kv_protocol::wire::programs::ProgramAnswer;
use kv_protocol::wire::proto::{
    ClientsRequest, ClientsResponse, KvClientsClient, RelayRequest, RelayResponse, TransferRequest,
};
use kv_protocol::wire::shards::Description;
use kv_store::keyspace::apply_events::ApplyEvent;
use kv_store::keyspace::{Pin, Store};
use kv_store::redis::blocking::PRESENCE;
use kv_values::budget::Budget;
use raft_core::core::NodeId;
use raft_core::replica::Loading;

#[derive(Clone)]
pub(crate) struct Api {
    pub(super) config: Arc<Config>,
    pub(super) cross_slot: Arc<CrossSlotCounters>,
    pub(super) peers: Arc<Peers>,
    pub(super) group: Arc<Group>,
    pub(super) shards: Arc<Shards>,
    pub(super) clients: Arc<Clients>,
    pub(super) members: Arc<MemberView>,
    pub(super) detector: Arc<FailureDetector>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) reads: Arc<FollowerReads>,
    pub(super) barrier: Arc<ReadBarrier>,
    pub(super) dispatcher: Arc<Dispatcher>,

    pub(super) auth: Arc<Auth>,
    pub(super) topology: Arc<Topology>,
    pub(super) resharder: Arc<Resharder>,
    pub(super) reporter: Arc<StatusReporter>,
    pub(super) dashboard: Arc<Dashboard>,
    pub(super) changes: Arc<MemberChanges>,
    pub(super) feed: Arc<ChangeFeed>,
    pub(super) stored_settings: Arc<StoredSettings>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

impl Serve for Api {}

impl Run for Api {
    fn run(&self, programs: &[Program], options: &RequestOptions, port: Port) -> Answers {
        if let Err(error) = self.stored_settings.await_edits(options.deadline) {
            return programs.iter().map(|_| Err(error.clone())).collect();
        }
        self.shards.run(programs, options, port)
    }
}

impl Administer for Api {
    fn users(&self) -> Option<Bytes> {
        self.group.store.view().users()
    }

    fn knows_users(&self) -> bool {
        self.group.knows_users() && !self.auth.doubts_shared_users()
    }

    fn forwards(&self) -> bool {
        self.config.settings.forward
    }

    fn refusal_to_queue(&self) -> Option<&'static str> {
        // With shards, the transaction may be for another shard, whose memory need not be full.
        let is_full = self.group.memory.is_full(|| self.group.stamp()) && self.group.leads();
        (is_full && self.group.store.routes().is_none()).then_some(OUT_OF_MEMORY)
    }

    fn setting(&self, name: &str) -> Option<i64> {
        self.group.setting(name)
    }

    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<(), Error> {
        self.stored_settings.store_settings(settings, deadline)
    }
}

impl Status for Api {
    fn databases(&self) -> Vec<DatabaseCounts> {
        self.group.databases()
    }

    fn status(&self) -> NodeStatus {
        self.reporter.status_now()
    }

    fn brief_status(&self) -> NodeStatus {
        // Redis clients get this status, and must not be sent to a witness.
        let mut status = self.reporter.status_without_activity();
        status.leader_id = status.leader_id.filter(|_| self.members.known_leader().is_some());
        status
    }

    fn warnings(&self) -> Vec<String> {
        self.auth.configured_secret().warning().into_iter().map(str::to_owned).collect()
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
        self.detector.health_now()
    }

    fn member_states(&self) -> Vec<NodeStatus> {
        self.reporter.overview().into_iter().map(|status| status.node).collect()
    }

    fn shards(&self) -> Option<serde_json::Value> {
        self.group.store.routes().map(|_| serde_json::json!(self.resharder.report_shards(false)))
    }

    fn remembered_scripts(&self) -> usize {
        self.group.store.view().hidden().scripts as usize
    }

    fn ended_keys(&self) -> u64 {
        self.group.store.summary().ended_keys
    }

    fn metrics(&self, out: &mut String) {
        self.reporter.write_metrics(out);
    }

    fn ready(&self) -> Result<(), String> {
        if self.group.is_draining() {
            return Err("node is stopping".to_owned());
        }
        self.auth.check_lockout()?;
        self.reporter.readiness()?;
        self.stored_settings.check_edits()?;
        if !self.group.config.is_witness && self.auth.may_lack_shared_users() {
            return Err("shard 0 has not confirmed the users of this shard yet".to_owned());
        }
        if self.auth.has_new_password() {
            return Err("the changed password of the configuration is not in force yet".to_owned());
        }
        if self.lifecycle.is_loading() {
            Err("loading: it imports the files of Redis".to_owned())
        } else {
            Ok(())
        }
    }
}

impl Cluster for Api {
    fn id(&self) -> NodeId {
        self.group.id()
    }

    fn cluster_id(&self) -> u64 {
        self.group.replica.get().map_or(0, |replica| replica.cluster())
    }

    fn store(&self) -> &Store {
        &self.group.store
    }

    fn current_budget(&self) -> &Arc<Budget> {
        self.group.current_budget()
    }

    fn memory(&self) -> &MemoryLimit {
        &self.group.memory
    }

    fn leads(&self) -> bool {
        self.group.leads()
    }

    fn is_draining(&self) -> bool {
        self.group.is_draining()
    }

    fn step_aside(&self) {
        self.group.transfer_leadership(&[]);
    }

    fn round_trip(&self) -> Duration {
        self.group.round_trip()
    }

    fn max_lag(&self) -> Duration {
        self.group.max_lag()
    }

    fn loading(&self) -> Option<Loading> {
        self.group.loading.get()
    }

    fn lacks_shared_keys(&self) -> bool {
        self.group.lacks_shared_keys()
    }

    fn knew_users(&self) -> bool {
        self.group.knew_users() && !self.auth.may_lack_shared_users() && !self.stored_settings.has_edits()
    }

    fn confirm_users(&self, as_of: Instant) {
        self.group.confirm_users(as_of);
    }

    fn roll_calls(&self) -> &RollCalls {
        &self.group.roll_calls
    }

    fn was_frozen(&self) -> bool {
        self.group.freezes.is_recent(time::recent())
    }

    fn slow_script(&self, least: Duration) -> Option<bool> {
        self.group.slow_script(least)
    }

    fn blocked_sockets(&self) -> Arc<Sockets> {
        Arc::clone(&self.group.sockets)
    }

    fn redis_replicas(&self) -> &RedisReplicas {
        &self.reporter.reported.redis_replicas
    }

    fn check_loaded(&self) -> Result<(), Error> {
        if self.group.loads_for_long() { Err(Error::refused(Refusal::Starting)) } else { Ok(()) }
    }

    fn is_starting(&self) -> bool {
        self.forwarder.is_starting() || self.detector.hindered_leader().is_some()
    }

    fn read_local(
        &self,
        programs: &[Program],
        local: &mut LocalReads,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>> {
        self.reads.read_locally(programs, local, options)
    }

    fn settings(&self) -> &Settings {
        &self.config.settings
    }

    fn cross_slot(&self) -> &CrossSlotCounters {
        &self.cross_slot
    }

    fn auth(&self) -> &Auth {
        &self.auth
    }

    fn verdict(&self) -> serde_json::Value {
        self.dashboard.verdict_json()
    }

    fn dashboard_overview(&self) -> serde_json::Value {
        self.dashboard.overview_json()
    }

    fn dashboard_history(&self) -> serde_json::Value {
        self.dashboard.history_json()
    }

    fn change_feed(&self) -> &ChangeFeed {
        &self.feed
    }

    fn is_witness(&self) -> bool {
        self.group.config.is_witness
    }

    fn witnesses(&self) -> Vec<Member> {
        self.members.witnesses_now()
    }

    fn shortage(&self) -> kv_node::members::Shortage {
        self.reporter.shortage()
    }

    fn leader(&self) -> Option<u64> {
        Some(self.members.known_leader()?.0)
    }

    fn reaches_leader(&self) -> bool {
        self.leader().is_some() || self.members.proxy().is_some()
    }

    fn has_current_log(&self) -> bool {
        self.detector.has_current_log()
    }

    fn state_now(&self, deadline: Instant) -> Result<Pin, Error> {
        self.barrier.await_state(deadline)
    }

    fn announce(&self, index: u64) {
        // The error can be ignored: without a leader, no node serves a lease read.
        let _ = self.barrier.await_leader(index);
    }

    fn shown_index(&self) -> u64 {
        self.forwarder.newest_shown()
    }

    fn members_with(&self, index: u64) -> usize {
        let members = if self.group.leads() {
            self.detector.health_now().members
        } else {
            self.detector
                .ask_for_health(self.group.replica.get().and_then(|it| it.standing().2))
                .unwrap_or_default()
        };
        members.iter().filter(|member| member.match_index >= index).count()
    }

    fn outside(&self) -> Option<String> {
        self.members.outside()
    }

    fn add_client(&self, client: u64, stream: Stream) {
        self.clients.add(client, stream);
    }

    fn remove_client(&self, client: u64) {
        self.clients.remove(client);
    }

    fn stream_of_client(&self, client: u64) -> Option<Stream> {
        self.clients.stream(client)
    }

    fn pause_writes(&self, until: Instant, deadline: Instant) -> bool {
        self.group.pause_writes(until, deadline).is_ok()
    }

    fn record_pause(
        &self,
        length: Option<Duration>,
        holds_all: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        let marks = self.group.pause_marks(length, holds_all);
        marks.map_or(Ok(()), |marks| self.stored_settings.store_settings(&marks, deadline))
    }

    fn is_caught_up(&self) -> bool {
        self.group.is_caught_up()
    }

    fn recorded_pause_of_all(&self) -> Duration {
        self.group.marked_pause_of_all()
    }

    fn end_pause(&self) {
        self.group.end_pause();
    }

    fn has_client_left(&self, client: u64, since: Instant) -> bool {
        self.clients.has_left(client, since)
    }

    fn ask_about_clients(
        &self,
        address: &str,
        words: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<ClientsResponse, Silence> {
        let channel = self.peers.counted(self.peers.pooled_channel(address).ok_or(Silence::Unreachable)?);
        KvClientsClient::new(channel).ask(&ClientsRequest { words }, deadline).map_err(|error| match error {
            CallError::Remote(status) if status.code() == Code::InvalidArgument => Silence::Refused,
            _ => Silence::Unreachable,
        })
    }

    fn move_leadership(&self, to: u64, deadline: Instant) -> Result<(), String> {
        let request = TransferRequest { to, no_forward: false };
        self.changes.move_leadership(&request, deadline).map_err(|status| status.message().to_owned())
    }

    fn lacks_slot_map(&self) -> bool {
        self.topology.lacks_slot_map()
    }

    fn describe(&self, shard: ShardId) -> Option<Arc<Description>> {
        self.topology.describe_for_client(shard)
    }

    fn replica_set(&self, routes: &Routes, shard: ShardId) -> ReplicaSet {
        self.topology.replica_set_of(routes, shard)
    }

    fn run_in(&self, shard: Option<ShardId>, program: Program, deadline: Instant) -> ProgramAnswer {
        // A report of subscribers must not share a job with a command that waits for this report.
        let may_share = program.calls().iter().all(|call| call.words[0] != PRESENCE);
        let options = RequestOptions { may_share, ..RequestOptions::until(deadline) };
        match shard {
            None => self.shards.run_here(program, options),
            // Until the node has the slot map, it cannot distinguish its own shard from the others.
            Some(_) if self.group.store.routes().is_none() => Err(Error::refused(Refusal::Starting)),
            Some(shard) => self.shards.run_in(shard, &[program], options).remove(0),
        }
    }

    fn relayed(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, ApplyEvent)>, RelayResponse), Error> {
        self.dispatcher.remote_events(shard, request, deadline)
    }
}
