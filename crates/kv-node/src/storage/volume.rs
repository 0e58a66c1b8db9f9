//! `Volume`: the file system that has the data directory. It is that of the machine, a transient
//! one or a simulated one. Every access of a running node to that directory passes here.

#[cfg(feature = "sim")]
use raft_core::sim::{SimDisk, SimFile};

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt};
use std::path::{Path, PathBuf};

use kv_process::durable;
use raft_core::wal::{Disk, DiskFile, RealDisk};

use super::transient::{TransientDisk, TransientFile, real_directory};

/// With fewer free inodes a disk is full: a node needs some for a segment and a snapshot.
const MIN_INODES: u64 = 4;

/// See the module's documentation. Its methods block the thread.
#[derive(Clone)]
pub enum Volume {
    Real(RealDisk),
    Transient(TransientDisk),
    #[cfg(feature = "sim")]
    Simulated(SimDisk),
}

/// An open file of a [`Volume`].
pub enum VolumeFile {
    Real(File),
    Transient(TransientFile),
    #[cfg(feature = "sim")]
    Simulated(SimFile),
}

/// Unlocks its file when it is dropped. Closing the file is not enough: a child process that is
/// being started has a copy of each descriptor.
struct FileLock(File);

impl Drop for FileLock {
    fn drop(&mut self) {
        // After an error the lock ends with the last descriptor.
        let _ = self.0.unlock();
    }
}

/// Evaluates the same expression for each variant.
macro_rules! either {
    ($value:expr, $inner:ident => $body:expr) => {
        match $value {
            Self::Real($inner) => $body,
            Self::Transient($inner) => $body,
            #[cfg(feature = "sim")]
            Self::Simulated($inner) => $body,
        }
    };
}

impl Volume {
    pub const REAL: Volume = Volume::Real(RealDisk);

    /// Makes the directory `path` in `data`. Only their owner can read them.
    pub(super) fn create_private(&self, data: &Path, path: &Path) -> io::Result<()> {
        #[cfg(feature = "sim")]
        if let Volume::Simulated(disk) = self {
            return disk.create_dir(path);
        }
        if let Some(parent) = data.parent() {
            durable::create_directory(parent, 0o777)?;
        }
        durable::create_directory(path, 0o700)?;
        // Earlier versions let every user of the machine read it.
        if path.metadata()?.permissions().mode() & 0o077 != 0 {
            std::fs::set_permissions(path, PermissionsExt::from_mode(0o700))?;
        }
        if let Volume::Transient(disk) = self {
            disk.create_dir(path)?;
        }
        Ok(())
    }

    /// Returns the directories in `dir` that have a file `name`.
    pub fn directories_with(&self, dir: &Path, name: &str) -> Vec<PathBuf> {
        let paths = match self {
            Volume::Real(_) => {
                let entries = dir.read_dir().into_iter().flatten().flatten();
                return entries.map(|entry| entry.path()).filter(|below| below.join(name).exists()).collect();
            }
            Volume::Transient(disk) => disk.paths(),
            #[cfg(feature = "sim")]
            Volume::Simulated(disk) => disk.paths(),
        };
        let files = paths.into_iter().filter(|file| file.starts_with(dir) && file.ends_with(name));
        files.filter_map(|file| file.parent().map(Path::to_owned)).collect()
    }

    /// Bytes of the disk that `path` is on: those that this process may still write, and all.
    /// Without free inodes it may write none.
    pub fn free_and_total(&self, path: &Path) -> io::Result<(u64, u64)> {
        #[cfg(feature = "sim")]
        if let Volume::Simulated(disk) = self {
            let total = disk.capacity().unwrap_or(1 << 40);
            return Ok((total.saturating_sub(disk.used_bytes()), total));
        }
        let path = if let Volume::Transient(_) = self { real_directory(path) } else { path };
        let disk = rustix::fs::statvfs(path)?;
        // File systems that make inodes on demand report none at all.
        let has_inodes = disk.f_files == 0 || disk.f_favail >= MIN_INODES;
        Ok((if has_inodes { disk.f_bavail * disk.f_frsize } else { 0 }, disk.f_blocks * disk.f_frsize))
    }

    /// Bytes that a file takes on the disk. XFS allocates ahead for a file that grows.
    pub fn allocated_bytes(&self, path: &Path) -> io::Result<u64> {
        match self {
            Volume::Real(_) => Ok(path.metadata()?.blocks() * 512),
            Volume::Transient(disk) => disk.open(path)?.allocated_bytes(),
            #[cfg(feature = "sim")]
            Volume::Simulated(disk) => disk.open(path)?.size(),
        }
    }

    /// Makes a file that takes `bytes` of the disk, if twice as many fit.
    pub(crate) fn reserve(&self, path: &Path, bytes: u64) -> io::Result<()> {
        if !matches!(self, Volume::Real(_)) {
            return [2 * bytes, bytes].into_iter().try_for_each(|bytes| {
                self.release(path);
                self.create(path)?.allocate(0, bytes)
            });
        }
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.allocate(0, 2 * bytes)?;
        file.set_len(bytes)
    }

    /// Removes such a file, if it exists. Unlike [`Disk::remove`], it frees all its room at once.
    pub(super) fn release(&self, path: &Path) {
        let _ = match self {
            Volume::Real(_) => std::fs::remove_file(path),
            Volume::Transient(disk) => disk.remove(path),
            #[cfg(feature = "sim")]
            Volume::Simulated(disk) => disk.remove(path),
        };
    }
}

impl Disk for Volume {
    type File = VolumeFile;
    type Lock = Box<dyn Send + Sync>;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        either!(self, disk => disk.create_dir(path))
    }

    fn create(&self, path: &Path) -> io::Result<VolumeFile> {
        either!(self, disk => disk.create(path).map(VolumeFile::from))
    }

    fn open(&self, path: &Path) -> io::Result<VolumeFile> {
        either!(self, disk => disk.open(path).map(VolumeFile::from))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        either!(self, disk => disk.list(dir))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        either!(self, disk => disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        either!(self, disk => disk.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        either!(self, disk => disk.sync_dir(dir))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        Ok(match self {
            Volume::Real(disk) => disk.lock(path)?.map(|file| Box::new(FileLock(file)) as Self::Lock),
            Volume::Transient(disk) => disk.lock(path)?.map(|file| Box::new(FileLock(file)) as Self::Lock),
            #[cfg(feature = "sim")]
            Volume::Simulated(disk) => disk.lock(path)?.map(|lock| Box::new(lock) as Self::Lock),
        })
    }
}

impl DiskFile for VolumeFile {
    fn size(&self) -> io::Result<u64> {
        either!(self, file => file.size())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        either!(self, file => file.read_at(buffer, offset))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        either!(self, file => file.write_at(bytes, offset))
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        either!(self, file => file.allocate(from, to))
    }

    fn is_reusable(&self) -> bool {
        either!(self, file => file.is_reusable())
    }

    fn sync_data(&self) -> io::Result<()> {
        either!(self, file => DiskFile::sync_data(file))
    }
}

impl From<File> for VolumeFile {
    fn from(file: File) -> VolumeFile {
        VolumeFile::Real(file)
    }
}

impl From<TransientFile> for VolumeFile {
    fn from(file: TransientFile) -> VolumeFile {
        VolumeFile::Transient(file)
    }
}

#[cfg(feature = "sim")]
impl From<SimFile> for VolumeFile {
    fn from(file: SimFile) -> VolumeFile {
        VolumeFile::Simulated(file)
    }
}
