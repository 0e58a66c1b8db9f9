//! The counts of keys that clients see: without reserved keys, and without those of other shards.

use kv_protocol::command::DatabaseCounts;
use kv_store::keyspace::RESERVED_DATABASE;

use super::Group;

impl Group {
    pub fn databases(&self) -> Vec<DatabaseCounts> {
        let mut databases = self.store.summary().databases.to_vec();
        let last = &mut databases[usize::from(RESERVED_DATABASE)];
        let hidden = self.store.view().hidden();
        last.keys = last.keys.saturating_sub(hidden.keys);
        last.ending = last.ending.saturating_sub(hidden.kept_replies + hidden.staged_keys);
        for (counts, foreign) in databases.iter_mut().zip(self.foreign_keys()) {
            counts.keys = counts.keys.saturating_sub(foreign);
        }
        databases
    }

    pub(crate) fn key_count(&self) -> u64 {
        let others = self.store.view().hidden().keys + self.foreign_keys().sum::<u64>();
        self.store.summary().keys.saturating_sub(others)
    }

    /// How many keys of each database are of other shards.
    pub(crate) fn foreign_keys(&self) -> impl Iterator<Item = u64> {
        let estimate = self.store.routes().and_then(|routes| routes.own.foreign);
        estimate.into_iter().flat_map(|it| self.store.view().foreign_keys().unwrap_or(it))
    }
}
