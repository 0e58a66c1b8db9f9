//! The addresses of a channel's places: looked up at each attempt to connect, and on request while
//! connected.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::sync::oneshot;
use fiber_runtime::{net, time};
use rustc_hash::FxHashMap;

use crate::target::{Place, Target};

/// Least time that a lookup may take: name servers may be slower than the peers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) type Addresses = io::Result<Vec<SocketAddr>>;

/// Asks the system's resolver. The result has at least one address.
pub(crate) fn look_up(place: &Place, connect_timeout: Duration) -> Addresses {
    let found = match place {
        Place::Address(address) | Place::Resolved { address, .. } => vec![*address],
        Place::Name { host, port } => {
            net::lookup_until(host, *port, time::now().checked_add(connect_timeout.max(LOOKUP_TIMEOUT)))?
        }
    };
    if found.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(found) }
}

/// `Names` remembers the last answer for each place, so that a channel reconnects while the name
/// server is down.
#[derive(Default)]
pub(crate) struct Names(FxHashMap<Place, Known>);

#[derive(Default)]
struct Known {
    addresses: Vec<SocketAddr>,
    /// Whether the last lookup failed. Only the first failure in a row is logged.
    is_failing: bool,
}

impl Names {
    /// Forgets the places that `target` does not have.
    pub(super) fn keep(&mut self, target: &Target) {
        self.0.retain(|place, _| target.has(place));
    }

    /// Returns the addresses to try after a lookup of `place` has given `answer`.
    pub(crate) fn addresses(&mut self, place: &Place, answer: Addresses) -> Addresses {
        let known = self.0.entry(place.clone()).or_default();
        let was_failing = std::mem::replace(&mut known.is_failing, answer.is_err());
        match answer {
            Ok(found) => known.addresses = found,
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%error, "cannot look up {place}; retrying at each reconnect");
                }
                if known.addresses.is_empty() {
                    return Err(io::Error::new(error.kind(), format!("cannot look up {place}: {error}")));
                }
            }
        }
        Ok(known.addresses.clone())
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
        let (mut names, place) = (Names::default(), Place::Name { host: "db1".into(), port: 7 });
        let error = names.addresses(&place, no_answer()).unwrap_err();
        assert_eq!(error.to_string(), "cannot look up db1:7: no name server");
        assert_eq!(names.addresses(&place, Ok(vec![address(1)])).unwrap(), [address(1)]);
        assert_eq!(names.addresses(&place, no_answer()).unwrap(), [address(1)]);
        assert_eq!(names.addresses(&place, Ok(vec![address(2)])).unwrap(), [address(2)]);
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
