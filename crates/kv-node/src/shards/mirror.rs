//! `Mirror`: makes the effects that give the target of a move the keys of its source.
//!
//! A small value is sent whole after each change, so the target's clock decides nothing. A large
//! one is sent once, and then gets its edits and renames. The mirror applies them to its own copy,
//! too: only if that differs from the source is the value sent again. A large value gets its
//! deadline last, or it could expire between two parts.
//!
//! A few busy values of some kilobytes would fill each round, however slowly they change. So when
//! the rounds stop shrinking, such values count as large, too.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_protocol::command::edit::Edit;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::slots::{Slots, slot};
use kv_store::keyspace::capture::Changed;
use kv_store::keyspace::contents::Item;
use kv_store::keyspace::page::HeldValue;
use kv_store::keyspace::{Pin, is_hidden};
use kv_values::value::{Collection, Value};

use super::outbox::{Outbox, PART_BYTES};

/// The size above which a busy value counts as large, while fewer than [`MAX_BUSY_VALUES`] do. The
/// others are sent whole: each large value takes memory here, and may prolong the freeze.
const BUSY_BYTES: usize = 1 << 10;
const MAX_BUSY_VALUES: usize = 1024;

/// A longer string is sent in pieces, so that no call to the target outlasts its timeout.
const PIECE_BYTES: usize = 256 << 10;

pub(super) struct Mirror<'a> {
    pub(super) outbox: Outbox<'a>,
    /// The large values, as the target has them, by database and key.
    large: BTreeMap<(u8, Bytes), Value>,
    follows_busy_values: bool,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(outbox: Outbox<'a>) -> Mirror<'a> {
        Mirror { outbox, large: BTreeMap::new(), follows_busy_values: false }
    }

    /// Lets the values above [`BUSY_BYTES`] that change from now on count as large.
    pub(super) fn follow_busy_values(&mut self) {
        self.follows_busy_values = true;
    }

    /// Makes the changed keys hold what they hold at `pin`.
    pub(super) fn add_changes(&mut self, pin: &Pin, changed: Changed) -> Result<(), String> {
        changed.effects.iter().try_for_each(|effect| self.replay(effect))?;
        for (database, key) in changed.into_keys() {
            let sent = self.large.remove(&(database, key.clone()));
            match pin.item(database, &key) {
                None => self.outbox.add(&Effect::Remove { database, key })?,
                Some(item) if sent.is_some_and(|sent| is_same(sent, &item.value, pin.time())) => {
                    self.large.insert((database, key), item.value);
                }
                Some(item) => self.add(database, key, item)?,
            }
        }
        Ok(())
    }

    /// Passes an effect on if it concerns a large value.
    fn replay(&mut self, effect: &Effect) -> Result<(), String> {
        let (database, key) = effect.key().expect("the tap has only effects with a key");
        let sent = self.large.remove(&(database, key.clone()));
        let was_large = sent.is_some();
        let changed = match effect {
            Effect::Copy { from_database, from, .. } => {
                self.large.get(&(*from_database, from.clone())).cloned()
            }
            _ => sent.and_then(|sent| edited(sent, effect)),
        };
        match changed {
            Some(value) => {
                self.large.insert((database, key.clone()), value);
                self.outbox.add(effect)
            }
            None if was_large => self.outbox.add(&Effect::Remove { database, key: key.clone() }),
            None => Ok(()),
        }
    }

    /// Sends the keys of some slots as they are at `pin`.
    pub(super) fn add_slots(&mut self, pin: &Pin, slots: &Slots) -> Result<(), String> {
        let time = pin.time();
        (0..DATABASES).try_for_each(|database| {
            let mut result = Ok(());
            pin.visit_stored(database, false, |key, _, held| {
                if slots.contains(slot(key)) && !is_hidden(database, key) {
                    result = self.add_stored(database, key, held, time);
                }
                result.is_ok()
            });
            result
        })
    }

    /// Sends a key unless it has expired at `time`. A small string is copied only into its part.
    fn add_stored(&mut self, database: u8, key: &[u8], held: HeldValue<'_>, time: u64) -> Result<(), String> {
        match held.as_string() {
            Some((value, deadline)) if value.len() <= PART_BYTES.get() && !(1..=time).contains(&deadline) => {
                self.outbox.add(&Effect::Set { database, key, value, deadline })
            }
            _ => held
                .datum()
                .item
                .at(time)
                .map_or(Ok(()), |item| self.add(database, Bytes::copy_from_slice(key), item)),
        }
    }

    /// Sends a key whole.
    fn add(&mut self, database: u8, key: Bytes, item: Item) -> Result<(), String> {
        let Item { value, mut deadline } = item;
        let has_room = self.follows_busy_values && self.large.len() < MAX_BUSY_VALUES;
        if value.len() > PART_BYTES.get() || has_room && value.len() > BUSY_BYTES {
            self.large.insert((database, key.clone()), value.clone());
            deadline = 0;
        }
        match &value {
            Value::Collection(collection) if value.string_len().is_none() => {
                self.add_collection(database, &key, collection)?;
                if deadline == 0 {
                    Ok(())
                } else {
                    self.outbox.add(&Effect::Expire { database, key, deadline })
                }
            }
            _ => {
                let value = value.string().expect("it is a string");
                let (first, rest) = value.split_at(value.len().min(PIECE_BYTES));
                self.outbox.add(&Effect::Set { database, key: &key[..], value: first, deadline })?;
                (PIECE_BYTES..).step_by(PIECE_BYTES).zip(rest.chunks(PIECE_BYTES)).try_for_each(
                    |(offset, bytes)| {
                        self.outbox.add(&Effect::Patch { database, key: &key[..], offset, bytes })
                    },
                )
            }
        }
    }

    fn add_collection(&mut self, database: u8, key: &Bytes, collection: &Collection) -> Result<(), String> {
        const STEP_RECORDS: usize = 1024;
        self.outbox.add(&Effect::Remove { database, key: key.clone() })?;
        let kind = collection.kind();
        let effect = |edits: Vec<u8>| Effect::Edit { database, key: key.clone(), kind, edits: edits.into() };
        let mut edits = Vec::new();
        for start in (0..collection.len()).step_by(STEP_RECORDS) {
            // The clone frees the records that it decodes.
            let clone = collection.clone();
            for (rank, (field, value)) in (start..).zip(clone.range(start..start + STEP_RECORDS)) {
                if edits.len() >= PART_BYTES.get() {
                    self.outbox.add(&effect(std::mem::take(&mut edits)))?;
                }
                Edit::addition(kind, rank, field, value).put(&mut edits);
            }
        }
        self.outbox.add(&effect(edits))
    }

    /// Gives the large values their deadlines.
    pub(super) fn add_deadlines(&mut self, pin: &Pin) -> Result<(), String> {
        for (database, key) in std::mem::take(&mut self.large).into_keys() {
            match pin.item(database, &key).map(|item| item.deadline) {
                None => self.outbox.add_unlimited(&Effect::Remove { database, key })?,
                Some(0) => {}
                Some(deadline) => self.outbox.add_unlimited(&Effect::Expire { database, key, deadline })?,
            }
        }
        Ok(())
    }
}

/// Returns a value after an edit or a patch. `None` if nothing of it is left.
fn edited(value: Value, effect: &Effect) -> Option<Value> {
    match (effect, value) {
        (Effect::Edit { kind, edits, .. }, Value::Collection(mut own)) if own.kind() == *kind => {
            Edit::joined(edits).for_each(|edit| own.apply(&edit));
            (!own.is_empty()).then_some(Value::Collection(own))
        }
        (Effect::Patch { offset, bytes, .. }, own) if own.string_len().is_some() => {
            Some(own.patched(*offset, bytes, false))
        }
        _ => None,
    }
}

/// Whether `sent` equals `value` at a time. It does not if the key has expired between two edits.
fn is_same(sent: Value, value: &Value, time: u64) -> bool {
    let Some(Item { value: sent, .. }) = (Item { value: sent, deadline: 0 }).at(time) else { return false };
    match (&sent, value) {
        (Value::Collection(one), Value::Collection(other)) if one.packed().is_none() => {
            (one.kind(), one.bytes(), one.sum()) == (other.kind(), other.bytes(), other.sum())
        }
        _ => sent == *value,
    }
}

#[cfg(test)]
mod tests {
    use kv_values::value::Kind;
    use kv_values::value::record::with_deadline;

    use super::*;

    #[test]
    fn a_field_that_expires_does_not_make_a_large_hash_be_sent_again() {
        let mut sent = Collection::large(Kind::Hash);
        for (field, deadline) in [(b"a", 0), (b"b", 500)] {
            sent.apply(&Edit::Put { field, value: &with_deadline(deadline, b"v") });
        }
        let mut now = sent.clone();
        now.expire(1000);
        let sent = Value::Collection(sent);
        let now = Value::Collection(now);
        assert!(is_same(sent.clone(), &now, 1000));
        assert!(!is_same(sent, &now, 100));
    }
}
