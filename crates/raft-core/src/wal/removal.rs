//! Removes files without a pause for others.
//!
//! To free a large file takes a file system up to 150 ms, and syncs of other files wait meanwhile.
//! So only the name is removed at once, while the file is open. A thread then shortens the file
//! step by step. After a crash the file system frees what is left.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::Duration;

/// Bytes that are freed at once. A smaller file is simply removed.
const STEP_BYTES: u64 = 1 << 20;

/// Others come between two steps.
const PAUSE: Duration = Duration::from_millis(1);

/// Files that wait at most, because each takes a descriptor and room on the disk. More are freed
/// at once.
const MAX_WAITING: usize = 24;

/// See [`unfreed_bytes`]. Relaxed: it publishes nothing.
static UNFREED_BYTES: AtomicU64 = AtomicU64::new(0);

/// A file without a name, and the directory that had it.
struct Nameless {
    file: File,
    dir: PathBuf,
    /// The file's part of [`UNFREED_BYTES`].
    bytes: u64,
}

impl Nameless {
    fn new(file: File, dir: &Path, bytes: u64) -> Nameless {
        UNFREED_BYTES.fetch_add(bytes, Ordering::Relaxed);
        Nameless { file, dir: dir.to_owned(), bytes }
    }

    fn free_step(&mut self) -> io::Result<()> {
        self.file.set_len(self.bytes - STEP_BYTES)?;
        self.bytes -= STEP_BYTES;
        UNFREED_BYTES.fetch_sub(STEP_BYTES, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Nameless {
    fn drop(&mut self) {
        UNFREED_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The way to the thread, which serves all logs of the process. `None` if it could not be started.
static THREAD: LazyLock<Option<SyncSender<Nameless>>> = LazyLock::new(|| {
    let (sender, files) = mpsc::sync_channel(MAX_WAITING);
    let start = || thread::Builder::new().name("raft-removal".to_owned()).spawn(move || free_all(&files));
    // The thread outlives a simulation that starts it, so it must be a real one.
    fiber_runtime::hook::disabled(start).is_ok().then_some(sender)
});

/// Returns the bytes of the files that this process has removed, and whose room is not free yet.
pub(crate) fn unfreed_bytes() -> u64 {
    UNFREED_BYTES.load(Ordering::Relaxed)
}

/// Removes the name of a file now, and frees its room soon. No other program or thread must read
/// the file.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path).ok();
    let bytes = file.as_ref().and_then(|file| file.metadata().ok()).map_or(0, |data| data.len());
    // It counts as unfreed before its name is gone, so that no measurement misses its room.
    let nameless = file.zip(path.parent()).map(|(file, dir)| Nameless::new(file, dir, bytes));
    std::fs::remove_file(path)?;
    // With another name, its contents are still wanted.
    let is_useless = |data: std::fs::Metadata| data.nlink() == 0 && data.len() > STEP_BYTES;
    if let Some(nameless) = nameless
        && nameless.file.metadata().is_ok_and(is_useless)
        && let Some(thread) = &*THREAD
    {
        // Otherwise the file is freed here, where it is closed.
        let _ = thread.try_send(nameless);
    }
    Ok(())
}

fn free_all(files: &Receiver<Nameless>) {
    for mut nameless in files {
        // After a power failure the name must not return with half a file.
        if File::open(&nameless.dir).and_then(|dir| dir.sync_all()).is_err() {
            continue;
        }
        while nameless.bytes > STEP_BYTES && nameless.free_step().is_ok() {
            thread::sleep(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_gone_at_once_and_the_room_soon() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("large");
        std::fs::write(&path, vec![1; 5 << 20]).unwrap();
        let file = File::open(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
        while file.metadata().unwrap().len() > STEP_BYTES {
            thread::sleep(PAUSE);
        }
        assert_eq!(remove(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    /// A backup may consist of hard links.
    #[test]
    fn a_file_with_another_name_stays_whole() {
        let dir = tempfile::tempdir().unwrap();
        let (path, copy) = (dir.path().join("large"), dir.path().join("copy"));
        std::fs::write(&path, vec![1; 5 << 20]).unwrap();
        std::fs::hard_link(&path, &copy).unwrap();
        remove(&path).unwrap();
        // This one comes after it in the queue.
        let next = dir.path().join("next");
        std::fs::write(&next, vec![1; 2 << 20]).unwrap();
        let file = File::open(&next).unwrap();
        remove(&next).unwrap();
        while file.metadata().unwrap().len() > STEP_BYTES {
            thread::sleep(PAUSE);
        }
        assert_eq!(std::fs::read(&copy).unwrap(), vec![1; 5 << 20]);
    }
}
