//! `RpcTransport` sends to the peers.
//!
//! Messages are sent one way. Messages that are sent together share a frame; the channel's writer
//! fiber gathers frames into one write. If there is no connection or the outbox is full, a message
//! is dropped and the core is notified: it falls back to probing. Chunks of snapshots and
//! forwarded requests are calls with a deadline. Chunks for another zone are compressed.
//!
//! Peers are added and removed with the members ([`Transport::add_peers`]). An address in the list
//! of members has precedence over that of the configuration, because it is newer. It may have a
//! host name, which the channel looks up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::{CallOptions, Caller, Channel, ChannelConfig, Compression, Login, Request, Target};
use fiber_runtime::sync::Spin;
use fiber_runtime::{Handle, time};

use crate::core::{Body, Index, Member, Membership, Message, NodeId};
use crate::replica::codec;
use crate::replica::handle::entry_bytes;
use crate::replica::leader::ForwardError;
use crate::replica::reads::ReadMessage;
use crate::replica::sender::{self, Sender};
use crate::replica::traces::{self, EntryTrace};
use crate::replica::transport::{Dropped, Forwarded, Transport, TransportError};
use crate::snapshot::{SnapshotAck, SnapshotChunk};
use crate::wal::Identity;

use super::peer::{self, Peer, Peers};
use super::{CHUNK, FORWARD, MESSAGES, READ, SERVICE};

/// Most bytes of entries in a frame, whatever the channel would take.
const MAX_FRAME_BYTES: usize = 4 << 20;

/// While a peer is connected, its name is looked up at this interval: another node may have got the
/// address.
const NAME_REFRESH: Duration = Duration::from_secs(10);

/// Sends to peers by their address or host name. It keeps two connections to each, so that
/// heartbeats and votes never wait behind entries, and measures the round-trip time twice a second.
pub struct RpcTransport {
    cluster: u64,
    config: ChannelConfig,
    runtime: Handle,
    login: Option<Arc<dyn Login>>,
    peers: Peers,
    /// Where each peer is. `peers` changes under this lock only.
    places: Spin<BTreeMap<NodeId, Places>>,
    /// The zones of the members that have one.
    zones: Spin<BTreeMap<NodeId, String>>,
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
            zones: Spin::new(BTreeMap::new()),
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

    /// Changes the places of a node, and opens, redirects or closes its channels to match.
    fn change_places(&self, id: NodeId, change: impl FnOnce(&mut Places)) {
        // Under the lock, so that two changes leave one peer with the later places. Nothing here
        // suspends the fiber.
        let (added, removed) = self.places.lock(|all| {
            let places = all.entry(id).or_default();
            change(places);
            match (places.target(), self.peers.get(id)) {
                (Some(target), Some(peer)) => {
                    peer.set_target(target);
                    (None, None)
                }
                (Some(target), None) => {
                    self.peers.push(Peer::new(id, || self.new_channel(target.clone())));
                    (self.peers.get(id), None)
                }
                (None, peer) => {
                    all.remove(&id);
                    (None, peer.inspect(|peer| peer.is_gone.store(true, Ordering::Release)))
                }
            }
        });
        added.inspect(|peer| peer.start(&self.runtime, self.cluster));
        removed.inspect(|peer| peer.close());
    }

    fn new_channel(&self, target: Target) -> Channel {
        Channel::to_on(self.runtime.clone(), target, self.config.clone()).with_login(self.login.clone())
    }

    /// LZ4 if both nodes have a zone, and not the same. Otherwise the channel decides.
    fn compression(&self, from: NodeId, to: NodeId) -> Option<Compression> {
        self.zones.lock(|zones| (zones.get(&from)? != zones.get(&to)?).then_some(Compression::Lz4))
    }

    /// Sends a name and a value with each frame, for a service of the application that checks
    /// frames before [`RaftService`](super::RaftService) does. Call it once, before the replica
    /// starts.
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

    /// The channel that carries entries and snapshots to a peer.
    pub fn channel(&self, id: NodeId) -> Option<&Channel> {
        self.peers.get(id).map(|peer| &peer.data)
    }

    /// Closes all channels.
    pub fn close(&self) {
        self.peers.present().for_each(Peer::close);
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
        let peer = self.peers.get(to).ok_or(Dropped)?;
        if messages.iter().all(is_append) {
            return self.send_frames(&peer.data, &messages, traces);
        }
        let (appends, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_append);
        self.send_frames(peer.control(), &others, traces).and(self.send_frames(&peer.data, &appends, traces))
    }

    fn send_read(&self, message: ReadMessage) -> Result<(), Dropped> {
        let peer = self.peers.get(message.to).ok_or(Dropped)?;
        if message.is_question() && !peer.may_know_read_points() {
            return Err(Dropped);
        }
        let request = self.request(READ, codec::encode_read(self.cluster, &message), time::now());
        peer.control().one_way(request).map_err(|_| Dropped)
    }

    fn round_trip(&self, to: NodeId) -> Option<Duration> {
        self.peers.get(to)?.round_trip()
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, deadline: Instant) -> Result<SnapshotAck, TransportError> {
        let to = chunk.to;
        let failed = |reason: String| TransportError { to, reason };
        let channel = self.channel(to).ok_or_else(|| failed("its address is not known".to_owned()))?;
        let mut request = self.request(CHUNK, codec::encode_chunk(self.cluster, &chunk), deadline);
        request.options.compression = self.compression(chunk.from, to);
        let answer = channel.unary(request).map_err(|error| failed(error.to_string()))?;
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
        let zoned = members.members().iter().filter(|member| !member.zone.is_empty());
        let next = zoned.map(|member| (member.id, member.zone.clone())).collect();
        drop(self.zones.lock(|zones| std::mem::replace(zones, next)));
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
        let ask = |channel: &Channel| {
            peer::ask_protocol(channel, self.cluster, from, to.id, deadline)
                .map_err(|error| failed(error.to_string()))
        };
        match (recorded(to), self.channel(to.id)) {
            (None, Some(channel)) => ask(channel),
            (Some(target), Some(channel)) if channel.target().contains(&target) => ask(channel),
            (Some(target), _) => {
                let channel = self.new_channel(target);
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
