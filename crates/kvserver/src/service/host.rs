//! What the services need of their node.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Status;
use kv_protocol::command::{Error, KeyPage, Origin, Program, ReadMode, Request};
use kv_protocol::slots::ShardId;
use kv_protocol::wire::Extent;
use kv_protocol::wire::proto::{ChangeMemberRequest, MemberEntry, TransferRequest};
use kv_store::acl::Directory;
use kv_store::keyspace::Pin;
use kv_store::keyspace::dump::Parts;

use crate::api::NodeApi;
use crate::config::ClusterSecret;
use crate::group::{Answer, Group, RequestOptions};
use crate::peers::ticks::TickClock;
use crate::traces::Traces;

/// A node, as far as [`NodeApi`] does not describe it.
pub(crate) trait Host: NodeApi + fmt::Debug {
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
        options: RequestOptions,
    ) -> Vec<Answer<Request>>;

    /// Executes the first requests of another node's batch in this shard.
    fn execute_requests(&self, batch: &[Request], options: RequestOptions) -> Vec<Answer<Request>>;

    /// Executes the first programs of a clerk's batch, in whichever shards have their keys.
    fn route_programs(&self, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>>;

    /// Executes the first programs of another node's batch in this shard.
    fn execute_programs(&self, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>>;

    /// See [`NodeApi::scan`].
    fn page(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error>;

    /// Returns a view that includes every write that was acknowledged before the call.
    fn current_state(&self, deadline: Instant) -> Result<Pin, Error>;

    /// Returns a backup of all shards with the same writes, or why it cannot begin.
    fn dump(&self, extent: Extent, patience: Duration) -> Result<Parts, String>;

    /// Waits until no read can see the state before entry `index`.
    fn await_visible(&self, index: u64) -> Result<(), Error>;

    fn secret(&self) -> &ClusterSecret;

    /// The users as this node has applied them.
    fn applied_users(&self) -> Arc<Directory>;

    /// The users after all acknowledged changes.
    fn newest_users(&self, deadline: Instant) -> Result<Arc<Directory>, Error>;

    fn list_members(&self) -> Vec<MemberEntry>;

    /// Has the leader make a change, and waits a short time until this node shows it.
    fn change(&self, request: &ChangeMemberRequest, deadline: Instant) -> Result<(), Status>;

    /// The same for a transfer of the leadership.
    fn transfer(&self, request: &TransferRequest, deadline: Instant) -> Result<(), Status>;
}
