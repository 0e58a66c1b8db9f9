//! The handle of a replica, for clients and transports. `start.rs` makes it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::CallContext;
use fiber_rpc::trace::{OpenSpan, SpanKind, SpanSink};
use fiber_runtime::sync::channel::{RecvTimeoutError, SendTimeoutError, Sender};
use fiber_runtime::sync::oneshot;
use fiber_runtime::time;

use crate::core::{
    Body, Core, Entry, EntryId, Index, Membership, Message, NodeId, Role, Term, TransferRefused,
};
use crate::members::Inquirer;
use crate::snapshot::{ChunkRefusal, SnapshotAck, SnapshotChunk};
use crate::wal::Identity;

use super::appender::Outcome;
use super::config::ReplicaConfig;
use super::error::{ProposeError, ReadError, ReplicaError};
use super::event::{Commands, Delivery, OnOutcome, Proposal, ProposalReply, ReplicaEvent};
use super::history::Files;
use super::members::{Successor, TransferError, TransferRequest};
use super::pending::Admission;
use super::roster::Roster;
use super::shared::Shared;
use super::snapshots::SnapshotFiles;
use super::state_machine::StateMachine;
use super::status::ReplicaStatus;
use super::traces::{self, EntryTrace};
use super::transport::Transport;

/// How long [`Replica::stop`] waits for the log.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A running node of a replicated state machine. Clones are handles of the same node; it stops when
/// the last one is dropped.
///
/// ```
/// use std::{io, sync::Arc, time::Duration};
///
/// use bytes::Bytes;
/// use fiber_runtime::{sim::Sim, time};
/// use raft_core::core::{EntryId, Message, NodeId};
/// use raft_core::replica::{
///     Dropped, FrozenState, Replica, ReplicaConfig, StateMachine, Transport, TransportError,
/// };
/// use raft_core::sim::SimDisk;
/// use raft_core::snapshot::{SnapshotAck, SnapshotChunk};
///
/// /// Adds up the lengths of the commands.
/// struct Sum(u64);
///
/// impl StateMachine for Sum {
///     type Output = u64;
///     fn apply(&mut self, _: EntryId, command: Bytes) -> u64 {
///         self.0 += command.len() as u64;
///         self.0
///     }
///     fn freeze(&mut self) -> Box<dyn FrozenState> {
///         let sum = self.0;
///         Box::new(move |sink: &mut dyn io::Write| sink.write_all(&sum.to_le_bytes()))
///     }
///     fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
///         let mut bytes = [0; 8];
///         source.read_exact(&mut bytes)?;
///         self.0 = u64::from_le_bytes(bytes);
///         Ok(())
///     }
/// }
///
/// /// A cluster of one sends no messages. Larger ones use `RpcTransport`.
/// struct NoPeers;
///
/// impl Transport for NoPeers {
///     fn send(&self, _: Message) -> Result<(), Dropped> {
///         Err(Dropped)
///     }
///     fn snapshot_chunk(
///         &self,
///         chunk: SnapshotChunk,
///         _: std::time::Instant,
///     ) -> Result<SnapshotAck, TransportError> {
///         Err(TransportError { to: chunk.to, reason: "a cluster of one".into() })
///     }
/// }
///
/// // In a simulation; a node with `RealDisk` in a `fiber_runtime::Runtime` is started in the same way.
/// // SAFETY: no fiber waits while it uses a thread-local.
/// unsafe { Sim::with_seed(1) }.run(|| {
///     let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
///     let replica =
///         Replica::start(config, Sum(0), Arc::new(SimDisk::new(1)), Arc::new(NoPeers)).unwrap();
///     let deadline = time::now() + Duration::from_secs(5);
///     assert_eq!(replica.wait_leader(deadline), Some(NodeId(0)));
///     let commands = vec![Bytes::from("three"), Bytes::from("two")];
///     assert_eq!(replica.propose(commands, deadline).unwrap(), [5, 8]);
///     replica.stop();
/// });
/// ```
pub struct Replica<S: StateMachine> {
    pub(super) shared: Arc<Shared>,
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) events: Sender<ReplicaEvent<S::Output>>,
    /// Empty while the node waits for the others before it opens its log.
    pub(super) opened: Arc<OnceLock<Opened>>,
    /// `None` if the transport cannot ask the other nodes.
    pub(super) guard: Option<(Arc<Roster>, Arc<dyn Inquirer>)>,
    pub(super) transport: Arc<dyn Transport>,
    /// The receiver of the spans of traced commands.
    pub(super) spans: Option<Arc<dyn SpanSink>>,
    /// See [`Replica::with_forwarding`].
    pub(super) forwards: bool,
    /// `None` in the handle of the agent, which must not keep the node running.
    pub(super) _last: Option<Arc<StopWhenDropped>>,
}

/// The directory of a replica whose log is open.
pub(super) struct Opened {
    pub(super) identity: Arc<Identity>,
    pub(super) incarnation: u64,
    pub(super) snapshots: Box<dyn SnapshotFiles>,
    pub(super) files: Box<dyn Files>,
}

impl<S: StateMachine> Clone for Replica<S> {
    fn clone(&self) -> Replica<S> {
        Replica {
            shared: self.shared.clone(),
            config: self.config.clone(),
            events: self.events.clone(),
            opened: self.opened.clone(),
            guard: self.guard.clone(),
            transport: self.transport.clone(),
            spans: self.spans.clone(),
            forwards: self.forwards,
            _last: self._last.clone(),
        }
    }
}

/// Stops the node with its last handle.
pub(super) struct StopWhenDropped(pub(super) Arc<Shared>);

impl Drop for StopWhenDropped {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl<S: StateMachine> Replica<S> {
    /// Appends commands, one entry each, in this order and without others between them, and waits
    /// until they are applied here. Wakes the caller once. The results are in the order of the
    /// commands. This node must lead, unless the handle is [`Replica::with_forwarding`].
    ///
    /// # Errors
    /// [`ProposeError::is_not_appended`] says whether it is certain that none of them will ever be
    /// applied.
    pub fn propose(&self, commands: Vec<Bytes>, deadline: Instant) -> Result<Vec<S::Output>, ProposeError> {
        self.propose_indexed(commands, deadline).map(|(_, outputs)| outputs)
    }

    /// As [`Replica::propose`]; also returns the index of the first command's entry. Without
    /// commands it is the applied index.
    ///
    /// # Errors
    /// As [`Replica::propose`].
    pub fn propose_indexed(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<(Index, Vec<S::Output>), ProposeError> {
        if commands.is_empty() {
            return Ok((self.shared.applied(), Vec::new()));
        }
        if self.forwards {
            self.propose_anywhere(&commands, deadline)
        } else {
            self.propose_here(commands, deadline)
        }
    }

    /// Checks the commands against the limits, and counts them as pending.
    pub(super) fn admit(&self, commands: &[Bytes]) -> Result<Admission, ProposeError> {
        self.admit_lengths(
            commands.len(),
            commands.iter().map(Bytes::len).sum(),
            commands.iter().map(Bytes::len),
        )
    }

    /// Checks `count` commands against the limits, and counts them as pending. `bytes` is the sum
    /// of their `lengths`.
    pub(super) fn admit_lengths(
        &self,
        count: usize,
        bytes: usize,
        mut lengths: impl Iterator<Item = usize>,
    ) -> Result<Admission, ProposeError> {
        self.refuse_proposal_without_state()?;
        let limit = self.config.max_command_bytes;
        if bytes > limit
            && let Some(bytes) = lengths.find(|&bytes| bytes > limit)
        {
            return Err(ProposeError::TooLarge { bytes, limit });
        }
        self.shared.gauge.admit(count, bytes).ok_or(ProposeError::Overloaded)
    }

    pub(super) fn propose_here(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<(Index, Vec<S::Output>), ProposeError> {
        let admission = self.admit(&commands)?;
        await_results(
            &self.queue_proposal(Commands::Anywhere(commands), admission, None, deadline)?,
            deadline,
        )
    }

    pub(super) fn queue_proposal(
        &self,
        commands: Commands,
        admission: Admission,
        on_outcome: Option<OnOutcome>,
        deadline: Instant,
    ) -> Result<Outcome<S::Output>, ProposeError> {
        let (reply, client) = ProposalReply::new(on_outcome);
        let proposal = Proposal { commands, deadline, reply, admission, span: self.span("raft propose") };
        match self.events.send_until(ReplicaEvent::Propose(proposal), deadline) {
            Ok(()) => Ok(client),
            Err(SendTimeoutError::Timeout(_)) => Err(ProposeError::Overloaded),
            Err(SendTimeoutError::Closed(_)) => Err(ProposeError::Stopped),
        }
    }

    /// Waits until the local state machine may be read: its state then includes every command that
    /// was acknowledged anywhere before this call (thesis §6.4). Returns an index up to which it
    /// has applied all entries. This node must lead, unless the handle is
    /// [`Replica::with_forwarding`].
    ///
    /// If this node is the only voter and has applied what is committed, the call returns at once,
    /// and does not yield.
    ///
    /// # Errors
    /// After any error, it is safe to try the read again.
    pub fn read_barrier(&self, deadline: Instant) -> Result<Index, ReadError> {
        if self.forwards && !self.is_witness() {
            self.read_anywhere(deadline)
        } else {
            self.read_here(deadline)
        }
    }

    pub(super) fn read_here(&self, deadline: Instant) -> Result<Index, ReadError> {
        self.refuse_read_without_state()?;
        let _span = self.span("raft read");
        if let Some(index) = self.shared.immediate_read_index() {
            self.shared.count_reads(1);
            return Ok(index);
        }
        self.await_round(&self.shared.next_rounds.barrier, deadline)
    }

    /// The span of a step of the calling fiber, if that is traced.
    pub(super) fn span(&self, name: &'static str) -> Option<OpenSpan> {
        OpenSpan::in_current(self.spans.as_ref()?, name, SpanKind::Internal)
    }

    /// Whether the local state machine may be read at once: this node leads, and a majority has
    /// promised to elect no other leader for now. Always false unless it was started
    /// [`Prepared::with_lease`](super::Prepared::with_lease).
    ///
    /// The state then has every command that was acknowledged before this call. Another node may
    /// have applied more, so if followers answer reads, use [`Replica::lease_barrier`].
    ///
    /// This depends on clocks: none may run more than 10 % faster or slower than real time, and the
    /// clock of a virtual machine must continue while the machine is paused.
    pub fn has_lease(&self) -> bool {
        self.shared.has_lease()
    }

    /// The role of this node, the term, and its leader. Cheaper than [`Replica::status`].
    #[inline]
    pub fn standing(&self) -> (Role, Term, Option<NodeId>) {
        self.shared.standing()
    }

    /// The measured round-trip time to another member, on any node. `None` before the first
    /// measurement, and if the [`Transport`] measures none. It keeps its last value while the
    /// member does not answer.
    pub fn round_trip(&self, to: NodeId) -> Option<Duration> {
        self.shared.stop_on_panic("transport", || self.transport.round_trip(to)).filter(|_| to != self.id())
    }

    /// The round-trip time that a timeout should allow for: the longest one to a member, but at
    /// most [`Core::MAX_ROUND_TRIP`]. Zero if none is known.
    pub fn longest_round_trip(&self) -> Duration {
        let members = self.members();
        let longest = members.members().iter().filter_map(|member| self.round_trip(member.id)).max();
        longest.unwrap_or_default().min(Core::MAX_ROUND_TRIP)
    }

    /// The highest index that the state machine has applied. Cheaper than [`Replica::status`].
    pub fn applied_index(&self) -> Index {
        self.shared.applied()
    }

    /// Bytes that the entries of the log take in memory, their bookkeeping included: all that are
    /// not applied yet, and up to 8 MiB of applied entries, or 256 KiB in a cluster of one
    /// member. Older entries are only on disk.
    pub fn log_memory_bytes(&self) -> u64 {
        self.shared.log_memory_bytes.load(Ordering::Relaxed)
    }

    /// Waits until this node knows a leader, which may be itself. Returns `None` at `deadline`, or
    /// if the node stops before. Use it before another attempt when an error names no leader.
    pub fn wait_leader(&self, deadline: Instant) -> Option<NodeId> {
        self.shared.wait_leader(deadline)
    }

    /// Receives a message from a peer. Never blocks: if too many are queued the message is dropped,
    /// as a network may do.
    pub fn deliver(&self, message: Message) {
        self.deliver_all(vec![message]);
    }

    /// Receives several messages from a peer, as one event.
    pub fn deliver_all(&self, messages: Vec<Message>) {
        self.deliver_with(messages, Vec::new());
    }

    /// As [`Replica::deliver_all`], for messages that came with a call. It may say which entries
    /// are traced.
    pub(super) fn deliver_traced(&self, messages: Vec<Message>, cx: &CallContext) {
        let Some(sink) = &self.spans else { return self.deliver_all(messages) };
        let begin = |EntryTrace { context: parent, index }| {
            let mut span =
                OpenSpan::new(sink, parent.child(), Some(&parent), "raft append", SpanKind::Consumer);
            span.set("raft.index", index as i64);
            (index, span)
        };
        let traces = cx.metadata().get(traces::METADATA).map(traces::decode).unwrap_or_default();
        self.deliver_with(messages, traces.into_iter().map(begin).collect());
    }

    fn deliver_with(&self, messages: Vec<Message>, spans: Vec<(Index, OpenSpan)>) {
        if !self.is_open() {
            return;
        }
        let Err(mut messages) = self.shared.set_aside(messages) else { return };
        if self.shared.disk.is_paused(|| self.shared.wal_written()) {
            self.shared.disk.drop_paused(&mut messages, self.shared.last_entry().index, self.log_position());
        }
        let count = messages.len() as u64;
        let bytes = messages.iter().map(entry_bytes).sum();
        // Relaxed: this is a limit, and publishes no other data.
        let queued = self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let is_taken = (queued == 0 || queued + bytes <= self.config.max_queued_bytes)
            && self.events.try_send(ReplicaEvent::Deliver(Delivery { messages, bytes, spans })).is_ok();
        if !is_taken {
            self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.shared.refused.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Receives a piece of a snapshot from a leader and stores it. Blocks the calling fiber only.
    pub fn deliver_chunk(&self, chunk: SnapshotChunk) -> SnapshotAck {
        let Some(opened) = self.opened.get() else { return SnapshotAck::Refused(ChunkRefusal::Unavailable) };
        self.shared.stop_on_panic("snapshot-receive", || opened.snapshots.receive(chunk))
    }

    /// Returns the status of the node now. Works after the node has stopped, too.
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            situation: self.roster().and_then(|roster| roster.situation()),
            ..self.shared.status()
        }
    }

    /// Whether the log is open. A node with an empty or damaged directory first asks the others.
    /// Until then it knows no members and no leader, and its status says what it waits for.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.opened.get().is_some()
    }

    /// What the node knows about its place in the cluster. `None` if its transport has no
    /// [`Transport::inquirer`].
    pub fn roster(&self) -> Option<&Arc<Roster>> {
        self.guard.as_ref().map(|(roster, _)| roster)
    }

    /// Queues an event that needs no answer. Drops it while the log is not open.
    pub(super) fn send(&self, event: ReplicaEvent<S::Output>) {
        if self.is_open() {
            // An error means that the replica has stopped.
            let _ = self.events.send(event);
        }
    }

    /// Whether this node may serve clients. Since its start it must have applied everything that
    /// was committed when it first heard a leader, and it must lead now or follow a live leader. On
    /// a node that started with an empty or old disk it is false until the leader has sent it the
    /// missing entries.
    pub fn caught_up(&self) -> bool {
        self.shared.is_caught_up()
    }

    /// Whether this node holds everything that it has ever acknowledged. False after it has lost
    /// its data directory, until it has caught up.
    pub fn remembers(&self) -> bool {
        self.shared.remembers()
    }

    /// The last entry of this node's log, which need not be durable or committed yet.
    pub fn last_entry(&self) -> EntryId {
        self.shared.last_entry()
    }

    /// The random number that identifies this node's data directory; 0 until the log is open.
    pub fn incarnation(&self) -> u64 {
        self.opened.get().map_or(0, |opened| opened.incarnation)
    }

    /// The cluster ID, see [`Membership::cluster`]. It is 0 until this node has applied a list of
    /// members with an ID.
    pub fn cluster(&self) -> u64 {
        match self.identity().members.cluster() {
            0 => self.shared.cluster(),
            number => number,
        }
    }

    /// The owner of the directory, as recorded in the log.
    pub fn identity(&self) -> &Identity {
        static UNKNOWN: LazyLock<Identity> = LazyLock::new(Identity::default);
        self.opened.get().map_or_else(|| &*UNKNOWN, |opened| &opened.identity)
    }

    /// The ID of this node.
    pub fn id(&self) -> NodeId {
        self.config.core.id
    }

    /// The replica's settings.
    pub fn config(&self) -> &ReplicaConfig {
        &self.config
    }

    /// Takes a snapshot soon, regardless of the settings.
    pub fn trigger_snapshot(&self) {
        self.send(ReplicaEvent::TriggerSnapshot);
    }

    /// Transfers the leadership to `to`, if this node leads and `to` keeps up (thesis §3.10). The
    /// status shows whether it succeeds.
    pub fn transfer_leadership(&self, to: NodeId) {
        self.send(ReplicaEvent::Transfer(to));
    }

    /// Transfers the leadership to `to` and waits until it leads. While `to` catches up, for at
    /// most 5 s, proposals are refused.
    ///
    /// # Errors
    /// The reason why `to` does not lead, as far as it is known at `deadline`.
    pub fn transfer_to(&self, to: NodeId, deadline: Instant) -> Result<(), TransferError> {
        self.transfer(Successor::Node(to), deadline)
    }

    /// Transfers the leadership to the voter with the longest log that answers and can serve, and
    /// waits until it leads. The nodes of `except` are not chosen.
    ///
    /// # Errors
    /// As [`Replica::transfer_to`], or that there was no such voter until `deadline`.
    pub fn step_aside(&self, except: &[NodeId], deadline: Instant) -> Result<(), TransferError> {
        self.transfer(Successor::AnyExcept(except.to_vec()), deadline)
    }

    /// Sets whether this node avoids the leadership, because its application cannot serve. It then
    /// accepts no transfer, is not promoted, and campaigns later than the others. A leader stays
    /// until [`Replica::step_aside`].
    pub fn decline_leadership(&self, declines: bool) {
        self.shared.declines.store(declines, Ordering::Relaxed);
    }

    fn transfer(&self, to: Successor, deadline: Instant) -> Result<(), TransferError> {
        if !self.is_open() {
            return Err(TransferError::Refused(TransferRefused::NotLeader { leader: None }));
        }
        let (reply, client) = oneshot::channel();
        let event = ReplicaEvent::TransferTo(TransferRequest { to, deadline, reply });
        match self.events.send_until(event, deadline) {
            Ok(()) => {}
            Err(SendTimeoutError::Timeout(_)) => return Err(TransferError::TimedOut),
            Err(SendTimeoutError::Closed(_)) => return Err(TransferError::Stopped),
        }
        // The owner answers at its first tick after the deadline.
        client.recv().unwrap_or(Err(TransferError::Stopped))
    }

    /// Returns the members in effect on this node: the last list in its log. The list is empty on a
    /// node that waits to become a member of a cluster.
    pub fn members(&self) -> Arc<Membership> {
        self.shared.members()
    }

    /// Starts an election now. For tests and operators.
    pub fn campaign(&self) {
        self.send(ReplicaEvent::Campaign);
    }

    /// Waits until the node has stopped. Returns the error if it was not asked to stop: its log
    /// failed, its directory is refused, or an invariant is broken. The process should exit then.
    pub fn wait_fatal(&self) -> Option<Arc<ReplicaError>> {
        self.shared.wait_end()
    }

    /// Stops the node and waits until its log is closed, but at most 10 seconds: a disk may hang
    /// for ever. Pending operations end with an unknown outcome.
    pub fn stop(self) {
        self.stop_until(time::now() + STOP_TIMEOUT);
    }

    /// As [`Replica::stop`], but waits until `deadline`. Returns whether the log is closed. If not,
    /// its directory stays locked until the disk has answered or the process has ended.
    pub fn stop_until(self, deadline: Instant) -> bool {
        self.shared.stop();
        self.roster().inspect(|roster| roster.stop());
        let is_closed = self.shared.running.wait_until(deadline);
        if !is_closed {
            tracing::warn!(id = %self.id(), "the disk does not answer, or the state machine hangs; the replica stops without it");
        }
        is_closed
    }
}

/// Waits for the results of commands that may have been appended.
pub(super) fn await_results<T>(
    client: &oneshot::Receiver<Result<T, ProposeError>>,
    deadline: Instant,
) -> Result<T, ProposeError> {
    match client.recv_until(deadline) {
        Ok(result) => result,
        Err(RecvTimeoutError::Timeout) => Err(ProposeError::OutcomeUnknown { reason: "the deadline passed" }),
        Err(RecvTimeoutError::Closed) => Err(ProposeError::OutcomeUnknown { reason: "the replica stopped" }),
    }
}

/// Bytes of the entries in a message.
pub(super) fn entry_bytes(message: &Message) -> usize {
    match &message.body {
        Body::AppendEntries(append) => append.entries.iter().map(Entry::size).sum::<usize>(),
        _ => 0,
    }
}
