//! The directory of snapshots: writing, verifying, reading and removing them.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::core::{EntryId, Index, Membership, SnapshotMeta};
use crate::wal::{Disk, DiskFile, is_damage, twice};

use super::error::SnapshotError;
use super::format;

/// Bytes that are buffered before a write, and that are read at once when a file is verified.
const BUFFER_BYTES: usize = 256 << 10;

/// The bytes of a snapshot that are written between two fsyncs. If all were synced at the end, the
/// log would wait meanwhile, because file systems write out one file before they record changes of
/// another. The last chunk of a transfer would wait, too.
pub(super) const SYNC_BYTES: u64 = 256 << 10;

/// Bytes that are read for a header at first. Only very long lists of members need more.
const USUAL_HEADER_BYTES: usize = 4 << 10;

/// Suffix of the names of files that are being received.
pub(super) const PART: &str = ".part";

/// Limits of a store.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotStoreConfig {
    /// Snapshots kept, the newest included. At least 1.
    pub keep: usize,
    /// The largest file that is written, read or received. By default there is no limit.
    pub max_bytes: u64,
}

impl Default for SnapshotStoreConfig {
    fn default() -> SnapshotStoreConfig {
        SnapshotStoreConfig { keep: 2, max_bytes: u64::MAX }
    }
}

/// A directory of snapshots.
pub struct SnapshotStore<D: Disk> {
    pub(super) disk: Arc<D>,
    pub(super) dir: PathBuf,
    pub(super) config: SnapshotStoreConfig,
}

impl<D: Disk> SnapshotStore<D> {
    /// Opens the store in `dir`, or makes one, and removes unfinished files that cannot be
    /// continued.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn open(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: SnapshotStoreConfig,
    ) -> Result<SnapshotStore<D>, SnapshotError> {
        let store = SnapshotStore::read_only(disk, dir, config);
        store.prepare()?;
        Ok(store)
    }

    /// Makes a store for reading, until [`SnapshotStore::prepare`] has returned.
    pub(crate) fn read_only(
        disk: Arc<D>,
        dir: impl Into<PathBuf>,
        config: SnapshotStoreConfig,
    ) -> SnapshotStore<D> {
        SnapshotStore { disk, dir: dir.into(), config }
    }

    /// Makes the directory, and removes unfinished files. A part of a received file stays: its
    /// transfer may continue.
    pub(crate) fn prepare(&self) -> Result<(), SnapshotError> {
        // Part names of earlier releases do not contain an entry.
        self.remove_unfinished(|name| name.ends_with(".tmp") || parse_part(name).is_none())
    }

    /// Removes files that are being written or received, if `is_useless` returns true for their
    /// names. Makes the directory first: it may be removed while the node runs.
    pub(super) fn remove_unfinished(&self, is_useless: impl Fn(&str) -> bool) -> Result<(), SnapshotError> {
        self.disk.create_dir(&self.dir).map_err(SnapshotError::io("create", &self.dir))?;
        for name in self.disk.list(&self.dir).map_err(SnapshotError::io("list", &self.dir))? {
            if (name.ends_with(".tmp") || name.ends_with(PART)) && is_useless(&name) {
                let path = self.dir.join(name);
                self.disk.remove(&path).map_err(SnapshotError::io("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Returns the existing snapshots, newest first. They are complete unless the disk damaged
    /// them.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn list(&self) -> Result<Vec<EntryId>, SnapshotError> {
        let names = self.disk.list(&self.dir).map_err(SnapshotError::io("list", &self.dir))?;
        let mut ids: Vec<EntryId> = names.iter().filter_map(|name| parse_name(name)).collect();
        ids.sort_unstable_by_key(|id| std::cmp::Reverse((id.index, id.term)));
        Ok(ids)
    }

    /// Starts writing a snapshot. It exists once [`SnapshotWriter::finish`] has returned.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn create(&self, meta: &SnapshotMeta) -> Result<SnapshotWriter<'_, D>, SnapshotError> {
        self.create_with(meta, &Membership::default())
    }

    /// As [`SnapshotStore::create`], with the complete list of members at that entry.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn create_with(
        &self,
        meta: &SnapshotMeta,
        members: &Membership,
    ) -> Result<SnapshotWriter<'_, D>, SnapshotError> {
        // The part of a snapshot of an earlier entry is useless now, and a full disk needs its
        // room.
        self.remove_unfinished(|name| parse_part(name).is_some_and(|part| part.index <= meta.last.index))?;
        let temp = self.dir.join(format!("{}.tmp", stem(meta.last)));
        match self.disk.remove(&temp) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(SnapshotError::io("remove", &temp)(error));
            }
            _ => {}
        }
        let file = self.disk.create(&temp).map_err(SnapshotError::io("create", &temp))?;
        let buffer = format::encode_header(meta, members);
        let header = buffer.len() as u64;
        let meta = meta.clone();
        Ok(SnapshotWriter {
            store: self,
            meta,
            file,
            temp,
            buffer,
            header,
            written: 0,
            crc: 0,
            is_named: false,
        })
    }

    /// Opens the snapshot of `id` for sending, without verifying it: the receiver does.
    ///
    /// # Errors
    /// [`SnapshotError::Missing`], or errors of the file system.
    pub fn file(&self, id: EntryId) -> Result<SnapshotFile<D>, SnapshotError> {
        let path = self.path(id);
        let file = twice(|| self.disk.open(&path)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => SnapshotError::Missing { id, dir: self.dir.clone() },
            _ => SnapshotError::read("open", &path)(error),
        })?;
        SnapshotFile::new(file, path, self.config.max_bytes)
    }

    /// Verifies the snapshot of `id` from its first byte to its last, then opens its state for
    /// reading.
    ///
    /// # Errors
    /// [`SnapshotError::Corrupt`], [`SnapshotError::Missing`], or errors of the file system.
    pub fn reader(&self, id: EntryId) -> Result<SnapshotReader<D>, SnapshotError> {
        self.reader_with(id, &|_, _| {})
    }

    /// As [`SnapshotStore::reader`]. `verified` gets the bytes that are verified, and their total.
    pub(crate) fn reader_with(
        &self,
        id: EntryId,
        verified: &dyn Fn(u64, u64),
    ) -> Result<SnapshotReader<D>, SnapshotError> {
        let file = self.file(id)?;
        let state = file.verify(verified)?;
        if file.meta.last != id {
            let found = format!("snapshot of {:?}", file.meta.last);
            return Err(SnapshotError::corrupt(&file.path, format!("the snapshot of {id:?}"), found));
        }
        Ok(SnapshotReader { file, next: state.start, end: state.end, damage: None })
    }

    /// Removes the snapshots older than the newest [`SnapshotStoreConfig::keep`] ones up to
    /// `named`, the one that the log names. Newer ones stay, because the log may name them later.
    /// Those after `applied` stay, too: the state machine may be about to read them.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn prune(&self, named: EntryId, applied: Index) -> Result<(), SnapshotError> {
        self.prune_except(named, applied, &[])
    }

    /// As [`prune`](SnapshotStore::prune), but keeps the files of `needed`.
    ///
    /// # Errors
    /// Errors of the file system.
    pub(crate) fn prune_except(
        &self,
        named: EntryId,
        applied: Index,
        needed: &[EntryId],
    ) -> Result<(), SnapshotError> {
        let known = self.list()?.into_iter().filter(|id| id.index <= named.index);
        let old = known.skip(self.config.keep.max(1));
        let mut is_changed = false;
        for id in old.filter(|id| id.index <= applied && !needed.contains(id)) {
            let path = self.path(id);
            match self.disk.remove(&path) {
                Ok(()) => is_changed = true,
                // Another fiber or thread may remove files at the same time.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(SnapshotError::io("remove", &path)(error)),
            }
        }
        if is_changed {
            self.disk.sync_dir(&self.dir).map_err(SnapshotError::io("sync", &self.dir))?;
        }
        Ok(())
    }

    pub(super) fn path(&self, id: EntryId) -> PathBuf {
        self.dir.join(format!("{}.snap", stem(id)))
    }
}

fn stem(id: EntryId) -> String {
    format!("{:016x}-{:016x}", id.index, id.term)
}

/// Returns the name of a file that is being received. It identifies the file, so that the transfer
/// can continue after a restart.
pub(super) fn part_name(last: EntryId, total: u64, checksum: &[u8]) -> String {
    let checksum: String = checksum.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{total:016x}-{checksum}{PART}", stem(last))
}

/// Returns the entry in the name of a file that is being received.
fn parse_part(name: &str) -> Option<EntryId> {
    let (stem, _) = name.strip_suffix(PART)?.split_at_checked(33)?;
    parse_stem(stem)
}

fn parse_name(name: &str) -> Option<EntryId> {
    parse_stem(name.strip_suffix(".snap")?)
}

fn parse_stem(stem: &str) -> Option<EntryId> {
    let (index, term) = stem.split_once('-')?;
    let number = |digits: &str| (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten();
    Some(EntryId { term: number(term)?, index: number(index)? })
}

/// A snapshot that is being written. Its file is removed on drop unless [`SnapshotWriter::finish`]
/// has made it durable.
pub struct SnapshotWriter<'a, D: Disk> {
    store: &'a SnapshotStore<D>,
    meta: SnapshotMeta,
    file: D::File,
    temp: PathBuf,
    buffer: Vec<u8>,
    header: u64,
    /// Bytes that were written to the file.
    written: u64,
    crc: u32,
    /// Whether the file has its final name.
    is_named: bool,
}

impl<D: Disk> SnapshotWriter<'_, D> {
    /// Makes the snapshot durable under its name. Returns the size of its file.
    ///
    /// # Errors
    /// Errors of the file system; the snapshot does not exist then.
    pub fn finish(mut self) -> Result<u64, SnapshotError> {
        self.write_rest()
    }

    /// Removes the file, as dropping the writer does.
    pub fn discard(self) {}

    fn write_rest(&mut self) -> Result<u64, SnapshotError> {
        let io = |action| SnapshotError::io(action, &self.temp);
        let state = self.written + self.buffer.len() as u64 - self.header;
        let crc = crc32c::crc32c_append(self.crc, &self.buffer);
        self.buffer.extend_from_slice(&format::encode_trailer(state, crc));
        self.file.write_at(&self.buffer, self.written).map_err(io("write"))?;
        self.file.sync_data().map_err(io("sync"))?;
        let store = self.store;
        store.disk.rename(&self.temp, &store.path(self.meta.last)).map_err(io("rename"))?;
        self.is_named = true;
        store.disk.sync_dir(&store.dir).map_err(SnapshotError::io("sync", &store.dir))?;
        Ok(self.written + self.buffer.len() as u64)
    }
}

impl<D: Disk> Drop for SnapshotWriter<'_, D> {
    fn drop(&mut self) {
        if !self.is_named {
            // The next start removes it as well, but a full disk needs the room now.
            let _ = self.store.disk.remove(&self.temp);
        }
    }
}

impl<D: Disk> Write for SnapshotWriter<'_, D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let limit = self.store.config.max_bytes;
        let size = self.written + (self.buffer.len() + bytes.len() + format::TRAILER_BYTES) as u64;
        if size > limit {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                SnapshotError::TooLarge { bytes: size, limit },
            ));
        }
        if bytes.len() >= BUFFER_BYTES {
            self.flush()?;
            return self.write_out(bytes).map(|()| bytes.len());
        }
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        let result = self.write_out(&buffer);
        self.buffer = buffer;
        result.map(|()| self.buffer.clear())
    }
}

impl<D: Disk> SnapshotWriter<'_, D> {
    fn write_out(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(bytes, self.written)?;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        let before = self.written;
        self.written += bytes.len() as u64;
        if before / SYNC_BYTES != self.written / SYNC_BYTES {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

/// An open snapshot file, to be sent.
pub struct SnapshotFile<D: Disk> {
    file: D::File,
    path: PathBuf,
    meta: SnapshotMeta,
    members: Membership,
    header: u64,
    bytes: u64,
}

impl<D: Disk> SnapshotFile<D> {
    pub(super) fn new(file: D::File, path: PathBuf, limit: u64) -> Result<SnapshotFile<D>, SnapshotError> {
        let bytes = twice(|| file.size()).map_err(SnapshotError::read("read the size of", &path))?;
        if bytes > limit {
            return Err(SnapshotError::TooLarge { bytes, limit });
        }
        let read_start = |length: usize| {
            let mut start = vec![0; length.min(bytes as usize)];
            twice(|| file.read_exact_at(&mut start, 0)).map_err(SnapshotError::read("read", &path))?;
            Ok::<_, SnapshotError>(start)
        };
        let format::Header { meta, members, bytes: header } =
            format::decode_header(&path, &read_start(USUAL_HEADER_BYTES)?)
                .or_else(|_| format::decode_header(&path, &read_start(format::MAX_HEADER_BYTES)?))?;
        let header = header as u64;
        if header + (format::TRAILER_BYTES as u64) > bytes {
            return Err(SnapshotError::corrupt(&path, "a header and a trailer", format!("{bytes} bytes")));
        }
        Ok(SnapshotFile { file, path, meta, members, header, bytes })
    }

    /// The position of the snapshot.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// The members at its last entry. For files of earlier releases, only the numbers of the voters
    /// are known.
    pub fn members(&self) -> &Membership {
        &self.members
    }

    /// Size of the file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns up to `limit` bytes of the file from `offset` on.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn chunk(&self, offset: u64, limit: usize) -> Result<Bytes, SnapshotError> {
        let length = self.bytes.saturating_sub(offset).min(limit as u64) as usize;
        let mut data = vec![0; length];
        twice(|| self.file.read_exact_at(&mut data, offset))
            .map_err(SnapshotError::read("read", &self.path))?;
        Ok(data.into())
    }

    /// Reads the whole file and checks the checksum. Returns the range of the state.
    fn verify(&self, verified: &dyn Fn(u64, u64)) -> Result<std::ops::Range<u64>, SnapshotError> {
        let end = self.bytes - format::TRAILER_BYTES as u64;
        let crc = checksum_of(&self.file, end, verified).map_err(SnapshotError::read("read", &self.path))?;
        self.check(crc)
    }

    /// Checks the trailer; `crc` is the checksum of everything before it. Returns the range of the
    /// state.
    pub(super) fn check(&self, crc: u32) -> Result<std::ops::Range<u64>, SnapshotError> {
        let end = self.bytes - format::TRAILER_BYTES as u64;
        format::check_trailer(&self.path, &self.trailer()?, end - self.header, crc)?;
        Ok(self.header..end)
    }

    /// Checks that the file has the length that its trailer names.
    pub(crate) fn check_length(&self) -> Result<(), SnapshotError> {
        let state = self.bytes - format::TRAILER_BYTES as u64 - self.header;
        format::check_length(&self.path, &self.trailer()?, state)
    }

    fn trailer(&self) -> Result<[u8; format::TRAILER_BYTES], SnapshotError> {
        let mut trailer = [0; format::TRAILER_BYTES];
        twice(|| self.file.read_exact_at(&mut trailer, self.bytes - format::TRAILER_BYTES as u64))
            .map_err(SnapshotError::read("read", &self.path))?;
        Ok(trailer)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

/// The checksum of a file up to `end`. `has_read` gets the bytes so far, and `end`.
pub(super) fn checksum_of(file: &impl DiskFile, end: u64, has_read: &dyn Fn(u64, u64)) -> io::Result<u32> {
    let mut buffer = vec![0; BUFFER_BYTES.min(end as usize)];
    let (mut at, mut crc) = (0, 0);
    while at < end {
        let step = buffer.len().min((end - at) as usize);
        let part = &mut buffer[..step];
        twice(|| file.read_exact_at(part, at))?;
        crc = crc32c::crc32c_append(crc, part);
        at += step as u64;
        has_read(at, end);
    }
    Ok(crc)
}

/// The state in a verified snapshot.
pub struct SnapshotReader<D: Disk> {
    file: SnapshotFile<D>,
    next: u64,
    end: u64,
    /// The text of the last read error, if that means damage.
    damage: Option<String>,
}

impl<D: Disk> SnapshotReader<D> {
    /// The damage that a read has met after the file was verified. The state machine reports it in
    /// its own words.
    pub(crate) fn take_damage(&mut self) -> Option<SnapshotError> {
        self.damage.take().map(|found| SnapshotError::corrupt(&self.file.path, "readable data", found))
    }

    /// The position of the snapshot.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.file.meta
    }

    /// See [`SnapshotFile::members`].
    pub fn members(&self) -> &Membership {
        &self.file.members
    }

    /// Bytes of the state.
    pub fn state_bytes(&self) -> u64 {
        self.end - self.file.header
    }
}

impl<D: Disk> Read for SnapshotReader<D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min((self.end - self.next) as usize);
        let read =
            twice(|| self.file.file.read_at(&mut buffer[..length], self.next)).inspect_err(|error| {
                self.damage = is_damage(error).then(|| error.to_string());
            })?;
        if read == 0 && length > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.next += read as u64;
        Ok(read)
    }
}
