//! The connection between replicas, as the replica uses it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::Target;

use crate::core::{Index, Member, Membership, Message, NodeId};
use crate::members::Inquirer;
use crate::snapshot::{SnapshotAck, SnapshotChunk};
use crate::wal::Identity;

use super::leader::ForwardError;
use super::reads::ReadMessage;
use super::traces::EntryTrace;

/// Carries messages and snapshot chunks to other nodes. The receiving side passes them to
/// `Replica::deliver` and `Replica::deliver_chunk`.
///
/// A transport must reach every node from which it receives: a leader may have joined by an entry
/// that this node lacks. A transport that wraps another one passes on all methods, also those with
/// a default.
pub trait Transport: Send + Sync + 'static {
    /// Sends a message. Never blocks; the queue is bounded. The message may be lost, doubled or
    /// reordered on its way.
    ///
    /// # Errors
    /// [`Dropped`] if the message was not queued.
    fn send(&self, message: Message) -> Result<(), Dropped>;

    /// Sends several messages to the same node. A transport may put them into one frame.
    ///
    /// # Errors
    /// [`Dropped`] if not all of them were queued.
    fn send_all(&self, to: NodeId, messages: Vec<Message>) -> Result<(), Dropped> {
        debug_assert!(messages.iter().all(|message| message.to == to));
        let mut result = Ok(());
        for message in messages {
            result = result.and(self.send(message));
        }
        result
    }

    /// As [`Transport::send_all`]. `traces` are the contexts of commands that are traced. A
    /// transport between processes may send along those whose entries are in the messages.
    ///
    /// # Errors
    /// As [`Transport::send_all`].
    fn send_traced(&self, to: NodeId, messages: Vec<Message>, traces: &[EntryTrace]) -> Result<(), Dropped> {
        let _ = traces;
        self.send_all(to, messages)
    }

    /// Sends a message to [`Replica::deliver_read`](super::Replica::deliver_read) of `message.to`.
    /// Never blocks. The message may be lost, doubled or reordered on its way.
    ///
    /// # Errors
    /// [`Dropped`] if it was not queued, or the receiver does not know such messages. That is the
    /// default: only leaders have read points then.
    fn send_read(&self, message: ReadMessage) -> Result<(), Dropped> {
        let _ = message;
        Err(Dropped)
    }

    /// The measured round-trip time to a node, without the time that data waits in queues. Never
    /// blocks. By default `None`: the timeouts are those of the configuration then.
    fn round_trip(&self, to: NodeId) -> Option<Duration> {
        let _ = to;
        None
    }

    /// A number that grows at least once a second while `to` receives a long message of this node.
    /// It distinguishes a slow link from a broken one. Never blocks. By default `None`: a leader
    /// whose links carry less than 32 KiB a second may step down then.
    fn progress(&self, to: NodeId) -> Option<u64> {
        let _ = to;
        None
    }

    /// The bytes that `to` has received slowly: while a long message travels, the number grows at
    /// the rate of the link. Never blocks. By default `None`: a leader with narrow links then gives
    /// way the later, the more it has sent.
    fn reported_bytes(&self, to: NodeId) -> Option<u64> {
        let _ = to;
        None
    }

    /// Sends a piece of a snapshot to `chunk.to` and waits for the answer. Blocks the calling fiber
    /// only. If there is a [round-trip time](Transport::round_trip), several fibers may call it at
    /// once.
    ///
    /// # Errors
    /// If there is no answer until `deadline`.
    fn snapshot_chunk(&self, chunk: SnapshotChunk, deadline: Instant) -> Result<SnapshotAck, TransportError>;

    /// Passes a request to [`Replica::deliver_forwarded`](super::Replica::deliver_forwarded) of
    /// `request.to`, at most once, and waits for its answer. Blocks the calling fiber only.
    ///
    /// # Errors
    /// That of the receiver; [`ForwardError::Unreachable`] if the request was not sent;
    /// [`ForwardError::OutcomeUnknown`] if there is no answer until `deadline`. By default
    /// [`ForwardError::Unsupported`].
    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        let _ = (request, deadline);
        Err(ForwardError::Unsupported)
    }

    /// The way to ask the other nodes about their directories. By default `None`: a node with peers
    /// then begins a directory only with [`Replica::start_from`](super::Replica::start_from).
    fn inquirer(self: Arc<Self>) -> Option<Arc<dyn Inquirer>> {
        None
    }

    /// Sets the sender of the messages, before the first one is sent. A transport between processes
    /// should send it along, so that nodes of other clusters are refused. The replica calls it once
    /// more when the cluster has got its number.
    fn identify(&self, identity: &Identity, incarnation: u64) {
        let _ = (identity, incarnation);
    }

    /// Sets what the transport advertises to its peers, so that they can answer. The replica calls
    /// it at its start, and [`RaftService`](super::RaftService) with the address that its server
    /// has bound. Never blocks.
    fn advertise(&self, own: NodeId, listener: Option<SocketAddr>) {
        let _ = (own, listener);
    }

    /// Called by [`RaftService`](super::RaftService) with the addresses that a node of this cluster
    /// advertises. The node need not be a member yet. Never blocks.
    fn learn_addresses(&self, id: NodeId, addresses: &[Target]) {
        let _ = (id, addresses);
    }

    /// Called when the members have changed: these can be reached, at the addresses in the list.
    /// Never blocks. A transport that reaches all nodes anyway does nothing.
    fn add_peers(&self, members: &Membership) {
        let _ = members;
    }

    /// Called when nodes that are not in this list are no longer needed. Never blocks.
    fn keep_peers(&self, members: &Membership) {
        let _ = members;
    }

    /// Asks the program of a node that is to be added for the newest protocol that it knows
    /// ([`Member::protocol`]). Returns 0 if the transport cannot ask. Then a node is added only by
    /// force, or with a protocol that the edit has set. Blocks the calling fiber only.
    ///
    /// # Errors
    /// If there is no answer until `deadline`.
    fn protocol(&self, from: NodeId, to: &Member, deadline: Instant) -> Result<u16, TransportError> {
        let _ = (from, to, deadline);
        Ok(0)
    }
}

/// A request of a node that does not lead, see [`Transport::forward`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// The node whose client waits.
    pub from: NodeId,
    /// The leader of the node `from`.
    pub to: NodeId,
    /// The commands to propose; the answer is the index of the first. Without commands, the answer
    /// is a read index.
    pub commands: Vec<Bytes>,
}

/// A message was dropped before it was sent: no connection, or its queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dropped;

/// A chunk got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no answer from node {to}: {reason}")]
pub struct TransportError {
    /// The peer.
    pub to: NodeId,
    /// The reason.
    pub reason: String,
}
