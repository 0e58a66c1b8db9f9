//! Errors of opening and writing the log.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::core::NodeId;

/// An error of the write-ahead log.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The file system refused an operation.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the file system.
        source: io::Error,
    },
    /// The disk is full.
    #[error("cannot {action} {}: the disk is full ({source}); free space", path.display())]
    DiskFull {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the file system.
        source: io::Error,
    },
    /// Bytes of the log that were durable are damaged. Opening it would lose promises that this
    /// node has made, so it is refused. [`set_aside`](crate::replica::set_aside) lets the node get
    /// its data from the others.
    #[error(
        "the log is damaged: {} at offset {offset}: expected {expected}, found {found}. It was durable before, so the node \
         may have promised what is lost here and must not vote with a shorter log. Restore the file. Or move the whole \
         directory of the node away and start it as one that has lost its data; a majority must have theirs",
        path.display()
    )]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// The position of the damage.
        offset: u64,
        /// The expected content.
        expected: String,
        /// The content that was found.
        found: String,
    },
    /// Another process has this directory open.
    #[error("{} is in use by another process", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The directory belongs to another node.
    #[error(
        "{} is the log of node {found}, not of node {expected}. Correct the node ID or the path. Or move this directory \
         away, keep it, and start the node without data",
        path.display()
    )]
    WrongNode {
        /// The segment with the other node's number.
        path: PathBuf,
        /// The node that opens the log.
        expected: NodeId,
        /// The node in the segment.
        found: NodeId,
    },
    /// The file was written by another version of this program.
    #[error("{} has format version {found}, this program reads version {supported}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's version.
        found: u32,
        /// The version of this program.
        supported: u32,
    },
    /// The request does not fit the log; nothing was written.
    #[error("refused a write that does not fit the log: {0}")]
    Refused(String),
    /// The configuration is invalid.
    #[error("invalid log configuration: {0}")]
    Config(String),
    /// An earlier write failed; the log accepts no more.
    #[error("the log has failed before and takes no more writes")]
    Failed,
}

impl WalError {
    /// Wraps an error of the file system, and distinguishes a full disk.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> WalError {
        move |source| match is_full(&source) {
            true => WalError::DiskFull { action, path: path.to_owned(), source },
            false => WalError::Io { action, path: path.to_owned(), source },
        }
    }

    /// Wraps the error of a sync. It is never a full disk to wait for: the data may be lost.
    pub(super) fn sync(path: &Path) -> impl FnOnce(io::Error) -> WalError {
        move |source| WalError::Io { action: "sync", path: path.to_owned(), source }
    }

    /// Wraps the error of a read that was [tried twice](twice), and distinguishes damage.
    pub(crate) fn read(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> WalError {
        let path = path.to_owned();
        move |source| match is_damage(&source) {
            true => WalError::corrupt(&path, 0, "readable data", source.to_string()),
            false => WalError::io(action, &path)(source),
        }
    }

    /// Makes the error for damage at a position of a file.
    pub(crate) fn corrupt(
        path: &Path,
        offset: u64,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> WalError {
        WalError::Corrupt { path: path.to_owned(), offset, expected: expected.into(), found: found.into() }
    }

    /// Whether the log is damaged, as opposed to unreachable or misused.
    pub fn is_corruption(&self) -> bool {
        matches!(self, WalError::Corrupt { .. })
    }
}

/// Whether an operation failed for lack of room: the disk has no free blocks or inodes (`ENOSPC`),
/// or a quota is used up (`EDQUOT`). It may succeed later.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether a *read* failed because the stored bytes are damaged.
///
/// An unreadable sector gives `EIO`, and so does a wrong checksum on btrfs and ZFS. Damaged
/// metadata gives `EBADMSG` or `EUCLEAN` on ext4 and XFS. A device may give `EIO` just once, so
/// read again before you act on it. The same errors of a write or a sync are a failed disk, not
/// damage.
pub fn is_damage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

/// Runs a read, and runs it once more if it reports damage.
pub(crate) fn twice<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    read().or_else(|error| if is_damage(&error) { read() } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_system_are_damage_or_a_full_disk_or_neither() {
        let kinds = |errno: Errno| (is_damage(&errno.into()), is_full(&errno.into()));
        assert_eq!([Errno::IO, Errno::BADMSG, Errno::UCLEAN].map(kinds), [(true, false); 3]);
        assert_eq!([Errno::NOSPC, Errno::DQUOT].map(kinds), [(false, true); 2]);
        assert_eq!([Errno::ACCESS, Errno::MFILE, Errno::ROFS].map(kinds), [(false, false); 3]);
    }
}
