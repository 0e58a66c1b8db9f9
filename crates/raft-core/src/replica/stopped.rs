//! Reads the directory of a node that does not run, and changes nothing in it.

use std::fmt;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::core::{EntryId, EntryKind, Index, Membership, NodeId, Run};
use crate::snapshot::{SnapshotStore, SnapshotStoreConfig};
use crate::wal::{self, Disk, Identity, RealDisk, Recovered, WalError};

use super::error::ReplicaError;
use super::snapshots;
use super::state_machine::StateMachine;

/// Entries that are applied between two calls of [`StateMachine::applied`].
const ENTRIES_PER_SHOW: u64 = 1024;

/// The log of a stopped node. The node cannot start until this is dropped.
pub struct Stopped<D: Disk = ReadOnly> {
    /// The node that the directory belongs to.
    pub node: NodeId,
    /// The random number of the directory.
    pub incarnation: u64,
    /// The directory's cluster. `None` in a log of format version 1.
    pub identity: Option<Identity>,
    /// Term, vote, snapshot mark and entries, without a torn batch at the end.
    pub log: Recovered,
    dir: PathBuf,
    disk: Arc<D>,
    _lock: D::Lock,
}

impl Stopped {
    /// Reads the log in the directory of a node. Needs no right to write. Blocks the thread.
    ///
    /// # Errors
    /// [`WalError::Locked`] if a node uses the directory. There is no log, or it is damaged.
    pub fn open(dir: &Path) -> Result<Stopped, ReplicaError> {
        Stopped::open_on(Arc::new(ReadOnly), dir)
    }
}

impl<D: Disk> Stopped<D> {
    /// As [`Stopped::open`], on `disk` and with its kind of lock.
    ///
    /// # Errors
    /// As [`Stopped::open`].
    pub fn open_on(disk: Arc<D>, dir: &Path) -> Result<Stopped<D>, ReplicaError> {
        let wal_dir = dir.join("wal");
        let path = wal_dir.join("LOCK");
        let lock = disk.lock(&path).map_err(WalError::io("lock", &path))?;
        let lock = lock.ok_or(WalError::Locked { path })?;
        let missing = || WalError::io("find a log in", &wal_dir)(io::ErrorKind::NotFound.into());
        let (node, incarnation, identity, log) = wal::inspect(&*disk, &wal_dir)?.ok_or_else(missing)?;
        Ok(Stopped { node, incarnation, identity, log, dir: dir.to_owned(), disk, _lock: lock })
    }

    /// The last entry, in the log or in the snapshot.
    pub fn last(&self) -> EntryId {
        self.log.entries.last().map_or_else(|| self.snapshot(), |entry| entry.id)
    }

    /// The highest index that the directory records as committed. The record lags: later entries
    /// may have been committed and acknowledged, too.
    pub fn commit_index(&self) -> Index {
        self.log.hard_state.commit_index.max(self.snapshot().index)
    }

    /// Gives a machine in its initial state the snapshot, and the entries up to `until`. Returns
    /// the members there; they are empty if the directory names none. Blocks the thread.
    ///
    /// # Errors
    /// The snapshot is damaged or missing, or the machine does not know a command.
    pub fn replay(&self, machine: &mut impl StateMachine, until: Index) -> Result<Membership, ReplicaError> {
        let mut members = self.identity.as_ref().map(|identity| identity.members.clone()).unwrap_or_default();
        let mut applied = self.snapshot().index;
        if self.log.snapshot.is_some() {
            let config = SnapshotStoreConfig::default();
            let store = SnapshotStore::read_only(Arc::clone(&self.disk), self.dir.join("snapshots"), config);
            let named = snapshots::restore(&store, self.snapshot(), machine, 0, &Default::default())?;
            members = if named.is_empty() { members } else { named };
            machine.applied(applied);
        }
        for entry in self.log.entries.iter().take_while(|entry| entry.id.index <= until) {
            let result = match entry.kind {
                EntryKind::Command => machine.apply_run(&Run::from(entry.clone()), &mut Vec::new()),
                EntryKind::ConfChange => {
                    Membership::decode(&entry.data).map(|list| members = list).map_err(io::Error::other)
                }
                EntryKind::Noop => Ok(()),
            };
            result.map_err(|source| WalError::Io {
                action: "apply the log in",
                path: self.dir.clone(),
                source,
            })?;
            applied = entry.id.index;
            if applied.is_multiple_of(ENTRIES_PER_SHOW) {
                machine.applied(applied);
            }
        }
        machine.applied(applied);
        Ok(members)
    }

    fn snapshot(&self) -> EntryId {
        self.log.snapshot.as_ref().map_or_else(EntryId::default, |meta| meta.last)
    }
}

impl<D: Disk> fmt::Debug for Stopped<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stopped").field("node", &self.node).field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// The file system of this machine, without any way to change it.
#[derive(Clone, Copy, Debug)]
pub struct ReadOnly;

impl Disk for ReadOnly {
    type File = File;
    /// A copy of a directory may have no file to lock.
    type Lock = Option<File>;

    fn open(&self, path: &Path) -> io::Result<File> {
        File::open(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Option<File>>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some(None)),
            file => file?,
        };
        match file.try_lock_shared() {
            Ok(()) => Ok(Some(Some(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn create(&self, _: &Path) -> io::Result<File> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}
