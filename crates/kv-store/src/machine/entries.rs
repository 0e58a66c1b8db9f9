//! Turns committed entries into [change sets](crate::keyspace::change_set). A leader takes those of
//! its executor, and any other node makes them from the effects.
//!
//! A change set is stored at once or in parts of whole entries, at the latest before the next
//! publication. The resulting state does not depend on where the sets and parts end, or on which
//! node has made them.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kv_protocol::command::effect::{self, Effect, EffectReader};
use kv_protocol::command::program::{Body, Entry};
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{CommandError, DecodeError, Outcome};
use kv_values::tunable::Tunable;
use raft_core::core::{self, EntryId, EntryKind, Run, Term};
use smallvec::SmallVec;

use super::KvMachine;
use crate::keyspace::summary::Counts;
use crate::keyspace::table;
use crate::keyspace::{ChangeSet, Pending, WriteBatch};

/// Replaced values stay in memory until the next publication. When entries have allocated
/// `MAX_UNPUBLISHED_BYTES`, or their share of the budget, the publication comes before the end of
/// the batch. Otherwise a thousand short entries could each build a large value.
const MAX_UNPUBLISHED_BYTES: usize = 16 << 20;

/// With this number of stored changes, a publication comes before the next set. The buffer of the
/// replaced values then stays in the CPU's cache, and that of the changes is not copied to grow.
const PUBLISHED_CHANGES: Tunable = Tunable::new(128, &[128, 128, 1]);

/// A long adopted set is published in parts, so that its replaced values stay in the CPU's cache. A
/// part has at least [`PUBLISHED_CHANGES`] changes, and this number of bytes in keys and strings
/// for each of those.
const PART_BYTES_PER_CHANGE: usize = 96;

/// An ordinary entry allocates at most `ORDINARY_BYTES` plus [`ORDINARY_FACTOR`] times its length.
/// The size of the log stands for that. The rest counts as [`KvMachine::replay_bytes`].
const ORDINARY_BYTES: usize = 32 << 10;
const ORDINARY_FACTOR: usize = 256;

/// Entries whose keys are prefetched together.
const PREFETCHED_ENTRIES: usize = 32;

/// Committed entries that the store does not have yet.
///
/// # Invariants
/// While there is an adopted set, `pending` has no entries.
#[derive(Debug, Default)]
pub(super) struct Unstored {
    pending: Pending,
    /// The latest time of the entries in `pending`.
    time: u64,
    adopted: Option<Adopted>,
}

/// A set of the executor whose first entries are committed, but not its last one.
#[derive(Debug)]
struct Adopted {
    set: Arc<ChangeSet>,
    /// The log takes all entries of a set or none. Only a later leader replaces some of them.
    term: Term,
    /// The number of the set's entries that are stored. `committed` counts those that are
    /// committed.
    stored: usize,
    committed: usize,
}

impl Adopted {
    /// Whether the committed entries that the store lacks fill a [part](PART_BYTES_PER_CHANGE), and
    /// the rest fills half of one. Edits stay together, because only their result is stored.
    fn has_full_part(&self) -> bool {
        let start = |entry: usize| self.set.entries[entry].changes.start();
        let changes = start(self.committed) - start(self.stored);
        let rest = self.set.entries.len() - self.committed;
        let part = PUBLISHED_CHANGES.get();
        changes >= part
            && rest >= part / 2
            && self.set.bytes_of(changes) >= part * PART_BYTES_PER_CHANGE
            && !self.set.has_edits()
    }
}

impl Unstored {
    pub(super) fn is_empty(&self) -> bool {
        !self.pending.has_sealed() && self.adopted.as_ref().is_none_or(|it| it.stored == it.committed)
    }

    /// The entries of the adopted set that are still to come.
    pub(super) fn rest_of_set(&self) -> usize {
        self.adopted.as_ref().map_or(0, |it| it.set.entries.len() - it.committed)
    }
}

impl KvMachine {
    /// Applies the command of entry `index`. Readers see it after [`KvMachine::publish`].
    ///
    /// # Panics
    /// If `index` is not above every one before it.
    pub fn apply_command(&mut self, index: u64, command: Bytes) -> Outcome {
        let mut outcome = SmallVec::<Outcome, 1>::new();
        // The error can be ignored: a command that cannot be decoded leaves no outcome, and is
        // reported as malformed below.
        let _ = self.take_entries(&alone(EntryId { term: 0, index }, command), 0..1, &mut outcome);
        self.store_entries();
        self.index = index;
        outcome.pop().unwrap_or(Outcome::Failed(CommandError::Malformed))
    }

    /// Takes the next committed entries.
    ///
    /// # Errors
    /// The first one without an outcome cannot be read, and has changed nothing.
    pub(super) fn take_run(
        &mut self,
        run: &Run,
        outcomes: &mut impl Extend<Outcome>,
    ) -> Result<(), DecodeError> {
        let mut next = 0;
        while next < run.len() {
            if self.allocated >= self.max_unpublished_bytes() {
                self.publish(self.index);
                // The owner of the log may run on this worker, and has to send heartbeats.
                fiber_runtime::yield_now();
            } else if self.changed_keys >= PUBLISHED_CHANGES.get() && self.unstored.is_empty() {
                self.publish(self.index);
            } else if self.unstored.adopted.as_ref().is_some_and(Adopted::has_full_part) {
                tracing::debug!(target: "kvserver::machine::entries", "a change set is published in parts");
                self.publish(self.index);
            }
            let step = PREFETCHED_ENTRIES.min(PUBLISHED_CHANGES.get());
            next += self.take_entries(run, next..run.len().min(next + step), outcomes)?;
        }
        Ok(())
    }

    fn max_unpublished_bytes(&self) -> usize {
        MAX_UNPUBLISHED_BYTES.min(self.store.budget.share())
    }

    /// Takes the first entries among `positions` of a run. Returns how many it has taken.
    fn take_entries(
        &mut self,
        run: &Run,
        mut positions: Range<usize>,
        outcomes: &mut impl Extend<Outcome>,
    ) -> Result<usize, DecodeError> {
        let first = run.first().index + positions.start as u64;
        let position = positions.start;
        let command = || run.buffer().slice_ref(run.payload(position));
        if self.captured.is_some() {
            self.capture(&command())?;
            positions.end = positions.start + 1;
        }
        let count = match self.adopt(run, positions.clone()) {
            0 => self.add_effects(run, positions.clone())?,
            count => count,
        };
        if count == 0 {
            let before = self.allocated;
            outcomes.extend([self.apply_commands(first, &command())?]);
            self.replay_bytes +=
                replay_bytes(self.allocated.saturating_sub(before), || run.payload(position));
            return Ok(1);
        }
        outcomes.extend((first..first + count as u64).map(|revision| Outcome::Done { revision }));
        Ok(count)
    }

    /// Notes the effects of an entry for a move of slots, and for Redis replicas.
    #[inline(never)]
    fn capture(&mut self, command: &Bytes) -> Result<(), DecodeError> {
        if let Some(captured) = &mut self.captured
            && let Some((_, effects)) = effect::read_entry(command)?
        {
            // An expiry is noted when it is stored.
            let effects = effects.into_owned()?;
            captured.note(if effects.last() == Some(&Effect::Expiries) { &[] } else { &effects });
        }
        Ok(())
    }

    /// Takes the first entries whose changes the executor has. Returns how many.
    fn adopt(&mut self, run: &Run, positions: Range<usize>) -> usize {
        let id = EntryId { index: run.first().index + positions.start as u64, ..run.first() };
        let is_next = |it: &Adopted| it.term == id.term && it.set.entries[it.committed].index == id.index;
        if self.unstored.adopted.as_ref().is_some_and(|it| !is_next(it)) {
            self.end_adopted();
        }
        if self.unstored.adopted.is_none() && !self.store.offers.is_empty() {
            self.take_offer(id, run.payload(positions.start));
        }
        let max_bytes = self.max_unpublished_bytes();
        let Some(adopted) = &mut self.unstored.adopted else { return 0 };
        let mut count = 0;
        for (position, entry) in positions.zip(&adopted.set.entries[adopted.committed..]) {
            self.allocated += entry.allocated;
            self.replay_bytes += replay_bytes(entry.allocated, || run.payload(position));
            count += 1;
            if self.allocated >= max_bytes {
                break;
            }
        }
        adopted.committed += count;
        if adopted.committed == adopted.set.entries.len() {
            self.end_adopted();
        }
        count
    }

    #[inline(never)]
    fn take_offer(&mut self, id: EntryId, command: &[u8]) {
        if let Some(set) = self.store.offers.take(id.index, command) {
            self.store_entries();
            self.unstored.adopted = Some(Adopted { set, term: id.term, stored: 0, committed: 0 });
        }
    }

    #[inline(never)]
    fn end_adopted(&mut self) {
        self.store_entries();
        self.unstored.adopted = None;
    }

    /// Adds the changes of the first entries with effects to the open set. Returns how many. A
    /// flush gets a set of its own: what it keeps depends on which expired keys the entries before
    /// it have removed.
    fn add_effects(&mut self, run: &Run, positions: Range<usize>) -> Result<usize, DecodeError> {
        /// Empty counts are enough, because no effect reads them.
        static COUNTS: LazyLock<Counts> = LazyLock::new(Counts::default);
        self.prefetch_lookups(run, positions.clone());
        let max_bytes = self.max_unpublished_bytes();
        let is_first = !self.unstored.pending.has_sealed();
        let first = run.first().index + positions.start as u64;
        let mut write_batch =
            WriteBatch::for_entry(&self.contents, &COUNTS, first, self.time.max(self.unstored.time));
        write_batch.set_pending(&mut self.unstored.pending);
        let mut count = 0;
        let mut flushes = false;
        for payload in run.payloads_at(positions.clone()) {
            let is_alone = is_first && count == 0;
            let entry = effect::read_entry_in(run.buffer(), payload);
            match add_entry(&mut write_batch, first + count as u64, entry, is_alone) {
                Ok(Added::Effects) => {}
                Ok(Added::Flush) if is_alone => flushes = true,
                Ok(Added::Flush) if count == 0 => {
                    drop(write_batch);
                    self.store_entries();
                    return self.add_effects(run, positions);
                }
                Err(error) if count == 0 => return Err(error),
                // This entry is left for the next call.
                Ok(Added::Flush | Added::Nothing) | Err(_) => break,
            }
            let allocated = write_batch.seal();
            self.allocated += allocated;
            self.replay_bytes += replay_bytes(allocated, || payload);
            self.unstored.time = write_batch.time();
            count += 1;
            if flushes || self.allocated >= max_bytes {
                break;
            }
        }
        drop(write_batch);
        if flushes {
            self.store_entries();
        }
        Ok(count)
    }

    /// Applies an entry of a kind without effects.
    #[cold]
    fn apply_commands(&mut self, index: u64, command: &Bytes) -> Result<Outcome, DecodeError> {
        let Entry { time, body } = Entry::decode(command.clone())?;
        self.store_entries();
        self.note_hash(index);
        let may_set_back = matches!(body, Body::SetBack { .. });
        let removes = body != Body::SetBack { removes: false };
        let outcome = self.advance(index, time, (may_set_back, removes), |machine| match body {
            Body::Command(command) => machine.write(index, command, MAX_VALUE_BYTES),
            Body::Bounded { value_bytes, command } => machine.write(index, command, value_bytes),
            Body::Programs(batch) => machine.run(index, &batch),
            Body::SetBack { .. } => Outcome::Done { revision: index },
            Body::Effects(_) => unreachable!("entry {index} was read as one without effects"),
        });
        Ok(outcome.unwrap_or(Outcome::Done { revision: index }))
    }

    /// Gives the store all entries so far. Readers see them after [`KvMachine::publish`].
    pub fn store_entries(&mut self) {
        if let Some(adopted) = &mut self.unstored.adopted {
            let set = Arc::clone(&adopted.set);
            let entries = &set.entries[adopted.stored..adopted.committed];
            adopted.stored = adopted.committed;
            self.store_set(&set, entries);
        } else if let Some(set) = self.unstored.pending.close() {
            self.store_set(&set, &set.entries);
            // Dropping the set first lets `advance` reuse its memory.
            drop(set);
            self.unstored.pending.advance(self.index);
            self.unstored.time = 0;
        }
    }

    /// Prefetches the key that the first effect of each entry reads, so that the cache misses
    /// overlap. The effect is then decoded and its key hashed twice, which pays only in a large
    /// store.
    fn prefetch_lookups(&self, run: &Run, positions: Range<usize>) {
        if !table::is_large(self.used_totals().map(|totals| totals.counts.keys as usize).sum()) {
            return;
        }
        let mut lookups = run
            .payloads_at(positions)
            .filter_map(|payload| effect::read_entry_in(run.buffer(), payload).ok()??.1.next_lookup())
            .peekable();
        // Most entries use one database.
        let Some(&(database, _)) = lookups.peek() else { return };
        let mut keys = SmallVec::<_, PREFETCHED_ENTRIES>::from_iter(lookups.map(|(_, key)| key));
        keys.dedup();
        self.contents.database(database).prefetch(keys.into_iter());
    }
}

/// What [`add_entry`] has found.
enum Added {
    Effects,
    /// The entry empties a database. The flush was added only if it is alone in its set.
    Flush,
    /// The entry is of a kind that has no effects.
    Nothing,
}

/// Makes the changes of entry `index`, and does not seal it.
#[inline(always)]
fn add_entry(
    write_batch: &mut WriteBatch<'_>,
    index: u64,
    entry: Result<Option<(Option<u64>, EffectReader<'_>)>, DecodeError>,
    is_alone: bool,
) -> Result<Added, DecodeError> {
    let Some((time, mut effects)) = entry? else { return Ok(Added::Nothing) };
    write_batch.begin_committed(index, time.unwrap_or(0), effects.is_detailed);
    let mut added = Added::Effects;
    while !effects.is_empty() {
        let is_applied = effects.take_with(
            #[inline(always)]
            |effect| {
                if matches!(effect, Effect::Flush { .. } | Effect::Swap { .. }) {
                    added = Added::Flush;
                    if !is_alone {
                        return false;
                    }
                }
                write_batch.apply(effect);
                true
            },
        )?;
        if !is_applied || effects.is_empty() {
            break;
        }
        write_batch.pass_key();
    }
    Ok(added)
}

/// Returns what an entry has allocated beyond the ordinary.
#[inline(always)]
fn replay_bytes<'a>(allocated: usize, entry: impl FnOnce() -> &'a [u8]) -> u64 {
    if allocated <= ORDINARY_BYTES {
        return 0;
    }
    allocated.saturating_sub(ORDINARY_BYTES + ORDINARY_FACTOR * entry().len()) as u64
}

/// Returns a run of log entries that has only this command.
pub(super) fn alone(id: EntryId, command: Bytes) -> Run {
    core::Entry { id, kind: EntryKind::Command, data: command }.into()
}
