//! *Early reads* keep the reads of a batch with writes off the executor, which is one thread.
//!
//! ```text
//!   worker of the client   executes the reads at revision R, and queues the job with their answers
//!   executor               takes the answer of a read if nothing has changed its keys since R,
//!                          and otherwise executes the read at its place in the job
//! ```
//!
//! So each answer is the one that the executor would have made, and the batch keeps its order. The
//! commit of the job confirms the leader. This is the validation of optimistic concurrency control.

use std::hint::black_box;
use std::sync::Arc;

use kv_protocol::command::reserved::{OWNERSHIP, RESERVED_DATABASE};
use kv_protocol::slots::Permit;
use kv_store::keyspace::WriteBatch;
use kv_values::budget::Charge;
use kv_values::tunable::Tunable;

/// The cells of [`WrittenKeys`], a power of two. A read is repeated in vain if another key of its
/// cell was written: with 1,000 writes between a revision and the executor, that is 3 % of them.
const CELLS: Tunable = Tunable::new(32 << 10, &[32 << 10, 32 << 10, 4]);

/// After this number of entries without an early read, the executor notes no further keys.
const IDLE_ENTRIES: Tunable = Tunable::new(64 << 10, &[64 << 10, 16]);

/// The answers that a job brings for its reads, and what they depend on. The executor reads no
/// answer that stays, because that would be a cache miss.
pub struct EarlyReads<A> {
    /// The answers to the first operations. An operation without an early one has a placeholder.
    pub(super) answers: Vec<A>,
    /// One element for each of `answers`.
    pub(super) shapes: Vec<Shape>,
    /// The low bits of the hashes of all keys that were read, in the order of their reads.
    pub(super) hashes: Vec<u32>,
    /// How many of `hashes` the executor has checked.
    pub(super) checked: usize,
    /// The revision that the reads have seen.
    pub(super) revision: u64,
    /// The time at which the first key or field that they have seen expires.
    pub(super) expiry: u64,
    /// The permit that has admitted their keys.
    pub(super) permit: Option<Arc<Permit>>,
    /// The memory of the answers, and the budget's charge for it unless it is small.
    pub(super) memory_bytes: usize,
    pub(super) charge: Option<Charge>,
}

/// The size of an early read. It has no keys if the operation is left to the executor.
#[derive(Clone, Copy, Default)]
pub(super) struct Shape {
    pub(super) keys: u32,
    pub(super) reply_bytes: u32,
}

/// The last entry of a pipeline that has changed each key. Keys share cells, so the entry may be a
/// later one. That costs a repeated read, and never decides an answer.
///
/// # Invariants
/// If there are cells, the cell of each key that an entry after `since` has changed is at least the
/// index of that entry.
#[derive(Default)]
pub(super) struct WrittenKeys {
    /// Empty while no job has early reads, so that other writes do not pay for them.
    cells: Vec<u64>,
    /// No read of an earlier revision is valid.
    since: u64,
    /// The entry before the last job with early reads.
    used_at: u64,
}

impl<A> EarlyReads<A> {
    /// Whether the operation at `position` has an early answer.
    pub(super) fn has(&self, position: usize) -> bool {
        self.shapes.get(position).is_some_and(|shape| shape.keys > 0)
    }
}

impl WrittenKeys {
    /// Prepares for the early reads of a job that begins after entry `last`.
    pub(super) fn begin<A>(&mut self, early: &EarlyReads<A>, last: u64) {
        if self.cells.is_empty() {
            self.cells = vec![0; CELLS.get()];
            self.since = last;
        }
        self.used_at = last;
        // In this loop the cache misses overlap.
        black_box(early.hashes.iter().fold(0, |sum, hash| sum ^ self.cells[self.cell(*hash)]));
    }

    /// Notes the changes of the open entry, which has `index`.
    #[inline(always)]
    pub(super) fn note(&mut self, write_batch: &WriteBatch<'_>, index: u64) {
        if !self.cells.is_empty() {
            self.note_changes(write_batch, index);
        }
    }

    #[inline(never)]
    fn note_changes(&mut self, write_batch: &WriteBatch<'_>, index: u64) {
        for change in write_batch.changes() {
            let cell = self.cell(change.hash() as u32);
            self.cells[cell] = index;
            if change.database() == RESERVED_DATABASE && change.key() == OWNERSHIP {
                self.since = index;
            }
        }
        if write_batch.emptied().next().is_some() {
            self.since = index;
        }
        if index > self.used_at + IDLE_ENTRIES.get() as u64 {
            // The job in progress repeats its further reads.
            *self = WrittenKeys { since: u64::MAX, ..WrittenKeys::default() };
        }
    }

    /// Returns the size of the early answer at `position`, if the executor would make the same one
    /// now. It is called once for each operation of a job, in order.
    #[inline(always)]
    pub(super) fn confirm<A>(&self, early: &mut EarlyReads<A>, position: usize) -> Option<usize> {
        let shape = early.shapes.get(position).filter(|shape| shape.keys > 0)?;
        let hashes = &early.hashes[early.checked..][..shape.keys as usize];
        early.checked += hashes.len();
        let is_unchanged = |hash: &u32| self.cells[self.cell(*hash)] <= early.revision;
        if self.since <= early.revision && hashes.iter().all(is_unchanged) {
            return Some(shape.reply_bytes as usize);
        }
        tracing::debug!(target: "kvserver::group::early_reads", "an early read is repeated");
        None
    }

    #[inline(always)]
    fn cell(&self, hash: u32) -> usize {
        hash as usize & (self.cells.len() - 1)
    }
}
