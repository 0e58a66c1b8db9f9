//! Turns the records of a log into its contents. With a limit of memory, only the end of the
//! entries is kept.

use std::path::Path;

use bytes::Bytes;

use crate::core::{Entry, EntryId, EntryKind, HardState, Index, Marks, SnapshotMeta, Term};

use super::error::WalError;
use super::identity::Identity;
use super::reader::Spans;
use super::record::{self, Record};
use super::recovered::{Recovered, SegmentInfo, TornTail};
use super::remains::Remains;
use super::segment::{self, Batch};

/// The committed entries between the snapshot and [`Recovered::entries`], which are only on disk.
#[derive(Clone, Debug)]
pub(crate) struct Evicted {
    pub(crate) marks: Marks,
    /// The last of them that changes the members.
    pub(crate) change: Option<Entry>,
}

impl Evicted {
    /// No entries, after `base`.
    pub(super) fn after(base: EntryId) -> Evicted {
        Evicted { marks: Marks::new(base), change: None }
    }
}

/// The state after the records that were replayed so far.
#[derive(Default)]
pub(super) struct Replay {
    /// The remains in the segment that is being read. Its end takes them.
    pub(super) remains: Option<Remains>,
    pub(super) identity: Option<Identity>,
    pub(super) spans: Spans,
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    /// Index of `entries[0]`, or of the next entry if there is none.
    pub(super) first: Index,
    entries: Vec<Entry>,
    /// The entries before `first`, if some were evicted.
    evicted: Option<Evicted>,
    memory_limit: Option<u64>,
    /// Bytes of the batches since the last eviction.
    unchecked: u64,
}

impl Replay {
    /// Makes a replay that keeps about `memory_limit` bytes of committed entries, or all.
    pub(super) fn new(memory_limit: Option<u64>) -> Replay {
        Replay { memory_limit, ..Replay::default() }
    }

    fn last_index(&self) -> Index {
        self.first + self.entries.len() as u64 - 1
    }

    fn last(&self) -> Option<EntryId> {
        self.entries.last().map(|entry| entry.id)
    }

    fn snapshot_index(&self) -> Index {
        self.snapshot.as_ref().map_or(0, |meta| meta.last.index)
    }

    pub(super) fn batch(
        &mut self,
        info: &mut SegmentInfo,
        offset: u64,
        batch: Batch,
    ) -> Result<(), WalError> {
        let end = batch.records_end();
        let (records, last) = (batch.records, batch.last);
        let bytes = Bytes::from(batch.bytes);
        let place = offset..offset + (bytes.len() as u64).next_multiple_of(info.header.block_bytes.into());
        let mut at = segment::BATCH_HEAD;
        let committed = self.hard_state.commit_index.max(self.snapshot_index());
        let corrupt = |at: usize, expected: String, found: String| {
            WalError::corrupt(&info.path, offset + at as u64, expected, found)
        };
        for number in 0..records {
            let (record, next) = record::decode(&bytes, at, end)
                .map_err(|found| corrupt(at, format!("record {number} of {records}"), found))?;
            let index = if let Record::Entry(entry) = &record { Some(entry.id.index) } else { None };
            if matches!(record, Record::Snapshot { keeps_suffix: false, .. }) {
                self.spans.cut_after(committed);
            }
            self.record(record).map_err(|(expected, found)| corrupt(at, expected, found))?;
            if let Some(index) = index {
                info.max_index = info.max_index.max(index);
                self.spans.note(&info.header, place.clone(), index..=index);
            }
            at = next;
        }
        if at != end {
            return Err(corrupt(at, format!("the end of the batch after {records} records"), "more".into()));
        }
        // The commit record repeats the position of the last entry. Right after the start of a log
        // whose first segments were removed, it may name an entry that only those segments held.
        if let Some(held) = self.last()
            && held != last
        {
            return Err(corrupt(end, format!("{held:?} as the last entry"), format!("{last:?}")));
        }
        self.unchecked += bytes.len() as u64;
        if let Some(limit) = self.memory_limit.filter(|limit| self.unchecked > limit / 4) {
            self.evict(limit);
        }
        Ok(())
    }

    /// Evicts the committed entries before the last `limit` bytes. The last entry always stays.
    fn evict(&mut self, limit: u64) {
        self.unchecked = 0;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += (entry.size() + size_of::<Entry>()) as u64;
            bytes <= limit
        };
        let kept = self.entries.iter().rev().take_while(fits).count().max(1);
        let committed = self.entries.partition_point(|entry| entry.id.index <= self.hard_state.commit_index);
        for entry in self.entries.drain(..committed.min(self.entries.len().saturating_sub(kept))) {
            // The snapshot gives the base its term.
            let evicted = self
                .evicted
                .get_or_insert_with(|| Evicted::after(EntryId { term: 0, index: self.first - 1 }));
            evicted.marks.push(&entry);
            self.first += 1;
            if entry.kind == EntryKind::ConfChange {
                // A copy, so that its batch is freed.
                evicted.change = Some(Entry { data: Bytes::copy_from_slice(&entry.data), ..entry });
            }
        }
    }

    fn record(&mut self, record: Record) -> Result<(), (String, String)> {
        match record {
            Record::Entry(entry) => self.entry(entry),
            Record::HardState(hard_state) => {
                if hard_state.term < self.hard_state.term {
                    let expected = format!("a term of at least {}", self.hard_state.term);
                    return Err((expected, format!("hard state with term {}", hard_state.term)));
                }
                self.hard_state = hard_state;
                Ok(())
            }
            Record::Snapshot { meta, keeps_suffix } => {
                if meta.last.index < self.snapshot_index() {
                    let expected = format!("a snapshot at or after {}", self.snapshot_index());
                    return Err((expected, format!("snapshot {:?}", meta.last)));
                }
                if keeps_suffix && meta.last.index > self.last_index() {
                    let expected = format!("a snapshot at or before {}", self.last_index());
                    return Err((expected, format!("snapshot {:?}", meta.last)));
                }
                self.evicted
                    .take_if(|evicted| !keeps_suffix || meta.last.index >= evicted.marks.edge().index);
                if !keeps_suffix {
                    self.entries.clear();
                    self.first = meta.last.index + 1;
                } else if meta.last.index >= self.first {
                    self.entries.drain(..(meta.last.index + 1 - self.first) as usize);
                    self.first = meta.last.index + 1;
                }
                self.snapshot = Some(meta);
                Ok(())
            }
            Record::Identity(identity) => {
                self.identity = Some(identity);
                Ok(())
            }
            Record::Remains(remains) => {
                self.remains = Some(remains);
                Ok(())
            }
        }
    }

    fn entry(&mut self, entry: Entry) -> Result<(), (String, String)> {
        let EntryId { term, index } = entry.id;
        let found = || format!("entry {index} of term {term}");
        if index <= self.snapshot_index() || index > self.last_index() + 1 {
            let expected = format!("an index in {}..={}", self.snapshot_index() + 1, self.last_index() + 1);
            return Err((expected, found()));
        }
        if index < self.first && self.evicted.is_some() {
            return Err((
                format!("an index of at least {}, earlier ones are committed", self.first),
                found(),
            ));
        }
        if index < self.first {
            self.entries.clear();
            self.first = index;
        } else {
            self.entries.truncate((index - self.first) as usize);
        }
        let before: Term = match (self.last(), &self.snapshot) {
            (Some(last), _) => last.term,
            (None, Some(meta)) if meta.last.index + 1 == index => meta.last.term,
            (None, _) => 0,
        };
        if term < before {
            return Err((format!("a term of at least {before}"), found()));
        }
        self.entries.push(entry);
        Ok(())
    }

    pub(super) fn finish(
        self,
        path: &Path,
        position: u64,
        torn: Option<TornTail>,
    ) -> Result<(Recovered, Evicted), WalError> {
        let snapshot = self.snapshot_index();
        let first = self.evicted.as_ref().map_or(self.first, |evicted| evicted.marks.base().index + 1);
        if first > snapshot + 1 {
            let expected = format!("entries from {} on, the snapshot ends at {snapshot}", snapshot + 1);
            return Err(WalError::corrupt(path, position, expected, format!("entries from {first} on")));
        }
        let last = self.last_index().max(snapshot);
        if self.hard_state.commit_index > last {
            let expected = format!("entries up to {}, they were committed", self.hard_state.commit_index);
            return Err(WalError::corrupt(path, position, expected, format!("entries up to {last}")));
        }
        let Replay { hard_state, snapshot, entries, evicted, .. } = self;
        let base = snapshot.as_ref().map_or_else(EntryId::default, |meta| meta.last);
        let mut evicted = evicted.unwrap_or_else(|| Evicted::after(base));
        evicted.marks.drop_to(base);
        evicted.change.take_if(|change| change.id.index <= base.index);
        Ok((Recovered { hard_state, snapshot, entries, torn }, evicted))
    }
}
