//! `Sockets`: the connections of this node's own blocked clients, by their tickets.
//!
//! The leader serves these clients without an offer. So it looks at the socket itself: a push may
//! reach the executor before the fiber of a connection has noticed its end.

use std::collections::BTreeMap;
use std::sync::Weak;

use fiber_runtime::sync::Spin;

use crate::stream::Stream;

#[derive(Default)]
pub(crate) struct Sockets(Spin<BTreeMap<u64, Weak<Stream>>>);

impl Sockets {
    pub(crate) fn insert(&self, ticket: u64, socket: Weak<Stream>) {
        self.0.lock(|all| all.insert(ticket, socket));
    }

    pub(crate) fn remove(&self, ticket: u64) {
        self.0.lock(|all| all.remove(&ticket));
    }

    /// Whether the ticket is of this node, and its client has left.
    pub(crate) fn has_left(&self, ticket: u64) -> bool {
        let Some(socket) = self.0.lock(|all| all.get(&ticket).map(Weak::upgrade)) else { return false };
        socket.is_none_or(|socket| socket.is_peer_closed())
    }
}
