//! When the executor evicts: before an operation, when one has not fitted, and by itself after
//! `maxmemory` was lowered. [`eviction`](crate::group::eviction) chooses the keys.
//!
//! Expired keys go first, under every policy. They are also removed in proportion to the keys that
//! clients change, so they cannot pile up at any rate of writes.

use fiber_runtime::time;
use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::effect::Effect;
use kv_store::keyspace::WriteBatch;

use super::task::Head;
use super::{Executor, IDLE, JobBatch, PAUSE};
use crate::group::Group;
use crate::group::eviction::{Evicted, Policy, Pool};
use crate::group::expiry::BACKLOG_KEYS;
use crate::group::operation::BackgroundTask;
use crate::group::options::RequestOptions;

/// The expired keys that are removed for each key that a client changes.
const REMOVALS_PER_CHANGE: usize = 2;

/// Fewer owed removals wait for further writes. So do fewer than one for [`CHANGES_PER_REMOVAL`]
/// pending changes, because the search passes the keys that pending entries remove.
const MIN_OWED: usize = 512;
const CHANGES_PER_REMOVAL: usize = 4;

/// The executor's state of eviction and expiry.
#[derive(Default)]
pub(super) struct Room {
    /// The limit on the data in the last batch.
    pub(super) limit: u64,
    /// `None` if nothing is evicted.
    pool: Option<Pool>,
    /// The data is above the limit by more than one entry evicts.
    pub(super) is_behind: bool,
    /// The batch may count expired keys that it cannot find. It must neither refuse nor evict.
    pub(super) is_outdated: bool,
    /// The expired keys that the writes so far oblige the executor to remove, if there are any.
    owed: usize,
    /// The pipeline and the index at which the policy has found no key. A search passes all keys,
    /// and is not repeated for each refused write.
    exhausted_at: Option<(u64, u64)>,
}

impl Room {
    pub(super) fn policy(&self) -> Option<Policy> {
        self.pool.as_ref().map(|pool| pool.policy)
    }

    /// Takes the settings for a batch.
    pub(super) fn begin(&mut self, group: &Group) {
        let policy = group.memory.policy();
        if policy != self.policy() {
            self.pool = policy.map(Pool::new);
            self.exhausted_at = None;
        }
        self.limit = group.memory.enforced_limit();
        self.is_behind = false;
    }

    /// Whether the next batch may begin with the removal of expired keys.
    pub(super) fn owes(&self) -> bool {
        self.owed >= MIN_OWED
    }

    /// Notes the entry of an operation.
    #[inline]
    pub(super) fn note_entry(&mut self, write_batch: &WriteBatch<'_>) {
        let owed = self.owed + REMOVALS_PER_CHANGE * write_batch.change_count();
        self.owed = owed.saturating_sub(write_batch.unnamed_expiries());
    }
}

/// Returns the length at which an entry takes no further expired key, if the log takes entries of
/// `entry_bytes`.
pub(super) fn expiry_bytes(entry_bytes: usize) -> usize {
    entry_bytes / 16
}

impl Executor<'_> {
    /// Queues a batch if eviction has work that no client asks for.
    pub(super) fn continue_eviction(&mut self, is_idle: bool) {
        let group = self.group;
        let has_new_settings = || {
            let policy = group.memory.policy();
            policy.is_some()
                && (policy, group.memory.enforced_limit()) != (self.room.policy(), self.room.limit)
        };
        if self.room.is_behind || (is_idle && has_new_settings()) {
            self.room.is_behind = false;
            self.await_pending_entries();
            let options = RequestOptions::until(time::now() + group.leader_timeout());
            // If the queue is full, its jobs evict.
            group.try_queue(BackgroundTask::Evict, options);
        }
    }

    /// Waits until the entries so far are applied, or a job comes. Otherwise the executor would
    /// evict ahead of the log, and a write would wait for all of those entries.
    fn await_pending_entries(&self) {
        let Some(pipeline) = &self.pipeline else { return };
        let group = self.group;
        let deadline = time::now() + IDLE;
        let is_pending = || group.store.summary().applied_index + 1 < pipeline.appender.next().index;
        while is_pending() && group.queue.is_empty() && time::now() < deadline {
            time::sleep(PAUSE);
        }
    }
}

impl JobBatch<'_> {
    /// Removes the expired keys that are owed for earlier writes. Returns false if the rest must
    /// wait for the log or for apply, and with it the `next` job.
    #[inline]
    pub(super) fn remove_owed(&mut self, next: &Head) -> bool {
        let bytes = expiry_bytes(self.entry_bytes);
        while self.room.owes() && self.room.owed >= self.write_batch.unstored_count() / CHANGES_PER_REMOVAL {
            let has_room = self.output.has_room_for(1 + next.operations, bytes + next.payload_bytes);
            if !has_room || self.write_batch.pending_bytes() >= self.budget().share() {
                return false;
            }
            self.write_batch.begin(self.output.next_index());
            self.write_batch.remove_expired(self.room.owed);
            let removed = self.write_batch.change_count();
            let is_full = self.write_batch.entry().is_some_and(|entry| entry.len() >= bytes);
            self.room.owed = if is_full { self.room.owed - removed } else { 0 };
            if removed > 0 {
                self.append(|| false);
            }
        }
        true
    }

    /// Removes one entry of expired keys, for a write that lacks memory. Returns whether there are
    /// any.
    pub(super) fn free_expired(&mut self) -> bool {
        if !self.write_batch.may_have_expired() {
            return false;
        }
        self.write_batch.begin(self.output.next_index());
        let most = BACKLOG_KEYS.max(self.write_batch.unstored_count() / CHANGES_PER_REMOVAL);
        self.room.is_outdated = !self.write_batch.free_expired(most);
        let has_keys = self.write_batch.change_count() > 0;
        if has_keys {
            self.append(|| false);
        }
        has_keys
    }

    /// Evicts one entry of keys if there is no room for a further key. If that is not enough, the
    /// next operation may use half of what was freed: it neither waits for the rest nor gets `OOM`.
    pub(super) fn evict_excess(&mut self) {
        self.write_batch.set_memory_limit(self.room.limit);
        let before = self.missing_bytes(DatabaseCounts::KEY_BYTES);
        let has_more = before > 0 && self.free(DatabaseCounts::KEY_BYTES).is_some_and(|it| it.is_cut_short);
        // The operation may fit without that memory.
        self.room.is_outdated = false;
        let after = if has_more { self.missing_bytes(DatabaseCounts::KEY_BYTES) } else { 0 };
        self.room.is_behind = after > 0;
        if self.room.is_behind {
            self.write_batch.set_memory_limit(self.room.limit + before.midpoint(after));
        }
    }

    /// Frees memory for an operation that was stopped when it had added `bytes`. Returns whether it
    /// has freed any.
    ///
    /// A transaction or a script that `is_repeated` may go on growing, and gets half as much again,
    /// but at most a quarter of what the limit leaves for other keys.
    pub(super) fn make_room(&mut self, bytes: u64, is_repeated: bool) -> bool {
        if bytes > self.room.limit {
            return false;
        }
        let more = if is_repeated { (bytes / 2).min((self.room.limit - bytes) / 4) } else { 0 };
        let wanted = bytes + DatabaseCounts::KEY_BYTES + more;
        let missing = self.missing_bytes(wanted);
        let mut has_removed = false;
        while self.missing_bytes(wanted) > 0 && self.free(wanted).is_some() {
            has_removed = true;
        }
        // Expired keys of frozen slots count as free without a removal.
        has_removed || self.missing_bytes(wanted) < missing
    }

    /// Begins an entry, and returns how many of `bytes` have no room.
    fn missing_bytes(&mut self, bytes: u64) -> u64 {
        self.write_batch.begin(self.output.next_index());
        self.write_batch.excess_bytes(bytes)
    }

    /// Makes room for `bytes`, and evicts only when no expired key is left. `None` if no key is
    /// removed.
    fn free(&mut self, bytes: u64) -> Option<Evicted> {
        let has_expired = self.free_expired();
        let is_cut_short = self.write_batch.may_have_expired();
        let expired = has_expired.then_some(Evicted { keys: 0, is_cut_short });
        if is_cut_short || self.missing_bytes(bytes) == 0 { expired } else { self.evict(bytes).or(expired) }
    }

    /// Fills the entry with evictions that make room for `bytes`. `None` if there are none.
    fn evict(&mut self, bytes: u64) -> Option<Evicted> {
        let position = Some((self.output.pipeline, self.output.next_index()));
        if self.write_batch.has_source() || self.room.exhausted_at == position {
            return None;
        }
        let evicted = self.room.pool.as_mut()?.evict(&mut self.write_batch, bytes);
        if evicted.keys == 0 && !evicted.is_cut_short {
            self.room.exhausted_at = position;
        }
        if evicted.keys == 0 || self.write_batch.stopped().is_some() {
            return None;
        }
        self.write_batch.annotate(Effect::Evictions);
        self.group.memory.note_evicted(evicted.keys as u64);
        self.append(|| false);
        Some(evicted)
    }
}
