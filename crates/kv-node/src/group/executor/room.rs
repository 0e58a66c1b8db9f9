//! When the executor evicts: before an operation, when one has not fitted, and by itself after
//! `maxmemory` was lowered. [`eviction`](crate::group::eviction) chooses the keys.

use fiber_runtime::time;
use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::effect::Effect;

use super::{Executor, IDLE, JobBatch, PAUSE};
use crate::group::Group;
use crate::group::eviction::{Evicted, Policy, Pool};
use crate::group::operation::BackgroundTask;
use crate::group::options::RequestOptions;

/// The executor's state of eviction.
#[derive(Default)]
pub(super) struct Room {
    /// The limit on the data in the last batch.
    pub(super) limit: u64,
    /// `None` if nothing is evicted.
    pool: Option<Pool>,
    /// The data is above the limit by more than one entry evicts.
    pub(super) is_behind: bool,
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
        }
        self.limit = group.memory.enforced_limit();
        self.is_behind = false;
    }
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
    /// Evicts one entry of keys if there is no room for a further key. If that is not enough, the
    /// next operation may use half of what was freed: it neither waits for the rest nor gets `OOM`.
    pub(super) fn evict_excess(&mut self) {
        self.write_batch.set_memory_limit(self.room.limit);
        let before = self.missing_bytes(DatabaseCounts::KEY_BYTES);
        let has_more = before > 0 && self.evict(DatabaseCounts::KEY_BYTES).is_some_and(|it| it.is_cut_short);
        let after = if has_more { self.missing_bytes(DatabaseCounts::KEY_BYTES) } else { 0 };
        self.room.is_behind = after > 0;
        if self.room.is_behind {
            self.write_batch.set_memory_limit(self.room.limit + before.midpoint(after));
        }
    }

    /// Evicts for an operation that was stopped when it had added `bytes`. Returns whether it has
    /// evicted keys.
    ///
    /// A transaction or a script that `is_repeated` may go on growing, and gets half as much again,
    /// but at most a quarter of what the limit leaves for other keys.
    pub(super) fn make_room(&mut self, bytes: u64, is_repeated: bool) -> bool {
        if bytes > self.room.limit {
            return false;
        }
        let more = if is_repeated { (bytes / 2).min((self.room.limit - bytes) / 4) } else { 0 };
        let wanted = bytes + DatabaseCounts::KEY_BYTES + more;
        let mut has_evicted = false;
        while self.missing_bytes(wanted) > 0 && self.evict(wanted).is_some() {
            has_evicted = true;
        }
        has_evicted
    }

    /// Begins an entry, and returns how many of `bytes` have no room.
    fn missing_bytes(&mut self, bytes: u64) -> u64 {
        self.write_batch.begin(self.output.next_index());
        self.write_batch.excess_bytes(bytes)
    }

    /// Fills the entry with evictions that make room for `bytes`. `None` if there are none.
    fn evict(&mut self, bytes: u64) -> Option<Evicted> {
        if self.write_batch.has_source() {
            return None;
        }
        let evicted = self.room.pool.as_mut()?.evict(&mut self.write_batch, bytes);
        if evicted.keys == 0 || self.write_batch.stopped().is_some() {
            return None;
        }
        self.write_batch.annotate(Effect::Evictions);
        self.group.memory.note_evicted(evicted.keys as u64);
        self.append(|| false);
        Some(evicted)
    }
}
