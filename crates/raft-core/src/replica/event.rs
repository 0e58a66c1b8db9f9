//! Inputs of the owner fiber: a closed list, so that there is one way in.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::trace::OpenSpan;
use fiber_runtime::sync::oneshot;

use crate::core::{EntryId, Index, Membership, Message, NodeId, Run, SnapshotMeta, Term};

use super::appender::{Broken, Outcome};
use super::apply::ApplyJob;
use super::disk_use::Release;
use super::error::ProposeError;
use super::evicted::Loaded;
use super::members::{ChangeRequest, TransferRequest};
use super::pending::Admission;
use super::reads::ReadMessage;
use super::transfer::TransferEnd;

/// An input of the owner fiber.
pub(super) enum ReplicaEvent<O> {
    /// State outside the queue has changed: writes are durable, entries are applied, or the replica
    /// must stop.
    Nudge,
    /// Messages of peers.
    Deliver(Delivery),
    /// Commands of a client.
    Propose(Proposal<O>),
    /// A [round](super::reads::NextRound) has got its first reader.
    Read,
    /// Another node asks for a read point, or answers.
    ReadMessage(ReadMessage),
    /// A job for the apply fiber, of a client whose request is forwarded.
    Apply(ApplyJob<O>),
    /// Old entries were read for a follower.
    Loaded(Loaded),
    /// An own snapshot is durable.
    SnapshotSaved(SnapshotMeta),
    /// The file of this snapshot is missing or damaged.
    SnapshotLost(EntryId),
    /// The log names this snapshot: older ones are no longer needed.
    SnapshotNamed(EntryId),
    /// A snapshot from the leader is complete and durable.
    SnapshotReceived { from: NodeId, term: Term, meta: SnapshotMeta, members: Membership },
    /// A transfer has ended, with success or not.
    SnapshotSent { to: NodeId, end: TransferEnd },
    /// Take a snapshot now.
    TriggerSnapshot,
    /// The disk needs the room of files that are kept for followers.
    ReleaseFiles(Release),
    /// See [`Replica::replace_log`](super::Replica::replace_log).
    ReplaceLog(crate::core::Index),
    /// Transfer the leadership.
    Transfer(NodeId),
    /// Transfer the leadership, for a client that waits for the result.
    TransferTo(TransferRequest),
    /// A client requests a change of the members.
    ChangeMembers(Box<ChangeRequest>),
    /// Start an election now.
    Campaign,
}

/// Messages and the bytes of their entries, which are counted while they wait.
pub(super) struct Delivery {
    pub(super) messages: Vec<Message>,
    pub(super) bytes: usize,
    /// The spans of entries that are traced, by index.
    pub(super) spans: Vec<(Index, OpenSpan)>,
}

/// Commands that must be appended together.
pub(super) struct Proposal<O> {
    pub(super) commands: Commands,
    pub(super) deadline: Instant,
    pub(super) reply: ProposalReply<O>,
    pub(super) admission: Admission,
    /// If the commands are traced: their way from here to the answer.
    pub(super) span: Option<OpenSpan>,
}

pub(super) enum Commands {
    Anywhere(Vec<Bytes>),
    /// Commands that are appended with their own IDs, or not at all.
    Numbered {
        runs: Vec<Run>,
        broken: Broken,
        wants_results: bool,
    },
}

impl<O> Proposal<O> {
    pub(super) fn bytes(&self) -> usize {
        self.admission.bytes()
    }
}

/// Wakes the client of a proposal.
pub(super) struct ProposalReply<O> {
    sender: oneshot::Sender<ProposalResult<O>>,
    /// Dropped after `sender`, so the callback finds the result, or finds that none comes.
    _notice: Option<Notice>,
}

/// The index of the first command of a proposal, and the outputs.
pub(super) type ProposalResult<O> = Result<(Index, Vec<O>), ProposeError>;

/// See [`Appender::on_outcome`](super::Appender::on_outcome).
pub(super) type OnOutcome = Arc<dyn Fn() + Send + Sync>;

/// Calls the callback when it is dropped.
struct Notice(OnOutcome);

impl<O> ProposalReply<O> {
    pub(super) fn new(on_outcome: Option<OnOutcome>) -> (ProposalReply<O>, Outcome<O>) {
        let (sender, client) = oneshot::channel();
        (ProposalReply { sender, _notice: on_outcome.map(Notice) }, client)
    }

    pub(super) fn send(self, result: ProposalResult<O>) {
        // The client may have given up.
        let _ = self.sender.send(result);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Drop for Notice {
    fn drop(&mut self) {
        self.0();
    }
}
