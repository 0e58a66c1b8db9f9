//! `Sockets`: the connections of this node's own blocked clients, by their request IDs.
//!
//! The leader serves these clients without an offer. So it looks at the socket itself: a push may
//! reach the executor before the fiber of a connection has noticed its end.

use std::sync::Weak;

use fiber_runtime::sync::Spin;
use kv_process::net::stream::Stream;
use rustc_hash::FxHashMap;

#[derive(Default)]
pub struct Sockets(Spin<FxHashMap<u64, Weak<Stream>>>);

impl Sockets {
    #[inline]
    pub fn insert(&self, request_id: u64, socket: Weak<Stream>) {
        self.0.lock(|all| all.insert(request_id, socket));
    }

    #[inline]
    pub fn remove(&self, request_id: u64) {
        self.0.lock(|all| all.remove(&request_id));
    }

    /// Whether the request ID is of this node, and its client has left.
    #[inline]
    pub fn has_left(&self, request_id: u64) -> bool {
        let Some(socket) = self.0.lock(|all| all.get(&request_id).map(Weak::upgrade)) else { return false };
        socket.is_none_or(|socket| socket.is_peer_closed())
    }
}
