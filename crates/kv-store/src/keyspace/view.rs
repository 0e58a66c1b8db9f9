//! `View`: reads of the newest published revision. [`contents`](super::contents) has the protocol
//! by which a point read needs no pin.

use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{KeyPage, Read, ReadOutcome};
use kv_protocol::slots;
use kv_protocol::source::{Source, WayBack};
use kv_values::value::Value;

use super::census::Keys;
use super::contents::Contents;
use super::effort::RestartTime;
use super::hidden::Hidden;
use super::horizon::Reach;
use super::item::Datum;
use super::pin::Pin;
use super::reserved::{self, RESERVED_DATABASE, SOURCE, USERS, WAY_BACK};
use super::summary::Summary;
use crate::per_thread;

/// How often a point read is tried without a pin.
const OPTIMISTIC_READS: usize = 4;

/// A state that is being read. Each read sees the newest published revision.
#[derive(Clone, Debug)]
pub struct View {
    pub(super) contents: Arc<Contents>,
}

impl View {
    /// The counts at the published revision.
    pub fn summary(&self) -> Summary {
        *self.contents.summary()
    }

    /// Estimates a restart of a node whose log has `log_bytes` after the newest snapshot.
    pub fn restart_time(&self, log_bytes: u64) -> RestartTime {
        self.contents.effort.restart_time(&self.contents.summary(), log_bytes)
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

    /// Whether a snapshot, a backup or another long walk keeps replaced values in memory.
    pub fn has_long_pin(&self) -> bool {
        self.contents.horizon().has_long_pin_before(self.published())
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

    /// Whether the store follows a source. The time of the log stands still then.
    pub fn has_source(&self) -> bool {
        self.contents.may_have_source.load(Ordering::Relaxed)
            && self.value(RESERVED_DATABASE, &Bytes::from_static(SOURCE)).is_some()
    }

    pub fn source(&self) -> Option<Source> {
        let record =
            self.has_source().then(|| self.get_from(RESERVED_DATABASE, &Bytes::from_static(SOURCE)))??;
        slots::decode(&record).ok()
    }

    /// The way back, if the old server is meant to be a replica now.
    pub fn way_back(&self) -> Option<WayBack> {
        let record = self.get_from(RESERVED_DATABASE, &Bytes::from_static(WAY_BACK))?;
        slots::decode::<WayBack>(&record).ok().filter(|it| it.replica.is_some() && !self.has_source())
    }

    /// The value that `CONFIG SET` has given a setting.
    pub fn setting(&self, name: &str) -> Option<i64> {
        if !self.contents.may_have_settings.load(Ordering::Relaxed) {
            return None;
        }
        let value =
            self.get_from(RESERVED_DATABASE, &reserved::lookup_key(reserved::SETTING, name.as_bytes()))?;
        std::str::from_utf8(&value).ok()?.parse().ok()
    }

    /// The counts of the keys that clients do not see.
    pub fn hidden(&self) -> Hidden {
        self.contents.hidden.lock(|hidden| *hidden)
    }

    pub(crate) fn get_from(&self, database: u8, key: &[u8]) -> Option<Bytes> {
        self.value(database, key)?.into_string()
    }

    /// The value of a key, of any type.
    pub fn value(&self, database: u8, key: &[u8]) -> Option<Value> {
        for _ in 0..OPTIMISTIC_READS {
            let at = self.contents.published.load(Ordering::Acquire);
            let found = self.contents.item(database, key, at);
            fence(Ordering::Acquire);
            if self.contents.is_readable(at) {
                return found.map(|item| item.value);
            }
        }
        let pin = self.pin();
        self.contents.item(database, key, pin.revision()).map(|item| item.value)
    }

    /// The length of a key's value, 0 if there is none.
    pub fn length(&self, key: &Bytes) -> usize {
        self.value(0, key).and_then(|value| value.string_len()).unwrap_or(0)
    }

    /// Keeps the published revision readable, and all later ones, until the pin is dropped.
    pub fn pin(&self) -> Pin {
        Pin::new(Arc::clone(&self.contents), per_thread::slot(), None, Reach::AllLater)
    }

    /// Keeps only the published revision readable.
    pub fn pin_one(&self) -> Pin {
        Pin::new(Arc::clone(&self.contents), per_thread::slot(), None, Reach::One)
    }

    /// Keeps the published revision readable for a walk over all keys. However much is written
    /// meanwhile, the pin holds no more memory than the keys take now, and the undo logs of large
    /// collections.
    pub fn pin_long(&self) -> Pin {
        Pin::new(Arc::clone(&self.contents), per_thread::slot(), None, Reach::Long)
    }

    /// A page of about `limit` keys in the order of their positions, from `position` on. A walk
    /// from 0 over all pages gives every key that exists all the time, whatever else changes and
    /// whichever replica gives each page.
    pub fn scan(&self, position: u64, limit: u32) -> KeyPage {
        let pin = self.pin();
        pin.contents.database(0).scan(position, limit, pin.revision(), false, |key, _| pin.has(key))
    }

    /// Whether the next entry removes some of what emptied databases have left in memory. It cannot
    /// while a reader may still see that.
    pub fn can_sweep(&self) -> bool {
        let next = self.contents.next_sweep.load(Ordering::Relaxed);
        next < u64::MAX && next <= self.contents.horizon().revision
    }

    /// Builds the indices of names that repeated searches for a prefix have asked for. That passes
    /// all keys of their databases, and yields.
    pub fn index_names(&self) {
        (0..DATABASES).for_each(|database| self.contents.database(database).index_names());
    }

    /// Whether the next entry counts some of the keys that the cluster had before it was a shard.
    pub fn is_counting(&self) -> bool {
        self.contents.census.is_partial()
    }

    /// See [`Census::foreign_keys`](super::census::Census::foreign_keys).
    pub fn foreign_keys(&self) -> Option<Keys> {
        self.contents.census.foreign_keys(self.published())
    }

    /// Whether a key may end some time.
    pub fn has_deadlines(&self) -> bool {
        self.contents.next_deadline.load(Ordering::Relaxed) < u64::MAX
    }

    /// Whether a key that `read` asks for ends at `now` and is still there: [`Summary::time`] is
    /// before its deadline.
    pub fn has_expiring(&self, read: &Read, now: u64) -> bool {
        if self.contents.next_deadline.load(Ordering::Relaxed) > now || self.has_source() {
            return false;
        }
        // The writer may have removed it already, unseen by readers.
        let pin = self.pin();
        let time = pin.time();
        let ends = |key: &Bytes| {
            let found = self.contents.database(0).get(key, pin.revision());
            found.is_some_and(|(_, Datum { item, .. })| item.expires_within(time, now))
        };
        match read {
            Read::Get { key } | Read::Length { key } => ends(key),
            Read::MultiGet { keys } | Read::Exists { keys } => keys.iter().any(ends),
            Read::Count | Read::Scan { .. } => true,
        }
    }

    /// Pins the published revision, and returns its counts.
    pub fn pin_with_summary(self) -> (Pin, Arc<Summary>) {
        Pin::with_summary(self.contents)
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
