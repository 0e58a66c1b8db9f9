//! The files that `backup` and `export` write, and that `restore` and `import` read. `-` is
//! standard output or standard input.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use crate::durable::NewFile;

/// Whether `path` stands for standard input or standard output.
pub(super) fn is_standard(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Creates a new file, which has its name only when it is complete and durable. `write` fills it.
/// `check` may read it again before it gets its name, and is not called for standard output.
///
/// # Errors
/// Why there is no file.
pub(super) fn create<T>(
    path: &Path,
    write: impl FnOnce(File) -> Result<T, String>,
    check: impl FnOnce(&File) -> io::Result<()>,
) -> Result<T, String> {
    let failed = |error: io::Error| format!("cannot write {}: {error}", path.display());
    if is_standard(path) {
        return write(redirected(io::stdout().as_fd()).map_err(failed)?);
    }
    let new = NewFile::for_path(path).map_err(failed)?;
    let result = write(new.file().try_clone().map_err(failed)?)?;
    check(new.file()).and_then(|()| new.finish(path)).map_err(failed)?;
    Ok(result)
}

/// Opens a file that is read more than once. A pipe is first copied into a temporary file.
///
/// # Errors
/// It cannot be read or copied.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let mut file = if is_standard(path) { redirected(io::stdin().as_fd())? } else { File::open(path)? };
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if kind.is_file() && file.stream_position()? == 0 {
        return Ok(file);
    }
    let copy = tempfile::tempfile().and_then(|mut copy| io::copy(&mut file, &mut copy).map(|_| copy));
    copy.map_err(|error| {
        let directory = std::env::temp_dir();
        io::Error::other(format!("cannot copy it to {} (set TMPDIR): {error}", directory.display()))
    })
}

fn redirected(stream: BorrowedFd<'_>) -> io::Result<File> {
    if stream.is_terminal() {
        return Err(io::Error::other("it is a terminal; redirect it, or name a file"));
    }
    stream.try_clone_to_owned().map(File::from)
}
