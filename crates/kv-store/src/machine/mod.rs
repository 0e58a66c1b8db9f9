//! The state machine: applies effects in log order, keeps the counts and the hash, and removes what
//! is superseded. It reads no clock, draws no random number and iterates no hash map, so equal logs
//! give equal states.
//!
//! ```text
//!   log ──► entries ──► change_sets ──► writes, flush, expiry ──► publication ──► garbage, sweeps
//! ```

// The steps of `KvMachine`.
mod alone;
mod change_sets;
mod entries;
mod expiry;
mod flush;
mod handover;
mod old_entries;
mod publication;
mod replay;
mod restore;
mod shard;
mod transients;
mod writes;

// Its parts, which do not know it.

mod counter;
mod garbage;
mod share;
mod snapshot;
mod sweeps;

#[cfg(test)]
pub mod tests;

pub use replay::{Replay, ReplayError, Tail};
pub use snapshot::{Frozen, SnapshotError};

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kv_protocol::command::codec::DecodeError;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{DatabaseCounts, Outcome};
use kv_protocol::slots::Phase;
use kv_values::budget::{Charge, Part};
use kv_values::clock::Clock;
use kv_values::tunable::Tunable;
use raft_core::core::{EntryId, Index, Run};
use raft_core::replica::{FrozenState, StateMachine};
use smallvec::SmallVec;

use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::capture::Captured;
use crate::keyspace::changes::Fresh;
use crate::keyspace::contents::Contents;
use crate::keyspace::database_set::DatabaseSet;
use crate::keyspace::reserved::READERS_SETTING;
use crate::keyspace::sessions::SessionTable;
use crate::keyspace::shared_changes::SharedDigests;
use crate::keyspace::{Hidden, Pin, Store};
use crate::pace::{self, Work};
use entries::Unstored;
use garbage::Garbage;
use shard::Shard;
use sweeps::Sweeps;

/// A state with at most this much memory stays readable while a snapshot is installed.
const MAX_KEPT_BYTES: Tunable = Tunable::new(16 << 20, &[0, 0, 16 << 20]);

/// The key-value state machine. Owns the state; readers share it through [`KvMachine::store`].
///
/// # Invariants
/// - Its state depends on the applied entries and on nothing else.
/// - At most one version of a key is neither superseded nor queued as garbage.
#[derive(Debug)]
pub struct KvMachine {
    store: Store,
    is_witness: bool,
    contents: Arc<Contents>,
    sessions: SessionTable,
    garbage: Garbage,
    /// Keys that were removed since the last publication, with their databases and the revisions.
    tombstones: Vec<garbage::Tombstone>,
    /// Bytes that entries have allocated since the last publication.
    allocated: usize,
    /// The part of `allocated` that the expiry of fields has taken.
    allocated_by_expiry: usize,
    /// What the budget counts for [`KvMachine::replaced_bytes`].
    replaced: Charge,
    /// What the budget counts for the usage of keys.
    usage: Charge,
    /// See [`StateMachine::replay_bytes`].
    replay_bytes: u64,
    index: u64,
    revision: u64,
    databases: Box<[Totals; DATABASES as usize]>,
    hidden: Hidden,
    /// The databases that have had a key. A publication looks at no others.
    used: DatabaseSet,
    /// See [`Summary::time`](crate::keyspace::Summary::time).
    time: u64,
    /// See [`Summary::ended_keys`](crate::keyspace::Summary::ended_keys).
    ended_keys: u64,
    /// What is left of databases that were emptied.
    sweeps: Sweeps,
    /// What watches will get.
    fresh: Fresh,
    /// The keys that were changed since the last publication.
    changed_keys: usize,
    /// Whether the cluster has readers of changes, as far as the last entry shows.
    has_readers: bool,
    /// What the clients of this node will get, each with its entry.
    apply_events: Vec<(u64, ApplyEvent)>,
    /// The connection of this node that has made the present entry, see `Effect::Author`.
    author: u64,
    /// The users may have changed since the last publication.
    has_changed_users: bool,
    shared: SharedDigests,
    /// An entry with effects was applied, so all members read the newest snapshots.
    has_effects: bool,
    unstored: Box<Unstored>,
    /// Set while this node exports slots, or has a Redis replica.
    captured: Option<Captured>,
    shard: Shard,
}

/// The writer's side of one database.
#[derive(Debug, Default)]
struct Totals {
    counts: DatabaseCounts,
    /// Sum of the hashes of its keys.
    hash: u64,
    /// The hash from which the next stale entries of the expiry index are sought.
    stale_cursor: u64,
    /// The hashes that may have [masked fields](kv_values::value::Collection::masked_fields).
    unpurged: BTreeSet<Bytes>,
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
        // An array would pass through the stack of a fiber.
        let databases: Box<[_]> = (0..DATABASES).map(|_| Totals::default()).collect();
        let databases = databases.try_into().expect("the databases were counted");
        let store = Store::new(Arc::clone(&contents), clock);
        KvMachine {
            replaced: store.budget.charge(Part::Replaced),
            usage: store.budget.charge(Part::Usage),
            store,
            is_witness: false,
            contents,
            sessions: SessionTable::default(),
            garbage: Garbage::default(),
            tombstones: Vec::new(),
            allocated: 0,
            allocated_by_expiry: 0,
            replay_bytes: 0,
            index: 0,
            revision: 0,
            databases,
            hidden: Hidden::default(),
            used: DatabaseSet::default(),
            time: 0,
            ended_keys: 0,
            sweeps: Sweeps::default(),
            fresh: Fresh::default(),
            changed_keys: 0,
            has_readers: false,
            apply_events: Vec::new(),
            author: 0,
            has_changed_users: false,
            shared: SharedDigests::default(),

            has_effects: false,
            unstored: Box::default(),
            captured: None,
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

    /// Makes the machine of a witness, whose store stays empty.
    pub fn witness() -> KvMachine {
        KvMachine { is_witness: true, ..KvMachine::new() }
    }

    /// Makes this state the one that its store shows, in place of another.
    fn take_over(&mut self) {
        self.load_routes();
        self.shard.handover.is_partial =
            self.shard.routes.as_ref().is_some_and(|it| it.own.moving(Phase::Frozen).is_some());
        self.note_source();
        self.note_settings();
        self.load_shared();
        self.complete_census();
        let store = &self.store;
        self.replaced = store.budget.charge(Part::Replaced);
        self.usage = store.budget.charge(Part::Usage);
        store.receipts.note_gap();
        store.replace(Arc::clone(&self.contents));
        store.changes().restart(self.shard.epoch(self.index));
        store.set_routes(&self.shard.routes);
        store.apply_events.shared_changes.fetch_add(1, Ordering::SeqCst);
        store.apply_events.relay.restart(self.index);
        store.apply_events.user_changes.fetch_add(1, Ordering::SeqCst);
        store.apply_events.publish(self.index, &mut vec![(self.index, ApplyEvent::Gap)]);
        self.has_readers =
            store.view().setting(READERS_SETTING).is_some_and(|until| until as u64 > self.time);
    }

    /// In a node, frees a large state before a snapshot replaces it, so that the two are never in
    /// memory together. If the snapshot cannot be loaded, the node stops.
    fn vacate(&mut self) {
        let is_in_node = self.store.clock.is_some();
        if is_in_node && self.store.view().memory_bytes() > MAX_KEPT_BYTES.get() as u64 {
            self.store.replace(Arc::new(self.contents.vacated()));
            self.store.capture.end_followers();
            *self = KvMachine { store: self.store.clone(), ..KvMachine::create(None) };
        }
    }

    /// The read side. Stays valid across restores.
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns the present state, which can be written out while entries are applied. It copies
    /// the sessions, and no key.
    pub fn frozen(&self) -> Frozen {
        assert!(self.unstored.is_empty(), "entries after {} are not stored", self.index);
        Frozen::new(
            Pin::at(&self.contents, self.index),
            self.summary(),
            self.contents.removals.all(),
            self.contents.sessions.all(),
            self.has_effects,
        )
    }
}

impl StateMachine for KvMachine {
    type Output = Outcome;

    fn is_witness(&self) -> bool {
        self.is_witness
    }

    fn apply(&mut self, id: EntryId, command: Bytes) -> Outcome {
        self.apply_command(id.index, command)
    }

    fn try_apply(&mut self, id: EntryId, command: Bytes) -> io::Result<Outcome> {
        let mut outcome = SmallVec::<Outcome, 1>::new();
        self.apply_run(&entries::alone(id, command), &mut outcome)?;
        Ok(outcome.remove(0))
    }

    /// To skip a command that another release knows would give this node another state than the
    /// others.
    fn apply_run(&mut self, commands: &Run, results: &mut impl Extend<Outcome>) -> io::Result<()> {
        pace::take_time(Work::Apply(commands.first().index..commands.last().index + 1));
        self.take_run(commands, results).map_err(of_newer_release)
    }

    fn replay_bytes(&self) -> u64 {
        self.replay_bytes
    }

    fn rest_of_group(&self) -> usize {
        self.unstored.rest_of_set()
    }

    fn applied(&mut self, index: Index) {
        self.publish(index);
    }

    fn wants_history(&self) -> bool {
        self.has_readers
    }

    fn upkeep(&mut self) -> Option<Duration> {
        [self.free_leftovers(), self.refresh_deadlines()].into_iter().flatten().min()
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        self.store_entries();
        self.replay_bytes = 0;
        let frozen = Box::new(self.frozen());
        let contents = Arc::clone(&self.contents);
        let mark = contents.effort.mark(&frozen.summary());
        Box::new(move |sink: &mut dyn io::Write| {
            frozen.write_to(sink).map(|()| contents.effort.note_snapshot(mark))
        })
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        #[cfg(any(test, feature = "sim"))]
        let source = &mut pace::Paced::new(source);
        self.vacate();
        self.restore_from(source).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

impl FrozenState for Frozen {
    fn write_to(mut self: Box<Self>, sink: &mut dyn io::Write) -> io::Result<()> {
        self.is_last = true;
        #[cfg(any(test, feature = "sim"))]
        let sink = &mut pace::Paced::new(sink);
        self.write(sink)
    }
}

#[cold]
fn of_newer_release(error: DecodeError) -> io::Error {
    let advice = "A newer release wrote it. Start the node with that release: nothing is lost";
    io::Error::new(io::ErrorKind::Unsupported, format!("{error}. {advice}"))
}
