//! Discovery: keeps the peers of a balancer equal to the addresses of host names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, Handle, time};

use super::outlier::Record;
use super::{BalanceConfig, Balanced, Inner};
use crate::call::{Caller, Readiness};
use crate::channel::names::Names;
use crate::channel::{Channel, ChannelConfig};
use crate::target::{Place, Target};

/// Time between two lookups, unless the target sets another.
const REFRESH: Duration = Duration::from_secs(10);
/// The shortest interval, whatever the target asks for.
const MIN_REFRESH: Duration = Duration::from_millis(10);
/// Longest time between two lookups while there is no peer, or one is not connected.
const URGENT_REFRESH: Duration = Duration::from_secs(1);

impl Balanced<Channel> {
    /// Balances over all addresses of all places of `target`, such as the pods of a headless
    /// service in Kubernetes. Waits until a name has an address or all lookups have failed, but not
    /// for a connection.
    ///
    /// The names are looked up again every 10 s, or as [`Target::refresh_every`] says, and every
    /// second while a peer is not connected. A new address is [added](Self::add). An address that
    /// has gone is [removed](Self::remove), and its calls in flight continue. While a lookup
    /// fails or is in progress, the last answer counts. Until there is one, calls fail with
    /// [`NotSent::NoPeers`](crate::NotSent::NoPeers).
    ///
    /// With TLS, the certificate of each peer must contain the host name.
    ///
    /// ```
    /// # use fiber_rpc::{BalanceConfig, Balanced, ChannelConfig};
    /// # fn in_a_fiber() -> Result<(), fiber_rpc::InvalidTarget> {
    /// let target = "search.example:7000".parse()?;
    /// let replicas = Balanced::to(target, ChannelConfig::lan(), BalanceConfig::default());
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// Outside a runtime, as [`Channel::new`].
    pub fn to(target: Target, channel: ChannelConfig, config: BalanceConfig) -> Balanced<Channel> {
        let runtime = Handle::try_current().expect("Balanced::to is called in a fiber of a runtime");
        let builder = FiberBuilder::new().name(format!("rpc lookups of {target}"));
        let balanced = Balanced::new([], config);
        let mut discovery = Discovery::new(target, channel);
        discovery.begin(&balanced);
        let (running, end) = oneshot::channel();
        balanced.inner.state.lock(|state| state.discovery = Some(running));
        let inner = Arc::downgrade(&balanced.inner);
        runtime.spawn_with(builder, move || discovery.run(&inner, &end)).detach();
        balanced
    }
}

struct Discovery {
    target: Target,
    channel: ChannelConfig,
    names: Names,
    /// The addresses of the last lookup. Peers that the user has added are not among them.
    known: BTreeSet<SocketAddr>,
}

impl Discovery {
    fn new(target: Target, channel: ChannelConfig) -> Discovery {
        Discovery { target, channel, names: Names::default(), known: BTreeSet::new() }
    }

    /// Finds the first peers.
    fn begin(&mut self, balanced: &Balanced) {
        self.names.refresh(&self.target);
        loop {
            self.names.wait(&self.target, time::now() + URGENT_REFRESH);
            let is_complete = !self.names.awaits_first_answer(&self.target);
            self.update(balanced);
            if is_complete || !self.known.is_empty() {
                return;
            }
        }
    }

    /// Body of the fiber. It ends when the balancer is dropped.
    fn run(mut self, inner: &Weak<Inner<Channel>>, end: &oneshot::Receiver<()>) {
        let interval = self.target.refresh().unwrap_or(REFRESH).max(MIN_REFRESH);
        let mut refreshed = time::now();
        while let Err(RecvTimeoutError::Timeout) = end.recv_until(time::now() + interval.min(URGENT_REFRESH))
            && let Some(inner) = inner.upgrade()
        {
            let balanced = Balanced { inner };
            let is_urgent = self.known.is_empty()
                || balanced.list().iter().any(|peer| peer.caller.readiness() != Readiness::Ready);
            if is_urgent || time::now() - refreshed >= interval {
                self.names.refresh(&self.target);
                refreshed = time::now();
            }
            self.update(&balanced);
        }
    }

    /// Takes the newest answers for all places.
    fn update(&mut self, balanced: &Balanced) {
        let mut found = BTreeMap::new();
        for place in self.target.places() {
            // `Names` logs a failure.
            for address in self.names.addresses(place).and_then(Result::ok).unwrap_or_default() {
                found.entry(address).or_insert_with(|| place.clone());
            }
        }
        self.set_peers(balanced, found);
    }

    /// Adds peers before it removes any, so that a call always finds one.
    fn set_peers(&mut self, balanced: &Balanced, found: BTreeMap<SocketAddr, Place>) {
        for (&address, place) in found.iter().filter(|(address, _)| !self.known.contains(address)) {
            let record = if self.known.is_empty() { Record::new() } else { Record::starting(time::now()) };
            balanced.insert(address, Channel::to(place.at(address), self.channel.clone()), record);
        }
        for &address in self.known.iter().filter(|address| !found.contains_key(address)) {
            balanced.remove(address);
        }
        self.known = found.into_keys().collect();
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::simulation;

    #[test]
    fn peers_are_the_addresses_of_the_last_answer_and_those_that_were_added() {
        simulation(1).run(|| {
            let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
            let balanced = Balanced::channels([address(9)], ChannelConfig::lan(), BalanceConfig::default());
            let mut discovery = Discovery::new("db:7".parse().unwrap(), ChannelConfig::lan());
            let mut peers_after = |ports: &[u16]| {
                let found = ports.iter().map(|&port| (address(port), Place::Address(address(port))));
                discovery.set_peers(&balanced, found.collect());
                balanced.peers().iter().map(|peer| peer.address.port()).collect::<Vec<_>>()
            };
            assert_eq!(peers_after(&[]), [9]);
            assert_eq!(peers_after(&[2, 3]), [9, 2, 3]);
            assert_eq!(peers_after(&[2, 3]), [9, 2, 3]);
            assert_eq!(peers_after(&[1, 3]), [9, 3, 1]);
        });
    }
}
