//! Applies one entry: its time, and then its effects. They end as [writes](super::writes) of keys.

use std::sync::LazyLock;

use bytes::Bytes;
use kv_protocol::command::effect::{Effect, Effects};
use kv_protocol::command::program::{Body, DATABASES, Entry};
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{CommandError, Outcome, Session};

use super::KvMachine;
use super::blind::BlindEntry;
use super::garbage::Version;
use crate::keyspace::changed::Changes;
use crate::keyspace::summary::Counts;
use crate::keyspace::write_batch::CHANGE_BYTES;
use crate::keyspace::{WriteBatch, hashes};

/// Other fibers of the worker get their turn after an entry has changed so many keys.
const TURN_KEYS: usize = 4096;

impl KvMachine {
    /// Applies the command of entry `index`. Readers see it after [`KvMachine::publish`].
    ///
    /// # Panics
    /// If `index` is not above every one before it.
    pub fn apply_command(&mut self, index: u64, command: Bytes) -> Outcome {
        match Entry::decode(command) {
            Ok(entry) => self.apply_entry(index, entry),
            Err(_) => {
                self.index = index;
                Outcome::Failed(CommandError::Malformed)
            }
        }
    }

    pub(super) fn apply_entry(&mut self, index: u64, Entry { time, body }: Entry) -> Outcome {
        let may_set_back = matches!(body, Body::SetBack);
        self.advance(index, time, may_set_back, |machine| machine.apply_body(index, body))
    }

    /// Applies an entry that was read from `bytes`, with the same result as its decoded effects.
    pub(super) fn apply_blind(&mut self, index: u64, entry: &BlindEntry, bytes: &Bytes) -> Outcome {
        self.advance(index, entry.time, false, |machine| {
            if let Some((request_id, answers)) = entry.receipt {
                machine.store.receipts.note(index, request_id, bytes.slice_ref(answers.of(bytes)));
            }
            if let Some(author) = entry.author {
                machine.author = machine.store.receipts.connection(author);
            }
            // As in a write batch: the sweep after a flush keeps pace with this count.
            machine.allocated += CHANGE_BYTES * entry.writes.len();
            for write in &entry.writes {
                let key = write.key(bytes);
                match write.value {
                    Some(value) => {
                        machine.store_string(index, write.database, key, value.of(bytes), write.deadline)
                    }
                    None => machine.store_key(index, write.database, key, None, true),
                }
            }
            machine.end_effects(index);
            Outcome::Done { revision: index }
        })
    }

    /// Goes on to entry `index` and its time, runs `body`, and removes some expired keys.
    fn advance(
        &mut self,
        index: u64,
        time: Option<u64>,
        may_set_back: bool,
        body: impl FnOnce(&mut KvMachine) -> Outcome,
    ) -> Outcome {
        assert!(index > self.index, "entry {index} comes after entry {} was applied", self.index);
        self.fresh.bound(self.index, self.store.changes().limit());
        if (index - 1).is_multiple_of(hashes::STEP) {
            self.contents.hashes.note(index - 1, self.state_hash());
        }
        self.index = index;
        #[cfg(feature = "sim")]
        if self.contents.skips_entry.swap(false, std::sync::atomic::Ordering::Relaxed) {
            return Outcome::Done { revision: index };
        }
        let Some(time) = time else { return body(self) };
        // 0 stands for a log without a clock.
        let time = time.max(1);
        let sets_back = may_set_back && time < self.time;
        if time > self.time || (sets_back && (0..DATABASES).all(|it| self.next_expired(it).is_none())) {
            self.set_time(index, time);
        }
        let outcome = body(self);
        self.remove_expired(index);
        outcome
    }

    fn apply_body(&mut self, index: u64, body: Body) -> Outcome {
        match body {
            Body::Effects(mut effects) => {
                self.take_annotations(&mut effects);
                if let Some(captured) = &mut self.shard.captured {
                    captured.note(&effects);
                }
                self.apply_effects(index, effects);
                self.end_effects(index);
            }
            Body::SetBack => {}
            Body::Command(command) => return self.write(index, command, MAX_VALUE_BYTES),
            Body::Bounded { value_bytes, command } => return self.write(index, command, value_bytes),
            Body::Programs(batch) => return self.run(index, &batch),
        }
        Outcome::Done { revision: index }
    }

    fn end_effects(&mut self, index: u64) {
        self.has_effects = true;
        if self.shard.has_changed {
            self.follow_routes(index);
        }
        self.author = 0;
    }

    /// Takes the effects from the end that are meant for the node which the write came from.
    fn take_annotations(&mut self, effects: &mut Effects) {
        while let Some(Effect::Author(_) | Effect::Receipt { .. }) = effects.last() {
            match effects.pop() {
                Some(Effect::Author(author)) => self.author = self.store.receipts.connection(author),
                Some(Effect::Receipt { request_id, answers }) => {
                    self.store.receipts.note(self.index, request_id, answers)
                }
                _ => {}
            }
        }
    }

    fn apply_effects(&mut self, index: u64, effects: Effects) {
        /// No effect asks for them.
        static COUNTS: LazyLock<Counts> = LazyLock::new(Counts::default);
        if let [Effect::Edit { database, key, kind, edits }] = &effects[..] {
            let is_applied = self.edit_collection(index, *database, key, *kind, edits);
            if is_applied {
                return;
            }
        }
        let mut write_batch = WriteBatch::for_entry(&self.contents, &COUNTS, index, self.time);
        effects.into_iter().for_each(|effect| write_batch.apply(effect));
        let changes = write_batch.replace_changes(Changes::default());
        self.commit(index, changes, true);
    }

    /// Stores the changes of an entry. Old entries do not note the keys that [may
    /// vanish](KvMachine::write_key).
    pub(super) fn commit(&mut self, index: u64, mut changes: Changes, notes_vanishing: bool) {
        // The write batch has counted its values, also those that it has replaced again.
        let allocated = self.allocated + changes.allocated;
        for database in changes.emptied() {
            self.empty(index, database);
        }
        for (position, (database, key, item)) in changes.keys.drain_sorted().enumerate() {
            // The owner of the log may run on this worker, and has to send heartbeats.
            if position % TURN_KEYS == TURN_KEYS - 1 {
                fiber_runtime::yield_now();
            }
            self.store_key(index, database, &key, item, notes_vanishing);
        }
        self.allocated = allocated;
        if let Some((session, outcome)) = changes.remembered.map(|boxed| *boxed) {
            self.remember(index, session, outcome);
        }
        self.apply_events.extend(changes.apply_events.into_iter().map(|event| (index, event)));
    }

    pub(super) fn remember(&mut self, index: u64, session: Session, outcome: Outcome) {
        self.sessions.remember(&self.contents.sessions, session, index, outcome, &mut |old| {
            self.garbage.push(index, Version::Session(old.client_id, old.revision));
        });
    }
}
