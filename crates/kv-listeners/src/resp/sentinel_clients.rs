//! `SentinelClients`: the clients that have asked this node for the master.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

/// How long a client still counts after it has left. Some connect anew for each question.
const LINGER: Duration = Duration::from_secs(10);

/// A connection holds one from its first question for the master on.
pub(super) type Token = Arc<()>;

#[derive(Default)]
pub(super) struct SentinelClients {
    token: Token,
    /// When this node has last had such a client.
    seen: Spin<Option<Instant>>,
    /// The connections below this ID were open while the cluster had Sentinel clients. Some
    /// libraries close their connection to the Sentinel, and keep that to the master for days.
    /// Relaxed: no other data depends on it.
    pub(super) next_id: AtomicU64,
}

impl SentinelClients {
    /// Notes a question for the master.
    pub(super) fn note_question(&self) -> Token {
        self.note_client();
        Arc::clone(&self.token)
    }

    pub(super) fn note_client(&self) {
        let now = time::now();
        self.seen.lock(|seen| *seen = Some(now));
    }

    /// Whether a connection that has asked is still open.
    pub(super) fn is_connected(&self) -> bool {
        Arc::strong_count(&self.token) > 1
    }

    /// Whether this node has had a Sentinel client lately.
    pub(super) fn has_own(&self) -> bool {
        self.seen.lock(|seen| *seen).is_some_and(|seen| time::now() < seen + LINGER)
    }
}
