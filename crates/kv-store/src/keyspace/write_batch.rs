//! The keys as commands see them: a state, and the changes of the entry that is being made.
//!
//! ```text
//!   leader      command ──► WriteBatch::apply(effect) ──► changes ──► Pending
//!                                   └──► bytes of the entry ──► log
//!   all nodes   entry ──► WriteBatch::apply(effect) ──► changes ──► store
//! ```
//!
//! A command changes data only through [`WriteBatch::apply`], and so does the state machine. A read
//! gets a write batch of a past revision, and makes no changes.

mod held;
mod listing;
mod memory;
mod meter;
mod slots;
mod stamp;
mod values;
mod watch;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::effect::{self, Effect, Remembered};
use kv_protocol::command::program::Rules;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use kv_protocol::command::{CommandError, DatabaseCounts};
use kv_protocol::slots::{Ownership, Permit};

use super::apply_event::ApplyEvent;
use super::changed::Changes;
use super::contents::Contents;
use super::item::Item;
use super::page::own;
use super::pending::{Growth, Pending};
use super::pin::Pin;
use super::reserved::{MAP, OWNERSHIP, RESERVED_DATABASE, is_hidden, reply_key};
use super::sessions::SessionRecord;
use super::subscriber_counts::SubscriberCounts;
use super::summary::Counts;
use super::usage::Usage;
use crate::value::Value;
pub(crate) use memory::CHANGE_BYTES;
pub(crate) use meter::{CHANGE_WORK, KEY_WORK};
pub use meter::{MAX_REPLY_BYTES, MAX_WORK};
pub(crate) use stamp::ScriptStamp;

/// See the module's documentation.
pub struct WriteBatch<'a> {
    contents: &'a Contents,
    /// The revision of the store that it reads; `u64::MAX` in the state machine.
    revision: u64,
    /// Those of that revision.
    counts: &'a Counts,
    /// The entry that is being made, or `revision` for a read.
    index: u64,
    /// Keys whose deadline this has reached do not exist.
    time: u64,
    /// The clock of the leader. For a read it may be ahead of `time`.
    now: u64,
    /// The time of the log before this entry.
    logged_time: u64,
    database: u8,
    changes: Changes,
    bounds: Bounds,
    role: Role<'a>,
    /// Set if eviction needs it.
    usage: Option<&'a Usage>,
    /// Changed keys for `SCAN`, from its first use on.
    by_position: RefCell<Option<listing::ByPosition>>,
    meter: meter::Meter,
    held: held::Held<'a>,
    /// See [`WriteBatch::needs_time`].
    needs_time: Cell<bool>,
    /// See [`WriteBatch::has_looked_up`].
    has_looked_up: Cell<bool>,
    /// Set in a shard, but not in the state machine: it applies what the leader has decided.
    ownership: Option<Arc<Ownership>>,
    has_changed_ownership: bool,
    permit: Option<Arc<Permit>>,
    /// See [`WriteBatch::last_slot`].
    last_slot: Cell<Option<u16>>,
    stamping: stamp::Stamping,
}

/// The limits of a node for one command, transaction or script.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub effect_bytes: usize,
    /// Of a read with several values.
    pub reply_bytes: usize,
    /// `max_memory`; 0 is no limit.
    pub memory_bytes: u64,
}

impl Bounds {
    /// Those that every node shares.
    pub const WIDEST: Bounds = Bounds {
        key_bytes: MAX_KEY_BYTES,
        value_bytes: MAX_VALUE_BYTES,
        effect_bytes: usize::MAX,
        reply_bytes: 2 * MAX_REPLY_BYTES,
        memory_bytes: 0,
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
    pending: &'a mut Pending,
    subscriber_counts: Option<&'a mut SubscriberCounts>,
    /// The entry so far.
    entry: &'a mut Vec<u8>,
    /// Where its effects begin.
    start: usize,
    /// The memory of the store.
    stored_bytes: i64,
    /// What the entry adds to the memory of the store. Counted only with a limit on memory.
    growth: Growth,
    /// See [`WriteBatch::adds_data`].
    adds_data: bool,
    /// See [`WriteBatch::claim_revision`].
    is_claimed: bool,
}

impl<'a> WriteBatch<'a> {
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
            changes: Changes::default(),
            bounds: Bounds::WIDEST,
            role: Role::Plain,
            usage: None,
            by_position: RefCell::new(None),
            meter: meter::Meter::default(),
            held: held::Held::default(),
            needs_time: Cell::new(false),
            has_looked_up: Cell::new(false),
            ownership: None,
            has_changed_ownership: false,
            permit: None,
            last_slot: Cell::new(None),
            stamping: stamp::Stamping::default(),
        }
    }

    /// The newest state, for the effects of entry `index`.
    pub(crate) fn for_entry(
        contents: &'a Contents,
        counts: &'a Counts,
        index: u64,
        time: u64,
    ) -> WriteBatch<'a> {
        WriteBatch::new(contents, u64::MAX, counts, index, time)
    }

    /// The same for the commands in an entry of an older release.
    pub(crate) fn with_old_rules(self, rules: Rules, value_bytes: usize) -> WriteBatch<'a> {
        let bounds = Bounds { value_bytes: value_bytes.min(MAX_VALUE_BYTES), ..self.bounds };
        WriteBatch { role: Role::OldEntry(rules), bounds, ..self }
    }

    /// A pinned state, for reads at a leader whose clock shows `now`.
    pub fn for_reads(pin: &'a Pin, counts: &'a Counts, now: u64, bounds: Bounds) -> WriteBatch<'a> {
        let write_batch = WriteBatch::new(&pin.contents, pin.revision(), counts, pin.revision(), pin.time());
        let mut write_batch = WriteBatch { now: now.max(write_batch.time), bounds, ..write_batch };
        write_batch.load_ownership();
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
        pending.advance(self.revision);
        let writer = Writer {
            pending,
            subscriber_counts: None,
            entry,
            start: 0,
            stored_bytes: self.counts.iter().map(DatabaseCounts::memory_bytes).sum::<u64>().cast_signed(),
            growth: Growth::new(),
            adds_data: false,
            is_claimed: false,
        };
        let time = self.now.max(logged_time);
        let mut write_batch =
            WriteBatch { time, now: time, logged_time, role: Role::Executor(writer), ..self };
        write_batch.load_ownership();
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

    /// Whether keyspace notifications of the class with this letter are on.
    pub fn notifies(&self, class: u8) -> bool {
        self.subscriber_counts().is_some_and(|subscriber_counts| subscriber_counts.events.has(class))
    }

    /// Publishes a keyspace notification, if its class is on.
    pub fn notify(&mut self, class: u8, event: &'static str, key: &Bytes) {
        if let Some(subscriber_counts) =
            self.subscriber_counts().filter(|it| it.events.has(class) && !is_hidden(self.database, key))
        {
            let messages = subscriber_counts.events.messages(class, event, self.database, key);
            messages.into_iter().for_each(|message| self.apply(Effect::Message(message)));
        }
    }

    /// Lets commands note which keys they use.
    pub fn with_usage(self, usage: Option<&'a Usage>) -> WriteBatch<'a> {
        WriteBatch { usage, ..self }
    }

    pub fn usage(&self) -> Option<&'a Usage> {
        self.usage
    }

    /// See [`Usage::of`].
    pub(crate) fn usage_of(&self, key: &[u8]) -> Option<(u64, u64)> {
        Some(self.usage?.of(self.database, key, self.now))
    }

    /// The counts without the changes that are not applied yet.
    pub(crate) fn stored_counts(&self) -> &'a Counts {
        self.counts
    }

    /// Begins entry `index`, in place of one that was not [sealed](WriteBatch::seal).
    pub fn begin(&mut self, index: u64) {
        /// An entry with a time also removes some expired keys.
        const ENTRIES_PER_TIME: u64 = 64;
        assert!(index > self.revision, "entry {index} begins on revision {}", self.revision);
        let has_time = self.time > self.logged_time || index.is_multiple_of(ENTRIES_PER_TIME);
        let writer = self.role.writer_mut().expect("only the executor makes entries");
        writer.entry.clear();
        effect::put_header(writer.entry, has_time.then_some(self.time));
        writer.start = writer.entry.len();
        self.index = index;
        self.needs_time.set(false);
        self.has_looked_up.set(false);
        self.last_slot.set(None);
        self.undo();
        self.restart_meter();
    }

    /// Drops all changes of the entry.
    pub fn undo(&mut self) {
        self.changes.keys.clear();
        self.changes.allocated = 0;
        self.changes.emptied = 0;
        self.changes.remembered = None;
        *self.by_position.get_mut() = None;
        if let Some(writer) = self.role.writer_mut() {
            writer.entry.truncate(writer.start);
            writer.growth.clear();
            writer.adds_data = false;
            writer.is_claimed = false;
        }
        if self.has_changed_ownership {
            self.load_ownership();
        }
    }

    /// The entry so far. `None` if the log does not need it.
    pub fn entry(&self) -> Option<&[u8]> {
        let writer = self.role.writer()?;
        (self.effect_bytes() > 0 || writer.is_claimed || self.needs_time()).then_some(writer.entry)
    }

    /// Adds an effect that changes no data, whatever the limits on effects are.
    pub fn annotate(&mut self, effect: &Effect) {
        effect.put(self.role.writer_mut().expect("only the executor makes entries").entry);
    }

    /// Ends the entry: later ones see its changes.
    pub fn seal(&mut self) {
        let writer = self.role.writer_mut().expect("only the executor makes entries");
        self.changes.allocated += writer.entry.len();
        writer.pending.add(self.index, &mut self.changes, &writer.growth);
        assert!(self.time >= self.logged_time, "time {} follows {}", self.time, self.logged_time);
        self.logged_time = self.time;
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

    /// Whether the entry does more than remove keys. A full disk refuses it then.
    pub fn adds_data(&self) -> bool {
        self.role.writer().is_some_and(|writer| writer.adds_data)
    }

    /// Bytes of the effects so far.
    pub fn effect_bytes(&self) -> usize {
        self.role.writer().map_or(0, |writer| writer.entry.len() - writer.start)
    }

    /// Whether it belongs to an entry of an older release, whose commands every node executes.
    pub(crate) fn is_old(&self) -> bool {
        matches!(self.role, Role::OldEntry(_))
    }

    /// Whether the log must have the leader's time before the replies are sent. A command has met a
    /// key that has expired by it and not by the time of the log, or watches a key while the log
    /// has no time at all.
    pub fn needs_time(&self) -> bool {
        self.needs_time.get()
    }

    /// Makes the log get the leader's time, and remove some expired keys.
    pub fn log_time(&mut self) {
        self.advance_time(self.time);
        self.claim_revision();
    }

    /// The changes so far.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Replaces the changes. Only old entries undo a part of them.
    pub(crate) fn replace_changes(&mut self, changes: Changes) -> Changes {
        self.by_position.take();
        std::mem::replace(&mut self.changes, changes)
    }

    /// The time of the log, in milliseconds since 1970. Relative deadlines begin here.
    pub fn time(&self) -> u64 {
        self.time
    }

    /// The present time, for reads of a TTL.
    pub fn now(&self) -> u64 {
        self.now
    }

    pub fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// The database that the command works on.
    pub fn database(&self) -> u8 {
        self.database
    }

    /// Executes `body` with another database in place of this one.
    pub fn within<T>(&mut self, database: u8, body: impl FnOnce(&mut Self) -> T) -> T {
        let own = std::mem::replace(&mut self.database, database);
        let result = body(self);
        self.database = own;
        result
    }

    /// What a key holds.
    pub(crate) fn get(&self, key: &Bytes) -> Option<Item> {
        self.get_from(self.database, key)
    }

    /// The same in any database.
    pub fn get_from(&self, database: u8, key: &Bytes) -> Option<Item> {
        match self.changed(database, key) {
            Some(changed) => changed.clone(),
            None => self.before(database, key).map(|(_, item)| item),
        }
    }

    /// Whether this entry has set a key.
    pub(crate) fn has_set(&self, key: &Bytes) -> bool {
        matches!(self.changed(self.database, key), Some(Some(_)))
    }

    fn changed(&self, database: u8, key: &Bytes) -> Option<&Option<Item>> {
        self.changes.keys.get(database, key)
    }

    /// What a key held before this entry, and since which revision.
    #[inline]
    fn before(&self, database: u8, key: &Bytes) -> Option<(u64, Item)> {
        if self.changes.has_emptied(database) {
            return None;
        }
        let (revision, item) = match self.pending().and_then(|pending| pending.get(database, key)) {
            Some((index, item)) => (index, item?.clone()),
            None => self.stored(database, key)?,
        };
        if !item.may_expire() {
            return Some((revision, item));
        }
        if item.expires_within(self.logged_time, self.now) {
            self.needs_time.set(true);
        }
        Some((revision, item.at(self.time)?))
    }

    /// The same in the store, whether it has expired or not.
    #[inline]
    fn stored(&self, database: u8, key: &[u8]) -> Option<(u64, Item)> {
        self.has_looked_up.set(true);
        let keys = self.contents.database(database);
        keys.read(key.into(), self.revision, |revision, held| (revision, held.datum().item))
    }

    fn pending(&self) -> Option<&Pending> {
        self.role.writer().map(|writer| &*writer.pending)
    }

    /// What is remembered of a session.
    pub fn session(&self, client_id: u128) -> Option<SessionRecord> {
        let pending = self.pending().and_then(|pending| pending.session(client_id)).cloned();
        pending.or_else(|| self.contents.sessions.get(client_id, self.revision))
    }

    /// Whether the entry has read a key of the store. A plain `SET` does not.
    pub fn has_looked_up(&self) -> bool {
        self.has_looked_up.get()
    }

    /// Loads keys into the cache, which are about to be read.
    pub fn prefetch<'k>(&self, database: u8, keys: impl Iterator<Item = &'k Bytes>) {
        self.contents.database(database).prefetch(keys);
    }

    /// Checks the lengths of a key and a value before anything is changed.
    pub(crate) fn check(&self, key: &Bytes, value_bytes: usize) -> Result<(), CommandError> {
        if key.len() > self.bounds.key_bytes && (key.len() > MAX_KEY_BYTES || !is_hidden(self.database, key))
        {
            return Err(CommandError::KeyTooLarge);
        }
        if value_bytes > self.bounds.value_bytes { Err(CommandError::ValueTooLarge) } else { Ok(()) }
    }

    /// Adds an effect to the entry. Returns false if that is stopped already: effects may be far
    /// longer than the words of their command.
    fn log(&mut self, effect: &Effect) -> bool {
        if self.exceeds_effects() {
            return false;
        }
        if let Some(writer) = self.role.writer_mut() {
            effect.put(writer.entry);
            // A move must end on a full disk, too.
            writer.adds_data |=
                effect.adds_data() && effect.key().is_none_or(|(_, key)| key != OWNERSHIP && key != MAP);
            if self.exceeds_effects() {
                self.stop(Stop::Effects);
            }
        }
        true
    }

    /// Makes a change. A deadline that has passed removes the key.
    pub fn apply(&mut self, effect: Effect) {
        let is_logged = self.log(&effect);
        if !is_logged {
            return;
        }
        match effect {
            Effect::Set { database, key, value, deadline } => {
                // The store keeps the value for long, the executor only until it is applied.
                let value = if self.role.is_executor() { value } else { own(&key, value) };
                self.put(database, key, Some(Item { value: Value::String(value), deadline }));
            }
            Effect::Patch { database, key, offset, bytes } => self.patch(database, key, offset, &bytes),
            Effect::Expire { database, key, deadline } => {
                let item = self.get_from(database, &key).map(|item| Item { deadline, ..item });
                self.put(database, key, item);
            }
            Effect::Copy { database, key, from_database, from } => {
                let item = self.get_from(from_database, &from);
                self.put(database, key, item);
            }
            Effect::Remove { database, key } => self.put(database, key, None),
            Effect::Flush { database } => self.empty(database),
            Effect::Edit { database, key, kind, edits } => self.edit(database, key, kind, &edits),
            Effect::Swap { one, other } => self.swap(one, other),
            Effect::Message(_) | Effect::Served { .. } if self.role.is_executor() => {}
            Effect::Receipt { .. } | Effect::Author(_) => {}
            Effect::Message(message) => self.changes.apply_events.push(ApplyEvent::Message(message)),
            Effect::Served { request_id, reply } => {
                self.changes.apply_events.push(ApplyEvent::Served { request_id, reply })
            }
            Effect::Kept { request_id, reply, deadline } => {
                let key = reply_key(request_id);
                let value = Value::String(own(&key, reply.clone()));
                self.put(RESERVED_DATABASE, key, Some(Item { value, deadline }));
                if !self.role.is_executor() {
                    self.changes.apply_events.push(ApplyEvent::Served { request_id, reply });
                }
            }
            Effect::Remember(remembered) => {
                let Remembered { session, mut outcome, value_of } = *remembered;
                if let Some(value) = outcome.value_mut() {
                    *value = match value_of {
                        Some(key) => self.before(0, &key).and_then(|(_, item)| item.value.into_string()),
                        // A slice would keep the whole frame of its entry in memory.
                        None => value.as_deref().map(Bytes::copy_from_slice),
                    };
                }
                self.changes.remembered = Some(Box::new((session, outcome)));
            }
        }
    }

    fn put(&mut self, database: u8, key: Bytes, item: Option<Item>) {
        if let Some(by_position) = self.by_position.get_mut()
            && item.is_some()
        {
            by_position.insert(database, &key);
        }
        let mut item = item.and_then(|item| item.at(self.time));
        self.stamping.note_change(database, &key);
        self.count_change(database, &key, item.as_mut());
        self.changes.keys.insert(database, key, item);
    }

    fn empty(&mut self, database: u8) {
        self.count_work(self.changes.keys.len() * CHANGE_WORK);
        let kept = self.reserved(database);
        self.count_flush(database, &kept);
        // They stay as removals, for clients that watch them.
        self.changes.keys.empty(database, self.is_old());
        self.changes.emptied |= 1 << database;
        kept.into_iter().for_each(|(key, item)| self.changes.keys.insert(database, key, Some(item)));
    }

    /// Whether the keys that the store has in a database are gone.
    fn is_emptied(&self, database: u8) -> bool {
        self.changes.has_emptied(database)
            || self.pending().is_some_and(|pending| pending.has_emptied(database))
    }

    /// The revision that has set a key last, as clients see it; 0 if it does not exist.
    pub(crate) fn set_at(&self, key: &Bytes) -> u64 {
        match self.changed(self.database, key) {
            Some(Some(_)) => self.shown_revision(self.index),
            Some(None) => 0,
            None => self.before(self.database, key).map_or(0, |(revision, _)| self.shown_revision(revision)),
        }
    }
}
