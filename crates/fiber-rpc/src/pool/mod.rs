//! Channels by peer: many callers share few connections.
//!
//! ```text
//!  channel(peer) ──► the one with least to do, however busy ───────────────────────────┐
//!                                                                                      ▼
//!  checkout(peer) ─► one with room? ─ yes ─► Lease ─► call ─► returned ─► first in line  Channel
//!                        │                     ▲                               │
//!                        └─ no: wait in line ──┴───────────────────────────────┘
//! ```
//!
//! A channel carries many calls at once. So the pool gives the same channel to all callers, and
//! opens another connection to a peer only when all of its connections are saturated.
//!
//! The pool owns the connections and the queue of waiting callers. Calls do not pass through it,
//! unless they are made through [`Pool::caller`], which takes a lease for each.

mod config;
mod peer;

use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, Handle, time};
use rustc_hash::FxHashMap;

pub use self::config::{PoolConfig, PoolStats};

use self::peer::{Ask, Choice, Entry, Peer, Waiter};
use crate::call::{Caller, Readiness, Reply, Request};
use crate::channel::{Channel, ClientStream, Login};
use crate::error::{CallError, NotSent};
use crate::signalled::Signalled;
use crate::target::Target;

/// A pool of [`Channel`]s, keyed by peer. Cheap to clone. A channel is closed when the last clone
/// of the pool and the last handle on the channel are dropped.
#[derive(Clone)]
pub struct Pool {
    owner: Arc<Owner>,
}

/// Ends the sweeper when the last handle is dropped.
struct Owner {
    shared: Arc<Shared>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        // The channels close here, outside the lock.
        drop(self.shared.state.update(|state| {
            state.closed = true;
            std::mem::take(&mut state.peers)
        }));
    }
}

struct Shared {
    config: PoolConfig,
    runtime: Handle,
    state: Signalled<State>,
    login: OnceLock<Arc<dyn Login>>,
}

#[derive(Default)]
struct State {
    peers: FxHashMap<Target, Peer>,
    stats: PoolStats,
    sweeping: bool,
    closed: bool,
}

/// Work to do after the lock was released: none of it may happen under the lock.
#[derive(Default)]
struct AfterUnlock {
    /// Channels that close when this is dropped.
    discarded: Vec<Channel>,
    /// Channels that must connect although they are not used yet.
    connect: Vec<Channel>,
    start_sweeper: bool,
    /// Waiting callers that get a lease now, with their leases.
    served: Vec<(oneshot::Sender<Lease>, Lease)>,
}

impl Pool {
    /// Makes an empty pool.
    ///
    /// # Panics
    /// Outside a runtime (as [`Channel::new`]); if a peer may have no connection at all, or no call
    /// on one; if the minimum is more than the maximum.
    pub fn new(config: PoolConfig) -> Pool {
        let (min, max) = (config.min_connections_per_peer, config.max_connections_per_peer);
        assert!(max > 0, "a peer needs at least one connection");
        assert!(min <= max, "a peer cannot keep {min} connections and have {max} at most");
        assert!(config.max_calls_per_connection > 0, "a connection carries at least one call");
        let runtime = Handle::try_current().expect("Pool::new is called in a fiber of a runtime");
        let shared =
            Shared { config, runtime, state: Signalled::new(State::default()), login: OnceLock::new() };
        Pool { owner: Arc::new(Owner { shared: Arc::new(shared) }) }
    }

    /// Gives each channel of this pool a login, see [`Channel::with_login`]. Call it before the
    /// pool is used.
    ///
    /// # Panics
    /// If the pool has a login already.
    #[must_use]
    pub fn with_login(self, login: Option<Arc<dyn Login>>) -> Pool {
        if let Some(login) = login {
            assert!(self.owner.shared.login.set(login).is_ok(), "a pool has one login");
        }
        self
    }

    /// Returns the channel to `peer` with the fewest calls in flight. Makes a new one if there is
    /// none, or if all are saturated and one more is allowed. It never waits: a new channel
    /// connects when it is used, and a saturated one accepts more calls.
    pub fn channel(&self, peer: SocketAddr) -> Channel {
        self.channel_to(&peer.into())
    }

    /// As [`channel`](Self::channel), for a peer with a host name or several places. Equal targets
    /// share their connections.
    pub fn channel_to(&self, peer: &Target) -> Channel {
        let shared = &self.owner.shared;
        let (channel, after_unlock) = shared.state.with(|state| {
            let mut after_unlock = AfterUnlock::default();
            let index = shared
                .place(state, peer, Ask::Channel, &mut after_unlock)
                .expect("a caller that accepts a busy channel does not wait");
            let entry = &state.peers[peer].entries[index];
            (entry.channel.clone(), after_unlock)
        });
        shared.finish(after_unlock);
        channel
    }

    /// Takes a lease for one call to `peer`: room on a connection that has no more than
    /// [`max_calls_per_connection`](PoolConfig::max_calls_per_connection) leases. If no connection
    /// has room it waits for one, first come first served, at most until `deadline`.
    ///
    /// # Errors
    /// [`NotSent::PoolFull`] if too many wait already, [`NotSent::DeadlineExceeded`].
    pub fn checkout(&self, peer: SocketAddr, deadline: Instant) -> Result<Lease, CallError> {
        self.checkout_to(&peer.into(), deadline)
    }

    /// As [`checkout`](Self::checkout), for a [`Target`].
    ///
    /// # Errors
    /// As [`checkout`](Self::checkout).
    pub fn checkout_to(&self, peer: &Target, deadline: Instant) -> Result<Lease, CallError> {
        let shared = &self.owner.shared;
        let mut after_unlock = AfterUnlock::default();
        let placed = shared.state.with(|state| shared.check_out(state, peer, &mut after_unlock));
        shared.finish(after_unlock);
        let refused = |reason| {
            shared.state.with(|state| state.stats.refused += 1);
            Err(CallError::NotSent { peer: peer.first_address(), reason })
        };
        let waiting = match placed {
            Ok(lease) => return Ok(lease),
            Err(Turn::Full { waiting }) => {
                // A caller that retries in a loop must not starve the fibers that would make room.
                fiber_runtime::yield_now();
                return refused(NotSent::PoolFull { waiting });
            }
            Err(Turn::Wait { ticket, lease }) => Waiting { shared, peer, ticket, lease },
        };
        match waiting.lease.recv_until(deadline) {
            Ok(lease) => Ok(lease),
            // If a lease arrives at this moment, it returns with `waiting` and goes to the next
            // waiter.
            Err(_) => refused(NotSent::DeadlineExceeded),
        }
    }

    /// Returns a caller that takes a lease for each of its calls: on the connection with the fewest
    /// calls, and waiting for room if there is none.
    pub fn caller(&self, peer: SocketAddr) -> PooledCaller {
        self.caller_to(&peer.into())
    }

    /// As [`caller`](Self::caller), for a [`Target`].
    pub fn caller_to(&self, peer: &Target) -> PooledCaller {
        PooledCaller { pool: self.clone(), peer: peer.clone() }
    }

    /// Removes all connections to `peer`; they close when the last call on them has ended. Later
    /// callers get new connections.
    pub fn remove(&self, peer: SocketAddr) {
        self.remove_target(&peer.into());
    }

    /// As [`remove`](Self::remove), for a [`Target`].
    pub fn remove_target(&self, peer: &Target) {
        let shared = &self.owner.shared;
        let mut after_unlock = AfterUnlock::default();
        shared.state.with(|state| {
            if let Some(known) = state.peers.get_mut(peer) {
                after_unlock.discarded.extend(known.entries.drain(..).map(|entry| entry.channel));
                state.stats.discarded += after_unlock.discarded.len() as u64;
                shared.serve_waiting(state, peer, &mut after_unlock);
                state.peers.retain(|_, peer| !peer.entries.is_empty() || !peer.waiting.is_empty());
            }
        });
        shared.finish(after_unlock);
    }

    /// Returns the figures of the pool.
    pub fn stats(&self) -> PoolStats {
        self.owner.shared.state.read(|state| PoolStats {
            waiting: state.peers.values().map(|peer| peer.waiting.len()).sum(),
            leased: state.peers.values().flat_map(|peer| &peer.entries).map(|entry| entry.leases).sum(),
            channels: state.peers.values().map(|peer| peer.entries.len()).sum(),
            peers: state.peers.len(),
            ..state.stats
        })
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

/// Why there is no lease yet.
enum Turn {
    Wait { ticket: u64, lease: oneshot::Receiver<Lease> },
    Full { waiting: usize },
}

/// Removes a caller from the queue when it stops waiting, with or without a lease.
struct Waiting<'a> {
    shared: &'a Shared,
    peer: &'a Target,
    ticket: u64,
    lease: oneshot::Receiver<Lease>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let left = self.shared.state.with(|state| {
            let waiting = state.peers.get_mut(self.peer).map(|peer| &mut peer.waiting);
            waiting.and_then(|waiting| {
                let place = waiting.binary_search_by_key(&self.ticket, |waiter| waiter.ticket).ok()?;
                waiting.remove(place)
            })
        });
        drop(left);
    }
}

impl Shared {
    /// Returns the index of the entry for a request, and makes one if necessary; `None` if the
    /// request has to wait.
    fn place(
        &self,
        state: &mut State,
        target: &Target,
        ask: Ask,
        after_unlock: &mut AfterUnlock,
    ) -> Option<usize> {
        let now = time::now();
        let State { peers, stats, sweeping, .. } = state;
        let peer = peers.entry(target.clone()).or_insert_with(Peer::new);
        let closed = peer.take_closed();
        stats.discarded += closed.len() as u64;
        after_unlock.discarded.extend(closed);
        let index = match peer.choose(ask, &self.config) {
            Choice::Use(index) => {
                peer.entries[index].last_used = now;
                stats.reused += 1;
                index
            }
            Choice::Grow => {
                after_unlock.start_sweeper |= !std::mem::replace(sweeping, true);
                // This one connects when it is used.
                self.add(peer, target, now);
                let index = peer.entries.len() - 1;
                stats.created += 1 + self.fill_up(peer, target, now, after_unlock);
                index
            }
            Choice::Wait => return None,
        };
        Some(index)
    }

    fn check_out(
        self: &Arc<Shared>,
        state: &mut State,
        target: &Target,
        after_unlock: &mut AfterUnlock,
    ) -> Result<Lease, Turn> {
        let in_line = state.peers.get(target).map_or(0, |peer| peer.waiting.len());
        // A new caller does not pass those that already wait.
        if in_line == 0
            && let Some(index) = self.place(state, target, Ask::Lease, after_unlock)
        {
            return Ok(self.lease(state, target, index));
        }
        if in_line >= self.config.max_waiting_per_peer {
            return Err(Turn::Full { waiting: in_line });
        }
        let peer = state.peers.entry(target.clone()).or_insert_with(Peer::new);
        let (slot, lease) = oneshot::channel();
        let ticket = peer.number();
        peer.waiting.push_back(Waiter { ticket, slot });
        state.stats.waited += 1;
        if in_line > 0 {
            // There may be new room although no lease was returned: a peer that has answered may
            // get another connection.
            self.serve_waiting(state, target, after_unlock);
        }
        Err(Turn::Wait { ticket, lease })
    }

    fn lease(self: &Arc<Shared>, state: &mut State, target: &Target, index: usize) -> Lease {
        let peer = state.peers.get_mut(target).expect("the peer was just placed");
        let entry = &mut peer.entries[index];
        entry.leases += 1;
        let channel = entry.channel.clone();
        Lease { shared: Arc::clone(self), peer: target.clone(), entry: entry.number, channel }
    }

    /// Gives leases to the waiting callers, in their order, as far as there is room.
    fn serve_waiting(self: &Arc<Shared>, state: &mut State, target: &Target, after_unlock: &mut AfterUnlock) {
        while state.peers.get(target).is_some_and(|peer| !peer.waiting.is_empty()) {
            let Some(index) = self.place(state, target, Ask::Lease, after_unlock) else { return };
            let lease = self.lease(state, target, index);
            let peer = state.peers.get_mut(target).expect("a caller waits for the peer");
            let waiter = peer.waiting.pop_front().expect("a caller waits for the peer");
            after_unlock.served.push((waiter.slot, lease));
        }
    }

    fn give_back(self: &Arc<Shared>, target: &Target, number: u64) {
        let mut after_unlock = AfterUnlock::default();
        self.state.with(|state| {
            if let Some(peer) = state.peers.get_mut(target) {
                // A channel that was discarded meanwhile has no entry.
                if let Some(entry) = peer.entries.iter_mut().find(|entry| entry.number == number) {
                    entry.leases -= 1;
                }
                self.serve_waiting(state, target, &mut after_unlock);
            }
        });
        self.finish(after_unlock);
    }

    fn finish(self: &Arc<Shared>, after_unlock: AfterUnlock) {
        let AfterUnlock { discarded, connect, start_sweeper, served } = after_unlock;
        drop(discarded);
        connect.iter().for_each(Channel::connect);
        if start_sweeper {
            let shared = Arc::clone(self);
            let builder = FiberBuilder::new().name("rpc pool sweeper");
            drop(self.runtime.spawn_with(builder, move || shared.sweep_until_closed()));
        }
        for (slot, lease) in served {
            // If the waiter has just stopped waiting, the lease returns to the pool and goes to the
            // next one.
            drop(slot.send(lease));
        }
    }

    /// Body of the sweeper fiber: it runs while there are channels.
    fn sweep_until_closed(self: &Arc<Shared>) {
        let pause = (self.config.idle_timeout / 2).max(Duration::from_millis(1));
        loop {
            let closed = self.state.wait(Some(time::now() + pause), |state| state.closed.then_some(()));
            if closed.is_some() || self.sweep() {
                return;
            }
        }
    }

    /// Closes idle and unusable channels; `true` if there are no channels left.
    fn sweep(self: &Arc<Shared>) -> bool {
        let now = time::now();
        let mut after_unlock = AfterUnlock::default();
        let done = self.state.with(|state| {
            for (target, peer) in &mut state.peers {
                after_unlock.discarded.extend(peer.take_closed());
                after_unlock.discarded.extend(peer.take_idle(now, &self.config));
                state.stats.created += self.fill_up(peer, target, now, &mut after_unlock);
            }
            state.stats.discarded += after_unlock.discarded.len() as u64;
            // A removed channel may have been at its limit, so waiters may get a new one now.
            let waited_for: Vec<_> = state
                .peers
                .iter()
                .filter(|(_, peer)| !peer.waiting.is_empty())
                .map(|(target, _)| target.clone())
                .collect();
            for target in &waited_for {
                self.serve_waiting(state, target, &mut after_unlock);
            }
            state.peers.retain(|_, peer| !peer.entries.is_empty() || !peer.waiting.is_empty());
            let done = state.peers.is_empty();
            if done {
                state.sweeping = false;
            }
            done
        });
        self.finish(after_unlock);
        done
    }

    fn add(&self, peer: &mut Peer, target: &Target, now: Instant) -> Channel {
        let channel = Channel::to_on(self.runtime.clone(), target.clone(), self.config.channel.clone());
        let channel = channel.with_login(self.login.get().cloned());
        let number = peer.number();
        peer.entries.push(Entry { number, channel: channel.clone(), leases: 0, last_used: now });
        channel
    }

    /// Makes the connections that the peer lacks for its minimum; returns how many.
    fn fill_up(&self, peer: &mut Peer, target: &Target, now: Instant, after_unlock: &mut AfterUnlock) -> u64 {
        let before = after_unlock.connect.len();
        while peer.entries.len() < self.config.min_connections_per_peer {
            let channel = self.add(peer, target, now);
            after_unlock.connect.push(channel);
        }
        (after_unlock.connect.len() - before) as u64
    }
}

/// Room for one call on a connection of a [`Pool`]; dropping it gives the room to the next waiter.
///
/// It derefs to a [`Channel`]. Its holder must make sure that it is used for one call at a time.
#[must_use = "dropping a Lease gives it back"]
pub struct Lease {
    shared: Arc<Shared>,
    peer: Target,
    entry: u64,
    channel: Channel,
}

impl Deref for Lease {
    type Target = Channel;

    fn deref(&self) -> &Channel {
        &self.channel
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shared.give_back(&self.peer, self.entry);
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lease").field(&self.channel).finish()
    }
}

/// A [`Caller`] for one peer of a [`Pool`]: each call takes a [lease](Pool::checkout). Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct PooledCaller {
    pool: Pool,
    peer: Target,
}

impl PooledCaller {
    /// The address of the peer's first place; 0.0.0.0:0 if that has a name.
    pub fn peer(&self) -> SocketAddr {
        self.peer.first_address()
    }

    /// The places of the peer.
    pub fn target(&self) -> &Target {
        &self.peer
    }
}

impl Caller for PooledCaller {
    /// # Errors
    /// As [`Pool::checkout`] and [`Channel::unary`](Caller::unary).
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        self.pool.checkout_to(&self.peer, request.options.deadline)?.unary(request)
    }

    /// The lease lasts as long as the stream.
    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        let lease = self.pool.checkout_to(&self.peer, request.options.deadline)?;
        let stream = lease.open(request)?;
        stream.keep(lease);
        Ok(stream)
    }

    /// Without a lease, since it does not wait.
    fn one_way(&self, request: Request) -> Result<(), CallError> {
        self.pool.channel_to(&self.peer).one_way(request)
    }

    fn connect(&self) {
        self.pool.channel_to(&self.peer).connect();
    }

    fn readiness(&self) -> Readiness {
        let shared = &self.pool.owner.shared;
        shared.state.read(|state| state.peers.get(&self.peer).map_or(Readiness::Connecting, Peer::readiness))
    }

    fn runtime(&self) -> Option<Handle> {
        Some(self.pool.owner.shared.runtime.clone())
    }
}

#[cfg(test)]
mod tests;
