//! What each effect makes of the keys. [`values`](super::values) has those that depend on what a
//! key holds.

use bytes::Bytes;
use kv_protocol::command::effect::{Effect, Remembered};
use kv_protocol::command::reserved::{MAP, OWNERSHIP, RESERVED_DATABASE, reply_key};
use kv_protocol::command::stop::Stop;
use kv_values::value::{Collection, Value};

use super::{CHANGE_WORK, WriteBatch};
use crate::keyspace::change_set::Note;
use crate::keyspace::item::Item;
use crate::keyspace::key::HashedKey;
use crate::keyspace::page::{HeldValue, MAX_PACKED_BYTES};

/// The changes of an entry at one moment. Only an old entry undoes a part of its changes.
pub(crate) struct Savepoint {
    emptied: Vec<u8>,
    keys: Vec<(u8, Bytes, Option<Item>)>,
}

impl WriteBatch<'_> {
    /// Makes a change. A deadline that has passed removes the key. A caller that names the effect
    /// gets only the code for that.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn apply(&mut self, effect: Effect<&[u8]>) {
        if self.adds_details() {
            std::hint::cold_path();
            return self.apply_detailed(effect);
        }
        self.apply_plain(effect);
    }

    /// Makes a change without details. Returns false if the entry is stopped.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn apply_plain(&mut self, effect: Effect<&[u8]>) -> bool {
        let is_logged = self.log(&effect);
        if is_logged {
            self.change(effect);
        }
        is_logged
    }

    /// Removes the reply that [`Effect::Kept`] has stored, if it is there.
    pub fn forget_reply(&mut self, request_id: u64) {
        let key = &reply_key(request_id)[..];
        self.within(RESERVED_DATABASE, |batch| {
            batch.with_first_key(key, None, |batch| {
                if batch.has(key) {
                    batch.apply(Effect::Remove { database: RESERVED_DATABASE, key });
                }
            });
        });
    }

    /// Adds an effect that adds no data, whatever the limits on effects are.
    #[inline(never)]
    pub fn annotate(&mut self, effect: Effect<&[u8]>) {
        effect.put(self.role.writer_mut().expect("only the executor makes entries").entry);
        self.change(effect);
    }

    /// Adds an effect to the entry. Returns false if that is stopped already: effects may be far
    /// longer than the words of their command.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn log(&mut self, effect: &Effect<&[u8]>) -> bool {
        if self.exceeds_effects() {
            std::hint::cold_path();
            return false;
        }
        if let Some(writer) = self.role.writer_mut() {
            effect.put(writer.entry);
            // A move must end on a full disk, too.
            writer.adds_data |=
                effect.adds_data() && effect.key().is_none_or(|(_, key)| *key != OWNERSHIP && *key != MAP);
            if self.exceeds_effects() {
                self.stop(Stop::Effects);
            }
        }
        true
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn change(&mut self, effect: Effect<&[u8]>) {
        let copy = Bytes::copy_from_slice;
        match effect {
            Effect::Set { database, key, value, deadline } => self.put_string(database, key, value, deadline),
            Effect::Patch { database, key, offset, bytes } => {
                self.patch(database, self.hashed(key), offset, bytes)
            }
            Effect::Expire { database, key, deadline } => {
                let key = self.hashed(key);
                self.put(database, key, self.item(database, key).map(|item| Item { deadline, ..item }));
            }
            Effect::Copy { database, key, from_database, from } => {
                // A copy at rest must not keep the journal of the original.
                let item = self
                    .get_from(from_database, from)
                    .map(|item| Item { value: item.value.map_collection(Collection::for_reading), ..item });
                self.put(database, self.hashed(key), item)
            }
            Effect::Remove { database, key } => self.put(database, self.hashed(key), None),
            Effect::Flush { database } => self.empty(database),
            Effect::Edit { database, key, kind, edits } => {
                self.edit(database, self.hashed_again(key), kind, edits)
            }
            Effect::Swap { one, other } => self.swap(one, other),
            Effect::Message(message) => self.note(Note::Message(message)),
            Effect::Served { request_id, reply } => {
                self.note(Note::Served { request_id, reply: copy(reply) })
            }
            Effect::Kept { request_id, reply, deadline } => {
                self.put_string(RESERVED_DATABASE, &reply_key(request_id), reply, deadline);
                self.note(Note::Served { request_id, reply: copy(reply) });
            }
            Effect::Receipt { request_id, answers } => self.pending_mut().note_receipt(request_id, answers),
            Effect::Author(author) => self.note(Note::Author(author)),
            Effect::Expiries => self.note(Note::Expiries),
            Effect::Evictions | Effect::Detail(_) => {}
            Effect::Remember(remembered) => self.remember(*remembered),
        }
    }

    #[inline(never)]
    fn note(&mut self, note: Note) {
        self.pending_mut().note(note);
    }

    #[inline(never)]
    fn remember(&mut self, Remembered { session, mut outcome, value_of }: Remembered) {
        if let Some(value) = outcome.value_mut() {
            *value = match value_of {
                Some(key) => self.before(0, &key).and_then(|(_, item)| item.value.into_string()),
                // A slice would keep the whole frame of its entry in memory.
                None => value.as_deref().map(Bytes::copy_from_slice),
            };
        }
        self.note(Note::Remember(session, outcome));
    }

    fn put_string(&mut self, database: u8, key: &[u8], value: &[u8], deadline: u64) {
        let key = self.hashed(key);
        if key.bytes.len() + value.len() >= MAX_PACKED_BYTES || (1..=self.time).contains(&deadline) {
            return self.put_copy(database, key, value, deadline);
        }
        self.count_change(database, key, value.len(), || {
            Some(HeldValue::string(value, deadline).footprint())
        });
        self.pending_mut().put_short(database, key, value, deadline);
    }

    /// The store and the history for watches share this copy.
    #[inline(never)]
    fn put_copy(&mut self, database: u8, key: HashedKey<'_>, value: &[u8], deadline: u64) {
        let value = Value::String(Bytes::copy_from_slice(value));
        self.put(database, key, Some(Item { value, deadline }));
    }

    pub(super) fn put(&mut self, database: u8, key: HashedKey<'_>, item: Option<Item>) {
        let mut item = item.and_then(|item| item.at(self.time));
        let allocated = item.as_mut().map_or(0, |item| item.value.take_allocated());
        self.count_change(database, key, allocated, || item.as_ref().map(Item::footprint));
        self.pending_mut().put(database, key, item);
    }

    pub(super) fn empty(&mut self, database: u8) {
        self.count_work(self.change_count() * CHANGE_WORK);
        let kept = self.reserved(database);
        self.count_flush(database, &kept);
        // The changes stay as removals, for clients that watch them.
        let forgets = self.is_old();
        self.pending_mut().empty(database, forgets);
        for (key, item) in kept {
            self.pending_mut().put(database, (&key).into(), Some(item));
        }
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        let keys = self.changes().map(|it| (it.database(), Bytes::copy_from_slice(it.key()), it.item()));
        Savepoint { emptied: self.emptied().collect(), keys: keys.collect() }
    }

    /// Drops the changes since a savepoint, and all effects.
    pub(crate) fn undo_to(&mut self, Savepoint { emptied, keys }: Savepoint) {
        self.undo();
        emptied.into_iter().for_each(|database| self.pending_mut().empty(database, true));
        for (database, key, item) in keys {
            self.pending_mut().put(database, (&key).into(), item);
        }
    }
}
