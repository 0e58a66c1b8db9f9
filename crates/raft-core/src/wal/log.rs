//! The open log: one write and one sync per batch, rotation, and removal of entries that snapshots
//! cover.
//!
//! Synchronous and single-threaded; the [writer](super::writer) loop owns it on a thread of its
//! own.

use std::path::PathBuf;
use std::sync::Arc;

use fiber_runtime::time;

use crate::core::{Entry, EntryId, HardState, Index, SnapshotMeta};

use super::config::{Beginning, WalConfig};
use super::disk::Disk;
use super::error::{WalError, twice};
use super::filler::Filler;
use super::identity::Identity;
use super::open_segment::{Head, NotWritten, OpenSegment, is_large, make_segment};
use super::reader::{Catalog, LogReader, Spans};
use super::record::{self, record_bytes};
use super::recovery::{self, Opened, Recovered};
use super::remains::Remains;
use super::replay::Evicted;
use super::segment::{self, BatchPlace, MAX_BATCH_BYTES, SegmentHeader};
use super::spares::{Spare, Spares};
use super::terms::TermRuns;
use super::writer::ROOM_PAUSE;

/// A write to make durable, in the order of [`Effect::Persist`](crate::core::Effect::Persist).
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The new hard state.
    pub hard_state: Option<HardState>,
    /// A snapshot that replaces the log up to its last entry. If the log does not hold that entry,
    /// it replaces the whole log.
    pub snapshot: Option<SnapshotMeta>,
    /// Entries to append; the log is cut first where they overlap it.
    pub entries: Vec<Entry>,
}

/// Counters since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStats {
    /// Calls of `fdatasync` on segments.
    pub syncs: u64,
    /// Batches written.
    pub batches: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes of batches written, padding included.
    pub bytes: u64,
    /// Bytes of batches that the log had when it was opened.
    pub opened_bytes: u64,
    /// Segments on disk.
    pub segments: u64,
    /// Size of the segments on disk, and of the files that are kept for the next segments.
    pub disk_bytes: u64,
}

/// A full segment.
struct Sealed {
    path: PathBuf,
    bytes: u64,
    max_index: Index,
    /// `None` if the file is not to be reused.
    remains: Option<Remains>,
}

/// An open log.
pub struct Wal<D: Disk> {
    disk: Arc<D>,
    dir: PathBuf,
    config: WalConfig,
    identity: Option<Identity>,
    sealed: Vec<Sealed>,
    /// How many of the first sealed segments are no longer needed.
    covered: usize,
    spares: Spares,
    /// `None` unless the writer loop runs the log.
    filler: Option<Filler>,
    catalog: Arc<Catalog>,
    current: OpenSegment<D::File>,
    /// The segment before `current`, until there is room for its seal.
    unsealed: Option<(D::File, PathBuf, SegmentHeader)>,
    place: BatchPlace,
    hard_state: HardState,
    /// Whether `hard_state` is newer than what is on disk.
    deferred: bool,
    snapshot: Option<SnapshotMeta>,
    terms: TermRuns,
    buffer: Vec<u8>,
    failed: bool,
    stats: WalStats,
    _lock: D::Lock,
}

impl<D: Disk> Wal<D> {
    /// Opens the log in `dir`, or makes one. The returned state is durable. That takes a write, so
    /// on a full copy-on-write disk it waits for room.
    ///
    /// # Errors
    /// [`WalError::Locked`] if another process has it open, [`WalError::Corrupt`] if durable bytes
    /// are damaged, [`WalError::WrongNode`], and errors of the file system.
    pub fn open(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: WalConfig,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        Wal::open_or_begin(disk, dir, config, Beginning::default())
    }

    /// As [`Wal::open`]; a log that does not exist yet begins with `beginning`.
    ///
    /// # Errors
    /// As [`Wal::open`].
    pub fn open_or_begin(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: WalConfig,
        beginning: Beginning,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        Wal::open_checked(disk, dir, config, beginning, |_, _| Ok(()))
    }

    /// As [`Wal::open_or_begin`]. `check` gets the owner and the contents of the log, and may
    /// refuse it. Nothing is written before that. A log that does not exist yet is not checked.
    ///
    /// # Errors
    /// As [`Wal::open`], and that of `check`.
    pub fn open_checked<E: From<WalError>>(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: WalConfig,
        beginning: Beginning,
        check: impl FnOnce(Option<&Identity>, &Recovered) -> Result<(), E>,
    ) -> Result<(Wal<D>, Recovered), E> {
        let check =
            |identity: Option<&Identity>, recovered: &Recovered, _: &Evicted| check(identity, recovered);
        Wal::open_within(disk, dir.into(), config, beginning, None, check)
            .map(|(wal, recovered, _)| (wal, recovered))
    }

    /// As [`Wal::open_checked`], but returns only about `memory_limit` bytes of committed entries.
    /// [`Wal::reader`] reads those before them.
    pub(crate) fn open_within<E: From<WalError>>(
        disk: Arc<D>,
        dir: PathBuf,
        config: WalConfig,
        beginning: Beginning,
        memory_limit: Option<u64>,
        check: impl FnOnce(Option<&Identity>, &Recovered, &Evicted) -> Result<(), E>,
    ) -> Result<(Wal<D>, Recovered, Evicted), E> {
        config.validate()?;
        // Zeros in a part of an old sector would leave bytes without a mark in a reused file.
        let config = WalConfig { fill_bytes: config.fill_bytes.next_multiple_of(segment::SECTOR), ..config };
        disk.create_dir(&dir).map_err(WalError::io("create", &dir))?;
        let lock_path = dir.join("LOCK");
        let lock = twice(|| disk.lock(&lock_path))
            .map_err(WalError::read("lock", &lock_path))?
            .ok_or(WalError::Locked { path: lock_path })?;
        let read = recovery::read(&*disk, &dir, Some(config.node), memory_limit)?;
        if let Some(read) = &read {
            check(read.identity(), read.recovered(), read.evicted())?;
        }
        recovery::remove_unfinished(&*disk, &dir)?;
        // A process that was killed may have left a segment whose name is not durable yet.
        disk.sync_dir(&dir).map_err(WalError::io("sync", &dir))?;
        let Some(read) = read else {
            let (wal, recovered) = Wal::create(disk, dir, config, lock, beginning)?;
            return Ok((wal, recovered, Evicted::after(EntryId::default())));
        };
        let mut settled = read.settle();
        if let Err(error @ WalError::DiskFull { .. }) = &settled {
            tracing::error!(%error, "the log waits for room");
        }
        while let Err(WalError::DiskFull { .. }) = settled {
            time::sleep(ROOM_PAUSE);
            settled = read.settle();
        }
        settled?;
        Ok(Wal::resume(disk, dir, config, lock, read.into_opened()))
    }

    /// Continues a log that was read.
    fn resume(
        disk: Arc<D>,
        dir: PathBuf,
        config: WalConfig,
        lock: D::Lock,
        mut opened: Opened<D::File>,
    ) -> (Wal<D>, Recovered, Evicted) {
        let last = opened.segments.pop().expect("a log has a segment");
        let sealed_bytes = opened.segments.iter().map(|segment| segment.bytes).sum::<u64>();
        let recovered = opened.recovered;
        let mut terms = TermRuns::of(&opened.evicted.marks);
        recovered.entries.iter().for_each(|entry| terms.append(entry.id));
        let sealed = opened.segments.into_iter();
        let wal = Wal {
            disk,
            dir,
            config: WalConfig { block_bytes: last.header.block_bytes, ..config },
            identity: opened.identity,
            sealed: sealed
                .map(|info| Sealed {
                    path: info.path,
                    bytes: info.bytes,
                    max_index: info.max_index,
                    remains: None,
                })
                .collect(),
            covered: 0,
            spares: Spares::default(),
            filler: None,
            catalog: Catalog::new(opened.spans),
            current: OpenSegment {
                file: opened.file,
                path: last.path,
                header: last.header,
                position: opened.position,
                filled: opened.position,
                length: last.bytes,
                spoiled: 0,
                is_after_large: false,
                is_fresh: opened.position <= 2 * u64::from(last.header.block_bytes),
                max_index: last.max_index,
                remains: None,
            },
            unsealed: None,
            place: opened.place,
            hard_state: recovered.hard_state,
            deferred: false,
            snapshot: recovered.snapshot.clone(),
            terms,
            buffer: Vec::new(),
            failed: false,
            stats: WalStats { syncs: 1, opened_bytes: sealed_bytes + opened.position, ..WalStats::default() },
            _lock: lock,
        };
        (wal, recovered, opened.evicted)
    }

    /// Makes a log with its first segment.
    fn create(
        disk: Arc<D>,
        dir: PathBuf,
        config: WalConfig,
        lock: D::Lock,
        Beginning { identity, hard_state }: Beginning,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let header = SegmentHeader {
            block_bytes: config.block_bytes,
            store: config.new_store_id,
            node: config.node,
            segment: 1,
            next_index: 1,
            batch: 1,
            chain: 0,
        };
        let (mut spares, mut stats) = (Spares::default(), WalStats::default());
        let head = Head { identity: identity.as_ref(), hard_state, snapshot: None, last: EntryId::default() };
        let (current, place) = make_segment(&*disk, &dir, &config, header, &head, &mut spares, &mut stats)
            .map_err(NotWritten::into_error)?;
        let wal = Wal {
            disk,
            dir,
            config,
            identity,
            sealed: Vec::new(),
            covered: 0,
            spares,
            filler: None,
            catalog: Catalog::new(Spans::default()),
            current,
            unsealed: None,
            place,
            hard_state,
            deferred: false,
            snapshot: None,
            terms: TermRuns::after(0),
            buffer: Vec::new(),
            failed: false,
            stats,
            _lock: lock,
        };
        Ok((wal, Recovered { hard_state, ..Recovered::default() }))
    }

    /// Makes `writes` durable, as one batch: one write, one sync.
    ///
    /// # Errors
    /// [`WalError::Refused`] if a write does not fit the log; nothing was written then. If the disk
    /// is full, the log is as before, and these or other writes may follow: [`Wal::has_failed`] is
    /// false. After any other error it is unknown what is durable, and the log accepts no more: the
    /// node must stop.
    pub fn append(&mut self, writes: &[Write]) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed);
        }
        self.check(writes)?;
        let result = self.make_room(writes).and_then(|()| self.append_or_undo(writes));
        self.failed = matches!(result, Err(NotWritten::Failed(_)));
        if matches!(result, Err(NotWritten::NoRoom(_))) {
            self.spares.clear(&*self.disk);
        }
        result.map_err(NotWritten::into_error)
    }

    /// The owner of the log. `None` if it was not recorded, as in a log of format version 1.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The random number that was drawn when the log was made.
    pub fn incarnation(&self) -> u64 {
        self.current.header.store
    }

    /// Records the owner of the log, in a new segment. If there is no room for one, the next
    /// segment records it.
    ///
    /// # Errors
    /// As [`Wal::append`], except for a lack of room.
    pub fn identify(&mut self, identity: Identity) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed);
        }
        self.identity = Some(identity);
        match self.rotate() {
            Ok(()) => Ok(()),
            Err(NotWritten::NoRoom(error)) => {
                tracing::warn!(%error, "the log does not say yet which cluster it belongs to");
                Ok(())
            }
            Err(NotWritten::Failed(error)) => {
                self.failed = true;
                Err(error)
            }
        }
    }

    /// Whether the log accepts no more writes because of an earlier error.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Whether this entry is durable in the log.
    pub(super) fn holds(&self, id: EntryId) -> bool {
        self.terms.term(id.index) == Some(id.term)
    }

    /// Keeps a hard state that need not be durable at once: it is written with the next batch.
    pub fn defer(&mut self, hard_state: HardState) {
        self.deferred |= self.hard_state != hard_state;
        self.hard_state = hard_state;
    }

    /// Records that everything up to `meta.last` is in a durable snapshot, then removes the
    /// segments that hold nothing else. An older mark than the current one changes nothing.
    ///
    /// # Errors
    /// Like [`Wal::append`].
    pub fn compact(&mut self, meta: &SnapshotMeta) -> Result<(), WalError> {
        self.mark_snapshot(meta)?;
        self.reclaim(usize::MAX)
    }

    /// The first part of [`Wal::compact`]; [`Wal::reclaim`] is the second. Segments that readers
    /// need are kept.
    pub(super) fn mark_snapshot(&mut self, meta: &SnapshotMeta) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed);
        }
        if meta.last.index > self.snapshot_index() || self.snapshot.is_none() {
            self.append(&[Write { snapshot: Some(meta.clone()), ..Write::default() }])?;
        }
        self.cover(self.snapshot_index().min(self.catalog.kept_after()));
        self.spares.covered = self.covered;
        self.prune_spares();
        Ok(())
    }

    /// Gives up the entries before the snapshot that readers wanted, because the disk is full.
    pub(super) fn give_up_trailing(&mut self) {
        if self.snapshot.is_some() {
            self.cover(self.snapshot_index());
        }
    }

    /// Whether [`Wal::reclaim`] has something to do.
    pub(super) fn has_obsolete_files(&self) -> bool {
        self.covered > 0 || self.spares.has_surplus()
    }

    /// Removes or retires up to `files` files that are no longer needed, oldest first.
    ///
    /// # Errors
    /// Errors of the file system. The log accepts no more then.
    pub(super) fn reclaim(&mut self, files: usize) -> Result<(), WalError> {
        for _ in 0..files {
            if self.covered > 0 {
                self.remove_first().inspect_err(|_| self.failed = true)?;
            } else if self.spares.has_surplus() {
                self.spares.remove_oldest(&*self.disk);
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Returns a reader of the durable entries, for other threads.
    pub(crate) fn reader(&self) -> LogReader<D> {
        LogReader { disk: Arc::clone(&self.disk), dir: self.dir.clone(), catalog: Arc::clone(&self.catalog) }
    }

    /// Lets another thread write the zeros of new files, until [`Wal::stop_filler`].
    pub(super) fn start_filler(&mut self) {
        self.filler = Some(Filler::default());
    }

    pub(super) fn stop_filler(&mut self) {
        self.filler.take().into_iter().for_each(Filler::stop);
    }

    /// Whether files of old segments wait to be reused.
    pub(super) fn has_spares(&self) -> bool {
        !self.spares.is_empty()
    }

    /// Removes these files if the disk needs their room.
    pub(super) fn prune_spares(&mut self) {
        self.spares.prune(&*self.disk);
    }

    /// Position of the last entry, in the log or in the snapshot.
    pub fn last(&self) -> EntryId {
        let snapshot = self.snapshot.as_ref().map_or_else(EntryId::default, |meta| meta.last);
        self.terms.last().unwrap_or(snapshot)
    }

    /// The newest snapshot the log names.
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// Counters since the log was opened.
    pub fn stats(&self) -> WalStats {
        WalStats {
            segments: self.sealed.len() as u64 + 1,
            disk_bytes: self.sealed.iter().map(|segment| segment.bytes).sum::<u64>()
                + self.current.length
                + self.spares.bytes(),
            ..self.stats
        }
    }

    fn snapshot_index(&self) -> Index {
        self.snapshot.as_ref().map_or(0, |meta| meta.last.index)
    }

    /// Refuses writes that a later recovery would report as damage.
    fn check(&self, writes: &[Write]) -> Result<(), WalError> {
        let mut term = self.hard_state.term;
        let (mut floor, mut last) = (self.snapshot_index(), self.terms.last_index());
        let mut bytes = 0;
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
            if let Some(first) = write.entries.first()
                && (first.id.index <= floor || first.id.index > last + 1)
            {
                let message = format!("entry {} where {}..={} fit", first.id.index, floor + 1, last + 1);
                return Err(WalError::Refused(message));
            }
            for pair in write.entries.windows(2) {
                if pair[1].id.index != pair[0].id.index + 1 || pair[1].id.term < pair[0].id.term {
                    let message = format!("entry {:?} after {:?}", pair[1].id, pair[0].id);
                    return Err(WalError::Refused(message));
                }
            }
            if let Some(entry) = write.entries.last() {
                last = entry.id.index;
            }
            bytes += write.entries.iter().map(|entry| record_bytes(entry.data.len())).sum::<usize>();
        }
        if bytes > MAX_BATCH_BYTES / 2 {
            let message = format!("a batch of {bytes} bytes, at most {} fit", MAX_BATCH_BYTES / 2);
            return Err(WalError::Refused(message));
        }
        Ok(())
    }

    fn append_or_undo(&mut self, writes: &[Write]) -> Result<(), NotWritten> {
        let log = (self.terms.clone(), self.snapshot.clone(), self.current.max_index);
        let rest = (self.hard_state, self.deferred, self.stats);
        self.append_checked(writes).inspect_err(|_| {
            (self.terms, self.snapshot, self.current.max_index) = log;
            (self.hard_state, self.deferred, self.stats) = rest;
        })
    }

    fn append_checked(&mut self, writes: &[Write]) -> Result<(), NotWritten> {
        segment::begin_batch(&mut self.buffer);
        self.buffer.reserve_exact(batch_bytes(writes).next_multiple_of(BUFFER_STEP) as usize);
        let mut records = 0;
        for write in writes {
            if let Some(hard_state) = write.hard_state {
                // Only the last one of a batch counts: the batch is durable as a whole or not at
                // all.
                self.defer(hard_state);
            }
            if let Some(meta) = &write.snapshot {
                let keeps_suffix = self.terms.term(meta.last.index) == Some(meta.last.term);
                record::push_snapshot(&mut self.buffer, meta, keeps_suffix);
                records += 1;
                if keeps_suffix {
                    self.terms.compact(meta.last.index);
                } else {
                    self.terms = TermRuns::after(meta.last.index);
                }
                self.snapshot = Some(meta.clone());
            }
            for entry in &write.entries {
                record::push_entry(&mut self.buffer, entry);
                self.terms.append(entry.id);
                self.current.max_index = self.current.max_index.max(entry.id.index);
            }
            records += write.entries.len() as u32;
            self.stats.entries += write.entries.len() as u64;
        }
        if self.deferred {
            record::push_hard_state(&mut self.buffer, &self.hard_state);
            records += 1;
        }
        let start = self.current.position;
        self.write_batch(records)?;
        let OpenSegment { header, position, .. } = &self.current;
        self.catalog.spans.lock(|spans| {
            for (first, last) in
                writes.iter().filter_map(|write| write.entries.first().zip(write.entries.last()))
            {
                spans.note(header, start..*position, first.id.index..=last.id.index);
            }
        });
        self.deferred = false;
        Ok(())
    }

    /// Ensures that a batch of `writes` fits into the free space of the current segment, with a
    /// block after it.
    fn make_room(&mut self, writes: &[Write]) -> Result<(), NotWritten> {
        self.catch_up()?;
        let block = u64::from(self.config.block_bytes);
        let room = batch_bytes(writes).next_multiple_of(block) + block;
        let is_full = self.current.position + room > self.config.segment_bytes;
        if (self.prefers_spare(room) || is_full) && !self.current.is_fresh {
            self.rotate()?;
        }
        self.stats.syncs += u64::from(self.current.reserve(room, &self.config)?);
        Ok(())
    }

    /// Whether a spare saves the zeros that a batch of `room` would need in the current segment.
    /// Has a spare made if small batches will need one soon.
    fn prefers_spare(&mut self, room: u64) -> bool {
        let bytes = self.usual_bytes();
        let Some(filler) = &mut self.filler else { return false };
        filler.take().into_iter().for_each(|spare| self.spares.add(spare));
        let needs_zeros = self.current.needs_zeros(room, &self.config);
        let is_due = needs_zeros || !is_large(room, &self.config) && self.current.position > bytes / 2;
        if is_due && self.spares.is_empty() && bytes > self.config.fill_bytes {
            filler.begin(&self.disk, &self.dir, self.current.header.segment, bytes);
        }
        needs_zeros && !self.spares.is_empty()
    }

    /// The length of the file of a full segment.
    fn usual_bytes(&self) -> u64 {
        self.config.segment_bytes.next_multiple_of(self.config.fill_bytes)
    }

    /// Does what has found no room before. While the loss of the current segment could go unnoticed
    /// it must hold no promise, so the seal of the one before comes before any batch.
    fn catch_up(&mut self) -> Result<(), NotWritten> {
        if let Some((file, path, header)) = &self.unsealed {
            let is_sealed = recovery::seal(file, path, header).map_err(NotWritten::before_anything)?;
            self.stats.syncs += u64::from(is_sealed);
            self.unsealed = None;
        }
        self.current.clean()
    }

    fn write_batch(&mut self, records: u32) -> Result<(), NotWritten> {
        let last = self.last();
        let OpenSegment { header, position, .. } = &self.current;
        let crc = segment::finish_batch(&mut self.buffer, header, *position, self.place, records, last);
        self.current.write(&self.buffer)?;
        self.place = BatchPlace { batch: self.place.batch + 1, chain: crc };
        self.stats.syncs += 1;
        self.stats.batches += 1;
        self.stats.bytes += self.buffer.len() as u64;
        if self.buffer.capacity() > KEPT_BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Starts the next segment. Its first batch repeats the identity, the hard state and the
    /// snapshot of the segments before it, so that these can be removed.
    fn rotate(&mut self) -> Result<(), NotWritten> {
        self.catch_up()?;
        let header = SegmentHeader {
            segment: self.current.header.segment + 1,
            next_index: self.terms.last_index() + 1,
            batch: self.place.batch,
            chain: self.place.chain,
            ..self.current.header
        };
        let head = Head {
            identity: self.identity.as_ref(),
            hard_state: self.hard_state,
            snapshot: self.snapshot.as_ref(),
            last: self.last(),
        };
        let (next, place) = make_segment(
            &*self.disk,
            &self.dir,
            &self.config,
            header,
            &head,
            &mut self.spares,
            &mut self.stats,
        )?;
        let full = std::mem::replace(&mut self.current, next);
        self.unsealed = Some((full.file, full.path.clone(), full.header));
        // A batch that is larger than a segment leaves a file that is too long for the next ones.
        let remains = full.remains.filter(|_| full.length <= self.usual_bytes());
        self.sealed.push(Sealed { path: full.path, bytes: full.length, max_index: full.max_index, remains });
        self.place = place;
        self.deferred = false;
        self.catch_up()
    }

    /// Notes that the segments whose entries are all at or before `index` are no longer needed.
    fn cover(&mut self, index: Index) {
        self.covered = self.sealed.iter().take_while(|segment| segment.max_index <= index).count();
    }

    /// Takes the oldest segment out of the log.
    fn remove_first(&mut self) -> Result<(), WalError> {
        let Sealed { path, bytes, remains, .. } = self.sealed.remove(0);
        self.covered -= 1;
        let first = self.current.header.segment - self.sealed.len() as u64;
        self.catalog.spans.lock(|spans| spans.begin_at(first));
        match remains {
            Some(remains) => self.spares.retire(&*self.disk, Spare { path, bytes, remains })?,
            None => self.disk.remove(&path).map_err(WalError::io("remove", &path))?,
        }
        // One at a time: a crash must not leave a gap in the sequence.
        self.disk.sync_dir(&self.dir).map_err(WalError::io("sync", &self.dir))
    }
}

/// The buffer grows in multiples of the largest block, so that the padding of a batch fits.
const BUFFER_STEP: u64 = 64 << 10;

/// Larger buffers are freed after use. Most full batches of the writer fit: fresh memory for each
/// would take longer than its checksum and its copy together.
const KEPT_BUFFER_BYTES: usize = 20 << 20;

/// Upper bound of the bytes of a batch, before padding.
fn batch_bytes(writes: &[Write]) -> u64 {
    let mut bytes = segment::BATCH_HEAD + segment::COMMIT_BYTES + record_bytes(8);
    for write in writes {
        bytes += write.snapshot.as_ref().map_or(0, |meta| record_bytes(meta.conf.voters.len() * 8));
        bytes += write.entries.iter().map(|entry| record_bytes(entry.data.len())).sum::<usize>();
    }
    bytes as u64
}
