//! New files and directories that survive a power cut.
//!
//! A name is stored in its parent directory, so `fsync` of a file does not make its name durable.
//!
//! ```text
//!   NAME.part ──► written ──► fsync ──► renamed to NAME ──► fsync of the directory ──► success
//! ```

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

/// A file that gets its name only when it is complete. It is removed if it is dropped before.
pub struct NewFile {
    file: File,
    /// The temporary name, until the file has its own.
    part: Option<PathBuf>,
}

impl NewFile {
    /// Creates an empty file for `path`, under the name `path.part`.
    ///
    /// # Errors
    /// `path` exists, or as [`NewFile::at`].
    pub fn for_path(path: &Path) -> io::Result<NewFile> {
        if path.symlink_metadata().is_ok() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "it exists"));
        }
        NewFile::to_replace(path)
    }

    /// Begins a file that will replace `path`, which may exist.
    ///
    /// # Errors
    /// As [`NewFile::at`].
    pub fn to_replace(path: &Path) -> io::Result<NewFile> {
        let mut name = path.file_name().ok_or(io::ErrorKind::InvalidFilename)?.to_owned();
        name.push(".part");
        NewFile::at(path.with_file_name(name))
    }

    /// Creates an empty file that only its owner can read, under a temporary name. It replaces
    /// what a crash has left there.
    ///
    /// # Errors
    /// Errors of the file system, or another process writes that file.
    pub fn at(part: PathBuf) -> io::Result<NewFile> {
        let mut options = File::options();
        options.read(true).write(true).create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        let file = options.open(&part)?;
        // Some network file systems have no locks. That is no reason to go without the file.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::Error::other(format!("another process writes {}", part.display())));
        }
        file.set_len(0)?;
        Ok(NewFile { file, part: Some(part) })
    }

    /// The file, open for reading and writing.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Makes the contents durable, and then the name `path`, which is in the same directory.
    ///
    /// # Errors
    /// Errors of the file system. A file of that name is never replaced.
    pub fn finish(mut self, path: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        let part = self.part.as_ref().expect("only this method takes the name");
        match rustix::fs::renameat_with(CWD, part, CWD, path, RenameFlags::NOREPLACE) {
            // NFS and others do not know the flag.
            Err(Errno::INVAL | Errno::NOSYS) if path.symlink_metadata().is_err() => {
                std::fs::rename(part, path)?;
            }
            result => result?,
        }
        self.part = None;
        sync_name(path, &self.file)
    }

    /// As [`NewFile::finish`], but replaces a file of that name in one step.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn replace(mut self, path: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        std::fs::rename(self.part.as_ref().expect("only this method takes the name"), path)?;
        self.part = None;
        sync_name(path, &self.file)
    }
}

impl Drop for NewFile {
    #[inline]
    fn drop(&mut self) {
        if let Some(part) = &self.part {
            let _ = std::fs::remove_file(part); // the next attempt replaces it
        }
    }
}

/// Creates a directory and its missing parents with the permissions `mode`, and makes their names
/// durable. An existing directory stays as it is.
///
/// # Errors
/// Errors of the file system.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing.into_iter().try_for_each(|path| sync_name(path, &File::open(path)?))
}

/// Adds a remedy to the error of a read-only file system, which is how systemd protects paths.
pub fn explain_read_only(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::ReadOnlyFilesystem {
        return error;
    }
    let advice = "If systemd runs the node, add the directory to ReadWritePaths of its unit";
    io::Error::new(error.kind(), format!("{error}. {advice}"))
}

/// Makes the name `path` of an open file or directory durable.
fn sync_name(path: &Path, file: &File) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match File::open(parent.unwrap_or(Path::new("."))).and_then(|parent| parent.sync_all()) {
        // The directory may be written but not read, or its file system cannot sync a directory.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::ACCESS | Errno::INVAL)) => {
            Ok(rustix::fs::syncfs(file)?)
        }
        result => result,
    }
}

/// Replaces a small file, durably.
pub fn replace(path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let new = NewFile::to_replace(path)?;
    io::Write::write_all(&mut new.file(), contents.as_ref())?;
    new.replace(path)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn only_a_read_only_file_system_points_to_systemd() {
        assert!(explain_read_only(Errno::ROFS.into()).to_string().contains("ReadWritePaths"));
        assert_eq!(explain_read_only(Errno::NOSPC.into()).raw_os_error(), Some(libc::ENOSPC));
    }

    #[test]
    fn a_new_file_replaces_no_other_and_leaves_nothing_if_it_fails() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("monday");
        std::fs::write(folder.path().join("monday.part"), "left by a crash").unwrap();
        let first = NewFile::for_path(&path).unwrap();
        first.file().write_all(b"first").unwrap();
        let refusal = NewFile::for_path(&path).err().unwrap().to_string();
        assert!(refusal.starts_with("another process writes"), "{refusal}");
        let second = NewFile::at(folder.path().join("other.part")).unwrap();
        first.finish(&path).unwrap();
        assert_eq!(second.finish(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"first");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }
}
