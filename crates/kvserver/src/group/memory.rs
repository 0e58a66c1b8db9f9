//! The limit on memory. The executor refuses what would pass it. Members never decide this when
//! they apply an entry, so their states stay equal whatever their conf files say.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fiber_runtime::time;
use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::since::TYPES_SINCE;

use super::Group;
use super::eviction::{POLICIES, Policy};
use crate::conf::stored::{MEMORY_SETTING, POLICY_SETTING};

/// For so long, the verdict on the store remembers a write that was refused.
const REFUSAL_TIME: Duration = Duration::from_secs(60);

impl Group {
    /// The value that `CONFIG SET` has given a setting, or else that of the configuration file.
    pub(crate) fn setting(&self, name: &str) -> Option<i64> {
        self.store.view().setting(name).or_else(|| self.config.declared.get(name))
    }

    /// The most bytes that keys and values may take; 0 is no limit. It is `max_memory` of the conf
    /// file, unless `CONFIG SET` has given another one.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.store.view().setting(MEMORY_SETTING).map_or_else(|| self.own_memory_limit(), i64::cast_unsigned)
    }

    /// `max_memory` of the conf file.
    pub(crate) fn own_memory_limit(&self) -> u64 {
        // Relaxed: no other data depends on it.
        self.own_memory_limit.load(Ordering::Relaxed)
    }

    pub(crate) fn set_own_memory_limit(&self, bytes: u64) {
        self.own_memory_limit.store(bytes, Ordering::Relaxed);
    }

    /// Sets the most bytes of data for which the node's container has room at present.
    pub(crate) fn set_memory_ceiling(&self, bytes: u64) {
        // As a limit, 0 would be none.
        self.memory_ceiling.store(bytes.max(1), Ordering::Relaxed);
    }

    /// The limit at which the executor refuses or evicts; 0 is none.
    pub(super) fn enforced_memory_limit(&self) -> u64 {
        self.memory_limit().min(self.memory_ceiling.load(Ordering::Relaxed))
    }

    /// `None` if nothing is evicted.
    pub(super) fn policy(&self) -> Option<Policy> {
        *POLICIES.get(self.setting(POLICY_SETTING)? as usize)?
    }

    /// The same for members that understand `version`.
    pub(super) fn policy_at(&self, version: u16) -> Option<Policy> {
        if version >= TYPES_SINCE { self.policy() } else { None }
    }

    /// Whether a policy is set, and there are keys of its kind.
    pub(crate) fn evicts(&self) -> bool {
        self.policy().is_some_and(|policy| !policy.needs_ttl || self.store.view().has_deadlines())
    }

    /// Whether the policy of eviction must see all reads.
    pub(crate) fn counts_reads(&self) -> bool {
        self.policy().is_some_and(Policy::needs_usage)
    }

    #[cold]
    pub(super) fn note_refusal_for_memory(&self) {
        let now = time::now();
        self.refused_for_memory.lock(|at| *at = Some(now));
    }

    /// Whether it has refused a write at the limit within [`REFUSAL_TIME`].
    pub(crate) fn has_refused_for_memory(&self) -> bool {
        self.refused_for_memory.lock(|at| *at).is_some_and(|at| time::now() < at + REFUSAL_TIME)
    }

    /// Whether there is no room for a further key, and none is made.
    pub(crate) fn is_beyond_memory(&self) -> bool {
        let most = self.enforced_memory_limit();
        most > 0
            && self.store.view().memory_bytes() + DatabaseCounts::KEY_BYTES > most
            && self.policy().is_none()
    }
}
