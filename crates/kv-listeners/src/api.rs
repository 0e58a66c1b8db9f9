//! `NodeApi`: the one interface between the listeners for Redis and HTTP and their node.
//!
//! No method waits, unless it says so or has a deadline.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_config::Settings;
use kv_node::auth::users::Auth;
use kv_node::changes::ChangeFeed;
use kv_node::forward::reads::LocalReads;
use kv_node::group::cross_slot::CrossSlotCounters;
use kv_node::group::{Answer, Answers, Forwarding, MemoryLimit, RequestOptions, RollCalls, Sockets};
use kv_node::shards::Port;
use kv_node::status::RedisReplicas;
use kv_process::net::stream::Stream;

use kv_protocol::command::{DatabaseCounts, Error, Health, Member, NodeStatus, Program, ReadMode};
use kv_protocol::slots::{ReplicaSet, Routes, ShardId};
use kv_protocol::wire::proto::{ClientsResponse, RelayRequest, RelayResponse};
use kv_protocol::wire::shards::Description;
use kv_store::keyspace::apply_events::ApplyEvent;
use kv_store::keyspace::{Pin, Store};
use kv_values::budget::Budget;
use raft_core::core::NodeId;
use raft_core::replica::Loading;

/// Why another node has not answered a question about its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// The node has failed to do what the question asks, or its release does not know the question.
    Refused,
    /// Its leader reports it as down, so it is not asked.
    Down,
    /// It has not answered in time.
    Unreachable,
}

/// A node as its listeners see it. It dereferences to the calls of [`Serve`].
pub struct NodeApi {
    runner: Box<dyn Run>,
    serve: Box<dyn Serve>,
}

/// All calls to a node, except the execution of commands.
pub trait Serve: Administer + Status + Cluster + Send + Sync {}

/// Executes the commands of clients.
pub trait Run: Send + Sync {
    /// Executes the first programs of a batch in order, at least one. The others are not started.
    /// After a [transient](Error::is_transient) error, all that follow are answered as skipped.
    fn run(&self, programs: &[Program], options: &RequestOptions, port: Port) -> Answers;
}

/// Keeps the users and the settings.
pub trait Administer {
    /// The users that clients have made, as `View::users` gives
    /// them. `None` if they have made none.
    fn users(&self) -> Option<Bytes>;

    /// Whether [`Administer::users`] has every change that was acknowledged before the node
    /// started, or last lost touch with its leader.
    fn knows_users(&self) -> bool;

    /// Whether requests are sent on to the leader. If not, clients are sent there.
    fn forwards(&self) -> bool;

    /// The value that `CONFIG SET` has given a setting on all nodes, or else that of the
    /// configuration file.
    fn setting(&self, name: &str) -> Option<i64>;

    /// Changes settings on all nodes, all of them or none.
    ///
    /// # Errors
    /// Fails for the same reasons as a write.
    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<(), Error>;

    /// The error for each command that a client queues in a transaction now, if there is one.
    fn refusal_to_queue(&self) -> Option<&'static str>;
}

/// Reports on the node, for `INFO` and the HTTP pages.
pub trait Status {
    /// The role, the indices and the counts of the node.
    fn status(&self) -> NodeStatus;

    /// As [`Status::status`], but it may lack the activity, which takes most of the time.
    fn brief_status(&self) -> NodeStatus;

    /// What is unsafe about the configuration, for people.
    fn warnings(&self) -> Vec<String>;

    /// The names of the background jobs that keep failing, each with its last error.
    fn failing_jobs(&self) -> BTreeMap<&'static str, String>;

    /// Which members are up, without waiting for anything.
    fn health(&self) -> Health;

    /// The states of all members, this node first.
    fn member_states(&self) -> Vec<NodeStatus>;

    /// The counts of each database, the first one first, without waiting for anything.
    fn databases(&self) -> Vec<DatabaseCounts>;

    /// All shards, as `kvctl shard list --json` prints them. `None` if the cluster has none.
    fn shards(&self) -> Option<serde_json::Value>;

    /// Scripts that `EVALSHA` finds.
    fn remembered_scripts(&self) -> usize;

    /// Keys that were removed because they had expired, since the start.
    fn ended_keys(&self) -> u64;

    /// Appends metrics in the Prometheus text format.
    fn metrics(&self, out: &mut String);

    /// Whether the node can serve clients now; if not, why.
    ///
    /// # Errors
    /// Returns the reason as text for people.
    fn ready(&self) -> Result<(), String>;
}

/// The node as a member of its cluster: its Raft group, its store and the other nodes.
pub trait Cluster {
    fn change_feed(&self) -> &ChangeFeed;

    /// Whether this node is a witness.
    fn is_witness(&self) -> bool;

    /// The members that are witnesses. [`NodeStatus::members`] has the others.
    fn witnesses(&self) -> Vec<Member>;

    /// The data that the node waits for.
    fn shortage(&self) -> kv_node::members::Shortage;

    fn id(&self) -> NodeId;

    /// The ID of the cluster, or 0 until the node has recovered.
    fn cluster_id(&self) -> u64;

    /// The state that this node has applied, and its events.
    fn store(&self) -> &Store;

    fn current_budget(&self) -> &Arc<Budget>;

    fn memory(&self) -> &MemoryLimit;

    fn leads(&self) -> bool;

    /// Holds the writes of all callers until `until`, whenever this node leads. Returns whether it
    /// leads, and has applied the earlier writes by `deadline`.
    fn pause_writes(&self, until: Instant, deadline: Instant) -> bool;

    /// Records in the log that a pause of `length` begins, or without one that the pause ends.
    ///
    /// # Errors
    /// A shard may not have the record.
    fn record_pause(&self, length: Option<Duration>, holds_all: bool, deadline: Instant)
    -> Result<(), Error>;

    /// Whether this node has applied what its shard had committed at the node's start.
    fn is_caught_up(&self) -> bool;

    /// What is left of the recorded pause, if that holds reads, too.
    fn recorded_pause_of_all(&self) -> Duration;

    /// Ends [`Cluster::pause_writes`].
    fn end_pause(&self);

    /// Whether the node sends its clients away, before it stops.
    fn is_draining(&self) -> bool;

    /// If this node leads, transfers the leadership to any voter, and waits for that.
    fn step_aside(&self);

    /// The longest round trip to a member.
    fn round_trip(&self) -> Duration;

    /// How far a current log may be behind the log of the leader.
    fn max_lag(&self) -> Duration;

    fn loading(&self) -> Option<Loading>;

    /// See [`Group::lacks_shared_keys`](kv_node::group::Group::lacks_shared_keys).
    fn lacks_shared_keys(&self) -> bool;

    /// See [`Group::knew_users`](kv_node::group::Group::knew_users).
    fn knew_users(&self) -> bool;

    /// Notes that [`Administer::users`] are those that the leader had at `as_of`.
    fn confirm_users(&self, as_of: Instant);

    fn roll_calls(&self) -> &RollCalls;

    /// Whether the process has just resumed after a freeze.
    fn was_frozen(&self) -> bool;

    /// If a script has run for `least` or longer: whether it is a function.
    fn slow_script(&self, least: Duration) -> Option<bool>;

    fn blocked_sockets(&self) -> Arc<Sockets>;

    fn redis_replicas(&self) -> &RedisReplicas;

    fn settings(&self) -> &Settings;

    fn cross_slot(&self) -> &CrossSlotCounters;

    /// The secrets of the node, and its rules for callers without a login.
    fn auth(&self) -> &Auth;

    /// The [verdict](kv_node::verdict) on the whole store. Waits for the members of all shards.
    fn verdict(&self) -> serde_json::Value;

    /// For the dashboard: the members with their health and resources. Waits for the members.
    fn dashboard_overview(&self) -> serde_json::Value;

    /// For the dashboard: requests, errors and latencies of all members in the last hour.
    fn dashboard_history(&self) -> serde_json::Value;

    fn leader(&self) -> Option<u64>;

    /// Whether it knows a leader, or a node that forwards to one.
    fn reaches_leader(&self) -> bool;

    /// Whether its log has all that the leader had [`Cluster::max_lag`] ago.
    fn has_current_log(&self) -> bool;

    /// Refuses a client whose replies come from the entries that this node applies.
    ///
    /// # Errors
    /// Fails while the node is in a [long load](kv_node::group::Group::loads_for_long).
    fn check_loaded(&self) -> Result<(), Error>;

    /// Whether commands on keys get `LOADING`: this node loads and no other serves them, or its
    /// leader reports that it cannot. It does not wait.
    fn is_starting(&self) -> bool;

    /// Returns a state with every write that was acknowledged before the call.
    fn state_now(&self, deadline: Instant) -> Result<Pin, Error>;

    /// Waits until clients may learn of the entries up to this one.
    fn announce(&self, index: u64);

    /// An index that no answer of this node has gone beyond so far.
    fn shown_index(&self) -> u64;

    /// How many members are known to have an entry on disk. A follower waits for the leader.
    fn members_with(&self, index: u64) -> usize;

    /// A sentence for people, if the node is no member of its cluster.
    fn outside(&self) -> Option<String>;

    /// Lets the node see whether a client is still there, until [`Cluster::remove_client`].
    fn add_client(&self, client: u64, stream: Stream);

    fn remove_client(&self, client: u64);

    /// The stream that [`Cluster::add_client`] was given.
    fn stream_of_client(&self, client: u64) -> Option<Stream>;

    /// Whether a client has closed its connection during a wait that began at `since`.
    fn has_client_left(&self, client: u64, since: Instant) -> bool;

    /// Asks the node with a peer port at `address` about its Redis clients.
    fn ask_about_clients(
        &self,
        address: &str,
        words: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<ClientsResponse, Silence>;

    /// Makes another member the leader.
    ///
    /// # Errors
    /// Returns the reason as text for people.
    fn move_leadership(&self, to: u64, deadline: Instant) -> Result<(), String>;

    /// Whether another member reports a shard that this node has yet to learn of. Only a node that
    /// has not caught up since its start waits for the answer.
    fn lacks_slot_map(&self) -> bool;

    /// What a shard has just said about itself. It may wait for that, unless the shard is down.
    fn describe(&self, shard: ShardId) -> Option<Arc<Description>>;

    /// The nodes of a shard, from the map. Only if the map names no leader, or cannot be current,
    /// it asks as [`Cluster::describe`] does.
    fn replica_set(&self, routes: &Routes, shard: ShardId) -> ReplicaSet;

    /// Has one shard execute a program, whatever its keys are. `None` is the node's own.
    /// It forwards also with `forward=off`: a client that waits here needs the next leader.
    fn run_in(&self, shard: Option<ShardId>, program: Program, deadline: Instant) -> Answer<Program>;

    /// Returns events of another shard, and the response that has brought them.
    fn relayed(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, ApplyEvent)>, RelayResponse), Error>;

    /// Answers the first programs from this node's state, if they only read and it is recent
    /// enough.
    fn read_local(
        &self,
        programs: &[Program],
        local: &mut LocalReads,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>>;
}

impl Deref for NodeApi {
    type Target = dyn Serve;

    fn deref(&self) -> &Self::Target {
        &*self.serve
    }
}

impl NodeApi {
    pub fn new(runner: Box<dyn Run>, serve: Box<dyn Serve>) -> Arc<NodeApi> {
        Arc::new(NodeApi { runner, serve })
    }

    /// Executes the first programs of a batch, as [`Run::run`] describes.
    #[inline]
    pub fn run(&self, programs: &[Program], options: &RequestOptions, port: Port) -> Answers {
        self.runner.run(programs, options, port)
    }

    /// The options for the requests of this node's own clients.
    pub fn options(&self, deadline: Instant, reply_bytes: usize, mode: ReadMode) -> RequestOptions {
        let forwarding = if self.forwards() { Forwarding::ThroughOthers } else { Forwarding::Off };
        RequestOptions::new(deadline, reply_bytes, mode, forwarding)
    }

    pub fn run_one(&self, program: Program, deadline: Instant) -> Answer<Program> {
        let options = self.options(deadline, usize::MAX, ReadMode::Configured);
        self.run(&[program], &options, Port::Plain).pop().expect("each program has an answer")
    }

    /// `None` in a cluster without shards.
    pub(crate) fn routes(&self) -> Option<Arc<Routes>> {
        self.store().routes()
    }
}
