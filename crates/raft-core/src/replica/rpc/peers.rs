//! `Peers` keeps a [`Peer`] for each node of the [`AddressBook`], and probes it twice a second.
//!
//! A probe is a call of `Protocol`. It measures the round-trip time, shows whether the right node
//! is at the other end, and advertises the addresses of this node. So a node that this one reaches
//! can answer it, and no message carries an address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::{CallOptions, Channel, ChannelConfig, Login, Pool, PoolConfig, Target};
use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, Handle, time};

use crate::core::{Membership, NodeId};
use crate::replica::addresses::{AddressBook, Connections, Probe};
use crate::replica::{WORKER, sender};

use super::advertisement;
use super::peer::{Peer, Samples};

/// Time between two probes.
const INTERVAL: Duration = Duration::from_millis(500);

/// How often a peer without a connection is looked at: a new connection is probed soon.
const UNCONNECTED_INTERVAL: Duration = Duration::from_millis(100);

/// A probe without an answer ends after this time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// While a peer is connected, its name is looked up at this interval: another node may have got the
/// address.
const NAME_REFRESH: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub(super) struct Peers {
    pub(super) cluster: u64,
    config: ChannelConfig,
    runtime: Handle,
    login: Option<Arc<dyn Login>>,
    state: Spin<State>,
    /// For questions at addresses to which no peer is connected.
    pool: OnceLock<Pool>,
    /// Sent with each frame, see [`sender`].
    sender: OnceLock<Bytes>,
    /// Replaces `sender` when the cluster has got its number.
    numbered: OnceLock<Bytes>,
}

/// # Invariants
/// Until the peers are closed, `open` has exactly the nodes of `book`.
struct State {
    book: AddressBook<Target>,
    open: BTreeMap<NodeId, Arc<Peer>>,
    own: Own,
    is_closed: bool,
}

/// What this node knows about itself.
#[derive(Default)]
pub(super) struct Own {
    /// `None` until the replica starts.
    pub(super) id: Option<NodeId>,
    pub(super) listener: Option<SocketAddr>,
    /// The address that the application has chosen. No other is advertised then.
    pub(super) advertised: Option<Target>,
}

impl Peers {
    /// Must be called in a fiber.
    pub(super) fn new(cluster: u64, config: &ChannelConfig, login: Option<Arc<dyn Login>>) -> Arc<Peers> {
        let state =
            State { book: AddressBook::new(), open: BTreeMap::new(), own: Own::default(), is_closed: false };
        Arc::new(Peers {
            cluster,
            config: config.clone(),
            runtime: Handle::try_current().expect("RpcTransport::new is called in a fiber of a runtime"),
            login,
            state: Spin::new(state),
            pool: OnceLock::new(),
            sender: OnceLock::new(),
            numbered: OnceLock::new(),
        })
    }

    pub(super) fn get(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.state.lock(|state| state.open.get(&id).cloned())
    }

    /// Changes the addresses of a node, and opens, redirects or closes its channels to match.
    pub(super) fn change(
        self: &Arc<Self>,
        id: NodeId,
        change: impl FnOnce(&mut AddressBook<Target>) -> Connections,
    ) {
        // Under the lock, so that two changes leave one peer with the later addresses. Nothing here
        // suspends the fiber.
        let (added, removed) = self.state.lock(|state| {
            if state.is_closed {
                return (None, None);
            }
            let connections = change(&mut state.book);
            let addresses = state.book.addresses(id);
            let Some(all) = joined(&addresses) else { return (None, state.open.remove(&id)) };
            if let Some(peer) = state.open.get(&id) {
                if connections == Connections::Move {
                    peer.set_target(addresses[0].clone().refresh_every(NAME_REFRESH));
                }
                peer.set_target(all);
                return (None, None);
            }
            let peer = Arc::new(Peer::new(id, || self.new_channel(all.clone())));
            state.open.insert(id, Arc::clone(&peer));
            (Some(peer), None)
        });
        if let Some(peer) = added {
            self.start(&peer);
        }
        if let Some(peer) = removed {
            peer.close();
        }
    }

    /// See [`AddressBook::keep`].
    pub(super) fn keep(self: &Arc<Self>, members: &Membership) {
        for id in self.state.lock(|state| state.book.keep(members)) {
            self.change(id, |_| Connections::Stay);
        }
    }

    pub(super) fn change_own(&self, change: impl FnOnce(&mut Own)) {
        self.state.lock(|state| change(&mut state.own));
    }

    pub(super) fn set_sender(&self, sender: Bytes) {
        // A transport belongs to one replica, whose cluster gets one number.
        let _ = self.sender.set(sender).or_else(|sender| self.numbered.set(sender));
    }

    /// Returns the options of a call that names its [`sender`].
    pub(super) fn call_options(&self, deadline: Instant) -> CallOptions {
        let options = CallOptions::new(deadline);
        match self.numbered.get().or_else(|| self.sender.get()) {
            Some(sender) => options.metadata(sender::METADATA, sender.clone()),
            None => options,
        }
    }

    pub(super) fn new_channel(&self, target: Target) -> Channel {
        Channel::to_on(self.runtime.clone(), target, self.config.clone()).with_login(self.login.clone())
    }

    /// Returns a channel that leads to `target` and nowhere else: that of node `id` if it does.
    pub(super) fn channel_at(&self, id: NodeId, target: &Target) -> Channel {
        let own = self.get(id).map(|peer| peer.control().clone()).filter(|it| target.contains(&it.target()));
        own.unwrap_or_else(|| {
            let config = || PoolConfig { channel: self.config.clone(), ..PoolConfig::default() };
            self.pool.get_or_init(|| Pool::new(config()).with_login(self.login.clone())).channel_to(target)
        })
    }

    /// See [`Inquirer::addresses`](crate::members::Inquirer::addresses). The own address may be
    /// recorded in the list of members, so a host name is kept, and `0.0.0.0` is left out.
    pub(super) fn addresses(&self) -> Vec<((NodeId, String), bool)> {
        self.state.lock(|State { book, own, .. }| {
            let others = book.all().filter(|(id, ..)| Some(*id) != own.id);
            let name = || book.addresses(own.id?).into_iter().find(|target| target.address().is_none());
            let listener = own.listener.filter(|address| !address.ip().is_unspecified()).map(Target::from);
            let own = own.id.zip(own.advertised.clone().or_else(name).or(listener));
            let all = others.chain(own.iter().map(|(id, target)| (*id, target, true)));
            all.map(|(id, target, is_configured)| ((id, target.to_string()), is_configured)).collect()
        })
    }

    /// Closes all channels, and opens no more.
    pub(super) fn close(&self) {
        let open: Vec<_> = self.state.lock(|state| {
            state.is_closed = true;
            state.open.values().cloned().collect()
        });
        open.iter().for_each(|peer| peer.close());
    }

    /// Connects, and starts the fiber that probes. It ends when the peer is closed or dropped.
    fn start(self: &Arc<Self>, peer: &Arc<Peer>) {
        peer.connect();
        let builder = FiberBuilder::new().name(format!("round-trip-to-{}", peer.id)).worker(WORKER);
        let (peers, peer) = (Arc::downgrade(self), Arc::downgrade(peer));
        drop(self.runtime.spawn_with(builder, move || watch(&peers, &peer)));
    }

    /// Probes a peer if it is connected. Returns the time of the next probe.
    fn probe(self: &Arc<Self>, peer: &Peer, samples: &mut Samples) -> Instant {
        let began = time::now();
        let (probe, interval) = if peer.is_connected() {
            let (from, options) = self.probe_call(peer.id, began + TIMEOUT);
            (peer.probe(self.cluster, from, options, samples), INTERVAL)
        } else {
            (Probe::Silent, UNCONNECTED_INTERVAL)
        };
        let now = time::now();
        self.change(peer.id, |book| book.note_probe(peer.id, probe, now));
        began + interval
    }

    /// Returns the sender and the options of a probe.
    pub(super) fn probe_call(&self, to: NodeId, deadline: Instant) -> (NodeId, CallOptions) {
        let options = self.call_options(deadline);
        match self.state.lock(|state| state.own_addresses()).filter(|(id, _)| *id != to) {
            Some((id, own)) => (id, options.metadata(advertisement::METADATA, advertisement::encode(&own))),
            // Without addresses, the receiver only checks that the sender is not itself.
            None => (NodeId(!to.0), options),
        }
    }
}

impl State {
    /// Returns this node, and the addresses that it advertises. The listener is current. An address
    /// in the list of members may be old, but may have the name that a certificate needs.
    fn own_addresses(&self) -> Option<(NodeId, Vec<Target>)> {
        let id = self.own.id?;
        Some(match &self.own.advertised {
            Some(advertised) => (id, vec![advertised.clone()]),
            None => {
                let listener = self.own.listener.map(Target::from);
                (id, listener.into_iter().chain(self.book.addresses(id)).collect())
            }
        })
    }
}

/// The body of the fiber that probes a peer.
fn watch(peers: &Weak<Peers>, peer: &Weak<Peer>) {
    let mut samples = Samples::new();
    let mut probe = || {
        let peer = peer.upgrade().filter(|peer| !peer.is_closed())?;
        Some(peers.upgrade()?.probe(&peer, &mut samples))
    };
    while let Some(next) = probe() {
        time::sleep_until(next);
    }
}

/// Returns the target that has all `addresses`, in their order.
fn joined(addresses: &[Target]) -> Option<Target> {
    let all = addresses.iter().cloned().reduce(|first, next| first.or(&next))?;
    Some(all.refresh_every(NAME_REFRESH))
}
