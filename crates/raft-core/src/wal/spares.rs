//! `Spares`: files of segments that a snapshot covers, kept for the next segments.
//!
//! A new file must be filled with zeros, so the disk writes each byte twice, and batches wait
//! meanwhile. A reused file has its blocks already. A spare is named like an unfinished segment, so
//! the next start removes it.
//!
//! Files are reused because filling new ones with zeros doubles the disk writes. The marks for
//! recovery take 0.8 % of a segment, and the data directory does not shrink after a snapshot.
//! `O_DIRECT` is no faster for small batches, and slower for large ones.

use std::io;
use std::path::{Path, PathBuf};

use super::disk::{Disk, DiskFile};
use super::error::WalError;
use super::remains::Remains;
use super::segment::TEMP_EXTENSION;

/// A log keeps as many spares as its last snapshot has covered segments, but `USUAL_SPARES` in any
/// case. Further files are removed. A file is made only if there is no spare, so segments and
/// spares together outnumber the segments of the longest log by at most one.
const USUAL_SPARES: usize = 32;

/// A file whose old contents are known.
pub(super) struct Spare {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    pub(super) remains: Remains,
}

impl Spare {
    /// Opens the file if it may be overwritten.
    fn open<D: Disk>(&self, disk: &D) -> Option<D::File> {
        let file = disk.open(&self.path).ok()?;
        (file.is_reusable() && file.size().ok()? == self.bytes).then_some(file)
    }
}

/// The spares of one log. They hold no descriptors.
#[derive(Default)]
pub(super) struct Spares {
    files: Vec<Spare>,
    /// The segments that the last snapshot has covered.
    pub(super) covered: usize,
}

impl Spares {
    /// Takes a segment out of the log: keeps its file or removes it. The directory must be synced
    /// before the next call of [`Spares::take`].
    pub(super) fn retire(&mut self, disk: &impl Disk, segment: Spare) -> Result<(), WalError> {
        let path = segment.path.with_extension(TEMP_EXTENSION);
        let is_wanted = self.files.len() < self.limit() && segment.open(disk).is_some();
        // A full disk may have no room for another name.
        if is_wanted && disk.rename(&segment.path, &path).is_ok() {
            self.files.push(Spare { path, ..segment });
            return Ok(());
        }
        disk.remove(&segment.path).map_err(WalError::io("remove", &segment.path))
    }

    /// Adds a file that was made as a spare.
    pub(super) fn add(&mut self, spare: Spare) {
        self.files.push(spare);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Whether there are more spares than a log of the present size needs.
    pub(super) fn has_surplus(&self) -> bool {
        self.files.len() > self.limit()
    }

    /// Removes the oldest spare.
    pub(super) fn remove_oldest(&mut self, disk: &impl Disk) {
        remove(disk, &self.files.remove(0).path);
    }

    fn limit(&self) -> usize {
        self.covered.max(USUAL_SPARES)
    }

    /// Opens the newest spare, which is most likely in the page cache.
    pub(super) fn take<D: Disk>(&mut self, disk: &D) -> Option<(Spare, D::File)> {
        while let Some(spare) = self.files.pop() {
            match spare.open(disk) {
                Some(file) => return Some((spare, file)),
                None => remove(disk, &spare.path),
            }
        }
        None
    }

    /// Removes the spares that may not be reused any more, as on a disk that has become full.
    pub(super) fn prune(&mut self, disk: &impl Disk) {
        // Each check takes a few system calls, and a batch may wait.
        let unchecked = self.files.len().saturating_sub(USUAL_SPARES);
        self.files
            .extract_if(unchecked.., |spare| spare.open(disk).is_none())
            .for_each(|spare| remove(disk, &spare.path));
    }

    /// Removes all spares.
    pub(super) fn clear(&mut self, disk: &impl Disk) {
        self.files.drain(..).for_each(|spare| remove(disk, &spare.path));
    }

    /// Returns the size of all spares.
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|spare| spare.bytes).sum()
    }
}

/// Removes a spare. The log does not depend on that, and the next start tries again.
fn remove(disk: &impl Disk, path: &Path) {
    if let Err(error) = disk.remove(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "cannot remove a spare file of the log");
    }
}
