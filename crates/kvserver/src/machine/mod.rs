//! The state machine: applies effects in log order, keeps the counts and the hash, and removes what
//! is superseded. It reads no clock, draws no random number and iterates no hash map, so equal logs
//! give equal states.
//!
//! Keys end by the clock of the log: an entry may carry the leader's time, and from then on the
//! keys whose deadline it has reached do not exist. They are removed later, some with each such
//! entry. Only an entry of its own kind sets that clock back, and only when all of them are gone.

mod ahead;

mod garbage;

mod old_entries;

mod snapshot;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use raft_core::core::{EntryId, Index};
use raft_core::replica::{FrozenState, StateMachine};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::command::effect::{Effect, Effects};
use crate::command::program::{Body, DATABASES, Entry};
use crate::command::write::MAX_VALUE_BYTES;
use crate::command::{CommandError, DatabaseCounts, Outcome, Session};
use crate::keyspace::changes::Fresh;
use crate::keyspace::contents::{Contents, Datum, Item, Pin, Store, Summary, Value};
use crate::keyspace::database::{Load, Share};
use crate::keyspace::deadlines::{Deadlines, Ending};
use crate::keyspace::draft::{Changes, Counts, Draft};
use crate::keyspace::notices::Notice;
use crate::keyspace::page::{self, HeldValue};
use crate::keyspace::pins::Horizon;
use crate::keyspace::sessions::SessionTable;
use crate::keyspace::{hashes, is_hidden};
use ahead::Ahead;
use garbage::{Garbage, Version};
pub use snapshot::{Frozen, SnapshotError};
use snapshot::{SnapshotReader, StoredKey};

/// Versions removed per published batch beyond four for each one the batch superseded: the queue
/// shrinks faster than it grows, and no batch pays for a long pin all at once.
const COMPACTION_STEP: usize = 256;

/// Keys that one entry removes because they have ended. Part of the state machine: equal on every
/// node.
const EXPIRY_STEP: usize = 256;

/// Other fibers of the worker get their turn after an entry has changed so many keys.
const TURN_KEYS: usize = 4096;

/// Versions of keys that are looked at after each batch when a database was emptied.
const SWEEP_STEP: usize = 1024;

/// Replaced values stay in memory until the next publication. Past so many bytes of them, it comes
/// before the end of the batch: a thousand short appends may each replace a large value.
const MAX_REPLACED_BYTES: u64 = 16 << 20;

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
    /// Bytes of the keys and values that were replaced or removed since the last publication.
    replaced_bytes: u64,
    index: u64,
    revision: u64,
    databases: [Totals; DATABASES as usize],
    /// See [`Summary::time`].
    time: u64,
    /// See [`Summary::ended_keys`].
    ended_keys: u64,
    /// What is left of databases that were emptied.
    sweeps: VecDeque<Sweep>,
    /// What watches will be told.
    fresh: Fresh,
    /// What the clients of this node will be told, each with its entry.
    notices: Vec<(u64, Notice)>,
    ahead: Ahead,
}

/// The writer's side of one database.
#[derive(Debug, Default)]
struct Totals {
    counts: DatabaseCounts,
    /// Sum of the hashes of its keys.
    hash: u64,
    collections: u64,
    /// Each key under its [first deadline](HeldValue::due).
    deadlines: Deadlines,
}

/// A database that was emptied: its former keys are removed from memory step by step.
#[derive(Debug)]
struct Sweep {
    database: u8,
    /// The revision that has emptied it.
    before: u64,
    /// The hash to go on from; `None` at the end.
    next: Option<u64>,
    /// `None` when their memory is free.
    deadlines: Option<Deadlines>,
}

impl Default for KvMachine {
    fn default() -> KvMachine {
        KvMachine::new()
    }
}

impl KvMachine {
    /// An empty state.
    pub fn new() -> KvMachine {
        let contents = Arc::new(Contents::new());
        KvMachine {
            store: Store::new(Arc::clone(&contents)),
            contents,
            sessions: SessionTable::default(),
            garbage: Garbage::default(),
            tombstones: Vec::new(),
            replaced_bytes: 0,
            index: 0,
            revision: 0,
            databases: Default::default(),
            time: 0,
            ended_keys: 0,
            sweeps: VecDeque::new(),
            fresh: Fresh::default(),
            notices: Vec::new(),
            ahead: Ahead::default(),
        }
    }

    /// An empty state behind `store`: all clones of it read this state from now on.
    pub(crate) fn behind(store: Store) -> KvMachine {
        let machine = KvMachine::new();
        store.replace(Arc::clone(&machine.contents));
        store.changes().restart(0);
        store.notices.publish(0, &mut vec![(0, Notice::Gap)]);
        KvMachine { store, ..machine }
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
        #[cfg(test)]
        if self.contents.skips_entry.swap(false, std::sync::atomic::Ordering::Relaxed) {
            return Outcome::Done { revision: index };
        }
        let Some(time) = time else { return self.apply_body(index, body) };
        // 0 stands for a log without a clock.
        let time = time.max(1);
        let may_go_back = || matches!(body, Body::SetBack) && !self.has_ended_keys();
        if time > self.time || (time < self.time && may_go_back()) {
            self.set_time(index, time);
        }
        let outcome = self.apply_body(index, body);
        self.remove_ended(index);
        outcome
    }

    fn apply_body(&mut self, index: u64, body: Body) -> Outcome {
        match body {
            Body::Effects(effects) => self.apply_effects(index, effects),
            Body::SetBack => {}
            Body::Command(command) => return self.write(index, command, MAX_VALUE_BYTES),
            Body::Bounded { value_bytes, command } => return self.write(index, command, value_bytes),
            Body::Programs(batch) => return self.run(index, &batch),
        }
        Outcome::Done { revision: index }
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
        let mut draft = Draft::for_entry(&self.contents, &COUNTS, index, self.time);
        effects.into_iter().for_each(|effect| draft.apply(effect));
        let changes = draft.replace_changes(Changes::default());
        self.commit(index, changes, true);
    }

    /// Stores the changes of an entry. Old entries do not note the keys that [may
    /// vanish](KvMachine::may_vanish).
    fn commit(&mut self, index: u64, mut changes: Changes, notes_vanishing: bool) {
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
        if let Some((session, outcome)) = changes.remembered.map(|boxed| *boxed) {
            self.remember(index, session, outcome);
        }
        self.notices.extend(changes.notices.into_iter().map(|notice| (index, notice)));
    }

    fn store_key(&mut self, index: u64, database: u8, key: &[u8], item: Option<Item>, notes_vanishing: bool) {
        if notes_vanishing && self.may_vanish(database, key, item.as_ref()) {
            self.contents.removals.note_key(database, key, index);
        }
        if let Some(ended) = self.expired(database, key).filter(|_| self.store.notices.is_wanted()) {
            self.note_expiry(index, database, key, &ended);
        }
        match item {
            Some(item) => self.set(index, database, key, item),
            None => drop(self.unset(index, database, key)),
        }
    }

    fn remember(&mut self, index: u64, session: Session, outcome: Outcome) {
        self.sessions.remember(&self.contents, session, index, outcome, &mut |old| {
            self.garbage.push(index, Version::Session(old.client_id, old.revision));
        });
    }

    /// Whether a key that is about to hold `item` may be gone before a removal is noted for it: the
    /// entry has set and removed it, or it gets its first deadline. A key that has expired is
    /// removed only later.
    fn may_vanish(&self, database: u8, key: &[u8], item: Option<&Item>) -> bool {
        let Some(item) = item else { return true };
        let is_noted = |(_, old): (u64, Datum)| old.item.deadline > self.time;
        (item.deadline != 0 || item.value.next_expiry() != 0)
            && !self.contents.database(database).get(key, u64::MAX).is_some_and(is_noted)
    }

    /// Whether keys have ended and wait to be removed.
    fn has_ended_keys(&self) -> bool {
        self.databases.iter().any(|totals| totals.deadlines.first() <= self.time)
    }

    fn set_time(&mut self, index: u64, time: u64) {
        if let Some((revision, _)) = self.contents.clock.insert(0, index, Some(time)) {
            self.garbage.push(index, Version::Time(revision));
        }
        self.time = time;
    }

    /// Removes some of the keys that have ended. None of them was set by this entry: such a
    /// deadline is in the future.
    fn remove_ended(&mut self, index: u64) {
        let mut left = EXPIRY_STEP;
        for database in 0..DATABASES {
            while left > 0
                && let Some(key) = self.databases[usize::from(database)].deadlines.reached(self.time)
            {
                let item = self.expired(database, &key).expect("a deadline has its key");
                match self.note_expiry(index, database, &key, &item) {
                    Some(rest) => self.set(index, database, &key, rest),
                    None => drop(self.unset(index, database, &key)),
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
    fn note_expiry(&mut self, index: u64, database: u8, key: &[u8], item: &Item) -> Option<Item> {
        let (rest, has_fields) = (item.clone().at(self.time), !item.has_ended(self.time));
        if self.store.notices.is_wanted() {
            let key = Bytes::copy_from_slice(key);
            self.notices
                .push((index, Notice::Expired { database, key, has_fields, is_gone: rest.is_none() }));
        }
        rest
    }

    /// Removes all keys of a database, in constant time.
    fn empty(&mut self, index: u64, database: u8) {
        if self.store.notices.wants_changes() && !matches!(self.notices.last(), Some((_, Notice::Flushed))) {
            self.notices.push((index, Notice::Flushed));
        }
        let totals = &mut self.databases[usize::from(database)];
        if totals.counts.keys == 0 {
            return;
        }
        let Totals { counts, deadlines, .. } = std::mem::take(totals);
        self.replaced_bytes += counts.bytes;
        if database == 0 {
            // Naming each key would take longer the more of them are still in memory.
            self.fresh.note_all_removed(index);
        }
        if self.time > 0 {
            self.contents.removals.note_all(database, index);
        }
        self.contents.empty(database, index);
        let (next, deadlines) = (Some(0), Some(deadlines));
        self.sweeps.push_back(Sweep { database, before: index, next, deadlines });
        self.revision = index;
    }

    /// Removes some of what emptied databases have left in memory. `horizon` is the oldest revision
    /// that can be read.
    fn sweep(&mut self, horizon: u64) {
        let Some(sweep) = self.sweeps.front_mut().filter(|sweep| sweep.before <= horizon) else { return };
        sweep.deadlines.take_if(|deadlines| !deadlines.discard(SWEEP_STEP));
        if let Some(from) = sweep.next {
            sweep.next = self.contents.database(sweep.database).sweep(from, sweep.before, SWEEP_STEP);
        }
        if sweep.next.is_none() && sweep.deadlines.is_none() {
            self.sweeps.pop_front();
        }
    }

    /// Shows readers everything applied so far; `index` is the last applied entry, whatever
    /// its kind. Then removes some of the versions that no reader can see any more.
    pub fn publish(&mut self, index: u64) {
        self.index = self.index.max(index);
        self.replaced_bytes = 0;
        self.contents.publish(self.summary());
        self.store.changes().publish(self.index, &mut self.fresh);
        self.store.notices.publish(self.index, &mut self.notices);
        let horizon = self.contents.advance_horizon();
        (0..DATABASES).for_each(|database| self.settle(database, &horizon));
        let horizon = horizon.revision;
        // Behind the versions that they hide.
        for (database, key, revision) in std::mem::take(&mut self.tombstones) {
            self.garbage.push(revision, Version::Tombstone(database, key, revision));
        }
        self.sweep(horizon);
        self.contents.note_sweep(self.sweeps.front().map(|sweep| sweep.before));
        for _ in 0..COMPACTION_STEP + 4 * self.garbage.take_added() {
            match self.garbage.pop(horizon) {
                Some(Version::Datum(database, key, revision)) => {
                    self.contents.database(database).remove(&key, revision);
                }
                Some(Version::Tombstone(database, key, revision)) => {
                    self.contents.database(database).remove_tombstone(&key, revision);
                }
                Some(Version::Time(revision)) => self.contents.clock.remove(0, revision),
                Some(Version::Session(client_id, revision)) => {
                    self.contents.sessions.remove(client_id, revision);
                }
                None => break,
            }
        }
    }

    /// The counts after the last applied entry.
    pub fn summary(&self) -> Summary {
        let databases = self.counts();
        let versions: usize =
            (0..DATABASES).map(|database| self.contents.database(database).versions()).sum();
        let deadlines = self.databases.iter().map(|totals| &totals.deadlines);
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
            next_deadline: deadlines.map(|all| all.after(self.time)).min().unwrap_or(u64::MAX),
            has_ended: self.has_ended_keys(),
            ended_keys: self.ended_keys,
            is_sweeping: !self.sweeps.is_empty(),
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
        std::array::from_fn(|database| self.databases[database].counts)
    }

    /// The state as it is now, in constant time; it can be written out while entries are applied.
    pub fn frozen(&self) -> Frozen {
        let has_collections = self.databases.iter().any(|totals| totals.collections > 0);
        Frozen::new(
            Pin::at(&self.contents, self.index),
            self.summary(),
            self.contents.removals.all(),
            has_collections,
        )
    }

    /// Replaces the state by what [`Frozen::write`] wrote. Readers see the old state or the new
    /// one.
    ///
    /// # Errors
    /// The snapshot cannot be read or is damaged. The state is then what it was.
    pub fn restore_from(&mut self, source: &mut dyn std::io::Read) -> Result<(), SnapshotError> {
        let mut reader = SnapshotReader::open(source)?;
        let mut fresh = KvMachine::new();
        fresh.index = reader.header().applied_index;
        fresh.revision = reader.header().revision;
        if reader.header().time > 0 {
            fresh.contents.clock.insert(0, fresh.index, Some(reader.header().time));
            fresh.time = reader.header().time;
        }
        let mut loads: Vec<(u8, Load, Ending)> = Vec::new();
        while let Some(block) = reader.next_block(|stored| fresh.load(stored, &mut loads))? {
            fresh.contents.removals.restore(&block.removals);
            for (client_id, record) in block.sessions {
                if !fresh.sessions.restore(client_id, &record) {
                    return Err(reader.damaged(format!("entry {} used two sessions", record.used)));
                }
                fresh.contents.sessions.insert(client_id, record.used, Some(record));
            }
        }
        for (database, load, ending) in loads {
            fresh.contents.database(database).fill(load);
            fresh.databases[usize::from(database)].deadlines.insert_all(ending);
        }
        reader.verify(fresh.summary())?;
        fresh.contents.publish(fresh.summary());
        self.store.replace(Arc::clone(&fresh.contents));
        self.store.changes().restart(fresh.index);
        self.store.notices.publish(fresh.index, &mut vec![(fresh.index, Notice::Gap)]);
        fresh.store = self.store.clone();
        *self = fresh;
        Ok(())
    }

    /// Counts a key of a snapshot, and adds it to the load of its database.
    fn load(&mut self, stored: StoredKey<'_>, loads: &mut Vec<(u8, Load, Ending)>) {
        let StoredKey { database, key, revision, string } = stored;
        if loads.last().is_none_or(|(last, ..)| *last != database) {
            loads.push((database, Load::new(), Ending::default()));
        }
        let (_, load, ending) = loads.last_mut().expect("there is one for each database");
        let share = share(database, key, revision, string);
        if share.due != 0 {
            ending.push(share.due, key);
            if ending.is_full() {
                self.databases[usize::from(database)].deadlines.insert_all(std::mem::take(ending));
            }
        }
        self.count(database, &share);
        load.push(key, revision, string, share.hash);
    }

    /// Sets a key. An entry sets a key at most once.
    fn set(&mut self, index: u64, database: u8, key: &[u8], item: Item) {
        if database == 0 {
            if self.expired(0, key).is_some_and(|old| old.has_ended(self.time)) {
                self.fresh.note_removed(index, key);
            }
            self.fresh.note_set(index, key, &item);
        }
        self.insert(database, key, index, item);
        self.revision = index;
    }

    /// Removes a key and gives its value, if it was there and had not ended.
    fn unset(&mut self, index: u64, database: u8, key: &[u8]) -> Option<Bytes> {
        let (_, old) = self.contents.database(database).get(key, u64::MAX)?;
        if database == 0 {
            self.fresh.note_removed(index, key);
        }
        self.put(database, key, (index, None));
        // Nodes of the first release, whose logs have no time, do not have the table.
        if self.time > 0 {
            self.contents.removals.note_key(database, key, index);
        }
        self.tombstones.push((database, key.into(), index));
        self.revision = index;
        if old.item.has_ended(self.time) { None } else { old.item.value.into_string() }
    }

    /// Adds a value to the state, the counts and the hash.
    fn insert(&mut self, database: u8, key: &[u8], revision: u64, item: Item) {
        let datum = datum(database, key, item, revision);
        let added = share(database, key, revision, HeldValue::of(&datum));
        // First, because the value before may have the same deadline.
        self.put(database, key, (revision, Some(datum)));
        self.count(database, &added);
        if added.due != 0 {
            self.databases[usize::from(database)].deadlines.insert(added.due, key);
        }
    }

    /// Replaces what a key holds, and takes that out of the counts and the hash.
    fn put(&mut self, database: u8, key: &[u8], version: page::Version) {
        if self.store.notices.wants_changes() && !is_hidden(database, key) {
            self.notices.push((version.0, Notice::Changed(Bytes::copy_from_slice(key))));
        }
        let share = |revision, old: HeldValue<'_>| share(database, key, revision, old);
        let replaced = self.contents.database(database).put(key, version, share);
        self.discount(database, key, replaced.share);
        if replaced.must_settle {
            self.settle(database, &self.contents.horizon());
        }
    }

    /// Removes values that were replaced since the last publication and that no reader needs.
    fn settle(&mut self, database: u8, horizon: &Horizon) {
        self.contents.database(database).settle(horizon, |key, revision, superseded_at| {
            self.garbage.push(superseded_at, Version::Datum(database, key, revision));
        });
    }

    /// Adds a version to the counts and the hash.
    fn count(&mut self, database: u8, share: &Share) {
        let Totals { counts, hash, collections, .. } = &mut self.databases[usize::from(database)];
        counts.keys += 1;
        counts.bytes += share.bytes;
        counts.ending += u64::from(share.deadline != 0);
        *collections += u64::from(share.is_collection);
        *hash = hash.wrapping_add(share.hash);
    }

    /// Takes a version that is not live any more out of the counts and the hash.
    fn discount(&mut self, database: u8, key: &[u8], share: Option<Share>) {
        let Some(share) = share else { return };
        let Totals { counts, hash, collections, deadlines } = &mut self.databases[usize::from(database)];
        counts.keys -= 1;
        counts.bytes -= share.bytes;
        counts.ending -= u64::from(share.deadline != 0);
        *collections -= u64::from(share.is_collection);
        // The versions of a collection share most of their memory.
        self.replaced_bytes += if share.is_collection { share.bytes.min(16 << 10) } else { share.bytes };
        if share.due != 0 {
            deadlines.remove(share.due, key);
        }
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
        let entry = self.ahead.decode(id, command).map_err(|error| {
            let advice = "A newer release wrote it. Start the node with that release: nothing is lost";
            io::Error::new(io::ErrorKind::Unsupported, format!("{error}. {advice}"))
        })?;
        if self.replaced_bytes >= MAX_REPLACED_BYTES {
            self.publish(self.index);
        }
        Ok(self.apply_entry(id.index, entry))
    }

    fn look_ahead(&mut self, entries: &[raft_core::core::Entry]) {
        self.ahead.look(entries, &self.contents);
    }

    fn applied(&mut self, index: Index) {
        self.publish(index);
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(self.frozen())
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        self.restore_from(source).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

impl FrozenState for Frozen {
    fn write_to(self: Box<Self>, sink: &mut dyn io::Write) -> io::Result<()> {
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
    Share {
        bytes: (key.len() + held.bytes()) as u64,
        deadline: held.deadline,
        due: held.due(),
        is_collection: held.kind.is_some(),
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
