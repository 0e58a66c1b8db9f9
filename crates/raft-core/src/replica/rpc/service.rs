//! `RaftService` checks the frames of peers and passes them to the replica.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Dispatch, Service, Status};
use fiber_runtime::time;

use crate::core::{Body, HeartbeatResponse, Message, NodeId, PROTOCOL};
use crate::members::wire::Field;
use crate::members::{Question, Start};
use crate::replica::codec;
use crate::replica::handle::Replica;
use crate::replica::sender::{self, Sender};
use crate::replica::state_machine::StateMachine;

use super::{CHUNK, FORWARD, MEET, MESSAGES, READ, SERVICE, START_METADATA, VERSION, advertisement};

/// Frames up to this size are copied out of the connection's read buffer: an entry stays in memory
/// for a while, and a small one must not keep a whole buffer with it.
const COPIED_FRAME_BYTES: usize = 8 << 10;

/// How long a leader works on a forwarded request that has no deadline.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

/// Receives messages for a replica, and the addresses that peers advertise. Register it with the
/// node's RPC server. Every caller that the server admits, and that names the cluster, is trusted.
pub struct RaftService<S: StateMachine> {
    replica: Replica<S>,
    cluster: u64,
    refused: AtomicU64,
}

impl<S: StateMachine> RaftService<S> {
    /// Receives the messages that members of `cluster` send to `replica`.
    pub fn new(replica: Replica<S>, cluster: u64) -> RaftService<S> {
        RaftService { replica, cluster, refused: AtomicU64::new(0) }
    }

    /// Refuses a frame that cannot be decoded or is not for this node: peers are not trusted.
    fn refuse(&self, cx: &CallContext, reason: &dyn std::fmt::Display) -> Status {
        // Only the first refusal and then every 1024th is logged, so that a broken peer cannot fill
        // the disk with log lines.
        if self.refused.fetch_add(1, Ordering::Relaxed).is_multiple_of(1024) {
            tracing::warn!(peer = %cx.peer(), %reason, "refused a raft frame");
        }
        Status::not_executed(Code::InvalidArgument, reason.to_string())
    }

    /// Refuses a frame of another cluster. Returns the incarnation of the sender, or 0.
    fn check_sender(&self, cx: &CallContext) -> Result<u64, Status> {
        let replica = &self.replica;
        let own = Sender::new(replica.identity(), replica.cluster(), replica.incarnation());
        let sender = cx.metadata().get(sender::METADATA).and_then(Sender::decode);
        match sender.and_then(|sender| own.refusal(&sender)) {
            Some(reason) => Err(self.refuse(cx, &reason)),
            None => Ok(sender.map_or(0, |sender| sender.incarnation)),
        }
    }

    /// Checks that the frame comes from another node and is for this one. The core decides which
    /// messages it accepts from a node that is not a member here: the node may have become one by a
    /// change that this node does not know yet.
    fn check(&self, cx: &CallContext, from: NodeId, to: NodeId) -> Result<(), Status> {
        let id = self.replica.id();
        if to != id {
            return Err(self.refuse(cx, &format_args!("it is for node {to}, this is node {id}")));
        }
        if from == id {
            return Err(self.refuse(cx, &format_args!("node {from} is no peer of node {id}")));
        }
        Ok(())
    }

    /// Refuses a frame from a start of its sender that is not recorded here.
    fn check_start(&self, cx: &CallContext) -> Result<(), Status> {
        let start = || cx.metadata().get(START_METADATA).and_then(Start::decode);
        let reason = match self.replica.roster().is_none_or(|roster| roster.accepts(start())) {
            true => return Ok(()),
            false if self.replica.is_open() => "the start of the sender is not known here yet",
            false => "the node does not take part in its cluster yet",
        };
        Err(Status::not_executed(Code::Unavailable, reason))
    }

    fn admits(&self, incarnation: u64, message: &Message) -> bool {
        self.replica.roster().is_none_or(|roster| roster.admits(incarnation, message))
    }

    /// Answers a question about this node. The caller may have data with another cluster ID.
    fn meet(&self, cx: &CallContext, mut payload: &[u8]) -> Result<Bytes, Status> {
        let roster = self.replica.roster().ok_or_else(|| Status::unknown_method(SERVICE, MEET))?;
        let (cluster, mut question) =
            <(u64, Question)>::take(&mut payload).ok_or_else(|| self.refuse(cx, &"it is no question"))?;
        if cluster != self.cluster {
            return Err(
                self.refuse(cx, &codec::CodecError::WrongCluster { expected: self.cluster, found: cluster })
            );
        }
        // A caller that listens on all interfaces does not know its address.
        if let Some((_, caller)) = question.caller.as_mut().filter(|(_, it)| it.addresses.is_empty()) {
            let advertised = cx.metadata().get(advertisement::METADATA).unwrap_or_default();
            caller
                .addresses
                .extend(advertisement::decode(advertised, cx.peer()).first().map(ToString::to_string));
        }
        let reply =
            roster.answer(question).map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
        Ok(reply.to_bytes().into())
    }

    /// Gives the transport the addresses that came with a probe of `from`, which is checked.
    fn learn(&self, cx: &CallContext, from: NodeId, incarnation: u64) {
        let Some(advertised) = cx.metadata().get(advertisement::METADATA) else { return };
        let replica = &self.replica;
        let body = Body::HeartbeatResponse(HeartbeatResponse { read_token: 0 });
        let echo = Message { from, to: replica.id(), term: replica.standing().1, body };
        if self.admits(incarnation, &echo) {
            let addresses = advertisement::decode(advertised, cx.peer());
            replica.shared.stop_on_panic("transport", || replica.transport.learn_addresses(from, &addresses));
        }
    }
}

impl<S: StateMachine> Service for RaftService<S> {
    fn name(&self) -> &str {
        SERVICE
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        // Delivering messages never blocks; storing a chunk and proposing do.
        if matches!(method, MESSAGES | READ | VERSION) { Dispatch::Inline } else { Dispatch::Fiber }
    }

    fn listens_on(&self, address: SocketAddr) {
        self.replica.transport.advertise(self.replica.id(), Some(address));
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        if method == MEET {
            return self.meet(cx, &payload);
        }
        let incarnation = self.check_sender(cx)?;
        match method {
            MESSAGES => {
                let payload = detached(payload);
                let mut messages =
                    codec::decode_messages(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                if let Some(first) = messages.first() {
                    self.check(cx, first.from, first.to)?;
                }
                if let Some(roster) = self.replica.roster().filter(|_| !self.replica.is_open()) {
                    roster.note_messages(&messages);
                }
                self.check_start(cx)?;
                messages.retain(|message| self.admits(incarnation, message));
                self.replica.deliver_traced(messages, cx);
                Ok(Bytes::new())
            }
            READ => {
                let message =
                    codec::decode_read(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                self.check(cx, message.from, message.to)?;
                self.check_start(cx)?;
                if let Some(message) = message.filtered(|echo: &Message| self.admits(incarnation, echo)) {
                    self.replica.deliver_read(message);
                }
                Ok(Bytes::new())
            }
            CHUNK => {
                let chunk =
                    codec::decode_chunk(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                self.check(cx, chunk.from, chunk.to)?;
                self.check_start(cx)?;
                let (from, to) = (chunk.from, chunk.to);
                let ack = self.replica.deliver_chunk(chunk);
                Ok(codec::encode_ack(self.cluster, to, from, &ack))
            }
            FORWARD => {
                let request = codec::decode_forwarded(self.cluster, detached(payload))
                    .map_err(|error| self.refuse(cx, &error))?;
                let (from, to) = (request.from, request.to);
                self.check(cx, from, to)?;
                self.check_start(cx)?;
                let deadline = cx.deadline().unwrap_or_else(|| time::now() + FORWARD_TIMEOUT);
                let result = self.replica.deliver_forwarded(request, deadline);
                Ok(codec::encode_result(self.cluster, to, from, &result))
            }
            VERSION => {
                let (from, to, _) =
                    codec::decode_protocol(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                self.check(cx, from, to)?;
                self.learn(cx, from, incarnation);
                Ok(codec::encode_protocol(self.cluster, to, from, PROTOCOL))
            }
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }
}

/// Copies a small frame out of the read buffer, see [`COPIED_FRAME_BYTES`].
fn detached(frame: Bytes) -> Bytes {
    if frame.len() <= COPIED_FRAME_BYTES { Bytes::copy_from_slice(&frame) } else { frame }
}
