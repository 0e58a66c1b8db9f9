//! The rules by which the sockets of one host share ports, as in socket(7) and ip(7).

use std::net::SocketAddr;

/// The hold of a socket on its local address. Connections and orphans have one, too.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub(super) address: SocketAddr,
    pub(super) reuse_address: bool,
    pub(super) reuse_port: bool,
    pub(super) is_listening: bool,
}

impl Claim {
    /// Returns whether this claim makes `bind` or `listen` fail for the claim `new`.
    pub(super) fn excludes(&self, new: &Claim) -> bool {
        let overlaps = covers(self.address, new.address) || covers(new.address, self.address);
        let shares_address = self.reuse_address && new.reuse_address && !self.is_listening;
        let shares_port = self.reuse_port && new.reuse_port;
        overlaps && !shares_address && !shares_port
    }
}

/// Returns whether a socket that is bound to `bound` gets the connections to `address`.
pub(super) fn covers(bound: SocketAddr, address: SocketAddr) -> bool {
    let is_wildcard = bound.ip().is_unspecified() && (bound.is_ipv6() || address.is_ipv4());
    bound.port() == address.port() && (is_wildcard || bound.ip() == address.ip())
}
