//! The segment that is being written: makes it, reserves room in it, and writes batches.

use std::path::{Path, PathBuf};

use crate::core::{EntryId, HardState, Index, SnapshotMeta};

use super::config::WalConfig;
use super::disk::{Disk, DiskFile, write_zeros};
use super::error::{WalError, is_full};
use super::identity::Identity;
use super::record;
use super::remains::Remains;
use super::segment::{self, BatchPlace, SegmentHeader};
use super::spares::{Spare, Spares};
use super::stats::WalStats;

/// The number of further batches for which room is made together with a large batch.
const BATCHES_AHEAD: u64 = 3;

/// The segment that is being written.
///
/// # Invariants
/// Everything before `position` is durable. After it comes free space up to `length`, at least one
/// block: zeros, or the remains that the first batch lists. The free space is durable, too. Only
/// its first `spoiled` bytes may hold something else.
pub(super) struct OpenSegment<F> {
    pub(super) file: F,
    pub(super) path: PathBuf,
    pub(super) header: SegmentHeader,
    pub(super) position: u64,
    /// Up to here zeros were written, or the file is reused. After it the file system knows that
    /// there are zeros, and notes for each batch that it holds data now.
    pub(super) filled: u64,
    /// The length of the file.
    pub(super) length: u64,
    /// Bytes of a batch that found no room. A part of it may be in the file.
    pub(super) spoiled: u64,
    pub(super) is_after_large: bool,
    /// The first batch is known to be the only one.
    pub(super) is_fresh: bool,
    pub(super) max_index: Index,
    /// The marks of the file as it is now. `None` if the segment was begun before the start.
    pub(super) remains: Option<Remains>,
}

impl<F: DiskFile> OpenSegment<F> {
    /// Whether [`OpenSegment::reserve`] would write zeros.
    pub(super) fn needs_zeros(&self, room: u64, config: &WalConfig) -> bool {
        let end = self.position + room;
        !is_large(room, config) && end > self.filled && !(self.is_after_large && end <= self.length)
    }

    /// Ensures that `room` bytes of free space follow. Returns whether this needed a sync.
    ///
    /// For small batches zeros are written in steps, so that the sync of a batch changes nothing
    /// but data. For large ones this would double what the disk writes.
    pub(super) fn reserve(&mut self, room: u64, config: &WalConfig) -> Result<bool, NotWritten> {
        let (end, step) = (self.position + room, config.fill_bytes);
        let is_large = is_large(room, config);
        // Zeros for a single small batch between large ones would cost more than they save.
        let is_lone = std::mem::replace(&mut self.is_after_large, is_large) && !is_large;
        if end <= self.filled || (is_large || is_lone) && end <= self.length {
            return Ok(false);
        }
        let (from, ahead) = if is_large {
            (self.length, (end + BATCHES_AHEAD * room).min(config.segment_bytes).max(end))
        } else {
            (self.filled.max(self.position), end)
        };
        let make = |to: u64| {
            let made =
                if is_large { self.file.allocate(from, to) } else { write_zeros(&self.file, from, to) };
            made.map(|()| to)
        };
        // On a full disk there may still be room for this batch.
        let made = make(ahead.next_multiple_of(step))
            .or_else(|error| if is_full(&error) { make(end) } else { Err(error) })
            .map_err(WalError::io("fill", &self.path))
            .map_err(NotWritten::before_anything)?;
        self.length = self.length.max(made);
        if !is_large {
            self.filled = made;
        }
        self.file.sync_data().map_err(WalError::io("sync", &self.path))?;
        Ok(true)
    }

    /// Turns the part of a batch that found no room into zeros. A shorter batch in its place, or
    /// the next segment, would make recovery take it for damage.
    pub(super) fn clean(&mut self) -> Result<(), NotWritten> {
        if self.spoiled == 0 {
            return Ok(());
        }
        let zeros = vec![0; self.spoiled as usize];
        self.put(&zeros)?;
        self.spoiled = 0;
        Ok(())
    }

    /// Writes a batch into reserved space and makes it durable.
    pub(super) fn write(&mut self, batch: &[u8]) -> Result<(), NotWritten> {
        let (position, end) = (self.position, self.position + batch.len() as u64);
        assert!(end < self.length, "batch {position}..{end} in a file of {} bytes", self.length);
        assert_eq!(self.spoiled, 0, "the place of a batch is clean");
        self.put(batch).inspect_err(|_| self.spoiled = batch.len() as u64)?;
        self.position = end;
        self.is_fresh = false;
        Ok(())
    }

    /// Makes bytes durable at the beginning of the free space.
    fn put(&mut self, bytes: &[u8]) -> Result<(), NotWritten> {
        let written = self.file.write_at(bytes, self.position);
        written.map_err(WalError::io("write", &self.path)).map_err(NotWritten::before_anything)?;
        self.file.sync_data().map_err(WalError::sync(&self.path))?;
        if let Some(remains) = &mut self.remains {
            remains.note(self.position, bytes);
        }
        Ok(())
    }
}

/// Whether a batch that needs `room` gets it without zeros.
pub(super) fn is_large(room: u64, config: &WalConfig) -> bool {
    room >= config.fill_bytes / 4
}

/// The contents of the first batch of a segment.
pub(super) struct Head<'a> {
    pub(super) identity: Option<&'a Identity>,
    pub(super) hard_state: HardState,
    pub(super) snapshot: Option<&'a SnapshotMeta>,
    pub(super) last: EntryId,
}

/// Makes a segment with its header and first batch, in a spare file if there is one. It gets its
/// name only when both are durable, so a segment without them is damage and never a leftover.
pub(super) fn make_segment<D: Disk>(
    disk: &D,
    dir: &Path,
    config: &WalConfig,
    header: SegmentHeader,
    head: &Head<'_>,
    spares: &mut Spares,
    stats: &mut WalStats,
) -> Result<(OpenSegment<D::File>, BatchPlace), NotWritten> {
    let block = u64::from(config.block_bytes);
    let (spare, reused) = spares.take(disk).unzip();
    let buffer = &mut Vec::new();
    segment::begin_batch(buffer);
    record::push_hard_state(buffer, &head.hard_state);
    if let Some(meta) = head.snapshot {
        record::push_snapshot(buffer, meta, true);
    }
    if let Some(identity) = head.identity {
        record::push_identity(buffer, identity);
    }
    if let Some(spare) = &spare {
        record::push_remains(buffer, &spare.remains);
    }
    let place = BatchPlace { batch: header.batch, chain: header.chain };
    let records = 1
        + u32::from(head.snapshot.is_some())
        + u32::from(head.identity.is_some())
        + u32::from(spare.is_some());
    let crc = segment::finish_batch(buffer, &header, block, place, records, head.last);

    let Spare { path: temp, bytes: filled, mut remains } = spare.unwrap_or_else(|| Spare {
        path: segment::temp_path(dir, header.segment),
        bytes: 0,
        remains: Remains::default(),
    });
    remains.note(block, buffer);
    // The whole block, because a spare has a seal in it.
    let mut first_block = header.encode().to_vec();
    first_block.resize(block as usize, 0);
    let path = segment::segment_path(dir, header.segment);
    let position = block + buffer.len() as u64;
    let length = (position + block).next_multiple_of(config.fill_bytes).max(filled);
    let write = || {
        let file = reused.map_or_else(|| disk.create(&temp), Ok).map_err(WalError::io("create", &temp))?;
        write_zeros(&file, filled, length).map_err(WalError::io("fill", &temp))?;
        file.write_at(&first_block, 0).map_err(WalError::io("write", &temp))?;
        file.write_at(buffer, block).map_err(WalError::io("write", &temp))?;
        file.sync_data().map_err(WalError::io("sync", &temp))?;
        disk.rename(&temp, &path).map_err(WalError::io("rename", &temp))?;
        Ok(file)
    };
    let file = write().map_err(|error| {
        // The unfinished file may take the last room of the disk. The next attempt makes it again.
        let _ = disk.remove(&temp);
        NotWritten::before_anything(error)
    })?;
    disk.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    stats.syncs += 2;
    stats.batches += 1;
    stats.bytes += buffer.len() as u64;
    let place = BatchPlace { batch: place.batch + 1, chain: crc };
    Ok((
        OpenSegment {
            file,
            path,
            header,
            position,
            filled: length,
            length,
            spoiled: 0,
            is_after_large: false,
            is_fresh: true,
            max_index: 0,
            remains: Some(remains),
        },
        place,
    ))
}

/// Why a batch or the record of the end was not written.
pub(super) enum NotWritten {
    /// There is no room for it, or no file can be opened. No durable data was touched: the write
    /// may be retried.
    NoRoom(WalError),
    /// It is unknown what is durable.
    Failed(WalError),
}

/// Errors of `open` when the process or the system has too many open files: ENFILE and EMFILE.
const TOO_MANY_FILES: [i32; 2] = [23, 24];

impl NotWritten {
    /// Wraps an error that came before any durable data was touched.
    pub(super) fn before_anything(error: WalError) -> NotWritten {
        match &error {
            WalError::DiskFull { .. } => NotWritten::NoRoom(error),
            WalError::Io { source, .. }
                if source.raw_os_error().is_some_and(|errno| TOO_MANY_FILES.contains(&errno)) =>
            {
                NotWritten::NoRoom(error)
            }
            _ => NotWritten::Failed(error),
        }
    }

    pub(super) fn into_error(self) -> WalError {
        match self {
            NotWritten::NoRoom(error) | NotWritten::Failed(error) => error,
        }
    }
}

impl From<WalError> for NotWritten {
    fn from(error: WalError) -> NotWritten {
        NotWritten::Failed(error)
    }
}
