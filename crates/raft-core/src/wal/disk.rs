//! The file system interface of the log and the snapshot store, and the real implementation.
//!
//! All durable data of this crate goes through [`Disk`], so that the simulator can lose, tear,
//! reorder and damage it ([`crate::sim::SimDisk`]). The trait defines what is durable when, in the
//! terms of POSIX: bytes after [`DiskFile::sync_data`], names after [`Disk::sync_dir`]; nothing
//! else is.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::Path;

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::removal;

/// A file is kept for reuse only while its disk has room for `ROOM_FOR_REUSE` more of its size.
const ROOM_FOR_REUSE: u64 = 16;

/// A file system.
pub trait Disk: Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// Holds a lock until it is dropped.
    type Lock: Send + 'static;

    /// Creates a directory and its parents; an existing one is fine.
    ///
    /// # Errors
    /// Errors of the file system.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Creates a file for reading and writing.
    ///
    /// # Errors
    /// `AlreadyExists` if the name is taken.
    fn create(&self, path: &Path) -> io::Result<Self::File>;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// `NotFound` if there is none.
    fn open(&self, path: &Path) -> io::Result<Self::File>;

    /// Names of the files of a directory, sorted.
    ///
    /// # Errors
    /// `NotFound` if there is no such directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Renames a file within its directory, replacing an existing file of the new name, or moves a
    /// directory with its contents. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Errors of the file system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. An open handle of the file may lose its contents. Durable after
    /// [`Disk::sync_dir`].
    ///
    /// # Errors
    /// `NotFound` if there is none.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes creations, renames and removals in this directory durable.
    ///
    /// # Errors
    /// Errors of the file system. What is durable then is unknown.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Takes the exclusive lock of this path, and creates the file if needed. `None` if another
    /// process holds the lock.
    ///
    /// # Errors
    /// Errors of the file system.
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>>;

    /// For a disk that skips its syncs: a number other than 0 that changes with each boot of the
    /// machine. A log that is shorter in a later boot then counts as whole. The default, 0, is for
    /// a disk that syncs.
    fn unsynced_boot(&self) -> u64 {
        0
    }
}

/// An open file.
pub trait DiskFile: Send + Sync + 'static {
    /// The file's length in bytes.
    ///
    /// # Errors
    /// Errors of the file system.
    fn size(&self) -> io::Result<u64>;

    /// Reads at `offset`; returns how many bytes were read, 0 at the end.
    ///
    /// # Errors
    /// Errors of the file system.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`, extending the file if needed. Durable after
    /// [`DiskFile::sync_data`].
    ///
    /// # Errors
    /// Errors of the file system. What was written then is unknown.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes room for the bytes `from..to`, which were never written and read as zeros, and extends
    /// the file if needed. Durable after [`DiskFile::sync_data`]. Writes zeros unless the file
    /// system can do without.
    ///
    /// # Errors
    /// Errors of the file system. How much room there is then is unknown.
    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        write_zeros(self, from, to)
    }

    /// Whether the log may keep this file and overwrite it when its contents are obsolete. That
    /// needs a file without another name, and a disk that can spare the room. The default is no:
    /// the log removes the file.
    fn is_reusable(&self) -> bool {
        false
    }

    /// Makes everything written so far durable, the length included.
    ///
    /// # Errors
    /// Errors of the file system. The data must then be regarded as lost: a second call may report
    /// success without having written it (Rebello et al., "Can Applications Recover from fsync
    /// Failures?", 2020).
    fn sync_data(&self) -> io::Result<()>;

    /// Fills `buffer` from `offset`.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file ends before.
    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            match self.read_at(buffer, offset) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => {
                    buffer = &mut buffer[read..];
                    offset += read as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Writes zeros in `from..to`.
pub(super) fn write_zeros(file: &(impl DiskFile + ?Sized), from: u64, to: u64) -> io::Result<()> {
    static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
    let mut at = from;
    while at < to {
        let step = ZEROS.len().min((to - at) as usize);
        file.write_at(&ZEROS[..step], at)?;
        at += step as u64;
    }
    Ok(())
}

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    type File = File;
    type Lock = File;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let missing: Vec<&Path> =
            path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()).collect();
        std::fs::create_dir_all(path)?;
        // A new name is stored in its parent directory; without this sync a crash may lose the
        // whole directory.
        for dir in missing {
            match dir.parent() {
                Some(parent) if !parent.as_os_str().is_empty() => self.sync_dir(parent)?,
                _ => self.sync_dir(Path::new("."))?,
            }
        }
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).create_new(true).open(path)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).open(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        removal::remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<File>> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl DiskFile for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, offset)
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        let reserve = || rustix::fs::fallocate(self, FallocateFlags::empty(), from, to - from);
        match rustix::io::retry_on_intr(reserve) {
            Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::IO)) => Err(error.into()),
            // Not every file system can, and a sandbox may forbid it.
            Err(_) => write_zeros(self, from, to),
            Ok(()) => Ok(()),
        }
    }

    fn is_reusable(&self) -> bool {
        let (Ok(file), Ok(disk)) = (self.metadata(), rustix::fs::fstatvfs(self)) else { return false };
        // A backup may consist of hard links.
        file.nlink() == 1 && disk.f_bavail.saturating_mul(disk.f_frsize) / ROOM_FOR_REUSE >= file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }
}
