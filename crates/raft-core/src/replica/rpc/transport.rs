//! `RpcTransport` sends Raft messages to the peers over `fiber-rpc`.
//!
//! Messages are sent one way. Messages that are sent together share a frame; the channel's writer
//! fiber encodes frames, and gathers them into one write. If there is no connection or the outbox
//! is full, a message is dropped and the core is notified: it falls back to probing. Chunks of
//! snapshots and forwarded requests are calls with a deadline. Chunks for another zone are
//! compressed.
//!
//! Peers are added and removed with the members ([`Transport::add_peers`]), and when they advertise
//! their addresses. `addresses` has the order in which the addresses of a peer are tried. Each may
//! have a host name, which the channel looks up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::{CallOptions, Caller, Channel, ChannelConfig, Compression, Login, Request, Target};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::core::{Body, Index, Member, Membership, Message, NodeId};
use crate::members::Inquirer;
use crate::replica::addresses::Connections;
use crate::replica::codec;
use crate::replica::handle::entry_bytes;
use crate::replica::leader::ForwardError;
use crate::replica::reads::ReadMessage;
use crate::replica::sender::Sender;
use crate::replica::traces::{self, EntryTrace};
use crate::replica::transport::{Dropped, Forwarded, Transport, TransportError};
use crate::snapshot::{SnapshotAck, SnapshotChunk};
use crate::wal::Identity;

use super::peer::{self, Borrowed, Peer};
use super::peers::Peers;
use super::{CHUNK, FORWARD, MESSAGES, READ, SERVICE, START_METADATA};

/// Most bytes of entries in a frame, whatever the channel would take.
const MAX_FRAME_BYTES: usize = 4 << 20;

/// Of each 1024 sends to nodes without an address, the one with this number is logged. A few are
/// normal: the first messages of a new leader may overtake its address.
const LOGGED_SEND: u64 = 100;

/// Sends to peers by their address or host name. It keeps two connections to each, so that
/// heartbeats and votes never wait behind entries, and measures the round-trip time twice a second.
///
/// With each measurement it advertises where this node listens. So a peer can answer although this
/// node has joined or moved while the peer was down. The peer tries that address after those of its
/// list of members and of its configuration.
pub struct RpcTransport {
    cluster: u64,
    pub(super) peers: Arc<Peers>,
    borrowed: Borrowed,
    /// The number of sends to nodes without an address.
    unaddressed: AtomicU64,
    /// The zones of the members that have one.
    zones: Spin<BTreeMap<NodeId, String>>,
    /// Most bytes of entries in a frame; one message may exceed it.
    frame_bytes: usize,
    /// The start of the node, sent with each frame.
    pub(super) start: OnceLock<Bytes>,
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
        // The other half of a frame is left for the data around the entries.
        let frame_bytes = (config.frame.max_payload / 2).min(MAX_FRAME_BYTES);
        let transport = RpcTransport {
            cluster,
            peers: Peers::new(cluster, config, login),
            borrowed: Borrowed::default(),
            unaddressed: AtomicU64::new(0),
            zones: Spin::new(BTreeMap::new()),
            frame_bytes,
            start: OnceLock::new(),
        };
        peers.iter().for_each(|(&id, &address)| transport.set_address(id, address));
        transport
    }

    /// Sets the address of a peer. If a later list of members has another one, that is tried first.
    pub fn set_address(&self, id: NodeId, address: SocketAddr) {
        self.set_target(id, address.into());
    }

    /// As [`RpcTransport::set_address`], for a peer with a host name. The name is looked up at each
    /// reconnect, and every 10 seconds while the peer is connected.
    pub fn set_target(&self, id: NodeId, target: Target) {
        self.peers.change(id, |book| {
            book.configure(id, target);
            Connections::Stay
        });
    }

    /// Sets the address that this node advertises to its peers. Without this call, it advertises
    /// the address that the server of its [`RaftService`](super::RaftService) has bound, and its
    /// address in the list of members. Use it if neither is right, as for a node behind NAT that
    /// has moved.
    pub fn set_advertised_target(&self, target: Target) {
        self.peers.change_own(|own| own.advertised = Some(target));
    }

    /// Moves the connections of a node to `target`, at which the application has found it, even if
    /// a process answers with its ID elsewhere. The node need not be a member: then the address
    /// expires, as one that the node has advertised does.
    pub fn confirm_target(&self, id: NodeId, target: Target) {
        let now = time::now();
        self.peers.change(id, |book| book.confirm(id, target, now));
    }

    /// Returns the peer that a message is sent to.
    fn receiver(&self, to: NodeId) -> Result<Arc<Peer>, Dropped> {
        let peer = self.peers.get(to);
        if peer.is_none() && self.unaddressed.fetch_add(1, Ordering::Relaxed) % 1024 == LOGGED_SEND {
            tracing::warn!(%to, "dropped raft messages for a node whose address is not known");
        }
        peer.ok_or(Dropped)
    }

    /// Returns LZ4 if the two nodes are in different zones. Otherwise the channel chooses the
    /// compression.
    fn compression(&self, from: NodeId, to: NodeId) -> Option<Compression> {
        self.zones.lock(|zones| (zones.get(&from)? != zones.get(&to)?).then_some(Compression::Lz4))
    }

    /// Makes a call to the service of a peer.
    fn request(&self, method: &'static str, frame: Bytes, deadline: Instant) -> Request {
        let options = self.peers.call_options(deadline);
        let options = match self.start.get() {
            Some(start) => options.metadata(START_METADATA, start.clone()),
            None => options,
        };
        Request::new(SERVICE, method, frame, options)
    }

    fn send_frames(
        &self,
        channel: &Channel,
        mut messages: Vec<Message>,
        traces: &[EntryTrace],
    ) -> Result<(), Dropped> {
        while !messages.is_empty() {
            let later = messages.split_off(fitting(&messages, self.frame_bytes));
            let part = std::mem::replace(&mut messages, later);
            // A message does not wait, so its deadline is ignored.
            let mut request = self.request(MESSAGES, Bytes::new(), time::now());
            // A follower refuses entries that come before earlier ones.
            request.options.in_order = part.iter().any(is_append);
            if let Some(traces) = traces::encode(traces, &part) {
                request.options.metadata.push(traces::METADATA, traces);
            }
            let (cluster, bytes) = (self.cluster, codec::max_frame_bytes(&part));
            let encode = move || codec::encode_messages(cluster, &part);
            channel.one_way_with(request, bytes, encode).map_err(|_| Dropped)?;
        }
        Ok(())
    }

    /// The channel that carries entries and snapshots to a peer.
    pub fn channel(&self, id: NodeId) -> Option<&Channel> {
        let peer = self.borrowed.get(id).or_else(|| Some(self.borrowed.insert(&self.peers.get(id)?)))?;
        Some(&peer.data)
    }

    /// Closes all channels.
    pub fn close(&self) {
        self.peers.close();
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
        let peer = self.receiver(to)?;
        if messages.iter().all(is_append) {
            return self.send_frames(&peer.data, messages, traces);
        }
        let (appends, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_append);
        self.send_frames(peer.control(), others, traces).and(self.send_frames(&peer.data, appends, traces))
    }

    fn send_read(&self, message: ReadMessage) -> Result<(), Dropped> {
        let peer = self.receiver(message.to)?;
        let request = self.request(READ, codec::encode_read(self.cluster, &message), time::now());
        peer.control().one_way(request).map_err(|_| Dropped)
    }

    fn round_trip(&self, to: NodeId) -> Option<Duration> {
        self.peers.get(to)?.round_trip()
    }

    fn progress(&self, to: NodeId) -> Option<u64> {
        Some(self.peers.get(to)?.data.progress_reports())
    }

    fn reported_bytes(&self, to: NodeId) -> Option<u64> {
        Some(self.peers.get(to)?.data.reported_bytes())
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, deadline: Instant) -> Result<SnapshotAck, TransportError> {
        let to = chunk.to;
        let failed = |reason: String| TransportError { to, reason };
        let peer = self.peers.get(to).ok_or_else(|| failed("its address is not known".to_owned()))?;
        let mut request = self.request(CHUNK, codec::encode_chunk(self.cluster, &chunk), deadline);
        request.options.compression = self.compression(chunk.from, to);
        let answer = peer.data.unary(request).map_err(|error| failed(error.to_string()))?;
        codec::decode_ack(self.cluster, answer.payload).map_err(|error| failed(error.to_string()))
    }

    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        if request.commands.len() > codec::MAX_FORWARDED_COMMANDS {
            return Err(ForwardError::Overloaded);
        }
        let peer = self.peers.get(request.to).ok_or(ForwardError::Unreachable)?;
        let frame = codec::encode_forwarded(self.cluster, &request);
        let answer = peer.data.unary(self.request(FORWARD, frame, deadline));
        let answer = answer.map_err(|error| ForwardError::from(&error))?;
        codec::decode_result(self.cluster, answer.payload)
            .unwrap_or_else(|error| Err(ForwardError::OutcomeUnknown(error.to_string())))
    }

    fn inquirer(self: Arc<Self>) -> Option<Arc<dyn Inquirer>> {
        Some(self)
    }

    fn identify(&self, identity: &Identity, incarnation: u64) {
        self.peers.set_sender(Sender::new(identity, identity.members.cluster(), incarnation).encode());
    }

    fn advertise(&self, id: NodeId, listener: Option<SocketAddr>) {
        self.peers.change_own(|own| {
            own.id = Some(id);
            own.listener = listener.or(own.listener);
        });
    }

    fn learn_addresses(&self, id: NodeId, addresses: &[Target]) {
        let now = time::now();
        let mut is_new = false;
        self.peers.change(id, |book| {
            is_new = book.learn(id, addresses, now);
            Connections::Stay
        });
        if is_new {
            tracing::info!(peer = %id, ?addresses, "learnt where a node listens");
        }
    }

    fn add_peers(&self, members: &Membership) {
        let zoned = members.members().iter().filter(|member| !member.zone.is_empty());
        let next = zoned.map(|member| (member.id, member.zone.clone())).collect();
        drop(self.zones.lock(|zones| std::mem::replace(zones, next)));
        for member in members.members() {
            let target = recorded(member);
            self.peers.change(member.id, |book| book.record(member, target));
        }
    }

    fn keep_peers(&self, members: &Membership) {
        self.peers.keep(members);
    }

    fn protocol(&self, from: NodeId, to: &Member, deadline: Instant) -> Result<u16, TransportError> {
        let failed = |reason: String| TransportError { to: to.id, reason };
        let ask = |channel: &Channel| {
            peer::ask_protocol(channel, self.cluster, from, to.id, CallOptions::new(deadline))
                .map_err(|error| failed(error.to_string()))
        };
        match (recorded(to), self.peers.get(to.id)) {
            (None, Some(peer)) => ask(&peer.data),
            (Some(target), Some(peer)) if peer.data.target().contains(&target) => ask(&peer.data),
            (Some(target), _) => {
                let channel = self.peers.new_channel(target);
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

#[cfg(test)]
mod tests {
    use fiber_runtime::Runtime;

    use super::*;

    #[test]
    fn chunks_are_compressed_between_zones_only() {
        crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
            let transport = RpcTransport::new(1, &BTreeMap::new(), &ChannelConfig::lan());
            let member =
                |(id, zone): (u64, &str)| Member { zone: zone.to_owned(), ..Member::new(NodeId(id)) };
            transport.add_peers(&Membership::new(0, [(0, "a"), (1, "a"), (2, "b"), (3, "")].map(member)));
            let ways = [1, 2, 3].map(|to| transport.compression(NodeId(0), NodeId(to)));
            assert_eq!(ways, [None, Some(Compression::Lz4), None]);
        });
    }
}
