//! Rotation: starts the next segment, in a spare file if there is one, and seals the full segment.

use crate::core::Index;
use crate::wal::config::WalConfig;
use crate::wal::disk::{Disk, DiskFile as _};
use crate::wal::error::WalError;
use crate::wal::filler::Filler;
use crate::wal::identity::Identity;
use crate::wal::open_segment::{Head, NotWritten, is_large, make_segment};
use crate::wal::recovery;
use crate::wal::segment::SegmentHeader;

use super::{Sealed, Wal};

/// A spare is at most this multiple of the current file, so a log with few writes stays small.
const GROWTH: u64 = 8;

impl<D: Disk> Wal<D> {
    /// Records the owner of the log, in a new segment. If there is no room for one, the next
    /// segment records it.
    ///
    /// # Errors
    /// As [`Wal::append`], except for a lack of room.
    pub fn identify(&mut self, identity: Identity) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed);
        }
        self.identity = Some(identity);
        match self.rotate() {
            Ok(()) => Ok(()),
            Err(NotWritten::NoRoom(error)) => {
                tracing::warn!(%error, "the log does not say yet which cluster it belongs to");
                Ok(())
            }
            Err(NotWritten::Failed(error)) => {
                self.failed = true;
                Err(error)
            }
        }
    }

    /// Starts the next segment. Its first batch repeats the identity, the hard state and the
    /// snapshot of the segments before it, so that these can be removed.
    pub(super) fn rotate(&mut self) -> Result<(), NotWritten> {
        self.rotate_with(self.config.fill_bytes)
    }

    /// Seals the current segment if it is long, has no entry after `index`, and the disk needs its
    /// room. The next one begins as short as it can be, because the disk may be full.
    pub(super) fn seal_covered(&mut self, index: Index) -> Result<(), WalError> {
        let is_long = self.current.length > 2 * self.config.fill_bytes;
        if !is_long || self.current.max_index > index || self.current.file.is_reusable() {
            return Ok(());
        }
        match self.rotate_with(self.config.block_bytes.into()) {
            Ok(()) | Err(NotWritten::NoRoom(_)) => Ok(()),
            Err(NotWritten::Failed(error)) => {
                self.failed = true;
                Err(error)
            }
        }
    }

    /// The length of a new file is a multiple of `fill_bytes`.
    fn rotate_with(&mut self, fill_bytes: u64) -> Result<(), NotWritten> {
        self.catch_up()?;
        let header = SegmentHeader {
            segment: self.current.header.segment + 1,
            next_index: self.terms.last_index() + 1,
            batch: self.place.batch,
            chain: self.place.chain,
            ..self.current.header
        };
        let head = Head {
            identity: self.identity.as_ref(),
            hard_state: self.hard_state,
            snapshot: self.snapshot.as_ref(),
            last: self.last(),
        };
        let (next, place) = make_segment(
            &*self.disk,
            &self.dir,
            &WalConfig { fill_bytes, ..self.config },
            header,
            &head,
            &mut self.spares,
            &mut self.stats,
        )?;
        let full = std::mem::replace(&mut self.current, next);
        assert!(self.unsealed.is_none(), "the segment before {} has no seal", full.header.segment);
        self.unsealed = Some((full.file, full.path.clone(), full.header));
        // A batch that is larger than a segment leaves a file that is too long for the next ones.
        let marked = self.sealed.iter().filter(|it| it.remains.is_some()).map(|it| it.bytes);
        let has_room = marked.sum::<u64>() + self.spares.bytes() < self.reusable_bytes;
        let remains = full.remains.filter(|_| has_room && full.length <= self.usual_bytes());
        self.sealed.push(Sealed { path: full.path, bytes: full.length, max_index: full.max_index, remains });
        self.place = place;
        self.note_end();
        self.deferred = false;
        self.catch_up()
    }

    /// Does what has found no room before. While the loss of the current segment could go unnoticed
    /// it must hold no promise, so the seal of the one before comes before any batch.
    pub(super) fn catch_up(&mut self) -> Result<(), NotWritten> {
        if let Some((file, path, header)) = &self.unsealed {
            let is_sealed = recovery::seal(file, path, header).map_err(NotWritten::before_anything)?;
            self.stats.syncs += u64::from(is_sealed);
            self.unsealed = None;
        }
        self.current.clean()
    }

    /// Lets another thread write the zeros of new files, until [`Wal::stop_filler`].
    pub(in crate::wal) fn start_filler(&mut self) {
        self.filler = Some(Filler::default());
    }

    pub(in crate::wal) fn stop_filler(&mut self) {
        if let Some(filler) = self.filler.take() {
            filler.stop();
        }
    }

    /// Has a spare made if small batches will need one soon. Returns whether a spare saves the
    /// zeros that a batch of `room` would need in the current segment.
    pub(super) fn prepare_spare(&mut self, room: u64) -> bool {
        let bytes = self.usual_bytes().min(GROWTH * self.current.length);
        let Some(filler) = &mut self.filler else { return false };
        if let Some(spare) = filler.take() {
            self.spares.add(spare);
        }
        let needs_zeros = self.current.needs_zeros(room, &self.config);
        // A new file has a single step of zeros, so its successor is begun at once.
        let ends_soon =
            self.current.length <= self.config.fill_bytes || self.current.position > self.current.length / 2;
        let is_due = needs_zeros || !is_large(room, &self.config) && ends_soon;
        if is_due && self.spares.is_empty() && bytes > self.config.fill_bytes {
            filler.begin(&self.disk, &self.dir, self.current.header.segment, bytes);
        }
        needs_zeros && !self.spares.is_empty()
    }

    /// The length of the file of a full segment.
    fn usual_bytes(&self) -> u64 {
        self.config.segment_bytes.next_multiple_of(self.config.fill_bytes)
    }
}
