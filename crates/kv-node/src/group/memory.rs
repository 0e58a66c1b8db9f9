//! The limit on memory. The executor refuses what would pass it. Members never decide this when
//! they apply an entry, so their states stay equal whatever their conf files say.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_config::stored::{Declared, MEMORY_SETTING, POLICY_SETTING};
use kv_protocol::command::DatabaseCounts;
use kv_store::keyspace::Store;

use super::defragmenter::Defragmenter;
use super::eviction::{POLICIES, Policy};
use super::memory_throttle::MemoryThrottle;

/// How long the verdict on the store remembers a write that was refused.
const REFUSAL_TIME: Duration = Duration::from_secs(60);

/// The limit of one group, and its policy of eviction.
pub struct MemoryLimit {
    store: Store,
    /// The policy of the configuration file.
    own_policy: Option<i64>,
    own_limit: AtomicU64,
    ceiling: AtomicU64,
    /// When a write was last refused at the limit.
    refused_at: Spin<Option<Instant>>,
    evicted_keys: AtomicU64,
    pub defragmenter: Defragmenter,
    pub throttle: Arc<MemoryThrottle>,
}

impl MemoryLimit {
    pub(super) fn new(store: Store, own_limit: u64, declared: &Declared) -> MemoryLimit {
        let throttle = Arc::<MemoryThrottle>::default();
        store.apply_throttle.get_or_init(|| throttle.clone());
        MemoryLimit {
            throttle,
            store,
            own_policy: declared.get(POLICY_SETTING),
            own_limit: AtomicU64::new(own_limit),
            ceiling: AtomicU64::new(u64::MAX),
            refused_at: Spin::default(),
            defragmenter: Defragmenter::default(),
            evicted_keys: AtomicU64::new(0),
        }
    }

    /// The most bytes that keys and values may take; 0 is no limit. It is `max_memory` of the conf
    /// file, unless `CONFIG SET` has given another one.
    #[inline]
    pub fn limit(&self) -> u64 {
        self.store.view().setting(MEMORY_SETTING).map_or_else(|| self.own_limit(), i64::cast_unsigned)
    }

    /// `max_memory` of the conf file.
    #[inline]
    pub fn own_limit(&self) -> u64 {
        // Relaxed: no other data depends on it.
        self.own_limit.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn set_own_limit(&self, bytes: u64) {
        self.own_limit.store(bytes, Ordering::Relaxed);
    }

    /// Sets the most bytes of data for which the node's container has room at present.
    pub fn set_ceiling(&self, bytes: u64) {
        // As a limit, 0 would be none.
        self.ceiling.store(bytes.max(1), Ordering::Relaxed);
    }

    /// The limit at which the executor refuses or evicts; 0 is none.
    #[inline]
    pub(super) fn enforced_limit(&self) -> u64 {
        self.limit().min(self.ceiling.load(Ordering::Relaxed))
    }

    /// `None` if nothing is evicted.
    #[inline]
    pub(super) fn policy(&self) -> Option<Policy> {
        *POLICIES.get(self.store.view().setting(POLICY_SETTING).or(self.own_policy)? as usize)?
    }

    /// Whether a policy is set, and there are keys of its kind.
    pub(crate) fn evicts(&self) -> bool {
        self.policy().is_some_and(|policy| !policy.needs_ttl || self.store.view().has_deadlines())
    }

    /// Whether the policy of eviction must see all reads.
    #[inline]
    pub(crate) fn counts_reads(&self) -> bool {
        self.policy().is_some_and(Policy::needs_usage)
    }

    /// Keys that this node has evicted as the leader.
    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys.load(Ordering::Relaxed)
    }

    pub(super) fn note_evicted(&self, keys: u64) {
        self.evicted_keys.fetch_add(keys, Ordering::Relaxed);
    }

    #[cold]
    pub(super) fn note_refusal(&self) {
        let now = time::now();
        self.refused_at.lock(|at| *at = Some(now));
    }

    /// Whether it has refused a write at the limit within [`REFUSAL_TIME`].
    pub(crate) fn has_refused(&self) -> bool {
        self.refused_at.lock(|at| *at).is_some_and(|at| time::now() < at + REFUSAL_TIME)
    }

    /// Whether there is no room for a further key, and none is made by eviction or by the keys
    /// that have expired until `now`.
    #[inline]
    pub fn is_full(&self, now: impl FnOnce() -> u64) -> bool {
        let most = self.enforced_limit();
        let is_over = |used: u64| used + DatabaseCounts::KEY_BYTES > most;
        if most == 0 || !is_over(self.store.view().memory_bytes()) || self.policy().is_some() {
            return false;
        }
        // The memory and the deadlines must be those of one revision.
        let summary = self.store.summary();
        is_over(summary.databases.iter().map(DatabaseCounts::memory_bytes).sum())
            && !summary.has_ended
            && summary.next_deadline > now()
    }
}
