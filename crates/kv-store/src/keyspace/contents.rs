//! What readers see: views of the published revision, and pins that keep a past one readable.
//!
//! The writer applies a batch of entries at revisions above `published` and then publishes: readers
//! see all of the batch or nothing. Versions that a newer one has superseded are removed once no
//! reader can want them. A pin keeps one revision readable, or that one and all later ones:
//!
//! ```text
//!   point read, no pin                           writer
//!   at = published
//!   find the newest version not after `at`       floor = min(published, oldest pin of all later revisions)
//!   floor <= at ?  yes: the answer stands        remove versions that were superseded up to the floor and that no
//!                  no: try again, later pin      pin of one revision sees
//! ```
//!
//! The floor is stored before anything is removed, so a reader that missed a version because it was
//! removed finds a floor past its own revision and does not believe what it saw. What was
//! superseded up to the horizon, the smaller of `published` and the oldest pin of all, no pin sees.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::read::{MAX_SCAN_BYTES, MAX_SCAN_KEYS};
use kv_protocol::command::{DatabaseCounts, KeyPage, Read, ReadOutcome, ScanPage};
use kv_protocol::slots::{Routes, Slots, slot};

use super::arrivals::Arrivals;
use super::census::{Census, Keys, Tally};
use super::changes::Changes;
use super::database::Database;
use super::departed::Departed;
use super::hashes::Hashes;
use super::notices::Notices;
use super::page::HeldValue;
use super::pins::{Horizon, Pins, Reach};
use super::receipts::Receipts;
use super::removals::Removals;
use super::reserved::{self, RESERVED, RESERVED_DATABASE, USERS};
use super::sessions::SessionRecord;
use super::tap::Tap;
use super::versions::Versions;
use crate::budget::Budget;
use crate::clock::Clock;
use crate::per_thread::{self, PerThread};
pub use crate::value::{Collection, Value};

/// How often a point read is tried without a pin.
const OPTIMISTIC_READS: usize = 4;

/// What a key holds, and until when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub value: Value,
    /// The time at which the key ends, in milliseconds since 1970; 0 if it does not end.
    pub deadline: u64,
}

impl Item {
    /// A string that does not end.
    pub(crate) fn lasting(value: Bytes) -> Item {
        Item { value: Value::String(value), deadline: 0 }
    }

    pub(crate) fn has_ended(&self, time: u64) -> bool {
        self.deadline != 0 && self.deadline <= time
    }

    /// Whether the key or one of its fields expires after `after`, and not after `until`.
    pub fn expires_within(&self, after: u64, until: u64) -> bool {
        let is_within = |deadline| deadline > after && deadline <= until;
        let fields = || match self.value.next_expiry() {
            next if (1..=after).contains(&next) => {
                self.clone().at(after).map_or(0, |item| item.value.next_expiry())
            }
            _ if self.has_ended(after) => 0,
            next => next,
        };
        after < until
            && (is_within(self.deadline)
                || (matches!(self.value, Value::Collection(_)) && is_within(fields())))
    }

    /// Whether something is left of it at a time.
    pub(crate) fn lasts(&self, time: u64) -> bool {
        let is_emptied = |hash: &Collection| {
            (1..=time).contains(&hash.next_expiry()) && hash.expired(time).count() == hash.len()
        };
        !self.has_ended(time) && !matches!(&self.value, Value::Collection(hash) if is_emptied(hash))
    }

    /// What is left of it at a time. Fields expire as keys do: by the clock of the log, before they
    /// are removed.
    pub fn at(mut self, time: u64) -> Option<Item> {
        if self.has_ended(time) {
            return None;
        }
        if let Value::Collection(hash) = &mut self.value
            && (1..=time).contains(&hash.next_expiry())
        {
            hash.expire(time);
            if hash.is_empty() {
                return None;
            }
        }
        Some(self)
    }
}

/// What a key holds at a revision.
#[derive(Clone, Debug)]
pub struct Datum {
    pub item: Item,
    /// Its share of the state hash. Short values do not keep it, because computing it takes less
    /// time than reading it from memory.
    pub(crate) hash: Option<u64>,
}

/// The counts of a state, all at the same applied index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Highest applied index.
    pub applied_index: u64,
    /// Index of the last entry that changed a key; 0 if none did.
    pub revision: u64,
    /// Keys.
    pub keys: u64,
    /// Bytes of live keys and values.
    pub live_bytes: u64,
    /// Client sessions.
    pub sessions: u64,
    /// Sum of the hashes of all (key, value, revision) and of all sessions. Equal on all replicas
    /// at equal `applied_index`.
    pub state_hash: u64,
    /// Versions in memory, superseded ones and tombstones included. Differs between replicas.
    pub versions: u64,
    /// The counts of each database.
    pub databases: [DatabaseCounts; DATABASES as usize],
    /// The time of the log, in milliseconds since 1970: keys whose deadline it has reached do not
    /// exist. It goes back only when a leader corrects it, and no key exists again by that.
    pub time: u64,
    /// No key expires after `time` and before this; `u64::MAX` only if none has a deadline. It may
    /// be earlier than the next deadline, and then differ between replicas.
    pub next_deadline: u64,
    /// Whether keys have ended and wait to be removed.
    pub has_ended: bool,
    /// Keys that were removed because they had ended, since the start or the last restore.
    pub ended_keys: u64,
    /// Whether what a removal of all keys has left behind is still in memory. Differs between
    /// replicas.
    pub is_sweeping: bool,
}

/// One state: everything since the last restore.
#[derive(Debug)]
pub(crate) struct Contents {
    databases: [Database; DATABASES as usize],
    pub(crate) sessions: Versions<SessionRecord>,
    /// The time of the log at each revision, as the only key's value.
    pub(crate) clock: Versions<u64>,
    pub(crate) removals: Removals,
    pub(crate) departed: Departed,
    pub(crate) arrivals: Arrivals,
    pub(crate) census: Census,
    pub(crate) hashes: Hashes,
    /// Tests make the state differ: the next entry is not applied.
    #[cfg(feature = "sim")]
    pub(crate) skips_entry: std::sync::atomic::AtomicBool,
    /// [`Summary::next_deadline`], for a quick look.
    next_deadline: AtomicU64,
    /// The sum over all databases, for a quick look.
    memory_bytes: AtomicU64,
    /// The revision that has emptied the database which is swept next; `u64::MAX` if there is none.
    next_sweep: AtomicU64,
    /// Readers see versions up to here. Stored with Release by the writer, loaded with Acquire by
    /// readers.
    published: AtomicU64,
    /// The oldest revision that can be read.
    horizon: AtomicU64,
    /// Revisions before it are readable only if they are pinned.
    floor: AtomicU64,
    /// The newest revision that was pinned before it was published.
    pinned_early: AtomicU64,
    /// Only the writer publishes and moves the horizon, so a pin that it has missed is of the
    /// published revision, or in the slot of an older pin.
    pins: PerThread<Pins>,
    summary: PerThread<Summary>,
}

impl Contents {
    pub(crate) fn new() -> Contents {
        Contents {
            databases: std::array::from_fn(|_| Database::new()),
            sessions: Versions::new(),
            clock: Versions::new(),
            removals: Removals::new(),
            departed: Departed::new(),
            arrivals: Arrivals::default(),
            census: Census::default(),
            hashes: Hashes::default(),
            #[cfg(feature = "sim")]
            skips_entry: Default::default(),
            next_deadline: AtomicU64::new(u64::MAX),
            memory_bytes: AtomicU64::new(0),
            next_sweep: AtomicU64::new(u64::MAX),
            published: AtomicU64::new(0),
            horizon: AtomicU64::new(0),
            floor: AtomicU64::new(0),
            pinned_early: AtomicU64::new(0),
            pins: PerThread::default(),
            summary: PerThread::default(),
        }
    }

    pub(crate) fn database(&self, database: u8) -> &Database {
        &self.databases[usize::from(database)]
    }

    /// The counts at the published revision.
    pub(crate) fn summary(&self) -> Summary {
        self.summary.get()
    }

    /// The time of the log at a revision.
    pub(crate) fn time(&self, at: u64) -> u64 {
        self.clock.get(0, at).unwrap_or(0)
    }

    /// What a key holds at a revision, unless its time has come.
    fn item(&self, database: u8, key: &Bytes, at: u64) -> Option<Item> {
        let item = self.database(database).get(key, at)?.1.item;
        if item.deadline == 0 && matches!(item.value, Value::String(_)) {
            Some(item)
        } else {
            item.at(self.time(at))
        }
    }

    /// Shows readers everything up to `summary.applied_index`.
    pub(crate) fn publish(&self, summary: Summary) {
        self.summary.set(&summary);
        self.hashes.note(summary.applied_index, summary.state_hash);
        self.next_deadline.store(summary.next_deadline, Ordering::Relaxed);
        let memory_bytes = summary.databases.iter().map(DatabaseCounts::memory_bytes).sum();
        self.memory_bytes.store(memory_bytes, Ordering::Relaxed);
        self.published.store(summary.applied_index, Ordering::Release);
    }

    /// Comes before the publication of `revision`, in a shard.
    pub(crate) fn publish_census(&self, tally: &mut Tally, revision: u64) {
        self.census.publish(tally, revision, self.horizon.load(Ordering::SeqCst));
    }

    /// Tells readers what is swept next.
    pub(crate) fn note_sweep(&self, next: Option<u64>) {
        self.next_sweep.store(next.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Moves the horizon and the floor as far as the pins allow.
    pub(crate) fn advance_horizon(&self) -> Horizon {
        let horizon = self.horizon();
        self.floor.store(horizon.floor, Ordering::SeqCst);
        self.horizon.store(horizon.revision, Ordering::SeqCst);
        horizon
    }

    /// What readers may need at the moment.
    pub(crate) fn horizon(&self) -> Horizon {
        let mut horizon = Horizon::from(self.published.load(Ordering::Acquire));
        self.pins.for_each(|pins| pins.hold_back(&mut horizon));
        horizon
    }

    /// Whether [`Frozen`](crate::machine::Frozen) holds this unpublished revision or a later one.
    pub(crate) fn is_pinned_early(&self, revision: u64) -> bool {
        // Relaxed: the writer takes such pins.
        self.pinned_early.load(Ordering::Relaxed) >= revision
    }

    /// Removes all keys of a database at a revision.
    pub(crate) fn empty(&self, database: u8, revision: u64) {
        self.database(database).empty(revision, self.horizon.load(Ordering::SeqCst));
    }

    /// Keeps `revision` readable, or the published one if none is named.
    fn hold(&self, slot: usize, revision: Option<u64>, reach: Reach) -> u64 {
        self.pins.lock(slot, |pins| {
            let revision = revision.unwrap_or_else(|| self.published.load(Ordering::Acquire));
            let floor = self.floor.load(Ordering::SeqCst);
            assert!(floor <= revision, "revision {revision} is below {floor} and cannot be pinned");
            pins.add(revision, reach);
            revision
        })
    }
}

/// The shared read side of the state machine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    current: Arc<PerThread<Arc<Contents>>>,
    pub budget: Arc<Budget>,
    changes: Arc<Changes>,
    pub notices: Arc<Notices>,
    pub receipts: Arc<Receipts>,
    pub tap: Arc<Tap>,
    /// `None` outside a node.
    pub(crate) clock: Option<Clock>,
    routes: Arc<PerThread<Option<Arc<Routes>>>>,
}

impl Store {
    pub(crate) fn new(contents: Arc<Contents>, clock: Option<Clock>) -> Store {
        let budget = Arc::default();
        Store {
            current: Arc::new(PerThread::new(|| Arc::clone(&contents))),
            changes: Arc::new(Changes::new(&budget)),
            notices: Arc::new(Notices::new(&budget)),
            receipts: Arc::new(Receipts::new(clock)),
            tap: Arc::default(),
            routes: Arc::default(),
            budget,
            clock,
        }
    }

    /// What the published state knows of the shards; `None` if the cluster has none.
    pub fn routes(&self) -> Option<Arc<Routes>> {
        self.routes.get()
    }

    pub(crate) fn set_routes(&self, routes: &Option<Arc<Routes>>) {
        self.routes.set(routes);
        self.notices.shards.notify_one();
    }

    /// The state as it is now. It stays the same state, though not the same revision, until the
    /// state machine is restored from a snapshot; so take one per batch of reads and do not keep
    /// it.
    pub fn view(&self) -> View {
        View { contents: self.current.get() }
    }

    /// The latest changes, for watches.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// The counts of the published state.
    pub fn summary(&self) -> Summary {
        self.view().summary()
    }

    /// The state hash at a recent index, if this node has noted it.
    pub fn hash_at(&self, index: u64) -> Option<u64> {
        self.view().contents.hashes.at(index)
    }

    /// Recent indices that other nodes are likely to know, the newest first, with their hashes.
    pub fn newest_hashes(&self) -> Vec<(u64, u64)> {
        self.view().contents.hashes.newest()
    }

    #[cfg(feature = "sim")]
    pub fn skip_next_entry(&self) {
        self.view().contents.skips_entry.store(true, Ordering::Relaxed);
    }

    /// Answers one read at the published revision.
    pub fn read(&self, read: &Read) -> ReadOutcome {
        self.view().read(read)
    }

    /// Whether `pin` belongs to the current state: a snapshot from a leader replaces it.
    pub fn has(&self, pin: &Pin) -> bool {
        Arc::ptr_eq(&self.current.get(), &pin.contents)
    }

    /// Puts another state in place of the current one; readers see the one or the other.
    pub(crate) fn replace(&self, contents: Arc<Contents>) {
        self.current.set(&contents);
    }
}

/// A state that is being read. Each read sees the newest published revision.
#[derive(Clone, Debug)]
pub struct View {
    contents: Arc<Contents>,
}

impl View {
    /// The counts at the published revision.
    pub fn summary(&self) -> Summary {
        self.contents.summary()
    }

    /// The last entry that readers see.
    pub fn published(&self) -> u64 {
        self.contents.published.load(Ordering::Acquire)
    }

    /// Whether a revision before the published one is pinned.
    #[cfg(feature = "sim")]
    pub fn has_old_pin(&self) -> bool {
        self.contents.horizon().revision < self.published()
    }

    /// The memory of the keys and values, see [`footprint`](super::footprint).
    pub fn memory_bytes(&self) -> u64 {
        self.contents.memory_bytes.load(Ordering::Relaxed)
    }

    /// The value of a key. Takes no pin unless the writer's compaction overtakes it again and
    /// again.
    pub fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.get_from(0, key)
    }

    /// Loads the keys of reads into the cache, which are about to be answered.
    pub fn prefetch<'a>(&self, reads: impl Iterator<Item = &'a Read>) {
        self.contents.database(0).prefetch(reads.flat_map(|read| match read {
            Read::Get { key } | Read::Length { key } => std::slice::from_ref(key),
            Read::MultiGet { keys } | Read::Exists { keys } => keys,
            Read::Count | Read::Scan { .. } => &[],
        }));
    }

    /// The users that clients have made, in a binary form.
    pub fn users(&self) -> Option<Bytes> {
        self.get_from(RESERVED_DATABASE, &Bytes::from_static(USERS))
    }

    /// The value that `CONFIG SET` has given a setting.
    pub fn setting(&self, name: &str) -> Option<i64> {
        if self.contents.database(RESERVED_DATABASE).versions() == 0 {
            return None;
        }
        let value = self.get_from(RESERVED_DATABASE, &reserved::key(reserved::SETTING, name.as_bytes()))?;
        std::str::from_utf8(&value).ok()?.parse().ok()
    }

    /// How many of [`Summary::keys`] clients do not see, see [`reserved`].
    pub fn hidden_keys(&self) -> u64 {
        self.count_hidden(|_| true)
    }

    /// How many scripts `EVALSHA` finds.
    pub fn scripts(&self) -> u64 {
        let is_one = |kind, key: &[u8]| reserved::name(kind, key).is_some_and(|digest| !digest.is_empty());
        self.count_hidden(|key| is_one(reserved::SCRIPT, key) || is_one(reserved::EVALUATED, key))
    }

    /// How many replies to blocked clients it keeps.
    pub fn kept_replies(&self) -> u64 {
        self.count_hidden(|key| reserved::name(reserved::REPLY, key).is_some())
    }

    fn count_hidden(&self, counts: impl Fn(&[u8]) -> bool) -> u64 {
        let mut count = 0;
        if self.summary().databases[usize::from(RESERVED_DATABASE)].keys > 0 {
            let (pin, first) = (self.pin_one(), Bytes::from_static(RESERVED));
            pin.contents.database(RESERVED_DATABASE).visit(
                Bound::Included(&first),
                pin.revision,
                |key, _, _| {
                    count += u64::from(key.starts_with(RESERVED) && counts(key));
                    key.starts_with(RESERVED)
                },
            );
        }
        count
    }

    pub(crate) fn get_from(&self, database: u8, key: &Bytes) -> Option<Bytes> {
        self.value(database, key)?.into_string()
    }

    /// The value of a key, of any type.
    pub fn value(&self, database: u8, key: &Bytes) -> Option<Value> {
        for _ in 0..OPTIMISTIC_READS {
            let at = self.contents.published.load(Ordering::Acquire);
            let found = self.contents.item(database, key, at);
            fence(Ordering::Acquire);
            if self.contents.floor.load(Ordering::SeqCst) <= at {
                return found.map(|item| item.value);
            }
        }
        let pin = self.pin();
        self.contents.item(database, key, pin.revision).map(|item| item.value)
    }

    /// The length of a key's value, 0 if there is none.
    pub fn length(&self, key: &Bytes) -> usize {
        self.value(0, key).and_then(|value| value.string_len()).unwrap_or(0)
    }

    /// Keeps the published revision readable, and all later ones, until the pin is dropped.
    pub fn pin(&self) -> Pin {
        Pin::new(&self.contents, per_thread::slot(), None, Reach::AllLater)
    }

    /// Keeps only the published revision readable. That takes less memory if it takes long.
    pub fn pin_one(&self) -> Pin {
        Pin::new(&self.contents, per_thread::slot(), None, Reach::One)
    }

    /// A page of about `limit` keys in the order of their positions, from `position` on. A walk
    /// from 0 over all pages gives every key that exists all the time, whatever else changes and
    /// whichever replica gives each page.
    pub fn scan(&self, position: u64, limit: u32) -> KeyPage {
        let pin = self.pin();
        pin.contents.database(0).scan(position, limit, false, |key| pin.has(key))
    }

    /// Whether the next entry removes some of what emptied databases have left in memory. It cannot
    /// while a reader may still see that.
    pub fn can_sweep(&self) -> bool {
        let next = self.contents.next_sweep.load(Ordering::Relaxed);
        next < u64::MAX && next <= self.contents.horizon().revision
    }

    /// Whether the next entry counts some of the keys that the cluster had before it was a shard.
    pub fn is_counting(&self) -> bool {
        self.contents.census.is_partial()
    }

    /// See [`Census::foreign_keys`].
    pub fn foreign_keys(&self) -> Option<Keys> {
        self.contents.census.foreign_keys(self.published())
    }

    /// Whether a key may end some time.
    pub fn has_deadlines(&self) -> bool {
        self.contents.next_deadline.load(Ordering::Relaxed) < u64::MAX
    }

    /// Whether a key that `read` asks for ends at `now` and is still there: [`Summary::time`] is
    /// before its deadline.
    pub fn has_ending(&self, read: &Read, now: u64) -> bool {
        if self.contents.next_deadline.load(Ordering::Relaxed) > now {
            return false;
        }
        // The writer may have removed it already, unseen by readers.
        let pin = self.pin();
        let time = pin.time();
        let ends = |key: &Bytes| {
            let found = self.contents.database(0).get(key, pin.revision);
            found.is_some_and(|(_, Datum { item, .. })| item.expires_within(time, now))
        };
        match read {
            Read::Get { key } | Read::Length { key } => ends(key),
            Read::MultiGet { keys } | Read::Exists { keys } => keys.iter().any(ends),
            Read::Count | Read::Scan { .. } => true,
        }
    }

    /// Pins the published revision, and returns its counts.
    pub fn pin_with_summary(&self) -> (Pin, Summary) {
        loop {
            let (pin, summary) = (self.pin_one(), self.summary());
            if summary.applied_index == pin.revision {
                return (pin, summary);
            }
        }
    }

    /// Answers one read; one that names several keys sees all of them at the same revision.
    pub fn read(&self, read: &Read) -> ReadOutcome {
        match read {
            Read::Get { key } => ReadOutcome::Value(self.get(key)),
            Read::Length { key } => ReadOutcome::Length(self.length(key) as u64),
            Read::Count => ReadOutcome::Count(self.summary().databases[0].keys),
            Read::MultiGet { .. } | Read::Exists { .. } | Read::Scan { .. } => {
                self.pin().read(read).expect("only the number of keys is unknown to a pin")
            }
        }
    }
}

/// A revision that is kept readable. While it lives, versions it can see are not removed: drop it
/// soon.
#[derive(Debug)]
pub struct Pin {
    contents: Arc<Contents>,
    revision: u64,
    reach: Reach,
    slot: usize,
}

impl Pin {
    fn new(contents: &Arc<Contents>, slot: usize, revision: Option<u64>, reach: Reach) -> Pin {
        let revision = contents.hold(slot, revision, reach);
        Pin { contents: Arc::clone(contents), revision, reach, slot }
    }

    /// Pins only a revision that the writer has applied, published or not.
    pub(crate) fn at(contents: &Arc<Contents>, revision: u64) -> Pin {
        contents.pinned_early.fetch_max(revision, Ordering::Relaxed);
        Pin::new(contents, per_thread::slot(), Some(revision), Reach::One)
    }

    /// A pin of the same state at a later revision, which must have been published. Every revision
    /// since a pin of [`View::pin`] can be read. A large collection may be missing at one that was
    /// published only together with later ones.
    pub fn later(&self, revision: u64) -> Pin {
        assert!(revision >= self.revision, "revision {revision} is before the pinned {}", self.revision);
        assert_eq!(self.reach, Reach::AllLater, "revision {revision} may be gone");
        Pin::new(&self.contents, self.slot, Some(revision), self.reach)
    }

    /// Another pin of the same revision.
    pub(crate) fn again(&self) -> Pin {
        self.contents.pins.lock(self.slot, |pins| pins.add(self.revision, self.reach));
        Pin { contents: Arc::clone(&self.contents), ..*self }
    }

    /// What a key holds at this revision.
    pub fn item(&self, database: u8, key: &Bytes) -> Option<Item> {
        self.contents.item(database, key, self.revision)
    }

    /// What this revision knows of the shards; `None` if the cluster has none.
    pub fn routes(&self) -> Option<Routes> {
        super::Draft::for_reads(self, &Default::default(), 0, super::Bounds::WIDEST).routes()
    }

    pub(super) fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The pinned revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The value of a key at this revision.
    pub fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.contents.item(0, key, self.revision)?.value.into_string()
    }

    /// Whether a key exists, with any type.
    fn has(&self, key: &Bytes) -> bool {
        self.contents.item(0, key, self.revision).is_some()
    }

    /// Answers one read at this revision; `None` for [`Read::Count`], which is known for the
    /// published revision only.
    pub fn read(&self, read: &Read) -> Option<ReadOutcome> {
        Some(match read {
            Read::Get { key } => ReadOutcome::Value(self.get(key)),
            Read::MultiGet { keys } => ReadOutcome::Values(keys.iter().map(|key| self.get(key)).collect()),
            Read::Exists { keys } => {
                ReadOutcome::Count(keys.iter().filter(|key| self.has(key)).count() as u64)
            }
            Read::Length { key } => ReadOutcome::Length(self.get(key).map_or(0, |value| value.len() as u64)),
            Read::Count => return None,
            Read::Scan { after, prefix, limit, values } => {
                ReadOutcome::Page(self.page(after.as_ref(), prefix, *limit, *values))
            }
        })
    }

    /// A page of keys at this revision, see [`Read::Scan`].
    pub fn page(&self, after: Option<&Bytes>, prefix: &Bytes, limit: u32, values: bool) -> ScanPage {
        self.page_within(None, after, prefix, limit, values)
    }

    /// The same with only the keys of some slots.
    pub fn page_within(
        &self,
        slots: Option<&Slots>,
        after: Option<&Bytes>,
        prefix: &Bytes,
        limit: u32,
        values: bool,
    ) -> ScanPage {
        let limit = limit.min(MAX_SCAN_KEYS) as usize;
        let from = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let mut page = ScanPage::default();
        let mut bytes = 0;
        let time = self.contents.time(self.revision);
        self.contents.database(0).visit(from, self.revision, |key, _, string| {
            if !key.starts_with(prefix) {
                return false;
            }
            if slots.is_some_and(|slots| !slots.contains(slot(key))) {
                return true;
            }
            let Some(item) = Some(string.datum().item).filter(|item| item.lasts(time)) else { return true };
            if page.entries.len() >= limit || bytes >= MAX_SCAN_BYTES {
                page.more = true;
                return false;
            }
            let value = if values { item.value.into_string() } else { None };
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            page.entries.push((Bytes::copy_from_slice(key), value));
            true
        });
        page
    }

    /// The time of the log at this revision.
    pub fn time(&self) -> u64 {
        self.contents.time(self.revision)
    }

    /// Keys of a database after `after` at this revision, with their revisions, until `bytes` of
    /// them are gathered. Keys that have ended and are not removed yet are among them.
    pub(crate) fn data_after(
        &self,
        database: u8,
        after: Option<&Bytes>,
        bytes: usize,
    ) -> Vec<(Bytes, u64, Item)> {
        let mut found = Vec::new();
        let mut gathered = 0;
        self.visit_after(database, after, |key, revision, string| {
            gathered += key.len() + string.bytes() + 32;
            found.push((Bytes::copy_from_slice(key), revision, string.datum().item));
            gathered < bytes
        });
        found
    }

    /// As [`Pin::data_after`] without copies: calls `visit` for each key until it returns false.
    pub(crate) fn visit_after(
        &self,
        database: u8,
        after: Option<&Bytes>,
        visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.contents.database(database).visit(from, self.revision, visit);
    }

    /// As [`Pin::visit_after`] for all keys, in the order in which they are stored. If this
    /// `is_last` read of the database, no replaced versions are kept for the keys behind it.
    pub fn visit_stored(
        &self,
        database: u8,
        is_last: bool,
        visit: impl FnMut(&[u8], u64, HeldValue<'_>) -> bool,
    ) {
        struct Pass<'a>(&'a Database);
        impl Drop for Pass<'_> {
            fn drop(&mut self) {
                self.0.end_pass();
            }
        }
        let others = || {
            // Readers without a pin rely on the floor that is stored.
            let mut horizon = Horizon::from(self.contents.floor.load(Ordering::SeqCst));
            self.contents.pins.for_each(|pins| pins.hold_back(&mut horizon));
            horizon.without(self.revision)
        };
        let pass = Pass(self.contents.database(database));
        pass.0.visit_stored(self.revision, is_last.then_some(&others), visit);
    }

    /// Sessions after `after` at this revision, until `count` of them are gathered.
    pub(crate) fn sessions_after(&self, after: Option<u128>, count: usize) -> Vec<(u128, SessionRecord)> {
        let mut found = Vec::new();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.contents.sessions.visit(from, self.revision, |client_id, _, record| {
            found.push((client_id, record.clone()));
            found.len() < count
        });
        found
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.contents.pins.lock(self.slot, |pins| pins.remove(self.revision, self.reach));
    }
}
