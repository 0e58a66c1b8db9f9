//! `TransientDisk`: files that end with their process, for a `redis-server` without persistence.
//!
//! A node needs its log and its snapshots while it runs, and they are too large for its memory. So
//! they take room on the disk, but in files without a name, which the kernel frees however the
//! process ends. Each file is encrypted with a key that only the process has, so the freed blocks
//! reveal nothing. Only lock files are real, and they are empty.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chacha20::ChaCha20Legacy;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _};
use fiber_runtime::sync::Spin;
use kv_protocol::secret::random_bytes;
use raft_core::wal::{Disk, DiskFile, RealDisk};

/// The most bytes that a write copies at a time for their encryption.
const PIECE_BYTES: usize = 256 << 10;

#[derive(Clone, Default)]
pub struct TransientDisk {
    files: Arc<Spin<BTreeMap<PathBuf, TransientFile>>>,
    directories: Arc<Spin<BTreeSet<PathBuf>>>,
}

#[derive(Clone)]
pub struct TransientFile(Arc<Contents>);

struct Contents {
    file: File,
    key: [u8; 32],
    /// The end of the encrypted bytes. The room after it reads as zeros. Encrypted zeros would
    /// reveal the key stream of the bytes that replace them.
    written: AtomicU64,
}

impl TransientDisk {
    /// Returns the paths of all files.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.files.lock(|files| files.keys().cloned().collect())
    }
}

impl Disk for TransientDisk {
    type File = TransientFile;
    type Lock = File;

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.directories.lock(|all| all.extend(path.ancestors().map(Path::to_owned)));
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<TransientFile> {
        let file = tempfile::tempfile_in(real_directory(path))?;
        let file =
            TransientFile(Arc::new(Contents { file, key: random_bytes(), written: AtomicU64::new(0) }));
        let named =
            self.files.lock(|files| files.entry(path.to_owned()).or_insert_with(|| file.clone()).clone());
        if Arc::ptr_eq(&named.0, &file.0) { Ok(file) } else { Err(io::ErrorKind::AlreadyExists.into()) }
    }

    fn open(&self, path: &Path) -> io::Result<TransientFile> {
        self.files.lock(|files| files.get(path).cloned()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        if !self.directories.lock(|all| all.contains(dir)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let name = |path: &PathBuf| Some(path.file_name()?.to_string_lossy().into_owned());
        Ok(self.paths().iter().filter(|path| path.parent() == Some(dir)).filter_map(name).collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let renamed =
            |path: &Path| PathBuf::from_iter(to.iter().chain(path.iter().skip(from.iter().count())));
        let is_directory = self.directories.lock(|all| {
            let moved = Vec::from_iter(all.extract_if(.., |path| path.starts_with(from)));
            all.extend(moved.iter().map(|path| renamed(path)));
            !moved.is_empty()
        });
        // To close a file takes long, so the replaced ones are dropped outside the lock.
        let replaced = self.files.lock(|files| {
            let moved = Vec::from_iter(files.extract_if(.., |path, _| path.starts_with(from)));
            Vec::from_iter(moved.into_iter().map(|(path, file)| files.insert(renamed(&path), file)))
        });
        if replaced.is_empty() && !is_directory { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.files.lock(|files| files.remove(path)).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<File>> {
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        RealDisk.lock(path)
    }
}

/// Returns the directory of the machine whose disk has the room for a transient path.
pub(super) fn real_directory(path: &Path) -> &Path {
    path.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."))
}

impl TransientFile {
    /// Returns the bytes that the file takes on the disk.
    pub(super) fn allocated_bytes(&self) -> io::Result<u64> {
        Ok(self.0.file.metadata()?.blocks() * 512)
    }

    /// Encrypts or decrypts the bytes at `offset`.
    fn apply_key(&self, bytes: &mut [u8], offset: u64) {
        let mut cipher = ChaCha20Legacy::new(&self.0.key.into(), &[0; 8].into());
        cipher.seek(offset);
        cipher.apply_keystream(bytes);
    }

    fn write_piece(&self, mut piece: Vec<u8>, offset: u64) -> io::Result<()> {
        self.apply_key(&mut piece, offset);
        DiskFile::write_at(&self.0.file, &piece, offset)?;
        // Pairs with `read_at`.
        self.0.written.fetch_max(offset + piece.len() as u64, Ordering::Release);
        Ok(())
    }
}

impl DiskFile for TransientFile {
    fn size(&self) -> io::Result<u64> {
        self.0.file.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        // Pairs with `write_piece`.
        let written = self.0.written.load(Ordering::Acquire);
        let read = DiskFile::read_at(&self.0.file, buffer, offset)?;
        let encrypted = written.saturating_sub(offset).min(read as u64) as usize;
        self.apply_key(&mut buffer[..encrypted], offset);
        buffer[encrypted..read].fill(0);
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        for at in (self.0.written.load(Ordering::Acquire)..offset).step_by(PIECE_BYTES) {
            self.write_piece(vec![0; (offset - at).min(PIECE_BYTES as u64) as usize], at)?;
        }
        let mut pieces = bytes.chunks(PIECE_BYTES).zip((offset..).step_by(PIECE_BYTES));
        pieces.try_for_each(|(piece, at)| self.write_piece(piece.to_vec(), at))
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        self.0.file.allocate(from, to)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(file: &impl DiskFile) -> Vec<u8> {
        let mut bytes = vec![1; file.size().unwrap() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        bytes
    }

    #[test]
    fn a_file_reads_as_a_real_one_and_leaves_neither_a_name_nor_plain_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let file = TransientDisk::default().create(&folder.path().join("a")).unwrap();
        let real = tempfile::tempfile().unwrap();
        let text = b"card 4111".repeat(PIECE_BYTES / 4);
        for (length, offset) in
            [(9, 0), (text.len(), 77), (100, 3 * PIECE_BYTES as u64 + 1), (50, 13), (9, 1 << 21)]
        {
            for each in [&file as &dyn DiskFile, &real] {
                each.write_at(&text[..length], offset).unwrap();
                let size = each.size().unwrap();
                each.allocate(size, size + 1000).unwrap();
            }
            assert!(contents(&file) == contents(&real), "{length} bytes at {offset}");
        }
        assert!(!contents(&file.0.file).windows(9).any(|bytes| bytes == b"card 4111"));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn files_are_renamed_alone_and_with_their_directory() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let disk = TransientDisk::default();
        disk.create_dir(&path("old")).unwrap();
        disk.create(&path("old/a")).unwrap().write_at(b"first", 0).unwrap();
        disk.create(&path("old/b")).unwrap();
        assert!(disk.create(&path("old/b")).is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists));
        disk.rename(&path("old/a"), &path("old/b")).unwrap();
        disk.rename(&path("old"), &path("new")).unwrap();
        assert!(disk.list(&path("old")).is_err_and(|error| error.kind() == io::ErrorKind::NotFound));
        assert_eq!(disk.list(&path("new")).unwrap(), ["b"]);
        assert_eq!(contents(&disk.open(&path("new/b")).unwrap()), b"first");
        disk.remove(&path("new/b")).unwrap();
        assert!(disk.remove(&path("new/b")).is_err() && disk.rename(&path("new/b"), &path("c")).is_err());
    }
}
