//! `ChangeLog`: the committed entries on this node's disk, for the readers of `CHANGES`.
//!
//! The readers of a node share the entries that were read last. Files leave the history when they
//! are older than the retention, or when the disk needs their room.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Semaphore, Spin};
use fiber_runtime::{offload, time};
use kv_protocol::command::effect;
use kv_protocol::command::reserved::{READERS_SETTING, READERS_SINCE_SETTING};
use kv_protocol::command::since::DETAILS_SINCE;
use kv_values::budget::{Budget, Charge, Part};
use raft_core::core::{Entry, EntryKind, Index};
use raft_core::wal::WalError;
use serde::{Deserialize, Serialize};

use super::Group;

/// The reads that stay in memory, and their bytes. The newest one stays in any case.
const MAX_CHUNKS: usize = 256;
const MAX_BYTES: usize = 8 << 20;

/// They are freed after this time without a read.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// The reads of the disk at a time. Further readers wait, and may then share one of them.
const MAX_LOADS: usize = 2;

/// The files that one check removes for their age. It reads the end of each.
const MAX_OUTDATED: usize = 8;

/// The first bytes of an entry that its checksum covers.
const CHECKED_BYTES: usize = 256;

/// A place in the log, after a command.
///
/// It names its history. A log that was cut by a forced election, or set back with its disk, may
/// have the same index and term again, but not with the same millisecond and the same command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPoint {
    /// The next entry to read.
    pub(crate) next: Index,
    /// The time of the entry before it, and that entry's term with its checksum. 0 if not known.
    #[serde(default)]
    pub(crate) time: u64,
    #[serde(default)]
    pub(crate) name: u64,
}

impl LogPoint {
    pub(crate) fn after(entry: &Entry) -> LogPoint {
        let time = effect::read_entry(&entry.data).ok().flatten().and_then(|(time, _)| time);
        let checksum = crc32c::crc32c(&entry.data[..entry.data.len().min(CHECKED_BYTES)]);
        LogPoint {
            next: entry.id.index + 1,
            time: time.unwrap_or(0),
            name: entry.id.term << 32 | u64::from(checksum),
        }
    }
}

/// Consecutive entries.
pub(crate) struct Entries(Arc<Vec<Entry>>, usize);

impl Deref for Entries {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.0[self.1..]
    }
}

/// What a node keeps for readers, as of its last check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retained {
    pub bytes: u64,
    pub limit_bytes: u64,
    /// The time of the oldest change; 0 without readers.
    pub oldest_ms: u64,
}

struct Chunks {
    /// The newest read is first.
    all: VecDeque<(Arc<Vec<Entry>>, usize)>,
    charge: Charge,
    used: Option<Instant>,
}

/// See the module's documentation.
pub struct ChangeLog {
    chunks: Spin<Chunks>,
    loads: Semaphore,
    retained: Spin<Retained>,
    /// The oldest entry, and the last one of the oldest file, each with its time.
    times: Spin<[(Index, u64); 2]>,
}

impl ChangeLog {
    pub(super) fn new(budget: &Arc<Budget>) -> ChangeLog {
        let chunks = Chunks { all: VecDeque::new(), charge: budget.charge(Part::History), used: None };
        ChangeLog {
            chunks: Spin::new(chunks),
            loads: Semaphore::new(MAX_LOADS),
            retained: Spin::default(),
            times: Spin::default(),
        }
    }

    pub fn retained(&self) -> Retained {
        self.retained.lock(|retained| *retained)
    }

    fn find(&self, index: Index) -> Option<Entries> {
        let now = time::recent();
        self.chunks.lock(|chunks| {
            chunks.used = Some(now);
            chunks.all.iter().find_map(|(entries, _)| {
                let start = index.checked_sub(entries[0].id.index)? as usize;
                (start < entries.len()).then(|| Entries(Arc::clone(entries), start))
            })
        })
    }

    fn keep(&self, entries: &Arc<Vec<Entry>>) {
        let own = entries.iter().map(|entry| entry.data.len() + 2 * size_of::<Entry>()).sum();
        drop(self.chunks.lock(|Chunks { all, charge, .. }| {
            all.push_front((Arc::clone(entries), own));
            let mut bytes = 0;
            let fits = all.iter().take(MAX_CHUNKS).take_while(|(_, size)| {
                let fits = bytes == 0 || bytes + size <= MAX_BYTES;
                bytes += if fits { *size } else { 0 };
                fits
            });
            let kept = fits.count();
            charge.set(bytes);
            Vec::from_iter(all.drain(kept..))
        }));
    }

    fn free_if_idle(&self) {
        let now = time::now();
        drop(self.chunks.lock(|chunks| {
            chunks.used.take_if(|used| now >= *used + IDLE_TIME)?;
            chunks.charge.set(0);
            Some(std::mem::take(&mut chunks.all))
        }));
    }
}

impl Group {
    /// A time of the readers' marks, in milliseconds since 1970; 0 if there has been no reader.
    pub(crate) fn readers_mark(&self, name: &str) -> u64 {
        self.store.view().setting(name).map_or(0, i64::cast_unsigned)
    }

    /// Whether the entries that are made at `now` are detailed.
    #[inline]
    pub(crate) fn adds_details(&self, now: u64) -> bool {
        self.readers_mark(READERS_SETTING) > now && self.versions.all_understand(DETAILS_SINCE)
    }

    /// Returns the applied entries from `index` on, about a MiB of them. `None` if this node lacks
    /// the first one.
    ///
    /// # Errors
    /// The disk cannot be read now.
    pub(crate) fn entries_from(&self, index: Index) -> Result<Option<Entries>, String> {
        let log = &self.change_log;
        if index > self.replica().applied_index() {
            return Ok(Some(Entries(Arc::default(), 0)));
        } else if let Some(entries) = log.find(index) {
            return Ok(Some(entries));
        }
        let _permit = log.loads.acquire();
        if let Some(entries) = log.find(index) {
            return Ok(Some(entries));
        }
        match offload(|| self.replica().history_after(index - 1)) {
            Ok(entries) => Ok(entries.map(Arc::new).inspect(|it| log.keep(it)).map(|it| Entries(it, 0))),
            Err(error @ WalError::Corrupt { .. }) => {
                tracing::warn!(target: "kvserver::group::change_log", %error, "changes are damaged at this node");
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns the last command before the entry `index`; `None` if this node lacks it.
    ///
    /// # Errors
    /// As [`Group::entries_from`].
    pub(crate) fn command_before(&self, index: Index) -> Result<Option<Entry>, String> {
        for earlier in (1..index).rev() {
            match self.entries_from(earlier)?.and_then(|entries| entries.first().cloned()) {
                Some(entry) if entry.kind != EntryKind::Command => {}
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// Removes the history that is older than `retention` or beyond `limit_bytes`, and all of it
    /// when the readers have left.
    pub fn trim_history(&self, retention: Duration, limit_bytes: u64) {
        self.change_log.free_if_idle();
        let mut history = self.replica().history();
        let bytes_before = history.bytes;
        // The time of the log, because the date of this node may be wrong.
        let now = self.store.summary().time;
        let has_readers = self.readers_mark(READERS_SETTING) > now;
        // Until then the marks may be old.
        let is_current = self.is_caught_up() && self.store.keys().is_some();
        let needed = if is_current && !has_readers { Index::MAX } else { 0 };
        // The time of the log stands still while the store follows a source.
        let knows_age = is_current && has_readers && !self.store.view().has_source();
        let is_old =
            |end: &Index| self.time_at(1, *end).is_some_and(|it| it + (retention.as_millis() as u64) < now);
        for _ in (0..MAX_OUTDATED).take_while(|_| has_readers || bytes_before > 0) {
            let outdated = history.oldest_file_end.filter(|end| knows_age && is_old(end));
            offload(|| self.replica().trim_history(outdated.map_or(needed, |end| end + 1), limit_bytes));
            history = self.replica().history();
            if outdated.is_none() {
                break;
            }
        }
        let oldest_ms = has_readers.then(|| self.time_at(0, history.first)).flatten();
        let oldest_ms = oldest_ms.map_or(0, |time| time.max(self.readers_mark(READERS_SINCE_SETTING)));
        let retained = Retained { bytes: history.bytes, limit_bytes, oldest_ms };
        self.change_log.retained.lock(|own| *own = retained);
    }

    /// The time of the first command from `index` on, which is remembered under `slot`.
    fn time_at(&self, slot: usize, index: Index) -> Option<u64> {
        let (known, time) = self.change_log.times.lock(|times| times[slot]);
        if known == index {
            return Some(time);
        }
        let time_of = |entries: Entries| {
            let command = entries.iter().find(|entry| entry.kind == EntryKind::Command).cloned();
            command.or_else(|| self.command_before(index).ok()?).map(|entry| LogPoint::after(&entry).time)
        };
        // A damaged file counts as old.
        let time = self.entries_from(index).ok()?.and_then(time_of).unwrap_or(0);
        self.change_log.times.lock(|times| times[slot] = (index, time));
        Some(time)
    }
}
