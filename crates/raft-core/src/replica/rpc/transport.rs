//! The transport between real nodes: one fiber-rpc channel per peer, and the receiving service.
//!
//! Messages are sent one way. Messages that are sent together share a frame; the channel's writer
//! fiber gathers frames into one write. If there is no connection or the outbox is full, a message
//! is dropped and the core is notified: it falls back to probing. Chunks of snapshots and
//! forwarded requests are calls with a deadline.
//!
//! Peers are added and removed with the members ([`Transport::add_peers`]). An address in the list
//! of members has precedence over that of the configuration, because it is newer. It may have a
//! host name, which the channel looks up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig, Code, Dispatch, Login, Request,
    Service, Status, Target,
};
use fiber_runtime::sync::Spin;
use fiber_runtime::{Handle, time};

use crate::core::{Body, Index, Member, Membership, Message, NodeId, PROTOCOL};
use crate::snapshot::{SnapshotAck, SnapshotChunk};
use crate::wal::Identity;

use super::WORKER;
use super::codec;
use super::handle::{Replica, entry_bytes};
use super::leader::ForwardError;
use super::sender::{self, Sender};
use super::state_machine::StateMachine;
use super::traces::{self, EntryTrace};
use super::transport::{Dropped, Forwarded, Transport, TransportError};

/// Name of the service.
const SERVICE: &str = "moon.Raft";
const MESSAGES: &str = "Messages";
const CHUNK: &str = "Chunk";
const FORWARD: &str = "Forward";
const VERSION: &str = "Protocol";

/// Frames up to this size are copied out of the connection's read buffer: an entry lives as long as
/// the log in memory, and a small one must not keep a whole buffer with it.
const COPIED_FRAME_BYTES: usize = 8 << 10;

/// If so many bytes wait for a peer, heartbeats get frames of their own, which overtake the
/// entries.
const LARGE_BYTES: usize = 256 << 10;

/// Most bytes of entries in a frame, whatever the channel would take.
const MAX_FRAME_BYTES: usize = 4 << 20;

/// How long a leader works on a forwarded request that has no deadline.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

/// While a peer is connected, its name is looked up at this interval: another node may have got the
/// address.
const NAME_REFRESH: Duration = Duration::from_secs(10);

/// Sends to peers by their address or host name.
pub struct RpcTransport {
    cluster: u64,
    config: ChannelConfig,
    runtime: Handle,
    login: Option<Arc<dyn Login>>,
    peers: Peers,
    /// Where each peer is. `peers` changes under this lock only.
    places: Spin<BTreeMap<NodeId, Places>>,
    /// Most bytes of entries in a frame; one message may exceed it.
    frame_bytes: usize,
    /// Sent with each frame, see [`sender`].
    sender: OnceLock<Bytes>,
    /// Replaces `sender` when the cluster has got its number.
    numbered: OnceLock<Bytes>,
    /// Metadata of the application, sent with each frame as well.
    metadata: OnceLock<(&'static str, Bytes)>,
}

/// The places of a peer, in the order in which they are tried.
#[derive(Default)]
struct Places {
    /// From the list of members, or from the configuration before there is one.
    recorded: Option<Target>,
    /// See [`RpcTransport::set_further_places`].
    further: Option<Target>,
}

impl Places {
    fn target(&self) -> Option<Target> {
        let all = self.recorded.iter().chain(&self.further).cloned().reduce(|first, next| first.or(&next));
        all.map(|target| target.refresh_every(NAME_REFRESH))
    }
}

/// The channel to a peer.
struct Peer {
    id: NodeId,
    channel: Channel,
    /// The peer has left. If it comes back, it gets a new entry.
    is_gone: AtomicBool,
    next: Peers,
}

/// A list that only grows, so that references to channels stay valid without a lock. It has one
/// entry for each time that a peer was added.
#[derive(Default)]
struct Peers(OnceLock<Box<Peer>>);

impl Peers {
    fn iter(&self) -> impl Iterator<Item = &Peer> {
        std::iter::successors(self.0.get().map(|peer| &**peer), |peer| peer.next.0.get().map(|next| &**next))
    }

    fn present(&self) -> impl Iterator<Item = &Peer> {
        self.iter().filter(|peer| !peer.is_gone.load(Ordering::Acquire))
    }

    fn push(&self, peer: Peer) {
        let mut peer = Box::new(peer);
        let mut end = self;
        while let Err(refused) = end.0.set(peer) {
            peer = refused;
            end = &end.0.get().expect("it is set, so the new peer was refused").next;
        }
    }
}

impl RpcTransport {
    /// Makes the transport of a member of `cluster` to its peers. Connects at once, in the
    /// background. Peers with host names are added by [`RpcTransport::set_target`]. Must be called
    /// in a fiber.
    pub fn new(cluster: u64, peers: &BTreeMap<NodeId, SocketAddr>, config: &ChannelConfig) -> RpcTransport {
        RpcTransport::with_login(cluster, peers, config, None)
    }

    /// As [`RpcTransport::new`]. Each connection to a peer begins with `login`.
    pub fn with_login(
        cluster: u64,
        peers: &BTreeMap<NodeId, SocketAddr>,
        config: &ChannelConfig,
        login: Option<Arc<dyn Login>>,
    ) -> RpcTransport {
        // The rest is for the data around the entries.
        let frame_bytes = (config.frame.max_payload / 2).min(MAX_FRAME_BYTES);
        let transport = RpcTransport {
            cluster,
            config: config.clone(),
            runtime: Handle::try_current().expect("RpcTransport::new is called in a fiber of a runtime"),
            login,
            peers: Peers::default(),
            places: Spin::new(BTreeMap::new()),
            frame_bytes,
            sender: OnceLock::new(),
            numbered: OnceLock::new(),
            metadata: OnceLock::new(),
        };
        peers.iter().for_each(|(&id, &address)| transport.set_address(id, address));
        transport
    }

    /// Sets the address of a peer, until a list of members has another one.
    pub fn set_address(&self, id: NodeId, address: SocketAddr) {
        self.set_target(id, address.into());
    }

    /// As [`RpcTransport::set_address`], for a peer with a host name. The name is looked up at each
    /// reconnect, and every 10 seconds while the peer is connected.
    pub fn set_target(&self, id: NodeId, target: Target) {
        self.change_places(id, |places| places.recorded = Some(target));
    }

    /// Sets the places at which a node is tried when its recorded address does not answer. They
    /// replace those of an earlier call; `None` removes them. The node need not be a member, and
    /// keeps these places and its channel when the list of members changes.
    pub fn set_further_places(&self, id: NodeId, further: Option<Target>) {
        self.change_places(id, |places| places.further = further);
    }

    /// Changes the places of a node, and opens, redirects or closes its channel to match.
    fn change_places(&self, id: NodeId, change: impl FnOnce(&mut Places)) {
        // Under the lock, so that two changes leave one channel with the later places. Nothing here
        // suspends the fiber.
        let changed = self.places.lock(|all| {
            let places = all.entry(id).or_default();
            change(places);
            let peer = self.peers.present().find(|peer| peer.id == id);
            match (places.target(), peer) {
                (Some(target), Some(peer)) => peer.channel.set_target(target),
                (Some(target), None) => {
                    let channel = Channel::to_on(self.runtime.clone(), target, self.config.clone())
                        .with_login(self.login.clone());
                    self.peers.push(Peer {
                        id,
                        channel,
                        is_gone: AtomicBool::new(false),
                        next: Peers::default(),
                    });
                }
                (None, peer) => {
                    all.remove(&id);
                    return peer.inspect(|peer| peer.is_gone.store(true, Ordering::Release));
                }
            }
            self.peers.present().find(|peer| peer.id == id)
        });
        match changed {
            Some(peer) if peer.is_gone.load(Ordering::Acquire) => peer.channel.close(),
            Some(peer) => peer.channel.connect_on(WORKER),
            None => {}
        }
    }

    /// Sends a name and a value with each frame, for a service of the application that checks
    /// frames before [`RaftService`] does. Call it once, before the replica starts.
    pub fn add_metadata(&self, name: &'static str, value: Bytes) {
        assert!(self.metadata.set((name, value)).is_ok(), "a transport takes metadata once");
    }

    /// Makes a call to the service of a peer.
    fn request(&self, method: &'static str, frame: Bytes, deadline: Instant) -> Request {
        let options = CallOptions::new(deadline);
        let options = match self.numbered.get().or_else(|| self.sender.get()) {
            Some(sender) => options.metadata(sender::METADATA, sender.clone()),
            None => options,
        };
        let options = match self.metadata.get() {
            Some((name, value)) => options.metadata(*name, value.clone()),
            None => options,
        };
        Request::new(SERVICE, method, frame, options)
    }

    fn send_frames(
        &self,
        channel: &Channel,
        messages: &[Message],
        traces: &[EntryTrace],
    ) -> Result<(), Dropped> {
        let mut rest = messages;
        while !rest.is_empty() {
            let (part, later) = rest.split_at(fitting(rest, self.frame_bytes));
            let frame = codec::encode_messages(self.cluster, part);
            // A message does not wait, so its deadline is ignored.
            let mut request = self.request(MESSAGES, frame, time::now());
            // A follower refuses entries that come before earlier ones.
            request.options.in_order = part.iter().any(is_append);
            if let Some(traces) = traces::encode(traces, part) {
                request.options.metadata.push(traces::METADATA, traces);
            }
            channel.one_way(request).map_err(|_| Dropped)?;
            rest = later;
        }
        Ok(())
    }

    /// The channel to a peer.
    pub fn channel(&self, id: NodeId) -> Option<&Channel> {
        self.peers.present().find(|peer| peer.id == id).map(|peer| &peer.channel)
    }

    /// Closes all channels.
    pub fn close(&self) {
        self.peers.present().for_each(|peer| peer.channel.close());
    }
}

impl Transport for RpcTransport {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        self.send_all(message.to, vec![message])
    }

    fn send_all(&self, to: NodeId, messages: Vec<Message>) -> Result<(), Dropped> {
        self.send_traced(to, messages, &[])
    }

    fn send_traced(&self, to: NodeId, messages: Vec<Message>, traces: &[EntryTrace]) -> Result<(), Dropped> {
        let channel = self.channel(to).ok_or(Dropped)?;
        let waiting = channel.stats().outbox_bytes + messages.iter().map(entry_bytes).sum::<usize>();
        if waiting < LARGE_BYTES {
            // One frame costs less than two.
            return self.send_frames(channel, &messages, traces);
        }
        let (appends, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_append);
        self.send_frames(channel, &others, traces)?;
        self.send_frames(channel, &appends, traces)
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, deadline: Instant) -> Result<SnapshotAck, TransportError> {
        let to = chunk.to;
        let failed = |reason: String| TransportError { to, reason };
        let channel = self.channel(to).ok_or_else(|| failed("its address is not known".to_owned()))?;
        let frame = codec::encode_chunk(self.cluster, &chunk);
        let answer =
            channel.unary(self.request(CHUNK, frame, deadline)).map_err(|error| failed(error.to_string()))?;
        codec::decode_ack(self.cluster, answer.payload).map_err(|error| failed(error.to_string()))
    }

    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        if request.commands.len() > codec::MAX_FORWARDED_COMMANDS {
            return Err(ForwardError::Overloaded);
        }
        let channel = self.channel(request.to).ok_or(ForwardError::Unreachable)?;
        let frame = codec::encode_forwarded(self.cluster, &request);
        let answer = channel.unary(self.request(FORWARD, frame, deadline));
        let answer = answer.map_err(|error| ForwardError::from(&error))?;
        codec::decode_result(self.cluster, answer.payload)
            .unwrap_or_else(|error| Err(ForwardError::OutcomeUnknown(error.to_string())))
    }

    fn identify(&self, identity: &Identity, incarnation: u64) {
        let sender = Sender::new(identity, identity.members.cluster(), incarnation).encode();
        // A transport belongs to one replica, whose cluster gets one number.
        let _ = self.sender.set(sender).or_else(|sender| self.numbered.set(sender));
    }

    fn add_peers(&self, members: &Membership) {
        for member in members.members() {
            if let Some(target) = recorded(member) {
                self.set_target(member.id, target);
            }
        }
    }

    fn keep_peers(&self, members: &Membership) {
        for peer in self.peers.present().filter(|peer| members.get(peer.id).is_none()) {
            self.change_places(peer.id, |places| places.recorded = None);
        }
    }

    fn protocol(&self, from: NodeId, to: &Member, deadline: Instant) -> Result<u16, TransportError> {
        let failed = |reason: String| TransportError { to: to.id, reason };
        let question = codec::encode_protocol(self.cluster, from, to.id, PROTOCOL);
        let ask = |channel: &Channel| match channel.call(SERVICE, VERSION, question, deadline) {
            Ok(answer) => codec::decode_protocol(self.cluster, answer)
                .map(|(_, _, protocol)| protocol)
                .map_err(|error| failed(error.to_string())),
            Err(CallError::Remote(status)) if status.code() == Code::UnknownMethod => Ok(0),
            Err(error) => Err(failed(error.to_string())),
        };
        match (recorded(to), self.channel(to.id)) {
            (None, Some(channel)) => ask(channel),
            (Some(target), Some(channel)) if channel.target().contains(&target) => ask(channel),
            (Some(target), _) => {
                let channel = Channel::to(target, self.config.clone()).with_login(self.login.clone());
                let answer = ask(&channel);
                channel.close();
                answer
            }
            (None, _) => Err(failed("its address is not known".to_owned())),
        }
    }
}

/// Returns where a member listens for its peers, if the list has it.
fn recorded(member: &Member) -> Option<Target> {
    member.addresses.first()?.parse().ok()
}

/// Copies a small frame out of the read buffer, see [`COPIED_FRAME_BYTES`].
fn detached(frame: Bytes) -> Bytes {
    if frame.len() <= COPIED_FRAME_BYTES { Bytes::copy_from_slice(&frame) } else { frame }
}

fn is_append(message: &Message) -> bool {
    matches!(message.body, Body::AppendEntries(_))
}

/// Returns how many of `messages` fit into a frame with at most `max_bytes` of entries. At least
/// one.
fn fitting(messages: &[Message], max_bytes: usize) -> usize {
    let mut bytes = 0;
    let fits = |message: &&Message| {
        bytes += entry_bytes(message);
        bytes <= max_bytes
    };
    messages.iter().take(codec::MAX_MESSAGES).take_while(fits).count().max(1)
}

/// Receives messages for a replica. Register it with the node's RPC server.
pub struct RaftService<S: StateMachine> {
    replica: Replica<S>,
    cluster: u64,
    refused: AtomicU64,
    filter: Option<Filter>,
}

/// See [`RaftService::with_filter`].
type Filter = Box<dyn Fn(u64, &Message) -> bool + Send + Sync>;

impl<S: StateMachine> RaftService<S> {
    /// Receives the messages that members of `cluster` send to `replica`.
    pub fn new(replica: Replica<S>, cluster: u64) -> RaftService<S> {
        RaftService { replica, cluster, refused: AtomicU64::new(0), filter: None }
    }

    /// Drops each message for which `filter` returns false. It gets the incarnation of the sender's
    /// data directory, or 0 if the sender names none, and must not block.
    pub fn with_filter(
        self,
        filter: impl Fn(u64, &Message) -> bool + Send + Sync + 'static,
    ) -> RaftService<S> {
        RaftService { filter: Some(Box::new(filter)), ..self }
    }

    /// Refuses a frame that cannot be decoded or is not for this node: peers are not trusted.
    fn refuse(&self, cx: &CallContext, reason: &dyn std::fmt::Display) -> Status {
        // The first one and then every 1024th: a broken peer must not fill the disk with log lines.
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
}

impl<S: StateMachine> Service for RaftService<S> {
    fn name(&self) -> &str {
        SERVICE
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        // Delivering messages never blocks; storing a chunk and proposing do.
        if method == MESSAGES { Dispatch::Inline } else { Dispatch::Fiber }
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        let incarnation = self.check_sender(cx)?;
        match method {
            MESSAGES => {
                let payload = detached(payload);
                let mut messages =
                    codec::decode_messages(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                if let Some(first) = messages.first() {
                    self.check(cx, first.from, first.to)?;
                }
                if let Some(filter) = &self.filter {
                    messages.retain(|message| filter(incarnation, message));
                }
                self.replica.deliver_traced(messages, cx);
                Ok(Bytes::new())
            }
            CHUNK => {
                let chunk =
                    codec::decode_chunk(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                self.check(cx, chunk.from, chunk.to)?;
                let (from, to) = (chunk.from, chunk.to);
                let ack = self.replica.deliver_chunk(chunk);
                Ok(codec::encode_ack(self.cluster, to, from, &ack))
            }
            FORWARD => {
                let request = codec::decode_forwarded(self.cluster, detached(payload))
                    .map_err(|error| self.refuse(cx, &error))?;
                let (from, to) = (request.from, request.to);
                self.check(cx, from, to)?;
                let deadline = cx.deadline().unwrap_or_else(|| time::now() + FORWARD_TIMEOUT);
                let result = self.replica.deliver_forwarded(request, deadline);
                Ok(codec::encode_result(self.cluster, to, from, &result))
            }
            VERSION => {
                let (from, to, _) =
                    codec::decode_protocol(self.cluster, payload).map_err(|error| self.refuse(cx, &error))?;
                self.check(cx, from, to)?;
                Ok(codec::encode_protocol(self.cluster, to, from, PROTOCOL))
            }
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }
}
