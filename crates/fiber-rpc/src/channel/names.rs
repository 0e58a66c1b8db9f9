//! The addresses of a target's places: looked up at each attempt to connect, and on request while
//! connected.
//!
//! Each lookup runs on a fiber of its own, for as long as the resolver needs. Meanwhile the
//! previous answer counts.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, JoinError, JoinSet, net, time};
use rustc_hash::FxHashMap;

use crate::target::{Place, Target};

/// How long a lookup holds up the previous answer, and the places after its own. It is the delay
/// between two attempts to connect in RFC 8305.
const FALLBACK_DELAY: Duration = Duration::from_millis(250);

pub(crate) type Addresses = io::Result<Vec<SocketAddr>>;

/// Asks the system's resolver. The result has at least one address.
pub(super) fn look_up(place: &Place) -> Addresses {
    let found = match place {
        Place::Address(address) | Place::Resolved { address, .. } => vec![*address],
        Place::Name { host, port } => net::lookup(host, *port)?,
    };
    if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) }
}

/// `Names` runs the lookups of a target, and remembers the last answer for each name. So a channel
/// reconnects while the name server is slow or down.
///
/// # Invariants
/// - A name has at most one fiber in `lookups`, and has one exactly if its `asked` is set.
#[derive(Default)]
pub(crate) struct Names {
    known: FxHashMap<Place, Known>,
    lookups: JoinSet<(Place, Addresses)>,
}

#[derive(Default)]
struct Known {
    /// The result of the last lookup that has succeeded.
    addresses: Vec<SocketAddr>,
    /// Set if the last lookup has failed. Only the first failure in a row is logged.
    failure: Option<String>,
    /// When the lookup in progress began.
    asked: Option<Instant>,
}

impl Names {
    /// Starts a lookup for each name of `target` that has none in progress. Forgets other names.
    pub(crate) fn refresh(&mut self, target: &Target) {
        self.collect();
        self.known.retain(|place, known| target.has(place) || known.asked.is_some());
        for place in target.places().filter(|place| place.address().is_none()) {
            let known = self.known.entry(place.clone()).or_default();
            if known.asked.is_none() {
                known.asked = Some(time::now());
                let builder = FiberBuilder::new().name(format!("rpc lookup of {place}"));
                let place = place.clone();
                self.lookups.spawn_with(builder, move || (place.clone(), look_up(&place)));
            }
        }
    }

    /// Returns the addresses of a place of the refreshed target. If a lookup is in progress, it
    /// waits for that briefly, and then returns the previous answer: `None` if there is none yet.
    pub(crate) fn addresses(&mut self, place: &Place) -> Option<Addresses> {
        if let Some(address) = place.address() {
            return Some(Ok(vec![address]));
        }
        self.collect();
        while let Some(asked) = self.known[place].asked
            && self.wait_for_answer(asked + FALLBACK_DELAY)
        {}
        let known = &self.known[place];
        if !known.addresses.is_empty() {
            return Some(Ok(known.addresses.clone()));
        }
        let failure = known.failure.as_ref()?;
        Some(Err(io::Error::other(format!("cannot look up {place}: {failure}"))))
    }

    /// If a name of `target` has had no answer yet, waits until a lookup ends or until `deadline`.
    /// The other names get a moment more, so that chance does not decide between their places.
    pub(crate) fn wait(&mut self, target: &Target, deadline: Instant) {
        if self.awaits_first_answer(target) && self.wait_for_answer(deadline) {
            let deadline = time::now() + FALLBACK_DELAY;
            while self.awaits_first_answer(target) && self.wait_for_answer(deadline) {}
        }
    }

    /// Whether a name of `target` has had no answer yet.
    pub(crate) fn awaits_first_answer(&self, target: &Target) -> bool {
        let mut names = target.places().filter_map(|place| self.known.get(place));
        names.any(|known| known.addresses.is_empty() && known.failure.is_none())
    }

    /// Returns `false` at `deadline`, and if no lookup is in progress.
    fn wait_for_answer(&mut self, deadline: Instant) -> bool {
        let Some(ended) = self.lookups.join_next_until(deadline) else { return false };
        self.record(ended);
        true
    }

    fn collect(&mut self) {
        while let Some(ended) = self.lookups.try_join_next() {
            self.record(ended);
        }
    }

    fn record(&mut self, ended: Result<(Place, Addresses), JoinError>) {
        match ended {
            Ok((place, answer)) => self.known.entry(place.clone()).or_default().record(&place, answer),
            // The error does not say which name the fiber had, so all lookups fail.
            Err(error) => {
                self.lookups = JoinSet::new();
                for (place, known) in self.known.iter_mut().filter(|(_, known)| known.asked.is_some()) {
                    known.record(place, Err(io::Error::other(error.to_string())));
                }
            }
        }
    }
}

impl Known {
    fn record(&mut self, place: &Place, answer: Addresses) {
        self.asked = None;
        match answer {
            Ok(found) => {
                self.addresses = found;
                self.failure = None;
            }
            Err(error) => {
                if self.failure.is_none() {
                    tracing::warn!(%error, "cannot look up {place}; retrying at each reconnect");
                }
                self.failure = Some(error.to_string());
            }
        }
    }
}

/// Calls `look_up` at each `interval`. Returns `true` once its answer lacks `peer`, and `false`
/// when the sender of `end` is dropped. A failed lookup is no reason to end a working connection.
pub(super) fn wait_until_moved(
    peer: SocketAddr,
    interval: Duration,
    end: &oneshot::Receiver<()>,
    mut look_up: impl FnMut() -> Addresses,
) -> bool {
    while let Some(next) = time::now().checked_add(interval)
        && matches!(end.recv_until(next), Err(RecvTimeoutError::Timeout))
    {
        if look_up().is_ok_and(|found| found.iter().all(|address| address.ip() != peer.ip())) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, number], 7))
    }

    fn no_answer() -> Addresses {
        Err(io::Error::other("no name server"))
    }

    #[test]
    fn newest_answer_counts_and_outlasts_a_name_server_that_is_down() {
        let place = Place::Name { host: "db1".into(), port: 7 };
        let mut names = Names::default();
        let mut addresses_after = |answer| {
            names.record(Ok((place.clone(), answer)));
            names.addresses(&place).unwrap()
        };
        let error = addresses_after(no_answer()).unwrap_err();
        assert_eq!(error.to_string(), "cannot look up db1:7: no name server");
        assert_eq!(addresses_after(Ok(vec![address(1)])).unwrap(), [address(1)]);
        assert_eq!(addresses_after(no_answer()).unwrap(), [address(1)]);
        assert_eq!(addresses_after(Ok(vec![address(2)])).unwrap(), [address(2)]);
    }

    #[test]
    fn connection_is_left_only_when_its_name_has_other_addresses() {
        let (connection, end) = oneshot::channel();
        let mut answers = [Ok(vec![address(2), address(1)]), no_answer(), Ok(vec![address(2)])].into_iter();
        assert!(wait_until_moved(address(1), Duration::ZERO, &end, || answers.next().unwrap()));
        assert_eq!(answers.len(), 0);
        drop(connection);
        assert!(!wait_until_moved(address(1), Duration::from_secs(60), &end, no_answer));
    }
}
