//! Appending: checks writes, makes room for them, and writes them as one batch with one sync.

use crate::core::{HardState, Run};
use crate::wal::disk::Disk;
use crate::wal::error::WalError;
use crate::wal::open_segment::{NotWritten, OpenSegment};
use crate::wal::record::{self, record_bytes};
use crate::wal::segment::{self, BatchPlace, MAX_BATCH_BYTES};
use crate::wal::terms::TermRuns;

use super::{PackedWrite, Wal, Write};

/// The buffer grows in multiples of the largest block, so that the padding of a batch fits.
const BUFFER_STEP: u64 = 64 << 10;

/// Larger buffers are freed after use. Most full batches of the writer fit: fresh memory for each
/// would take longer than its checksum and its copy together.
const KEPT_BUFFER_BYTES: usize = 20 << 20;

impl<D: Disk> Wal<D> {
    /// Makes `writes` durable, as one batch: one write, one sync.
    ///
    /// # Errors
    /// [`WalError::Refused`] if a write does not fit the log; nothing was written then. If the disk
    /// is full, the log is as before, and these or other writes may follow: [`Wal::has_failed`] is
    /// false. After any other error it is unknown what is durable, and the log accepts no more: the
    /// node must stop.
    pub fn append(&mut self, writes: &[Write]) -> Result<(), WalError> {
        self.append_packed(&Vec::from_iter(writes.iter().map(PackedWrite::from)))
    }

    pub(in crate::wal) fn append_packed(&mut self, writes: &[PackedWrite]) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed);
        }
        let bytes = batch_bytes(writes);
        self.check(writes, bytes)?;
        let result = self.make_room(bytes).and_then(|()| self.append_or_undo(writes, bytes));
        self.failed = matches!(result, Err(NotWritten::Failed(_)));
        if matches!(result, Err(NotWritten::NoRoom(_))) {
            self.spares.clear(&*self.disk);
        }
        result.map_err(NotWritten::into_error)
    }

    /// Keeps a hard state that need not be durable at once: it is written with the next batch.
    pub fn defer(&mut self, hard_state: HardState) {
        self.deferred |= self.hard_state != hard_state;
        self.hard_state = hard_state;
    }

    /// Refuses writes that a later recovery would report as damage.
    fn check(&self, writes: &[PackedWrite], bytes: u64) -> Result<(), WalError> {
        let mut term = self.hard_state.term;
        let mut floor = self.snapshot_index();
        let mut last = self.terms.last_index();
        for write in writes {
            if let Some(hard_state) = &write.hard_state {
                if hard_state.term < term {
                    return Err(WalError::Refused(format!("term {} after term {term}", hard_state.term)));
                }
                term = hard_state.term;
            }
            if let Some(meta) = &write.snapshot {
                if meta.last.index < floor {
                    let message = format!("snapshot at {} after one at {floor}", meta.last.index);
                    return Err(WalError::Refused(message));
                }
                floor = meta.last.index;
                last = last.max(floor);
            }
            if let Some(first) = write.runs.first().map(Run::first)
                && (first.index <= floor || first.index > last + 1)
            {
                let message = format!("entry {} where {}..={} fit", first.index, floor + 1, last + 1);
                return Err(WalError::Refused(message));
            }
            for (before, next) in write.runs.windows(2).map(|pair| (pair[0].last(), pair[1].first())) {
                if next.index != before.index + 1 || next.term < before.term {
                    return Err(WalError::Refused(format!("entry {next:?} after {before:?}")));
                }
            }
            last = write.runs.last().map_or(last, |run| run.last().index);
        }
        if bytes > MAX_BATCH_BYTES as u64 / 2 {
            let message = format!("a batch of {bytes} bytes, at most {} fit", MAX_BATCH_BYTES / 2);
            return Err(WalError::Refused(message));
        }
        Ok(())
    }

    /// Ensures that a batch of `bytes` fits into the free space of the current segment, with a
    /// block after it.
    fn make_room(&mut self, bytes: u64) -> Result<(), NotWritten> {
        self.catch_up()?;
        let block = u64::from(self.config.block_bytes);
        let room = bytes.next_multiple_of(block) + block;
        let is_full = self.current.position + room > self.config.segment_bytes;
        let prefers_spare = self.prepare_spare(room);
        if (prefers_spare || is_full) && !self.current.is_fresh {
            self.rotate()?;
        }
        let has_synced = self.current.reserve(room, &self.config)?;
        self.stats.syncs += u64::from(has_synced);
        Ok(())
    }

    fn append_or_undo(&mut self, writes: &[PackedWrite], bytes: u64) -> Result<(), NotWritten> {
        let terms = self.terms.clone();
        let snapshot = self.snapshot.clone();
        let max_index = self.current.max_index;
        let Wal { hard_state, deferred, stats, .. } = *self;
        let result = self.append_checked(writes, bytes);
        if result.is_err() {
            self.terms = terms;
            self.snapshot = snapshot;
            self.current.max_index = max_index;
            self.hard_state = hard_state;
            self.deferred = deferred;
            self.stats = stats;
        }
        result
    }

    fn append_checked(&mut self, writes: &[PackedWrite], bytes: u64) -> Result<(), NotWritten> {
        segment::begin_batch(&mut self.buffer);
        self.buffer.reserve_exact(bytes.next_multiple_of(BUFFER_STEP) as usize);
        let mut records = 0;
        let committed = self.hard_state.commit_index.max(self.snapshot_index());
        // The last write whose snapshot replaces the whole log.
        let mut replacing = None;
        for (place, write) in writes.iter().enumerate() {
            if let Some(hard_state) = write.hard_state {
                // Only the last hard state of a batch counts, because the batch is durable as a
                // whole or not at all.
                self.defer(hard_state);
            }
            if let Some(meta) = &write.snapshot {
                let floor = self.snapshot_index();
                assert!(meta.last.index >= floor, "snapshot {:?} follows one at {floor}", meta.last);
                let keeps_suffix = self.holds(meta.last);
                record::push_snapshot(&mut self.buffer, meta, keeps_suffix);
                records += 1;
                if keeps_suffix {
                    self.terms.compact(meta.last.index);
                } else {
                    self.terms = TermRuns::after(meta.last.index);
                    replacing = Some(place);
                }
                self.snapshot = Some(meta.clone());
            }
            for run in &write.runs {
                record::push_entries(&mut self.buffer, run);
                self.terms.extend(run);
                self.current.max_index = self.current.max_index.max(run.last().index);
                records += run.len() as u32;
                self.stats.entries += run.len() as u64;
            }
        }
        if self.deferred {
            record::push_hard_state(&mut self.buffer, &self.hard_state);
            records += 1;
        }
        let start = self.current.position;
        self.write_batch(records)?;
        let OpenSegment { header, position, .. } = &self.current;
        self.catalog.spans.lock(|spans| {
            // The entries that the snapshot has replaced may be others than the committed ones.
            replacing.into_iter().for_each(|_| spans.cut_after(committed));
            let valid = writes[replacing.unwrap_or(0)..].iter();
            for (first, last) in valid.filter_map(|write| write.runs.first().zip(write.runs.last())) {
                spans.note(header, start..*position, first.first().index..=last.last().index);
            }
        });
        self.deferred = false;
        Ok(())
    }

    fn write_batch(&mut self, records: u32) -> Result<(), NotWritten> {
        let last = self.last();
        let OpenSegment { header, position, .. } = &self.current;
        assert!(!self.failed, "batch {} follows a failure", self.place.batch);
        assert!(self.unsealed.is_none(), "the segment before {} has no seal", header.segment);
        let crc = segment::finish_batch(&mut self.buffer, header, *position, self.place, records, last);
        self.current.write(&self.buffer)?;
        self.place = BatchPlace { batch: self.place.batch + 1, chain: crc };
        self.note_end();
        self.stats.syncs += 1;
        self.stats.batches += 1;
        self.stats.bytes += self.buffer.len() as u64;
        if self.buffer.capacity() > KEPT_BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }
}

/// Upper bound of the bytes of a batch, before padding.
fn batch_bytes(writes: &[PackedWrite]) -> u64 {
    let mut bytes = segment::BATCH_HEAD + segment::COMMIT_BYTES + record_bytes(8);
    for write in writes {
        bytes += write.snapshot.as_ref().map_or(0, |meta| record_bytes(meta.conf.voters.len() * 8));
        let run_bytes = |run: &Run| run.payloads().map(|payload| record_bytes(payload.len())).sum::<usize>();
        bytes += write.runs.iter().map(run_bytes).sum::<usize>();
    }
    bytes as u64
}
