//! `ScriptStamp` lets a cache of scripts skip the lookups of their reserved keys.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_protocol::command::reserved::{self, EVALUATED, FUNCTION, LIBRARY, SCRIPT, is_hidden};

/// Names one state of the keys that hold scripts and functions, among all stores of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScriptStamp(u64);

/// The stamp of a read, or of pending entries that build on each other.
#[derive(Debug, Default)]
pub(super) struct Stamping {
    /// Issued at its first use.
    stamp: OnceLock<ScriptStamp>,
    /// It stays set until [`Stamping::renew`], so that undoing a change needs no further step.
    has_changed: bool,
}

impl Stamping {
    /// Must be called for each key that is set or removed.
    #[inline]
    pub(super) fn note_change(&mut self, database: u8, key: &[u8]) {
        if is_hidden(database, key) {
            let kinds = [SCRIPT, EVALUATED, FUNCTION, LIBRARY];
            self.has_changed |= kinds.iter().any(|kind| reserved::name(kind, key).is_some());
        }
    }

    /// Called when no change can be undone any more.
    pub(super) fn renew(&mut self) {
        if self.has_changed {
            *self = Stamping::default();
        }
    }

    /// Two calls return the same stamp only if they see the same scripts and functions. Returns
    /// `None` after a change of one of them.
    #[inline]
    pub(super) fn get(&self) -> Option<ScriptStamp> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        // Relaxed: the numbers only have to differ.
        let issue = || ScriptStamp(NEXT.fetch_add(1, Ordering::Relaxed));
        (!self.has_changed).then(|| *self.stamp.get_or_init(issue))
    }
}
