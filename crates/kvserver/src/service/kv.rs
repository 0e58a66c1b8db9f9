//! `KvService`: what the services for clerks and for forwarding nodes share.

use std::fmt;
use std::sync::Arc;

use fiber_runtime::time;
use kv_admin::dashboard::journal::Journal;
use kv_admin::members::MemberChanges;
use kv_config::Config;
use kv_listeners::resp::lifecycle::Lifecycle;
use kv_node::auth::users::Auth;
use kv_node::forward::barrier::ReadBarrier;
use kv_node::forward::batch::Routed;
use kv_node::forward::dispatcher::Dispatcher;
use kv_node::forward::forwarder::Forwarder;
use kv_node::forward::leaders::{LeaderCache, identity};
use kv_node::group::cross_slot::CrossSlotCounters;
use kv_node::group::{Answer, Forwarding, Group, RequestOptions};
use kv_node::peers::connections::{Peers, peer};
use kv_node::peers::health::FailureDetector;
use kv_node::peers::view::MemberView;
use kv_node::shards::Shards;
use kv_node::shards::clerks::ClerkRouter;
use kv_node::status::StatusReporter;
use kv_node::topology::backup::Dumper;
use kv_process::metrics::clerks::ClerkMetrics;
use kv_protocol::command::backend::Capacity;
use kv_protocol::command::{Error, Program, Refusal, Request};
use kv_protocol::slots::{Ownership, ShardId};
use kv_protocol::wire::ticks::TickClock;
use kv_store::redis::Route;

/// Serves the services of `kv.proto` for a node.
#[derive(Clone)]
pub(crate) struct KvService {
    pub(crate) config: Arc<Config>,
    pub(crate) clerk_metrics: Arc<ClerkMetrics>,
    pub(crate) cross_slot: Arc<CrossSlotCounters>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) group: Arc<Group>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) members: Arc<MemberView>,
    pub(crate) detector: Arc<FailureDetector>,
    pub(crate) leaders: Arc<LeaderCache>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) barrier: Arc<ReadBarrier>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) clerks: Arc<ClerkRouter>,
    pub(crate) auth: Arc<Auth>,
    pub(crate) dumper: Arc<Dumper>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) reporter: Arc<StatusReporter>,
    pub(crate) changes: Arc<MemberChanges>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) tick_clock: Arc<TickClock>,
}

impl KvService {
    /// Where the known leader of a shard listens for clerks, by default that of the node's own.
    /// Empty if none is known.
    pub(super) fn leader_text(&self, shard: Option<ShardId>) -> String {
        let address = match shard.zip(self.group.store.routes()) {
            Some((shard, routes)) if shard != routes.own.shard => {
                let leader =
                    self.leaders.remote_leader(shard).filter(|_| routes.map.shards.contains_key(&shard));
                leader.and_then(|leader| peer(&self.peers.channel_to(&leader)))
            }
            _ => self.members.leader_address(),
        };
        address.map(|address| address.to_string()).unwrap_or_default()
    }

    /// Whether the identity `meant`, which another shard has sent, names this shard.
    pub(super) fn is_shard(&self, meant: u64) -> bool {
        self.group.store.routes().is_some_and(|it| identity(it.own.cluster, it.own.shard) == meant)
    }

    /// The status with the vitals, and the limits that an import must keep to, as JSON.
    pub(super) fn status_text(&self) -> String {
        let capacity = Capacity::new(
            self.config.settings.limits(),
            self.group.memory.limit(),
            self.journal.cluster_time_ms(),
        );
        let mut json = serde_json::json!(self.reporter.full_status());
        json["capacity"] = serde_json::json!(capacity);
        json["vitals"] = serde_json::json!(self.reporter.vitals_now());
        let cluster = self.group.replica.get().map(|replica| replica.cluster()).filter(|id| *id != 0);
        json["cluster_id"] = cluster.map(|id| format!("{id:016x}")).into();
        json.to_string()
    }

    /// Executes the first requests of a clerk's batch. `sessions` is the shard that has its
    /// sessions.
    pub(super) fn route_counted(
        &self,
        batch: &[Request],
        sessions: ShardId,
        options: RequestOptions,
    ) -> Vec<Answer<Request>> {
        self.measured(batch, options.forwarding, || self.clerks.route_requests(batch, sessions, options))
    }

    /// Executes the first programs of a clerk's batch, in whichever shards have their keys.
    pub(super) fn route_programs(&self, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        self.measured(batch, options.forwarding, || self.shards.run_for_clerk(batch, &options).into_vec())
    }

    /// Executes the first programs of another node's batch in this shard.
    pub(super) fn execute_programs(
        &self,
        batch: &[Program],
        options: RequestOptions,
    ) -> Vec<Answer<Program>> {
        if options.origin.shard != 0 || self.group.store.routes().is_none() {
            return self.execute_for_node(batch, options);
        }
        // The caller does not know about shards yet. Its programs for more than one slot must wait
        // until it does.
        let is_for_one = |program: &&Program| matches!(Route::of(program, true), Route::Any | Route::Slot(_));
        match batch.iter().take_while(is_for_one).count() {
            0 => vec![Err(Error::Migrating { slot: 0 })],
            count => self.execute_for_node(&batch[..count], options),
        }
    }

    /// Executes requests from the peer port. Counts them in the metrics, unless the node of their
    /// client has already done so.
    fn measured<T: Routed>(
        &self,
        batch: &[T],
        forwarding: Forwarding,
        execute: impl FnOnce() -> Vec<Answer<T>>,
    ) -> Vec<Answer<T>> {
        if self.config.settings.forward && matches!(forwarding, Forwarding::Off) {
            return execute();
        }
        let start = time::now();
        let ClerkMetrics { duration, errors } = &*self.clerk_metrics;
        let answers = execute();
        duration.observe_many(time::now().saturating_duration_since(start), answers.len() as u64);
        // These errors are no failures: the Rust client then goes to the slot's owner, or deletes
        // slot by slot.
        let is_proxied =
            |error: &Error| matches!(error, Error::Moved { .. } | Error::Migrating { .. } | Error::CrossSlot);
        let failures = answers.iter().filter_map(|it| it.as_ref().err()).filter(|error| !is_proxied(error));
        errors.add(failures.count() as u64);
        batch.iter().take(answers.len()).for_each(|operation| operation.note_cross_slot(&self.cross_slot));
        answers
    }

    /// Executes the first operations of another node, unless it means another shard.
    pub(super) fn execute_for_node<T: Routed>(&self, batch: &[T], options: RequestOptions) -> Vec<Answer<T>> {
        // If this shard is unavailable, the caller looks for another incarnation of it. A suspended
        // shard 0 still accepts changes of its map.
        let is_available = |own: &Ownership| {
            own.is_active() || (own.is_suspended() && batch.iter().all(|it| it.route() == Route::Any))
        };
        let is_meant =
            |own: &Ownership| identity(own.cluster, own.shard) == options.origin.shard && is_available(own);
        if options.origin.shard != 0 && !self.group.store.routes().is_some_and(|routes| is_meant(&routes.own))
        {
            return vec![Err(Error::refused(Refusal::NotLeader))];
        }
        self.dispatcher.execute_first(batch, options)
    }
}

impl fmt::Debug for KvService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvService").field("node", &self.group.id()).finish()
    }
}
