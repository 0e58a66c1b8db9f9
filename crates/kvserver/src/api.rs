//! `NodeApi`: the one interface between the listeners for Redis and HTTP and their node.
//!
//! It is a trait because programs may put a `Backend` of their own behind these listeners. Such a
//! backend has no cluster, and keeps the default bodies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_protocol::command::since::TYPES_SINCE;
use kv_protocol::command::{
    DatabaseCounts, Error, Health, KeyPage, NodeStatus, Program, ReadMode, Refusal, Request,
};
use kv_protocol::slots::{Lineup, Routes, ShardId, Slots};
use kv_protocol::wire::proto::{ClientsResponse, RelayRequest, RelayResponse};
use kv_protocol::wire::shards::Description;
use kv_store::keyspace::Pin;
use kv_store::keyspace::apply_events::ApplyEvent;

use crate::auth::users::Admission;
use crate::conf::Settings;
use crate::forward::reads::LocalReads;
use crate::group::{Answer, Forwarding, Group, RequestOptions};
use crate::hazards::Hazards;
use crate::peers::broadcast::Heard;
use crate::shards::Port;
use crate::stream::Stream;

/// No method waits unless it says so or has a deadline.
pub(crate) trait NodeApi: Send + Sync + 'static {
    /// Executes the first programs of a batch in order, at least one. The others are not started.
    /// After a [transient](Error::is_transient) error, all that follow are answered as skipped.
    fn run(&self, programs: &[Program], options: RequestOptions, port: Port) -> Vec<Answer<Program>>;

    /// The same for the requests that 0.1.0 understands.
    fn execute(&self, batch: &[Request], options: RequestOptions) -> Vec<Answer<Request>>;

    /// Returns about `limit` keys in the order of `SCAN`, from position `from` on.
    fn scan(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error>;

    /// Whether [`NodeApi::run`] works now. It does once every node of the cluster knows programs.
    fn takes_programs(&self) -> bool;

    /// The users that clients have made, as `View::users` gives
    /// them. `None` if they have made none.
    fn users(&self) -> Option<Bytes>;

    /// Whether [`NodeApi::users`] has every change that was acknowledged before the node started.
    fn knows_users(&self) -> bool;

    /// Whether users can be changed now. They can once every node of the cluster checks their
    /// rights.
    ///
    /// # Errors
    /// The nodes that do not.
    fn keeps_users(&self) -> Result<(), Error>;

    /// Where the node stands, without waiting for anything.
    fn status(&self) -> NodeStatus;

    /// What is unsafe about the configuration, for people.
    fn warnings(&self) -> Vec<String>;

    /// The names of the background jobs that keep failing, each with its last error.
    fn failing_jobs(&self) -> BTreeMap<&'static str, String>;

    /// Which members are up, without waiting for anything.
    fn health(&self) -> Health;

    /// Whether requests are sent on to the leader. If not, clients are sent there.
    fn forwards(&self) -> bool;

    /// The states of all members, this node first.
    fn cluster(&self) -> Vec<NodeStatus>;

    /// The counts of each database, the first one first, without waiting for anything.
    fn databases(&self) -> Vec<DatabaseCounts>;

    /// All shards, as `kvctl shard list --json` prints them. `None` if the cluster has none.
    fn shards(&self) -> Option<serde_json::Value>;

    /// Scripts that `EVALSHA` finds.
    fn remembered_scripts(&self) -> usize;

    /// Keys that were removed because they had expired, since the start.
    fn ended_keys(&self) -> u64;

    /// The most bytes that keys and values may take; 0 is no limit. `None` if the limit cannot be
    /// changed while the node runs.
    fn max_memory(&self) -> Option<u64>;

    /// Changes that limit of this node until its next start. One of
    /// [`NodeApi::keep_settings`] takes precedence.
    fn set_max_memory(&self, bytes: u64);

    /// The value that `CONFIG SET` has given a setting on all nodes, or else that of the
    /// configuration file.
    fn setting(&self, name: &str) -> Option<i64>;

    /// Changes settings on all nodes, all of them or none. Returns false if they cannot be kept
    /// with the data: the caller then changes its own.
    ///
    /// # Errors
    /// As a write.
    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<bool, Error>;

    /// Why no command can be queued for a transaction now. Others may take another way.
    fn refusal_to_queue(&self) -> Option<&'static str>;

    /// Appends metrics in the Prometheus text format.
    fn metrics(&self, out: &mut String);

    /// Whether the node can serve clients now; if not, why.
    ///
    /// # Errors
    /// The reason, for people.
    fn ready(&self) -> Result<(), String>;

    /// The Raft group of the node.
    fn raft_group(&self) -> Option<&Arc<Group>> {
        None
    }

    fn settings(&self) -> Option<&Settings> {
        None
    }

    fn hazards(&self) -> Option<&Hazards> {
        None
    }

    /// Whether a browser with this name and password may see the dashboard. It may wait for the
    /// leader.
    fn admit_browser(&self, _login: Option<(&[u8], &[u8])>) -> Admission {
        Admission::Admitted
    }

    /// The [verdict](crate::verdict) on the whole store. Waits for the members of all shards.
    fn verdict(&self) -> Option<serde_json::Value> {
        None
    }

    /// For the dashboard: the members with their health and resources. Waits for the members.
    fn dashboard_overview(&self) -> Option<serde_json::Value> {
        None
    }

    /// For the dashboard: requests, errors and latencies of all members in the last hour.
    fn dashboard_history(&self) -> Option<serde_json::Value> {
        None
    }

    fn leader(&self) -> Option<u64> {
        None
    }

    /// Whether it knows a leader, or a node that forwards to one.
    fn reaches_leader(&self) -> bool {
        true
    }

    /// Whether its log has all that the leader had [`Group::max_lag`] ago.
    fn has_current_log(&self) -> bool {
        true
    }

    /// Refuses a client whose replies come from the entries that this node applies.
    ///
    /// # Errors
    /// The node [loads for long](Group::loads_for_long).
    fn check_loaded(&self) -> Result<(), Error> {
        let loads = self.raft_group().is_some_and(|group| group.loads_for_long());
        if loads { Err(Error::refused(Refusal::Starting)) } else { Ok(()) }
    }

    /// Returns a state with every write that was acknowledged before the call.
    fn state_now(&self, _deadline: Instant) -> Result<Pin, Error> {
        Err(not_replicated())
    }

    /// Waits until clients may learn of the entries up to this one.
    fn announce(&self, _index: u64) {}

    /// An index that no answer of this node has gone beyond so far.
    fn shown_index(&self) -> u64 {
        0
    }

    /// How many members are known to have an entry on disk. A follower waits for the leader.
    fn members_with(&self, _index: u64) -> usize {
        0
    }

    /// Says so if the node is no member of its cluster.
    fn outside(&self) -> Option<String> {
        None
    }

    /// Lets the node see whether a client is still there, until [`NodeApi::remove_client`].
    fn add_client(&self, _client: u64, _stream: Stream) {}

    fn remove_client(&self, _client: u64) {}

    /// Whether a client has closed its connection during a wait that began at `since`.
    fn has_client_left(&self, _client: u64, _since: Instant) -> bool {
        false
    }

    /// Asks the node with a peer port at `address` about its Redis clients.
    fn ask_about_clients(
        &self,
        _address: &str,
        _words: Vec<Bytes>,
        _deadline: Instant,
    ) -> Heard<ClientsResponse> {
        Heard::Nothing
    }

    /// Makes another member the leader.
    ///
    /// # Errors
    /// The reason, for people.
    fn move_leadership(&self, _to: u64, _deadline: Instant) -> Result<(), String> {
        Err(not_replicated().to_string())
    }

    /// What a shard has just said about itself. It may wait for that, unless the shard is down.
    fn describe(&self, _shard: ShardId) -> Option<Arc<Description>> {
        None
    }

    /// The nodes of a shard, from the map. Only if the map names no leader, or cannot be current,
    /// it asks as [`NodeApi::describe`] does.
    fn lineup(&self, _routes: &Routes, _shard: ShardId) -> Lineup {
        Lineup::default()
    }

    /// The slots of the other shards whose leaders do not answer.
    fn unreached_slots(&self) -> Slots {
        Slots::default()
    }

    /// Has one shard execute a program, whatever its keys are. `None` is the node's own.
    /// It forwards also with `forward=off`: a client that waits here needs the next leader.
    fn run_in(&self, _shard: Option<ShardId>, _program: Program, _deadline: Instant) -> Answer<Program> {
        Err(not_replicated())
    }

    /// Returns events of another shard, and the response that has brought them.
    fn relayed(
        &self,
        _shard: ShardId,
        _request: &RelayRequest,
        _deadline: Instant,
    ) -> Result<(Vec<(u64, ApplyEvent)>, RelayResponse), Error> {
        Err(not_replicated())
    }

    /// Answers the first programs from this node's state, if they only read and it is recent
    /// enough.
    fn read_local(
        &self,
        _programs: &[Program],
        _local: &mut LocalReads,
        _options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>> {
        None
    }
}

impl dyn NodeApi {
    /// The options for the requests of this node's own clients.
    pub(crate) fn options(&self, deadline: Instant, reply_bytes: usize, mode: ReadMode) -> RequestOptions {
        let forwarding = if self.forwards() { Forwarding::ThroughOthers } else { Forwarding::Off };
        RequestOptions::new(deadline, reply_bytes, mode, forwarding)
    }

    pub(crate) fn run_one(&self, program: Program, deadline: Instant) -> Answer<Program> {
        let options = self.options(deadline, usize::MAX, ReadMode::Configured);
        self.run(&[program], options, Port::Plain).pop().expect("each program has an answer")
    }

    /// `None` in a cluster without shards.
    pub(crate) fn routes(&self) -> Option<Arc<Routes>> {
        self.raft_group()?.store.routes()
    }

    /// The longest round trip to a member.
    pub(crate) fn round_trip(&self) -> Duration {
        self.raft_group().map_or(Duration::ZERO, |group| group.round_trip())
    }

    /// Whether all members have collections, blocking commands and pub/sub.
    pub(crate) fn has_types(&self) -> bool {
        self.raft_group().is_some_and(|group| group.versions.all_understand(TYPES_SINCE))
    }
}

/// The error for what needs a Raft group.
pub(crate) fn not_replicated() -> Error {
    let message = "this server has no blocking commands, no pub/sub and no client-side caching";
    Error::Rejected { message: message.to_owned() }
}
