//! `Writer`: gives keys their whole values, each in one step and exactly once.
//!
//! Each write is a transaction in a session of the clerk. So a retry after an unknown outcome gets
//! the reply of the first attempt, and neither it nor a late copy undoes what a client has done
//! since. The [commands](kv_protocol::command::load) are one `LOAD` for many small keys of a shard,
//! and a `LOADPART` for each part of a large collection, which is staged in a reserved key.
//!
//! `SET NX` alone is not safe to retry: it would bring back a key that a client has deleted since
//! the first attempt. When a slot moves, a staged collection stays behind, and is staged again.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_client::{Clerk, ClerkError};
use kv_process::runtime::at_once;
use kv_protocol::command::backend::Capacity;
use kv_protocol::command::load::{Content, EVICT, Entry, Expiry, Fate, Likeness, REPLACE};
use kv_protocol::command::{Call, Choice, Program, Reply};
use kv_protocol::slots::ShardId;
use kv_protocol::source::FOLLOW_LOAD;
use kv_values::tunable::Tunable;
use kv_values::value::{Collection, Value};

use super::{LoadError, Policy};

/// The most that one transaction weighs, unless it has a single string or record. Its bytes count,
/// and the work for each key and record.
const WEIGHT: Tunable = Tunable::new(512 << 10, &[1 << 10, 4 << 10, 512 << 10]);
const KEY_WEIGHT: usize = 256;
const RECORD_WEIGHT: usize = 32;

/// Most transactions in flight.
const TRANSACTIONS: usize = 128;

/// How often a collection is staged. It is lost if its slot moves, or if no part comes for a while.
const STAGINGS: usize = 8;

/// A key of the source.
pub(super) struct Item {
    pub(super) database: u8,
    pub(super) key: Bytes,
    pub(super) value: Value,
    pub(super) expiry: Expiry,
}

/// A string, or the records of a collection from `rank` to `next`.
struct Part<'a> {
    item: &'a Item,
    bytes: Bytes,
    rank: usize,
    next: usize,
}

pub(super) struct Writer<'a> {
    clerk: &'a Clerk,
    capacity: Capacity,
    has_shards: bool,
    replaces: bool,
    evicts: bool,
    /// See [`Source::copy`](kv_protocol::source::Source::copy).
    pub(super) copy: Option<u64>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(clerk: &'a Clerk, capacity: Capacity, has_shards: bool, policy: &Policy) -> Writer<'a> {
        Writer {
            clerk,
            capacity,
            has_shards,
            replaces: policy.replaces,
            evicts: policy.flags.evict,
            copy: None,
        }
    }

    /// Returns for each key whether it is written, present or expired.
    ///
    /// # Errors
    /// Some of the keys may be written.
    pub(super) fn write(&mut self, items: &[Item]) -> Result<Vec<Fate>, LoadError> {
        let mut fates = vec![Fate::Redirected; items.len()];
        let parts = items.iter().map(|item| self.part(item, 0)).enumerate();
        let (mut small, large): (Vec<_>, Vec<_>) = parts.partition(|(_, part)| part.is_last());
        while !small.is_empty() {
            self.refresh_map();
            for batches in self.batches(&small).chunks(TRANSACTIONS) {
                let results =
                    at_once(batches, |batch| self.load(batch[0].1.item, batch.iter().map(|it| it.1.entry())));
                for (batch, result) in batches.iter().zip(results) {
                    batch.iter().zip(result?).for_each(|((index, _), fate)| fates[*index] = fate);
                }
            }
            // The first key of each batch has chosen its shard, so each round makes progress.
            small.retain(|(index, _)| fates[*index] == Fate::Redirected);
        }
        for (index, part) in large {
            self.refresh_map();
            fates[index] = self.write_large(part.item)?;
        }
        Ok(fates)
    }

    /// Compares the keys of the cluster with those of the source. For a user who may not read
    /// them, all keys that exist count as different.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub(super) fn compare(&mut self, items: &[&Item]) -> Result<Vec<Likeness>, String> {
        self.refresh_map();
        let result = match self.compare_values(items) {
            Err(ClerkError::Invalid { .. }) => self.find(items),
            result => result,
        };
        result.map_err(|error| error.to_string())
    }

    fn compare_values(&self, items: &[&Item]) -> Result<Vec<Likeness>, ClerkError> {
        let mut found = vec![Likeness::Same; items.len()];
        let mut open = Vec::from_iter(items.iter().map(|item| self.part(item, 0)).enumerate());
        while !open.is_empty() {
            let check = |(_, part): &(usize, Part<'_>)| {
                let mut entry = Vec::new();
                part.entry().put(&mut entry);
                let arguments = [text(part.item.len()), text(part.rank), entry.into()];
                Program::Single(part.item.call("LOADCHECK", arguments))
            };
            let replies = self.clerk.replies(&Vec::from_iter(open.iter().map(check)))?;
            for ((index, _), reply) in open.iter().zip(replies) {
                let is_reported = |it: &Likeness| reply == Reply::Integer(*it as i64);
                found[*index] = [Likeness::Missing, Likeness::Same]
                    .into_iter()
                    .find(is_reported)
                    .unwrap_or(Likeness::Different);
            }
            open.retain(|(index, part)| found[*index] == Likeness::Same && !part.is_last());
            open.iter_mut().for_each(|(_, part)| *part = self.part(part.item, part.next));
        }
        Ok(found)
    }

    /// Finds out which keys exist.
    fn find(&self, items: &[&Item]) -> Result<Vec<Likeness>, ClerkError> {
        let programs = Vec::from_iter(items.iter().map(|item| Program::Single(item.call("EXISTS", []))));
        let likeness =
            |reply| if reply == Reply::Integer(0) { Likeness::Missing } else { Likeness::Different };
        Ok(self.clerk.replies(&programs)?.into_iter().map(likeness).collect())
    }

    /// Learns which shard has which slots.
    fn refresh_map(&self) {
        if self.has_shards {
            self.clerk.refresh_map();
        }
    }

    /// The most that one transaction may weigh in this cluster.
    fn weight(&self) -> usize {
        WEIGHT.get().min(self.capacity.command_bytes / 2)
    }

    /// Returns a string, or as many records from `rank` on as one transaction takes.
    fn part<'i>(&self, item: &'i Item, rank: usize) -> Part<'i> {
        let collection = match &item.value {
            Value::String(value) => return Part { item, bytes: value.clone(), rank, next: 1 },
            Value::Collection(collection) => collection,
        };
        let mut bytes = self.weight().min(self.capacity.value_bytes);
        loop {
            let (records, next) = collection.part(rank, bytes);
            if next - rank <= (self.weight() / RECORD_WEIGHT).max(1) {
                return Part { item, bytes: records.into(), rank, next };
            }
            bytes = records.len() / 2;
        }
    }

    /// Divides keys into those that one transaction can write.
    fn batches<'p, 'i>(&self, parts: &'p [(usize, Part<'i>)]) -> Vec<Vec<&'p (usize, Part<'i>)>> {
        let mut full = Vec::new();
        let mut open: BTreeMap<Option<ShardId>, (usize, Vec<_>)> = BTreeMap::new();
        for indexed @ (_, part) in parts {
            let (weight, batch) = open.entry(self.clerk.shard_of(&part.item.key)).or_default();
            if !batch.is_empty() && *weight + part.weight() > self.weight() {
                full.push(std::mem::take(batch));
                *weight = 0;
            }
            *weight += part.weight();
            batch.push(indexed);
        }
        full.extend(open.into_values().map(|(_, batch)| batch));
        full
    }

    /// Executes a `LOAD` at the shard of its `first` key. The caller sends the entries that are
    /// [`Fate::Redirected`] again.
    fn load<'e>(
        &self,
        first: &Item,
        entries: impl Iterator<Item = Entry<'e>>,
    ) -> Result<Vec<Fate>, LoadError> {
        let mut encoded = Vec::new();
        let mut count = 0;
        for entry in entries {
            entry.put(&mut encoded);
            count += 1;
        }
        let mode = if self.replaces { REPLACE } else { 0 } | if self.evicts { EVICT } else { 0 };
        let words = vec!["LOAD".into(), text(mode), first.key.clone(), encoded.into()];
        let fates = match self.execute(first, Call { database: 0, words })? {
            Reply::Bulk(fates) if fates.len() == count => fates.iter().copied().map(Fate::of).collect(),
            _ => None,
        };
        fates.ok_or_else(|| LoadError::Other("the reply to LOAD has an unknown form".to_owned()))
    }

    fn write_large(&self, item: &Item) -> Result<Fate, LoadError> {
        if !self.replaces && self.find(&[item])? != [Likeness::Missing] {
            return Ok(Fate::Present);
        }
        let mut item = Item { key: item.key.clone(), value: item.value.clone(), ..*item };
        for _ in 0..STAGINGS {
            // The commands of the store take numbers of 63 bits.
            let stage = fiber_runtime::random() >> 1;
            // If the parts cannot be dropped either, they expire.
            let drop_parts = Program::Single(self.permitted(item.call("LOADDROP", [text(stage)])));
            match self.stage(&item, stage).inspect_err(|_| drop(self.clerk.replies(&[drop_parts])))? {
                Fate::Lost => tracing::debug!(
                    target: "kvserver::ctl::load::writer",
                    "a staged collection is lost"
                ),
                fate => return Ok(fate),
            }
            // A hash is also lost if all of its fields so far expire. The time of the log stands
            // still for a copy.
            let capacity = self.clerk.capacity()?;
            let time_ms = if self.copy.is_none() { capacity.time_ms } else { 0 };
            if let Value::Collection(collection) = &mut item.value
                && collection.has_expired_fields(time_ms)
            {
                collection.expire(time_ms);
                if collection.is_empty() {
                    return Ok(Fate::Expired);
                }
            }
        }
        let key = item.key.escape_ascii().to_string();
        Err(LoadError::Other(format!(
            "the parts of \"{key:.80}\" were lost {STAGINGS} times: wait until its slot does not move"
        )))
    }

    /// Builds a collection in a reserved key, and publishes it.
    fn stage(&self, item: &Item, stage: u64) -> Result<Fate, LoadError> {
        let mut rank = 0;
        while rank < item.len() {
            let part = self.part(item, rank);
            let options = [(rank == 0).then_some("NEW"), self.evicts.then_some("EVICT")];
            let arguments = [text(stage), item.kind(), part.bytes];
            let arguments = arguments.into_iter().chain(options.into_iter().flatten().map(Bytes::from));
            if self.execute(item, item.call("LOADPART", arguments))? != Reply::Integer(1) {
                return Ok(Fate::Lost);
            }
            rank = part.next;
        }
        tracing::debug!(target: "kvserver::ctl::load::writer", "a staged collection is published");
        Ok(self.load(item, [item.entry(Content::Staged(stage))].into_iter())?[0])
    }

    /// Executes a command with the slot of `item`.
    fn execute(&self, item: &Item, call: Call) -> Result<Reply, LoadError> {
        let choice = Choice::new(Vec::new(), vec![self.permitted(call)], Vec::new());
        let mut outcome = self.clerk.choose_until_done(&item.key, choice)?;
        Ok(outcome.replies.pop().unwrap_or(Reply::Null))
    }

    /// Returns a write in the form that a cluster takes while it follows a source.
    fn permitted(&self, mut call: Call) -> Call {
        if let Some(copy) = self.copy {
            call.words.splice(..0, [FOLLOW_LOAD.into(), text(copy)]);
        }
        call
    }
}

impl Item {
    fn collection(&self) -> Option<&Collection> {
        if let Value::Collection(collection) = &self.value { Some(collection) } else { None }
    }

    /// The number of its records; 1 for a string.
    fn len(&self) -> usize {
        self.collection().map_or(1, Collection::len)
    }

    /// The word for the type of a collection.
    fn kind(&self) -> Bytes {
        text(self.collection().expect("a string has no parts").kind() as u8)
    }

    fn entry<'a>(&'a self, content: Content<'a>) -> Entry<'a> {
        Entry { database: self.database, key: &self.key, expiry: self.expiry, content }
    }

    fn call(&self, command: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Call {
        let words = [command.into(), self.key.clone()].into_iter().chain(arguments).collect();
        Call { database: self.database, words }
    }
}

impl Part<'_> {
    fn is_last(&self) -> bool {
        self.next == self.item.len()
    }

    /// The name counts twice, because a `LOAD` repeats its first key.
    fn weight(&self) -> usize {
        KEY_WEIGHT + 2 * self.item.key.len() + self.bytes.len() + RECORD_WEIGHT * (self.next - self.rank)
    }

    fn entry(&self) -> Entry<'_> {
        self.item.entry(match self.item.collection() {
            Some(collection) => Content::Records(collection.kind(), &self.bytes),
            None => Content::String(&self.bytes),
        })
    }
}

fn text(number: impl ToString) -> Bytes {
    number.to_string().into()
}
