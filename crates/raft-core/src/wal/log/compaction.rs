//! Compaction: records a snapshot, and removes or retires the segments that it covers.

use std::sync::atomic::Ordering;

use crate::core::{Index, SnapshotMeta};
use crate::wal::disk::Disk;
use crate::wal::error::WalError;
use crate::wal::spares::Spare;

use super::{Sealed, Wal, Write};

impl<D: Disk> Wal<D> {
    /// Records that everything up to `meta.last` is in a durable snapshot, then removes the
    /// segments that hold nothing else. An older mark than the current one changes nothing.
    ///
    /// # Errors
    /// Like [`Wal::append`].
    pub fn compact(&mut self, meta: &SnapshotMeta) -> Result<(), WalError> {
        self.mark_snapshot(meta)?;
        self.reclaim(usize::MAX)
    }

    /// The first part of [`Wal::compact`]; [`Wal::reclaim`] is the second. Segments that readers
    /// need are kept.
    pub(in crate::wal) fn mark_snapshot(&mut self, meta: &SnapshotMeta) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed);
        }
        if meta.last.index > self.snapshot_index() || self.snapshot.is_none() {
            self.append(&[Write { snapshot: Some(meta.clone()), ..Write::default() }])?;
        }
        let unwanted = self.snapshot_index().min(self.catalog.kept_after());
        self.seal_covered(unwanted)?;
        self.cover(unwanted);
        let (after, max_bytes) = self.catalog.hold.lock(|hold| *hold);
        let covered = &self.sealed[..self.covered];
        let unheld = covered.iter().take_while(|segment| segment.max_index <= after).count();
        if covered[unheld..].iter().map(|segment| segment.bytes).sum::<u64>() <= max_bytes {
            self.covered = unheld;
        }
        self.spares.covered = self.covered;
        self.prune_spares();
        Ok(())
    }

    /// Gives up the entries before the snapshot that readers wanted, because the disk is full.
    pub(in crate::wal) fn give_up_trailing(&mut self) {
        let reader = self.reader();
        reader.keep_history(false);
        reader.trim_history(Index::MAX, u64::MAX);
        if self.snapshot.is_some() {
            self.cover(self.snapshot_index());
        }
    }

    /// Whether [`Wal::reclaim`] has something to do.
    pub(in crate::wal) fn has_obsolete_files(&self) -> bool {
        self.covered > 0 || self.spares.has_surplus()
    }

    /// Reports the size of the spare files and of the covered segments to the readers.
    pub(in crate::wal) fn publish_obsolete_bytes(&self) {
        let covered: u64 = self.sealed[..self.covered].iter().map(|segment| segment.bytes).sum();
        self.catalog.obsolete_bytes.store(covered + self.spares.bytes(), Ordering::Relaxed);
    }

    /// Removes or retires up to `files` files that are no longer needed, oldest first.
    ///
    /// # Errors
    /// Errors of the file system. The log accepts no more then.
    pub(in crate::wal) fn reclaim(&mut self, files: usize) -> Result<(), WalError> {
        for _ in 0..files {
            if self.covered > 0 {
                let removed = self.remove_first();
                self.failed |= removed.is_err();
                removed?;
            } else if self.spares.has_surplus() {
                self.spares.remove_oldest(&*self.disk);
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Whether files of old segments wait to be reused.
    pub(in crate::wal) fn has_spares(&self) -> bool {
        !self.spares.is_empty()
    }

    /// Removes these files if the disk needs their room.
    pub(in crate::wal) fn prune_spares(&mut self) {
        self.spares.prune(&*self.disk);
    }

    /// Notes that the segments whose entries are all at or before `index` are no longer needed.
    fn cover(&mut self, index: Index) {
        self.covered = self.sealed.iter().take_while(|segment| segment.max_index <= index).count();
    }

    /// Takes the oldest segment out of the log.
    fn remove_first(&mut self) -> Result<(), WalError> {
        let Sealed { path, bytes, max_index, remains } = self.sealed.remove(0);
        let snapshot = self.snapshot_index();
        assert!(max_index <= snapshot, "{path:?} has entry {max_index}, after the snapshot at {snapshot}");
        self.covered -= 1;
        let first = self.current.header.segment - self.sealed.len() as u64;
        let mut kept = self.catalog.kept.lock();
        let spans = self.catalog.spans.lock(|spans| spans.take_before(first));
        let keeps = self.catalog.keeps_history.load(Ordering::Relaxed);
        let is_kept = keeps && kept.add(&*self.disk, &path, bytes, spans);
        let max_bytes = kept.max_bytes.filter(|_| is_kept);
        drop(kept);
        max_bytes.inspect(|bytes| self.reader().trim_history(0, *bytes));
        match remains {
            _ if is_kept => {}
            Some(remains) => self.spares.retire(&*self.disk, Spare { path, bytes, remains })?,
            None => self.disk.remove(&path).map_err(WalError::io("remove", &path))?,
        }
        // One at a time: a crash must not leave a gap in the sequence.
        self.disk.sync_dir(&self.dir).map_err(WalError::io("sync", &self.dir))
    }
}
