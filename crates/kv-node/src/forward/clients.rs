//! `Clients`: the sockets of this node's Redis clients. A batch that has waited for a leader, for
//! a slot or for a frozen node starts only if its client is still there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_process::net::stream::Stream;

use crate::group::Group;

/// A shorter delay is no wait. A client may close its connection right after its request, as `nc`
/// does, and a healthy cluster serves it, also while the leadership or a slot moves.
const SHORT_DELAY: Duration = Duration::from_millis(250);

pub struct Clients {
    group: Arc<Group>,
    /// By the ID of the connection; at most `max_connections`.
    sockets: Spin<BTreeMap<u64, Stream>>,
}

impl Clients {
    pub fn new(group: &Arc<Group>) -> Arc<Clients> {
        Arc::new(Clients { group: Arc::clone(group), sockets: Spin::default() })
    }

    #[inline]
    pub fn add(&self, client: u64, stream: Stream) {
        drop(self.sockets.lock(|all| all.insert(client, stream)));
    }

    #[inline]
    pub fn remove(&self, client: u64) {
        drop(self.sockets.lock(|all| all.remove(&client)));
    }

    pub fn stream(&self, client: u64) -> Option<Stream> {
        self.sockets.lock(|all| all.get(&client).map(Stream::share))
    }

    /// Whether a client has closed its connection while its batch has waited, from `since` on.
    #[inline]
    pub fn has_left(&self, client: u64, since: Instant) -> bool {
        self.has_any_left([client].into_iter(), since)
    }

    /// Whether one of `clients` [has left](Clients::has_left).
    #[inline]
    pub(super) fn has_any_left(&self, mut clients: impl Iterator<Item = u64>, since: Instant) -> bool {
        let now = time::recent();
        let has_waited = (now > since && self.is_wait(since, now)) || self.group.freezes.is_recent(now);
        has_waited && clients.any(|client| self.has_closed(client))
    }

    #[inline(never)]
    fn is_wait(&self, since: Instant, now: Instant) -> bool {
        let short = since + SHORT_DELAY;
        now >= short && now >= short + self.group.round_trip() * 6
    }

    #[cold]
    fn has_closed(&self, client: u64) -> bool {
        let has_left = self.stream(client).is_some_and(|stream| stream.is_peer_closed());
        if has_left {
            tracing::debug!(
                target: "kvserver::forward::clients",
                client,
                "a batch is dropped: its client has left while it waited"
            );
        }
        has_left
    }
}
