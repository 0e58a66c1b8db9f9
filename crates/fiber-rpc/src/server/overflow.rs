//! Places beyond the limits of connections, for peers that a server cannot do without.

use std::net::IpAddr;
use std::sync::Arc;

use super::State;
use super::session::Connection;

/// See [`ServerBuilder::overflow`](super::ServerBuilder::overflow).
pub(super) struct Overflow {
    pub(super) places: usize,
    pub(super) is_for: Box<dyn Fn(IpAddr) -> bool + Send + Sync>,
}

/// A place for a connection that the limits refuse.
pub(super) struct Place {
    /// The connection that had it. The caller closes it.
    pub(super) taken_from: Option<Arc<Connection>>,
}

impl State {
    /// Gives one of `places` to the connection `id`: a free one, or that of the oldest connection
    /// without a greeting. Silent clients at the address of a peer then cannot keep the peer out.
    pub(super) fn overflow_place(&mut self, places: usize, id: u64) -> Option<Place> {
        let mut taken_from = None;
        if self.overflow.len() >= places {
            let silent = self.overflow.iter().position(|id| !self.connections[id].has_greeted())?;
            taken_from = Some(Arc::clone(&self.connections[&self.overflow.remove(silent)]));
        }
        self.overflow.push(id);
        Some(Place { taken_from })
    }
}
