//! The limit on memory: the leader refuses commands that may need more before it appends them.
//!
//! Members never decide this when they apply an entry, so their states stay equal whatever their
//! settings are.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use raft_core::core::Role;

use super::Node;
use crate::command::DatabaseCounts;
use crate::command::backend::Capacity;

/// The error message. Client libraries know it, because Redis sends the same.
pub(super) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The most bytes that keys and values may take; 0 is no limit.
///
/// It begins with `max_memory` of the conf file, and `CONFIG SET` changes it until the node's next
/// start.
pub(super) struct Limit(AtomicU64);

impl Limit {
    pub(super) fn new(bytes: usize) -> Limit {
        Limit(AtomicU64::new(bytes as u64))
    }

    pub(super) fn get(&self) -> u64 {
        // Relaxed: no other data depends on it.
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

impl Node {
    /// The limits that an import must keep to.
    pub(crate) fn capacity(&self) -> Capacity {
        let date_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let time_ms = date_ms.saturating_add_signed(self.clock_offset_ms());
        Capacity::new(self.config.settings.limits(), self.memory.get(), time_ms)
    }

    /// Whether there is no room for a further key.
    pub(super) fn is_beyond_memory(&self) -> bool {
        let most = self.memory.get();
        most > 0 && self.store.view().memory_bytes() + DatabaseCounts::KEY_BYTES > most
    }

    /// Returns the error for clients if this node leads and there is no memory left.
    pub(super) fn refusal_for_memory(&self) -> Option<&'static str> {
        let leads = || self.replica.get().is_some_and(|replica| replica.standing().0 == Role::Leader);
        (self.is_beyond_memory() && leads()).then_some(OUT_OF_MEMORY)
    }
}
