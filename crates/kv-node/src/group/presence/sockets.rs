//! `Sockets`: the connections of this node's own blocked clients, by their request IDs.
//!
//! The leader serves these clients without an offer. So it looks at the socket itself: a push may
//! reach the executor before the fiber of a connection has noticed its end.

use std::sync::Weak;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use kv_process::net::stream::Stream;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

/// The requests whose sockets are checked together.
pub type RequestIds = SmallVec<u64, { Sockets::MAX_CHECKED }>;

#[derive(Default)]
pub struct Sockets(Spin<FxHashMap<u64, Weak<Stream>>>);

impl Sockets {
    /// More sockets would save little, and one that has closed spoils the check for all.
    pub const MAX_CHECKED: usize = 16;

    /// The time for which a check of several sockets holds. It is about the time to write
    /// [`Sockets::MAX_CHECKED`] replies.
    pub const MAX_CHECK_AGE: Duration = Duration::from_micros(250);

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
        self.has_any_left(&[request_id])
    }

    /// Whether the client of one of the requests [has left](Sockets::has_left).
    pub fn has_any_left(&self, request_ids: &[u64]) -> bool {
        // The last reference closes its socket, so none is dropped under the lock.
        let mut streams = SmallVec::<_, { Sockets::MAX_CHECKED }>::new();
        let are_open = self.0.lock(|all| {
            for socket in request_ids.iter().filter_map(|id| all.get(id)) {
                let Some(stream) = socket.upgrade() else { return false };
                streams.push(stream);
            }
            true
        });
        !are_open || Stream::is_any_peer_closed(&streams)
    }
}
