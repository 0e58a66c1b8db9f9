//! Reads a copy of a snapshot file once from its start to its end, as a download arrives.

use std::io::{self, Chain, Cursor, Read};
use std::path::PathBuf;

use crate::core::{Membership, SnapshotMeta};

use super::error::SnapshotError;
use super::format::{self, MAX_HEADER_BYTES, TRAILER_BYTES};

/// The state in a copy of a snapshot file. What is read from it is not verified before
/// [`SnapshotStream::finish`] has succeeded.
#[derive(Debug)]
pub struct SnapshotStream<R> {
    source: Chain<Cursor<Vec<u8>>, R>,
    name: PathBuf,
    meta: SnapshotMeta,
    members: Membership,
    state_bytes: u64,
    /// Bytes of the state that are not read yet.
    left: u64,
    /// The checksum of all that is read.
    crc: u32,
}

impl<R: Read> SnapshotStream<R> {
    /// Reads the header of a file of `bytes`. Errors call the file `name`.
    ///
    /// # Errors
    /// The header is damaged, or cannot be read.
    pub fn new(
        mut source: R,
        bytes: u64,
        name: impl Into<PathBuf>,
    ) -> Result<SnapshotStream<R>, SnapshotError> {
        let name = name.into();
        let mut start = Vec::new();
        let read = source.by_ref().take(MAX_HEADER_BYTES as u64).read_to_end(&mut start);
        read.map_err(SnapshotError::io("read", &name))?;
        let format::Header { meta, members, bytes: header } = format::decode_header(&name, &start)?;
        let short = || SnapshotError::corrupt(&name, "a header and a trailer", format!("{bytes} bytes"));
        let state_bytes = bytes.checked_sub((header + TRAILER_BYTES) as u64).ok_or_else(short)?;
        let crc = crc32c::crc32c(&start[..header]);
        let source = Cursor::new(start.split_off(header)).chain(source);
        Ok(SnapshotStream { source, name, meta, members, state_bytes, left: state_bytes, crc })
    }

    /// The position of the snapshot.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// See [`SnapshotFile::members`](super::SnapshotFile::members).
    pub fn members(&self) -> &Membership {
        &self.members
    }

    /// Reads the rest of the file, and verifies its checksum.
    ///
    /// # Errors
    /// The file is damaged, or cannot be read.
    pub fn finish(mut self) -> Result<(), SnapshotError> {
        let mut trailer = [0; TRAILER_BYTES];
        let read = io::copy(&mut self, &mut io::sink()).and_then(|_| self.source.read_exact(&mut trailer));
        read.map_err(SnapshotError::io("read", &self.name))?;
        format::check_trailer(&self.name, &trailer, self.state_bytes, self.crc)
    }
}

impl<R: Read> Read for SnapshotStream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.by_ref().take(self.left).read(buffer)?;
        if read == 0 && self.left > 0 && !buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= read as u64;
        self.crc = crc32c::crc32c_append(self.crc, &buffer[..read]);
        Ok(read)
    }
}
