//! The file system under the log and the snapshots, with the sync that `sync=none` leaves out.
//! It reports a lack of room to [`Space`], and measures the fsyncs of the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use fiber_runtime::time;
use kv_config::SyncMode;
use kv_process::metrics::{Histogram, Registry};
use raft_core::wal::{Disk, DiskFile, is_full};

use super::space::Space;
use super::volume::{Volume, VolumeFile};

/// See [`NodeDisk::with_little_memory`].
const LONG_READ_BYTES: usize = 256 << 10;

/// The number of this boot of the machine, never 0. If the system hides it, each process counts as
/// another boot.
static BOOT: LazyLock<u64> = LazyLock::new(|| {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().replace('-', "");
    let number = u128::from_str_radix(id.trim(), 16).map(|id| id as u64);
    number.unwrap_or_else(|_| fiber_runtime::random()).max(1)
});

/// A [`Volume`], synced or not.
#[derive(Clone)]
pub struct NodeDisk {
    sync: SyncMode,
    space: Arc<Space>,
    fsyncs: Arc<Histogram>,
    has_little_memory: bool,
}

impl NodeDisk {
    pub fn new(sync: SyncMode, space: Arc<Space>, metrics: &Registry) -> NodeDisk {
        let help = "Time of the fsyncs of the write-ahead log.";
        let fsyncs = metrics.histogram("kv_wal_fsync_duration_seconds", help, &[]);
        NodeDisk { sync, space, fsyncs, has_little_memory: false }
    }

    /// Returns free memory to the system before each long read of the log. A replay or a catch-up
    /// frees its buffers faster than the allocator returns them, by up to 30 MiB. It costs time in
    /// proportion to the data, so it suits only a small node.
    pub fn with_little_memory(self, has_little_memory: bool) -> NodeDisk {
        NodeDisk { has_little_memory, ..self }
    }

    /// Passes on the result of a change of a file in or below the directory `node-ID`.
    fn noted<T>(&self, path: &Path, result: io::Result<T>) -> io::Result<T> {
        let is_of_node =
            |dir: &&Path| dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"node-"));
        if result.as_ref().is_err_and(is_full)
            && let Some(dir) = path.ancestors().find(is_of_node)
        {
            self.space.note_refusal(dir);
        }
        result
    }
}

/// An open file of a [`NodeDisk`].
pub struct NodeFile {
    file: VolumeFile,
    disk: NodeDisk,
    path: PathBuf,
    /// Whether it is a file of the log. A new one is opened under a temporary name.
    is_segment: bool,
}

impl NodeFile {
    fn new(file: VolumeFile, disk: &NodeDisk, path: &Path) -> NodeFile {
        let is_segment = path.parent().is_some_and(|dir| dir.ends_with("wal"));
        NodeFile { file, disk: disk.clone(), path: path.to_owned(), is_segment }
    }

    /// Fails as a full disk does if this is a file of the log that may not grow to `end`.
    fn check_room(&self, end: u64) -> io::Result<()> {
        let space = &self.disk.space;
        let Some(dir) = self.path.parent().filter(|_| self.is_segment && space.is_rationed()) else {
            return Ok(());
        };
        match end.saturating_sub(self.file.size()?) {
            bytes @ 1.. if !space.has_room_for_log(dir, bytes) => Err(rustix::io::Errno::NOSPC.into()),
            _ => Ok(()),
        }
    }
}

impl Disk for NodeDisk {
    type File = NodeFile;
    type Lock = <Volume as Disk>::Lock;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.space.volume().create_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<NodeFile> {
        Ok(NodeFile::new(self.noted(path, self.space.volume().create(path))?, self, path))
    }

    fn open(&self, path: &Path) -> io::Result<NodeFile> {
        Ok(NodeFile::new(self.space.volume().open(path)?, self, path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.space.volume().list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.noted(to, self.space.volume().rename(from, to))?;
        if to.extension().is_some_and(|kind| kind == "snap") {
            self.space.note_snapshot(to);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.space.volume().remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match self.sync {
            SyncMode::Full => self.space.volume().sync_dir(dir),
            SyncMode::None => Ok(()),
        }
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        self.space.volume().lock(path)
    }

    fn unsynced_boot(&self) -> u64 {
        match self.sync {
            SyncMode::Full => 0,
            SyncMode::None => *BOOT,
        }
    }
}

impl DiskFile for NodeFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if self.disk.has_little_memory && buffer.len() >= LONG_READ_BYTES && self.is_segment {
            kv_alloc::release();
        }
        DiskFile::read_at(&self.file, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let room = self.check_room(offset + bytes.len() as u64);
        self.disk.noted(&self.path, room.and_then(|()| DiskFile::write_at(&self.file, bytes, offset)))
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        self.disk.noted(&self.path, self.check_room(to).and_then(|()| self.file.allocate(from, to)))
    }

    fn is_reusable(&self) -> bool {
        !self.disk.space.is_scarce() && self.file.is_reusable()
    }

    fn sync_data(&self) -> io::Result<()> {
        match self.disk.sync {
            SyncMode::Full => {
                let start = time::now();
                DiskFile::sync_data(&self.file)?;
                if self.is_segment {
                    self.disk.fsyncs.observe(time::now() - start);
                }
                Ok(())
            }
            SyncMode::None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_gives_up_its_spare_files_before_the_disk_is_full() {
        let folder = tempfile::tempdir().unwrap();
        let space = Arc::new(Space::new(Volume::REAL));
        let file = NodeDisk::new(SyncMode::Full, space.clone(), &Registry::new())
            .create(&folder.path().join("file"))
            .unwrap();
        space.note_scarcity(3 << 30, 1 << 30);
        assert!(file.is_reusable());
        space.note_scarcity(3 << 30, 2 << 30);
        assert!(!file.is_reusable());
    }

    #[test]
    fn only_a_disk_without_sync_ties_the_end_of_its_log_to_the_boot() {
        let space = Arc::new(Space::new(Volume::REAL));
        let boot = |sync| NodeDisk::new(sync, space.clone(), &Registry::new()).unsynced_boot();
        assert_eq!(boot(SyncMode::Full), 0);
        assert_ne!(boot(SyncMode::None), 0);
    }
}
