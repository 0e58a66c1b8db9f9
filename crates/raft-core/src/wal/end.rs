//! `End`: how far the log was durable, recorded in a file of its own.
//!
//! A segment whose last batches have become zeros looks like one that never had them. Only a record
//! in another place shows the difference. The byte map is in the [module](super) docs.
//!
//! The record counts batches, not entries. A cut suffix, a snapshot and a compaction each add a
//! batch, so nothing but damage makes the count smaller. The record is written after its batch is
//! durable, so it may lag and is never ahead. A program that does not know the file leaves it as it
//! is, and the record stays true.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Disk, DiskFile};
use super::error::{WalError, is_damage, twice};
use super::numbers::{u32_at, u64_at};
use super::open_segment::NotWritten;
use super::segment;

/// It sorts before the segments. So a tool that copies the files of a running log in the order of
/// their names gets no record that is ahead of them.
const NAME: &str = "0000000000000000.end";

const ACCEPT_LOSS: &str = "if no other node and no backup has the data, remove that file to accept the loss";

const MARK: u64 = u64::from_le_bytes(*b"MOONEND\0");
const FORMAT: u32 = 1;

const MAGIC: usize = 0;
const STORE: usize = MAGIC + 8;
const SEGMENT: usize = STORE + 8;
const BATCH: usize = SEGMENT + 8;
const BOOT: usize = BATCH + 8;
const VERSION: usize = BOOT + 8;
const CRC: usize = VERSION + 4;
const BYTES: usize = CRC + 4;
const _: () = assert!(BYTES == 48, "the byte map in wal/mod.rs says 48");

/// The last durable batch of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    /// The store id of the log.
    pub(super) store: u64,
    /// The sequence of the segment that has the batch.
    pub(super) segment: u64,
    /// The sequence of the batch.
    pub(super) batch: u64,
}

impl End {
    /// Reads the record in `dir`. `None` if there is none that holds. An unusable record is damage,
    /// because its cause may have shortened the log, too.
    pub(super) fn read(disk: &impl Disk, dir: &Path) -> Result<Option<End>, WalError> {
        let path = dir.join(NAME);
        let mut bytes = [0; BYTES];
        let is_valid = match twice(|| disk.open(&path)?.read_exact_at(&mut bytes, 0)) {
            Ok(()) => u64_at(&bytes, MAGIC) == MARK && u32_at(&bytes, CRC) == crc32c::crc32c(&bytes[..CRC]),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof || is_damage(&error) => false,
            Err(error) => return Err(WalError::io("read", &path)(error)),
        };
        // Without syncs, a power cut may leave anything in the file.
        if !is_valid && disk.unsynced_boot() == 0 {
            let expected = format!("a record of the log's end ({ACCEPT_LOSS})");
            return Err(WalError::corrupt(&path, 0, expected, "unusable bytes"));
        }
        let boot = u64_at(&bytes, BOOT);
        let holds =
            is_valid && u32_at(&bytes, VERSION) == FORMAT && [0, disk.unsynced_boot()].contains(&boot);
        Ok(holds.then(|| End {
            store: u64_at(&bytes, STORE),
            segment: u64_at(&bytes, SEGMENT),
            batch: u64_at(&bytes, BATCH),
        }))
    }

    /// Refuses a log in `dir` that is shorter than this record. `found` is its end and the offset
    /// after that, or `None` if it has no segment.
    pub(super) fn check(self, dir: &Path, found: Option<(End, u64)>) -> Result<(), WalError> {
        let (offset, found) = match found {
            Some((end, _)) if end.batch >= self.batch => return Ok(()),
            Some((end, offset)) if end.segment == self.segment => {
                (offset, format!("the end of the log after batch {}", end.batch))
            }
            _ => (0, "no such file".to_owned()),
        };
        let expected = format!(
            "the log up to batch {}, as {} records ({ACCEPT_LOSS})",
            self.batch,
            dir.join(NAME).display()
        );
        Err(WalError::corrupt(&segment::segment_path(dir, self.segment), offset, expected, found))
    }

    fn encode(self, boot: u64) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let numbers = [MARK, self.store, self.segment, self.batch, boot].map(u64::to_le_bytes);
        bytes[..VERSION].copy_from_slice(numbers.as_flattened());
        bytes[VERSION..CRC].copy_from_slice(&FORMAT.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..CRC]);
        bytes[CRC..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }
}

/// The file with the record. It holds no descriptor.
pub(super) struct EndFile<D> {
    disk: Arc<D>,
    dir: PathBuf,
    /// The end that the file has.
    recorded: Option<End>,
}

impl<D> Clone for EndFile<D> {
    fn clone(&self) -> EndFile<D> {
        EndFile { disk: Arc::clone(&self.disk), dir: self.dir.clone(), recorded: self.recorded }
    }
}

impl<D: Disk> EndFile<D> {
    /// Continues the file that has `recorded`, or replaces one that has no record of this log.
    pub(super) fn new(disk: &Arc<D>, dir: &Path, recorded: Option<End>) -> EndFile<D> {
        EndFile { disk: Arc::clone(disk), dir: dir.to_owned(), recorded }
    }

    /// Makes the record of `end` durable, unless it is. The record lies in one sector, so a power
    /// cut leaves the old one or the new one. The first record gets its name when it is durable.
    ///
    /// # Errors
    /// [`NotWritten::Failed`] if the disk fails. A directory that is gone is no such error: the
    /// memory of the node may have the last copy of its data.
    pub(super) fn record(&mut self, end: End) -> Result<(), NotWritten> {
        if self.recorded == Some(end) {
            return Ok(());
        }
        let path = self.dir.join(NAME);
        let unfinished = path.with_extension(segment::TEMP_EXTENSION);
        let (file, is_new) = match self.disk.open(&path) {
            Ok(file) if self.recorded.is_some() => (Ok(file), false),
            Err(error) if error.kind() != io::ErrorKind::NotFound && self.recorded.is_some() => {
                (Err(error), false)
            }
            _ => {
                // An earlier attempt may have left its file.
                let _ = self.disk.remove(&unfinished);
                (self.disk.create(&unfinished), true)
            }
        };
        let file = file.map_err(WalError::io("open", &path)).map_err(NotWritten::NoRoom)?;
        let written = file.write_at(&end.encode(self.disk.unsynced_boot()), 0);
        written.map_err(WalError::io("write", &path)).map_err(NotWritten::before_anything)?;
        file.sync_data().map_err(WalError::io("sync", &path)).map_err(NotWritten::before_anything)?;
        if is_new {
            let named = self.disk.rename(&unfinished, &path).and_then(|()| self.disk.sync_dir(&self.dir));
            named.map_err(WalError::io("create", &path)).map_err(NotWritten::NoRoom)?;
        }
        self.recorded = Some(end);
        Ok(())
    }
}
