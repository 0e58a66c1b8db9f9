//! Targets: where a channel finds its peer.
//!
//! A lookup takes as long as the resolver needs, and does not count against `connect_timeout`. A
//! channel looks up all its names at the same time. After 250 ms without an answer, it tries the
//! previous addresses of the name, and its other addresses. The previous answer also counts if the
//! lookup fails. Calls wait for the first lookup of a name until their deadline.
//!
//! All fibers of a runtime share one lookup of a name at a time. If all callers have timed out, the
//! answer serves the next caller within a minute, also on a new channel. The answer of a lookup
//! that took a second or more is reused for as long as it took.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// Longest host name in bytes (RFC 1035), with a dot at its end.
const MAX_HOST_BYTES: usize = 254;

/// One or more places of the same peer, each `host:port` with a name or an IP address.
///
/// At each reconnect a channel tries the places in order, and looks up their names again. If a
/// lookup takes more than 250 ms, the channel tries the name's previous addresses and the other
/// places meanwhile. For several peers that share the load, use
/// [`Balanced::to`](crate::Balanced::to). Cheap to clone.
///
/// ```
/// use fiber_rpc::Target;
///
/// let target: Target = "db1.example:7000,10.0.0.7:7000".parse()?;
/// let more = target.or(&"[::1]:7000".parse()?);
/// assert_eq!(more.to_string(), "db1.example:7000,10.0.0.7:7000,[::1]:7000");
/// # Ok::<(), fiber_rpc::InvalidTarget>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Target {
    first: Place,
    /// `None` instead of an empty list, so that a single address needs no allocation.
    further: Option<Arc<[Place]>>,
    refresh: Option<Duration>,
}

/// One place of a [`Target`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Place {
    Address(SocketAddr),
    Name {
        host: Arc<str>,
        port: u16,
    },
    /// One address of a name. TLS checks the name.
    Resolved {
        host: Arc<str>,
        address: SocketAddr,
    },
}

/// The error of parsing a [`Target`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place:?} is not IP:PORT or NAME:PORT")]
pub struct InvalidTarget {
    place: String,
}

impl Target {
    /// Returns the places of `self`, then those of `other` that it does not have yet.
    #[must_use]
    pub fn or(&self, other: &Target) -> Target {
        let mut further: Vec<Place> = self.places().skip(1).cloned().collect();
        further.extend(other.places().filter(|place| !self.has(place)).cloned());
        Target { further: (!further.is_empty()).then(|| further.into()), ..self.clone() }
    }

    /// Makes a channel look up the name of its connection at this interval, and reconnect when the
    /// name no longer has that address. Calls in flight then end with an unknown outcome.
    ///
    /// Use it where another server may inherit the address, as with containers. Do not use it for
    /// names that return a different part of their addresses each time.
    #[must_use]
    pub fn refresh_every(self, interval: Duration) -> Target {
        Target { refresh: Some(interval), ..self }
    }

    /// Whether every place of `other` is one of this target.
    pub fn contains(&self, other: &Target) -> bool {
        other.places().all(|place| self.has(place))
    }

    /// Returns the address, if the target is one IP address and nothing else.
    pub fn address(&self) -> Option<SocketAddr> {
        self.first.address().filter(|_| self.further.is_none())
    }

    pub(crate) fn places(&self) -> impl Iterator<Item = &Place> {
        std::iter::once(&self.first).chain(self.further.iter().flat_map(|further| further.iter()))
    }

    pub(crate) fn has(&self, place: &Place) -> bool {
        self.places().any(|own| own == place)
    }

    /// The address that stands for the peer before a connection is made: 0.0.0.0:0 for a name.
    pub(crate) fn first_address(&self) -> SocketAddr {
        self.first.address().unwrap_or(crate::error::NO_PEER)
    }

    pub(crate) fn refresh(&self) -> Option<Duration> {
        self.refresh
    }
}

impl From<SocketAddr> for Target {
    fn from(address: SocketAddr) -> Target {
        Target { first: Place::Address(address), further: None, refresh: None }
    }
}

impl FromStr for Target {
    type Err = InvalidTarget;

    /// Parses places with commas between them.
    fn from_str(text: &str) -> Result<Target, InvalidTarget> {
        let one = |place: &str| match Place::parse(place.trim()) {
            Some(first) => Ok(Target { first, further: None, refresh: None }),
            None => Err(InvalidTarget { place: place.to_owned() }),
        };
        let mut places = text.split(',');
        let first = one(places.next().unwrap_or_default())?;
        places.try_fold(first, |target, place| Ok(target.or(&one(place)?)))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        self.places().skip(1).try_for_each(|place| write!(f, ",{place}"))
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Place {
    fn parse(text: &str) -> Option<Place> {
        if let Ok(address) = text.parse() {
            return Some(Place::Address(address));
        }
        let (host, port) = text.rsplit_once(':')?;
        let port = port.parse().ok().filter(|_| !port.starts_with('+'))?;
        is_name(host).then(|| Place::Name { host: host.into(), port })
    }

    /// The address, unless the place needs a lookup.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self {
            Place::Address(address) | Place::Resolved { address, .. } => Some(*address),
            Place::Name { .. } => None,
        }
    }

    /// Returns the target for one address of this place.
    pub(crate) fn at(&self, address: SocketAddr) -> Target {
        let Some(host) = self.host() else { return address.into() };
        Target { first: Place::Resolved { host: host.into(), address }, further: None, refresh: None }
    }

    /// The host name, if the place has one.
    pub(crate) fn host(&self) -> Option<&str> {
        match self {
            Place::Address(_) => None,
            Place::Name { host, .. } | Place::Resolved { host, .. } => Some(host),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Address(address) | Place::Resolved { address, .. } => address.fmt(f),
            Place::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

/// Whether `text` is a name as in DNS. A text that ends like an IPv4 address is a mistyped one.
fn is_name(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let labels = text.strip_suffix('.').unwrap_or(text);
    let last = labels.rsplit('.').next().unwrap_or_default();
    text.len() <= MAX_HOST_BYTES
        && labels.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_keep_their_order_and_occur_once() {
        let target: Target = "db_1.example.:7, [::1]:7,db_1.example.:7".parse().unwrap();
        assert_eq!(target.to_string(), "db_1.example.:7,[::1]:7");
        assert!(target.contains(&"[::1]:7".parse().unwrap()));
        assert!(!target.contains(&"[::1]:8".parse().unwrap()));
        assert_eq!(target.address(), None);
    }

    #[test]
    fn text_that_is_no_place_is_refused() {
        let long = format!("{}:7", "a".repeat(MAX_HOST_BYTES + 1));
        for text in ["", "db", "db:", ":7", "db:65536", "db:+7", "a b:7", "10.0.0:7", "::1:7", "db:7,", &long]
        {
            assert!(text.parse::<Target>().is_err(), "{text:?}");
        }
    }
}
