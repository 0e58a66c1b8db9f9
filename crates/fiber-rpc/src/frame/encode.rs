//! Encodes frames into bytes, and gathers many frames into one vectored send.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{encode_varint, encoded_len_varint};

use super::header::{HeaderRef, Kind, PLAIN_ROOM};
use super::{placement, spare};

/// Payloads up to this size are copied behind their header; larger ones are sent from their own
/// memory.
const COPY_LIMIT: usize = 2 << 10;

/// A batch buffer that grew beyond this is freed after the send.
const KEEP_CAPACITY: usize = 256 << 10;

/// From this size on, the position of a payload in the kernel's memory matters for the speed of the
/// copy.
const PLACED: usize = 32 << 10;

/// Payloads with memory of their own that are passed to one `writev`.
const MAX_SHARED: usize = 32;

pub(super) fn encode_head(header: &HeaderRef<'_>, out: &mut BytesMut) {
    let mut room = [0; PLAIN_ROOM];
    if let Some(plain) = header.encode_plain(&mut room) {
        return out.extend_from_slice(plain);
    }
    encode_any_head(header, out);
}

#[inline(never)]
fn encode_any_head(header: &HeaderRef<'_>, out: &mut BytesMut) {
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

/// Encoded frames that are sent together.
///
/// # Invariants
/// - The bytes to send are those of `buffer` from `sent` on, with each payload of `shared` inserted
///   at its position. The positions ascend, and none is below `sent`.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// Headers, and short payloads.
    buffer: BytesMut,
    sent: usize,
    shared: VecDeque<(usize, Bytes)>,
    /// Bytes that were added since it was empty.
    len: usize,
}

impl Batch {
    /// Adds one frame. `args_size` is set from the payload.
    pub(crate) fn push(&mut self, mut header: HeaderRef<'_>, payload: Bytes) {
        header.args_size = payload.len() as u64;
        if payload.len() >= PLACED {
            self.place(self.len + header.encoded_len(), &payload);
        }
        let start = self.begin_frame();
        encode_head(&header, &mut self.buffer);
        self.push_payload(start, payload);
    }

    /// Adds a padding frame if that lets the kernel copy a large payload faster. `position` is
    /// where the payload would lie without it.
    #[cold]
    fn place(&mut self, position: usize, payload: &[u8]) {
        let padding = placement::padding(position, payload);
        if padding > 0 {
            self.push(
                HeaderRef::new(Kind::Padding, 0),
                Bytes::from_static(&[0; placement::MAX_PADDING]).slice(..padding),
            );
        }
    }

    /// Returns where the next frame begins in the buffer.
    fn begin_frame(&mut self) -> usize {
        if self.buffer.capacity() == 0 {
            self.buffer = spare::take();
        }
        self.buffer.len()
    }

    /// Adds the payload of the frame whose header begins at `start`.
    #[inline]
    fn push_payload(&mut self, start: usize, payload: Bytes) {
        self.len += self.buffer.len() - start + payload.len();
        if payload.len() <= COPY_LIMIT {
            self.buffer.extend_from_slice(&payload);
        } else {
            self.shared.push_back((self.buffer.len(), payload));
        }
    }

    /// Adds a frame whose header is encoded already.
    pub(super) fn push_encoded(&mut self, head: &[u8], payload: Bytes) {
        let start = self.begin_frame();
        self.buffer.extend_from_slice(head);
        self.push_payload(start, payload);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sent == self.buffer.len() && self.shared.is_empty()
    }

    /// Sends everything. After an error the batch is unusable: part of a frame may have been sent,
    /// so the connection must end.
    pub(crate) fn write_to(&mut self, out: &mut impl Write) -> io::Result<()> {
        while !self.is_empty() {
            match self.with_slices(|slices| out.write_vectored(slices)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => self.advance(written),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes once, as much as fits. Unsent bytes stay, also after an error.
    pub(super) fn try_write(&mut self, write: impl FnOnce(&[IoSlice<'_>]) -> io::Result<usize>) {
        if let Ok(written) = self.with_slices(write) {
            self.advance(written);
        }
    }

    /// Calls `write` with the next bytes to send.
    fn with_slices<T>(&self, write: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        // Short frames need no list.
        if self.shared.is_empty() {
            write(&[IoSlice::new(&self.buffer[self.sent..])])
        } else {
            write(&self.slices())
        }
    }

    /// Returns the next bytes to send, with at most [`MAX_SHARED`] payloads. No slice is empty.
    fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(2 * self.shared.len().min(MAX_SHARED) + 1);
        let mut start = self.sent;
        for (position, payload) in self.shared.iter().take(MAX_SHARED) {
            slices.extend([IoSlice::new(&self.buffer[start..*position]), IoSlice::new(payload)]);
            start = *position;
        }
        if self.shared.len() <= MAX_SHARED {
            slices.push(IoSlice::new(&self.buffer[start..]));
        }
        slices.retain(|slice| !slice.is_empty());
        slices
    }

    /// Drops the first `written` bytes. A payload is freed as soon as it is sent.
    fn advance(&mut self, mut written: usize) {
        while let Some((position, payload)) = self.shared.front_mut()
            && written > *position - self.sent
        {
            written -= *position - self.sent;
            self.sent = *position;
            if written < payload.len() {
                return payload.advance(written);
            }
            written -= payload.len();
            self.shared.pop_front();
        }
        self.sent += written;
        if self.is_empty() {
            self.clear();
        }
    }

    fn clear(&mut self) {
        self.sent = 0;
        self.len = 0;
        if self.buffer.capacity() > KEEP_CAPACITY {
            self.buffer = BytesMut::new();
        } else {
            self.buffer.clear();
            spare::give(&mut self.buffer);
        }
    }
}
