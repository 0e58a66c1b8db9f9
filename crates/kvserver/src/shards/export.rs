//! The export: one node of a source copies the keys of a move while clients go on.
//!
//! ```text
//!   all keys of the slots at one revision ──► the keys that have changed since, until they are few
//!   ──► Freeze ──► the rest, and Own ──► End
//! ```
//!
//! It sends values and no commands, so the target's clock decides nothing. Only a large value gets
//! its edits, and gets its deadline last.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;

use super::driver::record;
use super::{Chore, Shards, command, words};
use crate::command::Program;
use crate::command::edit::{Edit, Kind};
use crate::command::effect::Effect;
use crate::command::program::DATABASES;
use crate::hash::HashMap;
use crate::keyspace::contents::Item;
use crate::keyspace::tap::{Changed, Listener};
use crate::keyspace::{Pin, is_hidden};
use crate::slots::{self, Decision, Move, Ownership, Phase, Step, slot};
use crate::tunable::Tunable;
use crate::value::{Collection, Value};

/// Bytes of effects in one entry, about. A longer value is large.
const PART_BYTES: Tunable = Tunable::new(64 << 10, &[64 << 10, 256]);

/// The slots are frozen after so many rounds of changes, however many are left.
const MAX_ROUNDS: usize = 32;

/// The first and the longest pause for writers while the changes do not become fewer.
const BRAKES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(128)];

/// Pause between two looks at the applied state.
const PAUSE: Duration = Duration::from_micros(500);

impl Shards<'_> {
    /// Does a chore in this node's shard.
    pub(crate) fn perform(self, chore: &Chore) -> Result<(), String> {
        match chore {
            Chore::Clean(number) => self.clean(*number),
            Chore::Export(open) => match self.export(open) {
                Ok(target) => self.end(open, &target).map(drop),
                Err(problem) if self.settle(open)? == Decision::Aborted => Err(problem),
                Err(_) => Ok(()),
            },
        }
    }

    /// Returns the ownership of the target after `Own`.
    fn export(self, open: &Move) -> Result<Ownership, String> {
        let tap = self.0.group().store.tap.open(&open.slots).ok_or("an earlier export has not ended")?;
        self.step(open.from, &Step::Offer(open.clone()))?;
        self.step(open.to, &Step::Begin(open.clone()))?;
        let mut parts = Parts {
            shards: self,
            open,
            effects: Vec::new(),
            count: 0,
            checksum: 0,
            time: 0,
            bytes: 0,
            large: HashMap::default(),
        };
        let (pin, _) = self.take(&tap, self.deadline())?;
        let mut time = pin.time();
        visit(
            &pin,
            |slot| open.slots.contains(slot),
            |database, key, item| {
                item.at(time).map_or(Ok(()), |item| parts.add(database, key, Some(item), None))
            },
        )?;
        drop(pin);
        let (mut former, mut brake) = (usize::MAX, Duration::ZERO);
        for _ in 0..MAX_ROUNDS {
            let (pin, changed) = self.take(&tap, self.deadline())?;
            (parts.bytes, time) = (0, time.max(pin.time()));
            parts.add_changes(&pin, changed)?;
            parts.send(None)?;
            if parts.bytes <= PART_BYTES.get() {
                break;
            }
            if parts.bytes > former / 2 {
                brake = (2 * brake).clamp(BRAKES[0], BRAKES[1]);
                tap.set_brake(brake);
            }
            former = parts.bytes;
        }
        self.step(open.from, &Step::Freeze { number: open.number })?;
        tap.set_brake(Duration::ZERO);
        let deadline = self.deadline();
        let pin = loop {
            let (pin, changed) = self.take(&tap, deadline)?;
            parts.add_changes(&pin, changed)?;
            if pin.routes().is_some_and(|routes| routes.own.moving(Phase::Frozen) == Some(open)) {
                break pin;
            }
            self.wait(deadline)?;
        };
        parts.add_deadlines(&pin);
        parts.send(Some(time.max(pin.time())))
    }

    fn take(self, tap: &Listener<'_>, deadline: Instant) -> Result<(Pin, Changed), String> {
        loop {
            match tap.take()? {
                Some(taken) => return Ok(taken),
                None => self.wait(deadline)?,
            }
        }
    }

    fn wait(self, deadline: Instant) -> Result<(), String> {
        if time::now() >= deadline || self.0.group().stop.has_begun() {
            return Err("a node has not applied the steps of a move in time".to_owned());
        }
        time::sleep(PAUSE);
        Ok(())
    }

    /// Removes the foreign keys that a move has left.
    fn clean(self, number: u64) -> Result<(), String> {
        let deadline = self.deadline();
        let (pin, own) = loop {
            let pin = self.0.group().store.view().pin_one();
            match pin
                .routes()
                .map(|routes| routes.own)
                .filter(|own| own.number() >= number && !own.is_moving())
            {
                Some(own) => break (pin, own),
                None => self.wait(deadline)?,
            }
        };
        if own.number() > number || own.foreign.is_none() {
            return Ok(());
        }
        let send = |effects: Vec<u8>, is_last| {
            let step = step_with(&Step::Clean { number, is_last }, effects.into());
            self.call(own.shard, step, self.deadline()).map(drop)
        };
        let mut effects = Vec::new();
        visit(
            &pin,
            |slot| !own.slots.contains(slot),
            |database, key, _| {
                Effect::Remove { database, key }.put(&mut effects);
                // A removal takes as long as a key with its value.
                if effects.len() < PART_BYTES.get() / 4 {
                    Ok(())
                } else {
                    send(std::mem::take(&mut effects), false)
                }
            },
        )?;
        drop(pin);
        send(effects, true)
    }
}

/// Calls `each` for the keys of some slots in all databases, also for those that have expired.
fn visit(
    pin: &Pin,
    is_wanted: impl Fn(u16) -> bool,
    mut each: impl FnMut(u8, Bytes, Item) -> Result<(), String>,
) -> Result<(), String> {
    let mut result = Ok(());
    for database in 0..DATABASES {
        pin.visit_stored(database, false, |key, _, held| {
            if result.is_ok() && is_wanted(slot(key)) && !is_hidden(database, key) {
                result = each(database, Bytes::copy_from_slice(key), held.datum().item);
            }
            result.is_ok()
        });
    }
    result
}

fn step_with(step: &Step, effects: Bytes) -> Program {
    command("shardstep", [slots::encode(step)].into_iter().chain(words(effects)))
}

/// The effects for the target, in numbered parts.
struct Parts<'a> {
    shards: Shards<'a>,
    open: &'a Move,
    /// Those of the next part.
    effects: Vec<u8>,
    /// Of the parts so far.
    count: u64,
    checksum: u32,
    /// That of the state whose changes are sent.
    time: u64,
    /// What the round has sent.
    bytes: usize,
    /// The large values, as the target has them.
    large: HashMap<(u8, Bytes), Value>,
}

impl Parts<'_> {
    fn add_changes(&mut self, pin: &Pin, changed: Changed) -> Result<(), String> {
        let mut changed: Vec<_> = changed.into_iter().collect();
        // The simulator needs the same order in each run.
        changed.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        self.time = pin.time();
        changed.into_iter().try_for_each(|((database, key), edits)| {
            let item = pin.item(database, &key);
            self.add(database, key, item, edits)
        })
    }

    /// Makes a key hold `item`. `edits` are all changes of its value since it was sent.
    fn add(
        &mut self,
        database: u8,
        key: Bytes,
        item: Option<Item>,
        edits: Option<Vec<Effect>>,
    ) -> Result<(), String> {
        let sent = self.large.remove(&(database, key.clone()));
        let Some(Item { value, deadline }) = item else {
            Effect::Remove { database, key }.put(&mut self.effects);
            return self.send_if_full();
        };
        let edits = sent
            .zip(edits)
            .and_then(|(sent, edits)| leads_to(sent, &edits, self.time, &value).then_some(edits));
        let is_large = edits.is_some() || value.len() > PART_BYTES.get();
        let deadline = if is_large { 0 } else { deadline };
        match (edits, value.string_len(), &value) {
            (Some(edits), ..) => {
                for effect in edits {
                    effect.put(&mut self.effects);
                    self.send_if_full()?;
                }
            }
            (None, None, Value::Collection(collection)) => {
                self.add_collection(database, &key, collection)?;
                if deadline != 0 {
                    Effect::Expire { database, key: key.clone(), deadline }.put(&mut self.effects);
                }
            }
            (None, ..) => {
                let value = value.string().expect("it is a string");
                Effect::Set { database, key: key.clone(), value, deadline }.put(&mut self.effects);
            }
        }
        if is_large {
            self.large.insert((database, key), value);
        }
        self.send_if_full()
    }

    fn add_collection(&mut self, database: u8, key: &Bytes, collection: &Collection) -> Result<(), String> {
        Effect::Remove { database, key: key.clone() }.put(&mut self.effects);
        let (kind, mut edits) = (collection.kind(), Vec::new());
        let effect = |edits: Vec<u8>| Effect::Edit { database, key: key.clone(), kind, edits: edits.into() };
        for (rank, (field, value)) in collection.iter().enumerate() {
            if edits.len() >= PART_BYTES.get() {
                effect(std::mem::take(&mut edits)).put(&mut self.effects);
                self.send(None)?;
            }
            let edit = if kind == Kind::List {
                Edit::Insert { rank, element: field }
            } else {
                Edit::Put { field, value }
            };
            edit.put(&mut edits);
        }
        effect(edits).put(&mut self.effects);
        Ok(())
    }

    /// Gives the large values their deadlines. Before, they could have expired between two parts.
    fn add_deadlines(&mut self, pin: &Pin) {
        for (database, key) in std::mem::take(&mut self.large).into_keys() {
            match pin.item(database, &key).map(|item| item.deadline) {
                None => Effect::Remove { database, key }.put(&mut self.effects),
                Some(0) => {}
                Some(deadline) => Effect::Expire { database, key, deadline }.put(&mut self.effects),
            }
        }
    }

    fn send_if_full(&mut self) -> Result<(), String> {
        if self.effects.len() >= PART_BYTES.get() { self.send(None).map(drop) } else { Ok(()) }
    }

    /// Sends a part. With the source's time, `Own` follows it in the same round trip. Returns the
    /// ownership of the target.
    fn send(&mut self, last_time: Option<u64>) -> Result<Ownership, String> {
        let (effects, number) = (Bytes::from(std::mem::take(&mut self.effects)), self.open.number);
        (self.count, self.bytes) = (self.count + 1, self.bytes + effects.len());
        self.checksum = crc32c::crc32c_append(self.checksum, &effects);
        let (parts, checksum) = (self.count, self.checksum);
        let mut batch = vec![step_with(&Step::Part { number, part: parts, checksum }, effects)];
        batch.extend(
            last_time.map(|time| step_with(&Step::Own { number, parts, checksum, time }, Bytes::new())),
        );
        record(&self.shards.call_all(self.open.to, &batch, self.shards.deadline())?)
    }
}

/// Whether some edits make `value` of `sent` at a time. They do not if the key has expired between.
fn leads_to(mut sent: Value, edits: &[Effect], time: u64, value: &Value) -> bool {
    for effect in edits {
        match (effect, &mut sent) {
            (Effect::Edit { kind, edits, .. }, Value::Collection(own)) if own.kind() == *kind => {
                Edit::all(edits).map_while(Result::ok).for_each(|edit| own.apply(&edit));
            }
            (Effect::Patch { offset, bytes, .. }, own) if own.string_len().is_some() => {
                sent = sent.patched(*offset, bytes, false);
            }
            _ => return false,
        }
    }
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
    use super::*;
    use crate::value::record::with_deadline;

    #[test]
    fn a_field_that_expires_does_not_make_a_large_hash_be_sent_again() {
        let mut sent = Collection::large(Kind::Hash);
        for (field, deadline) in [(b"a", 0), (b"b", 500)] {
            sent.apply(&Edit::Put { field, value: &with_deadline(deadline, b"v") });
        }
        let mut now = sent.clone();
        now.expire(1000);
        let (sent, now) = (Value::Collection(sent), Value::Collection(now));
        assert!(leads_to(sent.clone(), &[], 1000, &now));
        assert!(!leads_to(sent, &[], 100, &now));
    }
}
