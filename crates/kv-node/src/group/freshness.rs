//! `Freshness`: whether this node may judge clients by the users that it has applied.
//!
//! A node that was cut off, frozen or loading knows a leader again before it has that leader's
//! entries. So each such gap needs a confirmation, and so does a log that lags for long.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::Group;

pub(super) struct Freshness {
    origin: Instant,
    /// The last time at which the node was seen in a gap.
    doubted: Spin<Instant>,
    /// In nanoseconds since `origin`. It changes under the lock of `doubted`. Relaxed: the store
    /// has its own synchronization.
    fresh_until: AtomicU64,
    /// How often the node was seen in a gap.
    gaps: AtomicU64,
}

impl Default for Freshness {
    fn default() -> Freshness {
        let origin = time::now();
        Freshness {
            origin,
            doubted: Spin::new(origin),
            fresh_until: AtomicU64::new(0),
            gaps: AtomicU64::new(0),
        }
    }
}

impl Freshness {
    #[cold]
    fn doubt(&self) {
        let now = time::now();
        self.doubted.lock(|doubted| {
            *doubted = now;
            self.gaps.fetch_add(1, Ordering::Relaxed);
            self.fresh_until.store(0, Ordering::Relaxed);
        });
    }

    fn confirm(&self, as_of: Instant, max_lag: Duration) {
        let until = self.nanos(as_of + max_lag);
        self.doubted.lock(|doubted| {
            if as_of > *doubted {
                self.fresh_until.fetch_max(until, Ordering::Relaxed);
            }
        });
    }

    #[inline]
    fn nanos(&self, instant: Instant) -> u64 {
        instant.saturating_duration_since(self.origin).as_nanos() as u64
    }
}

impl Group {
    /// Whether the applied users lag behind the leader's by at most [`Group::max_lag`], and by no
    /// gap.
    #[inline]
    pub fn knows_users(&self) -> bool {
        let now = time::recent();
        let is_in_gap = !self.is_caught_up()
            || self.loading.is_loading()
            || self.freezes.is_recent(now)
            || self.lacks_shared_keys();
        if is_in_gap {
            self.freshness.doubt();
        }
        self.freshness.nanos(now) < self.freshness.fresh_until.load(Ordering::Relaxed)
    }

    /// A number that rises whenever [`Group::knows_users`] finds the node in a gap.
    #[inline]
    pub(crate) fn gaps(&self) -> u64 {
        self.freshness.gaps.load(Ordering::Relaxed)
    }

    /// Whether this node has had the users of its cluster at some time since its start.
    pub fn knew_users(&self) -> bool {
        self.has_caught_up_once() && !self.lacks_shared_keys()
    }

    /// Looks at a node that may have no clients. Its log had all entries of the leader at `as_of`.
    pub(crate) fn observe_users(&self, as_of: Instant) {
        // Both remember what they see.
        self.knows_users();
        self.knew_users();
        self.confirm_users(as_of);
    }

    /// Notes that this node has applied the users that the leader had at `as_of`.
    pub fn confirm_users(&self, as_of: Instant) {
        self.freshness.confirm(as_of, self.max_lag());
    }
}
