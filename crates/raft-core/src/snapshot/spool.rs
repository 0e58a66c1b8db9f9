//! Receives a snapshot: writes chunks into a file, in order, and verifies the whole file before it
//! reports the snapshot.
//!
//! If a transfer is interrupted, its part of the file stays, even if this node ends. The next
//! transfer continues there if it sends the same file: one of the same entry, size and checksum. So
//! the end of a file, which holds its checksum, is requested first, and the name of the part
//! contains all three:
//!
//! ```text
//!   sender, file of 9000 bytes              receiver, has 5000 bytes of it
//!     bytes 8996..9000, the checksum  ───►  the same file: wants byte 5000    (another file: byte 0)
//!     bytes 5000..6000                ───►  wants byte 6000
//! ```
//!
//! A sender may have several chunks in flight. One that overtakes others waits in memory for them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::core::{EntryId, NodeId, SnapshotMeta, Term};
use crate::wal::{Disk, DiskFile};

use super::error::SnapshotError;
use super::format;
use super::store::{PART, SYNC_BYTES, SnapshotFile, SnapshotStore, checksum_of, part_name};

/// A piece of a snapshot file (paper Figure 13). It replaces the paper's InstallSnapshot message:
/// the file is sent as it is, header and checksum included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The leader that sends it.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The leader's term.
    pub term: Term,
    /// The position of the snapshot.
    pub meta: SnapshotMeta,
    /// Size of the whole file.
    pub total: u64,
    /// Where `data` belongs.
    pub offset: u64,
    /// The bytes.
    pub data: Bytes,
}

/// The answer to a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotAck {
    /// More is needed, from this offset on. After a doubled or skipped chunk the sender continues
    /// there.
    Wanted {
        /// Offset of the next byte.
        offset: u64,
    },
    /// The snapshot is complete, verified and durable.
    Complete(SnapshotMeta),
    /// The chunk is refused.
    Refused(ChunkRefusal),
}

/// Why a chunk is refused. The sender should end this transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkRefusal {
    /// It belongs to an older term or an older snapshot than the one that is being received.
    Stale,
    /// The file is larger than the receiver allows.
    TooLarge,
    /// The chunk lies outside of its file, or is empty.
    Malformed,
    /// The file arrived, but its checksum or its metadata is wrong: start over.
    Damaged,
    /// The receiver cannot store the chunk, or the chunk is for another node.
    Unavailable,
}

/// Bytes of the checksum that ends each file.
pub(crate) const CHECKSUM_BYTES: u64 = 4;

/// The most bytes of chunks in flight, and of those that wait for earlier ones. Further ones are
/// dropped.
pub(crate) const WINDOW_BYTES: u64 = 16 << 20;

/// The most chunks that wait for earlier ones; likewise.
const MAX_EARLY_CHUNKS: usize = 256;

/// The transfer that a chunk belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Transfer {
    from: NodeId,
    term: Term,
    meta: SnapshotMeta,
    total: u64,
}

impl Transfer {
    fn of(chunk: &SnapshotChunk) -> Transfer {
        Transfer { from: chunk.from, term: chunk.term, meta: chunk.meta.clone(), total: chunk.total }
    }

    fn rank(&self) -> (Term, u64) {
        (self.term, self.meta.last.index)
    }
}

/// The file that is being received.
struct Active<F> {
    transfer: Transfer,
    /// The last bytes of the file.
    checksum: Bytes,
    file: F,
    offset: u64,
    /// Checksum of the bytes before both `offset` and the trailer.
    crc: u32,
    /// How many bytes of the file are durable.
    synced: u64,
    /// Chunks after `offset`, by their own.
    early: BTreeMap<u64, Bytes>,
}

impl<F: DiskFile> Active<F> {
    /// Continues a transfer after the bytes in `file`. After a power cut some of them may be wrong.
    /// The checksum of the whole file detects that, and the transfer starts over then.
    fn resume(transfer: Transfer, checksum: Bytes, file: F) -> io::Result<Active<F>> {
        // The last bytes are received again, since their chunk completes the file.
        let offset = file.size()?.min(transfer.total - CHECKSUM_BYTES);
        let covered = offset.min(transfer.total - format::TRAILER_BYTES as u64);
        let crc = checksum_of(&file, covered, &|_, _| {})?;
        Ok(Active { transfer, checksum, file, offset, crc, synced: 0, early: BTreeMap::new() })
    }

    /// Writes a chunk and the early ones that follow it, or keeps it if it is early itself.
    fn take(&mut self, offset: u64, data: &Bytes) -> io::Result<()> {
        if offset == self.offset {
            self.write(data)?;
        } else if offset > self.offset && self.early.len() < MAX_EARLY_CHUNKS {
            let waiting: usize = self.early.values().map(Bytes::len).sum();
            // The checksum at the beginning of a transfer is no part of a window.
            let is_checksum = offset == self.transfer.total - CHECKSUM_BYTES && self.early.is_empty();
            if (waiting + data.len()) as u64 <= WINDOW_BYTES && !is_checksum {
                self.early.insert(offset, data.clone());
            }
        }
        while let Some(next) = self.early.first_entry().filter(|next| *next.key() <= self.offset) {
            if let (offset, data) = next.remove_entry()
                && offset == self.offset
            {
                self.write(&data)?;
            }
        }
        Ok(())
    }

    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.file.write_at(data, self.offset)?;
        let before_trailer = self.transfer.total - format::TRAILER_BYTES as u64;
        let covered = before_trailer.saturating_sub(self.offset).min(data.len() as u64);
        self.crc = crc32c::crc32c_append(self.crc, &data[..covered as usize]);
        self.offset += data.len() as u64;
        if self.offset - self.synced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.synced = self.offset;
        }
        Ok(())
    }
}

/// Receives snapshots, one at a time: a newer transfer replaces an older one.
pub struct Spool<D: Disk> {
    store: Arc<SnapshotStore<D>>,
    /// The path of the part that is being received, or was received last.
    path: PathBuf,
    active: Option<Active<D::File>>,
    completed: Option<Transfer>,
}

impl<D: Disk> Spool<D> {
    /// Makes a spool in the directory of `store`.
    pub fn new(store: Arc<SnapshotStore<D>>) -> Spool<D> {
        Spool { store, path: PathBuf::new(), active: None, completed: None }
    }

    /// Handles a chunk. Chunks may be lost, doubled, reordered, and of several transfers.
    ///
    /// # Errors
    /// Errors of the file system; the transfer starts over then.
    pub fn receive(&mut self, chunk: &SnapshotChunk) -> Result<SnapshotAck, SnapshotError> {
        let result = self.take(chunk);
        if matches!(result, Err(_) | Ok(SnapshotAck::Refused(ChunkRefusal::Damaged))) {
            self.active = None;
            // The part may take all the room that a full disk has.
            let _ = self.store.disk.remove(&self.path);
        }
        result
    }

    fn take(&mut self, chunk: &SnapshotChunk) -> Result<SnapshotAck, SnapshotError> {
        let end = chunk.offset.checked_add(chunk.data.len() as u64);
        let is_possible = end.is_some_and(|end| end <= chunk.total);
        if chunk.data.is_empty() || !is_possible || chunk.total < format::TRAILER_BYTES as u64 {
            return Ok(SnapshotAck::Refused(ChunkRefusal::Malformed));
        }
        if chunk.total > self.store.config.max_bytes {
            return Ok(SnapshotAck::Refused(ChunkRefusal::TooLarge));
        }
        let transfer = Transfer::of(chunk);
        if self.completed.as_ref() == Some(&transfer) {
            return Ok(SnapshotAck::Complete(transfer.meta));
        }
        if self.active.as_ref().is_none_or(|active| active.transfer != transfer) {
            let known = self.active.as_ref().map(|active| &active.transfer).or(self.completed.as_ref());
            if known.is_some_and(|known| transfer.rank() < known.rank()) {
                return Ok(SnapshotAck::Refused(ChunkRefusal::Stale));
            }
            let checksum_at = chunk.total - CHECKSUM_BYTES;
            if end != Some(chunk.total) || chunk.offset > checksum_at {
                return Ok(SnapshotAck::Wanted { offset: checksum_at });
            }
            self.begin(transfer, chunk.data.slice((checksum_at - chunk.offset) as usize..))?;
        }
        let active = self.active.as_mut().expect("begun just now, or before");
        active.take(chunk.offset, &chunk.data).map_err(SnapshotError::io("write", &self.path))?;
        if active.offset < active.transfer.total {
            return Ok(SnapshotAck::Wanted { offset: active.offset });
        }
        self.complete()
    }

    /// Starts a transfer, or continues an earlier one of the same file.
    fn begin(&mut self, transfer: Transfer, checksum: Bytes) -> Result<(), SnapshotError> {
        let position = |transfer: &Transfer| (transfer.meta.clone(), transfer.total);
        if let Some(active) = &mut self.active
            && position(&active.transfer) == position(&transfer)
            && active.checksum == checksum
        {
            active.transfer = transfer;
            return Ok(());
        }
        self.active = None;
        let name = part_name(transfer.meta.last, transfer.total, &checksum);
        self.store.remove_unfinished(|part| part.ends_with(PART) && part != name)?;
        self.path = self.store.dir.join(name);
        // The chunk shares its memory with the frame that it came in.
        let checksum = Bytes::copy_from_slice(&checksum);
        let file = match self.store.disk.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.store.disk.create(&self.path),
            result => result,
        };
        let active = file.and_then(|file| Active::resume(transfer, checksum, file));
        self.active = Some(active.map_err(SnapshotError::io("open", &self.path))?);
        Ok(())
    }

    fn complete(&mut self) -> Result<SnapshotAck, SnapshotError> {
        let Active { transfer, file, crc, .. } = self.active.take().expect("the caller wrote to it");
        file.sync_data().map_err(SnapshotError::io("sync", &self.path))?;
        let verified = SnapshotFile::<D>::new(file, self.path.clone(), self.store.config.max_bytes)
            .and_then(|file| file.check(crc).map(|_| file));
        match verified {
            Ok(file) if *file.meta() == transfer.meta => {
                let name = self.store.path(transfer.meta.last);
                self.store
                    .disk
                    .rename(file.path(), &name)
                    .map_err(SnapshotError::io("rename", &self.path))?;
                let dir = &self.store.dir;
                self.store.disk.sync_dir(dir).map_err(SnapshotError::io("sync", dir))?;
                self.completed = Some(transfer.clone());
                Ok(SnapshotAck::Complete(transfer.meta))
            }
            Ok(file) => {
                tracing::warn!(found = ?file.meta(), expected = ?transfer.meta, "received another snapshot");
                Ok(SnapshotAck::Refused(ChunkRefusal::Damaged))
            }
            Err(error @ SnapshotError::Io { .. }) => Err(error),
            Err(error) => {
                tracing::warn!(%error, from = %transfer.from, "received a damaged snapshot");
                Ok(SnapshotAck::Refused(ChunkRefusal::Damaged))
            }
        }
    }

    /// Returns the snapshot that is being received, with the received bytes and the size, for
    /// status pages.
    pub fn progress(&self) -> Option<(EntryId, u64, u64)> {
        let active = self.active.as_ref()?;
        Some((active.transfer.meta.last, active.offset, active.transfer.total))
    }
}
