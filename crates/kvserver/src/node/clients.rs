//! `Clients`: the sockets of this node's Redis clients. A batch that has waited for a leader or for
//! a slot starts only if its client is still there.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::Node;
use crate::stream::Stream;

/// A shorter delay is no wait. A client may close its connection right after its request, as `nc`
/// does, and a healthy cluster serves it, also while the leadership or a slot moves.
const SHORT_DELAY: Duration = Duration::from_millis(250);

/// By the ID of the connection; at most `max_connections`.
#[derive(Default)]
pub(super) struct Clients(Spin<BTreeMap<u64, Stream>>);

impl Clients {
    pub(super) fn add(&self, client: u64, stream: Stream) {
        drop(self.0.lock(|all| all.insert(client, stream)));
    }

    pub(super) fn remove(&self, client: u64) {
        drop(self.0.lock(|all| all.remove(&client)));
    }
}

impl Node {
    /// Whether a client has closed its connection while its batch has waited, from `since` on.
    pub(super) fn has_client_left(&self, client: u64, since: Instant) -> bool {
        if time::now() < since + SHORT_DELAY + self.group.round_trip() * 6 {
            return false;
        }
        let stream = self.clients.0.lock(|all| all.get(&client).map(Stream::share));
        let has_left = stream.is_some_and(|stream| stream.is_peer_closed());
        if has_left {
            tracing::debug!(client, "a batch is dropped: its client has left while it waited");
        }
        has_left
    }
}
