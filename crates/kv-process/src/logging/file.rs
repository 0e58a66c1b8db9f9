//! A log file that is opened again when another program has moved it away.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// The next line belongs into a new file.
    is_moved: Arc<AtomicBool>,
}

impl LogFile {
    /// Opens a file to add to its end.
    ///
    /// # Errors
    /// The error of the system call.
    pub(super) fn open(path: &Path, is_moved: Arc<AtomicBool>) -> io::Result<LogFile> {
        Ok(LogFile { path: path.to_owned(), file: open(path)?, is_moved })
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Without a new file, the lines go on to the old one.
        if self.is_moved.swap(false, Ordering::AcqRel)
            && let Ok(file) = open(&self.path)
        {
            self.file = file;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
