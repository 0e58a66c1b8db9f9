//! `ScriptStamp` lets a cache of scripts skip the lookups of their reserved keys.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use super::WriteBatch;
use crate::keyspace::reserved::{self, EVALUATED, FUNCTION, LIBRARY, SCRIPT, is_hidden};

/// Names one state of the keys that hold scripts and functions, among all stores of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScriptStamp(u64);

/// The stamp of one write batch.
#[derive(Default)]
pub(super) struct Stamping {
    /// Issued at its first use.
    stamp: Cell<Option<ScriptStamp>>,
    /// It stays set, so that undoing a change needs no further step.
    has_changed: bool,
}

impl Stamping {
    /// Must be called for each key that the write batch sets or removes.
    #[inline]
    pub(super) fn note_change(&mut self, database: u8, key: &[u8]) {
        if is_hidden(database, key) {
            let kinds = [SCRIPT, EVALUATED, FUNCTION, LIBRARY];
            self.has_changed |= kinds.iter().any(|kind| reserved::name(kind, key).is_some());
        }
    }
}

impl WriteBatch<'_> {
    /// Two calls return the same stamp only if they see the same scripts and functions. Returns
    /// `None` once this write batch has changed one of them.
    #[inline]
    pub(crate) fn script_stamp(&self) -> Option<ScriptStamp> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let Stamping { stamp, has_changed } = &self.stamping;
        if stamp.get().is_none() {
            // Relaxed: the numbers only have to differ.
            stamp.set(Some(ScriptStamp(NEXT.fetch_add(1, Ordering::Relaxed))));
        }
        stamp.get().filter(|_| !has_changed)
    }
}
