//! `RedisReplicas`: the Redis servers that have their copy and follow this node.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{random, time};

use super::StatusReporter;

/// Time without an acknowledgement after which a replica does not count. A replica sends one each
/// second.
const SILENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct RedisReplicas {
    /// The name and the last acknowledgement of each connection. The change capture limits their
    /// number.
    heard: Spin<BTreeMap<u64, (String, Instant)>>,
    /// Set when the node stops: the revision that a replica gets before its connection ends.
    pub last_revision: OnceLock<u64>,
}

/// The entry of one connection. It is removed when this is dropped.
pub struct RedisReplica<'a> {
    all: &'a RedisReplicas,
    id: u64,
    name: String,
}

impl RedisReplicas {
    pub fn entry(&self, name: String) -> RedisReplica<'_> {
        RedisReplica { all: self, id: random(), name }
    }
}

impl RedisReplica<'_> {
    pub fn note_acknowledgement(&self) {
        let entry = (self.name.clone(), time::now());
        self.all.heard.lock(|all| all.insert(self.id, entry));
    }
}

impl Drop for RedisReplica<'_> {
    fn drop(&mut self) {
        self.all.heard.lock(|all| all.remove(&self.id));
    }
}

impl StatusReporter {
    /// The address of the server that is the way back, and whether it follows this node.
    pub(super) fn way_back(&self) -> Option<(String, bool)> {
        let way_back = self.group.store.view().way_back()?;
        let now = time::now();
        let is_it = |(name, heard): &(String, Instant)| {
            Some(name) == way_back.replica.as_ref() && now < *heard + SILENCE
        };
        let is_linked = self.reported.redis_replicas.heard.lock(|all| all.values().any(is_it));
        Some((way_back.address, is_linked))
    }
}
