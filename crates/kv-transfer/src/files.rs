//! The files that `backup` and `export` write, and that `restore` and `import` read. `-` is
//! standard output or standard input, and `s3://BUCKET/NAME` is an object.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Seek as _, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use kv_archive::bucket::{Bucket, Location};
use kv_process::durable::NewFile;

use crate::progress::Progress;

/// Bytes that are copied at a time.
const COPY_BYTES: u64 = 1 << 20;

/// Whether `path` stands for standard input or standard output.
pub fn is_standard(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Whether `path` is a URL, and no name of a file.
pub(crate) fn is_url(path: &Path) -> bool {
    let text = path.to_string_lossy().to_ascii_lowercase();
    ["s3:/", "file://", "http://", "https://"].iter().any(|scheme| text.starts_with(scheme))
}

/// Reads a URL or the name of a directory.
///
/// # Errors
/// The URL is invalid. The error does not repeat it, because it may contain a secret.
pub fn location(path: &Path) -> Result<Location, String> {
    if !is_url(path) {
        return Ok(Location::Directory(path.to_owned()));
    }
    path.to_string_lossy().parse().map_err(|problem| format!("invalid URL: {problem}"))
}

/// Returns `path` as messages show it.
///
/// # Errors
/// As [`location`].
pub(crate) fn name(path: &Path) -> Result<String, String> {
    location(path).map(|location| location.to_string())
}

/// Opens a bucket whose long retries appear on standard error.
///
/// # Errors
/// The settings in the environment are invalid.
pub fn bucket(location: &Location) -> io::Result<Bucket> {
    Ok(Bucket::for_command(location, |reason| note!("{reason}"))?)
}

/// Returns the bucket of a URL, and the name of the object in it.
fn object(url: &Path) -> io::Result<(Bucket, String)> {
    let unnamed = || io::Error::new(io::ErrorKind::NotFound, "the URL names no object");
    let (folder, name) = location(url).map_err(io::Error::other)?.split_name().ok_or_else(unnamed)?;
    Ok((bucket(&folder)?, name))
}

/// Creates a temporary file that has no name, and that only this user can read.
///
/// # Errors
/// Names the directory, and how to choose another one.
pub fn temporary() -> io::Result<File> {
    tempfile::tempfile().map_err(of_temporary)
}

/// Explains an error in writing a temporary file.
pub fn of_temporary(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!("cannot copy it to {} (set TMPDIR): {error}", directory.display()))
}

/// Creates a new file, which has its name only when it is complete and durable. `write` fills it.
/// `check` may read it again before it gets its name, and is not called for standard output.
///
/// # Errors
/// Why there is no file.
pub(crate) fn create<T>(
    path: &Path,
    write: impl FnOnce(File) -> Result<T, String>,
    check: impl FnOnce(&File) -> io::Result<()>,
) -> Result<T, String> {
    let shown = name(path)?;
    let failed = |error: io::Error| format!("cannot write {shown}: {error}");
    if is_standard(path) {
        return write(redirected(io::stdout().as_fd()).map_err(failed)?);
    }
    if is_url(path) {
        let (bucket, name) = object(path).map_err(failed)?;
        match bucket.get(&name) {
            Ok(_) => return Err(format!("cannot write {shown}: it exists")),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.to_string()),
        }
        // A slow bucket must not keep the cluster's old values in memory.
        let mut copy = temporary().map_err(failed)?;
        let result = write(copy.try_clone().map_err(failed)?)?;
        check(&copy).and_then(|()| copy.rewind()).map_err(failed)?;
        let mut upload = bucket.upload(&name).map_err(|error| error.to_string())?;
        transfer(&mut copy, &mut upload).map_err(|error| error.to_string())?;
        return upload.finish().map(|()| result).map_err(|error| error.to_string());
    }
    let new = NewFile::for_path(path).map_err(failed)?;
    let result = write(new.file().try_clone().map_err(failed)?)?;
    check(new.file()).and_then(|()| new.finish(path)).map_err(failed)?;
    Ok(result)
}

/// Opens a file that is read more than once. A pipe or an object is copied into a temporary file.
///
/// # Errors
/// It cannot be read or copied.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    if is_url(path) {
        let (bucket, name) = object(path)?;
        return copy_of(&mut bucket.get(&name)?);
    }
    let mut file = if is_standard(path) { redirected(io::stdin().as_fd())? } else { File::open(path)? };
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if kind.is_file() && file.stream_position()? == 0 {
        return Ok(file);
    }
    copy_of(&mut file)
}

fn copy_of(source: &mut impl Read) -> io::Result<File> {
    let mut copy = temporary()?;
    let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
    transfer(source, &mut copy).map_err(|error| if is_full(&error) { of_temporary(error) } else { error })?;
    copy.rewind().map(|()| copy)
}

/// Copies all bytes, and shows the progress.
fn transfer(source: &mut impl Read, sink: &mut impl Write) -> io::Result<()> {
    let mut progress = Progress::new();
    let mut done = 0;
    while let copied @ 1.. = io::copy(&mut source.take(COPY_BYTES), sink)? {
        done += copied;
        progress.bytes(done, None);
    }
    Ok(())
}

fn redirected(stream: BorrowedFd<'_>) -> io::Result<File> {
    if stream.is_terminal() {
        return Err(io::Error::other("it is a terminal; redirect it, or name a file"));
    }
    stream.try_clone_to_owned().map(File::from)
}
