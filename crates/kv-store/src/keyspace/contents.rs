//! `Contents`: one state, and the protocol between its writer and its readers.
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

pub use super::item::{Datum, Item};

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use fiber_runtime::sync::Spin;
use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::position::hash;
use kv_protocol::command::program::DATABASES;

use super::arrivals::Arrivals;
use super::census::{Census, Tally};
use super::database::Database;
use super::departed::Departed;
use super::effort::Effort;
use super::hashes::Hashes;
use super::hidden::Hidden;
use super::horizon::{Horizon, Pins, Reach};
use super::page::Held;
use super::removals::Removals;
use super::reserved::{RESERVED, RESERVED_DATABASE};
use super::sessions::Records;
use super::shared_changes::SharedChanges;
use super::summary::Summary;
use super::table::Pages;
use super::times::Times;
use super::usage::Tick;
use crate::per_thread::PerThread;

pub use kv_values::value::Value;

/// One state: everything since the last restore.
///
/// # Invariants
/// `horizon <= floor <= published`, and none of them goes back.
#[derive(Debug)]
pub(crate) struct Contents {
    databases: Box<[Database]>,
    pub(crate) sessions: Records,
    pub(crate) times: Times,
    pub(crate) removals: Removals,
    pub(crate) departed: Departed,
    pub(crate) arrivals: Arrivals,
    pub(crate) census: Census,
    pub(crate) shared_changes: SharedChanges,
    pub(crate) hashes: Hashes,
    /// Since when the [usage](super::usage) of keys is counted, by the clock of the log.
    pub(super) usage_began_ms: OnceLock<u64>,
    pub(crate) effort: Effort,
    /// As of the published revision.
    pub(super) hidden: Spin<Hidden>,
    /// Tests make the state differ: the next entry is not applied.
    #[cfg(feature = "sim")]
    pub(crate) skips_entry: AtomicBool,
    /// [`Summary::next_deadline`], for a quick look.
    pub(super) next_deadline: AtomicU64,
    /// The last entry that has removed an expired key which the leader has not named. It is stored
    /// before the removal. Relaxed: the locks of the pages and of the expiry index order it.
    pub(crate) unnamed_expiry: AtomicU64,
    /// The sum over all databases, for a quick look.
    pub(super) memory_bytes: AtomicU64,
    /// The revision that has emptied the database which is swept next; `u64::MAX` if there is none.
    pub(super) next_sweep: AtomicU64,
    /// Readers see versions up to here. Stored with Release by the writer, loaded with Acquire by
    /// readers.
    pub(super) published: AtomicU64,
    /// The oldest revision that can be read.
    horizon: AtomicU64,
    /// Revisions before it are readable only if they are pinned.
    floor: AtomicU64,
    /// Only the writer publishes and moves the horizon, so a pin that it has missed is of the
    /// published revision, or in the slot of an older pin.
    pub(super) readers: PerThread<Readers>,
    /// Set before a revision of a shard is published. Relaxed: the publication orders it.
    pub(crate) is_shard: AtomicBool,
    /// Set before a revision with the record of a source is published, and cleared after one
    /// without it. Relaxed: the publication orders it.
    pub(crate) may_have_source: AtomicBool,
    /// Set before a revision with a stored setting is published. Relaxed for the same reason.
    pub(crate) may_have_settings: AtomicBool,
    /// It lacks the keys of clients, see [`Contents::vacated`].
    pub(super) is_vacated: bool,
}

/// What the readers of one slot share. A batch needs both parts, so they have one lock.
#[derive(Debug, Default)]
pub(super) struct Readers {
    pub(super) pins: Pins,
    summary: Arc<Summary>,
}

impl Contents {
    pub(crate) fn new() -> Contents {
        Contents {
            databases: (0..DATABASES).map(Database::new).collect(),
            sessions: Records::default(),
            times: Times::default(),
            removals: Removals::new(),
            departed: Departed::new(),
            arrivals: Arrivals::default(),
            census: Census::default(),
            shared_changes: SharedChanges::default(),
            hashes: Hashes::default(),
            usage_began_ms: OnceLock::new(),
            effort: Effort::default(),
            hidden: Spin::default(),
            #[cfg(feature = "sim")]
            skips_entry: Default::default(),
            next_deadline: AtomicU64::new(u64::MAX),
            memory_bytes: AtomicU64::new(0),
            unnamed_expiry: AtomicU64::new(0),
            next_sweep: AtomicU64::new(u64::MAX),
            published: AtomicU64::new(0),
            horizon: AtomicU64::new(0),
            floor: AtomicU64::new(0),

            readers: PerThread::default(),
            is_shard: AtomicBool::new(false),
            may_have_source: AtomicBool::new(false),
            may_have_settings: AtomicBool::new(false),
            is_vacated: false,
        }
    }

    /// Returns the published state without the keys of clients. Users, settings and counts stay.
    /// Called by the writer.
    pub(crate) fn vacated(&self) -> Contents {
        let summary = *self.summary();
        let vacated = Contents {
            is_shard: self.is_shard.load(Ordering::Relaxed).into(),
            may_have_source: self.may_have_source.load(Ordering::Relaxed).into(),
            may_have_settings: self.may_have_settings.load(Ordering::Relaxed).into(),
            is_vacated: true,
            ..Contents::new()
        };
        let at = summary.applied_index;
        let mut pages = Pages::default();
        self.database(RESERVED_DATABASE).visit(Bound::Included(RESERVED), at, |key, revision, value| {
            if key.starts_with(RESERVED) {
                vacated.database(RESERVED_DATABASE).load_name(key);
                pages.push(hash(key), key, &Held { revision, string: Some(value) });
            }
            key.starts_with(RESERVED)
        });
        let are_new = vacated.database(RESERVED_DATABASE).load(pages);
        assert!(are_new, "a reserved key comes twice at {at}");
        vacated.times.set(at, summary.time);
        vacated.publish(summary, self.hidden.lock(|hidden| *hidden));
        vacated
    }

    /// Converts a time of the log; `None` if the usage of keys is not counted.
    #[inline]
    pub(crate) fn tick(&self, time: u64) -> Option<Tick> {
        self.usage_began_ms.get().map(|began| Tick::between(*began, time))
    }

    pub(crate) fn database(&self, database: u8) -> &Database {
        &self.databases[usize::from(database)]
    }

    /// The counts at the published revision.
    pub(crate) fn summary(&self) -> Arc<Summary> {
        self.readers.lock_own(|readers| Arc::clone(&readers.summary))
    }

    /// The time of the log at a revision.
    pub(crate) fn time(&self, at: u64) -> u64 {
        self.times.at(at)
    }

    /// What a key holds at a revision, unless its time has come.
    pub(super) fn item(&self, database: u8, key: &[u8], at: u64) -> Option<Item> {
        let item = self.database(database).get(key, at)?.1.item;
        if item.may_expire() { item.at(self.time(at)) } else { Some(item) }
    }

    /// Shows readers everything up to `summary.applied_index`.
    pub(crate) fn publish(&self, summary: Summary, hidden: Hidden) {
        let published = self.published.load(Ordering::Relaxed);
        assert!(
            summary.applied_index >= published,
            "{} is published after {published}",
            summary.applied_index
        );
        self.hidden.lock(|published| *published = hidden);
        let summary = Arc::new(summary);
        self.readers.for_each(|readers| readers.summary = Arc::clone(&summary));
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

    /// Shows readers what is swept next.
    pub(crate) fn note_sweep(&self, next: Option<u64>) {
        self.next_sweep.store(next.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Moves the horizon and the floor as far as the pins allow.
    pub(crate) fn advance_horizon(&self) -> Horizon {
        let horizon = self.horizon();
        let former = self.floor.swap(horizon.floor, Ordering::SeqCst);
        assert!(horizon.floor >= former, "the floor goes back from {former} to {horizon:?}");
        self.horizon.store(horizon.revision, Ordering::SeqCst);
        horizon
    }

    /// Whether no version was removed that a revision sees. A reader without a pin asks afterwards.
    #[inline]
    pub(crate) fn is_readable(&self, revision: u64) -> bool {
        self.floor.load(Ordering::SeqCst) <= revision
    }

    /// What readers may need at the moment.
    pub(crate) fn horizon(&self) -> Horizon {
        let mut horizon = Horizon::from(self.published.load(Ordering::Acquire));
        self.readers.for_each(|readers| readers.pins.hold_back(&mut horizon));
        horizon
    }

    /// Removes all keys of a database at a revision.
    pub(crate) fn empty(&self, database: u8, revision: u64) {
        self.database(database).empty(revision, self.horizon.load(Ordering::SeqCst));
    }

    /// Keeps only the published revision readable, and returns its counts. During a publication it
    /// returns `None`, because the counts are ahead.
    pub(super) fn hold_with_summary(&self, slot: usize) -> Option<Arc<Summary>> {
        self.readers.lock(slot, |Readers { pins, summary }| {
            if summary.applied_index != self.published.load(Ordering::Acquire) {
                return None;
            }
            pins.add(summary.applied_index, Reach::One);
            Some(Arc::clone(summary))
        })
    }

    /// Keeps `revision` readable, or the published one if none is named.
    pub(super) fn hold(&self, slot: usize, revision: Option<u64>, reach: Reach) -> u64 {
        self.readers.lock(slot, |Readers { pins, .. }| {
            let revision = revision.unwrap_or_else(|| self.published.load(Ordering::Acquire));
            let floor = self.floor.load(Ordering::SeqCst);
            assert!(floor <= revision, "revision {revision} is below {floor} and cannot be pinned");
            pins.add(revision, reach);
            revision
        })
    }
}
