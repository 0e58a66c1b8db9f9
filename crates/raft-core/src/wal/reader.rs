//! Reads entries back from an open log, beside the thread that writes it.
//!
//! The writer notes in a `Catalog` which batches hold which entries. A reader opens the segment
//! itself and verifies each batch. So it takes no lock that a write waits for, and it notices when
//! the file was removed or reused meanwhile: checksums are salted with the number of the segment.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::Spin;

use crate::core::{Entry, EntryId, Index};

use super::disk::{Disk, DiskFile};
use super::error::{WalError, twice};
use super::record::{self, Record};
use super::segment::{self, Framed, SegmentHeader};

/// The most bytes of a span, unless it is a single batch. They are read at once.
const SPAN_BYTES: u64 = 1 << 20;

/// Consecutive batches of one segment, and the entries of the log that they hold.
#[derive(Clone, Debug)]
struct Span {
    header: SegmentHeader,
    bytes: Range<u64>,
    first: Index,
    last: Index,
}

/// The spans of a log. Their indices ascend without overlap.
#[derive(Debug, Default)]
pub(super) struct Spans(VecDeque<Span>);

impl Spans {
    /// Notes that the batch at `bytes` of a segment holds `entries`, which replace later ones.
    pub(super) fn note(&mut self, header: &SegmentHeader, bytes: Range<u64>, entries: RangeInclusive<Index>) {
        let (first, last) = entries.into_inner();
        while self.0.pop_back_if(|span| span.first >= first).is_some() {}
        if let Some(span) = self.0.back_mut() {
            span.last = span.last.min(first - 1);
            let has_room =
                span.bytes.end == bytes.end || bytes.end.saturating_sub(span.bytes.start) <= SPAN_BYTES;
            if span.header.segment == header.segment && span.last + 1 == first && has_room {
                (span.last, span.bytes.end) = (last, bytes.end);
                return;
            }
        }
        self.0.push_back(Span { header: *header, bytes, first, last });
    }

    /// Forgets the segments before this one.
    pub(super) fn begin_at(&mut self, segment: u64) {
        while self.0.pop_front_if(|span| span.header.segment < segment).is_some() {}
    }

    fn find(&self, index: Index) -> Option<Span> {
        self.0
            .get(self.0.partition_point(|span| span.last < index))
            .filter(|span| span.first <= index)
            .cloned()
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
}

impl Catalog {
    pub(super) fn new(spans: Spans) -> Arc<Catalog> {
        let kept_after = AtomicU64::new(Index::MAX);
        Arc::new(Catalog {
            spans: Spin::new(spans),
            kept_after,
            hold: Spin::new((Index::MAX, 0)),
            obsolete_bytes: AtomicU64::new(0),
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
        match self.read_span(&span, first) {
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

    fn read_span(&self, span: &Span, first: Index) -> Result<Vec<Entry>, WalError> {
        let path = segment::segment_path(&self.dir, span.header.segment);
        let file = twice(|| self.disk.open(&path)).map_err(WalError::read("open", &path))?;
        let length = (span.bytes.end - span.bytes.start) as usize;
        // A batch is valid only with free space after it.
        let mut content = vec![0; length + 1];
        twice(|| file.read_exact_at(&mut content[..length], span.bytes.start))
            .map_err(WalError::read("read", &path))?;
        let (mut entries, mut offset) = (Vec::<Entry>::new(), span.bytes.start);
        while offset < span.bytes.end {
            let batch = match segment::read_batch(
                &content[(offset - span.bytes.start) as usize..],
                &span.header,
                offset,
            ) {
                Framed::Batch(batch) => batch,
                Framed::Damaged { at, expected, found } => {
                    return Err(WalError::corrupt(&path, at, expected, found));
                }
                Framed::Empty | Framed::Torn { .. } => {
                    return Err(WalError::corrupt(&path, offset, "a batch", "a sector of zeros"));
                }
            };
            let (end, bytes) = (batch.records_end(), Bytes::from(batch.bytes));
            let mut at = segment::BATCH_HEAD;
            while at < end {
                let (record, next) = record::decode(&bytes, at, end)
                    .map_err(|found| WalError::corrupt(&path, offset + at as u64, "a record", found))?;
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
                &path,
                span.bytes.start,
                expected,
                format!("{} of them", entries.len()),
            ));
        }
        Ok(entries)
    }
}
