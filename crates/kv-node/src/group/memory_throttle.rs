//! `MemoryThrottle`: makes writes wait while a node's memory grows beyond its formula. The node
//! decides that from its resident size. A leader's clients wait before the executor, and any other
//! node waits in apply, while its log still takes entries.
//!
//! If writes replace values faster than a snapshot or defragmentation frees them, the node slows
//! the writes. Beyond 1.3 times the data, the used budget and 48 MiB, its resident size may grow by
//! 8 MiB a second, and beyond 1.4 times by 2 MiB. With `max_memory`, that limit counts as the data.
//! A leader then delays each batch of writes by up to a second, and a follower applies its log
//! later. Reads at the leader do not wait, and neither do writes while the memory does not grow.
//! `kv_memory_throttled_writes_total` counts the delays.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_store::keyspace::ApplyThrottle;

/// A wait notices the release of the throttle after this time.
const STEP: Duration = Duration::from_millis(5);

/// Apply waits this long for each byte that a publication has allocated, and at most
/// [`MAX_PAUSE`]. So removals hardly wait, and publications go on freeing replaced values.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(4);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Who waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttled {
    Nobody,
    Clients,
    Apply,
}

/// See the module's documentation. All atomics are relaxed: they publish nothing.
#[derive(Debug, Default)]
pub struct MemoryThrottle {
    throttled: AtomicU8,
    waits: AtomicU64,
}

impl MemoryThrottle {
    pub fn set(&self, throttled: Throttled) {
        self.throttled.store(throttled as u8, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn holds(&self, throttled: Throttled) -> bool {
        self.throttled.load(Ordering::Relaxed) == throttled as u8
    }

    /// Returns how often a batch or apply has waited.
    pub(crate) fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    /// Waits while the throttle holds `throttled`, but not beyond `latest`.
    pub(crate) fn wait(&self, throttled: Throttled, latest: Instant) {
        self.waits.fetch_add(self.holds(throttled).into(), Ordering::Relaxed);
        while self.holds(throttled) && time::now() < latest {
            time::sleep(STEP.min(latest.saturating_duration_since(time::now())));
        }
    }
}

impl ApplyThrottle for MemoryThrottle {
    fn after_publication(&self, bytes: usize) {
        if self.holds(Throttled::Apply) {
            let pause = PAUSE_PER_BYTE.saturating_mul(bytes.try_into().unwrap_or(u32::MAX));
            self.wait(Throttled::Apply, time::now() + pause.min(MAX_PAUSE));
        }
    }
}
