//! Errors of writing, reading and receiving snapshots.

use std::io;
use std::path::{Path, PathBuf};

use crate::core::EntryId;
use crate::wal::is_damage;

/// An error of the snapshot store.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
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
    /// The file is not a complete snapshot.
    #[error("the snapshot {} is damaged: expected {expected}, found {found}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The expected content.
        expected: String,
        /// The content that was found.
        found: String,
    },
    /// It was written by another version of this program.
    #[error("{} has format version {found}, this program reads version {supported}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The file's version.
        found: u32,
        /// The version of this program.
        supported: u32,
    },
    /// It is larger than allowed.
    #[error("a snapshot of {bytes} bytes is larger than the limit of {limit}")]
    TooLarge {
        /// The snapshot's size, as far as it is known.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// The log names a snapshot that is not there.
    #[error("the snapshot of entry {} (term {}) is missing in {}", id.index, id.term, dir.display())]
    Missing {
        /// The snapshot's last entry.
        id: EntryId,
        /// The directory of the snapshots.
        dir: PathBuf,
    },
}

impl SnapshotError {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
        let path = path.to_owned();
        move |source| SnapshotError::Io { action, path, source }
    }

    /// Wraps the error of a read that was tried twice, and distinguishes damage.
    pub(super) fn read(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
        move |source| match is_damage(&source) {
            true => SnapshotError::corrupt(path, "readable data", source.to_string()),
            false => SnapshotError::io(action, path)(source),
        }
    }

    /// Whether the snapshot is damaged or missing, as opposed to unreachable or of another version.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, SnapshotError::Corrupt { .. } | SnapshotError::Missing { .. })
    }

    pub(super) fn corrupt(
        path: &Path,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> SnapshotError {
        SnapshotError::Corrupt { path: path.to_owned(), expected: expected.into(), found: found.into() }
    }
}
