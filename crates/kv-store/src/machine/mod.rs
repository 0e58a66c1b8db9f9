//! The state machine: applies effects in log order, keeps the counts and the hash, and removes what
//! is superseded. It reads no clock, draws no random number and iterates no hash map, so equal logs
//! give equal states.
//!
//! Keys end by the clock of the log: an entry may carry the leader's time, and from then on the
//! keys whose deadline it has reached do not exist. They are removed later, some with each such
//! entry. Only an entry of its own kind sets that clock back, and only when all of them are gone.

mod ahead;
mod counter;
mod edits;

mod garbage;
mod handover;

mod old_entries;
mod restore;

mod shard;

mod snapshot;

mod sweeps;

#[cfg(test)]
pub mod tests;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kv_protocol::command::effect::{Effect, Effects};
use kv_protocol::command::program::{Body, DATABASES, Entry};
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{CommandError, DatabaseCounts, Outcome, Session};
use raft_core::core::{EntryId, Index};
use raft_core::replica::{FrozenState, StateMachine};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::budget::{Charge, Part};
use crate::clock::Clock;
use crate::keyspace::changed::Changes;
use crate::keyspace::changes::Fresh;
use crate::keyspace::contents::Contents;
use crate::keyspace::database::{Database, Share};
use crate::keyspace::deadlines::Deadlines;
use crate::keyspace::draft::Draft;
use crate::keyspace::due::Due;
use crate::keyspace::horizon::Horizon;
use crate::keyspace::item::{Datum, Item};
use crate::keyspace::notices::Notice;
use crate::keyspace::page::{self, HeldValue};
use crate::keyspace::pin::Pin;
use crate::keyspace::reserved::counted_bytes;
use crate::keyspace::sessions::SessionTable;
use crate::keyspace::store::Store;
use crate::keyspace::summary::Counts;
use crate::keyspace::summary::Summary;
use crate::keyspace::{USERS, hashes, is_hidden};
use crate::value::Value;
use ahead::Ahead;
use garbage::{Garbage, Version};
use shard::Shard;
pub use snapshot::{Frozen, SnapshotError};
use sweeps::Sweeps;

/// Keys that one entry removes because they have ended. Part of the state machine: equal on every
/// node.
const EXPIRY_STEP: usize = 256;

/// Other fibers of the worker get their turn after an entry has changed so many keys.
const TURN_KEYS: usize = 4096;

/// A flush of up to so many versions notes each key for `WATCH`. After a larger one, `EXEC` cannot
/// judge the keys that did not exist.
const MAX_RECORDED_FLUSH: usize = 16 << 10;

/// Replaced values stay in memory until the next publication. When entries have allocated so many
/// bytes, or their share of the budget, it comes before the end of the batch: a thousand short
/// entries may each build a large value.
const MAX_UNPUBLISHED_BYTES: usize = 16 << 20;

/// An ordinary entry allocates no more than this, and so many times its length. The size of the log
/// stands for that. The rest counts as [`StateMachine::replay_bytes`].
const ORDINARY_BYTES: usize = 32 << 10;
const ORDINARY_FACTOR: usize = 256;

/// The key-value state machine. Owns the state; readers share it through [`KvMachine::store`].
///
/// # Invariants
/// - Its state depends on the applied entries and on nothing else.
/// - At most one version of a key is neither superseded nor queued as garbage.
#[derive(Debug)]
pub struct KvMachine {
    store: Store,
    contents: Arc<Contents>,
    sessions: SessionTable,
    garbage: Garbage,
    /// Keys that were removed since the last publication, with their databases and the revisions.
    tombstones: Vec<(u8, Arc<[u8]>, u64)>,
    /// Bytes that entries have allocated since the last publication.
    allocated: usize,
    /// What the budget counts for [`KvMachine::replaced_bytes`].
    replaced: Charge,
    /// See [`StateMachine::replay_bytes`].
    replay_bytes: u64,
    index: u64,
    revision: u64,
    databases: Box<[Totals; DATABASES as usize]>,
    /// See [`Summary::time`].
    time: u64,
    /// See [`Summary::ended_keys`].
    ended_keys: u64,
    /// What is left of databases that were emptied.
    sweeps: Sweeps,
    /// What watches will be told.
    fresh: Fresh,
    /// What the clients of this node will be told, each with its entry.
    notices: Vec<(u64, Notice)>,
    /// The connection of this node that has made the present entry, see [`Effect::Author`].
    author: u64,
    /// The users may have changed since the last publication.
    has_changed_users: bool,
    /// The unpublished entries that have only edited a large collection, in ascending order.
    edits: Vec<u64>,
    /// An entry with effects was applied, so all members read the newest snapshots.
    has_effects: bool,
    ahead: Ahead,
    shard: Shard,
}

/// The writer's side of one database.
#[derive(Debug)]
struct Totals {
    counts: DatabaseCounts,
    /// Sum of the hashes of its keys.
    hash: u64,
    /// Each key under its [first deadline](HeldValue::due).
    deadlines: Deadlines,
}

impl Totals {
    fn new(database: &Database) -> Totals {
        Totals { counts: DatabaseCounts::default(), hash: 0, deadlines: Deadlines::new(database) }
    }
}

impl Default for KvMachine {
    fn default() -> KvMachine {
        KvMachine::new()
    }
}

impl KvMachine {
    /// An empty state outside a node: it keeps no receipts for other shards.
    pub fn new() -> KvMachine {
        KvMachine::create(None)
    }

    /// An empty state for a node. `clock` times what its store keeps for other shards.
    pub fn with_clock(clock: Clock) -> KvMachine {
        KvMachine::create(Some(clock))
    }

    fn create(clock: Option<Clock>) -> KvMachine {
        let contents = Arc::new(Contents::new());
        let databases = Box::new(std::array::from_fn(|number| Totals::new(contents.database(number as u8))));
        let store = Store::new(Arc::clone(&contents), clock);
        KvMachine {
            replaced: store.budget.charge(Part::Replaced),
            store,
            contents,
            sessions: SessionTable::default(),
            garbage: Garbage::default(),
            tombstones: Vec::new(),
            allocated: 0,
            replay_bytes: 0,
            index: 0,
            revision: 0,
            databases,
            time: 0,
            ended_keys: 0,
            sweeps: Sweeps::default(),
            fresh: Fresh::default(),
            notices: Vec::new(),
            author: 0,
            has_changed_users: false,
            edits: Vec::new(),
            has_effects: false,
            ahead: Ahead::default(),
            shard: Shard::default(),
        }
    }

    /// An empty state behind `store`: all clones of it read this state from now on.
    pub fn behind(store: Store) -> KvMachine {
        let machine = KvMachine::new();
        let mut machine = KvMachine { store, ..machine };
        machine.take_over();
        machine
    }

    /// Makes this state the one that its store shows, in place of another.
    fn take_over(&mut self) {
        self.load_routes();
        self.complete_census();
        let store = &self.store;
        self.replaced = store.budget.charge(Part::Replaced);
        store.receipts.note_gap();
        store.replace(Arc::clone(&self.contents));
        store.changes().restart(self.shard.holding(self.index));
        store.set_routes(&self.shard.routes);
        store.notices.shared_changes.fetch_add(1, Ordering::SeqCst);
        store.notices.relay.restart(self.index);
        store.notices.user_changes.fetch_add(1, Ordering::SeqCst);
        store.notices.publish(self.index, &mut vec![(self.index, Notice::Gap)]);
    }

    /// The read side. Stays valid across restores.
    pub fn store(&self) -> Store {
        self.store.clone()
    }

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

    fn apply_entry(&mut self, index: u64, Entry { time, body }: Entry) -> Outcome {
        assert!(index > self.index, "entry {index} comes after entry {} was applied", self.index);
        self.fresh.bound(self.index, self.store.changes().limit());
        if (index - 1).is_multiple_of(hashes::STEP) {
            self.contents.hashes.note(index - 1, self.state_hash());
        }
        self.index = index;
        #[cfg(feature = "sim")]
        if self.contents.skips_entry.swap(false, Ordering::Relaxed) {
            return Outcome::Done { revision: index };
        }
        let Some(time) = time else { return self.apply_body(index, body) };
        // 0 stands for a log without a clock.
        let time = time.max(1);
        let sets_back = time < self.time && matches!(body, Body::SetBack);
        if time > self.time || (sets_back && (0..DATABASES).all(|it| self.next_expired(it).is_none())) {
            self.set_time(index, time);
        }
        let outcome = self.apply_body(index, body);
        self.remove_ended(index);
        outcome
    }

    fn apply_body(&mut self, index: u64, body: Body) -> Outcome {
        match body {
            Body::Effects(mut effects) => {
                self.has_effects = true;
                self.take_annotations(&mut effects);
                self.shard.tapped.iter_mut().for_each(|tapped| tapped.note(&effects));
                self.apply_effects(index, effects);
                if self.shard.has_changed {
                    self.follow_routes(index);
                }
                self.author = 0;
            }
            Body::SetBack => {}
            Body::Command(command) => return self.write(index, command, MAX_VALUE_BYTES),
            Body::Bounded { value_bytes, command } => return self.write(index, command, value_bytes),
            Body::Programs(batch) => return self.run(index, &batch),
        }
        Outcome::Done { revision: index }
    }

    /// Takes the effects from the end that are meant for the node which the write came from.
    fn take_annotations(&mut self, effects: &mut Effects) {
        while let Some(Effect::Author(_) | Effect::Receipt { .. }) = effects.last() {
            match effects.pop() {
                Some(Effect::Author(author)) => self.author = self.store.receipts.connection(author),
                Some(Effect::Receipt { ticket, answers }) => {
                    self.store.receipts.note(self.index, ticket, answers)
                }
                _ => {}
            }
        }
    }

    fn apply_effects(&mut self, index: u64, mut effects: Effects) {
        /// No effect asks for them.
        static COUNTS: LazyLock<Counts> = LazyLock::new(Counts::default);
        // Most entries set one key, which depends on nothing that a draft would show.
        if let [Effect::Set { database, key, value, deadline }] = &mut effects[..] {
            let item =
                Item { value: Value::String(page::own(key, std::mem::take(value))), deadline: *deadline };
            let item = Some(item).filter(|item| !item.has_ended(self.time));
            return self.store_key(index, *database, key, item, true);
        }
        if let [Effect::Edit { database, key, kind, edits }] = &effects[..]
            && self.edit_large(index, *database, key, *kind, edits)
        {
            return;
        }
        let mut draft = Draft::for_entry(&self.contents, &COUNTS, index, self.time);
        effects.into_iter().for_each(|effect| draft.apply(effect));
        let changes = draft.replace_changes(Changes::default());
        self.commit(index, changes, true);
    }

    /// Stores the changes of an entry. Old entries do not note the keys that [may
    /// vanish](KvMachine::store_key).
    fn commit(&mut self, index: u64, mut changes: Changes, notes_vanishing: bool) {
        // The draft has counted its values, also those that it has replaced again.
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
        self.notices.extend(changes.notices.into_iter().map(|notice| (index, notice)));
    }

    /// With `notes_vanishing`, it notes a key that may be gone before a removal is noted for it:
    /// the entry has set and removed it, or it gets its first deadline. A key that has expired is
    /// removed only later.
    fn store_key(&mut self, index: u64, database: u8, key: &[u8], item: Option<Item>, notes_vanishing: bool) {
        if let Some(ended) = self.expired(database, key).filter(|_| self.wants_expiry()) {
            self.note_expiry(database, key, &ended);
        }
        let may_vanish = match item {
            Some(item) => {
                let expires = item.deadline != 0 || item.value.next_expiry() != 0;
                let old_deadline = self.set(index, database, key, item);
                expires && old_deadline <= self.time
            }
            None => {
                let has_existed = self.remove(index, database, key).is_some_and(|old| old.lasts(self.time));
                if notes_vanishing && !has_existed {
                    self.contents.departed.note(database, key, index);
                }
                true
            }
        };
        if notes_vanishing && may_vanish {
            self.contents.removals.note_key(database, key, index);
        }
    }

    fn remember(&mut self, index: u64, session: Session, outcome: Outcome) {
        self.sessions.remember(&self.contents.sessions, session, index, outcome, &mut |old| {
            self.garbage.push(index, Version::Session(old.client_id, old.revision));
        });
    }

    /// The first key of a database that has expired and waits to be removed.
    fn next_expired(&mut self, database: u8) -> Option<Bytes> {
        self.databases[usize::from(database)].deadlines.reached(self.time, self.contents.database(database))
    }

    fn set_time(&mut self, index: u64, time: u64) {
        if let Some((revision, _)) = self.contents.clock.insert(0, index, Some(time)) {
            self.garbage.push(index, Version::Time(revision));
        }
        if time < self.time {
            self.note_set_back();
        }
        self.time = time;
    }

    /// Removes some of the keys that have ended. None of them was set by this entry: such a
    /// deadline is in the future.
    fn remove_ended(&mut self, index: u64) {
        let mut left = EXPIRY_STEP;
        for database in 0..DATABASES {
            while left > 0
                && let Some(key) = self.next_expired(database)
            {
                let item = self.expired(database, &key).expect("a deadline has its key");
                match self.note_expiry(database, &key, &item) {
                    Some(rest) => drop(self.set(index, database, &key, rest)),
                    None => drop(self.remove(index, database, &key)),
                }
                self.ended_keys += u64::from(item.has_ended(self.time));
                left -= 1;
            }
        }
    }

    /// What a key holds, if it or one of its fields has expired and was not removed yet.
    fn expired(&self, database: u8, key: &[u8]) -> Option<Item> {
        if self.databases[usize::from(database)].deadlines.first() > self.time {
            return None;
        }
        let (_, old) = self.contents.database(database).get(key, u64::MAX)?;
        (1..=self.time).contains(&HeldValue::of(&old).due()).then_some(old.item)
    }

    /// Tells the clients of this node about such a key. Returns what is left of it.
    fn note_expiry(&mut self, database: u8, key: &[u8], item: &Item) -> Option<Item> {
        let rest = item.clone().at(self.time);
        if self.wants_expiry() && !is_hidden(database, key) {
            self.report_expiry(database, key, item, rest.is_none());
        }
        rest
    }

    /// Removes all keys of a database, in bounded time.
    fn empty(&mut self, index: u64, database: u8) {
        if self.store.notices.wants_changes() && !matches!(self.notices.last(), Some((_, Notice::Flushed))) {
            self.notices.push((index, Notice::Flushed));
        }
        self.has_changed_users = true;
        let totals = &mut self.databases[usize::from(database)];
        if totals.counts.keys == 0 {
            return;
        }
        let Totals { counts, deadlines, .. } =
            std::mem::replace(totals, Totals::new(self.contents.database(database)));
        if database == 0 {
            // Naming each key would take longer the more of them are still in memory.
            self.fresh.note_all_removed(index);
        }
        if self.time > 0 {
            self.note_flush(index, database);
        }
        self.contents.empty(database, index);
        self.shard.counter.iter_mut().for_each(|counter| counter.empty(database));
        self.sweeps.push(database, index, deadlines, counts.record_bytes);
        self.revision = index;
    }

    /// Notes for `WATCH` that entry `index` is about to remove all keys of a database.
    fn note_flush(&self, index: u64, database: u8) {
        let Contents { removals, departed, .. } = &*self.contents;
        removals.note_all(database, index);
        let keys = self.contents.database(database);
        if keys.versions() > MAX_RECORDED_FLUSH {
            return departed.unrecorded.note_all(database, index);
        }
        keys.visit_stored(u64::MAX, None, |key, written, _| {
            departed.note(database, key, written);
            true
        });
    }

    /// Shows readers everything applied so far; `index` is the last applied entry, whatever
    /// its kind. Then removes some of the versions that no reader can see any more.
    pub fn publish(&mut self, index: u64) {
        self.index = self.index.max(index);
        let allocated = std::mem::take(&mut self.allocated);
        self.edits.clear();
        for database in 0..DATABASES {
            self.databases[usize::from(database)].deadlines.tidy(self.contents.database(database));
            // It makes `has_ended` exact.
            self.next_expired(database);
        }
        self.shard.counter.iter_mut().for_each(|counter| counter.publish(&self.contents, self.index));
        self.contents.publish(self.summary());
        if std::mem::take(&mut self.has_changed_users) {
            self.store.notices.user_changes.fetch_add(1, Ordering::SeqCst);
        }
        self.publish_shard();
        self.store.changes().publish(self.index, &mut self.fresh);
        self.store.notices.publish(self.index, &mut self.notices);
        let horizon = self.contents.advance_horizon();
        (0..DATABASES).for_each(|database| self.settle(database, &horizon));
        // Behind the versions that they hide.
        for (database, key, revision) in std::mem::take(&mut self.tombstones) {
            self.garbage.push(revision, Version::Tombstone(database, key, revision));
        }
        // Old values leave memory at least as fast as new ones come.
        let records = allocated / DatabaseCounts::KEY_BYTES as usize;
        self.sweeps.run(&self.contents, &horizon, records);
        self.contents.note_sweep(self.sweeps.first());
        self.garbage.collect(&self.contents, &horizon, records);
        self.replaced.set(self.replaced_bytes() as usize);
    }

    /// The memory of the values that were replaced or flushed, and are not freed yet.
    fn replaced_bytes(&self) -> u64 {
        let past: u64 = (0..DATABASES).map(|database| self.contents.database(database).past_bytes()).sum();
        past + self.sweeps.memory_bytes()
    }

    /// The counts after the last applied entry.
    pub fn summary(&self) -> Summary {
        let databases = self.counts();
        let versions: usize =
            (0..DATABASES).map(|database| self.contents.database(database).versions()).sum();
        let first = self.databases.iter().map(|totals| totals.deadlines.first()).min().unwrap_or(u64::MAX);
        Summary {
            applied_index: self.index,
            revision: self.revision,
            keys: databases.iter().map(|counts| counts.keys).sum(),
            live_bytes: databases.iter().map(|counts| counts.bytes).sum(),
            sessions: self.sessions.len() as u64,
            state_hash: self.state_hash(),
            versions: (versions + self.contents.sessions.len()) as u64,
            databases,
            time: self.time,
            next_deadline: first.max(self.time.saturating_add(1)),
            has_ended: first <= self.time,
            ended_keys: self.ended_keys,
            is_sweeping: self.sweeps.first().is_some(),
        }
    }

    fn state_hash(&self) -> u64 {
        let mut hash = self.sessions.hash().wrapping_add(self.contents.removals.hash());
        if self.time > 0 {
            hash = hash.wrapping_add(xxh3_64_with_seed(&self.time.to_be_bytes(), 0));
        }
        self.databases.iter().fold(hash, |hash, totals| hash.wrapping_add(totals.hash))
    }

    fn counts(&self) -> [DatabaseCounts; DATABASES as usize] {
        std::array::from_fn(|database| {
            let Totals { counts, deadlines, .. } = &self.databases[database];
            if counts.keys == 0 {
                return *counts;
            }
            let names = self.contents.database(database as u8).index_bytes(counts.keys);
            let mut counts = *counts;
            counts.index_bytes = names + deadlines.memory_bytes();
            counts
        })
    }

    /// The state as it is now, in constant time; it can be written out while entries are applied.
    pub fn frozen(&self) -> Frozen {
        Frozen::new(
            Pin::at(&self.contents, self.index),
            self.summary(),
            self.contents.removals.all(),
            self.has_effects,
        )
    }

    /// Sets a key. An entry sets a key at most once. Returns the deadline that it had.
    fn set(&mut self, index: u64, database: u8, key: &[u8], mut item: Item) -> u64 {
        self.allocated += key.len() + item.value.take_allocated();
        if database == 0 && !self.shard.is_foreign(key) {
            if self.expired(0, key).is_some_and(|old| old.has_ended(self.time)) {
                self.fresh.note_removed(index, key);
            }
            self.fresh.note_set(index, key, &item);
        }
        let datum = datum(database, key, item, index);
        let added = share(database, key, index, HeldValue::of(&datum));
        self.count(database, key, &added);
        self.revision = index;
        self.put(database, key, (index, Some(datum)), added.due)
    }

    /// Removes a key and gives its value, if it was there and had not ended.
    fn unset(&mut self, index: u64, database: u8, key: &[u8]) -> Option<Bytes> {
        self.remove(index, database, key).filter(|old| !old.has_ended(self.time))?.value.into_string()
    }

    /// Removes a key and returns what it held, whether that has expired or not.
    fn remove(&mut self, index: u64, database: u8, key: &[u8]) -> Option<Item> {
        let (written, old) = self.contents.database(database).get(key, u64::MAX)?;
        if database == 0 && !self.shard.is_foreign(key) {
            self.fresh.note_removed(index, key);
        }
        self.put(database, key, (index, None), Due::default());
        // Nodes of the first release, whose logs have no time, do not have the table.
        if self.time > 0 {
            self.contents.removals.note_key(database, key, index);
            self.contents.departed.note(database, key, written);
        }
        self.tombstones.push((database, key.into(), index));
        self.revision = index;
        Some(old.item)
    }

    /// Replaces what a key holds by a version that is [`due`](HeldValue::due) then. Takes the old
    /// one out of the counts and the hash, and returns its deadline.
    fn put(&mut self, database: u8, key: &[u8], version: page::Version, due: Due) -> u64 {
        if is_hidden(database, key) {
            self.has_changed_users |= key == USERS;
            self.note_reserved(key);
        } else if self.store.notices.wants_changes() && !self.shard.is_foreign(key) {
            let notice = Notice::Changed { key: Bytes::copy_from_slice(key), author: self.author };
            self.notices.push((version.0, notice));
        }
        let share = |revision, old: HeldValue<'_>| share(database, key, revision, old);
        let replaced = self.contents.database(database).put(key, version, share);
        let (old_deadline, old_due) =
            replaced.share.as_ref().map_or((0, Due::default()), |old| (old.deadline, old.due));
        self.databases[usize::from(database)].deadlines.change(key, old_due, due);
        if let Some(old) = replaced.share {
            self.discount(database, key, &old);
        }
        if replaced.must_settle {
            self.settle(database, &self.contents.horizon());
        }
        old_deadline
    }

    /// Removes values that were replaced since the last publication and that no reader needs.
    fn settle(&mut self, database: u8, horizon: &Horizon) {
        self.contents
            .database(database)
            .settle(horizon, |value| self.garbage.retain(database, value, horizon));
    }

    /// Adds a version to the counts and the hash.
    fn count(&mut self, database: u8, key: &[u8], share: &Share) {
        self.shard.counter.iter_mut().for_each(|counter| counter.count(database, key, share, 1));
        let Totals { counts, hash, .. } = &mut self.databases[usize::from(database)];
        counts.keys += 1;
        counts.bytes += share.bytes;
        counts.record_bytes += share.memory_bytes;
        counts.ending += u64::from(share.deadline != 0);
        *hash = hash.wrapping_add(share.hash);
    }

    /// Takes a version that is not live any more out of the counts and the hash.
    fn discount(&mut self, database: u8, key: &[u8], share: &Share) {
        self.shard.counter.iter_mut().for_each(|counter| counter.count(database, key, share, -1));
        let Totals { counts, hash, .. } = &mut self.databases[usize::from(database)];
        counts.keys -= 1;
        counts.bytes -= share.bytes;
        counts.record_bytes -= share.memory_bytes;
        counts.ending -= u64::from(share.deadline != 0);
        *hash = hash.wrapping_sub(share.hash);
    }
}

impl StateMachine for KvMachine {
    type Output = Outcome;

    fn apply(&mut self, id: EntryId, command: Bytes) -> Outcome {
        self.apply_command(id.index, command)
    }

    /// To skip a command that another release knows would give this node another state than the
    /// others.
    fn try_apply(&mut self, id: EntryId, command: Bytes) -> io::Result<Outcome> {
        let ordinary = ORDINARY_BYTES + ORDINARY_FACTOR * command.len();
        let entry = self.ahead.decode(id, command).map_err(|error| {
            let advice = "A newer release wrote it. Start the node with that release: nothing is lost";
            io::Error::new(io::ErrorKind::Unsupported, format!("{error}. {advice}"))
        })?;
        if self.allocated >= MAX_UNPUBLISHED_BYTES.min(self.store.budget.share()) {
            self.publish(self.index);
            // The owner of the log may run on this worker, and has to send heartbeats.
            fiber_runtime::yield_now();
        }
        let before = self.allocated;
        let outcome = self.apply_entry(id.index, entry);
        self.replay_bytes += (self.allocated - before).saturating_sub(ordinary) as u64;
        Ok(outcome)
    }

    fn replay_bytes(&self) -> u64 {
        self.replay_bytes
    }

    fn look_ahead(&mut self, entries: &[raft_core::core::Entry]) {
        self.ahead.look(entries, &self.contents);
    }

    fn applied(&mut self, index: Index) {
        self.publish(index);
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        self.replay_bytes = 0;
        Box::new(self.frozen())
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        self.restore_from(source).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

impl FrozenState for Frozen {
    fn write_to(mut self: Box<Self>, sink: &mut dyn io::Write) -> io::Result<()> {
        self.is_last = true;
        self.write(sink)
    }
}

/// What a key holds, with its share in the state hash.
fn datum(database: u8, key: &[u8], item: Item, revision: u64) -> Datum {
    let datum = Datum { item, hash: None };
    Datum { hash: Some(hash_key(database, key, revision, HeldValue::of(&datum))), ..datum }
}

/// What a version of a key adds to the counts and the hash.
fn share(database: u8, key: &[u8], revision: u64, held: HeldValue<'_>) -> Share {
    let footprint = held.footprint();
    Share {
        bytes: counted_bytes(database, key, footprint.value_bytes),
        memory_bytes: footprint.bytes(database, key),
        deadline: held.deadline,
        due: Due { time: held.due(), has_ttl: footprint.has_ttl },
        hash: held.hash.unwrap_or_else(|| hash_key(database, key, revision, held)),
    }
}

/// The share of one key in the state hash.
fn hash_key(
    database: u8,
    key: &[u8],
    revision: u64,
    held @ HeldValue { deadline, .. }: HeldValue<'_>,
) -> u64 {
    let mut hash = xxh3_64_with_seed(held.value, xxh3_64_with_seed(key, revision));
    if let Some(kind) = held.kind {
        hash = xxh3_64_with_seed(&[kind as u8], hash ^ held.large().map_or(0, |large| large.sum()));
    }
    if database == 0 && deadline == 0 {
        // As in the first release, so that its nodes agree.
        return hash;
    }
    let mut place = [database; 9];
    place[1..].copy_from_slice(&deadline.to_be_bytes());
    xxh3_64_with_seed(&place, hash)
}
