//! A caller over several peers: chooses the peer of each call.
//!
//! ```text
//!                    ┌─ not connected? skipped ─┐
//!  call ──► Balanced ┤  ejected?       skipped  ├──► round robin, or the cheaper one of two drawn ──► peer
//!              ▲     └─ just back?   now and then ┘                                                     │
//!              └──────────────── latency, success: moving average, outlier detection ◄──────────────────┘
//! ```
//!
//! A [`Balanced`] owns the list of its peers and the figures of their calls. It makes each call
//! once. For further attempts, put a [`Retry`](crate::Retry) or a [`Hedge`](crate::Hedge) over it:
//! their attempts go to peers that have not had the call yet.
//!
//! If no other peer is left, skipped peers are chosen after all, in this order: peers that still
//! connect, peers that have had the call, ejected peers, disconnected peers. The error of a
//! disconnected peer gives the cause.
//!
//! The first call after each interval compares the peers, and makes those without a connection
//! connect. Only [`Balanced::to`] starts a fiber, which looks up host names.

mod discovery;
mod ewma;
mod outlier;
mod peer;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Spin, oneshot};
use fiber_runtime::{Handle, time};

pub use self::outlier::OutlierConfig;

use self::outlier::{Record, outliers};
use self::peer::{Load, Peer, Rank};
use crate::backoff::SplitMix64;
use crate::call::{Caller, Readiness, Reply, Request};
use crate::channel::{Channel, ChannelConfig, ClientStream};
use crate::error::{CallError, NO_PEER, NotSent};
use crate::request::Tried;

/// How a balancer chooses among peers that are equally ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Policy {
    /// One after the other. For equal peers and calls of equal cost.
    RoundRobin,
    /// Draws two peers at random and takes the one with fewer calls in flight. For equal peers and
    /// calls of any cost: two choices suffice to keep the longest queue short (Mitzenmacher), and
    /// independent clients do not all choose the same peer.
    LeastLoaded,
    /// Draws two peers at random and takes the one with the lower product of calls in flight and
    /// expected latency. For peers that differ or change: a peer that becomes slow loses its calls
    /// with the first slow answer.
    PeakEwma,
}

/// Figures of a [`Balanced`].
#[derive(Clone, Debug)]
pub struct BalanceConfig {
    /// How a peer is chosen. Default [`Policy::PeakEwma`].
    pub policy: Policy,
    /// [`Policy::PeakEwma`]: time in which the weight of a slow answer shrinks to 37 %. Default
    /// 2 s: a peer that was 50 times slower than the others is tried again after about 8 s, which
    /// costs one slow call in that time.
    pub decay: Duration,
    /// Which peers are ejected because their calls fail (or, if configured, are slow), and for how
    /// long.
    pub outliers: OutlierConfig,
    /// Seed of the choices. Default none: the simulator's in a simulation, else a random one.
    pub seed: Option<u64>,
}

impl Default for BalanceConfig {
    fn default() -> BalanceConfig {
        BalanceConfig {
            policy: Policy::PeakEwma,
            decay: Duration::from_secs(2),
            outliers: OutlierConfig::default(),
            seed: None,
        }
    }
}

/// What a balancer knows of one of its peers.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct PeerStats {
    /// The peer's address.
    pub address: SocketAddr,
    /// Whether it can be called.
    pub readiness: Readiness,
    /// Calls and streams in flight there.
    pub in_flight: usize,
    /// Calls and streams it got.
    pub calls: u64,
    /// Calls and streams that failed through the peer's fault.
    pub failures: u64,
    /// Whether it is ejected as an outlier now.
    pub ejected: bool,
    /// The peer's share of the calls that it would normally get, less than 1 in a slow start.
    pub weight: f64,
    /// Expected latency; `None` before the first answer.
    pub latency: Option<Duration>,
}

/// A [`Caller`] that gives each call to one of several peers. Cheap to clone; all clones are
/// handles on the same list, to which peers can be added, and from which they can be removed, at
/// any time.
///
/// ```
/// use fiber_rpc::{BalanceConfig, Balanced, ChannelConfig, Retry, RetryConfig};
/// # unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap().block_on(|| {
/// let addresses = ["10.0.0.1:7700", "10.0.0.2:7700"].map(|address| address.parse().unwrap());
/// let balanced = Balanced::channels(addresses, ChannelConfig::lan(), BalanceConfig::default());
/// assert_eq!(balanced.peers().len(), 2);
///
/// balanced.remove(addresses[1]);
/// assert_eq!(balanced.peers().len(), 1);
///
/// // Generated clients take any caller: EchoClient::new(caller).
/// let caller = Retry::new(balanced, RetryConfig::default());
/// # drop(caller);
/// # });
/// ```
pub struct Balanced<C = Channel> {
    inner: Arc<Inner<C>>,
}

struct Inner<C> {
    config: BalanceConfig,
    state: Spin<State<C>>,
    /// Held while the ejected peers are counted and another one is ejected. Without it, two peers
    /// that fail at the same time could both be ejected although only one more may be.
    ejecting: Spin<()>,
}

/// # Invariants
/// - No two peers have the same address.
struct State<C> {
    peers: Arc<[Arc<Peer<C>>]>,
    random: SplitMix64,
    /// Calls so far, for round robin.
    turn: usize,
    compare_at: Instant,
    /// Dropping this sender ends the fiber that looks up names.
    discovery: Option<oneshot::Sender<()>>,
}

impl Balanced<Channel> {
    /// A channel to each address; they begin to connect.
    ///
    /// # Panics
    /// Outside a runtime, as [`Channel::new`].
    pub fn channels(
        addresses: impl IntoIterator<Item = SocketAddr>,
        channel: ChannelConfig,
        config: BalanceConfig,
    ) -> Balanced<Channel> {
        let peer = |address| (address, Channel::new(address, channel.clone()));
        Balanced::new(addresses.into_iter().map(peer), config)
    }
}

impl<C: Caller> Balanced<C> {
    /// Balances over these peers, which begin to connect. If several have the same address, the
    /// last one is used.
    ///
    /// # Panics
    /// If the time constant of the moving average is zero.
    pub fn new(peers: impl IntoIterator<Item = (SocketAddr, C)>, config: BalanceConfig) -> Balanced<C> {
        assert!(config.decay > Duration::ZERO, "a moving average needs some time to move in");
        let now = time::now();
        let state = State {
            peers: Arc::new([]),
            random: SplitMix64::new(config.seed.unwrap_or_else(fiber_runtime::random)),
            turn: 0,
            compare_at: now + config.outliers.interval,
            discovery: None,
        };
        let balanced =
            Balanced { inner: Arc::new(Inner { config, state: Spin::new(state), ejecting: Spin::new(()) }) };
        for (address, caller) in peers {
            // Peers that are there from the start need no slow start: all of them would have the
            // same one.
            balanced.insert(address, caller, Record::new());
        }
        balanced
    }

    /// Adds a peer, which begins to connect. Its share of the calls grows from then on
    /// ([`OutlierConfig::slow_start`]). Returns whether it replaces a peer of the same address;
    /// calls in flight to that one go on.
    pub fn add(&self, address: SocketAddr, caller: C) -> bool {
        self.insert(address, caller, Record::starting(time::now()))
    }

    fn insert(&self, address: SocketAddr, caller: C, record: Record) -> bool {
        caller.connect();
        let peer = Arc::new(Peer::new(address, caller, record, &self.inner.config));
        let before = self.inner.state.lock(|state| {
            let others = state.peers.iter().filter(|peer| peer.address != address).cloned();
            let peers = others.chain([Arc::clone(&peer)]).collect();
            std::mem::replace(&mut state.peers, peers)
        });
        before.iter().any(|peer| peer.address == address)
    }

    /// Removes a peer; `false` if there was none of this address. Calls in flight there go on.
    pub fn remove(&self, address: SocketAddr) -> bool {
        let before = self.inner.state.lock(|state| {
            let others = state.peers.iter().filter(|peer| peer.address != address).cloned().collect();
            std::mem::replace(&mut state.peers, others)
        });
        // The peer, and perhaps its channel, is dropped here, outside the lock.
        before.iter().any(|peer| peer.address == address)
    }

    /// Returns the figures of each peer, in the order in which they were added.
    pub fn peers(&self) -> Vec<PeerStats> {
        let now = time::now();
        let config = &self.inner.config;
        let stats = |peer: &Arc<Peer<C>>| {
            let (ejected, weight, latency) = peer.figures.lock(|figures| {
                figures.record.turn(now);
                let latency = figures.ewma.estimate_at(now).map(Duration::from_secs_f64);
                (figures.record.is_ejected(), figures.record.weight(now, &config.outliers), latency)
            });
            PeerStats {
                address: peer.address,
                readiness: peer.caller.readiness(),
                in_flight: peer.in_flight.load(Ordering::Relaxed),
                calls: peer.calls.load(Ordering::Relaxed),
                failures: peer.failures.load(Ordering::Relaxed),
                ejected,
                weight,
                latency,
            }
        };
        self.list().iter().map(stats).collect()
    }

    fn list(&self) -> Arc<[Arc<Peer<C>>]> {
        self.inner.state.lock(|state| Arc::clone(&state.peers))
    }

    /// Chooses the peer of a call.
    fn pick(&self, tried: Option<&Tried>) -> Result<Load<C>, CallError> {
        let now = time::now();
        let (peers, random, turn, compare) = self.inner.state.lock(|state| {
            state.turn = state.turn.wrapping_add(1);
            let compare = now >= state.compare_at;
            if compare {
                state.compare_at = now + self.inner.config.outliers.interval;
            }
            (Arc::clone(&state.peers), SplitMix64::new(state.random.next()), state.turn, compare)
        });
        if compare {
            self.compare(&peers, now);
        }
        if peers.is_empty() {
            return Err(CallError::NotSent { peer: NO_PEER, reason: NotSent::NoPeers });
        }
        let chosen = choose(&peers, &self.inner.config, random, turn, tried, now);
        let load = Load::new(Arc::clone(&peers[chosen]), now);
        if let Some(tried) = tried {
            tried.note(load.peer.address);
        }
        Ok(load)
    }

    /// Ejects the peers that did worse than the others in the interval that ended.
    fn compare(&self, peers: &[Arc<Peer<C>>], now: Instant) {
        // A pool closes the connections of a peer that was disconnected or had no calls. Without a
        // connection the peer would not be chosen, and so would never get one.
        for peer in peers.iter().filter(|peer| peer.caller.readiness() == Readiness::Connecting) {
            peer.caller.connect();
        }
        let config = &self.inner.config.outliers;
        let end = |peer: &Arc<Peer<C>>| {
            peer.figures.lock(|figures| {
                figures.record.turn(now);
                figures.record.end_interval()
            })
        };
        let intervals: Vec<_> = peers.iter().map(end).collect();
        let worst = outliers(&intervals, config);
        for (index, (peer, interval)) in peers.iter().zip(&intervals).enumerate() {
            if let Some(interval) = interval
                && !worst.contains(&index)
            {
                peer.figures.lock(|figures| figures.record.forget_one(interval, now, config));
            }
        }
        for index in worst {
            self.eject(peers, index, now, "it does worse than the others");
        }
    }

    /// Ejects a peer, unless as many peers are ejected already as allowed.
    fn eject(&self, peers: &[Arc<Peer<C>>], index: usize, now: Instant, why: &str) {
        let config = &self.inner.config.outliers;
        let aside = |peer: &&Arc<Peer<C>>| peer.figures.lock(|figures| figures.record.is_ejected());
        let peer = &peers[index];
        let ejected = self.inner.ejecting.lock(|()| {
            let may = peers.iter().filter(aside).count() < config.most_ejected(peers.len());
            if may {
                peer.figures.lock(|figures| figures.record.eject(now, config));
            }
            may
        });
        if ejected {
            tracing::warn!(peer = %peer.address, why, "a peer is ejected");
        }
    }

    fn end(&self, mut load: Load<C>, outcome: &Result<Reply, CallError>, deadline: Instant) {
        if load.end(outcome, deadline, &self.inner.config) {
            let peers = self.list();
            // The peer may have been replaced by another one with the same address.
            if let Some(index) = peers.iter().position(|peer| Arc::ptr_eq(peer, &load.peer)) {
                self.eject(&peers, index, time::now(), "its calls fail");
            }
        }
    }
}

/// Returns the index of the peer for a call.
fn choose<C: Caller>(
    peers: &[Arc<Peer<C>>],
    config: &BalanceConfig,
    mut random: SplitMix64,
    turn: usize,
    tried: Option<&Tried>,
    now: Instant,
) -> usize {
    let policy = config.policy;
    let cheaper = |one: usize, other: usize| {
        if peers[other].cost(policy, now) < peers[one].cost(policy, now) { other } else { one }
    };
    // Peers in their slow start take part in some choices only.
    let takes_part = |index: usize, random: &mut SplitMix64| {
        let weight = peers[index].weight(now, config);
        weight >= 1.0 || (random.below_or_equal(999) as f64) < weight * 1000.0
    };
    if policy != Policy::RoundRobin && peers.len() > 1 {
        // Two peers drawn at random usually suffice, however many there are.
        let (one, other) = two_of(peers.len(), &mut random);
        let fit = |index: usize, random: &mut SplitMix64| {
            peers[index].rank(tried, now) == Rank::Ready && takes_part(index, random)
        };
        if fit(one, &mut random) && fit(other, &mut random) {
            return cheaper(one, other);
        }
    }
    let ranks: Vec<Rank> = peers.iter().map(|peer| peer.rank(tried, now)).collect();
    let best = ranks.iter().min().copied().expect("there is a peer to choose");
    let candidates: Vec<usize> = (0..peers.len()).filter(|&index| ranks[index] == best).collect();
    let full: Vec<usize> =
        candidates.iter().copied().filter(|&index| takes_part(index, &mut random)).collect();
    let candidates = if full.is_empty() { candidates } else { full };
    match (policy, candidates.len()) {
        (Policy::RoundRobin, count) => candidates[turn % count],
        (_, 1) => candidates[0],
        (_, count) => {
            let (one, other) = two_of(count, &mut random);
            cheaper(candidates[one], candidates[other])
        }
    }
}

/// Two different numbers below `count`, which is at least 2.
fn two_of(count: usize, random: &mut SplitMix64) -> (usize, usize) {
    let one = random.below_or_equal(count as u64 - 1) as usize;
    let other = random.below_or_equal(count as u64 - 2) as usize;
    (one, if other >= one { other + 1 } else { other })
}

impl<C: Caller> Caller for Balanced<C> {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        let deadline = request.options.deadline;
        let load = self.pick(request.options.tried.as_ref())?;
        let outcome = load.peer.caller.unary(request);
        self.end(load, &outcome, deadline);
        outcome
    }

    /// The peer is chosen as for a call, and the stream counts as its load until the stream ends.
    /// The duration of a stream says nothing about the peer; a failure to open it does.
    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        let deadline = request.options.deadline;
        let load = self.pick(request.options.tried.as_ref())?;
        match load.peer.caller.open(request) {
            Ok(stream) => {
                stream.keep(load.only_load());
                Ok(stream)
            }
            Err(error) => {
                self.end(load, &Err(error.clone()), deadline);
                Err(error)
            }
        }
    }

    /// The peer is chosen as for a call, but nothing is learned from a send.
    fn one_way(&self, request: Request) -> Result<(), CallError> {
        let load = self.pick(request.options.tried.as_ref())?.only_load();
        load.peer.caller.one_way(request)
    }

    fn connect(&self) {
        for peer in self.list().iter() {
            peer.caller.connect();
        }
    }

    /// Returns the readiness of the most ready peer.
    fn readiness(&self) -> Readiness {
        let list = self.list();
        list.iter().map(|peer| peer.caller.readiness()).min().unwrap_or(Readiness::Unavailable)
    }

    fn runtime(&self) -> Option<Handle> {
        self.list().iter().find_map(|peer| peer.caller.runtime())
    }
}

impl<C> Clone for Balanced<C> {
    fn clone(&self) -> Balanced<C> {
        Balanced { inner: Arc::clone(&self.inner) }
    }
}

impl<C: Caller> fmt::Debug for Balanced<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balanced")
            .field("policy", &self.inner.config.policy)
            .field("peers", &self.peers())
            .finish()
    }
}

#[cfg(test)]
mod tests;
