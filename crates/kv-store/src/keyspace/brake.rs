//! `Brake`: makes writes wait while a node's memory grows beyond its formula. The node decides that
//! from its resident size. A leader's clients wait before the executor, and any other node waits in
//! apply, while its log still takes entries.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::time;

/// A wait notices the release of the brake after this time.
const STEP: Duration = Duration::from_millis(5);

/// Apply waits this long for each byte that a publication has allocated, and at most
/// [`MAX_PAUSE`]. So removals hardly wait, and publications go on freeing replaced values.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(4);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Who waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Braked {
    Nobody,
    Clients,
    Apply,
}

/// See the module's documentation. All atomics are relaxed: they publish nothing.
#[derive(Debug, Default)]
pub struct Brake {
    braked: AtomicU8,
    waits: AtomicU64,
}

impl Brake {
    pub fn set(&self, braked: Braked) {
        self.braked.store(braked as u8, Ordering::Relaxed);
    }

    #[inline]
    pub fn holds(&self, braked: Braked) -> bool {
        self.braked.load(Ordering::Relaxed) == braked as u8
    }

    /// Returns how often a batch or apply has waited.
    pub fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    /// Waits while the brake holds `braked`, but not beyond `latest`.
    pub fn wait(&self, braked: Braked, latest: Instant) {
        self.waits.fetch_add(self.holds(braked).into(), Ordering::Relaxed);
        while self.holds(braked) && time::now() < latest {
            time::sleep(STEP.min(latest.saturating_duration_since(time::now())));
        }
    }

    /// Called by apply after a publication whose entries have allocated `bytes`.
    #[cold]
    pub(crate) fn wait_in_apply(&self, bytes: usize) {
        let pause = PAUSE_PER_BYTE.saturating_mul(bytes.try_into().unwrap_or(u32::MAX));
        self.wait(Braked::Apply, time::now() + pause.min(MAX_PAUSE));
    }
}
