//! Shows the applied entries to readers, with their counts and the state hash, and frees the
//! versions that they have replaced.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::program::DATABASES;
use kv_values::tunable::Tunable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::garbage::Version;
use super::{KvMachine, Totals};
use crate::keyspace::Summary;
use crate::keyspace::horizon::Horizon;
use crate::keyspace::reserved::{self, RESERVED_DATABASE, SETTING, SOURCE};
use crate::keyspace::usage::USAGE_BYTES;

/// Replaced values and marks of removed keys with less memory wait for the next entries.
const MAX_LEFTOVER_BYTES: Tunable = Tunable::new(1 << 20, &[4 << 10, 1 << 20]);

/// The versions that one step without an entry frees, the pause after it, and the pause while a
/// reader needs them all.
const LEFTOVER_STEP: usize = 1024;
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(2);
const PINNED_PAUSE: Duration = Duration::from_millis(50);

/// The list of new tombstones keeps the memory for this number.
const KEPT_TOMBSTONES: usize = 256;

impl KvMachine {
    /// Shows readers everything applied so far; `index` is the last applied entry, whatever
    /// its kind. Then removes some of the versions that no reader can see any more.
    pub fn publish(&mut self, index: u64) {
        self.store_entries();
        self.index = self.index.max(index);
        let allocated = std::mem::take(&mut self.allocated);
        let written = allocated - std::mem::take(&mut self.allocated_by_expiry);
        self.changed_keys = 0;
        self.contents.effort.note_memory(allocated, self.tombstones.len());

        for database in self.used {
            // It makes `has_ended` exact.
            self.finds_expired(database);
        }
        if self.has_unpurged() {
            self.purge((self.index - self.contents.summary().applied_index) as usize, written);
        }
        if let Some(counter) = &mut self.shard.counter {
            counter.publish(&self.contents, self.index);
        }
        if self.shared.has_notes() {
            self.publish_shared();
        }
        let summary = self.summary();
        self.contents.publish(summary, self.hidden);
        if self.has_changed_users {
            self.has_changed_users = false;
            self.store.apply_events.user_changes.fetch_add(1, Ordering::SeqCst);
        }
        if self.contents.may_have_source.load(Ordering::Relaxed) {
            self.note_source();
        }
        self.store.capture.publish(&mut self.captured, || self.store.view().pin_long());
        self.publish_shard();
        self.store.changes().publish(self.index, &mut self.fresh, summary.live_bytes);
        self.store.apply_events.publish(self.index, &mut self.apply_events);
        let horizon = self.contents.advance_horizon();
        self.used.into_iter().for_each(|database| self.settle(database, &horizon));
        for tombstone in self.tombstones.drain(..) {
            self.garbage.push(tombstone.revision, Version::Tombstone(tombstone));
        }
        self.tombstones.shrink_to(KEPT_TOMBSTONES);
        // Old values leave memory at least as fast as new ones come.
        let records = allocated / DatabaseCounts::KEY_BYTES as usize;
        self.sweeps.run(&self.contents, &horizon, records);
        self.contents.note_sweep(self.sweeps.first());
        self.garbage.collect(&self.contents, self.used, &horizon, records);
        self.replaced.set(self.replaced_bytes() as usize);
        if self.contents.tick(self.time).is_some() {
            self.usage.set(summary.keys as usize * USAGE_BYTES);
        }
        if let Some(throttle) = self.store.apply_throttle.get() {
            throttle.after_publication(allocated);
        }
    }

    /// Frees some of the versions that a long pin has left, or has passed. Returns when to go on.
    pub(super) fn free_leftovers(&mut self) -> Option<Duration> {
        let leftover_bytes = |this: &KvMachine| {
            this.replaced.bytes() + this.garbage.len() * DatabaseCounts::KEY_BYTES as usize
        };
        let before = leftover_bytes(self);
        if before <= MAX_LEFTOVER_BYTES.get() || !self.unstored.is_empty() {
            return None;
        }
        let horizon = self.contents.advance_horizon();
        self.used.into_iter().for_each(|database| self.settle(database, &horizon));
        self.sweeps.run(&self.contents, &horizon, 0);
        self.garbage.collect(&self.contents, self.used, &horizon, LEFTOVER_STEP);
        self.replaced.set(self.replaced_bytes() as usize);
        Some(if leftover_bytes(self) < before { STEP_PAUSE } else { PINNED_PAUSE })
    }

    /// Shows readers whether they must look for the record of a source.
    pub(super) fn note_source(&self) {
        let exists = self.contents.database(RESERVED_DATABASE).get(SOURCE, u64::MAX).is_some();
        self.contents.may_have_source.store(exists, Ordering::Relaxed);
    }

    /// Shows readers whether they must look for stored settings.
    pub(super) fn note_settings(&self) {
        let prefix = reserved::key(SETTING, b"");
        self.contents.database(RESERVED_DATABASE).visit(Bound::Included(&prefix), u64::MAX, |key, _, _| {
            self.contents.may_have_settings.fetch_or(key.starts_with(&prefix), Ordering::Relaxed);
            false
        });
    }

    /// Removes values that were replaced since the last publication and that no reader needs.
    #[inline]
    pub(super) fn settle(&mut self, database: u8, horizon: &Horizon) {
        self.contents.database(database).settle(horizon, |value| self.garbage.retain(database, value));
    }

    /// The memory of the values that were replaced or flushed, and are not freed yet.
    pub(super) fn replaced_bytes(&self) -> u64 {
        let past: u64 =
            self.used.into_iter().map(|database| self.contents.database(database).past_bytes()).sum();
        past + self.sweeps.memory_bytes()
    }

    /// The counts after the last applied entry.
    pub fn summary(&self) -> Summary {
        let databases = self.counts();
        let versions: usize =
            self.used.into_iter().map(|database| self.contents.database(database).versions()).sum();
        let first = self
            .used
            .into_iter()
            .map(|it| self.contents.database(it).table().first_due())
            .min()
            .unwrap_or(u64::MAX);
        Summary {
            applied_index: self.index,
            revision: self.revision,
            keys: databases.iter().map(|counts| counts.keys).sum(),
            live_bytes: databases.iter().map(|counts| counts.bytes).sum(),
            sessions: self.sessions.len() as u64,
            state_hash: self.state_hash(),
            versions: (versions + self.sessions.len()) as u64,
            databases,
            time: self.time,
            next_deadline: first.max(self.time.saturating_add(1)),
            has_ended: first <= self.time || self.has_unpurged(),
            ended_keys: self.ended_keys,
            is_sweeping: self.sweeps.first().is_some(),
        }
    }

    pub(super) fn state_hash(&self) -> u64 {
        let mut hash = self.sessions.hash().wrapping_add(self.contents.removals.hash());
        if self.time > 0 {
            hash = hash.wrapping_add(xxh3_64_with_seed(&self.time.to_be_bytes(), 0));
        }
        self.used_totals().fold(hash, |hash, totals| hash.wrapping_add(totals.hash))
    }

    pub(super) fn counts(&self) -> [DatabaseCounts; DATABASES as usize] {
        let mut all = [DatabaseCounts::default(); _];
        for database in self.used.into_iter().map(usize::from) {
            all[database] = self.databases[database].counts;
        }
        all
    }

    pub(super) fn used_totals(&self) -> impl Iterator<Item = &Totals> {
        self.used.into_iter().map(|database| &self.databases[usize::from(database)])
    }
}
