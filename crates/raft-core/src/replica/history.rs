//! Committed entries and snapshot files, for an application that copies them elsewhere. They are
//! read from disk by the caller, so neither the owner fiber nor the log waits for them.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::core::{Entry, EntryId, Index};
use crate::snapshot::{SnapshotError, SnapshotFile, SnapshotStore};
use crate::wal::{Disk, History, LogReader, WalError};

use super::handle::Replica;
use super::state_machine::StateMachine;

/// An open snapshot file. Reading it returns the whole file, unverified, and blocks the thread.
/// [`SnapshotStream`](crate::snapshot::SnapshotStream) reads such a copy.
pub struct SnapshotCopy {
    /// The last entry that the snapshot includes.
    pub last: EntryId,
    /// The size of the file.
    pub bytes: u64,
    file: Box<dyn Read + Send>,
}

impl Read for SnapshotCopy {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl std::fmt::Debug for SnapshotCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotCopy").field("last", &self.last).finish_non_exhaustive()
    }
}

impl<S: StateMachine> Replica<S> {
    /// Returns the next entries after `index` that this node has applied, about a MiB of them. They
    /// are empty if it has applied no more. `None` if a snapshot has replaced the first one. Blocks
    /// the thread. The entries share the memory of one read, so copy those that you keep.
    ///
    /// # Errors
    /// The log is damaged, or cannot be read.
    pub fn applied_after(&self, index: Index) -> Result<Option<Vec<Entry>>, WalError> {
        let is_replaced = index < self.shared.restored.load(Ordering::SeqCst).min(self.shared.applied());
        if is_replaced { Ok(None) } else { self.history_after(index) }
    }

    /// As [`Replica::applied_after`], but also returns entries from before the snapshot that this
    /// node has loaded, as far as its disk has them. See [`StateMachine::wants_history`].
    ///
    /// # Errors
    /// A file is damaged, or cannot be read.
    pub fn history_after(&self, index: Index) -> Result<Option<Vec<Entry>>, WalError> {
        let applied = self.shared.applied();
        if index >= applied {
            return Ok(Some(Vec::new()));
        }
        // Until the log names an installed snapshot, it may have uncommitted entries before it.
        let restored = self.shared.restored.load(Ordering::SeqCst);
        let is_known = index >= restored || self.shared.disk.named().index >= restored;
        let Some(opened) = self.opened.get().filter(|_| is_known) else { return Ok(None) };
        let Some(mut entries) = opened.files.entries(index + 1)? else { return Ok(None) };
        entries.truncate((applied - index) as usize);
        Ok(Some(entries))
    }

    /// Returns how far [`Replica::history_after`] reaches back, and what that takes of the disk.
    pub fn history(&self) -> History {
        self.opened.get().map(|opened| opened.files.history()).unwrap_or_default()
    }

    /// Removes the files of the history whose entries are all before `first`, and the oldest ones
    /// beyond `max_bytes`. That limit holds until the next call. Blocks the thread.
    pub fn trim_history(&self, first: Index, max_bytes: u64) {
        self.opened.get().inspect(|opened| opened.files.trim_history(first, max_bytes));
    }

    /// Keeps the entries after `index` for [`Replica::applied_after`], although snapshots cover
    /// them. They are given up when they take more than `max_bytes` of the disk, when the disk is
    /// full, and at a restart. Each call replaces the one before.
    pub fn hold_log_after(&self, index: Index, max_bytes: u64) {
        self.opened.get().inspect(|opened| opened.files.hold_after(index, max_bytes));
    }

    /// The last entry of the newest durable snapshot; zero without one.
    pub fn newest_snapshot(&self) -> EntryId {
        self.shared.newest_snapshot.lock(|newest| *newest)
    }

    /// Opens the file of that snapshot. Blocks the thread.
    ///
    /// # Errors
    /// There is none, a newer one has just replaced it, or it cannot be read.
    pub fn open_snapshot(&self) -> Result<SnapshotCopy, SnapshotError> {
        let missing = || SnapshotError::Missing { id: EntryId::default(), dir: self.config.dir.clone() };
        let opened = self.opened.get().ok_or_else(missing)?;
        opened.files.snapshot(self.newest_snapshot())
    }
}

/// The files of a replica; hides the type of the disk.
pub(super) trait Files: Send + Sync {
    fn entries(&self, first: Index) -> Result<Option<Vec<Entry>>, WalError>;
    fn history(&self) -> History;
    fn trim_history(&self, first: Index, max_bytes: u64);
    fn hold_after(&self, index: Index, max_bytes: u64);
    fn obsolete_log_bytes(&self) -> u64;
    fn snapshot(&self, last: EntryId) -> Result<SnapshotCopy, SnapshotError>;
}

pub(super) struct OnDisk<D: Disk> {
    pub(super) log: Arc<LogReader<D>>,
    pub(super) snapshots: Arc<SnapshotStore<D>>,
}

impl<D: Disk> Files for OnDisk<D> {
    fn entries(&self, first: Index) -> Result<Option<Vec<Entry>>, WalError> {
        self.log.read_history(first)
    }

    fn history(&self) -> History {
        self.log.history()
    }

    fn trim_history(&self, first: Index, max_bytes: u64) {
        self.log.trim_history(first, max_bytes);
    }

    fn hold_after(&self, index: Index, max_bytes: u64) {
        self.log.hold_after(index, max_bytes);
    }

    fn obsolete_log_bytes(&self) -> u64 {
        self.log.obsolete_bytes()
    }

    fn snapshot(&self, last: EntryId) -> Result<SnapshotCopy, SnapshotError> {
        let file = self.snapshots.file(last)?;
        Ok(SnapshotCopy { last, bytes: file.bytes(), file: Box::new(Cursor { file, offset: 0 }) })
    }
}

struct Cursor<D: Disk> {
    file: SnapshotFile<D>,
    offset: u64,
}

impl<D: Disk> Read for Cursor<D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let chunk = self.file.chunk(self.offset, buffer.len()).map_err(io::Error::other)?;
        buffer[..chunk.len()].copy_from_slice(&chunk);
        self.offset += chunk.len() as u64;
        Ok(chunk.len())
    }
}
