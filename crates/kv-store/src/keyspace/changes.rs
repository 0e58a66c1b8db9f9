//! The history: the latest changes of database 0, for watches.
//!
//! ```text
//!   the writer notes changes ──► Fresh ──► publish ──► batch, batch, batch ──► copies of some changes ──► a watch
//!                                  ▲                   the oldest ones go
//!                                  └───── memory ──────┘
//! ```
//!
//! A watch knows the next revision that it needs. It holds one part of the changes while it waits
//! for its client, and the writer never waits for it. If the changes that it needs are gone, it
//! gets an error.
//!
//! Each node has the changes that it has applied since its start or its last snapshot from a
//! leader, as many as the limit allows. They are no part of the state.
//!
//! Watches cannot read the log, because it has effects such as patches, whose result depends on the
//! state. So each change is copied once.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::{Notified, Notify, Semaphore, Spin};
use kv_protocol::command::change::{Change, Event, Scope};
use kv_protocol::slots::SlotEpoch;
use kv_values::budget::{Budget, Charge, Part};

use super::change_set::{Changed, make_room};
use super::page::HeldValue;
use super::patched::{Patched, Replay};

/// Bytes of changes that are kept unless the node says otherwise.
const DEFAULT_LIMIT: usize = 32 << 20;

/// Until the history has a watch, a node whose limit was not raised keeps only this part of the
/// size of its data, and at least [`MIN_UNWATCHED_BYTES`].
const UNWATCHED_SHARE: u64 = 16;
const MIN_UNWATCHED_BYTES: usize = 2 << 20;
/// Values from here on are shared with the store, not copied.
const LARGE_BYTES: usize = 1 << 10;

/// The size up to which a batch grows by joining publications. Only publications of up to an eighth
/// of this size are joined, because they are copied while readers wait.
const JOINED_BYTES: usize = 64 << 10;

/// Most bytes that are reserved for changes before they come.
const MAX_RESERVED: usize = 1 << 20;

/// The fewest batches that fit into the limit, unless single publications are larger.
const MIN_BATCHES: usize = 16;

/// Most bytes of changes between two publications.
const MAX_FRESH_BYTES: usize = 1 << 30;

/// What a batch takes beside its changes, about.
const BATCH_BYTES: usize = 256;

/// Most epochs that are kept. A watch that needs an older one learns that its changes are gone.
const MAX_EPOCHS: usize = 1024;

/// Most large values that watches send at a time: each is a copy. Further ones wait.
const MAX_LARGE_PARTS: usize = 8;

/// One change. Its key stands in [`ChangeChunk::packed`] from `start` on, and its value behind the
/// key.
#[derive(Debug)]
struct Record {
    revision: u64,
    deadline: u64,
    start: u32,
    key_bytes: u32,
    /// The length of the value. For [`Kind::SetLarge`], the value's index in
    /// [`ChangeChunk::large`].
    value_bytes: u32,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Set,
    /// The value is long or was patched, and stands in [`ChangeChunk::large`].
    SetLarge,
    /// A collection. Its versions are not kept.
    Changed,
    Removed,
    AllRemoved,
}

/// Changes in the order of their revisions.
#[derive(Debug, Default)]
struct ChangeChunk {
    records: Vec<Record>,
    packed: Vec<u8>,
    large: Vec<Patched>,
    large_bytes: usize,
}

impl ChangeChunk {
    /// Memory that it takes.
    fn bytes(&self) -> usize {
        let records = self.records.capacity() * size_of::<Record>();
        let large = self.large.capacity() * size_of::<Patched>();
        records + self.packed.capacity() + large + self.large_bytes + BATCH_BYTES
    }

    /// Bytes of its changes.
    fn filled_bytes(&self) -> usize {
        size_of_val(&self.records[..]) + self.packed.len() + size_of_val(&self.large[..]) + self.large_bytes
    }

    fn last_revision(&self) -> u64 {
        self.records.last().map_or(0, |record| record.revision)
    }

    #[inline]
    fn key(&self, record: &Record) -> &[u8] {
        &self.packed[record.start as usize..][..record.key_bytes as usize]
    }

    #[inline(always)]
    fn push(&mut self, revision: u64, kind: Kind, key: &[u8], deadline: u64, value: &[u8]) {
        let start = self.packed.len() as u32;
        let key_bytes = key.len() as u32;
        let value_bytes = value.len() as u32;
        self.packed.extend_from_slice(key);
        self.packed.extend_from_slice(value);
        self.records.push(Record { revision, deadline, start, key_bytes, value_bytes, kind });
    }

    /// `bytes` is the memory of the value that no other one of the batch shares.
    #[inline(never)]
    fn push_large(&mut self, revision: u64, key: &[u8], deadline: u64, value: Patched, bytes: usize) {
        self.push(revision, Kind::SetLarge, key, deadline, &[]);
        if let Some(record) = self.records.last_mut() {
            record.value_bytes = self.large.len() as u32;
        }
        self.large_bytes += bytes;
        self.large.push(value);
    }

    /// Adds the changes of a later batch, which is empty then.
    fn append(&mut self, later: &mut ChangeChunk) {
        let start = self.packed.len() as u32;
        let large = self.large.len() as u32;
        let first = self.records.len();
        self.records.append(&mut later.records);
        for record in &mut self.records[first..] {
            record.start += start;
            if record.kind == Kind::SetLarge {
                record.value_bytes += large;
            }
        }
        self.packed.append(&mut later.packed);
        self.large.append(&mut later.large);
        self.large_bytes += std::mem::take(&mut later.large_bytes);
    }

    /// Removes all changes, and keeps the memory for others.
    fn clear(&mut self) {
        self.records.clear();
        self.packed.clear();
        self.large.clear();
        self.large_bytes = 0;
    }

    /// Copies changes of `scope` from `cursor` on, until they take about `bytes`. Gives where to go
    /// on.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn read(&self, cursor: WatchCursor, scope: &Scope, bytes: usize) -> (Vec<Change>, WatchCursor) {
        let mut found = Vec::new();
        let mut gathered = 0;
        let mut replay = Replay::default();
        // Changes of the scope at the revision that is looked at.
        let mut revision = 0;
        let mut seen = 0;
        let first = self.records.partition_point(|record| record.revision < cursor.revision);
        for record in &self.records[first..] {
            let key = self.key(record);
            if record.kind != Kind::AllRemoved && !scope.has(key) {
                continue;
            }
            if record.revision != revision {
                revision = record.revision;
                seen = 0;
            }
            if revision == cursor.revision && seen < cursor.seen {
                seen += 1;
                continue;
            }
            if gathered + replay.patch_bytes >= bytes {
                return (found, WatchCursor { revision, seen });
            }
            seen += 1;
            let event = self.event(record, Bytes::copy_from_slice(key), &mut replay);
            gathered += 32
                + match &event {
                    Event::Set { key, value, .. } => key.len() + value.len(),
                    Event::Changed { key } | Event::Removed { key } => key.len(),
                    Event::AllRemoved => 0,
                    _ => kv_protocol::unknown_variant(),
                };
            found.push(Change { revision, event });
        }
        (found, WatchCursor::at(self.last_revision() + 1))
    }

    fn event(&self, record: &Record, key: Bytes, replay: &mut Replay) -> Event {
        let deadline = record.deadline;
        match record.kind {
            Kind::Set => {
                let start = (record.start + record.key_bytes) as usize;
                let value = Bytes::copy_from_slice(&self.packed[start..start + record.value_bytes as usize]);
                Event::Set { key, value, deadline }
            }
            Kind::SetLarge => {
                Event::Set { key, value: replay.string(&self.large[record.value_bytes as usize]), deadline }
            }
            Kind::Changed => Event::Changed { key },
            Kind::Removed => Event::Removed { key },
            Kind::AllRemoved => Event::AllRemoved,
        }
    }
}

/// Changes of entries that are not published yet.
#[derive(Debug, Default)]
pub(crate) struct Fresh {
    batch: ChangeChunk,
    /// The [runs](Patched::run) whose memory the batch counts.
    runs: BTreeSet<usize>,
    /// Changes until this revision were too many to keep.
    lost: u64,
    epochs: Vec<Arc<SlotEpoch>>,
}

impl Fresh {
    /// The shard has gained or lost slots.
    pub(crate) fn note_epoch(&mut self, epoch: SlotEpoch) {
        self.epochs.push(Arc::new(epoch));
    }

    /// Makes room for `changes` further changes, with `bytes` of keys and short strings.
    pub(crate) fn reserve(&mut self, changes: usize, bytes: usize) {
        make_room(&mut self.batch.records, changes.min(MAX_RESERVED / size_of::<Record>()));
        make_room(&mut self.batch.packed, bytes.min(MAX_RESERVED));
    }

    #[inline(always)]
    pub(crate) fn note_set(&mut self, revision: u64, key: &[u8], held: &HeldValue<'_>) {
        let is_short_string = held.kind.is_none() && held.value.len() < LARGE_BYTES;
        match held.datum.map(|datum| &datum.item.value) {
            Some(value) if !is_short_string && value.string_len().is_some() => {
                self.batch.push_large(revision, key, held.deadline, Patched::whole(value), value.len())
            }
            _ if held.kind.is_none() => self.batch.push(revision, Kind::Set, key, held.deadline, held.value),
            _ => self.note_changed(revision, key),
        }
    }

    /// Notes a version that the store does not get.
    #[inline(always)]
    pub(crate) fn note_skipped(&mut self, change: Changed<'_>) {
        match change.patched() {
            Some((value, deadline)) => self.note_patched(change.index(), change.key(), deadline, value),
            None => self.note_changed(change.index(), change.key()),
        }
    }

    #[inline(never)]
    fn note_patched(&mut self, revision: u64, key: &[u8], deadline: u64, value: Patched) {
        let is_first = value.run().is_none_or(|run| self.runs.insert(run));
        let bytes = if is_first { value.bytes() } else { 0 };
        self.batch.push_large(revision, key, deadline, value, bytes);
    }

    pub(crate) fn note_changed(&mut self, revision: u64, key: &[u8]) {
        self.batch.push(revision, Kind::Changed, key, 0, &[]);
    }

    pub(crate) fn note_removed(&mut self, revision: u64, key: &[u8]) {
        self.batch.push(revision, Kind::Removed, key, 0, &[]);
    }

    pub(crate) fn note_all_removed(&mut self, revision: u64) {
        self.batch.push(revision, Kind::AllRemoved, &[], 0, &[]);
    }

    /// Notes that some changes until `revision` are not known.
    pub(crate) fn note_gap(&mut self, revision: u64) {
        self.lost = revision;
    }

    /// Called before each entry, because many of them may be applied at once: forgets the changes
    /// until `revision`, the entry before, if they take more than twice the limit.
    #[inline]
    pub(crate) fn bound(&mut self, revision: u64, limit: usize) {
        if self.batch.filled_bytes() > limit.saturating_mul(2).min(MAX_FRESH_BYTES) {
            self.batch = ChangeChunk::default();
            self.runs.clear();
            self.lost = revision;
        }
    }
}

/// Where a watch goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchCursor {
    /// The next revision that the watch reads.
    pub revision: u64,
    /// How many changes of that revision it has seen.
    pub seen: usize,
}

impl WatchCursor {
    pub fn at(revision: u64) -> WatchCursor {
        WatchCursor { revision, seen: 0 }
    }
}

/// The changes that a watch needs are gone. Those from `oldest` on are there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    pub oldest: u64,
}

/// The changes that this node has published.
#[derive(Debug)]
pub struct Changes {
    limit: AtomicUsize,
    kept: Spin<Kept>,
    budget: Arc<Budget>,
    charge: Spin<Charge>,
    watches: AtomicUsize,
    /// Relaxed: no other data depends on it.
    was_watched: AtomicBool,
    /// From the writer to the fiber that calls [`Changes::relay`].
    news: Notify,
    /// From there to the watches.
    notifier: Notify,
    /// A watch holds a permit while it sends a large value, and a reader of the log while it
    /// lists a large entry.
    pub large_parts: Semaphore,
}

/// Counts a watch until it is dropped.
#[derive(Debug)]
pub struct Watching<'a>(&'a Changes);

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        self.0.watches.fetch_sub(1, Ordering::SeqCst);
    }
}

/// # Invariants
/// All changes of the revisions from `oldest` up to `next` are in `batches`, in order. `next` is
/// not among them.
#[derive(Debug)]
struct Kept {
    batches: VecDeque<Arc<ChangeChunk>>,
    bytes: usize,
    oldest: u64,
    next: u64,
    /// In the order of the log, and never none. What has led to the first one is not known.
    epochs: VecDeque<Arc<SlotEpoch>>,
    /// Memory of a batch that is gone.
    spare: ChangeChunk,
    /// Whether the last publication was short. A longer one would be copied to make room in it.
    was_short: bool,
}

impl Kept {
    /// No changes up to the entry of `epoch`.
    fn after(epoch: SlotEpoch) -> Kept {
        let next = epoch.index + 1;
        let epochs = [Arc::new(epoch)].into();
        Kept {
            batches: VecDeque::new(),
            bytes: 0,
            oldest: next,
            next,
            epochs,
            spare: ChangeChunk::default(),
            was_short: false,
        }
    }

    /// Adds the changes of a publication: to the last batch, if that has at most `joined` bytes
    /// then and no reader looks at it. `batch` is empty afterwards.
    fn add(&mut self, batch: &mut ChangeChunk, joined: usize) {
        let bytes = batch.filled_bytes();
        let is_short = bytes <= joined / 8;
        let may_join = is_short && self.was_short;
        self.was_short = is_short;
        let last = self.batches.back_mut().filter(|last| may_join && last.filled_bytes() + bytes <= joined);
        let has_room = last.is_some();
        if let Some(last) = last.and_then(Arc::get_mut) {
            self.bytes -= last.bytes();
            last.append(batch);
            self.bytes += last.bytes();
            return;
        }
        let new = if !is_short {
            std::mem::take(batch)
        } else {
            // The memory is for a batch that others will join.
            let mut new =
                if has_room || !may_join { ChangeChunk::default() } else { std::mem::take(&mut self.spare) };
            new.append(batch);
            new
        };
        self.bytes += new.bytes();
        self.batches.push_back(Arc::new(new));
    }
}

impl Changes {
    pub(super) fn new(budget: &Arc<Budget>) -> Changes {
        Changes {
            budget: Arc::clone(budget),
            charge: Spin::new(budget.charge(Part::History)),
            limit: AtomicUsize::new(DEFAULT_LIMIT),
            kept: Spin::new(Kept::after(SlotEpoch::of(0, None))),
            watches: AtomicUsize::new(0),
            was_watched: AtomicBool::new(false),
            news: Notify::new(),
            notifier: Notify::new(),
            large_parts: Semaphore::new(MAX_LARGE_PARTS),
        }
    }

    /// Limits the history to about `bytes`. The newest batch is kept in any case.
    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed).min(self.budget.share())
    }

    /// Another state takes the place of the present one. What has led to it is not known.
    pub(crate) fn restart(&self, applied: SlotEpoch) {
        let fresh = Kept::after(applied);
        let old = self.kept.lock(|kept| std::mem::replace(kept, fresh));
        drop(old);
        self.charge.lock(|charge| charge.set(0));
        self.notify();
    }

    /// Whether the history has had a watch.
    pub(crate) fn keeps_all(&self) -> bool {
        self.was_watched.load(Ordering::Relaxed)
    }

    /// Everything until entry `index` is applied, and `fresh` has the changes since the last call.
    pub(crate) fn publish(&self, index: u64, fresh: &mut Fresh, data_bytes: u64) {
        let lost = std::mem::take(&mut fresh.lost);
        fresh.runs.clear();
        let mut limit = self.limit();
        if self.limit.load(Ordering::Relaxed) <= DEFAULT_LIMIT && !self.keeps_all() {
            limit = limit.min(MIN_UNWATCHED_BYTES.max((data_bytes / UNWATCHED_SHARE) as usize));
        }
        let joined = JOINED_BYTES.min(limit / MIN_BATCHES);
        // Freed behind the lock.
        let mut gone = Vec::new();
        self.kept.lock(|kept| {
            kept.next = kept.next.max(index + 1);
            kept.epochs.extend(fresh.epochs.drain(..));
            kept.epochs.drain(..kept.epochs.len().saturating_sub(MAX_EPOCHS));
            if lost > 0 {
                gone.extend(kept.batches.drain(..));
                kept.bytes = 0;
                kept.oldest = lost + 1;
            }
            if !fresh.batch.records.is_empty() {
                kept.add(&mut fresh.batch, joined);
            }
            while kept.bytes > limit && kept.batches.len() > 1 {
                let oldest = kept.batches.pop_front().expect("there are two");
                kept.bytes -= oldest.bytes();
                kept.oldest = oldest.last_revision() + 1;
                gone.push(oldest);
            }
            self.charge.lock(|charge| charge.set(kept.bytes));
        });
        // Memory that is used again need not come from the system.
        let spare = gone.pop().and_then(Arc::into_inner).filter(|batch| batch.bytes() <= 3 * joined);
        if let Some(mut spare) = spare {
            spare.clear();
            let old = self.kept.lock(|kept| std::mem::replace(&mut kept.spare, spare));
            drop(old);
        }
        drop(gone);
        // A watch that begins now looks after it is counted.
        if self.watches.load(Ordering::SeqCst) > 0 {
            self.notify();
        }
    }

    /// Has the watches look for changes, and ends the wait in [`Changes::relay`].
    pub fn notify(&self) {
        self.news.notify_one();
    }

    /// Waits for changes and wakes all watches; gives how many there are. A fiber of its own does
    /// so again and again: the writer wakes only this one, however many watches there are.
    pub fn relay(&self) -> usize {
        self.news.wait();
        self.notifier.notify_all();
        self.watches.load(Ordering::SeqCst)
    }

    /// Wakes all watches.
    pub fn wake_all(&self) {
        self.notifier.notify_all();
    }

    /// Begins a watch. `None` if there are `most` already.
    pub fn begin_watch(&self, most: usize) -> Option<Watching<'_>> {
        self.was_watched.store(true, Ordering::Relaxed);
        let watching = Watching(self);
        // Dropped if it is one too many.
        (self.watches.fetch_add(1, Ordering::SeqCst) < most).then_some(watching)
    }

    /// Has [`Changes::notifier`] report each publication, for a reader of the log.
    pub fn listen(&self) -> Watching<'_> {
        self.watches.fetch_add(1, Ordering::SeqCst);
        Watching(self)
    }

    /// A wait for changes: it sees those that are published from now on.
    pub fn notifier(&self) -> Notified<'_> {
        self.notifier.notified()
    }

    /// The epoch after the one with the index `known`. Without that, the last one before `cursor`.
    ///
    /// # Errors
    /// If epochs from `cursor` on are gone.
    pub fn next_epoch(
        &self,
        known: Option<u64>,
        cursor: WatchCursor,
    ) -> Result<Option<Arc<SlotEpoch>>, Compacted> {
        self.kept.lock(|Kept { epochs, oldest, .. }| {
            let Some(before) = epochs.partition_point(|it| it.index < cursor.revision).checked_sub(1) else {
                return Err(Compacted { oldest: (*oldest).max(epochs[0].index + 1) });
            };
            let next = known.map_or(before, |known| epochs.partition_point(|it| it.index <= known));
            Ok(epochs.get(next).cloned())
        })
    }

    /// The entry with which the shard has gained slots first after the move with this number.
    pub fn first_gain_after(&self, number: u64) -> Option<u64> {
        self.kept.lock(|kept| kept.epochs.iter().find(|it| it.gained > number).map(|it| it.index))
    }

    /// Some changes of `scope` from `cursor` on, and where to go on. If there is nothing new, that
    /// is `cursor` itself.
    ///
    /// # Errors
    /// If changes from there on are gone.
    pub fn after(
        &self,
        cursor: WatchCursor,
        scope: &Scope,
        bytes: usize,
    ) -> Result<(Vec<Change>, WatchCursor), Compacted> {
        let (batch, next) = self.batch_from(cursor.revision)?;
        match batch {
            Some(batch) => Ok(batch.read(cursor, scope, bytes)),
            None if next > cursor.revision => Ok((Vec::new(), WatchCursor::at(next))),
            None => Ok((Vec::new(), cursor)),
        }
    }

    /// Returns the first batch with changes from `revision` on, and the revision after all.
    fn batch_from(&self, revision: u64) -> Result<(Option<Arc<ChangeChunk>>, u64), Compacted> {
        self.kept.lock(|kept| {
            if revision < kept.oldest {
                return Err(Compacted { oldest: kept.oldest });
            }
            let first = kept.batches.partition_point(|batch| batch.last_revision() < revision);
            Ok((kept.batches.get(first).cloned(), kept.next))
        })
    }
}
