//! Turns committed entries into [change sets](crate::keyspace::change_set). A leader takes those of
//! its executor, and any other node makes them from the effects.
//!
//! The entries of a set are stored together, before the next publication at the latest. The state
//! does not depend on where the sets end, nor on who has made them.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kv_protocol::command::effect::{self, Effect, EffectReader};
use kv_protocol::command::program::{Body, Entry};
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{CommandError, DecodeError, Outcome};
use raft_core::core::{self, EntryId, Term};

use super::KvMachine;
use crate::keyspace::summary::Counts;
use crate::keyspace::{ChangeSet, Pending, WriteBatch};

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

/// A set of the executor whose first entries are committed.
#[derive(Debug)]
struct Adopted {
    set: Arc<ChangeSet>,
    /// The log takes all entries of a set or none. Only a later leader replaces some of them.
    term: Term,
    /// Numbers of entries.
    stored: usize,
    committed: usize,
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
        let outcome = self.take_entry(EntryId { term: 0, index }, &command);
        self.store_entries();
        self.index = index;
        outcome.unwrap_or(Outcome::Failed(CommandError::Malformed))
    }

    /// Takes the next committed entry.
    ///
    /// # Errors
    /// It cannot be read, and has changed nothing.
    #[inline(always)]
    pub(super) fn take_entry(&mut self, id: EntryId, command: &Bytes) -> Result<Outcome, DecodeError> {
        if self.captured.is_some() {
            self.capture(command)?;
        }
        let is_adopted = self.adopt(id, command);
        if !is_adopted {
            match effect::read_entry(command)? {
                Some((time, effects)) => self.add_effects(id.index, time.unwrap_or(0), effects)?,
                None => return self.apply_commands(id.index, command),
            }
        }
        Ok(Outcome::Done { revision: id.index })
    }

    /// Notes the effects of an entry for a move of slots, and for Redis replicas.
    #[inline(never)]
    fn capture(&mut self, command: &Bytes) -> Result<(), DecodeError> {
        if let Some(captured) = &mut self.captured
            && let Some((_, effects)) = effect::read_entry(command)?
        {
            captured.note(&effects.into_owned()?);
        }
        Ok(())
    }

    /// Returns whether the executor has the changes of an entry.
    #[inline(always)]
    fn adopt(&mut self, id: EntryId, command: &Bytes) -> bool {
        let is_next = |it: &Adopted| it.term == id.term && it.set.entries[it.committed].index == id.index;
        if self.unstored.adopted.as_ref().is_some_and(|it| !is_next(it)) {
            self.end_adopted();
        }
        if self.unstored.adopted.is_none() && !self.store.offers.is_empty() {
            self.take_offer(id, command);
        }
        let Some(adopted) = &mut self.unstored.adopted else { return false };
        self.allocated += adopted.set.entries[adopted.committed].allocated;
        adopted.committed += 1;
        if adopted.committed == adopted.set.entries.len() {
            self.end_adopted();
        }
        true
    }

    #[inline(never)]
    fn take_offer(&mut self, id: EntryId, command: &Bytes) {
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

    /// Adds the changes of an entry to the open set. A flush gets a set of its own: what it keeps
    /// depends on which expired keys the entries before it have removed.
    fn add_effects(
        &mut self,
        index: u64,
        entry_time: u64,
        effects: EffectReader<'_>,
    ) -> Result<(), DecodeError> {
        /// No effect asks for them.
        static COUNTS: LazyLock<Counts> = LazyLock::new(Counts::default);
        let time = self.time.max(self.unstored.time).max(entry_time);
        let is_first = !self.unstored.pending.has_sealed();
        let mut write_batch = WriteBatch::for_entry(&self.contents, &COUNTS, index, time);
        write_batch.open_entry(&mut self.unstored.pending, entry_time);
        let mut flushes = false;
        let mut rest = effects.clone();
        while !rest.is_empty() {
            let effect = rest.take()?;
            flushes |= matches!(effect, Effect::Flush { .. } | Effect::Swap { .. });
            if flushes && !is_first {
                self.store_entries();
                return self.add_effects(index, entry_time, effects);
            }
            write_batch.apply(effect);
        }
        self.allocated += write_batch.seal();
        self.unstored.time = time;
        if flushes {
            self.store_entries();
        }
        Ok(())
    }

    /// Applies an entry of a kind without effects.
    #[cold]
    fn apply_commands(&mut self, index: u64, command: &Bytes) -> Result<Outcome, DecodeError> {
        let Entry { time, body } = Entry::decode(command.clone())?;
        self.store_entries();
        self.note_hash(index);
        let outcome = self.advance(index, time, body == Body::SetBack, |machine| match body {
            Body::Command(command) => machine.write(index, command, MAX_VALUE_BYTES),
            Body::Bounded { value_bytes, command } => machine.write(index, command, value_bytes),
            Body::Programs(batch) => machine.run(index, &batch),
            Body::SetBack => Outcome::Done { revision: index },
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
            // Its memory is used again.
            drop(set);
            self.unstored.pending.advance(self.index);
            self.unstored.time = 0;
        }
    }

    /// Loads the keys into the cache that the next entries edit. Their waits for memory overlap.
    pub(super) fn prefetch_lookups(&self, entries: &[core::Entry]) {
        if self.unstored.adopted.is_some() || !self.store.offers.is_empty() {
            return;
        }
        let mut keys = Vec::new();
        for entry in entries {
            if let Ok(Some((_, effects))) = effect::read_entry(&entry.data)
                && let Some(key) = effects.next_lookup()
            {
                keys.push(key);
            }
        }
        keys.dedup();
        for run in keys.chunk_by(|one, next| one.0 == next.0) {
            self.contents.database(run[0].0).prefetch(run.iter().map(|(_, key)| key));
        }
    }
}
