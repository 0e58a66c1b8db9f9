//! Reads entries back from an open log, beside the thread that writes it.
//!
//! The writer notes in a `Catalog` which batches hold which entries. A reader opens the segment
//! itself and verifies each batch. So it takes no lock that a write waits for, and it notices when
//! the file was removed or reused meanwhile: checksums are salted with the number of the segment.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Spin};

use crate::core::{Entry, EntryId, Index};

use super::disk::{Disk, DiskFile};
use super::error::{WalError, twice};
use super::history::KeptFiles;
use super::record::{self, Record};
use super::segment::{self, Framed, SegmentHeader};

/// The most bytes of a span, unless it is a single batch. They are read at once.
const SPAN_BYTES: u64 = 1 << 20;

/// The newest batches, at which a read can begin within their span.
const RECENT_BATCHES: usize = 256;

/// Consecutive batches of one segment, and the entries of the log that they hold.
#[derive(Clone, Debug)]
pub(super) struct Span {
    header: SegmentHeader,
    bytes: Range<u64>,
    first: Index,
    last: Index,
}

/// The spans of a log. Their indices ascend without overlap.
#[derive(Debug, Default)]
pub(super) struct Spans {
    all: VecDeque<Span>,
    /// The first entry of each recent batch, with its segment and its offset.
    recent: VecDeque<(Index, u64, u64)>,
}

impl Spans {
    /// Notes that the batch at `bytes` of a segment holds `entries`, which replace later ones.
    pub(super) fn note(&mut self, header: &SegmentHeader, bytes: Range<u64>, entries: RangeInclusive<Index>) {
        let (first, last) = entries.into_inner();
        self.cut_after(first - 1);
        if self.recent.back().is_none_or(|&(_, segment, at)| (segment, at) != (header.segment, bytes.start)) {
            self.recent.drain(..self.recent.len().saturating_sub(RECENT_BATCHES - 1));
            self.recent.push_back((first, header.segment, bytes.start));
        }
        if let Some(span) = self.all.back_mut() {
            let has_room =
                span.bytes.end == bytes.end || bytes.end.saturating_sub(span.bytes.start) <= SPAN_BYTES;
            if span.header.segment == header.segment && span.last + 1 == first && has_room {
                (span.last, span.bytes.end) = (last, bytes.end);
                return;
            }
        }
        self.all.push_back(Span { header: *header, bytes, first, last });
    }

    /// Forgets the entries after `index`.
    pub(super) fn cut_after(&mut self, index: Index) {
        while self.recent.pop_back_if(|(first, ..)| *first > index).is_some() {}
        while self.all.pop_back_if(|span| span.first > index).is_some() {}
        self.all.back_mut().into_iter().for_each(|span| span.last = span.last.min(index));
    }

    /// Takes out the spans of the segments before this one.
    pub(super) fn take_before(&mut self, segment: u64) -> Spans {
        let count = self.all.partition_point(|span| span.header.segment < segment);
        Spans { all: self.all.drain(..count).collect(), recent: VecDeque::new() }
    }

    /// The ID of the log, and the entries from the first span to the last one.
    pub(super) fn extent(&self) -> Option<(u64, RangeInclusive<Index>)> {
        let (first, last) = self.all.front().zip(self.all.back())?;
        Some((first.header.store, first.first..=last.last))
    }

    /// Returns the span with an entry, or the part of it from a recent batch on.
    pub(super) fn find(&self, index: Index) -> Option<Span> {
        let place = self.all.partition_point(|span| span.last < index);
        let mut span = self.all.get(place).filter(|span| span.first <= index)?.clone();
        let recent = self.recent.partition_point(|(first, ..)| *first <= index).checked_sub(1);
        if let Some(&(_, segment, at)) = recent.map(|place| &self.recent[place])
            && segment == span.header.segment
            && span.bytes.contains(&at)
        {
            span.bytes.start = at;
        }
        Some(span)
    }
}

/// What the writer of a log shares with its readers.
pub(super) struct Catalog {
    pub(super) spans: Spin<Spans>,
    /// See [`LogReader::keep_after`].
    kept_after: AtomicU64,
    /// See [`LogReader::hold_after`]: the index and the bytes.
    pub(super) hold: Spin<(Index, u64)>,
    /// See [`LogReader::obsolete_bytes`]. Relaxed: it publishes nothing.
    pub(super) obsolete_bytes: AtomicU64,
    /// The writer holds the lock while a segment moves from `spans` to here.
    pub(super) kept: Mutex<KeptFiles>,
    /// See [`LogReader::keep_history`]. Relaxed, as `kept_after`.
    pub(super) keeps_history: AtomicBool,
}

impl Catalog {
    pub(super) fn new(spans: Spans, kept: KeptFiles) -> Arc<Catalog> {
        let kept_after = AtomicU64::new(Index::MAX);
        Arc::new(Catalog {
            spans: Spin::new(spans),
            kept_after,
            hold: Spin::new((Index::MAX, 0)),
            obsolete_bytes: AtomicU64::new(0),
            kept: Mutex::new(kept),
            keeps_history: AtomicBool::new(false),
        })
    }

    pub(super) fn kept_after(&self) -> Index {
        // Relaxed, as in `keep_after`: the queue of jobs orders the two.
        self.kept_after.load(Ordering::Relaxed)
    }
}

/// See the module's documentation.
pub(crate) struct LogReader<D> {
    pub(super) disk: Arc<D>,
    pub(super) dir: PathBuf,
    pub(super) catalog: Arc<Catalog>,
}

impl<D: Disk> LogReader<D> {
    /// Lets later compactions keep the entries after `index`, unless the disk is full.
    pub(crate) fn keep_after(&self, index: Index) {
        self.catalog.kept_after.store(index, Ordering::Relaxed);
    }

    /// Lets later compactions keep the entries after `index` for a second reader, while the
    /// segments that only this reader needs have at most `bytes`.
    pub(crate) fn hold_after(&self, index: Index, bytes: u64) {
        self.catalog.hold.lock(|hold| *hold = (index, bytes));
    }

    /// Sets whether later compactions add their segments to the [history](super::history).
    pub(crate) fn keep_history(&self, keeps: bool) {
        self.catalog.keeps_history.store(keeps, Ordering::Relaxed);
    }

    /// The index of [`LogReader::hold_after`], or the highest one without a second reader.
    pub(crate) fn held_after(&self) -> Index {
        self.catalog.hold.lock(|(index, _)| *index)
    }

    /// Returns the size of the spare files, and of the covered segments that are not removed yet.
    pub(crate) fn obsolete_bytes(&self) -> u64 {
        self.catalog.obsolete_bytes.load(Ordering::Relaxed)
    }

    /// Returns the durable entry at `first` and some after it; `None` if the log does not hold it
    /// any more. Blocks the thread.
    ///
    /// # Errors
    /// The segment is damaged, or cannot be read.
    pub(crate) fn read(&self, first: Index) -> Result<Option<Vec<Entry>>, WalError> {
        let find = || self.catalog.spans.lock(|spans| spans.find(first));
        let Some(span) = find() else { return Ok(None) };
        match self.read_span(&segment::segment_path(&self.dir, span.header.segment), &span, first) {
            Ok(entries) => Ok(Some(entries)),
            // The writer forgets a segment before it removes the file.
            Err(_) if find().is_none() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The error for an entry that was read, and is not the one that the log had at its index.
    pub(crate) fn unexpected(&self, id: EntryId) -> WalError {
        WalError::corrupt(&self.dir, 0, "the entries that the log had when it was opened", format!("{id:?}"))
    }

    pub(super) fn read_span(&self, path: &Path, span: &Span, first: Index) -> Result<Vec<Entry>, WalError> {
        let file = twice(|| self.disk.open(path)).map_err(WalError::read("open", path))?;
        let length = (span.bytes.end - span.bytes.start) as usize;
        // A batch is valid only with free space after it.
        let mut content = vec![0; length + 1];
        twice(|| file.read_exact_at(&mut content[..length], span.bytes.start))
            .map_err(WalError::read("read", path))?;
        let (mut entries, mut offset) = (Vec::<Entry>::new(), span.bytes.start);
        while offset < span.bytes.end {
            let batch = match segment::read_batch(
                &content[(offset - span.bytes.start) as usize..],
                &span.header,
                offset,
            ) {
                Framed::Batch(batch) => batch,
                Framed::Damaged { at, expected, found } => {
                    return Err(WalError::corrupt(path, at, expected, found));
                }
                Framed::Empty | Framed::Torn { .. } => {
                    return Err(WalError::corrupt(path, offset, "a batch", "a sector of zeros"));
                }
            };
            let (end, bytes) = (batch.records_end(), Bytes::from(batch.bytes));
            let mut at = segment::BATCH_HEAD;
            while at < end {
                let (record, next) = record::decode(&bytes, at, end)
                    .map_err(|found| WalError::corrupt(path, offset + at as u64, "a record", found))?;
                if let Record::Entry(entry) = record {
                    while entries.pop_if(|earlier| earlier.id.index >= entry.id.index).is_some() {}
                    entries.extend((first..=span.last).contains(&entry.id.index).then_some(entry));
                }
                at = next;
            }
            offset += (bytes.len() as u64).next_multiple_of(span.header.block_bytes.into());
        }
        if entries.len() as u64 != span.last + 1 - first {
            let expected = format!("the entries {first} to {}", span.last);
            return Err(WalError::corrupt(
                path,
                span.bytes.start,
                expected,
                format!("{} of them", entries.len()),
            ));
        }
        Ok(entries)
    }
}
