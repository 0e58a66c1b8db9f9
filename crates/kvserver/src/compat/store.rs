//! The state machine, and the views from which any number of fibers read it.

// These types wrap those of `kv-store`, which are free to change.

use std::io;

use bytes::Bytes;
use kv_protocol::command::{KeyPage, Outcome, Read, ReadOutcome, ScanPage};
pub use kv_store::keyspace::{MAX_SESSION_BYTES, MAX_SESSIONS, Summary};
pub use kv_store::machine::SnapshotError;
use kv_store::{keyspace, machine};
use raft_core::core::{Entry, EntryId, Index, Run};
use raft_core::replica::{FrozenState, StateMachine};

/// The key-value state machine. Owns the state; readers share it through [`KvMachine::store`].
#[derive(Debug, Default)]
pub struct KvMachine(machine::KvMachine);

impl KvMachine {
    /// An empty state.
    pub fn new() -> KvMachine {
        KvMachine(machine::KvMachine::new())
    }

    /// The read side. Stays valid across restores.
    pub fn store(&self) -> Store {
        Store(self.0.store())
    }

    /// Applies the command of entry `index`. Readers see it after [`KvMachine::publish`].
    ///
    /// # Panics
    /// If `index` is not above every one before it.
    pub fn apply_command(&mut self, index: u64, command: Bytes) -> Outcome {
        self.0.apply_command(index, command)
    }

    /// Shows readers everything applied so far; `index` is the last applied entry, whatever
    /// its kind. Then removes some of the versions that no reader can see any more.
    pub fn publish(&mut self, index: u64) {
        self.0.publish(index);
    }

    /// The counts after the last applied entry.
    pub fn summary(&self) -> Summary {
        self.0.summary()
    }

    /// The state as it is now, in constant time; it can be written out while entries are applied.
    pub fn frozen(&self) -> Frozen {
        Frozen(self.0.frozen())
    }

    /// Replaces the state by what [`Frozen::write`] wrote. Readers see the
    /// old state or the new one.
    ///
    /// # Errors
    /// The snapshot cannot be read or is damaged. The state is then what it was.
    pub fn restore_from(&mut self, source: &mut dyn io::Read) -> Result<(), SnapshotError> {
        self.0.restore_from(source)
    }
}

/// A state at one moment, readable while the state machine goes on.
#[derive(Debug)]
pub struct Frozen(machine::Frozen);

impl Frozen {
    /// The counts at that moment.
    pub fn summary(&self) -> Summary {
        self.0.summary()
    }

    /// Writes the state out, a block at a time.
    ///
    /// # Errors
    /// Those of `sink`.
    pub fn write(&self, sink: &mut dyn io::Write) -> io::Result<()> {
        self.0.write(sink)
    }
}

/// The shared read side of the state machine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store(keyspace::Store);

impl Store {
    /// The state as it is now. It stays the same state, though not the same revision, until the
    /// state machine is restored from a snapshot; so take one per batch of reads and do not keep
    /// it.
    pub fn view(&self) -> View {
        View(self.0.view())
    }

    /// The counts of the published state.
    pub fn summary(&self) -> Summary {
        self.0.summary()
    }

    /// Answers one read at the published revision.
    pub fn read(&self, read: &Read) -> ReadOutcome {
        self.0.read(read)
    }

    /// Whether `pin` belongs to the current state: a snapshot from a leader replaces it.
    pub fn has(&self, pin: &Pin) -> bool {
        self.0.has(&pin.0)
    }
}

/// A state that is being read. Each read sees the newest published revision.
#[derive(Clone, Debug)]
pub struct View(keyspace::View);

impl View {
    /// The counts at the published revision.
    pub fn summary(&self) -> Summary {
        self.0.summary()
    }

    /// The value of a key. Takes no pin unless the writer's compaction overtakes it again and
    /// again.
    pub fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.0.get(key)
    }

    /// The users that clients have made, in a binary form.
    pub fn users(&self) -> Option<Bytes> {
        self.0.users()
    }

    /// Keeps the published revision readable, and all later ones, until the pin is dropped.
    pub fn pin(&self) -> Pin {
        Pin(self.0.pin())
    }

    /// A page of about `limit` keys in the order of their positions, from `position` on. A walk
    /// from 0 over all pages gives every key that exists all the time, whatever else changes and
    /// whichever replica gives each page.
    pub fn scan(&self, position: u64, limit: u32) -> KeyPage {
        self.0.scan(position, limit)
    }

    /// Answers one read; one that names several keys sees all of them at the same revision.
    pub fn read(&self, read: &Read) -> ReadOutcome {
        self.0.read(read)
    }
}

/// A revision that is kept readable. While it lives, versions it can see are not removed: drop it
/// soon.
#[derive(Debug)]
pub struct Pin(keyspace::Pin);

impl Pin {
    /// A pin of the same state at a later revision, which must have been published. Every revision
    /// since a pin of [`View::pin`] can be read. A collection may be older at one that was
    /// published only together with later ones.
    pub fn later(&self, revision: u64) -> Pin {
        Pin(self.0.later(revision))
    }

    /// The pinned revision.
    pub fn revision(&self) -> u64 {
        self.0.revision()
    }

    /// The value of a key at this revision.
    pub fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.0.get(key)
    }

    /// Answers one read at this revision; `None` for [`Read::Count`], which is known for the
    /// published revision only.
    pub fn read(&self, read: &Read) -> Option<ReadOutcome> {
        self.0.read(read)
    }

    /// A page of keys at this revision, see [`Read::Scan`].
    pub fn page(&self, after: Option<&Bytes>, prefix: &Bytes, limit: u32, values: bool) -> ScanPage {
        self.0.page(after, prefix, limit, values)
    }
}

#[deny(clippy::missing_trait_methods)]
impl StateMachine for KvMachine {
    type Output = Outcome;

    fn is_witness(&self) -> bool {
        false
    }

    fn durable_index(&self) -> Index {
        self.0.durable_index()
    }

    fn apply(&mut self, id: EntryId, command: Bytes) -> Outcome {
        self.0.apply(id, command)
    }

    fn try_apply(&mut self, id: EntryId, command: Bytes) -> io::Result<Outcome> {
        let outcome = self.0.try_apply(id, command);
        // `summary` and `frozen` may follow at once.
        self.0.store_entries();
        outcome
    }

    fn apply_run(&mut self, commands: &Run, results: &mut impl Extend<Outcome>) -> io::Result<()> {
        let result = self.0.apply_run(commands, results);
        self.0.store_entries();
        result
    }

    fn rest_of_group(&self) -> usize {
        self.0.rest_of_group()
    }

    fn look_ahead(&mut self, entries: &[Entry]) {
        self.0.look_ahead(entries);
    }

    fn applied(&mut self, index: Index) {
        self.0.applied(index);
    }

    fn replay_bytes(&self) -> u64 {
        self.0.replay_bytes()
    }

    fn upkeep(&mut self) -> Option<std::time::Duration> {
        self.0.upkeep()
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        self.0.freeze()
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        self.0.restore(source)
    }
}

impl FrozenState for Frozen {
    fn write_to(self: Box<Self>, sink: &mut dyn io::Write) -> io::Result<()> {
        Box::new(self.0).write_to(sink)
    }
}

// The released type has it. The inner pin does the work.
impl Drop for Pin {
    fn drop(&mut self) {}
}
