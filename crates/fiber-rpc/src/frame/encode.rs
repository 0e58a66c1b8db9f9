//! Encodes frames into bytes, and gathers many frames into one vectored send.

use std::io::{self, IoSlice, Write};
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{encode_varint, encoded_len_varint};

use super::header::{HeaderRef, Kind, PLAIN_ROOM};
use super::placement;

/// Payloads up to this size are copied behind their header; larger ones are sent from their own
/// memory.
const COPY_LIMIT: usize = 2 << 10;

/// A batch buffer that grew beyond this is freed after the send.
const KEEP_CAPACITY: usize = 256 << 10;

/// From this size on, the position of a payload in the kernel's memory matters for the speed of the
/// copy.
const PLACED: usize = 32 << 10;

/// Segments passed to one `writev`.
const MAX_SLICES: usize = 64;

pub(super) fn encode_head(header: &HeaderRef<'_>, out: &mut BytesMut) {
    let mut room = [0; PLAIN_ROOM];
    if let Some(plain) = header.encode_plain(&mut room) {
        return out.extend_from_slice(plain);
    }
    let len = header.encoded_len();
    out.reserve(encoded_len_varint(len as u64) + len);
    encode_varint(len as u64, out);
    header.encode(out);
}

/// Appends a whole frame to `out`.
///
/// # Panics
/// If `header.args_size` is not the length of `payload`.
///
/// ```
/// use fiber_rpc::frame::{HeaderRef, Kind, encode};
///
/// let mut wire = bytes::BytesMut::new();
/// encode(&HeaderRef { args_size: 2, ..HeaderRef::new(Kind::OneWay, 0) }, b"hi", &mut wire);
/// assert_eq!(&wire[..], b"\x04\x18\x02\x40\x02hi");
/// ```
pub fn encode(header: &HeaderRef<'_>, payload: &[u8], out: &mut BytesMut) {
    assert_eq!(header.args_size, payload.len() as u64, "args_size is the length of the payload");
    encode_head(header, out);
    out.extend_from_slice(payload);
}

/// A part of a [`Batch`]: a range of its buffer, or a payload of its own.
#[derive(Debug)]
enum Segment {
    Copied(Range<usize>),
    Shared(Bytes),
}

/// Encoded frames that are sent together.
///
/// # Invariants
/// - `segments` in order are the bytes to send; the last `Copied` range, if it is the last segment,
///   ends where `buffer` ends.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    buffer: BytesMut,
    segments: Vec<Segment>,
    /// Bytes that were added since it was empty.
    len: usize,
}

impl Batch {
    /// Adds one frame. `args_size` is set from the payload.
    pub(crate) fn push(&mut self, header: HeaderRef<'_>, payload: Bytes) {
        let header = HeaderRef { args_size: payload.len() as u64, ..header };
        if payload.len() >= PLACED {
            self.place(self.len + header.encoded_len(), &payload);
        }
        let start = self.buffer.len();
        encode_head(&header, &mut self.buffer);
        self.push_payload(start, payload);
    }

    /// Adds a padding frame if that lets the kernel copy a large payload faster. `position` is
    /// where the payload would lie without it.
    fn place(&mut self, position: usize, payload: &[u8]) {
        let padding = placement::padding(position, payload);
        if padding > 0 {
            self.push(
                HeaderRef::new(Kind::Padding, 0),
                Bytes::from_static(&[0; placement::MAX_PADDING]).slice(..padding),
            );
        }
    }

    /// Adds the payload of the frame whose header begins at `start`.
    fn push_payload(&mut self, start: usize, payload: Bytes) {
        let copied = payload.len() <= COPY_LIMIT;
        if copied {
            self.buffer.extend_from_slice(&payload);
        }
        let end = self.buffer.len();
        self.len += end - start + if copied { 0 } else { payload.len() };
        match self.segments.last_mut() {
            Some(Segment::Copied(range)) => range.end = end,
            _ => self.segments.push(Segment::Copied(start..end)),
        }
        if !copied {
            self.segments.push(Segment::Shared(payload));
        }
    }

    /// Adds a frame whose header is encoded already.
    pub(super) fn push_encoded(&mut self, head: &[u8], payload: Bytes) {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(head);
        self.push_payload(start, payload);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Sends everything. After an error the batch is unusable: part of a frame may have been sent,
    /// so the connection must end.
    pub(crate) fn write_to(&mut self, out: &mut impl Write) -> io::Result<()> {
        let mut first = 0;
        while first < self.segments.len() {
            let written = match self.with_slices(first, |slices| out.write_vectored(slices)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            first = self.advance(first, written);
        }
        self.clear();
        Ok(())
    }

    /// Writes once, as much as fits. Unsent bytes stay, also after an error.
    pub(super) fn try_write(&mut self, write: impl FnOnce(&[IoSlice<'_>]) -> io::Result<usize>) {
        let Ok(written) = self.with_slices(0, write) else { return };
        let first = self.advance(0, written);
        if first == self.segments.len() {
            self.clear();
        } else {
            self.segments.drain(..first);
        }
    }

    /// Calls `write` with the segments from `first` on, at most [`MAX_SLICES`] of them.
    fn with_slices<T>(&self, first: usize, write: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        match &self.segments[first..] {
            // Small frames make one segment, and need no list.
            [only] => write(&[self.slice(only)]),
            several => write(&several.iter().take(MAX_SLICES).map(|it| self.slice(it)).collect::<Vec<_>>()),
        }
    }

    fn slice<'a>(&'a self, segment: &'a Segment) -> IoSlice<'a> {
        IoSlice::new(match segment {
            Segment::Copied(range) => &self.buffer[range.clone()],
            Segment::Shared(bytes) => bytes,
        })
    }

    /// Drops `written` bytes from the segment at `first` on; returns the first segment that has
    /// bytes left.
    fn advance(&mut self, mut first: usize, mut written: usize) -> usize {
        while first < self.segments.len() {
            let segment = &mut self.segments[first];
            let len = match segment {
                Segment::Copied(range) => range.len(),
                Segment::Shared(bytes) => bytes.len(),
            };
            if written < len {
                match segment {
                    Segment::Copied(range) => range.start += written,
                    Segment::Shared(bytes) => bytes.advance(written),
                }
                break;
            }
            written -= len;
            // A large payload that was sent is freed at once, not when the rest has been sent.
            *segment = Segment::Copied(0..0);
            first += 1;
        }
        first
    }

    fn clear(&mut self) {
        self.segments.clear();
        self.len = 0;
        if self.buffer.capacity() > KEEP_CAPACITY {
            self.buffer = BytesMut::new();
        } else {
            self.buffer.clear();
        }
    }
}
