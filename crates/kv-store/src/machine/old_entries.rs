//! Entries of releases before 0.3.0. They hold commands, which every node executes.
//!
//! Logs are applied again at each start, so these entries keep their outcomes for ever. That
//! includes the sizes of their replies and the work that they count: both decide how many programs
//! of an entry are executed. `tests/released.rs` has the state hashes that 0.2.0 reached.
//! [`legacy`](crate::legacy) executes their commands of Redis.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kv_protocol::command::program::{Program, ProgramBatch, Rules, encode_replies};
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_KEYS_PER_COMMAND, MAX_VALUE_BYTES};
use kv_protocol::command::{Command, CommandError, Condition, Limits, Outcome, Write};
use kv_values::value::Value;

use super::KvMachine;
use super::change_sets::Storing;
use crate::keyspace::Pending;
use crate::keyspace::item::Item;
use crate::keyspace::page::own;
use crate::keyspace::sessions::{self, Admission};
use crate::keyspace::write_batch::WriteBatch;
use crate::redis::parse_integer;

/// The bounds every replica shares, see [`MAX_KEY_BYTES`].
const BOUNDS: Limits = Limits {
    key_bytes: MAX_KEY_BYTES,
    value_bytes: MAX_VALUE_BYTES,
    keys: MAX_KEYS_PER_COMMAND,
    command_bytes: usize::MAX,
};

impl KvMachine {
    /// Applies a write, at most once if it has a session.
    pub(super) fn write(
        &mut self,
        index: u64,
        Command { session, write }: Command,
        value_bytes: usize,
    ) -> Outcome {
        let Some(session) = session else { return self.change(index, write, value_bytes) };
        match sessions::admit(self.contents.sessions.get(session.client_id), session, &write) {
            Admission::Answered(outcome) => outcome,
            Admission::New => {
                let outcome = self.change(index, write, value_bytes);
                self.remember(index, session, outcome.clone());
                outcome
            }
        }
    }

    /// Executes programs and stores their changes.
    pub(super) fn run(&mut self, index: u64, batch: &ProgramBatch) -> Outcome {
        let contents = Arc::clone(&self.contents);
        let counts = self.counts();
        let mut pending = Pending::default();
        let mut write_batch = WriteBatch::for_entry(&contents, &counts, index, self.time)
            .with_old_rules(batch.rules, batch.value_bytes);
        write_batch.set_pending(&mut pending);
        write_batch.begin_committed(index, 0, false);
        let replies = crate::legacy::execute(&mut write_batch, batch);
        self.allocated += write_batch.seal();
        let set = write_batch.close().expect("an entry was sealed");
        self.store_changes(&mut Storing::new(&set, index, false), &set.entries[0]);
        Outcome::Stored { stored: true, previous: Some(encode_replies(&replies)) }
    }

    /// Applies one write. Only a [`Choice`](kv_protocol::command::Choice) has its own limit for
    /// values.
    fn change(&mut self, index: u64, write: Write, value_bytes: usize) -> Outcome {
        if let Err(error) = write.check(&BOUNDS) {
            return Outcome::Failed(error);
        }
        match write {
            Write::Put { key, value } => {
                self.set_item(index, 0, &key, Item::lasting(own(&key, value)));
                Outcome::Done { revision: index }
            }
            Write::Append { key, value } => self.append(index, &key, &value),
            Write::Delete { keys } => {
                let mut removed = 0;
                for key in &keys {
                    removed += u64::from(self.unset(index, 0, key).is_some());
                }
                Outcome::Count(removed)
            }
            Write::CompareAndSwap { key, expected, value } => {
                let current = self.get(&key);
                if current != expected {
                    return Outcome::Swapped { swapped: false, current };
                }
                self.set_item(index, 0, &key, Item::lasting(own(&key, value)));
                Outcome::Swapped { swapped: true, current: None }
            }
            Write::PutIf { key, value, condition, return_old } => {
                let current = self.get(&key);
                let stored = condition.holds(current.is_some());
                if stored {
                    self.set_item(index, 0, &key, Item::lasting(own(&key, value)));
                }
                Outcome::Stored { stored, previous: if return_old { current } else { None } }
            }
            Write::Increment { key, delta } => self.increment(index, &key, delta),
            Write::PutMany { pairs, condition } => {
                let stored = condition == Condition::Always
                    || pairs.iter().all(|(key, _)| condition.holds(self.get(key).is_some()));
                if stored {
                    for (key, value) in last_of_each(&pairs) {
                        self.set_item(index, 0, key, Item::lasting(own(key, value.clone())));
                    }
                }
                Outcome::Stored { stored, previous: None }
            }
            Write::Take { key } => {
                let previous = self.unset(index, 0, &key);
                Outcome::Stored { stored: previous.is_some(), previous }
            }
            Write::OpenSession => Outcome::Done { revision: index },
            Write::Choose(choice) => {
                let programs = vec![Program::Choice(choice)];
                self.run(
                    index,
                    &ProgramBatch { rules: Rules::Original, value_bytes, reply_bytes: usize::MAX, programs },
                )
            }
        }
    }

    fn append(&mut self, index: u64, key: &Bytes, suffix: &Bytes) -> Outcome {
        let (current, deadline) = self.get_string(key).unwrap_or_default();
        let length = current.len() + suffix.len();
        if length > MAX_VALUE_BYTES {
            return Outcome::Failed(CommandError::ValueTooLarge);
        }
        let mut value = BytesMut::with_capacity(length);
        value.extend_from_slice(&current);
        value.extend_from_slice(suffix);
        let value = Value::String(value.freeze());
        self.set_item(index, 0, key, Item { value, deadline });
        Outcome::Length(length as u64)
    }

    fn increment(&mut self, index: u64, key: &Bytes, delta: i64) -> Outcome {
        let (current, deadline) = self.get_string(key).unwrap_or((Bytes::from_static(b"0"), 0));
        let Some(current) = parse_integer(&current) else {
            return Outcome::Failed(CommandError::NotAnInteger);
        };
        let Some(sum) = current.checked_add(delta) else {
            return Outcome::Failed(CommandError::Overflow);
        };
        let value = Value::String(Bytes::from(sum.to_string()));
        self.set_item(index, 0, key, Item { value, deadline });
        Outcome::Integer(sum)
    }

    /// The value after the last applied entry, published or not.
    fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.get_string(key).map(|(value, _)| value)
    }

    /// The value and the deadline of a key after the last applied entry, published or not.
    fn get_string(&self, key: &Bytes) -> Option<(Bytes, u64)> {
        let item = self.contents.database(0).get(key, u64::MAX)?.1.item;
        if item.has_expired(self.time) {
            return None;
        }
        item.value.string().map(|value| (value, item.deadline))
    }
}

/// The pairs without those whose key comes again later.
fn last_of_each(pairs: &[(Bytes, Bytes)]) -> Vec<&(Bytes, Bytes)> {
    let mut order: Vec<usize> = (0..pairs.len()).collect();
    order.sort_unstable_by(|a, b| pairs[*a].0.cmp(&pairs[*b].0).then(b.cmp(a)));
    order.dedup_by(|later, kept| pairs[*later].0 == pairs[*kept].0);
    order.into_iter().map(|index| &pairs[index]).collect()
}
