//! Inputs of a core: a closed list, so that there is one way in.

use bytes::Bytes;

use super::message::Message;
use super::types::{Index, NodeId, SnapshotMeta, Tag, Ticket};

/// An input of the core.
#[derive(Clone, Debug)]
pub enum Event {
    /// One tick of logical time has passed. The driver decides how long a tick is.
    Tick,
    /// A message arrived from another node.
    Message(Message),
    /// A client wants these commands appended, in this order and without others between them.
    /// Answered by [`Effect::Appended`] or [`Effect::Rejected`].
    ///
    /// [`Effect::Appended`]: super::Effect::Appended
    /// [`Effect::Rejected`]: super::Effect::Rejected
    Propose {
        /// Echoed in the answer.
        tag: Tag,
        /// Commands, one entry each.
        commands: Vec<Bytes>,
    },
    /// A client wants to read. Answered by [`Effect::ReadReady`] or [`Effect::Rejected`].
    ///
    /// [`Effect::ReadReady`]: super::Effect::ReadReady
    /// [`Effect::Rejected`]: super::Effect::Rejected
    Read {
        /// Echoed in the answer.
        tag: Tag,
    },
    /// Storage has made this ticket, and all before it, durable.
    Persisted {
        /// The ticket of [`Effect::Persist`](super::Effect::Persist).
        ticket: Ticket,
    },
    /// The state machine has applied everything up to this index.
    Applied {
        /// Last applied index.
        index: Index,
    },
    /// A snapshot of the own state machine is durable: the log before it may be dropped.
    SnapshotSaved {
        /// The position of the snapshot.
        meta: SnapshotMeta,
    },
    /// A snapshot from the leader has arrived, was verified, and is in the spool.
    SnapshotReceived {
        /// The leader that sent it.
        from: NodeId,
        /// The term it was sent in.
        term: super::types::Term,
        /// The position of the snapshot.
        meta: SnapshotMeta,
    },
    /// The transfer that [`Effect::SendSnapshot`](super::Effect::SendSnapshot) asked for has ended.
    SnapshotSent {
        /// The receiver.
        to: NodeId,
        /// The position of the snapshot, if all of it arrived.
        meta: Option<SnapshotMeta>,
    },
    /// A message to this peer was dropped: fall back to probing it.
    Unreachable {
        /// The peer.
        peer: NodeId,
    },
    /// Transfer the leadership to this peer (thesis §3.10).
    TransferLeadership {
        /// The peer that should lead.
        to: NodeId,
    },
    /// Start an election now. For tests and operators.
    Campaign,
}

/// Why a leader did not append a new list of members. Nothing was appended: the change may be
/// retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// This node does not lead.
    #[error("not the leader; {}", leader.map_or("no leader is known".to_owned(), |id| format!("node {id} is")))]
    NotLeader {
        /// The leader, as far as the node knows.
        leader: Option<NodeId>,
    },
    /// A transfer of the leadership is in progress.
    #[error("a leadership transfer to node {to} is in progress")]
    Transferring {
        /// The node that receives it.
        to: NodeId,
    },
    /// An earlier change, or the first entry of the term, is not committed yet.
    #[error("entry {index} must be committed before the members change")]
    Pending {
        /// The entry.
        index: Index,
    },
    /// A majority of the old list and a majority of the new one might have no node in common.
    #[error("{to} cannot follow {from} directly")]
    Unsafe {
        /// The present members.
        from: String,
        /// The requested list.
        to: String,
    },
}

/// Why a leader did not start a transfer of the leadership.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferRefused {
    /// This node does not lead.
    #[error("not the leader; {}", leader.map_or("no leader is known".to_owned(), |id| format!("node {id} is")))]
    NotLeader {
        /// The leader, as far as the node knows.
        leader: Option<NodeId>,
    },
    /// The node is this node itself, or does not vote.
    #[error("node {to} is not another voter of this cluster")]
    NoVoter {
        /// The node that should lead.
        to: NodeId,
    },
    /// The node is too far behind for the log, and needs a snapshot first.
    #[error("node {to} is too far behind")]
    Behind {
        /// The node that should lead.
        to: NodeId,
    },
    /// The node cannot serve: its state machine loads, lags, or makes no progress, its disk is
    /// slow, or its link passes no large message.
    #[error(
        "node {to} cannot serve yet: it is loading, or makes no progress, or its disk or link is impaired"
    )]
    Stalled {
        /// The node that should lead.
        to: NodeId,
    },
    /// No other voter answers and can serve.
    #[error("no other voter can take over")]
    NoSuccessor,
    /// The node has no state to serve clients from.
    #[error("node {to} is a witness, and cannot serve clients")]
    Witness {
        /// The node that should lead.
        to: NodeId,
    },
}

/// Why the core refused a proposal or a read. Nothing was appended: the client may retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// This node does not lead.
    NotLeader {
        /// The leader, as far as the node knows.
        leader: Option<NodeId>,
    },
    /// Too many bytes are appended but not committed, durable and applied, or too many reads wait.
    Overloaded,
    /// A transfer of the leadership is in progress.
    Transferring {
        /// The node that receives it.
        to: NodeId,
    },
}
