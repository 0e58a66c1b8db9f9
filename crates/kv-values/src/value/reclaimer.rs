//! `Reclaimer`: frees large trees, on a thread that the program provides.
//!
//! Freeing a million records takes tens of milliseconds. The last owner of a tree may be apply, the
//! executor or any reader, and may hold a lock. So the owner only queues the tree. In a process
//! without a reclaimer, the owner frees the tree itself.
//!
//! To find out whether a tree is large, its owner counts up to 2 MiB of unshared nodes.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};

/// The most bytes of a tree that its owner frees itself.
pub(super) const MAX_INLINE_BYTES: usize = 2 << 20;

/// The most trees that wait to be freed. At the limit, owners free further trees themselves.
const MAX_WAITING: usize = 1024;

/// The root of a dropped version of a tree.
pub(super) trait Dropped: Send {
    /// Whether no other version shares a node. Otherwise the version was replaced, not removed.
    fn is_last_version(&self) -> bool;
}

static QUEUE: OnceLock<SyncSender<Box<dyn Dropped>>> = OnceLock::new();

// Relaxed: both are only statistics.
static WAITING: AtomicU64 = AtomicU64::new(0);
static REMOVED: AtomicU64 = AtomicU64::new(0);

/// See the module's documentation.
pub struct Reclaimer(Receiver<Box<dyn Dropped>>);

impl Reclaimer {
    /// Returns the reclaimer of the process to the first caller, who runs it or drops it.
    pub fn claim() -> Option<Reclaimer> {
        let (sender, receiver) = mpsc::sync_channel(MAX_WAITING);
        QUEUE.set(sender).ok()?;
        Some(Reclaimer(receiver))
    }

    /// Frees trees until the process ends. Blocks its thread.
    pub fn run(self) {
        for tree in self.0 {
            let is_removed = tree.is_last_version();
            drop(tree);
            REMOVED.fetch_add(is_removed.into(), Ordering::Relaxed);
            WAITING.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Returns how many trees wait for the reclaimer, and how many of removed collections it has freed.
pub fn lazily_freed() -> (u64, u64) {
    (WAITING.load(Ordering::Relaxed), REMOVED.load(Ordering::Relaxed))
}

/// Queues a tree for the reclaimer, or frees it. Never waits.
pub(super) fn free(tree: impl Dropped + 'static) {
    let Some(queue) = QUEUE.get() else { return };
    WAITING.fetch_add(1, Ordering::Relaxed);
    let queued = queue.try_send(Box::new(tree));
    if queued.is_err() {
        WAITING.fetch_sub(1, Ordering::Relaxed);
    }
}
