//! `WriteBatch` shows the keys as commands see them: a state of the store, and the changes of the
//! entry that is being made.
//!
//! ```text
//!   leader      command ──► WriteBatch::apply(effect) ──► Pending
//!                                   └──► bytes of the entry ──► log
//!   follower    entry ────► WriteBatch::apply(effect) ──► Pending
//! ```
//!
//! A command changes data only through [`WriteBatch::apply`], and so does the state machine. A read
//! gets a write batch of a past revision, and makes no changes.

mod details;
mod effects;
mod expiry;
mod held;
mod listing;
mod lookup;
mod memory;
mod meter;
mod slots;
mod source;
mod usage;
mod values;
pub(crate) mod watch;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv_protocol::command::effect::{self, Effect};
use kv_protocol::command::program::Rules;
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use kv_protocol::command::{CommandError, DatabaseCounts};
use kv_protocol::slots::{Ownership, Permit};
use kv_values::contain::Container;

use super::change_set::ChangeSet;
use super::contents::Contents;
use super::pending::{Growth, Pending};
use super::pin::Pin;
use super::reserved::is_hidden;
use super::stamp::{ScriptStamp, Stamping};
use super::store::Stopwatch;
use super::subscriber_counts::SubscriberCounts;
use super::summary::{Counts, Summary};
use super::usage::Tick;

pub(crate) use expiry::EXPIRY_STEP;
pub(crate) use meter::{CHANGE_WORK, ELEMENT_WORK, KEY_WORK};
pub use meter::{MAX_REPLY_BYTES, MAX_WORK};

/// A view of the keys through which a command reads and changes them.
pub struct WriteBatch<'a> {
    contents: &'a Contents,
    /// The revision of the store that the batch reads. It is `u64::MAX` in the state machine.
    revision: u64,
    /// The counts of the store at `revision`.
    counts: &'a Counts,
    /// The index of the entry that is being made, or `revision` for a read.
    index: u64,
    /// The time for expiry: a key whose deadline is not after this time does not exist.
    time: u64,
    /// The clock of the leader. It may be ahead of `time`.
    now: u64,
    /// The time of the log before this entry.
    logged_time: u64,
    database: u8,
    /// The changes that are not applied yet. A read has `None`.
    pending: Option<&'a mut Pending>,
    /// The time in the header of the entry; 0 if it has none.
    entry_time: u64,
    /// Whether the entry is [detailed](kv_protocol::command::effect).
    is_detailed: bool,
    /// Set while commands are timed.
    pub stopwatch: Option<Arc<dyn Stopwatch>>,
    first_key: lookup::FirstKey,
    pub(crate) container: Container,
    bounds: Bounds,
    role: Role<'a>,
    /// See [`WriteBatch::tick`].
    tick: Option<Tick>,
    /// Changed keys for `SCAN`, from its first use on.
    by_position: RefCell<Option<listing::ByPosition>>,
    meter: meter::Meter,
    turns: meter::Turns,
    held: held::Held<'a>,
    /// See [`WriteBatch::needs_time`].
    needs_time: Cell<bool>,
    /// See [`WriteBatch::has_looked_up`].
    has_looked_up: Cell<bool>,
    /// See [`WriteBatch::take_clock_use`].
    has_read_clock: Cell<bool>,
    /// The slots that this shard owns. The state machine has `None`, because it applies what the
    /// leader has already checked.
    ownership: Option<Arc<Ownership>>,
    following: source::Following,
    /// Whether this entry may have changed `ownership` or `following`.
    has_changed_records: bool,
    permit: Option<Arc<Permit>>,
    /// See [`WriteBatch::last_slot`].
    last_slot: Cell<Option<u16>>,
    /// The stamping of a read. A write uses the one in [`Pending`].
    stamping: Stamping,
}

/// The limits of a node for one command, transaction or script.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub effect_bytes: usize,
    /// The limit for the reply to a read with several values.
    pub reply_bytes: usize,
    /// `max_memory`; 0 is no limit.
    pub memory_bytes: u64,
    /// The memory that the node's container leaves for the data and the changes of one entry.
    pub container_bytes: u64,
    /// The number of databases that a command can name.
    pub databases: u8,
}

impl Bounds {
    /// The widest limits, which are the same on every node.
    pub const WIDEST: Bounds = Bounds {
        key_bytes: MAX_KEY_BYTES,
        value_bytes: MAX_VALUE_BYTES,
        effect_bytes: usize::MAX,
        reply_bytes: 2 * MAX_REPLY_BYTES,
        memory_bytes: 0,
        container_bytes: u64::MAX,
        databases: kv_protocol::command::program::DATABASES,
    };
}

/// What a write batch is used for.
enum Role<'a> {
    /// A read, or the effects of a committed entry.
    Plain,
    /// The commands in an entry of an older release.
    OldEntry(Rules),
    /// The commands that become new entries.
    Executor(Writer<'a>),
}

impl<'a> Role<'a> {
    fn writer(&self) -> Option<&Writer<'a>> {
        if let Role::Executor(writer) = self { Some(writer) } else { None }
    }

    fn writer_mut(&mut self) -> Option<&mut Writer<'a>> {
        if let Role::Executor(writer) = self { Some(writer) } else { None }
    }

    fn is_executor(&self) -> bool {
        matches!(self, Role::Executor(_))
    }
}

/// The executor's side of a write batch.
struct Writer<'a> {
    subscriber_counts: Option<&'a mut SubscriberCounts>,
    /// The bytes of the entry so far.
    entry: &'a mut Vec<u8>,
    /// The offset in `entry` at which the effects begin.
    start: usize,
    /// The bytes of memory that the store takes.
    stored_bytes: i64,
    /// What the entry adds to the memory of the store. Counted only with a limit on memory.
    growth: Growth,
    /// See [`WriteBatch::adds_data`].
    adds_data: bool,
    /// See [`WriteBatch::claim_revision`].
    is_claimed: bool,
    details: details::Details,
    expiries: expiry::Expiries,
}

impl<'a> WriteBatch<'a> {
    #[inline]
    fn new(
        contents: &'a Contents,
        revision: u64,
        counts: &'a Counts,
        index: u64,
        time: u64,
    ) -> WriteBatch<'a> {
        WriteBatch {
            contents,
            revision,
            counts,
            index,
            time,
            now: time,
            logged_time: time,
            database: 0,
            pending: None,
            entry_time: 0,
            is_detailed: false,
            stopwatch: None,
            first_key: lookup::FirstKey::default(),
            container: Container::default(),
            bounds: Bounds::WIDEST,
            role: Role::Plain,
            tick: None,
            by_position: RefCell::new(None),
            meter: meter::Meter::default(),
            turns: meter::Turns::default(),
            held: held::Held::default(),
            needs_time: Cell::new(false),
            has_looked_up: Cell::new(false),
            has_read_clock: Cell::new(false),
            ownership: None,
            following: source::Following::No,
            has_changed_records: false,
            permit: None,
            last_slot: Cell::new(None),
            stamping: Stamping::default(),
        }
    }

    /// Returns a write batch on the newest state, for the effects of entry `index`.
    pub(crate) fn for_entry(
        contents: &'a Contents,
        counts: &'a Counts,
        index: u64,
        time: u64,
    ) -> WriteBatch<'a> {
        WriteBatch::new(contents, u64::MAX, counts, index, time)
    }

    /// Lets the write batch make changes, which it records in `pending`.
    #[inline]
    pub(crate) fn set_pending(&mut self, pending: &'a mut Pending) {
        self.pending = Some(pending);
    }

    /// Begins committed entry `index`, which has `entry_time` in its header, or 0.
    #[inline(always)]
    pub(crate) fn begin_committed(&mut self, index: u64, entry_time: u64, is_detailed: bool) {
        self.is_detailed = is_detailed;
        self.index = index;
        self.time = self.time.max(entry_time);
        self.now = self.time;
        self.logged_time = self.time;
        self.entry_time = entry_time;
        self.pending_mut().begin(index);
    }

    /// Lets the write batch execute the commands in an entry of an older release.
    pub(crate) fn with_old_rules(self, rules: Rules, value_bytes: usize) -> WriteBatch<'a> {
        let bounds = Bounds { value_bytes: value_bytes.min(MAX_VALUE_BYTES), ..self.bounds };
        WriteBatch { role: Role::OldEntry(rules), bounds, ..self }
    }

    /// A pinned state with its summary, for reads at a leader whose clock shows `now`.
    #[inline]
    pub fn for_reads(pin: &'a Pin, summary: &'a Summary, now: u64, bounds: Bounds) -> WriteBatch<'a> {
        let mut write_batch =
            WriteBatch::new(&pin.contents, pin.revision(), &summary.databases, pin.revision(), summary.time);
        write_batch.now = now.max(summary.time);
        write_batch.bounds = bounds;
        if pin.contents.is_shard.load(Ordering::Relaxed) {
            write_batch.load_ownership();
        }
        write_batch.load_source();
        write_batch
    }

    /// Turns a write batch for reads into the executor's: it sees `pending`, too, and writes
    /// entries to `entry`. The last pending entry leaves the log at `logged_time`.
    pub fn for_writes(
        self,
        pending: &'a mut Pending,
        entry: &'a mut Vec<u8>,
        logged_time: u64,
    ) -> WriteBatch<'a> {
        let counted_at = pending.applied();
        pending.advance(self.revision);
        let writer = Writer {
            subscriber_counts: None,
            entry,
            start: 0,
            stored_bytes: self.counts.iter().map(DatabaseCounts::memory_bytes).sum::<u64>().cast_signed(),
            growth: Growth::new(),
            adds_data: false,
            is_claimed: false,
            details: details::Details::default(),
            expiries: expiry::Expiries::default(),
        };
        let time = self.now.max(logged_time);
        let mut write_batch = WriteBatch {
            time,
            now: time,
            logged_time,
            pending: Some(pending),
            role: Role::Executor(writer),
            ..self
        };
        write_batch.recount_expiries(counted_at);
        write_batch.load_ownership();
        write_batch.load_source();
        if write_batch.has_source() {
            write_batch.time = logged_time;
        }
        write_batch
    }

    /// Lets the executor's commands see the subscribers, and publish notifications.
    pub fn with_subscriber_counts(mut self, subscriber_counts: &'a mut SubscriberCounts) -> WriteBatch<'a> {
        self.role.writer_mut().expect("only the executor has them").subscriber_counts =
            Some(subscriber_counts);
        self
    }

    pub(crate) fn subscriber_counts(&self) -> Option<&SubscriberCounts> {
        self.role.writer()?.subscriber_counts.as_deref()
    }

    pub fn subscriber_counts_mut(&mut self) -> Option<&mut SubscriberCounts> {
        self.role.writer_mut()?.subscriber_counts.as_deref_mut()
    }

    /// Whether any keyspace notifications are on.
    #[inline]
    pub(crate) fn notifies_any(&self) -> bool {
        self.subscriber_counts().is_some_and(|subscriber_counts| subscriber_counts.events.0 != 0)
    }

    /// Whether keyspace notifications of the class with this letter are on.
    #[inline]
    pub fn notifies(&self, class: u8) -> bool {
        self.subscriber_counts().is_some_and(|subscriber_counts| subscriber_counts.events.has(class))
    }

    /// Publishes a keyspace notification, if its class is on.
    #[inline]
    pub fn notify(&mut self, class: u8, event: &'static str, key: &[u8]) {
        if self.notifies(class) {
            self.publish(class, event, key);
        }
    }

    #[cold]
    fn publish(&mut self, class: u8, event: &'static str, key: &[u8]) {
        if let Some(subscriber_counts) = self.subscriber_counts()
            && !is_hidden(self.database, key)
        {
            let messages =
                subscriber_counts.events.messages(class, event, self.database, &Bytes::copy_from_slice(key));
            messages.into_iter().for_each(|message| self.apply(Effect::Message(message)));
        }
    }

    /// See [`Stamping::get`].
    #[inline]
    pub(crate) fn script_stamp(&self) -> Option<ScriptStamp> {
        self.pending().map_or(&self.stamping, |pending| &pending.stamping).get()
    }

    /// The counts without the changes that are not applied yet.
    pub(crate) fn stored_counts(&self) -> &'a Counts {
        self.counts
    }

    /// Makes room for `entries` further entries, with `bytes` of keys and values.
    pub fn reserve(&mut self, entries: usize, bytes: usize) {
        self.pending_mut().reserve(entries, bytes);
    }

    /// Begins entry `index`, in place of one that was not [sealed](WriteBatch::seal).
    #[inline(always)]
    pub fn begin(&mut self, index: u64) {
        /// At least one in this number of entries carries the time, because such an entry also
        /// removes some expired keys.
        const ENTRIES_PER_TIME: u64 = 128;
        assert!(index > self.revision, "entry {index} begins on revision {}", self.revision);
        let has_time =
            self.time > self.logged_time || index.is_multiple_of(ENTRIES_PER_TIME) || self.is_detailed;
        self.put_header(if has_time { self.time } else { 0 });
        self.index = index;
        self.pending_mut().begin(index);
        self.needs_time.set(false);
        self.has_looked_up.set(false);
        self.last_slot.set(None);
        self.drop_effects();
        self.restart_meter();
    }

    #[inline]
    fn put_header(&mut self, time: u64) {
        let writer = self.role.writer_mut().expect("only the executor makes entries");
        writer.entry.clear();
        match self.is_detailed {
            true => effect::put_detailed_header(writer.entry, time),
            false => effect::put_header(writer.entry, Some(time)),
        }
        writer.details.begin_entry();
        writer.start = writer.entry.len();
        self.entry_time = time;
    }

    /// Drops all changes of the entry.
    pub fn undo(&mut self) {
        if let Some(pending) = &mut self.pending {
            pending.undo();
        }
        self.drop_effects();
    }

    #[inline]
    fn drop_effects(&mut self) {
        if self.by_position.get_mut().is_some() {
            self.by_position.take();
        }
        if let Some(writer) = self.role.writer_mut() {
            writer.entry.truncate(writer.start);
            writer.growth.clear();
            writer.adds_data = false;
            writer.is_claimed = false;
            writer.details.begin_entry();
        }
        if self.has_changed_records {
            self.load_ownership();
            self.load_source();
        }
    }

    /// The entry so far. `None` if the log does not need it.
    #[inline(always)]
    pub fn entry(&self) -> Option<&[u8]> {
        let writer = self.role.writer()?;
        (writer.entry.len() > writer.start || writer.is_claimed || self.needs_time()).then_some(writer.entry)
    }

    /// Ends the entry, so that later entries see its changes. Returns about how many bytes it has
    /// allocated.
    #[inline(always)]
    pub fn seal(&mut self) -> usize {
        assert!(self.time >= self.logged_time, "time {} follows {}", self.time, self.logged_time);
        self.logged_time = self.time;
        let (bytes, growth) = match self.role.writer() {
            Some(writer) => (writer.entry.len(), &writer.growth[..]),
            None => (0, &[][..]),
        };
        self.pending.as_mut().expect("a read makes no entry").seal(
            self.entry_time,
            self.is_detailed,
            bytes,
            growth,
        )
    }

    /// Returns the changes of the entries that were sealed since the last call. Drops all others.
    pub fn close(&mut self) -> Option<Arc<ChangeSet>> {
        self.pending_mut().close()
    }

    #[inline]
    fn pending(&self) -> Option<&Pending> {
        self.pending.as_deref()
    }

    #[inline]
    fn pending_mut(&mut self) -> &mut Pending {
        self.pending.as_mut().expect("a read changes nothing")
    }

    /// Returns the revision of the state after this entry, which is then appended even without
    /// effects.
    pub fn claim_revision(&mut self) -> u64 {
        if let Some(writer) = self.role.writer_mut() {
            writer.is_claimed = true;
        }
        self.index
    }

    /// The revision of the state that a command without effects sees.
    pub fn seen_revision(&self) -> u64 {
        self.index - u64::from(self.role.is_executor())
    }

    /// Whether the entry does more than remove keys. A node with a full disk refuses such an entry.
    pub fn adds_data(&self) -> bool {
        self.role.writer().is_some_and(|writer| writer.adds_data)
    }

    /// Bytes of the effects so far, without the details.
    #[inline]
    pub fn effect_bytes(&self) -> usize {
        if let Role::Executor(writer) = &self.role {
            writer.entry.len() - writer.start - writer.details.bytes
        } else {
            0
        }
    }

    /// Whether the write batch belongs to an entry of an older release, whose commands every node
    /// executes. Commands do not call this: those that differ have rows in `legacy/commands.rs`.
    pub(crate) fn is_old(&self) -> bool {
        matches!(self.role, Role::OldEntry(_))
    }

    /// Whether the log must get the leader's time before the replies are sent. That is the case if
    /// a command has met a key that has expired by the leader's clock but not by the log's time. It
    /// is also the case if a command watches a key while the log has no time at all.
    pub fn needs_time(&self) -> bool {
        self.needs_time.get() && !self.has_source()
    }

    /// Makes the entry carry the leader's time, so that it also removes some expired keys.
    pub fn log_time(&mut self) {
        self.advance_time(self.time);
        self.claim_revision();
    }

    /// The time of the log, in milliseconds since 1970.
    pub fn time(&self) -> u64 {
        self.time
    }

    /// The present time. Relative deadlines begin here. For a write it is the time of the log,
    /// unless that stands still for a [source](kv_protocol::source).
    #[inline]
    pub fn now(&self) -> u64 {
        self.has_read_clock.set(true);
        self.now
    }

    /// Returns whether a command has asked for the [present time](WriteBatch::now) since the last
    /// call, as `TTL` does.
    #[inline]
    pub fn take_clock_use(&self) -> bool {
        self.has_read_clock.take()
    }

    pub fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// The database that the command works on.
    pub fn database(&self) -> u8 {
        self.database
    }

    /// Executes `body` with another database in place of this one.
    #[inline(always)]
    pub fn within<T>(&mut self, database: u8, body: impl FnOnce(&mut Self) -> T) -> T {
        let own = std::mem::replace(&mut self.database, database);
        let result = body(self);
        self.database = own;
        result
    }

    /// Checks the lengths of a key and a value before anything is changed.
    #[inline]
    pub(crate) fn check(&self, key: &[u8], value_bytes: usize) -> Result<(), CommandError> {
        if key.len() > self.bounds.key_bytes && (key.len() > MAX_KEY_BYTES || !is_hidden(self.database, key))
        {
            return Err(CommandError::KeyTooLarge);
        }
        if value_bytes > self.bounds.value_bytes { Err(CommandError::ValueTooLarge) } else { Ok(()) }
    }
}
