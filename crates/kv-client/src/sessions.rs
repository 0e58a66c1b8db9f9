//! The clerk's sessions: each is used by one write at a time, and kept for the next one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use fiber_runtime::sync::Spin;
use kv_protocol::command::Session;
use kv_protocol::secret::random_bytes;
use kv_protocol::slots::ShardId;

/// Sessions that no write uses now.
#[derive(Debug)]
pub(super) struct Sessions {
    /// By the shard that has registered them.
    idle: Spin<BTreeMap<ShardId, Vec<Session>>>,
    /// For each shard.
    most: usize,
    /// Drawn at random once; the low half counts the sessions made from it.
    base: u128,
    made: AtomicU64,
}

impl Sessions {
    pub(super) fn new(most: usize) -> Sessions {
        let base = u128::from_le_bytes(*random_bytes().first_chunk().expect("there are 32 bytes"));
        Sessions { idle: Spin::default(), most, base, made: AtomicU64::new(0) }
    }

    pub(super) fn take(&self, shard: ShardId) -> Option<Session> {
        self.idle.lock(|idle| idle.get_mut(&shard)?.pop())
    }

    /// Drops the idle sessions of a shard that has lost a session. It loses the least recently used
    /// ones first, and [`Sessions::take`] returns the most recently used one.
    pub(super) fn forget_idle(&self, shard: ShardId) {
        drop(self.idle.lock(|idle| idle.remove(&shard)));
    }

    /// Makes a session with a unique id. It is not registered yet.
    pub(super) fn make(&self) -> Session {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        Session { client_id: self.base.wrapping_add(u128::from(number)), sequence: 0 }
    }

    /// Keeps a session for later writes; beyond the limit it is left to be evicted.
    pub(super) fn put_back(&self, shard: ShardId, session: Session) {
        self.idle.lock(|idle| {
            let idle = idle.entry(shard).or_default();
            if idle.len() < self.most {
                idle.push(session);
            }
        });
    }
}

/// A number in `0.0..1.0` for jitter. Not for anything that must be unpredictable.
pub(super) fn fraction() -> f64 {
    (fiber_runtime::random() >> 11) as f64 / (1_u64 << 53) as f64
}
