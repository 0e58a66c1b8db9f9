//! The limit on memory, and the settings that `CONFIG SET` changes on all nodes.
//!
//! The executor refuses what would pass the limit. Members never decide this when they apply an
//! entry, so their states stay equal whatever their conf files say.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, UNIX_EPOCH};

use bytes::Bytes;
use raft_core::core::Role;

use super::Node;
use crate::command::backend::Capacity;
use crate::command::since::RESERVED_SINCE;
use crate::command::stop::OUT_OF_MEMORY;
use crate::command::{Backend as _, Call, DatabaseCounts, KvError, Program, ReadMode};
use crate::keyspace::{RESERVED_DATABASE, Store, reserved};

/// The name of the limit among the settings.
const SETTING: &str = "maxmemory";

/// The most bytes that keys and values may take; 0 is no limit. It is `max_memory` of the conf
/// file, unless `CONFIG SET` has given another one.
pub(super) struct Limit(AtomicU64);

impl Limit {
    pub(super) fn new(bytes: usize) -> Limit {
        Limit(AtomicU64::new(bytes as u64))
    }

    pub(super) fn get(&self, store: &Store) -> u64 {
        store.view().setting(SETTING).map_or_else(|| self.own(), i64::cast_unsigned)
    }

    fn own(&self) -> u64 {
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
        Capacity::new(self.config.settings.limits(), self.memory.get(&self.store), time_ms)
    }

    /// See [`Backend::keep_settings`](crate::command::Backend::keep_settings).
    pub(super) fn store_settings(
        &self,
        settings: &[(&str, i64)],
        deadline: Instant,
    ) -> Result<bool, KvError> {
        if self.application_version() < RESERVED_SINCE {
            return Ok(false);
        }
        let call = |&(name, value): &(&str, i64)| {
            let key = reserved::key(reserved::SETTING, name.as_bytes());
            // With the value of the conf file, the conf files decide again.
            let words = match name == SETTING && value.cast_unsigned() == self.memory.own() {
                true => vec![Bytes::from("DEL"), key],
                false => vec![Bytes::from("SET"), key, value.to_string().into()],
            };
            Call { database: RESERVED_DATABASE, words }
        };
        let transaction =
            Program::Transaction { watched: Vec::new(), calls: settings.iter().map(call).collect() };
        self.run(&[transaction], deadline, usize::MAX, ReadMode::Configured).remove(0)?;
        self.await_own_state(deadline);
        Ok(true)
    }

    /// Whether there is no room for a further key.
    pub(super) fn is_beyond_memory(&self) -> bool {
        let most = self.memory.get(&self.store);
        most > 0 && self.store.view().memory_bytes() + DatabaseCounts::KEY_BYTES > most
    }

    /// Returns the error for clients if this node leads and there is no memory left.
    pub(super) fn refusal_for_memory(&self) -> Option<&'static str> {
        let leads = || self.replica.get().is_some_and(|replica| replica.standing().0 == Role::Leader);
        (self.is_beyond_memory() && leads()).then_some(OUT_OF_MEMORY)
    }
}
