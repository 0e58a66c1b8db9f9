//! What the services need of their node.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Status;
use kv_protocol::command::{Backend, KeyPage, KvError, Origin, Program, ReadMode, Request};
use kv_protocol::slots::ShardId;
use kv_protocol::wire::Extent;
use kv_store::acl::Directory;
use kv_store::keyspace::Pin;
use kv_store::keyspace::dump::Parts;

use super::proto::{ChangeMemberRequest, MemberEntry, TransferRequest};
use crate::config::ClusterSecret;
use crate::group::{Answer, Group, Terms};
use crate::peers::ticks::TickClock;
use crate::traces::Traces;

/// A node, as far as [`Backend`] does not describe it.
pub(crate) trait Host: Backend + fmt::Debug {
    fn group(&self) -> &Group;

    fn tick_clock(&self) -> &TickClock;

    fn traces(&self) -> Option<&Traces>;

    /// Bytes that the answers to one call may take.
    fn reply_bytes(&self) -> usize;

    /// Where the known leader of a shard listens for clerks, by default that of the node's own.
    /// Empty if none is known.
    fn leader_text(&self, shard: Option<ShardId>) -> String;

    /// Whether another shard means this one by `identity`.
    fn is_shard(&self, identity: u64) -> bool;

    /// The status with the limits that an import must keep to, as JSON.
    fn status_text(&self) -> String;

    /// Executes the first requests of a clerk's batch. `sessions` is the shard that has its
    /// sessions.
    fn route_requests(
        &self,
        batch: &[Request],
        sessions: ShardId,
        options: ExecuteOptions,
    ) -> Vec<Answer<Request>>;

    /// Executes the first requests of another node's batch in this shard.
    fn execute_requests(&self, batch: &[Request], options: ExecuteOptions) -> Vec<Answer<Request>>;

    /// Executes the first programs of a clerk's batch, in whichever shards have their keys.
    fn route_programs(&self, batch: &[Program], options: ExecuteOptions) -> Vec<Answer<Program>>;

    /// Executes the first programs of another node's batch in this shard.
    fn execute_programs(&self, batch: &[Program], options: ExecuteOptions) -> Vec<Answer<Program>>;

    /// An index that no answer of this node has gone beyond so far.
    fn shown_index(&self) -> u64;

    /// See [`Backend::scan`].
    fn page(&self, from: u64, limit: u32, options: ExecuteOptions) -> Result<KeyPage, KvError>;

    /// Returns a view that includes every write that was acknowledged before the call.
    fn current_state(&self, deadline: Instant) -> Result<Pin, KvError>;

    /// Returns a backup of all shards with the same writes, or why it cannot begin.
    fn dump(&self, extent: Extent, patience: Duration) -> Result<Parts, String>;

    /// Waits until no read can see the state before entry `index`.
    fn await_visible(&self, index: u64) -> Result<(), KvError>;

    fn secret(&self) -> &ClusterSecret;

    /// The users as this node has applied them.
    fn applied_users(&self) -> Arc<Directory>;

    /// The users after all acknowledged changes.
    fn newest_users(&self, deadline: Instant) -> Result<Arc<Directory>, KvError>;

    fn list_members(&self) -> Vec<MemberEntry>;

    /// Has the leader make a change, and waits a short time until this node shows it.
    fn change(&self, request: &ChangeMemberRequest, deadline: Instant) -> Result<(), Status>;

    /// The same for a transfer of the leadership.
    fn transfer(&self, request: &TransferRequest, deadline: Instant) -> Result<(), Status>;
}

/// Whether a request that this node cannot execute may be sent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarding {
    /// Nowhere: this node must lead, or refuse.
    Off,
    /// To the leader. For requests of clerks, which ask another node themselves, and of other
    /// nodes, so that no request goes round in circles.
    ToLeader,
    /// Also to a member that reaches the leader, if this node does not.
    ThroughOthers,
}

/// How a batch is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExecuteOptions {
    pub(crate) deadline: Instant,
    /// About how many bytes of answers are wanted. The requests behind them are not started.
    pub(crate) reply_bytes: usize,
    pub(crate) read_mode: ReadMode,
    pub(crate) forwarding: Forwarding,
    pub(crate) origin: Origin,
}

impl ExecuteOptions {
    pub(crate) fn new(
        deadline: Instant,
        reply_bytes: usize,
        read_mode: ReadMode,
        forwarding: Forwarding,
    ) -> ExecuteOptions {
        ExecuteOptions { deadline, reply_bytes, read_mode, forwarding, origin: Origin::default() }
    }

    pub(crate) fn terms(self) -> Terms {
        Terms {
            deadline: self.deadline,
            reply_bytes: self.reply_bytes,
            read_mode: self.read_mode,
            origin: self.origin,
        }
    }
}
