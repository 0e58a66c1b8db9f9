//! `Link`: what the listener needs of a replicated node beside its
//! [`Backend`](kv_protocol::command::Backend).

use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_protocol::command::{KvError, Program, ReadMode};
use kv_protocol::slots::{Lineup, Routes, ShardId, Slots};
use kv_protocol::wire::proto::{RelayRequest, RelayResponse};
use kv_protocol::wire::shards::Description;
use kv_store::budget::Budget;
use kv_store::keyspace::notices::{Notice, Notices};

use super::reply::Answer;
use crate::group::Sockets;
use crate::hazards::Hazards;
use crate::shards::Port;
use crate::stream::Stream;

/// No method waits unless it says so or has a deadline.
pub(crate) trait Link: Send + Sync {
    fn node(&self) -> u64;

    fn leader(&self) -> Option<u64>;

    /// Whether it knows a leader, or a node that forwards to one.
    fn reaches_leader(&self) -> bool;

    /// Whether its log has all that the leader had [`Link::max_lag`] ago.
    fn has_current_log(&self) -> bool;

    fn max_lag(&self) -> Duration;

    /// See [`Receipts::base`](kv_store::keyspace::receipts::Receipts::base).
    fn ticket_base(&self) -> u64;

    fn sockets(&self) -> Arc<Sockets>;

    /// What `SENTINEL` calls the master.
    fn cluster_name(&self) -> &str;

    /// What `HELLO` calls the server.
    fn server_name(&self) -> &str;

    fn notices(&self) -> &Notices;

    /// Waits until clients may learn of the entries up to this one.
    fn announce(&self, index: u64);

    /// Whether all members have the commands that need this link.
    fn has_types(&self) -> bool;

    /// An index that no answer of this node has gone beyond so far.
    fn shown_index(&self) -> u64;

    /// How many members are known to have an entry on disk. A follower waits for the leader.
    fn members_with(&self, index: u64) -> usize;

    /// Says so if the node is no member of its cluster.
    fn outside(&self) -> Option<String>;

    fn evicted_keys(&self) -> u64;

    /// See [`Group::current_budget`](crate::group::Group::current_budget).
    fn current_budget(&self) -> &Arc<Budget>;

    /// The longest round trip to a member.
    fn round_trip(&self) -> Duration;

    /// If a script has run here for `least` or longer: whether it is a function.
    fn slow_script(&self, least: Duration) -> Option<bool>;

    /// Lets the node see whether a client is still there, until [`Link::remove_client`].
    fn add_client(&self, client: u64, stream: Stream);

    fn remove_client(&self, client: u64);

    /// Whether a client has closed its connection during a wait that began at `since`.
    fn has_client_left(&self, client: u64, since: Instant) -> bool;

    /// As [`Backend::run`](kv_protocol::command::Backend::run), for a client.
    fn run_as(
        &self,
        sender: Sender,
        programs: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Answer>;

    /// `None` in a cluster without shards.
    fn routes(&self) -> Option<Arc<Routes>>;

    fn hazards(&self) -> &Hazards;

    fn cluster_port_offset(&self) -> u16;

    /// What a shard has just said about itself. It may wait for that, unless the shard is down.
    fn describe(&self, shard: ShardId) -> Option<Arc<Description>>;

    /// The nodes of a shard, from the map. Only if the map names no leader, or cannot be current,
    /// it asks as [`Link::describe`] does.
    fn lineup(&self, routes: &Routes, shard: ShardId) -> Lineup;

    /// The slots of the other shards whose leaders do not answer.
    fn unreached_slots(&self) -> Slots;

    /// Has one shard execute a program, whatever its keys are. `None` is the node's own.
    /// It forwards also with `forward=off`: a client that waits here needs the next leader.
    fn run_in(&self, shard: Option<ShardId>, program: Program, deadline: Instant) -> Answer;

    /// Returns notices of another shard, and the response that has brought them.
    fn relayed(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, Notice)>, RelayResponse), KvError>;

    /// Answers the first programs from this node's state, if they only read and it is recent
    /// enough.
    fn read_local(
        &self,
        programs: &[Program],
        local: &mut LocalReads,
        deadline: Instant,
        reply_bytes: usize,
    ) -> Option<Vec<Answer>>;
}

/// The connection that has sent a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) client: u64,
    pub(crate) port: Port,
    /// Whether the notices of its changes name the connection.
    pub(crate) is_named: bool,
}

/// What `READONLY STALE` has asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalReads {
    /// A read sees all that was acknowledged so long before it.
    pub(crate) staleness: Duration,
    /// An index that no reply to the connection has gone beyond. `None` after one of the leader.
    pub(crate) seen: Option<u64>,
}
